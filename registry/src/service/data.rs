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

    /// Returns the path of the file that holds a genesis with too many accounts for the store.
    pub fn genesis_file(&self) -> PathBuf {
        let join_token_file = &self.0.unlocked.join_token_file;
        join_token_file.with_file_name(GENESIS_FILE)
    }

    /// Returns the path of the summary of [`Self::genesis_file`].
    pub fn genesis_summary_file(&self) -> PathBuf {
        self.genesis_file().with_file_name(SUMMARY_FILE)
    }
}
