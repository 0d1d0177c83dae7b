//! The store as a whole, and the files in the registry's data directory.

use std::path::{Path, PathBuf};

use axolotl_storage::genesis_file::staged::{GENESIS_FILE, SUMMARY_FILE};
use rustix::fs::statvfs;

use super::{Registry, ServiceError};
use crate::store::StoreCopy;

/// Free space below which data of removed nodes is not kept for its own sake: what a validator of a busy chain writes
/// within hours.
const LEAST_FREE_BYTES: u64 = 2 << 30;

impl Registry {
    /// `GET /backup`: everything in the store at one moment.
    pub async fn copied_store(&self) -> Result<StoreCopy, ServiceError> {
        self.run(|owned, _| Ok(owned.store.copy()?)).await
    }

    /// Returns the file with the genesis, where it has too many accounts for the store.
    pub fn genesis_file(&self) -> PathBuf {
        let beside = &self.0.outside.join_token_file;
        beside.with_file_name(GENESIS_FILE)
    }

    /// Returns the file with the summary of that genesis.
    pub fn genesis_summary_file(&self) -> PathBuf {
        self.genesis_file().with_file_name(SUMMARY_FILE)
    }

    /// Whether the disk with the registry's data is nearly full. Local nodes have theirs beside it, and so do
    /// containers, unless the engine runs elsewhere.
    pub(super) fn is_short_of_space(&self) -> bool {
        let directory = self.0.outside.join_token_file.parent();
        let directory = directory.filter(|path| !path.as_os_str().is_empty());
        let disk = statvfs(directory.unwrap_or(Path::new(".")));
        disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < LEAST_FREE_BYTES)
    }
}
