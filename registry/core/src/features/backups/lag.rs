//! How far the continuous backup is behind the chain. Not durable.
//!
//! The lag grows with the registry's clock and only a report lowers it, so a dead archiver never looks healthy.

use std::time::Duration;

use axolotl_common::{
    Epoch, Hash, Height,
    registry_api::{ArchiveStatus, ArchiverReport, VerifiedArchiveBlock},
};

use super::BackupWarning;
use crate::{MAX_TEXT_LEN, Now, types::effect::ClockReadings};

/// What the archiver has reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveLag {
    /// A time, and the lag at that time; `None` without a continuous backup.
    measured: Option<(Now, Duration)>,
    height: Option<Height>,
    oldest_block: Option<Height>,
    verified: Option<VerifiedArchiveBlock>,
    /// Whether blocks that were archived cannot be restored.
    has_loss: bool,
    /// Since when every report has named a failure, and the newest cause.
    failure: Option<(Now, String)>,
    /// The place of an archive that has the site's timeline disowned, and that timeline.
    disowned: Option<(Hash, Epoch)>,
}

impl ArchiveLag {
    /// Starts to count the lag, unless it counts already.
    pub(crate) fn start(&mut self, now: Now) {
        self.measured.get_or_insert((now, Duration::ZERO));
    }

    fn lag(&self, now: Now) -> Option<Duration> {
        let (at, lag) = self.measured?;
        Some(lag + now.saturating_sub(at))
    }

    /// Records a report. `head` is the chain's: the archiver's source may be behind without knowing it.
    pub(crate) fn report(&mut self, at: ClockReadings, head: Height, progress: ArchiverReport) {
        // Only a report about the same archive shows that its mark is gone.
        if let Some(archive) = progress.archive_identity {
            let elsewhere = self
                .disowned
                .filter(|(place, _)| *place != archive.location_hash);
            let here = progress
                .disowned_timeline
                .map(|timeline| (archive.location_hash, timeline));
            self.disowned = here.or(elsewhere);
        }

        if let Some(block) = progress.newest_restorable_block {
            let age = match block.was_head_of_source_node && block.height >= head {
                true => Duration::ZERO,
                false => Duration::from_millis(at.wall_ms)
                    .saturating_sub(Duration::from_secs(block.timestamp)),
            };
            // Before the first block, the count began at this registry's start, and the archive may be far older.
            let known = self
                .lag(at.now)
                .filter(|_| self.height.is_some() || block.was_head_of_source_node);
            let lag = known.map_or(age, |known| known.min(age));
            self.measured = Some((at.now, lag));
            self.height = Some(block.height);
            self.oldest_block = progress.oldest_block;
            self.verified = progress.last_verified_block;
        }
        self.has_loss = progress.first_unrestorable_block.is_some();
        if let Some(Height(first)) = progress.first_unrestorable_block {
            self.height = self.height.min(first.checked_sub(1).map(Height));
            self.verified = None;
        }
        self.start(at.now);
        let since = self.failure.as_ref().map_or(at.now, |(since, _)| *since);
        self.failure = progress.failure.map(|mut cause| {
            cause.truncate(cause.floor_char_boundary(MAX_TEXT_LEN));
            (since, cause)
        });
    }

    /// Returns the archive as `/status` shows it.
    pub(crate) fn shown(&self, now: Now) -> Option<ArchiveStatus> {
        Some(ArchiveStatus {
            newest_restorable_height: self.height,
            oldest_block: self.height.and(self.oldest_block),
            lag_seconds: self.lag(now)?.as_secs(),
            last_verified_block: self.verified.clone(),
            timeline_too_active_to_disown: None,
            failure: self.failure.as_ref().map(|(_, cause)| cause.clone()),
        })
    }

    /// Returns a warning if the archive has been behind, or failing, for more than `max_lag`. One
    /// that has lost blocks, or fails before it has shown any, gets no grace period. Nor does one
    /// that has disowned the site's timeline.
    pub(crate) fn warning(&self, max_lag: Duration, now: Now) -> Option<BackupWarning> {
        if let Some((_, timeline)) = self.disowned {
            return Some(BackupWarning::TimelineDisowned { timeline });
        }

        let (lag, failure) = (self.lag(now)?, self.failure.as_ref());
        let keeps_failing = failure.is_some_and(|(since, _)| now.saturating_sub(*since) > max_lag);
        let is_broken = self.has_loss || (failure.is_some() && self.height.is_none());
        (lag > max_lag || keeps_failing || is_broken).then(|| BackupWarning::BackupLagging {
            height: self.height,
            lag_seconds: lag.as_secs(),
            cause: failure.map(|(_, cause)| cause.clone()),
        })
    }
}

#[cfg(test)]
mod tests;
