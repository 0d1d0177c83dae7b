//! Notices the loss of the files that say what a node has signed and promised.
//!
//! `consensus/volume` vouches for them all. It is removed when one is missing, since a running node would create an empty one in its
//! place. `expected` lists those that not every node has; no release ever removes one.

use std::path::{Path, PathBuf};

use axolotl_common::VolumeId;
use axolotl_files::{At, FileError, remove_if_there, write_atomic};

use super::read_line;
use crate::Access;

const EXPECTED: &str = "expected";
const OPTIONAL: [&str; 2] = ["consensus/kept", "records/promises"];

pub(super) fn volume_copy(dir: &Path) -> PathBuf {
    dir.join("consensus").join("volume")
}

/// Returns whether the files are all there, and belong to this volume.
pub(super) fn check(dir: &Path, volume: VolumeId, access: Access) -> Result<bool, FileError> {
    let mut is_whole = has_segments(&dir.join("consensus"))?;
    for name in list(dir, access)? {
        is_whole &= dir.join(name).try_exists().at("stat", &dir.join(name))?;
    }
    if !is_whole {
        access.change(|| remove_if_there(&volume_copy(dir)))?;
        return Ok(false);
    }
    Ok(read_line(&volume_copy(dir))?.is_some_and(|text| text.parse() == Ok(volume)))
}

/// Adds the files that exist to the list, and returns it.
pub(super) fn list(dir: &Path, access: Access) -> Result<Vec<&'static str>, FileError> {
    let before = read_line(&dir.join(EXPECTED))?.unwrap_or_default();
    let is_expected = |name: &&str| before.contains(name) || dir.join(name).exists();
    let names: Vec<_> = OPTIONAL.into_iter().filter(is_expected).collect();
    let text = names.join("\n");
    if text != before {
        access.change(|| write_atomic(&dir.join(EXPECTED), text.as_bytes()))?;
    }
    Ok(names)
}

/// A segment is created with its header, so an empty one was truncated.
fn has_segments(dir: &Path) -> Result<bool, FileError> {
    if !dir.try_exists().at("stat", dir)? {
        return Ok(false);
    }
    let paths = dir
        .read_dir()
        .at("list", dir)?
        .flatten()
        .map(|entry| entry.path());
    let newest = paths
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .max();
    newest.map_or(Ok(false), |path| {
        Ok(path.metadata().at("stat", &path)?.len() > 0)
    })
}
