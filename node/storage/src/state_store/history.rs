//! The state at blocks before the checkpoint.
//!
//! For each block the store keeps what it changed, as it was before. An account at height H is what the first block above H
//! that changed it found there, and what it is now when none did: one look-up, however long the history is.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use alloy_primitives::{B256, Bytes, U256};
use axolotl_ledger::{
    Account, FlatState, Overlay, StateDiff, StateError,
    state::{Branch, BranchKey},
};
use redb::ReadableTable;

use super::{
    StoreError,
    base::Base,
    base::slot_value,
    levels::{LevelWriter, Run},
};
use crate::schema::{
    ACCOUNT_HISTORY, CHANGES, STORAGE_HISTORY, encode_account, read_account, slot_key, trimmed,
};

/// Fewest blocks whose state a node keeps: what `latest` was when a client asked for it is still there when it uses the
/// answer (geth keeps as many).
pub const MIN_STATE_BLOCKS: u64 = 128;

/// Most accounts and slots whose history goes with one checkpoint, some seconds of work: a shorter setting takes effect
/// step by step and holds up no checkpoint. A checkpoint adds fewer.
const MAX_PRUNED: usize = 200_000;

/// How far back the state of blocks is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateHistory {
    /// Of every block: an archive node.
    All,
    /// Of so many blocks before the newest one.
    Blocks(u64),
    /// Of the blocks of this time, and of at least [`MIN_STATE_BLOCKS`].
    Time(Duration),
}

impl StateHistory {
    /// Returns whether nobody needs what was there before the block at `height`. Both places are a height and a timestamp
    /// in seconds.
    fn is_past(self, (height, timestamp): (u64, u64), (newest, now): (u64, u64)) -> bool {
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

/// What one block changed, as it was before.
#[derive(Debug)]
pub struct Reverse {
    /// Height of the block.
    pub height: u64,
    /// Its timestamp, seconds since 1970.
    pub timestamp: u64,
    /// Accounts and slots before the block; no code and no branches.
    pub diff: StateDiff,
}

/// What one block changed: keys only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    timestamp: u64,
    /// Keys of accounts.
    pub accounts: Vec<B256>,
    /// Keys of accounts and slots.
    pub slots: Vec<(B256, B256)>,
}

impl Changed {
    /// Returns the keys that a reverse difference names.
    pub fn of(reverse: &Reverse) -> Self {
        let storage = reverse.diff.storage.iter();
        Self {
            timestamp: reverse.timestamp,
            accounts: reverse.diff.accounts.keys().copied().collect(),
            slots: storage
                .flat_map(|(account, slots)| slots.keys().map(|slot| (*account, *slot)))
                .collect(),
        }
    }

    /// Number of accounts and slots.
    pub fn len(&self) -> usize {
        self.accounts.len() + self.slots.len()
    }

    /// Returns whether the block changed nothing.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Timestamp 8, number of accounts 4, both big-endian; the keys of accounts; those of slots with their account's.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(12 + 32 * self.accounts.len() + 64 * self.slots.len());
        out.extend_from_slice(&self.timestamp.to_be_bytes());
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
        let (accounts, rest) = rest.split_first_chunk::<4>()?;
        let length = 32 * u32::from_be_bytes(*accounts) as usize;
        let (accounts, slots) = rest.split_at_checked(length)?;
        let slots = slots.chunks_exact(64);
        slots.remainder().is_empty().then(|| Self {
            timestamp: u64::from_be_bytes(*timestamp),
            accounts: accounts.chunks_exact(32).map(B256::from_slice).collect(),
            slots: slots
                .map(|key| (B256::from_slice(&key[..32]), B256::from_slice(&key[32..])))
                .collect(),
        })
    }
}

fn account_at(account: &B256, height: u64) -> [u8; 40] {
    let mut key = [0; 40];
    key[..32].copy_from_slice(account.as_slice());
    key[32..].copy_from_slice(&height.to_be_bytes());
    key
}

fn slot_at(account: &B256, slot: &B256, height: u64) -> [u8; 72] {
    let mut key = [0; 72];
    key[..64].copy_from_slice(&slot_key(account, slot));
    key[64..].copy_from_slice(&height.to_be_bytes());
    key
}

/// Height in the last eight bytes of a key.
fn height_in(key: &[u8]) -> u64 {
    let height = key
        .last_chunk()
        .expect("keys of the history end in a height");
    u64::from_be_bytes(*height)
}

