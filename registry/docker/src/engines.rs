//! Several Docker engines, each on a machine of its own.
//!
//! Each engine has its own [`DockerRuntime`]. This module routes every call to the right engine.
//!
//! If an engine does not answer, its machine counts as gone. Its containers keep their last known
//! state, so that no second container is started with the same key; whether a node is replaced
//! depends on whether the node itself falls silent. Requests to stop containers on that machine, or
//! to delete data there, are deferred until the engine answers again.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use axolotl_common::{NodeId, Zone};
use axolotl_registry_core::instance::{
    Instance, InstanceExit, ListedInstance, Machine, RuntimeCapabilities, RuntimeChange, SpawnSpec,
};
use axolotl_registry_runtime::{
    BlockReaderSpec, Runtime, RuntimeError, RuntimeFault, RuntimeOperation,
};
use futures::future::{BoxFuture, FutureExt, join_all};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::timeout};

use super::{DockerOptions, DockerRuntime, readers};

/// Timeout of a listing. It is short because planning waits for the listings of all engines, and a
/// watcher takes some seconds to notice that its machine has lost power.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of stops that are deferred until a machine returns. The reconciler stops any
/// further containers.
const MAX_DEFERRED_STOPS: usize = 4_096;

/// What is known of the containers of one engine.
#[derive(Debug, Default)]
struct KnownContainers {
    /// The result of the last listing or, before the first, what the registry's store recorded.
    last_listing: Vec<ListedInstance>,
    /// The ids of the containers that were to be stopped while the engine did not answer.
    container_ids_awaiting_stop: BTreeSet<String>,
    has_last_listing_failed: bool,
}

struct MachineEngine {
    machine: Machine,
    runtime: DockerRuntime,
    known_containers: Mutex<KnownContainers>,
}

/// Starts nodes as containers of several engines.
pub struct MultiEngineDockerRuntime {
    engines: Vec<MachineEngine>,
}

impl MultiEngineDockerRuntime {
    /// Returns a runtime that reports what happens through `changes`. Each of the options names a
    /// machine; `known` are the containers on record. Must be called inside a tokio runtime.
    pub fn new(
        options: Vec<DockerOptions>,
        known: &[ListedInstance],
        changes: &mpsc::Sender<RuntimeChange>,
    ) -> Self {
        let engines = options.into_iter().filter_map(|options| {
            let machine = options.machine.clone()?;
            if options.engine_address.starts_with("tcp://") && options.tls_certificate_dir.is_none() {
                tracing::warn!(
                    "the Docker engine at {} is reached without TLS: anyone who can reach its port has \
                     root access there; set DOCKER_CERT_PATH, or use ssh://",
                    options.engine_address
                );
            }

            let is_here = |listed: &&ListedInstance| {
                let listed_machine = listed.instance.machine.as_ref();
                listed_machine.is_some_and(|other| other.name == machine.name)
            };
            let known_containers = KnownContainers {
                last_listing: known.iter().filter(is_here).cloned().collect(),
                ..KnownContainers::default()
            };
            Some(MachineEngine {
                runtime: DockerRuntime::new(options, changes.clone()),
                known_containers: Mutex::new(known_containers),
                machine,
            })
        });
        Self {
            engines: engines.collect(),
        }
    }

    /// Returns the engine that runs on `machine`.
    fn engine_on(&self, machine: Option<&Machine>) -> Option<&MachineEngine> {
        self.engines
            .iter()
            .find(|engine| Some(&engine.machine.name) == machine.map(|machine| &machine.name))
    }

    /// Returns the engines in the order in which a new node tries them: by the position of their
    /// zone in `zones`, and then those with the fewest running nodes first.
    fn engines_by_preference(&self, zones: &[Zone]) -> Vec<&MachineEngine> {
        let mut engines: Vec<&MachineEngine> = self.engines.iter().collect();
        engines.sort_by_key(|engine| {
            let zone = engine.machine.zone.as_ref();
            let zone_rank = zones.iter().position(|wanted| Some(wanted) == zone);
            (zone_rank.unwrap_or(zones.len()), engine.running_count())
        });
        engines
    }

