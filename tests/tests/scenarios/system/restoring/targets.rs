//! Every target of a restore starts the chain without its old blocks, and somebody then serves them.

use std::fs;

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{cluster::START, load, old_history::OldHistory, wait};

use super::{
    COMMAND, CONSENTS, Shell, TO_DIRECTORY, kill_all_but, lose_site, number,
    packs::{interrupt, packed, write_history},
    signers::create_claims,
};
use crate::system::backups::single::Holds;

/// Returns how many blocks below its head a stopped node holds.
async fn older_blocks(shell: &Shell, data: &str) -> anyhow::Result<u64> {
    let export = format!("snapshot export --data-dir {data} --blocks probe.snapshot");
    number(&shell.json(&export).await?, "older_blocks")
}

/// Starts the home as it is, and waits for the history.
async fn returns(
    shell: &Shell,
    variables: &str,
    history: &OldHistory,
) -> anyhow::Result<JsonRpcClient> {
    let gateway = shell
        .up(&format!("BACKFILL_RATE=1000 {variables}"), "")
        .await?;
    load::transact(&gateway, 0, START).await?;
    wait::until("the history", COMMAND, async || {
        history.check(&gateway).await
    })
    .await?;
    Ok(gateway)
}

/// Restores into claims, and moves them into the home. Returns how many older blocks the validator starts with.
async fn through_claims(shell: &Shell, restore: &str) -> anyhow::Result<u64> {
    create_claims(shell, "claims")?;
    shell
        .run(&format!("{restore} --claims claims {CONSENTS}"))
        .await?;
    let older = older_blocks(shell, "claims/node1").await?;
    fs::create_dir_all(shell.path("chain/nodes/node1"))?;
    for (claim, place) in [("node1", "nodes/node1/data"), ("registry", "registry")] {
        fs::rename(
            shell.path("claims").join(claim),
            shell.path("chain").join(place),
        )?;
    }
    Ok(older)
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_claims_get_their_history_from_the_archiver_or_the_registrys_reader()
-> anyhow::Result<()> {
    const ALONE: &str = "GENESIS_NODES=1 MIN_NODES=1 BACKUP_PASSWORD_FILE=pass";
    let shell = Shell::new()?;
    let history = write_history(&shell.up("", "--nodes 1").await?).await?;
    shell.single_backup("backups", Holds::AllBlocks).await?;
    lose_site(&shell).await?;
    let older = through_claims(&shell, &format!("{ALONE} restore backups")).await?;
    ensure!(older == 0, "{older} blocks were copied first");
    returns(&shell, ALONE, &history).await?;

    shell.run("down").await?;
    shell.up(&format!("{ALONE} {TO_DIRECTORY}"), "").await?;
    packed(&shell, history.last).await?;
    lose_site(&shell).await?;
    // Nobody would read an archive that the site does not continue.
    let elsewhere = format!("{ALONE} BACKUP_URL=other restore archive");
    ensure!(through_claims(&shell, &elsewhere).await? >= history.last - 1);
    fs::remove_dir_all(shell.path("chain"))?;
    let variables = format!("{ALONE} {TO_DIRECTORY}");
    let older = through_claims(&shell, &format!("{variables} restore archive")).await?;
    ensure!(older < history.last / 2, "{older} blocks were copied first");
    returns(&shell, &variables, &history).await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_surviving_disk_serves_its_history_after_the_start() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up("", "--nodes 1").await?;
    let history = write_history(&gateway).await?;
    // Without its key the disk cannot vote, so the plan is a restart.
    kill_all_but(&shell, &[]).await?;
    fs::remove_file(shell.path("chain/nodes/node1/data/node.key"))?;
    interrupt(&shell, "restore", &gateway).await?;
    shell.run("down").await?;
    returns(&shell, "", &history).await?;

    shell.run("down").await?;
    shell
        .run(&format!("restore --no-start --nodes 3 {CONSENTS}"))
        .await?;
    ensure!(shell.0.processes().is_empty(), "something was started");
    for node in 1..=3 {
        let older = older_blocks(&shell, &format!("chain/nodes/node{node}/data")).await?;
        ensure!(older == 0, "node{node} has {older} older blocks");
    }
    returns(&shell, "", &history).await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_a_chain_restart_manually_is_refused_while_a_node_of_the_old_chain_answers()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    shell.archive_transfer(&gateway).await?;
    let (_, _, advice) = shell
        .output("restore archive --password-file pass --home none --unpack files")
        .await?;
    ensure!(advice.contains(" --old-node 'http"), "{advice}");
    let node = shell
        .json("snapshot import --genesis files/genesis.json --data-dir new files/chain.snapshot")
        .await?;
    let [key, volume] = ["public_key", "volume_id"].map(|name| node[name].as_str().unwrap_or(""));
    let sign = format!(
        "snapshot restart sign restart.json --data-dir new --authority-key chain/registry/authority_key \
         --accept-data-loss --validator node1,{key},{volume} --old-node {}",
        gateway.url()
    );
    let refusal = shell.refuses(&sign, "a node with its data in").await?;
    ensure!(refusal.contains("answers at height") && !shell.path("restart.json").exists());
    shell.run("down").await?;
    shell.run(&sign).await?;
    shell.0.finish().await
}
