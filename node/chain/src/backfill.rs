//! Adds the older blocks that a node has skipped by state sync.
//!
//! Blocks are added from the oldest held block downwards, and are proven by
//! [their hashes](crate::ancestry). A block is *held* once it is in the block log and indexed, and
//! all blocks above it are too. The log may have further blocks below the oldest held one, which
//! need only be indexed instead of being fetched again.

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
    ancestry::{Ancestry, Certificates, LowestBlock, Verified},
    error::RepairFault,
    follow::{Follower, begins_epoch},
    priority::at_low_priority,
};

/// Limit on the blocks that begin epochs which one lookup in the store returns.
const EPOCH_BLOCKS_PER_LOOKUP: usize = 512;
/// Limit on a batch of blocks from this node's own log, which stays in memory until it is indexed.
const MAX_LOGGED_BATCH_BLOCKS: usize = 1_024;
/// Such a batch also ends once its transactions have this many bytes.
const MAX_LOGGED_BATCH_BYTES: u64 = 32 << 20;

/// Verifies the blocks below the chain's oldest block, and adds them to the chain.
#[derive(Debug)]
pub struct Backfill {
    chain: Chain,
    ancestry: Ancestry,
    /// The chain's oldest block, as this backfill last read or wrote it.
    oldest: LowestBlock,
    /// The verified blocks directly below the oldest block that are not written yet, newest first.
    verified: Vec<Verified>,
}

impl Backfill {
    /// Starts a backfill below the chain's oldest block. First follows the epochs up to the last
    /// checkpoint, to learn the validators of every height.
    ///
    /// # Errors
    /// If the log is damaged, so that a block cannot be read or does not follow from earlier ones.
    pub fn new(chain: Chain) -> Result<Self, StorageError> {
        Self::with(chain, Certificates::Sampled)
    }

    /// Starts a backfill like [`Self::new`], with a choice of which certificates are verified.
    pub(super) fn with(chain: Chain, certificates: Certificates) -> Result<Self, StorageError> {
        let mut follower = Follower::new(chain.spec().clone());
        let mut ancestry = Ancestry::new(chain.spec().clone(), &follower, certificates)
            .with_senders(chain.inner.layers.store().has_addresses());

        let base = chain.inner.layers.base();
        loop {
            let after = ancestry.last_noted().unwrap_or(0);
            let epoch_heights = base.epoch_blocks(after, EPOCH_BLOCKS_PER_LOOKUP)?;
            if epoch_heights.is_empty() {
                break;
            }

            for height in epoch_heights {
                let refused = |why: RepairFault| StorageError::Repair {
                    height: Height(height),
                    why,
                };
                let Some(raw) = chain.inner.raw_block(Height(height))? else {
                    return Err(refused(RepairFault::OtherBody));
                };
                if let Err(why) = follower.follow(&raw) {
                    tracing::error!(%height, %why, "cannot follow the chain's epochs");
                    return Err(refused(RepairFault::OtherProof));
                }
                ancestry.note(&follower);
            }
        }

        let height = chain.oldest_block();
        let parent_hash = parent_hash_of(&chain.inner, height)?;
        Ok(Self {
            oldest: LowestBlock {
                height,
                parent_hash,
            },
            chain,
            ancestry,
            verified: Vec::new(),
        })
    }

    /// Adds a batch of the next older blocks from this node's own log, down to `floor` at most.
    /// Returns whether any blocks were added, in which case there may be more.
    ///
    /// The log has such blocks if the node executed them before a state sync, or if a crash
    /// interrupted an earlier backfill.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn take_own(&mut self, floor: Height) -> Result<bool, StorageError> {
        let floor = floor.max(self.chain.origin().first_block());
        let mut lowest = self.lowest_verified();
        let mut batch = Vec::new();
        let mut batch_bytes = 0;

