//! Transactions of peers that arrive before the block that allows them, such as the first one of an account that was just funded.

use std::time::Duration;

use axolotl_ledger::Tx;
use axolotl_txpool::TxPoolError;
use tokio::sync::mpsc;

use super::Transactions;
use crate::inbox_budget::{Charge, InboxBudget};

/// Most transactions that wait; further ones are dropped. Their first node keeps them.
const MAX_COUNT: usize = 1_024;
/// Most bytes of the large ones among them.
const MAX_BYTES: usize = 2 << 20;
/// Pauses before the retries. A node that is behind for longer syncs, and then copies its peers' pools.
const PAUSES: [Duration; 3] = [
    Duration::from_millis(50),
    Duration::from_millis(250),
    Duration::from_secs(1),
];

/// The receiving end of [`Early`].
pub(super) type Waiting = mpsc::Receiver<(Tx, Charge)>;

/// The queue of transactions to retry.
#[derive(Clone)]
pub(super) struct Early {
    queue: mpsc::Sender<(Tx, Charge)>,
    budget: InboxBudget,
}

impl Early {
    pub(super) fn new() -> (Self, Waiting) {
        let (queue, waiting) = mpsc::channel(MAX_COUNT);
        (
            Self {
                queue,
                budget: InboxBudget::new(MAX_BYTES),
            },
            waiting,
        )
    }

    /// Queues a refused transaction, if the next block may allow it and there is room.
    pub(super) fn offer(&self, tx: Tx, refusal: &TxPoolError) {
        if depends_on_head(refusal)
            && let Some(charge) = self.budget.charge(tx.raw().len())
        {
            drop(self.queue.try_send((tx, charge)));
        }
    }
}

fn depends_on_head(refusal: &TxPoolError) -> bool {
    match refusal {
        // Retries would add to an overload.
        TxPoolError::Full | TxPoolError::SenderLimit(_) => false,
        TxPoolError::Underpriced { .. } => true,
        other => other.may_pass(),
    }
}

/// Retries the transactions in the queue.
pub(super) async fn retry(handle: Transactions, mut waiting: Waiting) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, MAX_COUNT).await > 0 {
        for pause in PAUSES {
            tokio::time::sleep(pause).await;
            let handle = handle.clone();
            let tried = tokio::task::spawn_blocking(move || {
                batch.retain(|(tx, _)| {
                    handle
                        .pool(tx.clone())
                        .is_err_and(|refusal| depends_on_head(&refusal))
                });
                batch
            });
            batch = tried.await.unwrap_or_default();
            if batch.is_empty() {
                break;
            }
        }
        batch.clear();
    }
}
