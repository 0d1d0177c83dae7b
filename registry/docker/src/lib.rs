//! Nodes as containers of a Docker engine.
//!
//! Labels name the network and the node of a container or volume, and the store of the registry that made it.
//! The registry keeps no other state about them: killed at any instruction, its next process finds containers
//! and volumes by their labels, and uses or removes them. Containers that others made with the labels of the
//! network (those of the compose file) are watched and started again, never removed; in an upgrade another container takes
//! the place of such a one (`renew.rs`).
//!
//! The engine may stop, restart or hang: every call has a timeout, and the watcher connects again with
//! back-off and then requests a listing of everything.
//!
//! Deviations: the state of a container does not show whether it crashed, so a container that ended while
//! nobody watched counts as crashed and is started again.

mod container;
mod create;
mod data;
mod engine;
mod engines;
mod image;
mod lease;
mod lives;
mod reach;
mod readers;
mod releases;
mod renew;
mod tokens;
mod watch;

use std::{
    collections::{BTreeSet, HashMap},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axolotl_common::{NodeId, tokens::TokenDerivationKey};
use axolotl_registry_core::instance::{
    Instance, InstanceOrigin, ListedInstance, Machine, RuntimeCapabilities, RuntimeChange,
    SpawnSpec,
};
use axolotl_registry_runtime::{
    Attempt, NodeFile, ReaderSpec, Runtime, RuntimeError, RuntimeFault, disk, retries::Retries,
    settings_digest,
};
use bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptions, ListContainersOptions, RemoveContainerOptions,
    StartContainerOptions, StopContainerOptions,
};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

pub use container::NETWORK as NETWORK_LABEL;
use container::{Container, Life, NETWORK, NODE, one_each};
use engine::{Engine, EngineError};
pub use engines::DockerEngines;
use lives::Lives;
use releases::PinnedImages;

/// Seconds in which a node must end after SIGTERM.
const TERM_TIMEOUT_S: i32 = 8;
/// Timeout of a stop: the node's time and that of a call.
const STOP_TIMEOUT: Duration = Duration::from_secs(TERM_TIMEOUT_S as u64 + 5);
/// Timeout of the start of a container.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of containers.
#[derive(Clone, Debug)]
pub struct DockerOptions {
    /// The engine's address, as in `DOCKER_HOST`.
    pub host: String,
    /// Directory with the certificates for TLS, as in `DOCKER_CERT_PATH`; `None`: a `tcp://` engine is reached without.
    pub certificates: Option<PathBuf>,
    /// The engine's machine, where there are several engines: nodes are then reached at ports of the machine.
    pub machine: Option<Machine>,
    /// Name of the network, and value of the label `org.axolotl.network`.
    pub network: String,
    /// Image of nodes.
    pub image: String,
    /// File with the id of the image that nodes run. Those of upgrades are recorded beside it, with the extension `pinned`.
    pub image_file: PathBuf,
    /// Derives the token of each node.
    pub tokens: TokenDerivationKey,
    /// Prefix of the names of containers, and of volumes after `axolotl_`.
    pub name_prefix: String,
    /// Random name of the store: identifies what this registry made.
    pub store_id: String,
    /// URL at which containers reach this registry.
    pub registry_url: String,
    /// First host port for libp2p.
    pub p2p_port: u16,
    /// First host port for JSON-RPC.
    pub rpc_port: u16,
    /// Memory of a container, in bytes.
    pub memory: u64,
    /// Most processors of a container.
    pub cpus: Option<f64>,
    /// Further environment of nodes.
    pub environment: Vec<(String, String)>,
    /// Files that their settings name. Each container gets copies in its volume.
    pub files: Vec<NodeFile>,
}

impl DockerOptions {
    fn digest(&self) -> String {
        settings_digest(&self.environment, &self.files)
    }
}

struct Inner {
    options: DockerOptions,
    engine: Engine,
    pinned: PinnedImages,
    lives: Mutex<Lives>,
    /// Containers that got their tokens from this process.
    served: Mutex<BTreeSet<String>>,
    token_retries: Retries,
    /// Held while containers are created: two at a time would choose the same ports.
    making: tokio::sync::Mutex<()>,
    /// Whether this process knows the image that nodes run.
    knows_image: AtomicBool,
    /// Whether the connection that reports events has broken and is not back.
    is_broken: AtomicBool,
}

/// Starts nodes as containers.
pub struct DockerRuntime {
    inner: Arc<Inner>,
    _watcher: AbortOnDropHandle<()>,
}

