//! The metrics of a replica, which it serves both as the active replica and as a standby.

use std::sync::atomic::AtomicU64;

use axolotl_metrics::MetricCatalog;
use prometheus_client::{encoding::text, metrics::gauge::Gauge, registry::Registry};

use super::Leadership;

/// The gauges of a replica's role and of its access to etcd. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct ReplicaMetrics {
    is_active: Gauge<u64, AtomicU64>,
    is_store_available: Gauge<u64, AtomicU64>,
}

impl ReplicaMetrics {
    pub(crate) fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.gauge(
            "axolotl_registry_replica_active",
            &[],
            "1 on the active replica, 0 on a standby; absent without STORE_URL",
            self.is_active.clone(),
        );
        catalog.gauge(
            "axolotl_registry_store_available",
            &[],
            "1 while this replica reaches a quorum of etcd; absent without STORE_URL",
            self.is_store_available.clone(),
        );
    }

    /// Updates the gauges after a change of leadership.
    pub fn set(&self, leadership: &Leadership) {
        self.is_active.set((*leadership == Leadership::Own).into());
        let is_available = !matches!(leadership, Leadership::Unknown(_));
        self.is_store_available.set(is_available.into());
    }

    /// Returns these metrics alone, in Prometheus' text format.
    pub fn text(&self, is_halted: bool) -> String {
        let mut registry = Registry::default();
        let mut catalog = MetricCatalog::new(&mut registry);
        self.declare(&mut catalog);

        let halted = Gauge::default();
        halted.set(is_halted.into());
        declare_halted(&mut catalog, halted);

        let mut out = String::new();
        text::encode(&mut out, &registry).expect("writing to a String does not fail");
        out
    }
}

pub(crate) fn declare_halted(catalog: &mut MetricCatalog<'_>, halted: Gauge<u64, AtomicU64>) {
    catalog.gauge(
        "axolotl_registry_halted",
        &[],
        "1 while no blocks are finalised; a standby reports it while no replica is active",
        halted,
    );
}
