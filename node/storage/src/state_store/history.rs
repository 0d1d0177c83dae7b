//! The state at blocks before the checkpoint.
//!
//! For each block, the store keeps the values that the block overwrote. The value of an account at
//! height H is the one saved by the first block above H that changed it, or the current value if no
//! block did. That takes one lookup, however long the history is.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use alloy_primitives::{B256, Bytes, U256};
use axolotl_ledger::{
    Account, FlatState, StateDiff, StateError, StateOverlay,
    state::{BranchKey, TrieBranch},
};
use redb::ReadableTable;

use super::{
    StateStoreError,
    base::CheckpointView,
    base::slot_value,
    levels::{LevelEntryBatch, LevelWriter},
};
use crate::schema::{
    ACCOUNT_HISTORY, CHANGES, STORAGE_HISTORY, encode_account, encode_slot_value, read_account,
    slot_key,
};

/// The minimum number of blocks whose state a node keeps, as in geth. A client that has looked up
/// the `latest` block can then still read that block's state.
pub const MIN_STATE_BLOCKS: u64 = 128;

/// The most accounts and slots whose history one checkpoint prunes, which is some seconds of work.
/// A shorter retention therefore takes effect gradually, and stalls no checkpoint. A checkpoint
/// adds fewer entries than this.
const MAX_PRUNED_PER_CHECKPOINT: usize = 200_000;

/// How far back the state of blocks is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateHistoryRetention {
    /// Keep the state of every block, as an archive node does.
    All,
    /// Keep the state of this many blocks before the newest one.
    Blocks(u64),
    /// Keep the state for this long, and for at least [`MIN_STATE_BLOCKS`] blocks.
    Time(Duration),
}

impl StateHistoryRetention {
    /// Returns whether the state before the block at `height` may be pruned. The arguments are the
    /// height and the timestamp, in seconds, of that block and of the newest block.
    fn has_expired(self, (height, timestamp): (u64, u64), (newest, now): (u64, u64)) -> bool {
        match self {
            Self::All => false,
            Self::Blocks(blocks) => height.saturating_add(blocks) <= newest,
            Self::Time(time) => {
                height.saturating_add(MIN_STATE_BLOCKS) <= newest
                    && timestamp.saturating_add(time.as_secs()) < now
            }
        }
    }
}

/// A reverse diff: the values that one block overwrote.
#[derive(Debug)]
pub struct ReverseDiff {
    pub height: u64,
    /// Its timestamp, seconds since 1970.
    pub timestamp_secs: u64,
    /// Accounts and slots before the block; no code and no branches.
    pub overwritten_values: StateDiff,
}

/// The keys of the accounts and slots that one block changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedKeys {
    block_timestamp_secs: u64,
    /// Keys of accounts.
    pub accounts: Vec<B256>,
    /// For each slot, its account's key and its own.
    pub slots: Vec<(B256, B256)>,
}

impl ChangedKeys {
    /// Returns the keys in a reverse diff.
    pub fn of(reverse: &ReverseDiff) -> Self {
        Self {
            block_timestamp_secs: reverse.timestamp_secs,
            accounts: reverse
                .overwritten_values
                .accounts
                .keys()
                .copied()
                .collect(),
            slots: reverse
                .overwritten_values
                .storage
                .iter()
                .flat_map(|(account, slots)| slots.keys().map(|slot| (*account, *slot)))
                .collect(),
        }
    }

    /// Returns the number of accounts and slots.
    pub fn len(&self) -> usize {
        self.accounts.len() + self.slots.len()
    }

    /// Returns whether the block changed nothing.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Encodes the timestamp (8 bytes) and the number of accounts (4 bytes), both big-endian, then
    /// the account keys, and then each slot's key preceded by its account's key.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(12 + 32 * self.accounts.len() + 64 * self.slots.len());
        out.extend_from_slice(&self.block_timestamp_secs.to_be_bytes());
        out.extend_from_slice(&(self.accounts.len() as u32).to_be_bytes());
        for account in &self.accounts {
            out.extend_from_slice(account.as_slice());
        }
        for (account, slot) in &self.slots {
            out.extend_from_slice(&slot_key(account, slot));
        }
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (timestamp, rest) = bytes.split_first_chunk::<8>()?;
        let (account_count, rest) = rest.split_first_chunk::<4>()?;
        let accounts_bytes = 32 * u32::from_be_bytes(*account_count) as usize;
        let (accounts, slots) = rest.split_at_checked(accounts_bytes)?;
        let (slots, remainder) = slots.as_chunks::<64>();
        remainder.is_empty().then(|| Self {
            block_timestamp_secs: u64::from_be_bytes(*timestamp),
            accounts: accounts
                .as_chunks::<32>()
                .0
                .iter()
                .map(B256::from)
                .collect(),
            slots: slots
                .iter()
                .map(|key| (B256::from_slice(&key[..32]), B256::from_slice(&key[32..])))
                .collect(),
        })
    }
}

