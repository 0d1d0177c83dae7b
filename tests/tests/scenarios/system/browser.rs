//! Explorer and dashboard in a real browser, on a cluster whose node is killed and which grows: `tests/browser`, in Python.

use std::{fs, time::Duration};

use alloy_primitives::{Address, U64, U256};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::genesis::DEV_CHAIN_ID;
use axolotl_tests::{
    Cluster, Options, binaries,
    cluster::START,
    followers::{Follower, genesis_hash},
    load::FEES,
    ports::free_port,
    python, wait,
};
use serde_json::json;

use crate::own_chain::Machine;

/// Timeout for the tests: two of them wait for a new validator.
const RUN: Duration = Duration::from_mins(10);
/// The address whose history the explorer pages through.
const PAYEE: Address = Address::repeat_byte(0xab);
const PAYMENTS: u64 = 10_000;
const BLOCK_SIZE: u64 = 500;

/// Pays 1 wei, 2 wei and so on to [`PAYEE`], so that a row tells its place in the history. Returns the height of a block
/// with [`BLOCK_SIZE`] of these payments.
async fn fill_history(gateway: &JsonRpcClient, nodes: &[JsonRpcClient]) -> anyhow::Result<u64> {
    let payer = SigningAccount::dev(9);
    let pay = |nonce| payer.transfer(DEV_CHAIN_ID, nonce, PAYEE, U256::from(nonce + 1), FEES);
    let mut full = None;
    for first in (0..PAYMENTS / BLOCK_SIZE).map(|round| round * BLOCK_SIZE) {
        // They queue behind the missing nonce, and become executable together.
        let queued: Vec<_> = (first + 1..first + BLOCK_SIZE).map(pay).collect();
        let raw: Vec<_> = queued.iter().map(|signed| json!([signed.raw])).collect();
        for answer in gateway.batch("eth_sendRawTransaction", &raw).await? {
            answer?;
        }
        for node in nodes.iter().filter(|_| full.is_none()) {
            wait::until("the queue at any leader", START, async || {
                let pool = node.call("txpool_status", json!([])).await?;
                ensure!(pool["queued"] == json!(U64::from(queued.len())), "{pool}");
                Ok(())
            })
            .await?;
        }
        gateway.send_raw(&pay(first).raw).await?;
        let last = queued.last().context("no payments")?.hash;
        let receipt = wait::until("the payments", START, async || {
            gateway.receipt(last).await?.context("no receipt yet")
        })
        .await?;
        let block = gateway.block(receipt.block_number).await?;
        if block.is_some_and(|block| block.transaction_hashes.len() as u64 == BLOCK_SIZE) {
            full = Some(receipt.block_number);
        }
    }
    ensure!(gateway.nonce(payer.address()).await? == PAYMENTS);
    full.context("the payments of every round were split over blocks")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_shows_what_happens_and_accepts_commands() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    // The registry names the gateway to the page.
    let port = free_port()?;
    let options = Options {
        registry_env: vec![
            ("GATEWAY_PORT".to_owned(), port.to_string()),
            ("NODE_ENV".to_owned(), "ADDRESS_INDEX=true".to_owned()),
        ],
        ..Options::default()
    };
    let nodes = options.nodes;
    let mut cluster = Cluster::prepare(options)?;
    cluster.start_registry()?;
    cluster.wait_healthy(nodes, START).await?;
    cluster.wait_rpc(nodes, START).await?;
    let gateway = cluster.start_gateway_at(port).await?;
    let full_block = fill_history(&gateway, &cluster.rpcs()?).await?;
    let pictures = binaries::directory()?.join("screenshots");
    println!("pictures of the dashboard: {}", pictures.display());
    let tests = binaries::repository().join("tests").join("browser");
    // The explorer comes first, while every node has the whole history.
    let mut pytest = python::pytest(&environment, &tests.join("test_explorer.py"));
    pytest
        .arg(tests.join("test_proxy.py"))
        .arg(tests.join("test_dashboard.py"))
        .env("AXOLOTL_BINARY", binaries::axolotl()?)
        .env("AXOLOTL_PAYEE", PAYEE.to_string())
        .env("AXOLOTL_FULL_BLOCK", full_block.to_string())
        .env("AXOLOTL_REGISTRY_URL", cluster.registry_url())
        .env("AXOLOTL_RPC_URLS", gateway.url())
        .env(
            "AXOLOTL_ADMIN_TOKEN_FILE",
            cluster.registry_data().join("admin_token"),
        )
        .env("AXOLOTL_SCREENSHOTS", pictures);
    python::run("pytest", &mut pytest, RUN).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explorer_works_with_tls_and_tokens() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let mut machine = Machine::prepare()?;
    let directory = machine.cluster.home().to_owned();
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::write(directory.join("cert.pem"), issued.cert.pem())?;
    fs::write(
        directory.join("key.pem"),
        issued.signing_key.serialize_pem(),
    )?;
    fs::write(directory.join("read_token"), "secret-of-the-readers")?;
    fs::write(
        directory.join("tokens"),
        "gateway secret-of-the-gateway *\n",
    )?;
    let tls_port = free_port()?;
    let [dashboard, gateway] = [tls_port, machine.cluster.ports().registry + 1]
        .map(|port| format!("https://127.0.0.1:{port}"));
    machine.variables = [
        ("TLS_CERT_FILE", "cert.pem"),
        ("TLS_KEY_FILE", "key.pem"),
        ("READ_TOKEN_FILE", "read_token"),
        ("RPC_TOKEN_FILE", "tokens"),
        ("TLS_PORT", &tls_port.to_string()),
        ("GATEWAY_URL", &gateway),
        ("RPC_CORS", &format!("*,{dashboard}")),
    ]
    .map(|(name, value)| (name.into(), value.into()))
    .into();
    machine.type_in("up --detach --nodes 1").await?;
    let tests = binaries::repository().join("tests/browser/test_tokens.py");
    let mut pytest = python::pytest(&environment, &tests);
    pytest
        .env("AXOLOTL_REGISTRY_URL", dashboard)
        .env("AXOLOTL_RPC_URLS", gateway)
        .env("AXOLOTL_SECRETS", directory)
        .env(
            "AXOLOTL_SCREENSHOTS",
            binaries::directory()?.join("screenshots"),
        );
    python::run("pytest", &mut pytest, RUN).await?;
    machine.type_in("down --wipe --yes").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_the_explorer_under_its_own_token() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let mut machine = Machine::prepare()?;
    let (_, gateway) = machine.up(&["--nodes", "1"]).await?;
    let tokens = machine.cluster.home().join("tokens");
    fs::write(
        &tokens,
        "reader secret-of-the-reader read\ntest secret-of-the-test *\n",
    )?;
    let follower = Follower::new(&machine.cluster, "follower", &[gateway.url()])?
        .with("GENESIS_HASH", genesis_hash(&gateway).await?)
        .with("RPC_TOKEN_FILE", tokens.display())
        .started(&mut machine.cluster)?;
    follower.wait_ready().await?;

    let tests = binaries::repository().join("tests/browser/test_contracts.py");
    let mut pytest = python::pytest(&environment, &tests);
    pytest
        .env("AXOLOTL_RPC_URLS", gateway.url())
        .env("AXOLOTL_FOLLOWER_URL", follower.url())
        .env(
            "AXOLOTL_SCREENSHOTS",
            binaries::directory()?.join("screenshots"),
        );
    python::run("pytest", &mut pytest, RUN).await?;

    follower.stop().await?;
    machine.type_in("down --wipe --yes").await.map(drop)
}
