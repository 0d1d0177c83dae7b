//! The block log: every final block with its proof and its receipts.
//!
//! A record holds the block's bytes, the proof that it is final, the receipts, and the
//! transactions' senders, so that reading a block back recovers no signature; a backfilled block may lack the senders. Beside the log lies an
//! index from height to position, 8 bytes a block, read with `pread`; it is derived data, synced at
//! each checkpoint and rebuilt from the log where it is missing.
//!
//! At open only what was written after the last checkpoint is verified. A record that turns out to be
//! damaged is an error with height and position when it is read; the same block, fetched from peers,
//! is appended again ([`BlockLog::append`]) and replaces the damaged one.
//!
//! Old blocks go in whole segments ([`BlockLog::drop_below`]). The lowest height that is left
//! stands in files of its own, so that a block that was dropped is never taken for a damaged one.
//! If they are damaged, the index says which blocks are there.
//!
//! ```text
//! version 2 | height 8 | lengths of block, proof, receipts 4 each | the three | senders
//! ```
//!
//! A log may hold such records and [compressed](BlockLog::begin_compressing) ones in any order.

mod compression;
mod failures;
mod heights;
mod marks;
mod oldest;

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use alloy_consensus::Header;
use alloy_primitives::Address;
use alloy_rlp::{Decodable, Header as RlpHeader};
use axolotl_common::{
    BlockRanges, FinalityProof, Height, Origin, certificate::CertificateError, legacy,
    limits::BLOCK_RECORD_PREFIX_BYTES,
};
use axolotl_ledger::{BlockError, Receipt, TransactionError, receipts::ReceiptError};
use parking_lot::Mutex;

pub use self::marks::Marks;
use axolotl_files::FileError;

use self::{heights::HeightIndex, oldest::Oldest};
use super::{
    Access,
    record_log::{Item, LogError, LogOptions, LogReader, RecordLog, Stretch},
};

const INDEX_FILE: &str = "heights.idx";
const SEGMENT_BYTES: u64 = 256 << 20;
const VERSION: u8 = 2;
const PREFIX_BYTES: usize = BLOCK_RECORD_PREFIX_BYTES;
const NO_RECEIPTS: u32 = u32::MAX;
/// Most newer blocks that are written again so that older ones can go: a few that were repaired. More lie before the older
/// ones where these were fetched later, from the newest down: each call would write nearly the whole log again.
const MAX_MOVED: usize = 128;

/// Largest record: a genesis whose blocks could need more is refused ([`axolotl_common::limits`]).
pub use axolotl_common::limits::MAX_BLOCK_RECORD_BYTES;

/// Sizes of the block log.
pub const BLOCK_LOG_OPTIONS: LogOptions = LogOptions {
    access: Access::ReadWrite,
    segment_bytes: SEGMENT_BYTES,
    max_record_bytes: MAX_BLOCK_RECORD_BYTES,
};

/// Why a block could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BlockLogError {
    /// The log failed.
    #[error(transparent)]
    Log(LogError),
    /// The record of this block is damaged.
    #[error("block {height} is damaged in the block log at position {position}: {why}")]
    Damaged {
        /// Height of the block.
        height: Height,
        /// Position in the log; 0 when it is not known.
        position: u64,
        /// Cause.
        why: RecordFault,
    },
}

/// A fault of a block's record.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecordFault {
    /// The log cannot read the record.
    #[error(transparent)]
    Log(Arc<LogError>),
    /// There is no record.
    #[error("it has no readable record")]
    Missing,
    /// The index names the record of another block.
    #[error("the index points to the record of block {0}")]
    OtherBlock(Height),
    /// The record ends before its lengths.
    #[error("the record is too short")]
    Short,
    /// Another program wrote it.
    #[error("the version of the record is unknown")]
    Version,
    /// The compressed part cannot be read, or has another length than it claims.
    #[error("the record cannot be decompressed")]
    Compression,
    /// The lengths in the record do not match its size.
    #[error("the record's lengths are inconsistent")]
    Lengths,
    /// The proof cannot be decoded.
    #[error("proof: {0}")]
    Proof(Arc<io::Error>),
    /// The certificate, which backfill stored unverified, is invalid.
    #[error("certificate: {0}")]
    Certificate(CertificateError),
    /// The receipts end too early.
    #[error("receipts: truncated")]
    ReceiptsCut,
    /// A receipt cannot be decoded.
    #[error(transparent)]
    Receipt(#[from] ReceiptError),
    /// The block cannot be decoded.
    #[error(transparent)]
    Block(Box<BlockError>),
    /// A transaction cannot be decoded.
    #[error(transparent)]
    Transaction(Box<TransactionError>),
    /// There are more or fewer senders than transactions.
    #[error("the number of senders does not match")]
    Senders,
    /// The parts belong to different blocks.
    #[error("block, proof and record do not match")]
    Mixed,
}

