//! What clients get at the gateway of a chain that `axolotl up` started from a gas-free template.

mod custom_errors;
mod differential;
mod logs;
mod otterscan;
mod pinning;
mod replicas;

use alloy_primitives::Address;
use axolotl_tests::Load;
use futures::{SinkExt, StreamExt};
use tokio_tungstenite::{connect_async, tungstenite::Message};

use super::*;

const PAYER: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
const PAYEE: &str = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8";
/// Writes to its storage once per timestamp.
const ORACLE: &str = "0x0000000000000000000000000000000000001001";
/// Reverts with "late".
const REVERTS: &str = "0x0000000000000000000000000000000000001002";
/// Emits [`LOGS`] logs without topics.
const EMITS: &str = "0x0000000000000000000000000000000000001003";
/// Fails unless the previous block has a hash.
const NEEDS_HASH: &str = "0x0000000000000000000000000000000000001004";
/// More than 12 MiB of JSON.
const LOGS: usize = 40_000;

struct Chain {
    machine: Machine,
    gateway: JsonRpcClient,
}

impl Chain {
    async fn start(nodes: &str) -> anyhow::Result<Self> {
        let machine = Machine::prepare()?;
        let contract = |code: &str| json!({ "balance": "0", "code": code });
        // The gateway signs for the development accounts on a chain with this id.
        let genesis = json!({
            "config": { "chainId": 7777 },
            "axolotl": { "baseFeeFloor": 0 },
            "alloc": {
                PAYER: { "balance": "1000000000000000000" },
                ORACLE: contract("0x5f544214601357425f556001546001016001555b00"),
                REVERTS: contract("0x6308c379a060e01b5f5260206004526004602452636c61746560e01b60445260645ffd"),
                EMITS: contract(&format!("0x61{LOGS:04x}5b5f5fa0600190038060035700")),
                NEEDS_HASH: contract("0x6001430340600957fe5b00"),
            },
        });
        fs::write(
            machine.cluster.home().join("free.json"),
            genesis.to_string(),
        )?;
        let (_, gateway) = machine
            .up(&["--genesis", "free.json", "--nodes", nodes])
            .await?;
        Ok(Self { machine, gateway })
    }

    /// Returns the whole response, since tests look at the data of errors.
    async fn ask(&self, method: &str, params: Value) -> anyhow::Result<Value> {
        let http = axolotl_service::http_client::builder()
            .no_proxy()
            .timeout(START)
            .build()?;
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        Ok(http
            .post(self.gateway.url())
            .json(&call)
            .send()
            .await?
            .json()
            .await?)
    }

    async fn send(&self, nonce: u64, to: &str) -> anyhow::Result<B256> {
        let request = json!([{ "from": PAYER, "to": to, "nonce": format!("{nonce:#x}") }]);
        Ok(serde_json::from_value(
            self.gateway.call("eth_sendTransaction", request).await?,
        )?)
    }

    /// Runs a command against the gateway; returns whether it succeeded, and all that it printed.
    async fn command(&self, line: &str) -> anyhow::Result<(bool, String)> {
        let words: Vec<&str> = line
            .split(' ')
            .chain(["--rpc", self.gateway.url()])
            .collect();
        let Output {
            status,
            stdout,
            stderr,
        } = self.machine.output(&words).await?;
        Ok((
            status.success(),
            String::from_utf8([stdout, stderr].concat())?,
        ))
    }

