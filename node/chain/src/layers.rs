//! The state at the tip and at the blocks before it.
//!
//! The state at the tip has three layers. From top to bottom:
//!
//! 1. *Active*: the changes of the blocks since the last checkpoint was started.
//! 2. *Frozen*: the changes that a running checkpoint is writing, if there is one.
//! 3. *Base*: an immutable view of the last complete checkpoint in the state store.
//!
//! The *reverse diff* of a block holds the values that the block overwrote. To read the state at a
//! block between the base and the tip, the reverse diffs of the blocks above it are searched first,
//! lowest block first, and then the layers. Below the base, the store's own history gives the state
//! ([`HistoricalState`]).
//!
//! The lock on the layers is held only for lookups in memory. A reader clones the base under the
//! lock, and releases the lock before it reads the store.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes, U256};
use axolotl_ledger::{
    Account, Block, FlatState, Receipt, StateDiff, StateError, StateOverlay,
    state::{BranchKey, TrieBranch},
};
use axolotl_storage::state_store::{
    ChangedKeys, CheckpointView, HistoricalState, LogSearchTerm, PendingChanges, ReverseDiff,
    StateStore, StateStoreError, TransactionListOrder, TxPosition, diff_bytes,
};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::trie_cache::CachedCheckpointState;

/// Memory limit for the trie branches that recent blocks have replaced. They spare computing the
/// tries for proofs of the last seconds of a busy chain, or of the last hours of a quiet one.
const MAX_OLD_BRANCHES_BYTES: usize = 8 << 20;

/// The trie branches that one block changed, as they were before that block.
#[derive(Debug)]
struct PreviousTrieBranches {
    branches: BTreeMap<BranchKey, Option<Arc<TrieBranch>>>,
    size_bytes: usize,
}

impl PreviousTrieBranches {
    /// Moves the branches out of a block's reverse diff.
    fn take_from(reverse_diff: &mut StateDiff) -> Self {
        let only_branches = StateDiff {
            branches: std::mem::take(&mut reverse_diff.branches),
            ..StateDiff::default()
        };
        Self {
            size_bytes: diff_bytes(&only_branches),
            branches: only_branches.branches,
        }
    }
}

/// The three layers, and the recent history. One lock guards them all.
#[derive(Debug)]
struct LayerStack {
    tip_height: u64,
    /// Number of blocks in the active layer.
    active_layer_block_count: u64,
    /// Gas that the blocks in the active layer used.
    active_layer_gas_used: u64,
    /// Gas that the blocks in the frozen layer used.
    frozen_layer_gas_used: u64,
    active_layer: PendingChanges,
    frozen_layer: Option<Arc<PendingChanges>>,
    cached_checkpoint_state: Arc<CachedCheckpointState>,
    /// One reverse diff for each block above the base. The last is the tip's.
    reverse_diffs: VecDeque<Arc<ReverseDiff>>,
    /// One entry for each of the newest blocks. The last is the tip's.
    previous_trie_branches: VecDeque<PreviousTrieBranches>,
    previous_trie_branches_bytes: usize,
}

impl LayerStack {
    fn base(&self) -> &Arc<CheckpointView> {
        &self.cached_checkpoint_state.checkpoint_state
    }

    /// Returns the index of the first entry above `height`, in a queue that has one entry per block
    /// and ends at the tip. Returns `None` if the queue does not reach back far enough, or `height`
    /// is above the tip.
    fn first_index_above<T>(&self, height: u64, per_block: &VecDeque<T>) -> Option<usize> {
        let blocks_above = usize::try_from(self.tip_height.checked_sub(height)?).ok()?;
        per_block.len().checked_sub(blocks_above)
    }

    /// Returns the reverse diffs of the blocks above `height`, lowest block first.
    fn reverse_diffs_above(
        &self,
        height: u64,
    ) -> Result<impl DoubleEndedIterator<Item = &StateDiff>, StateError> {
        let first = self
            .first_index_above(height, &self.reverse_diffs)
            .ok_or_else(|| not_retained(height))?;
        Ok(self
            .reverse_diffs
            .iter()
            .skip(first)
            .map(|reverse| &reverse.overwritten_values))
    }