fn account_history_key(account: &B256, height: u64) -> [u8; 40] {
    let mut key = [0; 40];
    key[..32].copy_from_slice(account.as_slice());
    key[32..].copy_from_slice(&height.to_be_bytes());
    key
}

fn slot_history_key(account: &B256, slot: &B256, height: u64) -> [u8; 72] {
    let mut key = [0; 72];
    key[..64].copy_from_slice(&slot_key(account, slot));
    key[64..].copy_from_slice(&height.to_be_bytes());
    key
}

/// Returns the height in the last eight bytes of a history key.
fn height_in(key: &[u8]) -> u64 {
    let height = key
        .last_chunk()
        .expect("keys of the history end in a height");
    u64::from_be_bytes(*height)
}

/// Adds the history of a checkpoint's blocks, and prunes the history that `keep` does not cover.
/// `newest` is the height and timestamp of the newest block.
pub(super) fn update(
    levels: &mut LevelWriter<'_>,
    history: &[Arc<ReverseDiff>],
    keep: StateHistoryRetention,
    newest: (u64, u64),
) -> Result<(), redb::Error> {
    let mut changes = levels.transaction.open_table(CHANGES)?;
    let mut accounts = LevelEntryBatch::default();
    let mut slots = LevelEntryBatch::default();

    for reverse in history {
        let changed = ChangedKeys::of(reverse).encode();
        changes.insert(reverse.height, changed.as_slice())?;
        for (key, account) in &reverse.overwritten_values.accounts {
            accounts.push(
                &account_history_key(key, reverse.height),
                &encode_account(account.as_ref()),
            );
        }
        for (account, storage) in &reverse.overwritten_values.storage {
            for (slot, value) in storage {
                slots.push(
                    &slot_history_key(account, slot, reverse.height),
                    &encode_slot_value(value),
                );
            }
        }
    }

    // Prune the oldest blocks by overwriting their entries with empty values.
    let mut pruned_entries = 0;
    while pruned_entries < MAX_PRUNED_PER_CHECKPOINT {
        let first = changes.first()?;
        let Some((height, changed)) =
            first.map(|(height, changed)| (height.value(), ChangedKeys::decode(changed.value())))
        else {
            break;
        };
        let changed = changed.ok_or_else(|| redb::Error::Corrupted(unreadable(height).0))?;
        if !keep.has_expired((height, changed.block_timestamp_secs), newest) {
            break;
        }

        for account in &changed.accounts {
            accounts.push(&account_history_key(account, height), &[]);
        }
        for (account, slot) in &changed.slots {
            slots.push(&slot_history_key(account, slot, height), &[]);
        }
        changes.remove(height)?;
        pruned_entries += 1 + changed.len();
    }

    // A history entry is a tombstone if its height is below the first block that is kept, because
    // no readable state depends on it. An empty value alone also means a missing account or a zero
    // slot.
    let first_kept = changes
        .first()?
        .map_or(u64::MAX, |(height, _)| height.value());
    let is_expired = |(key, _): (&[u8], &[u8])| height_in(key) < first_kept;
    levels.change_state(&ACCOUNT_HISTORY, accounts, &is_expired)?;
    levels.change_state(&STORAGE_HISTORY, slots, &is_expired)
}

fn unreadable(height: u64) -> StateError {
    StateError(format!("the changes of block {height} cannot be read"))
}

