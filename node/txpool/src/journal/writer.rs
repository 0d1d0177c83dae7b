//! The writer of the journal's file. The journal's own thread uses it, and so does any client's
//! thread that finds it idle.

use std::{
    fs::{File, OpenOptions},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    sync::Arc,
    time::Instant,
};

use axolotl_common::crypto::random_bytes;
use parking_lot::Mutex;

use super::{
    JournalFailure, JournalOptions, SharedJournalState,
    format::{self, JournalEntry, Salt},
    with_added_extension,
};
use crate::{counters::PoolCounters, pool::Pool, queue::estimated_memory};

/// Bytes that are gathered before they are written while a file is rewritten.
const CHUNK_BYTES: usize = 256 << 10;

/// The file that is appended to.
#[derive(Debug)]
pub(super) struct OpenJournalFile {
    pub(super) file: File,
    salt: Salt,
    length_bytes: usize,
}

#[derive(Debug)]
pub(super) struct JournalWriter {
    path: PathBuf,
    options: JournalOptions,
    shared: Arc<SharedJournalState>,
    pool: Arc<Mutex<Pool>>,
    counters: PoolCounters,
    pub(super) open_file: Option<OpenJournalFile>,
    buffer: Vec<u8>,
}

impl JournalWriter {
    pub(super) fn new(
        path: PathBuf,
        options: JournalOptions,
        shared: Arc<SharedJournalState>,
        pool: Arc<Mutex<Pool>>,
        counters: PoolCounters,
    ) -> Self {
        Self {
            path,
            options,
            shared,
            pool,
            counters,
            open_file: None,
            buffer: Vec::new(),
        }
    }

    /// Writes what is due, on the journal's own thread.
    pub(super) fn write_due(&mut self) {
        let mut state = self.shared.state.lock();
        let now = Instant::now();
        if state.due_at(now).is_none_or(|at| at > now) {
            // A client's thread has written the entries in the meantime.
            return;
        }
        if !state.needs_rewrite {
            drop(state);
            return self.append_pending();
        }

        state.needs_rewrite = false;
        state.drop_pending();
        let written_count = state.requested_write_count;
        drop(state);

        let outcome = self.rewrite();
        self.finish(outcome, written_count);
    }

    /// Appends the pending entries, unless the file needs a rewrite. A rewrite takes longer, and is
    /// left to the journal's own thread.
    pub(super) fn append_pending(&mut self) {
        let mut state = self.shared.state.lock();
        if state.needs_rewrite || state.pending_entries.is_empty() {
            return;
        }
        let (entries, written_count) = state.take_pending();
        drop(state);

        let outcome = self.append(&entries);
        self.finish(outcome, written_count);
    }

    fn finish(&mut self, outcome: Result<(), JournalFailure>, written_count: u64) {
        match outcome {
            Ok(()) => self.on_success(written_count),
            Err(failure) => self.on_failure(failure),
        }
    }

    fn append(&mut self, entries: &[JournalEntry]) -> Result<(), JournalFailure> {
        let Some(current) = &mut self.open_file else {
            return self.rewrite();
        };

        self.buffer.clear();
        for entry in entries {
            format::encode(current.salt, entry, &mut self.buffer);
        }
        current
            .file
            .write_all(&self.buffer)
            .map_err(JournalFailure::file("append to it"))?;
        current.length_bytes += self.buffer.len();
        self.buffer.shrink_to(CHUNK_BYTES);

        // Compact the file once it holds too many transactions that have left the pool.
        let file_bytes = current.length_bytes;
        if file_bytes > self.options.rewrite_slack_bytes
            && file_bytes > self.rewrite_threshold_bytes()
        {
            self.shared.state.lock().needs_rewrite = true;
            self.shared.wake_writer.notify_one();
        }
        self.update_size_metric();
        Ok(())
    }

