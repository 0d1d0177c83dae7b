//! A file that finds the height of a block by its hash, or by the hash of one of its transactions.
//!
//! ```text
//! entries     sorted; each has the first five bytes of a hash, and a height relative to the first
//! directory   for each bucket: number of its first entry, number of its entries, CRC-32C
//! ```
//!
//! Hashes are uniformly distributed, so each bucket covers an equal share of their range, and a
//! lookup takes two reads in a file of any size. An entry is only a hint: another hash may begin
//! with the same bytes, and a reorganization may have replaced the block. The caller must read the
//! block to confirm a match.

use std::path::Path;

use alloy_primitives::B256;
use crc32c::crc32c_append;

use crate::{
    ChainCopyError,
    files::{PartialFile, SealedFile, decode_numbers, encode_numbers},
    manifest::{IndexInfo, Span},
};

/// Extension of the files.
pub(crate) const EXTENSION: &str = "index";

const KEY_BYTES: usize = 5;
const ENTRY_BYTES: usize = KEY_BYTES + 4;
const DIRECTORY_ROW_BYTES: u64 = 12;

/// This many entries take about a kilobyte.
const MEAN_ENTRIES_PER_BUCKET: u32 = 128;

/// The prefix of a block's or transaction's hash, and the height of the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HashIndexEntry {
    hash_prefix: [u8; KEY_BYTES],
    height: u64,
}

impl HashIndexEntry {
    pub(crate) fn new(hash: &B256, height: u64) -> Self {
        Self {
            hash_prefix: key_of(hash),
            height,
        }
    }
}

fn key_of(hash: &B256) -> [u8; KEY_BYTES] {
    std::array::from_fn(|i| hash[i])
}

impl IndexInfo {
    fn bucket_count(&self) -> u32 {
        self.entry_count / MEAN_ENTRIES_PER_BUCKET + 1
    }

    fn bucket_of(&self, key: [u8; KEY_BYTES]) -> u32 {
        let position = u32::from_be_bytes([key[0], key[1], key[2], key[3]]);
        ((u64::from(position) * u64::from(self.bucket_count())) >> u32::BITS) as u32
    }

    fn directory_offset(&self) -> u64 {
        u64::from(self.entry_count) * ENTRY_BYTES as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.directory_offset() + u64::from(self.bucket_count()) * DIRECTORY_ROW_BYTES
    }

    /// Returns the checksum of a bucket. It covers the bucket's number too, because a directory row
    /// of zeros would otherwise look like a valid empty bucket.
    fn checksum(&self, bucket: u32, first_entry: u32, entries: &[u8]) -> u32 {
        let location = encode_numbers([bucket, first_entry]);
        crc32c_append(
            crc32c_append(self.block_span.checksum_seed(), &location),
            entries,
        )
    }
}

/// Sorts the entries, and writes them to a new index file.
pub(crate) fn write(
    directory: &Path,
    span: Span,
    mut entries: Vec<HashIndexEntry>,
) -> Result<IndexInfo, ChainCopyError> {
    entries.sort_unstable();
    let info = IndexInfo {
        block_span: span,
        entry_count: entries.len() as u32,
    };

    let mut writer = IndexWriter::create(directory, info)?;
    for entry in entries {
        writer.push(entry)?;
    }
    writer.seal()
}

/// Merges two index files into a new one. `older` must begin at the lower height.
pub(crate) fn merge(
    directory: &Path,
    older: &IndexInfo,
    newer: &IndexInfo,
) -> Result<IndexInfo, ChainCopyError> {
    let info = IndexInfo {
        block_span: Span {
            first_height: older.block_span.first_height,
            ..newer.block_span
        },
        entry_count: older.entry_count + newer.entry_count,
    };
    let mut writer = IndexWriter::create(directory, info)?;

    let mut older_cursor = HashIndexCursor::new(HashIndexFile::open(directory, older)?);
    let mut newer_cursor = HashIndexCursor::new(HashIndexFile::open(directory, newer)?);
    loop {
        let lower_cursor = match (older_cursor.peek()?, newer_cursor.peek()?) {
            (None, None) => return writer.seal(),
            (Some(old), Some(new)) if old <= new => &mut older_cursor,
            (Some(_), None) => &mut older_cursor,
            (_, Some(_)) => &mut newer_cursor,
        };
        writer.push(lower_cursor.pop())?;
    }
}

/// Writes an index file from entries that arrive in ascending order.
struct IndexWriter {
    file: PartialFile,
    info: IndexInfo,
    /// The encoded directory rows of the buckets that are written.
    bucket_directory: Vec<u8>,
    /// The number of the bucket that is being filled.
    current_bucket: u32,
    /// The encoded entries of the current bucket.
    current_bucket_encoded_entries: Vec<u8>,
}

impl IndexWriter {
    fn create(directory: &Path, info: IndexInfo) -> Result<Self, ChainCopyError> {
        Ok(Self {
            file: PartialFile::create(directory, "index")?,
            info,
            bucket_directory: Vec::new(),
            current_bucket: 0,
            current_bucket_encoded_entries: Vec::new(),
        })
    }

