//! The journal of accepted transactions.
//!
//! A transaction whose hash was returned to a client is *accepted*. It is in this node's memory
//! until a block includes it, and without this journal it would be lost when the process ends.
//!
//! Every transaction that enters the pool is appended to the journal. A client's transaction is
//! written at once. A peer's is written with the next one of a client, or after [`WRITE_DELAY`],
//! because the node that accepted it has it in its own journal. Records are passed to the operating
//! system with `write` and never synced. They survive processes ending in any order, even by `kill
//! -9`, but not a power loss of all machines at once. (A receipt does, because blocks are synced.)
//! At startup, intact records are read, damaged ones are counted, and the node adds the
//! transactions to the pool again ([`RecoveredJournal`]).
//!
//! ```text
//! pool ──push (never waits)──▶ pending ──▶ writer thread ──write──▶ file
//!                                              │ file too large, or a push or a write was lost
//!                                              └──▶ new file from what the pool holds, renamed over it
//! client's thread ──flush──▶ appends what is pending, or waits for the thread that is writing
//! ```
//!
//! **Bounds.** A record is *live* while the pool still needs it. The file is rewritten when it
//! exceeds twice its live bytes by [`FLOOR_BYTES`], and the pool's limits bound the live bytes: see
//! [`file_bytes_max`]. Pending bytes are bounded by [`PENDING_BYTES_MAX`]. Beyond that, no caller
//! blocks: the pending entries are dropped, and the file is rewritten from the pool, which still
//! holds them.
//!
//! **Failures.** After a write that failed, the file's end is not known: it is rewritten as a
//! whole, at once and then every [`RETRY_INTERVAL`]. Until a rewrite succeeds, no transaction is
//! accepted from clients ([`TxPoolError::Journal`](super::TxPoolError)); transactions from peers
//! are still pooled, since the client's node has them in its own journal. The node never ends
//! because of its journal.

mod format;
#[doc(hidden)]
pub mod fuzzing;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::HashSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_common::ChainId;
use axolotl_ledger::{Transaction, Tx};
use parking_lot::{Condvar, Mutex};

use self::{format::JournalEntry, writer::JournalWriter};
use super::{
    counters::PoolCounters,
    interrupted::{INTERRUPTED_MAX, InterruptedTransaction},
    limits::TxPoolLimits,
    pool::Pool,
    queue::estimated_memory,
};

/// How many bytes may wait for the writer: more than a second's worth at 10,000 transfers a second.
/// Beyond that, the pending entries are dropped and the file is rewritten from the pool.
pub const PENDING_BYTES_MAX: usize = 4 << 20;
/// How much more than twice its live bytes the file may hold: at 500 transfers a second of 120
/// bytes a small file is rewritten about every 15 s.
pub const FLOOR_BYTES: usize = 1 << 20;
/// How long a client waits for another thread to write its transaction. A `write` takes
/// microseconds unless the disk hangs, and then the client should try another node. A client whose
/// own thread does the write is limited by the deadline of its call instead.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a transaction may stay unwritten if no client waits for it. Without the delay, a busy
/// node would wake the writer for each transaction, which costs more than the write.
pub const WRITE_DELAY: Duration = Duration::from_millis(100);
/// Pause before another attempt to rewrite a file that could not be written.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Sizes and times of a journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalOptions {
    /// See [`PENDING_BYTES_MAX`].
    pub max_pending_bytes: usize,
    /// See [`FLOOR_BYTES`].
    pub rewrite_slack_bytes: usize,
    /// See [`FLUSH_TIMEOUT`].
    pub flush_timeout: Duration,
    /// See [`RETRY_INTERVAL`].
    pub retry_interval: Duration,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self {
            max_pending_bytes: PENDING_BYTES_MAX,
            rewrite_slack_bytes: FLOOR_BYTES,
            flush_timeout: FLUSH_TIMEOUT,
            retry_interval: RETRY_INTERVAL,
        }
    }
}

/// Returns the largest size of the journal of a pool with these limits. The memory that the pool
/// counts for a transaction ([`estimated_memory`]) is more than twice the size of its record, so
/// the pool's memory limit bounds twice the live records. As many recovered transactions again may
/// wait to be admitted.
pub const fn file_bytes_max(limits: &TxPoolLimits, options: &JournalOptions) -> usize {
    2 * limits.max_grown_bytes()
        + 2 * format::INTERRUPTED_RECORD_BYTES * INTERRUPTED_MAX
        + options.rewrite_slack_bytes
        + options.max_pending_bytes
}

