//! The room that a pool has for transactions of its node's clients.
//!
//! A node that accepted until its pool was full would accept what other nodes have no place for any more: their pools are
//! as full. So clients have a part of the places ([`TxPoolLimits::for_clients`](super::TxPoolLimits)). Once half of them are
//! taken, nothing behind a missing nonce is accepted, and from each sender its share only; once all are, only what
//! pays more than the cheapest.
//!
//! Transactions behind a missing nonce have as many places again. Without that bound, clients that send on after a refusal
//! fill the pool with them. Each that is evicted then leaves another gap, until hardly a sender has an executable transaction.

use axolotl_ledger::transaction::FeeCaps;

use super::{limits::TxPoolError, queue::price_of};

/// How full a pool is, as clients find it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// Executable transactions up to which clients are served.
    pub(super) places: usize,
    /// Executable transactions in the pool.
    pub(super) executable: usize,
    /// Transactions behind a missing nonce in the pool.
    pub(super) queued: usize,
    /// Senders in the pool.
    pub(super) senders: usize,
    /// The least that the last transaction of a sender pays, if it is executable.
    pub(super) cheapest: Option<i128>,
    /// Base fee by which prices are compared.
    pub(super) base_fee: u64,
}

impl Room {
    /// Returns whether there is room, whatever a transaction offers.
    pub(super) fn is_open(&self) -> bool {
        self.executable < self.places
    }

    /// Returns whether there is room for a transaction that offers this much.
    pub(super) fn is_open_to(&self, fees: FeeCaps) -> bool {
        let price = price_of(fees, self.base_fee);
        self.is_open() || self.cheapest.is_none_or(|cheapest| cheapest < price)
    }

    /// Checks whether a transaction with a new nonce is accepted from a sender that has `count` others in the pool.
    ///
    /// # Errors
    /// [`TxPoolError::Full`], or [`TxPoolError::SenderLimit`] when the sender has its share.
    pub(super) fn check(
        &self,
        fees: FeeCaps,
        count: usize,
        is_behind_gap: bool,
    ) -> Result<(), TxPoolError> {
        if is_behind_gap && self.queued >= self.places {
            return Err(TxPoolError::Full);
        }
        if self.executable < self.places / 2 {
            return Ok(());
        }
        if is_behind_gap || !self.is_open_to(fees) {
            return Err(TxPoolError::Full);
        }
        let share = self.places / self.senders.max(1);
        if count > 0 && count >= share {
            return Err(TxPoolError::SenderLimit(count));
        }
        Ok(())
    }
}
