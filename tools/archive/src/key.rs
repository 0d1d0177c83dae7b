//! Encrypts and compresses objects.
//!
//! The password protects an age identity, so scrypt runs once and not for each object. The
//! identity's public half is never stored, so nobody can forge an object without the password.

use std::{
    io::{self, Read, Write},
    iter,
};

use age::{
    DecryptError, Decryptor, Encryptor, scrypt, secrecy::ExposeSecret, stream::StreamWriter,
    x25519::Identity,
};
use axolotl_common::Hash;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use zeroize::Zeroizing;

use crate::ArchiveError;

/// Name of the key's object.
pub(crate) const KEY: &str = "key.age";
/// First line of the key, with the format version of the whole archive.
const HEADING: &str = "# axolotl archive 1";
const GENESIS: &str = "# genesis ";
/// log2 of scrypt's N, which takes 64 MiB. The archiver shares the registry's container.
const WORK_FACTOR: u8 = 16;
/// The work factor of the `age` program, which users may run to change the password.
const MAX_WORK_FACTOR: u8 = 18;

/// Refuses a password that looks like a line above the real secret in the password file. A
/// generated password may start with `#`, but it has no spaces, unlike a comment.
///
/// # Errors
/// When the line is a PEM heading or a comment.
pub fn check_new_password(password: &str) -> Result<(), ArchiveError> {
    let line = password.trim();
    let has_comment_marker = line.starts_with(['#', ';']) || line.starts_with("//");
    let is_divider = line.chars().all(|c| "#;/-=*".contains(c));
    let is_comment = has_comment_marker && (is_divider || line.contains(char::is_whitespace));

    let form = if line.starts_with("-----BEGIN ") {
        "a PEM heading"
    } else if is_comment {
        "a comment"
    } else {
        return Ok(());
    };
    Err(ArchiveError::NotAPassword { form })
}

fn wrong_password(password: &str) -> ArchiveError {
    let fault = match password.trim() {
        "" => "is empty",
        trimmed if trimmed != password => "starts or ends with a space, which counts",
        _ => return ArchiveError::Password,
    };
    ArchiveError::MisreadPassword { fault }
}

/// Returns whether `found`, which differs from `intact`, is a damaged copy of `key.age` and not a
/// re-encrypted key. Re-encrypting changes both the salt and the last authentication tag.
pub(crate) fn is_damaged_copy(found: &[u8], intact: &[u8]) -> bool {
    const SALT_END: usize = "age-encryption.org/v1\n-> scrypt ".len() + 22;

    let has_valid_header = Decryptor::new(found).is_ok_and(|file| file.is_scrypt());
    let has_same_salt = found.first_chunk::<SALT_END>() == intact.first_chunk();
    let has_same_tag = found.last_chunk::<16>() == intact.last_chunk();
    !has_valid_header || has_same_salt || has_same_tag
}

/// The key of one chain's archive.
pub(crate) struct ArchiveKey {
    age_identity: Identity,
    pub(crate) genesis_hash: Hash,
}

impl ArchiveKey {
    /// Generates a key, and returns its object.
    pub(crate) fn generate(genesis: Hash, password: &str) -> Vec<u8> {
        #[allow(
            deprecated,
            reason = "a quantum computer needs the public half, which is secret; every age release reads this kind"
        )]
        let secret = Identity::generate().to_string();
        let text = Zeroizing::new(format!(
            "{HEADING}\n{GENESIS}{genesis}\n{}\n",
            secret.expose_secret()
        ));

        let mut recipient = scrypt::Recipient::new(password.into());
        recipient.set_work_factor(WORK_FACTOR);
        age::encrypt(&recipient, text.as_bytes()).expect("writing to a Vec does not fail")
    }

    /// Decrypts the key's object.
    pub(crate) fn unlock(object: &[u8], password: &str) -> Result<Self, ArchiveError> {
        let mut identity = scrypt::Identity::new(password.into());
        identity.set_max_work_factor(MAX_WORK_FACTOR);
        let text = Zeroizing::new(age::decrypt(&identity, object).map_err(
            |error| match error {
                DecryptError::DecryptionFailed => wrong_password(password),
                error => ArchiveError::damaged(KEY, error),
            },
        )?);

        let parse = || {
            let (genesis, identity) = str::from_utf8(&text)
                .ok()?
                .strip_prefix(&format!("{HEADING}\n{GENESIS}"))?
                .split_once('\n')?;
            Some(Self {
                age_identity: identity.trim().parse().ok()?,
                genesis_hash: genesis.parse().ok()?,
            })
        };
        parse().ok_or(ArchiveError::Version)
    }

    /// Returns a value that identifies this key, and survives a change of the password.
    pub(crate) fn fingerprint(&self) -> Hash {
        Hash::sha256(format!("{HEADING}\n{}", self.age_identity.to_public()).as_bytes())
    }

    pub(crate) fn writer<W: Write>(&self, object: W) -> io::Result<FrameEncoder<StreamWriter<W>>> {
        let recipient = self.age_identity.to_public();
        let encryptor =
            Encryptor::with_recipients(iter::once(&recipient as _)).map_err(io::Error::other)?;
        let frames = FrameInfo::new().block_size(BlockSize::Max256KB);
        Ok(FrameEncoder::with_frame_info(
            frames,
            encryptor.wrap_output(object)?,
        ))
    }

    pub(crate) fn reader<R: Read>(&self, object: R) -> Result<impl Read, DecryptError> {
        let plain = Decryptor::new(object)?.decrypt(iter::once(&self.age_identity as _))?;
        Ok(FrameDecoder::new(TruncationGuard(plain)))
    }
}

/// Reports a truncated age file as invalid data. The LZ4 decoder would mistake an unexpected end of
/// file for the end of its input.
struct TruncationGuard<R>(R);

impl<R: Read> Read for TruncationGuard<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0
            .read(buffer)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it was cut or altered"))
    }
}

#[cfg(test)]
mod tests {
    use axolotl_service::backup_url::BackupUrl;

    use super::*;
    use crate::{Archive, ArchiveStore, BucketCredentials};

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_new_archive_refuses_a_comment_as_its_password() {
        let (directory, genesis) = (tempfile::tempdir().unwrap(), Hash([1; 32]));
        let url = BackupUrl::Directory(directory.path().to_owned());
        let store = || ArchiveStore::create(&url, &BucketCredentials::default()).unwrap();
        for line in [
            "# backup",
            "#of the backup",
            "####",
            "; x",
            "// x",
            "-----BEGIN PRIVATE KEY-----",
        ] {
            let created = Archive::create(store(), line, genesis);
            assert!(
                matches!(created, Err(ArchiveError::NotAPassword { .. })),
                "{line}"
            );
        }
        for line in ["#k8$Lq2", "//8Zq+A=", "correct horse # 1"] {
            check_new_password(line).unwrap();
        }
        store()
            .put_new(KEY, ArchiveKey::generate(genesis, "# backup"))
            .unwrap();
        Archive::create(store(), "# backup", genesis).unwrap();
    }
}
