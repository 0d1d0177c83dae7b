//! An append-only file with a checkpoint: the file's valid length, and the cursor at which its
//! writer resumes.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use axolotl_files::{At, FileError, read_if_exists, remove_if_exists, write_atomic};
use serde::{Serialize, de::DeserializeOwned};

/// The time between checkpoints, which is the most work that a crash loses. Each checkpoint costs
/// three syncs.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// A checkpoint has a few numbers and hashes.
const MAX_CHECKPOINT_BYTES: u64 = 4 << 10;

pub(super) struct DownloadJournal<C: Serialize> {
    path: PathBuf,
    file: BufWriter<File>,
    /// Length and cursor at the last commit.
    committed_length_and_cursor: Option<(u64, C)>,
    last_checkpoint_at: Instant,
}

impl<C: Serialize> DownloadJournal<C> {
    /// Opens a journal at its checkpoint. Without a usable checkpoint, the journal starts empty.
    pub(super) fn open(path: &Path) -> Result<Self, FileError>
    where
        C: DeserializeOwned,
    {
        let file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .at("open", path)?;
        let length = file.metadata().at("read", path)?.len();
        let committed = load::<(u64, C)>(&checkpoint_path(path))?
            .filter(|(valid_length, _)| *valid_length <= length);

        let mut journal = Self {
            path: path.to_owned(),
            file: BufWriter::new(file),
            committed_length_and_cursor: committed,
            last_checkpoint_at: Instant::now(),
        };
        journal.roll_back()?;
        Ok(journal)
    }

    pub(super) fn cursor(&self) -> Option<&C> {
        self.committed_length_and_cursor
            .as_ref()
            .map(|(_, cursor)| cursor)
    }

    pub(super) fn committed_bytes(&self) -> u64 {
        self.committed_length_and_cursor
            .as_ref()
            .map_or(0, |(length, _)| *length)
    }

    /// Drops what was written since the last commit.
    pub(super) fn roll_back(&mut self) -> Result<(), FileError> {
        self.file.flush().at("write", &self.path)?;
        self.file
            .get_ref()
            .set_len(self.committed_bytes())
            .at("truncate", &self.path)
    }

    /// Returns all that was written from `offset` on.
    pub(super) fn read_from(&mut self, offset: u64) -> Result<impl BufRead + use<C>, FileError> {
        self.file.flush().at("write", &self.path)?;
        let mut file = File::open(&self.path).at("open", &self.path)?;
        file.seek(SeekFrom::Start(offset)).at("read", &self.path)?;
        Ok(BufReader::new(file))
    }

    /// Marks all that was written as valid, with `cursor` as the place to resume. The commit
    /// becomes durable with the next checkpoint.
    pub(super) fn commit(&mut self, cursor: C) -> Result<(), FileError> {
        self.file.flush().at("write", &self.path)?;
        let length = self.file.get_ref().metadata().at("read", &self.path)?.len();
        self.committed_length_and_cursor = Some((length, cursor));

        if self.last_checkpoint_at.elapsed() >= CHECKPOINT_INTERVAL {
            self.save_checkpoint()?;
        }
        Ok(())
    }

    /// Makes the last commit durable now.
    pub(super) fn save_checkpoint(&mut self) -> Result<(), FileError> {
        if let Some(committed) = &self.committed_length_and_cursor {
            self.file.get_ref().sync_data().at("sync", &self.path)?;
            save(&checkpoint_path(&self.path), committed)?;
            self.last_checkpoint_at = Instant::now();
        }
        Ok(())
    }
}

impl<C: Serialize> Write for DownloadJournal<C> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file
            .write(bytes)
            .at("write", &self.path)
            .map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file
            .flush()
            .at("write", &self.path)
            .map_err(io::Error::other)
    }
}

impl<C: Serialize> Drop for DownloadJournal<C> {
    fn drop(&mut self) {
        // If this fails, the previous checkpoint is still valid.
        let _ = self.save_checkpoint();
    }
}

fn checkpoint_path(journal: &Path) -> PathBuf {
    journal.with_extension("checkpoint")
}

pub(super) fn has_checkpoint(journal: &Path) -> bool {
    checkpoint_path(journal).exists()
}

pub(super) fn remove(journal: &Path) -> Result<(), FileError> {
    remove_if_exists(&checkpoint_path(journal))?;
    remove_if_exists(journal).map(drop)
}

/// Reads what [`save`] wrote. A damaged file counts as none.
pub(super) fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FileError> {
    let bytes = read_if_exists(path, MAX_CHECKPOINT_BYTES)?;
    Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}

pub(super) fn save(path: &Path, value: &impl Serialize) -> Result<(), FileError> {
    write_atomic(
        path,
        &serde_json::to_vec(value).expect("numbers and hashes are JSON"),
    )
}
