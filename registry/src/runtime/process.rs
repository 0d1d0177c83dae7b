//! Nodes as child processes of the registry.
//!
//! Each child has its own process group, writes its log to a file, and carries a marker
//! (`<store>/<node>/<spawn attempt>`) in its environment. A child outlives the registry, and the
//! restarted registry finds it by the marker. From then on, pid and start time identify the child.
//!
//! ```text
//! <nodes>/node3/data       the node's own data directory, kept for a while after the node is removed;
//!                          holds the file `stopped` if the node exited on purpose
//!               join_token its token
//!               ports.json its ports
//!               adopted    the marker of a process that this registry did not start
//!               log/node.log, node.log.1
//! <nodes>/.runtime/        the registry's lease, and spare copies of releases
//! ```

mod data;
mod handle;
mod lease;
mod limits;
mod readers;
mod releases;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{IpAddr, SocketAddr},
    os::unix::{fs::DirBuilderExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use axolotl_common::{
    NodeId,
    registry_api::RuntimeInfo,
    tokens::{TokenDerivationKey, TokenId},
};
use axolotl_service::{
    log_files::{self, LOG_INTERVAL, MAX_LOG_BYTES},
    proc_fs,
};
use futures::future::{BoxFuture, FutureExt, ready};
use parking_lot::Mutex;
use rustix::{
    fs::{Access, access},
    process::Signal,
};
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::CancellationToken;

pub use self::handle::ProcessHandle;
use self::{readers::HistoryReaderProcesses, releases::ReleaseCopies};
use super::{
    BlockReaderSpec, CrashCause, Instance, InstanceExit, InstanceOrigin, KEY_FILE, ListedInstance,
    NodeFile, PortBases, Runtime, RuntimeCapabilities, RuntimeChange, RuntimeError, RuntimeFault,
    RuntimeOperation, SpawnSpec, crash_of, disk,
    marker::{self, InstanceMarker, MARKER},
    node_settings,
    ports::Ports,
    program::program,
    settings_digest,
};
use crate::authority::write_token;

pub use self::limits::ProcessLimits;

/// How long a node may take to exit after SIGTERM.
const TERM_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a process may take to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// A node leaves this file in its data directory when it ends on purpose.
const STOPPED_MARKER: &str = "stopped";
/// File in a node's directory that stands in for the marker of a process that others started.
const ADOPTED_FILE: &str = "adopted";
/// Directory of the runtime's own files; no node can have this label.
const OWN_DIR: &str = ".runtime";

/// The settings with which nodes are started as child processes.
#[derive(Clone, Debug)]
pub struct ProcessOptions {
    pub node_binary: PathBuf,
    /// Directory of all nodes' directories.
    pub nodes_dir: PathBuf,
    /// Random name of the store: identifies the children of this registry.
    pub store_id: String,
    /// Address on which children listen, and which they advertise.
    pub listen_ip: IpAddr,
    /// The ports from which the children's ports are counted.
    pub port_bases: PortBases,
    /// URL at which children reach this registry.
    pub registry_url: String,
    /// Derives the token of each child.
    pub token_key: TokenDerivationKey,
    /// Limits of each child.
    pub limits: ProcessLimits,
    /// Additional environment variables of the children.
    pub extra_environment: Vec<(String, String)>,
    /// The files that the children's settings name. Children read them in place.
    pub files_named_in_settings: Vec<NodeFile>,
}

impl ProcessOptions {
    /// Returns the digest of the children's settings.
    ///
    /// Token files count as reloaded because children, unlike containers, see each edit of them.
    fn digest(&self) -> String {
        let mut files = self.files_named_in_settings.clone();
        for file in &mut files {
            file.is_hot_reloaded |= file.environment_variable_name == "RPC_TOKEN_FILE"
                || file.environment_variable_name == "READ_TOKEN_FILE";
        }
        settings_digest(&self.extra_environment, &files)
    }
}

/// A running node process whose exit the registry is waiting to report.
#[derive(Clone, Debug)]
struct WatchedNodeProcess {
    instance: Instance,
    /// Cancelled once the exit of the process has been reported.
    exit_reported: CancellationToken,
    /// Cancelled when the process is killed for using too much memory.
    killed_for_memory: CancellationToken,
}

impl WatchedNodeProcess {
    fn new(instance: Instance) -> Self {
        Self {
            instance,
            exit_reported: CancellationToken::new(),
            killed_for_memory: CancellationToken::new(),
        }
    }
}

/// Returns a handle that identifies one process even after its pid has been reused.
fn runtime_handle(pid: u32, start_time: u64) -> String {
    format!("{pid}/{start_time}")
}

/// Returns the start time in an instance's [`runtime_handle`].
fn start_time_of(instance: &Instance) -> u64 {
    let (_, start_time) = instance.runtime_handle.split_once('/').unwrap_or_default();
    start_time.parse().unwrap_or(0)
}

struct ProcessRuntimeState {
    options: ProcessOptions,
    runtime_change_sender: mpsc::Sender<RuntimeChange>,
    releases: ReleaseCopies,
    history_readers: HistoryReaderProcesses,
    /// Watched processes by pid; normally one for each managed node.
    watched_by_pid: Mutex<BTreeMap<u32, WatchedNodeProcess>>,
}

/// Starts nodes as child processes.
#[derive(Clone)]
pub struct ProcessRuntime(Arc<ProcessRuntimeState>);

fn classify_exit(status: ExitStatus) -> InstanceExit {
    match (status.code(), status.signal()) {
        (Some(0), _) => InstanceExit::Clean,
        (Some(status), _) => InstanceExit::Crash(crash_of(status)),
        (None, Some(signal)) => InstanceExit::Crash(CrashCause::Signal { signal }),
        (None, None) => InstanceExit::Crash(CrashCause::ExitStatusUnknown),
    }
}

impl ProcessRuntime {
    /// Returns a runtime that reports exits through `changes`. Must be called inside a tokio
    /// runtime.
    pub fn new(options: ProcessOptions, changes: mpsc::Sender<RuntimeChange>) -> Self {
        let runtime = Self(Arc::new(ProcessRuntimeState {
            releases: ReleaseCopies::new(options.nodes_dir.join(OWN_DIR).join("releases")),
            options,
            runtime_change_sender: changes,
            history_readers: HistoryReaderProcesses::default(),
            watched_by_pid: Mutex::default(),
        }));
        tokio::spawn(rotate_logs(Arc::downgrade(&runtime.0)));
        tokio::spawn(limits::watch_memory(Arc::downgrade(&runtime.0)));
        runtime
    }

    fn node_dir(&self, node: &NodeId) -> PathBuf {
        self.0.options.nodes_dir.join(node.as_str())
    }

    /// Runs file operations that may take long off the async threads.
    fn run_blocking<T: Send + 'static>(
        &self,
        attempt: RuntimeOperation,
        work: impl FnOnce(&Self) -> Result<T, RuntimeFault> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, RuntimeError>> {
        let runtime = self.clone();
        async move {
            let done = tokio::task::spawn_blocking(move || work(&runtime)).await;
            let done = done.unwrap_or_else(|error| Err(io::Error::from(error).into()));
            done.map_err(|fault| attempt.failed(fault))
        }
        .boxed()
    }

    /// Returns the program of a release, if it is executable.
    fn binary(&self, release: Option<&Path>) -> Result<PathBuf, RuntimeFault> {
        let binary = match release {
            Some(release) => self.0.releases.resolve(release),
            None => self.0.options.node_binary.clone(),
        };
        access(&binary, Access::EXEC_OK)
            .map_err(|error| self.unusable_program_fault(release, error.into()))?;
        Ok(binary)
    }

    /// Returns the fault for a program that cannot be run. The fault names the release if an
    /// upgrade selected the program, and the configured program otherwise.
    fn unusable_program_fault(&self, release: Option<&Path>, source: io::Error) -> RuntimeFault {
        let path = release.unwrap_or(&self.0.options.node_binary).to_owned();
        match release {
            Some(_) => RuntimeFault::Release { path, source },
            None => RuntimeFault::Program { path, source },
        }
    }

    /// Estimates the data size of a new node from the running nodes. Uses the median, because an
    /// archive node has more data and a joining node has less.
    fn typical_data_bytes(&self) -> u64 {
        let data_dir =
            |watched: &WatchedNodeProcess| self.node_dir(&watched.instance.node).join("data");
        let dirs: Vec<PathBuf> = self
            .0
            .watched_by_pid
            .lock()
            .values()
            .map(data_dir)
            .collect();

        let mut sizes: Vec<u64> = dirs.iter().map(|dir| disk::used_bytes(dir)).collect();
        sizes.sort_unstable();
        let middle = sizes.len().saturating_sub(1) / 2;
        sizes.get(middle).copied().unwrap_or(0)
    }

    /// Starts a node's process, or returns the process that already runs on its data.
    fn start(&self, spec: &SpawnSpec) -> Result<Instance, RuntimeFault> {
        if let Some(running) = self.running_instance(&spec.node) {
            return Ok(running);
        }

        let options = &self.0.options;
        let file_fault = RuntimeFault::file;
        let node_dir = self.node_dir(&spec.node);
        let data_dir = node_dir.join("data");
        let log_dir = node_dir.join("log");
        let marker = InstanceMarker {
            store_id: options.store_id.clone(),
            node: spec.node.clone(),
            spawn_attempt: spec.spawn_attempt,
        };

        // If a process that this registry did not start runs on the data, adopt that process.
        let adopted_file = node_dir.join(ADOPTED_FILE);
        if let Some((pid, start_time)) = data::running_node(&data_dir) {
            fs::write(&adopted_file, marker.to_string()).map_err(file_fault(&adopted_file))?;
            if let Some(instance) = self.watch_adopted(pid, start_time, &marker)? {
                return Ok(instance);
            }
        }
        remove_if_there(&adopted_file).map_err(file_fault(&adopted_file))?;

        let release = spec.program_path_or_image.as_deref().map(Path::new);
        let binary = self.binary(release)?;

        for dir in [&data_dir, &log_dir] {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(file_fault(dir))?;
        }

        let ports_file = node_dir.join("ports.json");
        let kept = Ports::read(&ports_file);
        let ports = Ports::choose(
            kept,
            options.port_bases,
            spec.node_number,
            options.listen_ip,
            &self.ports_of_others(&spec.node),
        )?;
        if kept != Some(ports) {
            let text = serde_json::to_vec(&ports).map_err(io::Error::from)?;
            fs::write(&ports_file, text).map_err(file_fault(&ports_file))?;
        }

        // A marker from an earlier run would make a crash of this run look like a clean exit.
        let stopped_marker = data_dir.join(STOPPED_MARKER);
        remove_if_there(&stopped_marker).map_err(file_fault(&stopped_marker))?;

        let log_file = log_dir.join("node.log");
        let stdout = log_files::open(&log_file).map_err(file_fault(&log_file))?;
        let stderr = log_files::open(&log_file).map_err(file_fault(&log_file))?;

        let token_file = node_dir.join("join_token");
        let token = options
            .token_key
            .token(TokenId::Instance(spec.node.clone()));
        write_token(&token_file, &token).map_err(|error| RuntimeFault::Secret(error.into()))?;

        if let Some(release) = release.filter(|release| *release != binary) {
            let release = release.display();
            let copy = binary.display();
            tracing::info!(node = %spec.node, %release, %copy, "the release is gone; running its spare copy");
        }

        let host = options.listen_ip.to_string();
        let mut command = tokio::process::Command::new(binary);
        command
            .arg("node")
            .env_clear()
            // Pass the memory limit explicitly, because there is no container to read it from.
            .envs(
                options
                    .limits
                    .memory_bytes
                    .map(|bytes| ("MEMORY_BUDGET", bytes.to_string())),
            )
            .envs(node_settings(spec, &options.extra_environment))
            .envs(
                options
                    .files_named_in_settings
                    .iter()
                    .map(|file| (&file.environment_variable_name, &file.source_path)),
            )
            .env(marker::DIGEST, options.digest())
            .env(MARKER, marker.to_string())
            .env("NODE_ID", spec.node.as_str())
            .env("IS_LEADER", spec.is_first_genesis_validator.to_string())
            .env("ROLE", spec.role())
            .env("PORT", ports.p2p.to_string())
            .env("HTTP_PORT", ports.http.to_string())
            .env("RPC_PORT", ports.rpc.to_string())
            .env("BIND_ADDR", &host)
            .env("ADVERTISE_ADDR", &host)
            .env("REGISTRY_URL", &options.registry_url)
            .env("JOIN_TOKEN_FILE", &token_file)
            .env("DATA_DIR", &data_dir)
            .current_dir(&node_dir)
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0);
        let mut child = options
            .limits
            .spawn(&mut command, spec.node_number)
            .map_err(|source| self.unusable_program_fault(release, source))?;

        let pid = child.id().unwrap_or_default();
        // The start time is 0 if the child has already exited. The task below reports that exit.
        let start_time = proc_fs::running(pid).map_or(0, |stat| stat.starttime);
        let watched = WatchedNodeProcess::new(self.instance(&marker, pid, start_time, Some(ports)));
        let instance = watched.instance.clone();
        self.0.watched_by_pid.lock().insert(pid, watched.clone());

        let runtime = self.clone();
        tokio::spawn(async move {
            let exit = match child.wait().await {
                Ok(status) => classify_exit(status),
                Err(error) => {
                    tracing::warn!(%error, "cannot determine a node's exit status");
                    InstanceExit::Crash(CrashCause::ExitStatusUnknown)
                }
            };
            runtime.report_exit(pid, watched, exit).await;
        });
        Ok(instance)
    }

    fn instance(
        &self,
        marker: &InstanceMarker,
        pid: u32,
        start_time: u64,
        ports: Option<Ports>,
    ) -> Instance {
        let address = ports.map(|ports| SocketAddr::new(self.0.options.listen_ip, ports.rpc));
        Instance {
            node: marker.node.clone(),
            spawn_attempt: marker.spawn_attempt,
            runtime_info: RuntimeInfo::Process { pid },
            runtime_handle: runtime_handle(pid, start_time),
            public_rpc_url: address.map(|address| format!("http://{address}")),
            machine: None,
        }
    }

    fn running_instance(&self, node: &NodeId) -> Option<Instance> {
        let watched = self.0.watched_by_pid.lock();
        watched
            .values()
            .map(|process| &process.instance)
            .find(|instance| instance.node == *node)
            .cloned()
    }

    /// Stops watching a process, and reports its exit to the reconciler.
    async fn report_exit(&self, pid: u32, watched: WatchedNodeProcess, exit: InstanceExit) {
        self.0.watched_by_pid.lock().remove(&pid);

        let exit = if watched.killed_for_memory.is_cancelled() {
            InstanceExit::Crash(CrashCause::OutOfMemory)
        } else {
            exit
        };
        let ended = RuntimeChange::Ended {
            node: watched.instance.node,
            runtime_handle: watched.instance.runtime_handle,
            exit,
        };

        // The send fails only if the registry is shutting down.
        let _ = self.0.runtime_change_sender.send(ended).await;
        watched.exit_reported.cancel();
    }

    /// Returns the ports that are saved in the directories of all other nodes.
    fn ports_of_others(&self, node: &NodeId) -> BTreeSet<u16> {
        let mut taken = BTreeSet::new();
        let Ok(entries) = fs::read_dir(&self.0.options.nodes_dir) else {
            return taken;
        };
        for entry in entries.flatten() {
            if entry.file_name().to_str() == Some(node.as_str()) {
                continue;
            }
            if let Some(ports) = Ports::read(&entry.path().join("ports.json")) {
                taken.extend(ports.all());
            }
        }
        taken
    }

    /// Watches a process that is not a child of this process, and reports its exit.
    fn watch_adopted(
        &self,
        pid: u32,
        start_time: u64,
        marker: &InstanceMarker,
    ) -> io::Result<Option<Instance>> {
        let Some(process) = ProcessHandle::open(pid, start_time)? else {
            return Ok(None);
        };

        let ports = Ports::read(&self.node_dir(&marker.node).join("ports.json"));
        let instance = self.instance(marker, pid, start_time, ports);
        let watched = WatchedNodeProcess::new(instance.clone());
        self.0.watched_by_pid.lock().insert(pid, watched.clone());

        let runtime = self.clone();
        tokio::spawn(async move {
            process.exited().await;
            let exit = runtime.infer_exit(&watched.instance.node);
            runtime.report_exit(pid, watched, exit).await;
        });
        Ok(Some(instance))
    }

    /// Returns the pid, start time and marker of a node's process that this store has adopted.
    fn adopted(&self, node: &NodeId) -> Option<(u32, u64, InstanceMarker)> {
        let node_dir = self.node_dir(node);
        let marker = InstanceMarker::parse(&fs::read_to_string(node_dir.join(ADOPTED_FILE)).ok()?)?;
        let (pid, start_time) = data::running_node(&node_dir.join("data"))?;
        (marker.store_id == self.0.options.store_id).then_some((pid, start_time, marker))
    }

    /// Infers how a node exited when its exit status is not available. A node that exits on purpose
    /// leaves [`STOPPED_MARKER`] in its data directory.
    fn infer_exit(&self, node: &NodeId) -> InstanceExit {
        if self
            .node_dir(node)
            .join("data")
            .join(STOPPED_MARKER)
            .exists()
        {
            InstanceExit::Clean
        } else {
            InstanceExit::Crash(CrashCause::ExitStatusUnknown)
        }
    }

    /// Returns the running instances, newest spawn attempt first, and then the nodes that have
    /// exited and left their data.
    fn list_instances(&self) -> io::Result<Vec<ListedInstance>> {
        let nodes_with_data = self.nodes_with_data()?;

        // A copy of the store in another directory finds the same markers, but must leave those
        // processes alone. Keep only the processes whose node has its files in this directory.
        let mut processes = marker::find(&self.0.options.store_id)?;
        processes.retain(|(.., marker)| self.node_dir(&marker.node).join("ports.json").exists());
        processes.extend(nodes_with_data.iter().filter_map(|node| self.adopted(node)));
        for (pid, start_time, marker) in processes {
            if !self.0.watched_by_pid.lock().contains_key(&pid) {
                // If the process has exited by now, its node is listed below because it has data.
                self.watch_adopted(pid, start_time, &marker)?;
            }
        }

        let mut instances: Vec<ListedInstance> = self
            .0
            .watched_by_pid
            .lock()
            .values()
            .map(|watched| ListedInstance {
                instance: watched.instance.clone(),
                created_by: InstanceOrigin::Registry,
                exit: None,
            })
            .collect();
        instances.sort_by_key(|listed| std::cmp::Reverse(listed.instance.spawn_attempt));

        for node in nodes_with_data {
            let is_listed = instances.iter().any(|listed| listed.instance.node == node);
            if !is_listed {
                instances.push(ListedInstance {
                    exit: Some(self.infer_exit(&node)),
                    created_by: InstanceOrigin::Registry,
                    instance: Instance {
                        node,
                        spawn_attempt: 0,
                        runtime_info: RuntimeInfo::Process { pid: 0 },
                        runtime_handle: String::new(),
                        public_rpc_url: None,
                        machine: None,
                    },
                });
            }
        }
        Ok(instances)
    }

    fn nodes_with_data(&self) -> io::Result<Vec<NodeId>> {
        let dir = &self.0.options.nodes_dir;
        if !dir.exists() {
            return Ok(Vec::new());
        }

        let mut nodes = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let label = entry
                .file_name()
                .to_str()
                .and_then(|name| name.parse().ok());
            if let Some(label) = label.filter(|_| entry.path().join("data").is_dir()) {
                nodes.push(label);
            }
        }
        Ok(nodes)
    }

    /// Returns the data directory of a node. Fails if the node is running.
    fn idle_data_dir(&self, node: &NodeId) -> Result<PathBuf, RuntimeFault> {
        match self.running_instance(node) {
            Some(_) => Err(RuntimeFault::Running {
                instance: node.to_string(),
            }),
            None => Ok(self.node_dir(node).join("data")),
        }
    }

    /// Frees the ports of a node; returns whether it has data.
    fn retire(&self, node: &NodeId) -> Result<bool, RuntimeFault> {
        let data = self.idle_data_dir(node)?;
        let ports = self.node_dir(node).join("ports.json");
        remove_if_there(&ports).map_err(RuntimeFault::file(&ports))?;
        Ok(data.is_dir())
    }

    fn remove_key(&self, node: &NodeId) -> Result<(), RuntimeFault> {
        let key = self.idle_data_dir(node)?.join(KEY_FILE);
        remove_if_there(&key).map_err(RuntimeFault::file(&key))
    }

    /// Removes the data of a node; its log stays for diagnosis.
    fn remove_data(&self, node: &NodeId) -> Result<(), RuntimeFault> {
        let data = self.idle_data_dir(node)?;
        match fs::remove_dir_all(&data) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(RuntimeFault::file(&data)(e)),
            _ => Ok(()),
        }
    }

    /// Kills a process; its watcher reports the exit.
    fn send_sigkill(instance: &Instance) -> Result<(), RuntimeFault> {
        let RuntimeInfo::Process { pid } = instance.runtime_info else {
            return Err(RuntimeFault::NoProcess);
        };
        if let Some(process) = ProcessHandle::open(pid, start_time_of(instance))? {
            process.signal(Signal::KILL)?;
        }
        Ok(())
    }

    /// Stops a process with SIGTERM, or with SIGKILL if it does not exit in time.
    async fn terminate(&self, instance: &Instance) -> Result<(), RuntimeFault> {
        let RuntimeInfo::Process { pid } = instance.runtime_info else {
            return Err(RuntimeFault::NoProcess);
        };
        let Some(process) = ProcessHandle::open(pid, start_time_of(instance))? else {
            return Ok(());
        };
        let watched = self.0.watched_by_pid.lock().get(&pid).cloned();

        for (signal, limit) in [(Signal::TERM, TERM_TIMEOUT), (Signal::KILL, KILL_TIMEOUT)] {
            process.signal(signal)?;
            if timeout(limit, process.exited()).await.is_ok() {
                // Do not return before the exit has been reported.
                if let Some(watched) = watched {
                    watched.exit_reported.cancelled().await;
                }

                // The registry itself stopped the node. Remove the marker, which would otherwise
                // suggest that the node should stay stopped.
                let stopped_marker = self
                    .node_dir(&instance.node)
                    .join("data")
                    .join(STOPPED_MARKER);
                return remove_if_there(&stopped_marker)
                    .map_err(RuntimeFault::file(&stopped_marker));
            }
            tracing::warn!(
                node = %instance.node,
                pid,
                "{} has not exited {} s after {signal:?}",
                instance.node,
                limit.as_secs()
            );
        }
        Err(RuntimeFault::Undying { pid })
    }
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

