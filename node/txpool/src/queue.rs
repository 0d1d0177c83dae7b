//! One sender's transactions, and the keys by which senders are ordered.

use std::{cmp::Reverse, collections::BTreeMap};

use alloy_primitives::{Address, U256};
use axolotl_ledger::{Tx, transaction::FeeCaps};

use super::{dropped::DropReason, limits::SenderState};

/// Approximate memory of a transaction in the pool, in addition to twice its encoded size.
pub(super) const TX_OVERHEAD_BYTES: usize = 900;

/// A replacement must pay this many percent more.
const REPLACEMENT_PERCENT: u64 = 10;

/// Returns the tip that a transaction pays at a base fee; negative when its fee cap is below.
pub(super) fn price(tx: &Tx, base_fee: u64) -> i128 {
    price_of(tx.fee_caps(), base_fee)
}

/// Returns the [`price`] from the fee caps alone, for a transaction whose signature is not checked
/// yet.
pub(super) fn price_of(fees: FeeCaps, base_fee: u64) -> i128 {
    let cap = i128::try_from(fees.fee_cap).unwrap_or(i128::MAX);
    let tip = i128::try_from(fees.tip_cap).unwrap_or(i128::MAX);
    tip.min(cap - i128::from(base_fee))
}

/// Returns whether `new` pays enough more than `old`, in fee cap and in tip.
pub(super) fn replaces(new: &Tx, old: &Tx) -> bool {
    let is_enough_more = |new: u128, old: u128| {
        let new = U256::from(new);
        let old = U256::from(old);
        let percent = U256::from(100 + REPLACEMENT_PERCENT);
        new > old && new * U256::from(100) >= old * percent
    };
    is_enough_more(new.max_fee_per_gas(), old.max_fee_per_gas())
        && is_enough_more(
            new.max_priority_fee_per_gas(),
            old.max_priority_fee_per_gas(),
        )
}

/// Returns the approximate memory of a transaction.
pub(super) fn estimated_memory(tx: &Tx) -> usize {
    TX_OVERHEAD_BYTES + 2 * tx.raw().len()
}

/// Returns why an account in this state can no longer send a transaction that it signed.
fn drop_reason(state: &SenderState, tx: &Tx) -> Option<DropReason> {
    if tx.max_cost() > state.balance {
        return Some(DropReason::InsufficientFunds);
    }
    state.permits(tx).err().map(|_| DropReason::NotPermitted)
}

/// Orders senders by their first executable transaction. The best sender sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SenderPriorityKey {
    pub(super) effective_tip: Reverse<i128>,
    pub(super) arrival_number: u64,
    pub(super) sender: Address,
}

/// The order in which transactions are evicted, whatever they pay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EvictionRank {
    /// Behind a missing nonce, and from a peer. The peer keeps the transaction, and sends it to the
    /// leader when its turn comes.
    QueuedOfPeer,
    /// Behind a missing nonce, and accepted by this node. Its loss would leave a gap that the
    /// client does not know of.
    QueuedOfClient,
    /// A block could hold it.
    Executable,
}

impl EvictionRank {
    pub(super) fn of(is_executable: bool, is_own: bool) -> Self {
        match (is_executable, is_own) {
            (true, _) => Self::Executable,
            (false, true) => Self::QueuedOfClient,
            (false, false) => Self::QueuedOfPeer,
        }
    }
}

/// Orders senders by their last transaction. The next one to evict sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SenderEvictionKey {
    pub(super) rank: EvictionRank,
    pub(super) effective_tip: i128,
    pub(super) arrival_number: Reverse<u64>,
    pub(super) sender: Address,
}

/// A transaction in the pool.
#[derive(Clone, Debug)]
pub(super) struct PooledTx {
    pub(super) tx: Tx,
    /// Order of arrival.
    pub(super) arrival_number: u64,
    /// Whether a client of this node sent it.
    pub(super) is_from_own_client: bool,
    /// How many empty blocks have passed over the transaction.
    pub(super) skipped_by_empty_blocks: u32,
}

/// The pooled transactions of one sender.
#[derive(Debug, Default)]
pub(super) struct SenderQueue {
    pub(super) account: SenderState,
    /// The transactions by nonce.
    pub(super) txs: BTreeMap<u64, PooledTx>,
    /// The sum of the transactions' maximum costs, in wei.
    pub(super) total_max_cost_wei: U256,
    /// The first nonce, counting from the account's, that has no transaction. Transactions below it
    /// are executable, and those above it are queued.
    pub(super) first_missing_nonce: u64,
    /// The sender's entry in the pool's index of heads.
    pub(super) indexed_priority_key: Option<SenderPriorityKey>,
    /// The sender's entry in the pool's index of tails.
    pub(super) indexed_eviction_key: Option<SenderEvictionKey>,
    /// The single missing nonce that would make queued transactions executable.
    pub(super) indexed_nonce_gap: Option<u64>,
}

impl SenderQueue {
    /// Returns the sender's key in the index of heads, if it has an executable transaction.
    pub(super) fn head_key(&self, sender: Address, base_fee: u64) -> Option<SenderPriorityKey> {
        self.txs
            .get(&self.account.nonce)
            .map(|pooled| SenderPriorityKey {
                effective_tip: Reverse(price(&pooled.tx, base_fee)),
                arrival_number: pooled.arrival_number,
                sender,
            })
    }

    /// Returns the sender's key in the index of tails, if it has any transaction.
    pub(super) fn tail_key(&self, sender: Address, base_fee: u64) -> Option<SenderEvictionKey> {
        self.txs
            .last_key_value()
            .map(|(nonce, pooled)| SenderEvictionKey {
                rank: EvictionRank::of(
                    *nonce < self.first_missing_nonce,
                    pooled.is_from_own_client,
                ),
                effective_tip: price(&pooled.tx, base_fee),
                arrival_number: Reverse(pooled.arrival_number),
                sender,
            })
    }

    /// Applies the account's new state, and returns the transactions that this removes. Each comes
    /// with its drop reason, or with `None` if its nonce is used.
    pub(super) fn apply_state(
        &mut self,
        state: SenderState,
    ) -> Vec<(PooledTx, Option<DropReason>)> {
        self.account = state;
        self.first_missing_nonce = state.nonce;

        let must_leave = |(nonce, pooled): (&u64, &PooledTx)| {
            if *nonce < state.nonce {
                Some((*nonce, None))
            } else {
                drop_reason(&state, &pooled.tx).map(|reason| (*nonce, Some(reason)))
            }
        };
        let leaving: Vec<(u64, Option<DropReason>)> =
            self.txs.iter().filter_map(must_leave).collect();

        let mut removed = Vec::with_capacity(leaving.len());
        for (nonce, reason) in leaving {
            if let Some(pooled) = self.txs.remove(&nonce) {
                self.total_max_cost_wei =
                    self.total_max_cost_wei.saturating_sub(pooled.tx.max_cost());
                removed.push((pooled, reason));
            }
        }
        removed
    }

    /// Moves `first_missing_nonce` past all consecutive nonces that have a transaction.
    pub(super) fn advance_first_missing_nonce(&mut self) {
        self.first_missing_nonce = self.first_missing_nonce.max(self.account.nonce);
        while self.txs.contains_key(&self.first_missing_nonce) {
            self.first_missing_nonce += 1;
        }
    }
}
