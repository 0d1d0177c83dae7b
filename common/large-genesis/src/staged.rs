//! The genesis that a registry forms from a large template.
//!
//! In the canonical form the accounts come first, and they do not depend on the validators. So `stage` of
//! `axolotl-storage` writes them when the registry starts, and [`complete`] only appends the other fields once the
//! genesis is in the store. It can be repeated after a crash.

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
use axolotl_files::{At, FileError, read_if_there, remove_if_there, sync_dir, write_atomic};
use serde::{Deserialize, Serialize};

use crate::{Funds, GenesisSummary};

/// Name of the file with a genesis that has too many accounts for the store, in the registry's directory.
pub const GENESIS_FILE: &str = "genesis.json";
/// Name of the file with what a node that joins must know of such a genesis.
pub const SUMMARY_FILE: &str = "genesis.summary.json";
/// Name of the file with the text up to the end of the accounts.
pub const TEXT: &str = "genesis.staged";
/// Name of the file with a [`StagedAccounts`]; it exists only beside a complete text.
pub const RECORD: &str = "genesis.staged.json";
/// Largest [`RECORD`] that is read, bytes: far above its few hashes and numbers.
const MAX_RECORD_BYTES: u64 = 2 << 20;

/// What follows from the staged text.
#[derive(Serialize, Deserialize)]
pub struct StagedAccounts {
    /// The text up to the end of the accounts.
    pub text: HashedPrefix,
    /// Root of the state of block 0.
    pub state_root: Hash,
    /// The accounts in sum.
    pub funds: Funds,
}

/// Writes [`GENESIS_FILE`] and [`SUMMARY_FILE`] if the genesis was formed from the staged accounts, and removes what was
/// staged in any case.
///
/// # Errors
/// When the disk fails.
pub fn complete(directory: &Path, genesis: &GenesisDocument) -> Result<(), FileError> {
    let (text, record) = (directory.join(TEXT), directory.join(RECORD));
    let staged = read_if_there(&record, MAX_RECORD_BYTES)?;
    let staged = staged.and_then(|bytes| serde_json::from_slice::<StagedAccounts>(&bytes).ok());
    if let Some(staged) = staged.filter(|_| text.exists())
        && let Some(end) = text_after_accounts(genesis.value())
        && staged.text.hash_with(end.as_bytes()) == Some(genesis.hash())
    {
        let file = File::options().write(true).open(&text).at("open", &text)?;
        file.write_all_at(end.as_bytes(), staged.text.length())
            .and_then(|()| file.sync_all())
            .at("write", &text)?;
        let state_root = B256::from(staged.state_root.0);
        let summary = GenesisSummary::new(genesis, state_root, staged.funds, staged.text);
        let summary = summary.expect("its accounts come first");
        let summary = serde_json::to_vec(&summary).expect("its fields have text for names");
        write_atomic(&directory.join(SUMMARY_FILE), &summary)?;
        fs::rename(&text, directory.join(GENESIS_FILE)).at("rename", &text)?;
        sync_dir(directory)?;
    }
    remove_if_there(&record)?;
    remove_if_there(&text).map(drop)
}
