//! New transactions of the upstream's pool, for filters and subscriptions.
//!
//! While any client is subscribed, one task polls a filter at the upstream. Transactions that
//! arrive during a failover are not reported.

use std::{sync::Arc, time::Duration};

use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Bytes, keccak256};
use alloy_rpc_types_eth::Transaction;
use axolotl_ledger::Tx;
use axolotl_service::on_demand::OnDemandBroadcast;
use axolotl_txpool::TxPool;
use serde_json::json;
use tokio::{sync::broadcast, task::spawn_blocking, time::sleep};

use super::{MAX_FORWARDED_BYTES, MAX_SMALL_ANSWER_BYTES, Upstream, call_upstream};
use crate::RpcError;

/// The pause between two polls, each of which returns up to 1,000 transactions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a filter has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The most transactions that are buffered for a client: the results of a few polls.
const MAX_BUFFERED_TRANSACTIONS: usize = 4_096;

/// Decodes a transaction from an upstream's JSON. The hash and the sender are computed from the
/// signed bytes, not taken from the upstream.
pub(super) fn decoded(txpool: &TxPool, reported: &Transaction) -> Option<Tx> {
    let raw = encoded(reported);
    txpool.check_size(&raw).ok()?;
    txpool.decode(&keccak256(&raw), &raw).ok()
}

/// Broadcasts the transactions that enter the upstream's txpool.
pub(super) struct PendingFeed {
    upstream: Arc<dyn Upstream>,
    /// Used only to decode transactions.
    txpool: TxPool,
    new_transactions: OnDemandBroadcast<Tx>,
}

impl PendingFeed {
    pub(super) fn new(upstream: Arc<dyn Upstream>, txpool: TxPool) -> Arc<Self> {
        Arc::new(Self {
            upstream,
            txpool,
            new_transactions: OnDemandBroadcast::new(MAX_BUFFERED_TRANSACTIONS),
        })
    }

    pub(super) async fn subscribe(self: &Arc<Self>) -> broadcast::Receiver<Tx> {
        let start = || drop(tokio::spawn(Arc::clone(self).run()));
        self.new_transactions.subscribe(start).await
    }

    /// Polls the upstream while there are subscribers, with a new filter after each failure.
    async fn run(self: Arc<Self>) {
        while let Err(error) = self.poll().await {
            tracing::debug!(%error, "the upstream's filter for pending transactions failed");
            self.new_transactions.set_ready(false);
            sleep(RETRY_INTERVAL).await;
            if !self.new_transactions.is_wanted() {
                return;
            }
        }
    }

    /// Installs a filter at the upstream, and polls it until no subscriber is left.
    async fn poll(self: &Arc<Self>) -> Result<(), RpcError> {
        let upstream = &*self.upstream;
        let filter: String = call_upstream(
            upstream,
            "eth_newPendingTransactionFilter",
            json!([true]),
            MAX_SMALL_ANSWER_BYTES,
        )
        .await?;
        self.new_transactions.set_ready(true);

        while self.new_transactions.is_wanted() {
            let reported: Vec<Transaction> = call_upstream(
                upstream,
                "eth_getFilterChanges",
                json!([filter]),
                MAX_FORWARDED_BYTES / 2,
            )
            .await?;

            let feed = Arc::clone(self);
            let broadcast = move || {
                for tx in reported.iter().filter_map(|tx| decoded(&feed.txpool, tx)) {
                    feed.new_transactions.send(tx);
                }
            };
            spawn_blocking(broadcast)
                .await
                .map_err(RpcError::internal)?;
            sleep(POLL_INTERVAL).await;
        }

        // A failure to uninstall the filter is harmless: the filter expires at the upstream.
        let _ = call_upstream::<bool>(
            upstream,
            "eth_uninstallFilter",
            json!([filter]),
            MAX_SMALL_ANSWER_BYTES,
        )
        .await;
        Ok(())
    }
}

/// Rebuilds the raw signed transaction from the fields in an upstream's JSON.
pub(crate) fn encoded(reported: &Transaction) -> Bytes {
    reported.inner.encoded_2718().into()
}
