//! Watches an archive to learn whether another site still writes to it.

use std::time::Duration;

use axolotl_archive::{Archive, ArchiveError, ArchivedTimeline, TimelineId};
use axolotl_client::output;
use axolotl_ledger::ChainSpec;
use tokio::time::{Instant, sleep};

use super::follow::SEGMENT_INTERVAL;

/// How long after it is made a block appears in the archive.
const ARCHIVING_DELAY: Duration = SEGMENT_INTERVAL.saturating_mul(2);
/// A longer wait is announced, so that the command does not seem to hang.
const MAX_SILENT_WAIT: Duration = Duration::from_secs(10);

/// Returns the timelines that some site still writes: those that have grown beyond `watched`, which
/// was listed at `listed_at`. First waits until a site that runs one of them must have stored a
/// block.
pub(crate) async fn growing_timelines(
    archive: &Archive,
    spec: &ChainSpec,
    watched: &[ArchivedTimeline],
    listed_at: Instant,
) -> Result<Vec<TimelineId>, ArchiveError> {
    let ceiling = spec.genesis.max_empty_block_interval();
    let wait = watch_duration(watched, ceiling).saturating_sub(listed_at.elapsed());
    if wait > MAX_SILENT_WAIT {
        output::note(&format!(
            "Watching the archive for {} s, to see whether another site still writes to it",
            wait.as_secs()
        ));
    }
    sleep(wait).await;

    let mut ends = archive.merged_catalog()?.timeline_ends();
    ends.retain(|id, end| {
        let listed = watched.iter().find(|timeline| timeline.id == *id);
        listed.is_none_or(|listed| listed.highest_listed_height < *end)
    });
    Ok(ends.into_keys().collect())
}

/// Returns the time within which each of these timelines grows if its site runs. `ceiling` is the
/// longest interval between blocks that the chain can have.
fn watch_duration(timelines: &[ArchivedTimeline], ceiling: Duration) -> Duration {
    let interval_of = |timeline: &ArchivedTimeline| {
        // Any block may change the interval, so only the very last one gives the value in force.
        timeline
            .newest_readable_block
            .as_ref()
            .filter(|block| block.height == timeline.highest_listed_height)
            .and_then(|block| block.empty_block_interval_ms)
            .map_or(ceiling, Duration::from_millis)
    };

    let longest_interval = timelines.iter().map(interval_of).max();
    longest_interval.unwrap_or(ceiling) + ARCHIVING_DELAY
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Hash, Height};
    use serde_json::json;

    use super::*;

    const CEILING_S: u64 = 60;

    /// Returns a timeline that ends at block 9, whose newest readable block is at `height`.
    fn timeline(height: u64, interval_s: Option<u64>) -> ArchivedTimeline {
        let mut block = json!({
            "genesis": Hash([0; 32]), "timelines": [], "height": height, "hash": Hash([1; 32]), "timestamp": 0,
            "epoch": 0, "validators": [], "quorum": 1, "fewest_survivors": 1, "generation": 0, "ownership": null,
        });
        if let Some(seconds) = interval_s {
            block["empty_block_interval_ms"] = json!(seconds * 1_000);
        }
        ArchivedTimeline {
            id: TimelineId::parse("0-0").unwrap(),
            highest_listed_height: Height(9),
            newest_readable_block: Some(serde_json::from_value(block).unwrap()),
            is_disowned: false,
        }
    }

    #[test]
    fn the_watch_outlasts_the_interval_in_force_on_every_timeline() {
        for (case, timelines, interval_s) in [
            ("known", vec![timeline(9, Some(2))], 2),
            (
                "the slowest",
                vec![timeline(9, Some(50)), timeline(9, Some(2))],
                50,
            ),
            ("stored by 0.7", vec![timeline(9, None)], CEILING_S),
            ("last block damaged", vec![timeline(8, Some(2))], CEILING_S),
        ] {
            assert_eq!(
                watch_duration(&timelines, Duration::from_secs(CEILING_S)),
                Duration::from_secs(interval_s) + ARCHIVING_DELAY,
                "{case}"
            );
        }
    }
}
