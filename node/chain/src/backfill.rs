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
    block_log::BlockToAppend,
    state_store::{LogSearchTerm, PendingChanges},
};

use super::{
    Chain, SharedChainState, StorageError, UnverifiedBlock,
    ancestry::{AncestryVerifier, CertificateVerification, LowestVerifiedBlock, VerifiedOldBlock},
    error::RepairFault,
    follow::{EpochTransitionVerifier, begins_epoch},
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
    ancestry_verifier: AncestryVerifier,
    /// The chain's oldest block, as this backfill last read or wrote it.
    oldest_block: LowestVerifiedBlock,
    /// The verified blocks directly below the oldest block that are not written yet, newest first.
    unwritten_blocks: Vec<VerifiedOldBlock>,
}

impl Backfill {
    /// Starts a backfill below the chain's oldest block. First follows the epochs up to the last
    /// checkpoint, to learn the validators of every height.
    ///
    /// # Errors
    /// If the log is damaged, so that a block cannot be read or does not follow from earlier ones.
    pub fn new(chain: Chain) -> Result<Self, StorageError> {
        Self::with_certificate_verification(chain, CertificateVerification::Sampled)
    }

    /// Starts a backfill like [`Self::new`], with a choice of which certificates are verified.
    pub(super) fn with_certificate_verification(
        chain: Chain,
        certificates: CertificateVerification,
    ) -> Result<Self, StorageError> {
        let mut follower = EpochTransitionVerifier::new(chain.spec().clone());
        let mut ancestry = AncestryVerifier::new(chain.spec().clone(), &follower, certificates)
            .with_senders(chain.shared.layered_state.store().has_addresses());

        let base = chain.shared.layered_state.base();
        loop {
            let after = ancestry.last_epoch_block().unwrap_or(0);
            let epoch_heights = base.epoch_blocks(after, EPOCH_BLOCKS_PER_LOOKUP)?;
            if epoch_heights.is_empty() {
                break;
            }

            for height in epoch_heights {
                let refused = |why: RepairFault| StorageError::Repair {
                    height: Height(height),
                    why,
                };
                let Some(raw) = chain.shared.raw_block(Height(height))? else {
                    return Err(refused(RepairFault::OtherBody));
                };
                if let Err(why) = follower.follow(&raw) {
                    tracing::error!(%height, %why, "cannot follow the chain's epochs");
                    return Err(refused(RepairFault::OtherProof));
                }
                ancestry.add_epoch(&follower);
            }
        }

        let height = chain.oldest_block();
        let parent_hash = parent_hash_of(&chain.shared, height)?;
        Ok(Self {
            oldest_block: LowestVerifiedBlock {
                height,
                parent_hash,
            },
            chain,
            ancestry_verifier: ancestry,
            unwritten_blocks: Vec::new(),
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
    pub fn add_logged_blocks(&mut self, floor: Height) -> Result<bool, StorageError> {
        let floor = floor.max(self.chain.origin().first_block());
        let mut lowest = self.lowest_verified();
        let mut batch = Vec::new();
        let mut batch_bytes = 0;

        while lowest.height > floor
            && batch.len() < MAX_LOGGED_BATCH_BLOCKS
            && batch_bytes < MAX_LOGGED_BATCH_BYTES
        {
            // Stop at the first block that the local log lacks, or holds damaged or incomplete.
            // That block has to be fetched from a peer.
            let height = Height(lowest.height.0 - 1);
            let stored = match self.chain.shared.read_block(height) {
                Ok(Some(stored)) => stored,
                Ok(None) | Err(StorageError::Damaged { .. }) => break,
                Err(error) => return Err(error),
            };
            if stored.hash != lowest.parent_hash || stored.are_receipts_lost {
                break;
            }
            let Some(proof) = stored.proof else {
                break;
            };

            lowest = LowestVerifiedBlock {
                height,
                parent_hash: stored.block.header.parent_hash,
            };
            let transactions = &stored.block.transactions;
            batch_bytes += transactions
                .iter()
                .map(|tx| tx.raw().len() as u64)
                .sum::<u64>();

            // State sync writes the blocks that begin epochs to the block log without receipts.
            // Such a block passes the `are_receipts_lost` check above only if it has no transactions.
            // Write it to the log again, this time with its empty list of receipts.
            let must_log_again =
                begins_epoch(&stored.block.header, &proof) && transactions.is_empty();
            batch.push(VerifiedOldBlock {
                encoded_block_to_store: must_log_again.then(|| stored.block.encode().into()),
                block: stored.block,
                are_all_senders_recovered: true,
                hash: stored.hash,
                proof,
                receipts: Some(stored.receipts),
            });
        }

        self.unwritten_blocks.append(&mut batch);
        self.write()
    }

    /// Returns the heights to fetch next, at most `max_blocks` of them. The range ends above any
    /// block that [`Backfill::add_logged_blocks`] may add afterwards.
    ///
    /// Returns `None` if the chain holds all blocks from `floor` on, or if another state sync or
    /// pruning has moved the chain's oldest block, which ends this backfill.
    pub fn heights_to_fetch(&self, max_blocks: u64, floor: Height) -> Option<RangeInclusive<u64>> {
        if self.chain.oldest_block() != self.oldest_block.height {
            return None;
        }

        let last = self.oldest_block.height.0.checked_sub(1)?;
        let Height(floor) = floor.max(self.chain.origin().first_block());
        if last < floor {
            return None;
        }
        let lowest_allowed = floor.max(last.saturating_sub(max_blocks - 1));

        let is_logged_with_receipts = |height: &u64| {
            let read = self.chain.shared.block_log.read(Height(*height));
            matches!(read, Ok(Some(record)) if record.encoded_receipts().is_some())
        };
        let highest_logged = (lowest_allowed..last).rev().find(is_logged_with_receipts);
        let first = highest_logged.map_or(lowest_allowed, |logged| logged + 1);
        Some(first..=last)
    }

    /// Returns the lowest block that is either held, or verified and waiting to be written.
    fn lowest_verified(&self) -> LowestVerifiedBlock {
        let Some(unwritten) = self.unwritten_blocks.last() else {
            return self.oldest_block;
        };
        LowestVerifiedBlock {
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
    pub fn verify(&mut self, blocks: &[UnverifiedBlock]) -> Result<(), StorageError> {
        let inner = &self.chain.shared;
        let local_proof = |height: Height| Some(inner.raw_block(height).ok()??.proof);
        let lowest = self.lowest_verified();

        let (mut verified_blocks, _) =
            at_low_priority(|| self.ancestry_verifier.verify(lowest, blocks, &local_proof))??;
        self.unwritten_blocks.append(&mut verified_blocks);
        Ok(())
    }

    /// Adds the verified blocks to the chain. Returns `false` if there are none, or if the chain's
    /// oldest block has moved meanwhile (see [`Backfill::heights_to_fetch`]).
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(&mut self) -> Result<bool, StorageError> {
        let new_oldest = self.lowest_verified();
        let mut blocks = std::mem::take(&mut self.unwritten_blocks);
        if blocks.is_empty() {
            return Ok(false);
        }
        blocks.reverse();

        let were_added = add_older_blocks(
            &self.chain.shared,
            self.oldest_block.height,
            new_oldest.height,
            &blocks,
            self.ancestry_verifier.certificates(),
        )?;
        if were_added {
            self.oldest_block = new_oldest;
        }
        Ok(were_added)
    }

    /// Verifies blocks and adds them to the chain.
    ///
    /// # Errors
    /// As [`Backfill::verify`] and [`Backfill::write`].
    pub fn add(&mut self, blocks: &[UnverifiedBlock]) -> Result<(), StorageError> {
        self.verify(blocks)?;
        self.write().map(drop)
    }
}

/// Returns the parent hash of the chain's block at `height`.
fn parent_hash_of(inner: &SharedChainState, height: Height) -> Result<B256, StorageError> {
    let Some(raw) = inner.raw_block(height)? else {
        // The chain has no block above the genesis yet.
        return Ok(inner.genesis_block.hash);
    };

    let refused = |why: RepairFault| StorageError::Repair { height, why };
    let header = read_header(&raw.encoded_block).map_err(|why| refused(why.into()))?;
    Ok(header.parent_hash)
}

/// Writes `blocks`, which ascend from `new_oldest` to the parent of `expected_oldest`, to the log
/// and the indexes. They are durable and visible when this returns.
///
/// Returns `false`, and does nothing, if the chain's oldest block is no longer `expected_oldest`.
fn add_older_blocks(
    inner: &SharedChainState,
    expected_oldest: Height,
    new_oldest: Height,
    blocks: &[VerifiedOldBlock],
    certificates: CertificateVerification,
) -> Result<bool, StorageError> {
    inner.ensure_not_failed()?;
    let _oldest_guard = inner.oldest_block_lock.lock();
    if inner.block_log.oldest() != expected_oldest {
        return Ok(false);
    }

    // Record which blocks have unverified certificates or no receipts before appending them to the
    // block log. After a crash, backfill reuses the blocks that it finds in the log and does not
    // record this for them, so they would pass as verified and complete.
    let marks = inner.block_log.marks();
    let logs_unverified_certificates = certificates == CertificateVerification::Sampled
        && blocks
            .iter()
            .any(|verified| verified.encoded_block_to_store.is_some());
    if logs_unverified_certificates {
        marks.note_unverified(expected_oldest)?;
    }
    let heights_without_receipts = blocks
        .iter()
        .filter(|verified| verified.receipts.is_none())
        .map(|verified| Height(verified.block.header.number));
    marks.note_without_receipts(&BlockRanges::from_iter(heights_without_receipts))?;

    let mut index_entries = PendingChanges::default();
    let has_address_index = inner.layered_state.store().has_addresses();
    for verified in blocks {
        let height = verified.block.header.number;
        let transactions = &verified.block.transactions;

        // The block may be indexed already: an earlier backfill may have crashed after indexing it,
        // but before lowering the stored height of the chain's oldest block.
        let is_indexed = inner.block_log.has(Height(height))?
            && inner.layered_state.height_of(&verified.hash)? == Some(height);

        if let Some(bytes) = &verified.encoded_block_to_store {
            let senders: Vec<_> = if verified.are_all_senders_recovered {
                transactions.iter().map(|tx| tx.sender()).collect()
            } else {
                Vec::new()
            };
            inner.block_log.append(&BlockToAppend {
                height: Height(height),
                encoded_block: bytes,
                proof: &verified.proof,
                receipts: verified.receipts.as_deref(),
                senders: &senders,
            })?;
        }

        let logs = LogSearchTerm::of_receipts(verified.receipts.as_deref().unwrap_or_default());
        if !is_indexed {
            index_entries.index(verified.hash, height, transactions, &logs);
            if has_address_index {
                index_entries.index_addresses(height, transactions);
            }
        } else if !logs.is_empty() && marks.without_receipts().contains(Height(height)) {
            // The block was indexed earlier, when its receipts were missing. Only the event logs
            // from those receipts remain to be indexed.
            inner.write_store(|store| store.add_logs(height, &logs))?;
        }

        // Evict the block from the cache, which may still hold the copy without receipts that state
        // sync stored.
        inner.block_cache.lock().remove(height);
    }

    // Lower the height of the oldest block only after the blocks and their index entries are
    // durable. Otherwise, after a crash, the node could claim to hold blocks that it has lost.
    inner.block_log.sync()?;
    inner.write_store(|store| store.add_index(&index_entries))?;
    inner.block_log.set_oldest(new_oldest)?;
    Ok(true)
}
