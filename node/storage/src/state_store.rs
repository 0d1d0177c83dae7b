//! The state store: the state, its history and the indexes as of a checkpoint. This is the only
//! module that uses redb.
//!
//! The store's contents are derived from the block log. Each checkpoint is written in one
//! transaction, so a crash leaves the last checkpoint or the one before it. Readers hold a
//! [`CheckpointView`], an immutable view of one checkpoint.
//!
//! A damaged file never serves a wrong value, because each block of the file is checked when it is
//! read (see `checked_file`). After the first damaged block the store refuses all use, and the next
//! open reports the damage at once.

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
    sync::Arc,
};

use alloy_primitives::B256;
use axolotl_common::Origin;
use axolotl_ledger::{StateDiff, StateError, Tx, state::TrieBranch};
use redb::{Database, ReadableDatabase, ReadableTable, Value};

use self::levels::{LevelEntryBatch, LevelWriter};
pub use super::checked_file::{DamagedFileBlock, FoundDamage};
use axolotl_files::hint;

use super::{
    DiskAccess,
    checked_file::ChecksummedFile,
    schema::{
        ACCOUNT_BRANCHES, ACCOUNT_HISTORY, ACCOUNTS, BLOCKS, CHANGES, CHECKPOINT, CODE, COPY,
        Checkpoint, EPOCHS, FIRST_STATE, LOGS, META, SHORT_TRANSACTIONS, STORAGE, STORAGE_BRANCHES,
        STORAGE_HISTORY, TRANSACTIONS, encode_account, encode_slot_value, slot_key,
    },
};

pub use self::{
    addresses::{AddressKey, TransactionListOrder, TxPosition},
    base::CheckpointView,
    history::{ChangedKeys, HistoricalState, MIN_STATE_BLOCKS, ReverseDiff, StateHistoryRetention},
    logs::LogSearchTerm,
    scrub::ScrubCursor,
};

/// Why the store failed.
#[derive(Debug, thiserror::Error)]
pub enum StateStoreError {
    /// redb failed.
    #[error("state store {}: {source}{}", path.display(), advice(source))]
    Database { path: PathBuf, source: redb::Error },
    /// The store is damaged.
    #[error(
        "state store {} is damaged: {why}; the node rebuilds it from the blocks at its next start",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        why: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl StateStoreError {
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

impl From<StateStoreError> for StateError {
    fn from(error: StateStoreError) -> Self {
        Self(error.to_string())
    }
}

/// Returns advice for the operator if `error` comes from the operating system.
fn advice(error: &redb::Error) -> &'static str {
    match error {
        redb::Error::Io(error) => hint(error),
        _ => "",
    }
}

/// Returns whether the file is not a redb database at all, which shows as an I/O error.
fn is_no_database(error: &redb::Error) -> bool {
    matches!(error, redb::Error::Io(e) if matches!(
        e.kind(),
        std::io::ErrorKind::InvalidData | std::io::ErrorKind::UnexpectedEof
    ))
}

/// The path of a store and any damage found in it, from which errors are built.
#[derive(Clone, Debug)]
struct StateStoreFile {
    path: PathBuf,
    found_damage: FoundDamage,
}

impl StateStoreFile {
    /// Converts an error of redb. Known damage takes precedence, because redb then reports only
    /// that an earlier read failed.
    fn to_error(&self, source: impl Into<redb::Error>) -> StateStoreError {
        self.damage().unwrap_or_else(|| StateStoreError::Database {
            path: self.path.clone(),
            source: source.into(),
        })
    }

