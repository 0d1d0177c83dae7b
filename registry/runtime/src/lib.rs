//! The [`Runtime`] trait, through which the registry starts and stops nodes, and its errors.
//!
//! A runtime knows nothing about chains or genesis. It starts an *instance* (a process, container
//! or pod) for a node's label and spawn attempt, finds the instances that an earlier registry
//! process started, and reports when an instance has ended.

pub mod disk;
mod node;
pub mod retries;

use std::{
    error::Error,
    fmt, io,
    path::{Path, PathBuf},
};

use axolotl_common::{NodeId, registry_api::Notice};
use axolotl_registry_core::{
    features::upgrades::setting::ReleaseSetting,
    instance::{Instance, ListedInstance, RuntimeCapabilities, RuntimeChange, SpawnSpec},
    types::disks::VolumeToExpand,
};
use futures::future::{BoxFuture, FutureExt, ready};
use strum::IntoStaticStr;
use tokio::sync::mpsc;

pub use node::{BlockReaderSpec, NodeFile, crash_of, node_settings, settings_digest};

/// File with the key in a node's data directory.
pub const KEY_FILE: &str = "node.key";
/// Capacity of the queue of unhandled changes. A runtime's watcher waits while the queue is full.
pub const CHANGE_QUEUE: usize = 256;

/// A request to a runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeOperation {
    /// Start a node.
    Start(NodeId),
    /// Stop a node.
    Stop(NodeId),
    /// Kill a node.
    Kill(NodeId),
    /// Remove a node.
    Remove(NodeId),
    /// Destroy the key in the data of a removed node.
    DestroyKey(NodeId),
    /// Remove the data of a removed node.
    Erase(NodeId),
    /// Start or stop the reader of a node's data.
    Read(NodeId),
    /// Find a release.
    Release {
        /// The release, as an operator named it.
        name: String,
    },
    /// List all instances.
    List,
    /// Find out whether a new node could be started.
    Check,
    /// Read or write the lease.
    Lease,
}

impl fmt::Display for RuntimeOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(node) => write!(f, "starting {node}"),
            Self::Stop(node) => write!(f, "stopping {node}"),
            Self::Kill(node) => write!(f, "killing {node}"),
            Self::Remove(node) => write!(f, "removing {node}"),
            Self::DestroyKey(node) => write!(f, "destroying the key of {node}"),
            Self::Erase(node) => write!(f, "removing the data of {node}"),
            Self::Read(node) => write!(f, "the reader for {node}"),
            Self::Release { name } => write!(f, "release {name}"),
            Self::List => f.write_str("listing nodes"),
            Self::Check => f.write_str("a new node cannot start"),
            Self::Lease => f.write_str("the registry's lease"),
        }
    }
}

impl RuntimeOperation {
    /// Returns the error of this attempt.
    pub fn failed(&self, fault: impl Into<RuntimeFault>) -> RuntimeError {
        RuntimeError {
            attempt: self.clone(),
            fault: fault.into(),
        }
    }
}

/// Why a runtime failed.
#[derive(Debug, thiserror::Error, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RuntimeFault {
    /// The system refused a call.
    #[error(transparent)]
    System(#[from] io::Error),
    /// A file or directory cannot be used.
    #[error("{path}: {source}")]
    File {
        /// Path of the file or directory.
        path: PathBuf,
        source: io::Error,
    },
    /// The file of a node's token cannot be written.
    #[error(transparent)]
    Secret(Box<dyn Error + Send + Sync>),
    /// The node's program does not start.
    #[error("{path}: {source}; NODE_BINARY sets the node binary")]
    Program { path: PathBuf, source: io::Error },
    /// The program of an upgrade does not start.
    #[error(
        "{path}: {source}; an upgrade selected this binary: restore it, or run `axolotl upgrade` \
         with another"
    )]
    Release { path: PathBuf, source: io::Error },
    /// A disk has too little free space.
    #[error(
        "the disk of {path} has {} MiB free, and {} MiB are needed; enlarge it, or delete the data of replaced nodes \
         with `axolotl nodes prune`", free >> 20, needed >> 20
    )]
    NoSpace {
        /// A directory on the disk.
        path: PathBuf,
        /// Free bytes.
        free: u64,
        /// Required bytes.
        needed: u64,
    },
    /// A node exited for lack of space.
    #[error("its disk is full; free some space or enlarge the volume")]
    DiskFull,
    /// The runtime has no place for a lease.
    #[error("this runtime cannot store it")]
    LeaseUnsupported,
    /// A call to the engine failed: to Docker, or to the API server of a Kubernetes cluster.
    #[error("{detail}")]
    Engine {
        /// Stable name of the fault.
        code: &'static str,
        /// The fault, and what a person might do.
        detail: String,
    },
    /// The file is not executable.
    #[error("{path} is not an executable file")]
    NoProgram { path: PathBuf },
    /// Another program uses the ports that a container publishes.
    #[error(
        "container {container}: {detail}; stop what uses the port, or change the port in the compose file"
    )]
    PortTaken {
        container: String,
        /// The engine's explanation, for people.
        detail: String,
    },
    /// All ports are in use.
    #[error("no free port of this machine from PORT_START={p2p} and RPC_PORT_START={rpc}")]
    NoPort {
        /// First libp2p port that was tried.
        p2p: u16,
        /// First JSON-RPC port that was tried.
        rpc: u16,
    },
    /// The request requires that the node is stopped.
    #[error("{instance} runs; it is to be stopped first")]
    Running {
        /// The running instance.
        instance: String,
    },
    /// The runtime has no data of the node.
    #[error("its data is gone")]
    NoData,
    /// The instance was removed meanwhile.
    #[error("its container was removed while it started")]
    Vanished,
    /// A process survives `SIGKILL`.
    #[error("process {pid} did not exit; it may be stuck in the kernel")]
    Undying { pid: u32 },
    /// The engine of a machine does not answer.
    #[error("the machine {machine} is unreachable; start it, or remove it from DOCKER_HOSTS")]
    MachineAway { machine: String },
    /// Docker engines have different images under the same name.
    #[error("{name} is another image on the machine {machine}; load the same one on every machine")]
    OtherImage { name: String, machine: String },
    /// None of several engines answers.
    #[error("no machine in DOCKER_HOSTS is reachable")]
    NoMachine,
    /// The instance belongs to another runtime.
    #[error("it is not a process")]
    NoProcess,
    /// This registry starts nothing.
    #[error("RUNTIME is none: start the node yourself")]
    Disabled,
    /// A test asked for this failure.
    #[error("a test asked for it")]
    Injected,
}

