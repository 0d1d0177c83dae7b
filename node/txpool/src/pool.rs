//! The pool itself: pure, without clock, locks or I/O.
//!
//! Each sender has a queue ordered by nonce. Its *executable* part is the run of nonces that begins
//! at the account's next one; what lies behind a gap is *queued*. Two indexes order the senders:
//!
//! - `heads` holds each sender's first executable transaction, highest price first. Blocks are
//!   filled from this index (see [`super::best`]).
//! - `senders_by_eviction_order` holds each sender's last transaction, by [`EvictionRank`](super::queue::EvictionRank)
//!   and then lowest price first. Evictions use this index, so that a sender never loses a nonce in
//!   the middle of its queue.
//!
//! A transaction's *price* is min(tip cap, fee cap - base fee) at the base fee of the indexes, and
//! may be negative. A block's base fee may differ a little from that. A price changes by no more
//! than the base fee does, so the exact order for the block is found by allowing for that
//! difference, the *slack*. The indexes are rebuilt when the base fee has moved by a quarter.

mod bounds;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use alloy_primitives::{Address, B256, U256};
use axolotl_ledger::Tx;
use axolotl_shares::ClientPath;

use super::{
    backlog::PoolBacklog,
    content::{AddTransactionOutcome, PoolStats, PoolWork, SenderContent},
    dropped::{DropReason, RecentlyDropped},
    heavy_senders::HeavySenders,
    interrupted::{InterruptedTransaction, InterruptedTransactions, InterruptionStatus},
    limits::{SenderState, TxOrigin, TxPoolError, TxPoolLimits},
    queue::{
        PooledTx, SenderEvictionKey, SenderPriorityKey, SenderQueue, estimated_memory, replaces,
    },
    recent::RecentHashes,
    reserve::ClientReserve,
    throughput::ThroughputEstimator,
    waiting::{self, WaitingTransactionsPage},
};

/// The most senders that can be marked to have their account read again with the next block.
const MAX_SENDERS_TO_RECHECK: usize = 1_024;
/// How many of the best transactions are checked after an empty block.
const HEADS_CHECKED_AFTER_EMPTY_BLOCK: usize = 64;
/// How many empty blocks may pass over one of the best executable transactions before it is
/// dropped. Something that the pool does not check keeps such a transaction out of every block, and
/// it must not keep the chain busy forever.
const MAX_EMPTY_BLOCKS: u32 = 512;

/// The pool.
#[derive(Debug)]
pub struct Pool {
    /// The bounds at the default gas limit.
    configured_limits: TxPoolLimits,
    /// The bounds at the highest gas limit so far: a lower one must not evict accepted
    /// transactions.
    effective_limits: TxPoolLimits,
    /// How many executable transactions the pool may hold before clients must outbid them, at the
    /// current gas limit.
    client_tx_capacity: usize,
    throughput: ThroughputEstimator,
    client_reserve: ClientReserve,
    heavy_senders: HeavySenders,
    /// Base fee that the indexes are ordered by.
    index_base_fee: u64,
    /// Counts how often the indexes were rebuilt.
    index_generation: u64,
    /// The arrival number of the newest transaction. Each added transaction gets the next number.
    newest_arrival_number: u64,
    /// See [`Pool::reached`].
    arrival_reached_by_blocks: u64,
    memory_bytes: usize,
    executable_count: usize,
    sender_and_nonce_by_hash: HashMap<B256, (Address, u64)>,
    senders: BTreeMap<Address, SenderQueue>,
    senders_by_best_tx: BTreeSet<SenderPriorityKey>,
    senders_by_eviction_order: BTreeSet<SenderEvictionKey>,
    /// The [`SenderQueue::indexed_nonce_gap`] of each sender that has one.
    senders_by_nonce_gap: BTreeSet<(u64, Address)>,
    recently_mined: RecentHashes,
    pub(super) dropped: RecentlyDropped,
    interrupted: InterruptedTransactions,
    /// The senders whose accounts are read again with the next block.
    senders_to_recheck: BTreeSet<Address>,
    last_expiry_sweep: bounds::ExpirySweep,
    backlog: PoolBacklog,
    /// See [`Pool::excuse_empty_blocks`].
    empty_blocks_excused_until: Option<Duration>,
}

