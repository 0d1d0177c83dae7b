//! The file beneath the state store: every block is checked whenever it is read from disk.
//!
//! In this module, a *block* is 4,096 bytes of the file, not a block of the chain.
//!
//! redb checks its pages only when it repairs a file or is asked to read all of it. In between it
//! would serve whatever the disk returns, and a damaged inner page makes keys look absent. This
//! backend keeps a checksum for each block, and refuses a block that does not match. redb refuses
//! everything after a failed read, so a store serves nothing once damage was found.
//!
//! ```text
//! block 0:   redb's header 320 | zeros | crc32c 4     the first 512 bytes, written at once; the rest is free
//! groups of: checksums of the 1,024 blocks that follow, 4 bytes each | the blocks, 4,096 bytes each
//! ```
//!
//! A checksum is the CRC-32C of the block's number and data. Checksums are grouped so that blocks
//! stay aligned to the system's pages: with a checksum after each block, a write would touch two
//! pages. After a crash a block may not match its checksum, but then no commit refers to the block:
//! redb writes blocks to free space, syncs, and only then writes the header.
//!
//! Writes are collected and sorted, so that adjacent blocks take one system call. All of them reach
//! the file before its header or length changes, and before a sync.
//!
//! A file that is shorter than its header says was truncated, because redb syncs a longer file
//! before it updates the header, and shortens a file only after the update. redb checks the length
//! only in a file that it closed cleanly. After a crash it would accept the length that it finds,
//! and panic over the missing pages.
//!
//! When damage is found, the header's checksum is inverted, so that the next open fails at once
//! instead of at the next read of the damaged block. No data is overwritten, because the store may
//! be the last copy of the state.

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
use redb::{BackendError, StorageBackend};

use self::checksums::ChecksumCache;
use crate::access::{DataFile, DiskAccess};

/// redb's page size. Except for the header, redb reads and writes only whole blocks.
const BLOCK_BYTES: usize = 4_096;
const CHECKSUM_BYTES: usize = 4;
/// The number of data blocks in a group. Their checksums fill one block.
const GROUP_BLOCKS: u64 = (BLOCK_BYTES / CHECKSUM_BYTES) as u64;
/// Bytes that a disk writes at once.
const SECTOR_BYTES: usize = 512;
/// 4 MiB, which is as much as redb hands over at once, in no useful order.
const MAX_UNWRITTEN_BLOCKS: usize = 1_024;
/// The maximum number of adjacent blocks that are joined into one system call.
const MAX_BLOCKS_PER_WRITE: usize = 32;

/// A block that is not what was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the block at byte {offset} is missing or fails its checksum")]
pub struct DamagedFileBlock {
    /// The offset in the file, in bytes.
    pub offset: u64,
}

/// The first damage that was found in a file, if any was.
pub type FoundDamage = Arc<OnceLock<DamagedFileBlock>>;

/// A file with a checksum beside each block.
#[derive(Debug)]
pub(crate) struct ChecksummedFile {
    file: DataFile,
    first_damage: FoundDamage,
    /// The writer's lock, held while blocks or checksums are changed or written out. Readers never
    /// take it, and so never wait for a write. It guards the numbers of the blocks that were
    /// written since the last flush.
    blocks_written_since_flush: Mutex<HashSet<u64>>,
    /// Blocks that are not in the file yet, by number.
    unwritten_blocks: RwLock<BTreeMap<u64, Box<[u8]>>>,
    checksums: Mutex<ChecksumCache>,
}

