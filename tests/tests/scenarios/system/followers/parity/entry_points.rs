//! The four kinds of address at which a client meets a chain.

use std::time::Instant;

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{
    Cluster,
    cluster::{CALL, START},
    followers::Follower,
    ports::free_port,
    wait,
};
use serde_json::Value;

/// What the entry points are started with, beside their defaults.
#[derive(Default)]
pub(super) struct Settings {
    first_gateway: Vec<(&'static str, String)>,
    followers: Vec<(&'static str, String)>,
    gateway_over_followers: Vec<(&'static str, String)>,
}

impl Settings {
    /// Adds a setting of the gateway before the validators.
    pub(super) fn at_first_gateway(mut self, name: &'static str, value: &str) -> Self {
        self.first_gateway.push((name, value.to_owned()));
        self
    }

    pub(super) fn at_gateways(mut self, name: &'static str, value: &str) -> Self {
        self.gateway_over_followers.push((name, value.to_owned()));
        self.at_first_gateway(name, value)
    }

    pub(super) fn at_followers(mut self, name: &'static str, value: &str) -> Self {
        self.followers.push((name, value.to_owned()));
        self
    }

    pub(super) fn everywhere(self, name: &'static str, value: &str) -> Self {
        self.at_gateways(name, value).at_followers(name, value)
    }
}

/// A gateway, its follower, a follower of that one, and a gateway over both followers.
pub(super) struct EntryPoints {
    gateway: JsonRpcClient,
    follower: Follower,
    pub(super) second_tier: Follower,
    gateway_over_followers: JsonRpcClient,
}

impl EntryPoints {
    pub(super) const COUNT: usize = 4;

    /// Starts the four before a running chain, and waits until all are ready. `label` keeps the
    /// directories of several sets in one cluster apart.
    pub(super) async fn start(
        cluster: &mut Cluster,
        label: &str,
        settings: &Settings,
    ) -> anyhow::Result<Self> {
        let gateway = start_gateway(cluster, &settings.first_gateway).await?;

        let first_label = format!("{label}-first");
        let follower = start_follower(cluster, &first_label, gateway.url(), settings).await?;
        let second_label = format!("{label}-second");
        let second_tier = start_follower(cluster, &second_label, follower.url(), settings).await?;

        let mut over_followers = vec![
            (
                "GATEWAY_NODES",
                [follower.url(), second_tier.url()].join(","),
            ),
            ("REGISTRY_URL", String::new()),
        ];
        over_followers.extend_from_slice(&settings.gateway_over_followers);
        let gateway_over_followers = start_gateway(cluster, &over_followers).await?;

        Ok(Self {
            gateway,
            follower,
            second_tier,
            gateway_over_followers,
        })
    }

    /// Returns them with their names, in the order that `tests/parity` expects.
    pub(super) fn all(&self) -> [(&'static str, &JsonRpcClient); Self::COUNT] {
        [
            ("the gateway", &self.gateway),
            ("the follower", self.follower.client()),
            ("the second-tier follower", self.second_tier.client()),
            ("the gateway over followers", &self.gateway_over_followers),
        ]
    }

    /// Returns their URLs, separated by commas.
    pub(super) fn urls(&self) -> String {
        self.all().map(|(_, client)| client.url()).join(",")
    }

    /// Runs a suite at one after the other. A failure does not end the run, because the places
    /// where a suite fails show which part is at fault.
    pub(super) async fn run(
        &self,
        mut suite: impl AsyncFnMut(&JsonRpcClient) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for (name, client) in self.all() {
            let started = Instant::now();
            match suite(client).await {
                Ok(()) => println!("passed at {name} in {:.1?}", started.elapsed()),
                Err(error) => failures.push(format!("at {name}: {error:#}")),
            }
        }

        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }
}

async fn start_gateway(
    cluster: &mut Cluster,
    settings: &[(&'static str, String)],
) -> anyhow::Result<JsonRpcClient> {
    let port = free_port()?;
    let settings = Vec::from_iter(settings.iter().map(|(name, value)| (*name, value.as_str())));
    cluster.spawn_gateway(port, &settings)?;

    // A call would need a token at some gateways; the probe needs none.
    let url = format!("http://127.0.0.1:{port}");
    let http = axolotl_service::http_client::builder();
    let http = http.no_proxy().timeout(CALL).build()?;
    wait::until(&format!("the gateway at {url}"), START, async || {
        let probe = http.get(format!("{url}/readyz")).send().await?;
        Ok(probe.error_for_status().map(drop)?)
    })
    .await?;

    JsonRpcClient::new(&url, CALL)
}

async fn start_follower(
    cluster: &mut Cluster,
    label: &str,
    upstream: &str,
    settings: &Settings,
) -> anyhow::Result<Follower> {
    let status: Value = cluster.get("/status").await?;
    let genesis_hash = status["genesis_hash"].as_str().unwrap_or_default();

    let mut follower = Follower::new(cluster, label, &[upstream])?;
    follower = follower.with("GENESIS_HASH", genesis_hash);
    for (name, value) in &settings.followers {
        follower = follower.with(name, value);
    }

    follower.start(cluster)?;
    follower.wait_ready().await?;
    Ok(follower)
}
