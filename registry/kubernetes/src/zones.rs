//! Zones of pods: a label of the machines that run them.
//!
//! Machines are objects outside of the namespace. Reading them takes a ClusterRole, which `deploy/kubernetes/overlays/zones`
//! has; without it the zones are unknown.

use std::{
    collections::BTreeMap,
    sync::{MutexGuard, PoisonError},
};

use axolotl_common::Zone;
use axolotl_registry_core::instance::{Found, Machine};
use k8s_openapi::api::core::v1::Pod;

use super::{
    Inner,
    cluster::{ClusterError, Resource, core},
    observe::identity,
};

const NODES: Resource = core("nodes");
pub(super) const LABEL: &str = "topology.kubernetes.io/zone";
/// Most machines whose zones are remembered: Kubernetes supports clusters of 5,000.
const MAX_MACHINES: usize = 8_192;

fn machine(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

impl Inner {
    fn zones(&self) -> MutexGuard<'_, BTreeMap<String, Option<Zone>>> {
        self.zones.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the zones of machines that run these pods, each machine once.
    pub(super) async fn read_zones(&self, pods: &[Pod]) {
        for name in pods.iter().filter_map(machine) {
            if self.zones().contains_key(name) {
                continue;
            }
            let path = format!("/api/v1/nodes/{name}");
            let read = self.cluster.read(NODES, &path);
            let zone = match read.await {
                Ok(object) => {
                    let label = object["metadata"]["labels"][LABEL].as_str();
                    label.and_then(|text| text.parse().ok())
                }
                Err(ClusterError::Forbidden { .. } | ClusterError::Missing { .. }) => None,
                // The next listing asks again.
                Err(_) => return,
            };
            let mut zones = self.zones();
            if zones.len() >= MAX_MACHINES {
                zones.clear();
            }
            zones.insert(name.clone(), zone);
        }
    }

    /// Adds the machine to an instance that one of these pods runs, where its zone is known.
    pub(super) fn locate(&self, found: &mut Found, pods: &[Pod]) {
        let token = &found.instance.token;
        let runs = |pod: &&Pod| token.split('/').next() == Some(identity(pod).0);
        let Some(name) = pods.iter().find(runs).and_then(machine) else {
            return;
        };
        let zone = self.zones().get(name).cloned().flatten();
        found.instance.machine = zone.map(|zone| Machine {
            name: name.clone(),
            zone: Some(zone),
        });
    }
}
