//! The data directory of a node.
//!
//! | name | holds |
//! |---|---|
//! | `lock` | pid of the process that has the directory; locked with `flock` while it lives |
//! | `version` | format version of everything here; written last when the directory is first used, and raised when it is opened for writing |
//! | `node.key` | seed of the Ed25519 key, hexadecimal or encrypted with a password, mode 0600 |
//! | `volume.json` | volume id and public key; a copy of the id lies beside the consensus log |
//! | `incarnation` | starts of this directory |
//! | `label` | name of the node, once assigned |
//! | `genesis.json`, `genesis.hash` | genesis document as it was received, and its hash |
//! | `genesis.summary.json` | the genesis without its accounts, where the node did not need them |
//! | `records/genesis` | what the node keeps of the document in memory |
//! | `peers.json` | peer book |
//! | `pool.journal` | transactions that the pool has taken; appended, never synced |
//! | `records/` | small records with a checksum, each replaced atomically |
//! | `consensus/`, `blocks/`, `state.redb` | logs and state store |
//! | `expected` | the seal and the promises, once they exist, so that their loss is noticed |
//! | `stopped` | left by a clean exit, removed by a start |
//!
//! Key, volume id and consensus log are created together. A log that is missing, or that came from
//! another volume, means that this validator may have forgotten votes:
//! [`DataDir::consensus_log_matches_volume`] then returns `false`, and the caller signs nothing.

mod commitments;
mod genesis;
mod identity;
mod line;
mod lock;

use std::{
    fs::File,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use axolotl_common::{
    KeyPair, NodeId, PublicKey, VolumeId,
    genesis::GenesisError,
    key_file::{self, KeyFileFault},
};
use axolotl_files::{
    At, FileError, create_private_dir, read_if_exists, remove_if_exists, sync_dir, write_atomic,
};
use serde::{Deserialize, Serialize};

use self::identity::{KEY_FILE, read_identity, read_volume};
use super::{DiskAccess, genesis_file::GenesisFileError};

/// The format version of a directory that this program has opened for writing. It reads all lower
/// ones. A program that lacks a format refuses the directory by this number, and would otherwise
/// mistake what it cannot read for damage, and replace the state store.
pub const NEWEST_FORMAT_VERSION: u32 = 3;
/// The size of the largest genesis document that is held in memory.
/// [`genesis_file`](crate::genesis_file) reads larger ones.
pub const MAX_GENESIS_BYTES: u64 = 64 << 20;
/// The maximum size of a small record, which is a file in `records/`.
pub const MAX_RECORD_BYTES: u64 = 16 << 20;
/// The maximum size of a one-line file, such as `version` or `label`.
const MAX_LINE_BYTES: u64 = 4 << 10;
const RECORD_MAGIC: &[u8; 4] = b"AXR1";
/// The name of the small record that says how the node's chain contradicts an epoch record. A node
/// with this record does not vote until an operator removes it.
pub const CONFLICT_RECORD: &str = "conflict";

/// The files that belong to the chain rather than to the node's key. The other files say what the
/// node has signed or promised.
const CHAIN_FILES: [&str; 3] = ["epochs", "state.redb", "blocks"];

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// Another process uses the directory.
    #[error(
        "{} is in use by process {pid}: stop that process, or give this node another data directory",
        path.display()
    )]
    Locked {
        path: PathBuf,
        /// Contents of the lock file.
        pid: String,
    },
    /// A newer release wrote the directory, or a bit flipped in its `version` file, which has no
    /// checksum.
    #[error(
        "{} has format version {found}, this binary supports up to {NEWEST_FORMAT_VERSION}; use a newer release. \
         If none has used the directory, its file `version` is damaged: {RESTORE_ADVICE}",
        path.display()
    )]
    Newer {
        path: PathBuf,
        /// Its version.
        found: u32,
    },
    /// The directory holds the data of another chain.
    #[error(
        "{} holds chain {found}, this node is configured for chain {expected}: use another data \
         directory",
        path.display()
    )]
    OtherChain {
        path: PathBuf,
        /// Chain id and genesis hash on disk.
        found: String,
        /// Chain id and genesis hash wanted.
        expected: String,
    },
    /// The genesis document in the directory cannot be read.
    #[error(transparent)]
    GenesisFile(#[from] GenesisFileError),
    /// The file is not a valid genesis document.
    #[error("{}: {source}", path.display())]
    Genesis { path: PathBuf, source: GenesisError },
    /// A file is damaged or inconsistent.
    #[error("{} is damaged: {why}; {advice}", path.display())]
    Damaged {
        path: PathBuf,
        why: String,
        advice: &'static str,
    },
    /// The key cannot be decrypted.
    #[error("{}: {fault}", path.display())]
    Key { path: PathBuf, fault: KeyFileFault },
    /// The name of a record is invalid.
    #[error("{name:?} is not a valid record name")]
    RecordName { name: String },
}

