//! How urgently the disk that holds kept data needs its space.

use std::time::Duration;

use axolotl_common::registry_api::NodeResourceUsage;

use super::{copies, types::KeptData};
use crate::{Now, cluster::Cluster, types::platform::Platform};

/// Below this much free space, data that nothing needs is erased early. A validator of a busy chain
/// writes this much within hours.
const MIN_FREE_BYTES: u64 = 2 << 30;
/// A new node needs the data size of a typical node, plus that size divided by this number.
const MARGIN_DIVISOR: u64 = 16;
/// How old the disk figures in a heartbeat may be when the heartbeat arrives.
const REPORT_LAG: Duration = Duration::from_secs(1);

/// How urgently a disk needs the space that retained data occupies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskPressure {
    /// The disk has room.
    None,
    /// The disk is nearly full.
    Low,
    /// A new node would not fit.
    NoRoom,
}

/// Returns the pressure on the disk that holds `data`. Reports from before the last erasure are
/// ignored, so that no more data is erased than necessary.
pub(crate) fn pressure(cluster: &Cluster, data: &KeptData, now: Now) -> DiskPressure {
    let state = &cluster.kernel;

    // Only a runtime that keeps all nodes on one disk reports `no_space`.
    if state
        .managed_nodes
        .preflight_fault()
        .is_some_and(|fault| fault.code == "no_space")
    {
        return DiskPressure::NoRoom;
    }

    let is_local = matches!(state.rules.platform, Platform::Processes | Platform::Docker);
    let mut data_sizes = Vec::new();
    let mut free_bytes: Option<u64> = None;
    for holder in copies::holders(state, now) {
        let Some((received_at, beat)) = &holder.node.volatile.last_heartbeat else {
            continue;
        };
        let Some(resources) = beat.resource_usage else {
            continue;
        };
        let NodeResourceUsage {
            disk_id,
            disk_free_bytes,
            disk_total_bytes,
            data_directory_bytes,
            ..
        } = resources;

        if !holder.node.record.is_archive_node {
            data_sizes.push(data_directory_bytes);
        }

        // Without disk IDs, assume that the managed nodes of a local runtime share one disk.
        let is_same_disk = match data.file_system_id.filter(|_| disk_id != 0) {
            Some(disk) => disk == disk_id,
            None => is_local && holder.node.record.instance_label.is_some(),
        };
        let is_current = cluster
            .removed_node_data_retention
            .last_erased()
            .is_none_or(|erased_at| *received_at >= erased_at + REPORT_LAG);
        // Some file systems report no size at all.
        if is_same_disk && is_current && disk_total_bytes > 0 {
            free_bytes = free_bytes.max(Some(disk_free_bytes));
        }
    }

    // Take the median, because a full copy has more data than usual and a joining node has less.
    data_sizes.sort_unstable();
    let typical_bytes = data_sizes.get(data_sizes.len() / 2).copied().unwrap_or(0);
    let new_node_bytes = typical_bytes.saturating_add(typical_bytes / MARGIN_DIVISOR);

    match free_bytes {
        Some(free) if free < new_node_bytes => DiskPressure::NoRoom,
        Some(free) if free < MIN_FREE_BYTES => DiskPressure::Low,
        _ => DiskPressure::None,
    }
}
