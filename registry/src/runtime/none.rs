//! The runtime for `RUNTIME=none`: the operator starts the nodes, and the registry only watches.

use axolotl_common::NodeId;
use futures::future::{BoxFuture, FutureExt, ready};

use super::{
    Instance, ListedInstance, Runtime, RuntimeCapabilities, RuntimeError, RuntimeFault,
    RuntimeOperation, SpawnSpec,
};

/// Starts nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoRuntime;

impl Runtime for NoRuntime {
    fn name(&self) -> &'static str {
        "none"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: false,
            creates_genesis_nodes: false,
        }
    }

    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>> {
        let error = RuntimeOperation::Start(spec.node.clone()).failed(RuntimeFault::Disabled);
        ready(Err(error)).boxed()
    }

    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        let error = RuntimeOperation::Release {
            name: name.to_owned(),
        }
        .failed(RuntimeFault::Disabled);
        ready(Err(error)).boxed()
    }

    fn check<'a>(&'a self, _: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        // Starting nodes is the operator's job here, so there is nothing to warn of.
        ready(Ok(())).boxed()
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        ready(Ok(Vec::new())).boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        ready(Ok(Vec::new())).boxed()
    }

    fn stop<'a>(&'a self, _: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Ok(())).boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let error = RuntimeOperation::Kill(instance.node.clone()).failed(RuntimeFault::Disabled);
        ready(Err(error)).boxed()
    }

    fn remove<'a>(&'a self, _: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        ready(Ok(false)).boxed()
    }

    fn destroy_key<'a>(&'a self, _: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Ok(())).boxed()
    }

    fn erase<'a>(&'a self, _: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Ok(())).boxed()
    }
}