impl CheckpointView {
    /// Calls `f` with the keys that each block in `heights` changed, in order, until `f` returns
    /// false.
    ///
    /// # Errors
    /// When the store fails.
    pub fn changes(
        &self,
        heights: RangeInclusive<u64>,
        f: &mut dyn FnMut(ChangedKeys) -> bool,
    ) -> Result<(), StateError> {
        for entry in self
            .changed_keys_by_height
            .range(heights)
            .map_err(|e| self.failed(e))?
        {
            let (height, changed) = entry.map_err(|e| self.failed(e))?;
            let changed = ChangedKeys::decode(changed.value());
            if !f(changed.ok_or_else(|| unreadable(height.value()))?) {
                break;
            }
        }
        Ok(())
    }
}

/// The state at a block before a checkpoint, not below [`CheckpointView::oldest`].
#[derive(Clone, Debug)]
pub struct HistoricalState {
    checkpoint_view: Arc<CheckpointView>,
    height: u64,
}

impl HistoricalState {
    /// Returns the state after the block at `height`.
    pub fn new(base: Arc<CheckpointView>, height: u64) -> Self {
        Self {
            checkpoint_view: base,
            height,
        }
    }

    fn failed(&self, error: impl Into<redb::Error>) -> StateStoreError {
        self.checkpoint_view.failed(error)
    }
}

/// Collects the values that keys had at `height`: for each key, the first history entry above that
/// height.
struct ValuesAtHeight<V> {
    height: u64,
    values: Vec<(B256, V)>,
}

impl<V> ValuesAtHeight<V> {
    /// Considers one history entry. Entries must arrive sorted by key, and then by height.
    fn offer(
        &mut self,
        key: B256,
        height: u64,
        value: impl FnOnce() -> Result<V, StateError>,
    ) -> Result<(), StateError> {
        let has_value = self.values.last().is_some_and(|(last, _)| *last == key);
        if height > self.height && !has_value {
            self.values.push((key, value()?));
        }
        Ok(())
    }
}

impl FlatState for HistoricalState {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        let first = account_history_key(key, self.height + 1);
        let last = account_history_key(key, u64::MAX);
        let range = self.checkpoint_view.account_history.range(&first, &last);
        match range.map_err(|e| self.failed(e))?.next() {
            Some(entry) => read_account(entry.map_err(|e| self.failed(e))?.1.value()),
            None => self.checkpoint_view.account(key),
        }
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let first = slot_history_key(account, slot, self.height + 1);
        let last = slot_history_key(account, slot, u64::MAX);
        let range = self.checkpoint_view.storage_history.range(&first, &last);
        match range.map_err(|e| self.failed(e))?.next() {
            Some(entry) => slot_value(entry.map_err(|e| self.failed(e))?.1.value()),
            None => self.checkpoint_view.storage(account, slot),
        }
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        // Code is never removed, so newer code does no harm.
        self.checkpoint_view.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        let mut changes = ValuesAtHeight {
            height: self.height,
            values: Vec::new(),
        };
        let first = account_history_key(&lo, 0);
        let last = account_history_key(&hi, u64::MAX);
        let range = self.checkpoint_view.account_history.range(&first, &last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, before) = entry.map_err(|e| self.failed(e))?;
            let account = B256::from_slice(&key.value()[..32]);
            changes.offer(account, height_in(key.value()), || {
                read_account(before.value())
            })?;
        }

        let diff = StateDiff {
            accounts: changes.values.into_iter().collect(),
            ..StateDiff::default()
        };
        StateOverlay::new(&*self.checkpoint_view, &diff).accounts_from(lo, hi, f)
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        let mut changes = ValuesAtHeight {
            height: self.height,
            values: Vec::new(),
        };
        let first = slot_history_key(account, &lo, 0);
        let last = slot_history_key(account, &hi, u64::MAX);
        let range = self.checkpoint_view.storage_history.range(&first, &last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, before) = entry.map_err(|e| self.failed(e))?;
            let slot = B256::from_slice(&key.value()[32..64]);
            changes.offer(slot, height_in(key.value()), || slot_value(before.value()))?;
        }

        let mut diff = StateDiff::default();
        let slots = changes.values.into_iter().collect();
        diff.storage.insert(*account, slots);
        StateOverlay::new(&*self.checkpoint_view, &diff).storage_from(account, lo, hi, f)
    }

    /// Always fails. The tries of past blocks are not stored, because their upper branches change
    /// with every block. When a proof is requested, they are computed from the leaves.
    fn branch(&self, _: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        let height = self.height;
        Err(StateError(format!(
            "the tries of block {height} are not kept"
        )))
    }
}