/// Why the journal is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalFailure {
    /// A file operation failed.
    #[error("cannot {action}: {}", io_error(*kind, *os))]
    File {
        /// The attempted operation.
        action: &'static str,
        /// The kind of the system's error.
        kind: io::ErrorKind,
        /// The system's error number, if there is one.
        os: Option<i32>,
    },
    /// The writer did not write the entry in time.
    #[error("the disk write timed out after {} s", .0.as_secs())]
    Slow(Duration),
}

impl JournalFailure {
    fn file(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File {
            action,
            kind: error.kind(),
            os: error.raw_os_error(),
        }
    }
}

fn io_error(kind: io::ErrorKind, os: Option<i32>) -> io::Error {
    os.map_or_else(|| kind.into(), io::Error::from_raw_os_error)
}

/// Contents of the journal of an earlier run.
#[derive(Debug, Default)]
pub struct RecoveredJournal {
    /// Its transactions, in the order in which they were accepted.
    pub transactions: Vec<Tx>,
    /// Its interrupted transactions.
    pub interrupted: Vec<InterruptedTransaction>,
    /// The number of damaged regions that were skipped, and of records that are not valid
    /// transactions of this chain.
    pub damaged_record_count: usize,
    /// The length of an incomplete record at the end of the file.
    pub torn_tail_bytes: usize,
    /// The number of oldest transactions that were dropped because the pool cannot hold them.
    pub dropped_for_capacity: usize,
}

/// A handle to a pool's journal. The journal's thread ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Journal {
    handle: Arc<JournalHandle>,
}

#[derive(Debug)]
struct JournalHandle {
    shared: Arc<SharedJournalState>,
    writer: Arc<Mutex<JournalWriter>>,
    flush_timeout: Duration,
}

impl Drop for JournalHandle {
    fn drop(&mut self) {
        self.shared.state.lock().is_closing = true;
        self.shared.wake_writer.notify_all();
    }
}

/// State shared between the writer and the pool.
#[derive(Debug)]
struct SharedJournalState {
    state: Mutex<JournalState>,
    wake_writer: Condvar,
    write_finished: Condvar,
    max_pending_bytes: usize,
}

#[derive(Debug)]
struct JournalState {
    pending_entries: Vec<JournalEntry>,
    pending_bytes: usize,
    /// When the journal's thread looks for pending entries, at the latest; `None` while it sleeps
    /// until it is woken.
    write_deadline: Option<Instant>,
    /// The number of entries pushed and rewrites requested so far. [`Journal::flush`] waits for
    /// both.
    requested_write_count: u64,
    /// How many of the pushes counted in `requested_write_count` have reached the file, in order.
    completed_write_count: u64,
    /// Whether the file must be rewritten: it lacks a transaction of the pool, or holds too many
    /// that the pool does not.
    needs_rewrite: bool,
    failure: Option<JournalFailure>,
    /// When the next attempt after a failure is due.
    retry_at: Option<Instant>,
    /// Recovered transactions that are not in the pool yet: a rewrite keeps them.
    recovered_txs_awaiting_admission: Vec<Tx>,
    is_closing: bool,
}

impl SharedJournalState {
    /// Blocks the journal's thread until a write is due. Returns `false` once the last handle is
    /// dropped and nothing is left to write.
    fn wait_for_work(&self) -> bool {
        let mut state = self.state.lock();
        loop {
            let now = Instant::now();
            match state.due_at(now) {
                Some(at) if at <= now => return true,
                Some(at) => {
                    self.wake_writer.wait_until(&mut state, at);
                }
                None if state.is_closing => return false,
                None => {
                    state.write_deadline = None;
                    self.wake_writer.wait(&mut state);
                }
            }
        }
    }
}

impl JournalState {
    /// Drops the pending entries: the file is rewritten from the pool, which holds them.
    fn drop_pending(&mut self) {
        self.pending_entries.clear();
        self.pending_bytes = 0;
        self.write_deadline = None;
    }

    /// Returns when the next write is due; `None` when there is nothing to write.
    fn due_at(&self, now: Instant) -> Option<Instant> {
        let planned = if self.needs_rewrite {
            self.retry_at
        } else if self.pending_entries.is_empty() {
            return None;
        } else {
            self.write_deadline
        };

        // A journal that is closing writes at once.
        Some(planned.filter(|_| !self.is_closing).unwrap_or(now))
    }

    /// Takes the pending entries. Also returns the value that `completed_write_count` has once they are
    /// written.
    fn take_pending(&mut self) -> (Vec<JournalEntry>, u64) {
        self.pending_bytes = 0;
        (
            std::mem::take(&mut self.pending_entries),
            self.requested_write_count,
        )
    }

