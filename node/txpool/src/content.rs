//! The results that the pool returns to its callers.

use std::collections::btree_map::Range;

use alloy_primitives::Address;
use axolotl_ledger::Tx;

use super::queue::{PooledTx, SenderQueue};

/// The result of adding a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddTransactionOutcome {
    /// Whether the transaction is executable.
    pub is_executable: bool,
    /// The transaction with the same nonce that was replaced.
    pub replaced: Option<Tx>,
    /// Transactions that became executable, in the order of their nonces, including the new one.
    pub promoted_to_executable: Vec<Tx>,
    /// Evicted transactions.
    pub evicted: Vec<Tx>,
}

/// Size of the pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolStats {
    pub transaction_count: usize,
    /// The number of executable transactions.
    pub executable_count: usize,
    /// Approximate size in memory, bytes.
    pub memory_bytes: usize,
    pub sender_count: usize,
}

/// One sender's part of the pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SenderContent {
    pub sender: Address,
    /// Executable transactions by nonce.
    pub pending: Vec<Tx>,
    /// Transactions that wait for a missing nonce, ordered by nonce.
    pub queued: Vec<Tx>,
}

impl SenderContent {
    pub(super) fn new(sender: Address, queue: &SenderQueue) -> Self {
        let txs = |part: Range<'_, u64, PooledTx>| -> Vec<Tx> {
            part.map(|(_, pooled)| pooled.tx.clone()).collect()
        };
        Self {
            sender,
            pending: txs(queue.txs.range(..queue.first_missing_nonce)),
            queued: txs(queue.txs.range(queue.first_missing_nonce..)),
        }
    }
}

/// What the pool has for the next block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolWork {
    /// Nothing.
    None,
    /// Only transactions that wait for a block of their own.
    OnlyHeavy,
    /// A transaction for an ordinary block.
    Ordinary,
}