/// Identity of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeIdentity {
    pub volume_id: VolumeId,
    pub public_key: PublicKey,
}

/// A locked data directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The lock lives as long as this file is open.
    lock_file: File,
    access: DiskAccess,
    node_key: KeyPair,
    volume_id: VolumeId,
    incarnation: u64,
    label: Option<NodeId>,
    was_stopped_cleanly: bool,
    consensus_log_matches_volume: bool,
}

/// The advice for an operator whose data directory is damaged.
const RESTORE_ADVICE: &str = "if the chain runs without this node, give it a new data directory; otherwise keep this one, which may hold the \
    last blocks, and run `axolotl restore --dry-run`";

impl DataDir {
    /// Opens and locks a data directory; creates one if there is none. Increments the incarnation,
    /// and raises the directory's version to [`NEWEST_FORMAT_VERSION`].
    ///
    /// # Errors
    /// When another process has it, a newer program wrote it, it is damaged, or its key is encrypted.
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        Self::open_with(path, None)
    }

    /// Opens a directory like [`Self::open`], with the password of the key. A new key is encrypted
    /// with the password. An existing unencrypted key stays unencrypted.
    ///
    /// # Errors
    /// As [`Self::open`], and when the password is wrong.
    pub fn open_with(path: &Path, password: Option<&str>) -> Result<Self, DataDirError> {
        create_private_dir(path)?;
        let lock = lock::exclusive(path)?;
        let version = match read_line(&path.join("version"))? {
            Some(text) => check_version(path, &text)?,
            None => initialize(path, password).map(|()| NEWEST_FORMAT_VERSION)?,
        };
        let (key, identity) = read_identity(path, password)?;

        // The version must be durable before anything is written in the newest formats.
        if version < NEWEST_FORMAT_VERSION {
            write_version(path)?;
        }

        let log_matches_volume =
            commitments::check(path, identity.volume_id, DiskAccess::ReadWrite)?;

        let incarnation = last_incarnation(path)?.saturating_add(1);
        line::write(&path.join("incarnation"), &incarnation.to_string())?;
        let label = Self::label_in(path)?;
        let was_stopped = remove_if_exists(&path.join("stopped"))?;

        Ok(Self {
            path: path.to_owned(),
            lock_file: lock,
            access: DiskAccess::ReadWrite,
            node_key: key,
            volume_id: identity.volume_id,
            incarnation,
            label,
            was_stopped_cleanly: was_stopped,
            consensus_log_matches_volume: log_matches_volume,
        })
    }

    /// Opens the directory of a stopped node read-only, and locks it so that no node can start.
    ///
    /// # Errors
    /// As [`Self::open_with`].
    pub fn inspect(path: &Path, password: Option<&str>) -> Result<Self, DataDirError> {
        let without_key = Self::inspect_without_key(path)?;
        check_version(path, &read_line(&path.join("version"))?.unwrap_or_default())?;
        let (key, VolumeIdentity { volume_id, .. }) = read_identity(path, password)?;
        Ok(Self {
            node_key: key,
            volume_id,
            incarnation: last_incarnation(path)?,
            label: Self::label_in(path)?,
            consensus_log_matches_volume: commitments::check(
                path,
                volume_id,
                DiskAccess::ReadOnly,
            )?,
            ..without_key
        })
    }

    /// Opens a directory like [`Self::inspect`], for when the key is destroyed or damaged. The
    /// result has a random identity, which no epoch names.
    ///
    /// # Errors
    /// When a node uses it, or a newer program wrote it.
    pub fn inspect_without_key(path: &Path) -> Result<Self, DataDirError> {
        let lock = lock::shared(path)?;

        // Tolerate a missing or damaged version, but not the format of a newer release.
        let version = read_line(&path.join("version"))?.unwrap_or_default();
        if let Err(newer @ DataDirError::Newer { .. }) = check_version(path, &version) {
            return Err(newer);
        }

        Ok(Self {
            path: path.to_owned(),
            lock_file: lock,
            access: DiskAccess::ReadOnly,
            node_key: KeyPair::generate(),
            volume_id: VolumeId::generate(),
            incarnation: 0,
            label: None,
            was_stopped_cleanly: false,
            consensus_log_matches_volume: false,
        })
    }

    /// Reads the public key and the volume id without locking or changing anything, for tools. If
    /// the key is encrypted, the public key comes from `volume.json`, and only a start of the node
    /// proves that the two match.
    ///
    /// # Errors
    /// When the path is not a data directory, or is damaged.
    pub fn identity(path: &Path) -> Result<VolumeIdentity, DataDirError> {
        match read_identity(path, None) {
            Ok((_, identity)) => Ok(identity),
            Err(DataDirError::Key {
                fault: KeyFileFault::NeedsPassword,
                ..
            }) => read_volume(path),
            Err(error) => Err(error),
        }
    }

    /// Reads the node's key without locking the directory, because locking needs a write.
    ///
    /// # Errors
    /// When the path is not a data directory, is damaged, or the password is wrong.
    pub fn key_in(path: &Path, password: Option<&str>) -> Result<KeyPair, DataDirError> {
        Ok(read_identity(path, password)?.0)
    }

    /// Reads the label that a directory keeps, also while a node runs on it.
    ///
    /// # Errors
    /// When its file is damaged.
    pub fn label_in(path: &Path) -> Result<Option<NodeId>, DataDirError> {
        let advice = "remove it: the registry gives the node its label again";
        line::read(&path.join("label"), advice)
    }

    /// Rewrites the key of a stopped node, encrypted with the password `new`, or unencrypted if
    /// `new` is `None`.
    ///
    /// # Errors
    /// When a process uses the directory, `old` does not decrypt the key, or a write fails.
    pub fn change_key_password(
        path: &Path,
        old: Option<&str>,
        new: Option<&str>,
    ) -> Result<VolumeIdentity, DataDirError> {
        let _lock = lock::exclusive(path)?;
        let (key, identity) = read_identity(path, old)?;
        write_atomic(&path.join(KEY_FILE), key_file::write(&key, new).as_bytes())?;
        Ok(identity)
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the directory, or a part that a restart needs, was deleted or replaced since
    /// it was opened. Open files then still accept writes, but nothing outlasts this process.
    pub fn has_vanished(&self) -> bool {
        let metadata_of = |name| std::fs::metadata(self.path.join(name));
        let is_missing = |name| {
            metadata_of(name).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
        };

        // The directory was replaced if its lock file is not the one that this process has open.
        let is_replaced = match (self.lock_file.metadata(), metadata_of("lock")) {
            (Ok(held), Ok(on_disk)) => (held.dev(), held.ino()) != (on_disk.dev(), on_disk.ino()),
            _ => false,
        };

        is_replaced || [KEY_FILE, "consensus"].into_iter().any(is_missing)
    }

    /// Returns the node's key.
    pub fn key(&self) -> &KeyPair {
        &self.node_key
    }

    /// Returns the volume id.
    pub fn volume_id(&self) -> VolumeId {
        self.volume_id
    }

    /// Returns how often this directory has been started, including this start.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns whether the consensus log exists and belongs to this volume. If not, the validator
    /// may have forgotten votes and must sign nothing in an epoch that names this volume.
    pub fn log_matches_volume(&self) -> bool {
        self.consensus_log_matches_volume
    }

    /// Records that a seal or promises were written, so that a later start notices their loss.
    ///
    /// # Errors
    /// When the note cannot be written.
    pub fn note_commitments(&self) -> Result<(), DataDirError> {
        Ok(commitments::update_expected(&self.path, self.access).map(drop)?)
    }

    /// Returns whether the last run ended with a clean exit.
    pub fn was_stopped(&self) -> bool {
        self.was_stopped_cleanly
    }

    /// Writes the mark of a clean exit; the last step before the process ends.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn mark_stopped(&self) -> Result<(), DataDirError> {
        Ok(write_atomic(&self.path.join("stopped"), b"stopped\n")?)
    }

    /// Returns the label, once assigned.
    pub fn label(&self) -> Option<&NodeId> {
        self.label.as_ref()
    }

    /// Stores the label.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn set_label(&mut self, label: NodeId) -> Result<(), DataDirError> {
        if self.label.as_ref() != Some(&label) {
            self.set_label_for_next_start(&label)?;
            self.label = Some(label);
        }
        Ok(())
    }

    /// Stores a label that a running node was given. [`Self::label`] returns it once the directory
    /// is opened again.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn set_label_for_next_start(&self, label: &NodeId) -> Result<(), DataDirError> {
        line::write(&self.path.join("label"), label.as_str())?;
        Ok(())
    }

    /// Returns a small record, if it was written.
    ///
    /// # Errors
    /// When it cannot be read or its checksum is wrong.
    pub fn record(&self, name: &str) -> Result<Option<Vec<u8>>, DataDirError> {
        Self::record_in(&self.path, name)
    }

    /// Reads a small record without locking the directory, for tools.
    ///
    /// # Errors
    /// See [`Self::record`].
    pub fn record_in(dir: &Path, name: &str) -> Result<Option<Vec<u8>>, DataDirError> {
        let path = record_path(dir, name)?;
        let Some(bytes) = read_if_exists(&path, MAX_RECORD_BYTES + 8)? else {
            return Ok(None);
        };

        let payload = bytes
            .strip_prefix(RECORD_MAGIC)
            .and_then(|rest| rest.split_first_chunk::<4>())
            .filter(|(crc, payload)| **crc == crc32c::crc32c(payload).to_le_bytes());
        match payload {
            Some((_, payload)) => Ok(Some(payload.to_vec())),
            None => Err(DataDirError::Damaged {
                path,
                why: "checksum mismatch".into(),
                advice: RESTORE_ADVICE,
            }),
        }
    }

    /// Replaces a small record; it is durable when this returns.
    ///
    /// # Errors
    /// When the name holds anything but `a-z`, digits and `-`, the record is too large, or a write
    /// fails.
    pub fn write_record(&self, name: &str, payload: &[u8]) -> Result<(), DataDirError> {
        let path = record_path(&self.path, name)?;
        if payload.len() as u64 > MAX_RECORD_BYTES {
            let why = format!("{} bytes, at most {MAX_RECORD_BYTES}", payload.len());
            return Err(std::io::Error::other(why)).at("write", &path)?;
        }

        create_private_dir(&self.path.join("records"))?;
        let mut bytes = RECORD_MAGIC.to_vec();
        bytes.extend_from_slice(&crc32c::crc32c(payload).to_le_bytes());
        bytes.extend_from_slice(payload);
        Ok(write_atomic(&path, &bytes)?)
    }

    /// Removes a small record durably, and returns whether it existed.
    ///
    /// # Errors
    /// When the name is invalid or the file cannot be removed.
    pub fn remove_record(&self, name: &str) -> Result<bool, DataDirError> {
        Ok(remove_if_exists(&record_path(&self.path, name)?)?)
    }

    /// Moves blocks and state to another data directory, which must have none and be on the same
    /// file system. What this node has signed and promised stays here.
    ///
    /// # Errors
    /// When a file cannot be moved.
    pub fn move_chain_to(&self, other: &Self) -> Result<(), DataDirError> {
        for name in CHAIN_FILES {
            let from = self.path.join(name);
            if from.exists() {
                std::fs::rename(&from, other.path.join(name)).at("move", &from)?;
            }
        }
        sync_dir(&other.path)?;
        Ok(sync_dir(&self.path)?)
    }

    /// Returns the directory of the consensus log.
    pub fn consensus_dir(&self) -> PathBuf {
        self.path.join("consensus")
    }

    /// Returns the path of the peer book, which only the network reads and writes.
    pub fn peers_path(&self) -> PathBuf {
        self.path.join("peers.json")
    }

    /// Returns the path of the txpool's journal, which only the txpool reads and writes. It is
    /// never synced.
    pub fn pool_journal_path(&self) -> PathBuf {
        self.path.join("pool.journal")
    }
}

