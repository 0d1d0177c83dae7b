//! Whatever fits the gas cap is mined, and what cannot be mined gets one verdict. All calls go through the gateway.

use std::{
    slice,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, hex};
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, RpcError, quantity};
use axolotl_common::limits::TRANSACTION_GAS_CAP;
use axolotl_test_ledger::hostile::{self, Row, modexp_input};
use axolotl_tests::{
    Cluster, Timers, application::Application, checks, cluster::START, hangs, hostile::Honest,
    load::FEES, soak, wait,
};
use serde_json::{Value, json};

const MODEXP: Address = Address::with_last_byte(5);
const PAIRING: Address = Address::with_last_byte(8);
const BLAKE2F: Address = Address::with_last_byte(9);

/// Four validators with a registry and a gateway.
struct Network {
    cluster: Cluster,
    gateway: JsonRpcClient,
    validators: Vec<String>,
}

impl Network {
    async fn start(rows: &[Row], edit: impl FnOnce(&mut Value)) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start_with_template(4, Timers::Production, |template| {
            template["axolotl"]["maxCodeBytes"] = 65_536.into();
            for (address, account) in hostile::alloc(rows, 1) {
                template["alloc"][address] = account;
            }
            edit(template);
        })
        .await?;
        Ok(Self {
            gateway: cluster.start_gateway().await?,
            validators: cluster.validators().await?,
            cluster,
        })
    }

    async fn finish(self) -> anyhow::Result<()> {
        ensure!(
            self.cluster.validators().await? == self.validators,
            "a validator was replaced"
        );
        self.cluster.finish().await
    }
}

fn call(sender: &Application, to: Address, input: &[u8]) -> Value {
    json!([{ "from": sender.account.address(), "to": to, "input": hex::encode_prefixed(input) }])
}

/// Sends a transaction with a transfer behind it. Returns its receipt once both have one.
async fn mine(sender: &Application, to: Address, input: &[u8], gas: u64) -> anyhow::Result<Value> {
    let nonce = sender.rpc.nonce(sender.account.address()).await?;
    let signed = sender.sign(nonce, to.into(), input, gas, FEES);
    sender.rpc.send_raw(&signed.raw).await?;
    sender.finalise(&sender.transfer(nonce + 1, FEES)).await?;
    sender.receipt(signed.hash).await
}

