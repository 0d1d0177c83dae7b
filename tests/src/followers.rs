//! Followers: nodes that take their blocks from the JSON-RPC port of others. They live in a
//! cluster's directory, and stop with it.

mod credentials;

use std::{fmt::Display, path::Path};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    accounts::{DEV_SECRETS, SigningAccount},
    json_rpc::JsonRpcClient,
};
use axolotl_common::registry_api::Problem;
use serde_json::{Value, json};

pub use self::credentials::Credentials;
use crate::{
    Cluster, HandNode, checks,
    cluster::{CALL, START, STOP},
    filled::client_of,
    processes::{self, Signal},
    wait,
};

/// Calls in one batch.
const CALLS_PER_BATCH: usize = 50;

/// A follower, and how it is started.
pub struct Follower {
    label: String,
    node: HandNode,
    client: JsonRpcClient,
    http: reqwest::Client,
    pid: Option<u32>,
}

impl Follower {
    /// Returns a follower of these URLs that does not run yet, and trusts no chain yet.
    ///
    /// # Errors
    /// When no port is free.
    pub fn new(cluster: &Cluster, label: &str, upstreams: &[&str]) -> anyhow::Result<Self> {
        let mut node = cluster.hand(label)?;
        node.env = vec![("FOLLOW".to_owned(), upstreams.join(","))];
        let http = axolotl_service::http_client::builder();
        Ok(Self {
            label: label.to_owned(),
            client: client_of(&node)?,
            node,
            http: http.no_proxy().timeout(CALL).build()?,
            pid: None,
        })
    }

    /// Starts two followers in line behind an upstream without TLS, and waits until both are ready.
    ///
    /// # Errors
    /// When one does not become ready.
    pub async fn two_tiers(
        cluster: &mut Cluster,
        upstream: &JsonRpcClient,
    ) -> anyhow::Result<[Self; 2]> {
        let genesis = genesis_hash(upstream).await?;
        let first = Self::new(cluster, "first", &[upstream.url()])?;
        let first = first.with("GENESIS_HASH", &genesis).started(cluster)?;
        first.wait_ready().await?;
        let second = Self::new(cluster, "second", &[first.url()])?;
        let second = second.with("GENESIS_HASH", &genesis).started(cluster)?;
        second.wait_ready().await?;
        Ok([first, second])
    }

