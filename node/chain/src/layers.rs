//! The state at the tip and at the blocks before it.
//!
//! From top to bottom: what the blocks since the last checkpoint changed (`active`), what a running
//! checkpoint is writing (`frozen`), and the last checkpoint (`base`). The state at a block above `base`
//! is the state at the tip seen through the reverse differences of the blocks in between, nearest
//! to that block first. At a block below it, the store's history alone gives the state ([`Past`]).
//!
//! The lock is held for the lookup in memory only; the store below is read through an immutable
//! view taken under it.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes, U256};
use axolotl_ledger::{
    Account, Block, FlatState, Overlay, Receipt, StateDiff, StateError,
    state::{Branch, BranchKey},
};
use axolotl_storage::state_store::{
    Base, Changed, LogTerm, Order, Past, Pending, Reverse, StateStore, StoreError, TxPosition,
    diff_bytes,
};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::trie_cache::CachedBase;

/// Most memory for the branches that blocks replaced, bytes: proofs of the last seconds of a busy chain, and of the last
/// hours of a quiet one, need no computation.
const OLD_BRANCHES_BYTES: usize = 8 << 20;

/// Branches of the tries before a block.
#[derive(Debug)]
struct OldBranches {
    branches: BTreeMap<BranchKey, Option<Arc<Branch>>>,
    bytes: usize,
}

#[derive(Debug)]
struct Inner {
    tip: u64,
    /// Blocks in `active`.
    count: u64,
    /// Gas that the blocks in `active` used, and those in `frozen`.
    gas: (u64, u64),
    active: Pending,
    frozen: Option<Arc<Pending>>,
    stored: Arc<CachedBase>,
    /// Reverse differences of the blocks above the checkpoint; the tip's is the last.
    history: VecDeque<Arc<Reverse>>,
    /// Branches before the newest blocks; those before the tip are the last.
    branches: VecDeque<OldBranches>,
    branches_bytes: usize,
}

impl Inner {
    fn base(&self) -> &Arc<Base> {
        &self.stored.base
    }

    /// Returns how many of the entries of the newest blocks are of blocks up to `height`; `None` when entries of blocks above
    /// it are missing.
    fn above<T>(&self, height: u64, newest: &VecDeque<T>) -> Option<usize> {
        let above = usize::try_from(self.tip.checked_sub(height)?).ok()?;
        newest.len().checked_sub(above)
    }

    /// Reverse differences of the blocks above `height`, nearest to it first.
    fn reverse(
        &self,
        height: u64,
    ) -> Result<impl DoubleEndedIterator<Item = &StateDiff>, StateError> {
        let skip = self.above(height, &self.history);
        let skip = skip.ok_or_else(|| not_kept(height))?;
        Ok(self.history.iter().skip(skip).map(|reverse| &reverse.diff))
    }

    /// The changes above the last checkpoint, the newest first.
    fn layers(&self) -> impl DoubleEndedIterator<Item = &Pending> {
        std::iter::once(&self.active).chain(self.frozen.as_deref())
    }

    /// The state at a block below the last checkpoint; `None` for one that is not below it.
    fn past(&self, height: u64) -> Result<Option<Past>, StateError> {
        if height >= self.base().height() {
            return Ok(None);
        }
        if height < self.base().oldest() {
            return Err(not_kept(height));
        }
        Ok(Some(Past::new(Arc::clone(self.base()), height)))
    }
}

fn not_kept(height: u64) -> StateError {
    StateError(format!("the state at block {height} is no longer retained"))
}

/// A checkpoint, and what blocks between it and another one changed.
pub(super) type ChangedSince = (Arc<Base>, Vec<Changed>);

/// Size of the changes since the last checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) blocks: u64,
    pub(super) bytes: usize,
}

/// State and indexes over the store.
#[derive(Debug)]
pub(super) struct Layers {
    /// Replaced when the state of another node was copied.
    store: RwLock<Arc<StateStore>>,
    inner: RwLock<Inner>,
    /// Held from taking a view of the store until it is the base, so that no older view takes the place of a newer one.
    views: Mutex<()>,
    cache_bytes: usize,
}

impl Layers {
    pub(super) fn new(store: impl Into<Arc<StateStore>>, base: Base, cache_bytes: usize) -> Self {
        let inner = Inner {
            tip: base.height(),
            count: 0,
            gas: (0, 0),
            active: Pending::default(),
            frozen: None,
            stored: Arc::new(CachedBase::new(base, cache_bytes)),
            history: VecDeque::new(),
            branches: VecDeque::new(),
            branches_bytes: 0,
        };
        Self {
            store: RwLock::new(store.into()),
            inner: RwLock::new(inner),
            views: Mutex::default(),
            cache_bytes,
        }
    }