impl DockerRuntime {
    /// Returns a runtime that reports what happens through `changes`. Must be called inside a tokio runtime.
    pub fn new(options: DockerOptions, changes: mpsc::Sender<RuntimeChange>) -> Self {
        let inner = Arc::new(Inner {
            engine: Engine::new(options.host.clone(), options.certificates.clone()),
            pinned: PinnedImages::open(options.image_file.with_extension("pinned")),
            options,
            lives: Mutex::default(),
            served: Mutex::default(),
            token_retries: Retries::default(),
            making: tokio::sync::Mutex::default(),
            knows_image: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
        });
        let watcher = tokio::spawn(watch::run(inner.clone(), changes));
        Self {
            inner,
            _watcher: AbortOnDropHandle::new(watcher),
        }
    }
}

impl Inner {
    /// Returns the containers of the network, or of one of its nodes.
    async fn containers(&self, node: Option<&NodeId>) -> Result<Vec<Container>, EngineError> {
        let mut labels = vec![format!("{NETWORK}={}", self.options.network)];
        labels.push(match node {
            Some(node) => format!("{NODE}={node}"),
            None => NODE.to_owned(),
        });
        let options = ListContainersOptions {
            all: true,
            filters: Some(HashMap::from([("label".to_owned(), labels)])),
            ..ListContainersOptions::default()
        };
        let listed = self
            .engine
            .call(|docker| async move { docker.list_containers(Some(options)).await })
            .await?;
        let store = &self.options.store_id;
        let read = listed.into_iter();
        let read = read.filter_map(|c| Container::read(c, store));
        let machine = self.options.machine.as_ref();
        let mut containers: Vec<Container> = read.map(|c| c.on(machine)).collect();
        for container in &mut containers {
            // The engine's list is a moment behind its events: a container whose end was reported is
            // listed as running for some milliseconds, and would not be started again.
            let ended = self.lives.lock().end(&container.id).is_some();
            if container.life == Life::Runs && ended && !self.runs(&container.id).await? {
                container.life = Life::Ended;
            }
        }
        Ok(containers)
    }

    /// Returns the containers of a node that may just have been stopped. A stop can return before the engine's list or its
    /// events show the exit.
    async fn inspected_containers(&self, node: &NodeId) -> Result<Vec<Container>, EngineError> {
        let mut containers = self.containers(Some(node)).await?;
        for container in &mut containers {
            if container.life == Life::Runs && !self.runs(&container.id).await? {
                container.life = Life::Ended;
            }
        }
        Ok(containers)
    }