impl From<FileError> for BlockLogError {
    fn from(error: FileError) -> Self {
        Self::Log(error.into())
    }
}

impl From<BlockError> for RecordFault {
    fn from(error: BlockError) -> Self {
        Self::Block(Box::new(error))
    }
}

impl From<TransactionError> for RecordFault {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(Box::new(error))
    }
}

/// A record of the block log, split but not decoded.
#[derive(Clone, Debug)]
pub struct BlockRecord {
    height: Height,
    payload: Vec<u8>,
    lengths: [usize; 2],
    receipts: Option<usize>,
}

impl BlockRecord {
    /// Reads a record.
    ///
    /// # Errors
    /// When they are none.
    pub fn parse(stored: Vec<u8>) -> Result<Self, RecordFault> {
        let payload = match stored.first() {
            Some(&compression::VERSION) => compression::decompress(&stored)?,
            _ => stored,
        };
        let header = payload
            .first_chunk::<PREFIX_BYTES>()
            .ok_or(RecordFault::Short)?;
        if header[0] != VERSION {
            return Err(RecordFault::Version);
        }
        let number = |at: usize| {
            let bytes = header[at..at + 4].try_into().expect("four bytes");
            u32::from_le_bytes(bytes)
        };
        let height = u64::from_le_bytes(header[1..9].try_into().expect("eight bytes"));
        let (block, proof, receipts) = (number(9), number(13), number(17));
        let receipts = (receipts != NO_RECEIPTS).then_some(receipts as usize);
        let lengths = [block as usize, proof as usize];
        let used = PREFIX_BYTES + lengths[0] + lengths[1] + receipts.unwrap_or(0);
        if used > payload.len() || !(payload.len() - used).is_multiple_of(20) {
            return Err(RecordFault::Lengths);
        }
        Ok(Self {
            height: Height(height),
            payload,
            lengths,
            receipts,
        })
    }

    /// Height of the block.
    pub fn height(&self) -> Height {
        self.height
    }

    /// The block's bytes.
    pub fn block(&self) -> &[u8] {
        &self.payload[PREFIX_BYTES..PREFIX_BYTES + self.lengths[0]]
    }

    /// The block's header, without a look at the rest of the block.
    ///
    /// # Errors
    /// When it cannot be decoded.
    pub fn header(&self) -> Result<Header, RecordFault> {
        let undecodable = |error| RecordFault::from(BlockError::from(error));
        let body = RlpHeader::decode_bytes(&mut self.block(), true);
        Header::decode(&mut body.map_err(undecodable)?).map_err(undecodable)
    }

    /// The proof that the block is final.
    ///
    /// # Errors
    /// When it cannot be decoded.
    pub fn proof(&self) -> Result<FinalityProof, RecordFault> {
        let from = PREFIX_BYTES + self.lengths[0];
        legacy::decode_proof(&self.payload[from..from + self.lengths[1]])
            .map_err(|e| RecordFault::Proof(Arc::new(e)))
    }

    /// The receipts; `None` when the block was repaired and no peer had its receipts.
    ///
    /// # Errors
    /// When they cannot be decoded.
    pub fn receipts(&self) -> Result<Option<Vec<Receipt>>, RecordFault> {
        self.encoded_receipts().map(decode_receipts).transpose()
    }

    /// The receipts as they are stored; see [`decode_receipts`].
    pub fn encoded_receipts(&self) -> Option<&[u8]> {
        let from = PREFIX_BYTES + self.lengths[0] + self.lengths[1];
        self.receipts
            .map(|length| &self.payload[from..from + length])
    }

    /// Returns whether the block has transactions, and the record lacks their receipts.
    pub fn lacks_receipts(&self) -> bool {
        self.receipts.is_none() && !raw_transactions(self.block()).is_ok_and(|all| all.is_empty())
    }

    /// Bytes of the record without compression.
    pub fn size(&self) -> usize {
        self.payload.len()
    }

