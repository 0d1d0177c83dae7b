//! Several Docker engines, each on a machine of its own.
//!
//! Every engine is followed as a single one is ([`DockerRuntime`]). This module decides which of them a call is for.
//!
//! An engine that does not answer is a machine that is gone. Its containers keep the state in which they were seen last, so
//! that no second one is started with the same key, and the silence of their nodes decides who is replaced. What is to be
//! stopped there ends when the engine answers again, and data there is kept until then.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use axolotl_common::{NodeId, Zone};
use axolotl_registry_core::instance::{
    Instance, InstanceExit, ListedInstance, Machine, RuntimeCapabilities, RuntimeChange, SpawnSpec,
};
use axolotl_registry_runtime::{Attempt, ReaderSpec, Runtime, RuntimeError, RuntimeFault};
use futures::future::{BoxFuture, FutureExt, join_all};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::timeout};

use super::{DockerOptions, DockerRuntime, readers};

/// Timeout of a listing: all engines are listed before anything is planned, and a machine without power is noticed by
/// its watcher only after some seconds.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Most containers of one machine that are to be stopped when it returns; further ones are stopped by the reconciler.
const MAX_UNWANTED: usize = 4_096;

/// What is known of the containers of one engine.
#[derive(Debug, Default)]
struct Seen {
    /// State at the last listing; before the first one, by the registry's store.
    found: Vec<ListedInstance>,
    /// Containers that were to be stopped while the engine did not answer.
    unwanted: BTreeSet<String>,
    /// Whether the last listing failed.
    is_away: bool,
}

struct MachineEngine {
    machine: Machine,
    runtime: DockerRuntime,
    seen: Mutex<Seen>,
}

/// Starts nodes as containers of several engines.
pub struct DockerEngines {
    engines: Vec<MachineEngine>,
}

impl DockerEngines {
    /// Returns a runtime that reports what happens through `changes`. Each of the options names a machine; `known` are the
    /// containers on record. Must be called inside a tokio runtime.
    pub fn new(
        options: Vec<DockerOptions>,
        known: &[ListedInstance],
        changes: &mpsc::Sender<RuntimeChange>,
    ) -> Self {
        let engines = options.into_iter().filter_map(|options| {
            let machine = options.machine.clone()?;
            if options.host.starts_with("tcp://") && options.certificates.is_none() {
                tracing::warn!(
                    "the Docker engine at {} is reached without TLS: anyone who can reach its port has \
                     root access there; set DOCKER_CERT_PATH, or use ssh://",
                    options.host
                );
            }
            let is_here = |found: &&ListedInstance| {
                let there = found.instance.machine.as_ref();
                there.is_some_and(|there| there.name == machine.name)
            };
            let seen = Seen {
                found: known.iter().filter(is_here).cloned().collect(),
                ..Seen::default()
            };
            Some(MachineEngine {
                runtime: DockerRuntime::new(options, changes.clone()),
                seen: Mutex::new(seen),
                machine,
            })
        });
        Self {
            engines: engines.collect(),
        }
    }

    /// Returns the engine of an instance.
    fn of(&self, machine: Option<&Machine>) -> Option<&MachineEngine> {
        let mut engines = self.engines.iter();
        engines.find(|engine| Some(&engine.machine.name) == machine.map(|machine| &machine.name))
    }

    /// Returns the engines for a new node: by zone, the first one first, then those with the fewest nodes.
    fn in_order(&self, zones: &[Zone]) -> Vec<&MachineEngine> {
        let mut engines: Vec<&MachineEngine> = self.engines.iter().collect();
        engines.sort_by_key(|engine| {
            let zone = engine.machine.zone.as_ref();
            let place = zones.iter().position(|wanted| Some(wanted) == zone);
            (place.unwrap_or(zones.len()), engine.running())
        });
        engines
    }