    /// Keeps others from replacing the view of the last checkpoint. Taken before the view is.
    pub(super) fn order_views(&self) -> MutexGuard<'_, ()> {
        self.views.lock()
    }

    /// The store below.
    pub(super) fn store(&self) -> Arc<StateStore> {
        Arc::clone(&self.store.read())
    }

    /// Replaces everything by the state in another store. No checkpoint may be under way.
    pub(super) fn replace(&self, store: Arc<StateStore>, base: Base) {
        let new = Self::new(store, base, self.cache_bytes);
        let (store, inner) = (new.store.into_inner(), new.inner.into_inner());
        let mut current = self.write();
        let old = (
            std::mem::replace(&mut *self.store.write(), store),
            std::mem::replace(&mut *current, inner),
        );
        drop(current);
        drop(old);
    }

    /// Takes a view of the last checkpoint again: index entries or the genesis were added to it.
    pub(super) fn refresh(&self, base: Base) {
        let mut inner = self.write();
        if inner.base().height() != base.height() {
            return;
        }
        let stored = match inner.base().leaves() {
            // The cache holds the empty state.
            0 => CachedBase::new(base, self.cache_bytes),
            _ => inner.stored.with_base(base),
        };
        let old = std::mem::replace(&mut inner.stored, Arc::new(stored));
        drop(inner);
        drop(old);
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write()
    }

    /// Oldest height whose state is there.
    pub(super) fn oldest(&self) -> u64 {
        self.read().base().oldest()
    }

    /// The state at the last checkpoint.
    pub(super) fn base(&self) -> Arc<Base> {
        Arc::clone(self.read().base())
    }

    /// The same, read through the cache.
    pub(super) fn cached_base(&self) -> Arc<CachedBase> {
        Arc::clone(&self.read().stored)
    }

    /// Returns the gas that the blocks above the last checkpoint used.
    pub(super) fn gas_above_base(&self) -> u64 {
        let (active, frozen) = self.read().gas;
        active.saturating_add(frozen)
    }

    pub(super) fn size(&self) -> Size {
        let inner = self.read();
        Size {
            blocks: inner.count,
            bytes: inner.active.bytes,
        }
    }

    /// Applies the block above the tip; `reverse` reverts its difference. The last part of the block says whether it carries
    /// the record of an epoch, or was adopted by one.
    pub(super) fn apply(
        &self,
        (hash, block, receipts, begins_epoch): (B256, &Block, &[Receipt], bool),
        diff: StateDiff,
        mut reverse: StateDiff,
    ) {
        let header = &block.header;
        let logs = LogTerm::of_receipts(receipts);
        let branches = std::mem::take(&mut reverse.branches);
        let old = StateDiff {
            branches,
            ..StateDiff::default()
        };
        let old = OldBranches {
            bytes: diff_bytes(&old),
            branches: old.branches,
        };
        let reverse = Arc::new(Reverse {
            height: header.number,
            timestamp: header.timestamp,
            diff: reverse,
        });
        let mut dropped = Vec::new();
        let indexes_addresses = self.store().has_addresses();
        let mut inner = self.write();
        inner.tip += 1;
        inner.count += 1;
        inner.gas.0 = inner.gas.0.saturating_add(header.gas_used);
        inner.active.add(diff);
        inner.active.remember(Arc::clone(&reverse));
        inner
            .active
            .index(hash, header.number, &block.transactions, &logs);
        if indexes_addresses {
            inner
                .active
                .index_addresses(header.number, &block.transactions);
        }
        if begins_epoch {
            inner.active.epochs.push(header.number);
        }
        inner.history.push_back(reverse);
        inner.branches_bytes += old.bytes;
        inner.branches.push_back(old);
        while inner.branches_bytes > OLD_BRANCHES_BYTES && inner.branches.len() > 1 {
            if let Some(old) = inner.branches.pop_front() {
                inner.branches_bytes -= old.bytes;
                dropped.push(old);
            }
        }
        drop(inner);
        drop(dropped);
    }

    /// Takes the changes that a checkpoint of the tip has to write. `None` when there are none, or
    /// when a checkpoint is being written.
    pub(super) fn freeze(&self) -> Option<Arc<Pending>> {
        let mut inner = self.write();
        if inner.frozen.is_some() || inner.count == 0 {
            return None;
        }
        let frozen = Arc::new(std::mem::take(&mut inner.active));
        inner.count = 0;
        inner.gas = (0, inner.gas.0);
        inner.frozen = Some(Arc::clone(&frozen));
        Some(frozen)
    }

    /// Replaces the frozen changes by `base` after the checkpoint was written.
    pub(super) fn thaw(&self, base: Base) {
        let height = base.height();
        let (before, frozen) = {
            let inner = self.read();
            (Arc::clone(&inner.stored), inner.frozen.clone())
        };
        let frozen = frozen.expect("a checkpoint is written of frozen changes");
        let stored = Arc::new(before.followed_by(base, &frozen.diff));
        let mut inner = self.write();
        let above = inner.history.iter();
        let written = above.take_while(|reverse| reverse.height <= height);
        let written = written.count();
        inner.gas.1 = 0;
        let old = (
            inner.frozen.take(),
            inner.history.drain(..written).collect::<Vec<_>>(),
            std::mem::replace(&mut inner.stored, stored),
        );
        drop(inner);
        drop(old);
    }

    /// See [`Base::possible_places`].
    pub(super) fn possible_places(&self, hash: &B256) -> Result<Vec<TxPosition>, StoreError> {
        let inner = self.read();
        if let Some(found) = inner
            .layers()
            .find_map(|layer| layer.transactions.get(hash))
        {
            return Ok(vec![*found]);
        }
        let base = Arc::clone(inner.base());
        drop(inner);
        base.possible_places(hash)
    }

    pub(super) fn block(&self, hash: &B256) -> Result<Option<u64>, StoreError> {
        let inner = self.read();
        if let Some(found) = inner.layers().find_map(|layer| layer.blocks.get(hash)) {
            return Ok(Some(*found));
        }
        let base = Arc::clone(inner.base());
        drop(inner);
        base.block(hash)
    }

    /// Heights of the blocks that begin epochs, ascending.
    pub(super) fn epoch_blocks(&self) -> Result<Vec<u64>, StoreError> {
        let inner = self.read();
        let above = inner.layers().rev().flat_map(|layer| &layer.epochs);
        let mut above: Vec<u64> = above.copied().collect();
        let base = Arc::clone(inner.base());
        drop(inner);
        let mut found = base.epoch_blocks(0, usize::MAX)?;
        found.append(&mut above);
        Ok(found)
    }

    /// Heights of a range whose blocks may hold such logs, ascending.
    pub(super) fn blocks_with_logs(
        &self,
        term: LogTerm,
        heights: RangeInclusive<u64>,
    ) -> Result<Vec<u64>, StoreError> {
        let inner = self.read();
        let mut above: Vec<u64> = Vec::new();
        for layer in inner.layers().rev() {
            let found = layer.logs.get(&term).into_iter().flatten();
            above.extend(found.filter(|height| heights.contains(*height)));
        }
        let base = Arc::clone(inner.base());
        drop(inner);
        let mut found = Vec::new();
        base.blocks_with_logs(term, heights, &mut |height| found.push(height))?;
        found.append(&mut above);
        Ok(found)
    }

    /// Returns the lowest height from which on the index by address is complete, and the places of an address's transactions
    /// within a range, at most so many; `None` where the node keeps no such index.
    pub(super) fn transactions_of(
        &self,
        address: &Address,
        places: Range<TxPosition>,
        order: Order,
        most: usize,
    ) -> Result<Option<(u64, Vec<TxPosition>)>, StoreError> {
        let inner = self.read();
        let Some(from) = inner.base().addresses_from() else {
            return Ok(None);
        };
        let above = inner.layers().rev();
        let above = above.flat_map(|layer| layer.transactions_of(address, places.clone()));
        let above = order.take(above, most);
        let base = Arc::clone(inner.base());
        drop(inner);
        let stored = |most| base.transactions_of(address, places, order, most);
        let mut found = match order {
            Order::NewestFirst => [above.as_slice(), &stored(most - above.len())?].concat(),
            Order::OldestFirst => [stored(most)?, above].concat(),
        };
        found.truncate(most);
        Ok(Some((from, found)))
    }

    /// Returns the last checkpoint and what the blocks between it and `height` changed, on whichever side of it that is;
    /// `None` when that is more than `most` accounts and slots.
    pub(super) fn changed_since_checkpoint(
        &self,
        height: u64,
        most: usize,
    ) -> Result<Option<ChangedSince>, StateError> {
        let inner = self.read();
        let base = Arc::clone(inner.base());
        let up_to = |reverse: &&Arc<Reverse>| reverse.height <= height;
        let above = inner.history.iter().take_while(up_to);
        let mut changes: Vec<Changed> = above.map(|reverse| Changed::of(reverse)).collect();
        drop(inner);
        let mut sum: usize = changes.iter().map(Changed::len).sum();
        if height < base.height() {
            base.changes(height + 1..=base.height(), &mut |changed| {
                sum += 1 + changed.len();
                changes.push(changed);
                sum <= most
            })?;
        }
        Ok((sum <= most).then_some((base, changes)))
    }
}

