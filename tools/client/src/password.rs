//! Passwords, which are typed on the terminal without echo, or read from a file or an open
//! descriptor.
//!
//! A password never comes from an argument or an environment variable, because other processes may
//! read those.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
pub use axolotl_service::password::Password;
use axolotl_service::{password::first_line, user_file};
use clap::Args;
use zeroize::Zeroizing;

use super::output::UsageError;

/// The size limit of a file that holds a secret.
const MAX_SECRET_BYTES: u64 = 64 << 10;

/// Where the password comes from; unset: it is asked on the terminal.
#[derive(Args, Clone, Debug, Default)]
pub struct PasswordArgs {
    /// File whose first line is the password.
    #[arg(long, value_name = "FILE", conflicts_with = "password_fd")]
    pub password_file: Option<PathBuf>,
    /// Open file descriptor whose first line is the password; 0 is standard input.
    #[arg(long, value_name = "N")]
    pub password_fd: Option<u32>,
}

impl PasswordArgs {
    /// Returns the password of an existing account or file, which the prompt calls `subject`.
    ///
    /// # Errors
    /// When the password cannot be read, or there is no terminal to ask on.
    pub fn existing(&self, subject: &str) -> anyhow::Result<Password> {
        match self.read_from_file_or_fd()? {
            Some(password) => Ok(password),
            None => ask(&format!("Password of {subject}: ")),
        }
    }

    /// Returns a new password for `subject`. On a terminal, the user must type the password twice.
    ///
    /// # Errors
    /// When the password cannot be read, is empty, or was typed differently the second time.
    pub fn new_password(&self, subject: &str) -> anyhow::Result<Password> {
        let password = match self.read_from_file_or_fd()? {
            Some(password) => password,
            None => {
                let password = ask(&format!("New password for {subject}: "))?;
                let confirmation = ask("The same again: ")?;
                ensure!(
                    password == confirmation,
                    "the two passwords differ; nothing was written"
                );
                password
            }
        };

        ensure!(
            !password.is_empty(),
            "the password is empty; nothing was written"
        );
        Ok(password)
    }

    /// Returns whether the password is read from standard input.
    pub fn uses_stdin(&self) -> bool {
        self.password_fd == Some(0)
    }

    /// Reads the password from `--password-file` or `--password-fd`, if either is set.
    fn read_from_file_or_fd(&self) -> anyhow::Result<Option<Password>> {
        let (path, option) = match (&self.password_file, self.password_fd) {
            (Some(path), _) => (path.clone(), format!("--password-file {}", path.display())),
            // Reopen the descriptor by its path, so that the original stays open for its owner.
            (None, Some(fd)) => (
                PathBuf::from(format!("/proc/self/fd/{fd}")),
                format!("--password-fd {fd}"),
            ),
            (None, None) => return Ok(None),
        };

        first_line(&path)
            .map(Some)
            .with_context(|| format!("cannot read the password: {option}"))
    }
}

fn ask(prompt: &str) -> anyhow::Result<Password> {
    match rpassword::prompt_password(prompt) {
        Ok(password) => Ok(Zeroizing::new(password)),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => bail!("interrupted"),
        Err(error) => Err(UsageError(format!(
            "there is no terminal to ask for the password on ({error}): use --password-file or \
             --password-fd"
        ))
        .into()),
    }
}

/// Returns the text of a secret file; `-` is standard input.
///
/// # Errors
/// When the file cannot be read, is too long, or is not text.
pub fn secret_text(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let read_result = if path == Path::new("-") {
        user_file::read_from(io::stdin().lock(), MAX_SECRET_BYTES)
    } else {
        user_file::read_up_to(path, MAX_SECRET_BYTES)
    };

    let text = read_result.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Zeroizing::new(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_file(content: &[u8]) -> anyhow::Result<Password> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        std::fs::write(&path, content).unwrap();
        let args = PasswordArgs {
            password_file: Some(path),
            password_fd: None,
        };
        args.new_password("x")
    }

    #[test]
    fn the_password_is_the_first_line_of_the_file() {
        assert_eq!(*from_file(b"pass word\nrest").unwrap(), "pass word");
        assert_eq!(*from_file(b"p\r\n").unwrap(), "p");
        assert_eq!(
            *from_file(" spaces stay ".as_bytes()).unwrap(),
            " spaces stay "
        );
        for (bad, why) in [
            (&b"\nsecond"[..], "empty"),
            (b"", "empty"),
            (b"\xff\n", "UTF-8"),
            (&[b'a'; 5_000], "longer"),
        ] {
            let text = format!("{:#}", from_file(bad).unwrap_err());
            assert!(text.contains(why), "{text}");
        }
    }

    #[test]
    fn the_error_for_a_missing_file_includes_its_path() {
        let args = PasswordArgs {
            password_file: Some("/no/such/file".into()),
            password_fd: None,
        };
        let text = format!("{:#}", args.existing("x").unwrap_err());
        assert!(text.contains("/no/such/file"), "{text}");
    }
}
