//! Prunes old blocks from the block log.

use std::time::Instant;

use axolotl_common::Height;
use axolotl_ledger::block::requests_hash;
use axolotl_storage::block_log::BlockRecord;

use super::{Chain, StorageError};

/// Number of blocks below the head that are never pruned. Consensus may still ask for them, and so
/// may a peer that was briefly offline.
pub const MIN_RETAINED_BLOCKS: u64 = 1_000;

/// Returns the lowest height that must not be pruned. `lowest_needed` is the lowest height that
/// another node may still need.
fn lowest_height_to_keep(
    head: Height,
    checkpoint: u64,
    retained_blocks: u64,
    lowest_needed: Height,
) -> Height {
    let lowest_retained = head
        .0
        .saturating_sub(retained_blocks.max(MIN_RETAINED_BLOCKS));
    Height(lowest_retained.min(checkpoint).min(lowest_needed.0))
}

/// Prunes the blocks that are more than `retained_blocks` below the head, but none at or above
/// `lowest_needed`, the last checkpoint, or a state that another node is copying. Only whole
/// segments of the block log are deleted, so usually more blocks stay.
///
/// Blocks that carry an epoch record, or were adopted by one, are never pruned: a node that joins
/// needs them to follow the epochs.
///
/// # Errors
/// When the block log fails.
pub fn prune_blocks(
    chain: &Chain,
    retained_blocks: u64,
    lowest_needed: Height,
) -> Result<(), StorageError> {
    chain.shared.ensure_not_failed()?;

    // Blocks that begin an epoch are never pruned. Such a block has an epoch record (a change of
    // validators or rules) among its EIP-7685 requests, or as its finality proof. Keep an
    // unreadable block too, because it might be one of them.
    let empty_requests_hash = Some(requests_hash(&[]));
    let may_begin_epoch = |block: &BlockRecord| {
        let may_carry_record = block
            .header()
            .map_or(true, |header| header.requests_hash != empty_requests_hash);
        may_carry_record || block.proof().map_or(true, |proof| proof.record().is_some())
    };

    let _oldest_block_guard = chain.shared.oldest_block_lock.lock();

    // Use the last complete checkpoint, not one that is still being written: after a crash, the
    // blocks above the complete one are replayed.
    let checkpoint = chain.shared.layered_state.base().height();
    let lowest_served = chain
        .shared
        .served_checkpoints
        .lock()
        .lowest_height(Instant::now());
    let lowest_needed = lowest_served.map_or(lowest_needed, |served| served.min(lowest_needed));
    let head = chain.head().height();
    let keep_from = lowest_height_to_keep(head, checkpoint, retained_blocks, lowest_needed);

    // After state sync, the log may still have older blocks below a gap, which `oldest_block` does
    // not count. Pruning among those would hide the gap, so prune nothing until `keep_from` is
    // above `oldest_block`.
    if keep_from <= chain.oldest_block() {
        return Ok(());
    }

    let result = chain
        .shared
        .block_log
        .drop_below(keep_from, &may_begin_epoch);
    let has_pruned = chain.shared.remember_if_fatal(result.map_err(Into::into))?;
    if has_pruned {
        let oldest = chain.oldest_block();
        tracing::info!(%oldest, "pruned old blocks");
    }
    Ok(())
}

/// Prunes the oldest blocks until `bytes` are freed, within the limits of [`prune_blocks`].
///
/// # Errors
/// When the block log fails.
pub fn prune_bytes(chain: &Chain, bytes: u64, lowest_needed: Height) -> Result<(), StorageError> {
    let sufficient_height = chain.shared.block_log.height_to_free(bytes)?;
    prune_blocks(
        chain,
        MIN_RETAINED_BLOCKS,
        lowest_needed.min(sufficient_height),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_stops_at_the_lowest_of_retention_checkpoint_and_needed_height() {
        let far = Height(u64::MAX);
        for (head, checkpoint, keep, needed, expected) in [
            (50_000, 49_000, 10_000, far, 40_000),
            (50_000, 49_000, 10, far, 49_000),
            (50_000, 30_000, 10_000, far, 30_000),
            (50_000, 49_000, 10_000, Height(7), 7),
            (500, 500, 10, far, 0),
        ] {
            let found = lowest_height_to_keep(Height(head), checkpoint, keep, needed);
            assert_eq!(found, Height(expected), "{head} {checkpoint} {keep}");
        }
    }
}
