//! The time that each further hop costs a client that has no cached nonce to wait for.

use std::time::{Duration, Instant};

use alloy_primitives::U256;
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::genesis::DEV_CHAIN_ID;
use axolotl_tests::{
    application::Application,
    cluster::{CALL, START},
    load::FEES,
    wait,
};

use super::{EntryPoints, Settings, start_chain};

const TRANSFERS: usize = 41;
const MAX_ADDED: Duration = Duration::from_millis(30);

/// Returns the median time that web3.py needs to read its nonce, send a transfer and get the receipt.
async fn median_transfer_time(entry_point: &JsonRpcClient) -> anyhow::Result<Duration> {
    let account = Application::funded(entry_point).await?.account;
    let http = axolotl_service::http_client::builder();
    let http = http.no_proxy().user_agent("web3.py/7.13.0").timeout(CALL);
    let web3 = JsonRpcClient::with_http_client(http.build()?, entry_point.url())?;

    let mut times = Vec::new();
    for _ in 0..TRANSFERS {
        let started = Instant::now();
        let nonce = web3.pending_nonce(account.address()).await?;
        let signed = account.transfer(DEV_CHAIN_ID, nonce, account.address(), U256::ZERO, FEES);
        web3.send_raw(&signed.raw).await?;
        wait::until("a receipt", START, async || {
            web3.receipt(signed.hash).await?.context("none yet")
        })
        .await?;
        times.push(started.elapsed());
    }

    times.sort_unstable();
    Ok(times[TRANSFERS / 2])
}

#[tokio::test(flavor = "multi_thread")]
async fn each_further_hop_adds_little_latency_to_a_transfer() -> anyhow::Result<()> {
    let mut cluster = start_chain().await?;
    let entry_points = EntryPoints::start(&mut cluster, "open", &Settings::default()).await?;

    let mut medians = Vec::new();
    entry_points
        .run(async |entry_point| {
            medians.push(median_transfer_time(entry_point).await?);
            Ok(())
        })
        .await?;
    println!("MEASURED a transfer at each entry point, in their order: {medians:.1?}");

    for hop in medians.windows(2) {
        ensure!(hop[1] <= hop[0] + MAX_ADDED, "{medians:.1?}");
    }
    cluster.finish().await
}