fn record_path(dir: &Path, name: &str) -> Result<PathBuf, DataDirError> {
    let is_valid_name = !name.is_empty()
        && name.len() <= 64
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if is_valid_name {
        Ok(dir.join("records").join(name))
    } else {
        Err(DataDirError::RecordName {
            name: name.to_owned(),
        })
    }
}

fn last_incarnation(dir: &Path) -> Result<u64, DataDirError> {
    let advice = "write into it a line with a number larger than all that this node ever used";
    Ok(line::read(&dir.join("incarnation"), advice)?.unwrap_or_default())
}

fn write_version(dir: &Path) -> Result<(), FileError> {
    let line = format!("{NEWEST_FORMAT_VERSION}\n");
    write_atomic(&dir.join("version"), line.as_bytes())
}

/// Returns the version that `text` names, if this program can read it.
fn check_version(dir: &Path, text: &str) -> Result<u32, DataDirError> {
    match text.parse::<u32>() {
        Ok(found @ 1..) if found > NEWEST_FORMAT_VERSION => Err(DataDirError::Newer {
            path: dir.to_owned(),
            found,
        }),
        Ok(found @ 1..) => Ok(found),
        _ => Err(DataDirError::Damaged {
            path: dir.join("version"),
            why: format!("{text:?} is not a valid version"),
            advice: RESTORE_ADVICE,
        }),
    }
}

