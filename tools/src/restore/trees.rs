//! Copies and moves directories durably.

use std::{
    fs::{self, File},
    path::Path,
};

use axolotl_files::{At, create_private_dir, sync_dir};

/// Returns the names of a directory's entries.
pub(super) fn names_in(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).at("list", directory)? {
        let entry = entry.at("list", directory)?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Copies a directory, with the modes of its files.
pub(super) fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    create_private_dir(to)?;
    for name in names_in(from)? {
        let original = from.join(&name);
        let copy = to.join(&name);
        if original.is_dir() {
            copy_tree(&original, &copy)?;
        } else {
            fs::copy(&original, &copy)
                .and_then(|_| File::open(&copy)?.sync_all())
                .at("write", &copy)?;
        }
    }
    Ok(sync_dir(to)?)
}

/// Moves the entries of a directory into another directory on the same file system.
pub(super) fn move_entries(from: &Path, to: &Path) -> anyhow::Result<()> {
    for name in names_in(from)? {
        let destination = to.join(&name);
        fs::rename(from.join(name), &destination).at("move to", &destination)?;
    }
    Ok(sync_dir(to)?)
}
