//! Decoded branches and buckets of the last checkpoint, kept from one checkpoint to the next.
//!
//! The store's own cache holds pages, and a checkpoint rewrites every page that it changes. This one holds state alone, so it
//! cannot outgrow the state, and a checkpoint updates it.
//!
//! Entries belong to one generation. A view of an earlier checkpoint neither reads nor adds any.

#[cfg(test)]
mod tests;
mod warm_up;

use std::{fmt, sync::Arc};

use alloy_primitives::{B256, Bytes, U256};
use axolotl_ledger::{
    Account, FlatState, StateDiff, StateError,
    state::{BUCKET_LEAVES, Branch, BranchKey},
};
use axolotl_storage::state_store::Base;
use parking_lot::RwLock;
use quick_cache::{Weighter, sync::Cache};

pub use self::warm_up::WarmUp;

/// Longest prefix of a bucket that is kept, nibbles: enough for billions of hashed keys. A checkpoint looks up each shorter
/// prefix of every key that it changes.
const MAX_BUCKET_NIBBLES: usize = 8;
/// Approximate memory of an entry without its contents.
const ENTRY_BYTES: usize = 200;
/// Typical memory of an entry with them.
const TYPICAL_BYTES: usize = 1 << 10;

/// All leaves under a prefix, ascending.
type Bucket<V> = Arc<[(B256, V)]>;

/// What lies under a prefix.
#[derive(Clone)]
enum Entry {
    Branch(Arc<Branch>),
    Accounts(Bucket<Account>),
    Slots(Bucket<U256>),
}

/// The value of a leaf.
trait Value: Copy {
    fn entry(bucket: Bucket<Self>) -> Entry;
    fn bucket(entry: Entry) -> Option<Bucket<Self>>;
}

impl Value for Account {
    fn entry(bucket: Bucket<Self>) -> Entry {
        Entry::Accounts(bucket)
    }

    fn bucket(entry: Entry) -> Option<Bucket<Self>> {
        match entry {
            Entry::Accounts(bucket) => Some(bucket),
            _ => None,
        }
    }
}

impl Value for U256 {
    fn entry(bucket: Bucket<Self>) -> Entry {
        Entry::Slots(bucket)
    }

    fn bucket(entry: Entry) -> Option<Bucket<Self>> {
        match entry {
            Entry::Slots(bucket) => Some(bucket),
            _ => None,
        }
    }
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<BranchKey, Entry> for ByMemory {
    fn weight(&self, _: &BranchKey, entry: &Entry) -> u64 {
        let contents = match entry {
            Entry::Branch(branch) => branch.size(),
            Entry::Accounts(bucket) => size_of_val(&**bucket),
            Entry::Slots(bucket) => size_of_val(&**bucket),
        };
        (ENTRY_BYTES + contents) as u64
    }
}

type Entries = Cache<BranchKey, Entry, ByMemory>;

struct Shared {
    /// Read-locked while an entry is read or added.
    generation: RwLock<u64>,
    entries: Entries,
}

/// The state at a checkpoint, read through the cache.
pub(super) struct CachedBase {
    pub(super) base: Arc<Base>,
    generation: u64,
    shared: Arc<Shared>,
}

impl fmt::Debug for CachedBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.base.fmt(f)
    }
}

impl CachedBase {
    /// Starts with an empty cache of at most so many bytes.
    pub(super) fn new(base: Base, max_bytes: usize) -> Self {
        let shared = Shared {
            generation: RwLock::new(0),
            entries: Cache::with_weighter(max_bytes / TYPICAL_BYTES, max_bytes as u64, ByMemory),
        };
        Self {
            base: Arc::new(base),
            generation: 0,
            shared: Arc::new(shared),
        }
    }

    /// Returns another view of the same state, with the same cache.
    pub(super) fn with_base(&self, base: Base) -> Self {
        Self {
            base: Arc::new(base),
            generation: self.generation,
            shared: Arc::clone(&self.shared),
        }
    }

