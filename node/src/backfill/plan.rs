//! Decides which old blocks to fetch next, and from which source.
//!
//! The planner is pure: the caller passes in the time and the outcome of each fetch.

use std::{
    collections::BTreeMap,
    num::NonZeroU32,
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_chain::UnverifiedBlock;
use axolotl_common::Height;
use axolotl_engine::sync::{ChainDataSource, SourceWithBlocks};

/// The maximum number of sources that are asked at a time.
const MAX_SOURCES_PER_ROUND: usize = 3;
/// The maximum number of blocks in a chunk.
const MAX_CHUNK_BLOCKS: u64 = 2_048;
/// The size that a chunk aims at.
const TARGET_CHUNK_BYTES: u64 = 2 << 20;
/// A round is smaller by this factor while the chain is busy, because votes wait while the block
/// log is synced to disk.
const BUSY_DIVISOR: u64 = 4;
/// A chunk is at most this many times as long as the previous one, because a run of large blocks
/// may start at any height.
const MAX_GROWTH_FACTOR: u64 = 4;
/// How long a source is not asked after it failed to answer, and how long it is not asked for
/// blocks that it lacked.
const FAILURE_BACKOFF: Duration = Duration::from_secs(2);
/// How long a source is not asked after it sent a wrong block.
const WRONG_BLOCK_BACKOFF: Duration = Duration::from_secs(10);
/// Receipts count as lost when no source has served them for this long. Until then, a peer that has
/// them may be briefly away, or the registry may be starting a reader of stored history.
const MISSING_RECEIPTS_TIMEOUT: Duration = Duration::from_mins(1);
/// A source is slow if it holds up a round for this long, and another source is [`SLOW_FACTOR`]
/// times as fast.
const SLOW_CHUNK_TIME: Duration = Duration::from_secs(2);
const SLOW_FACTOR: f64 = 4.0;
/// Time for which a slow source is passed over. A round lasts as long as its slowest chunk, so each
/// new trial can cost a minute or two.
const SLOW_SOURCE_TTL: Duration = Duration::from_mins(10);

/// Whether clients use the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChainLoad {
    Idle,
    Busy,
}

/// Blocks to fetch from one source.
pub(super) struct BackfillChunk {
    pub(super) source: Arc<dyn ChainDataSource>,
    pub(super) heights: RangeInclusive<u64>,
    /// Whether a block without its receipts fails the chunk.
    pub(super) needs_receipts: bool,
}

impl BackfillChunk {
    pub(super) fn count(&self) -> u64 {
        self.heights.end() - self.heights.start() + 1
    }
}

/// Why fetching a chunk failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchFailure {
    /// A request got no answer.
    NoAnswer,
    /// The answers did not keep the minimum speed.
    TooSlow,
    /// The source lacks this block.
    NoBlock(Height),
    /// The source lacks the receipts of this block.
    NoReceipts(Height),
    /// This many blocks already exceed the memory limit of a chunk.
    TooLarge(u64),
    /// A block does not belong to this chain.
    WrongBlock,
}

/// How fast a chunk was fetched.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchTiming {
    /// Size of the chunk, or 0 if it did not arrive.
    fetched_bytes: usize,
    duration: Duration,
}

impl FetchTiming {
    pub(super) fn new(
        outcome: &Result<Vec<UnverifiedBlock>, FetchFailure>,
        duration: Duration,
    ) -> Self {
        Self {
            fetched_bytes: outcome.as_deref().map_or(0, total_bytes),
            duration,
        }
    }

    fn bytes_per_second(&self) -> f64 {
        self.fetched_bytes as f64 / self.duration.as_secs_f64().max(f64::EPSILON)
    }
}

/// The limits on a source that has failed.
#[derive(Clone, Copy, Debug)]
struct SourceBackoff {
    last_failure: FetchFailure,
    /// When `last_failure` stops restricting the source.
    expires_at: Instant,
    /// The maximum number of blocks in the source's next chunk. Each gap in the source's blocks
    /// halves it, so that a few requests find where the gap ends.
    max_chunk_blocks: u64,
}

impl SourceBackoff {
    /// Returns how many blocks, ending at height `last`, the source may be asked for.
    fn allowed_blocks(&self, last: u64, needs_receipts: bool, now: Instant) -> u64 {
        match self.last_failure {
            FetchFailure::NoReceipts(_) if !needs_receipts => u64::MAX,
            _ if now >= self.expires_at => self.max_chunk_blocks,
            // Ask only for the blocks above the gap.
            FetchFailure::NoBlock(gap) | FetchFailure::NoReceipts(gap) if gap.0 <= last => {
                self.max_chunk_blocks.min(last - gap.0)
            }
            FetchFailure::NoBlock(_) | FetchFailure::NoReceipts(_) | FetchFailure::TooLarge(_) => {
                self.max_chunk_blocks
            }
            FetchFailure::NoAnswer | FetchFailure::TooSlow | FetchFailure::WrongBlock => 0,
        }
    }
}

