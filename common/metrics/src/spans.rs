//! Collects spans for a trace collector: how long a transaction spent in each part of a node, and
//! how long each step of a joining node took.
//!
//! A transaction's hash decides whether it is traced, so all nodes sample the same transactions
//! without coordination. The parts of a node add spans here and never wait. The exporter takes the
//! spans in batches, and spans that it cannot send in time are dropped and counted.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Instant, SystemTime},
};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::MetricCatalog;

/// Limit on the spans that wait for export: four seconds at 1,000 transfers a second, or 1.5 MB.
const MAX_QUEUED_SPANS: usize = 16_384;
/// Limit on the traced transactions whose arrival time is remembered until a block includes them.
/// It is a little less than a full pool.
const MAX_POOL_ARRIVALS: usize = 16_384;

/// Hash of a transaction.
pub type TxHash = [u8; 32];

/// A stage of a transaction in a node, or of a joining node until it votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TraceStage {
    /// The call in which a client submitted the transaction. Only one node has this span.
    Rpc,
    /// Waiting in the pool.
    Pool,
    /// This node built the block.
    Proposal,
    /// This node executed a block that another node built.
    Execution,
    /// From the executed block to its durable commit: the votes, and the disk.
    Commit,
    /// From the failure of a validator, or the decision to add a node, until the new one votes.
    Join,
    /// The runtime starts the node.
    Runtime,
    /// From the start of the node's process until it knows its chain: registration, and replay of
    /// blocks.
    Registration,
    /// The node copies the state, and fetches blocks.
    CatchUp,
    /// The node has caught up, and waits for its seat.
    Seat,
    /// From the signed record of an epoch until it is in force.
    Epoch,
}

impl TraceStage {
    /// Returns the name of the span.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rpc => "rpc",
            Self::Pool => "pool",
            Self::Proposal => "proposal",
            Self::Execution => "execution",
            Self::Commit => "commit",
            Self::Join => "join",
            Self::Runtime => "runtime",
            Self::Registration => "registration",
            Self::CatchUp => "catch-up",
            Self::Seat => "seat",
            Self::Epoch => "epoch",
        }
    }

    /// Returns whether this stage is the root span of its trace.
    pub const fn is_root(self) -> bool {
        matches!(self, Self::Rpc | Self::Join)
    }

    /// Returns whether this is a stage of a transaction, and not of a joining node.
    pub const fn is_of_transaction(self) -> bool {
        matches!(
            self,
            Self::Rpc | Self::Pool | Self::Proposal | Self::Execution | Self::Commit
        )
    }
}

/// The time that a transaction or a joining node spent in one stage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSpan {
    /// Hash of the transaction, or a hash that identifies the join. Its first 16 bytes are the
    /// trace id, and the next 8 are the id of the [root span](TraceStage::is_root). Processes can
    /// therefore add to one trace without exchanging ids.
    pub trace_hash: TxHash,
    /// The stage that the span measures.
    pub stage: TraceStage,
    pub start: SystemTime,
    pub end: SystemTime,
    /// Further attributes, by name.
    pub attributes: Vec<(&'static str, String)>,
}

/// When a node worked on a block.
#[derive(Clone, Copy, Debug)]
pub struct BlockTimes {
    /// When the node started to build or to execute the block.
    pub build_or_execution_started_at: Instant,
    /// When the execution of the block ended.
    pub execution_ended_at: Instant,
    /// Whether this node built the block.
    pub is_built_locally: bool,
}

#[derive(Debug)]
struct SpanCollectorInner {
    /// A transaction is traced if bytes 8 to 15 of its hash, as a number, do not exceed this value.
    sampling_threshold: u64,
    queued_spans: Mutex<Vec<TraceSpan>>,
    pool_arrival_times: Mutex<BTreeMap<TxHash, Instant>>,
}

/// Collects spans, or does nothing if tracing is off, as it is by default. Clones share the spans.
#[derive(Clone, Debug, Default)]
pub struct SpanCollector {
    inner: Option<Arc<SpanCollectorInner>>,
    sent_spans: Counter,
    dropped_spans: Counter,
}

/// Converts a past instant to wall-clock time.
fn to_wall_clock(instant: Instant) -> SystemTime {
    let now = SystemTime::now();
    now.checked_sub(instant.elapsed()).unwrap_or(now)
}

impl SpanCollectorInner {
    fn is_sampled(&self, transaction: &TxHash) -> bool {
        // Sample by the lower half of the trace id, as OpenTelemetry's TraceIdRatioBased does.
        let mut lower_half = [0; 8];
        lower_half.copy_from_slice(&transaction[8..16]);
        u64::from_be_bytes(lower_half) <= self.sampling_threshold
    }
}

