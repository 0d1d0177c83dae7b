//! The stored part of recoveries.

use std::collections::BTreeMap;

use axolotl_common::{
    Approval, Epoch, PublicKey,
    recovery::{Ballot, RegistryStart, SignedStatement},
};
use serde::{Deserialize, Serialize};

use crate::mutant;

/// A recovery that is under way: a start of the registry that finds it continues it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryIntent {
    /// Ballot of the attempt.
    pub ballot: Ballot,
    /// All epochs up to this one are to be sealed.
    pub epoch: Epoch,
    /// Whether members were ordered to seal: then some may have.
    pub sealing: bool,
    /// Whether a quorum of unsealed members seems to be back: every node is asked whether it sealed.
    pub asking: bool,
    /// Whether the operator allows a margin below that of `RECOVERY_TRUST`.
    pub consent: bool,
    /// Whether the operator accepts that final blocks may be lost.
    pub forced: bool,
    /// Whether this is a take-over: the draft that an earlier registry staged is used unchanged.
    pub take_over: bool,
}

/// Where a store comes from. Only the chain's own may seal, replace or delete: any other may be older than the chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreProvenance {
    /// The store formed the genesis, or has taken over.
    #[default]
    Own,
    /// From a backup; it needs a take-over.
    Restored,
    /// From a genesis. It needs a take-over unless a quorum accepts it, which only validators do that never had a registry.
    Adopted,
}

impl StoreProvenance {
    /// Whether the registry may only start nodes.
    pub fn is_unconfirmed(self) -> bool {
        self != Self::Own && !mutant!(RestoredActs)
    }
}

/// Intent and ballots: one value, replaced as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotState {
    /// The recovery under way.
    pub intent: Option<RecoveryIntent>,
    /// The highest ballot of each start that is known to have opened one.
    pub ballots: Vec<Ballot>,
    /// Set when an attempt was given up whose members may be sealed up to this epoch: they vote again once
    /// the epoch in force is above it.
    pub heal_above: Option<Epoch>,
    /// Approvals of a loss of data by holders of offline keys; part of the record that follows.
    #[serde(default)]
    pub approvals: Vec<Approval>,
    /// Where the store comes from.
    #[serde(default)]
    pub provenance: StoreProvenance,
    /// Whether it counts as restored because it was found to lack writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_writes: bool,
}

impl BallotState {
    /// Returns the newest ballot.
    pub fn newest(&self) -> Option<Ballot> {
        self.ballots.iter().max().copied()
    }

    /// Whether this store opened a ballot, or learned it in a take-over.
    pub fn knows(&self, ballot: &Ballot) -> bool {
        let of_start = self.ballots.iter().filter(|b| b.start == ballot.start);
        of_start.max().is_some_and(|highest| ballot <= highest)
    }

    /// Records a ballot.
    pub fn note(&mut self, ballot: Ballot) {
        match self.ballots.iter_mut().find(|b| b.start == ballot.start) {
            Some(known) => *known = (*known).max(ballot),
            None => self.ballots.push(ballot),
        }
    }

    /// Returns the next ballot of a start.
    pub fn next(&self, start: RegistryStart) -> Ballot {
        let last = self.ballots.iter().filter(|b| b.start == start).max();
        Ballot {
            start,
            attempt: last.map_or(0, |ballot| ballot.attempt) + 1,
        }
    }

    /// Returns this ledger with an attempt opened and its ballot recorded.
    pub fn with(&self, intent: RecoveryIntent) -> Self {
        let mut ledger = self.clone();
        ledger.note(intent.ballot);
        ledger.intent = Some(intent);
        ledger
    }

    /// Returns this ledger without what a start of the registry opened.
    pub fn without(&self, start: RegistryStart) -> Self {
        let opened = self
            .intent
            .is_some_and(|intent| intent.ballot.start == start);
        let mut ledger = if opened { self.closed() } else { self.clone() };
        ledger.ballots.retain(|ballot| ballot.start != start);
        ledger
    }

    /// Returns this ledger without an intent.
    pub fn closed(&self) -> Self {
        Self {
            intent: None,
            approvals: Vec::new(),
            ..self.clone()
        }
    }
}

/// The durable state of recoveries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurableRecoveryState {
    /// All starts of the store, oldest first; the last one is this process.
    pub starts: Vec<RegistryStart>,
    /// Intent and ballots.
    pub ledger: BallotState,
    /// The last statement of each sealed member. Statements stay usable when their authors are lost.
    pub statements: BTreeMap<PublicKey, SignedStatement>,
}