/// Creates the key, the volume id and the consensus log. The `version` file comes last, so a
/// directory without it was never used, unless it holds blocks.
fn initialize(dir: &Path, password: Option<&str>) -> Result<(), DataDirError> {
    if dir.join("blocks").exists() {
        return Err(DataDirError::Damaged {
            path: dir.join("version"),
            why: "it is missing, but there are blocks".into(),
            advice: RESTORE_ADVICE,
        });
    }

    let key = KeyPair::generate();
    let identity = VolumeIdentity {
        volume_id: VolumeId::generate(),
        public_key: key.public(),
    };
    let text = key_file::write(&key, password);
    write_atomic(&dir.join(KEY_FILE), text.as_bytes())?;
    let json = serde_json::to_vec_pretty(&identity).map_err(|e| DataDirError::Damaged {
        path: dir.join("volume.json"),
        why: e.to_string(),
        advice: RESTORE_ADVICE,
    })?;
    write_atomic(&dir.join("volume.json"), &json)?;

    create_private_dir(&dir.join("consensus"))?;
    super::consensus_log::ConsensusLog::open(&dir.join("consensus")).map_err(|e| {
        DataDirError::Damaged {
            path: dir.join("consensus"),
            why: e.to_string(),
            advice: RESTORE_ADVICE,
        }
    })?;
    write_atomic(
        &commitments::volume_copy_path(dir),
        format!("{}\n", identity.volume_id).as_bytes(),
    )?;

    Ok(write_version(dir)?)
}

/// Returns the trimmed text of a small file, or `None` if the file does not exist.
fn read_line(path: &Path) -> Result<Option<String>, FileError> {
    Ok(read_if_exists(path, MAX_LINE_BYTES)?
        .map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()))
}

#[cfg(test)]
mod tests;
