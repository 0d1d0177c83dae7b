//! An append-only log of records, on which the block log and the consensus log are built.
//!
//! The log is a directory of segments. A *position* is a byte offset in the whole log; a segment is
//! named by the position of its first byte, so that a record is found by its position alone and old
//! segments can be removed without renumbering anything.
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
//! - **A torn tail**: bytes after the last sync that a crash left half written. No later record
//!   says that they were durable. They are cut when the log is opened, and reported.
//! - **Damage**: bytes that were durable once and are not what was written. They are reported with
//!   their position and length and never cut; the records after them stay readable.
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

use super::access::{DataFile, DiskAccess};

mod reader;
mod segment;
#[cfg(test)]
mod tests;

pub use reader::{LogScan, LogScanItem, RecordLogReader};
pub use segment::RECORD_HEADER_BYTES;
use segment::{
    LogSegment, SEGMENT_HEADER_BYTES, ScanStep, checksum, create_segment, find_record,
    list_segments, marker, open_for_writing, record_end, scan_step, truncate, was_durable,
};

/// Once the write buffer exceeds this size, it is written without waiting for the next sync, and
/// its memory is freed.
const MAX_BUFFER_BYTES: usize = 256 << 10;

/// A sync that takes this long is logged. A leader syncs the last block and its proposal within the
/// propose timeout, 600 ms by default.
const SLOW_SYNC_THRESHOLD: Duration = Duration::from_millis(200);

/// How a log is opened.
#[derive(Clone, Copy, Debug)]
pub struct RecordLogOptions {
    /// A segment that would grow beyond this is closed and a new one started.
    pub max_segment_bytes: u64,
    /// Largest payload of a record.
    pub max_record_bytes: usize,
    /// Whether writes reach the disk.
    pub access: DiskAccess,
}

/// An error of an operation on the log.
#[derive(Debug, thiserror::Error)]
pub enum RecordLogError {
    /// A file operation failed. If it was a write, the log refuses all further use.
    #[error(transparent)]
    File(#[from] FileError),
    /// A write or sync failed.
    #[error(transparent)]
    Write(Arc<FileError>),
    /// An earlier write or sync failed.
    #[error("the log is unusable after an earlier error: {0}")]
    Refused(Arc<FileError>),
    /// The payload is empty or too large.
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
        path: PathBuf,
        /// Position in the log.
        position: u64,
        /// Offset in the segment.
        offset: u64,
        why: &'static str,
    },
}

impl RecordLogError {
    /// Returns whether the process must end, because the state on disk is unknown.
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::File(_) | Self::Write(_) | Self::Refused(_))
    }
}

/// A range of bytes in the log that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableRange {
    pub segment_path: PathBuf,
    /// Position in the log.
    pub log_position: u64,
    /// The length of the range.
    pub length_bytes: u64,
}

/// The problems that were found while opening a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOpenReport {
    /// The torn tail that was cut.
    pub truncated_tail: Option<UnreadableRange>,
    /// Damage in the part that was scanned.
    pub damaged_ranges: Vec<UnreadableRange>,
}

/// A record read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLogEntry {
    /// Position in the log.
    pub position: u64,
    /// The appended payload.
    pub payload: Vec<u8>,
}

/// The writer of a log. The data directory's lock ensures that there is one per directory.
#[derive(Debug)]
pub struct RecordLog {
    dir: PathBuf,
    options: RecordLogOptions,
    reader: RecordLogReader,
    /// The segment to which records are appended.
    active_segment: Arc<LogSegment>,
    active_file: Arc<DataFile>,
    /// Position up to which everything is on disk.
    durable_position: u64,
    /// Records that are not written yet.
    write_buffer: Vec<u8>,
    /// The failed write or sync after which the log refuses all further use.
    fatal_error: Option<Arc<FileError>>,
}

