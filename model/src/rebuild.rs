//! A registry whose store lacks the newest epochs learns them from the nodes, one by one.
//!
//! Each epoch has replaced the first validator of the one before. Any nodes may lie, as long as no epoch has more liars
//! than it tolerates; they hold the authority's key, so their forged record is signed as well as the true one. Answers
//! arrive in any order, repeatedly, or never.
//!
//! Not modelled: validators that lie after they have lost their seats, if that makes too many liars in their epoch.

use std::ops::Range;

use axolotl_common::QuorumRule;
use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// The store holds only records of the chain.
pub const ONLY_TRUE_RECORDS: &str = "the store holds only records of the chain";
/// The store reaches the epoch in force, although a node lies.
pub const CATCHES_UP: &str = "the store catches up";

/// Epochs that the store lacks.
const MISSED: usize = 2;

/// What a node reports as the successor of the store's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// The record of the chain.
    True,
    /// The thief's record.
    Forged,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RebuildState {
    /// Whether each node lies.
    pub is_liar_by_node: Vec<bool>,
    /// The last report of each node.
    pub last_report_by_node: Vec<Option<Report>>,
    /// The records that the store has learned, oldest first.
    pub records_learned_by_store: Vec<Report>,
}

/// The model: one world, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct Rebuild {
    /// Validators of each epoch.
    pub validators_per_epoch: usize,
    /// The quorum rule of the genesis.
    pub quorum_rule: QuorumRule,
    /// The broken rule.
    pub mutant: Mutant,
}

impl Rebuild {
    /// Returns the number of nodes: the validators of all epochs, and one that never had a seat.
    fn nodes(&self) -> usize {
        self.validators_per_epoch + MISSED + 1
    }

    fn validators(&self, epoch: usize) -> Range<usize> {
        epoch..epoch + self.validators_per_epoch
    }

    fn tolerated(&self) -> usize {
        self.quorum_rule.byzantine_faults(self.validators_per_epoch)
    }
}

impl Model for Rebuild {
    type State = RebuildState;
    type Action = (usize, Report);

    fn init_states(&self) -> Vec<RebuildState> {
        let states = (0..1u32 << self.nodes()).map(|liars| RebuildState {
            is_liar_by_node: (0..self.nodes())
                .map(|node| liars >> node & 1 == 1)
                .collect(),
            last_report_by_node: vec![None; self.nodes()],
            records_learned_by_store: Vec::new(),
        });
        let is_tolerated = |state: &RebuildState| {
            let liars = |epoch| {
                self.validators(epoch)
                    .filter(|node| state.is_liar_by_node[*node])
            };
            (0..=MISSED).all(|epoch| liars(epoch).count() <= self.tolerated())
        };
        states.filter(is_tolerated).collect()
    }

    fn actions(&self, state: &RebuildState, actions: &mut Vec<Self::Action>) {
        for (node, lies) in state.is_liar_by_node.iter().enumerate() {
            actions.extend(
                (state.records_learned_by_store.len() < MISSED).then_some((node, Report::True)),
            );
            actions.extend(lies.then_some((node, Report::Forged)));
        }
    }

    fn next_state(
        &self,
        last: &RebuildState,
        (node, report): Self::Action,
    ) -> Option<RebuildState> {
        let has_seat = self
            .validators(last.records_learned_by_store.len())
            .contains(&node);
        if last.records_learned_by_store.contains(&Report::Forged)
            || !rules::report_counts(self.mutant, has_seat)
        {
            return None;
        }
        let mut state = last.clone();
        state.last_report_by_node[node] = Some(report);
        let agreeing = state
            .last_report_by_node
            .iter()
            .filter(|other| **other == Some(report));
        if rules::successor_is_learned(self.mutant, agreeing.count(), self.tolerated()) {
            state.records_learned_by_store.push(report);
            state.last_report_by_node.fill(None);
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONLY_TRUE_RECORDS, |_, state| {
                !state.records_learned_by_store.contains(&Report::Forged)
            }),
            Property::<Self>::sometimes(CATCHES_UP, |_, state| {
                state.records_learned_by_store == [Report::True; MISSED]
                    && state.is_liar_by_node.contains(&true)
            }),
        ]
    }
}
