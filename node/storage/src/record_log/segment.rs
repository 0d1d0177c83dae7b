//! The files of a log: segments and the records in them.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use axolotl_common::crypto::random_bytes;
use axolotl_files::{At, FileError, write_atomic};

use super::{RecordLogError, UnreadableRange};
use crate::access::{DataFile, DiskAccess};

const MAGIC: [u8; 8] = *b"AXLOTLG1";
pub(super) const SEGMENT_HEADER_BYTES: u64 = 32;
/// Size of a record without its payload.
pub const RECORD_HEADER_BYTES: u64 = 20;
const EXTENSION: &str = "log";
/// How many bytes are read at once when searching for the next readable record after damage.
const SEARCH_CHUNK_BYTES: usize = 64 << 10;

/// One file of a log.
#[derive(Debug)]
pub(super) struct LogSegment {
    /// The position in the log of the file's first byte.
    pub(super) start_position: u64,
    pub(super) path: PathBuf,
    /// `None` if the header is unreadable, which makes the whole segment unreadable.
    pub(super) salt: Option<u64>,
    /// Length of the valid part of the file.
    pub(super) valid_len: AtomicU64,
    /// The open file of the active segment. Other segments are opened for each read.
    pub(super) file: Option<Arc<DataFile>>,
}

impl LogSegment {
    pub(super) fn open(&self) -> Result<Arc<DataFile>, FileError> {
        match &self.file {
            Some(file) => Ok(Arc::clone(file)),
            None => File::open(&self.path)
                .map(DataFile::Direct)
                .map(Arc::new)
                .at("open", &self.path),
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.valid_len.load(Ordering::Acquire)
    }

    pub(super) fn end(&self) -> u64 {
        self.start_position + self.len()
    }

    pub(super) fn damaged(&self, offset: u64, why: &'static str) -> RecordLogError {
        RecordLogError::Damaged {
            path: self.path.clone(),
            position: self.start_position + offset,
            offset,
            why,
        }
    }

    /// Returns the range of the log between two offsets in this segment.
    pub(super) fn stretch(&self, from: u64, to: u64) -> UnreadableRange {
        UnreadableRange {
            segment_path: self.path.clone(),
            log_position: self.start_position + from,
            length_bytes: to.saturating_sub(from),
        }
    }
}

pub(super) struct RawRecord {
    pub(super) payload: Vec<u8>,
    /// The position up to which the log was on disk when this record was written.
    pub(super) durable_position: u64,
}

/// Returns the four bytes with which every record of a segment starts.
pub(super) fn marker(salt: u64) -> [u8; 4] {
    let [a, b, c, d, ..] = salt.to_be_bytes();
    [a, b, c, d]
}

pub(super) fn checksum(salt: u64, length_and_durable: &[u8], payload: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&salt.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c_append(crc, length_and_durable), payload)
}

pub(super) fn le32(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes.try_into().expect("four bytes"))
}

pub(super) fn le64(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes.try_into().expect("eight bytes"))
}

/// Reads the record at `offset` of a segment. The inner error says why there is none.
pub(super) fn read_record(
    file: &DataFile,
    segment: &LogSegment,
    offset: u64,
    max_record_bytes: usize,
) -> Result<Result<RawRecord, &'static str>, FileError> {
    let Some(salt) = segment.salt else {
        return Ok(Err("the header of the segment is unreadable"));
    };
    let end = segment.len();
    if offset + RECORD_HEADER_BYTES > end {
        return Ok(Err("the segment ends within a record's header"));
    }

    let mut header = [0; RECORD_HEADER_BYTES as usize];
    if let Err(e) = file.read_exact_at(&mut header, offset) {
        return short_read(e, &segment.path);
    }
    if header[..4] != marker(salt) {
        return Ok(Err("no record starts here"));
    }

    let length = le32(&header[8..12]) as usize;
    if length == 0 || length > max_record_bytes {
        return Ok(Err("the length of the record is out of bounds"));
    }
    if offset + RECORD_HEADER_BYTES + length as u64 > end {
        return Ok(Err("the segment ends within a record"));
    }

    let mut payload = vec![0; length];
    if let Err(e) = file.read_exact_at(&mut payload, offset + RECORD_HEADER_BYTES) {
        return short_read(e, &segment.path);
    }
    if checksum(salt, &header[8..], &payload) != le32(&header[4..8]) {
        return Ok(Err("the checksum of the record is wrong"));
    }

    Ok(Ok(RawRecord {
        payload,
        durable_position: le64(&header[12..20]),
    }))
}