    async fn finish(self) -> anyhow::Result<()> {
        self.machine.run(&["down", "--wipe", "--yes"]).await?;
        self.machine.cluster.finish().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_successful_send_is_one_payment() -> anyhow::Result<()> {
    let chain = Chain::start("4").await?;
    let payment = json!([{ "from": PAYER, "to": PAYEE, "value": "0x1" }]);
    let signed = chain.gateway.call("eth_signTransaction", payment).await?;
    let send = || {
        chain
            .gateway
            .call("eth_sendRawTransaction", json!([signed["raw"]]))
    };
    let answers = futures::future::join_all((0..10).map(|_| send())).await;
    let hashes: Vec<Value> = answers.into_iter().flatten().collect();
    ensure!(hashes.len() == 1, "{} sends succeeded", hashes.len());
    receipt(&chain.gateway, serde_json::from_value(hashes[0].clone())?).await?;
    ensure!(
        send().await.is_err(),
        "a final transaction was accepted again"
    );
    let paid = chain.gateway.balance(PAYEE.parse()?).await?;
    ensure!(paid == 1, "{paid} wei were paid");
    chain.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nonce_that_closes_a_gap_frees_a_full_queue() -> anyhow::Result<()> {
    let chain = Chain::start("4").await?;
    for nonce in 1..=1_024 {
        chain.send(nonce, PAYEE).await?;
    }
    let registry = chain.machine.cluster.registry_url();
    wait::until("the status to show the queue", START, async || {
        let status = chain
            .machine
            .run(&["status", "--registry", &registry])
            .await?;
        ensure!(status.contains(" 0 (+1024 queued)"), "{status}");
        Ok(())
    })
    .await?;
    let replacement = chain.send(1_024, PAYER).await?;
    chain.send(0, PAYEE).await?;
    receipt(&chain.gateway, replacement).await?;
    chain.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_estimated_gas_succeeds_in_the_next_block() -> anyhow::Result<()> {
    let chain = Chain::start("1").await?;
    for nonce in 0..12 {
        receipt(&chain.gateway, chain.send(nonce, ORACLE).await?).await?;
    }
    let signed = chain
        .gateway
        .call(
            "eth_signTransaction",
            json!([{ "from": PAYER, "to": NEEDS_HASH }]),
        )
        .await?;
    let mined = chain
        .ask("eth_sendRawTransactionSync", json!([signed["raw"], 30_000]))
        .await?;
    ensure!(mined["result"]["status"] == "0x1", "{mined}");
    chain.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_signs_a_transaction_with_exactly_the_requested_fields_or_refuses()
-> anyhow::Result<()> {
    let chain = Chain::start("1").await?;
    let sign = async |mut request: Value| {
        request["from"] = json!(PAYER);
        request["to"] = json!(PAYEE);
        chain.ask("eth_signTransaction", json!([request])).await
    };
    let authorizations = json!([{ "chainId": "0x0", "address": ORACLE, "nonce": "0x1", "yParity": "0x0", "r": "0x1", "s": "0x1" }]);
    for (field, value) in [
        ("authorizationList", authorizations.clone()),
        ("maxPriorityFeePerGas", json!("0x12a05f200")),
        ("maxFeePerGas", json!("0x7")),
        ("type", json!("0x0")),
        ("type", json!("0x1")),
    ] {
        let answer = sign(json!({ field: value })).await?;
        ensure!(answer["result"]["tx"][field] == value, "{field}: {answer}");
    }
    for (request, named) in [
        (json!({ "chainId": "0x1" }), "chainId"),
        (
            json!({ "gasPrice": "0x1", "maxFeePerGas": "0x1" }),
            "maxFeePerGas",
        ),
        (
            json!({ "type": "0x2", "authorizationList": authorizations }),
            "authorizationList",
        ),
        (json!({ "data": "0x01", "input": "0x02" }), "input"),
        (json!({ "maxFeePerBlobGas": "0x1" }), "type"),
    ] {
        let answer = sign(request).await?;
        ensure!(answer["error"].to_string().contains(named), "{answer}");
    }
    let reverting = json!([{ "from": PAYER, "to": REVERTS }]);
    let sent = chain.ask("eth_sendTransaction", reverting.clone()).await?;
    ensure!(
        sent["error"]["code"] == 3 && sent == chain.ask("eth_call", reverting).await?,
        "{sent}"
    );
    chain
        .gateway
        .call("personal_sign", json!(["0x6869", PAYER, "password"]))
        .await?;
    chain.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_logs_of_a_crowded_block_can_be_read() -> anyhow::Result<()> {
    let chain = Chain::start("1").await?;
    let gateway = &chain.gateway;
    let logs = gateway.call("eth_newFilter", json!([{}])).await?;
    let pending = gateway
        .call("eth_newPendingTransactionFilter", json!([true]))
        .await?;
    let (mut socket, _) = connect_async(gateway.url().replace("http", "ws")).await?;
    let subscribe =
        json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["logs", {}] });
    socket.send(Message::text(subscribe.to_string())).await?;
    socket.next().await.context("no subscription")??;

    let hash = chain.send(0, EMITS).await?;
    let texts =
        socket.filter(|message| std::future::ready(message.as_ref().is_ok_and(Message::is_text)));
    let notified = tokio::time::timeout(START, texts.take(LOGS).count()).await?;
    ensure!(notified == LOGS, "{notified} notifications");
    let count = async |method, param: &Value| {
        let found = chain.ask(method, json!([param])).await?;
        found["result"]
            .as_array()
            .map(Vec::len)
            .with_context(|| found.to_string())
    };
    let block = gateway
        .receipt(hash)
        .await?
        .context("no receipt")?
        .block_hash;
    ensure!(count("eth_getLogs", &json!({ "blockHash": block })).await? == LOGS);
    ensure!(
        count(
            "eth_getLogs",
            &json!({ "blockHash": block, "topics": [null] })
        )
        .await?
            == 0
    );
    // Empty blocks before it may take polls of their own.
    wait::until("the filter", START, async || {
        ensure!(count("eth_getFilterChanges", &logs).await? == LOGS);
        Ok(())
    })
    .await?;
    let pending = gateway
        .call("eth_getFilterChanges", json!([pending]))
        .await?;
    ensure!(pending[0]["hash"] == json!(hash), "{pending}");
    let kept = gateway.call("eth_capabilities", json!([])).await?;
    ensure!(
        kept["logs"] == json!({ "disabled": false, "oldestBlock": "0x0" }),
        "{kept}"
    );
    chain.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_catch_mistakes_and_say_why_a_transaction_failed() -> anyhow::Result<()> {
    let chain = Chain::start("1").await?;
    let inputs = json!([{ "name": "to", "type": "address[]" }]);
    let abi = json!([{ "type": "function", "name": "pay", "stateMutability": "nonpayable", "inputs": inputs, "outputs": [] }]);
    fs::write(
        chain.machine.cluster.home().join("abi.json"),
        abi.to_string(),
    )?;
    let mistyped = PAYEE.replace("C8", "C9");
    for (contract, payee, succeeds, expected) in [
        (ORACLE, PAYEE, true, "final, succeeded"),
        (ORACLE, &mistyped, false, "checksum"),
        (PAYEE, PAYEE, false, "there is no contract at"),
    ] {
        let line = format!("contract send abi.json {contract} pay [{PAYER},{payee}] --dev 0");
        let (succeeded, text) = chain.command(&line).await?;
        ensure!(succeeded == succeeds && text.contains(expected), "{text}");
    }
    let (_, sent) = chain
        .command(&format!("send --dev 0 {REVERTS} 0 --gas 90000"))
        .await?;
    let hash = sent
        .lines()
        .find_map(|line| line.strip_prefix("Transaction: "))
        .context("no hash")?;
    let (_, shown) = chain.command(&format!("tx {hash}")).await?;
    for text in [&sent, &shown] {
        ensure!(text.contains("execution reverted: late"), "{text}");
    }
    chain.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_serves_old_state_although_its_preferred_node_has_pruned_that_state()
-> anyhow::Result<()> {
    let registry_env = vec![("NODE_ENV".to_owned(), "STATE_HISTORY=all".to_owned())];
    let mut cluster = Cluster::prepare(Options {
        nodes: 1,
        registry_env,
    })?;
    cluster.start_registry()?;
    cluster.wait_healthy(1, START).await?;
    let mut pruning = cluster.hand("pruning")?;
    pruning.env.extend(
        [("STATE_HISTORY", "128"), ("ROLE", "observer")]
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let traffic = Load::start(&cluster.rpcs()?, 1).await?;
    traffic.unthrottle();
    cluster.start_hand(&pruning)?;
    let gateway = cluster.start_gateway().await?;
    let (observer, old) = (
        axolotl_tests::filled::client_of(&pruning)?,
        json!([Address::repeat_byte(0xee), "0x1"]),
    );
    wait::until("the observer to prune its state", START, async || {
        let answer = observer.call("eth_getBalance", old.clone()).await;
        ensure!(
            format!("{answer:?}").contains("historical state not available"),
            "{answer:?}"
        );
        Ok(())
    })
    .await?;
    traffic.stop().await?;
    cluster
        .post::<Value>("/nodes/node2/approve", &json!({}))
        .await?;
    // Reads prefer an observer that is at the head.
    let own = observer.call("axolotl_status", json!([])).await?;
    wait::until("the gateway to use the observer", START, async || {
        ensure!(gateway.call("axolotl_status", json!([])).await?["peer_id"] == own["peer_id"]);
        Ok(())
    })
    .await?;
    for _ in 0..20 {
        ensure!(gateway.call("eth_getBalance", old.clone()).await? == "0x0");
    }
    cluster.finish().await
}
