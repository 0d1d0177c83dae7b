//! Adds the older blocks to a chain that began with the state of another node.
//!
//! They come downwards: the hash of each is in the block above it. Their proofs are verified all the same, since this node
//! will hand them to others.

use std::{ops::RangeInclusive, sync::Arc};

use alloy_primitives::B256;
use axolotl_common::{BlockProof, Hash, Height, ValidatorSet};
use axolotl_ledger::{Block, ChainSpec, Receipt, read_header};
use axolotl_storage::state_store::{LogTerm, Pending};

use super::{
    Chain, Inner, Replacement, StorageError,
    error::RepairFault,
    follow::{Follower, begins_epoch, has_body},
    lock,
    priority::at_low_priority,
};
use crate::epochs::is_signed;

/// Blocks with records that are looked up at a time.
const EPOCHS: usize = 512;
/// Blocks of this node's own that are taken in at a time, and bytes of transactions after which there are fewer: they are held
/// in memory until their index entries are written.
const OWN_BLOCKS: usize = 1_024;
const OWN_BYTES: u64 = 32 << 20;

/// Verifies blocks from newer ones downwards, however old they are.
#[derive(Debug)]
pub(super) struct Ancestry {
    spec: Arc<ChainSpec>,
    /// The validators of each epoch, with the first height that they governed, ascending.
    sets: Vec<(Height, ValidatorSet)>,
    /// Heights of the blocks that begin epochs: their proofs were verified when they were followed.
    known: Vec<u64>,
}

/// A verified block.
#[derive(Debug)]
pub(super) struct Verified {
    block: Block,
    proof: BlockProof,
    receipts: Option<Vec<Receipt>>,
    /// The block log holds it already, with its receipts.
    is_logged: bool,
}

/// Adds older blocks.
#[derive(Debug)]
pub struct Backfill {
    chain: Chain,
    ancestry: Ancestry,
    /// Lowest block that the chain holds, and the hash of the one below it.
    oldest: (Height, B256),
}

impl Ancestry {
    /// Begins at the genesis, where the follower stands.
    pub(super) fn new(spec: Arc<ChainSpec>, follower: &Follower) -> Self {
        let first = ValidatorSet::clone(&follower.tip().head.validators);
        Self {
            sets: vec![(spec.origin().first_block(), first)],
            spec,
            known: Vec::new(),
        }
    }

    /// Notes the epoch that begins with the last block that was followed.
    pub(super) fn note(&mut self, follower: &Follower) {
        let head = &follower.tip().head;
        let governed = head.previous_validators.as_ref();
        let governed = governed.unwrap_or(&head.validators);
        let last = self.sets.last().map(|(_, set)| set.epoch());
        // The validators of a record between two blocks have decided the upper one, which carries it.
        if head.certificate.is_some() && last != Some(governed.epoch()) {
            let set = ValidatorSet::clone(governed);
            self.sets.push((head.height(), set));
        }
        let set = ValidatorSet::clone(&head.validators);
        self.sets.push((head.height().next(), set));
        self.known.push(head.header.number);
    }

    /// Verifies blocks that end right below `oldest`, a height with the hash of the block below it, in the order of their
    /// heights. Returns them with what `oldest` is then. `own` returns the proof that this node has of a block.
    ///
    /// # Errors
    /// [`StorageError::Repair`] when one of them is not the block of this chain, or not proven.
    pub(super) fn verify(
        &self,
        oldest: (Height, B256),
        blocks: &[Replacement],
        own: &dyn Fn(Height) -> Option<BlockProof>,
    ) -> Result<(Vec<Verified>, (Height, B256)), StorageError> {
        let (mut height, mut hash) = oldest;
        let mut verified = Vec::with_capacity(blocks.len());
        for given in blocks.iter().rev() {
            height = Height(height.0.saturating_sub(1));
            let one = self.verify_one((height, hash), given, own);
            let one = one.map_err(|why| StorageError::Repair { height, why })?;
            hash = one.block.header.parent_hash;
            verified.push(one);
        }
        verified.reverse();
        Ok((verified, (height, hash)))
    }

