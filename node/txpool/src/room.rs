//! The room that a pool has for transactions of its node's clients.
//!
//! A node that accepted until its pool was full would accept what other nodes have no place for any more: their pools are
//! as full. So clients have a part of the places ([`TxPoolLimits::for_clients`](super::TxPoolLimits)). Once half of them are
//! taken, nothing behind a missing nonce is accepted, and from each sender its share only; once all are, only what
//! pays more than the cheapest. The shares leave one free for the next sender, and the [reserve](crate::reserve) is for the next
//! client address. Under a lasting backlog the places shrink to [what blocks take](crate::throughput).
//!
//! Transactions behind a missing nonce have as many places again. Without that bound, clients that send on after a refusal
//! fill the pool with them. Each that is evicted then leaves another gap, until hardly a sender has an executable transaction.

use axolotl_ledger::transaction::FeeCaps;

use super::{limits::TxPoolError, queue::price_of};

/// Transactions up to which a sender may use the reserve, however small many senders make its share.
const MIN_RESERVE_SHARE: usize = 128;

/// How full a pool is, as clients find it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// Executable transactions up to which clients are served.
    pub(super) places: usize,
    /// Executable transactions from which on each sender gets only its share.
    pub(super) shared_from: usize,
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

    /// Returns whether a transaction offers more than the cheapest.
    pub(super) fn is_outbid_by(&self, fees: FeeCaps) -> bool {
        let price = price_of(fees, self.base_fee);
        self.cheapest.is_none_or(|cheapest| cheapest < price)
    }

    fn share(&self) -> usize {
        self.places / (self.senders + 1)
    }

    /// Returns whether a sender with `count` transactions in the pool may use the reserve. One that floods would use it up for
    /// the other senders at its address.
    pub(super) fn may_use_reserve(&self, count: usize) -> bool {
        count < self.share().max(MIN_RESERVE_SHARE.min(self.places / 2))
    }

    /// Checks whether a transaction with a new nonce is accepted from a sender that has `count` others in the pool.
    ///
    /// # Errors
    /// [`TxPoolError::Full`], also when the sender has its share: that depends on the load, not on a limit of the account.
    pub(super) fn check(
        &self,
        fees: FeeCaps,
        count: usize,
        is_behind_gap: bool,
    ) -> Result<(), TxPoolError> {
        if is_behind_gap && self.queued >= self.places {
            return Err(TxPoolError::Full);
        }
        if self.executable < self.shared_from {
            return Ok(());
        }
        if is_behind_gap || !(self.is_open() || self.is_outbid_by(fees)) {
            return Err(TxPoolError::Full);
        }
        if count > 0 && count >= self.share() {
            return Err(TxPoolError::Full);
        }
        Ok(())
    }
}
