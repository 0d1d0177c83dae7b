//! A lost quorum: how it comes about, what is waited for, and what must hold afterwards.

use std::time::{Duration, Instant};

use anyhow::ensure;
use axolotl_common::registry_api::{EventKind, MembershipResponse, StatusResponse};

use crate::{
    Cluster, Load, checks, limit, membership,
    processes::{self, Signal},
    wait,
};

/// From the loss of the quorum until blocks are made again.
pub const RECOVERED: Duration = Duration::from_mins(1);
/// Timeout of each wait.
pub const AGAIN: Duration = Duration::from_mins(1);

/// The time at which a recovery reached each phase, counted from the loss of the quorum.
#[derive(Clone, Debug)]
pub struct Timeline {
    lost_at: Instant,
    steps: Vec<(String, Duration)>,
}

impl Timeline {
    /// Starts a timeline at the moment when the quorum is lost.
    pub fn begin() -> Self {
        Self {
            lost_at: Instant::now(),
            steps: Vec::new(),
        }
    }

    /// Returns the time since the loss.
    pub fn elapsed(&self) -> Duration {
        self.lost_at.elapsed()
    }

    /// Records that the phase `what` was reached. Consecutive reports of one phase count once.
    pub fn note(&mut self, what: &str) {
        if self.steps.last().is_none_or(|(last, _)| last != what) {
            self.steps.push((what.to_owned(), self.lost_at.elapsed()));
        }
    }

    /// Returns all steps with their times.
    pub fn text(&self) -> String {
        self.steps
            .iter()
            .map(|(what, at)| format!("{what} {:.1} s", at.as_secs_f64()))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

/// Returns what the registry says about the loss, for a failure's text.
pub fn words(status: &StatusResponse) -> String {
    match &status.recovery {
        Some(recovery) => format!("{:?}: {}", recovery.phase, recovery.summary),
        None => format!("no recovery; about {:?}", status.planned_work),
    }
}

/// Ends these validators at once and takes their volumes away.
///
/// # Errors
/// When one of them stays.
pub async fn take_away(cluster: &mut Cluster, gone: &[String]) -> anyhow::Result<Timeline> {
    cluster.refresh().await?;
    let pids = gone.iter().map(|label| cluster.pid(label));
    let pids: Vec<u32> = pids.collect::<Result<_, _>>()?;

    let timeline = Timeline::begin();
    for pid in &pids {
        processes::signal(*pid, Signal::TERM)?;
    }
    for (label, pid) in gone.iter().zip(&pids) {
        processes::wait_gone(*pid).await?;
        cluster.wipe(label)?;
    }
    Ok(timeline)
}

/// Waits until none of `gone` is a validator, all `n` vote, and nothing is left to do; notes the
/// phases until then.
///
/// # Errors
/// When the deadline passes.
pub async fn recovered(
    cluster: &Cluster,
    gone: &[String],
    n: usize,
    timeline: &mut Timeline,
) -> anyhow::Result<()> {
    let seen = std::cell::RefCell::new(timeline);
    wait::until("the new validators to vote", limit(RECOVERED), async || {
        let membership: MembershipResponse = cluster.get("/membership").await?;
        let status: StatusResponse = cluster.get("/status").await?;
        if let Some(recovery) = &status.recovery {
            seen.borrow_mut().note(recovery.phase.as_str());
        }
        let now = membership::validators(membership)?;
        let voting = status.nodes.values().filter(|node| node.is_voting).count();
        ensure!(
            now.len() == n && voting == n && !gone.iter().any(|label| now.contains(label)),
            "{now:?}, {voting} vote; {}",
            words(&status)
        );
        Ok(())
    })
    .await?;
    seen.into_inner().note("all vote");
    Ok(())
}

/// Redirects `traffic` to the current validators, and waits until more transfers are acknowledged.
///
/// # Errors
/// When the deadline passes.
pub async fn blocks_again(cluster: &mut Cluster, traffic: &Load) -> anyhow::Result<()> {
    traffic.follow(cluster.voters().await?);
    traffic.wait_for_more(10, AGAIN).await
}

/// Ends a successful test, after a look at all consensus logs that are left.
///
/// # Errors
/// When something stays, or a validator signed two things in one place.
pub async fn finish(mut cluster: Cluster) -> anyhow::Result<()> {
    cluster.stop().await?;
    checks::never_signed_twice(cluster.home())?;
    cluster.finish().await
}

/// Returns what the registry reported of recoveries, step by step.
///
/// # Errors
/// When it does not answer, or reported nothing.
pub async fn events(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let events = cluster.events().await?.into_iter();
    let recovery = events.filter(|event| event.kind == EventKind::Recovery);
    let events: Vec<String> = recovery
        .map(|event| format!("{} {}", event.time, event.message))
        .collect();
    ensure!(!events.is_empty(), "no event reports the recovery");
    Ok(events)
}

/// Checks that the registry still has `records` epoch records and none pending, and that no
/// survivor is sealed.
///
/// # Errors
/// When a record was signed, a survivor is sealed, or a node does not answer.
pub async fn nothing_done(
    cluster: &Cluster,
    records: usize,
    survivors: &[String],
) -> anyhow::Result<()> {
    let now: MembershipResponse = cluster.get("/membership").await?;
    ensure!(
        now.records.len() == records && now.pending_record_epoch.is_none(),
        "a record was signed: {now:?}"
    );
    for label in survivors {
        let own = cluster.own_status(label).await?;
        ensure!(own.sealed_epoch.is_none(), "{label} is sealed: {own:?}");
    }
    Ok(())
}
