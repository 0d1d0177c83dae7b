//! Decides which old blocks to fetch next, and from which source. Pure: the caller brings the time and the outcomes.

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

/// Sources that are asked at a time.
const SOURCES: usize = 3;
/// Most blocks of a chunk, and the bytes that it aims at.
const CHUNK_BLOCKS: u64 = 2_048;
const CHUNK_BYTES: u64 = 2 << 20;
/// A round is smaller by this factor while the chain is busy: votes wait for the sync of the block log.
const BUSY_DIVISOR: u64 = 4;
/// A chunk is at most so many times as long as the last one: a stretch of large blocks may begin at any height.
const GROWTH: u64 = 4;
/// Time for which a source is not asked after it failed to answer, and for which the blocks that it lacked are not asked of it.
const REST: Duration = Duration::from_secs(2);
/// The same after a wrong answer.
const REST_AFTER_WRONG: Duration = Duration::from_secs(10);
/// Receipts count as lost when no source has given them for so long. Others may be away for a moment, or the registry may be
/// starting a reader.
const LOST_AFTER: Duration = Duration::from_secs(60);
/// A source is slow if it holds up a round for this long, and another one is this many times as fast.
const SLOW_CHUNK_TIME: Duration = Duration::from_secs(2);
const SLOW_FACTOR: f64 = 4.0;
/// Time for which a slow source is passed over. A round lasts as long as its slowest chunk, so each
/// new trial can cost a minute or two.
const SLOW_SOURCE_TTL: Duration = Duration::from_secs(10 * 60);

/// Whether clients use the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Idle,
    Busy,
}

/// Blocks to fetch from one source.
pub(super) struct Chunk {
    pub(super) source: Arc<dyn ChainDataSource>,
    pub(super) heights: RangeInclusive<u64>,
    /// Whether a block without its receipts fails the chunk.
    pub(super) needs_receipts: bool,
}

impl Chunk {
    pub(super) fn count(&self) -> u64 {
        self.heights.end() - self.heights.start() + 1
    }
}

/// Why a chunk was of no use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Miss {
    /// A request has no answer.
    NoAnswer,
    /// The answers did not keep the minimum speed.
    TooSlow,
    /// The source lacks this block.
    NoBlock(Height),
    /// The source lacks the receipts of this block.
    NoReceipts(Height),
    /// So many blocks are too large to be held at a time.
    TooLarge(u64),
    /// A block is not that of this chain.
    Wrong,
}

/// How fast a chunk was fetched.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchTiming {
    /// Size of the chunk, or 0 if it did not arrive.
    bytes: usize,
    duration: Duration,
}

impl FetchTiming {
    pub(super) fn new(outcome: &Result<Vec<UnverifiedBlock>, Miss>, duration: Duration) -> Self {
        Self {
            bytes: outcome.as_deref().map_or(0, total_bytes),
            duration,
        }
    }

    fn bytes_per_second(&self) -> f64 {
        self.bytes as f64 / self.duration.as_secs_f64().max(f64::EPSILON)
    }
}

/// What is known of a source that has failed.
#[derive(Clone, Copy, Debug)]
struct Record {
    /// Its last failure, and until when that counts.
    miss: Miss,
    until: Instant,
    /// Most blocks of its next chunk. Halved by each gap, so that a few requests find where the gap ends.
    most: u64,
}

impl Record {
    /// Returns how many blocks up to `last` the source may be asked for.
    fn allows(&self, last: u64, needs_receipts: bool, now: Instant) -> u64 {
        match self.miss {
            Miss::NoReceipts(_) if !needs_receipts => u64::MAX,
            _ if now >= self.until => self.most,
            Miss::NoBlock(gap) | Miss::NoReceipts(gap) if gap.0 <= last => {
                self.most.min(last - gap.0)
            }
            Miss::NoBlock(_) | Miss::NoReceipts(_) | Miss::TooLarge(_) => self.most,
            Miss::NoAnswer | Miss::TooSlow | Miss::Wrong => 0,
        }
    }
}

/// Plans the rounds of one backfill.
#[derive(Debug)]
pub(super) struct Planner {
    /// Blocks that had about [`CHUNK_BYTES`] lately.
    chunk_blocks: u64,
    rate: Option<NonZeroU32>,
    /// Rotates the sources, so that all share the work.
    turn: usize,
    /// By the name of the source.
    records: BTreeMap<String, Record>,
    /// Until when a source counts as slow, by its name.
    slow_until: BTreeMap<String, Instant>,
    /// When the sources first lacked the receipts of the next block.
    without_receipts: Option<Instant>,
}

impl Planner {
    pub(super) fn new(turn: usize, rate: Option<NonZeroU32>) -> Self {
        Self {
            chunk_blocks: CHUNK_BLOCKS / GROWTH / GROWTH,
            rate,
            turn,
            records: BTreeMap::new(),
            slow_until: BTreeMap::new(),
            without_receipts: None,
        }
    }

    fn chunk_blocks(&self, load: Load) -> u64 {
        match load {
            Load::Idle => self.chunk_blocks,
            Load::Busy => self.chunk_blocks / BUSY_DIVISOR,
        }
        .clamp(1, CHUNK_BLOCKS)
    }

    /// Returns the most blocks of the next round. Under a rate, a round lasts a second at most.
    pub(super) fn round_blocks(&self, load: Load) -> u64 {
        let most = self.chunk_blocks(load) * SOURCES as u64;
        self.rate.map_or(most, |rate| most.min(rate.get().into()))
    }

