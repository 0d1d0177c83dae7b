//! The genesis that a registry forms from a large template.
//!
//! In the canonical form the accounts come first, and they do not depend on the validators. So [`stage`] writes them when
//! the registry starts, and [`complete`] only appends the other fields once the genesis is in the store. It can be
//! repeated after a crash.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    os::unix::fs::FileExt,
    path::Path,
};

use alloy_primitives::B256;
use axolotl_common::{
    Hash,
    genesis::{GenesisDocument, text_after_accounts},
    text_hash::Beginning,
};
use axolotl_ledger::TemplateFile;
use serde::{Deserialize, Serialize};

use super::{
    Funds, GenesisFileError, GenesisFileFault, GenesisHead, GenesisSummary, MAX_ENTRY_BYTES, Stamp,
    at, template,
};
use crate::files::{At, FileError, read_if_there, remove_if_there, sync_dir, write_atomic};

/// Name of the file with a genesis that has too many accounts for the store, in the registry's directory.
pub const GENESIS_FILE: &str = "genesis.json";
/// Name of the file with what a node that joins must know of such a genesis.
pub const SUMMARY_FILE: &str = "genesis.summary.json";
/// The text up to the end of the accounts.
const TEXT: &str = "genesis.staged";
/// A [`StagedAccounts`]; it exists only beside a complete text.
const RECORD: &str = "genesis.staged.json";

/// What follows from the staged text.
#[derive(Serialize, Deserialize)]
pub(super) struct StagedAccounts {
    pub(super) text: Beginning,
    pub(super) state_root: Hash,
    pub(super) funds: Funds,
}

/// Reads a template at this time, seconds since 1970, and writes its accounts to a directory.
///
/// # Errors
/// When nodes would refuse a genesis formed from it, or the disk fails.
pub fn stage(path: &Path, directory: &Path, now: u64) -> Result<TemplateFile, GenesisFileError> {
    let stage = || -> Result<TemplateFile, GenesisFileFault> {
        let (text, record) = (directory.join(TEXT), directory.join(RECORD));
        remove_if_there(&record)?;
        let mut out = BufWriter::new(File::create(&text).at("create", &text)?);
        let mut write = |part: &[u8]| out.write_all(part).at("write", &text);
        let (file, staged) = template::read(path, directory, now, &mut write)?;
        out.flush().at("write", &text)?;
        out.get_ref().sync_all().at("sync", &text)?;
        let staged = serde_json::to_vec(&staged).expect("its fields have text for names");
        write_atomic(&record, &staged)?;
        Ok(file)
    };
    stage().map_err(|why| at(path, why))
}

/// Writes [`GENESIS_FILE`] and [`SUMMARY_FILE`] if the genesis was formed from the staged accounts, and removes what was
/// staged in any case.
///
/// # Errors
/// When the disk fails.
pub fn complete(directory: &Path, genesis: &GenesisDocument) -> Result<(), FileError> {
    let (text, record) = (directory.join(TEXT), directory.join(RECORD));
    let staged = read_if_there(&record, MAX_ENTRY_BYTES)?;
    let staged = staged.and_then(|bytes| serde_json::from_slice::<StagedAccounts>(&bytes).ok());
    if let Some(staged) = staged.filter(|_| text.exists())
        && let Some(end) = text_after_accounts(genesis.value())
        && staged.text.hash_with(end.as_bytes()) == Some(genesis.hash())
    {
        let file = File::options().write(true).open(&text).at("open", &text)?;
        file.write_all_at(end.as_bytes(), staged.text.length())
            .and_then(|()| file.sync_all())
            .at("write", &text)?;
        let summary = GenesisSummary::of(&GenesisHead {
            document: genesis.clone(),
            state_root: B256::from(staged.state_root.0),
            funds: staged.funds,
            accounts: Some(staged.text),
            stamp: Stamp::of(&text)?,
        });
        let summary = summary.expect("its accounts come first");
        let summary = serde_json::to_vec(&summary).expect("its fields have text for names");
        write_atomic(&directory.join(SUMMARY_FILE), &summary)?;
        fs::rename(&text, directory.join(GENESIS_FILE)).at("rename", &text)?;
        sync_dir(directory)?;
    }
    remove_if_there(&record)?;
    remove_if_there(&text).map(drop)
}

#[cfg(test)]
mod tests;
