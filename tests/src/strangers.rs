//! Strangers who reach the ports of containers, and what they cost: connections, calls and filters without end.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, sink},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};

use crate::{
    DockerCluster,
    cluster::{CALL, START},
    docker::docker,
    times::Latencies,
    wait,
};

/// Where a node's container listens for JSON-RPC.
pub const RPC_PORT: u16 = 8_545;
const P2P_PORT: u16 = 50_051;
const REGISTRY_PORT: u16 = 9_090;
/// The node that strangers attack.
pub const ATTACKED: &str = "node2";
/// Ninety-nine of a hundred honest calls at the attacked node are answered within this: over four times what two cores took
/// under all loads at once (222 ms).
const HONEST_P99: Duration = Duration::from_secs(1);
/// A connection that was ended is opened again after this.
const OPENED_AGAIN: Duration = Duration::from_secs(5);
/// Time between two calls of one client.
const PAUSE: Duration = Duration::from_millis(50);
/// Filters that are made before the attack counts as under way: twice as many as a node keeps.
const FILTERS: usize = 2_000;
/// Deadline for that.
const FILTERS_MADE: Duration = Duration::from_mins(2);
/// Time for a validator to be replaced.
const REPLACED: Duration = Duration::from_secs(30);
/// Honest calls between two looks at the registry: about a second.
const CALLS_PER_LOOK: usize = 20;
/// Containers that no test kills.
pub const SURVIVORS: [&str; 4] = ["registry", "node1", "node2", "node3"];

/// What strangers do, each kind for itself. Clients that read no answer are a test's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attack {
    /// 2,000 connections to JSON-RPC that send nothing.
    IdleConnections,
    /// 200 clients whose calls use all the gas and time that a call may have.
    HeavyCalls,
    /// 20 clients that make filters of 20 kB, again and again.
    Filters,
    /// 200 handshakes at a time that begin and never end.
    Handshakes,
    /// 400 requests to the registry that never end.
    UnfinishedRequests,
    /// 1,100 connections to the registry that send nothing.
    IdleAtRegistry,
}

impl Attack {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::IdleConnections,
        Self::HeavyCalls,
        Self::Filters,
        Self::Handshakes,
        Self::UnfinishedRequests,
        Self::IdleAtRegistry,
    ];
}

/// Strangers at work, until they are dropped.
#[derive(Default)]
pub struct Strangers {
    tasks: JoinSet<()>,
    /// Calls that had a result. Only those that make a filter have one.
    results: Arc<AtomicUsize>,
}

