//! The registry's durable memory, in sled.
//!
//! [`Store::write`] returns only after the write is durable. Events are synced with the next write or within
//! half a second. A store of an earlier release is migrated when it is opened.
//!
//! | tree | key | value |
//! |---|---|---|
//! | `meta` | name | format version, store id, genesis (written once), foreign genesis, … |
//! | `nodes` | label | [`NodeRecord`] |
//! | `managed` | label | [`ManagedRecord`]: desired state, spawn intent and instance |
//! | `records` | number | signed epoch records after the genesis, each written once |
//! | `starts` | counter, id | [`StartRecord`]: every start of a registry on this store, and those it took over from |
//! | `statements` | key | what sealed members stated |
//! | `tokens` | id | tokens for validators, without their secrets |
//! | `kept` | label | [`KeptData`]: data of removed nodes that is kept |
//! | `equivocations` | key | validators that signed two conflicting messages, with the evidence |
//! | `events` | id | [`Event`], the newest [`MAX_EVENTS`] |

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use axolotl_common::{
    PublicKey, SignedRecord,
    recovery::SignedStatement,
    registry_api::{Event, EventKind},
    tokens::Token,
};
use axolotl_registry_core::{
    instance::ManagedRecord,
    stored::{StartRecord, Stored, StoredGenesis, WriteRefusal},
    types::{
        kept::KeptData,
        node::{Equivocation, NodeRecord},
        rights::ValidatorToken,
    },
};
use serde::{Serialize, de::DeserializeOwned};

mod copy;
mod durability;
mod migration;
mod writes;

pub use copy::StoreCopy;
use durability::Syncer;
use migration::FIRST_FORMAT;

/// Events kept for `Last-Event-ID`; older ones are dropped.
pub const MAX_EVENTS: usize = 1_000;
/// Memory that sled may use for its cache, bytes.
const CACHE_BYTES: u64 = 2 << 20;
/// Key of the recoveries' intent and ballots in `meta`.
const LEDGER: &str = "recovery";
/// Key in `meta` of the last join token that was made from a shared secret.
const IMPORTED_TOKEN: &str = "imported_join_token";
/// Version of this layout.
const FORMAT: u32 = 3;
/// In place of the version while a back-up is written into the store.
const UNFINISHED: u32 = 0;

/// Why the store cannot be used. Always fatal: the registry ends with the reason.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The directory cannot be used.
    #[error("the store {path}: {source}")]
    Io {
        /// Directory.
        path: PathBuf,
        /// Cause.
        source: io::Error,
    },
    /// The database failed.
    #[error("the store {path}: {source}{}", hint(source))]
    Db {
        /// Directory.
        path: PathBuf,
        /// Cause.
        source: sled::Error,
    },
    /// A value cannot be read.
    #[error("the store holds an unreadable value in `{tree}`: {source}")]
    Value {
        /// Tree.
        tree: &'static str,
        /// Cause.
        source: serde_json::Error,
    },
    /// The store is of another version.
    #[error(
        "the store has format {found}, this program reads {FIRST_FORMAT} and {FORMAT}; use the release that wrote it, or a newer one"
    )]
    Format {
        /// Version found.
        found: u32,
    },
    /// A back-up was not written into the store to its end.
    #[error("the store {path} is only partially restored; run `axolotl registry restore` again")]
    Unfinished {
        /// Directory.
        path: PathBuf,
    },
    /// A back-up was to be written into a store that is in use, or was.
    #[error(
        "the store {path} already exists, with {starts} registry starts; start the registry on it, or move it away to restore \
         the backup in its place"
    )]
    Exists {
        /// Directory.
        path: PathBuf,
        /// Number of starts that it knows.
        starts: usize,
    },
    /// A back-up has parts that this program does not know.
    #[error("the backup has an unknown entry in `{tree}`; use a newer release")]
    UnknownEntry {
        /// Name of the tree.
        tree: String,
    },
    /// The store refuses a write.
    #[error(transparent)]
    Refused(#[from] WriteRefusal),
    /// A test asked for this failure.
    #[error("write {0} failed because a test asked for it")]
    Injected(u64),
}

impl StoreError {
    /// Whether another process has the store.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Db { source, .. } if is_locked(source))
    }
}

/// Whether another process has the database. sled does not expose the kind of an error about its lock.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

/// Returns what a person might do about a fault of the database.
fn hint(error: &sled::Error) -> &'static str {
    match error {
        error if is_locked(error) => {
            "; another registry is using this directory: stop it, or give this one another DATA_DIR"
        }
        sled::Error::Io(error) => match error.kind() {
            io::ErrorKind::StorageFull => "; free some space and start again",
            io::ErrorKind::PermissionDenied => {
                "; the directory must belong to the user running this program"
            }
            _ => "",
        },
        sled::Error::Corruption { .. } => {
            "; the store is corrupt: restore the directory from a backup, or create a new store with `axolotl registry adopt`"
        }
        _ => "",
    }
}

