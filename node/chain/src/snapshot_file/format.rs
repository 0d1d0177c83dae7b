//! The binary format of a snapshot file: a header, then records. Field sizes are in bytes.
//!
//! ```text
//! magic 8 | version 4 | hash of block 0 32 | crc32c of the hash 4 | records
//! record: length 4 | crc32c of length and content 4 | content: kind 1, borsh
//! ```
//!
//! | kind | content |
//! |---|---|
//! | 1 | a request of the state sync protocol, and its answer |
//! | 2 | the receipts of the target block, if there are any |
//! | 3 | a batch of older blocks, which ascend and end directly below the previous batch |
//! | 4 | [`SnapshotTotals`]; the file ends here |
//! | 5 | [`RevertReasonsByHeight`], after each record of kind 2 or 3; not in version 1 |
//!
//! Numbers are little-endian. Nothing is compressed, because the state's keys are hashes, which do
//! not compress.

use std::{
    collections::BTreeMap,
    io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
};

use alloy_primitives::B256;
use axolotl_common::{FinalityProof, Height, limits::MAX_BLOCK_RECORD_BYTES};
use borsh::{BorshDeserialize, BorshSerialize};
use crc32c::{crc32c, crc32c_append};

use super::{SnapshotFileError, SnapshotFileSource};
use crate::{SnapshotAnswer, SnapshotRequest, UnverifiedBlock};

const MAGIC: &[u8; 8] = b"AXSNAP\r\n";
/// The version that is written. Earlier versions can still be read.
pub(super) const VERSION: u32 = 2;
/// Limit on a record, so that a damaged length cannot exhaust memory. It is twice the largest block
/// on disk, because epoch records come with a block. Parts of the state are far smaller.
pub(super) const MAX_RECORD_BYTES: usize = 2 * MAX_BLOCK_RECORD_BYTES;

/// The kind of a record, which is its first byte. The module's page describes each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum SnapshotRecordKind {
    Answer = 1,
    Receipts = 2,
    Blocks = 3,
    End = 4,
    Failures = 5,
}

/// The totals of a snapshot, which its last record holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(super) struct SnapshotTotals {
    pub(super) accounts: u64,
    pub(super) storage_slots: u64,
    pub(super) epoch_start_block_count: u64,
    pub(super) older_block_count: u64,
}

/// A block with its proof and encoded receipts, as a snapshot file stores it.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(super) struct SnapshotFileBlock {
    pub(super) encoded_block: Vec<u8>,
    pub(super) proof: FinalityProof,
    pub(super) receipts: Option<Vec<u8>>,
}

/// Joins each block with its failures, into the form that backfill takes.
pub(super) fn with_failures(
    blocks: Vec<SnapshotFileBlock>,
    mut failures: RevertReasonsByHeight,
) -> Vec<UnverifiedBlock> {
    blocks
        .into_iter()
        .map(|old_block| UnverifiedBlock {
            revert_reasons: failures.remove(&old_block.proof.height()),
            encoded_block: old_block.encoded_block.into(),
            proof: old_block.proof,
            receipts: old_block.receipts.map(Into::into),
        })
        .collect()
}

/// Encoded [failures](axolotl_ledger::failures), by the height of their block.
pub(super) type RevertReasonsByHeight = BTreeMap<Height, Vec<u8>>;

/// Writes the header and the records of a snapshot file.
pub(super) struct RecordWriter<W: Write> {
    file: BufWriter<W>,
}

impl<W: Write> RecordWriter<W> {
    /// Starts a file by writing its header.
    pub(super) fn new(file: W, genesis_block_hash: B256) -> Result<Self, SnapshotFileError> {
        let mut header = MAGIC.to_vec();
        header.extend_from_slice(&VERSION.to_le_bytes());
        header.extend_from_slice(&genesis_block_hash.0);
        header.extend_from_slice(&crc32c(&genesis_block_hash.0).to_le_bytes());

        let mut file = BufWriter::new(file);
        file.write_all(&header).map_err(SnapshotFileError::Write)?;
        Ok(Self { file })
    }

    /// Appends a record.
    pub(super) fn write(
        &mut self,
        kind: SnapshotRecordKind,
        value: &impl BorshSerialize,
    ) -> Result<(), SnapshotFileError> {
        let mut content = vec![kind as u8];
        borsh::to_writer(&mut content, value).expect("writing to a Vec does not fail");

        let length_bytes = match u32::try_from(content.len()) {
            Ok(length) if length as usize <= MAX_RECORD_BYTES => length.to_le_bytes(),
            _ => {
                let why = format!("a record of {} bytes is too large", content.len());
                return Err(SnapshotFileError::Write(io::Error::other(why)));
            }
        };
        let checksum_bytes = crc32c_append(crc32c(&length_bytes), &content).to_le_bytes();

        for field in [&length_bytes[..], &checksum_bytes[..], &content[..]] {
            self.file
                .write_all(field)
                .map_err(SnapshotFileError::Write)?;
        }
        Ok(())
    }

