//! The directory that backups go to: its lock, its free space, and retention.
//!
//! A backup has the name [`PARTIAL`] while it is being written or removed. If the process is
//! interrupted, the next run deletes that directory.

mod retention;

use std::{
    fs::{self, File, TryLockError},
    io::{ErrorKind, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::bail;
use axolotl_archive::{BackupSpaceError, check_space};
use axolotl_client::output;
use axolotl_common::{Epoch, Height};
use axolotl_files::{At, FileError, create_private_dir, sync_dir, write_atomic};
use axolotl_ledger::ChainSpec;
use axolotl_userfile::time::{format_rfc3339_seconds, parse_rfc3339};
use rustix::fs::{Advice, fadvise};

pub(super) use self::retention::BackupRetention;
use super::single::{FILES, MANIFEST, Manifest, SingleBackupDir};

/// The prefix of a backup's name.
const PREFIX: &str = "axolotl-";
pub(super) const PARTIAL: &str = ".axolotl-partial";
const LOCK: &str = ".axolotl-lock";
/// A file is synced whenever it has grown by this much, because the next vote of a validator on the
/// same disk has to wait for the unsynced bytes.
const SYNC_BYTES: usize = 4 << 20;

/// The locked backup directory. An unfinished backup in it is removed on drop.
#[derive(Debug)]
pub(super) struct BackupDestination {
    path: PathBuf,
    partial_backup: SingleBackupDir,
    _lock: File,
}

impl BackupDestination {
    /// Creates and locks the directory, and begins a backup in it.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let target = Self::lock(path)?;
        check_space(path)?;
        create_private_dir(target.partial_backup.path())?;
        Ok(target)
    }

    /// Creates and locks the directory.
    pub(super) fn lock(path: &Path) -> anyhow::Result<Self> {
        create_private_dir(path)?;
        let lock_path = path.join(LOCK);
        let lock = File::options()
            .create(true)
            .append(true)
            .open(&lock_path)
            .at("create", &lock_path)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("{}: another backup is being written there", path.display())
            }
            locked => locked.map_err(Into::into).at("lock", &lock_path)?,
        }

        let target = Self {
            path: path.to_owned(),
            partial_backup: SingleBackupDir::at(&path.join(PARTIAL)),
            _lock: lock,
        };
        target.clear_partial()?;
        Ok(target)
    }

    /// Returns the unfinished backup.
    pub(super) fn partial(&self) -> &SingleBackupDir {
        &self.partial_backup
    }

    fn clear_partial(&self) -> Result<(), FileError> {
        match fs::remove_dir_all(self.partial_backup.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.at("remove", self.partial_backup.path()),
        }
    }

    /// Creates or truncates a file of the unfinished backup.
    pub(super) fn create(&self, name: &str) -> Result<PartialBackupFile<'_>, BackupSpaceError> {
        let path = self.partial_backup.file(name);
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)
            .at("create", &path)?;

        Ok(PartialBackupFile {
            file,
            path,
            destination: self,
            unsynced_bytes: 0,
        })
    }

    /// Returns a free name for a backup that was started at this time.
    pub(super) fn name_for(&self, started: SystemTime) -> String {
        let time = format_rfc3339_seconds(started);
        let base_name = format!("{PREFIX}{}", time.replace(['-', ':'], ""));

        let mut name = base_name.clone();
        let mut number = 1;
        while self.path.join(&name).symlink_metadata().is_ok() {
            number += 1;
            name = format!("{base_name}-{number}");
        }
        name
    }

    /// Writes the manifest of the unfinished backup, and gives the backup its final name. The
    /// caller must have verified the backup.
    pub(super) fn publish(&self, manifest: &Manifest) -> anyhow::Result<PathBuf> {
        let text = serde_json::to_string_pretty(manifest)? + "\n";
        write_atomic(&self.partial_backup.file(MANIFEST), text.as_bytes())?;

        let path = self.path.join(&manifest.directory_name);
        fs::rename(self.partial_backup.path(), &path).at("rename to", &path)?;
        sync_dir(&self.path)?;
        Ok(path)
    }

    /// Applies `retention` to the backups of the same chain and kind (full or state-only) as `new`,
    /// and returns the removed paths. A failure is only a warning, since `new` is already complete.
    pub(super) fn apply_retention(
        &self,
        new: &Manifest,
        retention: BackupRetention,
    ) -> Vec<PathBuf> {
        let mut others = backups_in(&self.path, new.summary.is_state_only);
        others.retain(|other| {
            other.genesis_hash == new.genesis_hash && other.directory_name != new.directory_name
        });
        others.sort_by(|a, b| recency(b).cmp(&recency(a)));
        let is_intact = |backup: &Manifest| {
            SingleBackupDir::at(&self.path.join(&backup.directory_name)).has_all_bytes(backup)
        };

        let mut removed = Vec::new();
        for (old, reason_to_keep) in retention.surplus(new, &others, is_intact) {
            let path = self.path.join(&old.directory_name);
            let outcome = match reason_to_keep {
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

    /// Applies [`Self::apply_retention`] as if the chain's newest backup of a kind had just been taken.
    pub(super) fn make_room(
        &self,
        spec: &ChainSpec,
        state_only: bool,
        retention: BackupRetention,
    ) -> Vec<PathBuf> {
        let newest = backups_in(&self.path, state_only)
            .into_iter()
            .filter(|backup| backup.genesis_hash == spec.chain.genesis_hash)
            .max_by(|a, b| recency(a).cmp(&recency(b)));
        newest.map_or_else(Vec::new, |newest| self.apply_retention(&newest, retention))
    }

    /// Removes a backup, unless its directory holds anything besides the files of a backup.
    fn remove(&self, path: &Path) -> anyhow::Result<()> {
        for entry in fs::read_dir(path).at("list", path)? {
            let entry = entry.at("list", path)?;
            let name = entry.file_name();
            let is_backup_file =
                FILES.iter().any(|file| name == *file) && entry.file_type()?.is_file();
            if !is_backup_file {
                bail!("{} in it is not part of a backup", name.display());
            }
        }

        // Rename first, so that a crash cannot leave a half-deleted backup under its usual name.
        fs::rename(path, self.partial_backup.path()).at("remove", path)?;
        sync_dir(&self.path)?;
        Ok(self.clear_partial()?)
    }
}

impl Drop for BackupDestination {
    fn drop(&mut self) {
        if let Err(error) = self.clear_partial() {
            output::note(&format!("warning: {error}; the next backup removes it"));
        }
    }
}

/// Returns a key that is greater for the newer of two backups of one chain. The time comes last: a
/// backup that was dated by a clock ahead would otherwise displace those taken after it.
fn recency(backup: &Manifest) -> (Option<Epoch>, Height, &str, &str) {
    let timeline = backup
        .timelines
        .as_ref()
        .map(|line| line.current().first_epoch);
    (
        timeline,
        backup.summary.height,
        &backup.started_at_rfc3339,
        &backup.directory_name,
    )
}

/// Returns the backups of one kind (full or state-only) in a directory. Skips symbolic links, and
/// backups that have been renamed.
fn backups_in(directory: &Path, state_only: bool) -> Vec<Manifest> {
    let manifest_of = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        if !name.starts_with(PREFIX) || !entry.file_type().ok()?.is_dir() {
            return None;
        }
        let manifest = SingleBackupDir::at(&entry.path()).manifest().ok()?;
        (manifest.directory_name == name && manifest.summary.is_state_only == state_only)
            .then_some(manifest)
    };

    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(manifest_of).collect()
}

/// Returns the backups of both kinds in a directory, the newest last.
pub(crate) fn all_backups_in(directory: &Path) -> Vec<Manifest> {
    let mut all = [false, true]
        .map(|state_only| backups_in(directory, state_only))
        .concat();
    all.sort_by(|a, b| a.started_at_rfc3339.cmp(&b.started_at_rfc3339));
    all
}

/// Returns when the newest backup of one kind in a directory was started.
pub(super) fn newest_backup_time(directory: &Path, state_only: bool) -> Option<SystemTime> {
    backups_in(directory, state_only)
        .into_iter()
        .filter_map(|backup| parse_rfc3339(&backup.started_at_rfc3339).ok())
        .max()
}

/// A file of the unfinished backup.
pub(super) struct PartialBackupFile<'a> {
    destination: &'a BackupDestination,
    path: PathBuf,
    file: File,
    unsynced_bytes: usize,
}

impl PartialBackupFile<'_> {
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), BackupSpaceError> {
        self.file.write_all(bytes).at("write", &self.path)?;
        self.unsynced_bytes += bytes.len();

        if self.unsynced_bytes >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    /// Makes the written bytes durable, and checks the free space. Also drops the bytes from the
    /// page cache, so that verification reads what is really on the disk.
    pub(super) fn sync(&mut self) -> Result<(), BackupSpaceError> {
        self.unsynced_bytes = 0;
        self.file.sync_all().at("sync", &self.path)?;
        // Ignore an error: `fadvise` is only advice, which a file system may refuse.
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        check_space(&self.destination.path)
    }
}
