//! Opens log files, and rotates them when they grow large. One older file is kept per log.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::fs::{OFlags, fcntl_getfl};

/// The size above which a log file is rotated. With the older file, that makes 32 MiB per process.
pub const MAX_LOG_BYTES: u64 = 16 << 20;
/// Interval at which the size of log files is checked.
pub const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Opens a log for a new process to append to, starting on a new line. A newly created file is
/// readable only by its owner, because logs name operators and clients.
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

    // A full disk may have cut off the last line, so end that line. Ignore a failure to write,
    // because the disk may still be full.
    let last_offset = file.metadata()?.len().saturating_sub(1);
    let mut last_byte = [0];
    let ends_mid_line =
        file.read_exact_at(&mut last_byte, last_offset).is_ok() && last_byte != *b"\n";
    if ends_mid_line {
        let _ = file.write_all(b"\n");
    }
    Ok(file)
}

/// Returns the file to which a large log is moved.
pub fn rotated_path(log: &Path) -> PathBuf {
    log.with_extension("log.1")
}

/// Rotates a log that is larger than `max_bytes`. The file is copied and truncated, because a
/// process holds it open for appending. Lines written between the two steps are lost.
///
/// # Errors
/// When the file cannot be copied or truncated.
pub fn rotate(log: &Path, max_bytes: u64) -> io::Result<()> {
    if fs::metadata(log).is_ok_and(|meta| meta.len() > max_bytes) {
        fs::copy(log, rotated_path(log))?;
        fs::OpenOptions::new()
            .write(true)
            .truncate(true)
            .open(log)?;
    }
    Ok(())
}

/// Returns the `*.log` file to which this process appends its standard error. Returns `None` for a
/// terminal, a pipe, or a file that cannot safely be truncated while the process writes to it.
fn own_log_file() -> Option<PathBuf> {
    let is_append_mode =
        fcntl_getfl(io::stderr()).is_ok_and(|flags| flags.contains(OFlags::APPEND));
    let path = fs::read_link("/proc/self/fd/2").ok()?;
    let is_log = path.extension().is_some_and(|extension| extension == "log");
    (is_append_mode && is_log && path.is_file()).then_some(path)
}

/// Rotates the log of this process for as long as the process runs, provided that the log is a
/// `*.log` file such as `axolotl up` creates.
pub async fn rotate_own() {
    let Some(log) = own_log_file() else {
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
