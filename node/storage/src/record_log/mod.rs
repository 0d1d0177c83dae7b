//! An append-only log of records, on which the block log and the consensus log stand.
//!
//! The log is a directory of segments. A *position* is a byte offset in the whole log; a segment is
//! named by the position of its first byte, so that a record is found by its position alone and old
//! segments can go without renumbering anything.
//!
//! ```text
//! segment: magic 8 | base 8 | salt 8 | crc32c 4 | zero 4 | records …
//! record:  marker 4 | crc32c 4 | length 4 | durable 8 | payload
//! ```
//!
//! Numbers are little-endian. The checksum covers salt, length, `durable` and payload. The salt is
//! random per segment and the marker is a part of it, so nothing that an attacker puts into a
//! payload reads as a record. `durable` is the position up to which the log was known to be on disk
//! when the record was written; it distinguishes two kinds of unreadable bytes:
//!
//! - **A torn tail**: bytes after the last sync that a crash left half written. No record behind them
//!   says that they were durable. They are cut when the log is opened, and reported.
//! - **Damage**: bytes that were durable once and are not what was written. They are reported with
//!   their position and length and never cut; the records behind them stay readable.
//!
//! A segment is created under another name, synced, renamed, and its directory synced. After a
//! failed write or sync the state on disk is unknown, so the log refuses all further use; the
//! process is expected to end.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axolotl_files::{At, FileError, sync_dir};
use parking_lot::RwLock;

use super::access::{Access, DataFile};

mod reader;
mod segment;
#[cfg(test)]
mod tests;

pub use reader::{Item, LogReader, Records};
pub use segment::RECORD_HEADER_BYTES;
use segment::{
    SEGMENT_HEADER_BYTES, ScanStep, Segment, after, checksum, create_segment, cut, find_record,
    list_segments, marker, open_for_writing, step, was_durable,
};

/// Records beyond this are written without waiting for the sync, and a write buffer that grew beyond it is freed.
const KEPT_BUFFER_BYTES: usize = 256 << 10;

/// A sync that takes this long is logged. A leader syncs the last block and its proposal within the propose timeout, 600 ms by default.
const SLOW_SYNC: Duration = Duration::from_millis(200);

/// How a log is opened.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// A segment that would grow beyond this is closed and a new one started.
    pub segment_bytes: u64,
    /// Largest payload of a record.
    pub max_record_bytes: usize,
    /// Whether writes reach the disk.
    pub access: Access,
}

/// An error of an operation on the log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file operation failed. After one that wrote, the log refuses everything.
    #[error(transparent)]
    File(#[from] FileError),
    /// A write or sync failed.
    #[error(transparent)]
    Write(Arc<FileError>),
    /// An earlier write or sync failed.
    #[error("the log is unusable after an earlier error: {0}")]
    Refused(Arc<FileError>),
    /// The record does not fit.
    #[error("a record of {bytes} bytes; 1 to {max} are allowed")]
    Size {
        /// Bytes of the payload.
        bytes: usize,
        /// Largest allowed.
        max: usize,
    },
    /// The record is missing or damaged.
    #[error("{} is damaged at byte {offset} (log position {position}): {why}", path.display())]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// Position in the log.
        position: u64,
        /// Offset in the segment.
        offset: u64,
        /// Cause.
        why: &'static str,
    },
}

impl LogError {
    /// Returns whether the process must end, because the state on disk is unknown.
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::File(_) | Self::Write(_) | Self::Refused(_))
    }
}

/// A stretch of the log that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The segment.
    pub path: PathBuf,
    /// Position in the log.
    pub position: u64,
    /// Bytes.
    pub bytes: u64,
}

/// Findings of opening a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenReport {
    /// The torn tail that was cut.
    pub cut: Option<Stretch>,
    /// Damage in the part that was scanned.
    pub damage: Vec<Stretch>,
}

/// A record read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Position in the log.
    pub position: u64,
    /// The appended payload.
    pub payload: Vec<u8>,
}

/// The writer of a log. The data directory's lock ensures that there is one per directory.
#[derive(Debug)]
pub struct RecordLog {
    dir: PathBuf,
    options: LogOptions,
    reader: LogReader,
    active: Arc<Segment>,
    file: Arc<DataFile>,
    /// Position up to which everything is on disk.
    durable: u64,
    /// Records that are not written yet.
    buffer: Vec<u8>,
    refused: Option<Arc<FileError>>,
}

