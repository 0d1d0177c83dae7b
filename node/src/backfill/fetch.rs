//! Fetches one chunk of old blocks from its source.

use std::time::Duration;

use alloy_primitives::Bytes;
use axolotl_chain::{Chain, UnverifiedBlock};
use axolotl_common::Height;
use axolotl_engine::sync::{ChainDataSources, SourceFuture, add_failures, retry_while_declined};
use axolotl_ledger::failures::MAX_REVERT_BYTES;
use axolotl_network::{SyncBlock, limits::REQUESTS_PER_S};
use axolotl_storage::block_log::{failed_count, raw_transactions};
use tokio::time::{Instant, sleep_until};

use super::plan::{Chunk, Miss};

/// Bytes of blocks and receipts that are held of a chunk, but for the last answer: they come in ascending order and are verified
/// in descending order.
const MAX_BYTES: usize = 16 << 20;
/// Shortest time between two requests: a peer bans a node that exceeds its rate.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
const _: () = assert!(REQUEST_INTERVAL.as_secs_f64() * REQUESTS_PER_S > 1.5);

async fn ask<'a, T>(request: impl Fn() -> SourceFuture<'a, T>) -> Result<T, Miss> {
    let next = Instant::now() + REQUEST_INTERVAL;
    let answer = retry_while_declined(request).await;
    sleep_until(next).await;
    answer.map_err(|error| {
        tracing::debug!(%error, "a backfill request has no answer");
        Miss::NoAnswer
    })
}

/// Returns the blocks of a chunk, with their receipts and revert reasons.
pub(super) async fn chunk(
    chain: &Chain,
    sources: &ChainDataSources,
    chunk: &Chunk,
) -> Result<Vec<UnverifiedBlock>, Miss> {
    let (source, count) = (&chunk.source, chunk.count());
    let rest = |have: usize| {
        (
            Height(chunk.heights.start() + have as u64),
            (count - have as u64) as u32,
        )
    };
    let (mut blocks, mut bytes): (Vec<SyncBlock>, usize) = (Vec::new(), 0);
    while (blocks.len() as u64) < count {
        if bytes > MAX_BYTES {
            return Err(Miss::TooLarge(blocks.len() as u64));
        }
        let (next, left) = rest(blocks.len());
        let more = ask(|| source.old_blocks(next, left)).await?;
        if more.is_empty() {
            return Err(Miss::NoBlock(next));
        }
        bytes += more.iter().map(SyncBlock::size).sum::<usize>();
        blocks.extend(more);
    }
    let mut receipts: Vec<Option<Bytes>> = Vec::with_capacity(blocks.len());
    while let Some(block) = blocks.get(receipts.len()) {
        if raw_transactions(&block.block).is_ok_and(|all| all.is_empty()) {
            receipts.push(Some(Bytes::new()));
            continue;
        }
        let (next, left) = rest(receipts.len());
        let more = ask(|| source.receipts(next, left)).await?;
        // Revert data comes later, and may be many times as large.
        let size = |receipts: &Bytes| receipts.len() + failed_count(receipts) * MAX_REVERT_BYTES;
        bytes += more.iter().map(size).sum::<usize>();
        match more.is_empty() {
            true if chunk.needs_receipts => return Err(Miss::NoReceipts(next)),
            true => receipts.push(None),
            false => receipts.extend(more.into_iter().map(Some)),
        }
        if bytes > MAX_BYTES && count > 1 {
            return Err(Miss::TooLarge(receipts.len() as u64));
        }
    }
    let whole = |(block, receipts): (SyncBlock, _)| UnverifiedBlock {
        block: block.block,
        proof: block.proof,
        receipts,
        revert_reasons: None,
    };
    let mut blocks: Vec<UnverifiedBlock> = blocks.into_iter().zip(receipts).map(whole).collect();
    let added = add_failures(chain, sources, source, &mut blocks).await;
    added.map(|()| blocks).map_err(|_| Miss::NoAnswer)
}
