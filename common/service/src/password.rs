//! Reads a password from the first line of a file. Passwords are never taken from arguments or
//! environment variables, which other processes may read.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use zeroize::Zeroizing;

use crate::user_file;

/// Maximum length of a password. It is far beyond what anybody types, yet bounds how much is read
/// from a file that is named by mistake.
const MAX_PASSWORD_BYTES: usize = 4 << 10;

/// A password. Wiped from memory on drop, never printed.
pub type Password = Zeroizing<String>;

/// Why a file yields no password.
#[derive(Debug, thiserror::Error)]
pub enum PasswordFault {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The line is too long.
    #[error("the first line is longer than {MAX_PASSWORD_BYTES} bytes")]
    TooLong,
    /// The line is not valid UTF-8.
    #[error("the first line is not UTF-8")]
    NoText,
    /// There is no password in the line.
    #[error("the first line is empty; write the password into it")]
    Empty,
}

/// A password file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("KEY_PASSWORD_FILE={}: {fault}", path.display())]
pub struct PasswordError {
    pub path: PathBuf,
    /// What is wrong with the file.
    pub fault: PasswordFault,
}

/// Returns the first line of a file, without the line ending.
///
/// # Errors
/// When the file cannot be read, or the line is too long or not valid UTF-8.
pub fn first_line(path: &Path) -> Result<Password, PasswordFault> {
    // Read one byte more than is allowed, in order to detect a line that is too long.
    let limit = MAX_PASSWORD_BYTES + 1;
    let mut line = Zeroizing::new(Vec::with_capacity(limit));
    let file = user_file::decoded(File::open(path)?);
    BufReader::new(file.take(limit as u64)).read_until(b'\n', &mut line)?;
    if line.len() > MAX_PASSWORD_BYTES {
        return Err(PasswordFault::TooLong);
    }

    let text = std::str::from_utf8(&line).map_err(|_| PasswordFault::NoText)?;
    Ok(Zeroizing::new(
        text.trim_end_matches(['\r', '\n']).to_owned(),
    ))
}

/// Returns the password in a file.
///
/// # Errors
/// When the file cannot be read or holds no password.
pub fn read(path: &Path) -> Result<Password, PasswordFault> {
    match first_line(path) {
        Ok(line) if line.is_empty() => Err(PasswordFault::Empty),
        other => other,
    }
}

/// Reads the password of encrypted keys from the file in `KEY_PASSWORD_FILE`, if one is named.
///
/// # Errors
/// When the file cannot be read or holds no password.
pub fn read_key_password(path: Option<&Path>) -> Result<Option<Password>, PasswordError> {
    let Some(path) = path else {
        return Ok(None);
    };
    read(path).map(Some).map_err(|fault| PasswordError {
        path: path.to_owned(),
        fault,
    })
}

/// Checks that the file in `KEY_PASSWORD_FILE` holds a password. A pipe is not checked, because it
/// can be read only once and [`read_key_password`] needs that read.
///
/// # Errors
/// As [`read_key_password`].
pub fn check(path: &Path) -> Result<(), PasswordError> {
    let is_pipe = fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo());
    if is_pipe {
        return Ok(());
    }

    read_key_password(Some(path)).map(drop)
}
