//! Password-based encryption of secret keys at rest, and of registry backups.
//!
//! | Bytes | Content |
//! |---|---|
//! | 11 | `AXOLOTL-ENC` |
//! | 1 | format version, which also determines the scrypt parameters |
//! | 16 | scrypt salt |
//! | 24 | nonce |
//! | … | XChaCha20-Poly1305 ciphertext, followed by its tag of 16 bytes |
//! | 32 | SHA-256 of all preceding bytes |
//!
//! The checksum adds no security. It only distinguishes a damaged copy from a wrong password.

use chacha20poly1305::{AeadInOut, KeyInit, Tag, XChaCha20Poly1305, XNonce};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::crypto::random_bytes;

const MAGIC: &[u8; 11] = b"AXOLOTL-ENC";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 32;
/// How much longer the encrypted data is than the plaintext.
const OVERHEAD_BYTES: usize =
    MAGIC.len() + 1 + SALT_BYTES + NONCE_BYTES + TAG_BYTES + CHECKSUM_BYTES;

/// log2 of scrypt's N. With r = 8 and p = 3 this is as strong as OWASP's minimum, but takes 32 MiB
/// instead of 128, which matters because registries run in small containers. The parameters are
/// never read from a file, so that a crafted file cannot demand more memory or time.
const SCRYPT_LOG_N: u8 = 15;
const SCRYPT_R: u32 = 8;
const SCRYPT_P: u32 = 3;

/// What is encrypted. Data that was encrypted for one purpose cannot be decrypted for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptionPurpose {
    /// The seed of a secret key.
    Key,
    /// A backup of a registry.
    Backup,
}

impl EncryptionPurpose {
    /// Returns the associated data, which the cipher authenticates together with the ciphertext.
    fn domain(self) -> &'static [u8] {
        match self {
            Self::Key => b"axolotl/encrypted-key/1\0",
            Self::Backup => b"axolotl/back-up/1\0",
        }
    }
}

/// Why data cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The data was not encrypted by this program.
    #[error("it was not encrypted by this program")]
    UnknownFormat,
    /// A newer release wrote the data, in this version of the format.
    #[error("it has version {0}, this binary supports {VERSION}; use a newer release")]
    NewerVersion(u8),
    /// The data is truncated, or its checksum does not match.
    #[error("it is damaged; take another copy")]
    Damaged,
    /// The checksum matches, but the authentication tag does not.
    #[error("the password is wrong")]
    WrongPassword,
}

/// Returns the cipher whose key scrypt derives from the password and the salt.
fn derive_cipher(password: &str, salt: &[u8; SALT_BYTES]) -> XChaCha20Poly1305 {
    let mut key = Zeroizing::new([0u8; 32]);
    let params = scrypt::Params::new(SCRYPT_LOG_N, SCRYPT_R, SCRYPT_P)
        .expect("the costs are constants within scrypt's bounds");
    scrypt::scrypt(password.as_bytes(), salt, &params, &mut key[..])
        .expect("32 bytes are a length that scrypt gives");
    XChaCha20Poly1305::new((&*key).into())
}

/// Encrypts data. Takes a fraction of a second, which is what makes guessing passwords expensive.
pub fn encrypt(purpose: EncryptionPurpose, password: &str, data: &[u8]) -> Vec<u8> {
    let salt: [u8; SALT_BYTES] = random_bytes();
    let nonce: [u8; NONCE_BYTES] = random_bytes();

    // Allocate the final size at once. A reallocation could leave plaintext in freed memory.
    let mut bytes = Vec::with_capacity(data.len() + OVERHEAD_BYTES);
    bytes.extend_from_slice(MAGIC);
    bytes.push(VERSION);
    bytes.extend_from_slice(&salt);
    bytes.extend_from_slice(&nonce);

    let header_len = bytes.len();
    bytes.extend_from_slice(data);
    let nonce: &XNonce = (&nonce).into();
    let tag = derive_cipher(password, &salt)
        .encrypt_inout_detached(nonce, purpose.domain(), (&mut bytes[header_len..]).into())
        .expect("what fits into memory is below the cipher's limit of 256 GiB");
    bytes.extend_from_slice(&tag);

    let checksum = Sha256::digest(&bytes);
    bytes.extend_from_slice(&checksum);
    bytes
}

/// Checks the magic bytes, the version and the checksum of encrypted data, which needs no password.
/// Returns the data without its checksum.
///
/// # Errors
/// When the bytes are not a result of [`encrypt`], are of a newer version, or are damaged.
pub fn check(bytes: &[u8]) -> Result<&[u8], DecryptError> {
    let rest = bytes
        .strip_prefix(MAGIC)
        .ok_or(DecryptError::UnknownFormat)?;
    match rest.first() {
        Some(&VERSION) => {}
        Some(&version) => return Err(DecryptError::NewerVersion(version)),
        None => return Err(DecryptError::Damaged),
    }

    let (content, checksum) = bytes
        .split_last_chunk::<CHECKSUM_BYTES>()
        .ok_or(DecryptError::Damaged)?;
    if Sha256::digest(content)[..] != checksum[..] {
        return Err(DecryptError::Damaged);
    }
    Ok(content)
}

/// Decrypts the result of [`encrypt`].
///
/// # Errors
/// When [`check`] fails, or the bytes were encrypted with another password or for another purpose.
pub fn decrypt(
    purpose: EncryptionPurpose,
    password: &str,
    bytes: &[u8],
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    let content = check(bytes)?;

    let damaged = DecryptError::Damaged;
    let rest = content.get(MAGIC.len() + 1..).ok_or(damaged)?;
    let (salt, rest) = rest.split_first_chunk::<SALT_BYTES>().ok_or(damaged)?;
    let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(damaged)?;
    let (ciphertext, tag) = rest.split_last_chunk::<TAG_BYTES>().ok_or(damaged)?;
    let nonce: &XNonce = nonce.into();
    let tag: &Tag = tag.into();

    let decrypt_with = |password: &str| {
        let mut data = Zeroizing::new(ciphertext.to_vec());
        derive_cipher(password, salt)
            .decrypt_inout_detached(nonce, purpose.domain(), data.as_mut_slice().into(), tag)
            .ok()?;
        Some(data)
    };
    decrypt_with(password)
        .or_else(|| decrypt_with(&with_byte_order_mark(password)))
        .ok_or(DecryptError::WrongPassword)
}

/// Returns the password with a leading byte order mark.
///
/// Releases up to c010081 took the byte order mark of a password file for part of the password.
/// Data that they encrypted must remain readable.
pub fn with_byte_order_mark(password: &str) -> Zeroizing<String> {
    Zeroizing::new(["\u{feff}", password].concat())
}

#[cfg(test)]
mod tests;
