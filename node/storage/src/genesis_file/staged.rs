//! Writes the accounts of a large template, from which [`axolotl_large_genesis::staged`] completes
//! the genesis.

use std::{
    io::{BufWriter, Write},
    path::Path,
};

use axolotl_files::{At, remove_if_exists, write_atomic};
use axolotl_large_genesis::staged::{RECORD, TEXT};
use axolotl_ledger::TemplateFile;

use super::{GenesisFileError, GenesisFileFault, fault_with_path, template};

/// Reads a template, and writes its accounts to `directory`. `now` is in seconds since 1970.
///
/// # Errors
/// When nodes would refuse a genesis formed from the template, or the disk fails.
pub fn stage(path: &Path, directory: &Path, now: u64) -> Result<TemplateFile, GenesisFileError> {
    let stage = || -> Result<TemplateFile, GenesisFileFault> {
        let text_path = directory.join(TEXT);
        let record_path = directory.join(RECORD);

        // The record describes the text, so it is removed first and written last.
        remove_if_exists(&record_path)?;

        let mut out = BufWriter::new(
            axolotl_files::create_private_file(&text_path).at("create", &text_path)?,
        );
        let mut write = |part: &[u8]| out.write_all(part).at("write", &text_path);
        let (file, staged) = template::read(path, directory, now, &mut write)?;
        out.flush().at("write", &text_path)?;
        out.get_ref().sync_all().at("sync", &text_path)?;

        let record = serde_json::to_vec(&staged).expect("its fields have text for names");
        write_atomic(&record_path, &record)?;
        Ok(file)
    };

    stage().map_err(|why| fault_with_path(path, why))
}

#[cfg(test)]
mod tests;