impl Pool {
    /// Creates an empty pool.
    pub fn new(limits: TxPoolLimits, base_fee: u64) -> Self {
        Self {
            configured_limits: limits,
            effective_limits: limits,
            client_tx_capacity: limits.client_places(),
            throughput: ThroughputEstimator::default(),
            client_reserve: ClientReserve::default(),
            heavy_senders: HeavySenders::default(),
            index_base_fee: base_fee,
            index_generation: 0,
            newest_arrival_number: 0,
            arrival_reached_by_blocks: 0,
            memory_bytes: 0,
            executable_count: 0,
            sender_and_nonce_by_hash: HashMap::new(),
            senders: BTreeMap::new(),
            senders_by_best_tx: BTreeSet::new(),
            senders_by_eviction_order: BTreeSet::new(),
            senders_by_nonce_gap: BTreeSet::new(),
            recently_mined: RecentHashes::default(),
            dropped: RecentlyDropped::default(),
            interrupted: InterruptedTransactions::default(),
            senders_to_recheck: BTreeSet::new(),
            last_expiry_sweep: bounds::ExpirySweep::default(),
            backlog: PoolBacklog::default(),
            empty_blocks_excused_until: None,
        }
    }

    /// Returns the number of transactions in the pool.
    pub fn len(&self) -> usize {
        self.sender_and_nonce_by_hash.len()
    }

    /// Returns whether the pool is empty.
    pub fn is_empty(&self) -> bool {
        self.sender_and_nonce_by_hash.is_empty()
    }

    /// Returns whether the transaction is in the pool.
    pub fn contains(&self, hash: &B256) -> bool {
        self.sender_and_nonce_by_hash.contains_key(hash)
    }

    /// Returns whether the transaction is in the pool, was in one of the last blocks, or is set
    /// aside.
    pub fn knows(&self, hash: &B256) -> bool {
        self.contains(hash)
            || self.recently_mined.contains(hash)
            || self.interrupted.is_set_aside(hash)
    }

    /// Returns the transaction with this hash.
    pub fn get(&self, hash: &B256) -> Option<Tx> {
        self.pooled(hash).map(|pooled| pooled.tx.clone())
    }

    fn pooled(&self, hash: &B256) -> Option<&PooledTx> {
        let (sender, nonce) = self.sender_and_nonce_by_hash.get(hash)?;
        self.senders.get(sender)?.txs.get(nonce)
    }

    /// Returns the arrival number that blocks have reached: some block held no transaction that
    /// arrived in this pool earlier. A transaction with a lower number that pays as much has
    /// therefore been passed over.
    pub fn reached(&self) -> u64 {
        self.arrival_reached_by_blocks
    }

    /// Returns the number of the newest arrival.
    pub(super) fn newest_arrival(&self) -> u64 {
        self.newest_arrival_number
    }

    /// Returns a pooled transaction if its arrival number is at most `arrival`.
    pub(super) fn get_if_arrived_by(&self, hash: &B256, arrival: u64) -> Option<Tx> {
        let pooled = self
            .pooled(hash)
            .filter(|pooled| pooled.arrival_number <= arrival)?;
        Some(pooled.tx.clone())
    }

    /// Returns up to `max_count` executable transactions of this node's clients whose arrival
    /// number is below `arrival`. The transactions of each sender are in nonce order.
    pub fn own_transactions_before(&self, arrival: u64, max_count: usize) -> Vec<Tx> {
        self.senders_by_best_tx
            .iter()
            .filter(|head| head.arrival_number < arrival)
            .filter_map(|head| self.senders.get(&head.sender))
            .flat_map(|queue| {
                queue
                    .txs
                    .range(queue.account.nonce..queue.first_missing_nonce)
            })
            .filter(|(_, pooled)| pooled.is_from_own_client && pooled.arrival_number < arrival)
            .map(|(_, pooled)| pooled.tx.clone())
            .take(max_count)
            .collect()
    }

    /// Records that a client of this node has also sent a pooled transaction, so that this node
    /// resends it to leaders that miss it. Returns whether the transaction is in the pool.
    pub fn adopt(&mut self, hash: &B256) -> bool {
        let Some(&(sender, nonce)) = self.sender_and_nonce_by_hash.get(hash) else {
            return false;
        };
        let queue = self.senders.get_mut(&sender);
        if let Some(pooled) = queue.and_then(|queue| queue.txs.get_mut(&nonce)) {
            pooled.is_from_own_client = true;
        }
        self.reindex(&sender);
        true
    }

    /// Returns the nonce after the sender's executable transactions, if it has any.
    pub fn pending_nonce(&self, sender: &Address) -> Option<u64> {
        let queue = self.senders.get(sender)?;
        (queue.first_missing_nonce > queue.account.nonce).then_some(queue.first_missing_nonce)
    }

