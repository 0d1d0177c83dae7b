//! Reads single transactions, receipts and logs without decoding the rest of their block.
//!
//! The whole record is read and its checksum verified, so damage anywhere in it is noted for repair as by [`Chain::block`].
//! That is cheap beside decoding and hashing every transaction.

use std::{borrow::Cow, ops::ControlFlow, sync::Arc};

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, Log, keccak256};
use axolotl_common::Height;
use axolotl_ledger::{
    Receipt, Transaction, Tx,
    failures::{self, Failure},
    receipts::ReceiptOutline,
};
use axolotl_storage::block_log::{BlockRecord, RecordFault, split_receipts};

use super::{
    Chain, StorageError, StoredBlock,
    inner::damaged,
    open::{proof_of, transactions_in},
};

/// A block of up to so many transactions is decoded and cached: reading it in part would save little.
pub(super) const FEW_TRANSACTIONS: usize = 8;

/// The position of a log in its block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// Index of its transaction.
    pub transaction_index: usize,
    /// Hash of its transaction.
    pub transaction_hash: B256,
    /// Index among all logs of the block.
    pub log_index: u64,
}

/// A block whose parts are decoded on demand. Each call may walk the whole record, so use [`Chain::block`] to read them all.
#[derive(Debug)]
pub struct BlockReader(BlockForm);

#[derive(Debug)]
enum BlockForm {
    Decoded(Arc<StoredBlock>),
    Encoded(Box<EncodedBlock>),
}

impl From<Arc<StoredBlock>> for BlockReader {
    fn from(block: Arc<StoredBlock>) -> Self {
        Self(BlockForm::Decoded(block))
    }
}

impl BlockReader {
    /// As [`Chain::block`], for a caller that needs only parts of the block.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when its record is.
    pub fn new(chain: &Chain, height: Height) -> Result<Option<Self>, StorageError> {
        if height == chain.origin().height() || height > chain.head().height() {
            return Ok(chain.block(height)?.map(Self::from));
        }
        match chain.cached_block(height) {
            Some(block) => Ok(Some(block.into())),
            None => chain.inner.note_damage(Self::from_log(chain, height)),
        }
    }

    fn from_log(chain: &Chain, height: Height) -> Result<Option<Self>, StorageError> {
        let Some(record) = chain.inner.blocks.read(height)? else {
            return Ok(None);
        };
        let is_small = match record.raw_senders().len() {
            // Decoding a backfilled block would recover every sender.
            0 => !transactions_in(&record).is_ok_and(|all| !all.is_empty()),
            senders => senders <= FEW_TRANSACTIONS,
        };
        let is_whole = is_small || chain.inner.cache.lock().note_partial_read(height.0);
        if is_whole {
            let block = Arc::new(chain.inner.decoded(&record)?);
            chain.inner.cache.lock().insert(Arc::clone(&block));
            return Ok(Some(block.into()));
        }
        let header = record.header().map_err(|why| damaged(&record, why))?;
        let hash = header.hash_slow();
        proof_of(&record, header.number, hash).map_err(|why| damaged(&record, why))?;
        let encoded = EncodedBlock {
            chain: chain.clone(),
            record,
            header,
            hash,
        };
        Ok(Some(Self(BlockForm::Encoded(Box::new(encoded)))))
    }

    /// Returns the header of the block.
    pub fn header(&self) -> &Header {
        match &self.0 {
            BlockForm::Decoded(stored) => &stored.block.header,
            BlockForm::Encoded(block) => &block.header,
        }
    }

    /// Returns the hash of the block.
    pub fn hash(&self) -> B256 {
        match &self.0 {
            BlockForm::Decoded(stored) => stored.hash,
            BlockForm::Encoded(block) => block.hash,
        }
    }

    /// See [`StoredBlock::receipts_lost`].
    pub fn receipts_lost(&self) -> bool {
        match &self.0 {
            BlockForm::Decoded(stored) => stored.receipts_lost,
            BlockForm::Encoded(block) => block.record.encoded_receipts().is_none(),
        }
    }

    /// Returns the transaction at an index.
    ///
    /// # Errors
    /// When the record is damaged.
    pub fn transaction(&self, index: usize) -> Result<Option<Tx>, StorageError> {
        match &self.0 {
            BlockForm::Decoded(stored) => Ok(stored.block.transactions.get(index).cloned()),
            BlockForm::Encoded(block) => block.noted(block.transaction(index)),
        }
    }

    /// Returns the hash of the transaction at an index, without recovering its sender.
    pub(super) fn transaction_hash(&self, index: usize) -> Result<Option<B256>, StorageError> {
        match &self.0 {
            BlockForm::Decoded(stored) => {
                Ok(stored.block.transactions.get(index).map(|tx| tx.hash()))
            }
            BlockForm::Encoded(block) => {
                let all = block.noted(transactions_in(&block.record))?;
                Ok(all.get(index).map(keccak256))
            }
        }
    }

