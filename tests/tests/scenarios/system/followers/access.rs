//! Which followers a node serves, and the settings that a follower refuses.

use std::{net::TcpListener, process::Stdio};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::RpcError;
use axolotl_common::{KeyPair, genesis::chain_config};
use axolotl_rpc::followers::protocol::SyncRequest;
use axolotl_tests::{
    Cluster, Options, Timers, binaries, checks,
    cluster::START,
    followers::{Credentials, Follower},
    ports::free_port,
};
use tokio::{process::Command, time::timeout};

use super::{ask, timing};

/// Starts a chain of one validator that is no development chain.
async fn start_own_chain() -> anyhow::Result<Cluster> {
    Cluster::start_with_template(1, Timers::Short, |template| {
        template["config"] = chain_config(4242);
        template["axolotl"]["timing"] = timing();
    })
    .await
}

/// Returns a follower that has the genesis already, so that it lacks nothing but an upstream.
pub(super) fn follower_of(cluster: &Cluster, url: &str) -> anyhow::Result<Follower> {
    let genesis = cluster.node_data("node1").join("genesis.json");
    Ok(Follower::new(cluster, "follower", &[url])?.with("GENESIS_FILE", genesis.display()))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_development_chain_serves_followers_by_default() -> anyhow::Result<()> {
    let mut cluster = start_own_chain().await?;
    let node = cluster.rpc("node1")?;
    let refusal = ask(&node, &SyncRequest::Genesis(0)).await.err();
    let refusal: RpcError = refusal.context("it serves followers")?.downcast()?;
    ensure!(
        matches!(&refusal, RpcError::Refused { reason: Some(reason), .. } if reason == "followers_not_served"),
        "{refusal:?}"
    );
    let follower = follower_of(&cluster, node.url())?.started(&mut cluster)?;
    follower.wait_refused("set SERVE_FOLLOWERS=true").await?;
    let head = follower.client().block_number().await?;
    ensure!(head == 0, "it got {head} blocks");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_needs_a_token_with_the_method_and_is_no_member() -> anyhow::Result<()> {
    let mut cluster = start_own_chain().await?;
    let credentials = Credentials::create(&cluster)?;
    credentials.allow_followers("eth_,txpool_")?;
    let mut observer = cluster.hand("observer")?;
    observer.env.extend(credentials.server_settings());
    observer.env.extend([
        ("ROLE".to_owned(), "observer".to_owned()),
        ("SERVE_FOLLOWERS".to_owned(), "true".to_owned()),
    ]);
    cluster.start_hand(&observer)?;
    let upstream = credentials.client(observer.rpc)?;
    checks::reach(&upstream, 1).await?;

    let follower = follower_of(&cluster, &credentials.follower_url(observer.rpc))?
        .with("FOLLOW_CA_FILE", credentials.certificate())
        .started(&mut cluster)?;
    follower.wait_refused("axolotl_sync").await?;
    credentials.allow_followers(Credentials::FOLLOWER_METHODS)?;
    follower.answers_like(&cluster.rpc("node1")?).await?;

    let (listed, discovered) = (cluster.status().await?, cluster.discover().await?);
    let (listed, discovered) = (listed.nodes, discovered.nodes);
    ensure!(listed.len() == 2, "{listed:?}");
    ensure!(discovered.len() <= 2, "{discovered:?}");
    TcpListener::bind(("127.0.0.1", follower.peer_port())).context("the peer port is open")?;

    credentials.revoke_followers()?;
    follower.wait_refused("refuses the token").await?;
    credentials.allow_followers(Credentials::FOLLOWER_METHODS)?;
    follower.wait_ready().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_refuses_to_start_without_trust_or_with_the_settings_of_a_peer()
-> anyhow::Result<()> {
    let cluster = Cluster::prepare(Options::default())?;
    let (port, peer) = (free_port()?, KeyPair::from_seed(&[7; 32]).public());
    let peer = format!("/ip4/127.0.0.1/tcp/{port}/p2p/{}", peer.peer_id());
    let trust = ("GENESIS_HASH", format!("0x{}", "01".repeat(32)));
    let with_trust = |name: &'static str, value: String| (name, vec![trust.clone(), (name, value)]);
    for (named, settings) in [
        ("GENESIS_HASH", Vec::new()),
        with_trust("REGISTRY_URL", cluster.registry_url()),
        with_trust("BOOTSTRAP_PEERS", peer),
        with_trust("DATA_BUDGET", "100g".to_owned()),
    ] {
        let mut node = Command::new(binaries::axolotl()?);
        node.arg("node")
            .env_clear()
            .env("FOLLOW", format!("http://127.0.0.1:{port}"))
            .env("DATA_DIR", cluster.home().join("follower"))
            .env("RPC_PORT", free_port()?.to_string())
            .env("HTTP_PORT", free_port()?.to_string())
            .envs(settings)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(START, node.output()).await;
        let output = output.with_context(|| format!("it runs despite {named}"))??;
        let names_it = String::from_utf8_lossy(&output.stderr).contains(named);
        ensure!(
            output.status.code() == Some(2) && names_it,
            "{named}: {output:?}"
        );
    }
    cluster.finish().await
}