    /// Returns whether this nonce would make some sender's queued transactions executable.
    pub(crate) fn has_gap_at(&self, nonce: u64) -> bool {
        let next = self
            .senders_by_nonce_gap
            .range((nonce, Address::ZERO)..)
            .next();
        next.is_some_and(|(gap, _)| *gap == nonce)
    }

    /// Returns the size of the pool.
    pub fn stats(&self) -> PoolStats {
        PoolStats {
            transaction_count: self.len(),
            executable_count: self.executable_count,
            memory_bytes: self.memory_bytes,
            sender_count: self.senders.len(),
        }
    }

    /// Returns all transactions, grouped by sender.
    pub fn content(&self) -> Vec<SenderContent> {
        self.senders
            .iter()
            .map(|(sender, queue)| SenderContent::new(*sender, queue))
            .collect()
    }

    /// Returns the transactions ordered by sender and nonce, starting at the given ones.
    pub fn starting_at(&self, sender: Address, nonce: u64) -> impl Iterator<Item = &Tx> {
        self.senders
            .range(sender..)
            .flat_map(move |(other, queue)| {
                let first = if *other == sender { nonce } else { 0 };
                queue.txs.range(first..).map(|(_, pooled)| &pooled.tx)
            })
    }

    /// Returns why a transaction waits for a block with this base fee; `None` if it is not here.
    pub fn wait_reason(&self, hash: &B256, base_fee: u64) -> Option<waiting::WaitReason> {
        let (sender, _) = self.sender_and_nonce_by_hash.get(hash)?;
        let mut reasons = waiting::reasons(self.senders.get(sender)?, &self.interrupted, base_fee);
        reasons.find_map(|(tx, reason)| (tx.hash() == *hash).then_some(reason))
    }

    /// Returns `limit` transactions from `offset` on, by sender and nonce, with why each waits for
    /// a block with this base fee.
    pub fn waiting(
        &self,
        mut offset: usize,
        limit: usize,
        base_fee: u64,
    ) -> WaitingTransactionsPage {
        let mut transactions = Vec::new();
        for queue in self.senders.values() {
            if transactions.len() == limit {
                break;
            }
            if offset < queue.txs.len() {
                let all = waiting::reasons(queue, &self.interrupted, base_fee);
                let wanted = all.skip(offset).take(limit - transactions.len());
                transactions.extend(wanted.map(|(tx, reason)| (tx.clone(), reason)));
            }
            offset = offset.saturating_sub(queue.txs.len());
        }
        WaitingTransactionsPage {
            total_in_pool: self.len(),
            transactions,
        }
    }

