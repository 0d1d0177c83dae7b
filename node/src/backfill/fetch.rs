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

use super::plan::{BackfillChunk, FetchFailure};

/// The maximum size of a chunk's blocks and receipts, not counting the last response. A chunk is
/// held in memory whole, because its blocks arrive in ascending order and are verified in
/// descending order.
const MAX_CHUNK_BYTES: usize = 16 << 20;
/// The shortest time between two requests. A peer bans a node that exceeds its rate limit.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
const _: () = assert!(REQUEST_INTERVAL.as_secs_f64() * REQUESTS_PER_S > 1.5);

/// Sends a request, and repeats it while the source declines. Takes at least [`REQUEST_INTERVAL`].
async fn paced_request<'a, T>(
    request: impl Fn() -> SourceFuture<'a, T>,
) -> Result<T, FetchFailure> {
    let next_request_at = Instant::now() + REQUEST_INTERVAL;
    let answer = retry_while_declined(request).await;
    sleep_until(next_request_at).await;

    answer.map_err(|error| {
        tracing::debug!(%error, "a backfill request has no answer");
        FetchFailure::NoAnswer
    })
}

/// Returns the blocks of a chunk, with their receipts and revert reasons.
pub(super) async fn chunk(
    chain: &Chain,
    sources: &ChainDataSources,
    chunk: &BackfillChunk,
) -> Result<Vec<UnverifiedBlock>, FetchFailure> {
    let source = &chunk.source;
    let block_count = chunk.count();
    // Returns the first height and the number of blocks that remain after `fetched_count` blocks.
    let remaining_after = |fetched_count: usize| {
        (
            Height(chunk.heights.start() + fetched_count as u64),
            (block_count - fetched_count as u64) as u32,
        )
    };
    let mut chunk_bytes: usize = 0;

    let mut blocks: Vec<SyncBlock> = Vec::new();
    while (blocks.len() as u64) < block_count {
        if chunk_bytes > MAX_CHUNK_BYTES {
            return Err(FetchFailure::TooLarge(blocks.len() as u64));
        }

        let (next_height, remaining_count) = remaining_after(blocks.len());
        let batch = paced_request(|| source.old_blocks(next_height, remaining_count)).await?;
        if batch.is_empty() {
            return Err(FetchFailure::NoBlock(next_height));
        }
        chunk_bytes += batch.iter().map(SyncBlock::size).sum::<usize>();
        blocks.extend(batch);
    }

    let mut receipts: Vec<Option<Bytes>> = Vec::with_capacity(blocks.len());
    while let Some(block) = blocks.get(receipts.len()) {
        // A block without transactions has no receipts to fetch.
        if raw_transactions(&block.encoded_block).is_ok_and(|transactions| transactions.is_empty())
        {
            receipts.push(Some(Bytes::new()));
            continue;
        }

        let (next_height, remaining_count) = remaining_after(receipts.len());
        let batch = paced_request(|| source.receipts(next_height, remaining_count)).await?;

        // Reserve room for the revert data of failed transactions. It is fetched last, and may be
        // many times as large as the receipts.
        let size = |receipts: &Bytes| receipts.len() + failed_count(receipts) * MAX_REVERT_BYTES;
        chunk_bytes += batch.iter().map(size).sum::<usize>();

        if !batch.is_empty() {
            receipts.extend(batch.into_iter().map(Some));
        } else if chunk.needs_receipts {
            return Err(FetchFailure::NoReceipts(next_height));
        } else {
            receipts.push(None);
        }

        // A chunk of one block cannot be made smaller, so it may exceed the limit.
        if chunk_bytes > MAX_CHUNK_BYTES && block_count > 1 {
            return Err(FetchFailure::TooLarge(receipts.len() as u64));
        }
    }

    let combine = |(block, receipts): (SyncBlock, _)| UnverifiedBlock {
        encoded_block: block.encoded_block,
        proof: block.finality_proof,
        receipts,
        revert_reasons: None,
    };
    let mut blocks: Vec<UnverifiedBlock> = blocks.into_iter().zip(receipts).map(combine).collect();

    add_failures(chain, sources, source, &mut blocks)
        .await
        .map_err(|_| FetchFailure::NoAnswer)?;
    Ok(blocks)
}
