//! Zones of pods: a label of the machines that run them, or else each machine by itself.
//!
//! Machines are objects outside of the namespace. Reading them takes a ClusterRole, which `deploy/kubernetes/overlays/zones`
//! has. Without it or the label, the machine's name is the zone: validators that share a host fail together in any case.

use std::collections::BTreeSet;

use axolotl_common::{Hash, Zone};
use axolotl_registry_core::instance::{ListedInstance, Machine};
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

/// Returns the zone of a machine that has no other. A name may have 253 characters, so a long one ends in its digest.
fn zone_of_host(name: &str) -> Option<Zone> {
    name.parse().ok().or_else(|| {
        let digest = Hash::sha256(name.as_bytes()).to_string();
        let (start, end) = (name.get(..Zone::MAX_LEN - 9)?, digest.get(2..10)?);
        format!("{start}-{end}").parse().ok()
    })
}

impl Inner {
    /// Reads the zones of machines that run these pods, each machine once.
    pub(super) async fn read_zones(&self, pods: &[Pod]) {
        for name in pods.iter().filter_map(machine) {
            if self.zones.lock().contains_key(name) {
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
            let mut zones = self.zones.lock();
            if zones.len() >= MAX_MACHINES {
                zones.clear();
            }
            zones.insert(name.clone(), zone);
        }
    }

    /// Returns the machines that are this zone by themselves, which no rule about the label keeps a pod off.
    pub(super) fn hosts_named(&self, zone: Option<&Zone>) -> BTreeSet<String> {
        let known = self.zones.lock();
        let hosts = known.iter().filter(|(name, label)| {
            label.is_none() && zone.is_some() && zone_of_host(name).as_ref() == zone
        });
        hosts.map(|(name, _)| name.clone()).collect()
    }

    /// Adds the machine to an instance that one of these pods runs, where its zone is known.
    pub(super) fn locate(&self, found: &mut ListedInstance, pods: &[Pod]) {
        let token = &found.instance.runtime_handle;
        let runs = |pod: &&Pod| token.split('/').next() == Some(identity(pod).0);
        let Some(name) = pods.iter().find(runs).and_then(machine) else {
            return;
        };
        // A machine that was not read yet may have a label.
        let known = self.zones.lock().get(name).cloned();
        let zone = known.and_then(|label| label.or_else(|| zone_of_host(name)));
        found.instance.machine = zone.map(|zone| Machine {
            name: name.clone(),
            zone: Some(zone),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_is_a_zone_of_its_own() {
        let zone = |name: &str| zone_of_host(name).unwrap().to_string();
        let cloud = "ip-10-0-1-2.eu-west-1.compute.internal";
        assert_eq!(zone(cloud), cloud);
        let [one, other] = [1, 2].map(|end| zone(&format!("{}.{end}", "a".repeat(100))));
        assert!(one != other && one.len() == Zone::MAX_LEN, "{one}");
    }
}
