//! A follower or validator that is cut off does not look current, and neither does its gateway.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, quantity};
use axolotl_tests::{
    Cluster, Timers, checks,
    cluster::{CALL, START},
    followers::{Credentials, Follower, genesis_hash},
    monitoring::Monitoring,
    ports::free_port,
    processes::{self, Signal},
    wait,
};
use futures::{SinkExt, StreamExt};
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async, tungstenite::Message};

use super::start_chain;

const WARNING: &str = "no_current_node";

/// A member's node, and a gateway that has no other node.
struct Site {
    node: JsonRpcClient,
    gateway: JsonRpcClient,
    http: reqwest::Client,
}

impl Site {
    async fn of_follower(cluster: &mut Cluster, follower: Follower) -> anyhow::Result<Self> {
        let genesis = genesis_hash(&cluster.rpc("node1")?).await?;
        let follower = follower.with("GENESIS_HASH", genesis).started(cluster)?;
        follower.wait_ready().await?;

        Self::of_node(cluster, follower.client().clone()).await
    }

    async fn of_node(cluster: &mut Cluster, node: JsonRpcClient) -> anyhow::Result<Self> {
        let settings = [("REGISTRY_URL", ""), ("GATEWAY_NODES", node.url())];
        let gateway = cluster.start_gateway_with(free_port()?, &settings).await?;
        let http = axolotl_service::http_client::builder();
        let site = Self {
            node,
            gateway,
            http: http.no_proxy().timeout(CALL).build()?,
        };
        site.wait_current().await?;
        Ok(site)
    }

    async fn get(&self, path: &str) -> anyhow::Result<reqwest::Response> {
        let url = format!("{}{path}", self.gateway.url());
        Ok(self.http.get(url).send().await?)
    }

    async fn expect_probe(&self, path: &str, expected: StatusCode) -> anyhow::Result<()> {
        let status = self.get(path).await?.status();
        ensure!(status == expected, "{path} answers {status}");
        Ok(())
    }

    async fn warns(&self) -> anyhow::Result<bool> {
        let status: Value = self.get("/status").await?.json().await?;
        let warnings = status["warnings"].as_array().context("no warnings")?;
        Ok(warnings.iter().any(|warning| warning["code"] == WARNING))
    }

    async fn wait_current(&self) -> anyhow::Result<()> {
        wait::until("the site to be current", START, async || {
            ensure!(!self.warns().await?, "the gateway warns");
            for server in [&self.node, &self.gateway] {
                let syncing = server.call("eth_syncing", json!([])).await?;
                ensure!(syncing == false, "{}: {syncing}", server.url());
            }
            self.expect_probe("/currentz", StatusCode::OK).await
        })
        .await
    }

    /// Waits for the warning, and checks that the site then serves its last block but says so.
    async fn wait_stale(&self) -> anyhow::Result<()> {
        wait::until("the gateway's warning", START, async || {
            ensure!(self.warns().await?, "there is none");
            Ok(())
        })
        .await?;

        self.expect_probe("/currentz", StatusCode::SERVICE_UNAVAILABLE)
            .await?;
        self.expect_probe("/readyz", StatusCode::OK).await?;

        let head = Some(self.gateway.block_number().await?);
        for server in [&self.node, &self.gateway] {
            let syncing = server.call("eth_syncing", json!([])).await?;
            let has_geths_form = syncing["startingBlock"] == "0x0"
                && quantity(&syncing["currentBlock"]) == head
                && quantity(&syncing["highestBlock"]) >= head;
            ensure!(has_geths_form, "{} at {head:?}: {syncing}", server.url());
        }
        Ok(())
    }
}

