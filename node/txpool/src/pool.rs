//! The pool itself: pure, without clock, locks or I/O.
//!
//! Each sender has a queue ordered by nonce. Its *executable* part is the run of nonces that begins
//! at the account's next one; what lies behind a gap is *queued*. Two indexes order the senders:
//!
//! - `heads`: the first executable transaction of each, by what it pays, best first; blocks are filled
//!   from here (see [`super::best`]).
//! - `tails`: the last transaction of each, by [`Rank`](super::queue::Rank), then the cheapest first; room is made
//!   from here, so that a sender never loses a nonce in the middle.
//!
//! What a transaction pays is min(tip cap, fee cap - base fee), which may be negative, at the base fee
//! of the indexes. A block's base fee is close to that but may differ; as the price falls at most as
//! fast as the base fee rises, an order that is exact for the block is found with a slack of the
//! difference. The indexes are rebuilt when the base fee has moved by a quarter.

mod bounds;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use alloy_primitives::{Address, B256, U256};
use axolotl_ledger::Tx;
use axolotl_shares::ClientPath;

use super::{
    backlog::Backlog,
    content::{Added, PoolStats, PoolWork, SenderContent},
    dropped::{DropReason, DroppedSet},
    heavy_senders::HeavySenders,
    interrupted::{Interrupted, InterruptedSet, Standing},
    limits::{SenderState, TxOrigin, TxPoolError, TxPoolLimits},
    queue::{HeadKey, Pooled, Queue, TailKey, replaces, size_of},
    recent::RecentHashes,
    reserve::Reserve,
    throughput::Throughput,
    waiting::{self, WaitingPage},
};

/// Senders whose account is checked again with the next block; further ones are not recorded.
const MAX_SUSPECTS: usize = 1_024;
/// Transactions at the top of the order that are checked when a block was empty.
const CHECKED_WHEN_EMPTY: usize = 64;
/// Empty blocks that an executable transaction may see from the top of the order before it is
/// dropped: a reason unknown to the checks here keeps it out of every block, and it must not keep
/// the chain busy for ever.
const MAX_EMPTY_BLOCKS: u32 = 512;

/// The pool.
#[derive(Debug)]
pub struct Pool {
    /// The bounds at the default gas limit.
    configured: TxPoolLimits,
    /// The bounds at the highest gas limit so far: a lower one must not evict accepted transactions.
    limits: TxPoolLimits,
    /// Places for clients at the current gas limit.
    places: usize,
    throughput: Throughput,
    reserve: Reserve,
    heavy_senders: HeavySenders,
    /// Base fee that the indexes are ordered by.
    base_fee: u64,
    /// Counts how often the indexes were rebuilt.
    generation: u64,
    seq: u64,
    /// See [`Pool::reached`].
    reached: u64,
    bytes: usize,
    executable: usize,
    by_hash: HashMap<B256, (Address, u64)>,
    senders: BTreeMap<Address, Queue>,
    heads: BTreeSet<HeadKey>,
    tails: BTreeSet<TailKey>,
    /// The [`Queue::gap`] of each sender that has one.
    gaps: BTreeSet<(u64, Address)>,
    mined: RecentHashes,
    pub(super) dropped: DroppedSet,
    interrupted: InterruptedSet,
    suspects: BTreeSet<Address>,
    sweep: bounds::Sweep,
    backlog: Backlog,
    /// See [`Pool::excuse_empty_blocks`].
    excused_until: Option<Duration>,
}

impl Pool {
    /// An empty pool.
    pub fn new(limits: TxPoolLimits, base_fee: u64) -> Self {
        Self {
            configured: limits,
            limits,
            places: limits.for_clients(),
            throughput: Throughput::default(),
            reserve: Reserve::default(),
            heavy_senders: HeavySenders::default(),
            base_fee,
            generation: 0,
            seq: 0,
            reached: 0,
            bytes: 0,
            executable: 0,
            by_hash: HashMap::new(),
            senders: BTreeMap::new(),
            heads: BTreeSet::new(),
            tails: BTreeSet::new(),
            gaps: BTreeSet::new(),
            mined: RecentHashes::default(),
            dropped: DroppedSet::default(),
            interrupted: InterruptedSet::default(),
            suspects: BTreeSet::new(),
            sweep: bounds::Sweep::default(),
            backlog: Backlog::default(),
            excused_until: None,
        }
    }

