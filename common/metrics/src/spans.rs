//! Spans: how long a transaction was in each part of a node, and each step of a node that joins, for a collector of traces.
//!
//! Which transactions are traced follows from their hashes, so all nodes choose the same ones without agreeing on anything. The
//! parts of a node add spans here and never wait; what sends them takes them in batches, and what it cannot send in time is
//! dropped and counted.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Instant, SystemTime},
};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::Catalog;

/// Spans that may wait to be sent: four seconds of 1,000 transfers a second, 1.5 MB.
const MAX_WAITING: usize = 16_384;
/// Traced transactions whose arrival is remembered until a block includes them: a little less than a full pool.
const MAX_ARRIVED: usize = 16_384;

/// Hash of a transaction.
pub type TxHash = [u8; 32];

/// A part of a transaction's way through a node, or of a node's way to a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The call by which a client handed it in; on one node only.
    Rpc,
    /// Waiting in the pool.
    Pool,
    /// This node built the block.
    Proposal,
    /// This node executed the block of another one.
    Execution,
    /// From the executed block to its durable commit: the votes, and the disk.
    Commit,
    /// From the failure of a validator, or the decision to add a node, until the new one votes.
    Join,
    /// The runtime starts the node.
    Runtime,
    /// From the start of the node's process until it knows its chain: registration, and replay of blocks.
    Registration,
    /// The node copies the state, and fetches blocks.
    CatchUp,
    /// The node has caught up, and waits for its seat.
    Seat,
    /// From the signed record of an epoch until it is in force.
    Epoch,
}

impl Stage {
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

    /// Whether the other spans of the trace belong to this one.
    pub const fn is_first(self) -> bool {
        matches!(self, Self::Rpc | Self::Join)
    }

    /// Whether the span is of a transaction.
    pub const fn is_of_transaction(self) -> bool {
        matches!(
            self,
            Self::Rpc | Self::Pool | Self::Proposal | Self::Execution | Self::Commit
        )
    }
}

/// Time that a transaction, or a node that joins, spent in a part of its way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Hash of the transaction, or of what names the join. Its first 16 bytes are the trace id, and the next 8 the id of the
    /// [first](Stage::is_first) span: so processes add to one trace without any message about it.
    pub trace: TxHash,
    /// The part.
    pub stage: Stage,
    /// Begin.
    pub start: SystemTime,
    /// End.
    pub end: SystemTime,
    /// Further attributes, by name.
    pub attributes: Vec<(&'static str, String)>,
}

/// When a node worked on a block.
#[derive(Clone, Copy, Debug)]
pub struct BlockTimes {
    /// It began to build or to execute the block.
    pub began: Instant,
    /// The block was executed.
    pub executed: Instant,
    /// Whether this node built it.
    pub is_own: bool,
}

#[derive(Debug)]
struct Inner {
    /// Transactions are traced whose hash has no greater number at this place.
    most: u64,
    waiting: Mutex<Vec<Span>>,
    arrived: Mutex<BTreeMap<TxHash, Instant>>,
}

/// Collects spans, or does nothing where no traces are wanted. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Spans {
    inner: Option<Arc<Inner>>,
    sent: Counter,
    dropped: Counter,
}

/// Returns the time of the wall clock at an earlier moment.
fn on_wall(at: Instant) -> SystemTime {
    let now = SystemTime::now();
    now.checked_sub(at.elapsed()).unwrap_or(now)
}

impl Inner {
    fn traces(&self, transaction: &TxHash) -> bool {
        // As OpenTelemetry's TraceIdRatioBased does, by the lower half of the trace id.
        let mut low = [0; 8];
        low.copy_from_slice(&transaction[8..16]);
        u64::from_be_bytes(low) <= self.most
    }
}

impl Spans {
    /// Collects spans of this share of the transactions, from 0 to 1.
    pub fn new(share: f64) -> Self {
        let inner = Inner {
            most: (share * u64::MAX as f64) as u64,
            waiting: Mutex::default(),
            arrived: Mutex::default(),
        };
        Self {
            inner: Some(Arc::new(inner)),
            ..Self::default()
        }
    }

    fn of(&self, transaction: &TxHash) -> Option<&Inner> {
        let inner = self.inner.as_deref()?;
        inner.traces(transaction).then_some(inner)
    }

    /// Adds a span that ends now.
    pub fn add(&self, transaction: TxHash, stage: Stage, start: Instant) {
        self.add_until(transaction, stage, start, Instant::now());
    }

    fn add_until(&self, transaction: TxHash, stage: Stage, start: Instant, end: Instant) {
        if self.of(&transaction).is_some() {
            // The wall clock is read once: two readings may put the end before the start.
            let began = on_wall(start);
            self.push(Span {
                trace: transaction,
                stage,
                start: began,
                end: began + end.saturating_duration_since(start),
                attributes: Vec::new(),
            });
        }
    }

    /// Adds a span, whatever share of the transactions is wanted.
    pub fn push(&self, span: Span) {
        let Some(inner) = &self.inner else {
            return;
        };
        let mut waiting = inner.waiting.lock();
        if waiting.len() >= MAX_WAITING {
            self.dropped.inc();
        } else {
            waiting.push(span);
        }
    }

    /// Notes that a transaction is in the pool now.
    pub fn pooled(&self, transaction: TxHash) {
        if let Some(inner) = self.of(&transaction) {
            let mut arrived = inner.arrived.lock();
            if arrived.len() >= MAX_ARRIVED {
                // Any: those that no block includes must not fill it for ever.
                arrived.pop_first();
            }
            arrived.entry(transaction).or_insert_with(Instant::now);
        }
    }

    /// Adds the spans of a block's transactions, which is committed now. `times` is `None` for a block that this node did not
    /// execute before it was decided; the commit then began at `began`.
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
        let (included, executed) = times.map_or((began, began), |t| (t.began, t.executed));
        for transaction in transactions {
            if !inner.traces(&transaction) {
                continue;
            }
            let arrived = inner.arrived.lock().remove(&transaction);
            if let Some(arrived) = arrived {
                // It may have come after the block that includes it.
                let end = included.max(arrived);
                self.add_until(transaction, Stage::Pool, arrived, end);
            }
            if let Some(times) = times {
                let stage = match times.is_own {
                    true => Stage::Proposal,
                    false => Stage::Execution,
                };
                self.add_until(transaction, stage, included, executed);
            }
            self.add_until(transaction, Stage::Commit, executed, now);
        }
    }

    /// Takes the spans that wait, the oldest first, at most so many.
    pub fn take(&self, most: usize) -> Vec<Span> {
        let Some(inner) = &self.inner else {
            return Vec::new();
        };
        let mut waiting = inner.waiting.lock();
        let count = most.min(waiting.len());
        waiting.drain(..count).collect()
    }

    /// Counts spans that a collector took.
    pub fn sent(&self, count: usize) {
        self.sent.inc_by(count as u64);
    }

    /// Counts spans that no collector took.
    pub fn lost(&self, count: usize) {
        self.dropped.inc_by(count as u64);
    }

    /// Returns how many spans were dropped.
    pub fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.counter(
            "axolotl_trace_spans_sent_total",
            &[],
            "Spans that the collector of traces took",
            self.sent.clone(),
        );
        catalog.counter(
            "axolotl_trace_spans_dropped_total",
            &[],
            "Spans that were dropped because the collector of traces was away or too slow",
            self.dropped.clone(),
        );
    }
}

#[cfg(test)]
mod tests;
