//! Time limits for building and checking blocks.
//!
//! The runner keeps a [`JobControl`] for each build and check that it requests, and cancels the job
//! when the result is no longer needed. The worker reads the control between any two expensive
//! steps of the EVM, so a commit never has to wait behind a useless execution.
//!
//! A build has a time *budget*, of which each transaction gets a *slice*. A transaction that is
//! interrupted had a *fair attempt* if it got a full slice of a budget that is not too small. Only
//! fair attempts count towards marking the transaction as heavy.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use axolotl_ledger::{Block, SenderSkipReason, TimeLimit, TransactionError, Tx, TxSource};
use axolotl_txpool::BestTransactions;

use super::root_cost::StateRootTimePerKey;
use crate::engine::previews::PreviewWriter;

/// The budget divided by this number is a full slice. A transaction that does not finish in its
/// slice then leaves as much time again for the others.
const SLICE_DIVISOR: u32 = 2;
/// The largest possible budget divided by this number is the smallest budget that can show a
/// transaction to be heavy.
const FAIR_BUDGET_DIVISOR: u32 = 4;
/// The highest gas limit of a transaction that cannot take long: 30 ms at the slowest known rate of
/// 10 gas per microsecond. Once interrupted transactions have wasted a full slice, the rest of the
/// block takes only such transactions.
const MAX_QUICK_TRANSACTION_GAS: u64 = 300_000;

/// Lets the runner cancel a build or check on the worker's thread, or lift a check's time limit.
#[derive(Debug, Default)]
pub(in crate::engine) struct JobControl {
    cancelled: AtomicBool,
    is_time_limit_lifted: AtomicBool,
}

impl JobControl {
    /// Cancels the execution.
    pub(in crate::engine) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Removes the time limit, so that the block is executed to its end.
    pub(in crate::engine) fn lift_limit(&self) {
        self.is_time_limit_lifted.store(true, Ordering::Relaxed);
    }

    pub(in crate::engine) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }
}

/// The time limit of a check. A check without a deadline can still be cancelled.
#[derive(Clone, Debug)]
pub(in crate::engine) struct BlockCheckTimeLimit {
    pub(in crate::engine) control: Arc<JobControl>,
    /// `None` if a quorum supported the block when the check was requested.
    pub(in crate::engine) deadline: Option<Instant>,
}

impl BlockCheckTimeLimit {
    /// Returns whether the deadline applies, which is the case until a quorum supports the block.
    pub(super) fn is_limited(&self) -> bool {
        self.deadline.is_some() && !self.control.is_time_limit_lifted.load(Ordering::Relaxed)
    }
}

impl TimeLimit for BlockCheckTimeLimit {
    fn left(&self) -> Option<Duration> {
        if self.control.is_cancelled() {
            return Some(Duration::ZERO);
        }

        match self.deadline {
            Some(deadline) if self.is_limited() => {
                Some(deadline.saturating_duration_since(Instant::now()))
            }
            // No deadline applies, but do not return `None`: the EVM would stop polling this limit,
            // and would miss a later cancellation.
            _ => Some(Duration::MAX),
        }
    }

    fn is_optional(&self) -> bool {
        self.is_limited()
    }
}

/// The time limits of a build: one for the whole block, and within it one for each transaction.
#[derive(Debug)]
pub(super) struct BuildTimeLimits<'a> {
    control: &'a JobControl,
    /// When the block stops taking transactions. It moves earlier as time is reserved for roots.
    block_deadline: Cell<Instant>,
    /// When the current transaction is interrupted. It is `None` before the first transaction,
    /// because the mandatory parts of a block have no time limit.
    transaction_deadline: Cell<Option<Instant>>,
    state_root_time_per_key: StateRootTimePerKey,
    /// The number of accounts and storage slots that the block changes so far.
    changed_state_keys: Cell<u32>,
    /// When the last transaction ended. After the final one, the computation of the roots starts.
    last_transaction_ended_at: Cell<Instant>,
}

impl<'a> BuildTimeLimits<'a> {
    pub(super) fn new(
        control: &'a JobControl,
        budget: Duration,
        root_cost: StateRootTimePerKey,
    ) -> Self {
        let now = Instant::now();
        Self {
            control,
            block_deadline: Cell::new(now + budget),
            transaction_deadline: Cell::new(None),
            state_root_time_per_key: root_cost,
            changed_state_keys: Cell::new(0),
            last_transaction_ended_at: Cell::new(now),
        }
    }

    /// Returns how long the roots took to compute. Call this right after the build.
    pub(super) fn roots_time(&self) -> Duration {
        self.last_transaction_ended_at.get().elapsed()
    }

    /// Returns the estimated cost of roots, updated with this block's. Call this right after the
    /// build.
    pub(super) fn measured_root_cost(&self) -> StateRootTimePerKey {
        let mut cost = self.state_root_time_per_key;
        cost.record(self.changed_state_keys.get(), self.roots_time());
        cost
    }
}