/// Treats a file shorter than expected as damage; any other error is a failure of the system.
pub(super) fn short_read<T>(
    error: io::Error,
    path: &Path,
) -> Result<Result<T, &'static str>, FileError> {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        Ok(Err("the segment is shorter than it was"))
    } else {
        Err(error).at("read", path)
    }
}

/// Returns the offset of the first readable record at or after `from`.
pub(super) fn find_record(
    file: &DataFile,
    segment: &LogSegment,
    from: u64,
    max_record_bytes: usize,
) -> Result<Option<u64>, FileError> {
    let Some(salt) = segment.salt else {
        return Ok(None);
    };
    let marker = marker(salt);
    let mut chunk = vec![0; SEARCH_CHUNK_BYTES];
    let mut chunk_offset = from;

    while chunk_offset + RECORD_HEADER_BYTES <= segment.len() {
        let bytes_read = file
            .read_at(&mut chunk, chunk_offset)
            .at("read", &segment.path)?;
        if bytes_read < marker.len() {
            return Ok(None);
        }

        for (i, window) in chunk[..bytes_read].windows(marker.len()).enumerate() {
            let offset = chunk_offset + i as u64;
            if window == marker && read_record(file, segment, offset, max_record_bytes)?.is_ok() {
                return Ok(Some(offset));
            }
        }

        // Overlap the chunks, because a marker may lie across their boundary.
        chunk_offset += (bytes_read + 1 - marker.len()) as u64;
    }
    Ok(None)
}

/// What a scan finds at an offset in a segment.
pub(super) enum ScanStep {
    Record { offset: u64, record: RawRecord },
    Unreadable { from: u64 },
    End,
}

pub(super) fn scan_step(
    file: &DataFile,
    segment: &LogSegment,
    offset: u64,
    max_record_bytes: usize,
) -> Result<ScanStep, FileError> {
    if offset >= segment.len() {
        return Ok(ScanStep::End);
    }

    match read_record(file, segment, offset, max_record_bytes)? {
        Ok(record) => Ok(ScanStep::Record { offset, record }),
        Err(_) => Ok(ScanStep::Unreadable { from: offset }),
    }
}

/// Returns the offset just past the record that starts at `offset`.
pub(super) fn record_end(offset: u64, payload: &[u8]) -> u64 {
    offset + RECORD_HEADER_BYTES + payload.len() as u64
}

/// Returns whether a later record proves that the bytes at `from` were once durable.
pub(super) fn was_durable(
    file: &DataFile,
    segment: &LogSegment,
    from: u64,
    max_record_bytes: usize,
) -> Result<bool, FileError> {
    let mut search_from = from + 1;
    while let Some(offset) = find_record(file, segment, search_from, max_record_bytes)? {
        let Ok(record) = read_record(file, segment, offset, max_record_bytes)? else {
            return Ok(false);
        };
        if record.durable_position > segment.start_position + from {
            return Ok(true);
        }
        search_from = record_end(offset, &record.payload);
    }
    Ok(false)
}

