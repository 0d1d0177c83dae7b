//! Turns the registry's proofs of the [frontier](axolotl_common::frontier) into inputs of consensus.
//!
//! The registry is not trusted. A proof counts only once the node is in its epoch and has verified it, so neither retired keys nor
//! the authority key can stop a validator.

use axolotl_common::{
    Frontier, FrontierProofs, Height, PublicKey,
    recovery::{ChainView, ends_epoch},
};

use crate::{Input, agent::seals_in, mutant};

/// Proofs that wait until the node can verify them. Sync may reach their epoch before the registry answers again.
#[derive(Debug, Default)]
pub struct Witnesses(FrontierProofs);

impl Witnesses {
    /// Takes the proofs of an answer, which replace those of the one before.
    pub fn new(proofs: FrontierProofs) -> Self {
        Self(proofs)
    }

    /// Whether no proof waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a key's own votes and seal among the proofs. They expose a log that lacks them, in whichever epoch they are. The inputs
    /// must follow the replay of the log.
    pub fn signed_by(&self, key: &PublicKey) -> Vec<Input> {
        let votes = self
            .0
            .certificates
            .iter()
            .filter_map(|one| one.precommit_of(key))
            .filter(|_| !mutant!(CertificateIgnored));
        let handovers = self
            .0
            .records
            .iter()
            .filter_map(|signed| signed.record.handover.as_deref());
        let seal = seals_in(handovers).remove(key).map(Input::SealSeen);
        votes.map(Input::OwnVoteSeen).chain(seal).collect()
    }

    /// Verifies and takes the proofs for the epoch in force. The inputs must precede the start of that epoch's next height.
    pub fn verify(&mut self, view: &ChainView<'_>) -> Vec<Input> {
        let (
            FrontierProofs {
                certificates,
                records,
            },
            set,
        ) = (&mut self.0, view.validators);
        let certified = certificates
            .extract_if(.., |one| {
                one.epoch <= set.epoch() || mutant!(LaterProofsDropped)
            })
            .filter(|one| one.height > view.head)
            .filter(|one| one.verify(view.chain, set).is_ok() || mutant!(FrontierUnverified))
            .map(Input::Certified);
        let ended = records
            .extract_if(.., |signed| {
                signed.record.succeeds == set.record_hash() || signed.record.number <= set.epoch()
            })
            .filter(|signed| ends_epoch(view, signed) && !mutant!(EndedEpochIgnored))
            .map(|signed| {
                Input::EpochEnded(Frontier::new(
                    signed.record.number,
                    signed.record.base_height,
                ))
            });
        // The chain may have left an epoch whose proofs were never verified, while consensus is about to begin a height of it.
        let entered = Input::EpochEnded(Frontier::new(set.epoch(), Height(0)));
        certified.chain(ended).chain([entered]).collect()
    }
}
