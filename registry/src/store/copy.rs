//! The whole store as one value, for back-ups.
//!
//! A copy lacks the newest start: that of the registry that it was taken from. Nodes have met that start, so that they
//! refuse a registry on the copy until an operator has it take over. Without that, a copy that is started beside its
//! living original would fence it out, and two registries could sign records of one number.

use std::{collections::BTreeMap, path::Path};

use axolotl_common::{Appointment, PublicKey};
use axolotl_registry_core::{
    stored::StoredRegistryStart,
    types::recovery_state::{RecoveryBallotState, StoreProvenance},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use strum::VariantArray;

use super::{
    APPOINTMENT, FORMAT, LEASE, LEDGER, Store, StoreError, UNFINISHED,
    backend::{Batch, Table},
    decode,
    writes::start_key,
};

/// The entries of a tree: keys in hexadecimal, values as they are stored.
type Entries = Vec<(String, Box<RawValue>)>;

/// The content of a store at one moment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoreCopy {
    /// Version of the store's layout.
    format: u32,
    /// The authority's public key, once a registry was started on the store.
    pub authority: Option<PublicKey>,
    trees: BTreeMap<String, Entries>,
}

impl StoreCopy {
    /// Returns the stored appointment.
    pub fn appointment(&self) -> Result<Option<Box<Appointment>>, StoreError> {
        let mut meta = self.trees.get("meta").into_iter().flatten();
        meta.find(|(key, _)| *key == hex::encode(APPOINTMENT))
            .map(|(_, value)| decode("meta", value.get().as_bytes()))
            .transpose()
    }

    fn check_format(&self) -> Result<(), StoreError> {
        match self.format {
            FORMAT => Ok(()),
            found => Err(StoreError::Format { found }),
        }
    }

    /// Returns the copy for a place with little room: without events, and with only the newest
    /// entries of the audit trail that fit into `max_trail_bytes`.
    pub fn shortened(mut self, max_trail_bytes: usize) -> Self {
        self.trees.remove("events");
        if let Some(meta) = self.trees.get_mut(Table::Meta.name()) {
            let prefix = hex::encode(super::admin_events::PREFIX);
            let mut trail_bytes = 0;

            meta.reverse();
            meta.retain(|(key, value)| {
                let is_of_trail = key.starts_with(&prefix);
                if is_of_trail {
                    trail_bytes += key.len() + value.get().len();
                }
                !is_of_trail || trail_bytes <= max_trail_bytes
            });
            meta.reverse();
        }
        self
    }
}

impl Store {
    /// Returns everything in the store, except for the newest start and what it opened.
    ///
    /// # Errors
    /// When the store fails.
    pub fn copy(&self) -> Result<StoreCopy, StoreError> {
        let mut content = self.content()?;
        let starts = self.all(Table::Starts, StoredRegistryStart::start)?;
        if let Some(newest) = starts.into_keys().next_back() {
            content.remove(Table::Starts, start_key(newest));
            if let Some(ledger) = self.get_meta::<RecoveryBallotState>(LEDGER)? {
                content.put_meta(LEDGER, &ledger.without_start(newest));
            }
        }
        let mut trees = BTreeMap::<String, Entries>::new();
        for ((table, key), value) in content.0 {
            if let Some(value) = value {
                let entry = (hex::encode(key), decode(table.name(), &value)?);
                trees.entry(table.name().into()).or_default().push(entry);
            }
        }
        Ok(StoreCopy {
            format: FORMAT,
            authority: self.authority()?,
            trees,
        })
    }

    /// Makes a store in `dir` from a copy. A call that was interrupted is repeated from its start.
    ///
    /// # Errors
    /// When there is a store, this program does not know the copy's layout, or the disk fails.
    pub fn restore(dir: &Path, copy: &StoreCopy) -> Result<(), StoreError> {
        copy.check_format()?;
        let mut store = Self::open_any(dir)?;
        if store.format()?.is_some_and(|format| format != UNFINISHED) {
            return Err(StoreError::Exists {
                location: store.backend.location(),
                starts: store.backend.len(Table::Starts),
            });
        }
        // Otherwise a failed restore would leave an empty store, on which a registry starts.
        store.put_meta("format", &UNFINISHED)?;
        store.fill(copy)
    }

    /// Replaces everything in the store by a copy, atomically, and marks it as restored.
    ///
    /// # Errors
    /// When this program does not know the copy's layout, or the store fails.
    pub fn fill(&mut self, copy: &StoreCopy) -> Result<(), StoreError> {
        copy.check_format()?;
        let mut content = Batch::default();
        let (mut has_chain, mut ledger) = (false, RecoveryBallotState::default());
        for (name, entries) in &copy.trees {
            let unknown = || StoreError::UnknownEntry { tree: name.clone() };
            let table: Table = name.parse().map_err(|_| unknown())?;
            for (key, value) in entries {
                let key = hex::decode(key).map_err(|_| unknown())?;
                let value = value.get().as_bytes();
                has_chain |= table == Table::Meta && key == b"genesis";
                if table == Table::Meta && key == LEDGER.as_bytes() {
                    ledger = decode("meta", value)?;
                }
                content.put_raw(table, key, value.to_vec());
            }
        }
        if has_chain {
            ledger.store_provenance = StoreProvenance::Restored;
            content.put_meta(LEDGER, &ledger);
        }
        content.put_meta("format", &FORMAT);
        self.replace(content)
    }

    /// Returns all entries but the lease.
    pub(super) fn content(&self) -> Result<Batch, StoreError> {
        let mut content = Batch::default();
        for table in Table::VARIANTS {
            for entry in self.backend.range(*table, &[]) {
                let (key, value) = entry?;
                content.put_raw(*table, key, value);
            }
        }
        content.remove(Table::Meta, LEASE);
        Ok(content)
    }

    /// Replaces all entries, atomically.
    pub(super) fn replace(&mut self, mut content: Batch) -> Result<(), StoreError> {
        for table in Table::VARIANTS {
            for entry in self.backend.range(*table, &[]) {
                content.0.entry((*table, entry?.0)).or_insert(None);
            }
        }
        self.commit(content)
    }
}

#[cfg(test)]
mod tests;
