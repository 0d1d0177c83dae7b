//! A file that finds the height of a block by its hash, or by the hash of one of its transactions.
//!
//! ```text
//! entries     sorted; each has the first five bytes of a hash, and a height above the file's first
//! directory   for each bucket: number of its first entry, number of its entries, CRC-32C
//! ```
//!
//! Hashes are evenly spread, so a bucket is an even share of their range, and a lookup takes two
//! reads in a file of any size. An entry is only a hint: another hash may begin with the same bytes,
//! and a reorganization may have replaced the block. The caller reads the block to find out.

use std::path::Path;

use alloy_primitives::B256;
use crc32c::crc32c_append;

use crate::{
    CopyError,
    files::{PartialFile, SealedFile, decode_numbers, encode_numbers},
    manifest::{IndexInfo, Span},
};

/// Extension of the files.
pub(crate) const EXTENSION: &str = "index";

const KEY_BYTES: usize = 5;
const ENTRY_BYTES: usize = KEY_BYTES + 4;
const DIRECTORY_ROW_BYTES: u64 = 12;

/// Average entries in a bucket: about a kilobyte.
const BUCKET_ENTRIES: u32 = 128;

/// The beginning of a hash, and the height of a block that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    key: [u8; KEY_BYTES],
    height: u64,
}

impl Entry {
    pub(crate) fn new(hash: &B256, height: u64) -> Self {
        Self {
            key: key_of(hash),
            height,
        }
    }
}

fn key_of(hash: &B256) -> [u8; KEY_BYTES] {
    std::array::from_fn(|place| hash[place])
}

impl IndexInfo {
    fn buckets(&self) -> u32 {
        self.entries / BUCKET_ENTRIES + 1
    }

    fn bucket_of(&self, key: [u8; KEY_BYTES]) -> u32 {
        let position = u32::from_be_bytes([key[0], key[1], key[2], key[3]]);
        ((u64::from(position) * u64::from(self.buckets())) >> u32::BITS) as u32
    }

    fn directory_offset(&self) -> u64 {
        u64::from(self.entries) * ENTRY_BYTES as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.directory_offset() + u64::from(self.buckets()) * DIRECTORY_ROW_BYTES
    }

    /// Covers the bucket's number too. Otherwise a row of zeros would pass for an empty bucket.
    fn checksum(&self, bucket: u32, first_entry: u32, entries: &[u8]) -> u32 {
        let place = encode_numbers([bucket, first_entry]);
        crc32c_append(crc32c_append(self.span.checksum_seed(), &place), entries)
    }
}

/// Writes the file for entries in any order.
pub(crate) fn write(
    directory: &Path,
    span: Span,
    mut entries: Vec<Entry>,
) -> Result<IndexInfo, CopyError> {
    entries.sort_unstable();
    let info = IndexInfo {
        span,
        entries: entries.len() as u32,
    };

    let mut writer = IndexWriter::create(directory, info)?;
    for entry in entries {
        writer.push(entry)?;
    }
    writer.seal()
}

/// Writes one file with the entries of two, of which `older` begins at the lower height.
pub(crate) fn merge(
    directory: &Path,
    older: &IndexInfo,
    newer: &IndexInfo,
) -> Result<IndexInfo, CopyError> {
    let info = IndexInfo {
        span: Span {
            first: older.span.first,
            ..newer.span
        },
        entries: older.entries + newer.entries,
    };
    let mut writer = IndexWriter::create(directory, info)?;

    let mut left = Cursor::new(Index::open(directory, older)?);
    let mut right = Cursor::new(Index::open(directory, newer)?);
    loop {
        let lower = match (left.peek()?, right.peek()?) {
            (None, None) => return writer.seal(),
            (Some(ours), Some(theirs)) if ours <= theirs => &mut left,
            (Some(_), None) => &mut left,
            (_, Some(_)) => &mut right,
        };
        writer.push(lower.pop())?;
    }
}

/// Takes entries in their order.
struct IndexWriter {
    file: PartialFile,
    info: IndexInfo,
    directory: Vec<u8>,
    /// The bucket that is being filled, and its entries so far.
    bucket: u32,
    pending: Vec<u8>,
}