    /// Flushes the buffer. Does not sync the file to disk.
    pub(super) fn flush(&mut self) -> Result<(), SnapshotFileError> {
        self.file.flush().map_err(SnapshotFileError::Write)
    }
}

/// Reads the header and the records of a snapshot file, and verifies their checksums.
pub(super) struct RecordReader<R: Read> {
    file: BufReader<R>,
    version: u32,
    /// Offset in the file of the next byte to read.
    file_offset: u64,
    /// The totals in the file's last record, once that was read.
    totals: Option<SnapshotTotals>,
}

impl<R: Read> RecordReader<R> {
    /// Reads a file's header, and checks that the file is from the chain with this genesis block.
    pub(super) fn new(file: R, genesis_block_hash: B256) -> Result<Self, SnapshotFileError> {
        let mut reader = Self {
            file: BufReader::new(file),
            version: VERSION,
            file_offset: 0,
            totals: None,
        };

        let magic: [u8; 8] = reader.read_array()?;
        if magic != *MAGIC {
            return Err(SnapshotFileError::NotASnapshot);
        }

        reader.version = u32::from_le_bytes(reader.read_array()?);
        if !(1..=VERSION).contains(&reader.version) {
            return Err(SnapshotFileError::Version(reader.version));
        }

        // Verify the checksum first, so that a damaged hash is not reported as another chain.
        let hash_in_file: [u8; 32] = reader.read_array()?;
        let checksum = u32::from_le_bytes(reader.read_array()?);
        if crc32c(&hash_in_file) != checksum {
            return Err(SnapshotFileError::Damaged(0));
        }
        if hash_in_file != genesis_block_hash.0 {
            return Err(SnapshotFileError::OtherChain {
                found: B256::from(hash_in_file),
                expected: genesis_block_hash,
            });
        }
        Ok(reader)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotFileError> {
        let mut bytes = [0; N];
        self.file
            .read_exact(&mut bytes)
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => SnapshotFileError::Truncated(self.file_offset),
                _ => SnapshotFileError::Read(error),
            })?;
        self.file_offset += N as u64;
        Ok(bytes)
    }

    /// Reads `length` bytes, or fewer if the file ends first. Memory is allocated only for the
    /// bytes that exist, since the length may be damaged.
    fn read_up_to(&mut self, length: u64) -> Result<Vec<u8>, SnapshotFileError> {
        let mut bytes = Vec::new();
        self.file
            .by_ref()
            .take(length)
            .read_to_end(&mut bytes)
            .map_err(SnapshotFileError::Read)?;
        self.file_offset += bytes.len() as u64;
        Ok(bytes)
    }

    /// Reads the next record. Returns its offset in the file, and its content.
    fn read_record(&mut self) -> Result<(u64, Vec<u8>), SnapshotFileError> {
        let offset = self.file_offset;
        let length_bytes: [u8; 4] = self.read_array()?;
        let checksum = u32::from_le_bytes(self.read_array()?);

        let length = u32::from_le_bytes(length_bytes);
        if length as usize > MAX_RECORD_BYTES {
            return Err(SnapshotFileError::Damaged(offset));
        }

        let content = self.read_up_to(length.into())?;
        if content.len() < length as usize {
            return Err(SnapshotFileError::Truncated(self.file_offset));
        }
        if crc32c_append(crc32c(&length_bytes), &content) != checksum {
            return Err(SnapshotFileError::Damaged(offset));
        }
        Ok((offset, content))
    }

    /// Reads and decodes the next record, which must be of this kind.
    fn read_value<T: BorshDeserialize>(
        &mut self,
        kind: SnapshotRecordKind,
    ) -> Result<T, SnapshotFileError> {
        let (offset, content) = self.read_record()?;
        decode(&content, kind).ok_or(SnapshotFileError::Damaged(offset))
    }

    /// Reads the target block and its failures from the start of the file, without verifying them.
    pub(super) fn read_target_block(
        &mut self,
    ) -> Result<(SnapshotFileBlock, RevertReasonsByHeight), SnapshotFileError> {
        let first_offset = self.file_offset;
        let SnapshotAnswer::Head(target) = self.ask(SnapshotRequest::Head(None))? else {
            return Err(SnapshotFileError::Damaged(first_offset));
        };

        // Skip the recorded answers that hold the blocks that begin epochs. The target block's
        // receipts come next in the file.
        let (offset, content) = self.read_record_after_answers()?;
        let block = SnapshotFileBlock {
            encoded_block: target.encoded_block,
            proof: target.proof,
            receipts: decode(&content, SnapshotRecordKind::Receipts)
                .ok_or(SnapshotFileError::Damaged(offset))?,
        };
        Ok((block, self.failures()?))
    }

    /// Skips the state, which comes after what [`Self::read_target_block`] reads. Returns the first
    /// batch of older blocks.
    pub(super) fn skip_state(&mut self) -> Result<Vec<SnapshotFileBlock>, SnapshotFileError> {
        let (offset, content) = self.read_record_after_answers()?;
        self.decode_blocks_or_end(offset, &content)
    }

    /// Skips all records that are answers, and reads the next record of another kind.
    fn read_record_after_answers(&mut self) -> Result<(u64, Vec<u8>), SnapshotFileError> {
        loop {
            let (offset, content) = self.read_record()?;
            if content.first() != Some(&(SnapshotRecordKind::Answer as u8)) {
                return Ok((offset, content));
            }
        }
    }

    /// Returns the older blocks in a record. For the file's last record, saves the totals and
    /// returns no blocks.
    fn decode_blocks_or_end(
        &mut self,
        offset: u64,
        content: &[u8],
    ) -> Result<Vec<SnapshotFileBlock>, SnapshotFileError> {
        if let Some(counts) = decode(content, SnapshotRecordKind::End) {
            self.totals = Some(counts);
            return Ok(Vec::new());
        }

        // Treat an empty batch as damage: the writer never produces one, and the caller would
        // mistake it for the end of the file.
        match decode::<Vec<SnapshotFileBlock>>(content, SnapshotRecordKind::Blocks) {
            Some(blocks) if !blocks.is_empty() => Ok(blocks),
            _ => Err(SnapshotFileError::Damaged(offset)),
        }
    }
}

