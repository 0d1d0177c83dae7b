//! The room that a pool has for transactions of its node's clients.
//!
//! If a node accepted transactions until its pool was full, other nodes could not take them,
//! because their pools are just as full. So clients get only a part of the pool's *places*, each of
//! which holds one transaction ([`TxPoolLimits::client_tx_capacity`](super::TxPoolLimits)). Once half of
//! these places are taken, nothing behind a missing nonce is accepted, and each sender is limited
//! to its share. Once all are taken, a transaction must outbid the cheapest. One share stays free
//! for the next sender, and the [reserve](crate::reserve) serves the next client address. Under a
//! lasting backlog, the places shrink to [what blocks take](crate::throughput).
//!
//! Transactions behind a missing nonce have a separate limit of the same size. Without it, clients
//! that keep sending after a refusal would fill the pool with them. Each eviction would then leave
//! another gap, until hardly any sender had an executable transaction.

use axolotl_ledger::transaction::FeeCaps;

use super::{limits::TxPoolError, queue::price_of};

/// A sender may use the reserve until it has this many transactions, even if there are so many
/// senders that its share is smaller.
const MIN_RESERVE_SHARE: usize = 128;

/// How full the pool is, from the clients' point of view.
#[derive(Clone, Copy, Debug)]
pub(super) struct PoolOccupancy {
    /// The number of executable transactions up to which clients need not outbid others.
    pub(super) client_tx_capacity: usize,
    /// The number of executable transactions at which each sender becomes limited to its share.
    pub(super) fair_share_from_tx_count: usize,
    /// Executable transactions in the pool.
    pub(super) executable_count: usize,
    /// Transactions behind a missing nonce in the pool.
    pub(super) queued_count: usize,
    /// Senders in the pool.
    pub(super) sender_count: usize,
    /// The lowest price among the senders' last transactions that are executable.
    pub(super) lowest_evictable_tip: Option<i128>,
    /// Base fee by which prices are compared.
    pub(super) base_fee: u64,
}

impl PoolOccupancy {
    /// Returns whether there is room, whatever a transaction offers.
    pub(super) fn is_open(&self) -> bool {
        self.executable_count < self.client_tx_capacity
    }

    /// Returns whether a transaction offers more than the cheapest.
    pub(super) fn is_outbid_by(&self, fees: FeeCaps) -> bool {
        let price = price_of(fees, self.base_fee);
        self.lowest_evictable_tip
            .is_none_or(|cheapest| cheapest < price)
    }

    /// Returns each sender's share of the places. One share stays free for the next sender.
    fn share(&self) -> usize {
        self.client_tx_capacity / (self.sender_count + 1)
    }

    /// Returns whether a sender with `count` transactions in the pool may use the reserve. A
    /// flooding sender may not, because it would leave nothing for other senders at the same IP
    /// address.
    pub(super) fn may_use_reserve(&self, count: usize) -> bool {
        count
            < self
                .share()
                .max(MIN_RESERVE_SHARE.min(self.client_tx_capacity / 2))
    }

    /// Checks whether a transaction with a new nonce is accepted from a sender that has `count`
    /// others in the pool.
    ///
    /// # Errors
    /// [`TxPoolError::Full`], even if only the sender's share is used up, because the share depends
    /// on the load and is not a limit of the account.
    pub(super) fn check(
        &self,
        fees: FeeCaps,
        count: usize,
        is_behind_gap: bool,
    ) -> Result<(), TxPoolError> {
        if is_behind_gap && self.queued_count >= self.client_tx_capacity {
            return Err(TxPoolError::Full);
        }
        if self.executable_count < self.fair_share_from_tx_count {
            return Ok(());
        }

        // The pool is busy, so stricter rules apply.
        let may_get_place = self.is_open() || self.is_outbid_by(fees);
        if is_behind_gap || !may_get_place {
            return Err(TxPoolError::Full);
        }

        let has_used_share = count > 0 && count >= self.share();
        if has_used_share {
            return Err(TxPoolError::Full);
        }
        Ok(())
    }
}