    /// Returns the receipt at an index, and the number of logs before it in the block.
    ///
    /// # Errors
    /// When the record is damaged or the log fails.
    pub fn receipt(&self, index: usize) -> Result<Option<(Cow<'_, Receipt>, u64)>, StorageError> {
        match &self.0 {
            BlockForm::Decoded(stored) => Ok(stored.receipts.get(index).map(|receipt| {
                let before = stored.receipts.iter().take(index);
                let first_log: u64 = before.map(|earlier| earlier.logs.len() as u64).sum();
                (Cow::Borrowed(receipt), first_log)
            })),
            BlockForm::Encoded(block) => {
                let Some((mut receipt, first_log)) = block.noted(block.receipt(index))? else {
                    return Ok(None);
                };
                if !receipt.success {
                    receipt.failure = block.failure(index)?;
                }
                Ok(Some((Cow::Owned(receipt), first_log)))
            }
        }
    }

    /// Visits the logs that `wanted` picks, in order, until `visit` breaks. Returns the value that it broke with.
    ///
    /// # Errors
    /// When the record is damaged.
    pub fn visit_logs<B>(
        &self,
        wanted: impl Fn(&Log) -> bool,
        mut visit: impl FnMut(LogPosition, &Log) -> ControlFlow<B>,
    ) -> Result<Option<B>, StorageError> {
        let mut first_log = 0_u64;
        let mut visit_receipt =
            |transaction_index: usize, logs: &[Log], hash: &dyn Fn() -> B256| {
                let numbered = logs.iter().zip(first_log..);
                first_log += logs.len() as u64;
                let mut known = None;
                numbered
                    .filter(|&(log, _)| wanted(log))
                    .find_map(|(log, log_index)| {
                        let transaction_hash = *known.get_or_insert_with(hash);
                        let place = LogPosition {
                            transaction_index,
                            transaction_hash,
                            log_index,
                        };
                        visit(place, log).break_value()
                    })
            };
        match &self.0 {
            BlockForm::Decoded(stored) => {
                let all = stored.block.transactions.iter().zip(&stored.receipts);
                Ok(all.enumerate().find_map(|(index, (tx, receipt))| {
                    visit_receipt(index, &receipt.logs, &|| tx.hash())
                }))
            }
            BlockForm::Encoded(block) => {
                block.noted(block.find_in_logs(|index, raw, logs| {
                    visit_receipt(index, logs, &|| keccak256(raw))
                }))
            }
        }
    }
}

/// A record with transactions, whose header matches its height and proof.
#[derive(Debug)]
struct EncodedBlock {
    chain: Chain,
    record: BlockRecord,
    header: Header,
    hash: B256,
}

impl EncodedBlock {
    /// Notes the block for repair if a part of it could not be read.
    fn noted<T>(&self, read: Result<T, RecordFault>) -> Result<T, StorageError> {
        let read = read.map_err(|why| damaged(&self.record, why));
        self.chain.inner.note_damage(read)
    }

    fn transaction(&self, index: usize) -> Result<Option<Tx>, RecordFault> {
        let all = transactions_in(&self.record)?;
        let Some(raw) = all.get(index) else {
            return Ok(None);
        };
        let tx = match self.record.raw_senders().get(index) {
            Some(sender) => Transaction::from_stored(raw, Address::new(*sender))?,
            None => Transaction::decode(raw, self.chain.spec().chain.id)?,
        };
        Ok(Some(Arc::new(tx)))
    }

    fn receipts(&self) -> impl Iterator<Item = Result<&[u8], RecordFault>> {
        split_receipts(self.record.encoded_receipts().unwrap_or_default())
    }

    fn receipt(&self, index: usize) -> Result<Option<(Receipt, u64)>, RecordFault> {
        let mut first_log = 0;
        for (at, encoded) in self.receipts().enumerate() {
            if at == index {
                return Ok(Some((Receipt::decode(encoded?)?, first_log)));
            }
            first_log += ReceiptOutline::read(encoded?)?.logs;
        }
        Ok(None)
    }

    /// Returns the indexes of the transactions that failed.
    fn failed(&self) -> Result<Vec<usize>, RecordFault> {
        let mut failed = Vec::new();
        for (index, encoded) in self.receipts().enumerate() {
            if !ReceiptOutline::read(encoded?)?.success {
                failed.push(index);
            }
        }
        Ok(failed)
    }

    fn failure(&self, index: usize) -> Result<Option<Failure>, StorageError> {
        let Some(encoded) = self.chain.inner.blocks.failures(self.record.height())? else {
            return Ok(None);
        };
        let failed = self.noted(self.failed())?;
        let known = failures::decode(&encoded, failed.len()).unwrap_or_default();
        Ok(known
            .into_iter()
            .nth(failed.partition_point(|at| *at < index)))
    }

    /// Calls `find` with the index, the encoding and the logs of each transaction that has logs, until it returns a value.
    fn find_in_logs<B>(
        &self,
        mut find: impl FnMut(usize, &[u8], &[Log]) -> Option<B>,
    ) -> Result<Option<B>, RecordFault> {
        let all = transactions_in(&self.record)?.into_iter();
        for (index, (raw, encoded)) in all.zip(self.receipts()).enumerate() {
            let encoded = encoded?;
            if ReceiptOutline::read(encoded)?.logs > 0
                && let Some(found) = find(index, raw, &Receipt::decode(encoded)?.logs)
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}
