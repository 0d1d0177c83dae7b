//! The statement in which a sealed validator reports its last block, its lock and its votes.
//!
//! A validator is *sealed* once it has durably promised not to vote again in an epoch. It reports
//! only after that, so no later vote can make its statement outdated.

use std::collections::BTreeSet;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Ballot, ValidatorSets};
use crate::{
    certificate::{CertificateError, CommitCertificate},
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, Epoch, Hash, Height, Round, VolumeId},
    membership::MAX_MEMBERS,
    votes::{PolkaCertificate, SignedVote},
};

/// The block that a validator is locked on at the height above its head, with the proof.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
#[schema(as = StatedLock)]
pub struct SealStatementLock {
    /// A quorum's prevotes for the block; includes its height, epoch and round.
    #[serde(rename = "proof")]
    pub proof_of_lock: PolkaCertificate,
    /// Number of the planned record that the block carries, if any. The proof does not cover this
    /// number, so a node that stages the block compares it with the block.
    #[serde(rename = "carries")]
    pub locked_block_record_epoch: Option<Epoch>,
}

impl SealStatementLock {
    /// Returns the round of the lock.
    pub fn round(&self) -> Round {
        self.proof_of_lock.round
    }

    /// Returns the hash of the block.
    pub fn block(&self) -> Hash {
        self.proof_of_lock.block_hash
    }
}

/// The state that a validator reports once it has sealed, that is, promised to stop voting. In a
/// dry run, the state that it would report.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
#[schema(as = Statement)]
pub struct SealStatement {
    /// Author of the statement.
    pub author: PublicKey,
    /// ID of the author's data directory.
    #[serde(rename = "volume")]
    pub volume_id: VolumeId,
    /// The author no longer votes in this epoch or in any earlier one.
    #[serde(rename = "sealed")]
    pub sealed_epoch: Epoch,
    /// The ballot that the author answers.
    pub ballot: Ballot,
    /// Height of the author's last block.
    #[serde(rename = "head")]
    pub head_height: Height,
    /// Hash of that block; of the genesis block at height 0.
    pub head_hash: Hash,
    /// Proof that the last block is final. Absent at height 0, and if a recovery record made the
    /// block final.
    #[serde(rename = "certificate")]
    pub head_certificate: Option<CommitCertificate>,
    /// The epoch that votes on the height above the head, according to the author's chain.
    #[serde(rename = "governing")]
    pub epoch_of_next_block: Epoch,
    /// The author's lock at the height above its head.
    pub lock: Option<SealStatementLock>,
    /// The last vote that the author signed, if its log still contains one.
    pub last_vote: Option<SignedVote>,
    /// The highest vote that the author has seen from each other validator. These votes expose a
    /// validator whose disk was rolled back.
    #[serde(rename = "seen")]
    pub highest_peer_votes: Vec<SignedVote>,
}

/// A statement with its author's signature.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
#[schema(as = SignedStatement)]
pub struct SignedSealStatement {
    /// The signed statement.
    pub statement: SealStatement,
    /// The author's signature.
    pub signature: Signature,
    /// The author's signature over its seal alone: see [`SignedSealNote`].
    #[serde(rename = "seal_signature")]
    pub seal_note_signature: Signature,
}

/// A validator's signed declaration that it is sealed, without the rest of its statement.
///
/// After a restart, a validator asks its peers what it has promised. A peer that holds the
/// validator's statement answers with this note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SignedSealNote {
    /// The author is sealed in this epoch and all before it.
    pub sealed_epoch: Epoch,
    /// The author's signature over chain and epoch.
    pub signature: Signature,
}

impl SignedSealNote {
    fn signed_bytes(chain: &ChainRef, epoch: Epoch) -> Vec<u8> {
        sign_bytes(domain::SEAL, &(chain, epoch))
    }

    /// Returns whether the signature is the author's.
    pub fn verify(&self, chain: &ChainRef, author: &PublicKey) -> bool {
        author.verify(
            &Self::signed_bytes(chain, self.sealed_epoch),
            &self.signature,
        )
    }
}

