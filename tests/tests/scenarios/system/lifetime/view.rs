//! What a client sees of the chain, which a replacement must not change.

use std::{convert::Infallible, time::Duration};

use alloy_primitives::{B256, hex};
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{
    application::{Application, REVERTS, SOLD_OUT},
    checks,
    load::FEES,
    wait,
};
use serde_json::{Value, json};

use super::site::eventually;

/// Accounts with queued transactions: enough that the gateway has some at each validator.
const SENDERS: usize = 8;
/// Pause between two comparisons.
const PACE: Duration = Duration::from_millis(100);

/// Calls with their answers.
pub(super) struct View {
    gateway: JsonRpcClient,
    answers: Vec<(&'static str, Value, Value)>,
    /// Each with its last queued transaction. Nonce 0 is missing.
    senders: Vec<(Application, B256)>,
}

impl View {
    /// Makes a log, a revert and queued transactions, and records what the gateway says of them.
    pub(super) async fn record(gateway: JsonRpcClient) -> anyhow::Result<Self> {
        let app = Application::funded(&gateway).await?;
        let (own, logs) = (app.account.address(), app.deploy(&hex!("335f5fa1")).await?);
        app.send(logs.into(), &[], 50_000).await?;
        let failed = app
            .send(app.deploy(REVERTS).await?.into(), SOLD_OUT, 50_000)
            .await?;
        ensure!(
            failed["revertReason"] == hex::encode_prefixed(SOLD_OUT),
            "{failed}"
        );
        let origin = checks::origin(&gateway).await?;
        let mut calls = vec![
            (
                "eth_getTransactionReceipt",
                json!([failed["transactionHash"]]),
            ),
            (
                "ots_getTransactionError",
                json!([failed["transactionHash"]]),
            ),
            ("eth_getBlockReceipts", json!([failed["blockNumber"]])),
            (
                "eth_getLogs",
                json!([{ "fromBlock": format!("{origin:#x}"), "address": logs }]),
            ),
            ("axolotl_getTransactionsByAddress", json!([own])),
            ("ots_searchTransactionsBefore", json!([own, 0, 25])),
        ];
        let mut senders = Vec::new();
        for _ in 0..SENDERS {
            let sender = Application::funded(&gateway).await?;
            let queued = [1, 2, 3].map(|nonce| sender.transfer(nonce, FEES));
            for signed in &queued {
                gateway.send_raw(&signed.raw).await?;
            }
            calls.push(("eth_getTransactionByHash", json!([queued[0].hash])));
            calls.push(("txpool_contentFrom", json!([sender.account.address()])));
            senders.push((sender, queued[2].hash));
        }
        let mut answers = Vec::new();
        for (method, params) in calls {
            let answer = gateway.call(method, params.clone()).await?;
            ensure!(
                !answer.is_null() && answer != json!([]),
                "{method} found nothing"
            );
            answers.push((method, params, answer));
        }
        Ok(Self {
            gateway,
            answers,
            senders,
        })
    }

    async fn compare(&self, rpc: &JsonRpcClient) -> anyhow::Result<()> {
        for (method, params, expected) in &self.answers {
            let found = rpc.call(method, params.clone()).await.context(*method)?;
            ensure!(
                found == *expected,
                "{method} {params}: {found} instead of {expected}"
            );
        }
        Ok(())
    }

    /// Fails as soon as the gateway gives another answer.
    pub(super) async fn watch(&self) -> anyhow::Result<Infallible> {
        loop {
            self.compare(&self.gateway).await?;
            wait::span(PACE).await;
        }
    }

    /// Waits until each node gives the answers by itself.
    pub(super) async fn is_held_by(&self, nodes: &[JsonRpcClient]) -> anyhow::Result<()> {
        for node in nodes {
            eventually(&format!("{} to have the client's view", node.url()), || {
                self.compare(node)
            })
            .await?;
        }
        Ok(())
    }

    /// Closes the nonce gaps: every queued transaction executes.
    pub(super) async fn finish(self) -> anyhow::Result<()> {
        self.compare(&self.gateway).await?;
        for (sender, _) in &self.senders {
            self.gateway.send_raw(&sender.transfer(0, FEES).raw).await?;
            assert_eq!(
                self.gateway.pending_nonce(sender.account.address()).await?,
                4
            );
        }
        for (sender, last) in &self.senders {
            sender.receipt(*last).await?;
        }
        Ok(())
    }
}
