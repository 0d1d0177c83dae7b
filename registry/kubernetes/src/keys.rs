//! Destroys the key in the data of a removed node. Only a pod can access a volume, so the registry
//! creates a pod for this task.

use std::{fs, io, path::Path, time::Duration};

use axolotl_common::NodeId;
use axolotl_registry_runtime::{KEY_FILE, RuntimeFault};
use k8s_openapi::api::core::v1::Pod;
use tokio::time::{Instant, sleep};

use super::{
    KubernetesRuntimeState, POLL_INTERVAL,
    cluster::{KubernetesApiError, PODS},
    objects::GRACE_S,
    observe::{PodProcessState, has_succeeded, pod_name, process_state},
};

/// Time in which the pod must finish. Most machines have its image already.
const KEY_POD_TIMEOUT: Duration = Duration::from_secs(10);

/// Removes the key from a node's data directory. This is the command that the pod runs.
///
/// # Errors
/// When the file cannot be removed.
pub fn destroy_key(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(KEY_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl KubernetesRuntimeState {
    /// Runs a pod that destroys the key in a node's volume. If the pod does not finish in time, the
    /// next call waits for the same pod.
    pub(super) async fn destroy_key_in_volume(&self, node: &NodeId) -> Result<(), RuntimeFault> {
        let pods = self.pods_of(node).await?;
        if let Some(pod) = pods.iter().find(|pod| process_state(pod).may_run()) {
            let instance = format!("pod {}", pod_name(pod));
            return Err(RuntimeFault::Running { instance });
        }

        // If the data has been erased in the meantime, a pod would wait for its volume forever.
        if !self.has_claim(node).await? {
            return Ok(());
        }

        let owner = &self.owner_uid().await?;
        let object = self.options.key_pod(node, owner);
        match self.api_client.create(PODS, &object).await {
            Err(error) if !error.is_already_exists() => return Err(error.into()),
            _ => {}
        }

        let name = self.options.key_pod_name(node);
        let started_at = Instant::now();
        loop {
            let pod: Option<Pod> = self.api_client.pod(&name).await?;
            let state = pod.as_ref().map(process_state);
            if let (Some(pod), Some(PodProcessState::Ended(_))) = (&pod, state) {
                self.delete(pod, GRACE_S).await?;
                if has_succeeded(pod) {
                    return Ok(());
                }
            }

            if started_at.elapsed() >= KEY_POD_TIMEOUT {
                return Err(KubernetesApiError::StillRuns { pod: name }.into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