    /// Whether a container runs, by its own state.
    async fn runs(&self, id: &str) -> Result<bool, EngineError> {
        let name = id.to_owned();
        let inspected = self
            .engine
            .call(|docker| async move {
                docker
                    .inspect_container(&name, None::<InspectContainerOptions>)
                    .await
            })
            .await;
        match inspected {
            Ok(container) => Ok(container.state.and_then(|state| state.running) == Some(true)),
            Err(error) if error.is_missing() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn list(&self) -> Result<Vec<ListedInstance>, EngineError> {
        let containers = one_each(self.containers(None).await?);
        let mut volumes = self.found_volumes().await?;
        volumes.retain(|found| containers.iter().all(|c| c.node != found.instance.node));
        self.hand_tokens(&containers).await;
        // Decided at the first start, not when a replacement is needed. Without an image the first spawn reports it.
        if !self.knows_image.load(Ordering::Relaxed) && self.wanted_image().await.is_ok() {
            self.knows_image.store(true, Ordering::Relaxed);
        }
        let lives = self.lives.lock();
        let found = containers.iter().map(|c| c.found(lives.end(&c.id)));
        // A node whose container is gone is started again on its volume.
        Ok(found.chain(volumes).collect())
    }

    async fn start(&self, id: &str) -> Result<(), EngineError> {
        let id = id.to_owned();
        self.engine
            .call_within(START_TIMEOUT, |docker| async move {
                docker
                    .start_container(&id, None::<StartContainerOptions>)
                    .await
            })
            .await
    }

    /// Stops a container; the engine resumes a paused one first.
    async fn stop(&self, id: &str) -> Result<(), EngineError> {
        let id = id.to_owned();
        let options = StopContainerOptions {
            t: Some(TERM_TIMEOUT_S),
            ..StopContainerOptions::default()
        };
        ignore_missing(
            self.engine
                .call_within(STOP_TIMEOUT, |docker| async move {
                    docker.stop_container(&id, Some(options)).await
                })
                .await,
        )
    }

    /// Kills a container, whose end then counts as a crash although somebody asked for it.
    async fn crash(&self, id: &str) -> Result<(), EngineError> {
        self.lives.lock().expect_crash(id);
        let id = id.to_owned();
        let options = KillContainerOptions {
            signal: "SIGKILL".to_owned(),
        };
        let killed = self
            .engine
            .call(|docker| async move { docker.kill_container(&id, Some(options)).await });
        match killed.await {
            // It does not run any more.
            Err(error) if error.is_conflict() => Ok(()),
            other => ignore_missing(other),
        }
    }

    /// Removes a container that a new one replaces, without reporting that. If the new one fails to start, the old one is still on
    /// record, and its removal would count as an operator's decision to retire the node.
    async fn supersede(&self, id: &str) -> Result<(), EngineError> {
        self.lives.lock().supersede(id);
        self.discard(id).await
    }

    /// Removes a container that does not run; its volume stays.
    async fn discard(&self, id: &str) -> Result<(), EngineError> {
        let id = id.to_owned();
        ignore_missing(
            self.engine
                .call(|docker| async move {
                    docker
                        .remove_container(&id, None::<RemoveContainerOptions>)
                        .await
                })
                .await,
        )
    }
}

/// Accepts that a container or volume to be stopped or removed does not exist.
fn ignore_missing(result: Result<(), EngineError>) -> Result<(), EngineError> {
    match result {
        Err(error) if error.is_missing() => Ok(()),
        other => other,
    }
}

impl Runtime for DockerRuntime {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: true,
            creates_genesis_nodes: false,
        }
    }

    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>> {
        async move {
            let started = Box::pin(self.inner.spawn(spec)).await;
            started.map_err(|fault| Attempt::Start(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        async move {
            let found = self.inner.find_image(name).await;
            found.map_err(|error| {
                Attempt::Release {
                    name: name.to_owned(),
                }
                .failed(error)
            })
        }
        .boxed()
    }

    fn check<'a>(&'a self, release: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let found = self.inner.check_image(release).await;
            found.map_err(|error| Attempt::Check.failed(error))?;
            // The engine does not report free space. A single engine usually has the registry's volume on the same disk.
            let options = &self.inner.options;
            match options
                .image_file
                .parent()
                .filter(|_| options.machine.is_none())
            {
                Some(dir) => {
                    disk::ensure_room(dir, 0).map_err(|fault| Attempt::Check.failed(fault))
                }
                None => Ok(()),
            }
        }
        .boxed()
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        async move {
            let nodes = self.inner.nodes_with_volume().await;
            nodes
                .map(Vec::from_iter)
                .map_err(|error| Attempt::List.failed(error))
        }
        .boxed()
    }

    fn stale(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeFault>> {
        async move {
            let digest = self.inner.options.digest();
            let mut containers = self.inner.containers(None).await?;
            containers.retain(|c| c.origin == InstanceOrigin::Registry && c.life == Life::Runs);
            let stale = containers
                .into_iter()
                .filter(|c| c.settings.as_ref().is_some_and(|own| *own != digest));
            Ok(stale.map(|c| c.node).collect())
        }
        .boxed()
    }

    fn start_reader<'a>(&'a self, spec: &'a ReaderSpec) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let started = Box::pin(readers::start(&self.inner, spec)).await;
            started.map_err(|fault| Attempt::Read(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn remove_reader<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = readers::remove(&self.inner, node).await;
            removed.map_err(|error| Attempt::Read(node.clone()).failed(error))
        }
        .boxed()
    }

    fn keeps_lease(&self) -> bool {
        true
    }

    fn load_lease(&self) -> BoxFuture<'_, Result<Option<String>, RuntimeError>> {
        async move {
            let loaded = lease::load(&self.inner.engine, &self.inner.options.network).await;
            loaded.map_err(|error| Attempt::Lease.failed(error))
        }
        .boxed()
    }

    fn store_lease<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let stored = lease::store(&self.inner.engine, &self.inner.options, text).await;
            stored.map_err(|error| Attempt::Lease.failed(error))
        }
        .boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        async move {
            let listed = self.inner.list().await;
            listed.map_err(|error| Attempt::List.failed(error))
        }
        .boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let stopped = self.inner.stop(&instance.runtime_handle).await;
            stopped.map_err(|error| Attempt::Stop(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let killed = self.inner.crash(&instance.runtime_handle).await;
            killed.map_err(|error| Attempt::Kill(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        async move {
            let retired = self.inner.retire(node).await;
            retired.map_err(|fault| Attempt::Remove(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let emptied = self.inner.empty_key(node).await;
            emptied.map_err(|fault| Attempt::DestroyKey(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = self.inner.remove_volumes(node).await;
            removed.map_err(|fault| Attempt::Erase(node.clone()).failed(fault))
        }
        .boxed()
    }
}
