//! The journal of accepted transactions.
//!
//! A transaction whose hash was returned to a client is *accepted*. It is in this node's memory
//! until a block includes it, and without this journal it would be lost when the process ends.
//!
//! Everything that enters the pool is appended here, by gossip too: transactions of clients at once, those of
//! peers together with the next one of a client, or after [`WRITE_DELAY`], since the client's node has them in its
//! own journal already. It is handed to the system with `write` and never synced: it outlives the end of processes
//! in any order, `kill -9` included, and not the power loss of all machines at once (a receipt does: blocks are
//! synced). At start, intact records are read, damaged ones are counted, and the node adds the transactions to the pool again
//! ([`Recovered`]).
//!
//! ```text
//! pool ──push (never waits)──▶ pending ──▶ writer thread ──write──▶ file
//!                                              │ file too large, or a push or a write was lost
//!                                              └──▶ new file from what the pool holds, renamed over it
//! client's thread ──flush──▶ appends what is pending, or waits for the thread that is writing
//! ```
//!
//! **Bounds.** The file is rewritten when it exceeds twice what lives in it by [`FLOOR_BYTES`], and what
//! lives in it is bounded by the pool: see [`file_bytes_max`]. Pending bytes are bounded by
//! [`PENDING_BYTES_MAX`]; beyond that, no caller blocks: the bytes are dropped, and the file is
//! rewritten from the pool, which holds them.
//!
//! **Failures.** After a write that failed, the file's end is not known: it is rewritten as a whole, at
//! once and then every [`RETRY_INTERVAL`]. Until a rewrite succeeds, no transaction is accepted from
//! clients ([`TxPoolError::Journal`](super::TxPoolError)); transactions from peers are still pooled,
//! since the client's node has them in its own journal. The node never ends because of its journal.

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

use self::{format::Entry, writer::Writer};
use super::{
    counters::PoolCounters,
    interrupted::{INTERRUPTED_MAX, Interrupted},
    limits::TxPoolLimits,
    pool::Pool,
    queue::size_of,
};

/// Pushed bytes that may wait for the writer: a second of 10,000 transfers a second and more. Beyond
/// that they are dropped and the file is rewritten from the pool.
pub const PENDING_BYTES_MAX: usize = 4 << 20;
/// How much more than twice its live bytes the file may hold: at 500 transfers a second of 120 bytes a
/// small file is rewritten about every 15 s.
pub const FLOOR_BYTES: usize = 1 << 20;
/// Longest time for which a client waits until another thread has written its transaction. A `write` takes
/// microseconds unless the disk hangs, and then the client should try another node. The one whose own thread writes has
/// the deadline of its call.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time for which a transaction waits to be written when no client waits for that: a busy node would otherwise
/// wake the writer for each of them, which costs more than the write.
pub const WRITE_DELAY: Duration = Duration::from_millis(100);
/// Pause before another attempt to rewrite a file that could not be written.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Sizes and times of a journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalOptions {
    /// See [`PENDING_BYTES_MAX`].
    pub pending_bytes_max: usize,
    /// See [`FLOOR_BYTES`].
    pub floor_bytes: usize,
    /// See [`FLUSH_TIMEOUT`].
    pub flush_timeout: Duration,
    /// See [`RETRY_INTERVAL`].
    pub retry_interval: Duration,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self {
            pending_bytes_max: PENDING_BYTES_MAX,
            floor_bytes: FLOOR_BYTES,
            flush_timeout: FLUSH_TIMEOUT,
            retry_interval: RETRY_INTERVAL,
        }
    }
}

/// Largest file of a pool with these limits. A pooled transaction counts for more than twice its record
/// ([`size_of`]), so the pool's bytes are a bound for twice the live records; as many may wait to be
/// admitted.
pub const fn file_bytes_max(limits: &TxPoolLimits, options: &JournalOptions) -> usize {
    2 * limits.grown_bytes()
        + 2 * format::INTERRUPTED_RECORD_BYTES * INTERRUPTED_MAX
        + options.floor_bytes
        + options.pending_bytes_max
}

/// Why the journal is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalFailure {
    /// A file operation failed.
    #[error("cannot {action}: {}", cause(*kind, *os))]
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

fn cause(kind: io::ErrorKind, os: Option<i32>) -> io::Error {
    os.map_or_else(|| kind.into(), io::Error::from_raw_os_error)
}

/// Contents of the journal of an earlier run.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Its transactions, in the order in which they were accepted.
    pub transactions: Vec<Tx>,
    /// Its interrupted transactions.
    pub interrupted: Vec<Interrupted>,
    /// Stretches of damage that were passed over, and records that are no transaction of this chain.
    pub damaged: usize,
    /// Bytes at the end that were cut off within a record.
    pub torn_bytes: usize,
    /// Transactions beyond what the pool may hold: the oldest, dropped.
    pub surplus: usize,
}

