//! The commit certificate, which proves that a block is final, and the bytes that a vote signs.

use std::collections::BTreeSet;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};

use crate::{
    crypto::{PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, Epoch, Hash, Height, Round},
    membership::ValidatorSet,
    votes::{SignedVote, Vote},
};

/// The two votes of a round.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "lowercase")]
#[borsh(use_discriminant = true)]
#[repr(u8)]
pub enum VoteKind {
    /// First vote of a round.
    Prevote = 0,
    /// Second vote of a round; a quorum of them for one block is its certificate.
    Precommit = 1,
}

/// Returns the bytes that a validator signs for a vote; `block` is `None` for a vote for nil.
///
/// The bytes include the chain and the epoch, so that a vote cannot be replayed on another chain or
/// in another epoch.
pub fn vote_sign_bytes(
    chain: &ChainRef,
    epoch: Epoch,
    height: Height,
    round: Round,
    kind: VoteKind,
    block: Option<Hash>,
) -> Vec<u8> {
    sign_bytes(domain::VOTE, &(chain, epoch, height, round, kind, block))
}

/// Proof that a block is final: precommits for it in one round by a quorum of its epoch.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
pub struct CommitCertificate {
    /// Epoch whose validators signed.
    pub epoch: Epoch,
    /// Height of the block.
    pub height: Height,
    /// Round in which this quorum formed. Nodes may hold certificates of different rounds for one
    /// block, so nothing may be derived from it.
    pub round: Round,
    /// Hash of the block.
    #[serde(rename = "block")]
    pub block_hash: Hash,
    /// Signers with their precommit signatures, each signer once.
    pub signatures: Vec<(PublicKey, Signature)>,
}

/// Why a certificate is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The certificate is of another epoch than the validator set.
    #[error("certificate of epoch {found}, expected epoch {expected}")]
    WrongEpoch {
        /// Epoch of the certificate.
        found: Epoch,
        /// Epoch of the validator set.
        expected: Epoch,
    },
    /// A signer is not a validator of the epoch.
    #[error("signer {0} is not a validator of the epoch")]
    UnknownSigner(PublicKey),
    /// A signer is listed twice.
    #[error("signer {0} appears twice in the certificate")]
    DuplicateSigner(PublicKey),
    /// A signature is invalid.
    #[error("invalid signature from {0}")]
    BadSignature(PublicKey),
    /// The certificate has fewer signers than a quorum.
    #[error("{found} signatures, the quorum is {quorum}")]
    NoQuorum {
        /// Signatures present.
        found: usize,
        /// Signatures needed.
        quorum: usize,
    },
}

impl CommitCertificate {
    /// Returns the certificate's precommits. Each can be verified without the validator set.
    pub fn precommits(&self) -> impl Iterator<Item = SignedVote> {
        self.signatures
            .iter()
            .map(|(validator, signature)| SignedVote {
                vote: Vote {
                    epoch: self.epoch,
                    height: self.height,
                    round: self.round,
                    kind: VoteKind::Precommit,
                    block_hash: Some(self.block_hash),
                    validator: *validator,
                },
                signature: *signature,
            })
    }

    /// Returns the precommit of one signer.
    pub fn precommit_of(&self, key: &PublicKey) -> Option<SignedVote> {
        self.precommits()
            .find(|signed| signed.vote.validator == *key)
    }

    /// Checks that a quorum of `validators` signed this block. Cheap checks come first.
    ///
    /// # Errors
    /// The first fault found.
    pub fn verify(
        &self,
        chain: &ChainRef,
        validators: &ValidatorSet,
    ) -> Result<(), CertificateError> {
        verify_quorum(
            &self.signatures,
            (self.epoch, self.height, self.round, self.block_hash),
            VoteKind::Precommit,
            chain,
            validators,
        )
    }

    /// Checks that the signers are a quorum of `validators`. Unlike [`Self::verify`] it skips the
    /// signatures, which are nearly all of the cost.
    ///
    /// # Errors
    /// The first fault found.
    pub fn check_signers(&self, validators: &ValidatorSet) -> Result<(), CertificateError> {
        check_signers(&self.signatures, self.epoch, validators)
    }
}

/// Checks that a quorum of `validators` cast this vote, each signer once. Cheap checks come first.
pub(crate) fn verify_quorum(
    signatures: &[(PublicKey, Signature)],
    (epoch, height, round, block): (Epoch, Height, Round, Hash),
    kind: VoteKind,
    chain: &ChainRef,
    validators: &ValidatorSet,
) -> Result<(), CertificateError> {
    check_signers(signatures, epoch, validators)?;

    let message = vote_sign_bytes(chain, epoch, height, round, kind, Some(block));
    for (signer, signature) in signatures {
        if !signer.verify(&message, signature) {
            return Err(CertificateError::BadSignature(*signer));
        }
    }
    Ok(())
}

