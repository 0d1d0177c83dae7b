//! Time limits of building and checking blocks.
//!
//! The runner keeps a [`Control`] of each build and check that it asks for, and cancels it when its
//! result is not needed any more: the thread checks it between any two expensive steps of the EVM, so
//! that commits never wait behind an execution.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use axolotl_ledger::{Block, SkipReason, TimeLimit, TransactionError, Tx, TxSource};
use axolotl_txpool::BestTransactions;

use super::root_cost::RootCost;

/// Share of a block's time that a transaction gets at its first attempt: one that does not end in it
/// leaves as much for others.
const FIRST_ATTEMPT_SHARE: u32 = 2;
/// A block with less than this share of the largest budget is too small to show that a transaction is heavy.
const FAIR_BUDGET_SHARE: u32 = 4;
/// Once transactions that were interrupted have used up their share of a block, the rest of it is for
/// those that cannot take long: at the slowest rate known (10 gas in a microsecond) 30 ms.
const SMALL_GAS: u64 = 300_000;

/// The runner's control over a build or check.
#[derive(Debug, Default)]
pub(in crate::engine) struct Control {
    cancelled: AtomicBool,
    unlimited: AtomicBool,
}

impl Control {
    /// Cancels the execution.
    pub(in crate::engine) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Removes the limit: the block is executed to its end.
    pub(in crate::engine) fn lift(&self) {
        self.unlimited.store(true, Ordering::Relaxed);
    }

    pub(in crate::engine) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }
}

/// The limit of a check. Without one it can still be cancelled.
#[derive(Clone, Debug)]
pub(in crate::engine) struct CheckLimit {
    pub(in crate::engine) control: Arc<Control>,
    pub(in crate::engine) deadline: Option<Instant>,
}

impl CheckLimit {
    /// Returns whether the block has no quorum behind it.
    pub(super) fn is_limited(&self) -> bool {
        self.deadline.is_some() && !self.control.unlimited.load(Ordering::Relaxed)
    }
}

impl TimeLimit for CheckLimit {
    fn left(&self) -> Option<Duration> {
        if self.control.is_cancelled() {
            return Some(Duration::ZERO);
        }
        match self.deadline.filter(|_| self.is_limited()) {
            Some(deadline) => Some(deadline.saturating_duration_since(Instant::now())),
            // Not `None`: the EVM would not check the control any more.
            None => Some(Duration::MAX),
        }
    }

    fn is_optional(&self) -> bool {
        self.is_limited()
    }
}

/// The limit of a build: that of the block, and within it that of each transaction.
#[derive(Debug)]
pub(super) struct BuildLimit<'a> {
    control: &'a Control,
    block: Cell<Instant>,
    /// `None` before the first transaction: the mandatory parts of a block have no limit.
    transaction: Cell<Option<Instant>>,
    root_cost: RootCost,
    /// Accounts and slots that the block changes.
    keys: Cell<u32>,
    /// When the last transaction ended: the roots are computed next.
    executed: Cell<Instant>,
}

impl<'a> BuildLimit<'a> {
    pub(super) fn new(control: &'a Control, budget: Duration, root_cost: RootCost) -> Self {
        let now = Instant::now();
        Self {
            control,
            block: Cell::new(now + budget),
            transaction: Cell::new(None),
            root_cost,
            keys: Cell::new(0),
            executed: Cell::new(now),
        }
    }

    /// Returns how long the roots of the block that was just built took.
    pub(super) fn roots_time(&self) -> Duration {
        self.executed.get().elapsed()
    }

    /// Returns the cost of roots, updated by those of the block that was just built.
    pub(super) fn measured_root_cost(&self) -> RootCost {
        let mut cost = self.root_cost;
        cost.record(self.keys.get(), self.roots_time());
        cost
    }
}

impl TimeLimit for BuildLimit<'_> {
    fn left(&self) -> Option<Duration> {
        if self.control.is_cancelled() {
            return Some(Duration::ZERO);
        }
        Some(match self.transaction.get() {
            Some(deadline) => deadline.saturating_duration_since(Instant::now()),
            None => Duration::MAX,
        })
    }

    fn is_optional(&self) -> bool {
        self.transaction.get().is_some()
    }

    fn reserve(&self, keys: u32) {
        let (block, time) = (self.block.get(), self.root_cost.of(keys));
        self.block.set(block.checked_sub(time).unwrap_or(block));
        self.keys.set(self.keys.get().saturating_add(keys));
        self.executed.set(Instant::now());
    }
}

/// Hands out transactions until the time of the block is over, and records those that exceeded their
/// own.
pub(super) struct Timed<'a> {
    inner: BestTransactions,
    limit: &'a BuildLimit<'a>,
    /// Gets the preview, and the number of keys in its roots.
    on_closed: &'a dyn Fn(&Block, usize),
    budget: Duration,
    /// See [`FAIR_BUDGET_SHARE`].
    is_fair: bool,
    /// When the transaction handed out last began.
    began: Instant,
    /// Time that it was given.
    slice: Duration,
    /// Time of transactions that were interrupted.
    lost: Duration,
    /// Those of them that had a fair attempt.
    pub(super) too_slow: Vec<B256>,
}

impl<'a> Timed<'a> {
    /// `most` is the largest budget that a block may have.
    pub(super) fn new(
        inner: BestTransactions,
        limit: &'a BuildLimit<'a>,
        (budget, most): (Duration, Duration),
        on_closed: &'a dyn Fn(&Block, usize),
    ) -> Self {
        let now = Instant::now();
        Self {
            inner,
            limit,
            on_closed,
            budget,
            is_fair: budget >= most / FAIR_BUDGET_SHARE,
            began: now,
            slice: Duration::ZERO,
            lost: Duration::ZERO,
            too_slow: Vec::new(),
        }
    }

    fn first_attempt(&self) -> Duration {
        self.budget / FIRST_ATTEMPT_SHARE
    }
}

impl TxSource for Timed<'_> {
    fn next(&mut self) -> Option<Tx> {
        loop {
            let now = Instant::now();
            self.limit.executed.set(now);
            let left = self.limit.block.get().saturating_duration_since(now);
            if left.is_zero() || self.limit.control.is_cancelled() {
                return None;
            }
            let tx = self.inner.next()?;
            self.began = now;
            if self.lost >= self.first_attempt() && tx.gas_limit() > SMALL_GAS {
                self.inner.skip_sender(&tx, &SkipReason::Time);
                continue;
            }
            self.slice = left.min(self.first_attempt());
            self.limit.transaction.set(Some(now + self.slice));
            return Some(tx);
        }
    }

    fn skip_sender(&mut self, tx: &Tx, why: &SkipReason) {
        self.inner.skip_sender(tx, why);
    }

    fn discard(&mut self, tx: &Tx, why: &TransactionError) {
        self.inner.discard(tx, why);
    }

    fn closed(&mut self, preview: &Block) {
        // Each transaction is a key in the tries of transactions and receipts.
        let keys = self.limit.keys.get() as usize + preview.transactions.len();
        (self.on_closed)(preview, keys);
    }

    fn interrupted(&mut self, tx: &Tx) {
        self.lost += self.began.elapsed();
        self.inner.interrupted(tx);
        if self.limit.control.is_cancelled() {
            return;
        }
        // A transaction that came when little time was left, or in a small block, had no fair attempt.
        // An attempt counts by the time that it was given, not by what it used: a precompiled contract
        // that cannot end in it is not started.
        if self.is_fair && self.slice >= self.first_attempt() {
            self.too_slow.push(tx.hash());
        }
    }
}