/// A subscription to `syncing`.
struct SyncReports(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl SyncReports {
    async fn open(server: &JsonRpcClient) -> anyhow::Result<Self> {
        let url = server.url().replace("http://", "ws://");
        let (mut socket, _) = Box::pin(connect_async(url)).await?;
        let call =
            json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["syncing"] });
        socket.send(Message::text(call.to_string())).await?;

        let mut reports = Self(socket);
        let answer = reports.next_message().await?;
        ensure!(answer["result"].is_string(), "{answer}");
        Ok(reports)
    }

    async fn next_message(&mut self) -> anyhow::Result<Value> {
        loop {
            let message = timeout(START, self.0.next()).await.context("no message")?;
            if let Message::Text(text) = message.context("the socket was closed")?? {
                return Ok(serde_json::from_str(&text)?);
            }
        }
    }

    async fn next(&mut self) -> anyhow::Result<Value> {
        Ok(self.next_message().await?["params"]["result"].take())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validator_without_a_quorum_and_its_gateway_report_being_stale_and_notify_subscribers()
-> anyhow::Result<()> {
    let mut cluster = start_chain(2).await?;
    let validator = cluster.rpc("node1")?;
    let site = Site::of_node(&mut cluster, validator).await?;
    let mut subscriptions = [
        SyncReports::open(&site.node).await?,
        SyncReports::open(&site.gateway).await?,
    ];

    // The registry would recover the chain.
    cluster.kill_registry().await?;
    cluster.pause("node2")?;
    site.wait_stale().await?;
    for reports in &mut subscriptions {
        let report = reports.next().await?;
        ensure!(report["syncing"] == true, "{report}");
    }

    cluster.resume("node2")?;
    site.wait_current().await?;
    for reports in &mut subscriptions {
        let report = reports.next().await?;
        ensure!(report == false, "{report}");
    }

    cluster.restart_registry().await?;
    cluster.wait_healthy(2, START).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_and_its_gateway_report_being_stale_on_a_revoked_token_or_silent_upstream()
-> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let credentials = Credentials::create(&cluster)?;
    let mut upstream = cluster.hand("observer")?;
    upstream.env.extend(credentials.server_settings());
    upstream
        .env
        .push(("ROLE".to_owned(), "observer".to_owned()));
    let upstream_pid = cluster.start_hand(&upstream)?;
    checks::reach(&credentials.client(upstream.rpc)?, 1).await?;

    let url = credentials.follower_url(upstream.rpc);
    let follower = Follower::new(&cluster, "follower", &[&url])?
        .with("FOLLOW_CA_FILE", credentials.certificate());
    let site = Site::of_follower(&mut cluster, follower).await?;

    let gateway = site.gateway.url().trim_start_matches("http://").to_owned();
    let monitoring = Monitoring::of_nodes(&[gateway]).await?;

    credentials.revoke_followers()?;
    site.wait_stale().await?;
    monitoring.fired(&["AxolotlGatewayWarning"]).await?;
    ensure!(cluster.log("gateway")?.contains(WARNING), "no log line");
    credentials.allow_followers(Credentials::FOLLOWER_METHODS)?;
    site.wait_current().await?;

    processes::signal(upstream_pid, Signal::STOP)?;
    site.wait_stale().await?;
    processes::signal(upstream_pid, Signal::CONT)?;
    site.wait_current().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_gateway_process_refuses_a_follower_below_the_head_that_the_last_one_verified()
-> anyhow::Result<()> {
    let mut cluster = start_chain(2).await?;
    cluster.replace_validator("node1").await?;
    let validator = cluster.rpc("node2")?;
    let [mut line, behind] = Follower::two_tiers(&mut cluster, &validator).await?;
    line.kill().await?;
    behind.wait_unready("no_upstream").await?;
    checks::goes_on(&validator, 2).await?;

    let directory = cluster.home().join("gateway").display().to_string();
    let settings = |node| {
        let directory = ("GATEWAY_DATA_DIR", directory.as_str());
        [("REGISTRY_URL", ""), ("GATEWAY_NODES", node), directory]
    };
    let first = settings(validator.url());
    cluster.start_gateway_with(free_port()?, &first).await?;
    wait::until("a certified head in the pin", START, async || {
        let pin = fs::read_to_string(format!("{directory}/gateway.json"))?;
        ensure!(pin.contains("certified_head"), "{pin}");
        Ok(())
    })
    .await?;

    let port = free_port()?;
    cluster.spawn_gateway(port, &settings(behind.url()))?;
    let gateway = JsonRpcClient::new(&format!("http://127.0.0.1:{port}"), CALL)?;
    wait::until("the gateway's warning", START, async || {
        ensure!(cluster.log("gateway")?.contains("head_unreachable"));
        Ok(())
    })
    .await?;
    let answer = gateway.block_number().await;
    ensure!(answer.is_err(), "{answer:?}");

    line.start(&mut cluster)?;
    checks::reach(&gateway, validator.block_number().await?).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_failover_and_idle_periods_do_not_make_a_followers_gateway_stale()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_template(1, Timers::Production, |template| {
        // Blocks are further apart than the gateway waits before it warns.
        let timing = json!({ "emptyBlockIntervalMs": 7_000, "sealVetoMs": 21_000 });
        template["axolotl"] = json!({ "timing": timing, "development": true });
    })
    .await?;
    let node = cluster.rpc("node1")?;
    let primary = Follower::new(&cluster, "primary", &[node.url()])?
        .with("GENESIS_HASH", genesis_hash(&node).await?)
        .started(&mut cluster)?;
    primary.wait_ready().await?;
    let follower = Follower::new(&cluster, "follower", &[primary.url(), node.url()])?;
    let site = Site::of_follower(&mut cluster, follower).await?;

    primary.kill().await?;
    let last = node.block_number().await? + 2;
    let tripped = wait::until("two more blocks", START, async || {
        let probe = site.get("/currentz").await?.status();
        let has_tripped = probe != StatusCode::OK || site.warns().await?;
        let head = site.gateway.block_number().await?;
        ensure!(has_tripped || head >= last, "at {head} of {last}");
        Ok(has_tripped)
    })
    .await?;

    ensure!(!tripped, "the gateway was taken for stale");
    cluster.finish().await
}
