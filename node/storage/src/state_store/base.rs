//! An immutable view of one checkpoint.

use std::sync::Arc;

use alloy_primitives::{B256, Bytes, U256};
use axolotl_ledger::{
    Account, FlatState, StateError,
    state::{Branch, BranchKey},
};
use redb::{ReadOnlyTable, ReadTransaction, ReadableTable};

use super::{
    StoreError, StoreFile, TxPosition, addresses::AddressTable, levels::LevelsView,
    short_index::ShortIndex,
};
use crate::schema::{
    ACCOUNT_BRANCHES, ACCOUNT_HISTORY, ACCOUNTS, BLOCKS, CHANGES, CODE, EPOCHS, FIRST_STATE, LOGS,
    META, STORAGE, STORAGE_BRANCHES, STORAGE_HISTORY, TRANSACTIONS, read_account, read_height,
    read_value, slot_key,
};

type Bytes32 = &'static [u8; 32];
type Slice = &'static [u8];

/// The store at one checkpoint: the state there, and the indexes up to there. [`Past`](super::Past) is the state at
/// blocks before.
pub struct Base {
    pub(super) file: StoreFile,
    height: u64,
    oldest: u64,
    first_state: u64,
    leaves: u64,
    accounts: LevelsView<Bytes32, Slice>,
    storage: LevelsView<&'static [u8; 64], Slice>,
    account_branches: LevelsView<Slice, Slice>,
    storage_branches: LevelsView<Slice, Slice>,
    code: ReadOnlyTable<Bytes32, Slice>,
    pub(super) account_history: LevelsView<&'static [u8; 40], Slice>,
    pub(super) storage_history: LevelsView<&'static [u8; 72], Slice>,
    pub(super) changes: ReadOnlyTable<u64, Slice>,
    pub(super) logs: ReadOnlyTable<&'static [u8; 16], Slice>,
    transactions: LevelsView<Bytes32, (u64, u32)>,
    short_transactions: Option<ShortIndex>,
    blocks: LevelsView<Bytes32, u64>,
    epochs: ReadOnlyTable<u64, ()>,
    pub(super) addresses: Option<AddressTable>,
}

impl std::fmt::Debug for Base {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Base")
            .field("path", &self.file.path)
            .field("height", &self.height)
            .finish_non_exhaustive()
    }
}

impl Base {
    pub(super) fn open(
        read: &ReadTransaction,
        file: &StoreFile,
        height: u64,
    ) -> Result<Self, redb::Error> {
        let changes = read.open_table(CHANGES)?;
        let first = changes.first()?.map(|(height, _)| height.value());
        let (accounts, storage) = (
            LevelsView::open(read, &ACCOUNTS)?,
            LevelsView::open(read, &STORAGE)?,
        );
        let first_state = read.open_table(META)?.get(FIRST_STATE)?;
        Ok(Self {
            file: file.clone(),
            first_state: first_state
                .and_then(|value| read_height(value.value()))
                .unwrap_or(0),
            height,
            oldest: first.map_or(height, |first| first.saturating_sub(1)),
            leaves: accounts.entries + storage.entries,
            accounts,
            storage,
            account_branches: LevelsView::open(read, &ACCOUNT_BRANCHES)?,
            storage_branches: LevelsView::open(read, &STORAGE_BRANCHES)?,
            code: read.open_table(CODE)?,
            account_history: LevelsView::open(read, &ACCOUNT_HISTORY)?,
            storage_history: LevelsView::open(read, &STORAGE_HISTORY)?,
            changes,
            logs: read.open_table(LOGS)?,
            transactions: LevelsView::open(read, &TRANSACTIONS)?,
            short_transactions: ShortIndex::open(read)?,
            blocks: LevelsView::open(read, &BLOCKS)?,
            epochs: read.open_table(EPOCHS)?,
            addresses: AddressTable::open(read, height)?,
        })
    }

    pub(super) fn failed(&self, source: impl Into<redb::Error>) -> StoreError {
        self.file.failed(source)
    }

    /// Height of the checkpoint.
    pub fn height(&self) -> u64 {
        self.height
    }

    /// Lowest height whose state can be read.
    pub fn oldest(&self) -> u64 {
        self.oldest
    }

    /// Height of the state that the store began with; 0 also where that is not known.
    pub fn first_state(&self) -> u64 {
        self.first_state
    }

    /// Number of accounts and slots. In a large state, those that changed lately may count twice.
    pub fn leaves(&self) -> u64 {
        self.leaves
    }

    /// Returns the places at which a transaction may be. The caller must compare its hash with that of the transaction there.
    ///
    /// # Errors
    /// When the store fails.
    pub fn possible_positions(&self, hash: &B256) -> Result<Vec<TxPosition>, StoreError> {
        let whole = self.transactions.get(&hash.0).map_err(|e| self.failed(e))?;
        match (whole, &self.short_transactions) {
            (Some(place), _) => Ok(vec![place.value()]),
            (None, Some(index)) => index.places(hash).map_err(|e| self.failed(e)),
            (None, None) => Ok(Vec::new()),
        }
    }

    /// Height of a block.
    ///
    /// # Errors
    /// When the store fails.
    pub fn block(&self, hash: &B256) -> Result<Option<u64>, StoreError> {
        let found = self.blocks.get(&hash.0).map_err(|e| self.failed(e))?;
        Ok(found.map(|place| place.value()))
    }

    /// Returns the heights above `after`, ascending, of blocks by which the epochs can be followed; at most so many.
    ///
    /// # Errors
    /// When the store fails.
    pub fn epoch_blocks(&self, after: u64, most: usize) -> Result<Vec<u64>, StoreError> {
        let range = self.epochs.range(after.saturating_add(1)..=self.height());
        let range = range.map_err(|e| self.failed(e))?.take(most);
        let heights = range.map(|entry| entry.map(|(height, _)| height.value()));
        heights
            .collect::<Result<_, _>>()
            .map_err(|e| self.failed(e))
    }
}

/// A stored slot.
pub(super) fn slot_value(bytes: &[u8]) -> Result<U256, StateError> {
    read_value(bytes).ok_or_else(|| StateError("a stored slot is too long".into()))
}

impl FlatState for Base {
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
        let (lo, hi) = (slot_key(account, &lo), slot_key(account, &hi));
        let range = self.storage.range(&lo, &hi);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, value) = entry.map_err(|e| self.failed(e))?;
            let value = slot_value(value.value())?;
            if !value.is_zero() {
                f(B256::from_slice(&key.value()[32..]), value);
            }
        }
        Ok(())
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<Branch>>, StateError> {
        let table = match key.account {
            None => &self.account_branches,
            Some(_) => &self.storage_branches,
        };
        let found = table.get(key.encode().as_slice());
        let found = found.map_err(|e| self.failed(e))?;
        let found = found.filter(|value| !value.value().is_empty());
        let decoded = found.map(|value| Branch::decode(value.value()).map(Arc::new));
        decoded.transpose()
    }
}
