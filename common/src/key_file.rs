//! The text of a file with a secret key: 64 hexadecimal digits, or the same key encrypted with a password.

use zeroize::Zeroizing;

use crate::{
    KeyPair,
    encrypted::{DecryptError, Purpose, decrypt, encrypt},
};

/// Begins the text of an encrypted key.
const ENCRYPTED: &str = "encrypted:";

/// Why a text gives no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileFault {
    /// The text is no key.
    #[error("expected 64 hexadecimal digits, or an encrypted key")]
    NoKey,
    /// The key is encrypted, and no password was given.
    #[error(
        "the key is encrypted; set KEY_PASSWORD_FILE to its password file, or decrypt the key with \
         `axolotl keys decrypt`"
    )]
    NeedsPassword,
    /// The key cannot be decrypted.
    #[error("the encrypted key: {0}")]
    Decrypt(#[from] DecryptError),
}

/// Whether the text of a key file needs a password.
pub fn is_encrypted(text: &str) -> bool {
    text.trim_start().starts_with(ENCRYPTED)
}

/// Returns the text of a key file: encrypted if there is a password.
pub fn write(key: &KeyPair, password: Option<&str>) -> Zeroizing<String> {
    let seed = key.seed();
    Zeroizing::new(match password {
        None => hex::encode(seed.as_slice()) + "\n",
        Some(password) => {
            let bytes = encrypt(Purpose::Key, password, seed.as_slice());
            format!("{ENCRYPTED}{}\n", hex::encode(bytes))
        }
    })
}

/// Reads the text of a key file. The password is used for an encrypted key only.
///
/// # Errors
/// When the text holds no key, or not with this password.
pub fn read(text: &str, password: Option<&str>) -> Result<KeyPair, KeyFileFault> {
    let text = text.trim();
    let mut seed = Zeroizing::new([0; 32]);
    match text.strip_prefix(ENCRYPTED) {
        None => {
            hex::decode_to_slice(text, &mut seed[..]).map_err(|_| KeyFileFault::NoKey)?;
        }
        Some(digits) => {
            let bytes = hex::decode(digits).map_err(|_| KeyFileFault::NoKey)?;
            let password = password.ok_or(KeyFileFault::NeedsPassword)?;
            let data = decrypt(Purpose::Key, password, &bytes)?;
            if data.len() != seed.len() {
                return Err(KeyFileFault::NoKey);
            }
            seed.copy_from_slice(&data);
        }
    }
    Ok(KeyPair::from_seed(&seed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_it_was_written() {
        let key = KeyPair::from_seed(&[7; 32]);
        let plain = write(&key, None);
        assert_eq!(*plain, "07".repeat(32) + "\n");
        assert!(!is_encrypted(&plain));
        // The password of a directory may be set before its key is encrypted.
        for password in [None, Some("password")] {
            assert_eq!(read(&plain, password).unwrap().public(), key.public());
        }
        let secret = write(&key, Some("password"));
        assert!(is_encrypted(&secret) && !secret.contains(plain.trim()));
        let fault = |password| read(&secret, password).err();
        assert_eq!(fault(Some("password")), None);
        assert_eq!(fault(None), Some(KeyFileFault::NeedsPassword));
        let wrong = KeyFileFault::Decrypt(DecryptError::Password);
        assert_eq!(fault(Some("other")), Some(wrong));
    }

    #[test]
    fn other_texts_are_no_keys() {
        for text in ["", "07", "encrypted:", "encrypted:0x", &"g".repeat(64)] {
            let fault = read(text, Some("password")).unwrap_err();
            let empty = KeyFileFault::Decrypt(DecryptError::Foreign);
            assert!(
                [KeyFileFault::NoKey, empty].contains(&fault),
                "{text}: {fault}"
            );
        }
    }
}
