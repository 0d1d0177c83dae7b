//! Nodes with `HISTORY_BLOCKS` beside a single full node.

use axolotl_common::Height;

use super::World;

/// The setting of all nodes but the full one.
const HISTORY_BLOCKS: u64 = 4;

impl World {
    /// Returns the lowest block that a node is configured to keep, if it has a limit.
    pub(super) fn floor_of(&self, node: usize) -> Option<Height> {
        let has_limit = self.machine.full_node.is_some_and(|full| full != node);
        let head = self.nodes[node].disk.chain.height();
        let floor = Height(head.0.saturating_sub(HISTORY_BLOCKS));

        has_limit.then(|| floor.max(self.origin.first_block()))
    }

    /// Gives all nodes but `full` a limit, and lets them drop the blocks below it that no validator
    /// needs.
    pub(super) fn prune_to_limits(&mut self, full: usize) {
        self.machine.full_node = Some(full);

        // Real limits outlast an outage of the full node. These are so short that the blocks made
        // meanwhile would be lost.
        let of_full = &self.nodes[full].disk.chain;
        if !of_full.holds_all() {
            return;
        }
        let copied_below = of_full.height().next();

        for node in 0..self.nodes.len() {
            if let Some(floor) = self.floor_of(node) {
                self.prune_below(node, floor.min(copied_below));
            }
        }
    }
}
