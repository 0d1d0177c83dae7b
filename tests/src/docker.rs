//! A cluster of real containers: the compose file as it stands, under a project, names, a network
//! and ports of its own, so that it meets neither another test nor somebody's own chain.

mod chain;
mod faults;
pub mod loss;

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeStatus, StatusResponse};
use tempfile::{NamedTempFile, TempDir};
use tokio::{process::Command, sync::OnceCell};

use crate::{
    Timers, binaries, calls,
    cluster::CALL,
    ports::{Ports, SPAN},
    setup::states,
    wait,
};

/// Most time for a command of Docker.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
/// The overlay that puts a filter before the engine's socket.
const FILTER_OVERLAY: &str = "docker-compose.filter.yml";
/// Tag of the images of the programs under test.
const TAG: &str = "test";
/// Nodes of the compose file.
pub const COMPOSE_NODES: u16 = 4;
/// Lines of each container's log that a failed test prints.
const LOG_TAIL_LINES: &str = "40";
/// The number of nodes whose logs a failed test prints.
const PRINTED_NODE_LOGS: u16 = 8;

static IMAGES: OnceCell<()> = OnceCell::const_new();

/// Runs a program to its end and returns what it printed.
///
/// # Errors
/// When it fails, with what it said.
pub async fn run(command: &mut Command) -> anyhow::Result<String> {
    run_within(COMMAND_TIMEOUT, command).await
}

/// Works like [`run`], with another timeout.
///
/// # Errors
/// As [`run`].
pub async fn run_within(timeout: Duration, command: &mut Command) -> anyhow::Result<String> {
    let command_line = format!("{:?}", command.as_std());
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(timeout, command.output())
        .await
        .with_context(|| format!("{command_line} does not end"))?
        .with_context(|| {
            format!("{command_line}: is Docker installed? scripts/test.sh installs it")
        })?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    ensure!(
        output.status.success(),
        "{command_line}: {}: {}{text}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(text)
}

/// Runs `docker`.
///
/// # Errors
/// As [`run`].
pub async fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    run(Command::new("docker").args(arguments)).await
}

/// Returns the name of the node's image, which [`images`] builds.
pub fn node_image() -> String {
    format!("axolotl-node:{TAG}")
}

/// Builds the images of the programs under test, unless `scripts/test.sh` has done that.
///
/// # Errors
/// When the programs are not built, or no engine answers.
pub async fn images() -> anyhow::Result<()> {
    if std::env::var_os("TEST_IMAGES_BUILT").is_some() {
        return Ok(());
    }
    IMAGES
        .get_or_try_init(|| async {
            binaries::axolotl()?;
            binaries::registry()?;
            let script = binaries::repository().join("scripts/build-images.sh");
            let mut command = Command::new(script);
            command.args(["--tag", TAG]);
            command.env("AXOLOTL_BIN", binaries::directory()?);
            run(&mut command).await.map(drop)
        })
        .await
        .copied()
}

/// A chain of containers.
pub struct DockerCluster {
    prefix: String,
    ports: Ports,
    environment: Vec<(String, String)>,
    /// Passed to Compose in place of the repository's `.env`.
    empty_env_file: NamedTempFile,
    /// What the scripts keep beside the containers.
    home: TempDir,
    http: reqwest::Client,
    /// The Compose program.
    program: String,
    /// A Compose file on top of `docker-compose.registry.yml`.
    overlay: Option<&'static str>,
    is_finished: bool,
}

