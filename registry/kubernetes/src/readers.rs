//! Reader pods, which serve the blocks in the volume of a stopped node to the registry.

use axolotl_common::NodeId;
use axolotl_registry_runtime::{ReaderSpec, RuntimeFault};
use serde_json::json;

use super::{ClusterError, GRACE_S, Inner, PODS, Process, cluster::SECRETS, process};

/// Starts the reader of a node's volume, unless its pod exists. A pod that has ended is deleted, so
/// that the next call starts another.
pub(super) async fn start(inner: &Inner, spec: &ReaderSpec) -> Result<(), RuntimeFault> {
    let name = inner.options.reader_pod_name(&spec.node);
    if let Some(pod) = inner.cluster.pod(&name).await? {
        if matches!(process(&pod), Process::Ended(_)) {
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
    match inner.cluster.create(SECRETS, &secret).await {
        Err(error) if error.is_taken() => inner.cluster.update(SECRETS, &name, &secret).await?,
        created => created?,
    };

    let pod = inner.options.reader_pod(spec, &owner);
    match inner.cluster.create(PODS, &pod).await {
        Err(error) if !error.is_taken() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Deletes the reader of a node's volume, which releases the volume, and the Secret with its token.
pub(super) async fn remove(inner: &Inner, node: &NodeId) -> Result<(), ClusterError> {
    let name = inner.options.reader_pod_name(node);
    let Some(pod) = inner.cluster.pod(&name).await? else {
        return Ok(());
    };

    let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions" });
    inner.cluster.delete(SECRETS, &name, &options).await?;
    inner.delete(&pod, GRACE_S).await
}
