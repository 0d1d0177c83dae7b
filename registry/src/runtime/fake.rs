//! A runtime without processes, for tests of the reconciler.

use std::{collections::BTreeMap, sync::Arc};

use axolotl_common::{NodeId, registry_api::RuntimeInfo};
use futures::future::{BoxFuture, FutureExt, ready};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{
    CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance, Runtime,
    RuntimeCapabilities, RuntimeChange, RuntimeError, RuntimeFault, RuntimeOperation, SpawnSpec,
};

#[derive(Debug, Default)]
struct FakeRuntimeState {
    running_instances: BTreeMap<NodeId, Instance>,
    exited_instances: BTreeMap<NodeId, (Instance, InstanceExit)>,
    call_log: Vec<String>,
    remaining_spawn_failures: usize,
    next_pid: u32,
}

/// Simulates the instances on one machine. Clones share the instances, so a test can give a clone
/// to a second registry to model a machine that outlives the first registry.
#[derive(Clone, Debug)]
pub struct FakeRuntime {
    inner: Arc<Mutex<FakeRuntimeState>>,
    changes: mpsc::Sender<RuntimeChange>,
}

impl FakeRuntime {
    /// Returns a machine on which nothing runs.
    pub fn new(changes: mpsc::Sender<RuntimeChange>) -> Self {
        Self {
            inner: Arc::default(),
            changes,
        }
    }

    /// Returns a handle to the same machine that reports exits through another channel.
    pub fn reporting_to(&self, changes: mpsc::Sender<RuntimeChange>) -> Self {
        Self {
            inner: self.inner.clone(),
            changes,
        }
    }

    /// Makes the next `count` spawns fail.
    pub fn fail_spawns(&self, count: usize) {
        self.inner.lock().remaining_spawn_failures = count;
    }

    /// Returns the nodes that run now.
    pub fn running(&self) -> Vec<NodeId> {
        self.inner
            .lock()
            .running_instances
            .keys()
            .cloned()
            .collect()
    }

    /// Returns all commands to the runtime, in order: `spawn node1`, `stop node1`.
    pub fn history(&self) -> Vec<String> {
        self.inner.lock().call_log.clone()
    }

    /// Makes a node's instance exit, and reports the exit.
    pub async fn exit_instance(&self, node: &NodeId, exit: InstanceExit) {
        let ended = self.inner.lock().running_instances.remove(node);
        if let Some(instance) = ended {
            let node = instance.node.clone();
            let runtime_handle = instance.runtime_handle.clone();
            let ended_instance = (instance, exit.clone());
            self.inner
                .lock()
                .exited_instances
                .insert(node.clone(), ended_instance);

            // The send fails only if the receiver was dropped together with its registry.
            let _ = self
                .changes
                .send(RuntimeChange::Ended {
                    node,
                    runtime_handle,
                    exit,
                })
                .await;
        }
    }
}

impl Runtime for FakeRuntime {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: true,
            creates_genesis_nodes: true,
        }
    }

    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>> {
        let mut inner = self.inner.lock();
        inner.call_log.push(format!("spawn {}", spec.node));

        if inner.remaining_spawn_failures > 0 {
            inner.remaining_spawn_failures -= 1;
            let error = RuntimeOperation::Start(spec.node.clone()).failed(RuntimeFault::Injected);
            return ready(Err(error)).boxed();
        }
        if let Some(running) = inner.running_instances.get(&spec.node) {
            return ready(Ok(running.clone())).boxed();
        }

        inner.next_pid += 1;
        let instance = Instance {
            node: spec.node.clone(),
            spawn_attempt: spec.spawn_attempt,
            runtime_info: RuntimeInfo::Process {
                pid: inner.next_pid,
            },
            runtime_handle: inner.next_pid.to_string(),
            public_rpc_url: None,
            machine: None,
        };
        inner.exited_instances.remove(&spec.node);
        inner
            .running_instances
            .insert(spec.node.clone(), instance.clone());
        ready(Ok(instance)).boxed()
    }

    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        ready(Ok(name.to_owned())).boxed()
    }

    fn check<'a>(&'a self, _: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Ok(())).boxed()
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        let inner = self.inner.lock();
        let nodes = inner
            .running_instances
            .keys()
            .chain(inner.exited_instances.keys());
        ready(Ok(nodes.cloned().collect())).boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        let inner = self.inner.lock();
        let found = |instance: &Instance, ended: Option<&InstanceExit>| ListedInstance {
            instance: instance.clone(),
            created_by: InstanceOrigin::Registry,
            exit: ended.cloned(),
        };
        let running = inner
            .running_instances
            .values()
            .map(|instance| found(instance, None));
        let ended = inner
            .exited_instances
            .values()
            .map(|(instance, exit)| found(instance, Some(exit)));
        ready(Ok(running.chain(ended).collect())).boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.inner
            .lock()
            .call_log
            .push(format!("stop {}", instance.node));
        async {
            self.exit_instance(&instance.node, InstanceExit::Clean)
                .await;
            Ok(())
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.inner
            .lock()
            .call_log
            .push(format!("kill {}", instance.node));
        async {
            let exit = InstanceExit::Crash(CrashCause::Signal { signal: 9 });
            self.exit_instance(&instance.node, exit).await;
            Ok(())
        }
        .boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        let mut inner = self.inner.lock();
        inner.call_log.push(format!("remove {node}"));
        ready(Ok(inner.exited_instances.remove(node).is_some())).boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.inner
            .lock()
            .call_log
            .push(format!("destroy key {node}"));
        ready(Ok(())).boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.inner.lock().call_log.push(format!("erase {node}"));
        ready(Ok(())).boxed()
    }
}
