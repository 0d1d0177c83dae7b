//! Writes the accounts of a large template, from which [`axolotl_large_genesis::staged`] completes the genesis.

use std::{
    fs::File,
    io::{BufWriter, Write},
    path::Path,
};

use axolotl_files::{At, remove_if_there, write_atomic};
use axolotl_large_genesis::staged::{RECORD, TEXT};
use axolotl_ledger::TemplateFile;

use super::{GenesisFileError, GenesisFileFault, at, template};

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

#[cfg(test)]
mod tests;
