//! The bytes of a snapshot file.
//!
//! ```text
//! magic 8 | version 4 | hash of block 0 32 | crc32c of the hash 4 | records
//! record: length 4 | crc32c of length and content 4 | content: kind 1, borsh
//! ```
//!
//! | kind | content |
//! |---|---|
//! | 1 | a request of a copying node, and its answer |
//! | 2 | receipts of the block whose state it is, if there are some |
//! | 3 | older blocks in the order of their heights, which end right below those before |
//! | 4 | [`Counts`]; the file ends here |
//! | 5 | [`Failures`], after each record of kind 2 or 3; not in version 1 |
//!
//! Numbers are little-endian. Nothing is compressed: keys are hashes.

use std::{
    collections::BTreeMap,
    io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
};

use alloy_primitives::B256;
use axolotl_common::{BlockProof, Height, limits::MAX_BLOCK_RECORD_BYTES};
use borsh::{BorshDeserialize, BorshSerialize};
use crc32c::{crc32c, crc32c_append};

use super::{SnapshotFileError, Source};
use crate::{Replacement, SnapshotAnswer, SnapshotRequest};

const MAGIC: &[u8; 8] = b"AXSNAP\r\n";
/// Version of this format. Earlier ones are read, too.
pub(super) const VERSION: u32 = 2;
/// Largest record, so that a damaged length does not take all memory: twice the largest block on disk, since the records of
/// epochs come with it. Parts of the state and codes are far smaller.
pub(super) const MAX_RECORD_BYTES: usize = 2 * MAX_BLOCK_RECORD_BYTES;

/// Kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    Answer = 1,
    Receipts = 2,
    Blocks = 3,
    End = 4,
    Failures = 5,
}

/// What was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(super) struct Counts {
    pub(super) accounts: u64,
    pub(super) slots: u64,
    pub(super) epochs: u64,
    pub(super) older_blocks: u64,
}

/// A block below the one whose state it is.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(super) struct OldBlock {
    pub(super) block: Vec<u8>,
    pub(super) proof: BlockProof,
    pub(super) receipts: Option<Vec<u8>>,
}

/// Returns blocks with their failures, as backfill takes them.
pub(super) fn with_failures(blocks: Vec<OldBlock>, mut failures: Failures) -> Vec<Replacement> {
    let whole = |old: OldBlock| Replacement {
        failures: failures.remove(&old.proof.height()),
        block: old.block.into(),
        proof: old.proof,
        receipts: old.receipts.map(Into::into),
    };
    blocks.into_iter().map(whole).collect()
}

/// Encoded [failures](axolotl_ledger::failures), by the height of their block.
pub(super) type Failures = BTreeMap<Height, Vec<u8>>;

/// Writes a file.
pub(super) struct RecordWriter<W: Write> {
    file: BufWriter<W>,
}

impl<W: Write> RecordWriter<W> {
    /// Writes the head of the file.
    pub(super) fn new(file: W, genesis: B256) -> Result<Self, SnapshotFileError> {
        let mut head = MAGIC.to_vec();
        head.extend_from_slice(&VERSION.to_le_bytes());
        head.extend_from_slice(&genesis.0);
        head.extend_from_slice(&crc32c(&genesis.0).to_le_bytes());
        let mut file = BufWriter::new(file);
        file.write_all(&head).map_err(SnapshotFileError::Write)?;
        Ok(Self { file })
    }

    /// Adds a record.
    pub(super) fn write(
        &mut self,
        kind: Kind,
        value: &impl BorshSerialize,
    ) -> Result<(), SnapshotFileError> {
        let mut content = vec![kind as u8];
        borsh::to_writer(&mut content, value).expect("writing to a Vec does not fail");
        let length = u32::try_from(content.len()).ok();
        let length = length.filter(|length| *length as usize <= MAX_RECORD_BYTES);
        let length = length.ok_or_else(|| {
            let why = format!("a record of {} bytes is too large", content.len());
            SnapshotFileError::Write(io::Error::other(why))
        })?;
        let length = length.to_le_bytes();
        let checksum = crc32c_append(crc32c(&length), &content).to_le_bytes();
        [&length[..], &checksum[..], &content[..]]
            .into_iter()
            .try_for_each(|bytes| self.file.write_all(bytes))
            .map_err(SnapshotFileError::Write)
    }

    /// Hands everything to the system.
    pub(super) fn flush(&mut self) -> Result<(), SnapshotFileError> {
        self.file.flush().map_err(SnapshotFileError::Write)
    }
}

/// Reads a file.
pub(super) struct RecordReader<R: Read> {
    file: BufReader<R>,
    version: u32,
    /// Bytes that were read.
    position: u64,
    /// The last record, once it was read.
    end: Option<Counts>,
}

