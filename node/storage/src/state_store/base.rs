//! An immutable view of one checkpoint.

use std::sync::Arc;

use alloy_primitives::{B256, Bytes, U256};
use axolotl_ledger::{
    Account, FlatState, StateError,
    state::{BranchKey, TrieBranch},
};
use redb::{ReadOnlyTable, ReadTransaction, ReadableTable};

use super::{
    StateStoreError, StateStoreFile, TxPosition, addresses::AddressIndexTable, levels::LevelsView,
    short_index::TxHashPrefixIndex,
};
use crate::schema::{
    ACCOUNT_BRANCHES, ACCOUNT_HISTORY, ACCOUNTS, BLOCKS, CHANGES, CODE, EPOCHS, FIRST_STATE, LOGS,
    META, STORAGE, STORAGE_BRANCHES, STORAGE_HISTORY, TRANSACTIONS, decode_slot_value,
    read_account, read_height, slot_key,
};

type Bytes32 = &'static [u8; 32];
type Slice = &'static [u8];

/// The state and the indexes as of one checkpoint. [`HistoricalState`](super::HistoricalState) gives the state at earlier
/// blocks.
pub struct CheckpointView {
    pub(super) file: StateStoreFile,
    height: u64,
    oldest_readable_height: u64,
    first_state_height: u64,
    leaf_count: u64,
    accounts: LevelsView<Bytes32, Slice>,
    storage: LevelsView<&'static [u8; 64], Slice>,
    account_branches: LevelsView<Slice, Slice>,
    storage_branches: LevelsView<Slice, Slice>,
    code: ReadOnlyTable<Bytes32, Slice>,
    pub(super) account_history: LevelsView<&'static [u8; 40], Slice>,
    pub(super) storage_history: LevelsView<&'static [u8; 72], Slice>,
    pub(super) changed_keys_by_height: ReadOnlyTable<u64, Slice>,
    pub(super) log_index: ReadOnlyTable<&'static [u8; 16], Slice>,
    transaction_positions: LevelsView<Bytes32, (u64, u32)>,
    hash_prefix_index: Option<TxHashPrefixIndex>,
    height_by_block_hash: LevelsView<Bytes32, u64>,
    epoch_record_heights: ReadOnlyTable<u64, ()>,
    pub(super) address_index: Option<AddressIndexTable>,
}

impl std::fmt::Debug for CheckpointView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Base")
            .field("path", &self.file.path)
            .field("height", &self.height)
            .finish_non_exhaustive()
    }
}

impl CheckpointView {
    pub(super) fn open(
        read: &ReadTransaction,
        file: &StateStoreFile,
        height: u64,
    ) -> Result<Self, redb::Error> {
        let changes = read.open_table(CHANGES)?;
        let first_changed = changes.first()?.map(|(height, _)| height.value());
        let accounts = LevelsView::open(read, &ACCOUNTS)?;
        let storage = LevelsView::open(read, &STORAGE)?;
        let meta = read.open_table(META)?;
        let first_state = meta.get(FIRST_STATE)?;

        Ok(Self {
            file: file.clone(),
            first_state_height: first_state
                .and_then(|value| read_height(value.value()))
                .unwrap_or(0),
            height,
            // The history of a block gives the state before that block.
            oldest_readable_height: first_changed.map_or(height, |first| first.saturating_sub(1)),
            leaf_count: accounts.entry_count + storage.entry_count,
            accounts,
            storage,
            account_branches: LevelsView::open(read, &ACCOUNT_BRANCHES)?,
            storage_branches: LevelsView::open(read, &STORAGE_BRANCHES)?,
            code: read.open_table(CODE)?,
            account_history: LevelsView::open(read, &ACCOUNT_HISTORY)?,
            storage_history: LevelsView::open(read, &STORAGE_HISTORY)?,
            changed_keys_by_height: changes,
            log_index: read.open_table(LOGS)?,
            transaction_positions: LevelsView::open(read, &TRANSACTIONS)?,
            hash_prefix_index: TxHashPrefixIndex::open(read)?,
            height_by_block_hash: LevelsView::open(read, &BLOCKS)?,
            epoch_record_heights: read.open_table(EPOCHS)?,
            address_index: AddressIndexTable::open(read, height)?,
        })
    }

