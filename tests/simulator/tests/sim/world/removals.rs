//! Invariants of a registry that runs the nodes: who loses a seat, and what becomes of the data of removed nodes.

use axolotl_common::{EpochRecord, Height, NodeId, QuorumRule};

use super::{World, fleet::number};
use crate::sim::{
    disk::Disk,
    invariants::Violation,
    ledger::{self, Chain, number_of},
    net::Micros,
    node::{Node, Reply},
};

/// Time for which the registry may not know that a node is down.
const UNNOTICED: Micros = 30_000_000;
/// Time within which another node must get the seat of a validator whose votes are lost.
const SWAPPED_WITHIN: Micros = 45_000_000;
/// Time within which one validator at most is replaced while it lives.
const ONE_SWAP_IN: Micros = 590_000_000;
/// A validator that is down for this long is known to be.
const KNOWN_DOWN: Micros = 3_000_000;

impl World {
    /// Checks who loses a seat in a run without operators: a validator that is gone, that lies, or whose votes are lost.
    /// The last one only after those that are gone, soon enough, and no second one in a row.
    pub(super) fn check_replaced(&mut self, record: &EpochRecord) -> Result<(), Violation> {
        if !self.setup.fleet.is_some_and(|fleet| fleet.is_watched) {
            return Ok(());
        }
        let sets = self.nodes.iter().map(|node| &node.disk.chain.set);
        let Some(set) = sets.max_by_key(|set| set.epoch()).cloned() else {
            return Ok(());
        };
        let (now, members) = (self.now, set.members());
        let stays = |node: &usize| record.members.iter().any(|m| number_of(m) == *node);
        let before: Vec<usize> = members.iter().map(number_of).collect();
        let mut members = record.members.iter().map(number_of);
        let successor = members.rfind(|node| !before.contains(node));
        for node in before.iter().copied().filter(|node| !stays(node)) {
            let lives = self.nodes[node].running.is_some();
            if !lives || !self.nodes[node].is_honest() {
                self.count(if lives {
                    "liar replaced"
                } else {
                    "gone replaced"
                });
                continue;
            }
            let Some(since) = self.net.voiceless.get(&node).copied() else {
                let what = format!("node {node} lives and votes, and loses its seat");
                return self.broken("replaced", what);
            };
            let is_gone = |other: &&usize| {
                let down = self.down_since.get(*other).copied();
                let down = down.filter(|_| self.nodes[**other].running.is_none());
                down.is_some_and(|since| now - since > KNOWN_DOWN)
            };
            if let Some(gone) = before.iter().find(is_gone) {
                let what =
                    format!("node {node} lives, and is replaced before {gone}, which is gone");
                self.broken("order", what)?;
            }
            if let Some((at, by)) = self.machine.swapped {
                if by == node {
                    let what = format!("node {node} is replaced for what its predecessor was");
                    self.broken("series", what)?;
                }
                if now - at < ONE_SWAP_IN {
                    let what = format!("node {node} is replaced too soon after another one");
                    self.broken("pace", what)?;
                }
            } else if now - since > SWAPPED_WITHIN {
                let what = format!("node {node} had a seat for too long without a voice");
                self.broken("late", what)?;
            }
            self.machine.swapped = successor.map(|by| (now, by));
            self.count("mute replaced");
        }
        Ok(())
    }

    /// Checks that no recovery is open or ahead when the registry is about to change what is left of a node.
    pub(super) fn check_closed(&self, which: Reply, label: &NodeId) -> Result<(), Violation> {
        let process = self.registries[which.slot].as_ref();
        let is_open = process.is_some_and(|process| process.core.recovery().is_open());
        // Where the runtime reports late, the registry may not know yet that a quorum is missing.
        let is_watched = self.setup.fleet.is_some_and(|fleet| fleet.is_watched);
        let is_ahead = is_watched && {
            let sets = self.nodes.iter().map(|node| &node.disk.chain.set);
            let newest = sets.max_by_key(|set| set.epoch());
            newest.is_some_and(|set| self.left_of(set) < set.quorum())
        };
        if !is_open && !is_ahead {
            return Ok(());
        }
        let what = format!("a quorum is missing, and the data of {label} is changed");
        self.broken("kept", what)
    }

    /// Checks that enough others hold the blocks of a removed node whose data is to be removed.
    pub(super) fn check_copies(&self, label: &NodeId) -> Result<(), Violation> {
        let node = number(label);
        let erased = &self.nodes[node].disk.chain;
        let (oldest, head) = (erased.oldest, erased.height());
        let newest = self.nodes.iter().map(|node| &node.disk.chain.set);
        let liars = newest
            .max_by_key(|set| set.epoch())
            .map_or(0, |set| set.rule().byzantine_faults(set.len()));
        let holds = |other: &&Node| {
            let down = self.down_since.get(&other.number).copied();
            let down = down.filter(|_| other.running.is_none());
            // The registry may not know yet that a person removed an instance, whose data stays.
            !self.machine.removed.contains(&other.number)
                && down.is_none_or(|since| self.now - since < UNNOTICED)
                && (oldest.0..=head.0).all(|height| other.disk.chain.at(Height(height)).is_some())
        };
        let needed = if self.is_crowded() {
            1
        } else {
            2.max(liars + 1)
        };
        let have = self.nodes.iter().filter(holds).count();
        if head > self.origin.height() && have < needed {
            let what = format!("the data of {label} is removed, and {have} others hold its blocks");
            self.broken("history", what)?;
        }
        Ok(())
    }

    /// Removes the data of a removed node, and an instance that a late start has left.
    pub(super) fn erase(&mut self, label: &NodeId) {
        let node = number(label);
        self.count("data removed");
        self.crash(node);
        self.machine.hosted.remove(&node);
        self.machine.removed.insert(node);
        let chain = Chain::new(self.origin, self.setup.n, QuorumRule::Byzantine);
        self.nodes[node].disk = Disk::new(chain, ledger::new_volume(node));
    }
}
