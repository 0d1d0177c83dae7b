//! Metrics of the gateway.

use std::{ops::Deref, sync::atomic::AtomicU64, time::Duration};

use axolotl_metrics::{CALL_BUCKETS, MetricCatalog, MetricDeclaration, declarations};
use axolotl_service::{
    proc_fs, refusals::RefusalRecorder, rpc_access::TokenMetrics, tls::CertificateExpiry,
};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::Counter, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};

use crate::nodes::Nodes;

/// The gateway's metrics, and the registry that encodes them.
#[derive(Debug)]
pub(crate) struct Metrics {
    prometheus_registry: Mutex<Registry>,
    series: GatewayMetricSeries,
}

/// Counters, gauges and histograms.
#[derive(Clone, Debug)]
pub(crate) struct GatewayMetricSeries {
    /// Requests of clients.
    pub(crate) requests: Counter,
    /// Calls that were made again at another node.
    pub(crate) retried_calls: Counter,
    /// Requests that no node answered.
    pub(crate) unanswered_requests: Counter,
    /// Times that a node stopped answering.
    pub(crate) node_loss_events: Counter,
    /// Current warnings.
    pub(crate) warnings: Gauge<u64, AtomicU64>,
    /// Whether the source of old history (`HISTORY_URL`) passed its last check.
    pub(crate) is_history_source_up: Gauge<u64, AtomicU64>,
    request_seconds: Histogram,
    callable_nodes: Gauge<u64, AtomicU64>,
    resident_bytes: Gauge<u64, AtomicU64>,
}

impl Default for GatewayMetricSeries {
    fn default() -> Self {
        Self {
            requests: Counter::default(),
            retried_calls: Counter::default(),
            unanswered_requests: Counter::default(),
            node_loss_events: Counter::default(),
            request_seconds: Histogram::new(CALL_BUCKETS),
            callable_nodes: Gauge::default(),
            warnings: Gauge::default(),
            is_history_source_up: Gauge::default(),
            resident_bytes: Gauge::default(),
        }
    }
}

/// The metrics of a gateway inside a follower. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct EmbeddedMetrics(GatewayMetricSeries);

impl EmbeddedMetrics {
    /// Declares and registers the gauges for warnings. The follower counts its calls itself.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        self.0.declare_warnings(catalog);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        EmbeddedMetrics::default().into()
    }
}

impl From<EmbeddedMetrics> for Metrics {
    fn from(EmbeddedMetrics(series): EmbeddedMetrics) -> Self {
        let mut registry = Registry::default();
        series.declare(&mut MetricCatalog::new(&mut registry));
        Self {
            prometheus_registry: Mutex::new(registry),
            series,
        }
    }
}

impl Deref for Metrics {
    type Target = GatewayMetricSeries;

    fn deref(&self) -> &GatewayMetricSeries {
        &self.series
    }
}

impl GatewayMetricSeries {
    fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        let counters = [
            (
                "axolotl_gateway_requests_total",
                "Client requests",
                &self.requests,
            ),
            (
                "axolotl_gateway_repeated_calls_total",
                "Calls retried on another node",
                &self.retried_calls,
            ),
            (
                "axolotl_gateway_unanswered_requests_total",
                "Requests that no node answered",
                &self.unanswered_requests,
            ),
            (
                "axolotl_gateway_lost_nodes_total",
                "Times a node stopped responding",
                &self.node_loss_events,
            ),
        ];
        for (name, help, counter) in counters {
            catalog.counter(name, &[], help, counter.clone());
        }
        catalog.histogram(
            "axolotl_gateway_request_seconds",
            &[],
            "Request duration, including the wait for a node",
            self.request_seconds.clone(),
        );
        catalog.gauge(
            "axolotl_gateway_nodes",
            &[],
            "Nodes that respond and have caught up",
            self.callable_nodes.clone(),
        );
        self.declare_warnings(catalog);
        catalog.gauge(
            "axolotl_gateway_resident_memory_bytes",
            &[],
            "Resident memory of the process",
            self.resident_bytes.clone(),
        );
    }

    fn declare_warnings(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.gauge(
            "axolotl_gateway_warnings",
            &[],
            "Conditions that need an operator; the log of a gateway or follower names them, and a gateway's `/status`",
            self.warnings.clone(),
        );
        catalog.gauge(
            "axolotl_gateway_history_up",
            &[],
            "1 if HISTORY_URL is set and its node or copy has the block that this chain continues",
            self.is_history_source_up.clone(),
        );
    }

    /// Records the duration of a request.
    pub(crate) fn answered(&self, duration: Duration) {
        self.request_seconds.observe(duration.as_secs_f64());
    }
}

impl Metrics {
    /// Adds the expiry time of the gateway's certificate.
    pub(crate) fn add_expiry(&self, expiry: &CertificateExpiry) {
        let mut registry = self.prometheus_registry.lock();
        expiry.declare(&mut MetricCatalog::new(&mut registry));
    }

    /// Adds the metrics of the clients' tokens.
    pub(crate) fn add_tokens(&self, tokens: &TokenMetrics) {
        let mut registry = self.prometheus_registry.lock();
        tokens.declare(&mut MetricCatalog::new(&mut registry));
    }

    pub(crate) fn add_refusals(&self, refusals: &RefusalRecorder) {
        let mut registry = self.prometheus_registry.lock();
        refusals.declare(&mut MetricCatalog::new(&mut registry));
    }

    /// Returns the text form with current values.
    pub(crate) fn text(&self, nodes: &Nodes) -> String {
        self.callable_nodes.set(nodes.count() as u64);
        let resident_bytes = proc_fs::resident_bytes(std::process::id());
        self.resident_bytes.set(resident_bytes.unwrap_or(0));

        let registry = self.prometheus_registry.lock();
        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to a String does not fail");
        text
    }
}

/// Returns the declarations of all metrics of the gateway.
pub fn declared_metrics() -> Vec<MetricDeclaration> {
    declarations(|catalog| {
        GatewayMetricSeries::default().declare(catalog);
        CertificateExpiry::default().declare(catalog);
        TokenMetrics::default().declare(catalog);
        RefusalRecorder::default().declare(catalog);
    })
}

#[cfg(test)]
mod tests {
    use super::declared_metrics;

    #[test]
    fn names_follow_the_conventions() {
        let faults = axolotl_metrics::faults(&declared_metrics());
        assert_eq!(faults, Vec::<String>::new());
    }
}
