//! The format of a file with a secret key: either the seed as 64 hexadecimal digits, or
//! `encrypted:` followed by the [encrypted](crate::encrypted) seed in hexadecimal.

use zeroize::Zeroizing;

use crate::{
    KeyPair,
    encrypted::{DecryptError, EncryptionPurpose, decrypt, encrypt},
};

/// Prefix of the text of an encrypted key.
const ENCRYPTED_PREFIX: &str = "encrypted:";

/// Why no key can be read from the text of a key file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileFault {
    /// The text is in neither format.
    #[error("expected 64 hexadecimal digits, or an encrypted key")]
    Malformed,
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

/// Returns whether the text of a key file needs a password.
pub fn is_encrypted(text: &str) -> bool {
    text.trim_start().starts_with(ENCRYPTED_PREFIX)
}

/// Returns the text of a key file. The key is encrypted if a password is given.
pub fn write(key: &KeyPair, password: Option<&str>) -> Zeroizing<String> {
    let seed = key.seed();
    Zeroizing::new(match password {
        None => hex::encode(seed.as_slice()) + "\n",
        Some(password) => {
            let bytes = encrypt(EncryptionPurpose::Key, password, seed.as_slice());
            format!("{ENCRYPTED_PREFIX}{}\n", hex::encode(bytes))
        }
    })
}

/// Parses the text of a key file. The password is ignored if the key is not encrypted.
///
/// # Errors
/// When the text holds no key, or the key cannot be decrypted with `password`.
pub fn read(text: &str, password: Option<&str>) -> Result<KeyPair, KeyFileFault> {
    let text = text.trim();
    let mut seed = Zeroizing::new([0; 32]);
    match text.strip_prefix(ENCRYPTED_PREFIX) {
        None => {
            hex::decode_to_slice(text, &mut seed[..]).map_err(|_| KeyFileFault::Malformed)?;
        }
        Some(digits) => {
            let bytes = hex::decode(digits).map_err(|_| KeyFileFault::Malformed)?;
            let password = password.ok_or(KeyFileFault::NeedsPassword)?;
            let data = decrypt(EncryptionPurpose::Key, password, &bytes)?;
            if data.len() != seed.len() {
                return Err(KeyFileFault::Malformed);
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
    fn a_key_file_round_trips_and_needs_its_password_only_if_encrypted() {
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
        let wrong = KeyFileFault::Decrypt(DecryptError::WrongPassword);
        assert_eq!(fault(Some("other")), Some(wrong));
    }

    #[test]
    fn malformed_key_files_are_refused() {
        for text in ["", "07", "encrypted:", "encrypted:0x", &"g".repeat(64)] {
            let fault = read(text, Some("password")).unwrap_err();
            let empty = KeyFileFault::Decrypt(DecryptError::UnknownFormat);
            assert!(
                [KeyFileFault::Malformed, empty].contains(&fault),
                "{text}: {fault}"
            );
        }
    }
}
