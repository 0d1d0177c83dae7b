//! Reads the files that node settings refer to, and finds the pods whose settings are outdated.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::NodeId;
use axolotl_registry_core::features::upgrades::setting::ReleaseSetting;
use axolotl_registry_runtime::settings_digest;
use k8s_openapi::{ByteString, api::core::v1::Pod};

use super::{
    KubernetesOptions, KubernetesRuntimeState,
    cluster::{CONFIG_MAPS, KubernetesApiError, Listed, PODS},
    observe,
};

/// The ConfigMap in which the Helm chart declares the nodes' image. Registry replicas consult it,
/// because their own settings lag behind during a rollout.
const DECLARED_IMAGE: &str = "registry-node-image";

/// Contents of the files that node settings name, by their key in the node's Secret.
pub(super) type FileContents = BTreeMap<String, ByteString>;

impl KubernetesOptions {
    /// Reads the files that node settings name, and adds the settings that are secrets themselves.
    /// Nothing is cached, because a renewed file must reach the next pod.
    pub(super) fn read_files(&self) -> Result<FileContents, KubernetesApiError> {
        let mut contents = FileContents::new();
        for file in &self.node_files {
            let bytes = file.read().map_err(KubernetesApiError::NodeFile)?;
            contents.insert(file.name(), ByteString(bytes));
        }

        for (name, value) in &self.extra_node_environment {
            if self.secret_variable_names.contains(name) {
                contents.insert(name.clone(), ByteString(value.clone().into_bytes()));
            }
        }
        Ok(contents)
    }

    /// Returns the digest of the settings that only a new pod picks up. The image is not included,
    /// because upgrades take care of it.
    pub(super) fn digest(&self) -> String {
        let cpus = self.cpu_limit_cores.map(|cpus| cpus.to_string());
        let pod_settings = [
            (
                "KUBERNETES_POD_TEMPLATE_FILE",
                self.pod_template.canonical(),
            ),
            ("KUBERNETES_NODE_MEMORY", self.pod_memory_size.clone()),
            ("NODE_CPUS", cpus.unwrap_or_default()),
        ];
        let mut settings = self.extra_node_environment.clone();
        settings.extend(pod_settings.map(|(name, value)| (name.to_owned(), value)));

        // These flags count only when set, as in release 0.7. Otherwise all its pods would be stale.
        for (name, is_set) in [
            ("ipv6", self.may_use_ipv6),
            ("assigned_user_ids", self.has_cluster_assigned_user_ids),
        ] {
            if is_set {
                settings.push((name.to_owned(), "true".to_owned()));
            }
        }
        settings_digest(&settings, &self.node_files)
    }
}

impl KubernetesRuntimeState {
    /// Returns the configured image of nodes. The image counts as current only if the API server
    /// confirms that the Helm chart declares the same image, or that its ConfigMap does not exist.
    pub(super) async fn release_setting(&self) -> ReleaseSetting {
        let release = self.options.node_image.clone();
        let is_current = match self.api_client.get(CONFIG_MAPS, DECLARED_IMAGE).await {
            Ok(declared) => declared["data"]["image"] == release.as_str(),
            Err(error) => error.is_missing(),
        };
        ReleaseSetting {
            release,
            is_still_declared: is_current,
        }
    }

    /// Returns the running nodes whose pods were created with other settings.
    pub(super) async fn stale(&self) -> Result<Vec<NodeId>, KubernetesApiError> {
        let pods: Listed<Pod> = self
            .api_client
            .list(PODS, &self.options.pod_selector())
            .await?;
        let digest = self.options.digest();

        let nodes: BTreeSet<NodeId> = pods
            .items
            .iter()
            .filter(|pod| observe::is_stale(pod, &digest))
            .filter_map(observe::node_of_pod)
            .collect();
        Ok(nodes.into_iter().collect())
    }
}