    fn damage(&self) -> Option<StateStoreError> {
        self.found_damage
            .get()
            .map(|damage| StateStoreError::Damaged {
                path: self.path.clone(),
                why: Box::new(*damage),
            })
    }
}

/// The changes since the last checkpoint: new state, previous values, and index entries.
#[derive(Debug, Default)]
pub struct PendingChanges {
    /// Changes of the state.
    pub diff: StateDiff,
    /// The values that each block overwrote, in block order.
    pub reverse_diffs: Vec<Arc<ReverseDiff>>,
    /// Height and index by transaction hash.
    pub transaction_positions: HashMap<B256, (u64, u32)>,
    pub height_by_block_hash: HashMap<B256, u64>,
    /// For each search term, the ascending heights of the blocks with matching logs.
    pub heights_by_log_term: BTreeMap<LogSearchTerm, Vec<u64>>,
    /// Transactions by address, if the node keeps that index.
    pub address_index_entries: BTreeSet<AddressKey>,
    /// The heights of the blocks that carry an epoch record or were adopted by one. These blocks
    /// suffice to follow the epochs.
    pub epoch_record_heights: Vec<u64>,
    /// Approximate size in memory, bytes.
    pub memory_bytes: usize,
}

/// Approximate memory of an account in a map, with its key.
const ACCOUNT_BYTES: usize = 200;
/// Approximate memory of a slot in a map, with its key.
const SLOT_BYTES: usize = 90;
/// Approximate memory of a branch in a map, with its key and its allocation.
const BRANCH_BYTES: usize = 160;
/// Approximate memory of an index entry in a map, with its key.
const ENTRY_BYTES: usize = 80;

/// Returns the approximate size of a state diff in memory.
pub fn diff_bytes(diff: &StateDiff) -> usize {
    let slots: usize = diff.storage.values().map(|slots| slots.len()).sum();
    let code: usize = diff.code.values().map(|code| code.len() + SLOT_BYTES).sum();
    let branches: usize = diff.branches.values().map(branch_bytes).sum();
    (diff.accounts.len() + diff.storage.len()) * ACCOUNT_BYTES
        + slots * SLOT_BYTES
        + code
        + branches
}

fn branch_bytes(branch: &Option<Arc<TrieBranch>>) -> usize {
    BRANCH_BYTES + branch.as_ref().map_or(0, |branch| branch.size())
}

impl PendingChanges {
    /// Adds the state changes of one more block.
    pub fn add(&mut self, diff: StateDiff) {
        for (key, account) in diff.accounts {
            if self.diff.accounts.insert(key, account).is_none() {
                self.memory_bytes += ACCOUNT_BYTES;
            }
        }

        for (account, slots) in diff.storage {
            let pending_slots = self.diff.storage.entry(account).or_default();
            for (slot, value) in slots {
                if pending_slots.insert(slot, value).is_none() {
                    self.memory_bytes += SLOT_BYTES;
                }
            }
        }

        for (hash, code) in diff.code {
            let bytes = code.len() + SLOT_BYTES;
            if self.diff.code.insert(hash, code).is_none() {
                self.memory_bytes += bytes;
            }
        }

        for (key, branch) in diff.branches {
            self.memory_bytes += branch_bytes(&branch);
            if let Some(old) = self.diff.branches.insert(key, branch) {
                self.memory_bytes -= branch_bytes(&old);
            }
        }
    }

    /// Adds the values that one more block overwrote.
    pub fn add_reverse_diff(&mut self, reverse: Arc<ReverseDiff>) {
        self.memory_bytes += diff_bytes(&reverse.overwritten_values);
        self.reverse_diffs.push(reverse);
    }

