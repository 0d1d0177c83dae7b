//! Files of one line with a checksum: `value crc32c`. An operator may write the value alone.

use std::path::Path;

use axolotl_files::{read_if_exists, write_atomic};

use super::{DataDirError, MAX_LINE_BYTES};

/// Replaces a file, which is durable when this returns.
pub(super) fn write(path: &Path, value: &str) -> Result<(), DataDirError> {
    let line = format!("{value} {:08x}\n", crc32c::crc32c(value.as_bytes()));
    Ok(write_atomic(path, line.as_bytes())?)
}

/// Reads and parses a file, or returns `None` if it does not exist. If the file is damaged, the
/// error carries `advice` for the operator.
pub(super) fn read<T: std::str::FromStr>(
    path: &Path,
    advice: &'static str,
) -> Result<Option<T>, DataDirError> {
    let damaged = |why: String| DataDirError::Damaged {
        path: path.to_owned(),
        why,
        advice,
    };
    let Some(bytes) = read_if_exists(path, MAX_LINE_BYTES)? else {
        return Ok(None);
    };

    let text = String::from_utf8_lossy(&bytes);
    let line = text
        .strip_suffix('\n')
        .ok_or_else(|| damaged("the trailing newline is missing".to_owned()))?;
    let value = match line.split_once(' ') {
        Some((value, crc)) if crc != format!("{:08x}", crc32c::crc32c(value.as_bytes())) => {
            return Err(damaged("checksum mismatch".to_owned()));
        }
        Some((value, _)) => value,
        // An operator may write the value without a checksum.
        None => line,
    };

    match value.parse() {
        Ok(value) => Ok(Some(value)),
        Err(_) => Err(damaged(format!("{value:?} is not a valid value"))),
    }
}
