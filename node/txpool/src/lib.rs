//! The pool of pending transactions.
//!
//! [`pool`] is pure and holds all rules; [`best`] hands out transactions for a block; [`TxPool`] is
//! the handle that the rest of the node shares. Everything is bounded ([`TxPoolLimits`]): when the
//! pool is full, a newcomer pushes out the last transactions of the senders that pay least, or is
//! refused.
//!
//! Each transaction that enters the pool is appended to a [`journal`], from which it is restored
//! after a restart. A transaction whose execution does not end in time waits for a block of its own: [`interrupted`].

mod backlog;
pub mod best;
mod content;
pub mod counters;
mod decoded;
pub mod dropped;
mod heavy_senders;
pub mod interrupted;
pub mod journal;
pub mod limits;
pub mod pool;
mod queue;
mod recent;
mod reserve;
mod room;
/// A small chain for tests, shared with those of `axolotl-chain`.
#[cfg(test)]
#[path = "../../chain/src/tests/support/mod.rs"]
mod test_chain;
#[cfg(test)]
mod tests;
mod throughput;
mod waiting;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::{Address, B256, keccak256};
use axolotl_common::{ChainParams, Fork};
use axolotl_ledger::{ChainSpec, Rules, Transaction, TransactionError, Tx, transaction::FeeCaps};
use axolotl_shares::ClientPath;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, broadcast};

pub use best::BestTransactions;
pub use content::{Added, PoolStats, PoolWork, SenderContent};
pub use counters::PoolCounters;
pub use dropped::{DropReason, Dropped};
pub use interrupted::{Interrupted, Standing};
pub use journal::{JournalFailure, JournalOptions, Recovered};
pub use limits::{SenderState, TxOrigin, TxPoolError, TxPoolLimits};
pub use pool::Pool;
pub use waiting::{WaitReason, WaitingPage};

use decoded::Decoded;
use journal::Journal;

/// New transactions that a slow subscriber may lag behind; beyond that it misses the oldest.
pub const NEW_TRANSACTIONS_CAPACITY: usize = 4_096;

/// The pool, shared. Clones are handles of the same one.
#[derive(Clone, Debug)]
pub struct TxPool {
    spec: Arc<ChainSpec>,
    pool: Arc<Mutex<Pool>>,
    decoded: Arc<Decoded>,
    new: broadcast::Sender<Tx>,
    changed: Arc<Notify>,
    /// Whether the last [`work`](Self::work) found an ordinary transaction: its caller need not be woken for more.
    has_work: Arc<AtomicBool>,
    /// Age of the pool when a transaction last became executable, microseconds.
    last_arrival: Arc<AtomicU64>,
    /// Number of the fork that the next block follows, as far as records say.
    fork: Arc<AtomicU64>,
    /// Parameters of the next block.
    params: Arc<RwLock<ChainParams>>,
    counters: PoolCounters,
    journal: Option<Journal>,
    created: Instant,
}

impl TxPool {
    /// An empty pool without a journal.
    pub fn new(spec: Arc<ChainSpec>, limits: TxPoolLimits) -> Self {
        let mut pool = Pool::new(limits, spec.base_fee_floor);
        pool.follow_gas_limit(spec.genesis_params().gas_limit);
        Self {
            params: Arc::new(RwLock::new(spec.genesis_params())),
            spec,
            pool: Arc::new(Mutex::new(pool)),
            decoded: Arc::default(),
            new: broadcast::Sender::new(NEW_TRANSACTIONS_CAPACITY),
            changed: Arc::new(Notify::new()),
            has_work: Arc::default(),
            last_arrival: Arc::default(),
            fork: Arc::new(AtomicU64::new(Fork::default().0)),
            counters: PoolCounters::default(),
            journal: None,
            created: Instant::now(),
        }
    }

    /// Returns an empty pool with the journal at `path`, and the contents of the journal. The
    /// caller [`add`](Self::add)s the transactions again, as [`TxOrigin::Returned`], and passes those
    /// that are left to [`set_waiting`](Self::set_waiting): the journal keeps them.
    pub fn open(
        spec: Arc<ChainSpec>,
        limits: TxPoolLimits,
        path: &Path,
        options: JournalOptions,
    ) -> (Self, Recovered) {
        let mut txpool = Self::new(Arc::clone(&spec), limits);
        let (journal, recovered) = Journal::open(
            path,
            options,
            spec.chain.id,
            &limits,
            &txpool.pool,
            &txpool.counters,
        );
        txpool.journal = Some(journal);
        (txpool, recovered)
    }