    /// Adds a transaction; `state` is its sender's account at the head.
    ///
    /// # Errors
    /// The first reason for refusing it; the pool is then unchanged, except for transactions that
    /// `state` made stale.
    pub fn add(
        &mut self,
        tx: Tx,
        origin: TxOrigin,
        state: SenderState,
    ) -> Result<AddTransactionOutcome, TxPoolError> {
        let sender = tx.sender();
        let nonce = tx.nonce();
        let hash = tx.hash();
        if self.contains(&hash) {
            return Err(TxPoolError::AlreadyKnown);
        }

        // Apply `state`, unless it may be older than the state that the pool knows. A peer's
        // transaction can come with a state from before its sender was funded, and such a state
        // must not evict the sender's other transactions.
        let may_be_stale = |known: &SenderState| {
            origin == TxOrigin::Peer && (state.balance < known.balance || state.role < known.role)
        };
        let supersedes = |known: &SenderState| {
            known.nonce < state.nonce || (known.nonce == state.nonce && !may_be_stale(known))
        };
        if self
            .senders
            .get(&sender)
            .is_some_and(|queue| supersedes(&queue.account))
        {
            self.refresh(&sender, state);
        }
        let known_queue = self.senders.get(&sender);
        let state = known_queue.map_or(state, |queue| queue.account);

        // Check the transaction against its account, then against the rest of the pool.
        let next = state.nonce;
        state.permits(&tx)?;
        if nonce < next || self.recently_mined.contains(&hash) {
            self.interrupted.forget_nonces_below(sender, next);
            return Err(TxPoolError::NonceTooLow { next, nonce });
        }
        if self.interrupted.is_set_aside(&hash) {
            return Err(TxPoolError::SetAside);
        }
        let gap = self.effective_limits.max_nonce_gap;
        if nonce - next > gap {
            return Err(TxPoolError::NonceTooHigh { next, nonce, gap });
        }
        let balance = state.balance;
        let cost = tx.max_cost();
        if cost > balance {
            return Err(TxPoolError::InsufficientFunds { balance, cost });
        }
        let reserved_for = self.check_place(&tx, origin, state)?;

        let old_first_missing = known_queue.map_or(next, |queue| queue.first_missing_nonce);
        // The gap before this transaction may not be real: `state` may be older than the last
        // block, and that block may have used the missing nonces.
        let may_be_next = known_queue.is_none() && nonce > next;

        // Insert the transaction first, and undo the insertion if no room can be made for it.
        let replaced = self.take(&sender, nonce, false);
        self.newest_arrival_number += 1;
        let pooled = PooledTx {
            tx: tx.clone(),
            arrival_number: self.newest_arrival_number,
            is_from_own_client: origin != TxOrigin::Peer,
            skipped_by_empty_blocks: 0,
        };
        self.put(pooled, state);
        let evicted = match self.make_room(&tx, origin) {
            Some(evicted) => evicted,
            None => {
                self.take(&sender, nonce, replaced.is_none());
                if let Some(old) = replaced {
                    self.put(old, state);
                }
                return Err(TxPoolError::Full);
            }
        };

        if let Some(client) = reserved_for {
            self.client_reserve.take(client, hash);
        }
        if may_be_next {
            self.recheck_after_next_block(sender);
        }

        self.dropped.remove(&hash);
        if let Some(old) = &replaced {
            self.dropped.insert(old.tx.hash(), DropReason::Replaced);
        }
        for tx in &evicted {
            self.dropped.insert(tx.hash(), DropReason::Evicted);
        }

        // Collect the transactions that have become executable.
        let queue = self.senders.get(&sender);
        let first_missing = queue.map_or(0, |queue| queue.first_missing_nonce);
        let replaces_executable = replaced.is_some() && nonce < old_first_missing;
        let mut promoted = Vec::new();
        if replaces_executable {
            promoted.push(tx);
        } else if let Some(queue) = queue {
            let newly_executable = queue
                .txs
                .range(old_first_missing.min(first_missing)..first_missing);
            promoted.extend(newly_executable.map(|(_, pooled)| pooled.tx.clone()));
        }

        Ok(AddTransactionOutcome {
            is_executable: nonce < first_missing,
            replaced: replaced.map(|pooled| pooled.tx),
            promoted_to_executable: promoted,
            evicted,
        })
    }

    /// Checks a transaction against its sender's other transactions, and against the room for
    /// clients. Returns the client if the transaction needs a place in the
    /// [reserve](crate::reserve).
    ///
    /// A sender's queued transactions never count against an executable one. They wait for it, so
    /// refusing it would lock the account. `max_nonce_gap` still bounds how many transactions a
    /// sender has.
    fn check_place(
        &self,
        tx: &Tx,
        origin: TxOrigin,
        state: SenderState,
    ) -> Result<Option<ClientPath>, TxPoolError> {
        let empty = SenderQueue {
            first_missing_nonce: state.nonce,
            ..SenderQueue::default()
        };
        let queue = self.senders.get(&tx.sender()).unwrap_or(&empty);
        let old = queue.txs.get(&tx.nonce());
        let is_behind_gap = tx.nonce() > queue.first_missing_nonce;

        // Where gas is free, an account may have no funds for a fee bump, so the newer of two
        // queued transactions wins. This does not apply to executable transactions: concurrent
        // payments that read the same nonce would each get a hash, but only one would be paid.
        let may_replace_for_free = |old: &PooledTx| {
            let was_replaced = self.dropped(&tx.hash()) == Some(DropReason::Replaced);
            is_behind_gap && old.tx.max_fee_per_gas() == 0 && !was_replaced
        };
        if old.is_some_and(|old| !replaces(tx, &old.tx) && !may_replace_for_free(old)) {
            return Err(TxPoolError::ReplacementUnderpriced);
        }

        // The balance must cover this transaction together with the sender's others.
        let balance = state.balance;
        let cost = tx.max_cost();
        let replaced_cost = old.map_or(U256::ZERO, |old| old.tx.max_cost());
        let mut cost_of_others = queue.total_max_cost_wei.saturating_sub(replaced_cost);
        if cost_of_others.saturating_add(cost) > balance && !is_behind_gap {
            // Leave out the queued transactions. If closing a gap has overdrawn the account, leave
            // out all later ones, because they must not block a fee bump.
            let is_overdrawn = queue.total_max_cost_wei > balance;
            let first_ignored_nonce = if is_overdrawn {
                tx.nonce().saturating_add(1)
            } else {
                queue.first_missing_nonce
            };
            cost_of_others = queue
                .txs
                .range(first_ignored_nonce..)
                .map(|(_, pooled)| pooled.tx.max_cost())
                .fold(cost_of_others, U256::saturating_sub);
        }
        if cost_of_others.saturating_add(cost) > balance {
            return Err(TxPoolError::Overdraft {
                balance,
                queued: cost_of_others,
                cost,
            });
        }

        // The remaining limits apply neither to a replacement nor to a nonce that closes a gap.
        let closes_gap = !is_behind_gap && queue.txs.contains_key(&tx.nonce().saturating_add(1));
        if old.is_some() || closes_gap {
            return Ok(None);
        }

        let count = if is_behind_gap {
            queue.txs.len()
        } else {
            (queue.first_missing_nonce - state.nonce) as usize
        };
        if count >= self.effective_limits.max_per_sender {
            return Err(TxPoolError::SenderLimit(count));
        }

        match origin {
            TxOrigin::Local => self.place_for(tx, None, count, is_behind_gap),
            TxOrigin::Client(client) => self.place_for(tx, Some(client), count, is_behind_gap),
            TxOrigin::Peer | TxOrigin::Returned => Ok(None),
        }
    }

