//! Why the store cannot be used.

use std::{io, path::PathBuf};

use axolotl_files::FileError;
use axolotl_registry_core::stored::StoreWriteRefusal;

use super::{FORMAT, migration::FIRST_FORMAT};
use crate::{etcd::EtcdError, replica::witness::WitnessError};

/// Why the store cannot be used. A registry exits with the reason; a replica ends its term.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The directory cannot be used.
    #[error("the store {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The database failed.
    #[error("the store {path}: {source}{}", hint(source))]
    Db { path: PathBuf, source: sled::Error },
    /// The file with a large genesis cannot be written.
    #[error(transparent)]
    Genesis(#[from] FileError),
    /// etcd failed.
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// This replica's term is over.
    #[error("this replica is no longer the active one")]
    Deposed,
    /// The replica cannot record what it has seen of the store.
    #[error(transparent)]
    Witness(#[from] WitnessError),
    /// A value cannot be read.
    #[error("the store holds an unreadable value in `{tree}`: {source}")]
    Value {
        tree: &'static str,
        source: serde_json::Error,
    },
    /// The store is of another version.
    #[error(
        "the store has format {found}, this program reads {FIRST_FORMAT} and {FORMAT}; use the release that wrote it, or a newer one"
    )]
    Format { found: u32 },
    /// There is no store.
    #[error(
        "there is no store at {location}; check the location, or create one with `axolotl registry store init` (a new chain) or \
         `axolotl registry store move` (an existing one)"
    )]
    Missing {
        /// Directory or URL.
        location: String,
    },
    /// A restore or a move into the store did not finish.
    #[error(
        "the store {location} is only partially restored; run `axolotl registry restore` again, or `axolotl registry store move` \
         if that was interrupted"
    )]
    Unfinished {
        /// Directory or URL.
        location: String,
    },
    /// The store was disabled by a move.
    #[error(
        "the store {location} was moved away by `axolotl registry store move`; set or unset STORE_URL to use it in its new place"
    )]
    Moved {
        /// Directory or URL.
        location: String,
    },
    /// A backup was to be written into a store that is in use, or was.
    #[error(
        "the store {location} already exists, with {starts} registry starts; start the registry on it, or move it away to restore \
         the backup in its place"
    )]
    Exists {
        location: String,
        /// Number of starts that it knows.
        starts: usize,
    },
    /// The target of a move holds a chain.
    #[error(
        "the store {location} holds a chain, which a move never overwrites; choose another location"
    )]
    Occupied {
        /// Directory or URL.
        location: String,
    },
    /// The store or a backup has parts that this program does not know.
    #[error("the store or its backup has an unknown entry in `{tree}`; use a newer release")]
    UnknownEntry { tree: String },
    /// The store refuses a write.
    #[error(transparent)]
    Refused(#[from] StoreWriteRefusal),
    /// A test asked for this failure.
    #[error("write {0} failed because a test asked for it")]
    Injected(u64),
}

impl StoreError {
    /// Returns whether another process has the store.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Db { source, .. } if is_locked(source))
    }
}

/// Returns whether another process has the database. sled does not expose the kind of an error
/// about its lock.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.kind() == std::io::ErrorKind::WouldBlock || error.to_string().contains("could not acquire lock"))
}

/// Returns the remedy to append to the message of a database error, if there is one.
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
