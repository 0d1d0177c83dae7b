//! Applies a proven block with its records. Sync, the regaining of lost blocks and a restore all come through here.

use alloy_primitives::B256;
use axolotl_common::{
    BlockProof, CommitCertificate, Height, SignedRecord, certificate::CertificateError,
    recovery::RecordRejection,
};
use axolotl_ledger::{
    Block, BlockError, ExecutedBlock, ExecutionError, InvalidBlock, Tx, Unlimited,
};

use crate::{Activated, Chain, FatalFault, RawBlock, RecordError, ReplayError, StorageError};

/// Why a block was not applied: the fault of its source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Blocks before it are missing.
    #[error("a gap before height {0}")]
    Gap(Height),
    /// A record ahead of it, or the one that adopts it, has no place on this chain.
    #[error("a record of block {height}: {why}")]
    Record {
        /// Height of the block.
        height: Height,
        /// Fault of the record.
        why: RecordRejection,
    },
    /// The record that should make it final adopts another block.
    #[error("the record of block {0} does not adopt it")]
    NotAdopted(Height),
    /// The certificate is not valid.
    #[error("certificate of height {height}: {why}")]
    Certificate {
        /// Height of the block.
        height: Height,
        /// Fault of the certificate.
        why: CertificateError,
    },
    /// The certificate is of another block.
    #[error("block and certificate of height {0} differ")]
    OtherBlock(Height),
    /// The bytes are not a block.
    #[error("block of height {height}: {why}")]
    Undecodable {
        /// Height by the certificate.
        height: Height,
        /// Cause.
        why: Box<BlockError>,
    },
    /// The block is invalid.
    #[error("block of height {height}: invalid block: {why}")]
    Invalid {
        /// Height by the certificate.
        height: Height,
        /// Cause.
        why: Box<InvalidBlock>,
    },
}

/// The execution of a final block on the tip, unless its bytes do not decode.
pub type Execution = Result<Result<ExecutedBlock, ExecutionError>, BlockError>;

/// The transactions of a block that was applied, or why it was not.
type Applied = Result<Vec<Tx>, Rejection>;

/// Verifies and applies blocks that are already final. Returned by [`Chain::importer`].
#[derive(Clone, Copy, Debug)]
pub struct BlockImporter<'a> {
    pub(super) chain: &'a Chain,
}

impl BlockImporter<'_> {
    /// Puts the records ahead of a block into force, verifies its proof, executes it and appends it. A block that the chain has is
    /// ignored. `execute` gets the proven hash, so that a caller can reuse the execution for a vote.
    ///
    /// Called on the thread that appends, which [publishes](Chain::publish) afterwards.
    ///
    /// # Errors
    /// The outer error is final: the process must end.
    pub fn apply(
        &self,
        raw: &RawBlock,
        execute: impl FnOnce(&B256) -> Execution,
    ) -> Result<Applied, StorageError> {
        let (height, next) = (raw.proof.height(), self.chain.tip().height().next());
        if height != next {
            return Ok((height < next).then(Vec::new).ok_or(Rejection::Gap(height)));
        }
        for signed in &raw.records {
            if let Err(why) = self.apply_record(height, signed, None)? {
                return Ok(Err(why));
            }
        }
        match &raw.proof {
            BlockProof::Certificate(certificate) => self.apply_decided(certificate, execute),
            BlockProof::Record(signed) => {
                Ok(match self.apply_record(height, signed, Some(&raw.block))? {
                    Ok(_) if self.chain.tip().height() != height => {
                        Err(Rejection::NotAdopted(height))
                    }
                    applied => applied,
                })
            }
        }
    }

    /// Verifies, executes and publishes the blocks above the tip of a chain that no node runs.
    ///
    /// # Errors
    /// At the first block that does not follow.
    pub fn replay(&self, blocks: &[RawBlock]) -> Result<(), ReplayError> {
        for raw in blocks {
            let block = || Block::decode(&raw.block, self.chain.spec().chain.id, &|_| None);
            self.apply(raw, |_| Ok(self.chain.execute(block()?, &Unlimited)))??;
        }
        Ok(self.chain.publish()?)
    }

    fn apply_record(
        &self,
        height: Height,
        signed: &SignedRecord,
        block: Option<&[u8]>,
    ) -> Result<Applied, StorageError> {
        match self.chain.recovery().activate(signed, block) {
            Ok(Activated::Now {
                adopted: Some(stored),
            }) => Ok(Ok(stored.block.transactions.clone())),
            Ok(_) => Ok(Ok(Vec::new())),
            Err(RecordError::Rejected(why)) => Ok(Err(Rejection::Record { height, why })),
            Err(RecordError::Storage(error)) => Err(error),
        }
    }

    fn apply_decided(
        &self,
        certificate: &CommitCertificate,
        execute: impl FnOnce(&B256) -> Execution,
    ) -> Result<Applied, StorageError> {
        let (chain, height, hash) = (
            &self.chain.spec().chain,
            certificate.height,
            B256::from(certificate.block.0),
        );
        if let Err(why) = certificate.verify(chain, &self.chain.tip().validators) {
            return Ok(Err(Rejection::Certificate { height, why }));
        }
        let executed = match execute(&hash) {
            Ok(executed) => executed,
            Err(why) => {
                return Ok(Err(Rejection::Undecodable {
                    height,
                    why: why.into(),
                }));
            }
        };
        let executed = match executed {
            Ok(executed) if executed.hash == hash => executed,
            Ok(_) => return Ok(Err(Rejection::OtherBlock(height))),
            // The body may be garbage under a good header. If it is not, other sources' copies will fail too.
            Err(ExecutionError::Invalid(why)) => {
                return Ok(Err(Rejection::Invalid {
                    height,
                    why: why.into(),
                }));
            }
            Err(ExecutionError::State(error)) => return Err(error.into()),
            Err(ExecutionError::UnknownFork(why)) => return Err(StorageError::fatal(why)),
            Err(ExecutionError::Interrupted) => {
                return Err(StorageError::fatal(FatalFault::Interrupted));
            }
        };
        let transactions = executed.block.transactions.clone();
        self.chain.append(executed, certificate.clone())?;
        Ok(Ok(transactions))
    }
}