    /// Inserts a transaction at a free nonce.
    fn put(&mut self, pooled: PooledTx, state: SenderState) {
        let sender = pooled.tx.sender();
        let nonce = pooled.tx.nonce();
        self.sender_and_nonce_by_hash
            .insert(pooled.tx.hash(), (sender, nonce));
        self.memory_bytes += estimated_memory(&pooled.tx);

        let queue = self.senders.entry(sender).or_insert_with(|| SenderQueue {
            account: state,
            first_missing_nonce: state.nonce,
            ..SenderQueue::default()
        });
        queue.total_max_cost_wei = queue
            .total_max_cost_wei
            .saturating_add(pooled.tx.max_cost());
        queue.txs.insert(nonce, pooled);
        self.reindex(&sender);
    }

    /// Removes a transaction. The sender's later transactions become queued. If none is left, the
    /// sender's queue and index entries are removed only if `remove_empty_queue` is set.
    fn take(&mut self, sender: &Address, nonce: u64, remove_empty_queue: bool) -> Option<PooledTx> {
        let queue = self.senders.get_mut(sender)?;
        let pooled = queue.txs.remove(&nonce)?;

        let old_first_missing = queue.first_missing_nonce;
        if nonce < old_first_missing {
            queue.first_missing_nonce = nonce.max(queue.account.nonce);
            self.executable_count -= (old_first_missing - queue.first_missing_nonce) as usize;
        }

        queue.total_max_cost_wei = queue
            .total_max_cost_wei
            .saturating_sub(pooled.tx.max_cost());
        self.memory_bytes -= estimated_memory(&pooled.tx);
        self.sender_and_nonce_by_hash.remove(&pooled.tx.hash());

        if remove_empty_queue || !queue.txs.is_empty() {
            self.reindex(sender);
        }
        Some(pooled)
    }

    /// Removes a transaction that no block can hold. The sender's later transactions wait until
    /// another one takes its nonce.
    pub(super) fn remove(&mut self, hash: &B256) -> Option<Tx> {
        self.remove_because(hash, DropReason::Invalid)
    }

    /// Removes a transaction like [`Self::remove`], and records `reason` for its sender to query.
    pub(super) fn remove_because(&mut self, hash: &B256, reason: DropReason) -> Option<Tx> {
        let (sender, nonce) = *self.sender_and_nonce_by_hash.get(hash)?;
        self.dropped.insert(*hash, reason);
        self.take(&sender, nonce, true).map(|pooled| pooled.tx)
    }