/// Returns the directory of the store in a registry's data directory.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("store")
}

/// The open store.
#[derive(Debug)]
pub struct Store {
    path: PathBuf,
    syncer: Syncer,
    meta: sled::Tree,
    nodes: sled::Tree,
    managed: sled::Tree,
    records: sled::Tree,
    starts: sled::Tree,
    statements: sled::Tree,
    tokens: sled::Tree,
    kept: sled::Tree,
    equivocations: sled::Tree,
    events: sled::Tree,
    writes: u64,
    fail_at: Option<u64>,
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain data of ours is always JSON")
}

fn decode<T: DeserializeOwned>(tree: &'static str, bytes: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(bytes).map_err(|source| StoreError::Value { tree, source })
}

impl Store {
    /// Opens the store in `dir`, which is created when missing. A second process is refused.
    ///
    /// # Errors
    /// When the store cannot be opened, or has another format.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        Self::open_any(dir)?.prepare()
    }

    /// Returns a store of any format once it is complete and of the present one.
    ///
    /// # Errors
    /// When it has another format, or a back-up was not written into it to its end.
    pub(crate) fn prepare(self) -> Result<Self, StoreError> {
        match self.get_meta::<u32>("format")? {
            None => {
                self.put_meta("format", &FORMAT)?;
                self.sync()?;
            }
            Some(FORMAT) => {}
            Some(FIRST_FORMAT) => migration::migrate(&self)?,
            Some(UNFINISHED) => return Err(StoreError::Unfinished { path: self.path }),
            Some(found) => return Err(StoreError::Format { found }),
        }
        if self.get_meta::<String>("store_id")?.is_none() {
            let id = hex::encode(axolotl_common::crypto::random_bytes::<8>());
            self.put_meta("store_id", &id)?;
            self.sync()?;
        }
        self.sync_names()?;
        Ok(self)
    }

    /// Whether no chain was formed or adopted with this store, or a back-up was not written into it to its end.
    ///
    /// # Errors
    /// When the store fails.
    pub(crate) fn is_vacant(&self) -> Result<bool, StoreError> {
        match self.get_meta::<u32>("format")? {
            None | Some(UNFINISHED) => Ok(true),
            Some(FORMAT) => Ok(self.genesis()?.is_none()),
            Some(_) => Ok(false),
        }
    }

    /// Opens a store of any format.
    ///
    /// # Errors
    /// When the store cannot be opened.
    pub(crate) fn open_any(dir: &Path) -> Result<Self, StoreError> {
        let db_error = |source| StoreError::Db {
            path: dir.to_owned(),
            source,
        };
        let io_error = |source| StoreError::Io {
            path: dir.to_owned(),
            source,
        };
        durability::discard_unfinished_creation(dir).map_err(io_error)?;
        durability::sync_existing(dir).map_err(|error| db_error(error.into()))?;
        let db = sled::Config::new()
            .path(dir)
            .cache_capacity(CACHE_BYTES)
            .mode(sled::Mode::LowSpace)
            .flush_every_ms(None)
            .open()
            .map_err(db_error)?;
        let tree = |name| db.open_tree(name).map_err(db_error);
        Ok(Self {
            path: dir.to_owned(),
            meta: tree("meta")?,
            nodes: tree("nodes")?,
            managed: tree("managed")?,
            records: tree("records")?,
            starts: tree("starts")?,
            statements: tree("statements")?,
            tokens: tree("tokens")?,
            kept: tree("kept")?,
            equivocations: tree("equivocations")?,
            events: tree("events")?,
            syncer: Syncer::start(db, dir).map_err(io_error)?,
            writes: 0,
            fail_at: None,
        })
    }

    /// Makes the names of new files durable: that takes a sync of their directories.
    fn sync_names(&self) -> Result<(), StoreError> {
        for directory in [Some(&*self.path), self.path.parent()]
            .into_iter()
            .flatten()
        {
            if directory.as_os_str().is_empty() {
                continue;
            }
            File::open(directory)
                .and_then(|directory| directory.sync_all())
                .map_err(|source| StoreError::Io {
                    path: self.path.clone(),
                    source,
                })?;
        }
        Ok(())
    }

    /// Makes the `n`th write from now fail, and all after it: the directory is then in the state that a kill
    /// at that point would leave. For tests.
    pub fn fail_at(&mut self, n: u64) {
        self.fail_at = Some(self.writes + n);
    }

    /// Returns the number of writes so far.
    pub fn writes(&self) -> u64 {
        self.writes
    }

    fn db_error(&self, source: sled::Error) -> StoreError {
        StoreError::Db {
            path: self.path.clone(),
            source,
        }
    }

    fn begin_write(&mut self) -> Result<(), StoreError> {
        self.writes += 1;
        match self.fail_at {
            Some(at) if self.writes >= at => Err(StoreError::Injected(self.writes)),
            _ => Ok(()),
        }
    }

    /// Makes everything written so far durable.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.syncer.sync().map_err(|e| self.db_error(e))
    }

    fn get_meta<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        let bytes = self.meta.get(name).map_err(|e| self.db_error(e))?;
        bytes.map(|bytes| decode("meta", &bytes)).transpose()
    }

    fn put_meta<T: Serialize>(&self, name: &str, value: &T) -> Result<(), StoreError> {
        let inserted = self.meta.insert(name, encode(value));
        inserted.map_err(|e| self.db_error(e))?;
        Ok(())
    }

    fn all<K: Ord, T: DeserializeOwned>(
        &self,
        name: &'static str,
        tree: &sled::Tree,
        key: impl Fn(&T) -> K,
    ) -> Result<BTreeMap<K, T>, StoreError> {
        tree.iter()
            .map(|entry| {
                let (_, bytes) = entry.map_err(|e| self.db_error(e))?;
                let value = decode(name, &bytes)?;
                Ok((key(&value), value))
            })
            .collect()
    }

    /// Returns everything except for the events.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load(&self) -> Result<Stored, StoreError> {
        Ok(Stored {
            authority: self.authority()?,
            starts: self.all("starts", &self.starts, StartRecord::start)?,
            nodes: self.all("nodes", &self.nodes, |r: &NodeRecord| r.label.clone())?,
            managed: self.all("managed", &self.managed, |r: &ManagedRecord| {
                r.label.clone()
            })?,
            genesis: self.genesis()?,
            foreign: self.get_meta("foreign_genesis")?,
            records: self.all("records", &self.records, |signed: &SignedRecord| {
                signed.record.number
            })?,
            epoch: self.get_meta("epoch")?.unwrap_or_default(),
            target: self.get_meta("target")?,
            highest_number: self.get_meta("highest_number")?.unwrap_or_default(),
            shutdown: self.get_meta("shutdown")?.unwrap_or_default(),
            ledger: self.get_meta(LEDGER)?.unwrap_or_default(),
            statements: self.all(
                "statements",
                &self.statements,
                |signed: &SignedStatement| signed.statement.author,
            )?,
            join_token: self.get_meta("join_token")?,
            tokens: self.all("tokens", &self.tokens, |t: &ValidatorToken| t.id.clone())?,
            kept: self.all("kept", &self.kept, |data: &KeptData| data.node.clone())?,
            equivocations: self.all(
                "equivocations",
                &self.equivocations,
                |found: &Equivocation| *found.evidence.validator(),
            )?,
            swap: self.get_meta("swap")?,
            observers: self.get_meta("observers")?.unwrap_or_default(),
            upgrade: self.get_meta("upgrade")?,
        })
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

    /// Returns the authority's public key, as of the first start.
    ///
    /// # Errors
    /// When the store fails.
    pub fn authority(&self) -> Result<Option<PublicKey>, StoreError> {
        self.get_meta("authority")
    }

    /// Returns the last join token that was imported, even if it was rotated since.
    pub(crate) fn imported_join_token(&self) -> Result<Option<Token>, StoreError> {
        let line: Option<String> = self.get_meta(IMPORTED_TOKEN)?;
        Ok(line.and_then(|line| line.parse().ok()))
    }

    /// Makes a token whose secret cannot be derived the join token.
    pub(crate) fn import_join_token(&self, token: &Token) -> Result<(), StoreError> {
        let (id, line) = (token.id().to_string(), token.reveal());
        self.put_all(&self.meta, [("join_token", &id), (IMPORTED_TOKEN, &*line)])?;
        self.sync()
    }

    /// Adds an event, and drops the oldest beyond [`MAX_EVENTS`]. Does not wait for the disk.
    ///
    /// # Errors
    /// When the store fails.
    pub fn put_event(&mut self, event: &Event) -> Result<(), StoreError> {
        self.events
            .insert(event.id.to_be_bytes(), encode(event))
            .map_err(|e| self.db_error(e))?;
        while self.events.len() > MAX_EVENTS {
            self.events.pop_min().map_err(|e| self.db_error(e))?;
        }
        self.syncer.sync_soon().map_err(|e| self.db_error(e))
    }

    /// Returns events after `id`, oldest first, at most `limit`.
    ///
    /// # Errors
    /// When the store fails.
    pub fn events_after(&self, id: u64, limit: usize) -> Result<Vec<Event>, StoreError> {
        let from = id.saturating_add(1).to_be_bytes();
        self.events
            .range(from..)
            .take(limit)
            .map(|entry| {
                let (_, bytes) = entry.map_err(|e| self.db_error(e))?;
                decode("events", &bytes)
            })
            .collect()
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
        let mut decisions = Vec::new();
        for entry in self.events.iter().rev() {
            let (_, bytes) = entry.map_err(|e| self.db_error(e))?;
            let event: Event = decode("events", &bytes)?;
            if wanted(event.kind) {
                decisions.push(event);
            }
            if decisions.len() == limit {
                break;
            }
        }
        Ok(decisions)
    }
}

#[cfg(test)]
mod tests;