    /// Returns the layers above the base, newest first.
    fn layers(&self) -> impl DoubleEndedIterator<Item = &PendingChanges> {
        std::iter::once(&self.active_layer).chain(self.frozen_layer.as_deref())
    }

    /// Returns the state at `height` from the store's history, or `None` if that height is not
    /// below the base.
    fn state_below_base(&self, height: u64) -> Result<Option<HistoricalState>, StateError> {
        if height >= self.base().height() {
            return Ok(None);
        }
        if height < self.base().oldest() {
            return Err(not_retained(height));
        }
        Ok(Some(HistoricalState::new(Arc::clone(self.base()), height)))
    }
}

fn not_retained(height: u64) -> StateError {
    StateError(format!("the state at block {height} is no longer retained"))
}

/// A checkpoint, and the keys that each block between it and some other height changed.
pub(super) type CheckpointWithChanges = (Arc<CheckpointView>, Vec<ChangedKeys>);

/// Size of the changes since the last checkpoint was started.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OverlaySize {
    pub(super) blocks: u64,
    pub(super) bytes: usize,
}

/// The state and the indexes: the state store, and the changes in memory on top of it.
#[derive(Debug)]
pub(super) struct LayeredState {
    /// State sync replaces the store.
    store: RwLock<Arc<StateStore>>,
    layer_stack: RwLock<LayerStack>,
    /// Held from taking a view of the store until that view is the base, so that an older view
    /// never replaces a newer one.
    checkpoint_view_update_lock: Mutex<()>,
    trie_cache_bytes: usize,
}

impl LayeredState {
    pub(super) fn new(
        store: impl Into<Arc<StateStore>>,
        base: CheckpointView,
        trie_cache_bytes: usize,
    ) -> Self {
        let stack = LayerStack {
            tip_height: base.height(),
            active_layer_block_count: 0,
            active_layer_gas_used: 0,
            frozen_layer_gas_used: 0,
            active_layer: PendingChanges::default(),
            frozen_layer: None,
            cached_checkpoint_state: Arc::new(CachedCheckpointState::new(base, trie_cache_bytes)),
            reverse_diffs: VecDeque::new(),
            previous_trie_branches: VecDeque::new(),
            previous_trie_branches_bytes: 0,
        };
        Self {
            store: RwLock::new(store.into()),
            layer_stack: RwLock::new(stack),
            checkpoint_view_update_lock: Mutex::default(),
            trie_cache_bytes,
        }
    }

