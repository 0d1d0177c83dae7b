//! State stores that the node cannot use, kept until their successor is complete.
//!
//! A store may be the last copy of the state, because the blocks to rebuild it from may be pruned
//! or damaged. It is therefore only renamed at first, and deleted once its successor is complete.

use std::{
    fs,
    path::{Path, PathBuf},
};

use axolotl_files::{At, FileError, remove_if_exists, sync_dir};

use crate::checked_file::is_plain_redb;

/// Why a store is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreReplacementReason {
    /// Release 6eadb4c wrote the store: plain redb, without checksums, tries, history or a log
    /// index.
    Legacy,
    /// The store is damaged, or has a newer schema.
    Unusable,
}

impl StoreReplacementReason {
    /// Returns where `store` is kept after it has been set aside for this reason.
    pub fn path(self, store: &Path) -> PathBuf {
        store.with_extension(match self {
            Self::Legacy => "legacy",
            Self::Unusable => "unusable",
        })
    }

    /// Moves a store aside. If an earlier store is still kept there, `store` is its successor and
    /// never became complete, so `store` is deleted instead.
    ///
    /// # Errors
    /// When the file cannot be renamed.
    pub fn set_aside(self, store: &Path) -> Result<(), FileError> {
        if self.path(store).exists() {
            return remove_if_exists(store).map(drop);
        }

        fs::rename(store, self.path(store)).at("rename", store)?;
        store.parent().map_or(Ok(()), sync_dir)
    }

    /// Deletes the store that was set aside for this reason. Call this once `store` is complete.
    ///
    /// # Errors
    /// When a file cannot be deleted.
    pub fn discard(self, store: &Path) -> Result<(), FileError> {
        remove_if_exists(&self.path(store)).map(drop)
    }
}

/// Returns whether a store has the [`StoreReplacementReason::Legacy`] format.
///
/// # Errors
/// When the file cannot be read.
pub fn is_legacy(store: &Path) -> Result<bool, FileError> {
    is_plain_redb(store).at("read", store)
}
