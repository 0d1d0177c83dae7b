//! The attempt of a heavy transaction in a block of its own, and the verdict on one that does not finish.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use axolotl_chain::{Chain, CpuBudget};
use axolotl_common::limits::TRANSACTION_GAS_CAP;
use axolotl_consensus::{HEAVY_TIMEOUT, MAX_HEAVY_PAUSE};
use axolotl_ledger::{
    BlockAttributes, ExecutedBlock, ExecutionError, MAX_TRANSACTION_TIME, SkipReason, TimeLimit,
    TransactionError, Tx, TxSource,
};
use axolotl_txpool::{BestTransactions, TxPool};

use super::{Control, base_fee_above};

/// Builds heavy blocks, for this node or beside the leader.
pub(super) struct HeavyBuilder {
    timeout: Duration,
    cpu_time: Duration,
    /// CPU time of the unfinished attempts of transactions above the gas cap. On a busy machine none of them might reach the limit.
    spent: BTreeMap<B256, Duration>,
    /// Transactions of the pool that were too slow for one ordinary block.
    missed_once: BTreeSet<B256>,
}

impl Default for HeavyBuilder {
    fn default() -> Self {
        Self {
            timeout: HEAVY_TIMEOUT,
            cpu_time: MAX_TRANSACTION_TIME,
            spent: BTreeMap::new(),
            missed_once: BTreeSet::new(),
        }
    }
}

impl HeavyBuilder {
    /// Marks a transaction as heavy when it is too slow for a second ordinary block. Once may be a stall of the machine, and the
    /// queue of heavy ones can be long.
    pub(super) fn note_too_slow(&mut self, txpool: &TxPool, hashes: Vec<B256>) {
        self.missed_once.retain(|hash| txpool.contains(hash));
        for hash in hashes {
            if self.missed_once.remove(&hash) {
                txpool.mark_heavy(&hash);
            } else {
                self.missed_once.insert(hash);
            }
        }
    }

    /// Returns the block with this transaction, or without it if it does not finish. One that exceeds its limits is set aside.
    pub(super) fn build(
        &mut self,
        (chain, txpool): (&Chain, &TxPool),
        attributes: BlockAttributes,
        tx: Tx,
        control: &Control,
    ) -> Result<ExecutedBlock, ExecutionError> {
        let hash = tx.hash();
        txpool.bound_sender_of(&hash);
        let limit = HeavyLimit {
            control,
            deadline: Instant::now() + self.timeout,
            cpu: CpuBudget::new(self.cpu_time),
            fits_gas_cap: tx.gas_limit() <= TRANSACTION_GAS_CAP,
        };
        let mut source = Alone {
            tx: Some(tx),
            pool: txpool.best(base_fee_above(chain)),
            is_interrupted: false,
        };
        let built = chain.build(attributes, &mut source, &limit)?;
        if source.is_interrupted || !built.block.transactions.is_empty() {
            txpool.excuse_empty_blocks(MAX_HEAVY_PAUSE);
        }
        if source.is_interrupted {
            let mut spent = self.cpu_time.saturating_sub(limit.cpu.left());
            if !limit.fits_gas_cap {
                self.spent.retain(|hash, _| txpool.contains(hash));
                spent += self.spent.get(&hash).copied().unwrap_or_default();
                self.spent.insert(hash, spent);
            }
            // While the round lasts, only a limit of the transaction stops it.
            if !limit.is_round_over() || spent >= self.cpu_time {
                txpool.set_aside(&hash);
            } else {
                tracing::warn!(%hash, "a heavy transaction did not finish within its round, and will be retried; check the machine's load");
            }
        }
        match control.is_cancelled() {
            true => Err(ExecutionError::Interrupted),
            false => Ok(built),
        }
    }
}

struct HeavyLimit<'a> {
    control: &'a Control,
    deadline: Instant,
    cpu: CpuBudget,
    /// Gas bounds the work of such a transaction, so a slow CPU gets the whole timeout for it.
    fits_gas_cap: bool,
}

impl HeavyLimit<'_> {
    fn is_round_over(&self) -> bool {
        self.control.is_cancelled() || Instant::now() >= self.deadline
    }
}

impl TimeLimit for HeavyLimit<'_> {
    fn left(&self) -> Option<Duration> {
        Some(if self.is_round_over() {
            Duration::ZERO
        } else if self.fits_gas_cap {
            Duration::MAX
        } else {
            self.cpu.left()
        })
    }

    fn is_optional(&self) -> bool {
        true
    }
}

/// Hands out one transaction.
struct Alone {
    tx: Option<Tx>,
    /// Gets the reason why it is invalid.
    pool: BestTransactions,
    is_interrupted: bool,
}

impl TxSource for Alone {
    fn next(&mut self) -> Option<Tx> {
        self.tx.take()
    }

    fn skip_sender(&mut self, tx: &Tx, why: &SkipReason) {
        self.pool.skip_sender(tx, why);
    }

    fn discard(&mut self, tx: &Tx, why: &TransactionError) {
        self.pool.discard(tx, why);
    }

    fn interrupted(&mut self, _: &Tx) {
        self.is_interrupted = true;
    }
}