/// Plans the rounds of one backfill.
#[derive(Debug)]
pub(super) struct BackfillPlanner {
    /// How many of the recently fetched blocks add up to about [`TARGET_CHUNK_BYTES`].
    target_blocks_per_chunk: u64,
    max_blocks_per_second: Option<NonZeroU32>,
    /// Rotates the sources, so that all share the work.
    source_rotation: usize,
    /// The sources that have failed, by name.
    backoff_by_source: BTreeMap<String, SourceBackoff>,
    /// Until when a source counts as slow, by its name.
    slow_until_by_source: BTreeMap<String, Instant>,
    /// When the sources first lacked the receipts of the next block.
    receipts_missing_since: Option<Instant>,
}

impl BackfillPlanner {
    pub(super) fn new(source_rotation: usize, max_blocks_per_second: Option<NonZeroU32>) -> Self {
        Self {
            target_blocks_per_chunk: MAX_CHUNK_BLOCKS / MAX_GROWTH_FACTOR / MAX_GROWTH_FACTOR,
            max_blocks_per_second,
            source_rotation,
            backoff_by_source: BTreeMap::new(),
            slow_until_by_source: BTreeMap::new(),
            receipts_missing_since: None,
        }
    }

    fn chunk_blocks(&self, load: ChainLoad) -> u64 {
        let blocks = match load {
            ChainLoad::Idle => self.target_blocks_per_chunk,
            ChainLoad::Busy => self.target_blocks_per_chunk / BUSY_DIVISOR,
        };
        blocks.clamp(1, MAX_CHUNK_BLOCKS)
    }

    /// Returns the maximum number of blocks in the next round. Under a rate limit, a round has at
    /// most one second's worth of blocks.
    pub(super) fn round_blocks(&self, load: ChainLoad) -> u64 {
        let max_blocks = self.chunk_blocks(load) * MAX_SOURCES_PER_ROUND as u64;
        self.max_blocks_per_second
            .map_or(max_blocks, |rate| max_blocks.min(rate.get().into()))
    }

    /// Returns adjacent chunks from the top of `wanted` down, each from a different source. Returns
    /// no chunk while no source can be asked.
    pub(super) fn plan(
        &mut self,
        wanted: RangeInclusive<u64>,
        offers: &[SourceWithBlocks],
        load: ChainLoad,
        now: Instant,
    ) -> Vec<BackfillChunk> {
        self.source_rotation += 1;
        self.slow_until_by_source.retain(|_, until| now < *until);

        // Slow peers and stored history are asked only if no other peer can give the next block.
        let all_offers = Vec::from_iter(offers);
        let mut fast_peers = all_offers.clone();
        fast_peers.retain(|offer| {
            let is_slow = self
                .slow_until_by_source
                .contains_key(&offer.source.to_string());
            offer.source.peer().is_some() && !is_slow
        });
        for offers in [&fast_peers, &all_offers] {
            let chunks = self.assign_chunks(&wanted, offers, load, true, now);
            if !chunks.is_empty() {
                return chunks;
            }
        }

        // No source can give the next block with its receipts. Once the receipts count as lost,
        // fetch one chunk without them, so that older blocks do not wait for ever. The repair task
        // keeps asking for the missing receipts.
        let mut chunks = self.assign_chunks(&wanted, &all_offers, load, false, now);
        let are_receipts_lost = !chunks.is_empty()
            && now - *self.receipts_missing_since.get_or_insert(now) >= MISSING_RECEIPTS_TIMEOUT;
        if are_receipts_lost {
            chunks.truncate(1);
        } else {
            chunks.clear();
        }
        chunks
    }