/// Reads the totals in a file's last record, which has a fixed size.
pub(super) fn read_totals(mut file: impl Read + Seek) -> Option<SnapshotTotals> {
    // The record consists of length, checksum, kind and four counts.
    const END_RECORD_BYTES: i64 = 4 + 4 + 1 + 4 * 8;

    let offset = file.seek(SeekFrom::End(-END_RECORD_BYTES)).ok()?;
    let mut reader = RecordReader {
        file: BufReader::new(file),
        version: VERSION,
        file_offset: offset,
        totals: None,
    };
    reader.read_value(SnapshotRecordKind::End).ok()
}

/// Decodes the content of a record. Returns `None` if it is of another kind, or malformed.
fn decode<T: BorshDeserialize>(content: &[u8], kind: SnapshotRecordKind) -> Option<T> {
    let (kind_byte, encoded) = content.split_first()?;
    if *kind_byte != kind as u8 {
        return None;
    }
    T::try_from_slice(encoded).ok()
}

impl<R: Read> SnapshotFileSource for RecordReader<R> {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError> {
        let offset = self.file_offset;
        let (recorded_request, answer): (SnapshotRequest, SnapshotAnswer) =
            self.read_value(SnapshotRecordKind::Answer)?;
        if recorded_request != request {
            return Err(SnapshotFileError::Damaged(offset));
        }
        Ok(answer)
    }

    fn receipts(&mut self, _: Height) -> Result<Option<Vec<u8>>, SnapshotFileError> {
        self.read_value(SnapshotRecordKind::Receipts)
    }

    fn failures(&mut self) -> Result<RevertReasonsByHeight, SnapshotFileError> {
        // Files of version 1 do not store the revert reasons of failed transactions.
        if self.version == 1 {
            return Ok(RevertReasonsByHeight::new());
        }
        self.read_value(SnapshotRecordKind::Failures)
    }

    fn older(&mut self) -> Result<Vec<SnapshotFileBlock>, SnapshotFileError> {
        let (offset, content) = self.read_record()?;
        self.decode_blocks_or_end(offset, &content)
    }

    fn end(&mut self, counts: SnapshotTotals) -> Result<(), SnapshotFileError> {
        // The recorded totals must match what was read, and no byte may follow them.
        let offset = self.file_offset;
        let is_intact = self.totals == Some(counts) && self.read_up_to(1)?.is_empty();
        if !is_intact {
            return Err(SnapshotFileError::Damaged(offset));
        }
        Ok(())
    }
}
