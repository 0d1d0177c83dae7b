//! Dropping old blocks.

use std::time::Instant;

use axolotl_common::Height;
use axolotl_ledger::block::requests_hash;
use axolotl_storage::block_log::BlockRecord;

use super::{Chain, StorageError};

/// Blocks below the head that are never dropped: consensus may still ask for them, and so may a peer that was away for a
/// moment.
pub const MIN_BLOCKS: u64 = 1_000;

/// Returns the lowest height that must stay, given the head, the last checkpoint, how many blocks a node is to keep, and
/// the lowest height that another node may still need.
fn bound(head: Height, checkpoint: u64, keep: u64, needed: Height) -> Height {
    let kept = head.0.saturating_sub(keep.max(MIN_BLOCKS));
    Height(kept.min(checkpoint).min(needed.0))
}

/// Drops blocks more than `keep` below the head, but none that stands above `needed`, a served state or the last checkpoint.
/// Whole segments of the block log go, so that more blocks stay as a rule.
///
/// Blocks that carry a record of an epoch, or were proven by one, stay for ever: a node that joins follows the epochs by
/// them.
///
/// # Errors
/// When the block log fails.
pub fn prune_blocks(chain: &Chain, keep: u64, needed: Height) -> Result<(), StorageError> {
    chain.inner.check()?;
    let no_requests = Some(requests_hash(&[]));
    let stays = |block: &BlockRecord| {
        let header = block.header();
        let carries = header.map_or(true, |header| header.requests_hash != no_requests);
        carries || block.proof().map_or(true, |proof| proof.record().is_some())
    };
    let _oldest_moves = chain.inner.oldest_moves.lock();
    // Not one that is still being written: after a crash, its blocks are replayed.
    let checkpoint = chain.inner.layers.base().height();
    let served = chain.inner.served.lock().lowest(Instant::now());
    let needed = served.map_or(needed, |served| served.min(needed));
    let bound = bound(chain.head().height(), checkpoint, keep, needed);
    // A node that copied a state may have older blocks from before, with a gap above them.
    if bound <= chain.oldest_block() {
        return Ok(());
    }
    let dropped = chain.inner.blocks.drop_below(bound, &stays);
    if chain.inner.keep_failure(dropped.map_err(Into::into))? {
        let oldest = chain.oldest_block();
        tracing::info!(%oldest, "pruned old blocks");
    }
    Ok(())
}

/// Drops the oldest blocks until `bytes` are freed, within the limits of [`prune_blocks`].
///
/// # Errors
/// When the block log fails.
pub fn prune_bytes(chain: &Chain, bytes: u64, needed: Height) -> Result<(), StorageError> {
    let enough = chain.inner.blocks.height_freeing(bytes)?;
    prune_blocks(chain, MIN_BLOCKS, needed.min(enough))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_need_counts() {
        let far = Height(u64::MAX);
        for (head, checkpoint, keep, needed, expected) in [
            (50_000, 49_000, 10_000, far, 40_000),
            (50_000, 49_000, 10, far, 49_000),
            (50_000, 30_000, 10_000, far, 30_000),
            (50_000, 49_000, 10_000, Height(7), 7),
            (500, 500, 10, far, 0),
        ] {
            let found = bound(Height(head), checkpoint, keep, needed);
            assert_eq!(found, Height(expected), "{head} {checkpoint} {keep}");
        }
    }
}