/// Adds what the blocks of a checkpoint changed, and removes what is older than `keep` at the newest block, a height and a timestamp.
pub(super) fn update(
    levels: &mut LevelWriter<'_>,
    history: &[Arc<Reverse>],
    keep: StateHistory,
    newest: (u64, u64),
) -> Result<(), redb::Error> {
    let mut changes = levels.write.open_table(CHANGES)?;
    let (mut accounts, mut slots) = (Run::default(), Run::default());
    for reverse in history {
        let changed = Changed::of(reverse).encode();
        changes.insert(reverse.height, changed.as_slice())?;
        for (key, account) in &reverse.diff.accounts {
            accounts.push(
                &account_at(key, reverse.height),
                &encode_account(account.as_ref()),
            );
        }
        for (account, storage) in &reverse.diff.storage {
            for (slot, value) in storage {
                slots.push(&slot_at(account, slot, reverse.height), &trimmed(value));
            }
        }
    }
    let mut removed = 0;
    while removed < MAX_PRUNED {
        let first = changes.first()?;
        let Some((height, changed)) =
            first.map(|(height, changed)| (height.value(), Changed::decode(changed.value())))
        else {
            break;
        };
        let changed = changed.ok_or_else(|| redb::Error::Corrupted(unreadable(height).0))?;
        if !keep.is_past((height, changed.timestamp), newest) {
            break;
        }
        for account in &changed.accounts {
            accounts.push(&account_at(account, height), &[]);
        }
        for (account, slot) in &changed.slots {
            slots.push(&slot_at(account, slot, height), &[]);
        }
        changes.remove(height)?;
        removed += 1 + changed.len();
    }
    // Its height marks an entry as a tombstone: no state that can still be read depends on it.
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

impl Base {
    /// Hands out what each block of a range changed, in order, until `f` returns false.
    ///
    /// # Errors
    /// When the store fails.
    pub fn changes(
        &self,
        heights: RangeInclusive<u64>,
        f: &mut dyn FnMut(Changed) -> bool,
    ) -> Result<(), StateError> {
        for entry in self.changes.range(heights).map_err(|e| self.failed(e))? {
            let (height, changed) = entry.map_err(|e| self.failed(e))?;
            let changed = Changed::decode(changed.value());
            if !f(changed.ok_or_else(|| unreadable(height.value()))?) {
                break;
            }
        }
        Ok(())
    }
}

/// The state at a block before a checkpoint, not below [`Base::oldest`].
#[derive(Clone, Debug)]
pub struct Past {
    base: Arc<Base>,
    height: u64,
}

impl Past {
    /// Returns the state after the block at `height`.
    pub fn new(base: Arc<Base>, height: u64) -> Self {
        Self { base, height }
    }

    fn failed(&self, error: impl Into<redb::Error>) -> StoreError {
        self.base.failed(error)
    }
}

/// Keeps, of the entries of one key, the first above a height.
struct FirstAbove<V> {
    height: u64,
    found: Vec<(B256, V)>,
}

impl<V> FirstAbove<V> {
    fn offer(
        &mut self,
        key: B256,
        height: u64,
        value: impl FnOnce() -> Result<V, StateError>,
    ) -> Result<(), StateError> {
        let is_known = self.found.last().is_some_and(|(last, _)| *last == key);
        if height > self.height && !is_known {
            self.found.push((key, value()?));
        }
        Ok(())
    }
}

impl FlatState for Past {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        let (first, last) = (account_at(key, self.height + 1), account_at(key, u64::MAX));
        let range = self.base.account_history.range(&first, &last);
        match range.map_err(|e| self.failed(e))?.next() {
            Some(entry) => read_account(entry.map_err(|e| self.failed(e))?.1.value()),
            None => self.base.account(key),
        }
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let first = slot_at(account, slot, self.height + 1);
        let last = slot_at(account, slot, u64::MAX);
        let range = self.base.storage_history.range(&first, &last);
        match range.map_err(|e| self.failed(e))?.next() {
            Some(entry) => slot_value(entry.map_err(|e| self.failed(e))?.1.value()),
            None => self.base.storage(account, slot),
        }
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        // Code is never removed, so newer code does no harm.
        self.base.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        let mut changes = FirstAbove {
            height: self.height,
            found: Vec::new(),
        };
        let (first, last) = (account_at(&lo, 0), account_at(&hi, u64::MAX));
        let range = self.base.account_history.range(&first, &last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, before) = entry.map_err(|e| self.failed(e))?;
            let account = B256::from_slice(&key.value()[..32]);
            changes.offer(account, height_in(key.value()), || {
                read_account(before.value())
            })?;
        }
        let diff = StateDiff {
            accounts: changes.found.into_iter().collect(),
            ..StateDiff::default()
        };
        Overlay::new(&*self.base, &diff).accounts_from(lo, hi, f)
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        let mut changes = FirstAbove {
            height: self.height,
            found: Vec::new(),
        };
        let (first, last) = (slot_at(account, &lo, 0), slot_at(account, &hi, u64::MAX));
        let range = self.base.storage_history.range(&first, &last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, before) = entry.map_err(|e| self.failed(e))?;
            let slot = B256::from_slice(&key.value()[32..64]);
            changes.offer(slot, height_in(key.value()), || slot_value(before.value()))?;
        }
        let mut diff = StateDiff::default();
        let slots = changes.found.into_iter().collect();
        diff.storage.insert(*account, slots);
        Overlay::new(&*self.base, &diff).storage_from(account, lo, hi, f)
    }

    /// The tries of past blocks are not stored: their upper branches change with every block. They are computed from the
    /// leaves where a proof is asked for.
    fn branch(&self, _: &BranchKey) -> Result<Option<Arc<Branch>>, StateError> {
        let height = self.height;
        Err(StateError(format!(
            "the tries of block {height} are not kept"
        )))
    }
}
