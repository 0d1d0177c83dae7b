//! Losing the only full nodes, or the file that says what a node holds, never makes a final
//! transaction look unknown.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{StatusCheckStrictness, StatusResponse};
use axolotl_tests::{
    Cluster, FilledChain, Options, cluster::START, filled::client_of, ports::free_port, processes,
    wait,
};
use serde_json::{Value, json};

use super::{
    RETURNED,
    by_hand::{FILL, answers, missing, replace_all},
};

/// Returns the calls that look up block 1 and its first transaction by their hashes, given the
/// [`answers`] about that block.
fn lookups(answers: &[Value]) -> anyhow::Result<Vec<(&'static str, Value)>> {
    let block = &answers[0]["hash"];
    let transaction = &answers[0]["transactions"][0]["hash"];
    ensure!(transaction.is_string(), "{answers:?}");

    Ok(vec![
        ("eth_getTransactionReceipt", json!([transaction])),
        ("eth_getTransactionByHash", json!([transaction])),
        ("axolotl_getReceiptProof", json!([transaction])),
        ("eth_getBlockByHash", json!([block, false])),
        ("eth_getBlockReceipts", json!([block])),
        ("eth_getLogs", json!([{ "blockHash": block }])),
        ("eth_getBlockByNumber", json!(["0x1", false])),
        ("eth_getLogs", json!([{ "fromBlock": "earliest" }])),
    ])
}

/// Checks that a server runs, and answers each of these calls with an error.
async fn all_refused(
    server: &JsonRpcClient,
    calls: &[(&'static str, Value)],
) -> anyhow::Result<()> {
    for (method, params) in calls {
        let answer = server.call(method, params.clone()).await;
        ensure!(answer.is_err(), "{method} {params}: {answer:?}");
    }
    server.block_number().await?;
    Ok(())
}

/// Waits until the check fails for missing history, with advice that names the first validator.
async fn check_fails(cluster: &Cluster) -> anyhow::Result<()> {
    wait::until("the check to fail", START, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let mut conditions = status.health_conditions.iter();
        let fails = conditions.any(|condition| {
            condition.code == "history_missing" && condition.fails(StatusCheckStrictness::Check)
        });
        ensure!(fails, "{:?}", status.health_conditions);
        Ok(())
    })
    .await?;

    let warning = missing(cluster).await?.context("no warning")?;
    ensure!(warning.message.contains("start node1 or "), "{warning}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_missing_while_only_nodes_with_a_limit_run() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options {
        registry_env: vec![("NODE_ENV".to_owned(), "HISTORY_BLOCKS=1000".to_owned())],
        ..Options::default()
    })?;
    let mut chain = FilledChain::start_with_registry(&mut cluster, &FILL).await?;
    let expected = answers(&chain.clients()[0], 1).await?;
    let calls = lookups(&expected)?;
    replace_all(&cluster, &chain).await?;

    // A successor refuses unknown hashes by itself until it has its own share of the blocks.
    cluster.refresh().await?;
    for successor in cluster.voters().await? {
        wait::until("a successor's backfill", RETURNED, async || {
            let (method, params) = &calls[0];
            let receipt = successor.call(method, params.clone()).await?;
            ensure!(receipt.is_null(), "it has block 1");
            Ok(())
        })
        .await?;
    }

    // Neither this registry nor this gateway has ever heard a full node.
    cluster.kill_registry().await?;
    cluster.restart_registry().await?;
    let pin = cluster.home().join("gateway");
    let saved = [("GATEWAY_DATA_DIR", pin.to_str().context("no UTF-8")?)];
    let gateway = cluster.start_gateway_with(free_port()?, &saved).await?;
    all_refused(&gateway, &calls).await?;
    check_fails(&cluster).await?;

    cluster.kill_registry().await?;
    let without_registry = cluster.start_gateway_with(free_port()?, &saved).await?;
    all_refused(&without_registry, &calls).await?;

    cluster.restart_registry().await?;
    chain.start_again(&mut cluster, 0)?;
    wait::until("the old receipt", START, async || {
        let (method, params) = &calls[0];
        let receipt = gateway.call(method, params.clone()).await?;
        ensure!(receipt == expected[1][0], "{receipt}");
        Ok(())
    })
    .await?;
    ensure!(missing(&cluster).await?.is_none());
    cluster.finish_after_take_over().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_oldest_block_is_lost_or_wrong_claims_only_what_it_holds() -> anyhow::Result<()>
{
    let mut cluster = Cluster::prepare(Options::default())?;
    let chain = FilledChain::start(&mut cluster, &FILL, &["joiner"], &[]).await?;
    let expected = answers(&chain.clients()[0], 1).await?;
    let calls = lookups(&expected)?;

    let joiner = chain.observer(&cluster, "joiner")?;
    let mut slow = joiner.clone();
    slow.env.push(("BACKFILL_RATE".to_owned(), "1".to_owned()));
    let client = client_of(&joiner)?;
    let oldest_block = async || {
        wait::until("the node at the head", START, async || {
            ensure!(client.block_number().await? >= 1_500);
            let status = client.call("axolotl_status", json!([])).await?;
            status["oldest_block"].as_u64().context("no oldest block")
        })
        .await
    };

    let mut pid = cluster.start_hand(&slow)?;
    let mut held = oldest_block().await?;
    let file = joiner.data.join("blocks").join("oldest");
    for text in [None, Some("500"), Some("9500"), Some("1\u{15}00")] {
        processes::kill(pid).await?;
        match text {
            Some(text) => fs::write(&file, text)?,
            None => fs::remove_file(&file)?,
        }

        pid = cluster.start_hand(&slow)?;
        let claimed = oldest_block().await?;
        ensure!((1_000..=held).contains(&claimed), "{text:?}: {claimed}");
        all_refused(&client, &calls).await?;
        held = claimed;
    }

    processes::kill(pid).await?;
    cluster.start_hand(&joiner)?;

    // Backfill indexes a block last, so the receipt shows that all of it is there.
    let (method, params) = &calls[0];
    let receipt = wait::until("the old receipt", RETURNED, async || {
        Ok(client.call(method, params.clone()).await?)
    })
    .await?;
    ensure!(receipt == expected[1][0], "{receipt}");
    let found = answers(&client, 1).await?;
    ensure!(found == expected, "{found:?} is not {expected:?}");

    let log = fs::read_to_string(joiner.data.with_extension("log"))?;
    ensure!(!log.contains("a peer sent"), "{log}");
    cluster.finish().await
}