#[tokio::test(flavor = "multi_thread")]
async fn costly_precompile_calls_are_mined_with_their_estimate() -> anyhow::Result<()> {
    let network = Network::start(&[], |_| {}).await?;
    let sender = Application::funded(&network.gateway).await?;
    let long = modexp_input(256, &[0xff; 256], true);
    for (to, input, least) in [
        (MODEXP, modexp_input(512, &[0xff; 32], true), 2_088_960),
        (MODEXP, long.clone(), 7_862_272),
        (PAIRING, vec![0; 150 * 192], 5_145_000),
    ] {
        let estimate = sender
            .rpc
            .call("eth_estimateGas", call(&sender, to, &input))
            .await?;
        let receipt = mine(
            &sender,
            to,
            &input,
            quantity(&estimate).context("no estimate")?,
        )
        .await?;
        ensure!(
            receipt["status"] == "0x1" && quantity(&receipt["gasUsed"]) > Some(least),
            "{receipt}"
        );
    }
    let unpaid = mine(&sender, MODEXP, &long, 3_000_000).await?;
    ensure!(
        unpaid["status"] == "0x0" && quantity(&unpaid["gasUsed"]) == Some(3_000_000),
        "{unpaid}"
    );
    network.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn worst_case_transactions_at_the_gas_cap_are_mined_while_two_busy_loops_compete_for_cpu()
-> anyhow::Result<()> {
    let mut rows = hostile::rows(TRANSACTION_GAS_CAP);
    rows.retain(|row| row.authorizations.is_empty());
    rows.extend(hostile::single_calls());
    let network = Network::start(&rows, |_| {}).await?;
    let sender = Application::funded(&network.gateway).await?;
    let busy = [hangs::busy_loop()?, hangs::busy_loop()?];
    for row in &rows {
        let sent = Instant::now();
        let receipt = mine(&sender, row.address(), &row.input, row.gas)
            .await
            .context(row.name)?;
        let gas = quantity(&receipt["gasUsed"]).context("no gas")?;
        println!("{:45} {gas:9} gas {:7.2?}", row.name, sent.elapsed());
        ensure!(receipt["status"] == "0x1", "{}: {receipt}", row.name);
    }
    drop(busy);
    network.finish().await
}

/// Only a chain without Osaka's gas cap has such transactions.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_over_the_execution_time_limit_is_dropped_and_refused_when_sent_again()
-> anyhow::Result<()> {
    const GAS: u64 = 300_000_000;
    let mut rows = hostile::rows(GAS);
    rows.retain(|row| row.name == "KZG point evaluation");
    let network = Network::start(&rows, |template| {
        template["config"]["osakaTime"] = u32::MAX.into();
        template["gasLimit"] = GAS.into();
    })
    .await?;
    let gateway = &network.gateway;
    let sender = Application::funded(gateway).await?;

    // 45 million gas at Prague's price.
    let modexp = modexp_input(1_024, &[0xff; 1_024], true);
    let estimate = gateway
        .call("eth_estimateGas", call(&sender, MODEXP, &modexp))
        .await;
    ensure!(
        matches!(&estimate, Err(RpcError::Refused { message, .. }) if message.contains("3 s of CPU time")),
        "{estimate:?}"
    );

    let blake2f = [&200_000_000u32.to_be_bytes()[..], &[0; 209]].concat();
    let cases = [
        (MODEXP, &modexp),
        (BLAKE2F, &blake2f),
        (rows[0].address(), &rows[0].input),
    ];
    for (nonce, (to, input)) in (0..).zip(cases) {
        let signed = sender.sign(nonce, to.into(), input, GAS, FEES);
        gateway.send_raw(&signed.raw).await?;
        for label in &network.validators {
            let node = network.cluster.rpc(label)?;
            wait::until(
                &format!("{label} to drop the call of {to}"),
                START,
                async || {
                    node.by_hash("txpool_dropped", signed.hash)
                        .await?
                        .context("it is in the pool")
                },
            )
            .await?;
        }
        for _ in 0..12 {
            ensure!(
                gateway
                    .by_hash("eth_getTransactionByHash", signed.hash)
                    .await?
                    .is_none()
            );
            let again = gateway.send_raw(&signed.raw).await;
            ensure!(
                matches!(&again, Err(RpcError::Refused { reason: Some(reason), .. }) if reason == "set_aside"),
                "{again:?}"
            );
        }
        let before = gateway.block_number().await?;
        wait::span(Duration::from_secs(4)).await;
        let blocks = gateway.block_number().await? - before;
        ensure!(blocks <= 2, "{blocks} blocks without work");
        sender.finalise(&sender.transfer(nonce, FEES)).await?;
    }
    network.finish().await
}

/// The benchmark of docs/benchmarks.md: it asserts no latency.
#[tokio::test(flavor = "multi_thread")]
async fn transfers_go_on_under_a_stream_of_the_slowest_transactions() -> anyhow::Result<()> {
    let mut rows = hostile::rows(TRANSACTION_GAS_CAP);
    rows.retain(|row| {
        [
            "KZG point evaluation",
            "P-256 verification",
            "BLS12-381 G2 msm of 1",
        ]
        .contains(&row.name)
    });
    let network = Network::start(&rows, |_| {}).await?;
    let gateway = &network.gateway;
    let (mut senders, mut slowest) = (Vec::new(), Duration::ZERO);
    for row in &rows {
        let sender = Application::funded(gateway).await?;
        let mut params = call(&sender, row.address(), &row.input);
        params[0]["gas"] = format!("{:#x}", row.gas).into();
        let started = Instant::now();
        gateway.call("eth_call", params).await?;
        slowest = slowest.max(started.elapsed());
        senders.push(sender);
    }
    let honest = Honest::start(slice::from_ref(gateway), START).await?;
    let (started, mut hashes) = (Instant::now(), Vec::new());
    for nonce in 0..if soak() { 15 } else { 3 } {
        for (sender, row) in senders.iter().zip(&rows) {
            let signed = sender.sign(nonce, row.address().into(), &row.input, row.gas, FEES);
            gateway.send_raw(&signed.raw).await?;
            hashes.push(signed.hash);
        }
    }
    for hash in &hashes {
        senders[0].receipt(*hash).await?;
    }
    let latencies = honest.stop().await?;
    println!(
        "MEASURED {} heavy transactions in {:.0?}, the slowest executes in {slowest:.2?}; {} transfers: p50, p90, p99 {:.2?}",
        hashes.len(),
        started.elapsed(),
        latencies.count(),
        [50, 90, 99].map(|percent| latencies.percentile(percent))
    );
    checks::goes_on(gateway, 1).await?;
    network.finish().await
}
