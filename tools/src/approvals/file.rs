//! The file in which a decision collects its approvals. It may be their only copy.

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::{self, Path},
};

use anyhow::{Context, ensure};
use axolotl_service::user_file;

/// Largest file with a decision: an appointment has the records of tens of thousands of epochs.
const MAX_DECISION_BYTES: u64 = 256 << 20;

/// Reads what an earlier holder wrote.
pub(crate) fn read_decision<T: serde::de::DeserializeOwned>(
    path: &Path,
) -> anyhow::Result<Option<T>> {
    let name = || path.display().to_string();
    let bytes = fs::metadata(path).map_or(0, |file| file.len());
    ensure!(
        bytes <= MAX_DECISION_BYTES,
        "{}: it has {bytes} bytes, and a file with approvals has at most {MAX_DECISION_BYTES}",
        name()
    );
    match user_file::read_up_to(path, MAX_DECISION_BYTES).map(String::into_bytes) {
        Ok(text) => Ok(Some(serde_json::from_slice(&text).with_context(name)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(name),
    }
}

/// Writes a decision. After a failure or a crash, the file has either its old content or the new.
pub(crate) fn write_decision(path: &Path, decision: &impl serde::Serialize) -> anyhow::Result<()> {
    let text = format!("{}\n", serde_json::to_string_pretty(decision)?);
    replace(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Unlike `write_atomic`, follows a link and keeps the mode, since the next holder may be another user.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let old = fs::metadata(path).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return fs::write(path, bytes);
    }
    let path = fs::canonicalize(path).or_else(|_| path::absolute(path))?;
    let directory = path.parent().unwrap_or(&path);
    let mut new = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(directory)?;
    let file = new.as_file_mut();
    if let Some(old) = old {
        // Only root can give a file away, and a USB stick may have neither owners nor modes.
        let _ = fchown(&*file, Some(old.uid()), Some(old.gid()))
            .or_else(|_| fchown(&*file, None, Some(old.gid())));
        let _ = file.set_permissions(old.permissions());
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    new.persist(&path)?;
    File::open(directory)?.sync_all()
}
