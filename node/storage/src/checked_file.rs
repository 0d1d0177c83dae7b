//! The file beneath the state store: every block is checked whenever it is read from disk.
//!
//! redb checks its pages only when it repairs a file or is asked to read all of it; in between it would serve whatever the
//! disk returns, and a damaged inner page makes keys look absent. This backend keeps a checksum beside each block and
//! refuses a block that does not have it. redb refuses everything after a failed read, so a store serves nothing
//! once damage was found.
//!
//! ```text
//! block 0:   redb's header 320 | zeros | crc32c 4     the first 512 bytes, written at once; the rest is free
//! groups of: checksums of the 1,024 blocks that follow, 4 bytes each | the blocks, 4,096 bytes each
//! ```
//!
//! A checksum is the CRC-32C of the block's number and data. Blocks stay aligned to the system's pages: with the checksum
//! behind each block, a write would touch two. After a crash a block and its checksum may not fit together, but then no
//! commit names the block: redb writes blocks to free places, syncs, and only then writes the header.
//!
//! Writes are collected and sorted, so that neighbouring blocks take one system call. All of them reach the file before its
//! header or length changes, and before a sync.
//!
//! A file that is shorter than its header says has lost its end: redb syncs a longer file before the header names it, and
//! shortens a file after the header. redb checks this only in a file that it closed. After a crash it would take the length
//! as it finds it, and panic over the pages that are missing.
//!
//! A store that was found damaged gets the complement of its header's checksum, so that the next open fails at once instead of at
//! the next read of the damaged block. No data is overwritten: the store may be the last copy of the state.

mod checksums;

use std::{
    collections::{BTreeMap, HashSet},
    fs::File,
    io, mem,
    os::unix::fs::FileExt,
    path::Path,
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, MutexGuard, RwLock};
use redb::StorageBackend;

use self::checksums::Checksums;
use crate::access::{Access, DataFile};

/// Block of redb: all its reads and writes but those of the header are of whole blocks.
const BLOCK_BYTES: usize = 4_096;
const CHECKSUM_BYTES: usize = 4;
/// Blocks whose checksums fill a block.
const GROUP_BLOCKS: u64 = (BLOCK_BYTES / CHECKSUM_BYTES) as u64;
/// Bytes that a disk writes at once.
const SECTOR_BYTES: usize = 512;
/// Most blocks that wait to be written: 4 MiB, as much as redb hands over at once, in no useful order.
const MAX_UNWRITTEN: usize = 1_024;
/// Most blocks in one write.
const MAX_RUN: usize = 32;

/// A block that is not what was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the block at byte {offset} is missing or fails its checksum")]
pub struct DamagedBlock {
    /// Place in the file.
    pub offset: u64,
}

/// The first damage that was found in a file, if any was.
pub type FoundDamage = Arc<OnceLock<DamagedBlock>>;

/// A file with a checksum beside each block.
#[derive(Debug)]
pub(crate) struct CheckedFile {
    file: DataFile,
    found: FoundDamage,
    /// Held while blocks or checksums are changed or written out. Readers never take it, and so never wait for a write.
    /// It has the blocks written since the last flush.
    writer: Mutex<HashSet<u64>>,
    /// Blocks that are not in the file yet, by number.
    unwritten: RwLock<BTreeMap<u64, Box<[u8]>>>,
    checksums: Mutex<Checksums>,
}

