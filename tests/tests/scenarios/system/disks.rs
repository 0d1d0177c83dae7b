//! A chain that outgrows its `DATA_BUDGET`: the forecast warns, one node prunes, and clients still get every block.

use std::{fs, time::Duration};

use alloy_primitives::{Address, B256, Bytes, keccak256};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::{
    NodeId,
    registry_api::{NodeState, StatusResponse},
};
use axolotl_tests::{checks, cluster::CALL, files, monitoring::Monitoring, processes, wait};
use serde_json::{Value, json};

use super::receipt_proofs::prove;
use crate::own_chain::{Machine, receipt};

/// Batches, their transactions, and the calldata of each: together more than the budget. The pool holds a batch, but not all.
const BATCHES: usize = 15;
const BATCH: usize = 10;
const CALLDATA_BYTES: usize = 120_000;
/// Timeout for the 1,000 blocks that are never pruned, and for a backfill.
const LONG: Duration = Duration::from_secs(200);
const POLL: Duration = Duration::from_millis(250);

/// Sends large transactions and waits until they are final; returns the hash and height of the last.
async fn send_batch(gateway: &JsonRpcClient) -> anyhow::Result<(B256, u64)> {
    // Zeros would take no room in the block log.
    let noise = (0..CALLDATA_BYTES / 32).flat_map(|n| keccak256(n.to_be_bytes()).0);
    let transaction = json!([{
        "from": SigningAccount::dev(0).address(),
        "to": Address::repeat_byte(0x77),
        "gas": "0x4a0000",
        "data": Bytes::from_iter(noise),
    }]);
    let mut hash = B256::ZERO;
    for _ in 0..BATCH {
        let sent = gateway.call("eth_sendTransaction", transaction.clone());
        hash = serde_json::from_value(sent.await?)?;
    }
    Ok((hash, receipt(gateway, hash).await?))
}

/// Returns what a node answers about a transaction and its block, singly and in a batch.
async fn history(node: &JsonRpcClient, hash: B256, height: u64) -> anyhow::Result<Vec<Value>> {
    let block = json!([format!("{height:#x}"), false]);
    let mut answers = vec![
        node.call("eth_getTransactionReceipt", json!([hash]))
            .await?,
        node.call("eth_getBlockByNumber", block.clone()).await?,
    ];
    for answer in node
        .batch("eth_getBlockByNumber", &[block.clone(), block])
        .await?
    {
        answers.push(answer?);
    }
    Ok(answers)
}

/// Waits for a status, and returns it.
async fn status_until(
    machine: &Machine,
    what: &str,
    holds: impl Fn(&StatusResponse) -> bool,
) -> anyhow::Result<StatusResponse> {
    wait::until_polling(what, LONG, POLL, async || {
        let status: StatusResponse = machine.cluster.get("/status").await?;
        ensure!(holds(&status), "{status:?}");
        Ok(status)
    })
    .await
}

/// Returns the numbers of the healthy full copies that hold every block.
fn complete(status: &StatusResponse) -> Vec<u64> {
    let copies = status
        .nodes
        .values()
        .filter(|node| node.keeps_every_block && node.is_healthy);
    let complete =
        copies.filter(|node| node.oldest_held_block == status.genesis_height.first_block());
    complete.filter_map(|node| node.id.number()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_over_its_size_budget_prunes_only_blocks_that_full_history_nodes_hold()
-> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine.variables = vec![("EMPTY_BLOCK_INTERVAL".into(), "10ms".into())];
    outgrow_budget(machine, &["--nodes", "3"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_and_backfill_work_on_a_chain_whose_first_block_is_far_above_0()
-> anyhow::Result<()> {
    let (mut machine, mut template) = (Machine::prepare()?, files::dev_template());
    machine.variables = vec![("WITHOUT".into(), "old-history".into())];
    files::set_origin(&mut template, files::HIGH_ORIGIN);
    template["axolotl"]["timing"] = json!({ "minBlockIntervalMs": 0, "emptyBlockIntervalMs": 10 });
    fs::write(
        machine.cluster.home().join("chain.json"),
        template.to_string(),
    )?;
    outgrow_budget(machine, &["--nodes", "3", "--genesis", "chain.json"]).await
}

async fn outgrow_budget(mut machine: Machine, flags: &[&str]) -> anyhow::Result<()> {
    let settings = [
        ("DATA_BUDGET", "16m"),
        ("FULL_COPIES", "2"),
        ("NODE_DISK", "1g"),
        ("DISK_FORECAST_WINDOW", "2m"),
        ("HEALTH_CHECK_INTERVAL", "1s"),
    ];
    machine
        .variables
        .extend(settings.map(|(name, value)| (name.into(), value.into())));
    let (_, gateway) = machine.up(flags).await?;
    let monitoring = Monitoring::of_registry(&machine.cluster.registry_url(), 3).await?;
    let (hash, height) = send_batch(&gateway).await?;
    // Read now, so that the other batches evict the block from the caches, which would serve it after pruning.
    let expected = history(&gateway, hash, height).await?;
    for _ in 1..BATCHES {
        send_batch(&gateway).await?;
    }

    monitoring.fired(&["AxolotlDiskFullWithinAWeek"]).await?;
    drop(monitoring);
    let text = machine.type_in("status --wide").await?;
    ensure!(text.contains("First disk full in") && text.contains("Full copies: node"));

    let status = status_until(&machine, "a node to prune", |status| {
        status
            .nodes
            .values()
            .any(|node| node.oldest_held_block.0 > height)
    })
    .await?;
    let copies = complete(&status);
    ensure!(copies.len() == 2, "{status:?}");
    let pruned = status
        .nodes
        .values()
        .find(|node| !node.keeps_every_block)
        .context("no other node")?;
    let direct = JsonRpcClient::new(&pruned.rpc_url, CALL)?;
    ensure!(
        history(&direct, hash, height).await.is_err(),
        "it has the block"
    );
    // The gateway takes turns among the nodes.
    for _ in 0..6 {
        ensure!(history(&gateway, hash, height).await? == expected);
    }
    let (recent, head) = send_batch(&gateway).await?;
    checks::reach(&direct, head).await?;
    for (hash, node) in [(hash, &gateway), (recent, &direct)] {
        let flags = format!("--rpc {}", node.url());
        prove(&status, hash, &flags, async |line| {
            machine.type_in(line).await
        })
        .await?;
    }

    // The supervisor starts the registry again.
    processes::kill(machine.pid("axolotl-registry")?).await?;
    let status = status_until(&machine, "the registry to return", |status| {
        status.is_consensus_possible && status.healthy_nodes == 3
    })
    .await?;
    ensure!(complete(&status) == copies, "{status:?}");

    let drained = NodeId::numbered(copies[0]);
    let drain = format!("nodes drain {drained} --no-wait --data-dir chain/registry");
    machine.type_in(&drain).await?;
    let status = status_until(&machine, "the drained full copy to stop", |status| {
        status
            .nodes
            .get(&drained)
            .is_none_or(|node| node.state == NodeState::Stopped)
    })
    .await?;
    ensure!(
        complete(&status).len() == 2,
        "it stopped too early: {status:?}"
    );
    ensure!(
        history(&direct, hash, height).await? == expected,
        "the successor lacks the block"
    );
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}