/// The journal of a pool. Clones are handles of the same one; its thread ends with the last.
#[derive(Clone, Debug)]
pub(super) struct Journal {
    handle: Arc<Handle>,
}

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Writer>>,
    flush_timeout: Duration,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.state.lock().closing = true;
        self.shared.wake_writer.notify_all();
    }
}

/// State shared between the writer and the pool.
#[derive(Debug)]
struct Shared {
    state: Mutex<JournalState>,
    wake_writer: Condvar,
    written: Condvar,
    pending_bytes_max: usize,
}

#[derive(Debug)]
struct JournalState {
    pending: Vec<Entry>,
    pending_bytes: usize,
    /// When the journal's thread looks for pending entries, at the latest; `None` while it sleeps until it is woken.
    write_at: Option<Instant>,
    /// Entries pushed so far, and rewrites asked for: [`Journal::flush`] waits for both.
    pushed: u64,
    /// Number of those that are in the file, in order.
    written: u64,
    /// Whether the file must be rewritten: it lacks a transaction of the pool, or holds too many
    /// that the pool does not.
    rewrite: bool,
    failure: Option<JournalFailure>,
    /// When the next attempt after a failure is due.
    retry_at: Option<Instant>,
    /// Recovered transactions that are not in the pool yet: a rewrite keeps them.
    waiting: Vec<Tx>,
    closing: bool,
}

impl Shared {
    /// Blocks the journal's thread until something is due; returns `false` when the last handle is dropped and nothing
    /// is left.
    fn wait_for_work(&self) -> bool {
        let mut state = self.state.lock();
        loop {
            let now = Instant::now();
            match state.due_at(now) {
                Some(at) if at <= now => return true,
                Some(at) => {
                    self.wake_writer.wait_until(&mut state, at);
                }
                None if state.closing => return false,
                None => {
                    state.write_at = None;
                    self.wake_writer.wait(&mut state);
                }
            }
        }
    }
}

impl JournalState {
    /// Drops the pending entries: the file is rewritten from the pool, which holds them.
    fn drop_pending(&mut self) {
        self.pending.clear();
        self.pending_bytes = 0;
        self.write_at = None;
    }

    /// Returns when the next write is due; `None` when there is nothing to write.
    fn due_at(&self, now: Instant) -> Option<Instant> {
        let planned = match self.rewrite {
            true => self.retry_at,
            false if self.pending.is_empty() => return None,
            false => self.write_at,
        };
        Some(planned.filter(|_| !self.closing).unwrap_or(now))
    }

    /// Takes the pending entries, with the number of entries that are in the file once they are written.
    fn take_pending(&mut self) -> (Vec<Entry>, u64) {
        self.pending_bytes = 0;
        (std::mem::take(&mut self.pending), self.pushed)
    }

    /// Has the pending entries written by `at`. Returns whether the journal's thread must be woken for that.
    fn write_by(&mut self, at: Instant) -> bool {
        let is_sooner = self.write_at.is_none_or(|planned| at < planned);
        if is_sooner {
            self.write_at = Some(at);
        }
        is_sooner
    }
}

