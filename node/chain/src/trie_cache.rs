//! Caches the decoded trie nodes of the last checkpoint, and carries them over to the next one.
//!
//! The trie stores a *branch* for each key prefix with more than [`BUCKET_LEAVES`] leaves. The
//! leaves under any other prefix form a *bucket*, which is read whole to compute its hash.
//! Single accounts and slots are read from the same buckets, so a block that reads and changes a
//! key goes to the store for it at most once.
//!
//! The store's own cache holds pages, and a checkpoint rewrites every page that it changes. This
//! cache holds only state, so it cannot outgrow the state, and a checkpoint updates it in place.
//!
//! Each checkpoint starts a new *generation* of the cache. A view of an earlier checkpoint bypasses
//! the cache: it neither reads nor adds entries.

#[cfg(test)]
mod tests;
mod warm_up;

use std::{fmt, sync::Arc};

use alloy_primitives::{B256, Bytes, U256, map::DefaultHashBuilder};
use alloy_trie::Nibbles;
use axolotl_ledger::{
    Account, FlatState, StateDiff, StateError,
    state::{BUCKET_LEAVES, BranchKey, TrieBranch},
};
use axolotl_storage::state_store::CheckpointView;
use parking_lot::RwLock;
use quick_cache::{
    Weighter,
    sync::{Cache, DefaultLifecycle},
};

pub use self::warm_up::CacheWarmUp;

/// Longest prefix, in nibbles, whose bucket is cached: enough for billions of hashed keys. For each
/// key that a checkpoint changes, every prefix up to this length must be looked up.
const MAX_BUCKET_NIBBLES: usize = 8;
/// Approximate memory of a cache entry without its contents.
const ENTRY_OVERHEAD_BYTES: usize = 200;
/// Typical memory of a cache entry with its contents.
const TYPICAL_ENTRY_BYTES: usize = 1 << 10;

/// All leaves under a prefix, in ascending order of their keys.
type TrieLeafBucket<V> = Arc<[(B256, V)]>;

/// What the trie holds under a prefix: a branch, or a bucket of accounts or of storage slots.
#[derive(Clone)]
enum CachedTrieNode {
    Branch(Arc<TrieBranch>),
    Accounts(TrieLeafBucket<Account>),
    Slots(TrieLeafBucket<U256>),
}

/// The value of a leaf: an account, or the value of a storage slot.
trait LeafValue: Copy {
    /// Wraps a bucket for the cache.
    fn entry(bucket: TrieLeafBucket<Self>) -> CachedTrieNode;
    /// Unwraps a cached node, if it is a bucket of this type of leaf.
    fn bucket(node: CachedTrieNode) -> Option<TrieLeafBucket<Self>>;
}

impl LeafValue for Account {
    fn entry(bucket: TrieLeafBucket<Self>) -> CachedTrieNode {
        CachedTrieNode::Accounts(bucket)
    }

    fn bucket(node: CachedTrieNode) -> Option<TrieLeafBucket<Self>> {
        match node {
            CachedTrieNode::Accounts(bucket) => Some(bucket),
            _ => None,
        }
    }
}

impl LeafValue for U256 {
    fn entry(bucket: TrieLeafBucket<Self>) -> CachedTrieNode {
        CachedTrieNode::Slots(bucket)
    }

    fn bucket(node: CachedTrieNode) -> Option<TrieLeafBucket<Self>> {
        match node {
            CachedTrieNode::Slots(bucket) => Some(bucket),
            _ => None,
        }
    }
}

/// Weighs cache entries by their approximate memory in bytes.
#[derive(Clone)]
struct MemoryWeighter;

impl Weighter<BranchKey, CachedTrieNode> for MemoryWeighter {
    fn weight(&self, _: &BranchKey, node: &CachedTrieNode) -> u64 {
        let content_bytes = match node {
            CachedTrieNode::Branch(branch) => branch.size(),
            CachedTrieNode::Accounts(bucket) => size_of_val(&**bucket),
            CachedTrieNode::Slots(bucket) => size_of_val(&**bucket),
        };
        (ENTRY_OVERHEAD_BYTES + content_bytes) as u64
    }
}

