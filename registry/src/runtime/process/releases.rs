//! Spare copies of the programs that upgrades selected, for when the original is moved or deleted.
//!
//! Falling back to `NODE_BINARY` instead could be a downgrade; see
//! docs/decisions/0034-when-a-node-cannot-start.md.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use axolotl_files::create_private_dir;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::remove_if_there;
use crate::runtime::{RuntimeFault, disk::ensure_room};

/// How many copies are kept besides that of the current release: one for the target of an upgrade,
/// and one for the target of an earlier, halted upgrade.
const MAX_OTHER_COPIES: usize = 2;

/// A directory with one subdirectory for each release.
pub(super) struct ReleaseCopies {
    dir: PathBuf,
    /// The releases whose last copy failed, so that each failure is logged once. This lock also
    /// serialises changes to the directory.
    releases_with_failed_copy: Mutex<BTreeSet<PathBuf>>,
}

impl ReleaseCopies {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            releases_with_failed_copy: Mutex::default(),
        }
    }

    /// Returns the program to run for a release: the original as long as it exists.
    pub(super) fn resolve(&self, release: &Path) -> PathBuf {
        let copy = self.copy_of(release);
        if !release.exists() && copy.exists() {
            copy
        } else {
            release.to_owned()
        }
    }

    /// Brings the copy of a release up to date. A failure is only logged, because the original
    /// still works.
    pub(super) fn keep(&self, release: &Path) {
        let mut failed = self.releases_with_failed_copy.lock();
        match self.refresh(release) {
            Ok(()) => {
                failed.remove(release);
            }
            Err(error) if failed.insert(release.to_owned()) => {
                let release = release.display();
                tracing::warn!(%release, %error, "cannot keep a copy of the release; do not move or delete it");
            }
            Err(_) => {}
        }
    }

    /// Deletes the oldest copies, but never that of `current`.
    pub(super) fn prune(&self, current: Option<&Path>) {
        let _guard = self.releases_with_failed_copy.lock();
        let current = current.map(|release| self.dir_of(release));
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut others: Vec<_> = entries
            .filter(|entry| Some(entry.path()) != current)
            .filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path())))
            .collect();

        others.sort();
        for (_, dir) in others.iter().rev().skip(MAX_OTHER_COPIES) {
            if let Err(error) = fs::remove_dir_all(dir) {
                tracing::warn!(path = %dir.display(), %error, "cannot delete an old release");
            }
        }
    }

    fn dir_of(&self, release: &Path) -> PathBuf {
        let digest = Sha256::digest(release.as_os_str().as_encoded_bytes());
        self.dir.join(hex::encode(&digest[..8]))
    }

    /// Returns the path of a release's copy. The copy keeps the file name, because the program's
    /// behaviour depends on it.
    fn copy_of(&self, release: &Path) -> PathBuf {
        self.dir_of(release)
            .join(release.file_name().unwrap_or_default())
    }

    fn refresh(&self, release: &Path) -> Result<(), RuntimeFault> {
        let size_and_mtime = |path: &Path| {
            let metadata = path.metadata().ok()?;
            Some((metadata.len(), metadata.modified().ok()?))
        };
        let dir = self.dir_of(release);
        let copy = self.copy_of(release);

        // There is nothing to do if the original is gone, or the copy matches it.
        let Some((bytes, modified)) =
            size_and_mtime(release).filter(|original| Some(*original) != size_and_mtime(&copy))
        else {
            return Ok(());
        };

        create_private_dir(&dir).map_err(io::Error::other)?;
        // The original was replaced, so running the outdated copy would be a downgrade.
        remove_if_there(&copy)?;

        if fs::hard_link(release, &copy).is_err() {
            ensure_room(&dir, bytes)?;
            let partial = dir.join(".partial");
            remove_if_there(&partial)?;
            fs::copy(release, &partial)?;
            let file = File::open(&partial)?;
            file.set_modified(modified)?;
            file.sync_all()?;
            fs::rename(&partial, &copy)?;
        }
        Ok(File::open(&dir)?.sync_all()?)
    }
}
