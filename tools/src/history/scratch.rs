//! The temporary directory of a replay. It holds a whole state, so each killed process would bring the disk nearer to full.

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
pub(super) struct Scratch {
    dir: TempDir,
    _lock: File,
}

impl Scratch {
    /// Creates one in `parent`, after deleting those that this user's killed processes left there.
    pub(super) fn new_in(parent: &Path) -> io::Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            // What cannot be deleted costs only space.
            let _ = remove_if_orphaned(&entry);
        }
        let dir = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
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
    let (path, found) = (entry.path(), entry.metadata()?);
    let is_own = found.is_dir() && found.uid() == geteuid().as_raw();
    // An empty one may be about to be locked.
    if is_own && fs::read_dir(&path)?.next().is_some() {
        File::open(&path)?.try_lock()?;
        fs::remove_dir_all(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_directory_deletes_only_those_of_killed_processes() {
        let parent = tempfile::tempdir().unwrap();
        let running = Scratch::new_in(parent.path()).unwrap();
        let [killed, unrelated, link] =
            ["axolotl-replay-1", "other", "axolotl-replay-2"].map(|name| parent.path().join(name));
        std::os::unix::fs::symlink(&unrelated, &link).unwrap();
        for dir in [running.path(), &killed, &unrelated] {
            fs::create_dir_all(dir.join("blocks")).unwrap();
        }

        Scratch::new_in(parent.path()).unwrap();
        let kept =
            [running.path(), &killed, &unrelated, &link].map(|dir| dir.join("blocks").exists());
        assert_eq!(kept, [true, false, true, true]);
    }
}
