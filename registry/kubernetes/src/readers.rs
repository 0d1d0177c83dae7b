//! Reader pods, which serve the blocks in the volume of a stopped node to the registry.

use axolotl_common::NodeId;
use axolotl_registry_runtime::{BlockReaderSpec, RuntimeFault};
use serde_json::json;

use super::{
    GRACE_S, KubernetesApiError, KubernetesRuntimeState, PODS, PodProcessState, cluster::SECRETS,
    process_state,
};

/// Starts the reader of a node's volume, unless its pod exists. A pod that has ended is deleted, so
/// that the next call starts another.
pub(super) async fn start(
    inner: &KubernetesRuntimeState,
    spec: &BlockReaderSpec,
) -> Result<(), RuntimeFault> {
    let name = inner.options.reader_pod_name(&spec.node);
    if let Some(pod) = inner.api_client.pod(&name).await? {
        if matches!(process_state(&pod), PodProcessState::Ended(_)) {
            inner.delete(&pod, GRACE_S).await?;
        }
        return Ok(());
    }
    if !inner.has_claim(&spec.node).await? {
        return Err(RuntimeFault::NoData);
    }

    // The node's Secret belongs to the node's pod, so the reader's token gets a Secret of its own.
    let owner = inner.owner_uid().await?;
    let secret = inner.options.reader_secret(spec, &owner);
    match inner.api_client.create(SECRETS, &secret).await {
        Err(error) if error.is_already_exists() => {
            inner.api_client.update(SECRETS, &name, &secret).await?
        }
        created => created?,
    };

    let pod = inner.options.reader_pod(spec, &owner);
    match inner.api_client.create(PODS, &pod).await {
        Err(error) if !error.is_already_exists() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Deletes the reader of a node's volume, which releases the volume, and the Secret with its token.
pub(super) async fn remove(
    inner: &KubernetesRuntimeState,
    node: &NodeId,
) -> Result<(), KubernetesApiError> {
    let name = inner.options.reader_pod_name(node);
    let Some(pod) = inner.api_client.pod(&name).await? else {
        return Ok(());
    };

    let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions" });
    inner.api_client.delete(SECRETS, &name, &options).await?;
    inner.delete(&pod, GRACE_S).await
}
