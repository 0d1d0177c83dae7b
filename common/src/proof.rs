//! Proofs that a block is final.

use borsh::{BorshDeserialize, BorshSerialize};

use crate::{
    certificate::CommitCertificate,
    ids::{Hash, Height},
    membership::SignedRecord,
};

/// Proof that a block is final. It is stored beside the block and not in it, because nodes may hold
/// different proofs for the same block.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum FinalityProof {
    /// A quorum of validators has precommitted the block.
    Certificate(CommitCertificate),
    /// The block was adopted: it is the base of this recovery or forced record.
    Record(Box<SignedRecord>),
}

impl FinalityProof {
    /// Returns the height of the block.
    pub fn height(&self) -> Height {
        match self {
            Self::Certificate(certificate) => certificate.height,
            Self::Record(signed) => signed.record.starts_after_height,
        }
    }

    /// Returns the hash of the block, or `None` for a record without a handover, which proves
    /// nothing.
    pub fn block(&self) -> Option<Hash> {
        match self {
            Self::Certificate(certificate) => Some(certificate.block_hash),
            Self::Record(signed) => signed
                .record
                .lost_epoch_handover
                .as_ref()
                .map(|handover| handover.base_block_hash),
        }
    }

    /// Returns the certificate, if the block was decided by votes.
    pub fn certificate(&self) -> Option<&CommitCertificate> {
        match self {
            Self::Certificate(certificate) => Some(certificate),
            Self::Record(_) => None,
        }
    }

    /// Returns the record, if the block was adopted.
    pub fn record(&self) -> Option<&SignedRecord> {
        match self {
            Self::Certificate(_) => None,
            Self::Record(signed) => Some(signed),
        }
    }

    /// Returns the approximate size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Certificate(certificate) => 64 + 96 * certificate.signatures.len(),
            Self::Record(signed) => signed.size(),
        }
    }
}

impl From<CommitCertificate> for FinalityProof {
    fn from(certificate: CommitCertificate) -> Self {
        Self::Certificate(certificate)
    }
}