    async fn start(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeError> {
        let attempt = || RuntimeOperation::Start(spec.node.clone());

        // A node that has data must start on the machine with that data. Anywhere else it would
        // have neither its key nor its blocks.
        let has_data = |engine: &&MachineEngine| match &spec.machine_with_node_data {
            Some(home) => engine.machine.name == home.name,
            None => engine.had_node_at_last_listing(&spec.node),
        };
        match (
            self.engines.iter().find(has_data),
            &spec.machine_with_node_data,
        ) {
            (Some(engine), _) if engine.is_reachable() => return engine.start(spec).await,
            (Some(engine), _) => return Err(attempt().failed(unreachable_machine(&engine.machine))),
            (None, Some(home)) => return Err(attempt().failed(unreachable_machine(home))),
            (None, None) => {}
        }

        // The node is new, so it can start on any machine.
        let mut fault = attempt().failed(RuntimeFault::NoMachine);
        for engine in self.engines_by_preference(&spec.preferred_zones) {
            if !engine.is_reachable() {
                continue;
            }
            match engine.runtime.spawn(spec).await {
                Ok(instance) => return Ok(instance),
                Err(error) => {
                    tracing::warn!(
                        node = %spec.node, machine = %engine.machine.name, %error,
                        "{} is started on another machine if there is one", spec.node
                    );
                    fault = error;
                }
            }
        }
        Err(fault)
    }

    /// Finds an image, which must be the same on every machine that answers.
    async fn find_image(&self, name: &str) -> Result<String, RuntimeError> {
        let mut common_id = None::<String>;
        for engine in &self.engines {
            if !engine.is_reachable() {
                continue;
            }
            let id = engine.runtime.find_release(name).await?;
            if common_id.as_ref().is_some_and(|common_id| *common_id != id) {
                let name = name.to_owned();
                let machine = engine.machine.name.clone();
                let attempt = RuntimeOperation::Release { name: name.clone() };
                return Err(attempt.failed(RuntimeFault::OtherImage { name, machine }));
            }
            common_id = Some(id);
        }

        common_id.ok_or_else(|| {
            let name = name.to_owned();
            RuntimeOperation::Release { name }.failed(RuntimeFault::NoMachine)
        })
    }

    /// Lists the instances of all engines, using the last listing of any engine that fails.
    async fn list_all(&self) -> Result<Vec<ListedInstance>, RuntimeError> {
        let listed = join_all(self.engines.iter().map(MachineEngine::list)).await;
        if listed.iter().all(Result::is_err) {
            // If every engine fails, it is more likely the registry that is cut off. Report the
            // error.
            return listed
                .into_iter()
                .collect::<Result<Vec<_>, _>>()
                .map(|all| all.concat());
        }

        let instances = self
            .engines
            .iter()
            .zip(listed)
            .flat_map(|(engine, listed)| {
                listed.unwrap_or_else(|_| engine.known_containers.lock().last_listing.clone())
            });
        Ok(instances.collect())
    }

    /// Erases a removed node's data or destroys its key, as `attempt` says, on whichever machine
    /// has the data. Fails if the data was not found and an engine that might have it does not
    /// answer.
    async fn erase_data_or_key(
        &self,
        attempt: RuntimeOperation,
        node: &NodeId,
    ) -> Result<(), RuntimeError> {
        let mut is_done = false;
        let mut unreachable_fault = None;
        for engine in &self.engines {
            if !engine.is_reachable() {
                unreachable_fault = Some(unreachable_machine(&engine.machine));
                continue;
            }

            let inner = &engine.runtime.inner;
            let volumes = inner.own_volumes(node).await;
            let volumes = volumes.map_err(|error| attempt.failed(error))?;
            if volumes.is_empty() {
                continue;
            }

            // The node may have kept running while its machine was cut off.
            inner
                .kill_own_containers(node)
                .await
                .map_err(|error| attempt.failed(error))?;
            match attempt {
                RuntimeOperation::Erase(_) => engine.runtime.erase(node).await?,
                _ => engine.runtime.destroy_key(node).await?,
            }
            is_done = true;
        }

        match unreachable_fault.filter(|_| !is_done) {
            Some(fault) => Err(attempt.failed(fault)),
            None => Ok(()),
        }
    }
}

fn unreachable_machine(machine: &Machine) -> RuntimeFault {
    RuntimeFault::MachineAway {
        machine: machine.name.clone(),
    }
}

impl MachineEngine {
    /// Returns whether the engine answered when it was last asked.
    fn is_reachable(&self) -> bool {
        !self
            .runtime
            .inner
            .is_event_stream_broken
            .load(Ordering::Relaxed)
    }