    pub(super) fn failed(&self, source: impl Into<redb::Error>) -> StateStoreError {
        self.file.to_error(source)
    }

    /// Returns the height of the checkpoint.
    pub fn height(&self) -> u64 {
        self.height
    }

    /// Returns the lowest height whose state can be read.
    pub fn oldest(&self) -> u64 {
        self.oldest_readable_height
    }

    /// Returns the height of the state that the store started with, or 0 if that is unknown.
    pub fn first_state(&self) -> u64 {
        self.first_state_height
    }

    /// Returns the number of accounts and slots. In a large state, recently changed ones may count
    /// twice.
    pub fn leaves(&self) -> u64 {
        self.leaf_count
    }

    /// Returns the positions at which a transaction may be. The index may match only a prefix, so
    /// the caller must compare `hash` with the hash of the transaction at each position.
    ///
    /// # Errors
    /// When the store fails.
    pub fn possible_positions(&self, hash: &B256) -> Result<Vec<TxPosition>, StateStoreError> {
        let by_full_hash = self
            .transaction_positions
            .get(&hash.0)
            .map_err(|e| self.failed(e))?;
        match (by_full_hash, &self.hash_prefix_index) {
            (Some(position), _) => Ok(vec![position.value()]),
            (None, Some(index)) => index.positions(hash).map_err(|e| self.failed(e)),
            (None, None) => Ok(Vec::new()),
        }
    }

    /// Returns the height of the block with this hash.
    ///
    /// # Errors
    /// When the store fails.
    pub fn block(&self, hash: &B256) -> Result<Option<u64>, StateStoreError> {
        let found = self
            .height_by_block_hash
            .get(&hash.0)
            .map_err(|e| self.failed(e))?;
        Ok(found.map(|height| height.value()))
    }

    /// Returns up to `max_items` ascending heights above `after` whose blocks carry an epoch record
    /// or were adopted by one.
    ///
    /// # Errors
    /// When the store fails.
    pub fn epoch_blocks(&self, after: u64, max_items: usize) -> Result<Vec<u64>, StateStoreError> {
        self.epoch_record_heights
            .range(after.saturating_add(1)..=self.height())
            .map_err(|e| self.failed(e))?
            .take(max_items)
            .map(|entry| entry.map(|(height, _)| height.value()))
            .collect::<Result<_, _>>()
            .map_err(|e| self.failed(e))
    }
}

/// Decodes the stored value of a slot.
pub(super) fn slot_value(bytes: &[u8]) -> Result<U256, StateError> {
    decode_slot_value(bytes).ok_or_else(|| StateError("a stored slot is too long".into()))
}

impl FlatState for CheckpointView {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        let found = self.accounts.get(&key.0).map_err(|e| self.failed(e))?;
        found.map_or(Ok(None), |value| read_account(value.value()))
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let found = self.storage.get(&slot_key(account, slot));
        match found.map_err(|e| self.failed(e))? {
            None => Ok(U256::ZERO),
            Some(value) => slot_value(value.value()),
        }
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        let found = self.code.get(&hash.0).map_err(|e| self.failed(e))?;
        Ok(found.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        let range = self.accounts.range(&lo.0, &hi.0);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, value) = entry.map_err(|e| self.failed(e))?;
            if let Some(account) = read_account(value.value())? {
                f(B256::from(*key.value()), &account);
            }
        }
        Ok(())
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        let first = slot_key(account, &lo);
        let last = slot_key(account, &hi);
        let range = self.storage.range(&first, &last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, value) = entry.map_err(|e| self.failed(e))?;
            let value = slot_value(value.value())?;
            if !value.is_zero() {
                f(B256::from_slice(&key.value()[32..]), value);
            }
        }
        Ok(())
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        let table = match key.storage_trie_account {
            None => &self.account_branches,
            Some(_) => &self.storage_branches,
        };
        let found = table
            .get(key.encode().as_slice())
            .map_err(|e| self.failed(e))?;

        // An empty value marks a removed branch.
        found
            .filter(|value| !value.value().is_empty())
            .map(|value| TrieBranch::decode(value.value()).map(Arc::new))
            .transpose()
    }
}