    /// Adds the index entries of one more block.
    pub fn index(
        &mut self,
        hash: B256,
        height: u64,
        transactions: &[Tx],
        logs: &BTreeSet<LogSearchTerm>,
    ) {
        self.memory_bytes += (1 + transactions.len()) * ENTRY_BYTES;
        self.height_by_block_hash.insert(hash, height);
        for (index, tx) in transactions.iter().enumerate() {
            self.transaction_positions
                .insert(tx.hash(), (height, index as u32));
        }

        for term in logs {
            let heights = self.heights_by_log_term.entry(*term).or_default();
            self.memory_bytes += if heights.is_empty() {
                ENTRY_BYTES
            } else {
                size_of::<u64>()
            };
            heights.push(height);
        }
    }
}

/// The size of pending changes from which a checkpoint first [releases
/// pages](StateStore::release_pages). A smaller checkpoint, as on an idle chain, would save too
/// little space to justify two more syncs.
const MIN_BYTES_TO_RELEASE_PAGES: usize = 256 << 10;

/// The database of a node's state, state history and indexes.
pub struct StateStore {
    file: StateStoreFile,
    database: Database,
    history_retention: StateHistoryRetention,
    /// Whether the index by address is kept.
    has_address_index: bool,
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
    /// Opens or creates the store. `keep` says how much state history a checkpoint retains. The
    /// index by address is enabled separately, with [`StateStore::with_addresses`].
    ///
    /// # Errors
    /// When it cannot be opened; see [`StateStoreError::is_damage`].
    pub fn open(
        path: &Path,
        cache_bytes: usize,
        keep: StateHistoryRetention,
    ) -> Result<Self, StateStoreError> {
        Self::open_as(DiskAccess::ReadWrite, path, cache_bytes, keep)
    }

    /// Opens the store like [`Self::open`], with a choice of access.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_as(
        access: DiskAccess,
        path: &Path,
        cache_bytes: usize,
        keep: StateHistoryRetention,
    ) -> Result<Self, StateStoreError> {
        let opened =
            ChecksummedFile::open(path, access).map_err(|source| StateStoreError::Database {
                path: path.to_owned(),
                source: source.into(),
            })?;
        let file = StateStoreFile {
            path: path.to_owned(),
            found_damage: opened.found(),
        };
        let database = Database::builder()
            .set_cache_size(cache_bytes)
            .create_with_backend(opened)
            .map_err(|e| file.to_error(e))?;

        let store = Self {
            file,
            database,
            history_retention: keep,
            has_address_index: false,
            origin: Origin::ZERO,
        };
        store.create_tables().map_err(|e| store.file.to_error(e))?;
        Ok(store)
    }

    /// Sets the height that the store reports until its first checkpoint.
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Self {
        Self { origin, ..self }
    }

    /// Creates all tables in a new store, and those that a store of an earlier release lacks.
    fn create_tables(&self) -> Result<(), redb::Error> {
        // If the first level of the accounts exists, all tables that are created here do.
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
        write.open_table(META)?;
        Ok(write.commit()?)
    }

    /// Returns a shared handle to the first damage that any read finds.
    pub fn found_damage(&self) -> FoundDamage {
        Arc::clone(&self.file.found_damage)
    }

    /// Checks that no read has met damage so far. Reads nothing itself.
    ///
    /// # Errors
    /// [`StateStoreError::Damaged`], with the first damage.
    pub fn check_damage(&self) -> Result<(), StateStoreError> {
        self.file.damage().map_or(Ok(()), Err)
    }

    /// Returns the last checkpoint, if there is one, and a view of the store at that checkpoint.
    ///
    /// # Errors
    /// When the store fails or the checkpoint cannot be read.
    pub fn checkpoint_view(&self) -> Result<(Option<Checkpoint>, CheckpointView), StateStoreError> {
        let read = self
            .database
            .begin_read()
            .map_err(|e| self.file.to_error(e))?;
        let stored = read_checkpoint(&read).map_err(|e| self.file.to_error(e))?;
        let checkpoint = stored
            .map(|bytes| Checkpoint::decode(&bytes))
            .transpose()
            .map_err(|why| StateStoreError::Damaged {
                path: self.file.path.clone(),
                why: why.into(),
            })?;

        let height = checkpoint
            .as_ref()
            .map_or(self.origin.height().0, Checkpoint::height);
        let base =
            CheckpointView::open(&read, &self.file, height).map_err(|e| self.file.to_error(e))?;
        Ok((checkpoint, base))
    }

