//! Readers of the volumes of stopped nodes, as pods.

use axolotl_common::NodeId;
use axolotl_registry_runtime::{ReaderSpec, RuntimeFault};

use super::{ClusterError, GRACE_S, Inner, PODS, Process, process};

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
    let pod = inner.options.reader_pod(spec, &inner.owner().await?);
    match inner.cluster.create(PODS, &pod).await {
        Err(error) if !error.is_taken() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Deletes the reader of a node's volume, which releases the volume.
pub(super) async fn remove(inner: &Inner, node: &NodeId) -> Result<(), ClusterError> {
    match inner
        .cluster
        .pod(&inner.options.reader_pod_name(node))
        .await?
    {
        Some(pod) => inner.delete(&pod, GRACE_S).await,
        None => Ok(()),
    }
}
