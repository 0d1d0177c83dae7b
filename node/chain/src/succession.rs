//! The records that began the epochs of the chain, found in the blocks that begin epochs. Every node holds these, also one that
//! has just copied a state or drops old blocks.

use std::sync::Arc;

use axolotl_common::{Epoch, Height, SignedRecord, limits::MAX_RECORDS_AHEAD_BYTES};
use axolotl_ledger::read_planned;

use crate::{Chain, StorageError, lock};

impl Chain {
    /// Returns the record that succeeded an epoch; `None` for the epoch in force. Reads as many blocks as the number of epochs
    /// has binary digits.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn successor(&self, epoch: Epoch) -> Result<Option<SignedRecord>, StorageError> {
        let head = self.head();
        if epoch >= head.validators.epoch() {
            return Ok(None);
        }
        let is_later = |signed: &SignedRecord| signed.record.number > epoch;
        let heights = self.inner.layers.epoch_blocks()?;
        // Epochs only grow from block to block.
        let mut left = &heights[..heights.partition_point(|height| *height <= head.height().0)];
        let mut found = None;
        while let Some(&middle) = left.get(left.len() / 2) {
            let later = self.records_of(Height(middle))?.into_iter().find(is_later);
            left = match later {
                Some(_) => &left[..left.len() / 2],
                None => &left[left.len() / 2 + 1..],
            };
            found = later.or(found);
        }
        if found.is_some() {
            return Ok(found);
        }
        // A recovery or forced record that no block carries yet.
        let above = lock(&self.inner.records).at(head.height(), MAX_RECORDS_AHEAD_BYTES)?;
        Ok(above.into_iter().map(Arc::unwrap_or_clone).find(is_later))
    }

    /// Returns the records that took force right below a block, in it, and by adopting it, in that order.
    fn records_of(&self, height: Height) -> Result<Vec<SignedRecord>, StorageError> {
        let Some(raw) = self.raw_blocks(height, 1, 1)?.pop() else {
            return Ok(Vec::new());
        };
        let below = raw.records.into_iter().map(Arc::unwrap_or_clone);
        let adopting = raw.proof.record().cloned();
        Ok(below
            .chain(read_planned(&raw.block))
            .chain(adopting)
            .collect())
    }
}