    fn verify_one(
        &self,
        (height, hash): (Height, B256),
        given: &Replacement,
        own: &dyn Fn(Height) -> Option<BlockProof>,
    ) -> Result<Verified, RepairFault> {
        let spec = &self.spec;
        let block = Block::decode(&given.block, spec.chain.id, &|_| None)?;
        let found = block.hash();
        if found != hash || block.header.number != height.0 {
            return Err(RepairFault::OtherBlock(found));
        }
        if !has_body(&block) {
            return Err(RepairFault::OtherBody);
        }
        let is_known = self.known.binary_search(&height.0).is_ok();
        let own = is_known.then(|| own(height)).flatten();
        let is_verified = own.is_some();
        let proof = own.unwrap_or_else(|| given.proof.clone());
        if proof.block() != Some(Hash(found.0)) || proof.height() != height {
            return Err(RepairFault::OtherProof);
        }
        if !is_verified {
            self.check_proof(&proof, is_known)?;
        }
        let receipts = given.receipts_of(&block)?;
        Ok(Verified {
            block,
            proof,
            receipts,
            is_logged: false,
        })
    }

    /// Verifies the proof of a block whose hash is known.
    fn check_proof(&self, proof: &BlockProof, begins_epoch: bool) -> Result<(), RepairFault> {
        let (spec, height) = (&self.spec, proof.height());
        let after = self.sets.partition_point(|(first, _)| *first <= height);
        let set = after.checked_sub(1).and_then(|at| self.sets.get(at));
        let (_, set) = set.ok_or(RepairFault::OtherProof)?;
        let known = self.sets.iter().map(|(_, set)| set);
        match proof {
            BlockProof::Certificate(certificate) => Ok(certificate.verify(&spec.chain, set)?),
            // Its place was checked when the epochs were followed.
            BlockProof::Record(signed) if begins_epoch && is_signed(spec, set, known, signed) => {
                Ok(())
            }
            BlockProof::Record(_) => Err(RepairFault::OtherProof),
        }
    }
}

impl Backfill {
    /// Begins below the oldest block, after the epochs were followed up to the last checkpoint.
    ///
    /// # Errors
    /// When a block cannot be read, or does not follow: the log is damaged then.
    pub fn new(chain: Chain) -> Result<Self, StorageError> {
        let mut follower = Follower::new(chain.spec().clone());
        let mut ancestry = Ancestry::new(chain.spec().clone(), &follower);
        let base = chain.inner.layers.base();
        loop {
            let after = ancestry.known.last().copied().unwrap_or(0);
            let heights = base.epoch_blocks(after, EPOCHS)?;
            if heights.is_empty() {
                break;
            }
            for height in heights {
                let refused = |why: RepairFault| StorageError::Repair {
                    height: Height(height),
                    why,
                };
                let raw = chain.inner.raw_block(Height(height))?;
                let raw = raw.ok_or_else(|| refused(RepairFault::OtherBody))?;
                follower.follow(&raw).map_err(|why| {
                    tracing::error!(%height, %why, "cannot follow the chain's epochs");
                    refused(RepairFault::OtherProof)
                })?;
                ancestry.note(&follower);
            }
        }
        let oldest = chain.oldest_block();
        let below = chain.inner.parent_of(oldest)?;
        Ok(Self {
            oldest: (oldest, below),
            chain,
            ancestry,
        })
    }

