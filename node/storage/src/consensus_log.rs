//! The log of consensus: the votes, proposals and locks that a validator must not forget.
//!
//! A thin layer over [`record_log`](super::record_log). Records are opaque here, but each carries
//! its epoch and height, so that a restart can read back those from its height on. A test reads all
//! of them to look for double signs.
//!
//! A segment is dropped once all of its heights lie more than [`KEPT_HEIGHTS`] below the newest.
//! Records hold whole blocks, so a busy chain keeps fewer heights: those in the last few megabytes,
//! and at least [`MIN_KEPT_HEIGHTS`].
//!
//! One record is never dropped: the *kept record*, which is the last one appended with
//! [`ConsensusLog::append_pinned`]. It lies in the log like any other, and also in a file of its own
//! (magic, CRC-32C, epoch, height, record). The sync that makes the record durable replaces that
//! file as a whole. A seal, a validator's promise to stop voting in an epoch, is such a record.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
};

use axolotl_common::{
    Epoch, Height,
    limits::{MAX_MAX_BLOCK_BYTES, MAX_MESSAGE_OVERHEAD, RLP_HEAD_BYTES},
    membership::MAX_RECORD_BYTES,
};
use axolotl_files::{read_if_exists, write_atomic};

use super::{
    DiskAccess,
    record_log::{
        LogOpenReport, LogScan, LogScanItem, RecordLog, RecordLogError, RecordLogOptions,
        RecordLogReader, UnreadableRange,
    },
};

/// How many heights below the newest keep their records while blocks are small.
pub const KEPT_HEIGHTS: u64 = 1_000;
/// How many heights below the newest keep their records whatever their size. A restart needs only
/// one height, since a block is durable before the next height begins. The others can restore
/// blocks that the block log has lost.
pub const MIN_KEPT_HEIGHTS: u64 = 32;
/// Within this many bytes at the end of the log, no record is dropped because of its size. They
/// hold [`KEPT_HEIGHTS`] of an idle chain with four validators. This is less than a full segment,
/// so that two segments are enough.
const KEPT_BYTES: u64 = 3 << 20;
/// The size of the largest record: a block of 8 MiB (the most that a genesis allows), the epoch
/// record that it carries, and the message around it.
pub const MAX_CONSENSUS_RECORD_BYTES: usize = 10 << 20;
const _: () = assert!(
    MAX_CONSENSUS_RECORD_BYTES
        >= MAX_MAX_BLOCK_BYTES as usize + MAX_RECORD_BYTES + RLP_HEAD_BYTES + MAX_MESSAGE_OVERHEAD,
    "the largest block that can be decided fits into a record"
);
/// Starting a segment delays a vote by three syncs. At this size, that happens once in about 30,000
/// transfers.
const SEGMENT_BYTES: u64 = 4 << 20;
/// The size of the epoch and the height at the start of each record.
const PREFIX_BYTES: usize = 16;
/// The file with the record that is never dropped.
const KEPT_FILE: &str = "kept";
const KEPT_MAGIC: &[u8] = b"AXKEPT1\0";

const OPTIONS: RecordLogOptions = RecordLogOptions {
    access: DiskAccess::ReadWrite,
    max_segment_bytes: SEGMENT_BYTES,
    max_record_bytes: MAX_CONSENSUS_RECORD_BYTES + PREFIX_BYTES,
};

/// A record of the consensus log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsensusRecord {
    /// Epoch that it belongs to.
    pub epoch: Epoch,
    /// Height that it belongs to.
    pub height: Height,
    /// The appended bytes.
    pub payload: Vec<u8>,
}

impl ConsensusRecord {
    fn read(mut payload: Vec<u8>) -> Option<Self> {
        let (epoch, height) = parse_prefix(&payload)?;
        payload.drain(..PREFIX_BYTES);
        Some(Self {
            epoch,
            height,
            payload,
        })
    }
}

fn parse_prefix(payload: &[u8]) -> Option<(Epoch, Height)> {
    let (epoch, rest) = payload.split_first_chunk()?;
    let (height, _) = rest.split_first_chunk()?;
    Some((
        Epoch(u64::from_le_bytes(*epoch)),
        Height(u64::from_le_bytes(*height)),
    ))
}

