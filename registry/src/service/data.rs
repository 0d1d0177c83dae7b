//! The store as a whole, and the files in the registry's data directory.

use std::path::PathBuf;

use axolotl_large_genesis::staged::{GENESIS_FILE, SUMMARY_FILE};

use super::{Registry, ServiceError};
use crate::store::StoreCopy;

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
}