impl Strangers {
    /// Lets more of them begin.
    ///
    /// # Errors
    /// When the container does not run, or refuses the filters.
    pub async fn begin(&mut self, cluster: &DockerCluster, attack: Attack) -> anyhow::Result<()> {
        let (name, port) = match attack {
            Attack::IdleConnections | Attack::HeavyCalls | Attack::Filters => (ATTACKED, RPC_PORT),
            Attack::Handshakes => (ATTACKED, P2P_PORT),
            Attack::UnfinishedRequests | Attack::IdleAtRegistry => ("registry", REGISTRY_PORT),
        };
        let address = cluster.socket(name, port).await?;
        match attack {
            Attack::IdleConnections => self.hold(address, 2_000, ""),
            Attack::HeavyCalls => self.call(address, 200, &endless())?,
            Attack::Filters => self.call(address, 20, &large_filter())?,
            Attack::Handshakes => self.hold(address, 200, "\x13/multistream/1.0.0\n"),
            Attack::UnfinishedRequests => self.hold(
                address,
                400,
                "POST /register HTTP/1.1\r\nhost: x\r\ncontent-length: 100000\r\n\r\n{",
            ),
            Attack::IdleAtRegistry => self.hold(address, 1_100, ""),
        }
        if attack == Attack::Filters {
            wait::until("the filters to be made", FILTERS_MADE, async || {
                let made = self.results.load(Ordering::Relaxed);
                ensure!(made >= FILTERS, "{made} of {FILTERS}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Sends `request` without a pause on `count` connections, and reads all answers. Returns once each connection has had one.
    ///
    /// # Errors
    /// When a connection fails, or its first answer is a refusal.
    pub async fn flood(
        &mut self,
        address: &str,
        count: usize,
        request: &str,
    ) -> anyhow::Result<()> {
        let mut streams = Vec::new();
        for _ in 0..count {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut status = [0; 12];
            timeout(CALL, stream.read_exact(&mut status)).await??;
            ensure!(
                &status == b"HTTP/1.1 200",
                "{address}: {}",
                status.escape_ascii()
            );
            streams.push(stream);
        }
        for stream in streams {
            let ((mut reader, mut writer), request) = (stream.into_split(), request.to_owned());
            self.tasks
                .spawn(async move { while writer.write_all(request.as_bytes()).await.is_ok() {} });
            self.tasks
                .spawn(async move { drop(copy(&mut reader, &mut sink()).await) });
        }
        Ok(())
    }

    /// Whether one of them has stopped, as a flood does when its connection is closed.
    pub fn has_one_stopped(&mut self) -> bool {
        self.tasks.try_join_next().is_some()
    }

    /// Keeps `count` connections open that begin with `text`; opens those again that are ended.
    fn hold(&mut self, address: SocketAddr, count: usize, text: &'static str) {
        for _ in 0..count {
            self.tasks.spawn(async move {
                loop {
                    if let Ok(mut stream) = TcpStream::connect(address).await {
                        // Whatever becomes of it, it was tried.
                        let _ = stream.write_all(text.as_bytes()).await;
                        let _ = stream.read_to_end(&mut Vec::new()).await;
                    }
                    wait::span(OPENED_AGAIN).await;
                }
            });
        }
    }

    /// Sends a call again and again, from `count` clients.
    fn call(&mut self, address: SocketAddr, count: usize, call: &Value) -> anyhow::Result<()> {
        for _ in 0..count {
            let http = axolotl_service::http_client::builder()
                .no_proxy()
                .timeout(CALL)
                .build()?;
            let (url, call) = (format!("http://{address}"), call.clone());
            let results = Arc::clone(&self.results);
            self.tasks.spawn(async move {
                loop {
                    let answer = async {
                        http.post(&url)
                            .json(&call)
                            .send()
                            .await?
                            .json::<Value>()
                            .await
                    };
                    match answer.await {
                        Ok(answer) if answer.get("result").is_some() => {
                            results.fetch_add(1, Ordering::Relaxed);
                        }
                        Ok(_) => {}
                        Err(_) => wait::span(PAUSE).await,
                    }
                }
            });
        }
        Ok(())
    }
}

/// Checks that the cluster works under the attack `name`, and prints the figures: a validator that is killed is replaced in time;
/// then, for `span`, the attacked node serves honest calls, heartbeats and votes of all four validators arrive, and none of them restarts.
/// `meanwhile` runs after each call.
///
/// # Errors
/// When one of these does not hold.
pub async fn withstands(
    cluster: &DockerCluster,
    name: &str,
    span: Duration,
    mut meanwhile: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // The test calls the registry from the attackers' address, whose connections displace one another: each look is a wait.
    let seats = wait::until("the validators", CALL, async || cluster.validators().await).await?;
    let victim = seats
        .iter()
        .find(|label| !SURVIVORS.contains(&label.as_str()));
    let victim = victim.context("no fourth validator")?;
    cluster.do_to(&["kill"], victim).await?;
    let killed = Instant::now();
    let seats = cluster
        .settled("the killed validator to be replaced", |now| {
            now.len() == seats.len() && !now.contains(victim)
        })
        .await?;
    let replaced = killed.elapsed();
    ensure!(replaced <= REPLACED, "{name}: replaced after {replaced:?}");

    let watched: Vec<&str> = seats.iter().map(String::as_str).collect();
    let before = lives(cluster, &watched).await?;
    let attacked = wait::until("the address", CALL, async || cluster.rpc(ATTACKED).await).await?;
    let (started, mut calls) = (Instant::now(), Vec::new());
    while started.elapsed() < span {
        let asked = Instant::now();
        attacked.block_number().await.context(name.to_owned())?;
        calls.push(asked.elapsed());
        if calls.len() % CALLS_PER_LOOK == 0 {
            let status = wait::until("the status", CALL, async || cluster.status().await).await?;
            for node in status.nodes.values() {
                let is_watched = watched.contains(&node.id.as_str());
                let is_voting = node.is_healthy && node.voting_fault.is_none();
                ensure!(is_voting || !is_watched, "{name}: {node:?}");
            }
        }
        meanwhile().await?;
        wait::span(PAUSE).await;
    }
    cluster.wait_healthy(seats.len(), START).await?;
    let after = lives(cluster, &watched).await?;
    ensure!(before == after, "{name}: {before:?}, then {after:?}");
    let calls = Latencies::of(calls);
    let slowest = calls.percentile(99);
    println!(
        "MEASURED {name}: {victim} was killed and replaced after {replaced:.1?}; {} honest calls at the attacked node, p99 {slowest:.1?}",
        calls.count()
    );
    ensure!(
        slowest <= HONEST_P99,
        "{name}: honest calls took {slowest:?}"
    );
    Ok(())
}

/// A call of code that does not end: JUMPDEST, PUSH0, JUMP.
fn endless() -> Value {
    let to = "0x00000000000000000000000000000000000000c1";
    let params = json!([{ "to": to }, "latest", { to: { "code": "0x5b5f56" } }]);
    json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_call", "params": params })
}

/// A filter for the logs of 450 contracts.
pub fn large_filter() -> Value {
    let addresses: Vec<String> = (0..450).map(|n| format!("0x{n:040x}")).collect();
    let params = json!([{ "address": addresses }]);
    json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_newFilter", "params": params })
}

/// Returns the starts of these containers, and whether one took too much memory.
///
/// # Errors
/// When one is not there.
pub async fn lives(cluster: &DockerCluster, names: &[&str]) -> anyhow::Result<Vec<String>> {
    let format = "{{.Name}} {{.State.StartedAt}} {{.State.OOMKilled}} {{.RestartCount}}";
    let mut found = Vec::new();
    for name in names {
        found.push(docker(&["inspect", "-f", format, &cluster.container(name)]).await?);
    }
    Ok(found)
}