impl Runtime for ProcessRuntime {
    fn name(&self) -> &'static str {
        "process"
    }

    fn capabilities(&self) -> RuntimeCapabilities {
        RuntimeCapabilities {
            starts_nodes: true,
            creates_genesis_nodes: true,
        }
    }

    fn spawn<'a>(&'a self, spec: &'a SpawnSpec) -> BoxFuture<'a, Result<Instance, RuntimeError>> {
        async move {
            self.start(spec)
                .map_err(|fault| RuntimeOperation::Start(spec.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn find_release<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<String, RuntimeError>> {
        let name = name.to_owned();
        self.run_blocking(
            RuntimeOperation::Release { name: name.clone() },
            move |runtime| {
                let release = program(&name)?;
                runtime.0.releases.keep(Path::new(&release));
                Ok(release)
            },
        )
    }

    fn check<'a>(&'a self, release: Option<&'a str>) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let release = release.map(PathBuf::from);
        self.run_blocking(RuntimeOperation::Check, move |runtime| {
            let release = release.as_deref();
            let copies = &runtime.0.releases;
            if let Some(release) = release {
                copies.keep(release);
            }
            copies.prune(release);

            runtime.binary(release)?;
            disk::ensure_room(&runtime.0.options.nodes_dir, runtime.typical_data_bytes())
        })
    }

    fn chain_data(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeError>> {
        self.run_blocking(RuntimeOperation::List, |runtime| {
            let mut nodes = Vec::new();
            for node in runtime.nodes_with_data()? {
                let data = runtime.node_dir(&node).join("data");
                if data::has_chain(&data).map_err(RuntimeFault::file(&data))? {
                    nodes.push(node);
                }
            }
            nodes.sort();
            Ok(nodes)
        })
    }

    fn stale(&self) -> BoxFuture<'_, Result<Vec<NodeId>, RuntimeFault>> {
        let digest = self.0.options.digest();

        let watched = self.0.watched_by_pid.lock();
        let stale_nodes: Vec<NodeId> = watched
            .iter()
            .filter(|(pid, _)| marker::digest_of(**pid).is_some_and(|actual| actual != *digest))
            .map(|(_, process)| process.instance.node.clone())
            .collect();
        ready(Ok(stale_nodes)).boxed()
    }

    fn start_reader<'a>(
        &'a self,
        spec: &'a BlockReaderSpec,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let spec = spec.clone();
        self.run_blocking(RuntimeOperation::Read(spec.node.clone()), move |runtime| {
            let binary = runtime.binary(spec.program_or_image.as_deref().map(Path::new))?;
            let node_dir = runtime.node_dir(&spec.node);
            let url = &runtime.0.options.registry_url;
            runtime
                .0
                .history_readers
                .start(&spec, &binary, &node_dir, url)
        })
    }

    fn remove_reader<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.0.history_readers.remove(node);
        ready(Ok(())).boxed()
    }

    fn keeps_lease(&self) -> bool {
        true
    }

    fn load_lease(&self) -> BoxFuture<'_, Result<Option<String>, RuntimeError>> {
        let dir = self.0.options.nodes_dir.join(OWN_DIR);
        self.run_blocking(RuntimeOperation::Lease, move |_| {
            Ok(lease::load(&dir).map_err(io::Error::other)?)
        })
    }

    fn store_lease<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let dir = self.0.options.nodes_dir.join(OWN_DIR);
        let text = text.to_owned();
        self.run_blocking(RuntimeOperation::Lease, move |_| {
            Ok(lease::store(&dir, &text).map_err(io::Error::other)?)
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<ListedInstance>, RuntimeError>> {
        async move {
            self.list_instances()
                .map_err(|fault| RuntimeOperation::List.failed(fault))
        }
        .boxed()
    }

    fn stop<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            self.terminate(instance)
                .await
                .map_err(|fault| RuntimeOperation::Stop(instance.node.clone()).failed(fault))
        }
        .boxed()
    }

    fn kill<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let killed = Self::send_sigkill(instance)
            .map_err(|fault| RuntimeOperation::Kill(instance.node.clone()).failed(fault));
        ready(killed).boxed()
    }

    fn remove<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<bool, RuntimeError>> {
        async move {
            self.retire(node)
                .map_err(|fault| RuntimeOperation::Remove(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn destroy_key<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            self.remove_key(node)
                .map_err(|fault| RuntimeOperation::DestroyKey(node.clone()).failed(fault))
        }
        .boxed()
    }

    fn erase<'a>(&'a self, node: &'a NodeId) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            self.remove_data(node)
                .map_err(|fault| RuntimeOperation::Erase(node.clone()).failed(fault))
        }
        .boxed()
    }
}

/// Rotates the children's logs periodically, until the runtime is dropped.
async fn rotate_logs(runtime: std::sync::Weak<ProcessRuntimeState>) {
    let mut tick = tokio::time::interval(LOG_INTERVAL);
    loop {
        tick.tick().await;
        let Some(inner) = runtime.upgrade() else {
            return;
        };
        let nodes_dir = inner.options.nodes_dir.clone();
        drop(inner);

        let rotated = tokio::task::spawn_blocking(move || rotate_all(&nodes_dir, MAX_LOG_BYTES));
        if let Ok(Err(error)) = rotated.await {
            tracing::warn!(%error, "logs of nodes could not be cut");
        }
    }
}

fn rotate_all(nodes_dir: &Path, max_bytes: u64) -> io::Result<()> {
    if !nodes_dir.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(nodes_dir)? {
        let logs = entry?.path().join("log");
        if logs.is_dir() {
            log_files::rotate(&logs.join("node.log"), max_bytes)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