    /// The senders of the transactions, in their order.
    pub fn senders(&self) -> Vec<Address> {
        self.raw_senders()
            .iter()
            .copied()
            .map(Address::new)
            .collect()
    }

    /// As [`Self::senders`], without a copy.
    pub fn raw_senders(&self) -> &[[u8; 20]] {
        let from = PREFIX_BYTES + self.lengths[0] + self.lengths[1] + self.receipts.unwrap_or(0);
        self.payload[from..].as_chunks().0
    }
}

/// Encodes receipts as they are stored.
pub fn encode_receipts(receipts: &[Receipt]) -> Vec<u8> {
    let mut out = Vec::new();
    for receipt in receipts {
        let bytes = receipt.encode();
        out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(&bytes);
    }
    out
}

/// Reads stored receipts.
///
/// # Errors
/// When the bytes are anything else.
pub fn decode_receipts(bytes: &[u8]) -> Result<Vec<Receipt>, RecordFault> {
    split_receipts(bytes)
        .map(|one| Ok(Receipt::decode(one?)?))
        .collect()
}

/// Returns stored receipts one by one, still encoded. An error is the last item.
pub fn split_receipts(mut bytes: &[u8]) -> impl Iterator<Item = Result<&[u8], RecordFault>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let framed = std::mem::take(&mut bytes).split_first_chunk::<4>();
        let split = framed
            .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
        let Some((one, rest)) = split else {
            return Some(Err(RecordFault::ReceiptsCut));
        };
        bytes = rest;
        Some(Ok(one))
    })
}

/// Returns how many of these stored receipts are of failed transactions.
pub fn failed_count(receipts: &[u8]) -> usize {
    decode_receipts(receipts).map_or(0, |all| {
        all.iter().filter(|receipt| !receipt.success).count()
    })
}

/// The raw transactions inside an encoded block.
///
/// # Errors
/// When the bytes are not a block.
pub fn raw_transactions(block: &[u8]) -> Result<Vec<&[u8]>, alloy_rlp::Error> {
    let mut rest = block;
    let mut body = RlpHeader::decode_bytes(&mut rest, true)?;
    RlpHeader::decode_bytes(&mut body, true)?;
    let mut list = RlpHeader::decode_bytes(&mut body, true)?;
    let mut raw = Vec::new();
    while !list.is_empty() {
        raw.push(RlpHeader::decode_bytes(&mut list, false)?);
    }
    Ok(raw)
}

/// A block to append.
#[derive(Clone, Copy, Debug)]
pub struct NewBlock<'a> {
    /// Height of the block.
    pub height: Height,
    /// The block's bytes.
    pub block: &'a [u8],
    /// The proof that it is final.
    pub proof: &'a FinalityProof,
    /// Its receipts; `None` when it replaces a damaged record and no peer had them.
    pub receipts: Option<&'a [Receipt]>,
    /// The senders of its transactions; may be empty.
    pub senders: &'a [Address],
}

/// Findings of opening the block log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockLogReport {
    /// The torn tail that was cut.
    pub cut: Option<Stretch>,
    /// Damage behind the checkpoint.
    pub damage: Vec<Stretch>,
    /// Heights behind the checkpoint that have no readable record although later ones have:
    /// first and last of each gap.
    pub missing: Vec<(Height, Height)>,
    /// Whether the index was rebuilt from the whole log.
    pub rebuilt: bool,
    /// Whether the oldest block was taken from the index. It is not stored until
    /// [`BlockLog::set_oldest`] confirms or raises it.
    pub recounted: bool,
}

/// The block log of a data directory.
#[derive(Debug)]
pub struct BlockLog {
    log: Mutex<RecordLog>,
    reader: LogReader,
    index: HeightIndex,
    oldest: Oldest,
    marks: Marks,
    compresses: AtomicBool,
}

