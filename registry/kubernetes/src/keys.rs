//! Destroys the key in the data of a removed node. Only a pod reaches a volume, so one is made for that.

use std::{fs, io, path::Path, time::Duration};

use axolotl_common::NodeId;
use axolotl_registry_runtime::{KEY_FILE, RuntimeFault};
use k8s_openapi::api::core::v1::Pod;
use tokio::time::{Instant, sleep};

use super::{
    Inner, POLL,
    cluster::{ClusterError, PODS},
    objects::GRACE_S,
    observe::{Process, has_succeeded, identity, process},
};

/// Time in which the pod must have done its work: its image is on most machines already.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Removes the key of the node whose data directory this is: the command of the pod.
///
/// # Errors
/// When the file cannot be removed.
pub fn destroy_key(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(KEY_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl Inner {
    /// Has a pod destroy the key in a node's volume. A pod that has not finished in time is found by the next call.
    pub(super) async fn empty_key(&self, node: &NodeId) -> Result<(), RuntimeFault> {
        let pods = self.pods_of(node).await?;
        if let Some(pod) = pods.iter().find(|pod| process(pod).may_run()) {
            let instance = format!("pod {}", identity(pod).0);
            return Err(RuntimeFault::Running { instance });
        }
        // The data was erased meanwhile: a pod would wait for its volume for ever.
        if !self.has_claim(node).await? {
            return Ok(());
        }
        let owner = &self.owner().await?;
        let object = self.options.key_pod(node, owner);
        match self.cluster.create(PODS, &object).await {
            Err(error) if !error.is_taken() => return Err(error.into()),
            _ => {}
        }
        let name = self.options.key_pod_name(node);
        let begin = Instant::now();
        loop {
            let pod: Option<Pod> = self.cluster.pod(&name).await?;
            let state = pod.as_ref().map(process);
            if let (Some(pod), Some(Process::Ended(_))) = (&pod, state) {
                self.delete(pod, GRACE_S).await?;
                if has_succeeded(pod) {
                    return Ok(());
                }
            }
            if begin.elapsed() >= TIMEOUT {
                return Err(ClusterError::StillRuns { pod: name }.into());
            }
            sleep(POLL).await;
        }
    }
}