    /// Returns the size above which the file is rewritten: twice its live bytes plus the floor. The
    /// pool's memory estimates need no doubling, because each is already more than twice the size
    /// of the transaction's record.
    fn rewrite_threshold_bytes(&self) -> usize {
        let waiting: usize = self
            .shared
            .state
            .lock()
            .recovered_txs_awaiting_admission
            .iter()
            .map(estimated_memory)
            .sum();
        let pool = self.pool.lock();
        let interrupted = pool.interrupted_count() * format::INTERRUPTED_RECORD_BYTES;
        pool.stats().memory_bytes + waiting + 2 * interrupted + self.options.rewrite_slack_bytes
    }

    /// Writes the transactions of the pool, and those that wait to be added, to a new file that
    /// replaces the old one. Entries that are pushed meanwhile follow.
    fn rewrite(&mut self) -> Result<(), JournalFailure> {
        self.open_file = None;
        let temporary = with_added_extension(&self.path, "tmp");
        match self.write_new(&temporary) {
            Ok(current) => self.open_file = Some(current),
            Err(failure) => {
                // The temporary file may be what fills the disk.
                drop(std::fs::remove_file(&temporary));
                return Err(failure);
            }
        }
        self.update_size_metric();
        Ok(())
    }

    fn write_new(
        &mut self,
        temporary: &std::path::Path,
    ) -> Result<OpenJournalFile, JournalFailure> {
        let salt = Salt(random_bytes());
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(temporary)
            .map_err(JournalFailure::file("create it"))?;

        let waiting = self
            .shared
            .state
            .lock()
            .recovered_txs_awaiting_admission
            .clone();
        let (pooled, interrupted) = {
            let pool = self.pool.lock();
            (pool.by_arrival(), pool.interrupted())
        };
        let interrupted = interrupted.into_iter().map(JournalEntry::Interrupted);
        let transactions = waiting
            .into_iter()
            .chain(pooled)
            .map(|tx| JournalEntry::Transaction(tx.raw().clone()));

        let mut bytes = 0;
        self.buffer.clear();
        self.buffer.extend_from_slice(&format::header(salt));
        for entry in interrupted.chain(transactions) {
            format::encode(salt, &entry, &mut self.buffer);
            if self.buffer.len() >= CHUNK_BYTES {
                bytes += write_buffer(&mut file, &mut self.buffer)?;
            }
        }
        bytes += write_buffer(&mut file, &mut self.buffer)?;

        std::fs::rename(temporary, &self.path).map_err(JournalFailure::file("replace it"))?;
        Ok(OpenJournalFile {
            file,
            salt,
            length_bytes: bytes,
        })
    }

    fn update_size_metric(&self) {
        let bytes = self
            .open_file
            .as_ref()
            .map_or(0, |current| current.length_bytes);
        self.counters.journal_bytes.set(bytes as u64);
    }

    fn on_success(&self, written_count: u64) {
        let mut state = self.shared.state.lock();
        state.completed_write_count = written_count;
        state.retry_at = None;
        if state.failure.take().is_some() {
            tracing::info!(path = %self.path.display(), "the transaction journal is writable again");
        }
        drop(state);
        self.shared.write_finished.notify_all();
    }

    fn on_failure(&mut self, failure: JournalFailure) {
        self.open_file = None;
        self.counters.journal_write_failures.inc();

        let mut state = self.shared.state.lock();
        if state.failure.is_none() {
            tracing::error!(
                path = %self.path.display(), %failure,
                "cannot write the transaction journal; rejecting client transactions until it is writable"
            );
        }
        state.failure = Some(failure);
        // The file may end in a partial record, so write a new one, unless the journal is closing.
        state.needs_rewrite = !state.is_closing;
        state.retry_at = Some(Instant::now() + self.options.retry_interval);
        drop(state);
        self.shared.wake_writer.notify_one();
        self.shared.write_finished.notify_all();
    }
}

/// Writes the buffer to the file and clears it. Returns the number of bytes written.
fn write_buffer(file: &mut File, buffer: &mut Vec<u8>) -> Result<usize, JournalFailure> {
    let bytes = buffer.len();
    file.write_all(buffer)
        .map_err(JournalFailure::file("write it"))?;
    buffer.clear();
    Ok(bytes)
}