    /// Takes in blocks right below the oldest one that lie in this node's log: it executed them before it copied a state, or
    /// a crash came before they were noted. Returns whether there were some, and perhaps are more.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn take_own(&mut self, floor: Height) -> Result<bool, StorageError> {
        let inner = &self.chain.inner;
        let (mut own, mut bytes, mut lowest) = (Vec::new(), 0, self.oldest);
        let floor = floor.max(self.chain.origin().first_block());
        while lowest.0 > floor && own.len() < OWN_BLOCKS && bytes < OWN_BYTES {
            let height = Height(lowest.0.0 - 1);
            let stored = match inner.stored(height) {
                Ok(Some(stored)) if stored.hash == lowest.1 && !stored.receipts_lost => stored,
                Ok(_) | Err(StorageError::Damaged { .. }) => break,
                Err(error) => return Err(error),
            };
            let Some(proof) = stored.proof else {
                break;
            };
            lowest = (height, stored.block.header.parent_hash);
            let transactions = &stored.block.transactions;
            bytes += transactions
                .iter()
                .map(|tx| tx.raw().len() as u64)
                .sum::<u64>();
            // Such a block may be there without receipts, from when the epochs were followed.
            let begins_epoch = begins_epoch(&stored.block.header, &proof);
            let is_logged = !(begins_epoch && transactions.is_empty());
            own.push(Verified {
                block: stored.block,
                proof,
                receipts: Some(stored.receipts),
                is_logged,
            });
        }
        own.reverse();
        let taken = !own.is_empty() && inner.add_older((lowest.0, self.oldest.0), &own)?;
        if taken {
            self.oldest = lowest;
        }
        Ok(taken)
    }

    /// Returns the heights of the blocks to fetch next, at most so many, without those that [`Backfill::take_own`] may take in
    /// afterwards; `None` when all from `floor` on are there, or when the oldest block is another one since: another state was
    /// adopted, or old blocks were dropped.
    pub fn wanted(&self, most: u64, floor: Height) -> Option<RangeInclusive<u64>> {
        if self.chain.oldest_block() != self.oldest.0 {
            return None;
        }
        let last = self.oldest.0.0.checked_sub(1)?;
        let Height(floor) = floor.max(self.chain.origin().first_block());
        let lowest = floor.max(last.saturating_sub(most - 1));
        let is_own = |height: &u64| {
            let read = self.chain.inner.blocks.read(Height(*height));
            read.is_ok_and(|own| own.is_some_and(|own| own.encoded_receipts().is_some()))
        };
        let own = (lowest..last).rev().find(is_own);
        (last >= floor).then(|| own.map_or(lowest, |own| own + 1)..=last)
    }

    /// Verifies blocks that end right below the oldest one, in the order of their heights, and adds them; does nothing when
    /// the oldest block is another one since ([`Backfill::wanted`]).
    ///
    /// # Errors
    /// [`StorageError::Repair`] when one of them is not the block of this chain, or not proven; nothing is changed then.
    pub fn add(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        let inner = &self.chain.inner;
        let own = |height: Height| Some(inner.raw_block(height).ok()??.proof);
        let verify = || self.ancestry.verify(self.oldest, blocks, &own);
        let (verified, oldest) = at_low_priority(verify)??;
        if inner.add_older((oldest.0, self.oldest.0), &verified)? {
            self.oldest = oldest;
        }
        Ok(())
    }
}

impl Inner {
    /// Returns the hash of the block below one of this chain.
    fn parent_of(&self, height: Height) -> Result<B256, StorageError> {
        let Some(raw) = self.raw_block(height)? else {
            return Ok(self.genesis.hash); // the chain has no block yet
        };
        let refused = |why: RepairFault| StorageError::Repair { height, why };
        let header = read_header(&raw.block).map_err(|why| refused(why.into()))?;
        Ok(header.parent_hash)
    }

    /// Writes older blocks, from `oldest` to the one below `above`, to the log and to the indexes; durable, and visible, when
    /// this returns. Returns `false`, and does nothing, when `above` is not the oldest block any more.
    fn add_older(
        &self,
        (oldest, above): (Height, Height),
        blocks: &[Verified],
    ) -> Result<bool, StorageError> {
        self.check()?;
        let _oldest_moves = lock(&self.oldest_moves);
        if self.blocks.oldest() != above {
            return Ok(false);
        }
        let (mut index, store) = (Pending::default(), self.layers.store());
        for one in blocks {
            let (block, height) = (&one.block, one.block.header.number);
            if !one.is_logged {
                let receipts = one.receipts.as_deref();
                self.log_block(block, &block.encode(), &one.proof, receipts)?;
            }
            let hash = block.hash();
            // A crash may have come between the entries and the note that the block is there.
            if self.layers.block(&hash)? != Some(height) {
                let logs = LogTerm::of_receipts(one.receipts.as_deref().unwrap_or_default());
                index.index(hash, height, &block.transactions, &logs);
                if store.has_addresses() {
                    index.index_addresses(height, &block.transactions);
                }
            }
            // A block that begins an epoch was there without receipts.
            lock(&self.cache).remove(height);
        }
        self.blocks.sync()?;
        // The store has one writer at a time.
        lock(&self.checkpointer).hurry();
        at_low_priority(|| store.add_index(&index))??;
        // A checkpoint under way takes its view afterwards, or has taken its place.
        let order = self.layers.order_views();
        self.layers.refresh(store.base()?.1);
        drop(order);
        self.blocks.set_oldest(oldest)?;
        Ok(true)
    }
}