impl TimeLimit for BuildTimeLimits<'_> {
    fn left(&self) -> Option<Duration> {
        if self.control.is_cancelled() {
            return Some(Duration::ZERO);
        }
        Some(match self.transaction_deadline.get() {
            Some(deadline) => deadline.saturating_duration_since(Instant::now()),
            None => Duration::MAX,
        })
    }

    fn is_optional(&self) -> bool {
        self.transaction_deadline.get().is_some()
    }

    fn reserve(&self, key_count: u32) {
        let deadline = self.block_deadline.get();
        let reserved_time = self.state_root_time_per_key.time_for(key_count);
        self.block_deadline
            .set(deadline.checked_sub(reserved_time).unwrap_or(deadline));

        self.changed_state_keys
            .set(self.changed_state_keys.get().saturating_add(key_count));
        self.last_transaction_ended_at.set(Instant::now());
    }
}

/// A source that yields the txpool's best transactions until the block's budget is used up, and
/// records those that do not finish in their slice.
pub(super) struct BudgetedTxSource<'a> {
    candidates: BestTransactions,
    time_limits: &'a BuildTimeLimits<'a>,
    build_started_at: Instant,
    preview_writer: PreviewWriter,
    /// Sends a message of the block's preview to the other validators.
    send_preview: &'a dyn Fn(Vec<u8>),
    block_time_budget: Duration,
    /// Whether the budget is large enough for fair attempts. See [`FAIR_BUDGET_DIVISOR`].
    is_budget_enough_to_judge_heavy: bool,
    /// When the current transaction started.
    transaction_started_at: Instant,
    /// The time that the current transaction was given.
    transaction_time_slice: Duration,
    /// The total time spent on interrupted transactions.
    time_spent_on_interrupted_txs: Duration,
    /// The interrupted transactions that had a fair attempt.
    pub(super) too_slow_transactions: Vec<B256>,
}

impl<'a> BudgetedTxSource<'a> {
    /// Creates the source for one block. `max_budget` is the largest budget that a block may have.
    pub(super) fn new(
        candidates: BestTransactions,
        limit: &'a BuildTimeLimits<'a>,
        budget: Duration,
        max_budget: Duration,
        preview_writer: PreviewWriter,
        send_preview: &'a dyn Fn(Vec<u8>),
    ) -> Self {
        let now = Instant::now();
        Self {
            candidates,
            time_limits: limit,
            build_started_at: now,
            preview_writer,
            send_preview,
            block_time_budget: budget,
            is_budget_enough_to_judge_heavy: budget >= max_budget / FAIR_BUDGET_DIVISOR,
            transaction_started_at: now,
            transaction_time_slice: Duration::ZERO,
            time_spent_on_interrupted_txs: Duration::ZERO,
            too_slow_transactions: Vec::new(),
        }
    }

    fn full_slice(&self) -> Duration {
        self.block_time_budget / SLICE_DIVISOR
    }
}

impl TxSource for BudgetedTxSource<'_> {
    fn next(&mut self) -> Option<Tx> {
        loop {
            let now = Instant::now();
            self.time_limits.last_transaction_ended_at.set(now);
            let time_left = self
                .time_limits
                .block_deadline
                .get()
                .saturating_duration_since(now);
            if time_left.is_zero() || self.time_limits.control.is_cancelled() {
                return None;
            }

            let tx = self.candidates.next()?;
            self.transaction_started_at = now;

            // Once transactions that timed out have wasted half of the block's time budget, take
            // only those with a low gas limit. Otherwise a few slow ones could leave every block
            // empty.
            let has_wasted_full_slice = self.time_spent_on_interrupted_txs >= self.full_slice();
            if has_wasted_full_slice && tx.gas_limit() > MAX_QUICK_TRANSACTION_GAS {
                self.candidates.skip_sender(&tx, &SenderSkipReason::Time);
                continue;
            }

            self.transaction_time_slice = time_left.min(self.full_slice());
            self.time_limits
                .transaction_deadline
                .set(Some(now + self.transaction_time_slice));
            return Some(tx);
        }
    }

    fn skip_sender(&mut self, tx: &Tx, reason: &SenderSkipReason) {
        self.candidates.skip_sender(tx, reason);
    }

    fn discard(&mut self, tx: &Tx, error: &TransactionError) {
        self.candidates.discard(tx, error);
    }

    fn included(&mut self, draft: &Block) {
        let ended_at = self.time_limits.last_transaction_ended_at.get();
        let elapsed = ended_at.saturating_duration_since(self.build_started_at);
        if let Some(part) = self.preview_writer.on_included(draft, elapsed) {
            (self.send_preview)(part);
        }
    }

    fn closed(&mut self, draft: &Block) {
        // Estimate the work of computing the block's roots, in trie keys: the changed accounts and
        // storage slots, plus one key per transaction for the transaction and receipt tries.
        let key_count =
            self.time_limits.changed_state_keys.get() as usize + draft.transactions.len();

        let elapsed = self.build_started_at.elapsed();
        if let Some(message) = self.preview_writer.on_closed(draft, key_count, elapsed) {
            (self.send_preview)(message);
        }
    }

    fn interrupted(&mut self, tx: &Tx) {
        self.time_spent_on_interrupted_txs += self.transaction_started_at.elapsed();
        self.candidates.interrupted(tx);
        if self.time_limits.control.is_cancelled() {
            return;
        }

        // Count the transaction as too slow only if it was given enough time, which is not so if
        // the block's time budget was small or nearly used up. Compare the time given, not the time
        // used: the EVM does not even start a precompile that cannot finish in time.
        let had_fair_attempt = self.is_budget_enough_to_judge_heavy
            && self.transaction_time_slice >= self.full_slice();
        if had_fair_attempt {
            self.too_slow_transactions.push(tx.hash());
        }
    }
}
