//! The genesis that a registry forms from a large template.
//!
//! In the canonical form of a genesis the accounts come first, and they do not depend on the
//! validators. So `stage` in `axolotl-storage` writes the accounts to a file when the registry
//! starts. Once the genesis is in the store, [`complete`] only has to append the other fields. That
//! step can be repeated after a crash.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
};

use alloy_primitives::B256;
use axolotl_common::{
    Hash,
    genesis::{GenesisDocument, text_after_accounts},
    text_hash::HashedPrefix,
};
use axolotl_files::{At, FileError, read_if_exists, remove_if_exists, sync_dir, write_atomic};
use serde::{Deserialize, Serialize};

use crate::{Funds, GenesisSummary};

/// Name of the file, in the registry's directory, that holds a genesis with too many accounts for
/// the store.
pub const GENESIS_FILE: &str = "genesis.json";
/// Name of the file with the [`GenesisSummary`], which is what a joining node needs of the genesis.
pub const SUMMARY_FILE: &str = "genesis.summary.json";
/// Name of the file with the staged text: the genesis up to the end of its accounts.
pub const TEXT: &str = "genesis.staged";
/// Name of the file with a [`StagedAccounts`]. It exists only once [`TEXT`] is fully written.
pub const RECORD: &str = "genesis.staged.json";
/// Size limit for reading [`RECORD`], far above what its few hashes and numbers take.
const MAX_RECORD_BYTES: u64 = 2 << 20;

/// The values that were computed from the staged accounts.
#[derive(Serialize, Deserialize)]
pub struct StagedAccounts {
    /// The length and hash state of the text up to the end of the accounts.
    #[serde(rename = "text")]
    pub hash_state_through_accounts: HashedPrefix,
    /// Root of the state of block 0.
    pub state_root: Hash,
    /// Totals over the accounts.
    #[serde(rename = "funds")]
    pub balance_totals: Funds,
}

/// Writes [`GENESIS_FILE`] and [`SUMMARY_FILE`] if the genesis was formed from the staged accounts.
/// Removes the staged files in any case.
///
/// # Errors
/// When the disk fails.
pub fn complete(directory: &Path, genesis: &GenesisDocument) -> Result<(), FileError> {
    let text_path = directory.join(TEXT);
    let record_path = directory.join(RECORD);
    let staged = read_if_exists(&record_path, MAX_RECORD_BYTES)?
        .and_then(|bytes| serde_json::from_slice::<StagedAccounts>(&bytes).ok());

    // The staged text belongs to this genesis if appending the other fields gives the genesis hash.
    if let Some(staged) = staged
        && text_path.exists()
        && let Some(suffix) = text_after_accounts(genesis.value())
        && staged
            .hash_state_through_accounts
            .hash_with(suffix.as_bytes())
            == Some(genesis.hash())
    {
        // Write at a fixed offset, so that a repetition after a crash does not append twice.
        let file = File::options()
            .write(true)
            .open(&text_path)
            .at("open", &text_path)?;
        file.write_all_at(
            suffix.as_bytes(),
            staged.hash_state_through_accounts.length(),
        )
        .and_then(|()| file.sync_all())
        .at("write", &text_path)?;

        let state_root = B256::from(staged.state_root.0);
        let summary = GenesisSummary::new(
            genesis,
            state_root,
            staged.balance_totals,
            staged.hash_state_through_accounts,
        )
        .expect("its accounts come first");
        let summary_json = serde_json::to_vec(&summary).expect("its fields have text for names");
        write_atomic(&directory.join(SUMMARY_FILE), &summary_json)?;

        fs::rename(&text_path, directory.join(GENESIS_FILE)).at("rename", &text_path)?;
        sync_dir(directory)?;
    }

    remove_if_exists(&record_path)?;
    remove_if_exists(&text_path).map(drop)
}
