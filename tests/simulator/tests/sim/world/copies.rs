//! Nodes that take over the state of another one instead of executing every block, fetch the older blocks later, and drop
//! what nobody needs.
//!
//! Only the chain is taken over: the consensus log with the seal, the promises and the staged draft stay.

use std::{collections::BTreeSet, time::Duration};

use axolotl_common::{
    BlockRanges, EpochRecord, Height, ProcessId, PublicKey, registry_api::OldBlocksOffer,
};
use rand::{RngExt, seq::IndexedRandom};

use super::{Event, World, fleet::number};
use crate::sim::{
    invariants::Violation,
    ledger::Chain,
    net::Micros,
    node::{Node, Reply},
};

/// Pause before a node looks again for one that has the older blocks.
const PAUSE: Micros = 3_000_000;

/// How nodes take over states.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Copying {
    /// Blocks by which a node must be behind.
    pub(crate) lag: u64,
    /// Longest time that a copy takes.
    pub(crate) takes: Micros,
    /// Longest time after which a node fetches the older blocks.
    pub(crate) lacks_for: Micros,
    /// Whether the nodes share a disk that has no room for another one.
    pub(crate) is_crowded: bool,
}

impl Copying {
    /// For runs in which nodes prune: a copy and its older blocks arrive within seconds.
    pub(crate) const QUICK: Self = Self {
        lag: 3,
        takes: 2_000_000,
        lacks_for: 10_000_000,
        is_crowded: false,
    };
}

impl World {
    /// Starts to copy the state of another node, if this one is far behind or nobody has the next block any more.
    /// Returns whether there is one to copy.
    pub(super) fn copy_state(&mut self, node: usize) -> bool {
        let Some(copying) = self.setup.copying else {
            return false;
        };
        let own = &self.nodes[node].disk.chain;
        let height = own.height();
        let is_ahead = |other: &&Node| {
            let chain = &other.disk.chain;
            // A record against this chain is a conflict, which no copy may hide.
            let continues = chain
                .at(height)
                .is_none_or(|stored| stored.hash == own.head());
            other.running.is_some()
                && self.net.joins(node, other.number)
                // The state of a liar does not have the root that its block names.
                && other.is_honest()
                && continues
                && chain.height() > height
        };
        let ahead: Vec<&Node> = self.nodes.iter().filter(is_ahead).collect();
        let has_next = |other: &&Node| other.disk.chain.at(height.next()).is_some();
        let is_gone = !ahead.iter().any(has_next);
        let is_far = |other: &&Node| other.disk.chain.height().0 - height.0 >= copying.lag;
        let able = ahead.into_iter().filter(|other| is_gone || is_far(other));
        let able: Vec<usize> = able.map(|other| other.number).collect();
        let Some(from) = able.choose(&mut self.rng).copied() else {
            return false;
        };
        let state = Box::new(self.nodes[from].disk.chain.clone());
        let boot = self.nodes[node].boot;
        let takes = self.rng.random_range(copying.takes / 2..=copying.takes);
        self.log(format_args!("{node} copies the state of {from}"));
        self.after(takes, Event::StateCopied { node, boot, state });
        true
    }

    /// Replaces the chain of a node by the copy, unless the node went further meanwhile.
    pub(super) fn state_copied(&mut self, node: usize, state: Chain) -> Result<(), Violation> {
        let Some(running) = self.nodes[node].running.as_mut() else {
            return Ok(());
        };
        running.syncing = false;
        let is_storing = running.storing;
        let own = &self.nodes[node].disk.chain;
        let is_ahead = state.height() > own.height() && state.set.epoch() >= own.set.epoch();
        if is_storing || !is_ahead {
            return Ok(());
        }
        let height = state.height();
        self.log(format_args!("{node} has the state at {height}"));
        self.count("state copied");
        self.nodes[node].disk.chain.take_over(state);
        self.lack_blocks(node);
        self.begin(node)
    }

    /// Lets a node that lacks older blocks fetch them after a while.
    pub(super) fn lack_blocks(&mut self, node: usize) {
        let lacks = !self.nodes[node].disk.chain.holds_all();
        if let Some(copying) = self.setup.copying.filter(|_| lacks) {
            let longest = copying.lacks_for;
            let (after, boot) = (
                self.rng.random_range(longest / 2..=longest),
                self.nodes[node].boot,
            );
            self.after(after, Event::Backfill { node, boot });
        }
    }