/// The consensus log of a data directory.
#[derive(Debug)]
pub struct ConsensusLog {
    log: RecordLog,
    options: RecordLogOptions,
    /// Height of the first record of each segment that has one.
    first_height_by_segment: BTreeMap<u64, Height>,
    /// The record that is never dropped.
    pinned_record: Option<ConsensusRecord>,
    pinned_record_path: PathBuf,
    /// Whether the kept record waits for its sync.
    is_pinned_record_unsynced: bool,
}

impl ConsensusLog {
    /// Opens or creates the log. Only the newest segment is verified here. The others are verified
    /// when they are read.
    ///
    /// # Errors
    /// When a file operation fails.
    pub fn open(dir: &Path) -> Result<(Self, LogOpenReport), RecordLogError> {
        Self::open_with(dir, OPTIONS)
    }

    /// Opens the log of a stopped node read-only.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn inspect(dir: &Path) -> Result<Self, RecordLogError> {
        let access = DiskAccess::ReadOnly;
        Ok(Self::open_with(dir, RecordLogOptions { access, ..OPTIONS })?.0)
    }

    fn open_with(
        dir: &Path,
        options: RecordLogOptions,
    ) -> Result<(Self, LogOpenReport), RecordLogError> {
        let (segments, _) = RecordLogReader::open(dir, options)?.bounds();
        let newest_segment = segments.last().copied().unwrap_or(0);
        let (log, mut report) = RecordLog::open(dir, options, newest_segment, &mut |_| {})?;

        let reader = log.reader();
        let mut first_height_by_segment = BTreeMap::new();
        for segment in reader.bounds().0 {
            if let Some(height) = first_height(&reader, segment)? {
                first_height_by_segment.insert(segment, height);
            }
        }

        let kept_path = dir.join(KEPT_FILE);
        let log = Self {
            log,
            options,
            first_height_by_segment,
            pinned_record: read_kept(&kept_path, &mut report)?,
            pinned_record_path: kept_path,
            is_pinned_record_unsynced: false,
        };
        Ok((log, report))
    }

    /// Appends a record. It is durable after [`Self::sync`], and can be read from then on.
    ///
    /// # Errors
    /// See [`RecordLog::append`].
    pub fn append(
        &mut self,
        epoch: Epoch,
        height: Height,
        bytes: &[u8],
    ) -> Result<(), RecordLogError> {
        let epoch_bytes = epoch.0.to_le_bytes();
        let height_bytes = height.0.to_le_bytes();
        self.log
            .append_buffered(&[&epoch_bytes, &height_bytes, bytes])?;

        // Prune only when this record is the first of its segment.
        let segment = self.log.active_segment_start();
        if let Entry::Vacant(first) = self.first_height_by_segment.entry(segment) {
            first.insert(height);
            self.drop_old(height)?;
        }
        Ok(())
    }

    /// Appends a record that is never dropped, replacing the previous one. It is durable after
    /// [`Self::sync`].
    ///
    /// # Errors
    /// See [`RecordLog::append`].
    pub fn append_pinned(
        &mut self,
        epoch: Epoch,
        height: Height,
        bytes: &[u8],
    ) -> Result<(), RecordLogError> {
        self.append(epoch, height, bytes)?;
        self.is_pinned_record_unsynced = true;
        self.pinned_record = Some(ConsensusRecord {
            epoch,
            height,
            payload: bytes.to_vec(),
        });
        Ok(())
    }

    /// Returns the record that is never dropped.
    pub fn kept(&self) -> Option<&ConsensusRecord> {
        self.pinned_record.as_ref()
    }

    /// Returns whether a kept record was written, but cannot be read.
    pub fn has_lost_pinned(&self) -> bool {
        self.pinned_record.is_none() && self.pinned_record_path.exists()
    }

    /// Makes everything appended so far durable.
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn sync(&mut self) -> Result<(), RecordLogError> {
        self.log.sync()?;

        if self.is_pinned_record_unsynced
            && let Some(kept) = &self.pinned_record
        {
            let payload = [
                &kept.epoch.0.to_le_bytes(),
                &kept.height.0.to_le_bytes(),
                &*kept.payload,
            ]
            .concat();
            let crc = crc32c::crc32c(&payload).to_le_bytes();
            let file = [KEPT_MAGIC, &crc, &payload].concat();
            write_atomic(&self.pinned_record_path, &file)?;
            self.is_pinned_record_unsynced = false;
        }
        Ok(())
    }

    /// Returns the records of `height` and above, in order, as a restart needs them. `None` stands
    /// for an unreadable part of the log that may have held such records.
    ///
    /// # Errors
    /// When a file operation fails.
    pub fn records_from(
        &self,
        height: Height,
    ) -> Result<Vec<Option<ConsensusRecord>>, RecordLogError> {
        // Heights only grow along the log, so the first segment of interest is the last one that
        // begins below `height`.
        let start_segment = self
            .first_height_by_segment
            .iter()
            .filter(|(_, first)| **first < height)
            .map(|(segment, _)| *segment)
            .next_back()
            .unwrap_or(0);
        let reader = self.log.reader();
        let mut records = Vec::new();

        // The segments at the start may have been pruned or deleted, and their records are unknown.
        let (segments, _) = reader.bounds();
        if segments.first().is_some_and(|first| *first > start_segment) {
            records.push(None);
        }

        for record in ConsensusRecords(reader.records(start_segment)) {
            match record {
                Ok(record) if record.height < height => {
                    // Heights only grow, so the gaps just before this record hid nothing wanted.
                    while records.pop_if(|last| last.is_none()).is_some() {}
                }
                Ok(record) => records.push(Some(record)),
                Err(RecordLogError::Damaged { .. }) => records.push(None),
                Err(error) => return Err(error),
            }
        }
        Ok(records)
    }

    /// Returns all records that are still in the log, oldest first.
    pub fn all(&self) -> ConsensusRecords {
        ConsensusRecords(self.log.reader().records(0))
    }

    /// Reads all records in a directory, without locking or changing anything. A log that is being
    /// written may seem damaged at its end.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn read_all(dir: &Path) -> Result<ConsensusRecords, RecordLogError> {
        Ok(ConsensusRecords(
            RecordLogReader::open(dir, OPTIONS)?.records(0),
        ))
    }

    /// Returns the size of the log on disk.
    pub fn total_bytes(&self) -> u64 {
        self.log.reader().total_bytes()
    }

    /// Drops the segments whose records are all too far below the `newest` height.
    fn drop_old(&mut self, newest: Height) -> Result<(), RecordLogError> {
        let end = self.log.end();
        let keep_from = |segment: u64| {
            let bytes_to_end = end.saturating_sub(segment);
            let kept_heights = if bytes_to_end >= KEPT_BYTES {
                MIN_KEPT_HEIGHTS
            } else {
                KEPT_HEIGHTS
            };
            Height(newest.0.saturating_sub(kept_heights))
        };

        // No height in a segment exceeds the first height of the next. So if a segment starts with
        // a height that need not be kept, all segments before it can be dropped.
        let droppable = self
            .first_height_by_segment
            .iter()
            .filter(|(segment, first)| **first < keep_from(**segment))
            .map(|(segment, _)| *segment)
            .next_back();
        if let Some(boundary) = droppable {
            self.log.drop_below(boundary)?;
            self.first_height_by_segment = self.first_height_by_segment.split_off(&boundary);
        }
        Ok(())
    }

    /// Returns the options with which the log was opened.
    pub fn options(&self) -> RecordLogOptions {
        self.options
    }
}

