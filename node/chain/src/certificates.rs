//! Verifies the certificate of a backfilled block when it is used.
//!
//! Backfill proves blocks by [their hashes](crate::ancestry), and stores their certificates without
//! verifying the signatures. An invalid certificate counts as damage, so that the block is
//! [repaired](crate::repair) from another source.

use axolotl_common::{FinalityProof, ValidatorSet};
use axolotl_ledger::read_header;
use axolotl_storage::block_log::BlockRecordFault;

use super::{Chain, StorageError, follow::begins_epoch};

/// Verifies the proofs that are stored with blocks.
pub(super) struct StoredProofVerifier<'a> {
    chain: &'a Chain,
    /// The validators of the last verified certificate. The next one usually has the same.
    cached_validators: Option<ValidatorSet>,
}

impl<'a> StoredProofVerifier<'a> {
    pub(super) fn new(chain: &'a Chain) -> Self {
        Self {
            chain,
            cached_validators: None,
        }
    }

    /// Verifies the proof of an encoded block, unless it was verified before it was stored.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] if the proof is invalid, or the block that began its epoch is
    /// damaged.
    pub(super) fn verify(
        &mut self,
        block: &[u8],
        proof: &FinalityProof,
    ) -> Result<(), StorageError> {
        let chain = self.chain;
        let height = proof.height();

        // Only backfilled blocks, which lie below `unverified_below`, are stored with unverified
        // signatures. The exception is a block that begins an epoch: its proof is always verified
        // before it is stored.
        let is_unverified = height < chain.shared.block_log.marks().unverified_below()
            && !read_header(block).is_ok_and(|header| begins_epoch(&header, proof));
        if !is_unverified {
            return Ok(());
        }
        let Some(certificate) = proof.certificate() else {
            return Ok(());
        };

        // Reuse the cached validator set if the certificate names the same epoch. That epoch number
        // can be trusted, because backfill has checked it against the block's height.
        let validators = match self.cached_validators.take() {
            Some(previous) if previous.epoch() == certificate.epoch => previous,
            _ => chain.epochs().validators_at(height)?,
        };
        let validators = self.cached_validators.insert(validators);

        let result = certificate
            .verify(&chain.spec().chain, validators)
            .map_err(|why| StorageError::Damaged {
                height,
                block_log_offset: 0,
                why: BlockRecordFault::Certificate(why),
            });
        chain.shared.note_if_damaged(result)
    }
}
