//! Metrics of the pool.

use std::sync::atomic::AtomicU64;

use axolotl_metrics::MetricCatalog;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

/// Label of refusals and of dropped transactions: codes of [`TxPoolError`](super::TxPoolError) and
/// [`DropReason`](super::DropReason).
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusalLabel {
    reason: &'static str,
}

/// Counters of the pool; clones share them.
#[derive(Clone, Debug, Default)]
pub struct PoolCounters {
    /// Transactions that were refused, by reason.
    refused: Family<RefusalLabel, Counter>,
    /// Transactions that left the pool without a block, by reason.
    dropped: Family<RefusalLabel, Counter>,
    /// Transactions whose execution was interrupted for the first time.
    pub first_time_interrupted_txs: Counter,
    /// Transactions that were dropped for exceeding the limits of a block of their own.
    pub dropped_over_block_limits: Counter,
    /// Bytes of the journal's file.
    pub journal_bytes: Gauge<u64, AtomicU64>,
    /// Attempts to write the journal that failed.
    pub journal_write_failures: Counter,
    /// Damaged records that were passed over when the journal was read.
    pub damaged_journal_records: Counter,
}

impl PoolCounters {
    /// Counts a refused transaction.
    pub(crate) fn refused(&self, reason: &'static str) {
        self.refused.get_or_create(&RefusalLabel { reason }).inc();
    }

    /// Counts a transaction that left the pool without a block.
    pub(crate) fn dropped(&self, reason: &'static str) {
        self.dropped.get_or_create(&RefusalLabel { reason }).inc();
    }

    /// Declares and registers the counters.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.counter(
            "axolotl_pool_refused_total",
            &["reason"],
            "Transactions from clients and peers that the pool rejected, by code (docs/transaction-codes.md)",
            self.refused.clone(),
        );
        catalog.counter(
            "axolotl_pool_dropped_total",
            &["reason"],
            "Transactions dropped from the pool without inclusion, by the codes of `txpool_dropped`",
            self.dropped.clone(),
        );
        catalog.counter(
            "axolotl_pool_marked_heavy_total",
            &[],
            "Transactions too slow for an ordinary block, which get one of their own",
            self.first_time_interrupted_txs.clone(),
        );
        catalog.counter(
            "axolotl_pool_set_aside_total",
            &[],
            "Transactions dropped because they exceed the limit of CPU time or of loaded code",
            self.dropped_over_block_limits.clone(),
        );
        catalog.gauge(
            "axolotl_pool_journal_bytes",
            &[],
            "Size of the transaction journal",
            self.journal_bytes.clone(),
        );
        catalog.counter(
            "axolotl_pool_journal_failures_total",
            &[],
            "Failed writes to the transaction journal",
            self.journal_write_failures.clone(),
        );
        catalog.counter(
            "axolotl_pool_journal_damaged_total",
            &[],
            "Damaged journal records skipped at startup",
            self.damaged_journal_records.clone(),
        );
    }
}
