//! Reports which step of catching up a node is in, and estimates how long the step will take.

use std::time::Instant;

use axolotl_common::{Height, Origin, registry_api::CatchUpProgress};
use axolotl_engine::sync::SyncStatus;
use axolotl_ledger::snapshot::Progress;
use parking_lot::Mutex;

/// The fraction of a step that must be done before the remaining time is estimated.
const MIN_PROGRESS_FOR_ESTIMATE: f64 = 0.01;

/// The steps in which a node catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatchUpStep {
    StateSync,
    BlockSync,
    Backfill,
}

/// Measures the pace of the current catch-up step.
#[derive(Debug, Default)]
pub(crate) struct CatchUpEstimator(Mutex<Option<CatchUpStepStart>>);

/// The start of a step, from which its pace is measured.
#[derive(Clone, Copy, Debug)]
struct CatchUpStepStart {
    step: CatchUpStep,
    started_at: Instant,
    /// The work that remained at the start: a fraction of the state, or a number of blocks.
    initial_remaining_work: f64,
}

impl CatchUpEstimator {
    /// Returns the current step and its progress, or `None` if the node is not catching up.
    pub(crate) fn step(
        &self,
        now: Instant,
        sync: &SyncStatus,
        origin: Origin,
        head: Height,
        oldest: Height,
    ) -> Option<CatchUpProgress> {
        if let Some(copied) = sync.state_sync_progress {
            let share = copied.completed_share_q32 as f64 / Progress::WHOLE as f64;
            return Some(CatchUpProgress::State {
                accounts: copied.received_accounts,
                percent: (100.0 * share) as u8,
                seconds_left: self.estimate_seconds_left(now, CatchUpStep::StateSync, 1.0 - share),
            });
        }

        let blocks_behind = sync.highest_peer_height.0.saturating_sub(head.0);
        if sync.is_syncing && blocks_behind > 0 {
            return Some(CatchUpProgress::Blocks {
                height: head,
                target: sync.highest_peer_height,
                seconds_left: self.estimate_seconds_left(
                    now,
                    CatchUpStep::BlockSync,
                    blocks_behind as f64,
                ),
            });
        }

        let missing_old_blocks = oldest.0.saturating_sub(origin.first_block().0);
        if missing_old_blocks > 0 && head > origin.height() {
            return Some(CatchUpProgress::History {
                oldest_block: oldest,
                origin,
                seconds_left: self.estimate_seconds_left(
                    now,
                    CatchUpStep::Backfill,
                    missing_old_blocks as f64,
                ),
            });
        }

        *self.0.lock() = None;
        None
    }

    /// Estimates the remaining time of `step` from its average pace. Returns `None` until the step
    /// has made enough progress.
    fn estimate_seconds_left(
        &self,
        now: Instant,
        step: CatchUpStep,
        remaining_work: f64,
    ) -> Option<u64> {
        let mut recorded_start = self.0.lock();

        // Measure from here if this is another step, or if more work remains than at the start.
        let usable_start = recorded_start
            .filter(|start| start.step == step && start.initial_remaining_work >= remaining_work);
        let Some(start) = usable_start else {
            *recorded_start = Some(CatchUpStepStart {
                step,
                started_at: now,
                initial_remaining_work: remaining_work,
            });
            return None;
        };

        let completed_work = start.initial_remaining_work - remaining_work;
        let elapsed_seconds = now
            .saturating_duration_since(start.started_at)
            .as_secs_f64();
        let has_enough_progress =
            completed_work > MIN_PROGRESS_FOR_ESTIMATE * start.initial_remaining_work;
        has_enough_progress
            .then(|| (elapsed_seconds * remaining_work / completed_work).ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_remaining_sync_time_is_estimated_from_the_rate_of_progress() {
        let (pace, start) = (CatchUpEstimator::default(), Instant::now());
        let step = |seconds, sync: &SyncStatus, head, oldest| {
            let now = start + Duration::from_secs(seconds);
            pace.step(now, sync, Origin::ZERO, head, oldest)
        };
        let copying = |share| SyncStatus {
            highest_peer_height: Height(5_000),
            is_syncing: true,
            state_sync_progress: Some(Progress {
                received_accounts: 7,
                received_slots: 0,
                completed_share_q32: share,
            }),
            ..SyncStatus::default()
        };
        let state = |percent, left_s| {
            let accounts = 7;
            Some(CatchUpProgress::State {
                accounts,
                percent,
                seconds_left: left_s,
            })
        };
        let none = Height(1);
        assert_eq!(step(0, &copying(0), Height(0), none), state(0, None));
        let quarter = copying(Progress::WHOLE / 4);
        assert_eq!(step(10, &quarter, Height(0), none), state(25, Some(30)));

        let fetching = |target, syncing| SyncStatus {
            highest_peer_height: Height(target),
            is_syncing: syncing,
            ..SyncStatus::default()
        };
        let blocks = |height, left_s| {
            Some(CatchUpProgress::Blocks {
                height: Height(height),
                target: Height(5_000),
                seconds_left: left_s,
            })
        };
        let found = step(11, &fetching(5_000, true), Height(4_000), Height(4_000));
        assert_eq!(found, blocks(4_000, None));
        let found = step(13, &fetching(5_000, true), Height(4_500), Height(4_000));
        assert_eq!(found, blocks(4_500, Some(2)));

        let history = |oldest, left_s| {
            let oldest = Height(oldest);
            Some(CatchUpProgress::History {
                oldest_block: oldest,
                origin: Origin::ZERO,
                seconds_left: left_s,
            })
        };
        let done = fetching(5_000, false);
        let found = step(20, &done, Height(5_000), Height(4_001));
        assert_eq!(found, history(4_001, None));
        let found = step(30, &done, Height(5_000), Height(2_001));
        assert_eq!(found, history(2_001, Some(10)));
        assert_eq!(step(40, &done, Height(5_000), none), None);
    }
}
