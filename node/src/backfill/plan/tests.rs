use std::fmt;

use alloy_primitives::Bytes;
use axolotl_common::{
    BlockRanges, CommitCertificate, Epoch, FinalityProof, Hash, PublicKey, Round,
};
use axolotl_engine::sync::SourceFuture;
use axolotl_network::SyncBlock;

use super::*;

/// A source that is only planned for. Those from 100 on are stored history.
struct Named(u8);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ChainDataSource for Named {
    fn peer(&self) -> Option<PublicKey> {
        (self.0 < 100).then_some(PublicKey([self.0; 32]))
    }

    fn blocks(&self, _: Height, _: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        unreachable!("the planner asks nobody")
    }

    fn receipts(&self, _: Height, _: u32) -> SourceFuture<'_, Vec<Bytes>> {
        unreachable!("the planner asks nobody")
    }

    fn state(&self, _: Bytes) -> SourceFuture<'_, Option<Bytes>> {
        unreachable!("the planner asks nobody")
    }
}

fn offer(name: u8, first: u64) -> SourceWithBlocks {
    SourceWithBlocks {
        source: Arc::new(Named(name)),
        held_blocks: BlockRanges::of(Height(first), Height(u64::MAX)),
    }
}

/// A backfill against sources whose answers a function decides, on a clock that advances 100 ms a round.
struct Run {
    planner: BackfillPlanner,
    top: u64,
    now: Instant,
    /// The chunks that were added: source, heights, and whether they needed their receipts.
    added: Vec<(String, RangeInclusive<u64>, bool)>,
    rounds: usize,
}

impl Run {
    fn of(
        top: u64,
        offers: &[SourceWithBlocks],
        answer: impl Fn(&BackfillChunk) -> Result<usize, FetchFailure>,
    ) -> Self {
        let mut run = Self {
            planner: BackfillPlanner::new(0, None),
            top,
            now: Instant::now(),
            added: Vec::new(),
            rounds: 0,
        };
        while run.top > 0 {
            run.round(offers, &answer);
            assert!(run.rounds < 2_000, "stuck at block {}", run.top);
        }
        run
    }

    fn round(
        &mut self,
        offers: &[SourceWithBlocks],
        answer: &impl Fn(&BackfillChunk) -> Result<usize, FetchFailure>,
    ) {
        (self.now, self.rounds) = (self.now + Duration::from_millis(100), self.rounds + 1);
        for chunk in self
            .planner
            .plan(1..=self.top, offers, ChainLoad::Idle, self.now)
        {
            match answer(&chunk) {
                Ok(bytes) if *chunk.heights.end() == self.top => {
                    let block = block(bytes);
                    self.planner
                        .record_success(&chunk, &vec![block; chunk.count() as usize]);
                    self.top = chunk.heights.start() - 1;
                    self.added.push((
                        chunk.source.to_string(),
                        chunk.heights,
                        chunk.needs_receipts,
                    ));
                }
                Ok(_) => {}
                Err(miss) => self.planner.record_failure(&chunk, miss, self.now),
            }
        }
    }

    fn blocks_of(&self, source: &str) -> BlockRanges {
        let own = self.added.iter().filter(|(name, ..)| name == source);
        own.flat_map(|(_, heights, _)| heights.clone().map(Height))
            .collect()
    }
}

fn block(bytes: usize) -> UnverifiedBlock {
    UnverifiedBlock {
        encoded_block: vec![0; bytes].into(),
        proof: FinalityProof::from(CommitCertificate {
            epoch: Epoch(0),
            height: Height(1),
            round: Round(0),
            block_hash: Hash([0; 32]),
            signatures: Vec::new(),
        }),
        receipts: Some(Bytes::new()),
        revert_reasons: None,
    }
}

#[test]
fn chunks_grow_again_after_a_stretch_of_large_blocks() {
    let run = Run::of(30_000, &[offer(1, 1)], |chunk| match chunk.heights.end() {
        29_900.. if chunk.count() > 16 => Err(FetchFailure::TooLarge(16)),
        29_900.. => Ok(1 << 20),
        _ => Ok(600),
    });
    let lengths = Vec::from_iter(
        run.added
            .iter()
            .map(|(_, heights, _)| heights.clone().count() as u64),
    );
    assert_eq!(lengths.iter().min(), Some(&1), "{lengths:?}");
    let full = lengths.iter().filter(|length| **length == MAX_CHUNK_BLOCKS);
    assert_eq!(full.count(), 13, "{lengths:?}");
}

#[test]
fn peers_share_the_backfill_and_stored_history_supplies_only_blocks_they_lack() {
    let offers = [
        offer(100, 1),
        offer(1, 20_001),
        offer(2, 20_001),
        offer(3, 30_001),
    ];
    let run = Run::of(50_000, &offers, |_| Ok(600));
    assert_eq!(
        run.blocks_of("100"),
        BlockRanges::of(Height(1), Height(20_000))
    );
    for peer in ["1", "2", "3"] {
        assert!(run.blocks_of(peer).count() > 4_000, "{peer}");
    }
}