impl ChecksummedFile {
    /// Opens or creates a file.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub(crate) fn open(path: &Path, access: DiskAccess) -> io::Result<Self> {
        Ok(Self {
            file: access.open(path)?,
            first_damage: FoundDamage::default(),
            blocks_written_since_flush: Mutex::default(),
            unwritten_blocks: RwLock::default(),
            checksums: Mutex::default(),
        })
    }

    /// Returns the shared cell that receives the first damage found.
    pub(crate) fn found(&self) -> FoundDamage {
        Arc::clone(&self.first_damage)
    }

    fn read_header(&self, out: &mut [u8]) -> io::Result<()> {
        let mut sector = [0; SECTOR_BYTES];
        let read = self.file.read_exact_at(&mut sector, 0);
        let (data, sum) = sector.split_at(SECTOR_BYTES - CHECKSUM_BYTES);
        self.check(0, 0, read, data, sum)?;

        // Detect a truncated file here, because redb would panic over the missing pages.
        let blocks_in_file = self.len()? / BLOCK_BYTES as u64;
        if blocks_in_file < declared_blocks(data) {
            return self.report_damage(self.file.len()?);
        }

        out.copy_from_slice(&data[..out.len()]);
        Ok(())
    }

    fn read_block(&self, block: u64, out: &mut [u8]) -> io::Result<()> {
        let unwritten = self.unwritten_blocks.read();
        if let Some(data) = unwritten.get(&block) {
            out.copy_from_slice(data);
            return Ok(());
        }
        drop(unwritten);

        let offsets = file_offsets(block);
        let mut sum = [0; CHECKSUM_BYTES];
        let read = self
            .file
            .read_exact_at(out, offsets.data_offset)
            .and_then(|()| {
                sum = self
                    .checksums
                    .lock()
                    .get(&self.file, offsets.checksum_offset)?;
                Ok(())
            });
        self.check(block, offsets.data_offset, read, out, &sum)
    }

    fn write_block(&self, block: u64, data: &[u8]) -> io::Result<()> {
        let mut writer = self.blocks_written_since_flush.lock();

        // Skip a write that changes nothing: at a commit, redb rewrites each leaf that has left its
        // cache. Compare only blocks that were written since the last flush, because after a failed
        // sync the page cache may show data that the disk lacks.
        if writer.contains(&block) {
            let mut before = [0; BLOCK_BYTES];
            self.read_block(block, &mut before)?;
            if before == data {
                return Ok(());
            }
        }

        let is_full = self.unwritten_blocks.write().len() >= MAX_UNWRITTEN_BLOCKS;
        if is_full {
            self.write_pending_blocks(&writer)?;
            if self.checksums.lock().is_full() {
                self.write_checksums(&writer)?;
            }
            // Sync in small steps. Otherwise the sync of a consensus vote would queue behind the
            // writes of a whole checkpoint.
            self.file.sync_data()?;
        }

        self.unwritten_blocks.write().insert(block, data.into());
        writer.insert(block);
        Ok(())
    }

    /// Writes the queued blocks to the file. After an error, all of them stay queued.
    fn write_pending_blocks(&self, _writer: &MutexGuard<'_, HashSet<u64>>) -> io::Result<()> {
        let unwritten = self.unwritten_blocks.read();
        let blocks: Vec<(u64, &[u8])> = unwritten.iter().map(|(n, data)| (*n, &**data)).collect();
        let adjacent_runs = blocks.chunk_by(|(block, _), (next, _)| {
            file_offsets(*block).data_offset + BLOCK_BYTES as u64 == file_offsets(*next).data_offset
        });

        let mut buffer = Vec::new();
        for run in adjacent_runs.flat_map(|adjacent| adjacent.chunks(MAX_BLOCKS_PER_WRITE)) {
            buffer.clear();
            for (_, data) in run {
                buffer.extend_from_slice(data);
            }
            let (first_block, _) = run[0];
            self.file
                .write_all_at(&buffer, file_offsets(first_block).data_offset)?;

            for (block, data) in run {
                let sum = checksum(*block, data);
                self.checksums
                    .lock()
                    .set(&self.file, file_offsets(*block).checksum_offset, sum)?;
            }
        }
        drop(unwritten);

        // Free the blocks after the lock is released, so that readers do not wait for that.
        let written = mem::take(&mut *self.unwritten_blocks.write());
        drop(written);
        Ok(())
    }

    /// Writes the changed checksums and clears their cache, so that later reads notice damage to
    /// the checksums on disk. After an error, the cache stays as it is.
    fn write_checksums(&self, _writer: &MutexGuard<'_, HashSet<u64>>) -> io::Result<()> {
        let changed = self.checksums.lock().changed();
        for (offset, bytes) in changed {
            self.file.write_all_at(&bytes, offset)?;
        }
        *self.checksums.lock() = ChecksumCache::default();
        Ok(())
    }

    /// Hands all queued blocks and checksums to the operating system, without a sync.
    fn flush(&self) -> io::Result<()> {
        let mut writer = self.blocks_written_since_flush.lock();
        *writer = HashSet::new();
        self.write_pending_blocks(&writer)?;
        self.write_checksums(&writer)
    }

    /// Checks the outcome of a read. A short read or a wrong checksum is reported as damage.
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
            _ => self.report_damage(offset),
        }
    }

    /// Records damage at an offset of the file, and always returns it as an error.
    fn report_damage(&self, offset: u64) -> io::Result<()> {
        let damage = DamagedFileBlock { offset };
        // Only the first damage is kept.
        let _ = self.first_damage.set(damage);
        self.mark_damaged()?;
        Err(io::Error::new(io::ErrorKind::InvalidData, damage))
    }

    /// Inverts the header's checksum, so that the next open fails.
    fn mark_damaged(&self) -> io::Result<()> {
        let mut header = [0; SECTOR_BYTES - CHECKSUM_BYTES];
        self.file.read_at(&mut header, 0)?;
        let mark = checksum(0, &header).map(|byte| !byte);
        self.file.write_all_at(&mark, header.len() as u64)
    }
}