impl IndexWriter {
    fn create(directory: &Path, info: IndexInfo) -> Result<Self, CopyError> {
        Ok(Self {
            file: PartialFile::create(directory, "index")?,
            info,
            directory: Vec::new(),
            bucket: 0,
            pending: Vec::new(),
        })
    }

    fn push(&mut self, entry: Entry) -> Result<(), CopyError> {
        self.advance_to(self.info.bucket_of(entry.key))?;

        // Each block has an entry, so a file spans fewer blocks than it has entries.
        let above_first = (entry.height - self.info.span.first) as u32;
        self.pending.extend(entry.key);
        self.pending.extend(above_first.to_le_bytes());
        Ok(())
    }

    /// Writes the buckets before this one.
    fn advance_to(&mut self, bucket: u32) -> Result<(), CopyError> {
        while self.bucket < bucket {
            let first_entry = (self.file.length() / ENTRY_BYTES as u64) as u32;
            let entries = (self.pending.len() / ENTRY_BYTES) as u32;
            let checksum = self.info.checksum(self.bucket, first_entry, &self.pending);
            self.directory
                .extend(encode_numbers([first_entry, entries, checksum]));

            self.file.write(&self.pending)?;
            self.pending.clear();
            self.bucket += 1;
        }
        Ok(())
    }

    fn seal(mut self) -> Result<IndexInfo, CopyError> {
        self.advance_to(self.info.buckets())?;
        self.file.write(&self.directory)?;
        self.file.seal(&self.info.span.file_name(EXTENSION))?;
        Ok(self.info)
    }
}

/// An open file.
pub(crate) struct Index {
    file: SealedFile,
    info: IndexInfo,
}

impl Index {
    pub(crate) fn open(directory: &Path, info: &IndexInfo) -> Result<Self, CopyError> {
        let path = directory.join(info.span.file_name(EXTENSION));
        Ok(Self {
            file: SealedFile::open(path, info.bytes())?,
            info: *info,
        })
    }

    /// Returns the heights of the blocks that may have a hash.
    pub(crate) fn heights_of(&self, hash: &B256) -> Result<Vec<u64>, CopyError> {
        let key = key_of(hash);
        let entries = self.bucket(self.info.bucket_of(key))?;
        let matching = entries.into_iter().filter(|entry| entry.key == key);
        Ok(matching.map(|entry| entry.height).collect())
    }

    /// Reads every bucket.
    pub(crate) fn check(&self) -> Result<(), CopyError> {
        (0..self.info.buckets()).try_for_each(|bucket| self.bucket(bucket).map(drop))
    }

    fn bucket(&self, bucket: u32) -> Result<Vec<Entry>, CopyError> {
        let row_offset = self.info.directory_offset() + u64::from(bucket) * DIRECTORY_ROW_BYTES;
        let row = self.file.read(row_offset, DIRECTORY_ROW_BYTES)?;
        let [first_entry, entries, checksum] = decode_numbers(&row);

        let to_bytes = |entries: u32| u64::from(entries) * ENTRY_BYTES as u64;
        let bytes = self.file.read(to_bytes(first_entry), to_bytes(entries))?;
        if self.info.checksum(bucket, first_entry, &bytes) != checksum {
            return Err(self.file.damaged());
        }

        let decode = |entry: &[u8]| {
            let [above_first] = decode_numbers(&entry[KEY_BYTES..]);
            Entry {
                key: std::array::from_fn(|place| entry[place]),
                height: self.info.span.first.saturating_add(above_first.into()),
            }
        };
        Ok(bytes.chunks_exact(ENTRY_BYTES).map(decode).collect())
    }
}

/// Reads the entries of a file in their order.
struct Cursor {
    index: Index,
    next_bucket: u32,
    /// What is left of the last bucket, with its lowest entry at the end.
    entries: Vec<Entry>,
}

impl Cursor {
    fn new(index: Index) -> Self {
        Self {
            index,
            next_bucket: 0,
            entries: Vec::new(),
        }
    }

    fn peek(&mut self) -> Result<Option<Entry>, CopyError> {
        while self.entries.is_empty() && self.next_bucket < self.index.info.buckets() {
            self.entries = self.index.bucket(self.next_bucket)?;
            self.entries.reverse();
            self.next_bucket += 1;
        }
        Ok(self.entries.last().copied())
    }

    fn pop(&mut self) -> Entry {
        self.entries.pop().expect("the caller has seen an entry")
    }
}
