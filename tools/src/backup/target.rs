//! The directory that backups go to: its lock, its free space, and retention.
//!
//! Whatever is not a whole backup, be it written or removed, has the name [`PARTIAL`], which the next run clears.

mod retention;

use std::{
    fs::{self, File, TryLockError},
    io::{ErrorKind, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::bail;
use axolotl_archive::{SpaceError, check_space};
use axolotl_client::output;
use axolotl_files::{At, FileError, create_private_dir, sync_dir, write_atomic};
use axolotl_ledger::ChainSpec;

use rustix::fs::{Advice, fadvise};

pub(super) use self::retention::Retention;
use super::single::{FILES, MANIFEST, Manifest, Single};

/// What the name of a backup begins with.
const PREFIX: &str = "axolotl-";
pub(super) const PARTIAL: &str = ".axolotl-partial";
const LOCK: &str = ".axolotl-lock";
/// A file is synced whenever it has grown by this much: a validator on the same disk waits for those bytes with its next vote.
const SYNC_BYTES: usize = 4 << 20;
/// The directory, locked, with an unfinished backup that is removed on drop.
#[derive(Debug)]
pub(super) struct Target {
    path: PathBuf,
    partial: Single,
    _lock: File,
}

impl Target {
    /// Creates and locks the directory, and begins a backup in it.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let target = Self::lock(path)?;
        check_space(path)?;
        create_private_dir(target.partial.path())?;
        Ok(target)
    }

    /// Creates and locks the directory.
    pub(super) fn lock(path: &Path) -> anyhow::Result<Self> {
        create_private_dir(path)?;
        let lock_path = path.join(LOCK);
        let mut options = File::options();
        let lock = options.create(true).append(true).open(&lock_path);
        let lock = lock.at("create", &lock_path)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("{}: another backup is being written there", path.display())
            }
            locked => locked.map_err(Into::into).at("lock", &lock_path)?,
        }
        let target = Self {
            path: path.to_owned(),
            partial: Single::at(&path.join(PARTIAL)),
            _lock: lock,
        };
        target.clear_partial()?;
        Ok(target)
    }

    /// Returns the unfinished backup.
    pub(super) fn partial(&self) -> &Single {
        &self.partial
    }

    fn clear_partial(&self) -> Result<(), FileError> {
        match fs::remove_dir_all(self.partial.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.at("remove", self.partial.path()),
        }
    }

    /// Creates a file of the unfinished backup, or empties it.
    pub(super) fn create(&self, name: &str) -> Result<NewFile<'_>, SpaceError> {
        let (path, mut options) = (self.partial.file(name), File::options());
        let file = options.write(true).create(true).truncate(true).mode(0o600);
        Ok(NewFile {
            file: file.open(&path).at("create", &path)?,
            path,
            target: self,
            unsynced: 0,
        })
    }

    /// Returns a free name for a backup that was started at this time.
    pub(super) fn name_for(&self, started: SystemTime) -> String {
        let time = humantime::format_rfc3339_seconds(started).to_string();
        let plain = format!("{PREFIX}{}", time.replace(['-', ':'], ""));
        let (mut name, mut number) = (plain.clone(), 1);
        while self.path.join(&name).symlink_metadata().is_ok() {
            number += 1;
            name = format!("{plain}-{number}");
        }
        name
    }

    /// Gives the unfinished backup, which the caller has verified, its manifest and its name.
    pub(super) fn publish(&self, manifest: &Manifest) -> anyhow::Result<PathBuf> {
        let text = serde_json::to_string_pretty(manifest)? + "\n";
        write_atomic(&self.partial.file(MANIFEST), text.as_bytes())?;
        let path = self.path.join(&manifest.name);
        fs::rename(self.partial.path(), &path).at("rename to", &path)?;
        sync_dir(&self.path)?;
        Ok(path)
    }

    /// Removes the backups of the same chain and kind as a new one that retention does not keep, and
    /// returns them. A failure is a warning, since the backup is done.
    pub(super) fn retain(&self, new: &Manifest, retention: Retention) -> Vec<PathBuf> {
        let mut others = backups_in(&self.path, new.summary.state_only);
        others.retain(|other| other.genesis_hash == new.genesis_hash && other.name != new.name);
        others.sort_by(|a, b| b.time.cmp(&a.time));
        let is_intact = |one: &Manifest| Single::at(&self.path.join(&one.name)).has_all_bytes(one);

        let mut removed = Vec::new();
        for (old, needed) in retention.surplus(new, &others, is_intact) {
            let path = self.path.join(&old.name);
            let outcome = match needed {
                Some(reason) => Err(reason.into()),
                None => self.remove(&path),
            };
            match outcome {
                Ok(()) => removed.push(path),
                Err(error) => {
                    output::note(&format!("warning: {} is kept: {error}", path.display()));
                }
            }
        }
        removed
    }

    /// Applies [`Self::retain`] as if the chain's newest backup of a kind had just been taken.
    pub(super) fn make_room(
        &self,
        spec: &ChainSpec,
        state_only: bool,
        retention: Retention,
    ) -> Vec<PathBuf> {
        let own = backups_in(&self.path, state_only).into_iter();
        let own = own.filter(|one| one.genesis_hash == spec.chain.genesis_hash);
        let newest = own.max_by(|a, b| (&a.time, &a.name).cmp(&(&b.time, &b.name)));
        newest.map_or_else(Vec::new, |newest| self.retain(&newest, retention))
    }

    fn remove(&self, path: &Path) -> anyhow::Result<()> {
        for entry in fs::read_dir(path).at("list", path)? {
            let entry = entry.at("list", path)?;
            let name = entry.file_name();
            if !FILES.iter().any(|file| name == *file) || !entry.file_type()?.is_file() {
                bail!("{} in it is not part of a backup", name.display());
            }
        }
        fs::rename(path, self.partial.path()).at("remove", path)?;
        sync_dir(&self.path)?;
        Ok(self.clear_partial()?)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Err(error) = self.clear_partial() {
            output::note(&format!("warning: {error}; the next backup removes it"));
        }
    }
}