type TrieCacheEntries = Cache<BranchKey, CachedTrieNode, MemoryWeighter, DefaultHashBuilder>;

/// Where the value of a key is to be found.
enum LeafLocation<V> {
    /// In this cached bucket.
    Cached(TrieLeafBucket<V>),
    /// In the bucket under this prefix, which is not cached yet.
    Uncached(BranchKey),
    /// Only in the store: the cache belongs to another checkpoint, or the bucket is too deep.
    Store,
}

/// The cache that the views of successive checkpoints share.
struct SharedTrieCache {
    /// The generation to which the entries belong. Read-locked while a view reads or adds an entry.
    cache_generation: RwLock<u64>,
    entries: TrieCacheEntries,
}

/// The state at a checkpoint, read through the cache.
pub(super) struct CachedCheckpointState {
    pub(super) checkpoint_state: Arc<CheckpointView>,
    /// This view may use the cache only while the cache is of this generation.
    cache_generation: u64,
    trie_cache: Arc<SharedTrieCache>,
}

impl fmt::Debug for CachedCheckpointState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.checkpoint_state.fmt(f)
    }
}

impl CachedCheckpointState {
    /// Creates a view with an empty cache of at most `max_bytes`.
    pub(super) fn new(base: CheckpointView, max_bytes: usize) -> Self {
        let estimated_entries = max_bytes / TYPICAL_ENTRY_BYTES;
        let shared = SharedTrieCache {
            cache_generation: RwLock::new(0),
            entries: Cache::with(
                estimated_entries,
                max_bytes as u64,
                MemoryWeighter,
                DefaultHashBuilder::default(),
                DefaultLifecycle::default(),
            ),
        };
        Self {
            checkpoint_state: Arc::new(base),
            cache_generation: 0,
            trie_cache: Arc::new(shared),
        }
    }

    /// Returns another view of the same state, with the same cache.
    pub(super) fn with_base(&self, base: CheckpointView) -> Self {
        Self {
            checkpoint_state: Arc::new(base),
            cache_generation: self.cache_generation,
            trie_cache: Arc::clone(&self.trie_cache),
        }
    }

    /// Updates the cache to the next checkpoint, which differs from this one by `diff`, and returns
    /// a view of that checkpoint. Must be called at most once for each checkpoint.
    pub(super) fn advance_to(&self, base: CheckpointView, diff: &StateDiff) -> Self {
        let shared = Arc::clone(&self.trie_cache);
        let generation = self.cache_generation + 1;

        // A reader uses the cache only if its generation number matches the cache's, and none has
        // the new number until this function returns. So raising it first makes all readers bypass
        // the cache while the cache is only partly updated.
        *shared.cache_generation.write() = generation;

        for (key, account) in &diff.accounts {
            update_buckets(&shared.entries, None, *key, *account);
        }
        for (account, slots) in &diff.storage {
            for (slot, value) in slots {
                // A slot that is set to zero is removed from the trie.
                let leaf = (!value.is_zero()).then_some(*value);
                update_buckets(&shared.entries, Some(*account), *slot, leaf);
            }
        }
        for (key, branch) in &diff.branches {
            let node = branch.clone().map(CachedTrieNode::Branch);
            replace_entry(&shared.entries, *key, node);
        }

        Self {
            checkpoint_state: Arc::new(base),
            cache_generation: generation,
            trie_cache: shared,
        }
    }

    /// Calls `access` with the cache's entries, unless they belong to another checkpoint.
    fn with_entries<T>(&self, access: impl FnOnce(&TrieCacheEntries) -> T) -> Option<T> {
        let generation = self.trie_cache.cache_generation.read();
        (*generation == self.cache_generation).then(|| access(&self.trie_cache.entries))
    }

    fn get(&self, key: &BranchKey) -> Option<CachedTrieNode> {
        self.with_entries(|entries| entries.get(key)).flatten()
    }

