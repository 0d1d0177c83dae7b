//! What indexers, deployment tools and batch senders need of a development chain.

use alloy_primitives::{TxKind, hex};
use anyhow::{Context, ensure};
use axolotl_common::registry_api::{NodeState, StatusResponse};
use axolotl_ledger::{
    failures::MAX_REVERT_BYTES,
    standard_contracts::{CREATE2_DEPLOYER, MULTICALL3},
};
use axolotl_tests::{
    application::{Application, REVERTS, SOLD_OUT},
    cluster::START,
    load::FEES,
    wait,
};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use super::Machine;

#[tokio::test]
async fn deploying_only_multicall3_leaves_the_create2_deployer_address_empty() -> anyhow::Result<()>
{
    let machine = Machine::prepare()?;
    machine
        .refuses(
            "up --standard-contracts=multicall",
            "expected true, false or multicall3",
        )
        .await?;
    let (_, rpc) = machine
        .up(&["--nodes", "1", "--standard-contracts=multicall3"])
        .await?;
    assert_eq!(
        rpc.call("eth_getCode", json!([MULTICALL3.address, "latest"]))
            .await?,
        json!(MULTICALL3.code())
    );
    assert_eq!(
        rpc.call("eth_getCode", json!([CREATE2_DEPLOYER.address, "latest"]))
            .await?,
        "0x"
    );
    assert_eq!(rpc.nonce(CREATE2_DEPLOYER.address).await?, 0);
    machine.type_in("down").await?;
    machine
        .refuses(
            "up --standard-contracts",
            "created without the standard contracts",
        )
        .await?;
    machine.up(&["--standard-contracts=multicall3"]).await?;
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

#[tokio::test]
async fn indexers_understand_the_refusal_of_too_many_logs() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine
        .variables
        .push(("RPC_MAX_LOGS".into(), "10000".into()));
    let app = Application::funded(&machine.up(&["--nodes", "1"]).await?.1).await?;
    // Logs 4,000 times.
    let busy = app.deploy(&hex!("610fa05b5f5fa06001900380600357")).await?;
    for _ in 0..3 {
        app.send(busy.into(), &[], 2_000_000).await?;
    }
    let logs = app
        .rpc
        .call(
            "eth_getLogs",
            json!([{ "fromBlock": "0x0", "address": busy }]),
        )
        .await;
    let refusal = logs.err().context("12,000 logs were returned")?;
    assert_eq!(
        refusal.to_string(),
        "query returned more than 10000 results; block range too large (RPC_MAX_LOGS) (code -32005)"
    );
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}

/// With one validator there is no third node that could stand in for the handover.
#[tokio::test]
async fn a_replacement_validator_has_the_txpool_and_revert_reasons_but_not_the_old_state()
-> anyhow::Result<()> {
    const BURST: u64 = 2_000;
    let mut machine = Machine::prepare()?;
    machine.variables.push(("SYNC".into(), "snapshot".into()));
    let (_, rpc) = machine.up(&["--nodes", "1"]).await?;
    let (app, sender) = (
        Application::funded(&rpc).await?,
        Application::funded(&rpc).await?,
    );
    let contract = app.deploy(REVERTS).await?.into();
    let long = [7; MAX_REVERT_BYTES + 1];
    let mut failed = Vec::new();
    for (to, input, reason) in [
        (contract, SOLD_OUT, Some(SOLD_OUT)),
        (TxKind::Create, REVERTS, Some(&[])),
        (TxKind::Create, &hex!("fe"), None),
        (contract, &long, Some(&long[1..])),
    ] {
        let receipt = app.send(to, input, 200_000).await?;
        assert_eq!(
            receipt.get("revertReason").cloned(),
            reason.map(|data| json!(hex::encode_prefixed(data)))
        );
        failed.push(receipt);
    }
    let whole = rpc
        .call(
            "ots_getTransactionError",
            json!([failed[3]["transactionHash"]]),
        )
        .await?;
    assert_eq!(whole, hex::encode_prefixed(long));

    // viem sends concurrently, so at worst the first nonce arrives last.
    let burst: Vec<_> = (0..BURST)
        .map(|nonce| sender.transfer(nonce, FEES))
        .collect();
    stream::iter(burst[1..].iter().rev())
        .map(|signed| rpc.send_raw(&signed.raw))
        .buffer_unordered(200)
        .try_collect::<Vec<_>>()
        .await?;
    let own = app.account.address().into();
    // Enough blocks for state sync.
    for _ in 0..4 {
        let last = app.send(own, &[], 21_000).await?;
        ensure!(last.get("revertReason").is_none(), "{last}");
    }
    // The restart writes a checkpoint, which is what state sync copies.
    machine.type_in("down").await?;
    machine.up(&[]).await?;

    let drained = machine
        .type_in("nodes drain node1 --no-wait --data-dir chain/registry")
        .await?;
    ensure!(
        drained.contains("state of blocks 0 to") && drained.contains("archive observer"),
        "{drained}"
    );
    wait::until("node1 to stop", START, async || {
        let status: StatusResponse = machine.cluster.get("/status").await?;
        ensure!(
            status
                .nodes
                .values()
                .any(|node| node.state == NodeState::Stopped),
            "{:?}",
            status.planned_work
        );
        Ok(())
    })
    .await?;

    for receipt in &failed {
        let hash = json!([receipt["transactionHash"]]);
        assert_eq!(
            rpc.call("eth_getTransactionReceipt", hash.clone()).await?,
            *receipt
        );
        assert_eq!(
            rpc.call("ots_getTransactionError", hash.clone()).await?,
            receipt["revertReason"].as_str().unwrap_or("0x")
        );
        let untraced = rpc
            .call("debug_traceTransaction", hash)
            .await
            .err()
            .context("it has old state")?
            .to_string();
        ensure!(
            untraced.contains("by state sync") && !untraced.contains("STATE_HISTORY"),
            "{untraced}"
        );
    }
    for (receipt, reason) in failed
        .iter()
        .zip(["execution reverted: sold out\n", "execution reverted\n"])
    {
        let hash = receipt["transactionHash"].as_str().context("no hash")?;
        let shown = machine
            .type_in(&format!("tx {hash} --rpc {}", rpc.url()))
            .await?;
        ensure!(
            shown.ends_with(reason) && !shown.contains("\nContract"),
            "{shown}"
        );
    }
    sender.finalise(&burst[0]).await?;
    sender.receipt(burst[burst.len() - 1].hash).await?;
    machine.type_in("down --wipe --yes").await?;
    machine.cluster.finish().await
}
