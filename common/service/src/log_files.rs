//! Opens log files, and keeps them small: a large one is moved aside, and one older file is kept.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::fs::{OFlags, fcntl_getfl};

/// Bytes of a log file above which it is rotated: with the older one, 32 MiB for each process.
pub const MAX_LOG_BYTES: u64 = 16 << 20;
/// Interval at which the size of log files is checked.
pub const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Opens a log for a new process to append to, starting on a new line. Only its owner can read a new one, since it names
/// operators and clients.
///
/// # Errors
/// When the file cannot be opened.
pub fn open(log: &Path) -> io::Result<File> {
    let mut file = File::options()
        .create(true)
        .read(true)
        .append(true)
        .mode(0o600)
        .open(log)?;
    // A full disk may have cut off the last line, and may still be full.
    let (mut last, offset) = ([0], file.metadata()?.len().saturating_sub(1));
    if file.read_exact_at(&mut last, offset).is_ok() && last != *b"\n" {
        let _ = file.write_all(b"\n");
    }
    Ok(file)
}

/// Returns the file to which a large log is moved.
pub fn older(log: &Path) -> PathBuf {
    log.with_extension("log.1")
}

/// Rotates a log that is larger than `max_bytes`. The file is copied and truncated, because a process holds it open to
/// append to it; lines written in between are lost.
///
/// # Errors
/// When the file cannot be copied or truncated.
pub fn rotate(log: &Path, max_bytes: u64) -> io::Result<()> {
    if fs::metadata(log).is_ok_and(|meta| meta.len() > max_bytes) {
        fs::copy(log, older(log))?;
        fs::OpenOptions::new()
            .write(true)
            .truncate(true)
            .open(log)?;
    }
    Ok(())
}

/// Returns the file to which this process appends its log; `None` where the log is a terminal, a pipe, or a file that
/// cannot be truncated under it.
fn own() -> Option<PathBuf> {
    let appends = fcntl_getfl(io::stderr()).is_ok_and(|flags| flags.contains(OFlags::APPEND));
    let path = fs::read_link("/proc/self/fd/2").ok()?;
    let is_log = path.extension().is_some_and(|extension| extension == "log");
    (appends && is_log && path.is_file()).then_some(path)
}

/// Rotates the log of this process for as long as it runs, if it is a file `*.log`, as `axolotl up` makes one.
pub async fn rotate_own() {
    let Some(log) = own() else {
        return;
    };
    let mut tick = tokio::time::interval(LOG_INTERVAL);
    loop {
        tick.tick().await;
        let path = log.clone();
        let rotated = tokio::task::spawn_blocking(move || rotate(&path, MAX_LOG_BYTES));
        if let Ok(Err(error)) = rotated.await {
            tracing::warn!(path = %log.display(), %error, "the log could not be rotated");
        }
    }
}
