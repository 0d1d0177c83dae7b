//! The state store: state, its history and indexes as of a checkpoint, in redb. The only user of redb.
//!
//! All of it is derived from the block log. It is written whole checkpoints at a time, each one
//! transaction, so a crash leaves the last checkpoint or the one before it. Readers hold a
//! [`Base`], an immutable view of one checkpoint.
//!
//! A damaged file never serves a wrong value: each block of it is checked when it is read (see `checked_file`). The
//! first one that is damaged ends the use of the store, and the next open reports damage at once.

mod addresses;
mod base;
mod history;
mod levels;
mod logs;
mod scrub;
mod short_index;
pub(crate) mod sizes;
#[cfg(test)]
pub(crate) mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use alloy_primitives::B256;
use axolotl_common::Origin;
use axolotl_ledger::{StateDiff, StateError, Tx, state::Branch};
use redb::{Database, ReadableDatabase, ReadableTable, Value};

use self::{
    levels::{LevelWriter, Run},
    short_index::ShortIndex,
};
pub use super::checked_file::{DamagedBlock, FoundDamage};
use axolotl_files::hint;

use super::{
    Access,
    checked_file::CheckedFile,
    schema::{
        ACCOUNT_BRANCHES, ACCOUNT_HISTORY, ACCOUNTS, BLOCKS, CHANGES, CHECKPOINT, CODE,
        COMPACT_VERSION, COPY, Checkpoint, EPOCHS, FIRST_STATE, LEVELED_VERSION, LOGS, META,
        SCHEMA_VERSION, SHORT_TRANSACTIONS, STORAGE, STORAGE_BRANCHES, STORAGE_HISTORY,
        TRANSACTIONS, encode_account, slot_key, trimmed,
    },
};

pub use self::{
    addresses::{AddressKey, Order, TxPosition},
    base::Base,
    history::{Changed, MIN_STATE_BLOCKS, Past, Reverse, StateHistory},
    logs::LogTerm,
    scrub::ScrubCursor,
};

/// Why the store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// redb failed.
    #[error("state store {}: {source}{}", path.display(), advice(source))]
    Database {
        /// The file.
        path: PathBuf,
        /// Error of redb.
        source: redb::Error,
    },
    /// The store is damaged.
    #[error(
        "state store {} is damaged: {why}; the node rebuilds it from the blocks at its next start",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Cause.
        why: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl StoreError {
    /// Returns whether the file is damaged and must be replaced.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } => true,
            Self::Database { source, .. } => {
                matches!(
                    source,
                    redb::Error::Corrupted(_)
                        | redb::Error::UpgradeRequired(_)
                        | redb::Error::RepairAborted
                        | redb::Error::TableTypeMismatch { .. }
                        | redb::Error::TypeDefinitionChanged { .. }
                ) || is_no_database(source)
            }
        }
    }
}

impl From<StoreError> for StateError {
    fn from(error: StoreError) -> Self {
        Self(error.to_string())
    }
}

/// Returns advice for the operator about an error of the system.
fn advice(error: &redb::Error) -> &'static str {
    match error {
        redb::Error::Io(error) => hint(error),
        _ => "",
    }
}

/// A file that is no redb database at all shows as invalid data.
fn is_no_database(error: &redb::Error) -> bool {
    matches!(error, redb::Error::Io(e) if matches!(
        e.kind(),
        std::io::ErrorKind::InvalidData | std::io::ErrorKind::UnexpectedEof
    ))
}

/// The file of a store, for its errors.
#[derive(Clone, Debug)]
struct StoreFile {
    path: PathBuf,
    found: FoundDamage,
}

impl StoreFile {
    /// The error for a failure of redb: after damage was found it reports only that an earlier read failed.
    fn failed(&self, source: impl Into<redb::Error>) -> StoreError {
        self.damage().unwrap_or_else(|| StoreError::Database {
            path: self.path.clone(),
            source: source.into(),
        })
    }

    fn damage(&self) -> Option<StoreError> {
        self.found.get().map(|damage| StoreError::Damaged {
            path: self.path.clone(),
            why: Box::new(*damage),
        })
    }
}

