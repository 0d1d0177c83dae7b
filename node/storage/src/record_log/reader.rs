//! Reading a log.

use std::{
    collections::{BTreeMap, VecDeque},
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::RwLock;

use super::{
    RecordLogEntry, RecordLogError, RecordLogOptions, UnreadableRange,
    segment::{
        LogSegment, SEGMENT_HEADER_BYTES, ScanStep, find_record, list_segments, read_record,
        record_end, scan_step,
    },
};
use crate::access::DataFile;

/// Reads a log, also while it is written.
#[derive(Clone, Debug)]
pub struct RecordLogReader {
    /// The segments by the position of their first byte.
    pub(super) segments: Arc<RwLock<BTreeMap<u64, Arc<LogSegment>>>>,
    pub(super) max_record_bytes: usize,
}

impl RecordLogReader {
    /// Opens a log only for reading: nothing is locked, cut or created. This is for tools and tests
    /// that read the log of a node that may be running.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn open(dir: &Path, options: RecordLogOptions) -> Result<Self, RecordLogError> {
        let segments = list_segments(dir)?;
        Ok(Self {
            segments: Arc::new(RwLock::new(segments)),
            max_record_bytes: options.max_record_bytes,
        })
    }

    /// Returns the current segments, oldest first.
    pub(super) fn snapshot(&self) -> Vec<Arc<LogSegment>> {
        let segments = self.segments.read();
        segments.values().cloned().collect()
    }

    fn segment_of(&self, position: u64) -> Option<Arc<LogSegment>> {
        let segments = self.segments.read();
        let (_, segment) = segments.range(..=position).next_back()?;
        (position < segment.end()).then(|| Arc::clone(segment))
    }

    /// Returns the payload of the record at a position.
    ///
    /// # Errors
    /// [`RecordLogError::Damaged`] when there is no whole record there.
    pub fn read(&self, position: u64) -> Result<Vec<u8>, RecordLogError> {
        let Some(segment) = self.segment_of(position) else {
            return Err(RecordLogError::Damaged {
                path: PathBuf::new(),
                position,
                offset: 0,
                why: "no segment holds this position",
            });
        };

        let offset = position - segment.start_position;
        let file = segment.open()?;
        match read_record(&file, &segment, offset, self.max_record_bytes)? {
            Ok(record) => Ok(record.payload),
            Err(why) => Err(segment.damaged(offset, why)),
        }
    }

    /// Returns the position at which each segment starts, and the end of the log.
    pub fn bounds(&self) -> (Vec<u64>, u64) {
        let segments = self.segments.read();
        let end = segments.values().next_back().map_or(0, |s| s.end());
        (segments.keys().copied().collect(), end)
    }

    /// Returns the records from `from` on, which must be the position of a record or a segment.
    /// Damage is yielded as an item, followed by the records after it. While the log is being
    /// written, a torn tail looks like damage at the end.
    pub fn records(&self, from: u64) -> LogScan {
        LogScan {
            segments: self
                .snapshot()
                .into_iter()
                .filter(|segment| segment.end() > from)
                .collect(),
            current_segment: None,
            start_position: from,
            max_record_bytes: self.max_record_bytes,
        }
    }

    /// Returns the total size of all segments.
    pub fn total_bytes(&self) -> u64 {
        self.snapshot().iter().map(|s| s.len()).sum()
    }
}

/// An item of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogScanItem {
    /// A record.
    Record(RecordLogEntry),
    /// Bytes that cannot be read.
    Damage(UnreadableRange),
}

/// Iterator over the records of a log.
pub struct LogScan {
    segments: VecDeque<Arc<LogSegment>>,
    /// The segment that is being scanned, its file, and the offset of the next record.
    current_segment: Option<(Arc<LogSegment>, Arc<DataFile>, u64)>,
    start_position: u64,
    max_record_bytes: usize,
}

impl LogScan {
    fn advance(&mut self) -> Result<Option<LogScanItem>, RecordLogError> {
        loop {
            if self.current_segment.is_none() {
                let Some(segment) = self.segments.pop_front() else {
                    return Ok(None);
                };
                if segment.salt.is_none() {
                    return Ok(Some(LogScanItem::Damage(segment.stretch(0, segment.len()))));
                }
                let offset = self
                    .start_position
                    .saturating_sub(segment.start_position)
                    .max(SEGMENT_HEADER_BYTES);
                let file = segment.open()?;
                self.current_segment = Some((segment, file, offset));
            }
            let Some((segment, file, offset)) = &mut self.current_segment else {
                return Ok(None);
            };

            match scan_step(file, segment, *offset, self.max_record_bytes)? {
                ScanStep::End => self.current_segment = None,
                ScanStep::Record {
                    offset: record_offset,
                    record,
                } => {
                    *offset = record_end(record_offset, &record.payload);
                    return Ok(Some(LogScanItem::Record(RecordLogEntry {
                        position: segment.start_position + record_offset,
                        payload: record.payload,
                    })));
                }
                ScanStep::Unreadable { from } => {
                    let next = find_record(file, segment, from + 1, self.max_record_bytes)?;
                    *offset = next.unwrap_or(segment.len());
                    return Ok(Some(LogScanItem::Damage(segment.stretch(from, *offset))));
                }
            }
        }
    }
}

impl Iterator for LogScan {
    type Item = Result<LogScanItem, RecordLogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.advance();
        if item.is_err() {
            self.segments.clear();
            self.current_segment = None;
        }
        item.transpose()
    }
}
