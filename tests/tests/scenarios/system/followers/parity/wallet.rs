//! What a wallet needs of a pool: transactions, pending nonces, refusals and notifications.

use alloy_primitives::{Address, U256};
use anyhow::{Context, ensure};
use axolotl_client::{
    accounts::{SignedTransaction, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError, quantity},
};
use axolotl_common::genesis::DEV_CHAIN_ID;
use axolotl_tests::{
    application::Application,
    checks,
    cluster::{CALL, START},
    load::FEES,
    wait,
};
use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::{connect_async, tungstenite::Message};

/// Transfers that are sent without waiting for a receipt.
const IN_A_ROW: u64 = 8;
const PAYEE: Address = Address::repeat_byte(0x7e);

fn transfer(account: &SigningAccount, nonce: u64, wei: u64) -> SignedTransaction {
    account.transfer(DEV_CHAIN_ID, nonce, PAYEE, U256::from(wei), FEES)
}

fn call(id: u64, method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
}

/// Returns the answer with this id in that of a batch.
fn answer_to(answers: &[Value], id: u64) -> anyhow::Result<&Value> {
    let answer = answers.iter().find(|answer| answer["id"] == id);
    answer.with_context(|| format!("no answer {id} in {answers:?}"))
}

/// Waits for the receipt of a successful transfer.
async fn mined(node: &JsonRpcClient, signed: &SignedTransaction) -> anyhow::Result<Value> {
    let receipt = wait::until("a receipt", START, async || {
        let receipt = node.by_hash("eth_getTransactionReceipt", signed.hash);
        receipt.await?.context("none yet")
    })
    .await?;
    ensure!(receipt["status"] == "0x1", "{receipt}");
    Ok(receipt)
}

async fn sends_in_a_row(
    entry_point: &JsonRpcClient,
    account: &SigningAccount,
) -> anyhow::Result<()> {
    let mut sent = Vec::new();
    for expected in 0..IN_A_ROW {
        let nonce = entry_point.pending_nonce(account.address()).await?;
        ensure!(nonce == expected, "nonce {nonce} after {expected} sends");
        let signed = transfer(account, nonce, 1);
        entry_point.send_raw(&signed.raw).await?;
        sent.push(signed);
    }
    let request = json!([{ "from": account.address(), "to": PAYEE, "value": "0x1" }]);
    let filled = entry_point.call("eth_fillTransaction", request).await?;
    let nonce = quantity(&filled["tx"]["nonce"]);
    ensure!(nonce == Some(IN_A_ROW), "{filled}");
    for signed in &sent {
        mined(entry_point, signed).await?;
    }
    let nonce = entry_point.nonce(account.address()).await?;
    ensure!(nonce == IN_A_ROW, "{nonce} transfers are final");
    Ok(())
}

async fn sees_a_nonce_gap(
    entry_point: &JsonRpcClient,
    account: &SigningAccount,
) -> anyhow::Result<()> {
    let (first, second) = (transfer(account, 0, 1), transfer(account, 1, 1));
    entry_point.send_raw(&second.raw).await?;
    let sender = json!([account.address()]);
    let pool = entry_point.call("txpool_contentFrom", sender).await?;
    ensure!(pool["queued"]["1"]["hash"] == json!(second.hash), "{pool}");
    let waiting = entry_point.by_hash("eth_getTransactionByHash", second.hash);
    let waiting = waiting.await?.context("the transaction is unknown")?;
    ensure!(waiting["blockNumber"].is_null(), "{waiting}");
    let nonce = entry_point.pending_nonce(account.address()).await?;
    ensure!(nonce == 0, "nonce {nonce} skips the gap");

    entry_point.send_raw(&first.raw).await?;
    let receipt = mined(entry_point, &second).await?;
    let found = entry_point.by_hash("eth_getTransactionByHash", second.hash);
    let found = found.await?.context("the transaction is unknown")?;
    ensure!(found["blockHash"] == receipt["blockHash"], "{found}");
    Ok(())
}

/// `used` has a nonce that is taken.
async fn is_refused_as_by_the_node(
    entry_point: &JsonRpcClient,
    node: &JsonRpcClient,
    used: &SignedTransaction,
) -> anyhow::Result<()> {
    let refusal = entry_point.send_raw(&used.raw).await;
    ensure!(
        matches!(&refusal, Err(RpcError::Refused { reason: Some(reason), .. }) if reason == "nonce_too_low"),
        "{refusal:?}"
    );
    let original = node.send_raw(&used.raw).await;
    ensure!(refusal == original, "{refusal:?} is not {original:?}");
    Ok(())
}

