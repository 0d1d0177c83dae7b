//! What a node that is behind does, and how long it will take.

use std::time::Instant;

use axolotl_common::{Height, Origin, registry_api::CatchUpProgress};
use axolotl_engine::sync::SyncStatus;
use axolotl_ledger::snapshot::Progress;
use parking_lot::Mutex;

/// Least progress from which the time left is estimated, of 1.
const LEAST_SHARE: f64 = 0.01;

/// The steps in which a node catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatchUpStep {
    State,
    Blocks,
    History,
}

/// The pace of the step under way.
#[derive(Debug, Default)]
pub(crate) struct Pace(Mutex<Option<Begun>>);

/// Where a step began.
#[derive(Clone, Copy, Debug)]
struct Begun {
    step: CatchUpStep,
    at: Instant,
    /// What was left then, in the unit of the step.
    left: f64,
}

impl Pace {
    /// Returns the step under way, if one is, from what is known now.
    pub(crate) fn step(
        &self,
        now: Instant,
        sync: &SyncStatus,
        origin: Origin,
        head: Height,
        oldest: Height,
    ) -> Option<CatchUpProgress> {
        if let Some(copied) = sync.state_sync_progress {
            let share = copied.share as f64 / Progress::WHOLE as f64;
            return Some(CatchUpProgress::State {
                accounts: copied.accounts,
                percent: (100.0 * share) as u8,
                seconds_left: self.left_s(now, CatchUpStep::State, 1.0 - share),
            });
        }
        let (behind, missing) = (
            sync.highest_peer_height.0.saturating_sub(head.0),
            oldest.0.saturating_sub(origin.first_block().0),
        );
        if sync.is_syncing && behind > 0 {
            return Some(CatchUpProgress::Blocks {
                height: head,
                target: sync.highest_peer_height,
                seconds_left: self.left_s(now, CatchUpStep::Blocks, behind as f64),
            });
        }
        if missing > 0 && head > origin.height() {
            return Some(CatchUpProgress::History {
                oldest_block: oldest,
                origin,
                seconds_left: self.left_s(now, CatchUpStep::History, missing as f64),
            });
        }
        *self.0.lock() = None;
        None
    }

    /// Estimates the time left, seconds, from how much was left when the step began.
    fn left_s(&self, now: Instant, step: CatchUpStep, left: f64) -> Option<u64> {
        let mut begun = self.0.lock();
        let known = begun.filter(|begun| begun.step == step && begun.left >= left);
        let Some(known) = known else {
            *begun = Some(Begun {
                step,
                at: now,
                left,
            });
            return None;
        };
        let done = known.left - left;
        let passed = now.saturating_duration_since(known.at).as_secs_f64();
        (done > LEAST_SHARE * known.left).then(|| (passed * left / done).ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_time_left_follows_from_the_pace() {
        let (pace, start) = (Pace::default(), Instant::now());
        let step = |seconds, sync: &SyncStatus, head, oldest| {
            let now = start + Duration::from_secs(seconds);
            pace.step(now, sync, Origin::ZERO, head, oldest)
        };
        let copying = |share| SyncStatus {
            highest_peer_height: Height(5_000),
            is_syncing: true,
            state_sync_progress: Some(Progress {
                accounts: 7,
                slots: 0,
                share,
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