    /// Transactions in the pool.
    pub fn len(&self) -> usize {
        self.by_hash.len()
    }

    /// Returns whether there is none.
    pub fn is_empty(&self) -> bool {
        self.by_hash.is_empty()
    }

    /// Returns whether the transaction is in the pool.
    pub fn contains(&self, hash: &B256) -> bool {
        self.by_hash.contains_key(hash)
    }

    /// Returns whether the transaction is in the pool, was in one of the last blocks, or is set aside.
    pub fn knows(&self, hash: &B256) -> bool {
        self.contains(hash) || self.mined.contains(hash) || self.interrupted.is_set_aside(hash)
    }

    /// The transaction with this hash.
    pub fn get(&self, hash: &B256) -> Option<Tx> {
        self.pooled(hash).map(|pooled| pooled.tx.clone())
    }

    fn pooled(&self, hash: &B256) -> Option<&Pooled> {
        let (sender, nonce) = self.by_hash.get(hash)?;
        self.senders.get(sender)?.txs.get(nonce)
    }

    /// Returns how far blocks have come through the arrivals in this pool: every transaction of some block came after
    /// the arrival with this number. What came before it, and pays as much, has been passed over.
    pub fn reached(&self) -> u64 {
        self.reached
    }

    /// Returns the number of the newest arrival.
    pub(super) fn newest_arrival(&self) -> u64 {
        self.seq
    }

    /// Returns a transaction if it is in the pool since this arrival, or longer.
    pub(super) fn get_if_arrived_by(&self, hash: &B256, arrival: u64) -> Option<Tx> {
        let pooled = self.pooled(hash).filter(|pooled| pooled.seq <= arrival)?;
        Some(pooled.tx.clone())
    }

    /// Executable transactions of this node's clients that came before the arrival with this number, at most `most`.
    /// Those of a sender are in the order of their nonces.
    pub fn own_before(&self, arrival: u64, most: usize) -> Vec<Tx> {
        let heads = self.heads.iter().filter(|head| head.seq < arrival);
        heads
            .filter_map(|head| self.senders.get(&head.sender))
            .flat_map(|queue| queue.txs.range(queue.state.nonce..queue.ready))
            .filter(|(_, pooled)| pooled.is_own && pooled.seq < arrival)
            .map(|(_, pooled)| pooled.tx.clone())
            .take(most)
            .collect()
    }

    /// Records that a client of this node has sent a transaction, too: this node reminds leaders of it from now on.
    /// Returns whether the transaction is in the pool.
    pub fn adopt(&mut self, hash: &B256) -> bool {
        let Some(&(sender, nonce)) = self.by_hash.get(hash) else {
            return false;
        };
        let queue = self.senders.get_mut(&sender);
        if let Some(pooled) = queue.and_then(|queue| queue.txs.get_mut(&nonce)) {
            pooled.is_own = true;
        }
        self.reindex(&sender);
        true
    }

    /// The nonce after the sender's executable transactions, if it has any.
    pub fn pending_nonce(&self, sender: &Address) -> Option<u64> {
        let queue = self.senders.get(sender)?;
        (queue.ready > queue.state.nonce).then_some(queue.ready)
    }

    /// Whether this nonce would make some sender's queued transactions executable.
    pub(crate) fn has_gap_at(&self, nonce: u64) -> bool {
        let next = self.gaps.range((nonce, Address::ZERO)..).next();
        next.is_some_and(|(gap, _)| *gap == nonce)
    }

    /// Size of the pool.
    pub fn stats(&self) -> PoolStats {
        PoolStats {
            count: self.len(),
            executable: self.executable,
            bytes: self.bytes,
            senders: self.senders.len(),
        }
    }

