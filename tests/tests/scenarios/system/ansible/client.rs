//! An application that knows several gateways. It stays with the one that answered last, and hedges to the others when a
//! receipt is late.

use std::time::{Duration, Instant};

use alloy_primitives::U256;
use anyhow::{Context, ensure};
use axolotl_client::{
    accounts::{SignedTransaction, SigningAccount},
    json_rpc::JsonRpcClient,
};
use axolotl_tests::{Acknowledged, load::FEES, wait};
use futures::future::select_all;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::site::CHAIN_ID;

/// Pause between transfers. A measured wait can miss this much of an outage.
const PAUSE: Duration = Duration::from_millis(200);
/// Without a receipt for this long, a transfer goes to one more gateway, and again to those that have it.
const HEDGE_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Well above any bound of a test, so that a miss is reported with its size.
const RECEIPT_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Default)]
pub(super) struct Receipts {
    pub(super) acknowledged: Vec<Acknowledged>,
    pub(super) longest_wait: Duration,
}

pub(super) struct Client {
    receipts: watch::Receiver<Receipts>,
    _task: AbortOnDropHandle<()>,
}

async fn submit(
    gateway: &JsonRpcClient,
    signed: &SignedTransaction,
    delay: Duration,
) -> Acknowledged {
    wait::span(delay).await;
    loop {
        // Refused while the chain is down, and when it has the transaction already.
        let _ = gateway.send_raw(&signed.raw).await;
        let sent = Instant::now();
        while sent.elapsed() < HEDGE_INTERVAL {
            wait::span(POLL_INTERVAL).await;
            if let Ok(Some(receipt)) = gateway.receipt(signed.hash).await {
                return Acknowledged {
                    hash: signed.hash,
                    block_number: receipt.block_number,
                    block_hash: receipt.block_hash,
                };
            }
        }
    }
}

async fn send(
    mut gateways: Vec<JsonRpcClient>,
    first_nonce: u64,
    receipts: watch::Sender<Receipts>,
) {
    let (from, to) = (SigningAccount::dev(0), SigningAccount::dev(1).address());
    for nonce in first_nonce..u64::MAX {
        let signed = from.transfer(CHAIN_ID, nonce, to, U256::from(1), FEES);
        let started = Instant::now();
        let (acknowledged, fastest) = {
            let mut attempts = Vec::new();
            for (rank, gateway) in (0_u32..).zip(&gateways) {
                attempts.push(Box::pin(submit(gateway, &signed, HEDGE_INTERVAL * rank)));
            }
            let (acknowledged, fastest, _) = select_all(attempts).await;
            (acknowledged, fastest)
        };
        gateways.rotate_left(fastest);
        receipts.send_modify(|receipts| {
            receipts.acknowledged.push(acknowledged);
            receipts.longest_wait = receipts.longest_wait.max(started.elapsed());
        });
        wait::span(PAUSE).await;
    }
}

impl Client {
    /// Starts sending, and waits for the first receipts.
    pub(super) async fn start(gateways: Vec<JsonRpcClient>) -> anyhow::Result<Self> {
        let first = gateways.first().context("no gateway")?;
        // A transfer that an earlier client left pending is signed to the same bytes again.
        let nonce = first.nonce(SigningAccount::dev(0).address()).await?;
        let (sender, receipts) = watch::channel(Receipts::default());
        let client = Self {
            receipts,
            _task: AbortOnDropHandle::new(tokio::spawn(send(gateways, nonce, sender))),
        };
        client.next_block().await?;
        Ok(client)
    }

    /// Waits for the receipt of a transfer that is sent from now on, and returns the height of its block.
    pub(super) async fn next_block(&self) -> anyhow::Result<u64> {
        let index = self.receipts.borrow().acknowledged.len() + 1;
        wait::until("a new receipt", RECEIPT_TIMEOUT, async || {
            let receipts = self.receipts.borrow();
            ensure!(index < receipts.acknowledged.len(), "there is none");
            Ok(receipts.acknowledged[index].block_number)
        })
        .await
    }

    /// Stops sending. A transfer that is under way does not count.
    pub(super) fn stop(self) -> Receipts {
        self.receipts.borrow().clone()
    }
}