    fn push(&mut self, entry: HashIndexEntry) -> Result<(), ChainCopyError> {
        self.advance_to(self.info.bucket_of(entry.hash_prefix))?;

        // The offset fits in a `u32`: each block has an entry, so the offset is less than the
        // number of entries.
        let height_offset = (entry.height - self.info.block_span.first_height) as u32;
        self.current_bucket_encoded_entries
            .extend(entry.hash_prefix);
        self.current_bucket_encoded_entries
            .extend(height_offset.to_le_bytes());
        Ok(())
    }

    /// Writes all remaining buckets before `bucket`, including empty ones.
    fn advance_to(&mut self, bucket: u32) -> Result<(), ChainCopyError> {
        while self.current_bucket < bucket {
            let first_entry = (self.file.length() / ENTRY_BYTES as u64) as u32;
            let entries = (self.current_bucket_encoded_entries.len() / ENTRY_BYTES) as u32;
            let checksum = self.info.checksum(
                self.current_bucket,
                first_entry,
                &self.current_bucket_encoded_entries,
            );
            self.bucket_directory
                .extend(encode_numbers([first_entry, entries, checksum]));

            self.file.write(&self.current_bucket_encoded_entries)?;
            self.current_bucket_encoded_entries.clear();
            self.current_bucket += 1;
        }
        Ok(())
    }

    fn seal(mut self) -> Result<IndexInfo, ChainCopyError> {
        self.advance_to(self.info.bucket_count())?;
        self.file.write(&self.bucket_directory)?;
        self.file.seal(&self.info.block_span.file_name(EXTENSION))?;
        Ok(self.info)
    }
}

/// An open index file.
pub(crate) struct HashIndexFile {
    file: SealedFile,
    info: IndexInfo,
}

impl HashIndexFile {
    pub(crate) fn open(directory: &Path, info: &IndexInfo) -> Result<Self, ChainCopyError> {
        let path = directory.join(info.block_span.file_name(EXTENSION));
        Ok(Self {
            file: SealedFile::open(path, info.bytes())?,
            info: *info,
        })
    }

    /// Returns the heights of the blocks that may have a hash.
    pub(crate) fn heights_of(&self, hash: &B256) -> Result<Vec<u64>, ChainCopyError> {
        let key = key_of(hash);
        let entries = self.read_bucket(self.info.bucket_of(key))?;
        let matching = entries.into_iter().filter(|entry| entry.hash_prefix == key);
        Ok(matching.map(|entry| entry.height).collect())
    }

    /// Verifies the checksum of every bucket.
    pub(crate) fn check(&self) -> Result<(), ChainCopyError> {
        (0..self.info.bucket_count()).try_for_each(|bucket| self.read_bucket(bucket).map(drop))
    }

    fn read_bucket(&self, bucket: u32) -> Result<Vec<HashIndexEntry>, ChainCopyError> {
        let row_offset = self.info.directory_offset() + u64::from(bucket) * DIRECTORY_ROW_BYTES;
        let row = self.file.read(row_offset, DIRECTORY_ROW_BYTES)?;
        let [first_entry, entries, checksum] = decode_numbers(&row);

        let to_bytes = |entries: u32| u64::from(entries) * ENTRY_BYTES as u64;
        let bytes = self.file.read(to_bytes(first_entry), to_bytes(entries))?;
        if self.info.checksum(bucket, first_entry, &bytes) != checksum {
            return Err(self.file.damaged());
        }

        let decode = |entry: &[u8; ENTRY_BYTES]| {
            let [height_offset] = decode_numbers(&entry[KEY_BYTES..]);
            HashIndexEntry {
                hash_prefix: std::array::from_fn(|i| entry[i]),
                height: self
                    .info
                    .block_span
                    .first_height
                    .saturating_add(height_offset.into()),
            }
        };
        Ok(bytes.as_chunks().0.iter().map(decode).collect())
    }
}

/// Reads the entries of an index file in ascending order.
struct HashIndexCursor {
    index: HashIndexFile,
    next_bucket: u32,
    /// The remaining entries of the bucket that was read last, with the lowest entry at the end.
    remaining_bucket_entries: Vec<HashIndexEntry>,
}

impl HashIndexCursor {
    fn new(index: HashIndexFile) -> Self {
        Self {
            index,
            next_bucket: 0,
            remaining_bucket_entries: Vec::new(),
        }
    }

    fn peek(&mut self) -> Result<Option<HashIndexEntry>, ChainCopyError> {
        while self.remaining_bucket_entries.is_empty()
            && self.next_bucket < self.index.info.bucket_count()
        {
            self.remaining_bucket_entries = self.index.read_bucket(self.next_bucket)?;
            self.remaining_bucket_entries.reverse();
            self.next_bucket += 1;
        }
        Ok(self.remaining_bucket_entries.last().copied())
    }

    fn pop(&mut self) -> HashIndexEntry {
        self.remaining_bucket_entries
            .pop()
            .expect("the caller has seen an entry")
    }
}
