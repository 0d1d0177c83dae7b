//! An external merge sort, for more records than fit into memory. Sorted batches, called *runs*, go
//! to a file, and are merged while they are read.
//!
//! A small number of records never touches the disk. The file has no name: it is gone when the
//! process ends.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Cursor, Read, Write},
    mem,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use axolotl_files::{At, FileError};

/// The memory for buffered records, and later for the buffers through which the runs are read. Two
/// sorters with their indices, and a batch of the state store, stay below 64 MiB.
const RUN_BYTES: usize = 12 << 20;
/// The smallest read buffer of a run. At this size some 3,000 runs, or 36 GiB of records, share
/// [`RUN_BYTES`].
const MIN_READ_BYTES: usize = 4 << 10;
/// The largest read buffer of a run.
const MAX_READ_BYTES: usize = 64 << 10;

/// A key and its value.
pub type Record = (Vec<u8>, Vec<u8>);

/// Collects records in any order, to return them sorted by key.
#[derive(Debug)]
pub struct ExternalSorter {
    directory: PathBuf,
    target_run_bytes: usize,
    /// The keys and values that have not been written to a run yet.
    record_buffer: Vec<u8>,
    /// Where each record lies in `records`.
    record_spans: Vec<RecordSpan>,
    /// The runs, one after the other.
    runs_file: Option<Arc<File>>,
    /// The offset in `file` at which each run ends.
    run_end_offsets: Vec<u64>,
}

/// The offsets of a record in the sorter's buffer. Its key ends where its value starts.
#[derive(Clone, Copy, Debug)]
struct RecordSpan {
    key_start: usize,
    value_start: usize,
    end: usize,
}

impl ExternalSorter {
    /// Creates an empty sorter that writes its runs to a file in `directory`.
    pub fn new(directory: &Path) -> Self {
        Self::with_runs(directory, RUN_BYTES)
    }

    /// Creates an empty sorter whose runs have about `run_bytes` bytes.
    pub(crate) fn with_runs(directory: &Path, run_bytes: usize) -> Self {
        Self {
            directory: directory.to_owned(),
            target_run_bytes: run_bytes,
            record_buffer: Vec::new(),
            record_spans: Vec::new(),
            runs_file: None,
            run_end_offsets: Vec::new(),
        }
    }

    /// Adds a record.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), FileError> {
        let start = self.record_buffer.len();
        let length = key.len() + value.len();
        let needed_bytes = start + length + self.record_spans.len() * size_of::<RecordSpan>();
        if !self.record_spans.is_empty() && needed_bytes > self.target_run_bytes {
            self.write_run()?;
            return self.push(key, value);
        }

        self.record_buffer.extend_from_slice(key);
        self.record_buffer.extend_from_slice(value);
        self.record_spans.push(RecordSpan {
            key_start: start,
            value_start: start + key.len(),
            end: start + length,
        });
        Ok(())
    }

    /// Returns the records in key order. Records with equal keys keep the order in which they were
    /// added.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sorted(mut self) -> Result<SortedRecords, FileError> {
        let directory = self.directory.clone();
        let mut runs: Vec<Box<dyn BufRead>> = Vec::new();
        if self.runs_file.is_none() {
            let mut run = Vec::new();
            self.drain_sorted_to(&mut run).at("sort in", &directory)?;
            runs.push(Box::new(Cursor::new(run)));
        } else {
            self.write_run()?;
        }

        // Free the record buffer, because the read buffers take over its share of memory.
        drop(mem::take(&mut self.record_buffer));
        drop(mem::take(&mut self.record_spans));
        if let Some(file) = &self.runs_file {
            let capacity = self.target_run_bytes / self.run_end_offsets.len().max(1);
            let capacity = capacity.clamp(MIN_READ_BYTES, MAX_READ_BYTES);
            let mut position = 0;
            for end in &self.run_end_offsets {
                let run = SortedRunReader {
                    file: Arc::clone(file),
                    position,
                    end: *end,
                };
                runs.push(Box::new(BufReader::with_capacity(capacity, run)));
                position = *end;
            }
        }

        let mut sorted = SortedRecords {
            directory,
            runs,
            run_heads: BinaryHeap::new(),
        };
        for run in 0..sorted.runs.len() {
            sorted.advance_run(run)?;
        }
        Ok(sorted)
    }

    /// Moves the buffered records to the file, as one sorted run.
    fn write_run(&mut self) -> Result<(), FileError> {
        let file = match &self.runs_file {
            Some(file) => Arc::clone(file),
            None => {
                let file = Arc::new(nameless_file(&self.directory)?);
                Arc::clone(self.runs_file.insert(file))
            }
        };

        let directory = self.directory.clone();
        let mut out = BufWriter::with_capacity(MAX_READ_BYTES, &*file);
        self.drain_sorted_to(&mut out)
            .and_then(|()| out.flush())
            .at("write a file for sorting in", &directory)?;
        drop(out);

        let end = file.metadata().at("stat a file in", &directory)?.len();
        self.run_end_offsets.push(end);
        Ok(())
    }

    /// Writes the buffered records in key order, and empties the buffer.
    fn drain_sorted_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let records = &self.record_buffer;
        let key = |span: &RecordSpan| &records[span.key_start..span.value_start];
        self.record_spans.sort_by(|a, b| key(a).cmp(key(b)));

        // On disk, a record is the length of its key, the length of its value, and then both.
        for span in &self.record_spans {
            out.write_all(&(span.value_start - span.key_start).to_le_bytes())?;
            out.write_all(&(span.end - span.value_start).to_le_bytes())?;
            out.write_all(&records[span.key_start..span.end])?;
        }
        self.record_spans.clear();
        self.record_buffer.clear();
        Ok(())
    }
}

