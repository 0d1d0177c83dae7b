//! Decides whether a cheap read is [merged](axolotl_jsonrpc::merged) with others, or goes alone.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::outbox::Outbox;

/// So many concurrent reads go alone: merging would save little, and make them wait for each other.
pub(crate) const FEW_READS: usize = 4;
/// Most outboxes for the reads of one node: as many batches as the largest node executes at one time.
const MAX_LANES: usize = 4;
/// Reads that go alone for each deferred one. If all calls are expensive, only one in nine is sent twice.
const BACK_OFF_READS: usize = 8;

/// Counts the cheap reads under way.
#[derive(Debug, Default)]
pub(crate) struct ReadCount(AtomicUsize);

impl ReadCount {
    /// Counts a read until the guard is dropped.
    pub(crate) fn begin(&self) -> ReadGuard<'_> {
        let is_one_of_many = self.0.fetch_add(1, Relaxed) >= FEW_READS;
        ReadGuard {
            count: &self.0,
            is_one_of_many,
        }
    }
}

/// A cheap read under way.
pub(crate) struct ReadGuard<'a> {
    count: &'a AtomicUsize,
    pub(crate) is_one_of_many: bool,
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Relaxed);
    }
}

/// The outboxes for the reads of one node. A batch runs on one thread, so a node with more cores has more lanes.
#[derive(Debug)]
pub(crate) struct ReadLanes {
    outboxes: [Arc<Outbox>; MAX_LANES],
    /// Lanes in use; none for a node of an earlier release.
    open: AtomicUsize,
    turn: AtomicUsize,
    /// Reads that go alone before the next one is merged.
    back_off: AtomicUsize,
}

impl ReadLanes {
    pub(crate) fn closed() -> Self {
        Self {
            outboxes: std::array::from_fn(|_| Outbox::for_reads()),
            open: AtomicUsize::new(0),
            turn: AtomicUsize::new(0),
            back_off: AtomicUsize::new(0),
        }
    }

    /// Records how many batches the node executes at one time.
    pub(crate) fn set_open(&self, count: usize) {
        self.open.store(count.min(MAX_LANES), Relaxed);
    }

    /// Returns the outbox for the next read; `None` if the read goes alone.
    pub(crate) fn choose(&self) -> Option<&Arc<Outbox>> {
        let left = self.back_off.load(Relaxed);
        if left > 0 {
            // After a lost race, one more read goes alone.
            let _ = self
                .back_off
                .compare_exchange(left, left - 1, Relaxed, Relaxed);
            return None;
        }
        let turn = self.turn.fetch_add(1, Relaxed);
        self.outboxes
            .get(turn.checked_rem(self.open.load(Relaxed))?)
    }

    /// Records that a merged read has to be sent again.
    pub(crate) fn note_deferred(&self) {
        self.back_off.fetch_add(BACK_OFF_READS, Relaxed);
    }
}
