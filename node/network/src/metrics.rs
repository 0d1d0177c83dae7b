//! Metrics of the network.

use axolotl_metrics::MetricCatalog;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// The label set of counters that are broken down by kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct TrafficKindLabel {
    kind: &'static str,
}

/// Counters of the network; cheap to clone, shared with the registry.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkMetrics {
    received_messages: Family<TrafficKindLabel, Counter>,
    published_messages: Family<TrafficKindLabel, Counter>,
    dropped_items: Family<TrafficKindLabel, Counter>,
    peer_faults: Family<TrafficKindLabel, Counter>,
    vote_path_repairs: Family<TrafficKindLabel, Counter>,
    pub(crate) bans: Counter,
    pub(crate) peers: Gauge,
    pub(crate) dials: Counter,
}

impl NetworkMetrics {
    /// Creates the metrics and registers them.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        metrics.declare(&mut MetricCatalog::new(registry));
        metrics
    }

    fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.counter(
            "axolotl_network_received_total",
            &["kind"],
            "Peer messages and requests delivered to the node, by kind",
            self.received_messages.clone(),
        );
        catalog.counter(
            "axolotl_network_published_total",
            &["kind"],
            "Gossip messages sent, by topic, and failures to send, by reason",
            self.published_messages.clone(),
        );
        catalog.counter(
            "axolotl_network_dropped_total",
            &["kind"],
            "Items dropped at a queue or rate limit, by kind",
            self.dropped_items.clone(),
        );
        catalog.counter(
            "axolotl_network_faults_total",
            &["kind"],
            "Peer faults, by kind",
            self.peer_faults.clone(),
        );
        catalog.counter(
            "axolotl_network_repairs_total",
            &["kind"],
            "Repair attempts after votes stopped flowing between this node and a validator, by kind",
            self.vote_path_repairs.clone(),
        );
        catalog.counter(
            "axolotl_network_bans_total",
            &[],
            "Times a peer was disconnected for its faults",
            self.bans.clone(),
        );
        catalog.gauge(
            "axolotl_network_peers",
            &[],
            "Peers that exchanged their status and answered a ping within 5 s",
            self.peers.clone(),
        );
        catalog.counter(
            "axolotl_network_dials_total",
            &[],
            "Dials started",
            self.dials.clone(),
        );
    }

    pub(crate) fn received(&self, kind: &'static str) {
        self.received_messages
            .get_or_create(&TrafficKindLabel { kind })
            .inc();
    }

    pub(crate) fn published(&self, kind: &'static str) {
        self.published_messages
            .get_or_create(&TrafficKindLabel { kind })
            .inc();
    }

    pub(crate) fn dropped(&self, kind: &'static str) {
        self.dropped_items
            .get_or_create(&TrafficKindLabel { kind })
            .inc();
    }

    pub(crate) fn dropped_count(&self, kind: &'static str) -> u64 {
        self.dropped_items
            .get_or_create(&TrafficKindLabel { kind })
            .get()
    }

    pub(crate) fn repair(&self, kind: &'static str) {
        self.vote_path_repairs
            .get_or_create(&TrafficKindLabel { kind })
            .inc();
    }

    pub(crate) fn fault(&self, kind: &'static str) {
        self.peer_faults
            .get_or_create(&TrafficKindLabel { kind })
            .inc();
    }
}

/// Declares the metrics of a network, for the documentation.
pub fn declare_metrics(catalog: &mut MetricCatalog<'_>) {
    NetworkMetrics::default().declare(catalog);
}
