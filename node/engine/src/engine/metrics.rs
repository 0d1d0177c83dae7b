//! Metrics of the thread that executes and stores blocks.

use std::time::{Duration, Instant};

use axolotl_metrics::{CALL_BUCKETS, Catalog, spans::Spans};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
};

use super::{CommitMeter, FinalityTimes};

/// Label of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct JobLabel {
    job: &'static str,
}

/// Counters and histograms of the engine; clones share them. Each block adds a handful of observations.
#[derive(Clone, Debug)]
pub struct EngineMetrics {
    jobs: Family<JobLabel, Histogram, fn() -> Histogram>,
    execution: Histogram,
    roots: Histogram,
    publication: Histogram,
    late_rounds: Counter,
    future_proposals: Counter,
    finality: FinalityTimes,
    commits: CommitMeter,
    spans: Spans,
}

fn durations() -> Histogram {
    Histogram::new(CALL_BUCKETS)
}

impl Default for EngineMetrics {
    fn default() -> Self {
        Self {
            jobs: Family::new_with_constructor(durations),
            execution: durations(),
            roots: durations(),
            publication: durations(),
            late_rounds: Counter::default(),
            future_proposals: Counter::default(),
            finality: FinalityTimes::default(),
            commits: CommitMeter::default(),
            spans: Spans::default(),
        }
    }
}

impl EngineMetrics {
    /// Adds the way of transactions through the engine to these spans.
    pub fn traced_by(self, spans: Spans) -> Self {
        Self { spans, ..self }
    }

    /// Returns the spans of transactions.
    pub(super) fn spans(&self) -> &Spans {
        &self.spans
    }

    pub(super) fn job(&self, job: &'static str, took: Duration) {
        let histogram = self.jobs.get_or_create(&JobLabel { job });
        histogram.observe(took.as_secs_f64());
    }

    pub(super) fn executed(&self, took: Duration) {
        self.execution.observe(took.as_secs_f64());
    }

    pub(super) fn computed_roots(&self, took: Duration) {
        self.roots.observe(took.as_secs_f64());
    }

    pub(super) fn published(&self, took: Duration) {
        self.publication.observe(took.as_secs_f64());
    }

    /// Notes a block that this process has seen proposed, and that is committed now.
    pub(super) fn committed(&self, proposed: Instant) {
        let now = Instant::now();
        let took = now.saturating_duration_since(proposed);
        self.finality.add(now, took);
    }

    /// Returns the time that blocks needed from proposal to commit.
    pub fn finality(&self) -> &FinalityTimes {
        &self.finality
    }

    /// Returns the meter of committed transactions and their waits.
    pub fn commits(&self) -> &CommitMeter {
        &self.commits
    }

    /// Counts the rounds that a decided block needed beyond the first.
    pub(super) fn decided_in(&self, round: u32) {
        self.late_rounds.inc_by(round.into());
    }

    pub(super) fn proposal_ahead_of_clock(&self) {
        self.future_proposals.inc();
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.histogram(
            "axolotl_chain_job_seconds",
            &["job"],
            "Duration of chain writer jobs: build, preview, check, commit, apply (blocks from sync), activate, stage",
            self.jobs.clone(),
        );
        catalog.histogram(
            "axolotl_chain_execution_seconds",
            &[],
            "Duration of executing a block built by another node, including the state root",
            self.execution.clone(),
        );
        catalog.histogram(
            "axolotl_chain_roots_seconds",
            &[],
            "Duration of computing the roots of a block built by this node",
            self.roots.clone(),
        );
        catalog.histogram(
            "axolotl_chain_sync_to_disk_seconds",
            &[],
            "Duration of syncing decided blocks to disk and making them visible",
            self.publication.clone(),
        );
        catalog.counter(
            "axolotl_consensus_late_rounds_total",
            &[],
            "Extra rounds needed to decide blocks",
            self.late_rounds.clone(),
        );
        catalog.counter(
            "axolotl_consensus_future_proposals_total",
            &[],
            "Proposals whose timestamp was more than 15 s ahead of this node's clock",
            self.future_proposals.clone(),
        );
    }
}
