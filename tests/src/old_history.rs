//! Blocks with receipts and logs at the beginning of a chain, and what a node must answer about them later.

use alloy_consensus::TxEip1559;
use alloy_primitives::{B256, Bytes, TxKind};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use serde_json::{Value, json};

use crate::{cluster::START, load::FEES, wait};

/// Logs the topic 7, and deploys nothing: `PUSH1 7 PUSH1 0 PUSH1 0 LOG1 STOP`.
const LOGGING: [u8; 8] = [0x60, 7, 0x60, 0, 0x60, 0, 0xa1, 0];
/// Reverts with one byte: `PUSH1 1 PUSH1 0 REVERT`.
const REVERTING: [u8; 5] = [0x60, 1, 0x60, 0, 0xfd];

/// The history, as a node gave it when it was new.
pub struct OldHistory {
    receipts: Vec<(B256, Value)>,
    filter: Value,
    logs: Value,
    /// Height of its last block.
    pub last: u64,
}

impl OldHistory {
    /// Has so many blocks decided, each with one contract creation of a funded account that has sent nothing. Every fifth fails.
    ///
    /// # Errors
    /// When a transaction gets no receipt.
    pub async fn write(
        node: &JsonRpcClient,
        sender: &SigningAccount,
        blocks: u64,
    ) -> anyhow::Result<Self> {
        let chain_id = wait::until("the chain", START, async || Ok(node.chain_id().await?)).await?;
        let mut receipts = Vec::new();
        for nonce in 0..blocks {
            let signed = sender.sign(TxEip1559 {
                chain_id,
                nonce,
                gas_limit: 100_000,
                max_fee_per_gas: FEES.max_fee_per_gas,
                max_priority_fee_per_gas: FEES.max_priority_fee_per_gas,
                to: TxKind::Create,
                input: Bytes::from_static(if nonce % 5 == 4 { &REVERTING } else { &LOGGING }),
                ..TxEip1559::default()
            });
            let receipt = wait::until("a receipt", START, async || {
                // Refused once the node has it.
                let sent = node.send_raw(&signed.raw).await;
                let receipt = node
                    .by_hash("eth_getTransactionReceipt", signed.hash)
                    .await?;
                receipt.with_context(|| format!("sent: {sent:?}"))
            });
            receipts.push((signed.hash, receipt.await?));
        }
        let height = |receipt: Option<&(B256, Value)>| {
            receipt.map(|(_, receipt)| receipt["blockNumber"].clone())
        };
        let (first, last) = (
            height(receipts.first()),
            height(receipts.last()).context("no blocks")?,
        );
        let filter =
            json!([{ "topics": [B256::with_last_byte(7)], "fromBlock": first, "toBlock": last }]);
        let logs = node.call("eth_getLogs", filter.clone()).await?;
        ensure!(
            logs.as_array().map(|all| all.len() as u64) == Some(blocks - blocks / 5),
            "{logs}"
        );
        Ok(Self {
            last: axolotl_client::json_rpc::quantity(&last).context("no height")?,
            receipts,
            filter,
            logs,
        })
    }

    /// Checks that a node gives every receipt and log as it was.
    ///
    /// # Errors
    /// When it lacks one, or gives another.
    pub async fn check(&self, node: &JsonRpcClient) -> anyhow::Result<()> {
        for (hash, expected) in &self.receipts {
            let found = node.by_hash("eth_getTransactionReceipt", *hash).await?;
            ensure!(
                found.as_ref() == Some(expected),
                "{found:?} is not {expected}"
            );
        }
        let logs = node.call("eth_getLogs", self.filter.clone()).await?;
        ensure!(logs == self.logs, "{logs} is not {}", self.logs);
        Ok(())
    }
}