/// Changes since the last checkpoint: state, what it was before, and index entries of the blocks since then.
#[derive(Debug, Default)]
pub struct Pending {
    /// Changes of the state.
    pub diff: StateDiff,
    /// What each block changed, as it was before, in the order of the blocks.
    pub history: Vec<Arc<Reverse>>,
    /// Height and index by transaction hash.
    pub transactions: HashMap<B256, (u64, u32)>,
    /// Height by block hash.
    pub blocks: HashMap<B256, u64>,
    /// Heights of the blocks with logs, ascending, by what the logs are found by.
    pub logs: BTreeMap<LogTerm, Vec<u64>>,
    /// Transactions by address, where the node keeps that index.
    pub addresses: BTreeSet<AddressKey>,
    /// Heights of the blocks by which the epochs can be followed: those that carry a record or were adopted by one.
    pub epochs: Vec<u64>,
    /// Approximate size in memory, bytes.
    pub bytes: usize,
}

/// Approximate memory of an account in a map, with its key.
const ACCOUNT_BYTES: usize = 200;
/// Approximate memory of a slot in a map, with its key.
const SLOT_BYTES: usize = 90;
/// Approximate memory of a branch in a map, with its key and its allocation.
const BRANCH_BYTES: usize = 160;
/// Approximate memory of an index entry in a map, with its key.
const ENTRY_BYTES: usize = 80;

/// Returns the approximate memory of a difference.
pub fn diff_bytes(diff: &StateDiff) -> usize {
    let slots: usize = diff.storage.values().map(|slots| slots.len()).sum();
    let code: usize = diff.code.values().map(|code| code.len() + SLOT_BYTES).sum();
    let branches: usize = diff.branches.values().map(branch_bytes).sum();
    (diff.accounts.len() + diff.storage.len()) * ACCOUNT_BYTES
        + slots * SLOT_BYTES
        + code
        + branches
}

fn branch_bytes(branch: &Option<Arc<Branch>>) -> usize {
    BRANCH_BYTES + branch.as_ref().map_or(0, |branch| branch.size())
}

impl Pending {
    /// Adds the state changes of one more block.
    pub fn add(&mut self, diff: StateDiff) {
        for (key, account) in diff.accounts {
            if self.diff.accounts.insert(key, account).is_none() {
                self.bytes += ACCOUNT_BYTES;
            }
        }
        for (account, slots) in diff.storage {
            let known = self.diff.storage.entry(account).or_default();
            for (slot, value) in slots {
                if known.insert(slot, value).is_none() {
                    self.bytes += SLOT_BYTES;
                }
            }
        }
        for (hash, code) in diff.code {
            let bytes = code.len() + SLOT_BYTES;
            if self.diff.code.insert(hash, code).is_none() {
                self.bytes += bytes;
            }
        }
        for (key, branch) in diff.branches {
            self.bytes += branch_bytes(&branch);
            if let Some(old) = self.diff.branches.insert(key, branch) {
                self.bytes -= branch_bytes(&old);
            }
        }
    }

    /// Adds what one more block changed, as it was before.
    pub fn remember(&mut self, reverse: Arc<Reverse>) {
        self.bytes += diff_bytes(&reverse.diff);
        self.history.push(reverse);
    }

    /// Adds the index entries of one more block.
    pub fn index(
        &mut self,
        hash: B256,
        height: u64,
        transactions: &[Tx],
        logs: &BTreeSet<LogTerm>,
    ) {
        self.bytes += (1 + transactions.len()) * ENTRY_BYTES;
        self.blocks.insert(hash, height);
        for (index, tx) in transactions.iter().enumerate() {
            self.transactions.insert(tx.hash(), (height, index as u32));
        }
        for term in logs {
            let heights = self.logs.entry(*term).or_default();
            self.bytes += if heights.is_empty() {
                ENTRY_BYTES
            } else {
                size_of::<u64>()
            };
            heights.push(height);
        }
    }
}

/// Changes from which on a checkpoint first [releases pages](StateStore::release_pages). A smaller one, as at rest, saves too
/// little for two more syncs.
const RELEASE_FROM_BYTES: usize = 256 << 10;

/// The store.
pub struct StateStore {
    file: StoreFile,
    database: Database,
    keep: StateHistory,
    /// Whether the index by address is kept.
    addresses: bool,
    /// Whether new transactions are indexed by a prefix of their hashes.
    short_index: AtomicBool,
    origin: Origin,
}