    /// Keeps other threads from replacing the base. Take this lock before taking the view of the
    /// store that is to become the base.
    pub(super) fn lock_view_order(&self) -> MutexGuard<'_, ()> {
        self.checkpoint_view_update_lock.lock()
    }

    pub(super) fn store(&self) -> Arc<StateStore> {
        Arc::clone(&self.store.read())
    }

    /// Replaces the store and all layers by the state in another store. The caller must make sure
    /// that no checkpoint is being written.
    pub(super) fn replace(&self, store: Arc<StateStore>, base: CheckpointView) {
        let new_layers = Self::new(store, base, self.trie_cache_bytes);
        let new_store = new_layers.store.into_inner();
        let new_stack = new_layers.layer_stack.into_inner();

        let mut stack_guard = self.write();
        let mut store_guard = self.store.write();
        let old_store = std::mem::replace(&mut *store_guard, new_store);
        let old_stack = std::mem::replace(&mut *stack_guard, new_stack);

        // Release the locks first: freeing the old state may take long.
        drop(store_guard);
        drop(stack_guard);
        drop(old_store);
        drop(old_stack);
    }

    /// Replaces the base by a newer view of the same checkpoint, after index entries or the genesis
    /// state were added to the store.
    pub(super) fn refresh_base(&self, base: CheckpointView) {
        let mut stack = self.write();

        // The heights differ if a checkpoint was written in the meantime. Do nothing then: the
        // thread that wrote that checkpoint will replace the base itself.
        if stack.base().height() != base.height() {
            return;
        }

        // An empty store may have been filled with the genesis state since. The trie cache would
        // still describe the empty state, so start a new cache in that case.
        let new_base = if stack.base().leaves() == 0 {
            CachedCheckpointState::new(base, self.trie_cache_bytes)
        } else {
            stack.cached_checkpoint_state.with_base(base)
        };
        let old_base = std::mem::replace(&mut stack.cached_checkpoint_state, Arc::new(new_base));

        // Release the lock first, so that readers do not wait while the old view is freed.
        drop(stack);
        drop(old_base);
    }

    fn read(&self) -> RwLockReadGuard<'_, LayerStack> {
        self.layer_stack.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, LayerStack> {
        self.layer_stack.write()
    }

    /// Returns the lowest height whose state can be read.
    pub(super) fn oldest_height(&self) -> u64 {
        self.read().base().oldest()
    }

    /// Returns the state at the last complete checkpoint.
    pub(super) fn base(&self) -> Arc<CheckpointView> {
        Arc::clone(self.read().base())
    }

    /// Returns the state at the last complete checkpoint, read through the trie cache.
    pub(super) fn cached_base(&self) -> Arc<CachedCheckpointState> {
        Arc::clone(&self.read().cached_checkpoint_state)
    }

    /// Returns the gas that the blocks above the last complete checkpoint used.
    pub(super) fn gas_above_base(&self) -> u64 {
        let stack = self.read();
        stack
            .active_layer_gas_used
            .saturating_add(stack.frozen_layer_gas_used)
    }

    /// Returns the size of the active layer.
    pub(super) fn active_size(&self) -> OverlaySize {
        let stack = self.read();
        OverlaySize {
            blocks: stack.active_layer_block_count,
            bytes: stack.active_layer.memory_bytes,
        }
    }

    /// Adds the changes and index entries of the block above the tip to the active layer.
    ///
    /// `reverse_diff` undoes `diff`. `begins_epoch` says whether the block carries an epoch record,
    /// or was adopted by one.
    pub(super) fn apply(
        &self,
        (hash, block, receipts, begins_epoch): (B256, &Block, &[Receipt], bool),
        diff: StateDiff,
        mut reverse_diff: StateDiff,
    ) {
        // Prepare as much as possible before taking the lock, which blocks all readers.
        let header = &block.header;
        let log_terms = LogSearchTerm::of_receipts(receipts);
        let old_branches = PreviousTrieBranches::take_from(&mut reverse_diff);
        let reverse = Arc::new(ReverseDiff {
            height: header.number,
            timestamp_secs: header.timestamp,
            overwritten_values: reverse_diff,
        });
        let has_address_index = self.store().has_addresses();

        let mut stack = self.write();
        stack.tip_height += 1;
        stack.active_layer_block_count += 1;
        stack.active_layer_gas_used = stack.active_layer_gas_used.saturating_add(header.gas_used);

        let active = &mut stack.active_layer;
        active.add(diff);
        active.add_reverse_diff(Arc::clone(&reverse));
        active.index(hash, header.number, &block.transactions, &log_terms);
        if has_address_index {
            active.index_addresses(header.number, &block.transactions);
        }
        if begins_epoch {
            active.epoch_record_heights.push(header.number);
        }

        stack.reverse_diffs.push_back(reverse);
        stack.previous_trie_branches_bytes += old_branches.size_bytes;
        stack.previous_trie_branches.push_back(old_branches);

        // Evict the trie branches kept for the oldest blocks until the rest fit the memory limit.
        // The newest block's entry always stays, even if it alone exceeds the limit.
        let mut evicted = Vec::new();
        while stack.previous_trie_branches_bytes > MAX_OLD_BRANCHES_BYTES
            && stack.previous_trie_branches.len() > 1
        {
            if let Some(oldest) = stack.previous_trie_branches.pop_front() {
                stack.previous_trie_branches_bytes -= oldest.size_bytes;
                evicted.push(oldest);
            }
        }

        // Release the lock first, so that readers do not wait while the evicted branches are freed.
        drop(stack);
        drop(evicted);
    }

    /// Turns the active layer into the frozen one, and returns it for a checkpoint to write.
    /// Returns `None` if the active layer has no block, or a checkpoint is being written already.
    pub(super) fn freeze(&self) -> Option<Arc<PendingChanges>> {
        let mut stack = self.write();
        if stack.frozen_layer.is_some() || stack.active_layer_block_count == 0 {
            return None;
        }

        let frozen = Arc::new(std::mem::take(&mut stack.active_layer));
        stack.active_layer_block_count = 0;
        stack.frozen_layer_gas_used = stack.active_layer_gas_used;
        stack.active_layer_gas_used = 0;
        stack.frozen_layer = Some(Arc::clone(&frozen));
        Some(frozen)
    }

    /// Drops the frozen layer after it was written, and makes the new checkpoint the base.
    pub(super) fn finish_checkpoint(&self, base: CheckpointView) {
        let checkpoint_height = base.height();
        let (previous_base, frozen) = {
            let stack = self.read();
            (
                Arc::clone(&stack.cached_checkpoint_state),
                stack.frozen_layer.clone(),
            )
        };
        let frozen = frozen.expect("a checkpoint is written of frozen changes");

        // Update the trie cache before taking the write lock: the update visits every changed key,
        // and would block all readers for that long.
        let new_base = Arc::new(previous_base.advance_to(base, &frozen.diff));

        let mut stack = self.write();
        let written_blocks = stack
            .reverse_diffs
            .iter()
            .take_while(|reverse| reverse.height <= checkpoint_height)
            .count();
        stack.frozen_layer_gas_used = 0;
        let old_frozen = stack.frozen_layer.take();
        let old_reverse_diffs: Vec<_> = stack.reverse_diffs.drain(..written_blocks).collect();
        let old_base = std::mem::replace(&mut stack.cached_checkpoint_state, new_base);

        // Release the lock first, so that readers do not wait while the old data is freed.
        drop(stack);
        drop(old_frozen);
        drop(old_reverse_diffs);
        drop(old_base);
    }

    /// Returns the positions at which a transaction may be. The layers in memory index whole
    /// hashes, but the store may index only prefixes, and so return those of other transactions.
    pub(super) fn possible_positions(
        &self,
        hash: &B256,
    ) -> Result<Vec<TxPosition>, StateStoreError> {
        let stack = self.read();
        if let Some(position) = stack
            .layers()
            .find_map(|layer| layer.transaction_positions.get(hash))
        {
            return Ok(vec![*position]);
        }

        let base = Arc::clone(stack.base());
        drop(stack);
        base.possible_positions(hash)
    }

    /// Returns the height of the block with this hash.
    pub(super) fn height_of(&self, hash: &B256) -> Result<Option<u64>, StateStoreError> {
        let stack = self.read();
        if let Some(height) = stack
            .layers()
            .find_map(|layer| layer.height_by_block_hash.get(hash))
        {
            return Ok(Some(*height));
        }

        let base = Arc::clone(stack.base());
        drop(stack);
        base.block(hash)
    }

    /// Returns the heights of the blocks that begin epochs, in ascending order.
    pub(super) fn epoch_blocks(&self) -> Result<Vec<u64>, StateStoreError> {
        let stack = self.read();
        let mut above_base: Vec<u64> = stack
            .layers()
            .rev()
            .flat_map(|layer| &layer.epoch_record_heights)
            .copied()
            .collect();
        let base = Arc::clone(stack.base());
        drop(stack);

        let mut heights = base.epoch_blocks(0, usize::MAX)?;
        heights.append(&mut above_base);
        Ok(heights)
    }

    /// Returns the heights in a range whose blocks may hold a log with `term`, in ascending order.
    pub(super) fn blocks_with_logs(
        &self,
        term: LogSearchTerm,
        heights: RangeInclusive<u64>,
    ) -> Result<Vec<u64>, StateStoreError> {
        let stack = self.read();
        let mut above_base: Vec<u64> = Vec::new();
        for layer in stack.layers().rev() {
            let in_layer = layer.heights_by_log_term.get(&term).into_iter().flatten();
            above_base.extend(in_layer.filter(|height| heights.contains(*height)));
        }
        let base = Arc::clone(stack.base());
        drop(stack);

        let mut matching = Vec::new();
        base.blocks_with_logs(term, heights, &mut |height| matching.push(height))?;
        matching.append(&mut above_base);
        Ok(matching)
    }

    /// Returns the lowest height from which the address index is complete, and the positions of up
    /// to `max_count` transactions of an address within a range. Returns `None` if the node keeps
    /// no address index.
    pub(super) fn transactions_of(
        &self,
        address: &Address,
        range: Range<TxPosition>,
        order: TransactionListOrder,
        max_count: usize,
    ) -> Result<Option<(u64, Vec<TxPosition>)>, StateStoreError> {
        let stack = self.read();
        let Some(indexed_from) = stack.base().addresses_from() else {
            return Ok(None);
        };

        let all_above_base = stack
            .layers()
            .rev()
            .flat_map(|layer| layer.transactions_of(address, range.clone()));
        let above_base = order.take(all_above_base, max_count);
        let base = Arc::clone(stack.base());
        drop(stack);

        let mut positions = match order {
            TransactionListOrder::NewestFirst => {
                let remaining = max_count - above_base.len();
                let in_store = base.transactions_of(address, range, order, remaining)?;
                [above_base.as_slice(), in_store.as_slice()].concat()
            }
            TransactionListOrder::OldestFirst => {
                let in_store = base.transactions_of(address, range, order, max_count)?;
                [in_store, above_base].concat()
            }
        };
        positions.truncate(max_count);
        Ok(Some((indexed_from, positions)))
    }

    /// Returns the last checkpoint, and the keys that the blocks between it and `height` changed.
    /// `height` may be above or below the checkpoint. Returns `None` if there are more than
    /// `max_changes` changes of accounts and slots.
    pub(super) fn changed_since_checkpoint(
        &self,
        height: u64,
        max_changes: usize,
    ) -> Result<Option<CheckpointWithChanges>, StateError> {
        let stack = self.read();
        let base = Arc::clone(stack.base());
        let mut changes: Vec<ChangedKeys> = stack
            .reverse_diffs
            .iter()
            .take_while(|reverse| reverse.height <= height)
            .map(|reverse| ChangedKeys::of(reverse))
            .collect();
        drop(stack);

        let mut change_count: usize = changes.iter().map(ChangedKeys::len).sum();
        if height < base.height() {
            base.changes(height + 1..=base.height(), &mut |changed| {
                // Count the block itself too, so that the limit also bounds a run of empty blocks.
                change_count += 1 + changed.len();
                changes.push(changed);
                change_count <= max_changes
            })?;
        }
        Ok((change_count <= max_changes).then_some((base, changes)))
    }
}

