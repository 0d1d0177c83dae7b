//! Encrypts and compresses objects, with the [`ArchiveKey`].

use std::{
    io::{self, Read, Write},
    iter,
};

use age::{DecryptError, Decryptor, Encryptor, stream::StreamWriter};
use axolotl_archive_key::{ArchiveKey, UnlockError, mistaken_line};
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use crate::ArchiveError;

/// Name of the key's object.
pub(crate) const KEY: &str = "key.age";
/// The work factor of the `age` program, which users may run to change the password.
const MAX_WORK_FACTOR: u8 = 18;

/// Refuses a password that looks like a line above the real secret in the password file.
///
/// # Errors
/// When the line is a PEM heading or a comment.
pub fn check_new_password(password: &str) -> Result<(), ArchiveError> {
    mistaken_line(password).map_or(Ok(()), |form| Err(ArchiveError::NotAPassword { form }))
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

/// Decrypts the key's object.
pub(crate) fn unlock(object: &[u8], password: &str) -> Result<ArchiveKey, ArchiveError> {
    ArchiveKey::unlock(object, password, MAX_WORK_FACTOR).map_err(|error| match error {
        UnlockError::Password => wrong_password(password),
        UnlockError::Unreadable(cause) => ArchiveError::damaged(KEY, cause),
        UnlockError::Format => ArchiveError::Version,
    })
}

pub(crate) fn writer<W: Write>(
    key: &ArchiveKey,
    object: W,
) -> io::Result<FrameEncoder<StreamWriter<W>>> {
    let recipient = key.age_identity.to_public();
    let encryptor =
        Encryptor::with_recipients(iter::once(&recipient as _)).map_err(io::Error::other)?;
    let frames = FrameInfo::new().block_size(BlockSize::Max256KB);
    Ok(FrameEncoder::with_frame_info(
        frames,
        encryptor.wrap_output(object)?,
    ))
}

pub(crate) fn reader<R: Read>(key: &ArchiveKey, object: R) -> Result<impl Read, DecryptError> {
    let plain = Decryptor::new(object)?.decrypt(iter::once(&key.age_identity as _))?;
    Ok(FrameDecoder::new(TruncationGuard(plain)))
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
    use axolotl_common::Hash;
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
            .put_new(KEY, ArchiveKey::generate(genesis).lock("# backup"))
            .unwrap();
        Archive::create(store(), "# backup", genesis).unwrap();
    }
}