/// Reads the kept record. If it is damaged, adds that to the report and returns `None`.
fn read_kept(
    path: &Path,
    report: &mut LogOpenReport,
) -> Result<Option<ConsensusRecord>, RecordLogError> {
    let max_file_bytes = (MAX_CONSENSUS_RECORD_BYTES + PREFIX_BYTES) as u64 + 64;
    let Some(file) = read_if_exists(path, max_file_bytes)? else {
        return Ok(None);
    };

    let kept = file
        .strip_prefix(KEPT_MAGIC)
        .and_then(|rest| rest.split_first_chunk::<4>())
        .filter(|(crc, payload)| **crc == crc32c::crc32c(payload).to_le_bytes())
        .and_then(|(_, payload)| ConsensusRecord::read(payload.to_vec()));
    if kept.is_none() {
        report.damaged_ranges.push(UnreadableRange {
            segment_path: path.to_owned(),
            log_position: 0,
            length_bytes: file.len() as u64,
        });
    }
    Ok(kept)
}

/// Returns the height of the first readable record from the start of a segment on.
fn first_height(reader: &RecordLogReader, segment: u64) -> Result<Option<Height>, RecordLogError> {
    for item in reader.records(segment) {
        if let LogScanItem::Record(record) = item? {
            return Ok(parse_prefix(&record.payload).map(|(_, height)| height));
        }
    }
    Ok(None)
}

