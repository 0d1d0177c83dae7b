//! Verifies the certificate of a backfilled block when it is used.
//!
//! Backfill proves blocks by [their hashes](crate::ancestry), and stores certificates whose signatures nobody has verified. An
//! invalid one counts as damage, so that it is [repaired](crate::repair) from another source.

use axolotl_common::{BlockProof, ValidatorSet};
use axolotl_ledger::read_header;
use axolotl_storage::block_log::RecordFault;

use super::{Chain, StorageError, follow::begins_epoch};

/// Verifies stored proofs. Neighbouring blocks share the lookup of their validators.
pub(super) struct ProofCheck<'a> {
    chain: &'a Chain,
    validators: Option<ValidatorSet>,
}

impl<'a> ProofCheck<'a> {
    pub(super) fn new(chain: &'a Chain) -> Self {
        Self {
            chain,
            validators: None,
        }
    }

    /// Verifies the proof that is stored with an encoded block, unless that was done before it was stored.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when it is invalid, or the block that began its epoch is damaged.
    pub(super) fn check(&mut self, block: &[u8], proof: &BlockProof) -> Result<(), StorageError> {
        let (chain, height) = (self.chain, proof.height());
        let is_unverified = height < chain.inner.blocks.marks().unverified_below()
            && !read_header(block).is_ok_and(|header| begins_epoch(&header, proof));
        let Some(certificate) = proof.certificate().filter(|_| is_unverified) else {
            return Ok(());
        };
        // Backfill has checked that the certificate names the epoch of its height.
        let known = self.validators.take();
        let validators = match known.filter(|set| set.epoch() == certificate.epoch) {
            Some(known) => known,
            None => chain.epochs().validators_at(height)?,
        };
        let verified = certificate.verify(&chain.spec().chain, self.validators.insert(validators));
        chain
            .inner
            .note_damage(verified.map_err(|why| StorageError::Damaged {
                height,
                position: 0,
                why: RecordFault::Certificate(why),
            }))
    }
}
