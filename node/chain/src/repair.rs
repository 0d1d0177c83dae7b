//! Replaces a damaged block at or below the head by a good copy.
//!
//! The state store's index says which block belongs at a height, and the last block that began an epoch says who may prove it. So a
//! repair reads no other block, however old the chain is.

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{BlockProof, BlockRanges, Hash, Height};
use axolotl_ledger::{Block, Receipt, execution::reexecute_block, failures};
use axolotl_storage::{
    block_log::{BlockLog, encode_receipts},
    state_store::{LogTerm, ScrubCursor},
};
use tokio::sync::watch;

use super::{
    Chain, StorageError,
    epochs::{is_signed, set_of},
    error::RepairFault,
    follow::has_body,
    inner::{damaged, receipts_of},
};

/// Most records that one search for a block without receipts reads.
const SEARCHED_BLOCKS: usize = 4_096;

/// A block as peers gave it, unchecked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The encoded block.
    pub block: Bytes,
    /// Proof that it is final.
    pub proof: BlockProof,
    /// Its receipts, as [`Chain::raw_receipts`] returns them; `None` when no peer has them.
    pub receipts: Option<Bytes>,
    /// Its encoded [`failures`], if it has some and a peer knows them.
    pub failures: Option<Vec<u8>>,
}

impl Replacement {
    /// Reads a block as it is passed to another node; `None` if it is not here.
    ///
    /// # Errors
    /// When its record is damaged, or the log fails.
    pub fn read(chain: &Chain, height: Height) -> Result<Option<Self>, StorageError> {
        Self::from_log(&chain.inner.blocks, height)
    }

    pub(super) fn from_log(log: &BlockLog, height: Height) -> Result<Option<Self>, StorageError> {
        let Some(record) = log.read(height)? else {
            return Ok(None);
        };
        let receipts = record.encoded_receipts().unwrap_or_default();
        Ok(Some(Self {
            block: record.block().to_vec().into(),
            proof: record.proof().map_err(|why| damaged(&record, why))?,
            receipts: (!record.lacks_receipts()).then(|| receipts.to_vec().into()),
            failures: match receipts.is_empty() {
                true => None,
                false => log.failures(height)?,
            },
        }))
    }

    /// Reads and checks the receipts, and adds the failures if they fit.
    pub(super) fn receipts_of(&self, block: &Block) -> Result<Option<Vec<Receipt>>, RepairFault> {
        let mut receipts = receipts_of(block, self.receipts.as_ref())?;
        if block.transactions.is_empty() {
            return Ok(Some(Vec::new()));
        }
        if let (Some(receipts), Some(encoded)) = (&mut receipts, &self.failures) {
            failures::attach(receipts, encoded);
        }
        Ok(receipts)
    }
}

/// Tracks damage in the block log and the state store, and repairs blocks. Returned by [`Chain::repairs`].
#[derive(Clone, Copy, Debug)]
pub struct Repairs<'a> {
    pub(super) chain: &'a Chain,
}