        while lowest.height > floor
            && batch.len() < MAX_LOGGED_BATCH_BLOCKS
            && batch_bytes < MAX_LOGGED_BATCH_BYTES
        {
            // Stop at the first block that is missing, damaged or incomplete: it must be fetched.
            let height = Height(lowest.height.0 - 1);
            let stored = match self.chain.inner.stored(height) {
                Ok(Some(stored)) => stored,
                Ok(None) | Err(StorageError::Damaged { .. }) => break,
                Err(error) => return Err(error),
            };
            if stored.hash != lowest.parent_hash || stored.receipts_lost {
                break;
            }
            let Some(proof) = stored.proof else {
                break;
            };

            lowest = LowestBlock {
                height,
                parent_hash: stored.block.header.parent_hash,
            };
            let transactions = &stored.block.transactions;
            batch_bytes += transactions
                .iter()
                .map(|tx| tx.raw().len() as u64)
                .sum::<u64>();

            // State sync logs the blocks that begin epochs without receipts. An empty block does
            // not count as having lost them, so it gets here, and is logged again with receipts.
            let must_log_again =
                begins_epoch(&stored.block.header, &proof) && transactions.is_empty();
            batch.push(Verified {
                bytes: must_log_again.then(|| stored.block.encode().into()),
                block: stored.block,
                has_senders: true,
                hash: stored.hash,
                proof,
                receipts: Some(stored.receipts),
            });
        }

        self.verified.append(&mut batch);
        self.write()
    }

    /// Returns the heights to fetch next, at most `max_blocks` of them. The range ends above any
    /// block that [`Backfill::take_own`] may add afterwards.
    ///
    /// Returns `None` if the chain holds all blocks from `floor` on, or if another state sync or
    /// pruning has moved the chain's oldest block, which ends this backfill.
    pub fn wanted(&self, max_blocks: u64, floor: Height) -> Option<RangeInclusive<u64>> {
        if self.chain.oldest_block() != self.oldest.height {
            return None;
        }

        let last = self.oldest.height.0.checked_sub(1)?;
        let Height(floor) = floor.max(self.chain.origin().first_block());
        if last < floor {
            return None;
        }
        let lowest_allowed = floor.max(last.saturating_sub(max_blocks - 1));

        let is_logged_with_receipts = |height: &u64| {
            let read = self.chain.inner.blocks.read(Height(*height));
            matches!(read, Ok(Some(record)) if record.encoded_receipts().is_some())
        };
        let highest_logged = (lowest_allowed..last).rev().find(is_logged_with_receipts);
        let first = highest_logged.map_or(lowest_allowed, |logged| logged + 1);
        Some(first..=last)
    }

    /// Returns the lowest block that is either held, or verified and waiting to be written.
    fn lowest_verified(&self) -> LowestBlock {
        let Some(unwritten) = self.verified.last() else {
            return self.oldest;
        };
        LowestBlock {
            height: Height(unwritten.block.header.number),
            parent_hash: unwritten.block.header.parent_hash,
        }
    }

    /// Verifies `blocks`, which are in ascending order and end directly below those that are held
    /// or already verified. They stay in memory until [`Backfill::write`], so that blocks from
    /// several sources share one sync to disk.
    ///
    /// # Errors
    /// [`StorageError::Repair`] if a block does not belong to this chain, or its proof is invalid.
    /// Nothing is changed then.
    pub fn verify(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        let inner = &self.chain.inner;
        let local_proof = |height: Height| Some(inner.raw_block(height).ok()??.proof);
        let lowest = self.lowest_verified();

        let (mut verified_blocks, _) =
            at_low_priority(|| self.ancestry.verify(lowest, blocks, &local_proof))??;
        self.verified.append(&mut verified_blocks);
        Ok(())
    }

    /// Adds the verified blocks to the chain. Returns `false` if there are none, or if the chain's
    /// oldest block has moved meanwhile (see [`Backfill::wanted`]).
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(&mut self) -> Result<bool, StorageError> {
        let new_oldest = self.lowest_verified();
        let mut blocks = std::mem::take(&mut self.verified);
        if blocks.is_empty() {
            return Ok(false);
        }
        blocks.reverse();

        let were_added = add_older_blocks(
            &self.chain.inner,
            self.oldest.height,
            new_oldest.height,
            &blocks,
            self.ancestry.certificates(),
        )?;
        if were_added {
            self.oldest = new_oldest;
        }
        Ok(were_added)
    }

    /// Verifies blocks and adds them to the chain.
    ///
    /// # Errors
    /// As [`Backfill::verify`] and [`Backfill::write`].
    pub fn add(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        self.verify(blocks)?;
        self.write().map(drop)
    }
}

