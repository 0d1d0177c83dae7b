//! The metrics and trace spans of all parts, in one registry.

use std::sync::Arc;

use axolotl_engine::engine::EngineMetrics;
use axolotl_gateway::EmbeddedMetrics;
use axolotl_metrics::{Catalog, spans::Spans};
use axolotl_rpc::RpcMetrics;
use prometheus_client::registry::Registry;

use super::storage::Storage;
use crate::{config::Config, metrics::Metrics};

/// The metrics and trace spans that the parts of the node record.
pub(super) struct Meters {
    pub(super) spans: Spans,
    pub(super) engine: EngineMetrics,
    pub(super) rpc: RpcMetrics,
    /// The metrics of the gateway that is embedded in a follower.
    pub(super) gateway: EmbeddedMetrics,
    /// All metrics, as `/metrics` serves them.
    pub(super) exported: Arc<Metrics>,
}

impl Meters {
    /// Adds the metrics of all other parts to `registry`, which already has the network's metrics.
    pub(super) fn new(config: &Config, storage: &Storage, mut registry: Registry) -> Self {
        let spans = config
            .traces
            .as_ref()
            .map_or_else(Spans::default, |traces| Spans::new(traces.share));
        let engine = EngineMetrics::default().with_spans(spans.clone());
        let rpc = RpcMetrics::default().traced_by(spans.clone());

        let mut catalog = Catalog::new(&mut registry);
        storage.txpool.counters().declare(&mut catalog);
        storage.chain.metrics().declare(&mut catalog);
        engine.declare(&mut catalog);
        rpc.declare(&mut catalog);
        spans.declare(&mut catalog);
        config.rpc_access.refusals.declare(&mut catalog);
        if let Some(tokens) = &config.rpc_access.token {
            tokens.metrics().declare(&mut catalog);
        }
        if let Some(tls) = &config.rpc_tls {
            tls.expiry().declare(&mut catalog);
        }

        let gateway = EmbeddedMetrics::default();
        if config.follow.is_some() {
            gateway.declare(&mut catalog);
        }

        Self {
            gateway,
            spans,
            engine,
            rpc,
            exported: Metrics::new(registry, storage.data.path().to_owned()),
        }
    }
}
