//! The part of an archive that `axolotl registry restore` needs. No block is read.

use std::path::PathBuf;

use axolotl_settings::{Role, SettingSources};

use super::stored::{AccessArgs, ListedArchive, plain_directory, url_of};
use crate::registry::backup::{ArchivedRegistry, BackUpArgs, read_password};

/// Opens the archive that the command names; `None` if it names a file.
///
/// # Errors
/// When the archive or its password cannot be read, or it has no backup of the registry.
pub fn archived_registry(
    args: &BackUpArgs,
    sources: &SettingSources,
) -> anyhow::Result<Option<ArchivedRegistry>> {
    let url = url_of(&args.backup_location)?;
    if plain_directory(&url).is_some() {
        return Ok(None);
    }

    let credentials = sources.get(Role::Registry, "BACKUP_CREDENTIALS_FILE");
    let access = AccessArgs {
        password_file: Some(args.password_file.clone()),
        credentials_file: credentials.map(|file| PathBuf::from(file.text)),
    };
    let password = read_password(args)?;
    let listed = ListedArchive::open(&url, &access, &password, sources)?;

    Ok(Some(ArchivedRegistry {
        encrypted_backup: listed.archive.registry()?,
        archive_password: password,
        write_genesis: Box::new(move |path| listed.write_genesis(path).map(drop)),
    }))
}
