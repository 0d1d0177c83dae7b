//! Detects when the chain stops finalising blocks, and when it resumes.
//!
//! A *halt* is a period in which the highest known block is older than a threshold. Its start and
//! its end are logged as events. Nothing else is stored: the next registry process learns of a halt
//! in progress from the event log.

use std::time::Duration;

use axolotl_common::{
    Epoch, Height, Origin,
    registry_api::{ChainHalt, Event},
};

use crate::{
    Now, mutant,
    types::{cluster_event::ClusterEvent, effect::EffectCollector, logged::IncidentRelevantEvent},
};

/// The longest gap between two reviews that counts towards the age of the head. The registry plans
/// at least every ten seconds, so in a longer gap it was paused and could not learn of new blocks.
const MAX_REVIEW_GAP: Duration = Duration::from_secs(11);

/// What heartbeats say about the head of the chain.
#[derive(Debug)]
pub(crate) struct HeadReports {
    pub(crate) genesis_height: Origin,
    pub(crate) epoch: Epoch,
    pub(crate) head: Height,
    /// Whether validators currently report a block. If not, `head` comes from a stored certificate.
    pub(crate) is_head_reported_by_validators: bool,
    /// Whether a quorum of validators has sent a heartbeat, or has called and exited since.
    pub(crate) has_quorum_contacted_registry: bool,
    /// How long ago a node at the head last saw votes decide a block.
    pub(crate) last_commit_age: Option<Duration>,
    /// The interval between heartbeats, which bounds the age of a newly reported block.
    pub(crate) heartbeat_interval: Duration,
    /// The age of the head from which the chain counts as halted.
    pub(crate) halt_head_age_threshold: Duration,
}

/// The highest block that was reported, its age, and whether the chain counts as halted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChainProgress {
    epoch: Epoch,
    head: Height,
    head_age: Duration,
    last_halt_check_at: Now,
    /// False until a quorum of a new chain has reported or exited. The head does not age before
    /// that, because loading a large genesis can take nodes a long time.
    has_initial_quorum_reported: bool,
    is_halted: bool,
    /// The first head that was reported to this process, which has observed all later halts itself.
    first_reported_head: Option<Height>,
    /// Halts below this height are already in the event log.
    halts_logged_below_height: Option<Height>,
}

impl ChainProgress {
    pub(crate) fn new(has_started: bool) -> Self {
        Self {
            has_initial_quorum_reported: has_started,
            ..Self::default()
        }
    }

    /// Restores what is known of the latest halt from the stored `events`, ordered oldest first.
    pub(crate) fn restore_from_events(&mut self, events: &[Event], wall_ms: u64) {
        for event in events.iter().rev() {
            match IncidentRelevantEvent::parse(event) {
                Some(IncidentRelevantEvent::BlocksResumed { height }) => {
                    self.halts_logged_below_height = Some(height);
                    return;
                }
                Some(IncidentRelevantEvent::BlocksStopped {
                    epoch,
                    last_block_height: height,
                    last_block_age_s: seconds,
                }) => {
                    let logged_ms = event.time.parse().map_or(wall_ms, |time: jiff::Timestamp| {
                        time.as_millisecond().unsigned_abs()
                    });
                    let since_logged = Duration::from_millis(wall_ms.saturating_sub(logged_ms));

                    self.head_age = Duration::from_secs(seconds) + since_logged;
                    self.epoch = epoch;
                    self.head = height;
                    self.halts_logged_below_height = Some(height);
                    self.is_halted = true;
                    return;
                }
                _ => {}
            }
        }
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted
    }

    /// Returns the halt in progress, if any. Its `advice` is left empty.
    pub(crate) fn halt(&self) -> Option<ChainHalt> {
        (self.is_halted && !mutant!(HaltUnreported)).then_some(ChainHalt {
            last_block_height: self.head,
            seconds_without_block: self.head_age.as_secs(),
            advice: None,
        })
    }

    /// Logs a halt that a validator saw while no registry was active.
    pub(crate) fn log_past_halt(&mut self, halt: &ChainHalt, out: &mut EffectCollector) {
        let is_already_logged = self
            .halts_logged_below_height
            .is_some_and(|bound| halt.last_block_height < bound);
        let predates_this_process = self
            .first_reported_head
            .is_some_and(|first_head| halt.last_block_height <= first_head);
        if is_already_logged || self.is_halted || !predates_this_process {
            return;
        }

        // Other validators will report the same halt. Mark every halt up to the first head that
        // this process saw as logged, so that none is logged twice.
        self.halts_logged_below_height = self.first_reported_head.map(Height::next);
        out.event(&ClusterEvent::BlocksStopped {
            epoch: self.epoch,
            last_block_height: halt.last_block_height,
            last_block_age_s: halt.seconds_without_block,
        });
        out.event(&ClusterEvent::BlocksResumed {
            height: self.head,
            halt_duration_s: halt.seconds_without_block,
        });
    }

    /// Updates the head and its age from the current reports, and logs the start or end of a halt.
    pub(crate) fn review(&mut self, reports: &HeadReports, out: &mut EffectCollector) {
        let since_last_review = out
            .input_time
            .monotonic_now
            .saturating_sub(self.last_halt_check_at);
        self.last_halt_check_at = out.input_time.monotonic_now;
        if self.has_initial_quorum_reported && since_last_review <= MAX_REVIEW_GAP {
            self.head_age += since_last_review;
        }
        self.has_initial_quorum_reported |= reports.has_quorum_contacted_registry;

        // Start at the height of the genesis block, so that reporting it does not count as
        // progress.
        self.head = self.head.max(reports.genesis_height.height());

        if reports.is_head_reported_by_validators {
            self.first_reported_head.get_or_insert(reports.head);

            // After a forced recovery or a restore, the new epoch continues from a lower block.
            if self.epoch != reports.epoch {
                self.epoch = reports.epoch;
                self.head = self.head.min(reports.head);
            }
        }

        if reports.head > self.head {
            self.advance_head(reports, out);
        }

        if !self.is_halted && self.head_age >= reports.halt_head_age_threshold {
            self.is_halted = true;
            out.event(&ClusterEvent::BlocksStopped {
                epoch: self.epoch,
                last_block_height: self.head,
                last_block_age_s: self.head_age.as_secs(),
            });
        }
    }

    /// Moves to a higher reported head, which may end a halt.
    fn advance_head(&mut self, reports: &HeadReports, out: &mut EffectCollector) {
        self.head = reports.head;
        self.has_initial_quorum_reported = true;

        // Only a recent block ends the halt. A node that comes back may report a block that was
        // decided before the halt started.
        let is_recently_decided = reports
            .last_commit_age
            .is_some_and(|age| age < reports.halt_head_age_threshold);
        if self.is_halted && is_recently_decided {
            self.is_halted = false;
            self.halts_logged_below_height = Some(reports.head);
            out.event(&ClusterEvent::BlocksResumed {
                height: reports.head,
                halt_duration_s: self.head_age.as_secs(),
            });
        }

        if !self.is_halted {
            self.head_age = reports
                .last_commit_age
                .unwrap_or_default()
                .min(reports.heartbeat_interval);
        }
    }
}
