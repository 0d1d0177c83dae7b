//! Damage to disks, and what may follow from it.

use std::collections::BTreeSet;

use axolotl_common::Height;
use axolotl_consensus::{KnownConsensusLogLosses, LogEntry, LogRecord};
use axolotl_registry_core::{kernel::failover::fence_lost_writes, stored::StoreWrite};
use rand::RngExt;

use super::{Node, World};
use crate::sim::{
    disk_faults::{Damage, DiskFault},
    invariants::{Traces, Violation},
    ledger::number_of,
};

/// What the faults of disks have done in this run.
#[derive(Debug, Default)]
pub(super) struct Harm {
    has_happened: bool,
    /// Nodes that ignore the registry's certificates.
    pub(super) ignoring_proofs: BTreeSet<usize>,
    /// The registry's store has lost writes, and no operator has let it take over.
    is_store_behind: bool,
}

impl World {
    pub(super) fn disk_fault(&mut self, fault: DiskFault) -> Result<(), Violation> {
        self.damage.has_happened = true;
        match fault {
            DiskFault::Node(node, damage) => {
                self.crash(node);
                if self.damage_disk(node, damage) {
                    self.nodes[node].rolled_back = Some(self.nodes[node].disk.chain.height());
                }
            }
            DiskFault::Survey => {
                let left = self.traces();
                self.invariants.erased(&left);
            }
            DiskFault::IgnoresProofs(node) => drop(self.damage.ignoring_proofs.insert(node)),
            DiskFault::OldStore => {
                self.stores[0].stored = self.stores[1].stored.clone();
                self.start_registry(0, 0)?;
            }
            DiskFault::RewindStore => {
                self.kill_registry(0);
                let (copy, store) = (self.stores[1].clone(), &mut self.stores[0]);
                self.damage.is_store_behind = copy.stored != store.stored;
                store.stored = copy.stored;
                if let Some(write) =
                    fence_lost_writes(&store.stored.ballot_state, copy.writes, store.writes)
                {
                    store.stored.write(&write).unwrap();
                }
                self.start_registry(0, 0)?;
            }
        }
        Ok(())
    }

    /// Returns whether the node may have lost a vote that matters.
    fn damage_disk(&mut self, node: usize, damage: Damage) -> bool {
        let Node {
            disk,
            snapshot,
            key,
            ..
        } = &mut self.nodes[node];
        let (records, head) = (disk.written(), disk.chain.height());
        let below = |height: u64| {
            records
                .iter()
                .take_while(|record| record.height.0 < height)
                .count()
        };
        match damage {
            Damage::BlockTail(count) => {
                disk.lose_blocks(count);
                false
            }
            Damage::LogTail(count) => {
                disk.cut_log(below(head.0.saturating_sub(count)));
                true
            }
            Damage::BothTails(count) => {
                disk.reached = disk.reached.max(head);
                disk.cut_log(below(head.0.saturating_sub(count)));
                disk.lose_blocks(count);
                true
            }
            Damage::Records(count) => {
                let end = records.len().saturating_sub(
                    self.rng
                        .random_range(0..20 * self.setup.n)
                        .saturating_sub(4 * self.setup.n),
                );
                let rotten = end.saturating_sub(count)..end;
                disk.rotten.extend(rotten.clone());
                let is_own_for_head = |record: &LogRecord| {
                    record.height == head
                        && matches!(record.entry, LogEntry::Vote(own) if own.vote.validator == key.public())
                };
                end >= below(head.0 + 1) || records[rotten].iter().any(is_own_for_head)
            }
            Damage::OldCopy => snapshot.take().map(|copy| *disk = copy).is_some(),
        }
    }

    fn traces(&mut self) -> Traces {
        let (mut votes, mut height) = (Vec::new(), Height(0));
        for node in &mut self.nodes {
            height = height.max(node.disk.chain.height()).max(node.disk.reached);
            for record in node.disk.evidence(node.key.public()).log_records {
                height = height.max(Height(record.height.0 - 1));
                if let LogEntry::Vote(vote) = record.entry {
                    votes.push(vote);
                }
            }
        }
        Traces { votes, height }
    }

    /// Stores what a node knows of its losses, and checks that it has had one.
    pub(super) fn remember(
        &mut self,
        node: usize,
        amnesia: KnownConsensusLogLosses,
    ) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.nodes[node].disk.amnesia, amnesia);
        if before != amnesia {
            self.log(format_args!("{node} remembers {amnesia:?}"));
            self.count(amnesia.lost_votes.map_or("fit again".into(), |lost| {
                format!("unfit: {:?}", lost.evidence)
            }));
        }

        // A node without a seat may get one back further on in the chain, where it has voted already.
        let chain = &self.nodes[node].disk.chain;
        let position = (chain.set.epoch(), chain.height());
        if let (Some(loss), None) = (before.lost_votes, amnesia.lost_votes)
            && !chain.set.contains(&self.nodes[node].key.public())
            && position < loss.highest_affected_position
        {
            let what = format!("node {node} forgets {loss:?} at {position:?}");
            return self.broken("forgotten_loss", what);
        }

        if amnesia.lost_votes.is_some()
            && self.nodes[node].is_honest()
            && !self.nodes[node].has_forgotten()
        {
            return self.broken(
                "fitness",
                format!("node {node} lost nothing that matters, and finds {amnesia:?}"),
            );
        }
        Ok(())
    }

    /// Checks that a store which has lost writes starts nothing before a take-over.
    pub(super) fn check_store_is_current(&mut self, write: &StoreWrite) -> Result<(), Violation> {
        self.damage.is_store_behind &= !matches!(write, StoreWrite::TakeOver { .. });
        if self.damage.is_store_behind && self.starts_something(write) {
            return self.broken(
                "lost_writes",
                "a store that has lost writes acts by itself".into(),
            );
        }
        Ok(())
    }

    /// Returns the validators of the longest chain, and their quorum.
    fn seated(&self) -> (Vec<&Node>, usize) {
        let chains = self.nodes.iter().map(|node| &node.disk.chain);
        let set = &chains
            .max_by_key(|chain| (chain.set.epoch(), chain.height()))
            .unwrap()
            .set;
        (
            set.members()
                .iter()
                .map(|member| &self.nodes[number_of(member)])
                .collect(),
            set.quorum(),
        )
    }

    /// Whether less than a quorum is unharmed, and the validators say so.
    pub(super) fn is_halted_by_damage(&self) -> bool {
        let is_out = |node: &Node| {
            node.is_unfit()
                || node
                    .running
                    .as_ref()
                    .is_some_and(|running| running.unreplayed.is_some())
        };
        self.has_lost_newest_quorum()
            || self.damage.has_happened && {
                let (seated, quorum) = self.seated();
                let without = |lacks: &dyn Fn(&Node) -> bool| {
                    seated.iter().filter(|node| !lacks(node)).count()
                };
                without(&is_out) < quorum && without(&Node::has_forgotten) < quorum
            }
    }

    /// Whether no damaged disk has cost a seat.
    pub(super) fn are_fit_again(&self) -> bool {
        !self.damage.has_happened || !self.seated().0.into_iter().any(Node::is_unfit)
    }
}