    /// Everything in the pool, by sender.
    pub fn content(&self) -> Vec<SenderContent> {
        let senders = self.senders.iter();
        senders
            .map(|(sender, queue)| SenderContent::new(*sender, queue))
            .collect()
    }

    /// Returns the transactions from this sender and nonce on, in that order.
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
        let (sender, _) = self.by_hash.get(hash)?;
        let mut reasons = waiting::reasons(self.senders.get(sender)?, &self.interrupted, base_fee);
        reasons.find_map(|(tx, reason)| (tx.hash() == *hash).then_some(reason))
    }

    /// Returns `limit` transactions from `offset` on, by sender and nonce, with why each waits for a block with this base fee.
    pub fn waiting(&self, mut offset: usize, limit: usize, base_fee: u64) -> WaitingPage {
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
        WaitingPage {
            total: self.len(),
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
    ) -> Result<Added, TxPoolError> {
        let (sender, nonce, hash) = (tx.sender(), tx.nonce(), tx.hash());
        if self.contains(&hash) {
            return Err(TxPoolError::AlreadyKnown);
        }
        // A peer's transaction may come with a state from before its sender was funded, which must not evict the others.
        let may_be_stale = |known: &SenderState| {
            origin == TxOrigin::Peer && (state.balance < known.balance || state.role < known.role)
        };
        let is_current = |known: &SenderState| {
            known.nonce < state.nonce || (known.nonce == state.nonce && !may_be_stale(known))
        };
        if self
            .senders
            .get(&sender)
            .is_some_and(|queue| is_current(&queue.state))
        {
            self.refresh(&sender, state);
        }
        let known = self.senders.get(&sender);
        let state = known.map_or(state, |queue| queue.state);
        let next = state.nonce;
        state.permits(&tx)?;
        if nonce < next || self.mined.contains(&hash) {
            self.interrupted.nonces_used(sender, next);
            return Err(TxPoolError::NonceTooLow { next, nonce });
        }
        if self.interrupted.is_set_aside(&hash) {
            return Err(TxPoolError::SetAside);
        }
        let gap = self.limits.max_nonce_gap;
        if nonce - next > gap {
            return Err(TxPoolError::NonceTooHigh { next, nonce, gap });
        }
        let (balance, cost) = (state.balance, tx.max_cost());
        if cost > balance {
            return Err(TxPoolError::InsufficientFunds { balance, cost });
        }
        let reserved_for = self.check_place(&tx, origin, state)?;
        let before = known.map_or(next, |queue| queue.ready);
        // `state` may be older than the last block, which then held the transactions before this one.
        let may_be_next = known.is_none() && nonce > next;
        let replaced = self.take(&sender, nonce, false);
        self.seq += 1;
        let pooled = Pooled {
            tx: tx.clone(),
            seq: self.seq,
            is_own: origin != TxOrigin::Peer,
            empty_blocks: 0,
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
            self.reserve.take(client, hash);
        }
        if may_be_next {
            self.suspect(sender);
        }
        self.dropped.remove(&hash);
        if let Some(old) = &replaced {
            self.dropped.insert(old.tx.hash(), DropReason::Replaced);
        }
        for tx in &evicted {
            self.dropped.insert(tx.hash(), DropReason::Evicted);
        }
        let queue = self.senders.get(&sender);
        let ready = queue.map_or(0, |queue| queue.ready);
        let mut promoted = Vec::new();
        if replaced.is_some() && nonce < before {
            promoted.push(tx);
        } else if let Some(queue) = queue {
            let run = queue.txs.range(before.min(ready)..ready);
            promoted.extend(run.map(|(_, pooled)| pooled.tx.clone()));
        }
        Ok(Added {
            executable: nonce < ready,
            replaced: replaced.map(|pooled| pooled.tx),
            promoted,
            evicted,
        })
    }

    /// Checks a transaction against the others of its sender, and against the room for clients. Returns its client if it needs
    /// the reserve.
    ///
    /// Queued transactions never count against an executable one: they wait for it, so the account would be locked.
    /// `max_nonce_gap` still bounds what a sender holds.
    fn check_place(
        &self,
        tx: &Tx,
        origin: TxOrigin,
        state: SenderState,
    ) -> Result<Option<ClientPath>, TxPoolError> {
        let empty = Queue {
            ready: state.nonce,
            ..Queue::default()
        };
        let queue = self.senders.get(&tx.sender()).unwrap_or(&empty);
        let old = queue.txs.get(&tx.nonce());
        let is_behind_gap = tx.nonce() > queue.ready;
        // Where gas is free an account may have nothing to bid with, so the newer of two queued transactions wins. Not
        // of executable ones: concurrent payments that read the same nonce would all get a hash, and one be paid.
        let is_free = |old: &Pooled| {
            let was_replaced = self.dropped(&tx.hash()) == Some(DropReason::Replaced);
            is_behind_gap && old.tx.max_fee_per_gas() == 0 && !was_replaced
        };
        if old.is_some_and(|old| !replaces(tx, &old.tx) && !is_free(old)) {
            return Err(TxPoolError::ReplacementUnderpriced);
        }
        let (balance, cost) = (state.balance, tx.max_cost());
        let mut queued = queue
            .cost
            .saturating_sub(old.map_or(U256::ZERO, |old| old.tx.max_cost()));
        if queued.saturating_add(cost) > balance && !is_behind_gap {
            // Closing a gap may have overdrawn the account. Its later transactions must not block a fee bump then.
            let first = match queue.cost > balance {
                true => tx.nonce().saturating_add(1),
                false => queue.ready,
            };
            let waiting = queue
                .txs
                .range(first..)
                .map(|(_, pooled)| pooled.tx.max_cost());
            queued = waiting.fold(queued, U256::saturating_sub);
        }
        if queued.saturating_add(cost) > balance {
            return Err(TxPoolError::Overdraft {
                balance,
                queued,
                cost,
            });
        }
        let closes_gap = !is_behind_gap && queue.txs.contains_key(&tx.nonce().saturating_add(1));
        if old.is_some() || closes_gap {
            return Ok(None);
        }
        let count = match is_behind_gap {
            true => queue.txs.len(),
            false => (queue.ready - state.nonce) as usize,
        };
        if count >= self.limits.max_per_sender {
            return Err(TxPoolError::SenderLimit(count));
        }
        match origin {
            TxOrigin::Local => self.place_for(tx, None, count, is_behind_gap),
            TxOrigin::Client(client) => self.place_for(tx, Some(client), count, is_behind_gap),
            TxOrigin::Peer | TxOrigin::Returned => Ok(None),
        }
    }

    /// Inserts a transaction at a free nonce.
    fn put(&mut self, pooled: Pooled, state: SenderState) {
        let (sender, nonce) = (pooled.tx.sender(), pooled.tx.nonce());
        self.by_hash.insert(pooled.tx.hash(), (sender, nonce));
        self.bytes += size_of(&pooled.tx);
        let queue = self.senders.entry(sender).or_insert_with(|| Queue {
            state,
            ready: state.nonce,
            ..Queue::default()
        });
        queue.cost = queue.cost.saturating_add(pooled.tx.max_cost());
        queue.txs.insert(nonce, pooled);
        self.reindex(&sender);
    }

    /// Removes a transaction. Those behind it become queued. An empty queue is removed if `drop` is
    /// set.
    fn take(&mut self, sender: &Address, nonce: u64, drop: bool) -> Option<Pooled> {
        let queue = self.senders.get_mut(sender)?;
        let pooled = queue.txs.remove(&nonce)?;
        let ready = queue.ready;
        if nonce < ready {
            queue.ready = nonce.max(queue.state.nonce);
            self.executable -= (ready - queue.ready) as usize;
        }
        queue.cost = queue.cost.saturating_sub(pooled.tx.max_cost());
        self.bytes -= size_of(&pooled.tx);
        self.by_hash.remove(&pooled.tx.hash());
        if drop || !queue.txs.is_empty() {
            self.reindex(sender);
        }
        Some(pooled)
    }

    /// Removes a transaction that no block can hold. Those behind it wait for another one of its nonce.
    pub(super) fn remove(&mut self, hash: &B256) -> Option<Tx> {
        self.remove_because(hash, DropReason::Invalid)
    }

    /// As [`Self::remove`], with the reason that its sender can ask for.
    pub(super) fn remove_because(&mut self, hash: &B256, reason: DropReason) -> Option<Tx> {
        let (sender, nonce) = *self.by_hash.get(hash)?;
        self.dropped.insert(*hash, reason);
        self.take(&sender, nonce, true).map(|pooled| pooled.tx)
    }

    /// Brings `ready` and the indexes up to date with a queue; an empty one is removed.
    fn reindex(&mut self, sender: &Address) {
        let Some(queue) = self.senders.get_mut(sender) else {
            return;
        };
        let before = queue.ready;
        queue.advance_ready();
        self.executable += (queue.ready - before) as usize;
        let head = queue.head_key(*sender, self.base_fee);
        let tail = queue.tail_key(*sender, self.base_fee);
        if queue.head != head {
            queue.head.take().map(|old| self.heads.remove(&old));
            self.heads.extend(head);
            queue.head = head;
        }
        if queue.tail != tail {
            queue.tail.take().map(|old| self.tails.remove(&old));
            self.tails.extend(tail);
            queue.tail = tail;
        }
        let gap =
            Some(queue.ready).filter(|ready| queue.txs.contains_key(&ready.saturating_add(1)));
        if queue.gap != gap {
            queue
                .gap
                .take()
                .map(|old| self.gaps.remove(&(old, *sender)));
            self.gaps.extend(gap.map(|nonce| (nonce, *sender)));
            queue.gap = gap;
        }
        if queue.txs.is_empty() {
            self.senders.remove(sender);
        }
    }

    /// Applies an account's new state: drops what is stale, and what it cannot pay or may not send any more.
    fn refresh(&mut self, sender: &Address, state: SenderState) {
        self.interrupted.nonces_used(*sender, state.nonce);
        let Some(queue) = self.senders.get_mut(sender) else {
            return;
        };
        if queue.state == state {
            return;
        }
        // Nonces below the account's leave the executable run; those above it may be queued again.
        self.executable -= (queue.ready - queue.state.nonce) as usize;
        for (pooled, why) in queue.renew(state) {
            self.bytes -= size_of(&pooled.tx);
            self.by_hash.remove(&pooled.tx.hash());
            if let Some(reason) = why {
                self.dropped.insert(pooled.tx.hash(), reason);
            }
        }
        self.reindex(sender);
    }

    /// Applies a sender's state if its nonce is higher than the known one. Returns the transactions that became executable.
    pub fn advance(&mut self, sender: &Address, state: SenderState) -> Vec<Tx> {
        let known = self.senders.get(sender);
        let Some(before) = known
            .filter(|q| q.state.nonce < state.nonce)
            .map(|q| q.ready)
        else {
            return Vec::new();
        };
        self.refresh(sender, state);
        let queue = self.senders.get(sender);
        let run = queue.map(|queue| queue.txs.range(before.min(queue.ready)..queue.ready));
        let promoted = run.into_iter().flatten();
        promoted.map(|(_, pooled)| pooled.tx.clone()).collect()
    }

    /// Applies a block: removes its transactions, and those that it made stale. `state` reads
    /// accounts at the new head, `base_fee` is that of the next block.
    pub fn on_block(&mut self, txs: &[Tx], state: &dyn Fn(Address) -> SenderState, base_fee: u64) {
        let arrivals = txs.iter().filter_map(|tx| self.pooled(&tx.hash()));
        let first = arrivals.map(|pooled| pooled.seq).min();
        self.reached = self.reached.max(first.unwrap_or_default());
        let mut touched = std::mem::take(&mut self.suspects);
        for tx in txs {
            self.mined.insert(tx.hash());
            self.dropped.remove(&tx.hash());
            self.interrupted
                .nonces_used(tx.sender(), tx.nonce().saturating_add(1));
            touched.insert(tx.sender());
        }
        let stuck: Vec<HeadKey> = if txs.is_empty() {
            let payable = self.heads.iter().take_while(|head| head.price.0 >= 0);
            payable.take(CHECKED_WHEN_EMPTY).copied().collect()
        } else {
            Vec::new()
        };
        touched.extend(stuck.iter().map(|head| head.sender));
        for sender in touched {
            if self.senders.contains_key(&sender) {
                self.refresh(&sender, state(sender));
            }
        }
        for head in stuck {
            let Some(queue) = self.senders.get_mut(&head.sender) else {
                continue;
            };
            let nonce = queue.state.nonce;
            let given_up = queue.txs.get_mut(&nonce).is_some_and(|pooled| {
                pooled.empty_blocks += u32::from(self.excused_until.is_none());
                pooled.empty_blocks > MAX_EMPTY_BLOCKS
            });
            if given_up && let Some(pooled) = self.take(&head.sender, nonce, true) {
                self.dropped.insert(pooled.tx.hash(), DropReason::GivenUp);
            }
        }
        if base_fee.abs_diff(self.base_fee) > self.base_fee / 4 {
            self.rekey(base_fee);
        }
        self.free_places();
        let heads = self.heads_after(None, usize::MAX).map(|(_, pooled)| pooled);
        self.backlog = self.backlog.after(txs, heads, self.seq, base_fee);
    }

    /// Returns the tip that a new transaction must exceed to be admitted and to pass the backlog; `None` when any will do.
    pub fn tip_to_beat(&self, base_fee: u64) -> Option<u128> {
        let room = self.room();
        let cheapest = room.cheapest.filter(|_| !room.is_open());
        // The index compares prices at its own base fee.
        let admission = cheapest
            .and_then(|price| u128::try_from(price.saturating_add(self.slack(base_fee))).ok());
        admission.max(self.backlog.tip)
    }

    /// Applies the state of another block where any account may have changed: many blocks after the last one, or when the
    /// roles of accounts have changed.
    pub fn on_jump(&mut self, state: &dyn Fn(Address) -> SenderState, base_fee: u64) {
        let senders: Vec<Address> = self.senders.keys().copied().collect();
        for sender in senders {
            self.refresh(&sender, state(sender));
        }
        self.suspects.clear();
        self.free_places();
        self.rekey(base_fee);
    }

    /// Marks a pooled transaction as heavy. `None` when it is not in the pool.
    pub fn mark_heavy(&mut self, hash: &B256) -> Option<Interrupted> {
        self.bound_sender_of(hash);
        self.note(hash, Standing::Heavy)
    }

    /// Applies the bound for heavy transactions to the sender of a pooled one.
    pub fn bound_sender_of(&mut self, hash: &B256) {
        if let Some(&(sender, nonce)) = self.by_hash.get(hash) {
            self.heavy_senders.insert(sender, nonce);
        }
    }

    /// Returns the executable heavy transaction that has waited longest, and moves it to the back: one whose block keeps failing
    /// holds up no other.
    pub fn next_heavy(&mut self, base_fee: u64) -> Option<Tx> {
        let tx = self.interrupted.iter().find_map(|noted| {
            let tx = &self.pooled(&noted.hash)?.tx;
            let is_next = self.senders.get(&noted.sender)?.state.nonce == noted.nonce;
            (is_next && tx.effective_tip(base_fee).is_some()).then(|| tx.clone())
        })?;
        self.mark_heavy(&tx.hash());
        Some(tx)
    }

    /// Holds no empty block against a transaction until the pool has this age.
    pub fn excuse_empty_blocks(&mut self, until: Duration) {
        self.excused_until = Some(until);
    }

    /// Returns the hashes of the transactions that were set aside last.
    pub fn last_set_aside(&self, most: usize) -> Vec<B256> {
        let newest = self.interrupted.iter().rev();
        let aside = newest.filter(|noted| noted.standing == Standing::SetAside);
        aside.map(|noted| noted.hash).take(most).collect()
    }

    /// Removes a transaction from the pool and refuses it from then on. Those behind it are queued.
    /// `None` when it is not in the pool.
    pub fn set_aside(&mut self, hash: &B256) -> Option<Interrupted> {
        let noted = self.note(hash, Standing::SetAside)?;
        self.take(&noted.sender, noted.nonce, true);
        self.dropped.insert(*hash, DropReason::SetAside);
        Some(noted)
    }

    fn note(&mut self, hash: &B256, standing: Standing) -> Option<Interrupted> {
        let (sender, nonce) = *self.by_hash.get(hash)?;
        let noted = Interrupted {
            hash: *hash,
            sender,
            nonce,
            standing,
        };
        self.interrupted.insert(noted);
        Some(noted)
    }

    /// Restores an interruption of an earlier run; its transaction may arrive later.
    pub fn restore_interrupted(&mut self, noted: Interrupted) {
        self.interrupted.insert(noted);
    }

    /// Returns why a transaction left the pool without a block, if that is remembered.
    pub fn dropped(&self, hash: &B256) -> Option<DropReason> {
        self.dropped.get(hash)
    }

    /// Returns whether a transaction waits for a block of its own.
    pub fn is_heavy(&self, hash: &B256) -> bool {
        self.interrupted.is_heavy(hash)
    }

    /// The interruptions that are remembered, the oldest first.
    pub fn interrupted(&self) -> Vec<Interrupted> {
        self.interrupted.iter().collect()
    }

    /// Returns the number of recorded interruptions.
    pub fn interrupted_count(&self) -> usize {
        self.interrupted.len()
    }

    /// All transactions in the order of their arrival.
    pub fn by_arrival(&self) -> Vec<Tx> {
        let queues = self.senders.values().flat_map(|queue| queue.txs.values());
        let mut all: Vec<(u64, &Tx)> = queues.map(|pooled| (pooled.seq, &pooled.tx)).collect();
        all.sort_unstable_by_key(|(seq, _)| *seq);
        all.into_iter().map(|(_, tx)| tx.clone()).collect()
    }

    fn rekey(&mut self, base_fee: u64) {
        self.base_fee = base_fee;
        self.generation += 1;
        let senders: Vec<Address> = self.senders.keys().copied().collect();
        for sender in &senders {
            self.reindex(sender);
        }
    }

    /// Has a sender's account checked again with the next block: execution refused its transaction, or the state that
    /// came with it may be an old one.
    pub(super) fn suspect(&mut self, sender: Address) {
        if self.suspects.len() < MAX_SUSPECTS {
            self.suspects.insert(sender);
        }
    }

    /// Returns by how much a transaction may pay more at this base fee than in the index.
    pub(super) fn slack(&self, base_fee: u64) -> i128 {
        i128::from(self.base_fee.saturating_sub(base_fee))
    }

    /// Returns the generation of the indexes.
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Heads behind `after` in the index, at most `count`.
    pub(super) fn heads_after(
        &self,
        after: Option<HeadKey>,
        count: usize,
    ) -> impl Iterator<Item = (HeadKey, &Pooled)> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = after.map_or(Unbounded, Excluded);
        self.heads
            .range((from, Unbounded))
            .take(count)
            .filter_map(|key| {
                let queue = self.senders.get(&key.sender)?;
                Some((*key, queue.txs.get(&queue.state.nonce)?))
            })
    }

    /// The executable transaction of a sender at a nonce.
    pub(super) fn executable_at(&self, sender: &Address, nonce: u64) -> Option<&Pooled> {
        let queue = self.senders.get(sender)?;
        queue.txs.get(&nonce).filter(|_| nonce < queue.ready)
    }

    /// Returns what a block with this base fee could hold.
    pub fn work(&self, base_fee: u64) -> PoolWork {
        let slack = self.slack(base_fee);
        let mut payable = self
            .heads_after(None, usize::MAX)
            .take_while(|(head, _)| head.price.0.saturating_add(slack) >= 0)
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
