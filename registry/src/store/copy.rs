//! The whole store as one value, for back-ups.
//!
//! A copy omits the newest registry start, which is that of the registry it was taken from. Nodes
//! have accepted that start, so they refuse a registry that runs on the copy until an operator
//! orders a takeover. Otherwise a copy that is started beside its running original would fence the
//! original out, and two registries could sign epoch records with the same number.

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
    APPOINTMENT, BALLOT_STATE_KEY, FORMAT, LEASE, Store, StoreError, UNFINISHED,
    backend::{StoreTable, StoreWriteBatch},
    decode,
    writes::start_key,
};

/// The entries of a tree: keys in hexadecimal, values as they are stored.
type Entries = Vec<(String, Box<RawValue>)>;

/// The content of a store at one moment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoreCopy {
    /// Version of the store's layout.
    #[serde(rename = "format")]
    layout_version: u32,
    /// The authority's public key, once a registry was started on the store.
    pub authority: Option<PublicKey>,
    trees: BTreeMap<String, Entries>,
}

impl StoreCopy {
    /// Returns the stored appointment.
    pub fn appointment(&self) -> Result<Option<Box<Appointment>>, StoreError> {
        self.trees
            .get("meta")
            .into_iter()
            .flatten()
            .find(|(key, _)| *key == hex::encode(APPOINTMENT))
            .map(|(_, value)| decode("meta", value.get().as_bytes()))
            .transpose()
    }

    fn check_format(&self) -> Result<(), StoreError> {
        match self.layout_version {
            FORMAT => Ok(()),
            found => Err(StoreError::Format { found }),
        }
    }

    /// Returns the copy for a place with little room: without events, and with only the newest
    /// entries of the audit trail that fit into `max_trail_bytes`.
    pub fn shortened(mut self, max_trail_bytes: usize) -> Self {
        self.trees.remove("events");
        if let Some(meta) = self.trees.get_mut(StoreTable::Meta.name()) {
            let prefix = hex::encode(super::admin_events::PREFIX);
            let mut trail_bytes = 0;

            meta.reverse();
            // The reversed order puts the newest audit entries first, so they get the space.
            meta.retain(|(key, value)| {
                let is_audit_entry = key.starts_with(&prefix);
                if is_audit_entry {
                    trail_bytes += key.len() + value.get().len();
                }
                !is_audit_entry || trail_bytes <= max_trail_bytes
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
        let starts = self.all(StoreTable::Starts, StoredRegistryStart::start)?;
        if let Some(newest) = starts.into_keys().next_back() {
            content.remove(StoreTable::Starts, start_key(newest));
            if let Some(ballot_state) = self.get_meta::<RecoveryBallotState>(BALLOT_STATE_KEY)? {
                content.put_meta(BALLOT_STATE_KEY, &ballot_state.without_start(newest));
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
            layout_version: FORMAT,
            authority: self.authority()?,
            trees,
        })
    }

    /// Creates a store in `dir` from a copy. An interrupted restore can be repeated, and starts
    /// over.
    ///
    /// # Errors
    /// When there is a store, this program does not know the copy's layout, or the disk fails.
    pub fn restore(dir: &Path, copy: &StoreCopy) -> Result<(), StoreError> {
        copy.check_format()?;
        let mut store = Self::open_any(dir)?;
        if store.format()?.is_some_and(|format| format != UNFINISHED) {
            return Err(StoreError::Exists {
                location: store.backend.location(),
                starts: store.backend.len(StoreTable::Starts),
            });
        }

        // Mark the store as unfinished first. Otherwise a failed restore would leave an empty
        // store, on which a registry would start.
        store.put_meta("format", &UNFINISHED)?;
        store.fill(copy)
    }

    /// Replaces everything in the store by a copy, atomically, and marks it as restored.
    ///
    /// # Errors
    /// When this program does not know the copy's layout, or the store fails.
    pub fn fill(&mut self, copy: &StoreCopy) -> Result<(), StoreError> {
        copy.check_format()?;

        let mut content = StoreWriteBatch::default();
        let mut has_chain = false;
        let mut ballot_state = RecoveryBallotState::default();
        for (name, entries) in &copy.trees {
            let unknown = || StoreError::UnknownEntry { tree: name.clone() };
            let table: StoreTable = name.parse().map_err(|_| unknown())?;
            for (key, value) in entries {
                let key = hex::decode(key).map_err(|_| unknown())?;
                let value = value.get().as_bytes();
                has_chain |= table == StoreTable::Meta && key == b"genesis";
                if table == StoreTable::Meta && key == BALLOT_STATE_KEY.as_bytes() {
                    ballot_state = decode("meta", value)?;
                }
                content.put_raw(table, key, value.to_vec());
            }
        }

        if has_chain {
            ballot_state.store_provenance = StoreProvenance::Restored;
            content.put_meta(BALLOT_STATE_KEY, &ballot_state);
        }
        content.put_meta("format", &FORMAT);
        self.replace(content)
    }

    /// Returns all entries but the lease.
    pub(super) fn content(&self) -> Result<StoreWriteBatch, StoreError> {
        let mut content = StoreWriteBatch::default();
        for table in StoreTable::VARIANTS {
            for entry in self.backend.range(*table, &[]) {
                let (key, value) = entry?;
                content.put_raw(*table, key, value);
            }
        }
        content.remove(StoreTable::Meta, LEASE);
        Ok(content)
    }

    /// Replaces all entries, atomically.
    pub(super) fn replace(&mut self, mut content: StoreWriteBatch) -> Result<(), StoreError> {
        for table in StoreTable::VARIANTS {
            for entry in self.backend.range(*table, &[]) {
                content.0.entry((*table, entry?.0)).or_insert(None);
            }
        }
        self.commit(content)
    }
}

#[cfg(test)]
mod tests;