    /// Updates a sender's first missing nonce and index entries after its queue has changed.
    /// Removes the queue if it is empty.
    fn reindex(&mut self, sender: &Address) {
        let Some(queue) = self.senders.get_mut(sender) else {
            return;
        };

        let old_first_missing = queue.first_missing_nonce;
        queue.advance_first_missing_nonce();
        self.executable_count += (queue.first_missing_nonce - old_first_missing) as usize;

        let head = queue.head_key(*sender, self.index_base_fee);
        if queue.indexed_priority_key != head {
            if let Some(old_head) = queue.indexed_priority_key {
                self.senders_by_best_tx.remove(&old_head);
            }
            self.senders_by_best_tx.extend(head);
            queue.indexed_priority_key = head;
        }

        let tail = queue.tail_key(*sender, self.index_base_fee);
        if queue.indexed_eviction_key != tail {
            if let Some(old_tail) = queue.indexed_eviction_key {
                self.senders_by_eviction_order.remove(&old_tail);
            }
            self.senders_by_eviction_order.extend(tail);
            queue.indexed_eviction_key = tail;
        }

        let lacks_single_nonce = queue
            .txs
            .contains_key(&queue.first_missing_nonce.saturating_add(1));
        let gap = lacks_single_nonce.then_some(queue.first_missing_nonce);
        if queue.indexed_nonce_gap != gap {
            if let Some(old_gap) = queue.indexed_nonce_gap {
                self.senders_by_nonce_gap.remove(&(old_gap, *sender));
            }
            self.senders_by_nonce_gap
                .extend(gap.map(|nonce| (nonce, *sender)));
            queue.indexed_nonce_gap = gap;
        }

        if queue.txs.is_empty() {
            self.senders.remove(sender);
        }
    }

    /// Applies an account's new state. Drops the transactions whose nonce is used, and those that
    /// the account can no longer pay for or may no longer send.
    fn refresh(&mut self, sender: &Address, state: SenderState) {
        self.interrupted.forget_nonces_below(*sender, state.nonce);
        let Some(queue) = self.senders.get_mut(sender) else {
            return;
        };
        if queue.account == state {
            return;
        }

        // Stop counting the sender's transactions as executable. `reindex` counts them again from
        // the account's new nonce.
        self.executable_count -= (queue.first_missing_nonce - queue.account.nonce) as usize;
        for (pooled, drop_reason) in queue.apply_state(state) {
            self.memory_bytes -= estimated_memory(&pooled.tx);
            self.sender_and_nonce_by_hash.remove(&pooled.tx.hash());
            if let Some(reason) = drop_reason {
                self.dropped.insert(pooled.tx.hash(), reason);
            }
        }
        self.reindex(sender);
    }

    /// Applies a sender's state if its nonce is higher than the known one. Returns the transactions
    /// that became executable.
    pub fn advance(&mut self, sender: &Address, state: SenderState) -> Vec<Tx> {
        let old_first_missing = match self.senders.get(sender) {
            Some(queue) if queue.account.nonce < state.nonce => queue.first_missing_nonce,
            _ => return Vec::new(),
        };

        self.refresh(sender, state);

        let Some(queue) = self.senders.get(sender) else {
            return Vec::new();
        };
        let first_missing = queue.first_missing_nonce;
        queue
            .txs
            .range(old_first_missing.min(first_missing)..first_missing)
            .map(|(_, pooled)| pooled.tx.clone())
            .collect()
    }

    /// Applies a block: removes its transactions, and those that it made stale. `state` reads
    /// accounts at the new head, `base_fee` is that of the next block.
    pub fn on_block(&mut self, txs: &[Tx], state: &dyn Fn(Address) -> SenderState, base_fee: u64) {
        let earliest_arrival = txs
            .iter()
            .filter_map(|tx| self.pooled(&tx.hash()))
            .map(|pooled| pooled.arrival_number)
            .min();
        self.arrival_reached_by_blocks = self
            .arrival_reached_by_blocks
            .max(earliest_arrival.unwrap_or_default());

        let mut senders_to_refresh = std::mem::take(&mut self.senders_to_recheck);
        for tx in txs {
            self.recently_mined.insert(tx.hash());
            self.dropped.remove(&tx.hash());
            self.interrupted
                .forget_nonces_below(tx.sender(), tx.nonce().saturating_add(1));
            senders_to_refresh.insert(tx.sender());
        }

        // An empty block should have included the best transactions that can pay the base fee.
        // Read their accounts again too, in case the pool's state of them is stale.
        let stuck_heads: Vec<SenderPriorityKey> = if txs.is_empty() {
            let payable = self
                .senders_by_best_tx
                .iter()
                .take_while(|head| head.effective_tip.0 >= 0);
            payable
                .take(HEADS_CHECKED_AFTER_EMPTY_BLOCK)
                .copied()
                .collect()
        } else {
            Vec::new()
        };
        senders_to_refresh.extend(stuck_heads.iter().map(|head| head.sender));

        for sender in senders_to_refresh {
            if self.senders.contains_key(&sender) {
                self.refresh(&sender, state(sender));
            }
        }

        // Give up on transactions that too many empty blocks have passed over.
        for head in stuck_heads {
            let Some(queue) = self.senders.get_mut(&head.sender) else {
                continue;
            };
            let nonce = queue.account.nonce;
            let should_give_up = queue.txs.get_mut(&nonce).is_some_and(|pooled| {
                pooled.skipped_by_empty_blocks +=
                    u32::from(self.empty_blocks_excused_until.is_none());
                pooled.skipped_by_empty_blocks > MAX_EMPTY_BLOCKS
            });
            if should_give_up && let Some(pooled) = self.take(&head.sender, nonce, true) {
                self.dropped.insert(pooled.tx.hash(), DropReason::GivenUp);
            }
        }

        let has_base_fee_drifted = base_fee.abs_diff(self.index_base_fee) > self.index_base_fee / 4;
        if has_base_fee_drifted {
            self.rebuild_indexes(base_fee);
        }
        self.free_places();

        let heads = self.heads_after(None, usize::MAX).map(|(_, pooled)| pooled);
        self.backlog = self
            .backlog
            .after(txs, heads, self.newest_arrival_number, base_fee);
    }

