//! Chains of one's own in containers, behind the address that stays: the three tests of the README on each.

use std::{fs::Permissions, os::unix::fs::PermissionsExt, time::Duration};

use alloy_primitives::U256;
use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_common::membership::RecordKind;
use axolotl_tests::{
    DockerCluster, Load, binaries,
    docker::{COMPOSE_NODES, loss::Loss},
    ethers::Ethers,
};
use serde_json::json;
use tokio::process::Command;

/// Replacements vote, and transfers go on, within this.
const SOON: Duration = Duration::from_mins(1);
/// Transfers that must be acknowledged before and after each change.
const SOME: usize = 4;

async fn script(cluster: &DockerCluster, name: &str, words: &[&str]) -> anyhow::Result<()> {
    let ran = cluster.script(name, words).await?;
    ensure!(ran.status.success(), "{name} {words:?}: {ran:?}");
    Ok(())
}

/// Starts a chain on which gas costs `floor` wei at least, and stops the nodes `gone` at once: a record of this kind replaces
/// them. Then the chain grows, is stopped, and is started again. Clients know only the gateway.
async fn lives(floor: u64, gone: &[&str], kind: RecordKind) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    // The registry runs as a user of its own.
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;
    let file = directory.path().join("chain.json");
    let path = file.to_str().context("a path is text")?;
    let owner = SigningAccount::random();
    let (price, ether) = (floor.to_string(), format!("{}=1ether", owner.address()));
    // The development accounts are for the load.
    let mut template = Command::new(binaries::axolotl()?);
    template.args(["genesis", "template", "--chain-id", "4242", "--dev"]);
    template.args(["--base-fee-floor", &price, "--out", path]);
    if floor > 0 {
        template.args(["--fund", &ether]);
    }
    let made = template.output().await?;
    ensure!(made.status.success(), "{made:?}");

    let cluster = DockerCluster::prepare(&[("GENESIS_TEMPLATE_FILE", path)]).await?;
    let start = ["--docker", "--genesis", path];
    script(&cluster, "start-auto-scaling.sh", &start).await?;
    let gateway = cluster.gateway()?;
    ensure!(gateway.chain_id().await? == 4242, "another chain");
    let asked = gateway.call("eth_gasPrice", json!([])).await?;
    let asked: U256 = serde_json::from_value(asked)?;
    ensure!(
        asked >= U256::from(floor) && asked.is_zero() == (floor == 0),
        "the price of gas is {asked}"
    );
    // Where gas is free, the owner has no ether and needs none.
    let mut wallet = Ethers::new(gateway.url(), owner)?;
    let friend = SigningAccount::random().address();
    wallet.transfer(friend).await?;

    let load = Load::start(std::slice::from_ref(&gateway), 2).await?;
    load.wait_for_more(SOME, SOON).await?;
    let loss = Loss::begin(&cluster).await?;
    cluster.stop(gone).await?;
    let found = loss.next_epoch(kind, "node1", SOON).await?;
    println!(
        "MEASURED {gone:?} stopped on a chain of one's own: a block of the next epoch after {:.1?}",
        found.block_after
    );
    cluster
        .settled("the replacements to vote", |validators| {
            validators.len() == usize::from(COMPOSE_NODES)
                && !validators
                    .iter()
                    .any(|label| gone.contains(&label.as_str()))
        })
        .await?;
    load.wait_for_more(SOME, SOON).await?;
    cluster.scale(usize::from(COMPOSE_NODES) + 1).await?;
    load.wait_for_more(SOME, SOON).await?;
    cluster.nothing_lost(load).await?;

    let block = gateway.block(1).await?;
    script(&cluster, "stop-auto-scaling.sh", &["--docker"]).await?;
    script(&cluster, "start-auto-scaling.sh", &["--docker"]).await?;
    ensure!(gateway.block(1).await? == block, "it is another chain");
    wallet.transfer(friend).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_with_fees_replaces_a_node_and_grows() -> anyhow::Result<()> {
    lives(2_000_000_000, &["node2"], RecordKind::Planned).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gas_free_chain_outlives_the_loss_of_two_nodes_and_grows() -> anyhow::Result<()> {
    lives(0, &["node2", "node3"], RecordKind::Recovery).await
}