/// Returns the parent hash of the chain's block at `height`.
fn parent_hash_of(inner: &Inner, height: Height) -> Result<B256, StorageError> {
    let Some(raw) = inner.raw_block(height)? else {
        // The chain has no block above the genesis yet.
        return Ok(inner.genesis.hash);
    };

    let refused = |why: RepairFault| StorageError::Repair { height, why };
    let header = read_header(&raw.block).map_err(|why| refused(why.into()))?;
    Ok(header.parent_hash)
}

/// Writes `blocks`, which ascend from `new_oldest` to the parent of `expected_oldest`, to the log
/// and the indexes. They are durable and visible when this returns.
///
/// Returns `false`, and does nothing, if the chain's oldest block is no longer `expected_oldest`.
fn add_older_blocks(
    inner: &Inner,
    expected_oldest: Height,
    new_oldest: Height,
    blocks: &[Verified],
    certificates: Certificates,
) -> Result<bool, StorageError> {
    inner.check()?;
    let _oldest_guard = inner.oldest_moves.lock();
    if inner.blocks.oldest() != expected_oldest {
        return Ok(false);
    }

    // Mark unverified certificates and missing receipts before the blocks are logged. After a
    // crash, backfill takes logged blocks as they are, and would not mark them.
    let marks = inner.blocks.marks();
    let logs_unverified_certificates = certificates == Certificates::Sampled
        && blocks.iter().any(|verified| verified.bytes.is_some());
    if logs_unverified_certificates {
        marks.note_unverified(expected_oldest)?;
    }
    let heights_without_receipts = blocks
        .iter()
        .filter(|verified| verified.receipts.is_none())
        .map(|verified| Height(verified.block.header.number));
    marks.note_without_receipts(&BlockRanges::from_iter(heights_without_receipts))?;

    let mut index_entries = Pending::default();
    let has_address_index = inner.layers.store().has_addresses();
    for verified in blocks {
        let height = verified.block.header.number;
        let transactions = &verified.block.transactions;

        // An earlier backfill may have indexed the block, and crashed before it lowered the oldest
        // block.
        let is_indexed = inner.blocks.has(Height(height))?
            && inner.layers.block(&verified.hash)? == Some(height);

        if let Some(bytes) = &verified.bytes {
            let senders: Vec<_> = if verified.has_senders {
                transactions.iter().map(|tx| tx.sender()).collect()
            } else {
                Vec::new()
            };
            inner.blocks.append(&NewBlock {
                height: Height(height),
                block: bytes,
                proof: &verified.proof,
                receipts: verified.receipts.as_deref(),
                senders: &senders,
            })?;
        }

        let logs = LogTerm::of_receipts(verified.receipts.as_deref().unwrap_or_default());
        if !is_indexed {
            index_entries.index(verified.hash, height, transactions, &logs);
            if has_address_index {
                index_entries.index_addresses(height, transactions);
            }
        } else if !logs.is_empty() && marks.without_receipts().contains(Height(height)) {
            // The block was indexed without its receipts, so the index lacks only its logs.
            inner.write_store(|store| store.add_logs(height, &logs))?;
        }

        // The cache may still have the version without receipts that state sync has logged.
        inner.cache.lock().remove(height);
    }

    // Lower the oldest block last, when both the blocks and their index entries are durable.
    inner.blocks.sync()?;
    inner.write_store(|store| store.add_index(&index_entries))?;
    inner.blocks.set_oldest(new_oldest)?;
    Ok(true)
}
