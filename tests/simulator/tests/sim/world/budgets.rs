//! Nodes that are always above their size budget, the full copies that they rely on, and the invariants of pruning.

use axolotl_common::{
    Height, PublicKey,
    registry_api::{BlockRetentionReport, DataBudget, Directive},
};
use axolotl_consensus::prunable_below;
use rand::RngExt;

use super::{Event, World};
use crate::sim::{
    invariants::Violation,
    net::Micros,
    node::{Node, Reply},
};

/// Full copies that the registry is asked for.
pub(crate) const FULL_COPIES: usize = 2;
/// Blocks below the head that a node never prunes.
const MIN_BLOCKS: u64 = 2;
/// Longest delay of a permit on a stream that stalls.
const STALL: Micros = 30_000_000;
/// Longest time that a new full copy needs to fetch the older blocks.
const BACKFILL: Micros = 12_000_000;

fn is_copy_below(node: &Node, below: Height) -> bool {
    let holds = |height| node.disk.chain.at(Height(height)).is_some();
    node.disk.is_full_copy && (node.disk.chain.origin.first_block().0..below.0).all(holds)
}

impl World {
    /// Returns what a node reports about its blocks.
    pub(super) fn history_report(&self, node: usize) -> Option<BlockRetentionReport> {
        Some(BlockRetentionReport {
            data_size_budget: self.machine.has_budgets.then_some(DataBudget {
                limit_bytes: 1 << 30,
                used_bytes: 2 << 30,
            }),
            keeps_every_block: self.nodes[node].disk.is_full_copy,
            has_damaged_blocks: false,
        })
    }

    /// Checks that a permit names only nodes that have promised to keep its blocks, and hold them. Some permits arrive a second
    /// time, much later.
    pub(super) fn check_permit(
        &mut self,
        from: Reply,
        node: usize,
        order: &Directive,
    ) -> Result<(), Violation> {
        let Directive::Prune {
            below,
            full_copy_holders: copies,
        } = order
        else {
            return Ok(());
        };
        let named = self
            .nodes
            .iter()
            .filter(|copy| copies.contains(&copy.key.public()));
        // A permit may have waited for a stream while a copy was removed.
        let was_true = |copy: &&Node| {
            is_copy_below(copy, *below) || self.machine.removed.contains(&copy.number)
        };
        let have = named.filter(was_true).count();
        if have < copies.len().max(FULL_COPIES) {
            let what = format!(
                "node {node} may prune below {below}, and {have} full copies hold those blocks"
            );
            self.broken("permits", what)?;
        }
        if self.rng.random_bool(0.5) {
            let (boot, order) = (self.nodes[node].boot, order.clone());
            let late = self.rng.random_range(0..STALL);
            self.after(
                late,
                Event::Directive {
                    from,
                    node,
                    boot,
                    order,
                },
            );
        }
        Ok(())
    }

    /// Makes a node a full copy.
    pub(super) fn keep_history(&mut self, node: usize) {
        if !std::mem::replace(&mut self.nodes[node].disk.is_full_copy, true) {
            self.count("full copy promised");
            let (boot, after) = (self.nodes[node].boot, self.rng.random_range(0..BACKFILL));
            self.after(after, Event::Backfill { node, boot });
        }
    }

    /// Prunes as far as the node's rules allow, and checks that running full copies hold what it drops.
    pub(super) fn prune_by_permit(
        &mut self,
        node: usize,
        below: Height,
        copies: &[PublicKey],
    ) -> Result<(), Violation> {
        let peers = self.peers(node);
        let held = self.nodes.iter().filter_map(|other| {
            let peer = peers.iter().find(|peer| peer.key == other.key.public())?;
            Some((peer.key, other.disk.chain.oldest..=peer.head_height))
        });
        let is_full_copy = self.nodes[node].disk.is_full_copy;
        let Some(permitted) =
            prunable_below(self.origin, is_full_copy, below, copies, &held.collect())
        else {
            self.count("permit ignored");
            return Ok(());
        };
        let (now, pruning) = (self.clock(node), &mut self.nodes[node]);
        let (own, chain) = (pruning.key.public(), &mut pruning.disk.chain);
        let sets = [Some(&*chain.set), chain.previous.as_deref()];
        let reports = peers
            .iter()
            .map(|peer| (peer.key, peer.head_height))
            .collect();
        let needed = pruning.running.as_mut().and_then(|running| {
            running.heads.forget_replaced(&sets);
            running
                .heads
                .lowest_needed_height(now, &own, &sets, &reports)
        });
        let recent = Height(chain.height().0.saturating_sub(MIN_BLOCKS));
        let bound = needed.map(|needed| needed.min(permitted).min(recent));
        let Some(bound) = bound.filter(|bound| *bound > chain.oldest) else {
            return Ok(());
        };
        chain.drop_below(bound);
        self.count("pruned for a budget");
        if is_full_copy {
            self.broken("promise", format!("node {node} is a full copy, and prunes"))?;
        }
        let running = self.nodes.iter().filter(|other| other.running.is_some());
        let have = running.filter(|other| is_copy_below(other, bound)).count();
        if have < FULL_COPIES {
            let what = format!(
                "node {node} prunes below {bound}, and {have} running full copies hold those blocks"
            );
            self.broken("last_copies", what)?;
        }
        Ok(())
    }

    /// Returns whether there are enough complete full copies again, or no running node has the oldest blocks to make one from.
    pub(super) fn has_full_copies(&self, validators: usize) -> bool {
        let has_all = |node: &&Node| node.running.is_some() && node.disk.chain.holds_all();
        let mut complete = self.nodes.iter().filter(has_all).peekable();
        !self.machine.has_budgets
            || complete.peek().is_none()
            || complete.filter(|node| node.disk.is_full_copy).count() >= FULL_COPIES.min(validators)
    }
}
