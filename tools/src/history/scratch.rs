//! The temporary directory of a replay.
//!
//! Each directory holds a whole state, so those that killed processes leave behind must be deleted,
//! or they would fill the disk.

use std::{
    fs::{self, DirEntry, File},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
};

use rustix::process::geteuid;
use tempfile::TempDir;

const PREFIX: &str = "axolotl-replay-";

/// A directory that is locked while it is in use, and deleted when dropped.
pub(super) struct ScratchDir {
    dir: TempDir,
    _lock: File,
}

impl ScratchDir {
    /// Creates a directory in `parent`, after deleting any that this user's killed processes left
    /// there.
    pub(super) fn new_in(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            // Ignore errors: a directory that cannot be deleted only wastes space.
            let _ = remove_if_orphaned(&entry);
        }

        let dir = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .tempdir_in(parent)?;
        let lock = File::open(&dir)?;
        lock.lock()?;
        Ok(Self { dir, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

fn remove_if_orphaned(entry: &DirEntry) -> io::Result<()> {
    if !entry.file_name().to_string_lossy().starts_with(PREFIX) {
        return Ok(());
    }

    let path = entry.path();
    let metadata = entry.metadata()?;
    let is_own = metadata.is_dir() && metadata.uid() == geteuid().as_raw();

    // Leave an empty directory alone: another process may have just created it, and be about to
    // lock it.
    if is_own && fs::read_dir(&path)?.next().is_some() {
        // Locking fails while the process that uses the directory is alive.
        File::open(&path)?.try_lock()?;
        fs::remove_dir_all(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scratch_directory_is_closed_to_other_users() {
        let parent = tempfile::tempdir().unwrap();
        let scratch = ScratchDir::new_in(parent.path()).unwrap();

        let mode = fs::metadata(scratch.path()).unwrap().mode();
        assert_eq!(mode & 0o777, 0o700);
    }

    #[test]
    fn creating_a_scratch_directory_deletes_only_scratch_directories_left_by_killed_processes() {
        let parent = tempfile::tempdir().unwrap();
        let running = ScratchDir::new_in(parent.path()).unwrap();
        let [killed, unrelated, link] =
            ["axolotl-replay-1", "other", "axolotl-replay-2"].map(|name| parent.path().join(name));
        std::os::unix::fs::symlink(&unrelated, &link).unwrap();
        for dir in [running.path(), &killed, &unrelated] {
            fs::create_dir_all(dir.join("blocks")).unwrap();
        }

        ScratchDir::new_in(parent.path()).unwrap();
        let kept =
            [running.path(), &killed, &unrelated, &link].map(|dir| dir.join("blocks").exists());
        assert_eq!(kept, [true, false, true, true]);
    }
}