    async fn start(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeError> {
        let attempt = || Attempt::Start(spec.node.clone());
        // Anywhere else the node would have neither its key nor its blocks.
        let has_data = |engine: &&MachineEngine| match &spec.machine_with_node_data {
            Some(home) => engine.machine.name == home.name,
            None => engine.has_seen(&spec.node),
        };
        match (
            self.engines.iter().find(has_data),
            &spec.machine_with_node_data,
        ) {
            (Some(engine), _) if engine.answers() => return engine.start(spec).await,
            (Some(engine), _) => return Err(attempt().failed(away(&engine.machine))),
            (None, Some(home)) => return Err(attempt().failed(away(home))),
            (None, None) => {}
        }
        let mut fault = attempt().failed(RuntimeFault::NoMachine);
        for engine in self.in_order(&spec.preferred_zones) {
            if !engine.answers() {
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
        let mut found = None::<String>;
        for engine in &self.engines {
            if !engine.answers() {
                continue;
            }
            let id = engine.runtime.find_release(name).await?;
            if found.as_ref().is_some_and(|found| *found != id) {
                let (name, machine) = (name.to_owned(), engine.machine.name.clone());
                let attempt = Attempt::Release { name: name.clone() };
                return Err(attempt.failed(RuntimeFault::OtherImage { name, machine }));
            }
            found = Some(id);
        }
        found.ok_or_else(|| {
            let name = name.to_owned();
            Attempt::Release { name }.failed(RuntimeFault::NoMachine)
        })
    }

    async fn list_all(&self) -> Result<Vec<ListedInstance>, RuntimeError> {
        let listed = join_all(self.engines.iter().map(MachineEngine::list)).await;
        if listed.iter().all(Result::is_err) {
            // Then the registry is more likely to be the one that is cut off.
            return listed
                .into_iter()
                .collect::<Result<Vec<_>, _>>()
                .map(|all| all.concat());
        }
        let found = self.engines.iter().zip(listed);
        let found = found.flat_map(|(engine, listed)| {
            listed.unwrap_or_else(|_| engine.seen.lock().found.clone())
        });
        Ok(found.collect())
    }

    /// Does something to the data of a removed node, wherever it is. An engine that does not answer may have it, unless
    /// another one does.
    async fn change_data(&self, attempt: Attempt, node: &NodeId) -> Result<(), RuntimeError> {
        let (mut is_done, mut missing) = (false, None);
        for engine in &self.engines {
            if !engine.answers() {
                missing = Some(away(&engine.machine));
                continue;
            }
            let inner = &engine.runtime.inner;
            let volumes = inner.own_volumes(node).await;
            let volumes = volumes.map_err(|error| attempt.failed(error))?;
            if volumes.is_empty() {
                continue;
            }
            // It ran on while its machine was cut off.
            let ended = inner.end_all(node).await;
            ended.map_err(|error| attempt.failed(error))?;
            match attempt {
                Attempt::Erase(_) => engine.runtime.erase(node).await?,
                _ => engine.runtime.destroy_key(node).await?,
            }
            is_done = true;
        }
        match missing.filter(|_| !is_done) {
            Some(fault) => Err(attempt.failed(fault)),
            None => Ok(()),
        }
    }
}

fn away(machine: &Machine) -> RuntimeFault {
    RuntimeFault::MachineAway {
        machine: machine.name.clone(),
    }
}

impl MachineEngine {
    /// Whether the engine answered when it was last asked.
    fn answers(&self) -> bool {
        !self.runtime.inner.is_broken.load(Ordering::Relaxed)
    }

    /// Whether a container or volume of the node was here at the last listing.
    fn has_seen(&self, node: &NodeId) -> bool {
        let seen = self.seen.lock();
        seen.found.iter().any(|found| found.instance.node == *node)
    }

    /// Returns how many nodes run here.
    fn running(&self) -> usize {
        let seen = self.seen.lock();
        seen.found
            .iter()
            .filter(|found| found.exit.is_none())
            .count()
    }

    /// Starts a node that has its data here. What was to be stopped while the engine did not answer ends first: it would be
    /// taken for the node that is started now, and may run another release.
    async fn start(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeError> {
        let is_clear = self.seen.lock().unwanted.is_empty();
        if !is_clear {
            self.list().await?;
        }
        self.runtime.spawn(spec).await
    }

    /// Makes a call that is part of every listing, and so must not wait for a machine that is down.
    async fn ask<T>(
        &self,
        attempt: Attempt,
        call: BoxFuture<'_, Result<T, RuntimeError>>,
    ) -> Result<T, RuntimeError> {
        if self.answers()
            && let Ok(answer) = timeout(LIST_TIMEOUT, call).await
        {
            return answer;
        }
        Err(attempt.failed(away(&self.machine)))
    }

    /// Returns the nodes with data here; those of the last listing if the engine does not answer.
    async fn chain_data(&self) -> Vec<NodeId> {
        let is_away = self.seen.lock().is_away;
        if !is_away && let Ok(nodes) = self.ask(Attempt::List, self.runtime.chain_data()).await {
            return nodes;
        }
        let seen = self.seen.lock();
        seen.found
            .iter()
            .map(|found| found.instance.node.clone())
            .collect()
    }

    async fn list(&self) -> Result<Vec<ListedInstance>, RuntimeError> {
        let listed = self.ask(Attempt::List, self.runtime.list()).await;
        let was_away = std::mem::replace(&mut self.seen.lock().is_away, listed.is_err());
        let name = &self.machine.name;
        match &listed {
            Err(error) if !was_away => {
                tracing::warn!(machine = %name, %error, "the machine {name} is gone: {error}");
            }
            Ok(_) if was_away => tracing::info!(machine = %name, "the machine {name} is back"),
            _ => {}
        }
        let mut found = listed?;
        for found in &mut found {
            self.end_unwanted(found).await;
        }
        let mut seen = self.seen.lock();
        let is_here = |token: &String| {
            found
                .iter()
                .any(|one| one.instance.runtime_handle == *token)
        };
        seen.unwanted.retain(is_here);
        seen.found.clone_from(&found);
        drop(seen);
        Ok(found)
    }

    /// Ends a container that was to be stopped while the engine did not answer. Its node bears that as it bears the loss of
    /// power.
    async fn end_unwanted(&self, found: &mut ListedInstance) {
        let token = &found.instance.runtime_handle;
        if !self.seen.lock().unwanted.contains(token) {
            return;
        }
        if found.exit.is_none() && self.runtime.inner.crash(token).await.is_err() {
            return;
        }
        self.seen.lock().unwanted.remove(token);
        found.exit = Some(InstanceExit::Clean);
    }

    /// Leaves a container alone whose engine does not answer.
    fn leave(&self, instance: &Instance) {
        let (name, node) = (&self.machine.name, &instance.node);
        tracing::warn!(%node, machine = %name, "{name} is unreachable: {node} will be stopped when it is back");
        let mut seen = self.seen.lock();
        seen.found
            .retain(|found| found.instance.runtime_handle != instance.runtime_handle);
        if seen.unwanted.len() < MAX_UNWANTED {
            seen.unwanted.insert(instance.runtime_handle.clone());
        }
    }
}

impl Runtime for DockerEngines {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: true,
            // No compose file spans several machines.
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
            let present = self
                .engines
                .iter()
                .filter(|engine| !engine.seen.lock().is_away);
            let checks: Vec<_> = present
                .map(|engine| engine.ask(Attempt::Check, engine.runtime.check(release)))
                .collect();
            // A start tries every machine, so one is enough.
            let any = join_all(checks).await.into_iter().reduce(Result::or);
            any.unwrap_or_else(|| Err(Attempt::Check.failed(RuntimeFault::NoMachine)))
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
            let answering = self.engines.iter().filter(|engine| engine.answers());
            let all = join_all(answering.map(|engine| engine.runtime.stale())).await;
            Ok(all.into_iter().flatten().flatten().collect())
        }
        .boxed()
    }

    fn start_reader<'a>(&'a self, spec: &'a ReaderSpec) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let (attempt, mut fault) = (Attempt::Read(spec.node.clone()), RuntimeFault::NoData);
            for engine in &self.engines {
                if !engine.answers() {
                    fault = away(&engine.machine);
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
            let Some(engine) = self.of(instance.machine.as_ref()) else {
                return Ok(());
            };
            if engine.answers() {
                let stopped = engine.runtime.stop(instance).await;
                if stopped.is_ok() || engine.answers() {
                    return stopped;
                }
            }
            engine.leave(instance);
            Ok(())
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            match self.of(instance.machine.as_ref()) {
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
                has_data |= match engine.answers() {
                    true => engine.runtime.remove(node).await?,
                    // Perhaps: its data is looked for until the engine answers.
                    false => true,
                };
            }
            Ok(has_data)
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.change_data(Attempt::DestroyKey(node.clone()), node)
            .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.change_data(Attempt::Erase(node.clone()), node).boxed()
    }
}
