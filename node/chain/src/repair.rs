//! Replaces a damaged block at or below the head with an intact one from another source.
//!
//! The state store's index says which block belongs at a height, and the last block that began an
//! epoch says which validators may prove it. So a repair need not walk the chain, however old the
//! block is.

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{BlockRanges, FinalityProof, Hash, Height};
use axolotl_ledger::{Block, Receipt, execution::reexecute_block, failures};
use axolotl_storage::{
    block_log::{BlockLog, encode_receipts},
    state_store::{LogSearchTerm, ScrubCursor},
};
use tokio::sync::watch;

use super::{
    Chain, StorageError,
    epochs::{is_signed_by_authority, validator_set_of},
    error::RepairFault,
    follow::body_matches_header,
    shared::{damage_error, decode_verified_receipts},
};

/// Limit on the log records that one search for a block without receipts reads.
const MAX_SEARCHED_BLOCKS: usize = 4_096;

/// A block with its proof and results, as a peer or a backup supplies it: not yet verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnverifiedBlock {
    pub encoded_block: Bytes,
    /// Proof that the block is final.
    pub proof: FinalityProof,
    /// The receipts, as [`Chain::raw_receipts`] returns them; `None` if no source has them.
    pub receipts: Option<Bytes>,
    /// The encoded [`failures`], if the block has any and a source knows them.
    pub revert_reasons: Option<Vec<u8>>,
}

impl UnverifiedBlock {
    /// Reads a block to pass it to another node. Returns `None` if the log lacks the block.
    ///
    /// # Errors
    /// If the block's record is damaged, or the log fails.
    pub fn read(chain: &Chain, height: Height) -> Result<Option<Self>, StorageError> {
        Self::from_log(&chain.shared.block_log, height)
    }

    pub(super) fn from_log(log: &BlockLog, height: Height) -> Result<Option<Self>, StorageError> {
        let Some(record) = log.read(height)? else {
            return Ok(None);
        };

        let proof = record.proof().map_err(|why| damage_error(&record, why))?;
        let receipts = record.encoded_receipts().unwrap_or_default();
        let failures = if receipts.is_empty() {
            None
        } else {
            log.failures(height)?
        };

        Ok(Some(Self {
            encoded_block: record.block().to_vec().into(),
            proof,
            receipts: (!record.lacks_receipts()).then(|| receipts.to_vec().into()),
            revert_reasons: failures,
        }))
    }

    /// Decodes the receipts, verifies them against `block`, and attaches the failures if those
    /// match. Returns `None` if the block has transactions, but came without receipts.
    pub(super) fn verified_receipts(
        &self,
        block: &Block,
    ) -> Result<Option<Vec<Receipt>>, RepairFault> {
        let mut receipts = decode_verified_receipts(block, self.receipts.as_ref())?;
        if block.transactions.is_empty() {
            return Ok(Some(Vec::new()));
        }

        if let Some(receipts) = &mut receipts
            && let Some(encoded_failures) = &self.revert_reasons
        {
            failures::attach(receipts, encoded_failures);
        }
        Ok(receipts)
    }
}

/// Tracks damage in the block log and the state store, and repairs blocks. Returned by
/// [`Chain::repairs`].
#[derive(Clone, Copy, Debug)]
pub struct BlockRepairs<'a> {
    pub(super) chain: &'a Chain,
}