/// The state at one height.
#[derive(Clone, Debug)]
pub(super) struct StateAtHeight {
    pub(super) layers: Arc<LayeredState>,
    pub(super) height: u64,
}

impl StateAtHeight {
    /// Returns whether the trie branches of this state are available, and not only its leaves.
    pub(super) fn has_branches(&self) -> bool {
        let stack = self.layers.read();
        stack
            .first_index_above(self.height, &stack.previous_trie_branches)
            .is_some()
    }
}

impl FlatState for StateAtHeight {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        let stack = self.layers.read();
        if let Some(past) = stack.state_below_base(self.height)? {
            drop(stack);
            return past.account(key);
        }

        // A reverse diff holds the values that a block overwrote. So the first block above this
        // height that changed the account has the value that the account had at this height.
        for diff in stack.reverse_diffs_above(self.height)? {
            if let Some(account) = diff.accounts.get(key) {
                return Ok(*account);
            }
        }

        // No later block changed the account, so it has the same value as at the tip.
        for layer in stack.layers() {
            if let Some(account) = layer.diff.accounts.get(key) {
                return Ok(*account);
            }
        }

        let base = Arc::clone(&stack.cached_checkpoint_state);
        drop(stack);
        base.account(key)
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let stack = self.layers.read();
        if let Some(past) = stack.state_below_base(self.height)? {
            drop(stack);
            return past.storage(account, slot);
        }

