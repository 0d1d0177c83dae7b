//! How urgently the disk that holds kept data needs its space.

use std::time::Duration;

use axolotl_common::registry_api::NodeResourceUsage;

use super::{copies, types::KeptData};
use crate::{Now, cluster::Cluster, types::platform::Platform};

/// Free space below which data is not kept for its own sake: what a validator of a busy chain writes within hours.
const LEAST_FREE_BYTES: u64 = 2 << 30;
/// A new node needs room for the data of a typical one, and this part more.
const MARGIN_PART: u64 = 16;
/// Age that the disk figures of a heartbeat may have.
const REPORT_LAG: Duration = Duration::from_secs(1);

/// The need for the space of kept data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// The disk has room.
    None,
    /// The disk is nearly full.
    Low,
    /// A new node would not fit.
    NoRoom,
}

/// Returns the pressure on the disk of some data. Figures from before the last erasure do not count, so only as much goes as is needed.
pub(crate) fn pressure(cluster: &Cluster, data: &KeptData, now: Now) -> Pressure {
    let state = &cluster.kernel;
    // Only a runtime that keeps all nodes on one disk reports this.
    if state
        .fleet
        .preflight_fault()
        .is_some_and(|fault| fault.code == "no_space")
    {
        return Pressure::NoRoom;
    }
    let is_local = matches!(state.rules.platform, Platform::Processes | Platform::Docker);
    let (mut sizes, mut free) = (Vec::new(), None::<u64>);
    for holder in copies::holders(state, now) {
        let Some((at, Some(found))) = holder
            .node
            .volatile
            .last_heartbeat
            .as_ref()
            .map(|(at, beat)| (*at, beat.resources))
        else {
            continue;
        };
        let NodeResourceUsage {
            disk_id,
            disk_free_bytes,
            disk_total_bytes,
            data_directory_bytes: data_bytes,
            ..
        } = found;
        sizes.extend((!holder.node.record.is_archive_node).then_some(data_bytes));
        let is_same = match data.disk.filter(|_| disk_id != 0) {
            Some(disk) => disk == disk_id,
            None => is_local && holder.node.record.instance_label.is_some(),
        };
        let is_current = cluster
            .retention
            .last_erased()
            .is_none_or(|erased| at >= erased + REPORT_LAG);
        // Some file systems report no size at all.
        if is_same && is_current && disk_total_bytes > 0 {
            free = free.max(Some(disk_free_bytes));
        }
    }
    // The median, since a full copy has more and a joining node less.
    sizes.sort_unstable();
    let typical = sizes.get(sizes.len() / 2).copied().unwrap_or(0);
    match free {
        Some(free) if free < typical.saturating_add(typical / MARGIN_PART) => Pressure::NoRoom,
        Some(free) if free < LEAST_FREE_BYTES => Pressure::Low,
        _ => Pressure::None,
    }
}
