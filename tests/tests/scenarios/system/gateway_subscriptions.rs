//! Subscriptions through the gateway, while the nodes behind it are killed.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::Arc,
};

use alloy_consensus::TxEip1559;
use alloy_primitives::{TxKind, hex};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_test_host::open_files::raise_open_files;
use axolotl_tests::{Cluster, checks, cluster::START, load::FEES, processes, wait};
use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_tungstenite::{connect_async, tungstenite::Message};

/// Code that logs once while a contract is created: PUSH0, PUSH0, LOG0, STOP.
const LOGS: [u8; 4] = hex!("5f5fa000");
/// Transactions with a log for each node that is killed.
const SENT: usize = 5;
/// Connections that do nothing.
const IDLE: usize = 2_000;
/// Most memory of a gateway with so many, MB.
const IDLE_MEMORY: u64 = 60;

/// Everything that a client was notified of.
type Seen = Arc<Mutex<Vec<Value>>>;

/// Sends a transaction that logs, and waits until it is in a block.
async fn log(gateway: &JsonRpcClient, account: &SigningAccount) -> anyhow::Result<()> {
    let signed = account.sign(TxEip1559 {
        chain_id: gateway.chain_id().await?,
        nonce: gateway.pending_nonce(account.address()).await?,
        gas_limit: 100_000,
        max_fee_per_gas: FEES.max_fee_per_gas,
        max_priority_fee_per_gas: FEES.max_priority_fee_per_gas,
        to: TxKind::Create,
        input: LOGS.into(),
        ..TxEip1559::default()
    });
    gateway.send_raw(&signed.raw).await?;
    wait::until("a receipt", START, async || {
        let receipt = gateway.receipt(signed.hash).await?;
        ensure!(receipt.context("no receipt yet")?.is_success, "it failed");
        Ok(())
    })
    .await
}

/// Subscribes to blocks and logs; returns what is reported, in this order.
async fn subscribe(gateway: &JsonRpcClient) -> anyhow::Result<(Seen, Seen)> {
    let url = gateway.url().replace("http://", "ws://");
    let (mut socket, _) = connect_async(url).await?;
    let call = |id: u8, params: Value| json!({ "jsonrpc": "2.0", "id": id, "method": "eth_subscribe", "params": params });
    let both = json!([call(1, json!(["newHeads"])), call(2, json!(["logs", {}]))]);
    socket.send(Message::text(both.to_string())).await?;
    let answer = socket.next().await.context("no answer")??;
    let answer: Value = serde_json::from_str(answer.to_text()?)?;
    let logs_id = answer[1]["result"].clone();
    ensure!(logs_id.is_string(), "{answer}");
    let (heads, logs) = (Seen::default(), Seen::default());
    let seen = (Arc::clone(&heads), Arc::clone(&logs));
    tokio::spawn(async move {
        while let Some(Ok(message)) = socket.next().await {
            let Message::Text(text) = message else {
                continue;
            };
            let message: Value = serde_json::from_str(&text).expect("the gateway sends JSON");
            let params = &message["params"];
            let list = match params["subscription"] == logs_id {
                true => &logs,
                false => &heads,
            };
            let mut list = list.lock();
            list.push(params["result"].clone());
        }
    });
    Ok(seen)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_gets_everything_once_while_each_node_is_killed() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let gateway = cluster.start_gateway().await?;
    let (heads, logs) = subscribe(&gateway).await?;
    let first = gateway.block_number().await? + 1;
    let account = SigningAccount::dev(2);
    for label in cluster.labels()? {
        cluster.kill(&label).await?;
        for _ in 0..SENT {
            log(&gateway, &account).await?;
        }
        cluster.wait_healthy(4, START).await?;
    }
    let last = gateway.block_number().await?;
    let range = json!([{ "fromBlock": format!("{first:#x}"), "toBlock": format!("{last:#x}") }]);
    let expected = gateway.call("eth_getLogs", range).await?;
    let count = expected.as_array().context("no list")?.len();
    ensure!(count == 4 * SENT, "{count} logs: {expected}");
    let copy = |seen: &Seen| seen.lock().clone();
    wait::until("the last events", START, async || {
        let (heads, logs) = (copy(&heads), copy(&logs));
        let is_last = |head: &Value| head["number"] == format!("{last:#x}");
        ensure!(
            heads.iter().any(is_last) && logs.len() >= count,
            "{} blocks up to {last}, {} of {count} logs",
            heads.len(),
            logs.len()
        );
        Ok(())
    })
    .await?;
    ensure!(json!(copy(&logs)) == expected, "{:?}", copy(&logs));
    let heads = copy(&heads);
    let mut next = heads[0]["number"].clone();
    for head in &heads {
        ensure!(head["number"] == next, "{next} is missing: {head}");
        let block = gateway.call("eth_getHeaderByNumber", json!([next])).await?;
        ensure!(*head == block, "{head} is not {block}");
        let number = next.as_str().and_then(|text| text.strip_prefix("0x"));
        let number = u64::from_str_radix(number.context("no number")?, 16)?;
        next = json!(format!("{:#x}", number + 1));
    }
    println!(
        "MEASURED blocks reported while four nodes were killed: {}",
        heads.len()
    );
    checks::goes_on(&gateway, 1).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_take_little_memory() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let gateway = cluster.start_gateway().await?;
    let processes = cluster.processes();
    let is_gateway = |process: &&processes::Process| process.program == "axolotl-gateway";
    let pid = processes.iter().find(is_gateway).context("no gateway")?.pid;
    let address = gateway.url().trim_start_matches("http://").to_owned();
    raise_open_files(IDLE as u64 + 100)?;
    let mut connections = Vec::new();
    for _ in 0..IDLE {
        let mut connection = TcpStream::connect(&address)?;
        let hello = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                     sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        connection.write_all(hello.as_bytes())?;
        let mut status = [0; 12];
        connection.read_exact(&mut status)?;
        ensure!(&status == b"HTTP/1.1 101", "{status:?}");
        connections.push(connection);
    }
    let memory = processes::memory(pid, "VmRSS:")? >> 20;
    println!("MEASURED memory of the gateway with {IDLE} idle WebSocket connections: {memory} MB");
    ensure!(memory <= IDLE_MEMORY, "{memory} MB");
    gateway.block_number().await?;
    drop(connections);
    cluster.finish().await
}
