//! The lock of a data directory: exclusive for a node, shared for inspections.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::{self, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use axolotl_files::At;

use super::DataDirError;

const LOCK_FILE: &str = "lock";

/// Takes the lock, and writes this process's pid into it.
pub(super) fn exclusive(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK_FILE);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .at("open", &path)?;
    take(dir, &file, File::try_lock)?;

    file.set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .at("write", &path)?;
    Ok(file)
}

/// Takes the lock without a write. A directory that has lost its lock file stays unlocked.
pub(super) fn shared(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK_FILE);
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => File::open(dir).at("open", dir)?,
        opened => opened.at("open", &path)?,
    };
    take(dir, &file, File::try_lock_shared)?;
    Ok(file)
}

fn take(
    dir: &Path,
    file: &File,
    try_lock: fn(&File) -> Result<(), TryLockError>,
) -> Result<(), DataDirError> {
    match try_lock(file) {
        Err(TryLockError::WouldBlock) => Err(DataDirError::Locked {
            path: dir.to_owned(),
            pid: describe_holder(file),
        }),
        taken => Ok(taken
            .map_err(io::Error::from)
            .at("lock", &dir.join(LOCK_FILE))?),
    }
}

/// Returns who holds the lock, for an error message: a node's pid, or an inspection.
fn describe_holder(file: &File) -> String {
    // If a shared lock is possible, the holder is an inspection. The file then still has the pid of
    // the last node, which may belong to an unrelated process.
    if file.try_lock_shared().is_ok() {
        return "(an export or a restore)".to_owned();
    }

    let mut pid = String::new();
    match (file.take(32).read_to_string(&mut pid), pid.trim()) {
        (Ok(_), digits) if !digits.is_empty() => digits.to_owned(),
        _ => "(unknown)".to_owned(),
    }
}
