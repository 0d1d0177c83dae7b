//! An application that sends one transfer after the other through the gateway, and remembers its receipts.

use std::{sync::Arc, time::Duration};

use alloy_primitives::{B256, U256, utils::Unit};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_tests::{
    load::{Acknowledged, FEES},
    wait,
};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::site::eventually;

const CHAIN_ID: u64 = 4242;
const PACE: Duration = Duration::from_millis(400);

pub(super) struct Client {
    own: Arc<SigningAccount>,
    receipts: watch::Sender<Vec<Acknowledged>>,
    task: Option<AbortOnDropHandle<()>>,
}

/// Sends the funding and then transfers, from the first that has no receipt.
async fn send(
    gateway: JsonRpcClient,
    own: Arc<SigningAccount>,
    receipts: watch::Sender<Vec<Acknowledged>>,
) {
    let funder = SigningAccount::dev(0);
    let funding = funder.transfer(
        CHAIN_ID,
        0,
        own.address(),
        Unit::ETHER.wei() * U256::from(100),
        FEES,
    );
    let transfers =
        (0..).map(|nonce| own.transfer(CHAIN_ID, nonce, funder.address(), U256::from(1), FEES));
    let done = receipts.borrow().len();
    for signed in std::iter::once(funding).chain(transfers).skip(done) {
        let receipt = loop {
            // Refused while the chain is down, and when it has the transaction already.
            let _ = gateway.send_raw(&signed.raw).await;
            wait::span(PACE).await;
            if let Ok(Some(receipt)) = gateway.receipt(signed.hash).await {
                break receipt;
            }
        };
        let (block_number, block_hash) = (receipt.block_number, receipt.block_hash);
        receipts.send_modify(|all| {
            all.push(Acknowledged {
                hash: signed.hash,
                block_number,
                block_hash,
            });
        });
    }
}

impl Client {
    pub(super) fn start(gateway: JsonRpcClient) -> Self {
        let mut client = Self {
            own: Arc::new(SigningAccount::random()),
            receipts: watch::Sender::new(Vec::new()),
            task: None,
        };
        client.spawn(gateway);
        client
    }

    fn spawn(&mut self, gateway: JsonRpcClient) {
        let sending = send(gateway, Arc::clone(&self.own), self.receipts.clone());
        self.task = Some(AbortOnDropHandle::new(tokio::spawn(sending)));
    }

    pub(super) fn stop(&mut self) {
        self.task = None;
    }

    /// Checks that a restored chain has exactly the receipts up to a height, and sends the later transfers again.
    pub(super) async fn resume_from(
        &mut self,
        height: u64,
        gateway: JsonRpcClient,
    ) -> anyhow::Result<()> {
        let mut kept = self.receipts.borrow().clone();
        let count = kept.partition_point(|sent| sent.block_number <= height);
        for sent in kept.split_off(count) {
            let found = eventually("the gateway", async || {
                Ok(gateway.receipt(sent.hash).await?)
            })
            .await?;
            ensure!(
                found.is_none(),
                "{sent:?} outlived a restore to block {height}"
            );
        }
        self.receipts.send_replace(kept);
        self.check(&gateway).await?;
        self.spawn(gateway);
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.receipts.borrow().len()
    }

    /// Returns every acknowledged transaction.
    pub(super) fn hashes(&self) -> Vec<B256> {
        self.receipts
            .borrow()
            .iter()
            .map(|sent| sent.hash)
            .collect()
    }

    /// Returns the hashes of the first, the middle and the last acknowledged transaction.
    pub(super) fn samples(&self) -> [B256; 3] {
        let all = self.receipts.borrow();
        [0, all.len() / 2, all.len() - 1].map(|index| all[index].hash)
    }

    /// Waits for the receipt of a transfer that is sent from now on.
    pub(super) async fn progresses(&self) -> anyhow::Result<()> {
        self.next_block().await.map(drop)
    }

    /// As [`Self::progresses`]; returns the height of that transfer's block.
    pub(super) async fn next_block(&self) -> anyhow::Result<u64> {
        let index = self.count() + 1;
        eventually("new receipts", async || {
            let height = self
                .receipts
                .borrow()
                .get(index)
                .map(|sent| sent.block_number);
            height.context("there are none")
        })
        .await
    }

    /// Checks that a node has every acknowledged transaction, in the block that its receipt named. A block's hash covers all
    /// blocks below it, so nodes that pass are on one chain.
    pub(super) async fn check(&self, node: &JsonRpcClient) -> anyhow::Result<()> {
        let all = self.receipts.borrow().clone();
        for sent in all {
            let found = eventually(&format!("{} at {}", sent.hash, node.url()), async || {
                node.receipt(sent.hash).await?.context("it is lost")
            })
            .await?;
            ensure!(
                found.is_success && found.block_hash == sent.block_hash,
                "a fork: {sent:?} became {found:?} at {}",
                node.url()
            );
        }
        Ok(())
    }
}