impl RecordLog {
    /// Opens or creates the log in a directory. The records from position `scan_from` on (a
    /// record's or a segment's; 0 is everything) are verified and handed to `visit`; a torn tail is
    /// cut; the rest is synced, so that the node does not act on records that a power failure could
    /// remove.
    ///
    /// # Errors
    /// When a file operation fails. Damage is no error but part of the report.
    pub fn open(
        dir: &Path,
        options: LogOptions,
        scan_from: u64,
        visit: &mut dyn FnMut(Record),
    ) -> Result<(Self, OpenReport), LogError> {
        options.access.create_dir(dir)?;
        let mut segments = list_segments(dir)?;
        let mut report = OpenReport::default();
        let first = SEGMENT_HEADER_BYTES;
        for segment in segments.values() {
            let last = Some(&segment.base) == segments.keys().next_back();
            if segment.end() <= scan_from && !last {
                continue;
            }
            if segment.salt.is_none() {
                report.damage.push(segment.stretch(0, segment.len()));
                continue;
            }
            let file = segment.open()?;
            let mut offset = scan_from.saturating_sub(segment.base).max(first);
            if offset > segment.len() {
                offset = first;
            }
            loop {
                match step(&file, segment, offset, options.max_record_bytes)? {
                    ScanStep::End => break,
                    ScanStep::Record { offset: at, record } => {
                        offset = after(at, &record.payload);
                        visit(Record {
                            position: segment.base + at,
                            payload: record.payload,
                        });
                    }
                    ScanStep::Unreadable { from } => {
                        if last && !was_durable(&file, segment, from, options.max_record_bytes)? {
                            report.cut = Some(segment.stretch(from, segment.len()));
                            cut(segment, from, options.access)?;
                            break;
                        }
                        let next = find_record(&file, segment, from + 1, options.max_record_bytes)?;
                        offset = next.unwrap_or(segment.len());
                        report.damage.push(segment.stretch(from, offset));
                    }
                }
            }
        }
        let newest = match segments.values().next_back() {
            Some(segment) if segment.salt.is_some() => Arc::clone(segment),
            other => create_segment(dir, other.map_or(0, |s| s.end()), options.access)?,
        };
        let (active, file) = open_for_writing(&newest, options.access)?;
        file.sync_data().at("sync", &active.path)?;
        segments.insert(active.base, Arc::clone(&active));
        let log = Self {
            dir: dir.to_owned(),
            options,
            durable: active.end(),
            reader: LogReader {
                segments: Arc::new(RwLock::new(segments)),
                max_record_bytes: options.max_record_bytes,
            },
            active,
            file,
            buffer: Vec::new(),
            refused: None,
        };
        Ok((log, report))
    }

    /// Returns a reader.
    pub fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// Position behind the last record that is written.
    pub fn end(&self) -> u64 {
        self.active.end()
    }

    /// Position of the first byte of the segment that is written.
    pub fn segment(&self) -> u64 {
        self.active.base
    }

    /// Position up to which everything is on disk.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Appends a record made of parts; it is not durable before [`Self::sync`]. Returns its
    /// position.
    ///
    /// # Errors
    /// [`LogError::Size`] leaves the log as it was; every other error is final.
    pub fn append(&mut self, parts: &[&[u8]]) -> Result<u64, LogError> {
        let position = self.append_buffered(parts)?;
        self.write()?;
        Ok(position)
    }