impl CheckedFile {
    /// Opens or creates a file.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub(crate) fn open(path: &Path, access: Access) -> io::Result<Self> {
        Ok(Self {
            file: access.open(path)?,
            found: FoundDamage::default(),
            writer: Mutex::default(),
            unwritten: RwLock::default(),
            checksums: Mutex::default(),
        })
    }

    /// Returns where the first damage is noted.
    pub(crate) fn found(&self) -> FoundDamage {
        Arc::clone(&self.found)
    }

    fn read_header(&self, out: &mut [u8]) -> io::Result<()> {
        let mut sector = [0; SECTOR_BYTES];
        let read = self.file.read_exact_at(&mut sector, 0);
        let (data, sum) = sector.split_at(SECTOR_BYTES - CHECKSUM_BYTES);
        self.check(0, 0, read, data, sum)?;
        let blocks = self.len()? / BLOCK_BYTES as u64;
        if blocks < declared_blocks(data) {
            return self.damaged(self.file.len()?);
        }
        out.copy_from_slice(&data[..out.len()]);
        Ok(())
    }

    fn read_block(&self, block: u64, out: &mut [u8]) -> io::Result<()> {
        let unwritten = self.unwritten.read();
        if let Some(data) = unwritten.get(&block) {
            out.copy_from_slice(data);
            return Ok(());
        }
        drop(unwritten);
        let (place, sum_place) = places(block);
        let mut sum = [0; CHECKSUM_BYTES];
        let read = self.file.read_exact_at(out, place).and_then(|()| {
            sum = self.checksums.lock().get(&self.file, sum_place)?;
            Ok(())
        });
        self.check(block, place, read, out, &sum)
    }

    fn write_block(&self, block: u64, data: &[u8]) -> io::Result<()> {
        let mut writer = self.writer.lock();
        // At its commit, redb writes each leaf again that has left its cache. Older blocks are not compared: after a failed sync,
        // the page cache may show what the disk lacks.
        if writer.contains(&block) {
            let mut before = [0; BLOCK_BYTES];
            self.read_block(block, &mut before)?;
            if before == data {
                return Ok(());
            }
        }
        let unwritten = || self.unwritten.write();
        let is_full = unwritten().len() >= MAX_UNWRITTEN;
        if is_full {
            self.write_out(&writer)?;
            if self.checksums.lock().is_full() {
                self.write_checksums(&writer)?;
            }
            // The sync of a vote would otherwise queue behind a whole checkpoint.
            self.file.sync_data()?;
        }
        unwritten().insert(block, data.into());
        writer.insert(block);
        Ok(())
    }

    /// Writes the blocks that wait. After an error they all still wait.
    fn write_out(&self, _writer: &MutexGuard<'_, HashSet<u64>>) -> io::Result<()> {
        let unwritten = self.unwritten.read();
        let blocks: Vec<(u64, &[u8])> = unwritten.iter().map(|(n, data)| (*n, &**data)).collect();
        let neighbours =
            blocks.chunk_by(|a, b| places(a.0).0 + BLOCK_BYTES as u64 == places(b.0).0);
        let mut joined = Vec::new();
        for run in neighbours.flat_map(|neighbours| neighbours.chunks(MAX_RUN)) {
            joined.clear();
            run.iter()
                .for_each(|(_, data)| joined.extend_from_slice(data));
            self.file.write_all_at(&joined, places(run[0].0).0)?;
            for (block, data) in run {
                let sum = checksum(*block, data);
                self.checksums
                    .lock()
                    .set(&self.file, places(*block).1, sum)?;
            }
        }
        drop(unwritten);
        let written = mem::take(&mut *self.unwritten.write());
        drop(written);
        Ok(())
    }

    /// Writes the changed checksums and forgets all, so that damage to them on disk is found. After an error none is forgotten.
    fn write_checksums(&self, _writer: &MutexGuard<'_, HashSet<u64>>) -> io::Result<()> {
        let changed = self.checksums.lock().changed();
        for (place, bytes) in changed {
            self.file.write_all_at(&bytes, place)?;
        }
        *self.checksums.lock() = Checksums::default();
        Ok(())
    }

    /// Hands everything that was written so far to the system.
    fn flush(&self) -> io::Result<()> {
        let mut writer = self.writer.lock();
        *writer = HashSet::new();
        self.write_out(&writer)?;
        self.write_checksums(&writer)
    }

    /// Notes damage when a read ended before its end, or data do not have their checksum.
    fn check(
        &self,
        block: u64,
        offset: u64,
        read: io::Result<()>,
        data: &[u8],
        sum: &[u8],
    ) -> io::Result<()> {
        match read {
            Ok(()) if checksum(block, data) == sum => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            _ => self.damaged(offset),
        }
    }

    /// Notes damage at a place in the file, and returns its error.
    fn damaged(&self, offset: u64) -> io::Result<()> {
        let damage = DamagedBlock { offset };
        // The first one is reported.
        let _ = self.found.set(damage);
        self.mark_damaged()?;
        Err(io::Error::new(io::ErrorKind::InvalidData, damage))
    }

    fn mark_damaged(&self) -> io::Result<()> {
        let mut header = [0; SECTOR_BYTES - CHECKSUM_BYTES];
        self.file.read_at(&mut header, 0)?;
        let mark = checksum(0, &header).map(|byte| !byte);
        self.file.write_all_at(&mark, header.len() as u64)
    }
}