impl SpanCollector {
    /// Creates a collector that traces this share of the transactions, from 0 to 1.
    pub fn new(share: f64) -> Self {
        let inner = SpanCollectorInner {
            sampling_threshold: (share * u64::MAX as f64) as u64,
            queued_spans: Mutex::default(),
            pool_arrival_times: Mutex::default(),
        };
        Self {
            inner: Some(Arc::new(inner)),
            ..Self::default()
        }
    }

    /// Returns the shared state if tracing is on and the transaction is sampled.
    fn inner_if_sampled(&self, transaction: &TxHash) -> Option<&SpanCollectorInner> {
        let inner = self.inner.as_deref()?;
        inner.is_sampled(transaction).then_some(inner)
    }

    /// Adds a span that ends now, if the transaction is sampled.
    pub fn add(&self, transaction: TxHash, stage: TraceStage, start: Instant) {
        self.add_until(transaction, stage, start, Instant::now());
    }

    fn add_until(&self, transaction: TxHash, stage: TraceStage, start: Instant, end: Instant) {
        if self.inner_if_sampled(&transaction).is_some() {
            // Read the wall clock only once: two readings may put the end before the start.
            let wall_start = to_wall_clock(start);
            self.push(TraceSpan {
                trace_hash: transaction,
                stage,
                start: wall_start,
                end: wall_start + end.saturating_duration_since(start),
                attributes: Vec::new(),
            });
        }
    }

    /// Adds a span regardless of sampling. Drops it if the queue is full.
    pub fn push(&self, span: TraceSpan) {
        let Some(inner) = &self.inner else {
            return;
        };

        let mut queue = inner.queued_spans.lock();
        if queue.len() >= MAX_QUEUED_SPANS {
            self.dropped_spans.inc();
        } else {
            queue.push(span);
        }
    }

    /// Records that a transaction has just entered the pool.
    pub fn pooled(&self, transaction: TxHash) {
        if let Some(inner) = self.inner_if_sampled(&transaction) {
            let mut arrivals = inner.pool_arrival_times.lock();
            if arrivals.len() >= MAX_POOL_ARRIVALS {
                // Evict an arbitrary entry. Otherwise transactions that no block includes would
                // fill the map for ever.
                arrivals.pop_first();
            }
            arrivals.entry(transaction).or_insert_with(Instant::now);
        }
    }

    /// Adds the spans for the transactions of a block that has just been committed.
    ///
    /// `times` is `None` if this node did not execute the block before it was decided. The commit
    /// span then starts at `began`.
    pub fn committed(
        &self,
        transactions: impl IntoIterator<Item = TxHash>,
        times: Option<BlockTimes>,
        began: Instant,
    ) {
        let Some(inner) = &self.inner else {
            return;
        };

        let now = Instant::now();
        let included_at = times.map_or(began, |times| times.build_or_execution_started_at);
        let executed_at = times.map_or(began, |times| times.execution_ended_at);

        for transaction in transactions {
            if !inner.is_sampled(&transaction) {
                continue;
            }

            let arrived_at = inner.pool_arrival_times.lock().remove(&transaction);
            if let Some(arrived_at) = arrived_at {
                // The transaction may have reached the pool after the block that includes it.
                let end = included_at.max(arrived_at);
                self.add_until(transaction, TraceStage::Pool, arrived_at, end);
            }

            if let Some(times) = times {
                let stage = if times.is_built_locally {
                    TraceStage::Proposal
                } else {
                    TraceStage::Execution
                };
                self.add_until(transaction, stage, included_at, executed_at);
            }

            self.add_until(transaction, TraceStage::Commit, executed_at, now);
        }
    }

    /// Takes up to `max_spans` spans from the queue, the oldest first.
    pub fn take(&self, max_spans: usize) -> Vec<TraceSpan> {
        let Some(inner) = &self.inner else {
            return Vec::new();
        };

        let mut queue = inner.queued_spans.lock();
        let count = max_spans.min(queue.len());
        queue.drain(..count).collect()
    }

    /// Counts spans that the trace collector accepted.
    pub fn sent(&self, count: usize) {
        self.sent_spans.inc_by(count as u64);
    }

    /// Counts spans that could not be delivered to the trace collector.
    pub fn count_dropped(&self, count: usize) {
        self.dropped_spans.inc_by(count as u64);
    }

    /// Returns how many spans were dropped.
    pub fn dropped(&self) -> u64 {
        self.dropped_spans.get()
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.counter(
            "axolotl_trace_spans_sent_total",
            &[],
            "Spans that the collector of traces took",
            self.sent_spans.clone(),
        );
        catalog.counter(
            "axolotl_trace_spans_dropped_total",
            &[],
            "Spans that were dropped because the collector of traces was away or too slow",
            self.dropped_spans.clone(),
        );
    }
}

#[cfg(test)]
mod tests;
