//! The metrics of a replica, which it serves in either role.

use std::sync::atomic::AtomicU64;

use axolotl_metrics::Catalog;
use prometheus_client::{encoding::text, metrics::gauge::Gauge, registry::Registry};

use super::Leadership;

/// Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct ReplicaMetrics {
    active: Gauge<u64, AtomicU64>,
    store_available: Gauge<u64, AtomicU64>,
}

impl ReplicaMetrics {
    pub(crate) fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.gauge(
            "axolotl_registry_replica_active",
            &[],
            "1 on the active replica, 0 on a standby; absent without STORE_URL",
            self.active.clone(),
        );
        catalog.gauge(
            "axolotl_registry_store_available",
            &[],
            "1 while this replica reaches a quorum of etcd; absent without STORE_URL",
            self.store_available.clone(),
        );
    }

    /// Follows a change of the active replica.
    pub fn set(&self, leadership: &Leadership) {
        self.active.set((*leadership == Leadership::Own).into());
        let is_available = !matches!(leadership, Leadership::Unknown(_));
        self.store_available.set(is_available.into());
    }

    /// Returns these metrics alone, in Prometheus' text format.
    pub fn text(&self, is_halted: bool) -> String {
        let (mut registry, mut out) = (Registry::default(), String::new());
        let (mut catalog, halted) = (Catalog::new(&mut registry), Gauge::default());
        self.declare(&mut catalog);
        halted.set(is_halted.into());
        declare_halted(&mut catalog, halted);
        text::encode(&mut out, &registry).expect("writing to a String does not fail");
        out
    }
}

pub(crate) fn declare_halted(catalog: &mut Catalog<'_>, halted: Gauge<u64, AtomicU64>) {
    catalog.gauge(
        "axolotl_registry_halted",
        &[],
        "1 while no blocks are finalised; a standby reports it while no replica is active",
        halted,
    );
}