    /// Returns the tip that a new transaction must exceed to be admitted and to pass the backlog;
    /// `None` when any will do.
    pub fn tip_to_beat(&self, base_fee: u64) -> Option<u128> {
        let room = self.room();
        let cheapest = room.lowest_evictable_tip.filter(|_| !room.is_open());
        // The index holds prices at its own base fee, so add the slack for this one.
        let admission = cheapest
            .and_then(|price| u128::try_from(price.saturating_add(self.slack(base_fee))).ok());
        admission.max(self.backlog.highest_skipped_tip)
    }

    /// Reads every sender's account again. Call this when any account may have changed: after a
    /// jump over many blocks, or after a change of roles.
    pub fn refresh_all_senders(&mut self, state: &dyn Fn(Address) -> SenderState, base_fee: u64) {
        let senders: Vec<Address> = self.senders.keys().copied().collect();
        for sender in senders {
            self.refresh(&sender, state(sender));
        }

        self.senders_to_recheck.clear();
        self.free_places();
        self.rebuild_indexes(base_fee);
    }

    /// Marks a pooled transaction as heavy. Returns `None` if it is not in the pool.
    pub fn mark_heavy(&mut self, hash: &B256) -> Option<InterruptedTransaction> {
        self.limit_heavy_sender(hash);
        self.record_interruption(hash, InterruptionStatus::Heavy)
    }

    /// Applies the limit for senders of heavy transactions to the sender of this pooled
    /// transaction.
    pub fn limit_heavy_sender(&mut self, hash: &B256) {
        if let Some(&(sender, nonce)) = self.sender_and_nonce_by_hash.get(hash) {
            self.heavy_senders.insert(sender, nonce);
        }
    }

    /// Returns the executable heavy transaction that has waited longest. Moves it to the back of
    /// the line, so that a transaction whose block keeps failing holds up no others.
    pub fn next_heavy(&mut self, base_fee: u64) -> Option<Tx> {
        let tx = self.interrupted.iter().find_map(|interruption| {
            let tx = &self.pooled(&interruption.hash)?.tx;
            let is_next =
                self.senders.get(&interruption.sender)?.account.nonce == interruption.nonce;
            (is_next && tx.effective_tip(base_fee).is_some()).then(|| tx.clone())
        })?;
        self.mark_heavy(&tx.hash());
        Some(tx)
    }

    /// Stops counting empty blocks towards dropping a transaction, until the pool's age is `until`.
    pub fn excuse_empty_blocks(&mut self, until: Duration) {
        self.empty_blocks_excused_until = Some(until);
    }

    /// Returns the hashes of the transactions that were set aside last.
    pub fn last_set_aside(&self, max_count: usize) -> Vec<B256> {
        self.interrupted
            .iter()
            .rev()
            .filter(|interruption| interruption.status == InterruptionStatus::SetAside)
            .map(|interruption| interruption.hash)
            .take(max_count)
            .collect()
    }

    /// Removes a transaction from the pool and refuses it from then on. The sender's later
    /// transactions become queued. Returns `None` if the transaction is not in the pool.
    pub fn set_aside(&mut self, hash: &B256) -> Option<InterruptedTransaction> {
        let interruption = self.record_interruption(hash, InterruptionStatus::SetAside)?;
        self.take(&interruption.sender, interruption.nonce, true);
        self.dropped.insert(*hash, DropReason::SetAside);
        Some(interruption)
    }