    /// Finds the bucket that covers a key, and caches the branches above it on the way.
    fn locate<V: LeafValue>(
        &self,
        account: Option<B256>,
        key: &B256,
    ) -> Result<LeafLocation<V>, StateError> {
        let path = Nibbles::unpack(key);
        let mut is_known_bucket = false;

        for depth in 0..=MAX_BUCKET_NIBBLES {
            let prefix = path.slice(..depth);
            let position = BranchKey {
                storage_trie_account: account,
                prefix,
            };
            let Some(cached) = self.with_entries(|entries| entries.get(&position)) else {
                break;
            };

            let branch = match cached {
                Some(CachedTrieNode::Branch(branch)) => Some(branch),
                Some(bucket) => {
                    return Ok(V::bucket(bucket).map_or(LeafLocation::Store, LeafLocation::Cached));
                }
                None if is_known_bucket => None,
                None => self.branch(&position)?,
            };
            let Some(branch) = branch else {
                return Ok(LeafLocation::Uncached(position));
            };

            // A child with few leaves is a bucket, so the next step need not look for its branch.
            let child = branch.child(path.get_unchecked(depth));
            is_known_bucket = child.is_none_or(|child| child.leaf_count <= BUCKET_LEAVES);
        }
        Ok(LeafLocation::Store)
    }

    /// Visits the leaves in a range of keys, from the cache if possible, and otherwise by
    /// `scan_store`. `range_key` is the prefix that covers exactly that range, if there is one.
    fn visit_leaves<V: LeafValue>(
        &self,
        range_key: Option<BranchKey>,
        scan_store: impl FnOnce(&mut dyn FnMut(B256, V)) -> Result<(), StateError>,
        visit: &mut dyn FnMut(B256, V),
    ) -> Result<(), StateError> {
        let Some(bucket_key) = range_key.filter(|key| key.prefix.len() <= MAX_BUCKET_NIBBLES)
        else {
            return scan_store(visit);
        };

        if let Some(bucket) = self.get(&bucket_key).and_then(V::bucket) {
            for (key, value) in bucket.iter() {
                visit(*key, *value);
            }
            return Ok(());
        }
        self.load_bucket(bucket_key, scan_store, visit)
    }

    /// Returns the value of a key whose bucket is not cached, and caches the bucket. `scan_store`
    /// visits the leaves between two keys.
    fn find_in_store<V: LeafValue>(
        &self,
        bucket_key: BranchKey,
        key: &B256,
        scan_store: impl FnOnce(B256, B256, &mut dyn FnMut(B256, V)) -> Result<(), StateError>,
    ) -> Result<Option<V>, StateError> {
        let (lo, hi) = bucket_key.range();
        let mut found = None;
        self.load_bucket(
            bucket_key,
            |visit| scan_store(lo, hi, visit),
            &mut |leaf_key, value| {
                if leaf_key == *key {
                    found = Some(value);
                }
            },
        )?;
        Ok(found)
    }

    /// Visits the leaves under a prefix by `scan_store`, and caches them if they form a bucket.
    fn load_bucket<V: LeafValue>(
        &self,
        bucket_key: BranchKey,
        scan_store: impl FnOnce(&mut dyn FnMut(B256, V)) -> Result<(), StateError>,
        visit: &mut dyn FnMut(B256, V),
    ) -> Result<(), StateError> {
        // Only a range of at most `BUCKET_LEAVES` leaves is cached. Stop collecting after one more
        // than that, which is enough to tell that the range is too large.
        let mut leaves = Vec::with_capacity(BUCKET_LEAVES as usize + 1);
        scan_store(&mut |key, value| {
            if fits_in_bucket(&leaves) {
                leaves.push((key, value));
            }
            visit(key, value);
        })?;

        if fits_in_bucket(&leaves) {
            self.with_entries(|entries| entries.insert(bucket_key, V::entry(leaves.into())));
        }
        Ok(())
    }
}