fn damaged(stretch: UnreadableRange) -> RecordLogError {
    RecordLogError::Damaged {
        path: stretch.segment_path,
        position: stretch.log_position,
        offset: 0,
        why: "records are unreadable",
    }
}

/// Iterator over a consensus log.
pub struct ConsensusRecords(LogScan);

impl Iterator for ConsensusRecords {
    type Item = Result<ConsensusRecord, RecordLogError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self.0.next()? {
            Err(e) => Err(e),
            Ok(LogScanItem::Damage(stretch)) => Err(damaged(stretch)),
            Ok(LogScanItem::Record(record)) => {
                let position = record.position;
                ConsensusRecord::read(record.payload).ok_or(RecordLogError::Damaged {
                    path: std::path::PathBuf::new(),
                    position,
                    offset: 0,
                    why: "a record without epoch and height",
                })
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const SMALL: RecordLogOptions = RecordLogOptions {
        access: DiskAccess::ReadWrite,
        max_segment_bytes: 2 << 10,
        max_record_bytes: 1 << 10,
    };

    fn open(dir: &Path) -> ConsensusLog {
        let (log, report) = ConsensusLog::open_with(dir, SMALL).unwrap();
        assert_eq!(report, LogOpenReport::default());
        log
    }

    impl ConsensusLog {
        fn records_of(&self, epoch: Epoch, height: Height) -> Result<Vec<Vec<u8>>, RecordLogError> {
            let records = self.records_from(height)?.into_iter().map(Option::unwrap);
            let wanted = records.filter(|record| (record.epoch, record.height) == (epoch, height));
            Ok(wanted.map(|record| record.payload).collect())
        }
    }

    #[test]
    fn records_of_a_height_are_read_back_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        for height in 1..=50u64 {
            for i in 0..5u8 {
                let epoch = Epoch(height / 20);
                log.append(epoch, Height(height), &[i; 50]).unwrap();
            }
            log.sync().unwrap();
        }
        let check = |log: &ConsensusLog| {
            for height in 1..=50u64 {
                let records = log.records_of(Epoch(height / 20), Height(height)).unwrap();
                let expected: Vec<_> = (0..5u8).map(|i| vec![i; 50]).collect();
                assert_eq!(records, expected, "height {height}");
                assert!(log.records_of(Epoch(9), Height(height)).unwrap().is_empty());
            }
            assert!(log.records_of(Epoch(2), Height(51)).unwrap().is_empty());
            assert_eq!(log.all().filter(Result::is_ok).count(), 250);
        };
        check(&log);
        drop(log);
        check(&open(dir.path()));
        assert_eq!(ConsensusLog::read_all(dir.path()).unwrap().count(), 250);
    }

    #[test]
    fn the_log_retains_between_1000_and_1200_heights() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        for height in 1..=5_000u64 {
            log.append(Epoch(0), Height(height), &[7; 30]).unwrap();
        }
        log.sync().unwrap();
        for reopened in [false, true] {
            if reopened {
                drop(log);
                log = open(dir.path());
            }
            let heights: Vec<_> = log.all().map(|r| r.unwrap().height.0).collect();
            assert!(heights.windows(2).all(|w| w[0] + 1 == w[1]));
            assert!((1_000..1_200).contains(&heights.len()), "{}", heights.len());
        }
    }