impl RecordLog {
    /// Opens or creates the log in a directory. Verifies the records from `scan_from` on, and
    /// passes them to `visit`. `scan_from` is the position of a record or a segment, or 0 for the
    /// whole log. A torn tail is cut. The rest is synced, so that the node does not act on records
    /// that a power failure could remove.
    ///
    /// # Errors
    /// When a file operation fails. Damage is not an error: it is listed in the report.
    pub fn open(
        dir: &Path,
        options: RecordLogOptions,
        scan_from: u64,
        visit: &mut dyn FnMut(RecordLogEntry),
    ) -> Result<(Self, LogOpenReport), RecordLogError> {
        options.access.create_dir(dir)?;
        let mut segments = list_segments(dir)?;
        let mut report = LogOpenReport::default();

        for segment in segments.values() {
            let is_last = Some(&segment.start_position) == segments.keys().next_back();
            if segment.end() <= scan_from && !is_last {
                continue;
            }
            if segment.salt.is_none() {
                report
                    .damaged_ranges
                    .push(segment.stretch(0, segment.len()));
                continue;
            }

            let file = segment.open()?;
            let mut offset = scan_from
                .saturating_sub(segment.start_position)
                .max(SEGMENT_HEADER_BYTES);
            if offset > segment.len() {
                // The log ends before `scan_from`, so scan the whole of its last segment.
                offset = SEGMENT_HEADER_BYTES;
            }

            loop {
                match scan_step(&file, segment, offset, options.max_record_bytes)? {
                    ScanStep::End => break,
                    ScanStep::Record {
                        offset: record_offset,
                        record,
                    } => {
                        offset = record_end(record_offset, &record.payload);
                        visit(RecordLogEntry {
                            position: segment.start_position + record_offset,
                            payload: record.payload,
                        });
                    }
                    ScanStep::Unreadable { from } => {
                        let is_torn_tail = is_last
                            && !was_durable(&file, segment, from, options.max_record_bytes)?;
                        if is_torn_tail {
                            report.truncated_tail = Some(segment.stretch(from, segment.len()));
                            truncate(segment, from, options.access)?;
                            break;
                        }

                        // This is damage: report it, and resume at the next readable record.
                        let next = find_record(&file, segment, from + 1, options.max_record_bytes)?;
                        offset = next.unwrap_or(segment.len());
                        report.damaged_ranges.push(segment.stretch(from, offset));
                    }
                }
            }
        }

        // Append to the last segment, unless there is none or its header is unreadable.
        let newest = match segments.values().next_back() {
            Some(segment) if segment.salt.is_some() => Arc::clone(segment),
            other => create_segment(dir, other.map_or(0, |s| s.end()), options.access)?,
        };
        let (active, file) = open_for_writing(&newest, options.access)?;
        file.sync_data().at("sync", &active.path)?;
        segments.insert(active.start_position, Arc::clone(&active));

        let log = Self {
            dir: dir.to_owned(),
            options,
            durable_position: active.end(),
            reader: RecordLogReader {
                segments: Arc::new(RwLock::new(segments)),
                max_record_bytes: options.max_record_bytes,
            },
            active_segment: active,
            active_file: file,
            write_buffer: Vec::new(),
            fatal_error: None,
        };
        Ok((log, report))
    }

    /// Returns a reader.
    pub fn reader(&self) -> RecordLogReader {
        self.reader.clone()
    }

    /// Returns the position after the last record that was written to the file.
    pub fn end(&self) -> u64 {
        self.active_segment.end()
    }

    /// Returns the position of the first byte of the active segment, to which records are appended.
    pub fn active_segment_start(&self) -> u64 {
        self.active_segment.start_position
    }

    /// Returns the position up to which everything is on disk.
    pub fn durable(&self) -> u64 {
        self.durable_position
    }

    /// Appends the concatenation of `parts` as one record, and returns its position. The record is
    /// not durable before [`Self::sync`].
    ///
    /// # Errors
    /// [`RecordLogError::Size`] leaves the log as it was; every other error is fatal.
    pub fn append(&mut self, parts: &[&[u8]]) -> Result<u64, RecordLogError> {
        let position = self.append_buffered(parts)?;
        self.write_buffer()?;
        Ok(position)
    }

    /// Appends a record to the write buffer, and returns its position. The buffer is written by the
    /// next [`Self::append`] or [`Self::sync`], or when it is full. Until then readers do not find
    /// the record, and it is lost if the process exits.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn append_buffered(&mut self, parts: &[&[u8]]) -> Result<u64, RecordLogError> {
        self.check_usable()?;
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let max = self.options.max_record_bytes.min(u32::MAX as usize);
        if bytes == 0 || bytes > max {
            return Err(RecordLogError::Size { bytes, max });
        }

        // An empty segment takes any record, even one that exceeds the segment size.
        let record_bytes = RECORD_HEADER_BYTES + bytes as u64;
        let used_bytes = self.active_segment.len() + self.write_buffer.len() as u64;
        let has_records = used_bytes > SEGMENT_HEADER_BYTES;
        if has_records && used_bytes + record_bytes > self.options.max_segment_bytes {
            self.sync()?;
            self.begin_segment(self.active_segment.end())?;
        }

        // Encode the record with a zero checksum, which is filled in below.
        let salt = self.active_segment.salt.unwrap_or_default();
        let start = self.write_buffer.len();
        self.write_buffer.extend_from_slice(&marker(salt));
        self.write_buffer.extend_from_slice(&[0; 4]);
        self.write_buffer
            .extend_from_slice(&(bytes as u32).to_le_bytes());
        self.write_buffer
            .extend_from_slice(&self.durable_position.to_le_bytes());
        for part in parts {
            self.write_buffer.extend_from_slice(part);
        }

        let record = &mut self.write_buffer[start..];
        let (header, payload) = record.split_at(RECORD_HEADER_BYTES as usize);
        let crc = checksum(salt, &header[8..], payload);
        record[4..8].copy_from_slice(&crc.to_le_bytes());

