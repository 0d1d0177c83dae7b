//! Signals, reboots and lost directories on local processes: a chain with intact data comes back, and no second one forms.

use std::{fs, time::Duration};

use alloy_primitives::Address;
use anyhow::{Context, ensure};
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{
    Cluster, Load, Options, Timers, checks,
    cluster::START,
    load,
    loss::{self, AGAIN, Timeline},
    lost_registry::{back_up, change_node, heals, lose_store, operate, take_over},
    processes::{self, Signal},
    wait,
};
use serde_json::json;

async fn loaded() -> anyhow::Result<(Cluster, Load)> {
    let cluster = Cluster::start_with(4, Timers::Short).await?;
    let traffic = Load::start(&cluster.rpcs()?, 1).await?;
    traffic.wait_for_more(5, AGAIN).await?;
    Ok((cluster, traffic))
}

async fn finish(mut cluster: Cluster, traffic: Load) -> anyhow::Result<()> {
    loss::blocks_again(&mut cluster, &traffic).await?;
    cluster.nothing_lost(traffic).await?;
    loss::finish(cluster).await
}

/// Waits until four validators vote, none of them `gone`.
async fn all_vote(cluster: &Cluster, gone: &[String]) -> anyhow::Result<()> {
    loss::recovered(cluster, gone, 4, &mut Timeline::begin()).await
}

/// Sends SIGTERM to nodes, and waits until the registry shows them as stopped.
async fn terminate(cluster: &mut Cluster, labels: &[String]) -> anyhow::Result<()> {
    cluster.refresh().await?;
    for label in labels {
        processes::signal(cluster.pid(label)?, Signal::TERM)?;
    }
    wait::until("the stops to be recorded", AGAIN, async || {
        let status: serde_json::Value = cluster.get("/status").await?;
        ensure!(
            labels
                .iter()
                .all(|label| status["nodes"][label]["state"] == "stopped")
        );
        Ok(())
    })
    .await
}

async fn kill_nodes(cluster: &Cluster) -> anyhow::Result<()> {
    for node in cluster.node_processes().into_values() {
        processes::kill(node.pid).await?;
    }
    Ok(())
}

async fn warns(cluster: &Cluster, code: &str) -> anyhow::Result<StatusResponse> {
    wait::until(code, AGAIN, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        ensure!(
            status.warnings.iter().any(|warning| warning.code == code),
            "{:?}",
            status.warnings
        );
        Ok(status)
    })
    .await
}

