//! What writes the journal's file: its own thread, and those of clients that find it idle.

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
    JournalFailure, JournalOptions, Shared, beside,
    format::{self, Entry, Salt},
};
use crate::{counters::PoolCounters, pool::Pool, queue::size_of};

/// Bytes that are gathered before they are written while a file is rewritten.
const CHUNK_BYTES: usize = 256 << 10;

/// The file that is appended to.
#[derive(Debug)]
pub(super) struct Current {
    pub(super) file: File,
    salt: Salt,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Writer {
    path: PathBuf,
    options: JournalOptions,
    shared: Arc<Shared>,
    pool: Arc<Mutex<Pool>>,
    counters: PoolCounters,
    pub(super) current: Option<Current>,
    buffer: Vec<u8>,
}

impl Writer {
    pub(super) fn new(
        path: PathBuf,
        options: JournalOptions,
        shared: Arc<Shared>,
        pool: Arc<Mutex<Pool>>,
        counters: PoolCounters,
    ) -> Self {
        Self {
            path,
            options,
            shared,
            pool,
            counters,
            current: None,
            buffer: Vec::new(),
        }
    }

    /// Writes what is due, on the journal's own thread.
    pub(super) fn write_due(&mut self) {
        let mut state = self.shared.state.lock();
        let now = Instant::now();
        if state.due_at(now).is_none_or(|at| at > now) {
            return; // a client was first
        }
        if !state.rewrite {
            drop(state);
            return self.append_pending();
        }
        state.rewrite = false;
        state.drop_pending();
        let written = state.pushed;
        drop(state);
        let outcome = self.rewrite();
        self.finish(outcome, written);
    }

    /// Appends the pending entries, unless the file is to be written again as a whole: that takes longer, and is for
    /// the journal's own thread.
    pub(super) fn append_pending(&mut self) {
        let mut state = self.shared.state.lock();
        if state.rewrite || state.pending.is_empty() {
            return;
        }
        let (entries, written) = state.take_pending();
        drop(state);
        let outcome = self.append(&entries);
        self.finish(outcome, written);
    }

    fn finish(&mut self, outcome: Result<(), JournalFailure>, written: u64) {
        match outcome {
            Ok(()) => self.succeeded(written),
            Err(failure) => self.failed(failure),
        }
    }

    fn append(&mut self, entries: &[Entry]) -> Result<(), JournalFailure> {
        let Some(current) = &mut self.current else {
            return self.rewrite();
        };
        self.buffer.clear();
        for entry in entries {
            format::encode(current.salt, entry, &mut self.buffer);
        }
        let wrote = current.file.write_all(&self.buffer);
        wrote.map_err(JournalFailure::file("append to it"))?;
        current.bytes += self.buffer.len();
        self.buffer.shrink_to(CHUNK_BYTES);
        let bytes = current.bytes;
        if bytes > self.options.floor_bytes && bytes > self.bytes_allowed() {
            self.shared.state.lock().rewrite = true;
            self.shared.wake_writer.notify_one();
        }
        self.count();
        Ok(())
    }

    /// Twice the live bytes, and the floor: the pool's count of a transaction is more than twice its
    /// record.
    fn bytes_allowed(&self) -> usize {
        let waiting: usize = self.shared.state.lock().waiting.iter().map(size_of).sum();
        let pool = self.pool.lock();
        let interrupted = pool.interrupted_count() * format::INTERRUPTED_RECORD_BYTES;
        pool.stats().bytes + waiting + 2 * interrupted + self.options.floor_bytes
    }

    /// Writes the transactions of the pool, and those that wait to be added, to a new file that
    /// replaces the old one. Entries that are pushed meanwhile follow.
    fn rewrite(&mut self) -> Result<(), JournalFailure> {
        self.current = None;
        let temporary = beside(&self.path, "tmp");
        match self.write_new(&temporary) {
            Ok(current) => self.current = Some(current),
            Err(failure) => {
                // The temporary file may be what fills the disk.
                drop(std::fs::remove_file(&temporary));
                return Err(failure);
            }
        }
        self.count();
        Ok(())
    }

    fn write_new(&mut self, temporary: &std::path::Path) -> Result<Current, JournalFailure> {
        let salt = Salt(random_bytes());
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(temporary)
            .map_err(JournalFailure::file("create it"))?;
        let waiting = self.shared.state.lock().waiting.clone();
        let (pooled, interrupted) = {
            let pool = self.pool.lock();
            (pool.by_arrival(), pool.interrupted())
        };
        let interrupted = interrupted.into_iter().map(Entry::Interrupted);
        let transactions = waiting.into_iter().chain(pooled);
        let transactions = transactions.map(|tx| Entry::Transaction(tx.raw().clone()));
        let mut bytes = 0;
        self.buffer.clear();
        self.buffer.extend_from_slice(&format::header(salt));
        for entry in interrupted.chain(transactions) {
            format::encode(salt, &entry, &mut self.buffer);
            if self.buffer.len() >= CHUNK_BYTES {
                bytes += flush(&mut file, &mut self.buffer)?;
            }
        }
        bytes += flush(&mut file, &mut self.buffer)?;
        std::fs::rename(temporary, &self.path).map_err(JournalFailure::file("replace it"))?;
        Ok(Current { file, salt, bytes })
    }

    fn count(&self) {
        let bytes = self.current.as_ref().map_or(0, |current| current.bytes);
        self.counters.journal_bytes.set(bytes as u64);
    }

    fn succeeded(&self, written: u64) {
        let mut state = self.shared.state.lock();
        state.written = written;
        state.retry_at = None;
        if state.failure.take().is_some() {
            tracing::info!(path = %self.path.display(), "the transaction journal is writable again");
        }
        drop(state);
        self.shared.written.notify_all();
    }

    fn failed(&mut self, failure: JournalFailure) {
        self.current = None;
        self.counters.journal_failures.inc();
        let mut state = self.shared.state.lock();
        if state.failure.is_none() {
            tracing::error!(
                path = %self.path.display(), %failure,
                "cannot write the transaction journal; rejecting client transactions until it is writable"
            );
        }
        state.failure = Some(failure);
        state.rewrite = !state.closing;
        state.retry_at = Some(Instant::now() + self.options.retry_interval);
        drop(state);
        self.shared.wake_writer.notify_one();
        self.shared.written.notify_all();
    }
}

fn flush(file: &mut File, buffer: &mut Vec<u8>) -> Result<usize, JournalFailure> {
    let bytes = buffer.len();
    file.write_all(buffer)
        .map_err(JournalFailure::file("write it"))?;
    buffer.clear();
    Ok(bytes)
}