    /// Splits the top of `wanted` into adjacent chunks, at most one for each of `offers`.
    fn assign_chunks(
        &self,
        wanted: &RangeInclusive<u64>,
        offers: &[&SourceWithBlocks],
        load: ChainLoad,
        needs_receipts: bool,
        now: Instant,
    ) -> Vec<BackfillChunk> {
        // Returns the longest chunk ending at height `last` that the source may be asked for.
        let chunk_of = |offer: &SourceWithBlocks, last: u64| {
            let backoff = self.backoff_by_source.get(&offer.source.to_string());

            // A source that failed recently gets only the top chunk. A gap in a lower chunk would
            // overwrite the record of the gap that holds up the backfill.
            let is_top_chunk = last >= *wanted.end();
            if !is_top_chunk && backoff.is_some_and(|backoff| now < backoff.expires_at) {
                return None;
            }

            let allowed_blocks = backoff.map_or(u64::MAX, |backoff| {
                backoff.allowed_blocks(last, needs_receipts, now)
            });
            let block_count = allowed_blocks.min(self.chunk_blocks(load));
            let first = last.saturating_sub(block_count.checked_sub(1)?);
            let held = offer.held_blocks.range_containing(Height(last))?;
            Some(BackfillChunk {
                source: Arc::clone(&offer.source),
                heights: first.max(*held.start()).max(*wanted.start())..=last,
                needs_receipts,
            })
        };

        let mut unused_offers = offers.to_vec();
        unused_offers.rotate_left(self.source_rotation % offers.len().max(1));
        // Stored history passes through the registry, so it is asked only for what no peer gives:
        // it comes last, and only for the top chunk.
        unused_offers.sort_by_key(|offer| offer.source.peer().is_none());

        let mut chunks = Vec::new();
        let mut highest_unassigned = Some(*wanted.end());
        while chunks.len() < MAX_SOURCES_PER_ROUND
            && let Some(last) = highest_unassigned.filter(|height| wanted.contains(height))
            && let Some((index, chunk)) = unused_offers
                .iter()
                .enumerate()
                .find_map(|(index, offer)| Some((index, chunk_of(offer, last)?)))
            && (chunks.is_empty() || chunk.source.peer().is_some())
        {
            unused_offers.remove(index);
            highest_unassigned = chunk.heights.start().checked_sub(1);
            chunks.push(chunk);
        }
        chunks
    }

    /// Marks the slow sources of one round. Sources are compared with each other and not with a
    /// fixed speed, because this node's own link may be slow.
    pub(super) fn compare_speeds(
        &mut self,
        chunks: &[BackfillChunk],
        timings: &[FetchTiming],
        now: Instant,
    ) {
        let speeds = timings.iter().map(FetchTiming::bytes_per_second);
        let best_speed = speeds.fold(0.0, f64::max);

        for (chunk, timing) in chunks.iter().zip(timings) {
            let name = chunk.source.to_string();
            let is_outpaced = timing.bytes_per_second() * SLOW_FACTOR < best_speed;
            if is_outpaced && timing.duration >= SLOW_CHUNK_TIME {
                self.slow_until_by_source
                    .insert(name, now + SLOW_SOURCE_TTL);
            } else if !is_outpaced && timing.fetched_bytes > 0 && chunks.len() > 1 {
                self.slow_until_by_source.remove(&name);
            }
        }
    }

    /// Records that a chunk has arrived, and sizes the next chunks by the size of its blocks.
    pub(super) fn record_success(&mut self, chunk: &BackfillChunk, blocks: &[UnverifiedBlock]) {
        let bytes = total_bytes(blocks).max(1) as u64;
        let blocks_in_target_size = chunk.count() * TARGET_CHUNK_BYTES / bytes;
        self.target_blocks_per_chunk = blocks_in_target_size
            .min(MAX_GROWTH_FACTOR * self.target_blocks_per_chunk)
            .clamp(1, MAX_CHUNK_BLOCKS);

        if chunk.needs_receipts {
            self.receipts_missing_since = None;
        }
        if let Some(backoff) = self.backoff_by_source.get_mut(&chunk.source.to_string()) {
            backoff.max_chunk_blocks = backoff.max_chunk_blocks.saturating_mul(MAX_GROWTH_FACTOR);
        }
    }

    /// Records why a chunk failed. A chunk that was too large shrinks the next ones, and any other
    /// failure restricts the chunk's source.
    pub(super) fn record_failure(
        &mut self,
        chunk: &BackfillChunk,
        failure: FetchFailure,
        now: Instant,
    ) {
        let (duration, max_blocks) = match failure {
            FetchFailure::TooLarge(fetched) => {
                self.target_blocks_per_chunk =
                    (fetched.min(chunk.count()) / MAX_GROWTH_FACTOR).max(1);
                return;
            }
            FetchFailure::NoAnswer | FetchFailure::TooSlow => (FAILURE_BACKOFF, u64::MAX),
            FetchFailure::WrongBlock => (WRONG_BLOCK_BACKOFF, u64::MAX),
            FetchFailure::NoBlock(_) | FetchFailure::NoReceipts(_) => {
                (FAILURE_BACKOFF, chunk.count().div_ceil(2))
            }
        };

        let backoff = SourceBackoff {
            last_failure: failure,
            expires_at: now + duration,
            max_chunk_blocks: max_blocks,
        };
        self.backoff_by_source
            .insert(chunk.source.to_string(), backoff);
    }
}

fn total_bytes(blocks: &[UnverifiedBlock]) -> usize {
    let size = |block: &UnverifiedBlock| {
        let receipt_bytes = block.receipts.as_ref().map_or(0, |receipts| receipts.len());
        block.encoded_block.len() + block.proof.size() + receipt_bytes
    };
    blocks.iter().map(size).sum()
}

#[cfg(test)]
mod tests;