impl BlockLog {
    /// Opens or creates the log. `checkpoint` is the height up to which everything was applied, and
    /// `position` the end of the log at that time.
    ///
    /// # Errors
    /// When a file operation fails.
    pub fn open(
        dir: &Path,
        options: LogOptions,
        origin: Origin,
        checkpoint: Height,
        position: u64,
    ) -> Result<(Self, BlockLogReport), LogError> {
        options.access.create_dir(dir)?;
        let index = HeightIndex::open(&dir.join(INDEX_FILE), origin, options.access)?;
        let indexed = checkpoint == origin.height() || index.get(checkpoint)?.is_some();
        let (from, scan_from) = if indexed {
            (checkpoint, position)
        } else {
            (origin.height(), 0)
        };
        index.truncate(from)?;
        let mut failed = None;
        let mut bad = Vec::new();
        let (mut log, opened) = RecordLog::open(dir, options, scan_from, &mut |record| {
            if failures::is_record(&record.payload) {
                return;
            }
            match BlockRecord::parse(record.payload) {
                Ok(block) => {
                    let set = index.set(block.height, record.position);
                    failed = failed.take().or(set.err());
                }
                Err(_) => bad.push(record.position),
            }
        })?;
        if let Some(error) = failed {
            return Err(error.into());
        }
        for position in bad {
            tracing::warn!(position, "ignoring a block log record that is not a block");
        }
        // Blocks that a lost tail took below the checkpoint must read as damaged, so that they are repaired.
        log.skip_to(position)?;
        if index.top() < checkpoint {
            index.set(checkpoint, 0)?;
        }

        let stored_oldest = Oldest::stored(dir);
        let oldest = match stored_oldest {
            Some(height) => height,
            None => oldest_of(&logged(&log, &index)?, origin, checkpoint),
        };
        let oldest = Oldest::new(dir, options.access, oldest);
        let is_new = index.top() == origin.height();
        if is_new && stored_oldest.is_none() {
            oldest.set(origin.first_block())?;
        }

        let mut missing: Vec<(Height, Height)> = Vec::new();
        for height in (from.0 + 1).max(oldest.get().0)..=index.top().0 {
            if index.get(Height(height))?.is_none() {
                match missing.last_mut() {
                    Some((_, last)) if last.0 + 1 == height => *last = Height(height),
                    _ => missing.push((Height(height), Height(height))),
                }
            }
        }
        let report = BlockLogReport {
            cut: opened.cut,
            damage: opened.damage,
            missing,
            rebuilt: !indexed,
            recounted: stored_oldest.is_none() && !is_new,
        };
        Ok((Self::new(dir, options.access, log, index, oldest)?, report))
    }

    /// Opens the log of a stopped node without its state store, and changes no file. Only the last segment is scanned, unless the
    /// index is lost. Also returns the blocks that the log has.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn inspect(dir: &Path, origin: Origin) -> Result<(Self, BlockRanges), LogError> {
        let access = Access::ReadOnly;
        let index = HeightIndex::open(&dir.join(INDEX_FILE), origin, access)?;
        let is_indexed = index.top() > origin.height();
        let scan_from = if is_indexed { u64::MAX } else { 0 };
        let options = LogOptions {
            access,
            ..BLOCK_LOG_OPTIONS
        };
        let mut failed = None;
        let (log, _) = RecordLog::open(dir, options, scan_from, &mut |record| {
            if let Ok(block) = BlockRecord::parse(record.payload) {
                let set = index.set(block.height, record.position);
                failed = failed.take().or(set.err());
            }
        })?;
        if let Some(error) = failed {
            return Err(error.into());
        }