    /// Records that a pooled transaction was interrupted. Returns `None` if it is not in the pool.
    fn record_interruption(
        &mut self,
        hash: &B256,
        standing: InterruptionStatus,
    ) -> Option<InterruptedTransaction> {
        let (sender, nonce) = *self.sender_and_nonce_by_hash.get(hash)?;
        let interruption = InterruptedTransaction {
            hash: *hash,
            sender,
            nonce,
            status: standing,
        };
        self.interrupted.insert(interruption);
        Some(interruption)
    }

    /// Restores an interruption of an earlier run; its transaction may arrive later.
    pub fn restore_interrupted(&mut self, interruption: InterruptedTransaction) {
        self.interrupted.insert(interruption);
    }

    /// Returns why a transaction left the pool without a block, if that is remembered.
    pub fn dropped(&self, hash: &B256) -> Option<DropReason> {
        self.dropped.get(hash)
    }

    /// Returns whether a transaction waits for a block of its own.
    pub fn is_heavy(&self, hash: &B256) -> bool {
        self.interrupted.is_heavy(hash)
    }

    /// Returns the recorded interruptions, oldest first.
    pub fn interrupted(&self) -> Vec<InterruptedTransaction> {
        self.interrupted.iter().collect()
    }

    /// Returns the number of recorded interruptions.
    pub fn interrupted_count(&self) -> usize {
        self.interrupted.len()
    }

    /// Returns all transactions in the order of their arrival.
    pub fn by_arrival(&self) -> Vec<Tx> {
        let mut all: Vec<(u64, &Tx)> = self
            .senders
            .values()
            .flat_map(|queue| queue.txs.values())
            .map(|pooled| (pooled.arrival_number, &pooled.tx))
            .collect();
        all.sort_unstable_by_key(|(arrival_number, _)| *arrival_number);
        all.into_iter().map(|(_, tx)| tx.clone()).collect()
    }

    /// Orders the indexes by the prices at a new base fee.
    fn rebuild_indexes(&mut self, base_fee: u64) {
        self.index_base_fee = base_fee;
        self.index_generation += 1;
        let senders: Vec<Address> = self.senders.keys().copied().collect();
        for sender in &senders {
            self.reindex(sender);
        }
    }

    /// Marks a sender's account to be read again with the next block, because execution refused its
    /// transaction, or because the state that came with the transaction may be stale.
    pub(super) fn recheck_after_next_block(&mut self, sender: Address) {
        if self.senders_to_recheck.len() < MAX_SENDERS_TO_RECHECK {
            self.senders_to_recheck.insert(sender);
        }
    }

    /// Returns how much higher a transaction's price can be at this base fee than in the index.
    pub(super) fn slack(&self, base_fee: u64) -> i128 {
        i128::from(self.index_base_fee.saturating_sub(base_fee))
    }

    /// Returns the generation of the indexes.
    pub(super) fn generation(&self) -> u64 {
        self.index_generation
    }

    /// Returns up to `count` entries of the index of heads that follow `after`, each with its
    /// transaction.
    pub(super) fn heads_after(
        &self,
        after: Option<SenderPriorityKey>,
        count: usize,
    ) -> impl Iterator<Item = (SenderPriorityKey, &PooledTx)> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = after.map_or(Unbounded, Excluded);
        self.senders_by_best_tx
            .range((from, Unbounded))
            .take(count)
            .filter_map(|key| {
                let queue = self.senders.get(&key.sender)?;
                Some((*key, queue.txs.get(&queue.account.nonce)?))
            })
    }

    /// Returns a sender's transaction with this nonce, if it is executable.
    pub(super) fn executable_at(&self, sender: &Address, nonce: u64) -> Option<&PooledTx> {
        let queue = self.senders.get(sender)?;
        queue
            .txs
            .get(&nonce)
            .filter(|_| nonce < queue.first_missing_nonce)
    }

    /// Returns what a block with this base fee could hold.
    pub fn work(&self, base_fee: u64) -> PoolWork {
        let slack = self.slack(base_fee);
        let mut payable = self
            .heads_after(None, usize::MAX)
            .take_while(|(head, _)| head.effective_tip.0.saturating_add(slack) >= 0)
            .filter(|(_, pooled)| pooled.tx.effective_tip(base_fee).is_some())
            .peekable();

        if payable.peek().is_none() {
            PoolWork::None
        } else if payable.all(|(_, pooled)| self.is_heavy(&pooled.tx.hash())) {
            PoolWork::OnlyHeavy
        } else {
            PoolWork::Ordinary
        }
    }
}

#[cfg(test)]
mod tests;
