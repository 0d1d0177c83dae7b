//! Why a transaction is still in the pool.

use alloy_primitives::U256;
use axolotl_ledger::Tx;

use super::{interrupted::InterruptedTransactions, queue::SenderQueue};

/// What keeps a transaction out of the next block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// Nothing but the transactions that pay more, or came earlier.
    NextInLine,
    /// Its fee cap is below the base fee.
    FeeBelowBaseFee,
    /// The balance does not cover it if the sender's earlier transactions cost their maximum.
    InsufficientFunds,
    /// It is too slow for an ordinary block, and waits for one of its own.
    SlowExecution,
    /// An earlier transaction of the sender is held back.
    BehindEarlier {
        /// Nonce of that transaction.
        nonce: u64,
    },
    /// An earlier transaction of the sender is missing.
    NonceGap {
        /// The first missing nonce.
        nonce: u64,
    },
}

impl WaitReason {
    /// Returns the stable code.
    pub fn code(self) -> &'static str {
        match self {
            Self::NextInLine => "next_in_line",
            Self::FeeBelowBaseFee => "fee_below_base_fee",
            Self::InsufficientFunds => "insufficient_funds",
            Self::SlowExecution => "slow_execution",
            Self::BehindEarlier { .. } => "behind_earlier",
            Self::NonceGap { .. } => "nonce_gap",
        }
    }

    /// Returns whether the transaction is queued rather than executable.
    pub fn is_queued(self) -> bool {
        matches!(self, Self::NonceGap { .. })
    }

    /// Returns the nonce that the transaction waits for, if it waits for one.
    pub fn awaited_nonce(self) -> Option<u64> {
        match self {
            Self::BehindEarlier { nonce } | Self::NonceGap { nonce } => Some(nonce),
            _ => None,
        }
    }
}

/// A part of the pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingTransactionsPage {
    /// Transactions in the whole pool.
    pub total_in_pool: usize,
    /// The transactions of this page, ordered by sender and nonce.
    pub transactions: Vec<(Tx, WaitReason)>,
}

/// Returns a sender's transactions by nonce, with why each waits for a block with this base fee.
pub(super) fn reasons<'a>(
    queue: &'a SenderQueue,
    interrupted: &'a InterruptedTransactions,
    base_fee: u64,
) -> impl Iterator<Item = (&'a Tx, WaitReason)> {
    let mut cumulative_cost = U256::ZERO;
    let mut first_blocked_nonce = None;

    queue.txs.iter().map(move |(&nonce, pooled)| {
        let tx = &pooled.tx;
        cumulative_cost = cumulative_cost.saturating_add(tx.max_cost());

        let reason = if nonce >= queue.first_missing_nonce {
            WaitReason::NonceGap {
                nonce: queue.first_missing_nonce,
            }
        } else if tx.effective_tip(base_fee).is_none() {
            WaitReason::FeeBelowBaseFee
        } else if cumulative_cost > queue.account.balance {
            WaitReason::InsufficientFunds
        } else if interrupted.is_heavy(&tx.hash()) {
            WaitReason::SlowExecution
        } else if let Some(nonce) = first_blocked_nonce {
            WaitReason::BehindEarlier { nonce }
        } else {
            WaitReason::NextInLine
        };

        if reason != WaitReason::NextInLine {
            first_blocked_nonce.get_or_insert(nonce);
        }
        (tx, reason)
    })
}
