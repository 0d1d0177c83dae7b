//! The whole store as one value, for back-ups.
//!
//! A copy lacks the newest start: that of the registry that it was taken from. Nodes have met that start, so that they
//! refuse a registry on the copy until an operator has it take over. Without that, a copy that is started beside its
//! living original would fence it out, and two registries could sign records of one number.

use std::{collections::BTreeMap, path::Path};

use axolotl_common::PublicKey;
use axolotl_registry_core::{
    stored::StartRecord,
    types::ledger::{Ledger, Provenance},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{FORMAT, LEDGER, Store, StoreError, UNFINISHED, decode, encode};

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

fn raw(bytes: &[u8], tree: &'static str) -> Result<Box<RawValue>, StoreError> {
    decode(tree, bytes)
}

impl StoreCopy {
    fn check_format(&self) -> Result<(), StoreError> {
        match self.format {
            FORMAT => Ok(()),
            found => Err(StoreError::Format { found }),
        }
    }

    /// Returns the copy without events, which are most of it and only history.
    pub(crate) fn without_events(mut self) -> Self {
        self.trees.remove("events");
        self
    }
}

impl Store {
    fn trees(&self) -> [(&'static str, &sled::Tree); 10] {
        [
            ("meta", &self.meta),
            ("nodes", &self.nodes),
            ("managed", &self.managed),
            ("records", &self.records),
            ("starts", &self.starts),
            ("statements", &self.statements),
            ("tokens", &self.tokens),
            ("kept", &self.kept),
            ("equivocations", &self.equivocations),
            ("events", &self.events),
        ]
    }

    /// Returns everything in the store, except for the newest start and what it opened.
    ///
    /// # Errors
    /// When the store fails.
    pub fn copy(&self) -> Result<StoreCopy, StoreError> {
        let starts = self.all("starts", &self.starts, StartRecord::start)?;
        let newest = starts.last_key_value().map(|(start, _)| *start);
        let newest_key = self.starts.last().map_err(|e| self.db_error(e))?;
        let newest_key = newest_key.map(|(key, _)| key);
        let mut trees = BTreeMap::new();
        for (name, tree) in self.trees() {
            let mut entries = Entries::new();
            for entry in tree.iter() {
                let (key, value) = entry.map_err(|e| self.db_error(e))?;
                let value = match (name, newest) {
                    ("starts", _) if newest_key.as_ref() == Some(&key) => continue,
                    ("meta", Some(start)) if key == LEDGER.as_bytes() => {
                        let ledger: Ledger = decode(name, &value)?;
                        raw(&encode(&ledger.without(start)), name)?
                    }
                    _ => raw(&value, name)?,
                };
                entries.push((hex::encode(&key), value));
            }
            trees.insert(name.to_owned(), entries);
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
        let store = Self::open_any(dir)?;
        let format: Option<u32> = store.get_meta("format")?;
        if format.is_some_and(|format| format != UNFINISHED) {
            return Err(StoreError::Exists {
                path: dir.to_owned(),
                starts: store.starts.len(),
            });
        }
        store.fill(copy)
    }

    /// Replaces everything in the store by a copy. Until that is done, the store is marked as unfinished.
    ///
    /// # Errors
    /// When this program does not know the copy's layout, or the disk fails.
    pub(crate) fn fill(&self, copy: &StoreCopy) -> Result<(), StoreError> {
        copy.check_format()?;
        self.put_meta("format", &UNFINISHED)?;
        self.sync()?;
        let trees = BTreeMap::from(self.trees());
        for (_, tree) in trees.iter().filter(|(name, _)| **name != "meta") {
            tree.clear().map_err(|e| self.db_error(e))?;
        }
        // The mark above must stay.
        for key in self.meta.iter().keys() {
            let key = key.map_err(|e| self.db_error(e))?;
            if *key != *b"format" {
                self.meta.remove(key).map_err(|e| self.db_error(e))?;
            }
        }
        for (name, entries) in &copy.trees {
            let unknown = || StoreError::UnknownEntry { tree: name.clone() };
            let tree = trees.get(name.as_str()).ok_or_else(unknown)?;
            let mut batch = sled::Batch::default();
            for (key, value) in entries {
                let key = hex::decode(key).map_err(|_| unknown())?;
                if name != "meta" || key != b"format" {
                    batch.insert(key, value.get().as_bytes());
                }
            }
            tree.apply_batch(batch).map_err(|e| self.db_error(e))?;
        }
        if self.genesis()?.is_some() {
            let ledger = self.get_meta(LEDGER)?.unwrap_or_default();
            self.put_meta(
                LEDGER,
                &Ledger {
                    provenance: Provenance::Restored,
                    ..ledger
                },
            )?;
        }
        self.sync()?;
        self.put_meta("format", &FORMAT)?;
        self.sync()?;
        self.sync_names()
    }
}

#[cfg(test)]
mod tests;
