//! Volumes that run short of space.

use std::time::Duration;

use crate::{
    Now,
    kernel::{
        nodes::{
            Node,
            disk::{self, DAY},
        },
        state::KernelState,
    },
    types::disks::VolumeToExpand,
};

/// A volume that fills within this time is expanded early, before the warning about it is due.
const EXPAND_IF_FULL_WITHIN: Duration = DAY.saturating_mul(10);
/// Code with which a runtime says that a node exited for lack of space.
const DISK_FULL: &str = "disk_full";

/// Returns the volumes of managed nodes that are full, three quarters full, or half full and
/// filling soon. Volumes never shrink, so a burst of load alone must not expand one.
pub(crate) fn volumes_to_expand(state: &KernelState, now: Now) -> Vec<VolumeToExpand> {
    let expansion_for = |node: &Node| {
        let managed = state.managed_nodes.managed_of(&node.record)?;
        let Some((received_at, beat)) = &node.volatile.last_heartbeat else {
            // Without a heartbeat, only the node's exit can show that its disk is full.
            let fault = managed.backoff.refusal()?;
            return (fault.code == DISK_FULL && managed.should_run()).then(|| VolumeToExpand {
                node: managed.record.label.clone(),
                current_size_bytes: None,
            });
        };

        let resources = beat.resource_usage?;
        let used = disk::used_bytes(&resources);
        let size = resources.disk_total_bytes;
        let fills_soon = node
            .volatile
            .disk_trend
            .full_in()
            .is_some_and(|time| time < EXPAND_IF_FULL_WITHIN);
        let is_short = used > size / 4 * 3 || (used > size / 2 && fills_soon);
        let is_current =
            now.saturating_sub(*received_at) < state.rules.timings.unhealthy_after_silence;

        (is_short && is_current && managed.should_run()).then(|| VolumeToExpand {
            node: managed.record.label.clone(),
            current_size_bytes: Some(size),
        })
    };

    state
        .nodes
        .all()
        .values()
        .filter_map(expansion_for)
        .collect()
}
