//! State stores that the node cannot use, kept until their successor is complete.
//!
//! A store may be the last copy of the state, since the blocks to rebuild it may be pruned or damaged. So it is renamed first and
//! deleted last.

use std::{
    fs,
    path::{Path, PathBuf},
};

use axolotl_files::{At, FileError, remove_if_there, sync_dir};

use crate::checked_file::is_plain_redb;

/// Why a store is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replaced {
    /// Release 6eadb4c wrote it: plain redb, without checksums, tries, history or a log index.
    Legacy,
    /// It is damaged, or of a newer schema.
    Unusable,
}

impl Replaced {
    /// Returns where such a predecessor of `store` is kept.
    pub fn path(self, store: &Path) -> PathBuf {
        store.with_extension(match self {
            Self::Legacy => "legacy",
            Self::Unusable => "unusable",
        })
    }

    /// Moves a store aside. If its own predecessor is still kept, the store never became complete, and is deleted instead.
    ///
    /// # Errors
    /// When the file cannot be renamed.
    pub fn set_aside(self, store: &Path) -> Result<(), FileError> {
        if self.path(store).exists() {
            return remove_if_there(store).map(drop);
        }
        fs::rename(store, self.path(store)).at("rename", store)?;
        store.parent().map_or(Ok(()), sync_dir)
    }

    /// Deletes such a predecessor of a store that is complete.
    ///
    /// # Errors
    /// When a file cannot be deleted.
    pub fn discard(self, store: &Path) -> Result<(), FileError> {
        remove_if_there(&self.path(store)).map(drop)
    }
}

/// Whether a store is a [`Replaced::Legacy`] one.
///
/// # Errors
/// When the file cannot be read.
pub fn is_legacy(store: &Path) -> Result<bool, FileError> {
    is_plain_redb(store).at("read", store)
}
