//! ethers' default provider: the requests of a transfer, in its order and its batches, as version 6.16 makes them.
//!
//! Two habits of it matter to a chain. An answer is used again for 250 ms, also a nonce; and a receipt that is not there
//! yet is asked for again only after 4 s.

use std::time::{Duration, Instant};

use alloy_primitives::{Address, B256, U128, U256};
use anyhow::{Context, ensure};
use axolotl_client::accounts::{Eip1559Fees, SigningAccount, TRANSFER_GAS};
use serde_json::{Value, json};

use crate::{cluster::CALL, wait};

/// For this long an answer is used again (`cacheTimeout`).
const CACHED: Duration = Duration::from_millis(250);
/// Timeout for a receipt.
const FINAL: Duration = Duration::from_mins(1);
/// For this long after a transaction, a gateway waits for its receipt instead of answering `null`.
const RECEIPT_WAIT: Duration = Duration::from_secs(1);
/// Transfers of [`send_in_a_row`].
const IN_A_ROW: usize = 20;

/// A wallet at its provider.
#[derive(Debug)]
pub struct Ethers {
    http: reqwest::Client,
    url: String,
    account: SigningAccount,
    nonce: Option<(Instant, u64)>,
}

fn quantity(value: &Value) -> anyhow::Result<u128> {
    let number: U128 =
        serde_json::from_value(value.clone()).with_context(|| format!("{value} is no quantity"))?;
    Ok(number.to())
}

impl Ethers {
    /// Connects an account to the address of a chain.
    ///
    /// # Errors
    /// When the HTTP client cannot be set up.
    pub fn new(url: &str, account: SigningAccount) -> anyhow::Result<Self> {
        let http = axolotl_service::http_client::builder()
            .no_proxy()
            .timeout(CALL)
            .build()?;
        Ok(Self {
            http,
            url: url.to_owned(),
            account,
            nonce: None,
        })
    }

    /// Calls several methods in one request; returns their results in the same order.
    async fn ask(&self, calls: &[(&str, Value)]) -> anyhow::Result<Vec<Value>> {
        let requests: Vec<Value> = calls
            .iter()
            .enumerate()
            .map(|(id, (method, params))| {
                json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params })
            })
            .collect();
        let body = match requests.as_slice() {
            [one] => one.to_string(),
            all => json!(all).to_string(),
        };
        let request = self.http.post(&self.url);
        let request = request.header("content-type", "application/json");
        let answers = match request.body(body).send().await?.json::<Value>().await? {
            Value::Array(answers) => answers,
            one => vec![one],
        };
        let result = |(id, (method, _)): (usize, &(&str, Value))| {
            let answer = answers.iter().find(|answer| answer["id"] == json!(id));
            let answer = answer.with_context(|| format!("{method}: no answer in {answers:?}"))?;
            let result = answer.get("result");
            let result = result.with_context(|| format!("{method}: {answer}"))?;
            anyhow::Ok(result.clone())
        };
        calls.iter().enumerate().map(result).collect()
    }

    /// Sends a transfer of nothing and waits for its receipt. Returns whether the first question for it was answered.
    ///
    /// # Errors
    /// When a call is refused, or the transfer is not final in time.
    pub async fn transfer(&mut self, to: Address) -> anyhow::Result<bool> {
        let from = self.account.address();
        let nonce = match self.nonce {
            Some((at, nonce)) if at.elapsed() < CACHED => nonce,
            _ => {
                let at = Instant::now();
                let pending = ("eth_getTransactionCount", json!([from, "pending"]));
                let answers = self.ask(&[pending, ("eth_chainId", json!([]))]).await?;
                let nonce = u64::try_from(quantity(&answers[0])?)?;
                self.nonce = Some((at, nonce));
                nonce
            }
        };
        let call =
            json!({ "nonce": format!("{nonce:#x}"), "value": "0x0", "from": from, "to": to });
        let gas = self.ask(&[("eth_estimateGas", json!([call]))]).await?;
        ensure!(
            quantity(&gas[0])? == u128::from(TRANSFER_GAS),
            "a transfer needs {gas:?}"
        );
        let prices = [
            ("eth_getBlockByNumber", json!(["latest", false])),
            ("eth_gasPrice", json!([])),
            ("eth_maxPriorityFeePerGas", json!([])),
        ];
        let prices = self.ask(&prices).await?;
        let tip = quantity(&prices[2])?;
        let fees = Eip1559Fees {
            max_fee_per_gas: 2 * quantity(&prices[0]["baseFeePerGas"])? + tip,
            max_priority_fee_per_gas: tip,
        };
        let chain_id = self.ask(&[("eth_chainId", json!([]))]).await?;
        let chain_id = u64::try_from(quantity(&chain_id[0])?)?;
        let signed = self.account.transfer(chain_id, nonce, to, U256::ZERO, fees);
        let send = [
            ("eth_blockNumber", json!([])),
            ("eth_chainId", json!([])),
            ("eth_sendRawTransaction", json!([signed.raw])),
        ];
        let sent = self.ask(&send).await?;
        ensure!(sent[2] == json!(signed.hash), "another hash: {sent:?}");
        if self.is_final(signed.hash).await? {
            return Ok(true);
        }
        let this = &*self;
        wait::until("a receipt", FINAL, async || {
            ensure!(this.is_final(signed.hash).await?, "no receipt yet");
            Ok(())
        })
        .await?;
        Ok(false)
    }

    /// Asks once for the receipt of a transfer.
    async fn is_final(&self, hash: B256) -> anyhow::Result<bool> {
        let receipt = ("eth_getTransactionReceipt", json!([hash]));
        let answers = self.ask(&[receipt, ("eth_chainId", json!([]))]).await?;
        let receipt = &answers[0];
        ensure!(
            receipt.is_null() || receipt["status"] == "0x1",
            "it failed: {receipt}"
        );
        Ok(!receipt.is_null())
    }
}

/// Sends one transfer after the other, and waits for each, as a script does.
///
/// # Errors
/// When a transfer is refused, or the script would have to pause for a receipt that the server
/// could have waited for.
pub async fn send_in_a_row(url: &str, account: SigningAccount) -> anyhow::Result<()> {
    let to = account.address();
    let mut ethers = Ethers::new(url, account)?;
    let started = Instant::now();
    let mut at_once = 0;

    for number in 1..=IN_A_ROW {
        let transfer_started = Instant::now();
        let transfer = ethers.transfer(to).await;
        let is_answered_at_once = transfer.with_context(|| format!("transfer {number}"))?;
        at_once += usize::from(is_answered_at_once);

        let took = transfer_started.elapsed();
        ensure!(
            is_answered_at_once || took >= RECEIPT_WAIT,
            "transfer {number} was final after {took:.0?}, but its receipt was not waited for"
        );
    }

    println!(
        "MEASURED ethers: {IN_A_ROW} of {IN_A_ROW} transfers in {:.1?}, {at_once} receipts at the first question",
        started.elapsed()
    );
    Ok(())
}
