//! The state store of release 6eadb4c: plain redb, without checksums, tries, history or a log index.
//!
//! Its successor is built by replaying the block log. The old file is renamed first and deleted last, so its presence marks a
//! migration in progress across crashes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    checked_file::is_plain_redb,
    files::{At, FileError, remove_if_there, sync_dir},
};

/// A legacy state store whose successor is not complete yet.
#[derive(Debug)]
pub struct LegacyState(PathBuf);

impl LegacyState {
    /// Moves the store at `path` aside if it is a legacy one. Also returns one that an earlier start moved aside.
    ///
    /// # Errors
    /// When the file cannot be read or renamed.
    pub fn set_aside(path: &Path) -> Result<Option<Self>, FileError> {
        let aside = path.with_extension("legacy");
        if is_plain_redb(path).at("read", path)? {
            fs::rename(path, &aside).at("rename", path)?;
            path.parent().map(sync_dir).transpose()?;
        }
        Ok(aside.exists().then_some(Self(aside)))
    }

    /// Deletes the file, which ends the migration.
    ///
    /// # Errors
    /// When it cannot be deleted.
    pub fn discard(self) -> Result<(), FileError> {
        remove_if_there(&self.0).map(drop)
    }
}