        let value_in = |diff: &StateDiff| diff.storage.get(account)?.get(slot).copied();
        for diff in stack.reverse_diffs_above(self.height)? {
            if let Some(value) = value_in(diff) {
                return Ok(value);
            }
        }
        for layer in stack.layers() {
            if let Some(value) = value_in(&layer.diff) {
                return Ok(value);
            }
        }

        let base = Arc::clone(&stack.cached_checkpoint_state);
        drop(stack);
        base.storage(account, slot)
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        // Code is looked up by its hash and never removed, so the tip's code serves every height.
        let stack = self.layers.read();
        for layer in stack.layers() {
            if let Some(code) = layer.diff.code.get(hash) {
                return Ok(Some(code.clone()));
            }
        }

        let base = Arc::clone(&stack.cached_checkpoint_state);
        drop(stack);
        base.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        visit: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        if lo > hi {
            return Ok(());
        }

        let stack = self.layers.read();
        if let Some(past) = stack.state_below_base(self.height)? {
            drop(stack);
            return past.accounts_from(lo, hi, visit);
        }

        // Apply the layers from the base up to the tip, then undo the blocks from the tip down to
        // this height. Each step overwrites the entries of the steps before it.
        let mut changes = StateDiff::default();
        for layer in stack.layers().rev() {
            changes.accounts.extend(layer.diff.accounts.range(lo..=hi));
        }
        for diff in stack.reverse_diffs_above(self.height)?.rev() {
            changes.accounts.extend(diff.accounts.range(lo..=hi));
        }

