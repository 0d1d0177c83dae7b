//! Writes files that users hand to others.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::{self, Path},
};

/// Replaces a file atomically.
///
/// Unlike `write_atomic`, this follows a symbolic link and keeps the file's mode, since the file
/// may be passed on to another user. Anything that is not a regular file is written in place.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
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
        // Ignore errors: only root can change a file's owner, and a USB stick may have neither
        // owners nor modes.
        let _ = fchown(&*file, Some(old.uid()), Some(old.gid()))
            .or_else(|_| fchown(&*file, None, Some(old.gid())));
        let _ = file.set_permissions(old.permissions());
    }

    file.write_all(bytes)?;
    file.sync_all()?;
    new.persist(&path)?;
    File::open(directory)?.sync_all()
}
