//! Metrics of the calls.

mod reads;

use std::time::Duration;

use axolotl_metrics::{CALL_BUCKETS, MetricCatalog, spans::SpanCollector};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
};

pub use self::reads::ReadTimes;
use super::{ErrorKind, RpcError};

/// The label for methods that do not exist, and for malformed calls. Clients choose such names
/// freely, so the names themselves must not become labels.
const UNKNOWN: &str = "unknown";

/// Label of a method in the table of `dispatch`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabel {
    method: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    method: String,
    code: i64,
}

/// Counters and histograms of the calls; clones share them.
#[derive(Clone, Debug)]
pub struct RpcMetrics {
    call_durations: Family<MethodLabel, Histogram, fn() -> Histogram>,
    errors: Family<ErrorLabels, Counter>,
    read_times: ReadTimes,
    transaction_spans: SpanCollector,
}

fn duration_histogram() -> Histogram {
    Histogram::new(CALL_BUCKETS)
}

impl Default for RpcMetrics {
    fn default() -> Self {
        Self {
            call_durations: Family::new_with_constructor(duration_histogram),
            errors: Family::default(),
            read_times: ReadTimes::default(),
            transaction_spans: SpanCollector::default(),
        }
    }
}

impl RpcMetrics {
    /// Makes the calls that submit transactions record themselves in `spans`.
    pub fn traced_by(self, spans: SpanCollector) -> Self {
        Self {
            transaction_spans: spans,
            ..self
        }
    }

    /// Returns the reads since the last report.
    pub fn reads(&self) -> &ReadTimes {
        &self.read_times
    }

    /// Returns the spans of transactions.
    pub(super) fn spans(&self) -> &SpanCollector {
        &self.transaction_spans
    }

    /// Counts a call that was executed, or named a method that does not exist.
    pub(super) fn called(&self, method: &str, error: Option<&RpcError>, took: Duration) {
        let is_known = error.is_none_or(|error| error.kind != ErrorKind::MethodNotFound);
        if is_known {
            self.read_times.add(method, took);
        }

        let method = if is_known { method } else { UNKNOWN };
        let label = MethodLabel {
            method: method.to_owned(),
        };
        let histogram = self.call_durations.get_or_create(&label);
        histogram.observe(took.as_secs_f64());

        if let Some(error) = error {
            self.count_error(method, error);
        }
    }

    /// Counts a call that could not be parsed.
    pub(super) fn unreadable(&self, error: &RpcError) {
        self.count_error(UNKNOWN, error);
    }

    fn count_error(&self, method: &str, error: &RpcError) {
        let labels = ErrorLabels {
            method: method.to_owned(),
            code: error.code(),
        };
        self.errors.get_or_create(&labels).inc();
    }

    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.histogram(
            "axolotl_rpc_call_seconds",
            &["method"],
            "Duration of JSON-RPC calls, including queueing; `unknown` for methods that do not exist",
            self.call_durations.clone(),
        );
        catalog.counter(
            "axolotl_rpc_errors_total",
            &["method", "code"],
            "JSON-RPC calls that returned an error, by code",
            self.errors.clone(),
        );
    }
}

#[cfg(test)]
mod tests;
