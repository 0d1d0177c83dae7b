//! Metrics of the network.

use axolotl_metrics::Catalog;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// The label set of counters that are broken down by kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct Kind {
    kind: &'static str,
}

/// Counters of the network; cheap to clone, shared with the registry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics {
    received: Family<Kind, Counter>,
    published: Family<Kind, Counter>,
    dropped: Family<Kind, Counter>,
    faults: Family<Kind, Counter>,
    repairs: Family<Kind, Counter>,
    pub(crate) bans: Counter,
    pub(crate) peers: Gauge,
    pub(crate) dials: Counter,
}

impl Metrics {
    /// Creates the metrics and registers them.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        metrics.declare(&mut Catalog::new(registry));
        metrics.register_aliases(registry.sub_registry_with_prefix("network"));
        metrics
    }

    /// Registers the names of release 6eadb4c, which lack the prefix that a catalog requires.
    fn register_aliases(&self, registry: &mut Registry) {
        const HELP: &str = "Deprecated: use the same name with the prefix axolotl_";
        registry.register("received", HELP, self.received.clone());
        registry.register("published", HELP, self.published.clone());
        registry.register("dropped", HELP, self.dropped.clone());
        registry.register("faults", HELP, self.faults.clone());
        registry.register("bans", HELP, self.bans.clone());
        registry.register("peers", HELP, self.peers.clone());
        registry.register("dials", HELP, self.dials.clone());
    }

    fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.counter(
            "axolotl_network_received_total",
            &["kind"],
            "Peer messages and requests delivered to the node, by kind",
            self.received.clone(),
        );
        catalog.counter(
            "axolotl_network_published_total",
            &["kind"],
            "Gossip messages sent, by topic, and failures to send, by reason",
            self.published.clone(),
        );
        catalog.counter(
            "axolotl_network_dropped_total",
            &["kind"],
            "Items dropped at a queue or rate limit, by kind",
            self.dropped.clone(),
        );
        catalog.counter(
            "axolotl_network_faults_total",
            &["kind"],
            "Peer faults, by kind",
            self.faults.clone(),
        );
        catalog.counter(
            "axolotl_network_repairs_total",
            &["kind"],
            "Repair attempts after votes stopped flowing between this node and a validator, by kind",
            self.repairs.clone(),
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
        self.received.get_or_create(&Kind { kind }).inc();
    }

    pub(crate) fn published(&self, kind: &'static str) {
        self.published.get_or_create(&Kind { kind }).inc();
    }

    pub(crate) fn dropped(&self, kind: &'static str) {
        self.dropped.get_or_create(&Kind { kind }).inc();
    }

    pub(crate) fn dropped_so_far(&self, kind: &'static str) -> u64 {
        self.dropped.get_or_create(&Kind { kind }).get()
    }

    pub(crate) fn repair(&self, kind: &'static str) {
        self.repairs.get_or_create(&Kind { kind }).inc();
    }

    pub(crate) fn fault(&self, kind: &'static str) {
        self.faults.get_or_create(&Kind { kind }).inc();
    }
}

/// Declares the metrics of a network, for the documentation.
pub fn declare_metrics(catalog: &mut Catalog<'_>) {
    Metrics::default().declare(catalog);
}
