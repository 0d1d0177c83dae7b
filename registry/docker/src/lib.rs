//! Runs nodes as containers of a Docker engine.
//!
//! The labels of a container or volume name its network, its node, and the store of the registry
//! that created it. The registry keeps no other state about them, so it can be killed at any
//! instruction: its next process finds them by their labels, and uses or removes them.
//!
//! *External* containers carry the network's labels but were created by something else, such as the
//! Compose file. They are watched and restarted, but never removed, except that an upgrade replaces
//! them with a copy that has the new image (`renew.rs`).
//!
//! The engine may stop, restart or hang. Every call therefore has a timeout, and the watcher
//! reconnects with back-off and then requests a full listing.
//!
//! Deviations: a container's state does not show whether it crashed, so a container that exited
//! while the registry was not watching counts as crashed and is restarted.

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
    BlockReaderSpec, NodeFile, Runtime, RuntimeError, RuntimeFault, RuntimeOperation, disk,
    retries::NodeFailureCounts, settings_digest,
};
use bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptions, ListContainersOptions, RemoveContainerOptions,
    StartContainerOptions, StopContainerOptions,
};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

pub use container::NETWORK_LABEL;
use container::{ContainerState, NODE_LABEL, NodeContainer, current_containers};
use engine::{DockerEngineClient, EngineError};
pub use engines::MultiEngineDockerRuntime;
use lives::ContainerExitTracker;
use releases::PinnedImages;

/// Seconds in which a node must end after SIGTERM.
const TERM_TIMEOUT_S: i32 = 8;
/// Timeout of a stop: the node's grace period plus the timeout of an ordinary call.
const STOP_TIMEOUT: Duration = Duration::from_secs(TERM_TIMEOUT_S as u64 + 5);
/// Timeout of the start of a container.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of containers.
#[derive(Clone, Debug)]
pub struct DockerOptions {
    /// The engine's address, as in `DOCKER_HOST`.
    pub engine_address: String,
    /// Directory with the certificates for TLS, as in `DOCKER_CERT_PATH`. If `None`, a `tcp://`
    /// engine is reached without TLS.
    pub tls_certificate_dir: Option<PathBuf>,
    /// The engine's machine, where there are several engines: nodes are then reached at ports of
    /// the machine.
    pub machine: Option<Machine>,
    /// Name of the network, and value of the label `org.axolotl.network`.
    pub network: String,
    pub node_image: String,
    /// File with the id of the image that nodes run. The images of upgrades are recorded beside it,
    /// in a file with the extension `pinned`.
    pub image_id_file: PathBuf,
    /// Derives the token of each node.
    pub token_derivation_key: TokenDerivationKey,
    /// Prefix of the names of containers, and of volumes after `axolotl_`.
    pub name_prefix: String,
    /// Random id of the registry's store, which marks the containers and volumes that it created.
    pub registry_store_id: String,
    /// URL at which containers reach this registry.
    pub registry_url: String,
    /// First host port for libp2p.
    pub first_p2p_port: u16,
    /// First host port for JSON-RPC.
    pub first_rpc_port: u16,
    /// Memory limit of a container, in bytes.
    pub memory_limit_bytes: u64,
    /// CPU limit of a container.
    pub cpu_limit_cores: Option<f64>,
    /// Additional environment variables of nodes.
    pub extra_node_environment: Vec<(String, String)>,
    /// Files that the nodes' settings refer to. Each container gets copies in its volume.
    pub node_files: Vec<NodeFile>,
}

impl DockerOptions {
    fn digest(&self) -> String {
        settings_digest(&self.extra_node_environment, &self.node_files)
    }
}

/// The state that the runtime shares with its watcher task.
struct DockerRuntimeState {
    options: DockerOptions,
    engine: DockerEngineClient,
    pinned_images: PinnedImages,
    exit_tracker: Mutex<ContainerExitTracker>,
    /// The ids of the containers that got their tokens from this process.
    containers_with_token: Mutex<BTreeSet<String>>,
    token_delivery_failures: NodeFailureCounts,
    /// Held while a container is created, because concurrent creations would choose the same ports.
    container_creation_lock: tokio::sync::Mutex<()>,
    /// Whether this process has determined the image that nodes run.
    has_chosen_node_image: AtomicBool,
    /// Whether the watcher has lost its connection to the engine and has not reconnected yet.
    is_event_stream_broken: AtomicBool,
}

