//! Why an archive cannot be used. Callers add its URL.

use std::fmt::Display;

use axolotl_common::{Hash, Height};
use axolotl_files::FileError;

use crate::{BackupSpaceError, CredentialsError, key::KEY};

/// Why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The credentials are incomplete.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The server refuses the credentials.
    #[error(
        "access is denied to {name} ({answer}); check the credentials, their rights on the bucket, and this machine's clock"
    )]
    Denied {
        name: String,
        /// The server's status, code and message.
        answer: String,
    },
    /// The object has a storage class, such as Glacier, from which it cannot be read directly.
    #[error(
        "{name} is in cold storage, and cannot be read; restore it there (`aws s3api restore-object`), copy it to an online \
         storage class, and remove the lifecycle rule that has moved it"
    )]
    Cold { name: String },
    /// The server does not know the bucket.
    #[error("the bucket does not exist; check its name, or create it")]
    NoBucket,
    /// The store holds no archive.
    #[error("there is no backup; check the path")]
    NoArchive,
    /// The chain had an archive in this store, and the archive is gone.
    #[error(
        "this chain's archive was here, and is gone; mount its share, or bring it back. If it is lost, run `axolotl backup start-over`"
    )]
    Vanished,
    /// The chain had a different archive in this store.
    #[error(
        "this is not the archive that this chain had here; mount its share, or bring it back. To use this one, run `axolotl backup start-over`"
    )]
    Replaced,
    /// The password does not open the key.
    #[error("the password is wrong; use the one with which this archive was started")]
    Password,
    /// The password does not open the key, and a rotation has started a later archive.
    #[error(
        "the password is wrong; a rotation has started a newer archive with its own password, in rotation-{0} below this one"
    )]
    Rotated(u32),
    /// The password does not open the key, probably because of how its file was saved.
    #[error("the password is wrong: the first line of its file {fault}")]
    MisreadPassword {
        /// What is odd about that line.
        fault: &'static str,
    },
    /// The password for a new backup is a line that anyone could guess.
    #[error(
        "the password is the first line of its file, and that line is {form}; put the secret itself on the first line"
    )]
    NotAPassword {
        /// What the line is.
        form: &'static str,
    },
    /// A later release wrote the archive.
    #[error("the archive has a newer format; use the release that wrote it")]
    Version,
    /// The archive belongs to another chain.
    #[error(
        "it is the archive of another chain (genesis {found}, not {expected}); give each chain its own directory or prefix"
    )]
    OtherChain {
        /// The archive's genesis hash.
        found: Hash,
        /// This chain's genesis hash.
        expected: Hash,
    },
    /// An object is gone.
    #[error("{name} is missing")]
    Missing { name: String },
    /// An object was cut or altered.
    #[error("{name} is damaged: {cause}")]
    Damaged {
        name: String,
        /// How the damage showed.
        cause: String,
    },
    /// The archive and the node hold different blocks at this height.
    #[error(
        "the node's block {0} differs from the archived one, so the chain has forked; keep this archive and all disks"
    )]
    Forked(Height),
    /// The archive holds blocks that the node lacks.
    #[error("the archive has later blocks than the node, which lags or is an old copy")]
    Ahead,
    /// The multipart upload of a base has run out of parts. This store's next base uses larger
    /// parts.
    #[error("the base snapshot is too large for the part size of its upload")]
    PartsTooSmall,
    /// The directory's disk is nearly full.
    #[error(
        "the disk is nearly full: {:.1} MB are left, and a backup leaves {:.1} MB free. Add space, or lower BACKUP_KEEP (--keep) and \
         restart; at 1, only space helps. Do not delete files of the archive",
        *free as f64 / 1e6, *reserved as f64 / 1e6
    )]
    Full {
        /// Bytes that are left.
        free: u64,
        /// Bytes that must stay free.
        reserved: u64,
    },
    /// The storage failed, or cannot be reached.
    #[error("the storage failed: {cause}")]
    Storage { cause: String },
}

impl From<FileError> for ArchiveError {
    fn from(error: FileError) -> Self {
        Self::storage(error)
    }
}

impl From<BackupSpaceError> for ArchiveError {
    fn from(error: BackupSpaceError) -> Self {
        match error {
            BackupSpaceError::File(error) => error.into(),
            BackupSpaceError::NoSpace { free, reserved, .. } => Self::Full { free, reserved },
        }
    }
}

impl ArchiveError {
    pub(crate) fn damaged(name: &str, cause: impl Display) -> Self {
        Self::Damaged {
            name: name.to_owned(),
            cause: cause.to_string(),
        }
    }

    pub(crate) fn storage(cause: impl Display) -> Self {
        Self::Storage {
            cause: cause.to_string(),
        }
    }

    /// Returns the object that is missing or damaged, if that is the error. Others may stand in for
    /// it.
    pub fn lost_object(&self) -> Option<&str> {
        match self {
            Self::Missing { name } | Self::Damaged { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Returns whether the error shows that no block of the chain can be restored from this store.
    pub fn is_total_loss(&self) -> bool {
        matches!(
            self,
            Self::NoBucket
                | Self::NoArchive
                | Self::Vanished
                | Self::Replaced
                | Self::OtherChain { .. }
        ) || self.lost_object() == Some(KEY)
    }

    /// Returns whether the error may clear without an operator's action.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Full { .. } | Self::Storage { .. } | Self::Forked(_) | Self::Ahead
        )
    }
}
