//! A lost quorum, watched from the moment of the loss: when the first block of the next epoch came,
//! and when each step was taken, by the registry's events.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use axolotl_common::{
    Epoch, EpochRecord,
    membership::RecordKind,
    registry_api::{Event, EventKind},
};

use super::DockerCluster;
use crate::{events, wait};

/// The steps of a recovery: a display name, the event kind, the event code (empty for any), and
/// whether the last matching event counts instead of the first.
const STEPS: [(&str, EventKind, &str, bool); 9] = [
    ("stop seen", EventKind::Stopped, "", false),
    ("silence seen", EventKind::Unhealthy, "", false),
    ("replacements started", EventKind::Spawned, "", true),
    ("registered", EventKind::Registered, "", true),
    (
        "survivors asked",
        EventKind::Recovery,
        "ballot_opened",
        false,
    ),
    ("seal ordered", EventKind::Recovery, "seal_ordered", false),
    ("sealed", EventKind::Recovery, "node_sealed", true),
    ("record signed", EventKind::Recovery, "record_signed", false),
    ("in force", EventKind::Epoch, "epoch_in_force", false),
];

/// A loss of the quorum under observation.
pub struct Loss<'a> {
    cluster: &'a DockerCluster,
    lost_at: Instant,
    /// The moment of the loss by the wall clock, which events use.
    lost_at_unix_time: Duration,
    /// The id of the registry's last event before the loss.
    last_event_id_before_loss: u64,
    /// The epoch that loses its quorum.
    epoch: Epoch,
}

/// The next epoch.
pub struct Found {
    pub record: EpochRecord,
    /// From the loss until its first block was seen.
    pub block_after: Duration,
}

/// Returns the Unix time in whole milliseconds, like the times of events, so that no later event
/// appears to precede it.
fn wall_clock() -> anyhow::Result<Duration> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(Duration::from_millis(u64::try_from(now.as_millis())?))
}

impl<'a> Loss<'a> {
    /// Starts watching. Call this right before causing the loss.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn begin(cluster: &'a DockerCluster) -> anyhow::Result<Self> {
        let epoch = cluster.membership().await?.epoch;
        let events = cluster.events().await?;
        Ok(Self {
            cluster,
            last_event_id_before_loss: events.last().map_or(0, |event| event.id),
            epoch: epoch.context("no epoch yet")?,
            lost_at_unix_time: wall_clock()?,
            lost_at: Instant::now(),
        })
    }

    /// Returns the time since the loss.
    pub fn elapsed(&self) -> Duration {
        self.lost_at.elapsed()
    }

    /// Waits until `witness` holds a block of the next epoch, which was recorded in this way. A
    /// block that the record itself made final does not count.
    ///
    /// # Errors
    /// When the deadline passes, with what the registry says.
    pub async fn next_epoch(
        &self,
        kind: RecordKind,
        witness: &str,
        deadline: Duration,
    ) -> anyhow::Result<Found> {
        let client = self.cluster.rpc(witness).await?;
        wait::until("a block of a new epoch", deadline, async || {
            let mut records = self.cluster.membership().await?.records;
            records.retain(|signed| signed.record.number > self.epoch);
            let of_kind = records.iter().find(|signed| signed.record.kind == kind);
            let Some(signed) = of_kind else {
                let recovery = self.cluster.status().await?.recovery;
                anyhow::bail!("no record of a {kind:?} among {records:?}: {recovery:?}");
            };

            let record = signed.record.clone();
            let head = client.block_number().await?;
            ensure!(
                head > record.starts_after_height.0,
                "{witness} is at {head}, epoch {} begins above {}",
                record.number,
                record.starts_after_height
            );
            Ok(Found {
                record,
                block_after: self.elapsed(),
            })
        })
        .await
    }

    /// Returns the registry's events since the loss.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn events(&self) -> anyhow::Result<Vec<Event>> {
        let mut events = self.cluster.events().await?;
        events.retain(|event| event.id > self.last_event_id_before_loss);
        Ok(events)
    }

    /// Formats the time of each step, and prints the events of the recovery.
    ///
    /// # Errors
    /// When no event reports a record that was signed and came into force.
    pub async fn time_line(&self) -> anyhow::Result<String> {
        let events = self.events().await?;
        let seconds_since_loss = |event: &Event| -> anyhow::Result<f64> {
            let since = events::time_of_day(&event.time)?.as_secs_f64()
                - self.lost_at_unix_time.as_secs_f64();
            Ok(since.rem_euclid(events::DAY.as_secs_f64()))
        };
        for event in &events {
            if matches!(event.kind, EventKind::Recovery | EventKind::Epoch) {
                println!("{:6.1} s {}", seconds_since_loss(event)?, event.message);
            }
        }

        let signed = events
            .iter()
            .position(|event| event.kind == EventKind::Recovery && event.code == "record_signed");
        let signed = signed.context("no event reports a record")?;
        let is_in_force_event = |event: &&Event| event.code == "epoch_in_force";
        ensure!(
            events[signed..]
                .iter()
                .any(|event| is_in_force_event(&event)),
            "no event reports that the record is in force"
        );

        let mut line = Vec::new();
        for (name, kind, code, is_last_wanted) in STEPS {
            let matches_step =
                |event: &&Event| event.kind == kind && (code.is_empty() || event.code == code);
            let found = if is_last_wanted {
                events[..signed].iter().rev().find(matches_step)
            } else {
                events.iter().find(matches_step)
            };
            if let Some(event) = found {
                line.push(format!("{name} {:.1}", seconds_since_loss(event)?));
            }
        }
        Ok(line.join(", "))
    }
}
