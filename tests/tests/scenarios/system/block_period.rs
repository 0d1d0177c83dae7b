//! A chain with a block period, under slow contract calls.

use std::time::Duration;

use alloy_consensus::TxEip1559;
use alloy_primitives::Address;
use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_tests::{Cluster, Timers, load::FEES, wait};
use serde_json::json;

const LOOP: Address = Address::repeat_byte(0xa1);
/// More calls than a leader executes in the 150 ms that it has without a period.
const CALLS: u64 = 300;
const PREVIEW_JOBS: &str = r#"axolotl_chain_job_seconds_count{job="preview"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn with_a_long_block_period_a_validator_executes_a_block_in_parts_before_its_proposal()
-> anyhow::Result<()> {
    let cluster = Cluster::start_with_template(2, Timers::Production, |template| {
        template["gasLimit"] = json!(700_000_000);
        template["axolotl"]["timing"] = json!({ "minBlockIntervalMs": 5_000 });
        // JUMPDEST PUSH0 JUMP
        template["alloc"][LOOP.to_string()] = json!({ "balance": "0x0", "code": "0x5b5f56" });
    })
    .await?;
    let node = cluster.rpc("node1")?;
    let chain_id = node.chain_id().await?;

    // The first nonce is sent last, so that all calls become executable together.
    let mut hashes = Vec::new();
    for nonce in (0..CALLS).rev() {
        let signed = SigningAccount::dev(0).sign(TxEip1559 {
            chain_id,
            nonce,
            gas_limit: 1_000_000,
            max_fee_per_gas: FEES.max_fee_per_gas,
            to: LOOP.into(),
            ..TxEip1559::default()
        });
        node.send_raw(&signed.raw).await?;
        hashes.push(signed.hash);
    }
    wait::until("the last call", Duration::from_mins(2), async || {
        let receipts = node.receipts(&hashes[..1]).await?;
        receipts[0].as_ref().context("it has no receipt").map(drop)
    })
    .await?;

    // A preview that is sent whole is one job for each block.
    let blocks = node.block_number().await?;
    let mut jobs = 0;
    for label in cluster.labels()? {
        let url = &cluster.node(&label)?.http_url;
        jobs += cluster.metric_at(url, PREVIEW_JOBS).await.unwrap_or(0);
    }
    ensure!(jobs > blocks, "{jobs} preview jobs for {blocks} blocks");
    cluster.finish().await
}
