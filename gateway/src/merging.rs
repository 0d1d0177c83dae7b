//! Decides whether a cheap read is [merged](axolotl_jsonrpc::merged) with others, or goes alone.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::outbox::Outbox;

/// Up to this many concurrent reads are sent individually. Merging would save little, and make them
/// wait for each other.
pub(crate) const FEW_READS: usize = 4;
/// The maximum number of lanes (outboxes for reads) per node: as many batches as the largest node
/// executes at one time.
const MAX_LANES: usize = 4;
/// How many reads are sent individually after a node defers a merged read as too expensive. If all
/// calls are expensive, only one in nine is sent twice.
const BACK_OFF_READS: usize = 8;

/// Counts the cheap reads under way.
#[derive(Debug, Default)]
pub(crate) struct CheapReadCounter(AtomicUsize);

impl CheapReadCounter {
    /// Counts a read until the guard is dropped.
    pub(crate) fn begin(&self) -> CheapReadGuard<'_> {
        let is_one_of_many = self.0.fetch_add(1, Relaxed) >= FEW_READS;
        CheapReadGuard {
            reads_in_flight: &self.0,
            has_many_concurrent_reads: is_one_of_many,
        }
    }
}

/// A cheap read under way.
pub(crate) struct CheapReadGuard<'a> {
    reads_in_flight: &'a AtomicUsize,
    pub(crate) has_many_concurrent_reads: bool,
}

impl Drop for CheapReadGuard<'_> {
    fn drop(&mut self) {
        self.reads_in_flight.fetch_sub(1, Relaxed);
    }
}

/// The outboxes for the reads of one node. A batch runs on one thread, so a node with more cores
/// has more lanes.
#[derive(Debug)]
pub(crate) struct ReadLanes {
    outboxes: [Arc<Outbox>; MAX_LANES],
    /// The number of lanes in use. It is 0 for a node of a release that cannot merge reads.
    open_lane_count: AtomicUsize,
    round_robin_counter: AtomicUsize,
    /// How many more reads are sent individually before merging resumes.
    remaining_back_off_reads: AtomicUsize,
}

impl ReadLanes {
    pub(crate) fn closed() -> Self {
        Self {
            outboxes: std::array::from_fn(|_| Outbox::for_reads()),
            open_lane_count: AtomicUsize::new(0),
            round_robin_counter: AtomicUsize::new(0),
            remaining_back_off_reads: AtomicUsize::new(0),
        }
    }

    /// Records how many batches the node executes at one time.
    pub(crate) fn set_open(&self, count: usize) {
        self.open_lane_count.store(count.min(MAX_LANES), Relaxed);
    }

    /// Returns the outbox for the next read; `None` if the read goes alone.
    pub(crate) fn choose(&self) -> Option<&Arc<Outbox>> {
        let remaining = self.remaining_back_off_reads.load(Relaxed);
        if remaining > 0 {
            // Losing this race is harmless: one more read is sent individually.
            let _ = self.remaining_back_off_reads.compare_exchange(
                remaining,
                remaining - 1,
                Relaxed,
                Relaxed,
            );
            return None;
        }

        let counter = self.round_robin_counter.fetch_add(1, Relaxed);
        // `checked_rem` returns `None` if no lane is open.
        let lane = counter.checked_rem(self.open_lane_count.load(Relaxed))?;
        self.outboxes.get(lane)
    }

    /// Records that a merged read has to be sent again.
    pub(crate) fn note_deferred(&self) {
        self.remaining_back_off_reads
            .fetch_add(BACK_OFF_READS, Relaxed);
    }
}