/// Returns whether redb wrote a file without this backend. Such a file has redb's magic number, and
/// zeros in place of the header's checksum.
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

/// Returns the CRC-32C of a block's number and data.
fn checksum(block: u64, data: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let seed = crc32c::crc32c(&block.to_le_bytes());
    crc32c::crc32c_append(seed, data).to_le_bytes()
}

/// Returns the number of blocks that a store's header declares, including the header's own. Source:
/// redb's `docs/design.md`, "Database header", file format 3.
fn declared_blocks(header: &[u8]) -> u64 {
    let (fields, _) = header.as_chunks();
    let field = |offset: usize| u64::from(u32::from_le_bytes(fields[offset / size_of::<u32>()]));
    let region_header_blocks = field(16);
    let region_data_blocks = field(20);
    let full_regions = field(24);
    let trailing_data_blocks = field(28);

    let trailing_region_blocks = match trailing_data_blocks {
        0 => 0,
        data_blocks => region_header_blocks + data_blocks,
    };
    full_regions
        .saturating_mul(region_header_blocks + region_data_blocks)
        .saturating_add(1 + trailing_region_blocks)
}

/// Returns the numbers of the blocks that a read or write covers.
fn covered_blocks(offset: u64, length: usize) -> io::Result<std::ops::Range<u64>> {
    let is_aligned =
        offset.is_multiple_of(BLOCK_BYTES as u64) && length.is_multiple_of(BLOCK_BYTES);
    if offset == 0 || !is_aligned {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{length} bytes at {offset} are not whole blocks"),
        ));
    }
    let first = offset / BLOCK_BYTES as u64;
    Ok(first..first + (length / BLOCK_BYTES) as u64)
}

/// Where a block and its checksum lie in the file, in bytes.
struct FileBlockOffsets {
    data_offset: u64,
    checksum_offset: u64,
}

/// Returns the offsets of a block. `block` must not be 0, which is the header.
fn file_offsets(block: u64) -> FileBlockOffsets {
    let group = (block - 1) / GROUP_BLOCKS;
    let index_in_group = (block - 1) % GROUP_BLOCKS;
    let group_start = (1 + group * (1 + GROUP_BLOCKS)) * BLOCK_BYTES as u64;
    FileBlockOffsets {
        data_offset: group_start + (1 + index_in_group) * BLOCK_BYTES as u64,
        checksum_offset: group_start + index_in_group * CHECKSUM_BYTES as u64,
    }
}

