//! Adds the older blocks to a chain that began with the state of another node.
//!
//! They come downwards, and are proven by [their hashes](crate::ancestry).

use std::ops::RangeInclusive;

use alloy_primitives::B256;
use axolotl_common::{BlockRanges, Height};
use axolotl_ledger::read_header;
use axolotl_storage::{
    block_log::NewBlock,
    state_store::{LogTerm, Pending},
};

use super::{
    Chain, Inner, Replacement, StorageError,
    ancestry::{Ancestry, Certificates, Verified},
    error::RepairFault,
    follow::{Follower, begins_epoch},
    priority::at_low_priority,
};

/// Blocks with records that are looked up at a time.
const EPOCHS: usize = 512;
/// Blocks of this node's own that are taken in at a time, and bytes of transactions after which there are fewer: they are held
/// in memory until their index entries are written.
const OWN_BLOCKS: usize = 1_024;
const OWN_BYTES: u64 = 32 << 20;

/// Adds older blocks.
#[derive(Debug)]
pub struct Backfill {
    chain: Chain,
    ancestry: Ancestry,
    /// Lowest block that the chain holds, and the hash of the one below it.
    oldest: (Height, B256),
    /// The blocks right below it that are verified and not written yet, the newest first.
    verified: Vec<Verified>,
}

impl Backfill {
    /// Begins below the oldest block, after the epochs were followed up to the last checkpoint.
    ///
    /// # Errors
    /// When a block cannot be read, or does not follow: the log is damaged then.
    pub fn new(chain: Chain) -> Result<Self, StorageError> {
        Self::with(chain, Certificates::Sampled)
    }

    pub(super) fn with(chain: Chain, certificates: Certificates) -> Result<Self, StorageError> {
        let mut follower = Follower::new(chain.spec().clone());
        let mut ancestry = Ancestry::new(chain.spec().clone(), &follower, certificates)
            .with_senders(chain.inner.layers.store().has_addresses());
        let base = chain.inner.layers.base();
        loop {
            let after = ancestry.last_noted().unwrap_or(0);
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
        let below = parent_of(&chain.inner, oldest)?;
        Ok(Self {
            oldest: (oldest, below),
            chain,
            ancestry,
            verified: Vec::new(),
        })
    }

    /// Takes in blocks right below the oldest one that lie in this node's log: it executed them before it copied a state, or
    /// a crash came before they were noted. Returns whether there were some, and perhaps are more.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn take_own(&mut self, floor: Height) -> Result<bool, StorageError> {
        let inner = &self.chain.inner;
        let (mut own, mut bytes, mut lowest) = (Vec::new(), 0, self.lowest());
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
                bytes: (!is_logged).then(|| stored.block.encode().into()),
                block: stored.block,
                has_senders: true,
                hash: stored.hash,
                proof,
                receipts: Some(stored.receipts),
            });
        }
        self.verified.append(&mut own);
        self.write()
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

    /// Returns the lowest block that is held or verified, and the hash of the one below it.
    fn lowest(&self) -> (Height, B256) {
        self.verified.last().map_or(self.oldest, |lowest| {
            let header = &lowest.block.header;
            (Height(header.number), header.parent_hash)
        })
    }

    /// Verifies blocks that end right below those that are held or verified, in the order of their heights. They wait in memory
    /// for [`Backfill::write`], so that the blocks of several sources share its syncs.
    ///
    /// # Errors
    /// [`StorageError::Repair`] when one of them is not the block of this chain, or not proven; nothing is changed then.
    pub fn verify(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        let inner = &self.chain.inner;
        let own = |height: Height| Some(inner.raw_block(height).ok()??.proof);
        let verify = || self.ancestry.verify(self.lowest(), blocks, &own);
        let (mut verified, _) = at_low_priority(verify)??;
        self.verified.append(&mut verified);
        Ok(())
    }

    /// Adds the verified blocks to the chain. Returns `false` if there are none, or the oldest block is another one since
    /// ([`Backfill::wanted`]).
    ///
    /// # Errors
    /// When the disk fails.
    pub fn write(&mut self) -> Result<bool, StorageError> {
        let (lowest, mut blocks) = (self.lowest(), std::mem::take(&mut self.verified));
        blocks.reverse();
        let heights = (lowest.0, self.oldest.0);
        let certificates = self.ancestry.certificates();
        let is_added =
            !blocks.is_empty() && add_older(&self.chain.inner, heights, &blocks, certificates)?;
        if is_added {
            self.oldest = lowest;
        }
        Ok(is_added)
    }

    /// Verifies blocks and adds them.
    ///
    /// # Errors
    /// As [`Backfill::verify`] and [`Backfill::write`].
    pub fn add(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        self.verify(blocks)?;
        self.write().map(drop)
    }
}

/// Returns the hash of the block below one of this chain.
fn parent_of(inner: &Inner, height: Height) -> Result<B256, StorageError> {
    let Some(raw) = inner.raw_block(height)? else {
        return Ok(inner.genesis.hash); // the chain has no block yet
    };
    let refused = |why: RepairFault| StorageError::Repair { height, why };
    let header = read_header(&raw.block).map_err(|why| refused(why.into()))?;
    Ok(header.parent_hash)
}

/// Writes older blocks, from `oldest` to the one below `above`, to the log and to the indexes; durable, and visible, when
/// this returns. Returns `false`, and does nothing, when `above` is not the oldest block any more.
fn add_older(
    inner: &Inner,
    (oldest, above): (Height, Height),
    blocks: &[Verified],
    certificates: Certificates,
) -> Result<bool, StorageError> {
    inner.check()?;
    let _oldest_moves = inner.oldest_moves.lock();
    if inner.blocks.oldest() != above {
        return Ok(false);
    }
    // The marks come first: after a crash, these records are taken in as this node's own.
    let marks = inner.blocks.marks();
    if certificates == Certificates::Sampled && blocks.iter().any(|one| one.bytes.is_some()) {
        marks.note_unverified(above)?;
    }
    let without_receipts = blocks.iter().filter(|one| one.receipts.is_none());
    let heights = without_receipts.map(|one| Height(one.block.header.number));
    marks.note_without_receipts(&BlockRanges::from_iter(heights))?;

    let mut index = Pending::default();
    let has_addresses = inner.layers.store().has_addresses();
    for one in blocks {
        let (transactions, height) = (&one.block.transactions, one.block.header.number);
        // A crash may have come between the entries and the note that the block is there.
        let is_indexed =
            inner.blocks.has(Height(height))? && inner.layers.block(&one.hash)? == Some(height);
        if let Some(bytes) = &one.bytes {
            let known = transactions.iter().filter(|_| one.has_senders);
            inner.blocks.append(&NewBlock {
                height: Height(height),
                block: bytes,
                proof: &one.proof,
                receipts: one.receipts.as_deref(),
                senders: &Vec::from_iter(known.map(|tx| tx.sender())),
            })?;
        }
        let logs = LogTerm::of_receipts(one.receipts.as_deref().unwrap_or_default());
        if !is_indexed {
            index.index(one.hash, height, transactions, &logs);
            if has_addresses {
                index.index_addresses(height, transactions);
            }
        } else if !logs.is_empty() && marks.without_receipts().contains(Height(height)) {
            inner.write_store(|store| store.add_logs(height, &logs))?;
        }
        // A block that begins an epoch was there without receipts.
        inner.cache.lock().remove(height);
    }
    inner.blocks.sync()?;
    inner.write_store(|store| store.add_index(&index))?;
    inner.blocks.set_oldest(oldest)?;
    Ok(true)
}
