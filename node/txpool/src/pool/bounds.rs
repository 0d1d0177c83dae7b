//! What keeps the pool within its bounds, in size and in time.

use std::{cmp::Reverse, time::Duration};

use alloy_primitives::Address;
use axolotl_common::limits::BURST_TRANSACTIONS;
use axolotl_ledger::Tx;
use axolotl_shares::ClientPath;

use super::Pool;
use crate::{
    dropped::DropReason,
    limits::{SenderState, TxOrigin, TxPoolError},
    queue::{Pooled, Rank, TailKey, price},
    room::Room,
};

/// Most transactions that one new transaction may evict.
const MAX_EVICTIONS: usize = 256;
/// A transaction behind a missing nonce stays at least this long, and at most twice as long. Clients that send out of order
/// close their gaps within seconds; while abandoned transactions fill the places, such clients are refused.
const QUEUED_TTL: Duration = Duration::from_secs(10 * 60);

/// The last search for expired transactions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sweep {
    at: Duration,
    /// Number of the last arrival before it.
    seq: u64,
}

impl Pool {
    /// Sizes the pool for blocks with this gas limit.
    pub(crate) fn follow_gas_limit(&mut self, gas_limit: u64) {
        let limits = self.configured.at_gas_limit(gas_limit);
        self.places = limits.for_clients();
        if limits.max_bytes > self.limits.max_bytes {
            self.limits = limits;
        }
    }

    /// Records that the block just applied held so many transactions. `now` is the age of the pool.
    pub(crate) fn measure_throughput(&mut self, now: Duration, mined: usize) {
        self.throughput.on_block(now, mined, self.executable);
    }

    /// Returns the room for transactions of clients.
    pub(crate) fn room(&self) -> Room {
        // Executable ones are behind all others in the index.
        let first = TailKey {
            rank: Rank::Executable,
            price: i128::MIN,
            seq: Reverse(u64::MAX),
            sender: Address::ZERO,
        };
        let places = self
            .places
            .min(self.throughput.places.unwrap_or(usize::MAX));
        Room {
            places,
            shared_from: (places / 2).max(BURST_TRANSACTIONS).min(self.places / 2),
            executable: self.executable,
            queued: self.len() - self.executable,
            senders: self.senders.len(),
            cheapest: self.tails.range(first..).next().map(|tail| tail.price),
            base_fee: self.base_fee,
        }
    }

    /// Returns whether the reserve, which is half as large as the room, has a place for a client.
    pub(crate) fn has_reserve_for(&self, client: ClientPath, is_behind_gap: bool) -> bool {
        self.reserve
            .has_place(self.places / 2, client, is_behind_gap)
    }

    /// Finds a place for a client's transaction whose sender has `count` others. Returns the client if it is in the reserve.
    pub(super) fn place_for(
        &self,
        tx: &Tx,
        client: Option<ClientPath>,
        count: usize,
        is_behind_gap: bool,
    ) -> Result<Option<ClientPath>, TxPoolError> {
        if self.heavy_senders.is_at_bound(&tx.sender(), count) {
            return Err(TxPoolError::Full);
        }
        let room = self.room();
        let Err(full) = room.check(tx.fee_caps(), count, is_behind_gap) else {
            return Ok(None);
        };
        let fits = |client: &ClientPath| {
            room.may_use_reserve(count) && self.has_reserve_for(*client, is_behind_gap)
        };
        client.filter(fits).map(Some).ok_or(full)
    }

    /// Releases what transactions held that have left the pool.
    pub(super) fn free_places(&mut self) {
        self.reserve.retain(|hash| self.by_hash.contains_key(hash));
        let next_nonce = |sender: &Address| Some(self.senders.get(sender)?.state.nonce);
        self.heavy_senders.retain(next_nonce);
    }

    /// Evicts transactions that rank lower or pay less than the new one, which is already in the pool, until the
    /// bounds hold; as a last resort, for an executable one, its sender's highest nonces.
    /// Returns `None`, and evicts none, when that is not enough.
    pub(super) fn make_room(&mut self, new: &Tx, origin: TxOrigin) -> Option<Vec<Tx>> {
        let ready = self.senders.get(&new.sender()).map_or(0, |q| q.ready);
        let worth = (
            Rank::of(new.nonce() < ready, origin != TxOrigin::Peer),
            price(new, self.base_fee),
        );
        let mut out: Vec<(Pooled, SenderState)> = Vec::new();
        while self.len() > self.limits.max_count || self.bytes > self.limits.max_bytes {
            let victim = self.tails.first().copied().filter(|victim| {
                victim.sender != new.sender() && (victim.rank, victim.price) < worth
            });
            let own = (new.nonce() < ready).then_some(new.sender());
            let victim = victim.map(|victim| victim.sender).or(own);
            let taken = victim
                .filter(|_| out.len() < MAX_EVICTIONS)
                .and_then(|sender| {
                    let queue = self.senders.get(&sender)?;
                    let (state, nonce) = (queue.state, *queue.txs.last_key_value()?.0);
                    if (sender, nonce) == (new.sender(), new.nonce()) {
                        return None;
                    }
                    Some((self.take(&sender, nonce, true)?, state))
                });
            match taken {
                Some(taken) => out.push(taken),
                None => {
                    for (pooled, state) in out.into_iter().rev() {
                        self.put(pooled, state);
                    }
                    return None;
                }
            }
        }
        Some(out.into_iter().map(|(pooled, _)| pooled.tx).collect())
    }

    /// Drops transactions that have been in the pool for too long and still wait for a missing nonce. `now` is the age of the
    /// pool.
    pub fn expire(&mut self, now: Duration) {
        self.excused_until.take_if(|until| *until <= now);
        let Sweep { at, seq } = self.sweep;
        if now < at + QUEUED_TTL {
            return;
        }
        self.sweep = Sweep {
            at: now,
            seq: self.seq,
        };
        let queues = self.senders.values();
        let queued = queues.flat_map(|queue| queue.txs.range(queue.ready..));
        let expired: Vec<Tx> = queued
            .filter(|(_, pooled)| pooled.seq <= seq)
            .map(|(_, pooled)| pooled.tx.clone())
            .collect();
        for tx in expired {
            self.take(&tx.sender(), tx.nonce(), true);
            self.dropped.insert(tx.hash(), DropReason::Expired);
        }
    }
}

#[cfg(test)]
mod tests;