impl<R: Read> RecordReader<R> {
    /// Reads the head of a file of the chain with this block 0.
    pub(super) fn new(file: R, genesis: B256) -> Result<Self, SnapshotFileError> {
        let mut reader = Self {
            file: BufReader::new(file),
            version: VERSION,
            position: 0,
            end: None,
        };
        let magic: [u8; 8] = reader.array()?;
        if magic != *MAGIC {
            return Err(SnapshotFileError::NoSnapshot);
        }
        reader.version = u32::from_le_bytes(reader.array()?);
        if !(1..=VERSION).contains(&reader.version) {
            return Err(SnapshotFileError::Version(reader.version));
        }
        let found: [u8; 32] = reader.array()?;
        if crc32c(&found) != u32::from_le_bytes(reader.array()?) {
            return Err(SnapshotFileError::Damaged(0));
        }
        if found != genesis.0 {
            return Err(SnapshotFileError::OtherChain {
                found: B256::from(found),
                expected: genesis,
            });
        }
        Ok(reader)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotFileError> {
        let mut bytes = [0; N];
        self.file
            .read_exact(&mut bytes)
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => SnapshotFileError::Truncated(self.position),
                _ => SnapshotFileError::Read(error),
            })?;
        self.position += N as u64;
        Ok(bytes)
    }

    /// Reads up to so many bytes; memory grows with what is there.
    fn read_up_to(&mut self, length: u64) -> Result<Vec<u8>, SnapshotFileError> {
        let mut bytes = Vec::new();
        let mut part = self.file.by_ref().take(length);
        part.read_to_end(&mut bytes)
            .map_err(SnapshotFileError::Read)?;
        self.position += bytes.len() as u64;
        Ok(bytes)
    }

    /// Reads the next record: where it begins, and its content.
    fn record(&mut self) -> Result<(u64, Vec<u8>), SnapshotFileError> {
        let start = self.position;
        let length: [u8; 4] = self.array()?;
        let checksum = u32::from_le_bytes(self.array()?);
        let bytes = u32::from_le_bytes(length);
        if bytes as usize > MAX_RECORD_BYTES {
            return Err(SnapshotFileError::Damaged(start));
        }
        let content = self.read_up_to(bytes.into())?;
        if content.len() < bytes as usize {
            return Err(SnapshotFileError::Truncated(self.position));
        }
        if crc32c_append(crc32c(&length), &content) != checksum {
            return Err(SnapshotFileError::Damaged(start));
        }
        Ok((start, content))
    }

    /// Reads the next record, which must be of this kind.
    fn expect<T: BorshDeserialize>(&mut self, kind: Kind) -> Result<T, SnapshotFileError> {
        let (start, content) = self.record()?;
        decode(&content, kind).ok_or(SnapshotFileError::Damaged(start))
    }
}

impl<R: Read> RecordReader<R> {
    /// Passes over the state, without verifying it. Returns the block whose state it is, its failures, and the first older blocks.
    pub(super) fn skip_state(
        &mut self,
    ) -> Result<(OldBlock, Failures, Vec<OldBlock>), SnapshotFileError> {
        let start = self.position;
        let SnapshotAnswer::Head(head) = self.ask(SnapshotRequest::Head(None))? else {
            return Err(SnapshotFileError::Damaged(start));
        };
        let (start, content) = self.past_answers()?;
        let head = OldBlock {
            block: head.block,
            proof: head.proof,
            receipts: decode(&content, Kind::Receipts).ok_or(SnapshotFileError::Damaged(start))?,
        };
        let failures = self.failures()?;
        let (start, content) = self.past_answers()?;
        Ok((head, failures, self.blocks_in(start, &content)?))
    }

    /// Reads the next record that is not an answer.
    fn past_answers(&mut self) -> Result<(u64, Vec<u8>), SnapshotFileError> {
        loop {
            let (start, content) = self.record()?;
            if content.first() != Some(&(Kind::Answer as u8)) {
                return Ok((start, content));
            }
        }
    }

    /// Returns the older blocks in a record; none if it is the last.
    fn blocks_in(
        &mut self,
        start: u64,
        content: &[u8],
    ) -> Result<Vec<OldBlock>, SnapshotFileError> {
        if let Some(counts) = decode(content, Kind::End) {
            self.end = Some(counts);
            return Ok(Vec::new());
        }
        let blocks: Option<Vec<OldBlock>> = decode(content, Kind::Blocks);
        let blocks = blocks.filter(|blocks| !blocks.is_empty());
        blocks.ok_or(SnapshotFileError::Damaged(start))
    }
}

/// Reads the last record, which has a fixed size.
pub(super) fn read_end(mut file: impl Read + Seek) -> Option<Counts> {
    const BYTES: i64 = 4 + 4 + 1 + 4 * 8;
    let position = file.seek(SeekFrom::End(-BYTES)).ok()?;
    let mut reader = RecordReader {
        file: BufReader::new(file),
        version: VERSION,
        position,
        end: None,
    };
    reader.expect(Kind::End).ok()
}

/// Decodes a record, if it is of this kind.
fn decode<T: BorshDeserialize>(content: &[u8], kind: Kind) -> Option<T> {
    let (found, value) = content.split_first()?;
    (*found == kind as u8).then(|| T::try_from_slice(value).ok())?
}

impl<R: Read> Source for RecordReader<R> {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError> {
        let start = self.position;
        let (asked, answer): (SnapshotRequest, SnapshotAnswer) = self.expect(Kind::Answer)?;
        match asked == request {
            true => Ok(answer),
            false => Err(SnapshotFileError::Damaged(start)),
        }
    }

    fn receipts(&mut self, _: Height) -> Result<Option<Vec<u8>>, SnapshotFileError> {
        self.expect(Kind::Receipts)
    }

    fn failures(&mut self) -> Result<Failures, SnapshotFileError> {
        match self.version {
            1 => Ok(Failures::new()),
            _ => self.expect(Kind::Failures),
        }
    }

    fn older(&mut self) -> Result<Vec<OldBlock>, SnapshotFileError> {
        let (start, content) = self.record()?;
        self.blocks_in(start, &content)
    }

    fn end(&mut self, counts: Counts) -> Result<(), SnapshotFileError> {
        let end = self.position;
        let is_whole = self.end == Some(counts) && self.read_up_to(1)?.is_empty();
        is_whole
            .then_some(())
            .ok_or(SnapshotFileError::Damaged(end))
    }
}
