//! The registry's durable state: typed tables over sled (`embedded`) or etcd (`shared`).
//!
//! [`Store::write`] returns only after the write is durable. Events are synced with the next write
//! or within half a second. A store of an earlier release is migrated when it is opened.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | name | format version, store id, genesis (written once), foreign genesis, administrative events, … |
//! | `nodes` | label | [`NodeRecord`] |
//! | `managed` | label | [`StoredManagedNode`]: desired state, spawn intent and instance |
//! | `records` | number | signed epoch records after the genesis, each written once |
//! | `starts` | counter, id | [`StoredRegistryStart`]: every start of a registry on this store, and those it took over from |
//! | `statements` | key | what sealed members stated |
//! | `tokens` | id | tokens for validators, without their secrets |
//! | `kept` | label | [`KeptData`]: data of removed nodes that is kept |
//! | `equivocations` | key | validators that signed two conflicting messages, with the evidence |
//! | `events` | id | [`Event`], the newest [`MAX_EVENTS`] |

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use axolotl_common::{
    Appointment, Epoch, PublicKey,
    recovery::{Ballot, SignedSealStatement},
    registry_api::{Event, EventKind},
    tokens::{Token, TokenId},
};
use axolotl_registry_core::{
    features::history::types::KeptData,
    instance::StoredManagedNode,
    kernel::failover::{StoreRollbackWitness, fence_lost_writes},
    stored::{StoreContents, StoreWrite, StoredGenesis, StoredRegistryStart},
    types::{
        node::{Equivocation, NodeRecord},
        rights::ValidatorToken,
        stored::EpochEnd,
    },
};
use serde::{Serialize, de::DeserializeOwned};

pub(crate) mod admin_events;
mod backend;
mod copy;
mod counter;
mod durability;
mod embedded;
mod error;
mod migration;
mod old_pins;
mod records;
pub mod rotation;
pub mod shared;
pub mod transfer;
mod writes;

use self::{
    backend::{Backend, Durability, StoreTable, StoreWriteBatch},
    embedded::EmbeddedBackend,
    migration::FIRST_FORMAT,
    shared::SharedTables,
};
pub use self::{copy::StoreCopy, error::StoreError};
use crate::alerts::journal::Journal;

/// A log filter that silences the line that sled logs for each buffer of a failed write. sled also
/// returns the error to the store, which reports the cause.
pub const LOG_FILTER: &str =
    "sled::pagecache::iobuf=off,sled::pagecache::logger=off,sled::context=off";
/// Events kept for `Last-Event-ID`; older ones are dropped.
pub const MAX_EVENTS: usize = 1_000;
/// Key in `meta` of the recoveries' intent and ballots.
const BALLOT_STATE_KEY: &str = "recovery";
/// Key in `meta` of the newest ballot, for replicas outside Kubernetes. It is never copied.
const LEASE: &str = "lease";
/// Key in `meta` of the last join token that was made from a shared secret.
const IMPORTED_TOKEN_KEY: &str = "imported_join_token";
/// Key in `meta` of the appointment of the authority key.
const APPOINTMENT: &str = "appointment";
/// Prefix of the keys in `meta` that each hold the end of an epoch. They have no table, because
/// release 0.7 would refuse it after a rollback.
const EPOCH_END_PREFIX: &str = "epoch_end.";
/// Version of this layout. Release 0.7 refuses any other, so raising it ends the rollback.
const FORMAT: u32 = 3;
/// Replaces the version while a backup or another store is being written into the store.
const UNFINISHED: u32 = 0;
/// Replaces the version once the store was moved away, so that every release refuses the store.
const MOVED: u32 = u32::MAX;

/// Returns the directory of the store in a registry's data directory.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("store")
}

/// Returns the file that counts the writes to the store in a directory.
pub fn counter_file(store_dir: &Path) -> PathBuf {
    store_dir.with_added_extension("writes")
}

/// The open store.
#[derive(Debug)]
pub struct Store {
    backend: Box<dyn Backend>,
    write_count: u64,
    backup_revision: u64,
    /// For tests: the value of `write_count` from which on every write fails.
    injected_failure_from_write: Option<u64>,
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain data of ours is always JSON")
}

