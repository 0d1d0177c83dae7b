//! Readers of the volumes of stopped nodes, as pods.

use axolotl_common::NodeId;
use axolotl_registry_runtime::{ReaderSpec, RuntimeFault};
use serde_json::json;

use super::{ClusterError, GRACE_S, Inner, PODS, Process, cluster::SECRETS, process};

/// Starts the reader of a node's volume, unless it runs. One that has ended is deleted, and the next call starts another.
pub(super) async fn start(inner: &Inner, spec: &ReaderSpec) -> Result<(), RuntimeFault> {
    if let Some(pod) = inner
        .cluster
        .pod(&inner.options.reader_pod_name(&spec.node))
        .await?
    {
        if matches!(process(&pod), Process::Ended(_)) {
            inner.delete(&pod, GRACE_S).await?;
        }
        return Ok(());
    }
    if !inner.has_claim(&spec.node).await? {
        return Err(RuntimeFault::NoData);
    }

    // The node's Secret goes with its pod, so the reader's token gets one of its own.
    let owner = inner.owner().await?;
    let secret = inner.options.reader_secret(spec, &owner);
    match inner.cluster.create(SECRETS, &secret).await {
        Err(error) if error.is_taken() => {
            let name = inner.options.reader_pod_name(&spec.node);
            inner.cluster.update(SECRETS, &name, &secret).await?
        }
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