/// The state at one height.
#[derive(Clone, Debug)]
pub(super) struct StateAt {
    pub(super) layers: Arc<Layers>,
    pub(super) height: u64,
}

impl StateAt {
    /// Returns whether the tries of this state are there, and not only its leaves.
    pub(super) fn has_branches(&self) -> bool {
        let inner = self.layers.read();
        inner.above(self.height, &inner.branches).is_some()
    }
}

impl FlatState for StateAt {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        let inner = self.layers.read();
        if let Some(past) = inner.past(self.height)? {
            drop(inner);
            return past.account(key);
        }
        for diff in inner.reverse(self.height)? {
            if let Some(account) = diff.accounts.get(key) {
                return Ok(*account);
            }
        }
        for layer in inner.layers() {
            if let Some(account) = layer.diff.accounts.get(key) {
                return Ok(*account);
            }
        }
        let base = Arc::clone(&inner.stored);
        drop(inner);
        base.account(key)
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let inner = self.layers.read();
        if let Some(past) = inner.past(self.height)? {
            drop(inner);
            return past.storage(account, slot);
        }
        let look = |diff: &StateDiff| diff.storage.get(account).and_then(|s| s.get(slot)).copied();
        for diff in inner.reverse(self.height)? {
            if let Some(value) = look(diff) {
                return Ok(value);
            }
        }
        for layer in inner.layers() {
            if let Some(value) = look(&layer.diff) {
                return Ok(value);
            }
        }
        let base = Arc::clone(&inner.stored);
        drop(inner);
        base.storage(account, slot)
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        // Code is never removed, so newer code does no harm.
        let inner = self.layers.read();
        for layer in inner.layers() {
            if let Some(code) = layer.diff.code.get(hash) {
                return Ok(Some(code.clone()));
            }
        }
        let base = Arc::clone(&inner.stored);
        drop(inner);
        base.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        if lo > hi {
            return Ok(());
        }
        let inner = self.layers.read();
        if let Some(past) = inner.past(self.height)? {
            drop(inner);
            return past.accounts_from(lo, hi, f);
        }
        let mut changes = StateDiff::default();
        for layer in inner.layers().rev() {
            changes.accounts.extend(layer.diff.accounts.range(lo..=hi));
        }
        for diff in inner.reverse(self.height)?.rev() {
            changes.accounts.extend(diff.accounts.range(lo..=hi));
        }
        let base = Arc::clone(&inner.stored);
        drop(inner);
        Overlay::new(&*base, &changes).accounts_from(lo, hi, f)
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        if lo > hi {
            return Ok(());
        }
        let inner = self.layers.read();
        if let Some(past) = inner.past(self.height)? {
            drop(inner);
            return past.storage_from(account, lo, hi, f);
        }
        let mut slots = BTreeMap::new();
        let mut add = |diff: &StateDiff| {
            if let Some(changed) = diff.storage.get(account) {
                slots.extend(changed.range(lo..=hi));
            }
        };
        for layer in inner.layers().rev() {
            add(&layer.diff);
        }
        inner.reverse(self.height)?.rev().for_each(&mut add);
        let base = Arc::clone(&inner.stored);
        drop(inner);
        let changes = StateDiff {
            storage: BTreeMap::from([(*account, slots)]),
            ..StateDiff::default()
        };
        Overlay::new(&*base, &changes).storage_from(account, lo, hi, f)
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<Branch>>, StateError> {
        let inner = self.layers.read();
        let skip = inner.above(self.height, &inner.branches);
        let skip = skip.ok_or_else(|| not_kept(self.height))?;
        for old in inner.branches.iter().skip(skip) {
            if let Some(branch) = old.branches.get(key) {
                return Ok(branch.clone());
            }
        }
        for layer in inner.layers() {
            if let Some(branch) = layer.diff.branches.get(key) {
                return Ok(branch.clone());
            }
        }
        let base = Arc::clone(&inner.stored);
        drop(inner);
        base.branch(key)
    }
}
