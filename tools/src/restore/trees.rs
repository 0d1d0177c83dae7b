//! Copies and moves directories durably.

use std::{
    fs::{self, File},
    path::Path,
};

use axolotl_files::{At, create_private_dir, sync_dir};

pub(super) fn names_in(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).at("list", directory)? {
        names.push(
            entry
                .at("list", directory)?
                .file_name()
                .to_string_lossy()
                .into_owned(),
        );
    }
    Ok(names)
}

/// Copies a directory, with the modes of its files.
pub(super) fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    create_private_dir(to)?;
    for name in names_in(from)? {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy_tree(&from, &to)?;
        } else {
            fs::copy(&from, &to)
                .and_then(|_| File::open(&to)?.sync_all())
                .at("write", &to)?;
        }
    }
    Ok(sync_dir(to)?)
}

/// Moves what a directory holds into another one of the same file system.
pub(super) fn move_entries(from: &Path, to: &Path) -> anyhow::Result<()> {
    for name in names_in(from)? {
        let place = to.join(&name);
        fs::rename(from.join(name), &place).at("move to", &place)?;
    }
    Ok(sync_dir(to)?)
}