async fn count_events(cluster: &Cluster, code: &str) -> anyhow::Result<usize> {
    Ok(cluster
        .events()
        .await?
        .iter()
        .filter(|event| event.code == code)
        .count())
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_validators_return_after_a_registry_restart_or_the_nodes_start_command()
-> anyhow::Result<()> {
    let (mut cluster, traffic) = loaded().await?;
    let validators = cluster.validators().await?;
    terminate(&mut cluster, &validators[1..]).await?;
    cluster.stop().await?;
    cluster.restart_registry().await?;
    all_vote(&cluster, &[]).await?;

    terminate(&mut cluster, &validators[1..]).await?;
    cluster.kill_registry().await?;
    cluster.restart_registry().await?;
    all_vote(&cluster, &[]).await?;
    ensure!(cluster.validators().await? == validators);

    // One of three is enough for a recovery.
    terminate(&mut cluster, &validators[1..]).await?;
    let running = change_node(&cluster, "start", &validators[0]).await.err();
    ensure!(
        running
            .context("accepted")?
            .to_string()
            .contains("already running")
    );
    change_node(&cluster, "start", &validators[1]).await?;
    all_vote(&cluster, &validators[2..]).await?;
    finish(cluster, traffic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_registry_recovers_two_lost_disks() -> anyhow::Result<()> {
    let (mut cluster, traffic) = loaded().await?;
    let lease = cluster.registry_data().join("nodes/.runtime/lease");
    wait::until("the lease", AGAIN, async || Ok(fs::metadata(&lease)?)).await?;
    let gone = cluster.validators().await?.split_off(2);
    cluster.kill_registry().await?;
    kill_nodes(&cluster).await?;
    for label in &gone {
        cluster.wipe(label)?;
    }
    cluster.restart_registry().await?;
    all_vote(&cluster, &gone).await?;
    let listed = cluster.status().await?.nodes;
    ensure!(
        !listed.keys().any(|label| gone.contains(&label.to_string())),
        "{:?}",
        listed.keys()
    );
    finish(cluster, traffic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_lost_its_database_forms_no_genesis_and_an_old_backup_revives_the_chain()
-> anyhow::Result<()> {
    let (mut cluster, traffic) = loaded().await?;
    back_up(&cluster, "backup").await?;
    for label in ["node1", "node2"] {
        processes::signal(cluster.pid(label)?, Signal::TERM)?;
        all_vote(&cluster, &[label.to_owned()]).await?;
    }
    loss::blocks_again(&mut cluster, &traffic).await?;
    lose_store(&mut cluster).await?;
    kill_nodes(&cluster).await?;

    cluster.restart_registry().await?;
    let status = warns(&cluster, "orphaned_data").await?;
    ensure!(
        status.genesis_hash.is_none() && status.nodes.is_empty(),
        "{status:?}"
    );
    cluster.kill_registry().await?;

    back_up(&cluster, "restore").await?;
    cluster.restart_registry().await?;
    traffic.wait_for_more(5, AGAIN).await?;
    warns(&cluster, "take_over_needed").await?;
    for code in ["node_added", "removal_decided", "epoch_signed"] {
        ensure!(
            count_events(&cluster, code).await? == 0,
            "{code} before the take-over"
        );
    }
    take_over(&cluster).await?;
    all_vote(&cluster, &[]).await?;
    heals(&mut cluster).await?;
    finish(cluster, traffic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_survives_a_shutdown_after_registry_adopt_rebuilt_the_registry_database()
-> anyhow::Result<()> {
    let (mut cluster, traffic) = loaded().await?;
    heals(&mut cluster).await?;
    fs::copy(
        cluster.registry_data().join("authority_key"),
        cluster.home().join("key"),
    )?;
    lose_store(&mut cluster).await?;
    let genesis = "registry/nodes/node1/data/genesis.json";
    operate(
        &cluster,
        &["adopt", "--authority-key", "key", "--genesis", genesis],
    )
    .await?;
    cluster.restart_registry().await?;
    take_over(&cluster).await?;
    cluster.stop().await?;
    cluster.restart_registry().await?;
    all_vote(&cluster, &[]).await?;
    finish(cluster, traffic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_whose_directories_vanish_are_replaced_without_a_recovery() -> anyhow::Result<()>
{
    let (mut cluster, traffic) = loaded().await?;
    let gone = cluster.validators().await?.split_off(1);
    for label in &gone {
        cluster.wipe(label)?;
    }
    all_vote(&cluster, &gone).await?;
    ensure!(count_events(&cluster, "data_lost").await? == 3);
    ensure!(count_events(&cluster, "node_sealed").await? == 0);
    cluster.stop().await?;
    cluster.restart_registry().await?;
    all_vote(&cluster, &gone).await?;
    finish(cluster, traffic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_the_whole_machine_adds_no_node() -> anyhow::Result<()> {
    let (cluster, traffic) = loaded().await?;
    let mut all = cluster.processes();
    all.sort_by_key(|process| process.program != "axolotl-registry");
    for process in &all {
        processes::signal(process.pid, Signal::STOP)?;
    }
    // Longer than the timeout of heartbeats.
    wait::span(Duration::from_secs(7)).await;
    for process in &all {
        processes::signal(process.pid, Signal::CONT)?;
    }
    all_vote(&cluster, &[]).await?;
    traffic.wait_for_more(5, AGAIN).await?;
    ensure!(count_events(&cluster, "node_added").await? == 0);
    finish(cluster, traffic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replacement_of_an_archive_node_is_an_archive_node() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options {
        nodes: 1,
        ..Options::default()
    })?;
    let node_env = |value: &str| [("NODE_ENV".to_owned(), value.to_owned())];
    cluster.start_registry_with(&node_env("STATE_HISTORY=all"))?;
    cluster.wait_healthy(1, START).await?;
    cluster.wait_rpc(1, START).await?;
    let traffic = Load::start(&cluster.rpcs()?, 1).await?;
    traffic.unthrottle();
    traffic.wait_for_more(300, AGAIN).await?;
    let acknowledged = traffic.stop().await?;
    // Other new nodes would prune their state.
    cluster.kill_registry().await?;
    cluster.start_registry_with(&node_env("STATE_HISTORY=128"))?;
    cluster.wait_healthy(1, START).await?;
    change_node(&cluster, "drain", "node1").await?;
    loss::recovered(&cluster, &["node1".to_owned()], 1, &mut Timeline::begin()).await?;
    let voters = cluster.voters().await?;
    load::transact(&voters[0], 0, AGAIN).await?;
    checks::all_present(&voters, &acknowledged).await?;

    ensure!(
        voters[0]
            .call("eth_getBalance", json!([Address::repeat_byte(0xee), "0x1"]))
            .await?
            == "0x0"
    );
    cluster.finish().await
}
