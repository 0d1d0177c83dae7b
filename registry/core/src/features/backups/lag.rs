//! How far the continuous backup is behind the chain. The lag is kept only in memory.
//!
//! The lag grows with the registry's clock, and only a report lowers it, so a dead archiver never
//! looks healthy.

use std::time::Duration;

use axolotl_common::{
    Epoch, Hash, Height,
    registry_api::{ArchiveStatus, ArchiverReport, OldHistoryGap, VerifiedArchiveBlock},
};

use super::BackupWarning;
use crate::{MAX_TEXT_LEN, Now, types::effect::ClockReadings};

/// What the archiver has reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveLag {
    /// When the lag was last measured, and its value then. `None` without a continuous backup.
    last_measured_lag: Option<(Now, Duration)>,
    newest_restorable_height: Option<Height>,
    oldest_archived_height: Option<Height>,
    last_verified_block: Option<VerifiedArchiveBlock>,
    /// Whether blocks that were archived cannot be restored.
    has_lost_blocks: bool,
    /// The time since which every report has named a failure, and the newest cause.
    ongoing_failure: Option<(Now, String)>,
    /// The location hash of an archive that marks this site's timeline as disowned (given up), and
    /// that timeline.
    disowned_timeline: Option<(Hash, Epoch)>,
    /// What the archive lacks of the chain that this one continues.
    old_history_gap: Option<OldHistoryGap>,
}

impl ArchiveLag {
    /// Starts counting the lag, unless it is already being counted.
    pub(crate) fn start(&mut self, now: Now) {
        self.last_measured_lag.get_or_insert((now, Duration::ZERO));
    }

    fn lag(&self, now: Now) -> Option<Duration> {
        let (measured_at, lag) = self.last_measured_lag?;
        Some(lag + now.saturating_sub(measured_at))
    }

    /// Records a report. `head` is the head of the chain, which is needed because the node that the
    /// archiver reads from may be behind without knowing it.
    pub(crate) fn report(&mut self, at: ClockReadings, head: Height, progress: ArchiverReport) {
        // Only a report about the same archive can show that the timeline is not disowned any more.
        if let Some(archive) = progress.archive_identity {
            let in_other_archive = self
                .disowned_timeline
                .filter(|(location_hash, _)| *location_hash != archive.location_hash);
            let in_this_archive = progress
                .disowned_timeline
                .map(|timeline| (archive.location_hash, timeline));
            self.disowned_timeline = in_this_archive.or(in_other_archive);
            self.old_history_gap = progress.old_history_gap;
        }

        if let Some(block) = progress.newest_restorable_block {
            let is_at_head = block.was_head_of_source_node && block.height >= head;
            let has_stalled = self.newest_restorable_height == Some(block.height);
            let block_age = if is_at_head {
                Duration::ZERO
            } else if has_stalled {
                // Go on counting. A timestamp that is ahead of the clock would hide the stall.
                Duration::MAX
            } else {
                Duration::from_millis(at.wall_ms)
                    .saturating_sub(Duration::from_secs(block.timestamp))
            };

            // Until the first block is reported, the lag counts from this registry's start, and the
            // archive may be far older than that.
            let is_count_reliable =
                self.newest_restorable_height.is_some() || block.was_head_of_source_node;
            let counted_lag = self.lag(at.monotonic_now).filter(|_| is_count_reliable);
            let lag = counted_lag.map_or(block_age, |counted_lag| counted_lag.min(block_age));

            self.last_measured_lag = Some((at.monotonic_now, lag));
            self.newest_restorable_height = Some(block.height);
            self.oldest_archived_height = progress.oldest_archived_block;
            self.last_verified_block = progress.last_verified_block;
        }

        self.has_lost_blocks = progress.first_unrestorable_block.is_some();
        if let Some(Height(first_lost)) = progress.first_unrestorable_block {
            let last_intact = first_lost.checked_sub(1).map(Height);
            self.newest_restorable_height = self.newest_restorable_height.min(last_intact);
            self.last_verified_block = None;
        }

        self.start(at.monotonic_now);

        let failing_since = self
            .ongoing_failure
            .as_ref()
            .map_or(at.monotonic_now, |(since, _)| *since);
        self.ongoing_failure = progress.current_error.map(|mut cause| {
            cause.truncate(cause.floor_char_boundary(MAX_TEXT_LEN));
            (failing_since, cause)
        });
    }

    /// Returns the archive as `/status` shows it.
    pub(crate) fn shown(&self, now: Now) -> Option<ArchiveStatus> {
        Some(ArchiveStatus {
            newest_restorable_height: self.newest_restorable_height,
            oldest_restorable_height: self
                .newest_restorable_height
                .and(self.oldest_archived_height),
            lag_seconds: self.lag(now)?.as_secs(),
            last_verified_block: self.last_verified_block.clone(),
            timeline_too_active_to_disown: None,
            current_error: self
                .ongoing_failure
                .as_ref()
                .map(|(_, cause)| cause.clone()),
        })
    }

    /// Returns a warning while the archive lacks old history. It is independent of the lag, because
    /// new blocks are archived meanwhile.
    pub(crate) fn old_history_warning(&self) -> Option<BackupWarning> {
        let OldHistoryGap {
            missing_blocks,
            cause,
        } = self.old_history_gap.clone()?;
        let Some(mut cause) = cause else {
            return Some(BackupWarning::BackupStoringOldHistory { missing_blocks });
        };

        cause.truncate(cause.floor_char_boundary(MAX_TEXT_LEN));
        Some(BackupWarning::BackupLacksOldHistory {
            missing_blocks,
            cause,
        })
    }

    /// Returns a warning if the archive has been behind, or failing, for more than `max_lag`.
    ///
    /// There is no such grace period if the archive has lost blocks, fails before any block was
    /// reported, or marks this site's timeline as disowned.
    pub(crate) fn warning(&self, max_lag: Duration, now: Now) -> Option<BackupWarning> {
        if let Some((_, timeline)) = self.disowned_timeline {
            return Some(BackupWarning::TimelineDisowned { timeline });
        }

        let lag = self.lag(now)?;
        let failure = self.ongoing_failure.as_ref();
        let keeps_failing = failure.is_some_and(|(since, _)| now.saturating_sub(*since) > max_lag);
        let fails_without_blocks = failure.is_some() && self.newest_restorable_height.is_none();
        let is_broken = self.has_lost_blocks || fails_without_blocks;

        (lag > max_lag || keeps_failing || is_broken).then(|| BackupWarning::BackupLagging {
            height: self.newest_restorable_height,
            lag_seconds: lag.as_secs(),
            cause: failure.map(|(_, cause)| cause.clone()),
        })
    }
}

#[cfg(test)]
mod tests;
