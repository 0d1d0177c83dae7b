//! Retries transactions from peers that have arrived too early.
//!
//! A transaction is *early* if it reaches this node before the block that makes it valid. An
//! example is the first transaction of an account that was just funded.

use std::time::Duration;

use axolotl_ledger::Tx;
use axolotl_txpool::TxPoolError;
use tokio::sync::mpsc;

use super::TransactionGossip;
use crate::inbox_budget::{InboxBudget, InboxReservation};

/// Limit on the transactions that wait for a retry. Further ones are dropped here, but the nodes to
/// which clients submitted them still hold them.
const QUEUE_CAPACITY: usize = 1_024;
/// Limit on the total size of the waiting transactions. Small ones are exempt.
const MAX_QUEUED_BYTES: usize = 2 << 20;
/// Delay before each retry. A node that stays behind for longer starts to sync, and afterwards
/// fetches the pools of its peers.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_millis(50),
    Duration::from_millis(250),
    Duration::from_secs(1),
];

/// The receiving end of [`TxRetryQueue`].
pub(super) type RetryQueueReceiver = mpsc::Receiver<(Tx, InboxReservation)>;

/// The sending end of the queue of transactions to retry.
#[derive(Clone)]
pub(super) struct TxRetryQueue {
    queue: mpsc::Sender<(Tx, InboxReservation)>,
    budget: InboxBudget,
}

impl TxRetryQueue {
    /// Creates the queue, and returns both of its ends.
    pub(super) fn new() -> (Self, RetryQueueReceiver) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let budget = InboxBudget::new(MAX_QUEUED_BYTES);
        (Self { queue, budget }, receiver)
    }

    /// Queues a transaction that the pool has refused, if the next block may make it valid and the
    /// queue has room.
    pub(super) fn queue_if_retryable(&self, tx: Tx, refusal: &TxPoolError) {
        if is_worth_retrying(refusal)
            && let Some(reservation) = self.budget.reserve(tx.raw().len())
        {
            drop(self.queue.try_send((tx, reservation)));
        }
    }
}

/// Returns whether the pool's refusal depends on the head, so that the next block may lift it.
fn is_worth_retrying(refusal: &TxPoolError) -> bool {
    match refusal {
        // A full pool or a sender at its limit is temporary, but retries would add to the overload.
        TxPoolError::Full | TxPoolError::SenderLimit(_) => false,
        // The minimum fee is a chain parameter, which the next block may lower.
        TxPoolError::Underpriced { .. } => true,
        other => other.is_retryable(),
    }
}

/// Retries the queued transactions, and drops those that the pool still refuses at the last retry.
pub(super) async fn retry(handle: TransactionGossip, mut queue: RetryQueueReceiver) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, QUEUE_CAPACITY).await > 0 {
        for delay in RETRY_DELAYS {
            tokio::time::sleep(delay).await;

            // Offer each transaction to the pool again. Keep for the next retry those that are
            // refused for a reason that a later block may remove.
            let handle = handle.clone();
            let still_early = tokio::task::spawn_blocking(move || {
                batch.retain(|(tx, _reservation)| {
                    let result = handle.add_to_pool(tx.clone());
                    result.is_err_and(|refusal| is_worth_retrying(&refusal))
                });
                batch
            });
            batch = still_early.await.unwrap_or_default();

            if batch.is_empty() {
                break;
            }
        }
        batch.clear();
    }
}