/// Starts nodes as containers.
pub struct DockerRuntime {
    inner: Arc<DockerRuntimeState>,
    _watcher: AbortOnDropHandle<()>,
}

impl DockerRuntime {
    /// Returns a runtime that reports what happens through `changes`. Must be called inside a tokio
    /// runtime.
    pub fn new(options: DockerOptions, changes: mpsc::Sender<RuntimeChange>) -> Self {
        let inner = Arc::new(DockerRuntimeState {
            engine: DockerEngineClient::new(
                options.engine_address.clone(),
                options.tls_certificate_dir.clone(),
            ),
            pinned_images: PinnedImages::open(options.image_id_file.with_extension("pinned")),
            options,
            exit_tracker: Mutex::default(),
            containers_with_token: Mutex::default(),
            token_delivery_failures: NodeFailureCounts::default(),
            container_creation_lock: tokio::sync::Mutex::default(),
            has_chosen_node_image: AtomicBool::new(false),
            is_event_stream_broken: AtomicBool::new(false),
        });

        let watcher = tokio::spawn(watch::run(inner.clone(), changes));
        Self {
            inner,
            _watcher: AbortOnDropHandle::new(watcher),
        }
    }
}

impl DockerRuntimeState {
    /// Returns the containers of the network, or of one of its nodes.
    async fn containers(&self, node: Option<&NodeId>) -> Result<Vec<NodeContainer>, EngineError> {
        let mut labels = vec![format!("{NETWORK_LABEL}={}", self.options.network)];
        labels.push(match node {
            Some(node) => format!("{NODE_LABEL}={node}"),
            None => NODE_LABEL.to_owned(),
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

        let mut containers: Vec<NodeContainer> = listed
            .into_iter()
            .filter_map(|summary| {
                NodeContainer::from_summary(summary, &self.options.registry_store_id)
            })
            .map(|container| container.on_machine(self.options.machine.as_ref()))
            .collect();

        for container in &mut containers {
            // The engine's list lags behind its events. A container whose exit was reported is
            // listed as running for some milliseconds, and so would not be restarted.
            let has_exit_event = self.exit_tracker.lock().exit_of(&container.id).is_some();
            if container.state == ContainerState::Running
                && has_exit_event
                && !self.is_running(&container.id).await?
            {
                container.state = ContainerState::Exited;
            }
        }
        Ok(containers)
    }

    /// Returns the containers of a node that may just have been stopped. Inspects those that are
    /// listed as running, because a stop can return before the engine's list or its events show the
    /// exit.
    async fn inspected_containers(&self, node: &NodeId) -> Result<Vec<NodeContainer>, EngineError> {
        let mut containers = self.containers(Some(node)).await?;
        for container in &mut containers {
            if container.state == ContainerState::Running && !self.is_running(&container.id).await?
            {
                container.state = ContainerState::Exited;
            }
        }
        Ok(containers)
    }

    /// Returns whether a container is running, by inspecting it rather than trusting the list.
    async fn is_running(&self, id: &str) -> Result<bool, EngineError> {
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
        let containers = current_containers(self.containers(None).await?);

        // List the nodes whose container is gone too, so that they are restarted on their volumes.
        let mut volume_only_instances = self.volumes_as_instances().await?;
        volume_only_instances
            .retain(|listed| containers.iter().all(|c| c.node != listed.instance.node));

        self.install_missing_tokens(&containers).await;

        // Choose the nodes' image when the registry first starts, not when a replacement is needed.
        // If the image is missing, the first spawn reports the error.
        if !self.has_chosen_node_image.load(Ordering::Relaxed) && self.wanted_image().await.is_ok()
        {
            self.has_chosen_node_image.store(true, Ordering::Relaxed);
        }

        let exit_tracker = self.exit_tracker.lock();
        Ok(containers
            .iter()
            .map(|c| c.listed_instance(exit_tracker.exit_of(&c.id)))
            .chain(volume_only_instances)
            .collect())
    }

    async fn start(&self, id: &str) -> Result<(), EngineError> {
        let id = id.to_owned();
        self.engine
            .call_within(START_TIMEOUT, |docker| async move {
                docker
                    .start_container(&id, None::<StartContainerOptions>)
                    .await
                    .map(drop)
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
                    docker.stop_container(&id, Some(options)).await.map(drop)
                })
                .await,
        )
    }

    /// Kills a container, and has its exit count as a crash although the kill is deliberate.
    async fn crash(&self, id: &str) -> Result<(), EngineError> {
        self.exit_tracker.lock().expect_crash(id);

        let id = id.to_owned();
        let options = KillContainerOptions {
            signal: "SIGKILL".to_owned(),
        };
        let killed = self
            .engine
            .call(|docker| async move { docker.kill_container(&id, Some(options)).await });
        match killed.await {
            // The container has already exited.
            Err(error) if error.is_conflict() => Ok(()),
            other => ignore_missing(other),
        }
    }

    /// Removes a container that is being replaced, without reporting the removal. If the
    /// replacement fails to start, the old container is still on record, and a reported removal
    /// would count as an operator's decision to retire the node.
    async fn supersede(&self, id: &str) -> Result<(), EngineError> {
        self.exit_tracker.lock().supersede(id);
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

/// Treats it as success if the container or volume to be stopped or removed does not exist.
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
            started.map_err(|fault| RuntimeOperation::Start(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        async move {
            let found = self.inner.find_image(name).await;
            found.map_err(|error| {
                RuntimeOperation::Release {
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
            found.map_err(|error| RuntimeOperation::Check.failed(error))?;

            // The engine does not report free space. A single engine usually has the registry's
            // volume on the same disk.
            let options = &self.inner.options;
            let is_single_engine = options.machine.is_none();
            match options.image_id_file.parent().filter(|_| is_single_engine) {
                Some(dir) => {
                    disk::ensure_room(dir, 0).map_err(|fault| RuntimeOperation::Check.failed(fault))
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
                .map_err(|error| RuntimeOperation::List.failed(error))
        }
        .boxed()
    }

    fn stale(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeFault>> {
        async move {
            let digest = self.inner.options.digest();
            let mut containers = self.inner.containers(None).await?;
            containers.retain(|c| {
                c.origin == InstanceOrigin::Registry && c.state == ContainerState::Running
            });

            let stale = containers.into_iter().filter(|c| {
                c.settings_digest
                    .as_ref()
                    .is_some_and(|actual| *actual != digest)
            });
            Ok(stale.map(|c| c.node).collect())
        }
        .boxed()
    }

    fn start_reader<'a>(
        &'a self,
        spec: &'a BlockReaderSpec,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let started = Box::pin(readers::start(&self.inner, spec)).await;
            started.map_err(|fault| RuntimeOperation::Read(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn remove_reader<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = readers::remove(&self.inner, node).await;
            removed.map_err(|error| RuntimeOperation::Read(node.clone()).failed(error))
        }
        .boxed()
    }

    fn keeps_lease(&self) -> bool {
        true
    }

    fn load_lease(&self) -> BoxFuture<'_, Result<Option<String>, RuntimeError>> {
        async move {
            let loaded = lease::load(&self.inner.engine, &self.inner.options.network).await;
            loaded.map_err(|error| RuntimeOperation::Lease.failed(error))
        }
        .boxed()
    }

    fn store_lease<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let stored = lease::store(&self.inner.engine, &self.inner.options, text).await;
            stored.map_err(|error| RuntimeOperation::Lease.failed(error))
        }
        .boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        async move {
            let listed = self.inner.list().await;
            listed.map_err(|error| RuntimeOperation::List.failed(error))
        }
        .boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let stopped = self.inner.stop(&instance.runtime_handle).await;
            stopped.map_err(|error| RuntimeOperation::Stop(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let killed = self.inner.crash(&instance.runtime_handle).await;
            killed.map_err(|error| RuntimeOperation::Kill(instance.node.clone()).failed(error))
        }
        .boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        async move {
            let retired = self.inner.retire(node).await;
            retired.map_err(|fault| RuntimeOperation::Remove(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let emptied = self.inner.overwrite_key(node).await;
            emptied.map_err(|fault| RuntimeOperation::DestroyKey(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let removed = self.inner.remove_volumes(node).await;
            removed.map_err(|fault| RuntimeOperation::Erase(node.clone()).failed(fault))
        }
        .boxed()
    }
}