/// Shortens a segment durably. With read-only access, the file itself stays as it is.
pub(super) fn truncate(
    segment: &LogSegment,
    new_len: u64,
    access: DiskAccess,
) -> Result<(), FileError> {
    access.if_writable(|| {
        let file = OpenOptions::new()
            .write(true)
            .open(&segment.path)
            .at("open", &segment.path)?;
        file.set_len(new_len).at("cut", &segment.path)?;
        file.sync_all().at("sync", &segment.path)
    })?;
    segment.valid_len.store(new_len, Ordering::Release);
    Ok(())
}

pub(super) fn segment_path(dir: &Path, base: u64) -> PathBuf {
    dir.join(format!("{base:020}.{EXTENSION}"))
}

pub(super) fn create_segment(
    dir: &Path,
    base: u64,
    access: DiskAccess,
) -> Result<Arc<LogSegment>, FileError> {
    let salt = u64::from_le_bytes(random_bytes());
    let mut header = [0; SEGMENT_HEADER_BYTES as usize];
    header[..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&base.to_le_bytes());
    header[16..24].copy_from_slice(&salt.to_le_bytes());
    let crc = crc32c::crc32c(&header[..24]);
    header[24..28].copy_from_slice(&crc.to_le_bytes());

    let path = segment_path(dir, base);
    access.if_writable(|| write_atomic(&path, &header))?;
    Ok(Arc::new(LogSegment {
        start_position: base,
        path,
        salt: Some(salt),
        valid_len: AtomicU64::new(SEGMENT_HEADER_BYTES),
        file: None,
    }))
}

pub(super) fn open_for_writing(
    segment: &LogSegment,
    access: DiskAccess,
) -> Result<(Arc<LogSegment>, Arc<DataFile>), FileError> {
    let file = access
        .open(&segment.path)
        .map(Arc::new)
        .at("open", &segment.path)?;
    let segment = LogSegment {
        start_position: segment.start_position,
        path: segment.path.clone(),
        salt: segment.salt,
        valid_len: AtomicU64::new(segment.len()),
        file: Some(Arc::clone(&file)),
    };
    Ok((Arc::new(segment), file))
}

/// Returns the segments in `dir` by the position of their first byte.
pub(super) fn list_segments(dir: &Path) -> Result<BTreeMap<u64, Arc<LogSegment>>, FileError> {
    let mut segments = BTreeMap::new();
    if !dir.try_exists().at("stat", dir)? {
        return Ok(segments);
    }

    for entry in fs::read_dir(dir).at("read directory", dir)? {
        let path = entry.at("read directory", dir)?.path();
        let base = path
            .file_name()
            .and_then(|name| name.to_str())
            .and_then(|name| name.strip_suffix(".log"))
            .and_then(|digits| digits.parse().ok());
        if let Some(base) = base {
            let file = File::open(&path).at("open", &path)?;
            let len = file.metadata().at("stat", &path)?.len();
            let salt = read_salt(&file, &path, base)?;
            let segment = LogSegment {
                start_position: base,
                path,
                salt,
                valid_len: AtomicU64::new(len),
                file: None,
            };
            segments.insert(base, Arc::new(segment));
        }
    }

    // A segment that ends before the next one starts has lost its tail. Give each segment the
    // length that it should have, so that the missing part shows as damage.
    let bases: Vec<u64> = segments.keys().copied().collect();
    for pair in bases.windows(2) {
        if let [base, next] = pair
            && let Some(segment) = segments.get(base)
        {
            segment.valid_len.store(next - base, Ordering::Release);
        }
    }
    Ok(segments)
}

/// Returns the salt from a segment's header, or `None` if the header is damaged.
pub(super) fn read_salt(file: &File, path: &Path, base: u64) -> Result<Option<u64>, FileError> {
    let mut header = [0; SEGMENT_HEADER_BYTES as usize];
    match file.read_exact_at(&mut header, 0) {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        other => other.at("read", path)?,
    }

    let is_intact = header[..8] == MAGIC
        && le64(&header[8..16]) == base
        && le32(&header[24..28]) == crc32c::crc32c(&header[..24]);
    Ok(is_intact.then(|| le64(&header[16..24])))
}