    /// Refuses a client's transaction for which there is no room. This needs no signature check, which costs more
    /// than everything else that is done for a refused transaction.
    ///
    /// # Errors
    /// [`TxPoolError::Full`].
    pub fn check_room(&self, raw: &[u8], client: Option<ClientPath>) -> Result<(), TxPoolError> {
        let pool = self.pool.lock();
        if pool.room().is_open() || client.is_some_and(|client| pool.has_reserve_for(client, false))
        {
            return Ok(());
        }
        drop(pool);
        self.check_priority(raw)
    }

    /// As [`Self::check_room`] when there is no room: a transaction passes only if it pays more, is known or may close a gap.
    ///
    /// # Errors
    /// [`TxPoolError::Full`].
    pub fn check_priority(&self, raw: &[u8]) -> Result<(), TxPoolError> {
        // The complete check names what is wrong with bytes that are no transaction, and what is known already.
        let Some((fees, nonce)) = FeeCaps::read_with_nonce(raw) else {
            return Ok(());
        };
        let hash = keccak256(raw);
        let pool = self.pool.lock();
        if pool.room().is_outbid_by(fees) || pool.knows(&hash) || pool.has_gap_at(nonce) {
            return Ok(());
        }
        drop(pool);
        self.counters.refused(TxPoolError::Full.code());
        Err(TxPoolError::Full)
    }

    /// Refuses a client's transaction that is in the pool, whose signature was therefore checked. It is this node's own
    /// from now on: the node that accepted it first may be gone.
    ///
    /// # Errors
    /// [`TxPoolError::AlreadyKnown`].
    pub fn check_new(&self, hash: &B256) -> Result<(), TxPoolError> {
        if !self.adopt(hash) {
            return Ok(());
        }
        self.counters.refused(TxPoolError::AlreadyKnown.code());
        Err(TxPoolError::AlreadyKnown)
    }

    fn params(&self) -> ChainParams {
        *self.params.read()
    }

    /// Checks the length of an encoded transaction, before its signatures are.
    ///
    /// # Errors
    /// See [`Transaction::check_size`].
    pub fn check_size(&self, raw: &[u8]) -> Result<(), TransactionError> {
        Transaction::check_size(raw, self.params().max_transaction_bytes)
    }

