//! New transactions of the upstream's pool, for filters and subscriptions.
//!
//! While a client waits for them, one task polls a filter at the upstream. Those that arrive during a failover are not reported.

use std::{sync::Arc, time::Duration};

use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Bytes, keccak256};
use alloy_rpc_types_eth::Transaction;
use axolotl_ledger::Tx;
use axolotl_service::on_demand::OnDemand;
use axolotl_txpool::TxPool;
use serde_json::json;
use tokio::{sync::broadcast, task::spawn_blocking, time::sleep};

use super::{MAX_FORWARDED_BYTES, SMALL_BYTES, Upstream, ask};
use crate::RpcError;

/// A poll brings up to 1,000 transactions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a filter has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Transactions that wait for a client: some polls.
const MAX_WAITING: usize = 4_096;

/// Returns the transaction that an upstream shows, with its true hash and sender.
pub(super) fn decoded(txpool: &TxPool, shown: &Transaction) -> Option<Tx> {
    let raw = encoded(shown);
    txpool.check_size(&raw).ok()?;
    txpool.decode(&keccak256(&raw), &raw).ok()
}

pub(super) struct PendingFeed {
    upstream: Arc<dyn Upstream>,
    /// Only decodes.
    txpool: TxPool,
    new: OnDemand<Tx>,
}

impl PendingFeed {
    pub(super) fn new(upstream: Arc<dyn Upstream>, txpool: TxPool) -> Arc<Self> {
        Arc::new(Self {
            upstream,
            txpool,
            new: OnDemand::new(MAX_WAITING),
        })
    }

    pub(super) async fn subscribe(self: &Arc<Self>) -> broadcast::Receiver<Tx> {
        let start = || drop(tokio::spawn(Arc::clone(self).run()));
        self.new.subscribe(start).await
    }

    async fn run(self: Arc<Self>) {
        while let Err(error) = self.poll().await {
            tracing::debug!(%error, "the upstream's filter for pending transactions failed");
            self.new.set_ready(false);
            sleep(RETRY_INTERVAL).await;
            if !self.new.is_wanted() {
                return;
            }
        }
    }

    /// Polls one filter, until nobody wants it.
    async fn poll(self: &Arc<Self>) -> Result<(), RpcError> {
        let upstream = &*self.upstream;
        let filter: String = ask(
            upstream,
            "eth_newPendingTransactionFilter",
            json!([true]),
            SMALL_BYTES,
        )
        .await?;
        self.new.set_ready(true);
        while self.new.is_wanted() {
            let shown: Vec<Transaction> = ask(
                upstream,
                "eth_getFilterChanges",
                json!([filter]),
                MAX_FORWARDED_BYTES / 2,
            )
            .await?;
            let feed = Arc::clone(self);
            let broadcast = move || {
                for tx in shown
                    .iter()
                    .filter_map(|shown| decoded(&feed.txpool, shown))
                {
                    feed.new.send(tx);
                }
            };
            spawn_blocking(broadcast)
                .await
                .map_err(RpcError::internal)?;
            sleep(POLL_INTERVAL).await;
        }
        // If this fails, the filter expires at the upstream.
        let _ = ask::<bool>(
            upstream,
            "eth_uninstallFilter",
            json!([filter]),
            SMALL_BYTES,
        )
        .await;
        Ok(())
    }
}

/// Returns the bytes that were signed and sent, from the fields that an upstream shows.
pub(crate) fn encoded(shown: &Transaction) -> Bytes {
    shown.inner.encoded_2718().into()
}
