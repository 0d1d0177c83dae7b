use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axolotl_common::{Hash, Height, PublicKey};

use super::*;

static READ: AtomicUsize = AtomicUsize::new(0);

/// Blocks of one hash, whatever their bytes; the first byte is the height, and 0 is no block.
fn read(bytes: &[u8]) -> Option<BlockSummary> {
    READ.fetch_add(1, Relaxed);
    let height = bytes.first().copied().filter(|height| *height > 0)?;
    Some(BlockSummary {
        hash: Hash([7; 32]),
        height: Height(height.into()),
        builder: PublicKey([1; 32]),
        carries_epoch_record: false,
    })
}

#[test]
fn a_block_summary_is_cached_until_a_different_valid_block_is_read() {
    let mut summaries = BlockSummaryCache::new(read);
    let block = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    for (bytes, height, read) in [
        (block(&[1, 1]), Some(1), 1),
        (block(&[1, 1]), Some(1), 1),
        // Other bytes under the same hash are another block.
        (block(&[2, 1]), Some(2), 2),
        (block(&[0]), None, 3),
        (block(&[0]), None, 4),
        (block(&[2, 1]), Some(2), 4),
    ] {
        let found = summaries
            .get_or_read(&bytes)
            .map(|summary| summary.height.0);
        assert_eq!((found, READ.load(Relaxed)), (height, read), "{bytes:?}");
    }
}
