//! The bound for senders of [heavy](crate::interrupted) transactions.
//!
//! The chain includes at most one heavy transaction in three blocks, so the ordinary limits would
//! accept hours of work. Only execution shows that a transaction is heavy, so this limit applies to
//! each sender whose last or next transaction is known to be heavy.

use std::collections::BTreeMap;

use alloy_primitives::Address;

/// How many pooled transactions all heavy senders share: a few minutes of heavy blocks.
pub(crate) const HEAVY_PLACES: usize = 64;

/// The nonce of each heavy sender's latest heavy transaction.
#[derive(Debug, Default)]
pub(crate) struct HeavySenders(BTreeMap<Address, u64>);

impl HeavySenders {
    pub(crate) fn insert(&mut self, sender: Address, nonce: u64) {
        self.0.insert(sender, nonce);
    }

    /// Returns whether a sender with `count` transactions in the pool has used up its share.
    pub(crate) fn is_at_bound(&self, sender: &Address, count: usize) -> bool {
        self.0.contains_key(sender) && count >= (HEAVY_PLACES / self.0.len()).max(1)
    }

    /// Forgets senders that have left the pool, or whose last final transaction was an ordinary
    /// one.
    pub(crate) fn retain(&mut self, next_nonce: impl Fn(&Address) -> Option<u64>) {
        self.0.retain(|sender, heavy_nonce| {
            next_nonce(sender).is_some_and(|next| next <= heavy_nonce.saturating_add(1))
        });
    }
}
