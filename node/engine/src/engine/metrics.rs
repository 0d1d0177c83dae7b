//! The metrics of the worker, which executes and stores blocks.

use std::time::{Duration, Instant};

use axolotl_metrics::{CALL_BUCKETS, MetricCatalog, spans::SpanCollector};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
};

use super::{CommitMeter, FinalityTimes};

/// The label that names the kind of a job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct JobLabel {
    job: &'static str,
}

/// The engine's counters and histograms, which clones share. Each block adds only a handful of
/// observations.
#[derive(Clone, Debug)]
pub struct EngineMetrics {
    job_durations: Family<JobLabel, Histogram, fn() -> Histogram>,
    execution_durations: Histogram,
    state_root_durations: Histogram,
    block_publish_durations: Histogram,
    rounds_beyond_first: Counter,
    proposals_ahead_of_clock: Counter,
    finality_times: FinalityTimes,
    commit_meter: CommitMeter,
    tracing_spans: SpanCollector,
}

fn duration_histogram() -> Histogram {
    Histogram::new(CALL_BUCKETS)
}

impl Default for EngineMetrics {
    fn default() -> Self {
        Self {
            job_durations: Family::new_with_constructor(duration_histogram),
            execution_durations: duration_histogram(),
            state_root_durations: duration_histogram(),
            block_publish_durations: duration_histogram(),
            rounds_beyond_first: Counter::default(),
            proposals_ahead_of_clock: Counter::default(),
            finality_times: FinalityTimes::default(),
            commit_meter: CommitMeter::default(),
            tracing_spans: SpanCollector::default(),
        }
    }
}

impl EngineMetrics {
    /// Makes the engine record in `spans` when transactions are executed and committed.
    pub fn with_spans(self, spans: SpanCollector) -> Self {
        Self {
            tracing_spans: spans,
            ..self
        }
    }

    /// Returns the tracing spans of transactions.
    pub(super) fn spans(&self) -> &SpanCollector {
        &self.tracing_spans
    }

    /// Records how long a job of the worker took.
    pub(super) fn record_job(&self, job: &'static str, duration: Duration) {
        let histogram = self.job_durations.get_or_create(&JobLabel { job });
        histogram.observe(duration.as_secs_f64());
    }

    /// Records how long the execution of another node's block took.
    pub(super) fn record_execution(&self, duration: Duration) {
        self.execution_durations.observe(duration.as_secs_f64());
    }

    /// Records how long the roots of a block that this node built took to compute.
    pub(super) fn record_roots(&self, duration: Duration) {
        self.state_root_durations.observe(duration.as_secs_f64());
    }

    /// Records how long it took to sync blocks to disk and make them visible.
    pub(super) fn record_publication(&self, duration: Duration) {
        self.block_publish_durations.observe(duration.as_secs_f64());
    }

    /// Records the commit of a block that this process started to build or execute at
    /// `proposed_at`.
    pub(super) fn record_commit(&self, proposed_at: Instant) {
        let now = Instant::now();
        let duration = now.saturating_duration_since(proposed_at);
        self.finality_times.add(now, duration);
    }

    /// Returns how long recent blocks took from proposal to commit.
    pub fn finality(&self) -> &FinalityTimes {
        &self.finality_times
    }

    /// Returns the meter of committed transactions and their waits.
    pub fn commits(&self) -> &CommitMeter {
        &self.commit_meter
    }

    /// Counts the rounds that a decided block needed beyond the first, which is round 0.
    pub(super) fn record_deciding_round(&self, round: u32) {
        self.rounds_beyond_first.inc_by(round.into());
    }

    /// Counts a proposal whose timestamp was too far ahead of this node's clock.
    pub(super) fn record_proposal_ahead_of_clock(&self) {
        self.proposals_ahead_of_clock.inc();
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.histogram(
            "axolotl_chain_job_seconds",
            &["job"],
            "Duration of chain writer jobs: build, preview, check, commit, apply (blocks from sync), activate, stage",
            self.job_durations.clone(),
        );
        catalog.histogram(
            "axolotl_chain_execution_seconds",
            &[],
            "Duration of executing a block built by another node, including the state root",
            self.execution_durations.clone(),
        );
        catalog.histogram(
            "axolotl_chain_roots_seconds",
            &[],
            "Duration of computing the roots of a block built by this node",
            self.state_root_durations.clone(),
        );
        catalog.histogram(
            "axolotl_chain_sync_to_disk_seconds",
            &[],
            "Duration of syncing decided blocks to disk and making them visible",
            self.block_publish_durations.clone(),
        );

        catalog.counter(
            "axolotl_consensus_late_rounds_total",
            &[],
            "Extra rounds needed to decide blocks",
            self.rounds_beyond_first.clone(),
        );
        catalog.counter(
            "axolotl_consensus_future_proposals_total",
            &[],
            "Proposals whose timestamp was more than 15 s ahead of this node's clock",
            self.proposals_ahead_of_clock.clone(),
        );
    }
}
