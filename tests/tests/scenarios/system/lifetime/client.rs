//! An application that sends one transfer after the other through the gateway, and remembers its receipts.

use std::time::Duration;

use alloy_primitives::{U256, utils::Unit};
use anyhow::{Context, ensure};
use axolotl_client::{accounts::Account, json_rpc::JsonRpc};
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
    receipts: watch::Receiver<Vec<Acknowledged>>,
    _task: AbortOnDropHandle<()>,
}

impl Client {
    pub(super) fn start(gateway: JsonRpc) -> Self {
        let (noted, receipts) = watch::channel(Vec::new());
        let task = tokio::spawn(async move {
            let (funder, own) = (Account::dev(0), Account::random());
            let funding = funder.transfer(
                CHAIN_ID,
                0,
                own.address(),
                Unit::ETHER.wei() * U256::from(100),
                FEES,
            );
            let transfers = (0..)
                .map(|nonce| own.transfer(CHAIN_ID, nonce, funder.address(), U256::from(1), FEES));
            for signed in std::iter::once(funding).chain(transfers) {
                let receipt = loop {
                    // Refused while the chain is down, and when it has the transaction already.
                    let _ = gateway.send_raw(&signed.raw).await;
                    wait::span(PACE).await;
                    if let Ok(Some(receipt)) = gateway.receipt(signed.hash).await {
                        break receipt;
                    }
                };
                let (block_number, block_hash) = (receipt.block_number, receipt.block_hash);
                noted.send_modify(|all| {
                    all.push(Acknowledged {
                        hash: signed.hash,
                        block_number,
                        block_hash,
                    });
                });
            }
        });
        Self {
            receipts,
            _task: AbortOnDropHandle::new(task),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.receipts.borrow().len()
    }

    /// Waits for the receipt of a transfer that is sent from now on.
    pub(super) async fn progresses(&self) -> anyhow::Result<()> {
        let goal = self.count() + 2;
        eventually("new receipts", async || {
            ensure!(self.count() >= goal, "there are none");
            Ok(())
        })
        .await
    }

    /// Checks that a node has every acknowledged transaction, in the block that its receipt named. A block's hash covers all
    /// blocks below it, so nodes that pass are on one chain.
    pub(super) async fn check(&self, node: &JsonRpc) -> anyhow::Result<()> {
        let all = self.receipts.borrow().clone();
        for sent in all {
            let found = eventually(&format!("{} at {}", sent.hash, node.url()), async || {
                node.receipt(sent.hash).await?.context("it is lost")
            })
            .await?;
            ensure!(
                found.success && found.block_hash == sent.block_hash,
                "a fork: {sent:?} became {found:?} at {}",
                node.url()
            );
        }
        Ok(())
    }
}