impl Journal {
    /// Reads the existing journal, restores the pool's interrupted transactions, and starts the
    /// writer, which begins with a new file. Never fails: a journal that cannot be read or written is
    /// reported, and retried.
    pub(super) fn open(
        path: &Path,
        options: JournalOptions,
        chain: ChainId,
        limits: &TxPoolLimits,
        pool: &Arc<Mutex<Pool>>,
        counters: &PoolCounters,
    ) -> (Self, Recovered) {
        let recovered = recover(path, chain, limits, file_bytes_max(limits, &options));
        {
            let mut pool = pool.lock();
            for noted in &recovered.interrupted {
                pool.restore_interrupted(*noted);
            }
        }
        counters.journal_damaged.inc_by(recovered.damaged as u64);
        let shared = Arc::new(Shared {
            state: Mutex::new(JournalState {
                pending: Vec::new(),
                pending_bytes: 0,
                write_at: None,
                pushed: 1,
                written: 0,
                rewrite: true,
                failure: None,
                retry_at: None,
                waiting: recovered.transactions.clone(),
                closing: false,
            }),
            wake_writer: Condvar::new(),
            written: Condvar::new(),
            pending_bytes_max: options.pending_bytes_max,
        });
        let writer = Arc::new(Mutex::new(Writer::new(
            path.to_owned(),
            options,
            Arc::clone(&shared),
            Arc::clone(pool),
            counters.clone(),
        )));
        let (waiting, writing) = (Arc::clone(&shared), Arc::clone(&writer));
        let started = std::thread::Builder::new()
            .name("pool-journal".into())
            .spawn(move || {
                while waiting.wait_for_work() {
                    let mut writer = writing.lock();
                    writer.write_due();
                }
            });
        if let Err(error) = started {
            tracing::error!(%error, "cannot start the journal thread; rejecting client transactions");
            shared.state.lock().failure = Some(JournalFailure::file("start its thread")(error));
        }
        let handle = Handle {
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
    fn push(&self, entry: Entry, delay: Duration) {
        let shared = &self.handle.shared;
        let mut state = shared.state.lock();
        state.pushed += 1;
        state.pending_bytes += entry.record_bytes();
        if state.pending_bytes > shared.pending_bytes_max {
            // The pool holds them, and so will the file that is written from it.
            state.rewrite = true;
        }
        let must_wake = if state.rewrite {
            state.drop_pending();
            true
        } else {
            state.pending.push(entry);
            state.write_by(Instant::now() + delay)
        };
        drop(state);
        if must_wake {
            shared.wake_writer.notify_one();
        }
    }

    /// A transaction that has entered the pool. For that of a client, [`Journal::flush`] follows.
    pub(super) fn push_transaction(&self, tx: &Tx) {
        self.push(Entry::Transaction(tx.raw().clone()), WRITE_DELAY);
    }

    /// A transaction that was interrupted; the pool remembers it already.
    pub(super) fn push_interrupted(&self, noted: Interrupted) {
        self.push(Entry::Interrupted(noted), Duration::ZERO);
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

    /// Hands everything pushed so far to the system: on this thread, or by waiting for the one that is writing.
    ///
    /// # Errors
    /// When writing failed, or did not finish in time.
    pub(super) fn flush(&self) -> Result<(), JournalFailure> {
        let (shared, timeout) = (&self.handle.shared, self.handle.flush_timeout);
        let goal = shared.state.lock().pushed;
        // To wake another thread, and to be woken by it, takes longer than the write.
        if let Some(mut writer) = self.handle.writer.try_lock() {
            writer.append_pending();
        }
        let mut state = shared.state.lock();
        if state.written < goal && !state.pending.is_empty() && state.write_by(Instant::now()) {
            shared.wake_writer.notify_one();
        }
        let is_pending = |state: &mut JournalState| state.written < goal && state.failure.is_none();
        shared
            .written
            .wait_while_for(&mut state, is_pending, timeout);
        match &state.failure {
            _ if state.written >= goal => Ok(()),
            Some(failure) => Err(failure.clone()),
            None => Err(JournalFailure::Slow(timeout)),
        }
    }

    /// Replaces the recovered transactions that the journal keeps in addition to those of the pool.
    pub(super) fn set_waiting(&self, left: Vec<Tx>) {
        let shared = &self.handle.shared;
        let mut state = shared.state.lock();
        state.waiting = left;
        if state.waiting.is_empty() {
            // Refused transactions must not return.
            state.pushed += 1;
            state.rewrite = true;
            state.drop_pending();
        }
        drop(state);
        shared.wake_writer.notify_one();
    }
}

/// Reads the journal of an earlier run.
fn recover(path: &Path, chain: ChainId, limits: &TxPoolLimits, bytes_max: usize) -> Recovered {
    let parsed = match read_file(path, bytes_max) {
        Ok(bytes) => format::parse(&bytes),
        Err(error) => {
            tracing::error!(path = %path.display(), %error, "cannot read the transaction journal; accepted transactions may be lost");
            format::Parsed {
                unreadable: true,
                ..format::Parsed::default()
            }
        }
    };
    let mut recovered = Recovered {
        damaged: parsed.damaged + usize::from(parsed.unreadable),
        torn_bytes: parsed.torn_bytes,
        ..Recovered::default()
    };
    if parsed.unreadable {
        let aside = beside(path, "unreadable");
        if let Err(error) = std::fs::rename(path, &aside) {
            tracing::warn!(path = %path.display(), %error, "cannot preserve the unreadable journal; overwriting it");
        }
    }
    let mut seen = HashSet::new();
    // The newest first: if there are more than the pool can hold, those are kept.
    let mut room = limits.grown_bytes();
    for entry in parsed.entries.into_iter().rev() {
        match entry {
            Entry::Interrupted(noted) => recovered.interrupted.push(noted),
            Entry::Transaction(raw) => match Transaction::decode(&raw, chain) {
                Err(error) => {
                    tracing::debug!(%error, "a record of the journal is no transaction of this chain");
                    recovered.damaged += 1;
                }
                Ok(tx) if !seen.insert(tx.hash()) => {}
                Ok(tx) => {
                    let tx = Arc::new(tx);
                    match room.checked_sub(size_of(&tx)) {
                        None => recovered.surplus += 1,
                        Some(left) => {
                            room = left;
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

/// At most `bytes_max` of a file: this program writes no more.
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

fn beside(path: &Path, extension: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(extension);
    path.with_file_name(name)
}