    /// Returns whether a container or volume of the node was here at the last listing.
    fn had_node_at_last_listing(&self, node: &NodeId) -> bool {
        let known = self.known_containers.lock();
        known
            .last_listing
            .iter()
            .any(|listed| listed.instance.node == *node)
    }

    /// Returns how many nodes run here.
    fn running_count(&self) -> usize {
        let known = self.known_containers.lock();
        known
            .last_listing
            .iter()
            .filter(|listed| listed.exit.is_none())
            .count()
    }

    /// Starts a node that has its data on this machine.
    async fn start(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeError> {
        // Carry out deferred stops first, which a listing does. Otherwise an old container, which
        // may run another release, would be mistaken for the node being started.
        let has_deferred_stops = !self
            .known_containers
            .lock()
            .container_ids_awaiting_stop
            .is_empty();
        if has_deferred_stops {
            self.list().await?;
        }
        self.runtime.spawn(spec).await
    }

    /// Makes a call that is part of every listing, and so must not wait for a machine that is down.
    async fn call_if_reachable<T>(
        &self,
        attempt: RuntimeOperation,
        call: BoxFuture<'_, Result<T, RuntimeError>>,
    ) -> Result<T, RuntimeError> {
        if self.is_reachable()
            && let Ok(answer) = timeout(LIST_TIMEOUT, call).await
        {
            return answer;
        }
        Err(attempt.failed(unreachable_machine(&self.machine)))
    }

    /// Returns the nodes with data here; those of the last listing if the engine does not answer.
    async fn chain_data(&self) -> Vec<NodeId> {
        let is_away = self.known_containers.lock().has_last_listing_failed;
        if !is_away
            && let Ok(nodes) = self
                .call_if_reachable(RuntimeOperation::List, self.runtime.chain_data())
                .await
        {
            return nodes;
        }

        let known = self.known_containers.lock();
        known
            .last_listing
            .iter()
            .map(|listed| listed.instance.node.clone())
            .collect()
    }

    /// Lists the instances on this machine, carries out deferred stops, and remembers the result.
    async fn list(&self) -> Result<Vec<ListedInstance>, RuntimeError> {
        let listed = self
            .call_if_reachable(RuntimeOperation::List, self.runtime.list())
            .await;

        let was_away = std::mem::replace(
            &mut self.known_containers.lock().has_last_listing_failed,
            listed.is_err(),
        );
        let name = &self.machine.name;
        match &listed {
            Err(error) if !was_away => {
                tracing::warn!(machine = %name, %error, "the machine {name} is gone: {error}");
            }
            Ok(_) if was_away => tracing::info!(machine = %name, "the machine {name} is back"),
            _ => {}
        }

        let mut instances = listed?;
        for instance in &mut instances {
            self.apply_deferred_stop(instance).await;
        }

        let mut known = self.known_containers.lock();
        let is_listed = |container_id: &String| {
            instances
                .iter()
                .any(|listed| listed.instance.runtime_handle == *container_id)
        };
        known.container_ids_awaiting_stop.retain(is_listed);
        known.last_listing.clone_from(&instances);
        drop(known);
        Ok(instances)
    }

    /// Kills a container if it was to be stopped while the engine did not answer. The node
    /// tolerates the kill as it tolerates a loss of power.
    async fn apply_deferred_stop(&self, listed: &mut ListedInstance) {
        let container_id = &listed.instance.runtime_handle;
        if !self
            .known_containers
            .lock()
            .container_ids_awaiting_stop
            .contains(container_id)
        {
            return;
        }

        // If the kill fails, the stop stays deferred and the next listing tries again.
        if listed.exit.is_none() && self.runtime.inner.crash(container_id).await.is_err() {
            return;
        }
        self.known_containers
            .lock()
            .container_ids_awaiting_stop
            .remove(container_id);
        listed.exit = Some(InstanceExit::Clean);
    }

    /// Defers stopping a container until its engine answers again.
    fn defer_stop(&self, instance: &Instance) {
        let name = &self.machine.name;
        let node = &instance.node;
        tracing::warn!(%node, machine = %name, "{name} is unreachable: {node} will be stopped when it is back");

        let mut known = self.known_containers.lock();
        known
            .last_listing
            .retain(|listed| listed.instance.runtime_handle != instance.runtime_handle);
        if known.container_ids_awaiting_stop.len() < MAX_DEFERRED_STOPS {
            known
                .container_ids_awaiting_stop
                .insert(instance.runtime_handle.clone());
        }
    }
}

impl Runtime for MultiEngineDockerRuntime {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: true,
            // No Compose file spans several machines, so the registry must create these nodes
            // itself.
            creates_genesis_nodes: true,
        }
    }

    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>> {
        self.start(spec).boxed()
    }

    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        self.find_image(name).boxed()
    }

    fn check<'a>(&'a self, release: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let checks: Vec<_> = self
                .engines
                .iter()
                .filter(|engine| !engine.known_containers.lock().has_last_listing_failed)
                .map(|engine| {
                    engine.call_if_reachable(RuntimeOperation::Check, engine.runtime.check(release))
                })
                .collect();

            // A start tries every machine, so it is enough that one machine passes the check.
            let best_result = join_all(checks).await.into_iter().reduce(Result::or);
            best_result
                .unwrap_or_else(|| Err(RuntimeOperation::Check.failed(RuntimeFault::NoMachine)))
        }
        .boxed()
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        async move {
            let all = join_all(self.engines.iter().map(MachineEngine::chain_data)).await;
            let nodes: BTreeSet<NodeId> = all.into_iter().flatten().collect();
            Ok(nodes.into_iter().collect())
        }
        .boxed()
    }

    fn stale(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeFault>> {
        async move {
            let answering = self.engines.iter().filter(|engine| engine.is_reachable());
            let all = join_all(answering.map(|engine| engine.runtime.stale())).await;
            Ok(all.into_iter().flatten().flatten().collect())
        }
        .boxed()
    }

    fn start_reader<'a>(
        &'a self,
        spec: &'a BlockReaderSpec,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let attempt = RuntimeOperation::Read(spec.node.clone());
            let mut fault = RuntimeFault::NoData;
            for engine in &self.engines {
                if !engine.is_reachable() {
                    fault = unreachable_machine(&engine.machine);
                    continue;
                }
                match readers::volume(&engine.runtime.inner, &spec.node).await {
                    Ok(Some(_)) => return engine.runtime.start_reader(spec).await,
                    Ok(None) => {}
                    Err(error) => fault = error.into(),
                }
            }
            Err(attempt.failed(fault))
        }
        .boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        self.list_all().boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let Some(engine) = self.engine_on(instance.machine.as_ref()) else {
                return Ok(());
            };
            if engine.is_reachable() {
                let stopped = engine.runtime.stop(instance).await;
                if stopped.is_ok() || engine.is_reachable() {
                    return stopped;
                }
            }

            engine.defer_stop(instance);
            Ok(())
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            match self.engine_on(instance.machine.as_ref()) {
                Some(engine) => engine.runtime.kill(instance).await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        async move {
            let mut has_data = false;
            for engine in &self.engines {
                if engine.is_reachable() {
                    has_data |= engine.runtime.remove(node).await?;
                } else {
                    // The data may be on this machine. Assume so, so that the registry keeps
                    // looking for the data until the engine answers.
                    has_data = true;
                }
            }
            Ok(has_data)
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.erase_data_or_key(RuntimeOperation::DestroyKey(node.clone()), node)
            .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.erase_data_or_key(RuntimeOperation::Erase(node.clone()), node)
            .boxed()
    }
}
