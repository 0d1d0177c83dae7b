//! The key of a backup archive, and `key.age`, which holds it under the password.
//!
//! The password protects an age identity, so scrypt runs once and not for each object. The
//! identity's public half is never stored, so nobody can forge an object without the key. The key
//! is random, and so reveals nothing of the password.

#[cfg(test)]
mod tests;

use age::{DecryptError, scrypt, secrecy::ExposeSecret, x25519::Identity};
use axolotl_common::Hash;
use zeroize::Zeroizing;

/// First line of the key, with the format version of the whole archive.
const HEADING: &str = "# axolotl archive 1";
const GENESIS: &str = "# genesis ";
/// log2 of scrypt's N, which takes 64 MiB. That must fit into the registry's container.
pub const WORK_FACTOR: u8 = 16;

/// Why a file yields no key.
#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    /// The password does not open the file.
    #[error("the password is wrong")]
    Password,
    /// The file is damaged, or takes too much memory to open.
    #[error(transparent)]
    Unreadable(DecryptError),
    /// The file holds something else, such as the key of a later format.
    #[error("it is not an archive's key of this release")]
    Format,
}

/// The key of one chain's archive.
pub struct ArchiveKey {
    pub age_identity: Identity,
    pub genesis_hash: Hash,
}

impl ArchiveKey {
    /// Generates a key for a chain.
    pub fn generate(genesis_hash: Hash) -> Self {
        #[allow(
            deprecated,
            reason = "a quantum computer needs the public half, which is secret; every age release reads this kind"
        )]
        let age_identity = Identity::generate();
        Self {
            age_identity,
            genesis_hash,
        }
    }

    /// Returns the plaintext of `key.age`.
    pub fn to_text(&self) -> Zeroizing<String> {
        let secret = self.age_identity.to_string();
        Zeroizing::new(format!(
            "{HEADING}\n{GENESIS}{}\n{}\n",
            self.genesis_hash,
            secret.expose_secret()
        ))
    }

    /// Reads what [`Self::to_text`] returns.
    pub fn from_text(text: &str) -> Option<Self> {
        let (genesis, identity) = text
            .strip_prefix(&format!("{HEADING}\n{GENESIS}"))?
            .split_once('\n')?;
        Some(Self {
            age_identity: identity.trim().parse().ok()?,
            genesis_hash: genesis.parse().ok()?,
        })
    }

    /// Returns the content of `key.age`.
    pub fn lock(&self, password: &str) -> Vec<u8> {
        let mut recipient = scrypt::Recipient::new(password.into());
        recipient.set_work_factor(WORK_FACTOR);
        age::encrypt(&recipient, self.to_text().as_bytes()).expect("writing to a Vec does not fail")
    }

    /// Decrypts `key.age`. `max_work_factor` bounds the memory that the file may demand.
    ///
    /// # Errors
    /// When the password does not open the file, or the file holds no key.
    pub fn unlock(file: &[u8], password: &str, max_work_factor: u8) -> Result<Self, UnlockError> {
        let mut identity = scrypt::Identity::new(password.into());
        identity.set_max_work_factor(max_work_factor);
        let text = Zeroizing::new(age::decrypt(&identity, file).map_err(|error| match error {
            DecryptError::DecryptionFailed => UnlockError::Password,
            error => UnlockError::Unreadable(error),
        })?);

        str::from_utf8(&text)
            .ok()
            .and_then(Self::from_text)
            .ok_or(UnlockError::Format)
    }

    /// Returns a value that identifies this key, and survives a change of the password.
    pub fn fingerprint(&self) -> Hash {
        Hash::sha256(format!("{HEADING}\n{}", self.age_identity.to_public()).as_bytes())
    }
}

/// Returns what a password looks like, if it seems to be a line above the real secret in its file.
/// A generated password may start with `#`, but it has no spaces, unlike a comment.
pub fn mistaken_line(password: &str) -> Option<&'static str> {
    let line = password.trim();
    let has_comment_marker = line.starts_with(['#', ';']) || line.starts_with("//");
    let is_divider = line.chars().all(|c| "#;/-=*".contains(c));
    let is_comment = has_comment_marker && (is_divider || line.contains(char::is_whitespace));

    if line.starts_with("-----BEGIN ") {
        Some("a PEM heading")
    } else {
        is_comment.then_some("a comment")
    }
}