fn decode<T: DeserializeOwned>(tree: &'static str, bytes: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(bytes).map_err(|source| StoreError::Value { tree, source })
}

/// Fails unless a store with this format can be used as it is.
fn check_format(format: Option<u32>, location: String) -> Result<(), StoreError> {
    match format {
        Some(FORMAT) => Ok(()),
        None => Err(StoreError::Missing { location }),
        Some(UNFINISHED) => Err(StoreError::Unfinished { location }),
        Some(MOVED) => Err(StoreError::Moved { location }),
        Some(found) => Err(StoreError::Format { found }),
    }
}

impl Store {
    /// Opens the embedded store in `dir`, which is created when missing. A second process is
    /// refused.
    ///
    /// # Errors
    /// When the store cannot be opened, or has another format.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        Self::open_any(dir)?.prepare()
    }

    /// Reads the embedded store of a stopped registry from a temporary copy, since sled repairs and
    /// rewrites whatever it opens.
    ///
    /// # Errors
    /// As [`Self::open`], and that of `read`.
    pub fn inspect<T>(
        dir: &Path,
        read: impl FnOnce(&Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let copy = embedded::temporary_copy(dir).map_err(|source| StoreError::Db {
            path: dir.to_owned(),
            source: source.into(),
        })?;
        let store = Self::open_any(&directory(copy.path()))?;
        if let format @ Some(UNFINISHED | MOVED) = store.format()? {
            check_format(format, dir.display().to_string())?;
        }
        read(&store.prepare()?)
    }

    /// Opens an embedded store of any format.
    pub fn open_any(dir: &Path) -> Result<Self, StoreError> {
        let embedded = EmbeddedBackend::open(dir)?;
        let (found, witnessed) = embedded.write_counts();
        let mut store = Self::with_backend(embedded);

        // Fence a store that has lost writes before making any other write, because a write makes
        // the two counts agree again.
        if found < witnessed {
            tracing::warn!(store = %dir.display(), found, witnessed, "the registry's store has lost writes: it is damaged, an older copy, or was deleted");
            let ballot_state = store.get_meta(BALLOT_STATE_KEY)?.unwrap_or_default();
            if let Some(fence) = fence_lost_writes(&ballot_state, found, witnessed)
                && !store.is_vacant()?
            {
                store.write(&fence)?;
            }
        }
        Ok(store)
    }

    /// Returns the store in etcd, of any format.
    pub fn shared(tables: SharedTables) -> Self {
        Self::with_backend(tables)
    }

    fn with_backend(backend: impl Backend + 'static) -> Self {
        Self {
            backend: Box::new(backend),
            write_count: 0,
            backup_revision: 0,
            injected_failure_from_write: None,
        }
    }

    /// Creates or migrates the store, and returns it if it can be used.
    pub fn prepare(mut self) -> Result<Self, StoreError> {
        match self.format()? {
            None => self.put_meta("format", &FORMAT)?,
            Some(FIRST_FORMAT) => migration::migrate(&mut self)?,
            _ => self.check_usable()?,
        }

        if self.get_meta::<String>("store_id")?.is_none() {
            let id = hex::encode(axolotl_common::crypto::random_bytes::<8>());
            self.put_meta("store_id", &id)?;
        }
        Ok(self)
    }

    /// Fails unless the store exists, is enabled and has the present format.
    pub fn check_usable(&self) -> Result<(), StoreError> {
        check_format(self.format()?, self.backend.location())
    }

    fn format(&self) -> Result<Option<u32>, StoreError> {
        self.get_meta("format")
    }

    /// Returns whether no chain was formed or adopted with this store, or a restore into it did not
    /// finish.
    pub fn is_vacant(&self) -> Result<bool, StoreError> {
        match self.format()? {
            None | Some(UNFINISHED) => Ok(true),
            Some(FORMAT) => Ok(self.genesis()?.is_none()),
            Some(_) => Ok(false),
        }
    }

    /// Returns whether an earlier writer may still be running.
    pub(crate) fn is_shared(&self) -> bool {
        self.backend.is_shared()
    }

    /// Returns whether the store was disabled by a move.
    pub fn is_moved(&self) -> Result<bool, StoreError> {
        Ok(self.format()? == Some(MOVED))
    }

    /// Makes the `n`th write from now fail, and all after it: the store is then in the state that a
    /// kill at that point would leave. For tests.
    pub fn fail_at(&mut self, n: u64) {
        self.injected_failure_from_write = Some(self.write_count + n);
    }

    /// Returns the number of writes so far.
    pub fn writes(&self) -> u64 {
        self.write_count
    }

    /// Returns the number of writes so far that made earlier backups out of date.
    pub(crate) fn revision(&self) -> u64 {
        self.backup_revision
    }

    /// Makes a write durable. [`StoreContents::write`] defines its meaning.
    ///
    /// # Errors
    /// When the store fails or refuses the write.
    pub fn write(&mut self, write: &StoreWrite) -> Result<(), StoreError> {
        let batch = writes::batch_for(write, self)?;
        self.backup_revision += u64::from(writes::matters_to_restore(write, self));
        self.commit(batch)
    }

    fn commit(&mut self, batch: StoreWriteBatch) -> Result<(), StoreError> {
        self.write_count += 1;
        match self.injected_failure_from_write {
            Some(first_failing) if self.write_count >= first_failing => {
                Err(StoreError::Injected(self.write_count))
            }
            _ => self.backend.apply(batch, Durability::Now),
        }
    }

    /// Makes everything written so far durable.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.backend.sync()
    }

    /// Fails unless this process is still the store's only writer.
    pub(crate) fn confirm_writer(&self) -> Result<(), StoreError> {
        self.backend.confirm_writer()
    }

    /// Commits a write that changes nothing, which shows standbys that the store is live.
    pub(crate) fn touch(&mut self) -> Result<(), StoreError> {
        self.commit(StoreWriteBatch::default())
    }

    fn get_meta<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        let bytes = self.backend.get(StoreTable::Meta, name.as_bytes())?;
        bytes.map(|bytes| decode("meta", &bytes)).transpose()
    }

    fn put_meta<T: Serialize>(&mut self, name: &str, value: &T) -> Result<(), StoreError> {
        let mut batch = StoreWriteBatch::default();
        batch.put_meta(name, value);
        self.commit(batch)
    }

    /// Returns the values of a table from a key on.
    fn values<T: DeserializeOwned>(
        &self,
        table: StoreTable,
        from: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<T, StoreError>> {
        let entries = self.backend.range(table, from);
        entries.map(move |entry| decode(table.name(), &entry?.1))
    }

    /// Returns all values of a table, indexed by `key`.
    fn all<K: Ord, T: DeserializeOwned>(
        &self,
        table: StoreTable,
        key: impl Fn(&T) -> K,
    ) -> Result<BTreeMap<K, T>, StoreError> {
        self.values(table, &[])
            .map(|value| value.map(|value| (key(&value), value)))
            .collect()
    }

    /// Returns everything that a restore may need. Only the other events and the entries that
    /// describe this store or its process are left out.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load(&self) -> Result<StoreContents, StoreError> {
        Ok(StoreContents {
            authority_key: self.authority()?,
            registry_starts: self.all(StoreTable::Starts, StoredRegistryStart::start)?,
            nodes: self.all(StoreTable::Nodes, |node: &NodeRecord| node.label.clone())?,
            managed_nodes: self.all(StoreTable::Managed, |node: &StoredManagedNode| {
                node.label.clone()
            })?,
            genesis: self.genesis()?,
            foreign_genesis_hash: self.get_meta("foreign_genesis")?,
            epoch_records: self
                .all(StoreTable::Records, records::StoredRecord::number)?
                .into_iter()
                .map(|(number, stored)| (number, stored.into_record()))
                .collect(),
            epoch_state: self.get_meta("epoch")?.unwrap_or_default(),
            validator_target: self.get_meta("target")?,
            highest_node_number: self.get_meta("highest_number")?.unwrap_or_default(),
            are_managed_nodes_shut_down: self.get_meta("shutdown")?.unwrap_or_default(),
            ballot_state: self.get_meta(BALLOT_STATE_KEY)?.unwrap_or_default(),
            seal_statements: self.all(StoreTable::Statements, |signed: &SignedSealStatement| {
                signed.statement.author
            })?,
            join_token: self.join_token()?,
            validator_tokens: self.all(StoreTable::Tokens, |token: &ValidatorToken| {
                token.id.clone()
            })?,
            removed_nodes_kept_data: self
                .all(StoreTable::Kept, |data: &KeptData| data.node.clone())?,
            equivocations: self.all(StoreTable::Equivocations, |found: &Equivocation| {
                *found.evidence.validator()
            })?,
            last_unheard_validator_replacement: self.get_meta("swap")?,
            configured_node_releases: self.get_meta("seen_releases")?,
            accepted_block_loss: self.get_meta("accepted_loss")?.unwrap_or_default(),
            block_retention_floor: self.get_meta("floor")?,
            requested_observer_count: self.get_meta("observers")?.unwrap_or_default(),
            newest_backups: self.get_meta("backup")?,
            endorsements: self.get_meta("endorsements")?.unwrap_or_default(),
            upgrade: self.get_meta("upgrade")?,
            zone_maintenance: self.get_meta("maintenance")?,
            highest_certificate: self.get_meta("certified")?,
            epoch_end_certificates: self.epoch_ends()?,
            audit_trail: admin_events::load(self)?,
        })
    }

    fn epoch_ends(&self) -> Result<BTreeMap<Epoch, EpochEnd>, StoreError> {
        let mut ends = BTreeMap::new();
        for entry in self
            .backend
            .range(StoreTable::Meta, EPOCH_END_PREFIX.as_bytes())
        {
            let (key, value) = entry?;
            if !key.starts_with(EPOCH_END_PREFIX.as_bytes()) {
                break;
            }
            let end: EpochEnd = decode(StoreTable::Meta.name(), &value)?;
            ends.insert(end.certificate.epoch, end);
        }
        Ok(ends)
    }

    /// Returns the genesis, once formed.
    ///
    /// # Errors
    /// When the store fails.
    pub fn genesis(&self) -> Result<Option<StoredGenesis>, StoreError> {
        self.get_meta("genesis")
    }

    /// Returns the random id of this store, which was made with it.
    ///
    /// # Errors
    /// When the store fails.
    pub fn store_id(&self) -> Result<String, StoreError> {
        Ok(self.get_meta("store_id")?.unwrap_or_default())
    }

    /// Returns the authority's public key, as of the first start or the last [`rotation`].
    ///
    /// # Errors
    /// When the store fails.
    pub fn authority(&self) -> Result<Option<PublicKey>, StoreError> {
        self.get_meta("authority")
    }

    /// Returns the id of the token with which any node may connect.
    pub fn join_token(&self) -> Result<Option<TokenId>, StoreError> {
        self.get_meta("join_token")
    }

    /// Returns the alerts that the alert receiver may still consider open.
    pub(crate) fn open_alerts(&self) -> Result<Journal, StoreError> {
        Ok(self.get_meta("open_alerts")?.unwrap_or_default())
    }

    pub(crate) fn set_open_alerts(&mut self, journal: &Journal) -> Result<(), StoreError> {
        self.put_meta("open_alerts", journal)
    }

    /// Returns the last join token that was imported, even if it was rotated since.
    pub fn imported_join_token(&self) -> Result<Option<Token>, StoreError> {
        let line: Option<String> = self.get_meta(IMPORTED_TOKEN_KEY)?;
        Ok(line.and_then(|line| line.parse().ok()))
    }

    /// Sets the join token to an imported token, whose secret is stored because it cannot be
    /// derived.
    pub(crate) fn import_join_token(&mut self, token: &Token) -> Result<(), StoreError> {
        let mut batch = StoreWriteBatch::default();
        batch.put_meta("join_token", &token.id().to_string());
        batch.put_meta(IMPORTED_TOKEN_KEY, &*token.reveal());
        self.commit(batch)
    }

    /// Returns the stored appointment. A single registry may have a newer one in a file.
    pub fn appointment(&self) -> Result<Option<Box<Appointment>>, StoreError> {
        self.get_meta(APPOINTMENT)
    }

    /// Returns the newer of `own`, the appointment from a file, and the stored appointment. If
    /// `own` is newer, it is stored, so that replicas without the file get it too.
    pub fn share_appointment(
        &mut self,
        own: Option<Box<Appointment>>,
    ) -> Result<Option<Box<Appointment>>, StoreError> {
        let stored = self.appointment()?;
        let own_generation = Appointment::generation_of(own.as_deref());
        let stored_generation = Appointment::generation_of(stored.as_deref());
        if own_generation <= stored_generation {
            return Ok(stored.or(own));
        }

        self.put_meta(APPOINTMENT, &own)?;
        Ok(own)
    }

    /// Returns the ballot that the lease in the store names.
    pub(crate) fn lease(&self) -> Result<Option<Ballot>, StoreError> {
        self.get_meta(LEASE)
    }

    /// Names a ballot in the lease.
    pub(crate) fn set_lease(&mut self, ballot: Ballot) -> Result<(), StoreError> {
        self.put_meta(LEASE, &ballot)
    }

    /// Drops the lease and suspends an open recovery, if the witness cannot distinguish this store
    /// from a restored snapshot. This must be the first write of a replica's term, because any
    /// write makes the witness trust what remains in the store.
    pub fn drop_unwitnessed(&mut self, witness: &StoreRollbackWitness) -> Result<(), StoreError> {
        if witness.trusts_lease() {
            return Ok(());
        }

        let suspension =
            witness.suspend_recovery(&self.get_meta(BALLOT_STATE_KEY)?.unwrap_or_default());
        let batch = suspension.map(|write| writes::batch_for(&write, self));
        let mut batch = batch.transpose()?.unwrap_or_default();
        batch.remove(StoreTable::Meta, LEASE);
        self.commit(batch)
    }

    /// Adds an event, and drops the oldest beyond [`MAX_EVENTS`]. A leader change displaces an
    /// earlier leader change if possible, because a busy chain has a thousand of them a day. Does
    /// not wait for the disk.
    ///
    /// # Errors
    /// When the store fails.
    pub fn put_event(&mut self, event: &Event) -> Result<(), StoreError> {
        let mut batch = StoreWriteBatch::default();
        let surplus = (self.backend.len(StoreTable::Events) + 1).saturating_sub(MAX_EVENTS);
        let is_leader = |event: &Event| event.kind == EventKind::Leader;
        let oldest_leader_change = if surplus == 1 && is_leader(event) {
            self.values::<Event>(StoreTable::Events, &[])
                .flatten()
                .find(is_leader)
        } else {
            None
        };

        match oldest_leader_change {
            Some(earlier) => batch.remove(StoreTable::Events, earlier.id.to_be_bytes()),
            None => {
                for oldest in self.backend.range(StoreTable::Events, &[]).take(surplus) {
                    batch.remove(StoreTable::Events, oldest?.0);
                }
            }
        }

        batch.put(StoreTable::Events, event.id.to_be_bytes(), event);
        self.backend.apply(batch, Durability::Soon)
    }

    /// Returns events after `id`, oldest first, at most `limit`.
    ///
    /// # Errors
    /// When the store fails.
    pub fn events_after(&self, id: u64, limit: usize) -> Result<Vec<Event>, StoreError> {
        let from = id.saturating_add(1).to_be_bytes();
        self.values(StoreTable::Events, &from).take(limit).collect()
    }

    /// Returns the newest events about decisions and changes of the validators, newest first.
    ///
    /// # Errors
    /// When the store fails.
    pub fn newest_decisions(&self, limit: usize) -> Result<Vec<Event>, StoreError> {
        self.newest(limit, |kind| {
            matches!(kind, EventKind::Decision | EventKind::Epoch)
        })
    }

    /// Returns the newest steps of recoveries, newest first.
    ///
    /// # Errors
    /// When the store fails.
    pub fn newest_recovery_steps(&self, limit: usize) -> Result<Vec<Event>, StoreError> {
        self.newest(limit, |kind| kind == EventKind::Recovery)
    }

    fn newest(
        &self,
        limit: usize,
        wanted: impl Fn(EventKind) -> bool,
    ) -> Result<Vec<Event>, StoreError> {
        self.values::<Event>(StoreTable::Events, &[])
            .rev()
            .filter(|event| event.as_ref().map_or(true, |event| wanted(event.kind)))
            .take(limit)
            .collect()
    }
}

#[cfg(test)]
mod tests;
