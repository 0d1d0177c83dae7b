//! Notices the loss of the files that say what a node has signed and promised.
//!
//! The file `consensus/volume`, a copy of the volume id, vouches for all of these files. It is
//! removed as soon as one of them is missing, because a running node would create an empty
//! replacement and so hide the loss from later starts.
//!
//! Not every node has a seal or promises, so the file `expected` lists which of their files this
//! node has written. No release ever removes such a file.

use std::path::{Path, PathBuf};

use axolotl_common::VolumeId;
use axolotl_files::{At, FileError, remove_if_exists, write_atomic};

use super::read_line;
use crate::DiskAccess;

const EXPECTED_FILE: &str = "expected";
/// The files with the seal and the promises.
const OPTIONAL_FILES: [&str; 2] = ["consensus/kept", "records/promises"];

/// Returns the path of the copy of the volume id beside the consensus log.
pub(super) fn volume_copy_path(dir: &Path) -> PathBuf {
    dir.join("consensus").join("volume")
}

/// Returns whether the files are all there, and belong to this volume.
pub(super) fn check(dir: &Path, volume: VolumeId, access: DiskAccess) -> Result<bool, FileError> {
    let mut has_all_files = has_segments(&dir.join("consensus"))?;
    for name in update_expected(dir, access)? {
        has_all_files &= dir.join(name).try_exists().at("stat", &dir.join(name))?;
    }
    if !has_all_files {
        access.if_writable(|| remove_if_exists(&volume_copy_path(dir)))?;
        return Ok(false);
    }

    Ok(read_line(&volume_copy_path(dir))?.is_some_and(|text| text.parse() == Ok(volume)))
}

/// Adds the optional files that exist to the list in `expected`, and returns that list.
pub(super) fn update_expected(
    dir: &Path,
    access: DiskAccess,
) -> Result<Vec<&'static str>, FileError> {
    let listed = read_line(&dir.join(EXPECTED_FILE))?.unwrap_or_default();
    let is_expected = |name: &&str| listed.contains(name) || dir.join(name).exists();
    let names: Vec<_> = OPTIONAL_FILES.into_iter().filter(is_expected).collect();

    let text = names.join("\n");
    if text != listed {
        access.if_writable(|| write_atomic(&dir.join(EXPECTED_FILE), text.as_bytes()))?;
    }
    Ok(names)
}

/// Returns whether the consensus log has segments, and the newest is not empty. A segment is
/// created with its header, so an empty one was truncated.
fn has_segments(dir: &Path) -> Result<bool, FileError> {
    if !dir.try_exists().at("stat", dir)? {
        return Ok(false);
    }

    let newest_segment = dir
        .read_dir()
        .at("list", dir)?
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .max();
    let Some(path) = newest_segment else {
        return Ok(false);
    };
    Ok(path.metadata().at("stat", &path)?.len() > 0)
}