impl std::fmt::Debug for StateStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateStore")
            .field("path", &self.file.path)
            .finish_non_exhaustive()
    }
}

impl StateStore {
    /// Opens or creates the store. `keep` says how much of the state's history a checkpoint leaves. The index by address is a
    /// choice of its own: [`StateStore::with_addresses`].
    ///
    /// # Errors
    /// When it cannot be opened; see [`StoreError::is_damage`].
    pub fn open(path: &Path, cache_bytes: usize, keep: StateHistory) -> Result<Self, StoreError> {
        Self::open_as(Access::ReadWrite, path, cache_bytes, keep)
    }

    /// As [`Self::open`], with a choice of access.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_as(
        access: Access,
        path: &Path,
        cache_bytes: usize,
        keep: StateHistory,
    ) -> Result<Self, StoreError> {
        let opened = CheckedFile::open(path, access).map_err(|source| StoreError::Database {
            path: path.to_owned(),
            source: source.into(),
        })?;
        let file = StoreFile {
            path: path.to_owned(),
            found: opened.found(),
        };
        let database = Database::builder()
            .set_cache_size(cache_bytes)
            .create_with_backend(opened)
            .map_err(|e| file.failed(e))?;
        let store = Self {
            file,
            database,
            keep,
            addresses: false,
            short_index: AtomicBool::new(false),
            origin: Origin::ZERO,
        };
        store.create_tables().map_err(|e| store.file.failed(e))?;
        let short_index = || ShortIndex::open(&store.database.begin_read()?);
        if short_index().map_err(|e| store.file.failed(e))?.is_some() {
            store.begin_short_index();
        }
        Ok(store)
    }

    /// Indexes further transactions by a prefix of their hashes. Once it has written such entries, the store keeps doing so, and
    /// releases up to 0.5 cannot read it.
    pub fn begin_short_index(&self) {
        self.short_index.store(true, Ordering::Release);
    }

    /// Returns whether further transactions are indexed by a prefix of their hashes.
    pub fn has_short_index(&self) -> bool {
        self.short_index.load(Ordering::Acquire)
    }

    /// Sets the height at which the store stands until its first checkpoint.
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Self {
        Self { origin, ..self }
    }

    /// Creates all tables in a new store, and those that a store of an earlier release lacks.
    fn create_tables(&self) -> Result<(), redb::Error> {
        match self.database.begin_read()?.open_table(ACCOUNTS[0]) {
            Err(redb::TableError::TableDoesNotExist(_)) => {}
            existing => return Ok(existing.map(drop)?),
        }
        let mut write = self.database.begin_write()?;
        write.set_quick_repair(true);
        levels::create(&write, &ACCOUNTS)?;
        levels::create(&write, &STORAGE)?;
        levels::create(&write, &ACCOUNT_BRANCHES)?;
        levels::create(&write, &STORAGE_BRANCHES)?;
        write.open_table(CODE)?;
        levels::create(&write, &ACCOUNT_HISTORY)?;
        levels::create(&write, &STORAGE_HISTORY)?;
        write.open_table(CHANGES)?;
        write.open_table(LOGS)?;
        levels::create(&write, &TRANSACTIONS)?;
        levels::create(&write, &BLOCKS)?;
        write.open_table(EPOCHS)?;
        // The checkpoint gets this version: an earlier release would miss the entries of the new tables.
        let mut meta = write.open_table(META)?;
        let stored = meta.get(CHECKPOINT)?;
        let stored = stored.and_then(|bytes| Checkpoint::decode(bytes.value()).ok());
        if let Some(checkpoint) = stored {
            meta.insert(CHECKPOINT, checkpoint.encode().as_slice())?;
        }
        drop(meta);
        Ok(write.commit()?)
    }

    /// Returns where the first damage that is found will be noted.
    pub fn found_damage(&self) -> FoundDamage {
        Arc::clone(&self.file.found)
    }

    /// Checks that no read has met damage so far. Reads nothing itself.
    ///
    /// # Errors
    /// [`StoreError::Damaged`], with the first damage.
    pub fn check_damage(&self) -> Result<(), StoreError> {
        self.file.damage().map_or(Ok(()), Err)
    }

    /// The last checkpoint, and a view of it.
    ///
    /// # Errors
    /// When the store fails or the checkpoint cannot be read.
    pub fn base(&self) -> Result<(Option<Checkpoint>, Base), StoreError> {
        let read = self
            .database
            .begin_read()
            .map_err(|e| self.file.failed(e))?;
        let stored = read_checkpoint(&read).map_err(|e| self.file.failed(e))?;
        let checkpoint = stored
            .map(|bytes| Checkpoint::decode(&bytes))
            .transpose()
            .map_err(|why| StoreError::Damaged {
                path: self.file.path.clone(),
                why: why.into(),
            })?;
        let height = checkpoint
            .as_ref()
            .map_or(self.origin.height().0, Checkpoint::height);
        let base = Base::open(&read, &self.file, height).map_err(|e| self.file.failed(e))?;
        Ok((checkpoint, base))
    }

    /// Writes a checkpoint; it is durable when this returns.
    ///
    /// # Errors
    /// When the store fails; the checkpoint before stays whole.
    pub fn commit(&self, pending: &Pending, checkpoint: &Checkpoint) -> Result<(), StoreError> {
        self.commit_paced(pending, checkpoint, &mut || {})
    }

    /// As [`Self::commit`], and calls `pause` after every few milliseconds of work.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_paced(
        &self,
        pending: &Pending,
        checkpoint: &Checkpoint,
        pause: &mut dyn FnMut(),
    ) -> Result<(), StoreError> {
        self.write(pending, checkpoint, pause)
            .map_err(|source| self.file.failed(source))
    }

    /// Lets the next checkpoint reuse the pages that the last one replaced. redb frees pages only at the end of a commit, and
    /// a [`Base`] still needed them then. Without this empty commit the file holds the replaced pages of two checkpoints.
    fn release_pages(&self) -> Result<(), redb::Error> {
        let mut write = self.database.begin_write()?;
        write.set_quick_repair(true);
        Ok(write.commit()?)
    }

    fn write(
        &self,
        pending: &Pending,
        checkpoint: &Checkpoint,
        pause: &mut dyn FnMut(),
    ) -> Result<(), redb::Error> {
        if pending.bytes >= RELEASE_FROM_BYTES {
            self.release_pages()?;
        }
        let mut write = self.database.begin_write()?;
        // Opening after a crash does not walk the whole file then.
        write.set_quick_repair(true);
        let mut levels = LevelWriter::new(&write, pause);
        write_state(&mut levels, std::slice::from_ref(&pending.diff))?;
        let header = &checkpoint.header;
        history::update(
            &mut levels,
            &pending.history,
            self.keep,
            (header.number, header.timestamp),
        )?;
        let is_short = self.has_short_index();
        write_index(&mut levels, pending, is_short)?;
        let version = if is_short {
            COMPACT_VERSION
        } else if levels.has_state_levels {
            LEVELED_VERSION
        } else {
            SCHEMA_VERSION
        };
        if self.addresses {
            addresses::add(&write, pending)?;
        }
        let mut meta = write.open_table(META)?;
        if meta
            .insert(CHECKPOINT, checkpoint.encode_as(version).as_slice())?
            .is_none()
        {
            meta.insert(FIRST_STATE, header.number.to_be_bytes().as_slice())?;
        }
        meta.remove(COPY)?;
        drop(meta);
        Ok(write.commit()?)
    }

    /// Adds the index entries of older blocks, which were fetched after the newer ones; durable when this returns.
    ///
    /// # Errors
    /// When the store fails; nothing is written then.
    pub fn add_index(&self, pending: &Pending) -> Result<(), StoreError> {
        let add = || {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            write_index(
                &mut LevelWriter::new(&write, &mut || {}),
                pending,
                self.has_short_index(),
            )?;
            if self.addresses {
                addresses::add_older(&write, pending)?;
            }
            Ok(write.commit()?)
        };
        add().map_err(|source: redb::Error| self.file.failed(source))
    }

    /// Indexes the logs of a block whose receipts arrived late; durable when this returns.
    ///
    /// # Errors
    /// When the store fails; nothing is written then.
    pub fn add_logs(&self, height: u64, terms: &BTreeSet<LogTerm>) -> Result<(), StoreError> {
        let add = || {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            logs::add_late(&write, height, terms)?;
            Ok(write.commit()?)
        };
        add().map_err(|source: redb::Error| self.file.failed(source))
    }

    /// Adds disjoint parts of another node's state to a store without a checkpoint, and notes how far the copy has come;
    /// durable when this returns.
    ///
    /// # Errors
    /// When the store fails; nothing is written then.
    pub fn add_copied(&self, parts: &[StateDiff], progress: &[u8]) -> Result<(), StoreError> {
        let add = || {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            write_state(&mut LevelWriter::new(&write, &mut || {}).bulk(), parts)?;
            write.open_table(META)?.insert(COPY, progress)?;
            Ok(write.commit()?)
        };
        add().map_err(|source: redb::Error| self.file.failed(source))
    }

    /// Returns what [`StateStore::add_copied`] noted last; `None` where no copy is under way.
    ///
    /// # Errors
    /// When the store fails.
    pub fn copy_progress(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let read = || {
            let meta = self.database.begin_read()?.open_table(META)?;
            let stored = meta.get(COPY)?;
            Ok(stored.map(|value| value.value().to_vec()))
        };
        read().map_err(|source: redb::Error| self.file.failed(source))
    }
}