impl RuntimeFault {
    /// Returns a stable name, for programs and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Engine { code, .. } => code,
            other => other.into(),
        }
    }

    /// Returns a function that turns an I/O error into a fault of the file at `path`.
    pub fn file(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File { path, source }
    }
}

/// A failed request to a runtime.
#[derive(Debug, thiserror::Error)]
#[error("{attempt}: {fault}")]
pub struct RuntimeError {
    pub attempt: RuntimeOperation,
    pub fault: RuntimeFault,
}

impl RuntimeError {
    /// Returns the error in the form in which it is shown.
    pub fn notice(&self) -> Notice {
        Notice::new(self.fault.code(), self)
    }
}

/// Starts and stops instances of nodes.
///
/// A registry replica that was paused may make one more call after its successor has made the same
/// call or later ones. Every call is therefore idempotent, and names an instance by its runtime
/// handle or a node by its label, which is never reused.
pub trait Runtime: Send + Sync {
    /// Returns a name for people: `process`, `docker`, …
    fn name(&self) -> &'static str;

    /// Returns the runtime's capabilities.
    fn capabilities(&self) -> RuntimeCapabilities;

    /// Starts a new instance, or restarts an ended instance with its data. An instance that is
    /// already running is returned as it is. After an error, nothing runs.
    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>>;

    /// Finds a release that an operator names: the path of a program, or an image. Returns a name
    /// that pins exactly this release when used as [`SpawnSpec::program_path_or_image`].
    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>>;

    /// Checks that a new node could be started with `release`, or with the configured release if
    /// `None`, as far as that can be known without starting one. Cheap enough for every listing.
    fn check<'a>(&'a self, release: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Returns the nodes that have data which [`Self::spawn`] would use, running or not, whichever
    /// store created them. The volumes that a Compose file itself defines do not count.
    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>>;

    /// Returns the configured release, if changing that setting starts an upgrade in this runtime.
    fn declared_release(&self) -> BoxFuture<'_, Option<ReleaseSetting>> {
        ready(None).boxed()
    }

    /// Returns the running nodes that were started with other settings than a node gets now.
    fn stale(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeFault>> {
        ready(Ok(Vec::new())).boxed()
    }

    /// Requests a larger volume for a node, if this runtime expands volumes and is not doing so
    /// already. Returns the requested size in bytes. A repeated or late call never shrinks the
    /// volume.
    fn expand<'a>(
        &'a self,
        _volume: &'a VolumeToExpand,
    ) -> BoxFuture<'a, Result<Option<u64>, RuntimeFault>> {
        ready(Ok(None)).boxed()
    }

    /// Starts a reader, which serves the blocks of a stopped node, unless one is running. A reader
    /// cannot change the data, and exits by itself when the registry has no use for it.
    fn start_reader<'a>(
        &'a self,
        spec: &'a BlockReaderSpec,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Err(
            RuntimeOperation::Read(spec.node.clone()).failed(RuntimeFault::Disabled)
        ))
        .boxed()
    }

    /// Removes what is left of the reader of a node's data, where the runtime leaves anything.
    fn remove_reader<'a>(&'a self, _node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Ok(())).boxed()
    }

    /// Returns whether the runtime stores a lease. Only runtimes confined to a single machine do.
    fn keeps_lease(&self) -> bool {
        false
    }

    /// Returns the text that [`Self::store_lease`] stored last, unless it was deleted.
    fn load_lease(&self) -> BoxFuture<'_, Result<Option<String>, RuntimeError>> {
        ready(Ok(None)).boxed()
    }

    /// Replaces the lease, atomically and durably. The lease is stored with the nodes' data, so no
    /// backup of the registry contains it.
    fn store_lease<'a>(&'a self, _text: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        ready(Err(
            RuntimeOperation::Lease.failed(RuntimeFault::LeaseUnsupported)
        ))
        .boxed()
    }

    /// Lists every instance of this network, running or not, including the instances that an
    /// earlier registry process started. From this call on, the runtime reports their changes.
    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>>;

    /// Stops an instance and waits until it is gone: with SIGTERM first, then with SIGKILL.
    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Kills an instance with SIGKILL, so that its exit is reported as a crash. Does not wait for
    /// the exit, and does nothing if the instance has already ended.
    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Removes a stopped node that this registry created, but keeps its data. Returns whether there
    /// is any data. Does nothing when there is nothing to remove.
    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>>;

    /// Destroys the key in the data of a removed node, so that nobody votes with it again.
    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Removes the data of a removed node. Does nothing when there is none.
    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>>;
}

/// Returns the queue through which a runtime reports changes to the reconciler.
pub fn change_queue() -> (mpsc::Sender<RuntimeChange>, mpsc::Receiver<RuntimeChange>) {
    mpsc::channel(CHANGE_QUEUE)
}
