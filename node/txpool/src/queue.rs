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

/// As [`price`], of a transaction whose signature was not checked.
pub(super) fn price_of(fees: FeeCaps, base_fee: u64) -> i128 {
    let cap = i128::try_from(fees.fee_cap).unwrap_or(i128::MAX);
    let tip = i128::try_from(fees.tip_cap).unwrap_or(i128::MAX);
    tip.min(cap - i128::from(base_fee))
}

/// Returns whether `new` pays enough more than `old`, in fee cap and in tip.
pub(super) fn replaces(new: &Tx, old: &Tx) -> bool {
    let more = |new: u128, old: u128| {
        let (new, old) = (U256::from(new), U256::from(old));
        let percent = U256::from(100 + REPLACEMENT_PERCENT);
        new > old && new * U256::from(100) >= old * percent
    };
    more(new.max_fee_per_gas(), old.max_fee_per_gas())
        && more(
            new.max_priority_fee_per_gas(),
            old.max_priority_fee_per_gas(),
        )
}

/// Returns the approximate memory of a transaction.
pub(super) fn size_of(tx: &Tx) -> usize {
    TX_OVERHEAD_BYTES + 2 * tx.raw().len()
}

/// Returns why an account in this state can no longer send a transaction that it signed.
fn fault(state: &SenderState, tx: &Tx) -> Option<DropReason> {
    if tx.max_cost() > state.balance {
        return Some(DropReason::InsufficientFunds);
    }
    state.permits(tx).err().map(|_| DropReason::NotPermitted)
}

/// Place of a sender among those with something executable: ascending is best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeadKey {
    pub(super) price: Reverse<i128>,
    pub(super) seq: u64,
    pub(super) sender: Address,
}

/// The order in which transactions make room, whatever they pay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Behind a missing nonce, and from a peer: that node keeps it, and sends it to the leader when its turn has come.
    QueuedOfPeer,
    /// Behind a missing nonce, and accepted by this node. Its loss would leave a gap that the client does not know of.
    QueuedOfClient,
    /// A block could hold it.
    Executable,
}

impl Rank {
    pub(super) fn of(is_executable: bool, is_own: bool) -> Self {
        match (is_executable, is_own) {
            (true, _) => Self::Executable,
            (false, true) => Self::QueuedOfClient,
            (false, false) => Self::QueuedOfPeer,
        }
    }
}

/// Place of a sender's last transaction: ascending is first to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TailKey {
    pub(super) rank: Rank,
    pub(super) price: i128,
    pub(super) seq: Reverse<u64>,
    pub(super) sender: Address,
}

#[derive(Clone, Debug)]
pub(super) struct Pooled {
    pub(super) tx: Tx,
    /// Order of arrival.
    pub(super) seq: u64,
    /// Whether a client of this node sent it.
    pub(super) is_own: bool,
    pub(super) empty_blocks: u32,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) state: SenderState,
    pub(super) txs: BTreeMap<u64, Pooled>,
    /// Maximal cost of all transactions.
    pub(super) cost: U256,
    /// First nonce that is not executable.
    pub(super) ready: u64,
    pub(super) head: Option<HeadKey>,
    pub(super) tail: Option<TailKey>,
    /// The missing nonce that would make queued transactions executable.
    pub(super) gap: Option<u64>,
}

impl Queue {
    /// Returns the place of the sender by its first executable transaction, if it has one.
    pub(super) fn head_key(&self, sender: Address, base_fee: u64) -> Option<HeadKey> {
        self.txs.get(&self.state.nonce).map(|pooled| HeadKey {
            price: Reverse(price(&pooled.tx, base_fee)),
            seq: pooled.seq,
            sender,
        })
    }

    /// Returns the place of the sender by its last transaction, if it has one.
    pub(super) fn tail_key(&self, sender: Address, base_fee: u64) -> Option<TailKey> {
        self.txs.last_key_value().map(|(nonce, pooled)| TailKey {
            rank: Rank::of(*nonce < self.ready, pooled.is_own),
            price: price(&pooled.tx, base_fee),
            seq: Reverse(pooled.seq),
            sender,
        })
    }

    /// Applies the account's new state. Returns what leaves the queue, each with the reason unless its nonce is used.
    pub(super) fn renew(&mut self, state: SenderState) -> Vec<(Pooled, Option<DropReason>)> {
        self.state = state;
        self.ready = state.nonce;
        let leaves = |(nonce, pooled): (&u64, &Pooled)| match *nonce < state.nonce {
            true => Some((*nonce, None)),
            false => fault(&state, &pooled.tx).map(|why| (*nonce, Some(why))),
        };
        let gone: Vec<(u64, Option<DropReason>)> = self.txs.iter().filter_map(leaves).collect();
        let mut taken = Vec::with_capacity(gone.len());
        for (nonce, why) in gone {
            if let Some(pooled) = self.txs.remove(&nonce) {
                self.cost = self.cost.saturating_sub(pooled.tx.max_cost());
                taken.push((pooled, why));
            }
        }
        taken
    }

    pub(super) fn advance_ready(&mut self) {
        self.ready = self.ready.max(self.state.nonce);
        while self.txs.contains_key(&self.ready) {
            self.ready += 1;
        }
    }
}
