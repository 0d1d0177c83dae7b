//! Followers of a chain that has given up their last blocks, or that makes none.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_tests::{checks, cluster::START, followers::Follower, load};
use serde_json::{Value, json};

use super::{
    super::{
        backups::shell::Shell,
        restoring::{CONSENTS, RESTORE, TO_DIRECTORY},
    },
    start_chain,
};

/// The variable with which the nodes of `axolotl up` serve followers.
const SERVING: &str = "NODE_ENV=SERVE_FOLLOWERS=true";
/// The development account that has ether; [`Shell::archive_transfer`] sends from it.
const FUNDED: usize = 9;

/// Writes the template of a chain with one offline key.
async fn write_template(shell: &Shell) -> anyhow::Result<()> {
    let made = shell.json("authority new-key offline.key").await?;
    let key = made["public_key"].as_str().context("no key")?;
    let funded = SigningAccount::dev(FUNDED).address();
    let line = format!(
        "genesis template --chain-id 4242 --out chain.json --fund {funded}=9ether --offline-key {key}"
    );
    shell.run(&line).await.map(drop)
}

/// Runs a `restore` that restarts the chain, with the approval of the offline key.
async fn restart(shell: &Shell, restore: &str) -> anyhow::Result<()> {
    let (_, printed, _) = shell.output(&format!("{restore} --json")).await?;
    let report: Value = serde_json::from_str(&printed)?;
    let file = |name: &str| {
        let path = report["to_approve"][name].as_str();
        path.with_context(|| format!("no {name} to approve in {report}"))
    };
    let (record, genesis) = (file("record")?, file("genesis")?);
    let approve =
        format!("authority approve-restart --genesis {genesis} --file {record} --key offline.key");
    shell.run(&approve).await?;
    shell.run(restore).await.map(drop)
}

/// Returns the height of a node's head, which `eth_blockNumber` refuses on an abandoned branch.
async fn stored_height(node: &JsonRpcClient) -> anyhow::Result<u64> {
    let status = node.call("axolotl_status", json!([])).await?;
    status["height"].as_u64().context("no height")
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_a_chain_to_an_earlier_height_stops_two_chained_followers_and_keeps_their_data()
-> anyhow::Result<()> {
    let mut shell = Shell::new()?;
    write_template(&shell).await?;
    let variables = format!("{SERVING} {TO_DIRECTORY}");
    let flags = "--nodes 1 --genesis chain.json";
    let gateway = shell.up(&variables, flags).await?;
    let mut followers = Follower::two_tiers(&mut shell.0, &gateway).await?;
    let clients = followers.each_ref().map(|one| one.client().clone());
    let kept = shell.archive_transfer(&gateway).await?;
    let lost = shell.archive_transfer(&gateway).await?;
    checks::all_present(&clients, &[kept, lost]).await?;

    shell.run("down").await?;
    let height = kept.block_number;
    let restore = format!("{SERVING} {RESTORE} {CONSENTS} --height {height}");
    let reason = "followers of the chain still run";
    shell.refuses(&restore, reason).await?;
    for follower in &followers {
        follower.stop().await?;
    }
    restart(&shell, &restore).await?;
    for follower in &mut followers {
        follower.start(&mut shell.0)?;
        follower.wait_unready("abandoned_timeline").await?;
    }
    // The new timeline outgrows the old one, and still no follower takes a block of it.
    let old_head = stored_height(&clients[0]).await?;
    while gateway.block_number().await? <= old_head {
        load::transact(&gateway, FUNDED, START).await?;
    }
    for follower in &followers {
        follower.wait_unready("abandoned_timeline").await?;
        let head = stored_height(follower.client()).await?;
        ensure!((lost.block_number..=old_head).contains(&head), "{head}");
        checks::refuses_abandoned(follower.client(), kept, lost).await?;
    }

    // An offline key stands behind the record, so each remembers it while its upstream is down.
    shell.run("down").await?;
    for follower in &followers {
        follower.stop().await?;
    }
    for follower in followers.iter_mut().rev() {
        follower.start(&mut shell.0)?;
        follower.wait_unready("abandoned_timeline").await?;
        checks::refuses_abandoned(follower.client(), kept, lost).await?;
    }

    let gateway = shell.up(SERVING, "").await?;
    for follower in &mut followers {
        follower.stop().await?;
        fs::rename(follower.data(), follower.data().with_extension("abandoned"))?;
        follower.start(&mut shell.0)?;
        follower.wait_ready().await?;
    }
    load::transact(&clients[1], FUNDED, START).await?;
    for follower in &followers {
        follower.answers_like(&gateway).await?;
    }

    // The second follower is ready only while the first one runs.
    for follower in &followers {
        follower.stop().await?;
    }
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_are_stale_while_the_chain_is_halted() -> anyhow::Result<()> {
    let mut cluster = start_chain(4).await?;
    let node = cluster.rpc("node1")?;
    let followers = Follower::two_tiers(&mut cluster, &node).await?;
    // Without the registry, nothing recovers the quorum.
    cluster.kill_registry().await?;
    let halted = ["node3", "node4"];
    for label in halted {
        cluster.pause(label)?;
    }
    for follower in &followers {
        follower.wait_unready("stale").await?;
        let head = node.block_number().await?;
        follower.has_blocks_of(&node, head).await?;
    }

    for label in halted {
        cluster.resume(label)?;
    }
    for follower in &followers {
        follower.wait_ready().await?;
    }
    load::transact(followers[1].client(), 0, START).await?;
    cluster.restart_registry().await?;
    cluster.finish().await
}