/// Checks that the signers are a quorum of `validators`, each listed once.
fn check_signers(
    signatures: &[(PublicKey, Signature)],
    epoch: Epoch,
    validators: &ValidatorSet,
) -> Result<(), CertificateError> {
    if epoch != validators.epoch() {
        return Err(CertificateError::WrongEpoch {
            found: epoch,
            expected: validators.epoch(),
        });
    }

    let mut signers = BTreeSet::new();
    for (signer, _) in signatures {
        if !validators.contains(signer) {
            return Err(CertificateError::UnknownSigner(*signer));
        }
        if !signers.insert(signer) {
            return Err(CertificateError::DuplicateSigner(*signer));
        }
    }

    let quorum = validators.quorum();
    if signers.len() < quorum {
        return Err(CertificateError::NoQuorum {
            found: signers.len(),
            quorum,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        crypto::KeyPair,
        ids::{ChainId, NodeId, VolumeId},
        membership::{EpochRecord, Member},
        quorum::QuorumRule,
    };

    const CHAIN: ChainRef = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };

    fn key(seed: u8) -> KeyPair {
        KeyPair::from_seed(&[seed; 32])
    }

    fn validators() -> ValidatorSet {
        let members = (1..=4u8).map(|i| Member {
            node_id: NodeId::numbered(i.into()),
            public_key: key(i).public(),
            volume_id: VolumeId([i; 16]),
        });
        let record = EpochRecord::genesis(&CHAIN, members.collect());
        ValidatorSet::new(&CHAIN, &record, QuorumRule::Byzantine)
    }

    /// Returns a certificate of height 5, round 1, by these validators.
    fn certificate(signers: &[u8]) -> CommitCertificate {
        let (height, round, block) = (Height(5), Round(1), Hash([5; 32]));
        let message = vote_sign_bytes(
            &CHAIN,
            Epoch(0),
            height,
            round,
            VoteKind::Precommit,
            Some(block),
        );
        let sign = |seed: &u8| (key(*seed).public(), key(*seed).sign(&message));
        CommitCertificate {
            epoch: Epoch(0),
            height,
            round,
            block_hash: block,
            signatures: signers.iter().map(sign).collect(),
        }
    }

    #[test]
    fn a_certificate_signed_by_a_quorum_of_the_epoch_is_valid() {
        assert_eq!(
            certificate(&[1, 2, 3]).verify(&CHAIN, &validators()),
            Ok(())
        );
        assert_eq!(
            certificate(&[4, 2, 3, 1]).verify(&CHAIN, &validators()),
            Ok(())
        );
    }

    #[test]
    fn each_kind_of_invalid_certificate_is_rejected_with_its_own_error() {
        let check = |certificate: CommitCertificate| certificate.verify(&CHAIN, &validators());
        let first = key(1).public();
        assert_eq!(
            check(certificate(&[1, 2])),
            Err(CertificateError::NoQuorum {
                found: 2,
                quorum: 3
            })
        );
        assert_eq!(
            check(certificate(&[1, 2, 1])),
            Err(CertificateError::DuplicateSigner(first))
        );
        assert_eq!(
            check(certificate(&[1, 2, 9])),
            Err(CertificateError::UnknownSigner(key(9).public()))
        );
        let bad = Err(CertificateError::BadSignature(first));
        let good = certificate(&[1, 2, 3]);
        assert_eq!(
            check(CommitCertificate {
                height: Height(6),
                ..good.clone()
            }),
            bad
        );
        assert_eq!(
            check(CommitCertificate {
                round: Round(2),
                ..good.clone()
            }),
            bad
        );
        assert_eq!(
            check(CommitCertificate {
                block_hash: Hash([6; 32]),
                ..good.clone()
            }),
            bad
        );
        assert_eq!(
            check(CommitCertificate {
                epoch: Epoch(1),
                ..good.clone()
            }),
            Err(CertificateError::WrongEpoch {
                found: Epoch(1),
                expected: Epoch(0)
            })
        );
        let elsewhere = ChainRef {
            genesis_hash: Hash([8; 32]),
            ..CHAIN
        };
        assert_eq!(good.verify(&elsewhere, &validators()), bad);
    }
}