    /// Adds the older blocks that another node has; looks again later while some are missing.
    pub(super) fn backfill(&mut self, node: usize) {
        let prunes_for_budget = self.machine.has_budgets && !self.nodes[node].disk.is_full_copy;
        if prunes_for_budget || self.floor_of(node).is_some() {
            return;
        }
        let own = &self.nodes[node].disk.chain;
        let oldest = own.oldest;
        let hash = |chain: &Chain| chain.at(oldest).map(|stored| stored.hash);
        let has_older = |other: &&Node| {
            let chain = &other.disk.chain;
            let is_peer = other.running.is_some() && self.net.joins(node, other.number);
            (is_peer || self.machine.readers.contains(&other.number))
                && chain.oldest < oldest
                && hash(chain) == hash(own)
        };
        let others = self.nodes.iter().filter(has_older);
        // As in the product, a reader serves only what no peer holds.
        let best = others.min_by_key(|other| (other.disk.chain.oldest, other.running.is_none()));
        if let Some((older, runs)) =
            best.map(|other| (other.disk.chain.clone(), other.running.is_some()))
        {
            self.nodes[node].disk.chain.fill(&older);
            self.count(if runs {
                "older blocks fetched"
            } else {
                "older blocks restored"
            });
        }
        if !self.nodes[node].disk.chain.holds_all() {
            let boot = self.nodes[node].boot;
            self.after(PAUSE, Event::Backfill { node, boot });
        }
    }

    /// Runs the readers that the registry wants, as `registry/src/reconciler.rs` does, and lets each offer what its disk holds.
    pub(super) fn run_readers(&mut self, which: Reply) {
        let now = self.now;
        let holdings =
            |node: &Node| BlockRanges::of(node.disk.chain.oldest, node.disk.chain.height());
        let holdings: Vec<BlockRanges> = self.nodes.iter().map(holdings).collect();
        let Some(process) = self.process(which) else {
            return;
        };
        let (now, core) = (
            Duration::from_micros(now - process.started),
            &mut process.core,
        );
        let mut readers = BTreeSet::new();
        for label in core.history().wanted_readers(now) {
            let node = number(&label);
            let offer = OldBlocksOffer {
                serving_process_id: ProcessId([node as u8; 16]),
                data_source_node: Some(label),
                offered_blocks: Some(holdings[node].clone()),
            };
            if core
                .history()
                .offer(now, offer, true)
                .is_some_and(|work| !work.blocks_no_node_holds.is_empty())
            {
                readers.insert(node);
            }
        }
        self.machine.readers = readers;
    }

    /// Returns whether the nodes' disk has no room for another one.
    pub(super) fn is_crowded(&self) -> bool {
        self.setup.copying.is_some_and(|copying| copying.is_crowded)
    }

    /// Lets every node but the last one drop old blocks, as far as no validator needs them.
    pub(super) fn prune(&mut self) {
        for node in 0..self.nodes.len() - 1 {
            self.prune_below(node, self.nodes[node].disk.chain.height());
        }
    }

    /// Lets a running node drop the blocks below a height, as far as no validator needs them.
    pub(super) fn prune_below(&mut self, node: usize, below: Height) {
        let (now, peers) = (self.clock(node), self.peers(node));
        let reports = peers
            .iter()
            .map(|peer| (peer.key, peer.head_height))
            .collect();
        let pruned = &mut self.nodes[node];
        let (own, chain) = (pruned.key.public(), &mut pruned.disk.chain);
        let sets = [Some(&*chain.set), chain.previous.as_deref()];
        let running = pruned.running.as_mut();
        let needed = running.and_then(|r| r.heads.lowest_needed_height(now, &own, &sets, &reports));
        if let Some(needed) = needed {
            chain.drop_below(needed.min(below));
        }
    }

    /// Counts the recoveries in which a survivor, or a node that gains a seat, lacks older blocks.
    pub(super) fn count_copies(&mut self, record: &EpochRecord) {
        let lacks = |key: &PublicKey| {
            let mut nodes = self.nodes.iter();
            nodes.any(|node| node.key.public() == *key && !node.disk.chain.holds_all())
        };
        let handover = record.lost_epoch_handover.as_deref();
        let statements = handover
            .iter()
            .flat_map(|handover| &handover.seal_statements);
        let survivors: Vec<PublicKey> = statements.map(|s| s.statement.author).collect();
        let members = record.members.iter().map(|member| member.public_key);
        let mut newcomers = members.filter(|key| !survivors.contains(key));
        let found = [
            (survivors.iter().any(lacks), "survivor without older blocks"),
            (
                newcomers.any(|key| lacks(&key)),
                "replacement without older blocks",
            ),
        ];
        for (_, what) in found.into_iter().filter(|(happened, _)| *happened) {
            self.count(what);
        }
    }
}