        let blocks = match Oldest::stored(dir) {
            Some(oldest) => BlockRanges::of(oldest, index.top()),
            None => logged(&log, &index)?,
        };
        let oldest = Oldest::new(dir, access, blocks.first().unwrap_or(origin.first_block()));
        Ok((Self::new(dir, access, log, index, oldest)?, blocks))
    }

    fn new(
        dir: &Path,
        access: Access,
        log: RecordLog,
        index: HeightIndex,
        oldest: Oldest,
    ) -> Result<Self, LogError> {
        Ok(Self {
            marks: Marks::open(dir, access, index.top())?,
            reader: log.reader(),
            log: Mutex::new(log),
            index,
            oldest,
            compresses: AtomicBool::new(false),
        })
    }

    /// Compresses the records that are appended from now on, until the log is closed. Releases up to 0.5 cannot read those.
    pub fn begin_compressing(&self) {
        self.compresses.store(true, Ordering::Release);
    }

    /// Returns whether new records are compressed.
    pub fn compresses(&self) -> bool {
        self.compresses.load(Ordering::Acquire)
    }

    /// Returns the form in which a record is appended.
    fn stored_form(&self, record: Vec<u8>) -> Vec<u8> {
        let compressed = self.compresses().then(|| compression::compress(&record));
        compressed.flatten().unwrap_or(record)
    }

    /// Returns what is known about the records beside their content.
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Returns whether a record of this height was ever written, without reading it.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub fn has(&self, height: Height) -> Result<bool, LogError> {
        Ok(self.index.get(height)?.is_some())
    }

    /// Lowest height from which on every block is kept; the chain's first block when none was dropped.
    pub fn oldest(&self) -> Height {
        self.oldest.get()
    }

    /// Returns the lowest height that [`Self::drop_below`] needs in order to free `bytes`, or as many as it can.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub fn height_freeing(&self, bytes: u64) -> Result<Height, LogError> {
        let (segments, _) = self.reader.bounds();
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Ok(self.oldest());
        };
        let kept = segments.iter().find(|base| **base - first >= bytes);
        let kept = *kept.unwrap_or(last);
        // Downwards, because backfilled and repaired blocks lie behind newer ones.
        let (oldest, mut height) = (self.oldest(), self.top());
        while height > oldest {
            let below = Height(height.0 - 1);
            if self
                .index
                .get(below)?
                .is_none_or(|position| position < kept)
            {
                break;
            }
            height = below;
        }
        Ok(height)
    }

    /// Removes the segments that hold only blocks below `height`. Blocks for which `stays` holds are appended again before,
    /// and stay readable. Returns whether a segment was removed. Older blocks that were fetched after newer ones stay until
    /// these are below `height`, too.
    ///
    /// # Errors
    /// When a file operation fails: nothing but time is lost then, unless it is the log that failed.
    pub fn drop_below(
        &self,
        height: Height,
        stays: &dyn Fn(&BlockRecord) -> bool,
    ) -> Result<bool, LogError> {
        let Some(position) = self.index.get(height)? else {
            return Ok(false);
        };
        let (segments, _) = self.reader.bounds();
        let kept = segments.iter().rev().find(|base| **base <= position);
        let Some(&kept) = kept.filter(|base| Some(*base) != segments.first()) else {
            return Ok(false);
        };
        let mut moved = 0;
        for newer in height.0..=self.top().0 {
            let position = self.index.get(Height(newer))?;
            moved += usize::from(position.is_some_and(|position| position < kept));
            if moved > MAX_MOVED {
                return Ok(false);
            }
        }
        let mut oldest = height.0;
        while oldest > self.oldest().0
            && self
                .index
                .get(Height(oldest - 1))?
                .is_some_and(|position| position >= kept)
        {
            oldest -= 1;
        }
        for item in self.reader.records(0) {
            let Item::Record(record) = item? else {
                continue; // damage below the bound is of no interest any more
            };
            let position = record.position;
            if position >= kept {
                break;
            }
            let Ok(block) = BlockRecord::parse(record.payload) else {
                continue;
            };
            // Blocks above the bound lie here, too, where older ones were fetched after them.
            let is_kept = block.height >= height || (block.height.0 < oldest && stays(&block));
            if !is_kept {
                continue;
            }
            let stored = self.stored_form(block.payload);
            let mut log = self.log.lock();
            if self.index.get(block.height)? == Some(position) {
                let failed = failures::read(&self.reader, block.height, position)?;
                let position = log.append(&[&stored])?;
                failures::append(&mut log, block.height, failed.as_deref())?;
                self.index.set(block.height, position)?;
            }
        }
        self.sync()?;
        self.index.sync()?;
        self.oldest.set(Height(oldest))?;
        self.log.lock().drop_below(kept)?;
        Ok(true)
    }

    /// Notes that every block is kept from this height on, and none for certain below; durable when it returns.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn set_oldest(&self, height: Height) -> Result<(), LogError> {
        Ok(self.oldest.set(height)?)
    }

    /// Returns whether a block whose record cannot be read was dropped.
    fn is_dropped(&self, height: Height, position: u64) -> bool {
        let (segments, _) = self.reader.bounds();
        height < self.oldest() && segments.first().is_none_or(|first| position < *first)
    }

    /// Highest height with a record.
    pub fn top(&self) -> Height {
        self.index.top()
    }

    /// Position at which the next record will begin.
    pub fn end(&self) -> u64 {
        self.log.lock().end()
    }

    /// Bytes on disk.
    pub fn total_bytes(&self) -> u64 {
        self.reader.total_bytes()
    }

    /// Appends a block; it is durable after [`Self::sync`]. A later record of a height takes the
    /// place of an earlier one.
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn append(&self, new: &NewBlock<'_>) -> Result<(), LogError> {
        let proof = borsh::to_vec(new.proof).expect("writing to a Vec does not fail");
        let receipts = new.receipts.map(encode_receipts);
        let mut prefix = [0; PREFIX_BYTES];
        prefix[0] = VERSION;
        prefix[1..9].copy_from_slice(&new.height.0.to_le_bytes());
        prefix[9..13].copy_from_slice(&(new.block.len() as u32).to_le_bytes());
        prefix[13..17].copy_from_slice(&(proof.len() as u32).to_le_bytes());
        let length = receipts.as_ref().map_or(NO_RECEIPTS, |r| r.len() as u32);
        prefix[17..21].copy_from_slice(&length.to_le_bytes());
        let receipts = receipts.unwrap_or_default();
        let mut parts: Vec<&[u8]> = vec![&prefix, new.block, &proof, &receipts];
        parts.extend(new.senders.iter().map(|sender| sender.as_slice()));
        let stored = self.stored_form(parts.concat());
        let failed = new.receipts.and_then(axolotl_ledger::failures::encode);
        // Held until the index has the record: a checkpoint may begin right above it.
        let mut log = self.log.lock();
        let position = log.append(&[&stored])?;
        failures::append(&mut log, new.height, failed.as_deref())?;
        Ok(self.index.set(new.height, position)?)
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn sync(&self) -> Result<(), LogError> {
        self.log.lock().sync()
    }

    /// Makes the index durable, and the records that it names: before a checkpoint is, so that what lies before the
    /// checkpoint need not be read again. Older blocks may have been appended since the last sync.
    ///
    /// # Errors
    /// When the sync fails.
    pub fn sync_index(&self) -> Result<(), LogError> {
        self.sync()?;
        Ok(self.index.sync()?)
    }

    /// The record of a height; `None` above the top, and for a block that was dropped.
    ///
    /// # Errors
    /// [`BlockLogError::Damaged`] when the record is not what was written.
    pub fn read(&self, height: Height) -> Result<Option<BlockRecord>, BlockLogError> {
        if !self.index.covers(height) {
            return Ok(None);
        }
        let position = self.index.get(height)?.unwrap_or(0);
        let damaged = |why: RecordFault| BlockLogError::Damaged {
            height,
            position,
            why,
        };
        // Dropped, or never there: a node that copied the state of another one begins with the block of that state.
        if position == 0 && height < self.oldest() {
            return Ok(None);
        }
        if position == 0 {
            return Err(damaged(RecordFault::Missing));
        }
        let read = self.reader.read(position);
        if read.is_err() && self.is_dropped(height, position) {
            return Ok(None);
        }
        let payload = read.map_err(|e| match e {
            LogError::Damaged { .. } => damaged(RecordFault::Log(Arc::new(e))),
            other => BlockLogError::Log(other),
        })?;
        let record = BlockRecord::parse(payload).map_err(damaged)?;
        if record.height == height {
            Ok(Some(record))
        } else {
            Err(damaged(RecordFault::OtherBlock(record.height)))
        }
    }

    /// Returns the encoded [failures](axolotl_ledger::failures) of a block, if it has some and they are known.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn failures(&self, height: Height) -> Result<Option<Vec<u8>>, LogError> {
        let Some(position) = self.index.get(height)? else {
            return Ok(None);
        };
        match failures::read(&self.reader, height, position) {
            Err(_) if self.is_dropped(height, position) => Ok(None),
            read => read,
        }
    }

    /// Makes every further write fail, as on a broken disk. For tests.
    ///
    /// # Errors
    /// When the log cannot be opened.
    pub fn break_writes(&self) -> Result<(), LogError> {
        self.log.lock().break_writes()
    }
}

/// Returns the blocks that the index places in a segment that still exists.
fn logged(log: &RecordLog, index: &HeightIndex) -> Result<BlockRanges, FileError> {
    let (segments, _) = log.reader().bounds();
    index.scan(segments.first().copied().unwrap_or_default())
}

/// Returns the height from which on `logged` has no gap up to the checkpoint, or up to its own end
/// if there is no checkpoint.
///
/// Blocks that are missing at the end are a lost tail, and are repaired. Those above the checkpoint
/// may belong to a state sync that is not finished, and say nothing about the chain below them.
fn oldest_of(logged: &BlockRanges, origin: Origin, checkpoint: Height) -> Height {
    let has_checkpoint = checkpoint > origin.height();
    let mut runs = logged.iter();
    let newest = runs.rfind(|run| !has_checkpoint || *run.start() <= checkpoint.0);

    newest.map_or(origin.first_block(), |run| Height(*run.start()))
}

#[cfg(test)]
mod tests;