/// Returns whether redb wrote a file without this backend: it has redb's magic number, and zeros for the header's checksum.
pub(crate) fn is_plain_redb(path: &Path) -> io::Result<bool> {
    use io::ErrorKind::{NotFound, UnexpectedEof};
    let mut sector = [0; SECTOR_BYTES];
    match File::open(path).and_then(|file| file.read_exact_at(&mut sector, 0)) {
        Err(error) if matches!(error.kind(), NotFound | UnexpectedEof) => return Ok(false),
        read => read?,
    }
    let (data, sum) = sector.split_at(SECTOR_BYTES - CHECKSUM_BYTES);
    Ok(data.starts_with(b"redb") && sum == [0; CHECKSUM_BYTES] && sum != checksum(0, data))
}

fn checksum(seed: u64, data: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let seed = crc32c::crc32c(&seed.to_le_bytes());
    crc32c::crc32c_append(seed, data).to_le_bytes()
}

/// Returns the number of blocks in a store, the header's among them, as its header gives it. Source: redb's
/// `docs/design.md`, "Database header", file format 3.
fn declared_blocks(header: &[u8]) -> u64 {
    let (fields, _) = header.as_chunks();
    let field = |offset: usize| u64::from(u32::from_le_bytes(fields[offset / size_of::<u32>()]));
    let (region_header, region_data) = (field(16), field(20));
    let (full_regions, trailing_data) = (field(24), field(28));
    let trailing = match trailing_data {
        0 => 0,
        data => region_header + data,
    };
    full_regions
        .saturating_mul(region_header + region_data)
        .saturating_add(1 + trailing)
}

/// Numbers of the blocks that a read or write covers.
fn blocks(offset: u64, length: usize) -> io::Result<std::ops::Range<u64>> {
    let whole = offset.is_multiple_of(BLOCK_BYTES as u64) && length.is_multiple_of(BLOCK_BYTES);
    if offset == 0 || !whole {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{length} bytes at {offset} are not whole blocks"),
        ));
    }
    let first = offset / BLOCK_BYTES as u64;
    Ok(first..first + (length / BLOCK_BYTES) as u64)
}

/// Places of a block, from 1 on, and of its checksum in the file.
fn places(block: u64) -> (u64, u64) {
    let (group, index) = ((block - 1) / GROUP_BLOCKS, (block - 1) % GROUP_BLOCKS);
    let sums = (1 + group * (1 + GROUP_BLOCKS)) * BLOCK_BYTES as u64;
    (
        sums + (1 + index) * BLOCK_BYTES as u64,
        sums + index * CHECKSUM_BYTES as u64,
    )
}