impl StorageBackend for ChecksummedFile {
    fn len(&self) -> Result<u64, BackendError> {
        let length = self.file.len()?;
        let Some(blocks_after_header) = (length / BLOCK_BYTES as u64).checked_sub(1) else {
            // The file is empty, or is not a store at all.
            return Ok(length);
        };

        // redb does not see the blocks of checksums, so leave them out. A partial last block does
        // not count either: `read_header` then finds fewer blocks than the header declares.
        let full_groups = blocks_after_header / (1 + GROUP_BLOCKS);
        let last_group_blocks = blocks_after_header % (1 + GROUP_BLOCKS);
        let data_blocks = full_groups * GROUP_BLOCKS + last_group_blocks.saturating_sub(1);
        Ok((1 + data_blocks) * BLOCK_BYTES as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if is_header(offset, out.len()) {
            return Ok(self.read_header(out)?);
        }

        covered_blocks(offset, out.len())?
            .zip(out.as_chunks_mut::<BLOCK_BYTES>().0)
            .try_for_each(|(block, out)| self.read_block(block, out))?;
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.flush()?;

        let last_block = (len / BLOCK_BYTES as u64).saturating_sub(1);
        let file_len = if last_block == 0 {
            len
        } else {
            file_offsets(last_block).data_offset + BLOCK_BYTES as u64
        };
        Ok(self.file.set_len(file_len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.flush()?;
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if is_header(offset, data.len()) {
            self.flush()?;

            let mut sector = [0; SECTOR_BYTES];
            sector[..data.len()].copy_from_slice(data);
            let (data, sum) = sector.split_at_mut(SECTOR_BYTES - CHECKSUM_BYTES);
            sum.copy_from_slice(&checksum(0, data));
            self.file.write_all_at(&sector, 0)?;

            // Another thread may have found damage meanwhile. Restore its mark, which this write
            // may have overwritten.
            if self.first_damage.get().is_some() {
                self.mark_damaged()?;
            }
            return Ok(());
        }

        covered_blocks(offset, data.len())?
            .zip(data.as_chunks::<BLOCK_BYTES>().0)
            .try_for_each(|(block, data)| self.write_block(block, data))?;
        Ok(())
    }
}

/// Returns whether an access is to the header or its beginning, which redb reads and writes
/// separately from all blocks.
fn is_header(offset: u64, length: usize) -> bool {
    offset == 0 && length <= SECTOR_BYTES - CHECKSUM_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_and_data_round_trip_and_an_unwritten_block_is_damage() {
        let dir = tempfile::tempdir().unwrap();
        let file = ChecksummedFile::open(&dir.path().join("file"), DiskAccess::ReadWrite).unwrap();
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
        assert!(file.first_damage.get().is_none());
        // A block that was never written is not one of zeros.
        let mut read = vec![0; BLOCK_BYTES];
        assert!(file.read(7 * block, &mut read).is_err());
        assert!(file.first_damage.get().is_some());
        assert!(file.read(0, &mut [0; 6]).is_err(), "the header is gone");
    }

    #[test]
    fn a_repeated_write_is_skipped_until_the_next_sync() {
        let dir = tempfile::tempdir().unwrap();
        let file = ChecksummedFile::open(&dir.path().join("file"), DiskAccess::ReadWrite).unwrap();
        let is_written = |byte| {
            file.write_block(1, &[byte; BLOCK_BYTES]).unwrap();
            let is_queued = !file.unwritten_blocks.read().is_empty();
            file.write_pending_blocks(&file.blocks_written_since_flush.lock())
                .unwrap();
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
        let open =
            || ChecksummedFile::open(&dir.path().join("file"), DiskAccess::ReadWrite).unwrap();
        // Neighbours across the end of a group, then one block in each of more groups than memory holds.
        let scattered = (3..600).map(|group| group * GROUP_BLOCKS);
        let blocks: Vec<u64> = (900..2_100).rev().chain(scattered).collect();
        let data = |block: u64, pass: u64| (block + pass).to_le_bytes().repeat(BLOCK_BYTES / 8);
        let check = |file: &ChecksummedFile, pass| {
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
        let open = || ChecksummedFile::open(&path, DiskAccess::ReadWrite).unwrap();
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
