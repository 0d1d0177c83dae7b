//! Why an archive cannot be used. Callers add its URL.

use std::fmt::Display;

use axolotl_common::{Hash, error_chain};

use crate::{CredentialsError, SpaceError};

/// Why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The credentials are incomplete.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The server refuses them.
    #[error(
        "access is denied ({code}); check the credentials, their rights on the bucket, and this machine's clock"
    )]
    Denied {
        /// The server's code.
        code: String,
    },
    /// The server does not know the bucket.
    #[error("the bucket does not exist; check its name, or create it")]
    NoBucket,
    /// Nothing was archived there.
    #[error("there is no backup; check the path")]
    NoArchive,
    /// The password does not open the key.
    #[error("the password is wrong; use the one with which this archive was started")]
    Password,
    /// A later release wrote it.
    #[error("the archive has a newer format; use the release that wrote it")]
    Version,
    /// It is the archive of another chain.
    #[error(
        "it is the archive of another chain (genesis {found}, not {expected}); give each chain its own directory or prefix"
    )]
    OtherChain {
        /// The archive's genesis hash.
        found: Hash,
        /// This chain's.
        expected: Hash,
    },
    /// An object is gone.
    #[error("{name} is missing")]
    Missing {
        /// Its name.
        name: String,
    },
    /// An object was cut or altered.
    #[error("{name} is damaged: {cause}")]
    Damaged {
        /// Its name.
        name: String,
        /// How that showed.
        cause: String,
    },
    /// The directory's disk takes no more.
    #[error(transparent)]
    Space(#[from] SpaceError),
    /// The storage failed, or cannot be reached.
    #[error("the storage failed: {cause}")]
    Storage {
        /// Its error.
        cause: String,
    },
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

    /// Classifies a failed call about an object.
    pub(crate) fn of(name: &str, error: &object_store::Error) -> Self {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
        // The library passes the server's XML on as text only.
        let text = error_chain(error);
        let code = text
            .split_once("<Code>")
            .and_then(|(_, rest)| Some(rest.split_once('<')?.0));
        match (error, code) {
            (_, Some("NoSuchBucket")) => Self::NoBucket,
            (PermissionDenied { .. } | Unauthenticated { .. }, _)
            | (_, Some("AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch")) => {
                Self::Denied {
                    code: code.unwrap_or("Forbidden").to_owned(),
                }
            }
            (NotFound { .. }, _) => Self::Missing {
                name: name.to_owned(),
            },
            (_, Some(code)) => Self::storage(format!("the server answers {code}")),
            _ => {
                let causes =
                    std::iter::successors(Some(error as &dyn std::error::Error), |cause| {
                        cause.source()
                    });
                Self::storage(causes.last().unwrap_or(error))
            }
        }
    }

    /// Returns the object that is missing or damaged, if that is the error. Others may stand in for it.
    pub fn lost_object(&self) -> Option<&str> {
        match self {
            Self::Missing { name } | Self::Damaged { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Whether it may pass without a person.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Space(_) | Self::Storage { .. })
    }
}