impl StorageBackend for CheckedFile {
    fn len(&self) -> io::Result<u64> {
        let length = self.file.len()?;
        let Some(blocks) = (length / BLOCK_BYTES as u64).checked_sub(1) else {
            return Ok(length); // empty, or no store at all
        };
        // A file that was cut within a block ends before it; the header says that there were more.
        let (groups, rest) = (blocks / (1 + GROUP_BLOCKS), blocks % (1 + GROUP_BLOCKS));
        Ok((1 + groups * GROUP_BLOCKS + rest.saturating_sub(1)) * BLOCK_BYTES as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if is_header(offset, out.len()) {
            return self.read_header(out);
        }
        let mut blocks = blocks(offset, out.len())?.zip(out.chunks_exact_mut(BLOCK_BYTES));
        blocks.try_for_each(|(block, out)| self.read_block(block, out))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.flush()?;
        let last = (len / BLOCK_BYTES as u64).saturating_sub(1);
        self.file.set_len(match last {
            0 => len,
            last => places(last).0 + BLOCK_BYTES as u64,
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.flush()?;
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if is_header(offset, data.len()) {
            self.flush()?;
            let mut sector = [0; SECTOR_BYTES];
            sector[..data.len()].copy_from_slice(data);
            let (data, sum) = sector.split_at_mut(SECTOR_BYTES - CHECKSUM_BYTES);
            sum.copy_from_slice(&checksum(0, data));
            self.file.write_all_at(&sector, 0)?;
            // Another thread may have found damage meanwhile.
            return match self.found.get() {
                Some(_) => self.mark_damaged(),
                None => Ok(()),
            };
        }
        let mut blocks = blocks(offset, data.len())?.zip(data.chunks_exact(BLOCK_BYTES));
        blocks.try_for_each(|(block, data)| self.write_block(block, data))
    }
}

/// redb reads and writes its header, or the beginning of it, by itself.
fn is_header(offset: u64, length: usize) -> bool {
    offset == 0 && length <= SECTOR_BYTES - CHECKSUM_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_comes_back() {
        let dir = tempfile::tempdir().unwrap();
        let file = CheckedFile::open(&dir.path().join("file"), Access::ReadWrite).unwrap();
        let block = BLOCK_BYTES as u64;
        for blocks in [0, 1, 2, 3, 1_024, 1_025, 1_026, 1_027, 5_000] {
            file.set_len(blocks * block).unwrap();
            assert_eq!(file.len().unwrap(), blocks * block);
        }
        let (first, second) = (vec![1; 2 * BLOCK_BYTES], vec![2; BLOCK_BYTES]);
        file.write(1_024 * block, &first).unwrap();
        file.write(1_026 * block, &second).unwrap();
        file.write(0, b"header").unwrap();
        let mut read = vec![0; 3 * BLOCK_BYTES];
        file.read(1_024 * block, &mut read).unwrap();
        assert_eq!(read, [first, second].concat());
        let mut read = [0; 6];
        file.read(0, &mut read).unwrap();
        assert_eq!(read, *b"header");
        assert!(file.found.get().is_none());
        // A block that was never written is not one of zeros.
        let mut read = vec![0; BLOCK_BYTES];
        assert!(file.read(7 * block, &mut read).is_err());
        assert!(file.found.get().is_some());
        assert!(file.read(0, &mut [0; 6]).is_err(), "the header is gone");
    }

    #[test]
    fn a_repeated_write_is_skipped_until_the_next_sync() {
        let dir = tempfile::tempdir().unwrap();
        let file = CheckedFile::open(&dir.path().join("file"), Access::ReadWrite).unwrap();
        let is_written = |byte| {
            file.write_block(1, &[byte; BLOCK_BYTES]).unwrap();
            let is_queued = !file.unwritten.read().is_empty();
            file.write_out(&file.writer.lock()).unwrap();
            is_queued
        };
        file.set_len(2 * BLOCK_BYTES as u64).unwrap();
        assert_eq!([1, 1, 2, 1].map(is_written), [true, false, true, true]);
        file.sync_data().unwrap();
        assert!(is_written(1));
    }

    #[test]
    fn a_block_is_read_as_it_was_written_last_and_is_in_the_file_after_a_sync() {
        let dir = tempfile::tempdir().unwrap();
        let open = || CheckedFile::open(&dir.path().join("file"), Access::ReadWrite).unwrap();
        // Neighbours across the end of a group, then one block in each of more groups than memory holds.
        let scattered = (3..600).map(|group| group * GROUP_BLOCKS);
        let blocks: Vec<u64> = (900..2_100).rev().chain(scattered).collect();
        let data = |block: u64, pass: u64| (block + pass).to_le_bytes().repeat(BLOCK_BYTES / 8);
        let check = |file: &CheckedFile, pass| {
            let mut read = vec![0; BLOCK_BYTES];
            for block in &blocks {
                file.read(block * BLOCK_BYTES as u64, &mut read).unwrap();
                assert!(read == data(*block, pass), "block {block}, pass {pass}");
            }
        };
        let file = open();
        file.set_len(600 * GROUP_BLOCKS * BLOCK_BYTES as u64)
            .unwrap();
        for pass in 0..2 {
            for block in &blocks {
                file.write(block * BLOCK_BYTES as u64, &data(*block, pass))
                    .unwrap();
            }
            check(&file, pass);
        }
        file.sync_data().unwrap();
        check(&open(), 1);
    }

    #[test]
    fn the_header_declares_the_length_of_a_store_that_grows_and_shrinks() {
        const TABLE: redb::TableDefinition<'_, u64, &[u8]> = redb::TableDefinition::new("table");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let open = || CheckedFile::open(&path, Access::ReadWrite).unwrap();
        let database = redb::Builder::new().create_with_backend(open()).unwrap();
        let (file, mut lengths) = (open(), Vec::new());
        for bytes in [0, 1 << 20, 9 << 20, 0, 0, 0, 0] {
            let write = database.begin_write().unwrap();
            let mut table = write.open_table(TABLE).unwrap();
            table.insert(0, &*vec![1; bytes]).unwrap();
            drop(table);
            write.commit().unwrap();
            let mut header = [0; 32];
            file.read(0, &mut header).unwrap();
            let length = file.len().unwrap();
            assert_eq!(declared_blocks(&header) * BLOCK_BYTES as u64, length);
            lengths.push(length);
        }
        let longest = lengths[2];
        assert!(lengths[0] < longest && longest > lengths[6], "{lengths:?}");
    }
}
