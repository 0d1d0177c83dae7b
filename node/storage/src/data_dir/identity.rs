//! The identity of a data directory: its key, and the volume that belongs to it.

use std::{os::unix::fs::PermissionsExt, path::Path};

use axolotl_common::{
    KeyPair,
    key_file::{self, KeyFileFault},
};
use axolotl_files::{At, read_if_exists};
use zeroize::Zeroizing;

use super::{DataDirError, MAX_LINE_BYTES, RESTORE_ADVICE, VolumeIdentity, read_line};

/// Name of the file with the node's key.
pub(super) const KEY_FILE: &str = "node.key";

fn damaged(dir: &Path, name: &str, why: String) -> DataDirError {
    DataDirError::Damaged {
        path: dir.join(name),
        why,
        advice: RESTORE_ADVICE,
    }
}

/// Reads the key, and checks that it matches the public key of the volume.
pub(super) fn read_identity(
    dir: &Path,
    password: Option<&str>,
) -> Result<(KeyPair, VolumeIdentity), DataDirError> {
    let path = dir.join(KEY_FILE);
    let text = read_line(&path)?
        .map(Zeroizing::new)
        .ok_or_else(|| damaged(dir, KEY_FILE, "it is missing".into()))?;
    let key = key_file::read(&text, password).map_err(|fault| match fault {
        KeyFileFault::Malformed => damaged(dir, KEY_FILE, fault.to_string()),
        KeyFileFault::NeedsPassword | KeyFileFault::Decrypt(_) => DataDirError::Key {
            path: path.clone(),
            fault,
        },
    })?;
    if password.is_some() && !key_file::is_encrypted(&text) {
        tracing::warn!(
            path = %path.display(),
            "there is a password for the key, but the key is not encrypted; stop the node and run `axolotl keys encrypt`"
        );
    }

    // The mode of a key file that others can read is corrected, not refused, since a copied
    // directory easily loses its modes.
    let mode = std::fs::metadata(&path)
        .at("look at", &path)?
        .permissions()
        .mode();
    if mode & 0o077 != 0 {
        tracing::warn!(
            path = %path.display(),
            mode = format!("{:o}", mode & 0o777),
            "the key file could be read by others; its mode is now 600"
        );
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))
            .at("set the mode of", &path)?;
    }

    let identity = read_volume(dir)?;
    if identity.public_key != key.public() {
        let why = format!(
            "it belongs to {}, the volume to {}",
            key.public(),
            identity.public_key
        );
        return Err(damaged(dir, KEY_FILE, why));
    }
    Ok((key, identity))
}

/// Reads volume id and public key.
pub(super) fn read_volume(dir: &Path) -> Result<VolumeIdentity, DataDirError> {
    const FILE: &str = "volume.json";
    let raw = read_if_exists(&dir.join(FILE), MAX_LINE_BYTES)?
        .ok_or_else(|| damaged(dir, FILE, "it is missing".into()))?;
    serde_json::from_slice(&raw).map_err(|e| damaged(dir, FILE, e.to_string()))
}