/// Creates a file without a name, for appends.
fn nameless_file(directory: &Path) -> Result<File, FileError> {
    let file = tempfile::Builder::new()
        .prefix("sorting")
        .append(true)
        .tempfile_in(directory);
    Ok(file.at("create a file in", directory)?.into_file())
}

/// Reads one run from the file that all runs share.
struct SortedRunReader {
    file: Arc<File>,
    position: u64,
    end: u64,
}

impl Read for SortedRunReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining_bytes = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let max_bytes = remaining_bytes.min(buffer.len());
        let bytes_read = self.file.read_at(&mut buffer[..max_bytes], self.position)?;
        self.position += bytes_read as u64;
        Ok(bytes_read)
    }
}

/// Records in the order of their keys.
pub struct SortedRecords {
    directory: PathBuf,
    runs: Vec<Box<dyn BufRead>>,
    /// The next record of each run, with the lowest key on top.
    run_heads: BinaryHeap<Reverse<RunHead>>,
}

/// The key, the run's index and the value. The index breaks ties between equal keys, which keeps
/// the sort stable.
type RunHead = (Vec<u8>, usize, Vec<u8>);

impl SortedRecords {
    /// Returns the directory of the file with the runs.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the next record; `None` after the last one.
    ///
    /// # Errors
    /// When the disk fails.
    #[allow(clippy::should_implement_trait, reason = "reading can fail")]
    pub fn next(&mut self) -> Result<Option<Record>, FileError> {
        let Some(Reverse((key, run, value))) = self.run_heads.pop() else {
            return Ok(None);
        };
        self.advance_run(run)?;
        Ok(Some((key, value)))
    }

    /// Reads the next record of a run, if there is one, into the heap.
    fn advance_run(&mut self, run: usize) -> Result<(), FileError> {
        let record =
            read_record(&mut *self.runs[run]).at("read a file for sorting in", &self.directory)?;
        if let Some((key, value)) = record {
            self.run_heads.push(Reverse((key, run, value)));
        }
        Ok(())
    }
}

/// Reads one record. Returns `None` at the end of the run.
fn read_record(run: &mut dyn BufRead) -> io::Result<Option<Record>> {
    if run.fill_buf()?.is_empty() {
        return Ok(None);
    }

    let mut lengths = [[0; size_of::<usize>()]; 2];
    for length in &mut lengths {
        run.read_exact(length)?;
    }
    let [mut key, mut value] = lengths.map(|length| vec![0u8; usize::from_le_bytes(length)]);
    run.read_exact(&mut key)?;
    run.read_exact(&mut value)?;
    Ok(Some((key, value)))
}

#[cfg(test)]
mod tests;