fn value_in<V: LeafValue>(bucket: &TrieLeafBucket<V>, key: &B256) -> Option<V> {
    bucket
        .iter()
        .find(|(leaf_key, _)| leaf_key == key)
        .map(|(_, value)| *value)
}

fn fits_in_bucket<T>(leaves: &[T]) -> bool {
    leaves.len() as u64 <= BUCKET_LEAVES
}

/// Sets or removes a leaf in every cached bucket that covers its key. `account` selects a storage
/// trie, or the account trie if it is `None`.
fn update_buckets<V: LeafValue>(
    entries: &TrieCacheEntries,
    account: Option<B256>,
    key: B256,
    value: Option<V>,
) {
    for nibbles in 0..=MAX_BUCKET_NIBBLES {
        let bucket_key = BranchKey::above(account, &key, nibbles);
        let Some(bucket) = entries.peek(&bucket_key).and_then(V::bucket) else {
            continue;
        };

        let leaves_before = bucket.iter().filter(|leaf| leaf.0 < key).copied();
        let leaves_after = bucket.iter().filter(|leaf| leaf.0 > key).copied();
        let leaves: TrieLeafBucket<V> = leaves_before
            .chain(value.map(|value| (key, value)))
            .chain(leaves_after)
            .collect();

        // A bucket that has grown too large is removed from the cache.
        let node = fits_in_bucket(&leaves).then(|| V::entry(leaves));
        replace_entry(entries, bucket_key, node);
    }
}

/// Replaces or removes a cache entry.
fn replace_entry(entries: &TrieCacheEntries, key: BranchKey, node: Option<CachedTrieNode>) {
    // Remove the old entry first, so that it cannot remain if the cache refuses the new one.
    entries.remove(&key);
    if let Some(node) = node {
        entries.insert(key, node);
    }
}

impl FlatState for CachedCheckpointState {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        match self.locate(None, key)? {
            LeafLocation::Cached(bucket) => Ok(value_in(&bucket, key)),
            LeafLocation::Uncached(bucket_key) => {
                self.find_in_store(bucket_key, key, |lo, hi, visit| {
                    self.checkpoint_state
                        .accounts_from(lo, hi, &mut |key, account| visit(key, *account))
                })
            }
            LeafLocation::Store => self.checkpoint_state.account(key),
        }
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let value = match self.locate(Some(*account), slot)? {
            LeafLocation::Cached(bucket) => value_in(&bucket, slot),
            LeafLocation::Uncached(bucket_key) => {
                self.find_in_store(bucket_key, slot, |lo, hi, visit| {
                    self.checkpoint_state.storage_from(account, lo, hi, visit)
                })?
            }
            LeafLocation::Store => return self.checkpoint_state.storage(account, slot),
        };
        Ok(value.unwrap_or_default())
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        self.checkpoint_state.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        visit: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        self.visit_leaves(
            BranchKey::of_range(None, lo, hi),
            |on_leaf| {
                self.checkpoint_state
                    .accounts_from(lo, hi, &mut |key, account| on_leaf(key, *account))
            },
            &mut |key, account| visit(key, &account),
        )
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        visit: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        self.visit_leaves(
            BranchKey::of_range(Some(*account), lo, hi),
            |on_leaf| self.checkpoint_state.storage_from(account, lo, hi, on_leaf),
            visit,
        )
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        match self.get(key) {
            Some(CachedTrieNode::Branch(branch)) => return Ok(Some(branch)),
            // The leaves under this prefix are cached as a list, so there are at most
            // `BUCKET_LEAVES` of them. No branch node is stored for a prefix with so few leaves.
            Some(CachedTrieNode::Accounts(_) | CachedTrieNode::Slots(_)) => return Ok(None),
            None => {}
        }

        let branch = self.checkpoint_state.branch(key)?;
        if let Some(branch) = &branch {
            self.with_entries(|entries| {
                entries.insert(*key, CachedTrieNode::Branch(Arc::clone(branch)));
            });
        }
        Ok(branch)
    }
}