impl DockerCluster {
    /// Starts the whole compose file and waits until `nodes` nodes are healthy and answer.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start() -> anyhow::Result<Self> {
        Self::prepare(&[]).await?.started().await
    }

    /// Works like [`Self::start`], with the engine's socket behind the filter of
    /// `docker-compose.filter.yml`.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start_behind_filter() -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(&[]).await?;
        cluster.overlay = Some(FILTER_OVERLAY);
        cluster.started().await
    }

    /// Works like [`Self::start`], with these timers.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start_with(timers: Timers) -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(&[]).await?;
        cluster.environment.push(timers.variable());
        cluster.overlay = Some("tests/compose.timers.yml");
        cluster.started().await
    }

    /// Works like [`Self::start`], with another Compose than the one on the `PATH`.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn start_by(program: String) -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(&[]).await?;
        cluster.program = program;
        cluster.started().await
    }

    async fn started(self) -> anyhow::Result<Self> {
        self.up(&[]).await?;
        self.wait_healthy(COMPOSE_NODES.into(), crate::cluster::START)
            .await?;
        Ok(self)
    }

    /// Prepares a cluster without starting any container. `more` holds extra variables of the
    /// Compose file.
    ///
    /// # Errors
    /// When there is no image, socket or free port.
    pub async fn prepare(more: &[(&str, &str)]) -> anyhow::Result<Self> {
        images().await?;
        let prefix = format!("axt{}-", std::process::id());
        let ports = Ports::reserve()?;
        let mut environment: Vec<(String, String)> = [
            (
                "COMPOSE_PROJECT_NAME",
                prefix.trim_end_matches('-').to_owned(),
            ),
            ("AXOLOTL_PREFIX", prefix.clone()),
            ("DOCKER_NETWORK", format!("{prefix}net")),
            ("DOCKER_IMAGE", node_image()),
            ("REGISTRY_IMAGE", format!("axolotl-registry:{TAG}")),
            ("REGISTRY_PORT", ports.registry.to_string()),
            ("PORT_START", ports.p2p.to_string()),
            ("RPC_PORT_START", (ports.rpc + COMPOSE_NODES).to_string()),
            ("GATEWAY_PORT", (ports.rpc + SPAN - 1).to_string()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into();
        for number in 0..COMPOSE_NODES {
            let name = format!("NODE{}_RPC_PORT", number + 1);
            environment.push((name, (ports.rpc + number).to_string()));
        }
        const { assert!(COMPOSE_NODES < SPAN, "ports of started nodes lie above") };
        environment.extend(
            more.iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
        );

        let http = axolotl_service::http_client::builder()
            .no_proxy()
            .timeout(CALL)
            .build()?;
        Ok(Self {
            prefix,
            ports,
            environment,
            empty_env_file: NamedTempFile::new()?,
            home: tempfile::tempdir()?,
            http,
            program: "docker-compose".to_owned(),
            overlay: None,
            is_finished: false,
        })
    }

    /// Builds a `docker-compose` command for this cluster.
    fn compose_command(&self, arguments: &[&str]) -> Command {
        let repository = binaries::repository();
        let files = ["docker-compose.registry.yml"]
            .into_iter()
            .chain(self.overlay);
        let files = files.flat_map(|file| ["-f".into(), repository.join(file)]);
        let mut command = Command::new(&self.program);
        // The empty file keeps Compose from reading the repository's `.env`.
        command
            .arg("--env-file")
            .arg(self.empty_env_file.path())
            .args(files)
            .args(arguments)
            .envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Runs `docker-compose -f docker-compose.registry.yml …`.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn compose(&self, arguments: &[&str]) -> anyhow::Result<String> {
        run(&mut self.compose_command(arguments)).await
    }

    /// Sets a variable of the compose file, for services that are started from now on.
    pub fn set(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Returns the variables that a script of the repository needs to work on this cluster.
    pub fn environment(&self) -> &[(String, String)] {
        &self.environment
    }

    /// Starts services, or all.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn up(&self, services: &[&str]) -> anyhow::Result<()> {
        let arguments = [&["up", "-d"], services].concat();
        self.compose(&arguments).await.map(drop)
    }

    /// Stops services, as an operator does.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn stop(&self, services: &[&str]) -> anyhow::Result<()> {
        self.compose(&[&["stop"], services].concat())
            .await
            .map(drop)
    }

    /// Starts stopped services again.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn start_again(&self, services: &[&str]) -> anyhow::Result<()> {
        self.compose(&[&["start"], services].concat())
            .await
            .map(drop)
    }

    /// Returns the container name of a node or of the `registry`.
    pub fn container(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Runs `docker VERB … CONTAINER`, such as `kill`, `pause`, `unpause`, `stop`, `start` or `rm`.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn do_to(&self, verb: &[&str], name: &str) -> anyhow::Result<()> {
        let container = self.container(name);
        docker(&[verb, &[&*container]].concat()).await.map(drop)
    }

    /// Runs a program inside of a container.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn exec(&self, name: &str, words: &[&str]) -> anyhow::Result<String> {
        let container = self.container(name);
        docker(&[&["exec", &*container], words].concat()).await
    }

    /// Returns the labels of the nodes whose containers run, by number.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn running(&self) -> anyhow::Result<Vec<String>> {
        self.nodes_where(&["--filter", "status=running"]).await
    }

    /// Returns the labels of all nodes that have a container.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn present(&self) -> anyhow::Result<Vec<String>> {
        self.nodes_where(&["-a"]).await
    }

    async fn nodes_where(&self, filters: &[&str]) -> anyhow::Result<Vec<String>> {
        let network = format!("label=org.axolotl.network={}net", self.prefix);
        let format = "{{.Label \"org.axolotl.node\"}}";
        let base = ["ps", "--format", format, "--filter", &network];
        let text = docker(&[&base, filters].concat()).await?;
        let labels = text.lines().filter(|line| !line.is_empty());
        let mut labels: Vec<String> = labels.map(str::to_owned).collect();
        labels.sort_by_key(|label| (label.len(), label.clone()));
        Ok(labels)
    }

    /// Returns the names of the volumes of this cluster.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn volumes(&self) -> anyhow::Result<Vec<String>> {
        let name = format!("name=axolotl_{}", self.prefix);
        let text = docker(&["volume", "ls", "-q", "--filter", &name]).await?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// Returns the address of the registry.
    pub fn registry_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.registry)
    }

    /// Returns a client of the gateway, whose address stays the same when nodes change.
    ///
    /// # Errors
    /// When the HTTP client cannot be set up.
    pub fn gateway(&self) -> anyhow::Result<JsonRpcClient> {
        JsonRpcClient::new(
            &format!("http://127.0.0.1:{}", self.ports.rpc + SPAN - 1),
            CALL,
        )
    }

    /// Sends a `GET` request to the registry, and parses the response as JSON.
    ///
    /// # Errors
    /// When it does not answer, or not with 200.
    pub async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        calls::get(&self.http, &format!("{}{path}", self.registry_url())).await
    }

    /// Posts to the registry with the admin token, and returns the status and the body.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn post(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> anyhow::Result<(u16, String)> {
        let token = self
            .exec("registry", &["axolotl", "registry", "admin-token"])
            .await?;
        let url = format!("{}{path}", self.registry_url());
        let (status, text) = calls::post(&self.http, &url, body, Some(token.trim())).await?;
        Ok((status.as_u16(), text))
    }

    /// Returns the registry's status.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn status(&self) -> anyhow::Result<StatusResponse> {
        self.get("/status").await
    }

    /// Returns what the registry says of a node.
    ///
    /// # Errors
    /// When it does not answer, or does not know the node.
    pub async fn node(&self, label: &str) -> anyhow::Result<NodeStatus> {
        let status = self.status().await?;
        let node = status
            .nodes
            .into_values()
            .find(|node| node.id.as_str() == label);
        node.with_context(|| format!("the registry knows no {label}"))
    }

    /// Waits until `wanted` accepts the registry's status. Until then, `wanted` returns an error
    /// that says what is missing.
    ///
    /// # Errors
    /// When the deadline passes, with what was seen.
    pub async fn wait(
        &self,
        what: &str,
        deadline: Duration,
        wanted: impl Fn(&StatusResponse) -> anyhow::Result<()>,
    ) -> anyhow::Result<StatusResponse> {
        wait::until(what, deadline, async || {
            let status = self.status().await?;
            wanted(&status).with_context(|| states(&status))?;
            Ok(status)
        })
        .await
    }

    /// Waits until `nodes` nodes are healthy.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_healthy(
        &self,
        nodes: usize,
        deadline: Duration,
    ) -> anyhow::Result<StatusResponse> {
        let what = format!("{nodes} healthy nodes");
        self.wait(&what, deadline, |status| {
            ensure!(
                status.healthy_nodes == nodes,
                "{} healthy",
                status.healthy_nodes
            );
            Ok(())
        })
        .await
    }

    /// Waits until a node votes with an incarnation (the start count of its volume) of at least
    /// `start`. Returns how long that took.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_voting(
        &self,
        label: &str,
        start: u64,
        deadline: Duration,
    ) -> anyhow::Result<Duration> {
        let started_at = Instant::now();
        self.wait(&format!("{label} to vote"), deadline, |status| {
            let node = status.nodes.values().find(|node| node.id.as_str() == label);
            let node = node.with_context(|| format!("there is no {label}"))?;
            ensure!(
                node.is_voting && node.node_start_count >= start,
                "{label} is {:?} in its start {}; votes: {}",
                node.state,
                node.node_start_count,
                node.is_voting
            );
            Ok(())
        })
        .await?;
        Ok(started_at.elapsed())
    }

    /// Returns a JSON-RPC client of a node, as the host reaches it.
    ///
    /// # Errors
    /// When the registry does not know that.
    pub async fn rpc(&self, label: &str) -> anyhow::Result<JsonRpcClient> {
        let url = self.node(label).await?.public_rpc_url;
        let url = url.with_context(|| format!("{label} publishes no JSON-RPC"))?;
        JsonRpcClient::new(&url, CALL)
    }

    /// Returns JSON-RPC clients of these nodes.
    ///
    /// # Errors
    /// As [`Self::rpc`].
    pub async fn rpcs(&self, labels: &[&str]) -> anyhow::Result<Vec<JsonRpcClient>> {
        let mut clients = Vec::new();
        for label in labels {
            clients.push(self.rpc(label).await?);
        }
        Ok(clients)
    }

    /// Returns what a container wrote to its log.
    ///
    /// # Errors
    /// As [`run`].
    pub async fn log(&self, name: &str) -> anyhow::Result<String> {
        let container = self.container(name);
        let mut command = Command::new("sh");
        command.args(["-c", "docker logs \"$0\" 2>&1", &container]);
        run(&mut command).await
    }

    /// Runs a script of the repository on this cluster; returns its output, whether it went well or
    /// not.
    ///
    /// # Errors
    /// When it cannot be run.
    pub async fn script(
        &self,
        name: &str,
        arguments: &[&str],
    ) -> anyhow::Result<std::process::Output> {
        let script = binaries::repository().join("scripts").join(name);
        Command::new(script)
            .args(arguments)
            .env("AXOLOTL_BIN", binaries::directory()?)
            .env("AXOLOTL_HOME", self.home.path())
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .output()
            .await
            .with_context(|| format!("running {name}"))
    }

    /// Ends a successful test; makes sure that nothing is left.
    ///
    /// # Errors
    /// When something stays.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        self.is_finished = true;
        self.remove_all();

        let containers = self.present().await?;
        let volumes = self.volumes().await?;
        ensure!(
            containers.is_empty() && volumes.is_empty(),
            "left: {containers:?} {volumes:?}"
        );
        Ok(())
    }

    /// Removes containers, volumes and the network. Blocks, because `Drop` calls it.
    fn remove_all(&self) {
        let list = |words: &[&str]| {
            let output = std::process::Command::new("docker").args(words).output();
            let text = output.map(|output| output.stdout).unwrap_or_default();
            String::from_utf8_lossy(&text).into_owned()
        };
        let remove = |verb: &[&str], ids: String| {
            let ids: Vec<&str> = ids.lines().collect();
            if !ids.is_empty() {
                let _ = std::process::Command::new("docker")
                    .args(verb)
                    .args(ids)
                    .output();
            }
        };
        // Remove the registry first, or it would replace the removed nodes.
        remove(&["rm", "-f"], self.container("registry"));
        remove(&["rm", "-f"], self.container("settings"));
        if self.overlay == Some(FILTER_OVERLAY) {
            remove(&["rm", "-f"], self.container("docker-filter"));
        }
        let network = format!("label=org.axolotl.network={}net", self.prefix);
        remove(&["rm", "-f"], list(&["ps", "-aq", "--filter", &network]));
        let volumes = format!("name=axolotl_{}", self.prefix);
        remove(
            &["volume", "rm", "-f"],
            list(&["volume", "ls", "-q", "--filter", &volumes]),
        );
        let networks = format!("name={}net", self.prefix);
        remove(
            &["network", "rm"],
            list(&["network", "ls", "-q", "--filter", &networks]),
        );
    }

    fn print_logs(&self) {
        let names = (1..=PRINTED_NODE_LOGS).map(|number| format!("node{number}"));
        for name in ["registry".to_owned()].into_iter().chain(names) {
            let name = self.container(&name);
            let output = std::process::Command::new("docker")
                .args(["logs", "--tail", LOG_TAIL_LINES, &name])
                .output();
            if let Ok(output) = output {
                eprintln!(
                    "---- {name}\n{}{}",
                    String::from_utf8_lossy(&output.stdout),
                    String::from_utf8_lossy(&output.stderr)
                );
            }
        }
    }
}

impl Drop for DockerCluster {
    fn drop(&mut self) {
        if !self.is_finished {
            eprintln!("the test did not end well; the ends of its containers' logs:");
            self.print_logs();
        }
        self.remove_all();
    }
}
