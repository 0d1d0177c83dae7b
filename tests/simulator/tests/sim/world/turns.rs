//! Who leads for how long, where validators are far from each other and name their successors.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Height, KeyPrefix, Origin, PublicKey};
use axolotl_consensus::LeaderTerms;
use rand::RngExt;

use super::World;
use crate::sim::{invariants::Violation, net::Micros};

/// Who leads for how long.
#[derive(Clone, Debug)]
pub(crate) struct Turns {
    /// Number of blocks after which the next validator leads.
    pub(crate) term: u64,
    /// Number of blocks of a term after which a leader may name its successor.
    pub(crate) min_term: Option<u64>,
    /// Whether builders name anybody as their successor, rather than whom their drivers want.
    pub(crate) whims: bool,
    /// Way of each node to the middle of the network; none where all are at one site.
    pub(crate) ways: Vec<Micros>,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            term: 1_000,
            min_term: None,
            whims: false,
            ways: Vec::new(),
        }
    }
}

impl Turns {
    pub(crate) fn terms(&self, origin: Origin) -> LeaderTerms {
        LeaderTerms {
            genesis_height: origin,
            term_blocks: self.term,
            min_blocks_before_handover: self.min_term,
        }
    }
}

impl World {
    /// Returns the round trips that a node measures.
    pub(super) fn round_trips(&self, node: usize) -> Vec<(PublicKey, Duration)> {
        let others = self.nodes.iter().filter(|other| other.number != node);
        let joined = others.filter(|other| self.net.joins(node, other.number));
        let found = joined.map(|other| {
            let round_trip = 2 * self.net.longer(node, other.number) + self.net.delay.1;
            (other.key.public(), Duration::from_micros(round_trip))
        });
        found.collect()
    }

    /// Returns the name that a builder puts into its block: what its driver wants, or any.
    pub(super) fn name(&mut self, wanted: Option<PublicKey>) -> Option<KeyPrefix> {
        if !self.setup.turns.whims {
            return wanted.map(|key| key.prefix());
        }
        // One more than there are nodes: a stranger.
        let named = self.rng.random_range(0..=self.nodes.len());
        let named = self.nodes.get(named).map(|node| node.key.public());
        Some(named.map_or(KeyPrefix([7; 8]), |key| key.prefix()))
    }

    /// Returns how many blocks each validator built in each complete cycle, a cycle being a term of each; nothing where
    /// all are at one site.
    pub(super) fn cycles(&self) -> Vec<BTreeMap<usize, u64>> {
        if self.setup.turns.ways.is_empty() {
            return Vec::new();
        }
        let chain = &self.nodes[0].disk.chain;
        let cycle = self.setup.turns.term * self.setup.n as u64;
        let complete = self.origin.blocks_up_to(chain.height().next()) / cycle;
        let complete = usize::try_from(complete).unwrap();
        let mut cycles: Vec<BTreeMap<usize, u64>> = vec![BTreeMap::new(); complete];
        for (place, built) in cycles.iter_mut().enumerate() {
            let first = self.origin.height().0 + place as u64 * cycle;
            let blocks = (first..first + cycle).filter_map(|height| chain.at(Height(height)));
            for stored in blocks {
                let is_builder = |node: &&super::Node| node.key.public() == stored.block.builder;
                let builder = self.nodes.iter().find(is_builder).unwrap().number;
                *built.entry(builder).or_default() += 1;
            }
        }
        cycles
    }

    /// Checks that each validator leads in each cycle, however well or badly, in runs in which nothing else goes wrong.
    pub(super) fn check_turns(&self) -> Result<(), Violation> {
        let least = self.setup.turns.min_term.unwrap_or_default();
        if !self.setup.gone.is_empty() {
            return Ok(());
        }
        for (cycle, built) in self.cycles().iter().enumerate() {
            for node in 0..self.setup.n {
                let blocks = built.get(&node).copied().unwrap_or_default();
                if blocks < least {
                    let what =
                        format!("node {node} built {blocks} blocks in cycle {cycle}: {built:?}");
                    return self.broken("turns", what);
                }
            }
        }
        Ok(())
    }
}
