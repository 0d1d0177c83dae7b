//! The records that began the epochs of the chain, found in the blocks that begin epochs. Every node holds these, also one that
//! has just copied a state or drops old blocks.

use std::sync::Arc;

use axolotl_common::{
    BlockProof, CommitCertificate, Epoch, EpochRecord, Height, SignedRecord, ValidatorSet,
    limits::MAX_RECORDS_AHEAD_BYTES,
};
use axolotl_ledger::{read_header, read_planned};

use crate::{Chain, StorageError, epochs::set_of};

/// A final record, and its place on the chain.
#[derive(Clone, Debug)]
pub struct EpochChange {
    /// The record that it succeeds.
    pub predecessor: EpochRecord,
    /// The record.
    pub signed: SignedRecord,
    /// The last block before its epoch.
    pub height: Height,
    /// Time of the block with which it is stored, seconds since 1970.
    pub timestamp: u64,
}

/// Looks up the records and validators of past epochs. Returned by [`Chain::epochs`].
#[derive(Clone, Copy, Debug)]
pub struct EpochHistory<'a> {
    pub(super) chain: &'a Chain,
}

impl EpochHistory<'_> {
    /// Returns the record that succeeded an epoch; `None` for the epoch in force. Reads as many blocks as the number of epochs
    /// has binary digits.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn successor(&self, epoch: Epoch) -> Result<Option<EpochChange>, StorageError> {
        let head = self.chain.head();
        if epoch >= head.validators.epoch() {
            return Ok(None);
        }
        let mut predecessor = self.chain.spec().genesis.first_epoch_record();
        // The search visits both neighbours of the one that it finds.
        let mut first_later = |records: Vec<SignedRecord>| {
            for signed in records {
                if signed.record.number > epoch {
                    return Some(signed);
                }
                if signed.record.number > predecessor.number {
                    predecessor = signed.record;
                }
            }
            None
        };
        let heights = self.chain.inner.layers.epoch_blocks()?;
        // Epochs only grow from block to block.
        let mut left = &heights[..heights.partition_point(|height| *height <= head.height().0)];
        let mut found = None;
        while let Some(&middle) = left.get(left.len() / 2) {
            let (records, timestamp) = self.records_of(Height(middle))?;
            let later = first_later(records).map(|signed| (signed, Height(middle), timestamp));
            left = match later {
                Some(_) => &left[..left.len() / 2],
                None => &left[left.len() / 2 + 1..],
            };
            found = later.or(found);
        }
        if found.is_none() {
            // A recovery or forced record that no block carries yet.
            let above = self
                .chain
                .inner
                .records
                .lock()
                .at(head.height(), MAX_RECORDS_AHEAD_BYTES)?;
            let later = first_later(above.into_iter().map(Arc::unwrap_or_clone).collect());
            found = later.map(|signed| (signed, head.height(), head.header.timestamp));
        }
        Ok(found.map(|(signed, height, timestamp)| EpochChange {
            height: if signed.record.kind.is_planned() {
                height
            } else {
                signed.record.base_height
            },
            predecessor,
            signed,
            timestamp,
        }))
    }

    /// Returns the certificate of the last block of an epoch that has ended, if this node has it.
    pub fn last_certificate(&self, epoch: Epoch) -> Option<CommitCertificate> {
        let height = self.successor(epoch).ok()??.height;
        let last = self.chain.certificate(height).ok()?;
        last.filter(|last| last.epoch == epoch)
    }

    /// Returns the validators that governed a height up to the head.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when the block that began their epoch must be repaired first.
    pub fn validators_at(&self, height: Height) -> Result<ValidatorSet, StorageError> {
        let (spec, below) = (self.chain.spec(), Height(height.0.saturating_sub(1)));
        let between = self.chain.inner.records.lock().at(below, usize::MAX)?.pop();
        if let Some(signed) = between {
            return Ok(set_of(spec, &signed.record));
        }
        let began = self.epoch_blocks_below(height)?.pop();
        let began = began
            .map(|height| self.chain.block(height))
            .transpose()?
            .flatten();
        let record = began.and_then(|stored| {
            let adopting = stored.proof.as_ref().and_then(BlockProof::record);
            adopting.cloned().or_else(|| stored.block.record())
        });
        Ok(set_of(
            spec,
            &record.map_or_else(|| spec.genesis.first_epoch_record(), |signed| signed.record),
        ))
    }

    pub(crate) fn epoch_blocks_below(&self, end: Height) -> Result<Vec<Height>, StorageError> {
        let heights = self
            .chain
            .inner
            .layers
            .epoch_blocks()?
            .into_iter()
            .map(Height);
        Ok(heights.filter(|height| *height < end).collect())
    }

    /// Returns the records that took force right below a block, in it, and by adopting it, in that order; and the block's time.
    fn records_of(&self, height: Height) -> Result<(Vec<SignedRecord>, u64), StorageError> {
        let Some(raw) = self.chain.raw_blocks(height, 1, 1)?.pop() else {
            return Ok((Vec::new(), 0));
        };
        let timestamp = read_header(&raw.block).map_or(0, |header| header.timestamp);
        let below = raw.records.into_iter().map(Arc::unwrap_or_clone);
        let adopting = raw.proof.record().cloned();
        Ok((
            below
                .chain(read_planned(&raw.block))
                .chain(adopting)
                .collect(),
            timestamp,
        ))
    }
}
