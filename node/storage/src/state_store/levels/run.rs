//! Encoded entries in one buffer, because a checkpoint moves too many to allocate each separately.

use redb::{AccessGuard, Key, Value};

/// An encoded key and value. Keys sort as their bytes do.
pub(in crate::state_store) type RawEntry<'a> = (&'a [u8], &'a [u8]);

/// Entries on their way into a level, in any order.
#[derive(Default)]
pub(in crate::state_store) struct LevelEntryBatch {
    buffer: Vec<u8>,
    /// For each entry, the start of its key, the start of its value, and its end.
    entry_offsets: Vec<[usize; 3]>,
}

impl LevelEntryBatch {
    pub(in crate::state_store) fn push(&mut self, key: &[u8], value: &[u8]) {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        self.entry_offsets
            .push([start, start + key.len(), self.buffer.len()]);
    }

    /// Adds an entry that was read from a table.
    pub(super) fn push_stored<K: Key, V: Value>(
        &mut self,
        (key, value): &(AccessGuard<'_, K>, AccessGuard<'_, V>),
    ) {
        self.push(
            K::as_bytes(&key.value()).as_ref(),
            V::as_bytes(&value.value()).as_ref(),
        );
    }

    pub(super) fn len(&self) -> usize {
        self.entry_offsets.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = RawEntry<'_>> {
        self.entry_offsets
            .iter()
            .map(|&[key, value, end]| (&self.buffer[key..value], &self.buffer[value..end]))
    }
}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> FromIterator<(K, V)> for LevelEntryBatch {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut run = Self::default();
        for (key, value) in entries {
            run.push(key.as_ref(), value.as_ref());
        }
        run
    }
}