    /// Schedules the write of the pending entries for `at` at the latest. Returns whether the
    /// journal's thread must be woken to meet that deadline.
    fn write_by(&mut self, at: Instant) -> bool {
        let is_sooner = self.write_deadline.is_none_or(|planned| at < planned);
        if is_sooner {
            self.write_deadline = Some(at);
        }
        is_sooner
    }
}

impl Journal {
    /// Reads the existing journal, restores the pool's interrupted transactions, and starts the
    /// writer, which begins with a new file. Never fails: a journal that cannot be read or written
    /// is reported, and retried.
    pub(super) fn open(
        path: &Path,
        options: JournalOptions,
        chain: ChainId,
        limits: &TxPoolLimits,
        pool: &Arc<Mutex<Pool>>,
        counters: &PoolCounters,
    ) -> (Self, RecoveredJournal) {
        let recovered = recover(path, chain, limits, file_bytes_max(limits, &options));
        {
            let mut pool = pool.lock();
            for interruption in &recovered.interrupted {
                pool.restore_interrupted(*interruption);
            }
        }
        counters
            .damaged_journal_records
            .inc_by(recovered.damaged_record_count as u64);

        // Start with a rewrite. It counts as one push, so that a flush waits for it.
        let shared = Arc::new(SharedJournalState {
            state: Mutex::new(JournalState {
                pending_entries: Vec::new(),
                pending_bytes: 0,
                write_deadline: None,
                requested_write_count: 1,
                completed_write_count: 0,
                needs_rewrite: true,
                failure: None,
                retry_at: None,
                recovered_txs_awaiting_admission: recovered.transactions.clone(),
                is_closing: false,
            }),
            wake_writer: Condvar::new(),
            write_finished: Condvar::new(),
            max_pending_bytes: options.max_pending_bytes,
        });
        let writer = Arc::new(Mutex::new(JournalWriter::new(
            path.to_owned(),
            options,
            Arc::clone(&shared),
            Arc::clone(pool),
            counters.clone(),
        )));

        let thread_shared = Arc::clone(&shared);
        let thread_writer = Arc::clone(&writer);
        let started = std::thread::Builder::new()
            .name("pool-journal".into())
            .spawn(move || {
                while thread_shared.wait_for_work() {
                    let mut writer = thread_writer.lock();
                    writer.write_due();
                }
            });
        if let Err(error) = started {
            tracing::error!(%error, "cannot start the journal thread; rejecting client transactions");
            shared.state.lock().failure = Some(JournalFailure::file("start its thread")(error));
        }

        let handle = JournalHandle {
            shared,
            writer,
            flush_timeout: options.flush_timeout,
        };
        let journal = Self {
            handle: Arc::new(handle),
        };
        (journal, recovered)
    }

    /// Queues an entry that is written after `delay` at the latest; never blocks.
    fn push(&self, entry: JournalEntry, delay: Duration) {
        let shared = &self.handle.shared;
        let mut state = shared.state.lock();
        state.requested_write_count += 1;
        state.pending_bytes += entry.record_bytes();
        if state.pending_bytes > shared.max_pending_bytes {
            // Too much is pending. Rewrite the file from the pool, which holds the same entries.
            state.needs_rewrite = true;
        }

        let must_wake = if state.needs_rewrite {
            state.drop_pending();
            true
        } else {
            state.pending_entries.push(entry);
            state.write_by(Instant::now() + delay)
        };
        drop(state);
        if must_wake {
            shared.wake_writer.notify_one();
        }
    }

    /// Queues a transaction that has entered the pool. For a client's transaction, the caller then
    /// calls [`Journal::flush`].
    pub(super) fn push_transaction(&self, tx: &Tx) {
        self.push(JournalEntry::Transaction(tx.raw().clone()), WRITE_DELAY);
    }

    /// Queues an interruption, which the pool must have recorded already.
    pub(super) fn push_interrupted(&self, interruption: InterruptedTransaction) {
        self.push(JournalEntry::Interrupted(interruption), Duration::ZERO);
    }

    /// Checks whether new entries can be expected to be written.
    ///
    /// # Errors
    /// When the last write failed.
    pub(super) fn check(&self) -> Result<(), JournalFailure> {
        match &self.handle.shared.state.lock().failure {
            None => Ok(()),
            Some(failure) => Err(failure.clone()),
        }
    }

