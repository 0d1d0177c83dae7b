//! What a key has signed, kept on disk: one record for each epoch, one authority for each
//! generation.
//!
//! Any two groups of holders that reach the threshold share a holder. That rules out two
//! conflicting decisions only if the shared holder refuses the second decision, however long ago it
//! signed the first.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use axolotl_common::{Appointment, ChainRef, Epoch, Hash};
use axolotl_files::{create_private_dir, read_if_exists, write_atomic};
use clap::Args;

/// The size limit of an entry's file, which holds a hash or a public key.
const MAX_ENTRY_BYTES: u64 = 128;

/// Where it is kept what a key has signed.
#[derive(Args, Clone, Debug, Default)]
pub struct RecordsArgs {
    /// Directory that records what the key has signed, to prevent signing conflicting records with the same number
    /// [default: the key's file name with .records appended]
    #[arg(id = "records", long = "records", value_name = "DIR")]
    pub signed_records_dir: Option<PathBuf>,
}

impl RecordsArgs {
    /// Durably reserves an epoch number for a record. Call this before `key` signs the record.
    ///
    /// # Errors
    /// When the key has signed another record with this number, or the directory cannot be written.
    pub(crate) fn reserve_epoch(
        &self,
        key: &Path,
        chain: &ChainRef,
        number: Epoch,
        record: Hash,
    ) -> anyhow::Result<()> {
        let entry = format!("{}-{number}", chain.genesis_hash);
        match self.reserve(key, &entry, &record.to_string())? {
            None => Ok(()),
            Some(path) => bail!(
                "epoch {number}: another record was signed with this number, and this one is refused; if no node follows the \
                 other record or ever will, remove {}",
                path.display()
            ),
        }
    }

    /// Durably reserves a generation for an authority. Call this before `key` signs the
    /// appointment.
    ///
    /// # Errors
    /// When the key has appointed another authority to this generation, or the directory cannot be
    /// written.
    pub(crate) fn reserve_generation(
        &self,
        key: &Path,
        chain: &ChainRef,
        appointment: &Appointment,
    ) -> anyhow::Result<()> {
        let generation = appointment.authority_generation;
        let entry = format!("{}-generation-{generation}", chain.genesis_hash);
        match self.reserve(key, &entry, &appointment.authority_key.to_string())? {
            None => Ok(()),
            Some(_) => bail!(
                "generation {generation}: {} has appointed another authority to it; choose a higher generation",
                key.display()
            ),
        }
    }

    /// Writes an entry unless it exists. Returns the entry's path if it holds a different value.
    fn reserve(&self, key: &Path, entry: &str, value: &str) -> anyhow::Result<Option<PathBuf>> {
        let default = || PathBuf::from(format!("{}.records", key.display()));
        let dir = self.signed_records_dir.clone().unwrap_or_else(default);
        let unwritable = || {
            let dir = dir.display();
            format!("{dir}: it cannot be written; specify a persistent directory with --records")
        };
        create_private_dir(&dir).with_context(unwritable)?;

        // Lock the directory, or two processes could both find the same number free.
        let lock = File::create(dir.join("lock")).and_then(|file| file.lock().map(|()| file));
        let _lock = lock.with_context(unwritable)?;

        let path = dir.join(entry);
        match read_if_exists(&path, MAX_ENTRY_BYTES)? {
            Some(reserved) => Ok((reserved.trim_ascii() != value.as_bytes()).then_some(path)),
            None => {
                write_atomic(&path, value.as_bytes())?;
                Ok(None)
            }
        }
    }
}

#[cfg(test)]
mod tests;