    /// Writes a checkpoint; it is durable when this returns.
    ///
    /// # Errors
    /// When the store fails. The previous checkpoint stays intact.
    pub fn commit(
        &self,
        pending: &PendingChanges,
        checkpoint: &Checkpoint,
    ) -> Result<(), StateStoreError> {
        self.commit_paced(pending, checkpoint, &mut || {})
    }

    /// Writes a checkpoint like [`Self::commit`], and calls `pause` after every few milliseconds of
    /// work.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_paced(
        &self,
        pending: &PendingChanges,
        checkpoint: &Checkpoint,
        pause: &mut dyn FnMut(),
    ) -> Result<(), StateStoreError> {
        self.write_checkpoint(pending, checkpoint, pause)
            .map_err(|source| self.file.to_error(source))
    }

    /// Lets the next checkpoint reuse the pages that the last one replaced. redb frees pages only
    /// at the end of a commit, and a [`CheckpointView`] still needed them then. Without this empty commit the
    /// file holds the replaced pages of two checkpoints.
    fn release_pages(&self) -> Result<(), redb::Error> {
        let mut write = self.database.begin_write()?;
        write.set_quick_repair(true);
        Ok(write.commit()?)
    }

    fn write_checkpoint(
        &self,
        pending: &PendingChanges,
        checkpoint: &Checkpoint,
        pause: &mut dyn FnMut(),
    ) -> Result<(), redb::Error> {
        if pending.memory_bytes >= MIN_BYTES_TO_RELEASE_PAGES {
            self.release_pages()?;
        }

        let mut write = self.database.begin_write()?;
        // With quick repair, opening the store after a crash does not walk the whole file.
        write.set_quick_repair(true);

        let mut levels = LevelWriter::new(&write, pause);
        write_state(&mut levels, std::slice::from_ref(&pending.diff))?;
        let header = &checkpoint.header;
        history::update(
            &mut levels,
            &pending.reverse_diffs,
            self.history_retention,
            (header.number, header.timestamp),
        )?;
        write_index(&mut levels, pending)?;
        if self.has_address_index {
            addresses::add(&write, pending)?;
        }

        let mut meta = write.open_table(META)?;
        let is_first_checkpoint = meta
            .insert(CHECKPOINT, checkpoint.encode().as_slice())?
            .is_none();
        if is_first_checkpoint {
            meta.insert(FIRST_STATE, header.number.to_be_bytes().as_slice())?;
        }
        meta.remove(COPY)?;
        drop(meta);
        Ok(write.commit()?)
    }

    /// Adds the index entries of older blocks, which were fetched after the newer ones; durable
    /// when this returns.
    ///
    /// # Errors
    /// When the store fails; nothing is written then.
    pub fn add_index(&self, pending: &PendingChanges) -> Result<(), StateStoreError> {
        let add = || {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            write_index(&mut LevelWriter::new(&write, &mut || {}), pending)?;
            if self.has_address_index {
                addresses::add_older(&write, pending)?;
            }
            Ok(write.commit()?)
        };
        add().map_err(|source: redb::Error| self.file.to_error(source))
    }

    /// Indexes the logs of a block whose receipts arrived late; durable when this returns.
    ///
    /// # Errors
    /// When the store fails; nothing is written then.
    pub fn add_logs(
        &self,
        height: u64,
        terms: &BTreeSet<LogSearchTerm>,
    ) -> Result<(), StateStoreError> {
        let add = || {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            logs::add_late(&write, height, terms)?;
            Ok(write.commit()?)
        };
        add().map_err(|source: redb::Error| self.file.to_error(source))
    }

    /// Adds disjoint parts of another node's state to a store without a checkpoint, and notes how
    /// far the copy has come; durable when this returns.
    ///
    /// # Errors
    /// When the store fails; nothing is written then.
    pub fn add_copied(&self, parts: &[StateDiff], progress: &[u8]) -> Result<(), StateStoreError> {
        let add = || {
            let mut write = self.database.begin_write()?;
            write.set_quick_repair(true);
            write_state(&mut LevelWriter::new(&write, &mut || {}).bulk(), parts)?;
            write.open_table(META)?.insert(COPY, progress)?;
            Ok(write.commit()?)
        };
        add().map_err(|source: redb::Error| self.file.to_error(source))
    }

    /// Returns the progress that [`StateStore::add_copied`] recorded last, or `None` if no copy is
    /// under way.
    ///
    /// # Errors
    /// When the store fails.
    pub fn copy_progress(&self) -> Result<Option<Vec<u8>>, StateStoreError> {
        let read = || {
            let meta = self.database.begin_read()?.open_table(META)?;
            let stored = meta.get(COPY)?;
            Ok(stored.map(|value| value.value().to_vec()))
        };
        read().map_err(|source: redb::Error| self.file.to_error(source))
    }
}