    /// Returns adjacent chunks from the top of `wanted` down, each from another source; none while no source can be asked.
    pub(super) fn plan(
        &mut self,
        wanted: RangeInclusive<u64>,
        offers: &[SourceWithBlocks],
        load: Load,
        now: Instant,
    ) -> Vec<Chunk> {
        self.turn += 1;
        self.slow_until.retain(|_, until| now < *until);

        // Slow peers and stored history are asked only if no other peer can give the next block.
        let all_offers = Vec::from_iter(offers);
        let mut fast_peers = all_offers.clone();
        fast_peers.retain(|offer| {
            let is_slow = self.slow_until.contains_key(&offer.source.to_string());
            offer.source.peer().is_some() && !is_slow
        });
        for offers in [&fast_peers, &all_offers] {
            let chunks = self.chunks(&wanted, offers, load, true, now);
            if !chunks.is_empty() {
                return chunks;
            }
        }

        // Older blocks must not wait for ever. Repair goes on asking for these receipts.
        let mut chunks = self.chunks(&wanted, &all_offers, load, false, now);
        let is_lost =
            !chunks.is_empty() && now - *self.without_receipts.get_or_insert(now) >= LOST_AFTER;
        chunks.truncate(usize::from(is_lost));
        chunks
    }

    fn chunks(
        &self,
        wanted: &RangeInclusive<u64>,
        offers: &[&SourceWithBlocks],
        load: Load,
        needs_receipts: bool,
        now: Instant,
    ) -> Vec<Chunk> {
        let chunk_of = |offer: &SourceWithBlocks, last: u64| {
            let record = self.records.get(&offer.source.to_string());
            // A gap in a lower chunk would replace the record of the one that holds up the backfill.
            if last < *wanted.end() && record.is_some_and(|record| now < record.until) {
                return None;
            }
            let allowed =
                record.map_or(u64::MAX, |record| record.allows(last, needs_receipts, now));
            let first = last.saturating_sub(allowed.min(self.chunk_blocks(load)).checked_sub(1)?);
            let held = offer.held_blocks.range_containing(Height(last))?;
            Some(Chunk {
                source: Arc::clone(&offer.source),
                heights: first.max(*held.start()).max(*wanted.start())..=last,
                needs_receipts,
            })
        };
        let mut unused = offers.to_vec();
        unused.rotate_left(self.turn % offers.len().max(1));
        // Stored history passes through the registry, so it is asked only for what no peer gives.
        unused.sort_by_key(|offer| offer.source.peer().is_none());
        let (mut chunks, mut top) = (Vec::new(), Some(*wanted.end()));
        while chunks.len() < SOURCES
            && let Some(last) = top.filter(|top| wanted.contains(top))
            && let Some((index, chunk)) = unused
                .iter()
                .enumerate()
                .find_map(|(index, offer)| Some((index, chunk_of(offer, last)?)))
            && (chunks.is_empty() || chunk.source.peer().is_some())
        {
            unused.remove(index);
            top = chunk.heights.start().checked_sub(1);
            chunks.push(chunk);
        }
        chunks
    }

    /// Finds the slow sources among those of one round. Only a comparison can, because this node's
    /// own line may be slow.
    pub(super) fn compare_speeds(
        &mut self,
        chunks: &[Chunk],
        timings: &[FetchTiming],
        now: Instant,
    ) {
        let speeds = timings.iter().map(FetchTiming::bytes_per_second);
        let best_speed = speeds.fold(0.0, f64::max);

        for (chunk, timing) in chunks.iter().zip(timings) {
            let name = chunk.source.to_string();
            let is_outpaced = timing.bytes_per_second() * SLOW_FACTOR < best_speed;
            if is_outpaced && timing.duration >= SLOW_CHUNK_TIME {
                self.slow_until.insert(name, now + SLOW_SOURCE_TTL);
            } else if !is_outpaced && timing.bytes > 0 && chunks.len() > 1 {
                self.slow_until.remove(&name);
            }
        }
    }

    /// Sizes the next chunks by one that has arrived.
    pub(super) fn arrived(&mut self, chunk: &Chunk, blocks: &[UnverifiedBlock]) {
        let bytes = total_bytes(blocks).max(1) as u64;
        let fitting = chunk.count() * CHUNK_BYTES / bytes;
        self.chunk_blocks = fitting
            .min(GROWTH * self.chunk_blocks)
            .clamp(1, CHUNK_BLOCKS);
        self.without_receipts.take_if(|_| chunk.needs_receipts);
        if let Some(record) = self.records.get_mut(&chunk.source.to_string()) {
            record.most = record.most.saturating_mul(GROWTH);
        }
    }

    /// Notes why a chunk was of no use.
    pub(super) fn missed(&mut self, chunk: &Chunk, miss: Miss, now: Instant) {
        let (rest, most) = match miss {
            Miss::TooLarge(fetched) => {
                self.chunk_blocks = (fetched.min(chunk.count()) / GROWTH).max(1);
                return;
            }
            Miss::NoAnswer | Miss::TooSlow => (REST, u64::MAX),
            Miss::Wrong => (REST_AFTER_WRONG, u64::MAX),
            Miss::NoBlock(_) | Miss::NoReceipts(_) => (REST, chunk.count().div_ceil(2)),
        };
        let until = now + rest;
        self.records
            .insert(chunk.source.to_string(), Record { miss, until, most });
    }
}

fn total_bytes(blocks: &[UnverifiedBlock]) -> usize {
    let size = |one: &UnverifiedBlock| {
        one.block.len() + one.proof.size() + one.receipts.as_ref().map_or(0, |all| all.len())
    };
    blocks.iter().map(size).sum()
}

#[cfg(test)]
mod tests;