/// Returns the backups of one kind in a directory that still have the names that they were given. Links are not followed.
fn backups_in(directory: &Path, state_only: bool) -> Vec<Manifest> {
    let own = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        if !name.starts_with(PREFIX) || !entry.file_type().ok()?.is_dir() {
            return None;
        }
        let manifest = Single::at(&entry.path()).manifest().ok()?;
        (manifest.name == name && manifest.summary.state_only == state_only).then_some(manifest)
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(own).collect()
}

/// Returns the backups of both kinds in a directory, the newest last.
pub(crate) fn all_in(directory: &Path) -> Vec<Manifest> {
    let mut all = [false, true]
        .map(|state_only| backups_in(directory, state_only))
        .concat();
    all.sort_by(|a, b| a.time.cmp(&b.time));
    all
}

/// Returns when the newest backup of one kind in a directory was started.
pub(super) fn newest(directory: &Path, state_only: bool) -> Option<SystemTime> {
    let backups = backups_in(directory, state_only).into_iter();
    let times = backups.filter_map(|backup| humantime::parse_rfc3339(&backup.time).ok());
    times.max()
}

/// A file of the unfinished backup.
pub(super) struct NewFile<'a> {
    target: &'a Target,
    path: PathBuf,
    file: File,
    unsynced: usize,
}

impl NewFile<'_> {
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), SpaceError> {
        self.file.write_all(bytes).at("write", &self.path)?;
        self.unsynced += bytes.len();
        match self.unsynced >= SYNC_BYTES {
            true => self.sync(),
            false => Ok(()),
        }
    }

    /// Makes the bytes so far durable, and drops them from the page cache: so verification reads what is on the disk.
    pub(super) fn sync(&mut self) -> Result<(), SpaceError> {
        self.unsynced = 0;
        self.file.sync_all().at("sync", &self.path)?;
        // Only advice, which a file system may refuse.
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        check_space(&self.target.path)
    }
}
