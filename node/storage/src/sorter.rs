//! Sorts more records than fit into memory: sorted runs go to a file, and are merged while they are read.
//!
//! A small number of records never touches the disk. The file has no name: it is gone when the process ends.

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

/// Memory for records that are in no run yet, and then for the buffers from which the runs are read. Two sorters with their
/// indices, and a batch of the state store, stay below 64 MiB.
const RUN_BYTES: usize = 12 << 20;
/// Least that is read of a run at once: some 3,000 runs, 36 GiB of records, share [`RUN_BYTES`].
const MIN_READ_BYTES: usize = 4 << 10;
/// Most that is read of a run at once.
const MAX_READ_BYTES: usize = 64 << 10;

/// A key and what belongs to it.
pub type Record = (Vec<u8>, Vec<u8>);

/// Takes records in any order.
#[derive(Debug)]
pub struct Sorter {
    directory: PathBuf,
    run_bytes: usize,
    /// The records that are in no run yet.
    records: Vec<u8>,
    /// Where they lie.
    places: Vec<RecordSpan>,
    /// The runs, one after the other.
    file: Option<Arc<File>>,
    /// Where each run ends.
    ends: Vec<u64>,
}

/// A record in memory: from `start` on the key, from `value` to `end` the value.
#[derive(Clone, Copy, Debug)]
struct RecordSpan {
    start: usize,
    value: usize,
    end: usize,
}

impl Sorter {
    /// Returns an empty one. Runs go to a file in the directory.
    pub fn new(directory: &Path) -> Self {
        Self::with_runs(directory, RUN_BYTES)
    }

    /// Returns one with runs of another size.
    pub(crate) fn with_runs(directory: &Path, run_bytes: usize) -> Self {
        Self {
            directory: directory.to_owned(),
            run_bytes,
            records: Vec::new(),
            places: Vec::new(),
            file: None,
            ends: Vec::new(),
        }
    }

    /// Adds a record.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), FileError> {
        let start = self.records.len();
        let length = key.len() + value.len();
        let taken = start + length + self.places.len() * size_of::<RecordSpan>();
        if !self.places.is_empty() && taken > self.run_bytes {
            self.write_run()?;
            return self.push(key, value);
        }
        self.records.extend_from_slice(key);
        self.records.extend_from_slice(value);
        self.places.push(RecordSpan {
            start,
            value: start + key.len(),
            end: start + length,
        });
        Ok(())
    }

    /// Returns the records in the order of their keys; those with equal keys as they were added.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sorted(mut self) -> Result<Sorted, FileError> {
        let path = self.directory.clone();
        let mut runs: Vec<Box<dyn BufRead>> = Vec::new();
        if self.file.is_none() {
            let mut run = Vec::new();
            self.write_to(&mut run).at("sort in", &path)?;
            runs.push(Box::new(Cursor::new(run)));
        } else {
            self.write_run()?;
        }
        drop(mem::take(&mut self.records));
        drop(mem::take(&mut self.places));
        if let Some(file) = &self.file {
            let capacity = self.run_bytes / self.ends.len().max(1);
            let capacity = capacity.clamp(MIN_READ_BYTES, MAX_READ_BYTES);
            let mut position = 0;
            for end in &self.ends {
                let run = Run {
                    file: Arc::clone(file),
                    position,
                    end: *end,
                };
                runs.push(Box::new(BufReader::with_capacity(capacity, run)));
                position = *end;
            }
        }
        let mut sorted = Sorted {
            path,
            runs,
            next: BinaryHeap::new(),
        };
        for run in 0..sorted.runs.len() {
            sorted.read(run)?;
        }
        Ok(sorted)
    }

    /// Moves the records in memory to the file.
    fn write_run(&mut self) -> Result<(), FileError> {
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => {
                let file = Arc::new(nameless_file(&self.directory)?);
                Arc::clone(self.file.insert(file))
            }
        };
        let directory = self.directory.clone();
        let mut out = BufWriter::with_capacity(MAX_READ_BYTES, &*file);
        self.write_to(&mut out)
            .and_then(|()| out.flush())
            .at("write a file for sorting in", &directory)?;
        drop(out);
        let end = file.metadata().at("stat a file in", &directory)?.len();
        self.ends.push(end);
        Ok(())
    }

    /// Writes the records in memory in the order of their keys, and forgets them.
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let records = &self.records;
        let key = |place: &RecordSpan| &records[place.start..place.value];
        self.places.sort_by(|a, b| key(a).cmp(key(b)));
        for RecordSpan { start, value, end } in &self.places {
            out.write_all(&(value - start).to_le_bytes())?;
            out.write_all(&(end - value).to_le_bytes())?;
            out.write_all(&records[*start..*end])?;
        }
        self.places.clear();
        self.records.clear();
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

/// One run in the file.
struct Run {
    file: Arc<File>,
    position: u64,
    end: u64,
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let most = left.min(buffer.len());
        let read = self.file.read_at(&mut buffer[..most], self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

/// Records in the order of their keys.
pub struct Sorted {
    path: PathBuf,
    runs: Vec<Box<dyn BufRead>>,
    /// The next record of each run: key, number of the run, value.
    next: BinaryHeap<Reverse<Next>>,
}

/// Key, number of the run, and value.
type Next = (Vec<u8>, usize, Vec<u8>);

impl Sorted {
    /// Returns the directory of the file with the runs.
    pub(crate) fn directory(&self) -> &Path {
        &self.path
    }

    /// Returns the next record; `None` after the last one.
    ///
    /// # Errors
    /// When the disk fails.
    #[allow(clippy::should_implement_trait, reason = "reading can fail")]
    pub fn next(&mut self) -> Result<Option<Record>, FileError> {
        let Some(Reverse((key, run, value))) = self.next.pop() else {
            return Ok(None);
        };
        self.read(run)?;
        Ok(Some((key, value)))
    }

    /// Reads the next record of a run.
    fn read(&mut self, run: usize) -> Result<(), FileError> {
        let read =
            read_record(&mut *self.runs[run]).at("read a file for sorting in", &self.path)?;
        let read = read.map(|(key, value)| Reverse((key, run, value)));
        self.next.extend(read);
        Ok(())
    }
}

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