    /// Passes all entries pushed so far to the operating system, either on this thread or by
    /// waiting for the thread that is writing.
    ///
    /// # Errors
    /// When writing failed, or did not finish in time.
    pub(super) fn flush(&self) -> Result<(), JournalFailure> {
        let shared = &self.handle.shared;
        let timeout = self.handle.flush_timeout;
        let target_count = shared.state.lock().requested_write_count;

        // Write on this thread if possible: waking the journal's thread and being woken by it
        // takes longer than the write itself.
        if let Some(mut writer) = self.handle.writer.try_lock() {
            writer.append_pending();
        }

        // Have the journal's thread write any remaining entries at once.
        let mut state = shared.state.lock();
        let has_unwritten_entries =
            state.completed_write_count < target_count && !state.pending_entries.is_empty();
        if has_unwritten_entries && state.write_by(Instant::now()) {
            shared.wake_writer.notify_one();
        }

        let must_wait = |state: &mut JournalState| {
            state.completed_write_count < target_count && state.failure.is_none()
        };
        shared
            .write_finished
            .wait_while_for(&mut state, must_wait, timeout);

        if state.completed_write_count >= target_count {
            return Ok(());
        }
        match &state.failure {
            Some(failure) => Err(failure.clone()),
            None => Err(JournalFailure::Slow(timeout)),
        }
    }

    /// Replaces the recovered transactions that the journal keeps in addition to those of the pool.
    pub(super) fn set_waiting(&self, remaining: Vec<Tx>) {
        let shared = &self.handle.shared;
        let mut state = shared.state.lock();
        state.recovered_txs_awaiting_admission = remaining;
        if state.recovered_txs_awaiting_admission.is_empty() {
            // Rewrite the file, so that recovered transactions which the pool refused do not return
            // at the next start.
            state.requested_write_count += 1;
            state.needs_rewrite = true;
            state.drop_pending();
        }
        drop(state);
        shared.wake_writer.notify_one();
    }
}

/// Reads the journal of an earlier run.
fn recover(
    path: &Path,
    chain: ChainId,
    limits: &TxPoolLimits,
    bytes_max: usize,
) -> RecoveredJournal {
    let parsed = match read_file(path, bytes_max) {
        Ok(bytes) => format::parse(&bytes),
        Err(error) => {
            tracing::error!(path = %path.display(), %error, "cannot read the transaction journal; accepted transactions may be lost");
            format::ParsedJournal {
                is_unreadable: true,
                ..format::ParsedJournal::default()
            }
        }
    };

    let mut recovered = RecoveredJournal {
        damaged_record_count: parsed.damaged_record_count + usize::from(parsed.is_unreadable),
        torn_tail_bytes: parsed.torn_tail_bytes,
        ..RecoveredJournal::default()
    };
    if parsed.is_unreadable {
        let aside = with_added_extension(path, "unreadable");
        if let Err(error) = std::fs::rename(path, &aside) {
            tracing::warn!(path = %path.display(), %error, "cannot preserve the unreadable journal; overwriting it");
        }
    }

    // Go from newest to oldest, so that the newest transactions are kept if the pool cannot hold
    // them all.
    let mut seen_hashes = HashSet::new();
    let mut free_bytes = limits.max_grown_bytes();
    for entry in parsed.entries.into_iter().rev() {
        match entry {
            JournalEntry::Interrupted(interruption) => recovered.interrupted.push(interruption),
            JournalEntry::Transaction(raw) => match Transaction::decode(&raw, chain) {
                Err(error) => {
                    tracing::debug!(%error, "a record of the journal is no transaction of this chain");
                    recovered.damaged_record_count += 1;
                }
                Ok(tx) if !seen_hashes.insert(tx.hash()) => {}
                Ok(tx) => {
                    let tx = Arc::new(tx);
                    match free_bytes.checked_sub(estimated_memory(&tx)) {
                        None => recovered.dropped_for_capacity += 1,
                        Some(remaining_bytes) => {
                            free_bytes = remaining_bytes;
                            recovered.transactions.push(tx);
                        }
                    }
                }
            },
        }
    }

    recovered.transactions.reverse();
    recovered.interrupted.reverse();
    recovered
}

/// Reads at most `bytes_max` bytes of a file, since the journal never grows larger. A missing file
/// reads as empty.
fn read_file(path: &Path, bytes_max: usize) -> io::Result<Bytes> {
    use std::io::Read;
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Bytes::new()),
        other => other?,
    };

    let mut bytes = Vec::new();
    file.take(bytes_max as u64).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

/// Returns `path` with a further extension, such as `pool.journal.tmp`.
fn with_added_extension(path: &Path, extension: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(extension);
    path.with_file_name(name)
}