/// Mixes local calls, forwarded ones, and a forwarded one that is refused.
async fn sends_a_batch(
    entry_point: &JsonRpcClient,
    account: &SigningAccount,
    used: &SignedTransaction,
) -> anyhow::Result<()> {
    let signed = transfer(account, 0, 1);
    let batch = json!([
        call(1, "eth_chainId", json!([])),
        call(2, "eth_sendRawTransaction", json!([signed.raw])),
        call(3, "eth_sendRawTransaction", json!([used.raw])),
        call(4, "eth_getTransactionCount", json!([PAYEE, "pending"])),
    ]);
    let http = axolotl_service::http_client::builder();
    let http = http.no_proxy().timeout(CALL).build()?;
    let response = http.post(entry_point.url()).json(&batch).send().await?;
    let answers: Vec<Value> = response.json().await?;
    ensure!(
        answers.len() == 4
            && quantity(&answer_to(&answers, 1)?["result"]) == Some(DEV_CHAIN_ID)
            && answer_to(&answers, 2)?["result"] == json!(signed.hash)
            && answer_to(&answers, 3)?["error"]["data"]["reason"] == "nonce_too_low"
            && quantity(&answer_to(&answers, 4)?["result"]) == Some(0),
        "{answers:?}"
    );
    mined(entry_point, &signed).await.map(drop)
}

async fn sends_and_waits(
    entry_point: &JsonRpcClient,
    account: &SigningAccount,
) -> anyhow::Result<()> {
    let signed = transfer(account, 0, 1);
    let method = "eth_sendRawTransactionSync";
    let receipt = entry_point.call(method, json!([signed.raw])).await?;
    let own = mined(entry_point, &signed).await?;
    ensure!(receipt == own, "{receipt} is not {own}");
    Ok(())
}

/// A transfer that is sent to the node shows in the entry point's subscriptions and in its pending filter.
async fn is_notified(
    entry_point: &JsonRpcClient,
    node: &JsonRpcClient,
    account: &SigningAccount,
) -> anyhow::Result<()> {
    let filter = entry_point.call("eth_newPendingTransactionFilter", json!([]));
    let filter = filter.await?;
    let (mut socket, _) = connect_async(entry_point.url().replace("http://", "ws://")).await?;
    let both = json!([
        call(1, "eth_subscribe", json!(["newHeads"])),
        call(2, "eth_subscribe", json!(["newPendingTransactions"])),
    ]);
    socket.send(Message::text(both.to_string())).await?;
    let answers = timeout(CALL, socket.next()).await?.context("no answer")??;
    let answers: Vec<Value> = serde_json::from_str(answers.to_text()?)?;
    let heads = &answer_to(&answers, 1)?["result"];
    let pending = &answer_to(&answers, 2)?["result"];
    ensure!(heads.is_string() && pending.is_string(), "{answers:?}");

    let signed = transfer(account, 0, 1);
    node.send_raw(&signed.raw).await?;
    let (hash, receipt) = (json!(signed.hash), mined(entry_point, &signed).await?);
    let (mut has_head, mut has_hash) = (false, false);
    let notified = timeout(START, async {
        while !(has_head && has_hash) {
            let Message::Text(text) = socket.next().await.context("it was closed")?? else {
                continue;
            };
            let message: Value = serde_json::from_str(&text)?;
            let params = &message["params"];
            let (id, result) = (&params["subscription"], &params["result"]);
            has_head |= id == heads && result["hash"] == receipt["blockHash"];
            has_hash |= id == pending && *result == hash;
        }
        anyhow::Ok(())
    })
    .await;
    notified
        .with_context(|| format!("notified of the block: {has_head}, of the hash: {has_hash}"))??;

    wait::until("the hash in the filter", START, async || {
        let changes = entry_point.call("eth_getFilterChanges", json!([filter]));
        let changes = changes.await?;
        let has_it = changes.as_array().is_some_and(|all| all.contains(&hash));
        ensure!(has_it, "{changes}");
        Ok(())
    })
    .await
}

/// Checks that a wallet works at an entry point as it does at `node`, a validator.
pub(super) async fn works(entry_point: &JsonRpcClient, node: &JsonRpcClient) -> anyhow::Result<()> {
    let new_account = async || anyhow::Ok(Application::funded(entry_point).await?.account);

    let sender = new_account().await?;
    sends_in_a_row(entry_point, &sender).await?;
    sees_a_nonce_gap(entry_point, &new_account().await?).await?;

    let used = transfer(&sender, 0, 2);
    is_refused_as_by_the_node(entry_point, node, &used).await?;
    sends_a_batch(entry_point, &new_account().await?, &used).await?;
    sends_and_waits(entry_point, &new_account().await?).await?;

    // The node refuses a transfer until it has the block that funds the sender.
    let sender = new_account().await?;
    checks::reach(node, entry_point.block_number().await?).await?;
    is_notified(entry_point, node, &sender).await
}
