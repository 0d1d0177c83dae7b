//! Data that a password protects: secret keys at rest, and back-ups.
//!
//! | bytes | hold |
//! |---|---|
//! | 11 | `AXOLOTL-ENC` |
//! | 1 | version, which also fixes the costs below |
//! | 16 | salt of scrypt |
//! | 24 | nonce |
//! | … | data under XChaCha20-Poly1305, and its tag of 16 bytes |
//! | 32 | SHA-256 of everything before it |
//!
//! The checksum is no protection: it tells a damaged copy from a wrong password.

use chacha20poly1305::{AeadInPlace, KeyInit, Tag, XChaCha20Poly1305, XNonce};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::crypto::random_bytes;

const MAGIC: &[u8; 11] = b"AXOLOTL-ENC";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 32;
/// Bytes that encryption adds.
const ADDED_BYTES: usize = MAGIC.len() + 1 + SALT_BYTES + NONCE_BYTES + TAG_BYTES + CHECKSUM_BYTES;

/// log2 of scrypt's N. With r = 8 and p = 3 it is as strong as the least that OWASP recommends, and takes 32 MiB instead
/// of 128: registries run in small containers. The costs are never read from a file, so that none can ask for more.
const SCRYPT_LOG_N: u8 = 15;
const SCRYPT_R: u32 = 8;
const SCRYPT_P: u32 = 3;

/// What encrypted data is. Data of one kind is never accepted as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The seed of a secret key.
    Key,
    /// A back-up of a registry.
    BackUp,
}

impl Purpose {
    /// Returns what is authenticated together with the data.
    fn domain(self) -> &'static [u8] {
        match self {
            Self::Key => b"axolotl/encrypted-key/1\0",
            Self::BackUp => b"axolotl/back-up/1\0",
        }
    }
}

/// Why data cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The data was not encrypted by this program.
    #[error("it was not encrypted by this program")]
    Foreign,
    /// A newer program wrote the data.
    #[error("it has version {0}, this binary supports {VERSION}; use a newer release")]
    Newer(u8),
    /// The checksum does not match.
    #[error("it is damaged; take another copy")]
    Damaged,
    /// The checksum matches, the tag does not.
    #[error("the password is wrong")]
    Password,
}

fn cipher(password: &str, salt: &[u8; SALT_BYTES]) -> XChaCha20Poly1305 {
    let mut key = Zeroizing::new([0u8; 32]);
    let params = scrypt::Params::new(SCRYPT_LOG_N, SCRYPT_R, SCRYPT_P)
        .expect("the costs are constants within scrypt's bounds");
    scrypt::scrypt(password.as_bytes(), salt, &params, &mut key[..])
        .expect("32 bytes are a length that scrypt gives");
    XChaCha20Poly1305::new((&*key).into())
}

/// Encrypts data. Takes a fraction of a second, which is what makes guessing passwords expensive.
pub fn encrypt(purpose: Purpose, password: &str, data: &[u8]) -> Vec<u8> {
    let salt: [u8; SALT_BYTES] = random_bytes();
    let nonce: [u8; NONCE_BYTES] = random_bytes();
    // Never moved while it holds the data in clear.
    let mut bytes = Vec::with_capacity(data.len() + ADDED_BYTES);
    bytes.extend_from_slice(MAGIC);
    bytes.push(VERSION);
    bytes.extend_from_slice(&salt);
    bytes.extend_from_slice(&nonce);
    let head = bytes.len();
    bytes.extend_from_slice(data);
    let nonce: &XNonce = (&nonce).into();
    let tag = cipher(password, &salt)
        .encrypt_in_place_detached(nonce, purpose.domain(), &mut bytes[head..])
        .expect("what fits into memory is below the cipher's limit of 256 GiB");
    bytes.extend_from_slice(&tag);
    let checksum = Sha256::digest(&bytes);
    bytes.extend_from_slice(&checksum);
    bytes
}

/// Checks what [`encrypt`] returned as far as that is possible without the password. Returns it without its checksum.
///
/// # Errors
/// When the bytes are something else, or damaged.
pub fn check(bytes: &[u8]) -> Result<&[u8], DecryptError> {
    let rest = bytes.strip_prefix(MAGIC).ok_or(DecryptError::Foreign)?;
    match rest.first() {
        Some(&VERSION) => {}
        Some(&version) => return Err(DecryptError::Newer(version)),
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

/// Decrypts what [`encrypt`] returned.
///
/// # Errors
/// When the bytes are something else, damaged, or encrypted with another password.
pub fn decrypt(
    purpose: Purpose,
    password: &str,
    bytes: &[u8],
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    let content = check(bytes)?;
    let parts = || {
        let rest = content.get(MAGIC.len() + 1..)?;
        let (salt, rest) = rest.split_first_chunk::<SALT_BYTES>()?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let (data, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        Some((salt, nonce, data, tag))
    };
    let (salt, nonce, data, tag) = parts().ok_or(DecryptError::Damaged)?;
    let (nonce, tag): (&XNonce, &Tag) = (nonce.into(), tag.into());
    let open = |password: &str| {
        let mut data = Zeroizing::new(data.to_vec());
        let cipher = cipher(password, salt);
        let opened = cipher.decrypt_in_place_detached(nonce, purpose.domain(), &mut data[..], tag);
        opened.ok().map(|()| data)
    };
    let opened = open(password).or_else(|| open(&with_byte_order_mark(password)));
    opened.ok_or(DecryptError::Password)
}

/// Returns a password as releases up to c010081 read it from a file with a byte order mark. What they encrypted must still open.
pub fn with_byte_order_mark(password: &str) -> Zeroizing<String> {
    Zeroizing::new(["\u{feff}", password].concat())
}

#[cfg(test)]
mod tests;