    #[test]
    fn large_blocks_reduce_the_retained_heights_but_not_below_the_minimum() {
        for (block_bytes, heights, most_segments) in [(64 << 10, 200, 2), (300 << 10, 70, 4)] {
            let dir = tempfile::tempdir().unwrap();
            let open = || ConsensusLog::open(dir.path()).unwrap().0;
            let (mut log, block) = (open(), vec![7; block_bytes]);
            for height in 1..=heights {
                log.append(Epoch(0), Height(height), &block).unwrap();
                log.append(Epoch(0), Height(height), b"vote").unwrap();
                assert!(
                    log.total_bytes() <= most_segments * SEGMENT_BYTES,
                    "height {height}"
                );
            }
            log.sync().unwrap();
            drop(log);
            let log = open();
            for height in [heights - MIN_KEPT_HEIGHTS, heights] {
                let records = log.records_of(Epoch(0), Height(height)).unwrap();
                assert_eq!(records.len(), 2, "height {height}");
                let from = log.records_from(Height(height)).unwrap();
                assert_eq!(from.len() as u64, 2 * (heights - height + 1));
            }
            // A chain that lost more than the log keeps still learns how far it had come.
            let from = log.records_from(Height(3)).unwrap();
            assert_eq!(from[0], None);
            let from: Vec<_> = from.into_iter().flatten().collect();
            assert!(from[0].height > Height(3));
            assert_eq!(from.last().unwrap().height, Height(heights));
        }
    }

    #[test]
    fn a_pinned_record_survives_the_pruning_of_its_segment() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        log.append(Epoch(0), Height(1), &[1; 30]).unwrap();
        log.append_pinned(Epoch(0), Height(1), b"sealed").unwrap();
        log.sync().unwrap();
        let expected = ConsensusRecord {
            epoch: Epoch(0),
            height: Height(1),
            payload: b"sealed".to_vec(),
        };
        assert_eq!(log.records_of(Epoch(0), Height(1)).unwrap().len(), 2);
        for height in 2..=5_000u64 {
            log.append(Epoch(1), Height(height), &[7; 30]).unwrap();
            if height % 1_000 == 0 {
                log.sync().unwrap();
                assert_eq!(log.kept(), Some(&expected), "height {height}");
                drop(log);
                log = open(dir.path());
            }
        }
        let in_log = log.all().any(|record| record.unwrap() == expected);
        assert!(!in_log, "its segment is long gone");
        assert_eq!(log.kept(), Some(&expected));
        // A later record replaces it, once it is durable.
        log.append_pinned(Epoch(1), Height(5_000), b"again")
            .unwrap();
        log.sync().unwrap();
        drop(log);
        let log = open(dir.path());
        assert_eq!(log.kept().unwrap().payload, b"again");
        assert_eq!(log.kept().unwrap().epoch, Epoch(1));
    }

    #[test]
    fn a_pinned_record_is_durable_only_after_a_sync_and_damage_to_it_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        log.append_pinned(Epoch(0), Height(1), b"first").unwrap();
        drop(log);
        assert_eq!(open(dir.path()).kept(), None);
        let mut log = open(dir.path());
        log.append_pinned(Epoch(0), Height(1), b"first").unwrap();
        log.sync().unwrap();
        drop(log);
        let path = dir.path().join(KEPT_FILE);
        let mut bytes = std::fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(&path, bytes).unwrap();
        let (log, report) = ConsensusLog::open_with(dir.path(), SMALL).unwrap();
        assert_eq!(log.kept(), None);
        assert_eq!(
            report.damaged_ranges.len(),
            1,
            "and so the node does not vote"
        );
        assert!(log.has_lost_pinned());
    }

    #[test]
    fn a_damaged_record_is_reported_as_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        for height in 1..=3u64 {
            log.append(Epoch(0), Height(height), &[7; 30]).unwrap();
            log.sync().unwrap();
        }
        drop(log);
        let path = dir.path().join(format!("{:020}.log", 0));
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[32 + 66 + 40] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        let (log, report) = ConsensusLog::open_with(dir.path(), SMALL).unwrap();
        assert_eq!(report.damaged_ranges.len(), 1);
        assert_matches!(log.records_from(Height(3)).unwrap()[..], [None, Some(_)]);
        assert_eq!(log.records_from(Height(4)).unwrap(), []);
        assert_eq!(log.all().filter(Result::is_err).count(), 1);
    }
}
