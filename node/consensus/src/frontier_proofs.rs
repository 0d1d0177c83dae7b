//! Turns the registry's proofs of the [frontier](axolotl_common::frontier) into inputs of
//! consensus.
//!
//! The frontier is the highest position that the chain has provably reached, and a validator that
//! is behind it does not sign. A proof is a commit certificate, or a recovery record that ended an
//! epoch.
//!
//! The registry is not trusted. A proof counts only once the node has reached the proof's epoch and
//! verified it against that epoch's validators. So neither the keys of former validators nor the
//! authority's key can stop a validator.

use axolotl_common::{
    Frontier, FrontierProofs, Height, PublicKey,
    recovery::{ChainView, proves_epoch_ended},
};

use crate::{Input, agent::highest_seals_in, mutant};

/// Proofs of the frontier that this node has not verified yet. Those for later epochs are kept,
/// because sync may reach such an epoch before the registry sends its proofs again.
#[derive(Debug, Default)]
pub struct PendingFrontierProofs(FrontierProofs);

impl PendingFrontierProofs {
    /// Takes the proofs from one answer of the registry. They replace those of any earlier answer.
    pub fn new(proofs: FrontierProofs) -> Self {
        Self(proofs)
    }

    /// Returns whether no proof is left to verify.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns an input for each precommit of `key` in the proofs, and for its highest seal.
    ///
    /// These expose a consensus log that has lost them. They need only the key's own signature, so
    /// they count in any epoch. The caller must replay the log before it feeds these inputs.
    pub fn votes_and_seal_of(&self, key: &PublicKey) -> Vec<Input> {
        let proofs = &self.0;
        let mut inputs = Vec::new();

        for certificate in &proofs.highest_certificates {
            if let Some(precommit) = certificate.precommit_of(key)
                && !mutant!(CertificateIgnored)
            {
                inputs.push(Input::OwnVoteSeen(precommit));
            }
        }

        let handovers = proofs
            .epoch_ending_records
            .iter()
            .filter_map(|signed| signed.record.lost_epoch_handover.as_deref());
        if let Some(seal) = highest_seals_in(handovers).remove(key) {
            inputs.push(Input::SealSeen(seal));
        }

        inputs
    }

    /// Removes the stored proofs of the chain's progress that concern the epoch in force or an
    /// earlier one, and returns a consensus input for each valid proof. The caller must feed these
    /// inputs before it starts the next height.
    pub fn take_verified(&mut self, view: &ChainView<'_>) -> Vec<Input> {
        let proofs = &mut self.0;
        let validators = view.validators;
        let mut inputs = Vec::new();

        // A valid certificate above the head proves a final block that this node lacks.
        let reached_certificates = proofs.highest_certificates.extract_if(.., |certificate| {
            certificate.epoch <= validators.epoch() || mutant!(LaterProofsDropped)
        });
        for certificate in reached_certificates {
            if certificate.height <= view.head_height {
                continue;
            }
            if certificate.verify(view.chain, validators).is_ok() || mutant!(FrontierUnverified) {
                inputs.push(Input::CertificateVerified(certificate));
            }
        }

        // A valid record that succeeds the epoch in force proves that this epoch has ended.
        let reached_records = proofs.epoch_ending_records.extract_if(.., |signed| {
            signed.record.predecessor_hash == validators.record_hash()
                || signed.record.number <= validators.epoch()
        });
        for signed in reached_records {
            if proves_epoch_ended(view, &signed) && !mutant!(EndedEpochIgnored) {
                let next_epoch =
                    Frontier::new(signed.record.number, signed.record.starts_after_height);
                inputs.push(Input::EpochEnded(next_epoch));
            }
        }

        // Proofs for earlier epochs were dropped above, because they cannot be verified against the
        // validators in force. But consensus may lag behind the chain, and be about to start a
        // height of such an epoch. Report that all earlier epochs have ended, so that it signs
        // nothing there.
        let epoch_in_force = Frontier::new(validators.epoch(), Height(0));
        inputs.push(Input::EpochEnded(epoch_in_force));

        inputs
    }
}