    /// Hands the cache over to the next checkpoint, which is this one after `diff`. Called once.
    pub(super) fn followed_by(&self, base: Base, diff: &StateDiff) -> Self {
        let (shared, generation) = (Arc::clone(&self.shared), self.generation + 1);
        // From here until this function returns, no view is of the cache's generation.
        *shared.generation.write() = generation;
        for (key, account) in &diff.accounts {
            update_buckets(&shared.entries, None, *key, *account);
        }
        for (account, slots) in &diff.storage {
            for (slot, value) in slots {
                let value = (!value.is_zero()).then_some(*value);
                update_buckets(&shared.entries, Some(*account), *slot, value);
            }
        }
        for (key, branch) in &diff.branches {
            replace(&shared.entries, *key, branch.clone().map(Entry::Branch));
        }
        Self {
            base: Arc::new(base),
            generation,
            shared,
        }
    }

    /// Uses the entries, if they are of this view's checkpoint.
    fn with_entries<T>(&self, job: impl FnOnce(&Entries) -> T) -> Option<T> {
        let generation = self.shared.generation.read();
        (*generation == self.generation).then(|| job(&self.shared.entries))
    }

    fn get(&self, key: &BranchKey) -> Option<Entry> {
        self.with_entries(|entries| entries.get(key)).flatten()
    }

    /// Visits the leaves of a range: from the cache, or by `scan`, whose result is kept if it is a bucket.
    fn leaves<V: Value>(
        &self,
        place: Option<BranchKey>,
        scan: impl FnOnce(&mut dyn FnMut(B256, V)) -> Result<(), StateError>,
        visit: &mut dyn FnMut(B256, V),
    ) -> Result<(), StateError> {
        let Some(place) = place.filter(|place| place.prefix.len() <= MAX_BUCKET_NIBBLES) else {
            return scan(visit);
        };
        if let Some(bucket) = self.get(&place).and_then(V::bucket) {
            bucket.iter().for_each(|(key, value)| visit(*key, *value));
            return Ok(());
        }
        let mut leaves = Vec::with_capacity(BUCKET_LEAVES as usize + 1);
        scan(&mut |key, value| {
            if is_bucket(&leaves) {
                leaves.push((key, value));
            }
            visit(key, value);
        })?;
        if is_bucket(&leaves) {
            self.with_entries(|entries| entries.insert(place, V::entry(leaves.into())));
        }
        Ok(())
    }
}

fn is_bucket<T>(leaves: &[T]) -> bool {
    leaves.len() as u64 <= BUCKET_LEAVES
}

/// Sets or removes a leaf in every bucket that covers it.
fn update_buckets<V: Value>(entries: &Entries, account: Option<B256>, key: B256, value: Option<V>) {
    for nibbles in 0..=MAX_BUCKET_NIBBLES {
        let place = BranchKey::above(account, &key, nibbles);
        let Some(bucket) = entries.peek(&place).and_then(V::bucket) else {
            continue;
        };
        let below = bucket.iter().filter(|leaf| leaf.0 < key).copied();
        let above = bucket.iter().filter(|leaf| leaf.0 > key).copied();
        let leaves: Bucket<V> = below
            .chain(value.map(|value| (key, value)))
            .chain(above)
            .collect();
        replace(entries, place, is_bucket(&leaves).then(|| V::entry(leaves)));
    }
}

/// Removes an entry first: the cache may refuse the new one.
fn replace(entries: &Entries, key: BranchKey, entry: Option<Entry>) {
    entries.remove(&key);
    if let Some(entry) = entry {
        entries.insert(key, entry);
    }
}

impl FlatState for CachedBase {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        self.base.account(key)
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        self.base.storage(account, slot)
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        self.base.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        self.leaves(
            BranchKey::of_range(None, lo, hi),
            |each| {
                self.base
                    .accounts_from(lo, hi, &mut |key, account| each(key, *account))
            },
            &mut |key, account| f(key, &account),
        )
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        let place = BranchKey::of_range(Some(*account), lo, hi);
        self.leaves(
            place,
            |each| self.base.storage_from(account, lo, hi, each),
            f,
        )
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<Branch>>, StateError> {
        match self.get(key) {
            Some(Entry::Branch(branch)) => return Ok(Some(branch)),
            Some(Entry::Accounts(_) | Entry::Slots(_)) => return Ok(None),
            None => {}
        }
        let branch = self.base.branch(key)?;
        if let Some(branch) = &branch {
            self.with_entries(|entries| entries.insert(*key, Entry::Branch(Arc::clone(branch))));
        }
        Ok(branch)
    }
}
