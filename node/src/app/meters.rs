//! The metrics and trace spans of all parts, in one registry.

use std::sync::Arc;

use axolotl_engine::engine::EngineMetrics;
use axolotl_gateway::EmbeddedMetrics;
use axolotl_metrics::{MetricCatalog, spans::SpanCollector};
use axolotl_rpc::RpcMetrics;
use prometheus_client::registry::Registry;

use super::storage::Storage;
use crate::{config::Config, metrics::Metrics};

/// The metrics and trace spans that the parts of the node record.
pub(super) struct NodeInstrumentation {
    pub(super) spans: SpanCollector,
    pub(super) engine: EngineMetrics,
    pub(super) rpc: RpcMetrics,
    /// The metrics of the gateway that is embedded in a follower.
    pub(super) embedded_gateway: EmbeddedMetrics,
    /// All metrics, as `/metrics` serves them.
    pub(super) exported_metrics: Arc<Metrics>,
}

impl NodeInstrumentation {
    /// Adds the metrics of all other parts to `registry`, which already has the network's metrics.
    pub(super) fn new(config: &Config, storage: &Storage, mut registry: Registry) -> Self {
        let spans = config
            .trace_export
            .as_ref()
            .map_or_else(SpanCollector::default, |traces| {
                SpanCollector::new(traces.sampling_ratio)
            });
        let engine = EngineMetrics::default().with_spans(spans.clone());
        let rpc = RpcMetrics::default().traced_by(spans.clone());

        let mut catalog = MetricCatalog::new(&mut registry);
        storage.txpool.counters().declare(&mut catalog);
        storage.chain.metrics().declare(&mut catalog);
        engine.declare(&mut catalog);
        rpc.declare(&mut catalog);
        spans.declare(&mut catalog);
        config.rpc_access.refusal_recorder.declare(&mut catalog);
        if let Some(tokens) = &config.rpc_access.token_file {
            tokens.metrics().declare(&mut catalog);
        }
        if let Some(tls) = &config.rpc_tls {
            tls.expiry().declare(&mut catalog);
        }

        let gateway = EmbeddedMetrics::default();
        if config.follow_settings.is_some() {
            gateway.declare(&mut catalog);
        }

        Self {
            embedded_gateway: gateway,
            spans,
            engine,
            rpc,
            exported_metrics: Metrics::new(registry, storage.data_dir.path().to_owned()),
        }
    }
}
