//! A cluster of real processes: a registry with the process runtime, the nodes that it starts, and
//! nodes started by hand.

mod container;
mod nodes;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{DiscoverResponse, Event, Problem, StatusResponse};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{
    Timers, binaries, calls, checks,
    clock::{Clock, TRACER},
    events, files,
    ports::{Ports, free_port},
    processes::{self, Process, Signal},
    setup::{HandNode, Options, states},
    wait,
};

/// Timeout for a cluster to start or to be whole again.
pub const START: Duration = Duration::from_mins(1);
const SERVE: [&str; 2] = ["registry", "serve"];
/// Timeout for an orderly stop: nodes may take 8 s.
pub const STOP: Duration = Duration::from_secs(20);
/// Most time for one HTTP call.
pub const CALL: Duration = Duration::from_secs(5);

/// A running cluster.
pub struct Cluster {
    home: TempDir,
    options: Options,
    ports: Ports,
    http: reqwest::Client,
    registry: Option<Child>,
    own_children: Vec<Child>,
    /// The registry's last status. Node addresses stay valid while the registry is down.
    last_status: Option<StatusResponse>,
    is_finished: bool,
}

impl Cluster {
    /// Starts a cluster of `nodes` nodes and waits until all are healthy and make blocks.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start(nodes: usize) -> anyhow::Result<Self> {
        Self::start_with(nodes, Timers::Production).await
    }

    /// Works like [`Self::start`], with these timers.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start_with(nodes: usize, timers: Timers) -> anyhow::Result<Self> {
        let options = Options {
            nodes,
            registry_env: vec![timers.variable()],
        };
        let mut cluster = Self::prepare(options)?;
        cluster.start_registry()?;
        cluster.wait_healthy(nodes, START).await?;
        cluster.wait_rpc(nodes, START).await?;
        Ok(cluster)
    }

    /// Works like [`Self::start_with`], on a development chain with these fields in the `timing` of
    /// its genesis.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start_with_timing(
        nodes: usize,
        timers: Timers,
        timing: serde_json::Value,
    ) -> anyhow::Result<Self> {
        Self::start_with_template(nodes, timers, |template| {
            template["axolotl"]["timing"] = timing;
        })
        .await
    }

    /// Works like [`Self::start_with`], on a development chain whose genesis template is edited
    /// first.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start_with_template(
        nodes: usize,
        timers: Timers,
        edit: impl FnOnce(&mut serde_json::Value),
    ) -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(Options {
            nodes,
            registry_env: vec![timers.variable()],
        })?;
        let mut template = files::dev_template();
        edit(&mut template);
        let file = cluster.home().join("template.json");
        fs::write(&file, template.to_string())?;
        let variable = (
            "GENESIS_TEMPLATE_FILE".to_owned(),
            file.display().to_string(),
        );
        cluster.options.registry_env.push(variable);
        cluster.start_registry()?;
        cluster.wait_healthy(nodes, START).await?;
        cluster.wait_rpc(nodes, START).await?;
        Ok(cluster)
    }

    /// Prepares a cluster's directory and ports, without starting any process.
    ///
    /// # Errors
    /// When there is no room on disk or no free port.
    pub fn prepare(options: Options) -> anyhow::Result<Self> {
        let home = tempfile::Builder::new().prefix("axolotl-test-").tempdir()?;
        let http = axolotl_service::http_client::builder()
            .no_proxy()
            .timeout(CALL)
            .build()?;
        Ok(Self {
            home,
            options,
            ports: Ports::reserve()?,
            http,
            registry: None,
            own_children: Vec::new(),
            last_status: None,
            is_finished: false,
        })
    }

    /// Returns the directory of everything that belongs to the cluster.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns the log of a process that the test started, over all of its starts: `registry`,
    /// `gateway`, or a node's label.
    ///
    /// # Errors
    /// When no such process was started.
    pub fn log(&self, name: &str) -> anyhow::Result<String> {
        let path = self.home().join(format!("{name}.log"));
        fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
    }

    /// Returns the cluster's ports.
    pub fn ports(&self) -> Ports {
        self.ports
    }

    /// Returns the registry's data directory.
    pub fn registry_data(&self) -> PathBuf {
        self.home().join("registry")
    }

    /// Returns the variables that the registry is started with.
    pub fn registry_env(&self) -> Vec<(String, String)> {
        let home = self.home();
        let Ports {
            registry,
            p2p,
            http,
            rpc,
        } = self.ports;
        let minimum = self.options.nodes.min(2);
        let mut env: Vec<(String, String)> = [
            ("PORT", registry.to_string()),
            ("RUNTIME", "process".to_owned()),
            ("DATA_DIR", home.join("registry").display().to_string()),
            ("GENESIS_NODES", self.options.nodes.to_string()),
            ("MIN_NODES", minimum.to_string()),
            ("P2P_PORT_BASE", p2p.to_string()),
            ("HTTP_PORT_BASE", http.to_string()),
            ("RPC_PORT_BASE", rpc.to_string()),
            ("RUST_LOG", "info".to_owned()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into();
        env.extend(self.options.registry_env.iter().cloned());
        env
    }

    /// Starts the registry, which starts the nodes.
    ///
    /// # Errors
    /// When the binary is missing.
    pub fn start_registry(&mut self) -> anyhow::Result<()> {
        self.start_registry_with(&[])
    }

    /// Starts the registry again, and waits until it answers.
    ///
    /// # Errors
    /// When the binary is missing, or it does not answer.
    pub async fn restart_registry(&mut self) -> anyhow::Result<()> {
        self.start_registry()?;
        let this = &*self;
        wait::until("the registry", START, async || {
            this.get::<serde_json::Value>("/status").await.map(drop)
        })
        .await
    }

    /// Starts the registry with extra environment variables, which override the defaults.
    ///
    /// # Errors
    /// When the binary is missing.
    pub fn start_registry_with(&mut self, more: &[(String, String)]) -> anyhow::Result<()> {
        let mut env = self.registry_env();
        env.extend(more.iter().cloned());
        let child = self.spawn(&binaries::axolotl()?, &SERVE, &env, "registry.log")?;
        self.registry = Some(child);
        Ok(())
    }

    /// Starts a gateway, and returns a client of it once a node answers behind it.
    ///
    /// # Errors
    /// When the binary is missing, or no node answers.
    pub async fn start_gateway(&mut self) -> anyhow::Result<JsonRpcClient> {
        self.start_gateway_at(free_port()?).await
    }

    /// Works like [`Self::start_gateway`], at a port that others know already.
    ///
    /// # Errors
    /// When the binary is missing, or no node answers.
    pub async fn start_gateway_at(&mut self, port: u16) -> anyhow::Result<JsonRpcClient> {
        self.start_gateway_with(port, &[]).await
    }

    /// Works like [`Self::start_gateway`], without the development signer: it serves the methods of
    /// a node, and no others.
    ///
    /// # Errors
    /// When the binary is missing, or no node answers.
    pub async fn start_gateway_without_signer(&mut self) -> anyhow::Result<JsonRpcClient> {
        self.start_gateway_with(free_port()?, &[("DEV_ACCOUNTS", "never")])
            .await
    }

    /// Works like [`Self::start_gateway_at`], with extra environment variables, which override the
    /// defaults.
    ///
    /// # Errors
    /// When the binary is missing, or no node answers.
    pub async fn start_gateway_with(
        &mut self,
        port: u16,
        more: &[(&str, &str)],
    ) -> anyhow::Result<JsonRpcClient> {
        self.spawn_gateway(port, more)?;
        let client = JsonRpcClient::new(&format!("http://127.0.0.1:{port}"), CALL)?;
        wait::until("the gateway", START, async || {
            Ok(client.block_number().await?)
        })
        .await?;
        Ok(client)
    }

    /// Works like [`Self::start_gateway_with`], without waiting: for a gateway that refuses plain
    /// clients.
    ///
    /// # Errors
    /// When the binary is missing.
    pub fn spawn_gateway(&mut self, port: u16, more: &[(&str, &str)]) -> anyhow::Result<()> {
        let mut env = vec![
            ("GATEWAY_PORT".to_owned(), port.to_string()),
            ("REGISTRY_URL".to_owned(), self.registry_url()),
            ("AXOLOTL_HOME".to_owned(), self.home().display().to_string()),
        ];
        env.extend(
            more.iter()
                .map(|&(name, value)| (name.into(), value.into())),
        );
        let child = self.spawn(&binaries::axolotl()?, &["gateway"], &env, "gateway.log")?;
        self.own_children.push(child);
        Ok(())
    }

    /// Kills the registry (-9); its nodes go on.
    ///
    /// # Errors
    /// When it does not run.
    pub async fn kill_registry(&mut self) -> anyhow::Result<()> {
        let mut child = self.registry.take().context("the registry does not run")?;
        child.kill().await.context("killing the registry")
    }

    /// Starts a node directly, and not through the registry. Returns its process id.
    ///
    /// # Errors
    /// When the node's program is missing.
    pub fn start_hand(&mut self, node: &HandNode) -> anyhow::Result<u32> {
        let (env, label) = hand_env(node);
        self.spawn_node(&env, &label)
    }

    /// Works like [`Self::start_hand`], under a wall clock that the test sets.
    ///
    /// # Errors
    /// When a program is missing.
    pub fn start_hand_by(&mut self, node: &HandNode, clock: &Clock) -> anyhow::Result<()> {
        let (env, label) = hand_env(node);
        let program = binaries::axolotl()?;
        let log = format!("{label}.log");
        let child = self.spawn_with_clock(clock, &program, &["node"], env, &log)?;
        self.own_children.push(child);
        Ok(())
    }

    /// Works like [`Self::start_registry`], under a wall clock that the test sets.
    ///
    /// # Errors
    /// When a program is missing.
    pub fn start_registry_by(&mut self, clock: &Clock) -> anyhow::Result<()> {
        let program = binaries::axolotl()?;
        let env = self.registry_env();
        let child = self.spawn_with_clock(clock, &program, &SERVE, env, "registry.log")?;
        self.registry = Some(child);
        Ok(())
    }

    fn spawn_with_clock(
        &self,
        clock: &Clock,
        program: &Path,
        command: &[&str],
        mut env: Vec<(String, String)>,
        log: &str,
    ) -> anyhow::Result<Child> {
        for name in ["HOME", "PATH"] {
            let value = std::env::var(name).unwrap_or_default();
            env.push((name.to_owned(), value));
        }

        let clock_file = clock.file();
        let program = program.display().to_string();
        let arguments = [&["-c", TRACER, &clock_file, &program], command].concat();
        self.spawn(Path::new("python3"), &arguments, &env, log)
    }

    /// Restarts a node with its previous environment, when no registry is there to do so.
    ///
    /// # Errors
    /// When the node's program is missing.
    pub fn start_again(&mut self, node: &Process) -> anyhow::Result<u32> {
        let label = node.variable("NODE_ID").unwrap_or("node");
        self.spawn_node(&node.environment, &format!("{label}-again"))
    }

    fn spawn_node(&mut self, env: &[(String, String)], label: &str) -> anyhow::Result<u32> {
        let log = format!("{label}.log");
        let child = self.spawn(&binaries::axolotl()?, &["node"], env, &log)?;
        let pid = child.id().context("the node ended at once")?;
        self.own_children.push(child);
        Ok(pid)
    }

    /// Returns the settings of a node that the test starts itself. The node has its own directory
    /// and ports, and joins through the registry.
    ///
    /// # Errors
    /// When no port is free.
    pub fn hand(&self, label: &str) -> anyhow::Result<HandNode> {
        let token = self.registry_data().join("join_token");
        Ok(HandNode {
            data: self.home().join(label),
            p2p: free_port()?,
            http: free_port()?,
            rpc: free_port()?,
            env: vec![
                ("REGISTRY_URL".to_owned(), self.registry_url()),
                ("JOIN_TOKEN_FILE".to_owned(), token.display().to_string()),
            ],
        })
    }

    fn spawn(
        &self,
        program: &Path,
        arguments: &[&str],
        env: &[(String, String)],
        log: &str,
    ) -> anyhow::Result<Child> {
        let open = || {
            let path = self.home().join(log);
            File::options().create(true).append(true).open(path)
        };
        Command::new(program)
            .args(arguments)
            .env_clear()
            .envs(env.iter().map(|(name, value)| (name, value)))
            .current_dir(self.home())
            .stdin(Stdio::null())
            .stdout(open()?)
            .stderr(open()?)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {}", program.display()))
    }

    /// Returns the address of the registry.
    pub fn registry_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.registry)
    }

    /// Sends a `GET` request to the registry, and parses the response as JSON.
    ///
    /// # Errors
    /// When it does not answer, or not with 200.
    pub async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        calls::get(&self.http, &format!("{}{path}", self.registry_url())).await
    }

    /// Posts to the registry with the admin token.
    ///
    /// # Errors
    /// When it does not answer, or not with 2xx: then with status and body.
    pub async fn post<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> anyhow::Result<T> {
        let (status, text) = self.send(path, body, Some(&self.admin_token()?)).await?;
        ensure!(status.is_success(), "{path} answered {status}: {text}");
        serde_json::from_str(&text).with_context(|| format!("{path} answered {text}"))
    }

    /// Posts a request that the registry must refuse, and returns the status and the problem code.
    ///
    /// # Errors
    /// When it does not answer, takes the request, or gives no reason.
    pub async fn refused(
        &self,
        path: &str,
        body: &serde_json::Value,
        token: Option<&str>,
    ) -> anyhow::Result<(u16, String)> {
        let (status, text) = self.send(path, body, token).await?;
        ensure!(!status.is_success(), "{path} took {body}: {text}");
        let problem: Problem = serde_json::from_str(&text)
            .with_context(|| format!("{path} answered {status} with {text}"))?;
        Ok((status.as_u16(), problem.code))
    }

    /// Returns the registry's admin token.
    ///
    /// # Errors
    /// When the registry has not written it yet.
    pub fn admin_token(&self) -> anyhow::Result<String> {
        let path = self.registry_data().join("admin_token");
        let token =
            fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        Ok(token.trim().to_owned())
    }

    async fn send(
        &self,
        path: &str,
        body: &serde_json::Value,
        token: Option<&str>,
    ) -> anyhow::Result<(reqwest::StatusCode, String)> {
        let url = format!("{}{path}", self.registry_url());
        calls::post(&self.http, &url, body, token).await
    }

    /// Returns every event that the registry keeps, oldest first.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn events(&self) -> anyhow::Result<Vec<Event>> {
        events::read(&self.http, &self.registry_url()).await
    }

    /// Returns the registry's status.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn status(&mut self) -> anyhow::Result<StatusResponse> {
        let status: StatusResponse = self.get("/status").await?;
        if !status.nodes.is_empty() {
            self.last_status = Some(status.clone());
        }
        Ok(status)
    }

    /// Returns the registry's list of healthy nodes.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn discover(&self) -> anyhow::Result<DiscoverResponse> {
        self.get("/discover").await
    }

    /// Waits until `nodes` nodes are healthy.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_healthy(
        &mut self,
        nodes: usize,
        deadline: Duration,
    ) -> anyhow::Result<StatusResponse> {
        let this = &*self;
        let status = wait::until(&format!("{nodes} healthy nodes"), deadline, async || {
            let status: StatusResponse = this.get("/status").await?;
            ensure!(
                status.healthy_nodes == nodes,
                "{} healthy: {}",
                status.healthy_nodes,
                states(&status)
            );
            Ok(status)
        })
        .await?;
        self.last_status = Some(status.clone());
        Ok(status)
    }

    /// Waits until the JSON-RPC of `nodes` nodes answers with at least one block made.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_rpc(&mut self, nodes: usize, deadline: Duration) -> anyhow::Result<()> {
        let clients = self.rpcs()?;
        ensure!(clients.len() >= nodes, "{} RPC addresses", clients.len());
        for client in clients {
            let what = format!("the first block at {}", client.url());
            wait::until(&what, deadline, async || {
                let height = client.block_number().await?;
                ensure!(height > checks::origin(&client).await?, "height {height}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Reads the status again, so that later calls see where the nodes are now.
    ///
    /// # Errors
    /// When the registry does not answer.
    pub async fn refresh(&mut self) -> anyhow::Result<()> {
        self.status().await.map(drop)
    }

    /// Stops everything in order, as the stop script does, and makes sure that no process is left.
    ///
    /// # Errors
    /// When something stays.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.post::<serde_json::Value>("/shutdown", &serde_json::json!({}))
            .await?;
        // Nodes that the test started itself are not the registry's to stop.
        for pid in self.own_children.iter().filter_map(Child::id) {
            let _ = processes::signal(pid, Signal::TERM);
        }

        let this = &*self;
        // If the test sets the registry's clock, this child is the tracer that fakes the clock.
        let registry = self.registry.as_ref().and_then(Child::id);
        wait::until("the nodes to stop", STOP, async || {
            let mut left = this.processes();
            left.retain(|process| {
                process.program != "axolotl-registry" && Some(process.pid) != registry
            });
            ensure!(left.is_empty(), "still there: {left:?}");
            Ok(())
        })
        .await?;

        if let Some(mut registry) = self.registry.take() {
            let pid = registry.id().context("the registry ended by itself")?;
            processes::signal(pid, Signal::TERM)?;
            let ended = tokio::time::timeout(STOP, registry.wait()).await;
            let code = ended.context("the registry does not stop")??;
            ensure!(code.success(), "the registry ended with {code}");
        }
        let left = self.processes();
        ensure!(left.is_empty(), "processes are left: {left:#?}");
        Ok(())
    }

    /// Finishes a test in which two registries have started nodes. Stops the nodes first, because
    /// the second registry does not stop those of the first.
    ///
    /// # Errors
    /// As [`Self::stop`].
    pub async fn finish_after_take_over(self) -> anyhow::Result<()> {
        for node in self.node_processes().into_values() {
            processes::signal(node.pid, Signal::TERM)?;
        }
        self.finish().await
    }

    /// Ends a successful test: stops everything in order.
    ///
    /// # Errors
    /// As [`Self::stop`].
    pub async fn finish(mut self) -> anyhow::Result<()> {
        if self.registry.is_some() {
            self.stop().await?;
        }
        self.is_finished = true;
        Ok(())
    }
}

/// Returns the variables with which a node is started by hand, and its label.
fn hand_env(node: &HandNode) -> (Vec<(String, String)>, String) {
    let mut env: Vec<(String, String)> = [
        ("DATA_DIR", node.data.display().to_string()),
        ("PORT", node.p2p.to_string()),
        ("HTTP_PORT", node.http.to_string()),
        ("RPC_PORT", node.rpc.to_string()),
        ("ADVERTISE_ADDR", "127.0.0.1".to_owned()),
        ("RUST_LOG", "info".to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    env.extend(node.env.iter().cloned());
    let label = node.data.file_name().unwrap_or_default();
    (env, label.to_string_lossy().into_owned())
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.is_finished {
            eprintln!(
                "the test did not end well; the ends of its logs:\n{}",
                processes::log_tails(self.home.path())
            );
        }
        processes::kill_all_naming(self.home.path());
    }
}