        let base = Arc::clone(&stack.cached_checkpoint_state);
        drop(stack);
        StateOverlay::new(&*base, &changes).accounts_from(lo, hi, visit)
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        visit: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        if lo > hi {
            return Ok(());
        }

        let stack = self.layers.read();
        if let Some(past) = stack.state_below_base(self.height)? {
            drop(stack);
            return past.storage_from(account, lo, hi, visit);
        }

        // Apply the layers from the base up to the tip, then undo the blocks from the tip down to
        // this height. Each step overwrites the entries of the steps before it.
        let mut slots = BTreeMap::new();
        let mut overwrite_with = |diff: &StateDiff| {
            if let Some(changed) = diff.storage.get(account) {
                slots.extend(changed.range(lo..=hi));
            }
        };
        for layer in stack.layers().rev() {
            overwrite_with(&layer.diff);
        }
        for diff in stack.reverse_diffs_above(self.height)?.rev() {
            overwrite_with(diff);
        }

        let base = Arc::clone(&stack.cached_checkpoint_state);
        drop(stack);
        let changes = StateDiff {
            storage: BTreeMap::from([(*account, slots)]),
            ..StateDiff::default()
        };
        StateOverlay::new(&*base, &changes).storage_from(account, lo, hi, visit)
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        let stack = self.layers.read();
        let first = stack
            .first_index_above(self.height, &stack.previous_trie_branches)
            .ok_or_else(|| not_retained(self.height))?;

        for old in stack.previous_trie_branches.iter().skip(first) {
            if let Some(branch) = old.branches.get(key) {
                return Ok(branch.clone());
            }
        }
        for layer in stack.layers() {
            if let Some(branch) = layer.diff.branches.get(key) {
                return Ok(branch.clone());
            }
        }

        let base = Arc::clone(&stack.cached_checkpoint_state);
        drop(stack);
        base.branch(key)
    }
}