    /// Checks a transaction against the chain and the rules of the next block, which is built now.
    ///
    /// # Errors
    /// The reason why no block at these rules can hold it.
    fn check(&self, tx: &Transaction) -> Result<(), TxPoolError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.map_or(0, |since| since.as_secs());
        let by_time = self.spec.rules_at(now);
        let by_record = Rules::of_fork(Fork(self.fork.load(Relaxed)));
        let (rules, params) = (
            by_record.map_or(by_time, |rules| rules.max(by_time)),
            self.params(),
        );
        tx.check_static(&self.spec, rules, &params)?;
        let (fee_cap, floor) = (tx.max_fee_per_gas(), params.base_fee_floor);
        match fee_cap < floor.into() {
            true => Err(TxPoolError::Underpriced { fee_cap, floor }),
            false => Ok(()),
        }
    }

    /// Returns whether the next block has account rules.
    pub fn has_account_rules(&self) -> bool {
        self.params.read().account_rules.is_some()
    }

    /// Returns whether a transaction passes the checks of [`Self::add`] that do not depend on other
    /// transactions. Only then is it worth the call to the account rules.
    pub fn passes_first_checks(&self, tx: &Transaction, sender: SenderState) -> bool {
        self.check(tx).is_ok()
            && sender.permits(tx).is_ok()
            && tx.nonce() >= sender.nonce
            && tx.max_cost() <= sender.balance
    }

    /// Counts a refusal that was decided outside the pool.
    pub fn count_refusal(&self, code: &'static str) {
        self.counters.refused(code);
    }

    /// Removes a transaction that the account rules no longer allow. Those behind it are queued.
    pub fn drop_not_permitted(&self, hash: &B256) {
        self.change(|pool| pool.remove_because(hash, DropReason::NotPermitted));
    }

    /// Returns the number of the newest arrival. The pool numbers transactions as they arrive.
    pub fn newest_arrival(&self) -> u64 {
        self.pool.lock().newest_arrival()
    }

    /// Returns at most so many transactions from this sender and nonce on, in that order, that have
    /// been in the pool since this arrival or longer.
    pub fn waiting_since(&self, arrival: u64, from: (Address, u64), most: usize) -> Vec<Tx> {
        let pool = self.pool.lock();
        pool.starting_at(from.0, from.1)
            .filter_map(|tx| pool.get_if_arrived_by(&tx.hash(), arrival))
            .take(most)
            .collect()
    }

    /// Checks transactions against these parameters from now on, and drops those in the pool that they exclude.
    pub fn follow_params(&self, params: ChainParams) {
        if self.params() == params {
            return;
        }
        *self.params.write() = params;
        self.change(|pool| {
            pool.follow_gas_limit(params.gas_limit);
            for tx in pool.by_arrival() {
                if self.check(&tx).is_err() {
                    pool.remove(&tx.hash());
                }
            }
        });
    }

    /// Accepts fee caps down to this floor from now on, if it is lower than the current one.
    pub fn lower_floor(&self, floor: u64) {
        let mut params = self.params.write();
        params.base_fee_floor = params.base_fee_floor.min(floor);
    }

    /// Returns the tip that a new transaction must exceed: see [`Pool::tip_to_beat`].
    pub fn tip_to_beat(&self, base_fee: u64) -> Option<u128> {
        self.pool.lock().tip_to_beat(base_fee)
    }

    /// Checks new transactions against the rules of this fork, or of a later one whose time has come.
    pub fn follow_fork(&self, fork: Fork) {
        self.fork.store(fork.0, Relaxed);
    }

    /// Adds a transaction. `sender` is its sender's account at the head.
    /// A transaction whose fee cap is below the base fee is added too, and waits until the fee
    /// falls. The transaction is queued for the journal when this returns, and written after
    /// [`flush`](Self::flush).
    ///
    /// # Errors
    /// The reason why the transaction was refused, with geth's message.
    pub fn add(&self, tx: Tx, origin: TxOrigin, sender: SenderState) -> Result<Added, TxPoolError> {
        let added = self.admit(tx, origin, sender);
        added.inspect_err(|refusal| self.counters.refused(refusal.code()))
    }

    fn admit(&self, tx: Tx, origin: TxOrigin, sender: SenderState) -> Result<Added, TxPoolError> {
        if self.contains(&tx.hash()) {
            return Err(TxPoolError::AlreadyKnown);
        }
        self.check(&tx)?;
        if matches!(origin, TxOrigin::Local | TxOrigin::Client(_))
            && let Some(journal) = &self.journal
        {
            journal.check()?;
        }
        let added = self.change(|pool| pool.add(Arc::clone(&tx), origin, sender))?;
        if origin != TxOrigin::Returned
            && let Some(journal) = &self.journal
        {
            journal.push_transaction(&tx);
        }
        self.announce(&added.promoted, origin != TxOrigin::Returned);
        Ok(added)
    }

    /// Applies a sender's state that was read after its transaction was queued. A block may have closed the gap between the earlier
    /// read and [`Self::add`]; the transaction would wait for the next block, and the sender's pending nonce would be too low.
    pub fn advance(&self, sender: &Address, state: SenderState) {
        let promoted = self.change(|pool| pool.advance(sender, state));
        self.announce(&promoted, true);
    }

    /// Wakes the engine for transactions that became executable, and tells subscribers of new ones.
    fn announce(&self, promoted: &[Tx], are_new: bool) {
        for tx in promoted.iter().filter(|_| are_new) {
            // An error means that there is no subscriber.
            let _ = self.new.send(Arc::clone(tx));
        }
        if promoted.is_empty() {
            return;
        }
        let age = u64::try_from(self.created.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_arrival.store(age, Relaxed);
        if !self.has_work.load(Relaxed) {
            self.changed.notify_one();
        }
    }

    /// Returns the time since a transaction last became executable.
    pub fn quiet(&self) -> Duration {
        let last = Duration::from_micros(self.last_arrival.load(Relaxed));
        self.created.elapsed().saturating_sub(last)
    }

    /// Changes the pool, and reports what it dropped.
    fn change<T>(&self, change: impl FnOnce(&mut Pool) -> T) -> T {
        let (outcome, dropped) = {
            let mut pool = self.pool.lock();
            (change(&mut pool), pool.dropped.take_unreported())
        };
        for Dropped { hash, reason } in dropped {
            tracing::debug!(%hash, code = reason.code(), %reason, "a transaction left the pool without a block");
            self.counters.dropped(reason.code());
        }
        outcome
    }

    /// Returns why a transaction left the pool without a block, if that is remembered
    /// ([`dropped::DROPPED_MAX`]).
    pub fn dropped(&self, hash: &B256) -> Option<DropReason> {
        self.pool.lock().dropped(hash)
    }

    /// Blocks until every transaction added so far is in the journal. Only then is a hash returned
    /// to the client.
    ///
    /// # Errors
    /// When writing failed: the transactions are then in the pool only.
    pub fn flush(&self) -> Result<(), JournalFailure> {
        self.journal.as_ref().map_or(Ok(()), Journal::flush)
    }

    /// Sets the transactions of the journal that are not in the pool yet; the journal drops the
    /// others when they leave the pool.
    pub fn set_waiting(&self, left: Vec<Tx>) {
        if let Some(journal) = &self.journal {
            journal.set_waiting(left);
        }
    }

    /// Lets a transaction wait for a block of its own. Returns whether it is in the pool.
    pub fn mark_heavy(&self, hash: &B256) -> bool {
        let Some(noted) = self.pool.lock().mark_heavy(hash) else {
            return false;
        };
        tracing::info!(%hash, sender = %noted.sender, nonce = noted.nonce, "a transaction is too slow for an ordinary block; it gets one of its own");
        self.counters.marked_heavy.inc();
        if let Some(journal) = &self.journal {
            journal.push_interrupted(noted);
        }
        true
    }

    /// Records that a transaction gets a block of its own, whichever node found it heavy: see [`Pool::bound_sender_of`].
    pub fn bound_sender_of(&self, hash: &B256) {
        self.pool.lock().bound_sender_of(hash);
    }

    /// Removes a transaction from the pool, and refuses it until its nonce is used or its hash is
    /// forgotten ([`interrupted::INTERRUPTED_MAX`]). Those behind it are queued. Returns whether it was
    /// there.
    pub fn set_aside(&self, hash: &B256) -> bool {
        let Some(noted) = self.change(|pool| pool.set_aside(hash)) else {
            return false;
        };
        tracing::warn!(%hash, sender = %noted.sender, nonce = noted.nonce, "{}", TxPoolError::SetAside);
        self.counters.set_aside.inc();
        if let Some(journal) = &self.journal {
            journal.push_interrupted(noted);
        }
        true
    }

    /// Returns the transaction for a heavy block: see [`Pool::next_heavy`].
    pub fn next_heavy(&self, base_fee: u64) -> Option<Tx> {
        self.pool.lock().next_heavy(base_fee)
    }

    /// Holds no empty block against a transaction for this long. Only the leader knows which ones wait for a heavy block.
    pub fn excuse_empty_blocks(&self, time: Duration) {
        self.pool
            .lock()
            .excuse_empty_blocks(self.created.elapsed() + time);
    }

    /// Returns the hashes of the transactions that were set aside last.
    pub fn last_set_aside(&self, most: usize) -> Vec<B256> {
        self.pool.lock().last_set_aside(most)
    }

    /// Returns whether a transaction waits for a block of its own.
    pub fn is_heavy(&self, hash: &B256) -> bool {
        self.pool.lock().is_heavy(hash)
    }

    /// Returns the metrics of the pool.
    pub fn counters(&self) -> &PoolCounters {
        &self.counters
    }

    /// The transaction with this hash, if it is in the pool.
    pub fn get(&self, hash: &B256) -> Option<Tx> {
        self.pool.lock().get(hash)
    }

    /// Returns how far blocks have come through the arrivals in this pool: see [`Pool::reached`].
    pub fn reached(&self) -> u64 {
        self.pool.lock().reached()
    }

    /// Transactions of this node's clients that blocks should have included: see [`Pool::own_before`].
    pub fn own_before(&self, arrival: u64, most: usize) -> Vec<Tx> {
        self.pool.lock().own_before(arrival, most)
    }

    /// Returns whether the transaction is in the pool.
    pub fn contains(&self, hash: &B256) -> bool {
        self.pool.lock().contains(hash)
    }

    /// Returns whether the transaction is in the pool, was in one of the last blocks, or is set aside: known
    /// transactions from gossip are dropped by hash, before their signature is checked.
    pub fn knows(&self, hash: &B256) -> bool {
        self.pool.lock().knows(hash)
    }

    /// The nonce after the executable transactions of an account, if it has any.
    pub fn pending_nonce(&self, sender: &Address) -> Option<u64> {
        self.pool.lock().pending_nonce(sender)
    }

    /// Transactions for a block with this base fee, best first.
    pub fn best(&self, base_fee: u64) -> BestTransactions {
        BestTransactions::new(Arc::clone(&self.pool), base_fee)
    }

    /// Returns what a block with this base fee could hold.
    pub fn work(&self, base_fee: u64) -> PoolWork {
        let pool = self.pool.lock();
        let found = pool.work(base_fee);
        // Stored under the lock, so that it is seen with the next transaction that is added.
        self.has_work.store(found == PoolWork::Ordinary, Relaxed);
        found
    }

    /// Applies a block: see [`Pool::on_block`].
    pub fn on_block(&self, txs: &[Tx], state: &dyn Fn(Address) -> SenderState, base_fee: u64) {
        self.change(|pool| {
            pool.on_block(txs, state, base_fee);
            let now = self.created.elapsed();
            pool.measure_throughput(now, txs.len());
            pool.expire(now);
        });
    }

    /// Applies the state of a much later block: see [`Pool::on_jump`].
    pub fn on_jump(&self, state: &dyn Fn(Address) -> SenderState, base_fee: u64) {
        self.change(|pool| pool.on_jump(state, base_fee));
    }

    /// Everything in the pool, by sender.
    pub fn content(&self) -> Vec<SenderContent> {
        self.pool.lock().content()
    }

    /// Returns at most so many transactions from this sender and nonce on, in that order.
    pub fn starting_at(&self, sender: Address, nonce: u64, most: usize) -> Vec<Tx> {
        self.pool
            .lock()
            .starting_at(sender, nonce)
            .take(most)
            .cloned()
            .collect()
    }

    /// Makes a transaction this node's own, so that it reminds leaders of it. Returns whether it is in the pool.
    pub fn adopt(&self, hash: &B256) -> bool {
        self.pool.lock().adopt(hash)
    }

    /// Returns why a transaction waits: see [`Pool::wait_reason`].
    pub fn wait_reason(&self, hash: &B256, base_fee: u64) -> Option<WaitReason> {
        self.pool.lock().wait_reason(hash, base_fee)
    }

    /// Returns a part of the pool, with why each transaction waits: see [`Pool::waiting`].
    pub fn waiting(&self, offset: usize, limit: usize, base_fee: u64) -> WaitingPage {
        self.pool.lock().waiting(offset, limit, base_fee)
    }

    /// Transactions in the pool.
    pub fn len(&self) -> usize {
        self.pool.lock().len()
    }

    /// Returns whether there is none.
    pub fn is_empty(&self) -> bool {
        self.pool.lock().is_empty()
    }

    /// Returns the size of the pool.
    pub fn stats(&self) -> PoolStats {
        self.pool.lock().stats()
    }

    /// Subscribes to transactions that become executable. Bounded by [`NEW_TRANSACTIONS_CAPACITY`].
    pub fn subscribe_new(&self) -> broadcast::Receiver<Tx> {
        self.new.subscribe()
    }

    /// Returns the notification that a transaction became executable after [`work`](Self::work)
    /// found no ordinary one: under load a listener that has work is not woken for each. It holds one permit, so it is for one
    /// listener, which asks again after each block.
    pub fn changed(&self) -> Arc<Notify> {
        Arc::clone(&self.changed)
    }
}