impl Repairs<'_> {
    /// Subscribes to the heights of blocks that were found damaged and have not been repaired yet.
    pub fn damaged(&self) -> watch::Receiver<BTreeSet<Height>> {
        self.chain.inner.damaged.subscribe()
    }

    /// Notes that a block was found damaged or lost.
    pub fn note_damage_found(&self) {
        self.chain.inner.note_damage_found();
    }

    /// Returns when that last happened in this process, even if the block is repaired by now.
    pub fn damage_found(&self) -> Option<Instant> {
        *self.chain.inner.damage_found.lock()
    }

    /// Adds the receipts to a copy of a block, by executing it without a time limit: the caller has verified that it is final.
    /// Returns `None` if that fails, as it does when the state below the block is no longer kept.
    pub fn with_receipts(&self, block: Bytes, proof: BlockProof) -> Option<Replacement> {
        let spec = self.chain.spec();
        let state = self
            .chain
            .state(Height(proof.height().0.checked_sub(1)?))
            .ok()?;
        let decoded = Block::decode(&block, spec.chain.id, &|_| None).ok()?;
        let receipts = reexecute_block(spec, &decoded, &*state).ok()?.receipts;
        Some(Replacement {
            block,
            proof,
            receipts: Some(encode_receipts(&receipts).into()),
            failures: failures::encode(&receipts),
        })
    }

    /// Replaces the damaged record of a block.
    ///
    /// # Errors
    /// [`StorageError::Repair`] when this is not that block of this chain, or not proven, and as
    /// [`EpochHistory::validators_at`](crate::EpochHistory::validators_at). Nothing is changed then.
    pub fn repair(&self, height: Height, replacement: &Replacement) -> Result<(), StorageError> {
        self.chain.inner.check()?;
        let repaired = self
            .verified(height, replacement)
            .and_then(|block| self.rewrite(&block, replacement));
        self.chain.inner.keep_failure(repaired)
    }

    fn verified(&self, height: Height, replacement: &Replacement) -> Result<Block, StorageError> {
        let refused = |why: RepairFault| StorageError::Repair { height, why };
        let (spec, proof) = (self.chain.spec(), &replacement.proof);
        let block = Block::decode(&replacement.block, spec.chain.id, &|_| None)
            .map_err(|e| refused(e.into()))?;
        let hash = block.hash();
        let indexed = self.chain.inner.layers.block(&hash)?;
        // The index lacks a block that began an epoch until the blocks around it are fetched. Its proof is enough.
        let is_expected = match indexed {
            Some(known) => known == height.0,
            None => height < self.chain.oldest_block() || self.may_never_have_held(height)?,
        };
        if block.header.number != height.0 || !is_expected {
            return Err(refused(RepairFault::OtherBlock(hash)));
        }
        if proof.block() != Some(Hash(hash.0)) || proof.height() != height {
            return Err(refused(RepairFault::OtherProof));
        }
        if !has_body(&block) {
            return Err(refused(RepairFault::OtherBody));
        }
        // The first block of a recovered epoch carries the record, whose own file may be lost too.
        let validators = match block
            .record()
            .filter(|signed| indexed.is_some() && signed.record.kind.takes_effect_between_blocks())
        {
            Some(signed) => set_of(spec, &signed.record),
            None => self.chain.epochs().validators_at(height)?,
        };
        match proof {
            BlockProof::Certificate(certificate) => certificate
                .verify(&spec.chain, &validators)
                .map_err(|why| refused(why.into()))?,
            BlockProof::Record(signed)
                if is_signed(spec, &validators, self.chain.sets().values(), signed) => {}
            BlockProof::Record(_) => return Err(refused(RepairFault::OtherProof)),
        }

        if indexed.is_none() && height >= self.chain.oldest_block() {
            self.give_up_claim(height, hash)?;
        }
        Ok(block)
    }

    /// Whether the log has no trace of a block below the head. Then the node's oldest block may be
    /// wrong, and not the peer: a node that joined by state sync and lost its whole block log no
    /// longer knows where its blocks began.
    fn may_never_have_held(&self, height: Height) -> Result<bool, StorageError> {
        Ok(height < self.chain.head().height() && !self.chain.inner.blocks.has(height)?)
    }

    /// Raises the oldest block above a final block that the index lacks, so that backfill fetches
    /// and indexes the older ones.
    ///
    /// # Errors
    /// [`StorageError::Repair`] when the next block has another parent.
    fn give_up_claim(&self, height: Height, hash: B256) -> Result<(), StorageError> {
        // Without the next block the proof is enough, as it is below the oldest block. Backfill
        // compares the hashes later.
        let child = match self.chain.block(height.next()) {
            Err(StorageError::Damaged { .. }) => None,
            read => read?,
        };
        if child.is_some_and(|child| child.block.header.parent_hash != hash) {
            let why = RepairFault::OtherBlock(hash);
            return Err(StorageError::Repair { height, why });
        }

        let _oldest_moves = self.chain.inner.oldest_moves.lock();
        let oldest = height.next().max(self.chain.oldest_block());
        tracing::debug!(%oldest, "this node never held the blocks below this one; backfilling them");
        Ok(self.chain.inner.blocks.set_oldest(oldest)?)
    }

    fn rewrite(&self, block: &Block, replacement: &Replacement) -> Result<(), StorageError> {
        let (inner, height, proof) = (
            &self.chain.inner,
            Height(block.header.number),
            &replacement.proof,
        );
        let receipts = replacement
            .receipts_of(block)
            .map_err(|why| StorageError::Repair { height, why })?;
        // Old blocks that are dropped meanwhile would take the damaged record along.
        let _oldest_stays = inner.oldest_moves.lock();
        let (marks, this) = (inner.blocks.marks(), BlockRanges::of(height, height));
        // A record with a bad certificate has good receipts, perhaps the last ones.
        let own = || inner.stored(height).ok()?.filter(|own| !own.receipts_lost);
        let receipts = receipts.or_else(|| Some(own()?.receipts));
        match receipts.as_deref().map(LogTerm::of_receipts) {
            None => marks.note_without_receipts(&this)?,
            Some(logs) if !logs.is_empty() && self.without_receipts().contains(height) => {
                inner.write_store(|store| store.add_logs(height.0, &logs))?;
            }
            Some(_) => {}
        }
        // Keeps the tip where it is, so that a checkpoint does not fall between record and index.
        let _tip_stays = inner.tip_lock.read();
        inner.log_block(block, &replacement.block, proof, receipts.as_deref())?;
        inner.blocks.sync()?;
        inner.cache.lock().remove(height.0);
        if receipts.is_some() {
            marks.note_with_receipts(&this)?;
        }
        let mut tip = inner.tip();
        if tip.head.height() == height {
            // Startup needs the head's certificate to notice a consensus log that has lost its tail too.
            Arc::make_mut(&mut tip.head).certificate = proof.certificate().cloned();
            inner.head.send_replace(Arc::clone(&tip.head));
            inner.set_tip(tip);
        }
        inner
            .damaged
            .send_if_modified(|known| known.remove(&height));
        Ok(())
    }

    /// Returns a superset of the held blocks that are known to lack their receipts.
    pub fn without_receipts(&self) -> BlockRanges {
        let held = BlockRanges::of(self.chain.oldest_block(), self.chain.head().height());
        self.chain
            .inner
            .blocks
            .marks()
            .without_receipts()
            .intersection(&held)
    }

    /// Returns the highest of these blocks that lacks its receipts, and unmarks those above it. Reads a bounded number of
    /// records, so `None` may leave marked ones.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn find_without_receipts(
        &self,
        among: &BlockRanges,
    ) -> Result<Option<Height>, StorageError> {
        let (blocks, _oldest_stays) = (
            &self.chain.inner.blocks,
            self.chain.inner.oldest_moves.lock(),
        );
        let marked = self.without_receipts().intersection(among);
        let heights = marked
            .iter()
            .flatten()
            .rev()
            .take(SEARCHED_BLOCKS)
            .map(Height);
        let is_whole = |height: &Height| {
            blocks
                .read(*height)
                .is_ok_and(|record| !record.is_some_and(|record| record.lacks_receipts()))
        };
        let mut heights = heights.peekable();
        let whole = std::iter::from_fn(|| heights.next_if(is_whole)).collect();
        blocks.marks().note_with_receipts(&whole)?;
        Ok(heights.next())
    }

    /// Whether the block log has lost the head's block, so that the checkpoint is above the log.
    pub fn has_lost_head(&self) -> bool {
        let head = self.chain.head();
        head.certificate.is_none() && self.chain.inner.raw_block(head.height()).is_err()
    }

    /// Reads about `bytes` of the state store, which checks what it reads. Returns where to continue, or `None` at its end.
    ///
    /// # Errors
    /// When the store is damaged or fails: the process must end, and builds it again at its next start.
    pub fn scrub_store(
        &self,
        from: ScrubCursor,
        bytes: usize,
    ) -> Result<Option<ScrubCursor>, StorageError> {
        Ok(self.chain.inner.layers.store().scrub(from, bytes)?)
    }

    /// Checks that no reader has met damage in the state store. Reads nothing itself.
    ///
    /// # Errors
    /// When one has: the process must end, as for [`Self::scrub_store`].
    pub fn check_store(&self) -> Result<(), StorageError> {
        Ok(self.chain.inner.layers.store().check_damage()?)
    }
}
