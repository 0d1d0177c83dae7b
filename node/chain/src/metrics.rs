//! Metrics of the state store.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_metrics::{CALL_BUCKETS, MetricCatalog};
use prometheus_client::metrics::histogram::Histogram;

/// The durations that the chain measures. Clones record into the same histograms.
#[derive(Clone, Debug)]
pub struct ChainMetrics {
    checkpoint_seconds: Histogram,
}

impl Default for ChainMetrics {
    fn default() -> Self {
        Self {
            checkpoint_seconds: Histogram::new(CALL_BUCKETS),
        }
    }
}

impl ChainMetrics {
    pub(super) fn observe_checkpoint(&self, duration: Duration) {
        self.checkpoint_seconds.observe(duration.as_secs_f64());
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.histogram(
            "axolotl_chain_checkpoint_seconds",
            &[],
            "Duration of writing a state checkpoint to the store, in the background",
            self.checkpoint_seconds.clone(),
        );
    }
}
