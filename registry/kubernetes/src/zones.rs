//! The zones of pods, which come from a label of the machines that run them.
//!
//! Machines (`Node` objects) belong to no namespace, so reading them takes a ClusterRole, such as
//! the one in `deploy/kubernetes/overlays/zones`. Without that role or the label, each machine is a
//! zone of its own, named after it: validators that share a host fail together in any case.

use std::collections::BTreeSet;

use axolotl_common::{Hash, Zone};
use axolotl_registry_core::instance::{ListedInstance, Machine};
use k8s_openapi::api::core::v1::Pod;

use super::{
    KubernetesRuntimeState,
    cluster::{ApiResourceType, KubernetesApiError, core},
    observe::pod_name,
};

const NODES: ApiResourceType = core("nodes");
pub(super) const LABEL: &str = "topology.kubernetes.io/zone";
/// Most machines whose zones are remembered: Kubernetes supports clusters of 5,000.
const MAX_MACHINES: usize = 8_192;

fn machine(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

/// Returns the zone of a machine without a zone label. A machine's name may have 253 characters, so
/// a name that is too long for a zone is truncated, and ends in a part of its digest.
fn zone_of_host(name: &str) -> Option<Zone> {
    name.parse().ok().or_else(|| {
        let digest = Hash::sha256(name.as_bytes()).to_string();
        let prefix = name.get(..Zone::MAX_LEN - 9)?;
        let short_digest = digest.get(2..10)?;
        format!("{prefix}-{short_digest}").parse().ok()
    })
}

impl KubernetesRuntimeState {
    /// Reads the zones of machines that run these pods, each machine once.
    pub(super) async fn read_zones(&self, pods: &[Pod]) {
        for name in pods.iter().filter_map(machine) {
            if self.machine_zones.lock().contains_key(name) {
                continue;
            }

            let path = format!("/api/v1/nodes/{name}");
            let zone = match self.api_client.read(NODES, &path).await {
                Ok(object) => {
                    let label = object["metadata"]["labels"][LABEL].as_str();
                    label.and_then(|text| text.parse().ok())
                }
                Err(KubernetesApiError::Forbidden { .. } | KubernetesApiError::Missing { .. }) => {
                    None
                }
                // The next listing asks again.
                Err(_) => return,
            };

            let mut zones = self.machine_zones.lock();
            if zones.len() >= MAX_MACHINES {
                zones.clear();
            }
            zones.insert(name.clone(), zone);
        }
    }

    /// Returns the machines without a zone label that form `zone` by their name. An affinity on the
    /// label cannot keep a pod off these machines.
    pub(super) fn unlabelled_machines_in(&self, zone: Option<&Zone>) -> BTreeSet<String> {
        self.machine_zones
            .lock()
            .iter()
            .filter(|(name, label)| {
                label.is_none() && zone.is_some() && zone_of_host(name).as_ref() == zone
            })
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Sets the machine of an instance, if its pod is among `pods` and the machine's zone is known.
    pub(super) fn locate(&self, listed: &mut ListedInstance, pods: &[Pod]) {
        // The handle has the form `<pod name>/<uid>`.
        let handle = &listed.instance.runtime_handle;
        let runs_instance = |pod: &&Pod| handle.split('/').next() == Some(pod_name(pod));
        let Some(name) = pods.iter().find(runs_instance).and_then(machine) else {
            return;
        };

        // A machine that has not been read yet gets no zone, because it may have a zone label.
        let cached_label = self.machine_zones.lock().get(name).cloned();
        let zone = cached_label.and_then(|label| label.or_else(|| zone_of_host(name)));
        listed.instance.machine = zone.map(|zone| Machine {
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