    /// Adds a setting.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Display) -> Self {
        self.node.env.push((name.to_owned(), value.to_string()));
        self
    }

    /// Makes the follower use TLS and tokens, both towards its upstreams and towards its clients.
    ///
    /// # Errors
    /// When the files cannot be read.
    pub fn secured(mut self, credentials: &Credentials) -> anyhow::Result<Self> {
        self.node.env.extend(credentials.server_settings());
        self.client = credentials.client(self.node.rpc)?;
        Ok(self
            .with("FOLLOW_CA_FILE", credentials.certificate())
            .with("FOLLOW_TOKEN_FILE", credentials.follower_token()))
    }

    /// Starts the process and returns the follower, to end a chain of builder calls.
    ///
    /// # Errors
    /// When the node's program is missing.
    pub fn started(mut self, cluster: &mut Cluster) -> anyhow::Result<Self> {
        self.start(cluster)?;
        Ok(self)
    }

    /// Starts the process, for the first time or again.
    ///
    /// # Errors
    /// When the node's program is missing.
    pub fn start(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        self.pid = Some(cluster.start_hand(&self.node)?);
        Ok(())
    }

    /// Stops the process gracefully.
    ///
    /// # Errors
    /// When it does not run, or stays.
    pub async fn stop(&self) -> anyhow::Result<()> {
        let pid = self.pid()?;
        processes::signal(pid, Signal::TERM)?;
        wait::until(&format!("{} to stop", self.label), STOP, async || {
            ensure!(!processes::is_alive(pid), "process {pid} is there");
            Ok(())
        })
        .await
    }

    /// Kills the process (-9).
    ///
    /// # Errors
    /// When it does not run.
    pub async fn kill(&self) -> anyhow::Result<()> {
        processes::kill(self.pid()?).await
    }

    fn pid(&self) -> anyhow::Result<u32> {
        self.pid
            .with_context(|| format!("{} was never started", self.label))
    }

    /// Returns the name of its directory and log.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Returns its data directory.
    pub fn data(&self) -> &Path {
        &self.node.data
    }

    /// Returns the port that any other node would open for peers.
    pub fn peer_port(&self) -> u16 {
        self.node.p2p
    }

    /// Returns a client of its JSON-RPC port.
    pub fn client(&self) -> &JsonRpcClient {
        &self.client
    }

    /// Returns the URL by which others follow it.
    pub fn url(&self) -> &str {
        self.client.url()
    }

    /// Returns the URL of its probes and metrics.
    pub fn http_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.node.http)
    }

    /// Returns the most memory that the process has held, bytes.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn peak_memory(&self) -> anyhow::Result<u64> {
        processes::memory(self.pid()?, "VmHWM:")
    }

    /// Returns why the follower is not ready; `None` if it is.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn unready(&self) -> anyhow::Result<Option<Problem>> {
        let url = format!("http://127.0.0.1:{}/readyz", self.node.http);
        let answer = self.http.get(&url).send().await?;
        match answer.status().as_u16() {
            200 => Ok(None),
            503 => Ok(Some(answer.json().await?)),
            other => bail!("{url} answered {other}"),
        }
    }

    /// Waits until the follower is ready.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_ready(&self) -> anyhow::Result<()> {
        wait::until(&format!("{} to be ready", self.label), START, async || {
            let why = self.unready().await?;
            ensure!(why.is_none(), "{why:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the follower is unready with this code.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_unready(&self, code: &str) -> anyhow::Result<()> {
        self.wait_problem(code, |why| why.code == code).await
    }

    /// Waits until the follower has no upstream, and gives this text as a cause.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn wait_refused(&self, cause: &str) -> anyhow::Result<()> {
        let names_cause =
            |why: &Problem| why.code == "no_upstream" && json!(why).to_string().contains(cause);
        self.wait_problem(cause, names_cause).await
    }

    async fn wait_problem(
        &self,
        what: &str,
        matches: impl Fn(&Problem) -> bool,
    ) -> anyhow::Result<()> {
        wait::until(&format!("{what} at {}", self.label), START, async || {
            let why = self.unready().await?.context("it is ready")?;
            ensure!(matches(&why), "{why:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the follower is ready and holds a node's chain from block 1 to the present head.
    /// Then compares every block, every receipt, and the development accounts with their proofs.
    ///
    /// # Errors
    /// With the first answer that differs.
    pub async fn answers_like(&self, node: &JsonRpcClient) -> anyhow::Result<()> {
        self.wait_ready().await?;
        let head = node.block_number().await?;
        checks::reach(&self.client, head).await?;
        checks::reach_back(&self.client, 1).await?;
        self.has_blocks_of(node, head).await?;
        let head = format!("{head:#x}");
        let accounts = (0..DEV_SECRETS.len()).map(|index| SigningAccount::dev(index).address());
        let balances = accounts.clone().map(|account| json!([account, head]));
        self.compare(node, "eth_getBalance", balances).await?;
        let proofs = accounts.map(|account| json!([account, [], head]));
        self.compare(node, "eth_getProof", proofs).await
    }

    /// Checks that the blocks from 1 to `last`, and their receipts, are those of a node.
    ///
    /// # Errors
    /// With the first answer that differs.
    pub async fn has_blocks_of(&self, node: &JsonRpcClient, last: u64) -> anyhow::Result<()> {
        let heights = (1..=last).map(|height| format!("{height:#x}"));
        let blocks = heights.clone().map(|height| json!([height, true]));
        self.compare(node, "eth_getBlockByNumber", blocks).await?;
        let receipts = heights.map(|height| json!([height]));
        self.compare(node, "eth_getBlockReceipts", receipts).await
    }

    async fn compare(
        &self,
        node: &JsonRpcClient,
        method: &'static str,
        calls: impl Iterator<Item = Value>,
    ) -> anyhow::Result<()> {
        let calls: Vec<Value> = calls.collect();
        for calls in calls.chunks(CALLS_PER_BATCH) {
            let expected = node.batch(method, calls).await?;
            let found = self.client.batch(method, calls).await?;
            for ((params, expected), found) in calls.iter().zip(expected).zip(found) {
                let expected = expected?;
                ensure!(
                    !expected.is_null() && found.as_ref() == Ok(&expected),
                    "WRONG: {method} {params} is {found:?} at {}, and {expected} at {}",
                    self.label,
                    node.url()
                );
            }
        }
        Ok(())
    }
}

/// Returns the value of `GENESIS_HASH` for a node's chain.
///
/// # Errors
/// When the node does not answer.
pub async fn genesis_hash(node: &JsonRpcClient) -> anyhow::Result<String> {
    let status = node.call("axolotl_status", json!([])).await?;
    let hash = status["genesis_hash"].as_str().map(str::to_owned);
    hash.with_context(|| format!("no genesis in {status}"))
}

/// Checks that none of these followers is ready while a node's chain grows by some blocks. One that
/// does not answer is not ready.
///
/// # Errors
/// When one is ready, or the chain does not grow.
pub async fn stay_unready(
    followers: &[&Follower],
    node: &JsonRpcClient,
    blocks: u64,
) -> anyhow::Result<()> {
    let goal = node.block_number().await? + blocks;
    let ready = wait::until(&format!("height {goal}"), START, async || {
        for follower in followers {
            if matches!(follower.unready().await, Ok(None)) {
                return Ok(Some(follower.label.clone()));
            }
        }
        let height = node.block_number().await?;
        ensure!(height >= goal, "height {height}");
        Ok(None)
    })
    .await?;
    ensure!(ready.is_none(), "{ready:?} is ready");
    Ok(())
}