    /// Appends a record that is written with those behind it: by the next [`Self::append`] or [`Self::sync`], or when
    /// enough have gathered. Until then no reader finds it, and the end of the process loses it. Returns its position.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn append_buffered(&mut self, parts: &[&[u8]]) -> Result<u64, LogError> {
        self.check()?;
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let max = self.options.max_record_bytes.min(u32::MAX as usize);
        if bytes == 0 || bytes > max {
            return Err(LogError::Size { bytes, max });
        }
        let total = RECORD_HEADER_BYTES + bytes as u64;
        let used = self.active.len() + self.buffer.len() as u64;
        if used > SEGMENT_HEADER_BYTES && used + total > self.options.segment_bytes {
            self.sync()?;
            self.begin_segment(self.active.end())?;
        }
        let salt = self.active.salt.unwrap_or_default();
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&marker(salt));
        self.buffer.extend_from_slice(&[0; 4]);
        self.buffer.extend_from_slice(&(bytes as u32).to_le_bytes());
        self.buffer.extend_from_slice(&self.durable.to_le_bytes());
        for part in parts {
            self.buffer.extend_from_slice(part);
        }
        let record = &mut self.buffer[start..];
        let (header, payload) = record.split_at(RECORD_HEADER_BYTES as usize);
        let crc = checksum(salt, &header[8..], payload);
        record[4..8].copy_from_slice(&crc.to_le_bytes());

        let position = self.active.end() + start as u64;
        if self.buffer.len() > KEPT_BUFFER_BYTES {
            self.write()?;
        }
        Ok(position)
    }

    /// Writes the records that have gathered.
    fn write(&mut self) -> Result<(), LogError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let offset = self.active.len();
        let written = self.file.write_all_at(&self.buffer, offset);
        self.guard(written, "write")?;
        let end = offset + self.buffer.len() as u64;
        self.active.len.store(end, Ordering::Release);
        if self.buffer.capacity() > KEPT_BUFFER_BYTES {
            self.buffer = Vec::new();
        } else {
            self.buffer.clear();
        }
        Ok(())
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// Every error is final.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.check()?;
        self.write()?;
        if self.durable < self.active.end() {
            let began = Instant::now();
            let synced = self.file.sync_data();
            self.guard(synced, "sync")?;
            let took = began.elapsed();
            if took >= SLOW_SYNC {
                let (log, took_ms) = (self.dir.display(), took.as_millis());
                tracing::warn!(%log, took_ms, "slow fsync is delaying votes; check what else writes to this disk");
            }
            self.durable = self.active.end();
        }
        Ok(())
    }

    /// Removes the segments that end at or below a position; never the one that is written.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn drop_below(&mut self, position: u64) -> Result<(), LogError> {
        let old: Vec<_> = self
            .reader
            .snapshot()
            .into_iter()
            .filter(|segment| segment.end() <= position && segment.base != self.active.base)
            .collect();
        if old.is_empty() || self.options.access == Access::ReadOnly {
            return Ok(());
        }
        for segment in &old {
            fs::remove_file(&segment.path).at("remove", &segment.path)?;
            let mut segments = self.reader.segments.write();
            segments.remove(&segment.base);
        }
        Ok(sync_dir(&self.dir)?)
    }

    /// Continues at `position` if the log has lost its tail up to there; the gap reads as damage. A checkpoint or an index may still
    /// name the lost positions, so new records must not reuse them.
    ///
    /// # Errors
    /// Every error is final.
    pub fn skip_to(&mut self, position: u64) -> Result<(), LogError> {
        self.sync()?;
        if position > self.end() {
            self.begin_segment(position)?;
        }
        Ok(())
    }

    fn begin_segment(&mut self, base: u64) -> Result<(), LogError> {
        let access = self.options.access;
        let next = create_segment(&self.dir, base, access)
            .and_then(|segment| open_for_writing(&segment, access));
        let (segment, file) = match next {
            Ok(next) => next,
            Err(e) => return Err(self.refuse(e)),
        };
        let closed = Arc::new(Segment {
            base: self.active.base,
            path: self.active.path.clone(),
            salt: self.active.salt,
            len: AtomicU64::new(base - self.active.base),
            // Records in an overlay would be lost with its handle.
            file: self
                .active
                .file
                .clone()
                .filter(|_| access == Access::ReadOnly),
        });
        let mut segments = self.reader.segments.write();
        segments.insert(closed.base, closed);
        segments.insert(segment.base, Arc::clone(&segment));
        drop(segments);
        self.durable = segment.end();
        self.active = segment;
        self.file = file;
        Ok(())
    }

    /// Makes every further write fail, as on a broken disk: the log writes through a read-only handle. For
    /// tests.
    ///
    /// # Errors
    /// When the segment cannot be opened.
    pub fn break_writes(&mut self) -> Result<(), LogError> {
        let file = File::open(&self.active.path).at("open", &self.active.path)?;
        self.file = Arc::new(DataFile::Direct(file));
        Ok(())
    }

    fn check(&self) -> Result<(), LogError> {
        match &self.refused {
            Some(why) => Err(LogError::Refused(Arc::clone(why))),
            None => Ok(()),
        }
    }

    fn guard(&mut self, result: io::Result<()>, action: &'static str) -> Result<(), LogError> {
        result
            .at(action, &self.active.path)
            .map_err(|error| self.refuse(error))
    }

    /// Makes the log refuse all further use for this reason.
    fn refuse(&mut self, error: FileError) -> LogError {
        let error = Arc::new(error);
        self.refused = Some(Arc::clone(&error));
        LogError::Write(error)
    }
}
