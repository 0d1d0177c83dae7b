//! What the mode of a file with credentials lets other users do.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

const OTHERS_WRITE: u32 = 0o002;
/// Where Docker and systemd mount secrets.
const PLATFORM_DIRECTORIES: [&str; 2] = ["/run/secrets", "/run/credentials"];

/// Returns whether a container or service manager has mounted the file for this process alone, so
/// that its mode says nothing about other users.
pub fn is_mounted_by_platform(path: &Path) -> bool {
    // The kubelet links each file of a Secret through `..data`.
    let is_in_secret_volume = fs::read_link(path).is_ok_and(|target| target.starts_with("..data"));
    is_in_secret_volume
        || PLATFORM_DIRECTORIES
            .iter()
            .any(|directory| path.starts_with(directory))
}

/// Returns whether this is a regular file that every user of the machine can write.
pub fn is_writable_by_others(path: &Path) -> bool {
    let has_open_mode = fs::metadata(path)
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & OTHERS_WRITE != 0);
    has_open_mode && !is_mounted_by_platform(path)
}
