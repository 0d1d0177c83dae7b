//! The tip at which blocks leave transactions waiting.
//!
//! A block may be limited by gas, bytes or time, so its gas used does not show whether there is a
//! backlog. The transactions that it passed over do.

use axolotl_ledger::Tx;

use crate::queue::PooledTx;

/// What the last block left waiting in the pool.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PoolBacklog {
    /// The pool's newest arrival number when the last block was applied. Transactions up to this
    /// number arrived in time for the next block.
    last_arrival_before_block: u64,
    /// The highest tip that the last block passed over.
    pub(super) highest_skipped_tip: Option<u128>,
}

impl PoolBacklog {
    /// Returns the backlog after one more block. `heads` yields the first transaction of each
    /// sender, best first.
    pub(super) fn after<'a>(
        self,
        block: &[Tx],
        mut heads: impl Iterator<Item = &'a PooledTx>,
        newest_arrival: u64,
        base_fee: u64,
    ) -> Self {
        let highest_paid_tip = block
            .iter()
            .filter_map(|tx| tx.effective_tip(base_fee))
            .max();

        // Cap the tip at what the block's transactions paid, because a high bid costs its sender
        // nothing as long as no block includes it.
        let highest_skipped_tip = highest_paid_tip.and_then(|paid_tip| {
            let skipped =
                heads.find(|pooled| pooled.arrival_number <= self.last_arrival_before_block)?;
            Some(skipped.tx.effective_tip(base_fee)?.min(paid_tip))
        });

        Self {
            last_arrival_before_block: newest_arrival,
            highest_skipped_tip,
        }
    }
}