/// Why a statement is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealStatementError {
    /// The signature is not the author's.
    #[error("the statement is not signed by {0}")]
    Signature(PublicKey),
    /// The statement names an epoch that is not known here.
    #[error("it refers to unknown epoch {0}")]
    UnknownEpoch(Epoch),
    /// The statement contradicts itself, or lists too many votes or an invalid one.
    #[error("{0}")]
    Malformed(&'static str),
    /// The last block is not proven final.
    #[error("the certificate of its last block: {0}")]
    Certificate(CertificateError),
    /// The proof of the lock is invalid.
    #[error("the proof of its lock: {0}")]
    Proof(CertificateError),
}

impl SealStatement {
    fn signed_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        sign_bytes(domain::STATEMENT, &(chain, self))
    }

    /// Signs the statement with its author's key.
    pub fn sign(self, chain: &ChainRef, key: &KeyPair) -> SignedSealStatement {
        let signature = key.sign(&self.signed_bytes(chain));
        let seal_signature = key.sign(&SignedSealNote::signed_bytes(chain, self.sealed_epoch));
        SignedSealStatement {
            statement: self,
            signature,
            seal_note_signature: seal_signature,
        }
    }

    /// Checks everything except the author's signature. A last block without a certificate is not
    /// proven by this: the caller must check it against the chain or the records.
    ///
    /// # Errors
    /// The first fault found.
    pub fn check(&self, chain: &ChainRef, sets: &ValidatorSets) -> Result<(), SealStatementError> {
        use SealStatementError::{Certificate, Malformed, Proof, UnknownEpoch};

        if self.highest_peer_votes.len() > MAX_MEMBERS {
            return Err(Malformed("it lists more votes than there can be members"));
        }

        let known_set = |epoch: Epoch| sets.get(&epoch).ok_or(UnknownEpoch(epoch));
        known_set(self.epoch_of_next_block)?;

        if let Some(certificate) = &self.head_certificate {
            if certificate.height != self.head_height || certificate.block_hash != self.head_hash {
                return Err(Malformed("the certificate is not for the last block"));
            }
            let set = known_set(certificate.epoch)?;
            certificate.verify(chain, set).map_err(Certificate)?;
        }

        if let Some(lock) = &self.lock {
            if lock.proof_of_lock.height != self.head_height.next() {
                return Err(Malformed("the lock is not for the next height"));
            }
            let set = known_set(lock.proof_of_lock.epoch)?;
            lock.proof_of_lock.verify(chain, set).map_err(Proof)?;
        }

        self.check_votes(chain)
    }

    /// Checks that the statement lists at most one vote of each validator, all validly signed.
    fn check_votes(&self, chain: &ChainRef) -> Result<(), SealStatementError> {
        use SealStatementError::Malformed;

        let is_by_author = |signed: &SignedVote| signed.vote.validator == self.author;
        if self
            .last_vote
            .as_ref()
            .is_some_and(|vote| !is_by_author(vote))
        {
            return Err(Malformed("the last vote belongs to another validator"));
        }

        let mut voters = BTreeSet::new();
        for signed in &self.highest_peer_votes {
            if is_by_author(signed) || !voters.insert(signed.vote.validator) {
                return Err(Malformed("it lists one validator's votes twice"));
            }
        }

        let mut all_votes = self.last_vote.iter().chain(&self.highest_peer_votes);
        if all_votes.any(|vote| !vote.verify(chain)) {
            return Err(Malformed("it lists a vote without a valid signature"));
        }
        Ok(())
    }
}

impl SignedSealStatement {
    /// Checks the signature and everything that [`SealStatement::check`] checks.
    ///
    /// # Errors
    /// The first fault found.
    pub fn check(&self, chain: &ChainRef, sets: &ValidatorSets) -> Result<(), SealStatementError> {
        let author = &self.statement.author;
        if !author.verify(&self.statement.signed_bytes(chain), &self.signature) {
            return Err(SealStatementError::Signature(*author));
        }
        if !self.seal_note().verify(chain, author) {
            return Err(SealStatementError::Signature(*author));
        }

        self.statement.check(chain, sets)
    }

    /// Returns the author's signed declaration that it is sealed.
    pub fn seal_note(&self) -> SignedSealNote {
        SignedSealNote {
            sealed_epoch: self.statement.sealed_epoch,
            signature: self.seal_note_signature,
        }
    }
}
