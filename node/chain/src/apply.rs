//! Imports a block that is already final, with its proof and epoch records. Catching up, fetching
//! lost blocks again and restoring a backup all use this module.

use alloy_primitives::B256;
use axolotl_common::{
    CommitCertificate, FinalityProof, Height, SignedRecord, certificate::CertificateError,
    recovery::RecordRejection,
};
use axolotl_ledger::{
    Block, BlockError, ExecutedBlock, ExecutionError, InvalidBlock, NoTimeLimit, Tx,
};

use crate::{
    Chain, FatalFault, RawBlock, RecordActivation, RecordActivationError, ReplayError, StorageError,
};

/// Why a block was not imported. The source of the block is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportRejection {
    /// Blocks before it are missing.
    #[error("a gap before height {0}")]
    Gap(Height),
    /// A record that precedes or adopts the block is not valid on this chain.
    #[error("a record of block {height}: {cause}")]
    Record {
        height: Height,
        /// Fault of the record.
        cause: RecordRejection,
    },
    /// The record that should make the block final does not adopt it.
    #[error("the record of block {0} does not adopt it")]
    NotAdopted(Height),
    /// The certificate is not valid.
    #[error("certificate of height {height}: {cause}")]
    Certificate {
        height: Height,
        /// Fault of the certificate.
        cause: CertificateError,
    },
    /// The certificate is for another block.
    #[error("block and certificate of height {0} differ")]
    OtherBlock(Height),
    /// The bytes are not a block.
    #[error("block of height {height}: {cause}")]
    Undecodable {
        /// Height that the certificate names.
        height: Height,
        cause: Box<BlockError>,
    },
    /// The block is invalid.
    #[error("block of height {height}: invalid block: {cause}")]
    Invalid {
        /// Height that the certificate names.
        height: Height,
        cause: Box<InvalidBlock>,
    },
}

/// The result of decoding a final block (outer error) and executing it on the tip (inner error).
pub type FinalBlockExecution = Result<Result<ExecutedBlock, ExecutionError>, BlockError>;

/// The transactions of the block that was imported, or why it was rejected.
type ImportOutcome = Result<Vec<Tx>, ImportRejection>;

/// Verifies and applies blocks that are already final. Returned by [`Chain::importer`].
#[derive(Clone, Copy, Debug)]
pub struct BlockImporter<'a> {
    pub(super) chain: &'a Chain,
}

impl BlockImporter<'_> {
    /// Activates the records that precede a block, verifies the block's proof, executes the block
    /// and appends it. Ignores a block that the chain already has.
    ///
    /// `execute` gets the proven hash, so that the caller can reuse an execution that it made for a
    /// vote. Must be called on the thread that appends, which then [publishes](Chain::publish).
    ///
    /// # Errors
    /// The outer error is fatal: the process must end.
    pub fn apply(
        &self,
        raw: &RawBlock,
        execute: impl FnOnce(&B256) -> FinalBlockExecution,
    ) -> Result<ImportOutcome, StorageError> {
        let height = raw.proof.height();
        let next_height = self.chain.tip().height().next();
        if height < next_height {
            return Ok(Ok(Vec::new()));
        }
        if height > next_height {
            return Ok(Err(ImportRejection::Gap(height)));
        }

        for signed in &raw.epoch_records {
            if let Err(rejection) = self.apply_record(height, signed, None)? {
                return Ok(Err(rejection));
            }
        }

        match &raw.proof {
            FinalityProof::Certificate(certificate) => self.apply_decided(certificate, execute),
            FinalityProof::Record(signed) => {
                // The block's proof is an epoch record that should make it final ("adopt" it). But
                // `apply_record` can succeed without appending the block, for example if the record
                // is already in force. So check that the tip has reached this height.
                let outcome = self.apply_record(height, signed, Some(&raw.encoded_block))?;
                if outcome.is_ok() && self.chain.tip().height() != height {
                    return Ok(Err(ImportRejection::NotAdopted(height)));
                }
                Ok(outcome)
            }
        }
    }

    /// Verifies, executes and publishes blocks above the tip, on a chain that no node is running.
    ///
    /// # Errors
    /// At the first block that does not extend the chain.
    pub fn replay(&self, blocks: &[RawBlock]) -> Result<(), ReplayError> {
        for raw in blocks {
            self.apply(raw, |_| {
                let block =
                    Block::decode(&raw.encoded_block, self.chain.spec().chain.id, &|_| None)?;
                Ok(self.chain.execute(block, &NoTimeLimit))
            })??;
        }
        Ok(self.chain.publish()?)
    }

    /// Activates a recovery or forced record that came with the block at `height`.
    fn apply_record(
        &self,
        height: Height,
        signed: &SignedRecord,
        adopted_block: Option<&[u8]>,
    ) -> Result<ImportOutcome, StorageError> {
        match self.chain.recovery().activate(signed, adopted_block) {
            Ok(RecordActivation::TookEffect {
                adopted: Some(stored),
            }) => Ok(Ok(stored.block.transactions.clone())),
            Ok(_) => Ok(Ok(Vec::new())),
            Err(RecordActivationError::Rejected(why)) => {
                Ok(Err(ImportRejection::Record { height, cause: why }))
            }
            Err(RecordActivationError::Storage(error)) => Err(error),
        }
    }

    /// Verifies a commit certificate, and executes and appends the block that it proves.
    fn apply_decided(
        &self,
        certificate: &CommitCertificate,
        execute: impl FnOnce(&B256) -> FinalBlockExecution,
    ) -> Result<ImportOutcome, StorageError> {
        let height = certificate.height;
        let proven_hash = B256::from(certificate.block_hash.0);
        let spec = self.chain.spec();
        if let Err(why) = certificate.verify(&spec.chain, &self.chain.tip().next_block_validators) {
            return Ok(Err(ImportRejection::Certificate { height, cause: why }));
        }

        let execution_result = match execute(&proven_hash) {
            Ok(result) => result,
            Err(why) => {
                return Ok(Err(ImportRejection::Undecodable {
                    height,
                    cause: why.into(),
                }));
            }
        };
        let executed = match execution_result {
            Ok(executed) if executed.hash == proven_hash => executed,
            Ok(_) => return Ok(Err(ImportRejection::OtherBlock(height))),
            // Reject this copy of the block instead of stopping the node: the sender may have
            // paired the certified header with a false body. If the certified block itself is
            // invalid, the copies from all other senders will fail too.
            Err(ExecutionError::Invalid(why)) => {
                return Ok(Err(ImportRejection::Invalid {
                    height,
                    cause: why.into(),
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
