//! The stored part of recoveries.
//!
//! A *recovery* replaces lost validators when too few remain for a quorum. The registry asks the
//! remaining validators, the *survivors*, to *seal* the epoch: to promise that they will never vote
//! in it again. Each reports its head and lock in a signed *statement*. From the statements the
//! registry makes a *draft* of the next epoch record, which it signs once enough nodes have
//! *staged* the draft on their disks.
//!
//! Each attempt has a *ballot*, which serves as a fencing token. It consists of the registry's
//! *start*, which identifies one run of the registry, and the number of the attempt in that run.
//!
//! In a *takeover*, an operator lets this registry replace a lost one.

use std::collections::BTreeMap;

use axolotl_common::{
    Approval, Epoch, PublicKey,
    recovery::{Ballot, RegistryStart, SignedSealStatement},
};
use serde::{Deserialize, Serialize};

use crate::mutant;

/// The recovery attempt in progress. It is stored so that a restarted registry continues it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryIntent {
    /// Ballot of the attempt.
    pub ballot: Ballot,
    /// All epochs up to this one are to be sealed.
    #[serde(rename = "epoch")]
    pub seal_through_epoch: Epoch,
    /// Whether validators were ordered to seal, so that some of them may have sealed.
    #[serde(rename = "sealing")]
    pub has_ordered_validators_to_seal: bool,
    /// Whether a quorum seems to be back, so that the validators are being asked whether they have
    /// sealed. If a quorum has not, the attempt is abandoned.
    #[serde(rename = "asking")]
    pub is_checking_for_unsealed_quorum: bool,
    /// Whether the operator trusts the survivors, although they are fewer than `RECOVERY_TRUST`
    /// requires.
    #[serde(rename = "consent")]
    pub assumes_honest_survivors: bool,
    /// Whether the operator accepts that final blocks may be lost.
    #[serde(rename = "forced")]
    pub accepts_block_loss: bool,
    /// Whether this is a takeover. A draft that was staged for an earlier registry is then used
    /// unchanged.
    #[serde(rename = "take_over")]
    pub is_takeover: bool,
}

/// Where a store comes from. Only a registry with the chain's own store may seal, replace or delete
/// nodes, because any other store may be older than the chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreProvenance {
    /// The genesis was formed with this store, or a takeover has confirmed the store.
    #[default]
    Own,
    /// The store was restored from a backup, and needs a takeover.
    Restored,
    /// The store was built from the genesis of an existing chain. It needs a takeover unless a
    /// quorum accepts it, which validators do only if they have never had a registry.
    Adopted,
}

impl StoreProvenance {
    /// Returns whether the store may be older than the chain. The registry may then do nothing but
    /// start nodes.
    pub fn is_unconfirmed(self) -> bool {
        self != Self::Own && !mutant!(RestoredActs)
    }
}

/// The recovery in progress and the ballots so far. This is one value in the store, and is always
/// replaced as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryBallotState {
    /// The recovery attempt in progress.
    #[serde(rename = "intent")]
    pub current_attempt: Option<RecoveryIntent>,
    /// The highest ballot of each registry start that is known to have opened one.
    #[serde(rename = "ballots")]
    pub highest_per_registry_start: Vec<Ballot>,
    /// The epoch up to which validators may have sealed for an attempt that was then abandoned.
    /// They can vote again only once a higher epoch is in force.
    #[serde(rename = "heal_above")]
    pub seal_epoch_of_abandoned_attempt: Option<Epoch>,
    /// Approvals of a data loss by the holders of offline keys. They go into the recovery's record.
    #[serde(rename = "approvals", default)]
    pub data_loss_approvals: Vec<Approval>,
    /// Where the store comes from.
    #[serde(rename = "provenance", default)]
    pub store_provenance: StoreProvenance,
    /// Whether the store counts as restored because it was found to have lost writes.
    #[serde(
        rename = "lost_writes",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub store_rollback_detected: bool,
}

impl RecoveryBallotState {
    /// Returns the newest ballot.
    pub fn newest(&self) -> Option<Ballot> {
        self.highest_per_registry_start.iter().max().copied()
    }

    /// Returns whether `ballot` was opened with this store, or was learned in a takeover.
    pub fn knows(&self, ballot: &Ballot) -> bool {
        self.highest_ballot_of(ballot.opening_registry_run)
            .is_some_and(|highest| ballot <= highest)
    }

    /// Records a ballot, unless a higher one of the same registry start is known.
    pub fn record_ballot(&mut self, ballot: Ballot) {
        let of_same_start = self
            .highest_per_registry_start
            .iter_mut()
            .find(|known| known.opening_registry_run == ballot.opening_registry_run);
        match of_same_start {
            Some(known) => *known = (*known).max(ballot),
            None => self.highest_per_registry_start.push(ballot),
        }
    }

    /// Returns the ballot for the next attempt of a registry start.
    pub fn next_ballot(&self, start: RegistryStart) -> Ballot {
        let last_attempt = self
            .highest_ballot_of(start)
            .map_or(0, |ballot| ballot.attempt_number);
        Ballot {
            opening_registry_run: start,
            attempt_number: last_attempt + 1,
        }
    }

    fn highest_ballot_of(&self, start: RegistryStart) -> Option<&Ballot> {
        self.highest_per_registry_start
            .iter()
            .filter(|ballot| ballot.opening_registry_run == start)
            .max()
    }

    /// Returns a copy in which `intent` is the attempt in progress, and its ballot is recorded.
    pub fn with_intent(&self, intent: RecoveryIntent) -> Self {
        let mut state = self.clone();
        state.record_ballot(intent.ballot);
        state.current_attempt = Some(intent);
        state
    }

    /// Returns a copy without the ballots of a registry start, and without the attempt in progress
    /// if that start opened it.
    pub fn without_start(&self, start: RegistryStart) -> Self {
        let has_open_attempt = self
            .current_attempt
            .is_some_and(|intent| intent.ballot.opening_registry_run == start);
        let mut state = if has_open_attempt {
            self.without_intent()
        } else {
            self.clone()
        };
        state
            .highest_per_registry_start
            .retain(|ballot| ballot.opening_registry_run != start);
        state
    }

    /// Returns a copy without the attempt in progress, and without the approvals for it.
    pub fn without_intent(&self) -> Self {
        Self {
            current_attempt: None,
            data_loss_approvals: Vec::new(),
            ..self.clone()
        }
    }
}

/// Everything in the store that recoveries depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurableRecoveryState {
    /// All registry starts on this store, oldest first. The last one is this process.
    pub registry_starts: Vec<RegistryStart>,
    /// The recovery in progress and the ballots so far.
    pub ballot_state: RecoveryBallotState,
    /// The last statement of each sealed validator. It stays usable even if its author is lost.
    pub seal_statements: BTreeMap<PublicKey, SignedSealStatement>,
}