impl BlockRepairs<'_> {
    /// Subscribes to the heights of blocks that were found damaged and are not repaired yet.
    pub fn subscribe_damaged(&self) -> watch::Receiver<BTreeSet<Height>> {
        self.chain.shared.damaged_heights.subscribe()
    }

    /// Records the current time as that at which a block was last found damaged or lost.
    pub fn note_damage_found(&self) {
        self.chain.shared.note_damage_found();
    }

    /// Returns when this process last found a damaged or lost block, even one that is now repaired.
    pub fn damage_found_at(&self) -> Option<Instant> {
        *self.chain.shared.damage_last_found_at.lock()
    }

    /// Executes a block again to recreate its receipts. The caller must have verified that the
    /// block is final, because it is executed without a time limit.
    ///
    /// Returns `None` if that fails, for example because the parent's state is no longer kept.
    pub fn recreate_receipts(&self, block: Bytes, proof: FinalityProof) -> Option<UnverifiedBlock> {
        let spec = self.chain.spec();
        let parent_height = Height(proof.height().0.checked_sub(1)?);
        let parent_state = self.chain.state(parent_height).ok()?;

        let decoded = Block::decode(&block, spec.chain.id, &|_| None).ok()?;
        let receipts = reexecute_block(spec, &decoded, &*parent_state)
            .ok()?
            .receipts;

        Some(UnverifiedBlock {
            encoded_block: block,
            proof,
            receipts: Some(encode_receipts(&receipts).into()),
            revert_reasons: failures::encode(&receipts),
        })
    }

    /// Verifies `replacement`, and logs it instead of the damaged block at `height`.
    ///
    /// # Errors
    /// [`StorageError::Repair`] if it is not this chain's block at that height, or its proof is
    /// invalid; and as [`EpochHistory::validators_at`](crate::EpochHistory::validators_at). Nothing
    /// is changed then.
    pub fn repair(
        &self,
        height: Height,
        replacement: &UnverifiedBlock,
    ) -> Result<(), StorageError> {
        self.chain.shared.ensure_not_failed()?;
        let result = self
            .verify_replacement(height, replacement)
            .and_then(|block| self.log_replacement(&block, replacement));
        self.chain.shared.remember_if_fatal(result)
    }

    /// Verifies that `replacement` is this chain's final block at `height`, and returns it decoded.
    /// Corrects the chain's oldest block if the replacement shows that it was too low.
    fn verify_replacement(
        &self,
        height: Height,
        replacement: &UnverifiedBlock,
    ) -> Result<Block, StorageError> {
        let refused = |why: RepairFault| StorageError::Repair { height, why };
        let spec = self.chain.spec();
        let proof = &replacement.proof;
        let block = Block::decode(&replacement.encoded_block, spec.chain.id, &|_| None)
            .map_err(|why| refused(why.into()))?;
        let hash = block.hash();

        // The replacement's hash must normally be in the state store's index, at this height. The
        // exception is a block that was never indexed: state sync stores the blocks that begin
        // epochs, and they are indexed only when the download of older blocks reaches them. For
        // such a block a valid finality proof is enough.
        let indexed_height = self.chain.shared.layered_state.height_of(&hash)?;
        let is_expected = match indexed_height {
            Some(indexed_height) => indexed_height == height.0,
            None => height < self.chain.oldest_block() || self.may_never_have_held(height)?,
        };
        if block.header.number != height.0 || !is_expected {
            return Err(refused(RepairFault::OtherBlock(hash)));
        }
        if proof.block() != Some(Hash(hash.0)) || proof.height() != height {
            return Err(refused(RepairFault::OtherProof));
        }
        if !body_matches_header(&block) {
            return Err(refused(RepairFault::OtherBody));
        }

        // Find the validators that signed the block. The first block after a recovery contains the
        // epoch record that lists them. Prefer that copy, because the record's own file may be lost
        // too, but only if the index has confirmed the block's hash: otherwise a forged block could
        // name its own signers.
        let is_indexed = indexed_height.is_some();
        let validators = match block.record() {
            Some(signed) if is_indexed && signed.record.kind.takes_effect_between_blocks() => {
                validator_set_of(spec, &signed.record)
            }
            _ => self.chain.epochs().validators_at(height)?,
        };
        match proof {
            FinalityProof::Certificate(certificate) => certificate
                .verify(&spec.chain, &validators)
                .map_err(|why| refused(why.into()))?,
            FinalityProof::Record(signed) => {
                if !is_signed_by_authority(
                    spec,
                    &validators,
                    self.chain.validator_sets().values(),
                    signed,
                ) {
                    return Err(refused(RepairFault::OtherProof));
                }
            }
        }

        // The block is final but missing from the index, so this node never had it, and its
        // `oldest_block` is too low.
        if !is_indexed && height >= self.chain.oldest_block() {
            self.raise_oldest_block_above(height, hash)?;
        }
        Ok(block)
    }

    /// Returns whether `height` is below the head, and the log has no trace of its block.
    ///
    /// If the index then lacks a peer's block, this node's oldest block may be wrong rather than
    /// the peer: a node that joined by state sync and lost its whole block log no longer knows
    /// where its blocks began.
    fn may_never_have_held(&self, height: Height) -> Result<bool, StorageError> {
        Ok(height < self.chain.head().height() && !self.chain.shared.block_log.has(height)?)
    }

    /// Raises the oldest block above a final block that the index lacks, so that backfill fetches
    /// and indexes that block and the older ones.
    ///
    /// # Errors
    /// [`StorageError::Repair`] if the next block has another parent.
    fn raise_oldest_block_above(&self, height: Height, hash: B256) -> Result<(), StorageError> {
        // Check the hash against the child's parent hash. If the child is missing or damaged, rely
        // on the finality proof alone, as for any block below the oldest one. The download of older
        // blocks (backfill) checks the parent hashes later.
        let child = match self.chain.block(height.next()) {
            Err(StorageError::Damaged { .. }) => None,
            read => read?,
        };
        if child.is_some_and(|child| child.block.header.parent_hash != hash) {
            let why = RepairFault::OtherBlock(hash);
            return Err(StorageError::Repair { height, why });
        }

        let _oldest_guard = self.chain.shared.oldest_block_lock.lock();
        let oldest = height.next().max(self.chain.oldest_block());
        tracing::debug!(%oldest, "this node never held the blocks below this one; backfilling them");
        Ok(self.chain.shared.block_log.set_oldest(oldest)?)
    }

    /// Verifies the receipts of an already verified block, and logs both instead of the damaged
    /// record.
    fn log_replacement(
        &self,
        block: &Block,
        replacement: &UnverifiedBlock,
    ) -> Result<(), StorageError> {
        let inner = &self.chain.shared;
        let height = Height(block.header.number);
        let proof = &replacement.proof;
        let mut receipts = replacement
            .verified_receipts(block)
            .map_err(|why| StorageError::Repair { height, why })?;

        // Keep pruning from dropping the damaged record while it is being replaced.
        let _oldest_guard = inner.oldest_block_lock.lock();

        // The replacement may have come without receipts. If only the stored block's certificate
        // was bad, its receipts are still valid. Reuse them, because no other node may have them
        // any more.
        if receipts.is_none()
            && let Ok(Some(stored)) = inner.read_block(height)
            && !stored.are_receipts_lost
        {
            receipts = Some(stored.receipts);
        }

        let marks = inner.block_log.marks();
        let this_block = BlockRanges::of(height, height);
        if let Some(receipts) = &receipts {
            // If the block was stored without receipts, its event logs are missing from the index
            // that log searches use. Add them now.
            let logs = LogSearchTerm::of_receipts(receipts.as_slice());
            if !logs.is_empty() && self.without_receipts().contains(height) {
                inner.write_store(|store| store.add_logs(height.0, &logs))?;
            }
        } else {
            marks.note_without_receipts(&this_block)?;
        }

        // Lock the tip, so that no state checkpoint starts between appending the block to the log
        // and updating the log's index.
        let _tip_guard = inner.tip_lock.read();
        inner.log_block(
            block,
            &replacement.encoded_block,
            proof,
            receipts.as_deref(),
        )?;
        inner.block_log.sync()?;
        inner.block_cache.lock().remove(height.0);
        if receipts.is_some() {
            marks.note_with_receipts(&this_block)?;
        }

        // If the repaired block is the head, restore the head's certificate in memory. Startup
        // needs that certificate to detect that the consensus log has also lost its last entries.
        let mut tip = inner.tip();
        if tip.head.height() == height {
            Arc::make_mut(&mut tip.head).certificate = proof.certificate().cloned();
            inner.durable_head.send_replace(Arc::clone(&tip.head));
            inner.set_tip(tip);
        }

        inner
            .damaged_heights
            .send_if_modified(|damaged_heights| damaged_heights.remove(&height));
        Ok(())
    }

    /// Returns the held blocks that are marked as lacking their receipts. The marks are coarse, so
    /// some of these blocks may have receipts.
    pub fn without_receipts(&self) -> BlockRanges {
        let held_blocks = BlockRanges::of(self.chain.oldest_block(), self.chain.head().height());
        let marks = self.chain.shared.block_log.marks();
        marks.without_receipts().intersection(&held_blocks)
    }

    /// Returns the highest marked block in `among` that lacks its receipts or is unreadable, and
    /// removes the marks of those above it. The search is bounded, so marked blocks may remain even
    /// if it returns `None`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn find_without_receipts(
        &self,
        among: &BlockRanges,
    ) -> Result<Option<Height>, StorageError> {
        let blocks = &self.chain.shared.block_log;
        let _oldest_guard = self.chain.shared.oldest_block_lock.lock();

        let marked = self.without_receipts().intersection(among);
        let newest_first = marked.iter().flatten().rev().map(Height);

        let mut needlessly_marked = Vec::new();
        let mut highest_incomplete = None;
        for height in newest_first.take(MAX_SEARCHED_BLOCKS) {
            let needs_repair = match blocks.read(height) {
                Ok(Some(record)) => record.lacks_receipts(),
                Ok(None) => false,
                Err(_) => true,
            };
            if needs_repair {
                highest_incomplete = Some(height);
                break;
            }
            needlessly_marked.push(height);
        }

        blocks
            .marks()
            .note_with_receipts(&BlockRanges::from_iter(needlessly_marked))?;
        Ok(highest_incomplete)
    }

    /// Returns whether the block log has lost the head's block, so that the checkpoint is ahead of
    /// the log.
    pub fn has_lost_head(&self) -> bool {
        let head = self.chain.head();
        head.certificate.is_none() && self.chain.shared.raw_block(head.height()).is_err()
    }

    /// Reads and checks about `budget_bytes` of the state store. Returns where to continue, or
    /// `None` at the end of the store.
    ///
    /// # Errors
    /// If the store is damaged or fails. The process must exit, and rebuilds the store at its next
    /// start.
    pub fn scrub_store(
        &self,
        from: ScrubCursor,
        budget_bytes: usize,
    ) -> Result<Option<ScrubCursor>, StorageError> {
        Ok(self
            .chain
            .shared
            .layered_state
            .store()
            .scrub(from, budget_bytes)?)
    }

    /// Checks that no earlier read has found damage in the state store. Reads nothing itself.
    ///
    /// # Errors
    /// If damage was found. The process must exit, as for [`Self::scrub_store`].
    pub fn check_store(&self) -> Result<(), StorageError> {
        Ok(self.chain.shared.layered_state.store().check_damage()?)
    }
}
