//! Enforces the pool's limits on size and on the age of queued transactions.

use std::{cmp::Reverse, time::Duration};

use alloy_primitives::Address;
use axolotl_common::limits::BURST_TRANSACTIONS;
use axolotl_ledger::Tx;
use axolotl_shares::ClientPath;

use super::Pool;
use crate::{
    dropped::DropReason,
    limits::{SenderState, TxOrigin, TxPoolError},
    queue::{EvictionRank, PooledTx, SenderEvictionKey, price},
    room::PoolOccupancy,
};

/// Most transactions that one new transaction may evict.
const MAX_EVICTIONS: usize = 256;
/// A transaction behind a missing nonce is kept at least this long, and at most twice as long.
/// Clients that send out of order close their gaps within seconds, and would be refused if
/// abandoned transactions kept filling the places.
const QUEUED_TTL: Duration = Duration::from_mins(10);

/// The last search for expired transactions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ExpirySweep {
    pool_age_at_sweep: Duration,
    /// The pool's newest arrival number at the time of the search.
    newest_arrival_number: u64,
}

impl Pool {
    /// Sizes the pool for blocks with this gas limit.
    pub(crate) fn follow_gas_limit(&mut self, gas_limit: u64) {
        let limits = self.configured_limits.at_gas_limit(gas_limit);
        self.client_tx_capacity = limits.client_places();
        if limits.max_bytes > self.effective_limits.max_bytes {
            self.effective_limits = limits;
        }
    }

    /// Records that the block just applied held `mined` transactions. `now` is the age of the pool.
    pub(crate) fn measure_throughput(&mut self, now: Duration, mined: usize) {
        self.throughput.on_block(now, mined, self.executable_count);
    }

    /// Returns the room for transactions of clients.
    pub(crate) fn room(&self) -> PoolOccupancy {
        // In the index of tails, executable transactions sort after all queued ones.
        let lowest_executable_key = SenderEvictionKey {
            rank: EvictionRank::Executable,
            effective_tip: i128::MIN,
            arrival_number: Reverse(u64::MAX),
            sender: Address::ZERO,
        };
        let places = self
            .client_tx_capacity
            .min(self.throughput.client_tx_capacity.unwrap_or(usize::MAX));

        PoolOccupancy {
            client_tx_capacity: places,
            fair_share_from_tx_count: (places / 2)
                .max(BURST_TRANSACTIONS)
                .min(self.client_tx_capacity / 2),
            executable_count: self.executable_count,
            queued_count: self.len() - self.executable_count,
            sender_count: self.senders.len(),
            lowest_evictable_tip: self
                .senders_by_eviction_order
                .range(lowest_executable_key..)
                .next()
                .map(|tail| tail.effective_tip),
            base_fee: self.index_base_fee,
        }
    }

    /// Returns whether the reserve, which is half as large as the room, has a place for a client.
    pub(crate) fn has_reserve_for(&self, client: ClientPath, is_behind_gap: bool) -> bool {
        self.client_reserve
            .has_place(self.client_tx_capacity / 2, client, is_behind_gap)
    }

    /// Finds a place for a client's transaction whose sender has `count` others. Returns the client
    /// if the place is in the reserve.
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

        match client {
            Some(client)
                if room.may_use_reserve(count) && self.has_reserve_for(client, is_behind_gap) =>
            {
                Ok(Some(client))
            }
            _ => Err(full),
        }
    }

    /// Frees the reserved places of transactions that have left the pool, and lifts the limit from
    /// senders that are no longer heavy.
    pub(super) fn free_places(&mut self) {
        self.client_reserve
            .retain(|hash| self.sender_and_nonce_by_hash.contains_key(hash));
        let next_nonce = |sender: &Address| Some(self.senders.get(sender)?.account.nonce);
        self.heavy_senders.retain(next_nonce);
    }

    /// Evicts transactions until the pool is within its limits. `new` is already in the pool, and
    /// evicts transactions that rank lower or pay less. As a last resort, if `new` is executable,
    /// it evicts the highest nonces of its own sender. Returns `None`, and evicts nothing, if that
    /// is not enough.
    pub(super) fn make_room(&mut self, new: &Tx, origin: TxOrigin) -> Option<Vec<Tx>> {
        let first_missing = self
            .senders
            .get(&new.sender())
            .map_or(0, |queue| queue.first_missing_nonce);
        let is_executable = new.nonce() < first_missing;
        let new_priority = (
            EvictionRank::of(is_executable, origin != TxOrigin::Peer),
            price(new, self.index_base_fee),
        );

        let mut evicted: Vec<(PooledTx, SenderState)> = Vec::new();
        while self.len() > self.effective_limits.max_transactions
            || self.memory_bytes > self.effective_limits.max_bytes
        {
            let lower_tail = self
                .senders_by_eviction_order
                .first()
                .copied()
                .filter(|tail| {
                    tail.sender != new.sender() && (tail.rank, tail.effective_tip) < new_priority
                });
            let last_resort = is_executable.then_some(new.sender());
            let victim_sender = lower_tail.map(|tail| tail.sender).or(last_resort);

            let taken = victim_sender
                .filter(|_| evicted.len() < MAX_EVICTIONS)
                .and_then(|sender| {
                    let queue = self.senders.get(&sender)?;
                    let state = queue.account;
                    let last_nonce = *queue.txs.last_key_value()?.0;
                    let is_new_transaction = sender == new.sender() && last_nonce == new.nonce();
                    if is_new_transaction {
                        return None;
                    }
                    Some((self.take(&sender, last_nonce, true)?, state))
                });

            let Some(taken) = taken else {
                // Nothing else may be evicted, so undo the evictions so far.
                for (pooled, state) in evicted.into_iter().rev() {
                    self.put(pooled, state);
                }
                return None;
            };
            evicted.push(taken);
        }

        Some(evicted.into_iter().map(|(pooled, _)| pooled.tx).collect())
    }

    /// Drops transactions that have been in the pool for too long and still wait for a missing
    /// nonce. `now` is the age of the pool.
    pub fn expire(&mut self, now: Duration) {
        self.empty_blocks_excused_until
            .take_if(|until| *until <= now);

        let previous_sweep = self.last_expiry_sweep;
        if now < previous_sweep.pool_age_at_sweep + QUEUED_TTL {
            return;
        }
        self.last_expiry_sweep = ExpirySweep {
            pool_age_at_sweep: now,
            newest_arrival_number: self.newest_arrival_number,
        };

        // A transaction that arrived before the previous sweep is at least `QUEUED_TTL` old.
        let expired: Vec<Tx> = self
            .senders
            .values()
            .flat_map(|queue| queue.txs.range(queue.first_missing_nonce..))
            .filter(|(_, pooled)| pooled.arrival_number <= previous_sweep.newest_arrival_number)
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
