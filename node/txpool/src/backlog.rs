//! The tip at which blocks leave transactions waiting.
//!
//! A block may be closed by gas, bytes or time, so its gas used does not show a backlog. What it passed over does.

use axolotl_ledger::Tx;

use crate::queue::Pooled;

/// What the last block left in the pool.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// Number of the last arrival before that block was applied. The next block can include everything up to it.
    seq: u64,
    /// The highest tip that the block passed over.
    pub(super) tip: Option<u128>,
}

impl Backlog {
    /// Returns the backlog after one more block. `heads` are the senders' first transactions, best first, and `seq` is the number
    /// of the last arrival.
    pub(super) fn after<'a>(
        self,
        block: &[Tx],
        mut heads: impl Iterator<Item = &'a Pooled>,
        seq: u64,
        base_fee: u64,
    ) -> Self {
        let paid = block
            .iter()
            .filter_map(|tx| tx.effective_tip(base_fee))
            .max();
        // A bid that no block takes costs nothing, so it counts only up to what others have paid.
        let tip = paid.and_then(|paid| {
            let passed_over = heads.find(|pooled| pooled.seq <= self.seq)?;
            Some(passed_over.tx.effective_tip(base_fee)?.min(paid))
        });
        Self { seq, tip }
    }
}
