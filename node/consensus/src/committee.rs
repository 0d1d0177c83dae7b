//! The committee: the validators of one height, with their proposer order and vote thresholds, and
//! the verification of their certificates.

use std::collections::BTreeSet;

use axolotl_common::{
    CommitCertificate, Epoch, PublicKey, Round, Signature, VoteKind, certificate::CertificateError,
};

use crate::{
    input::HeightStart,
    message::{PolkaCertificate, RoundCertificate, RoundCertificateKind, SignedVote, Vote},
    mutant,
    proposer::{LeaderTerms, proposer_order},
    signatures::ConsensusSigner,
};

/// The validators of one height, in the order in which they propose.
#[derive(Clone, Debug)]
pub(crate) struct Committee {
    epoch: Epoch,
    /// The validators' keys, starting with the proposer of round 0.
    proposer_order: Vec<PublicKey>,
    quorum: usize,
    /// See [`Self::skip_threshold`].
    validators_to_skip_round: usize,
}

impl Committee {
    pub(crate) fn new(start: &HeightStart, terms: LeaderTerms) -> Self {
        let validators = match &start.previous_epoch_validators {
            Some(previous) if mutant!(EpochTakenLate) => previous,
            _ => &start.validators,
        };

        let order = proposer_order(
            start.height,
            validators,
            start.parent_builder.as_ref(),
            start.next_leader_named_by_parent,
            start.previous_epoch_validators.as_deref(),
            terms,
        );

        Self {
            epoch: validators.epoch(),
            proposer_order: order,
            quorum: validators.quorum() - usize::from(mutant!(QuorumMinusOne)),
            validators_to_skip_round: validators.rule().byzantine_faults(validators.len()) + 1,
        }
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(crate) fn len(&self) -> usize {
        self.proposer_order.len()
    }

    /// Returns the validators' keys, starting with the proposer of round 0.
    pub(crate) fn proposers(&self) -> &[PublicKey] {
        &self.proposer_order
    }

    pub(crate) fn contains(&self, key: &PublicKey) -> bool {
        self.proposer_order.contains(key)
    }

    pub(crate) fn proposer(&self, round: Round) -> &PublicKey {
        let index = usize::try_from(round.0).unwrap_or(0) % self.proposer_order.len();
        &self.proposer_order[index]
    }

    /// Returns the number of votes that finalise a block.
    pub(crate) fn quorum(&self) -> usize {
        self.quorum
    }

    /// Returns how many validators must be in a later round before this node skips to that round.
    /// This is Tendermint's f + 1, so at least one of them is correct.
    pub(crate) fn skip_threshold(&self) -> usize {
        self.validators_to_skip_round
    }

    /// Verifies a polka: a quorum of prevotes for one block in one round.
    pub(crate) fn verify_polka(
        &self,
        signer: &ConsensusSigner,
        certificate: &PolkaCertificate,
    ) -> Result<(), CertificateError> {
        let to_prevote = |&(validator, signature): &(PublicKey, Signature)| SignedVote {
            vote: Vote {
                epoch: certificate.epoch,
                height: certificate.height,
                round: certificate.round,
                kind: VoteKind::Prevote,
                block_hash: Some(certificate.block_hash),
                validator,
            },
            signature,
        };

        let prevotes = certificate.signatures.iter().map(to_prevote);
        self.verify_votes(signer, prevotes, self.quorum)
    }

    /// Verifies the votes with which a node catches up to a later round: f + 1 votes of any kind,
    /// or a quorum of precommits for any values.
    pub(crate) fn verify_round(
        &self,
        signer: &ConsensusSigner,
        certificate: &RoundCertificate,
    ) -> Result<(), CertificateError> {
        let signatures = &certificate.signatures;

        if certificate.kind == RoundCertificateKind::Precommit
            && let Some(prevote) = signatures
                .iter()
                .find(|signature| signature.kind != VoteKind::Precommit)
        {
            return Err(CertificateError::BadSignature(prevote.validator));
        }

        let threshold = match certificate.kind {
            RoundCertificateKind::Skip => self.validators_to_skip_round,
            RoundCertificateKind::Precommit => self.quorum,
        };
        let votes = signatures
            .iter()
            .map(|signature| certificate.vote(signature));
        self.verify_votes(signer, votes, threshold)
    }

    /// Verifies a commit certificate: a quorum of precommits for one block in one round.
    pub(crate) fn verify_commit(
        &self,
        signer: &ConsensusSigner,
        certificate: &CommitCertificate,
    ) -> Result<(), CertificateError> {
        let to_precommit = |&(validator, signature): &(PublicKey, Signature)| SignedVote {
            vote: Vote {
                epoch: certificate.epoch,
                height: certificate.height,
                round: certificate.round,
                kind: VoteKind::Precommit,
                block_hash: Some(certificate.block_hash),
                validator,
            },
            signature,
        };

        let precommits = certificate.signatures.iter().map(to_precommit);
        self.verify_votes(signer, precommits, self.quorum)
    }

    /// Checks that the votes are of this epoch, that each is signed by a different member of the
    /// committee, and that there are at least `threshold` of them.
    fn verify_votes(
        &self,
        signer: &ConsensusSigner,
        votes: impl Iterator<Item = SignedVote> + Clone,
        threshold: usize,
    ) -> Result<(), CertificateError> {
        let mut voters = BTreeSet::new();
        for SignedVote { vote, .. } in votes.clone() {
            if vote.epoch != self.epoch {
                return Err(CertificateError::WrongEpoch {
                    found: vote.epoch,
                    expected: self.epoch,
                });
            }
            if !self.contains(&vote.validator) {
                return Err(CertificateError::UnknownSigner(vote.validator));
            }
            if !voters.insert(vote.validator) {
                return Err(CertificateError::DuplicateSigner(vote.validator));
            }
        }

        if voters.len() < threshold {
            return Err(CertificateError::NoQuorum {
                found: voters.len(),
                quorum: threshold,
            });
        }

        // Verify the signatures last, because they are the expensive part. A certificate that gets
        // this far costs at most one signature check for each validator.
        for signed in votes {
            if !signer.verify_vote(&signed) {
                return Err(CertificateError::BadSignature(signed.vote.validator));
            }
        }

        Ok(())
    }
}
