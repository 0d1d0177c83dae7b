//! What the store needs from a database: ordered tables, and atomic batches from a single writer.

use std::{collections::BTreeMap, fmt::Debug};

use serde::Serialize;
use strum::{EnumString, IntoStaticStr, VariantArray};

use super::{StoreError, encode};

/// A table of the store.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, EnumString, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
pub(super) enum StoreTable {
    Meta,
    Nodes,
    Managed,
    Records,
    Starts,
    Statements,
    Tokens,
    Kept,
    Equivocations,
    Events,
}

impl StoreTable {
    pub(super) fn name(self) -> &'static str {
        self.into()
    }
}

/// A key and its value.
pub(super) type Entry = (Vec<u8>, Vec<u8>);
/// Entries in the order of their keys.
pub(super) type Entries<'a> = Box<dyn DoubleEndedIterator<Item = Result<Entry, StoreError>> + 'a>;

/// Changes that take effect together. `None` removes a key; a later change of a key replaces an
/// earlier one.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreWriteBatch(pub(super) BTreeMap<(StoreTable, Vec<u8>), Option<Vec<u8>>>);

impl StoreWriteBatch {
    pub(super) fn put<T: Serialize>(
        &mut self,
        table: StoreTable,
        key: impl AsRef<[u8]>,
        value: &T,
    ) {
        self.put_raw(table, key, encode(value));
    }

    pub(super) fn put_meta<T: Serialize>(&mut self, name: &str, value: &T) {
        self.put(StoreTable::Meta, name, value);
    }

    pub(super) fn put_raw(&mut self, table: StoreTable, key: impl AsRef<[u8]>, value: Vec<u8>) {
        self.0.insert((table, key.as_ref().to_vec()), Some(value));
    }

    pub(super) fn remove(&mut self, table: StoreTable, key: impl AsRef<[u8]>) {
        self.0.insert((table, key.as_ref().to_vec()), None);
    }
}

/// When a batch must be durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// Before the call returns.
    Now,
    /// Within half a second.
    Soon,
}

/// A database with one writer, which may therefore check a value and then write without a
/// transaction.
pub(super) trait Backend: Debug + Send + Sync {
    /// Returns where the database is, for messages.
    fn location(&self) -> String;

    /// Returns whether another process can take over as the writer while this one still runs.
    fn is_shared(&self) -> bool;

    fn get(&self, table: StoreTable, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns the entries from a key on.
    fn range(&self, table: StoreTable, from: &[u8]) -> Entries<'_>;

    fn len(&self, table: StoreTable) -> usize;

    /// Applies all of a batch, or none of it. After an error the outcome is unknown.
    fn apply(&mut self, batch: StoreWriteBatch, durability: Durability) -> Result<(), StoreError>;

    /// Makes all batches so far durable.
    fn sync(&self) -> Result<(), StoreError>;

    /// Fails unless this process is still the writer.
    fn confirm_writer(&self) -> Result<(), StoreError>;
}