#[test]
fn a_source_that_sends_wrong_blocks_or_stalls_barely_delays_the_backfill() {
    for miss in [FetchFailure::WrongBlock, FetchFailure::NoAnswer] {
        let run = Run::of(50_000, &[offer(1, 1), offer(2, 1)], |chunk| {
            if chunk.source.to_string() == "1" {
                Err(miss)
            } else {
                Ok(600)
            }
        });
        assert!(run.rounds < 32, "{miss:?}: {}", run.rounds);
    }
}

/// Plans a round up to `top`, in which each source takes the seconds that `seconds_of` gives for its
/// name. Returns the names of the sources that were asked.
fn timed_round(
    planner: &mut BackfillPlanner,
    offers: &[SourceWithBlocks],
    top: u64,
    now: Instant,
    seconds_of: impl Fn(&str) -> u64,
) -> Vec<String> {
    let chunks = planner.plan(1..=top, offers, ChainLoad::Idle, now);
    let mut names = Vec::from_iter(chunks.iter().map(|chunk| chunk.source.to_string()));
    let timings = Vec::from_iter(names.iter().map(|name| {
        let duration = Duration::from_secs(seconds_of(name));
        FetchTiming::new(&Ok(vec![block(1 << 20)]), duration)
    }));
    planner.compare_speeds(&chunks, &timings, now);

    names.sort();
    names
}

#[test]
fn a_slow_source_is_skipped_for_a_while_unless_no_other_has_the_blocks() {
    let offers = [offer(1, 1), offer(2, 5_000), offer(3, 5_000)];
    let seconds_of = |name: &str| if name == "1" { 40 } else { 1 };
    let mut planner = BackfillPlanner::new(0, None);
    let mut round = |top, now| timed_round(&mut planner, &offers, top, now, seconds_of);
    let start = Instant::now();

    assert_eq!(round(9_000, start), ["1", "2", "3"]);
    assert_eq!(round(9_000, start), ["2", "3"]);
    assert_eq!(round(4_000, start), ["1"]);
    assert_eq!(round(9_000, start + SLOW_SOURCE_TTL / 2), ["2", "3"]);
    assert_eq!(round(9_000, start + SLOW_SOURCE_TTL), ["1", "2", "3"]);
}

#[test]
fn no_source_is_passed_over_if_all_are_equally_slow() {
    let offers = [offer(1, 1), offer(2, 1)];
    let mut planner = BackfillPlanner::new(0, None);
    for _ in 0..2 {
        let asked = timed_round(&mut planner, &offers, 9_000, Instant::now(), |_| 40);
        assert_eq!(asked, ["1", "2"]);
    }
}

#[test]
fn sources_with_different_gaps_complete_each_other() {
    let gaps = [
        ("1", 3_000..=4_999),
        ("2", 5_000..=5_000),
        ("2", 17..=2_999),
    ];
    for miss in [FetchFailure::NoBlock, FetchFailure::NoReceipts] {
        let run = Run::of(9_000, &[offer(1, 1), offer(2, 1)], |chunk| {
            let lacks = |height: &u64| {
                gaps.iter()
                    .any(|(name, gap)| gap.contains(height) && chunk.source.to_string() == *name)
            };
            chunk
                .heights
                .clone()
                .find(lacks)
                .map_or(Ok(600), |gap| Err(miss(Height(gap))))
        });
        assert!(run.added.iter().all(|(.., with_receipts)| *with_receipts));
        assert!(run.rounds < 60, "{}", run.rounds);
    }
}

#[test]
fn blocks_come_without_receipts_only_after_every_source_lacked_them_for_a_while() {
    let start = Instant::now();
    let run = Run::of(9_000, &[offer(1, 1), offer(2, 1)], |chunk| {
        let lost = chunk
            .heights
            .clone()
            .find(|height| (4_000..=4_500).contains(height));
        let lost = lost.filter(|_| chunk.needs_receipts);
        lost.map_or(Ok(600), |height| {
            Err(FetchFailure::NoReceipts(Height(height)))
        })
    });
    let without = run
        .added
        .iter()
        .filter(|(.., with_receipts)| !with_receipts);
    assert_eq!(
        Vec::from_iter(without.map(|(_, heights, _)| *heights.end())),
        [4_500]
    );
    assert!((MISSING_RECEIPTS_TIMEOUT..2 * MISSING_RECEIPTS_TIMEOUT).contains(&(run.now - start)));
}

#[test]
fn a_rate_limit_or_a_busy_chain_reduces_the_blocks_fetched_per_round() {
    let planner = BackfillPlanner::new(0, None);
    assert_eq!(
        planner.round_blocks(ChainLoad::Idle),
        BUSY_DIVISOR * planner.round_blocks(ChainLoad::Busy)
    );
    assert_eq!(
        BackfillPlanner::new(0, NonZeroU32::new(7)).round_blocks(ChainLoad::Idle),
        7
    );
}