fn read_checkpoint(read: &redb::ReadTransaction) -> Result<Option<Vec<u8>>, redb::Error> {
    let stored = read.open_table(META)?.get(CHECKPOINT)?;
    Ok(stored.map(|value| value.value().to_vec()))
}

/// Writes differences that have no key in common.
fn write_state(levels: &mut LevelWriter<'_>, diffs: &[StateDiff]) -> Result<(), redb::Error> {
    let is_removal = |(_, value): (&[u8], &[u8])| value.is_empty();
    let accounts = diffs
        .iter()
        .flat_map(|diff| &diff.accounts)
        .map(|(key, account)| (key, encode_account(account.as_ref())));
    levels.change_state(&ACCOUNTS, accounts.collect(), &is_removal)?;
    let storage = diffs.iter().flat_map(|diff| &diff.storage);
    let slots = storage.flat_map(|(account, slots)| {
        slots
            .iter()
            .map(|(slot, value)| (slot_key(account, slot), trimmed(value)))
    });
    levels.change_state(&STORAGE, slots.collect(), &is_removal)?;
    for (tables, is_storage) in [(&ACCOUNT_BRANCHES, false), (&STORAGE_BRANCHES, true)] {
        let branches = diffs
            .iter()
            .flat_map(|diff| &diff.branches)
            .filter(|(key, _)| key.account.is_some() == is_storage);
        let branches = branches.map(|(key, branch)| {
            (
                key.encode(),
                branch.as_deref().map(Branch::encode).unwrap_or_default(),
            )
        });
        levels.change_state(tables, branches.collect(), &is_removal)?;
    }
    let mut code = levels.write.open_table(CODE)?;
    for (hash, bytes) in diffs.iter().flat_map(|diff| &diff.code) {
        code.insert(&hash.0, &bytes[..])?;
    }
    Ok(())
}

fn write_index(
    levels: &mut LevelWriter<'_>,
    pending: &Pending,
    is_short: bool,
) -> Result<(), redb::Error> {
    let write = levels.write;
    logs::add(write, &pending.logs)?;
    let mut epochs = write.open_table(EPOCHS)?;
    for height in &pending.epochs {
        epochs.insert(height, ())?;
    }
    let (mut whole, mut short) = (Run::default(), Run::default());
    for (hash, place) in &pending.transactions {
        match short_index::key(hash, *place).filter(|_| is_short) {
            Some(key) => short.push(&key, &[]),
            None => whole.push(&hash.0, <(u64, u32)>::as_bytes(place).as_ref()),
        }
    }
    levels.add_to_index(&TRANSACTIONS, whole)?;
    if is_short {
        levels.add_to_index(&SHORT_TRANSACTIONS, short)?;
    }
    let blocks = pending.blocks.iter();
    let blocks = blocks.map(|(hash, height)| (hash, u64::as_bytes(height)));
    levels.add_to_index(&BLOCKS, blocks.collect())
}