        let position = self.active_segment.end() + start as u64;
        if self.write_buffer.len() > MAX_BUFFER_BYTES {
            self.write_buffer()?;
        }
        Ok(position)
    }

    /// Writes the buffered records to the active segment.
    fn write_buffer(&mut self) -> Result<(), RecordLogError> {
        if self.write_buffer.is_empty() {
            return Ok(());
        }

        let offset = self.active_segment.len();
        let written = self.active_file.write_all_at(&self.write_buffer, offset);
        self.refuse_on_error(written, "write")?;
        let end = offset + self.write_buffer.len() as u64;
        self.active_segment.valid_len.store(end, Ordering::Release);

        if self.write_buffer.capacity() > MAX_BUFFER_BYTES {
            self.write_buffer = Vec::new();
        } else {
            self.write_buffer.clear();
        }
        Ok(())
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// Every error is fatal.
    pub fn sync(&mut self) -> Result<(), RecordLogError> {
        self.check_usable()?;
        self.write_buffer()?;

        if self.durable_position < self.active_segment.end() {
            let started_at = Instant::now();
            let synced = self.active_file.sync_data();
            self.refuse_on_error(synced, "sync")?;

            let took = started_at.elapsed();
            if took >= SLOW_SYNC_THRESHOLD {
                let log = self.dir.display();
                let took_ms = took.as_millis();
                tracing::warn!(%log, took_ms, "slow fsync is delaying votes; check what else writes to this disk");
            }
            self.durable_position = self.active_segment.end();
        }
        Ok(())
    }

    /// Removes the segments that end at or below `position`, except the active segment.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn drop_below(&mut self, position: u64) -> Result<(), RecordLogError> {
        let old_segments: Vec<_> = self
            .reader
            .snapshot()
            .into_iter()
            .filter(|segment| {
                segment.end() <= position
                    && segment.start_position != self.active_segment.start_position
            })
            .collect();
        if old_segments.is_empty() || self.options.access == DiskAccess::ReadOnly {
            return Ok(());
        }

        for segment in &old_segments {
            fs::remove_file(&segment.path).at("remove", &segment.path)?;
            let mut segments = self.reader.segments.write();
            segments.remove(&segment.start_position);
        }
        Ok(sync_dir(&self.dir)?)
    }

    /// Continues at `position` if the log has lost its tail up to there; the gap reads as damage. A
    /// checkpoint or an index may still name the lost positions, so new records must not reuse
    /// them.
    ///
    /// # Errors
    /// Every error is fatal.
    pub fn skip_to(&mut self, position: u64) -> Result<(), RecordLogError> {
        self.sync()?;
        if position > self.end() {
            self.begin_segment(position)?;
        }
        Ok(())
    }

    /// Closes the active segment, and starts a new one at position `base`.
    fn begin_segment(&mut self, base: u64) -> Result<(), RecordLogError> {
        let access = self.options.access;
        let next = create_segment(&self.dir, base, access)
            .and_then(|segment| open_for_writing(&segment, access));
        let (segment, file) = match next {
            Ok(next) => next,
            Err(e) => return Err(self.refuse(e)),
        };

        // The closed segment reaches up to `base`, so that a skipped gap reads as damage.
        let closed = Arc::new(LogSegment {
            start_position: self.active_segment.start_position,
            path: self.active_segment.path.clone(),
            salt: self.active_segment.salt,
            valid_len: AtomicU64::new(base - self.active_segment.start_position),
            // A read-only log keeps its writes in an overlay, which would be lost with the handle.
            file: self
                .active_segment
                .file
                .clone()
                .filter(|_| access == DiskAccess::ReadOnly),
        });
        let mut segments = self.reader.segments.write();
        segments.insert(closed.start_position, closed);
        segments.insert(segment.start_position, Arc::clone(&segment));
        drop(segments);

        self.durable_position = segment.end();
        self.active_segment = segment;
        self.active_file = file;
        Ok(())
    }

    /// Makes every further write fail, as on a broken disk: the log writes through a read-only
    /// handle. For tests.
    ///
    /// # Errors
    /// When the segment cannot be opened.
    pub fn break_writes(&mut self) -> Result<(), RecordLogError> {
        let file = File::open(&self.active_segment.path).at("open", &self.active_segment.path)?;
        self.active_file = Arc::new(DataFile::Direct(file));
        Ok(())
    }

    /// Fails if an earlier write or sync failed.
    fn check_usable(&self) -> Result<(), RecordLogError> {
        match &self.fatal_error {
            Some(why) => Err(RecordLogError::Refused(Arc::clone(why))),
            None => Ok(()),
        }
    }

    /// Makes the log refuse all further use if `result` is an error.
    fn refuse_on_error(
        &mut self,
        result: io::Result<()>,
        action: &'static str,
    ) -> Result<(), RecordLogError> {
        result
            .at(action, &self.active_segment.path)
            .map_err(|error| self.refuse(error))
    }

    /// Makes the log refuse all further use because of `error`.
    fn refuse(&mut self, error: FileError) -> RecordLogError {
        let error = Arc::new(error);
        self.fatal_error = Some(Arc::clone(&error));
        RecordLogError::Write(error)
    }
}