fn read_checkpoint(read: &redb::ReadTransaction) -> Result<Option<Vec<u8>>, redb::Error> {
    let meta = read.open_table(META)?;
    let stored = meta.get(CHECKPOINT)?;
    Ok(stored.map(|value| value.value().to_vec()))
}

/// Writes state diffs, which must have no key in common.
fn write_state(levels: &mut LevelWriter<'_>, diffs: &[StateDiff]) -> Result<(), redb::Error> {
    let is_removal = |(_, value): (&[u8], &[u8])| value.is_empty();

    let accounts = diffs
        .iter()
        .flat_map(|diff| &diff.accounts)
        .map(|(key, account)| (key, encode_account(account.as_ref())));
    levels.change_state(&ACCOUNTS, accounts.collect(), &is_removal)?;

    let slots = diffs
        .iter()
        .flat_map(|diff| &diff.storage)
        .flat_map(|(account, slots)| {
            slots
                .iter()
                .map(|(slot, value)| (slot_key(account, slot), encode_slot_value(value)))
        });
    levels.change_state(&STORAGE, slots.collect(), &is_removal)?;

    for (tables, is_storage) in [(&ACCOUNT_BRANCHES, false), (&STORAGE_BRANCHES, true)] {
        let branches = diffs
            .iter()
            .flat_map(|diff| &diff.branches)
            .filter(|(key, _)| key.storage_trie_account.is_some() == is_storage)
            .map(|(key, branch)| {
                (
                    key.encode(),
                    branch
                        .as_deref()
                        .map(TrieBranch::encode)
                        .unwrap_or_default(),
                )
            });
        levels.change_state(tables, branches.collect(), &is_removal)?;
    }

    let mut code = levels.transaction.open_table(CODE)?;
    for (hash, bytes) in diffs.iter().flat_map(|diff| &diff.code) {
        code.insert(&hash.0, &bytes[..])?;
    }
    Ok(())
}

/// Writes the pending entries of the log, epoch, transaction and block indexes.
fn write_index(levels: &mut LevelWriter<'_>, pending: &PendingChanges) -> Result<(), redb::Error> {
    let write = levels.transaction;
    logs::add(write, &pending.heights_by_log_term)?;

    let mut epochs = write.open_table(EPOCHS)?;
    for height in &pending.epoch_record_heights {
        epochs.insert(height, ())?;
    }

    // A transaction whose position does not fit into a short key is indexed by its full hash.
    let mut by_full_hash = LevelEntryBatch::default();
    let mut by_prefix = LevelEntryBatch::default();
    for (hash, position) in &pending.transaction_positions {
        match short_index::key(hash, *position) {
            Some(key) => by_prefix.push(&key, &[]),
            None => by_full_hash.push(&hash.0, <(u64, u32)>::as_bytes(position).as_ref()),
        }
    }
    levels.add_to_index(&TRANSACTIONS, by_full_hash)?;
    levels.add_to_index(&SHORT_TRANSACTIONS, by_prefix)?;

    let blocks = pending
        .height_by_block_hash
        .iter()
        .map(|(hash, height)| (hash, u64::as_bytes(height)));
    levels.add_to_index(&BLOCKS, blocks.collect())
}
