//! Web3 Secret Storage, version 3: a secret key encrypted by a password, as geth and eth-account
//! write and read it.
//!
//! New files use scrypt (N = 2^17, r = 8, p = 1, the least that OWASP recommends; 128 MiB and about
//! half a second) and AES-128-CTR. The MAC is Keccak-256 over the second half of the derived key
//! and the ciphertext.
//!
//! Files that are read may use scrypt or PBKDF2-HMAC-SHA256. A file whose cost parameters exceed
//! [`MAX_SCRYPT_BYTES`], `MAX_SCRYPT_WORK` or `MAX_PBKDF2_ROUNDS` is refused before any key is
//! derived.

use aes::{
    Aes128,
    cipher::{KeyIvInit, StreamCipher},
};
use alloy_primitives::{Address, keccak256};
use axolotl_common::{crypto::random_bytes, encrypted::with_byte_order_mark};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::accounts::SigningAccount;

/// The size limit of a keystore file.
pub const MAX_KEYSTORE_BYTES: u64 = 64 << 10;
/// The most memory that scrypt may use to open a file. geth's standard parameters need a quarter.
pub const MAX_SCRYPT_BYTES: u64 = 1 << 30;
/// The limit on scrypt's memory in bytes multiplied by its passes (`p`): about a minute of work.
const MAX_SCRYPT_WORK: u64 = 8 << 30;
/// The limit on the rounds of PBKDF2: ten times as many as eth-account uses.
const MAX_PBKDF2_ROUNDS: u32 = 10_000_000;
/// Length of the derived key.
const KEY_BYTES: usize = 32;
/// log2 of scrypt's N for new files.
pub const SCRYPT_LOG_N: u8 = 17;
const SCRYPT_R: u32 = 8;
const SCRYPT_P: u32 = 1;
const CIPHER: &str = "aes-128-ctr";

type Aes128Ctr = ctr::Ctr128BE<Aes128>;

/// Why a keystore cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeystoreError {
    /// The text is not a keystore file.
    #[error("it is not a version 3 keystore: {0}")]
    Format(KeystoreFormatFault),
    /// The file uses an algorithm or a cost that is not supported.
    #[error("it cannot be opened by this program: {0}")]
    Unsupported(UnsupportedKeystoreFeature),
    /// The MAC does not match.
    #[error("wrong password")]
    WrongPassword,
    /// The password is right, but the key is invalid.
    #[error("it is damaged: {0}")]
    Damaged(SecretKeyDamage),
}

/// Why a text is not a keystore.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeystoreFormatFault {
    /// The text is not JSON, or does not have the fields of a keystore.
    #[error("{detail}")]
    Json { detail: String },
    /// The file has another version.
    #[error("it says version {0}")]
    Version(u32),
    /// The initialisation vector does not fit the cipher.
    #[error("the initialisation vector is not of 16 bytes")]
    InitVector,
    /// The parameters of scrypt are invalid.
    #[error("scrypt with n = {n}, r = {r}, p = {p}")]
    Scrypt { n: u64, r: u32, p: u32 },
    /// PBKDF2 has no rounds, so anybody can derive the key.
    #[error("PBKDF2 without rounds")]
    NoRounds,
}

/// A feature that this program does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedKeystoreFeature {
    /// The cipher is not supported.
    #[error("cipher {name:?}")]
    Cipher { name: String },
    /// Scrypt would take too much memory or time.
    #[error("scrypt with n = {n}, r = {r}, p = {p} is too costly")]
    CostlyScrypt { n: u64, r: u32, p: u32 },
    /// The pseudorandom function of PBKDF2 is not supported.
    #[error("PBKDF2 with {name:?}")]
    Prf { name: String },
    /// PBKDF2 would take too much time.
    #[error("PBKDF2 with {0} rounds is too costly")]
    CostlyPbkdf2(u32),
    /// The derived key, whose length in bytes is given, is too short.
    #[error("a derived key of {0} bytes; expected at least {KEY_BYTES}")]
    KeyLength(u32),
}

/// Why the secret key is invalid, although the password was right.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretKeyDamage {
    /// The secret is too long.
    #[error("the secret is longer than 32 bytes")]
    Length,
    /// The secret is not a valid secp256k1 key.
    #[error("the secret is not a valid secp256k1 key")]
    NoKey,
    /// The key belongs to another account.
    #[error("it names the address {claimed}, its key belongs to {found}")]
    OtherAddress {
        /// Address in the file.
        claimed: Address,
        /// Address of the key.
        found: Address,
    },
}

/// A keystore file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Keystore {
    /// Address without `0x`; some writers leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(alias = "Crypto")]
    crypto: Crypto,
    #[serde(default)]
    id: String,
    version: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Crypto {
    cipher: String,
    ciphertext: HexBytes,
    cipherparams: CipherParams,
    #[serde(flatten)]
    kdf: Kdf,
    mac: HexBytes,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CipherParams {
    iv: HexBytes,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kdf", content = "kdfparams", rename_all = "lowercase")]
enum Kdf {
    Scrypt {
        dklen: u32,
        n: u64,
        p: u32,
        r: u32,
        salt: HexBytes,
    },
    Pbkdf2 {
        c: u32,
        dklen: u32,
        prf: String,
        salt: HexBytes,
    },
}

/// Bytes that are written as hexadecimal without `0x`. The prefix is accepted when reading.
#[derive(Clone, Debug)]
struct HexBytes(Vec<u8>);

impl Serialize for HexBytes {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&hex::encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for HexBytes {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        hex::decode(text.trim_prefix("0x"))
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}

impl Keystore {
    /// Encrypts the key of an account; `log_n` is scrypt's cost ([`SCRYPT_LOG_N`]).
    ///
    /// # Panics
    /// When `log_n` is above 20.
    pub fn encrypt(account: &SigningAccount, password: &str, log_n: u8) -> Self {
        assert!(
            log_n <= 20,
            "costs beyond what this program would read again"
        );

        let salt: [u8; 32] = random_bytes();
        let iv: [u8; 16] = random_bytes();
        let kdf = Kdf::Scrypt {
            dklen: KEY_BYTES as u32,
            n: 1 << log_n,
            p: SCRYPT_P,
            r: SCRYPT_R,
            salt: HexBytes(salt.to_vec()),
        };
        let derived_key = kdf
            .derive(password)
            .expect("our own costs are within the bounds");

        let mut ciphertext = account.secret().to_vec();
        apply_cipher(&derived_key, &iv, &mut ciphertext);
        let mac = mac(&derived_key, &ciphertext);

        Self {
            address: Some(hex::encode(account.address())),
            crypto: Crypto {
                cipher: CIPHER.to_owned(),
                ciphertext: HexBytes(ciphertext),
                cipherparams: CipherParams {
                    iv: HexBytes(iv.to_vec()),
                },
                kdf,
                mac: HexBytes(mac.to_vec()),
            },
            id: random_uuid(),
            version: 3,
        }
    }

    /// Parses the text of a keystore file.
    ///
    /// # Errors
    /// [`KeystoreError::Format`].
    pub fn parse(text: &str) -> Result<Self, KeystoreError> {
        let keystore: Self = serde_json::from_str(text).map_err(|error| {
            let detail = error.to_string();
            KeystoreError::Format(KeystoreFormatFault::Json { detail })
        })?;

        if keystore.version != 3 {
            let why = KeystoreFormatFault::Version(keystore.version);
            return Err(KeystoreError::Format(why));
        }
        Ok(keystore)
    }

    /// Returns the text of the file.
    pub fn text(&self) -> String {
        let mut text = serde_json::to_string(self).expect("a keystore is JSON");
        text.push('\n');
        text
    }

    /// Returns the address that the file claims; only [`Self::decrypt`] proves it.
    pub fn address(&self) -> Option<Address> {
        let text = self.address.as_deref()?;
        text.trim_prefix("0x").parse().ok()
    }

    /// Decrypts the account.
    ///
    /// # Errors
    /// Any [`KeystoreError`].
    pub fn decrypt(&self, password: &str) -> Result<SigningAccount, KeystoreError> {
        let crypto = &self.crypto;
        if crypto.cipher != CIPHER {
            let name = crypto.cipher.clone();
            return Err(KeystoreError::Unsupported(
                UnsupportedKeystoreFeature::Cipher { name },
            ));
        }
        let iv: [u8; 16] = crypto
            .cipherparams
            .iv
            .0
            .as_slice()
            .try_into()
            .map_err(|_| KeystoreError::Format(KeystoreFormatFault::InitVector))?;

        let matches_mac = |derived_key: &[u8; KEY_BYTES]| {
            mac(derived_key, &crypto.ciphertext.0)[..] == crypto.mac.0[..]
        };
        let mut derived_key = crypto.kdf.derive(password)?;
        if !matches_mac(&derived_key) {
            // The keystore may come from a release that took the byte order mark of a password file
            // for part of the password.
            derived_key = crypto.kdf.derive(&with_byte_order_mark(password))?;
        }
        if !matches_mac(&derived_key) {
            return Err(KeystoreError::WrongPassword);
        }

        let mut plaintext = Zeroizing::new(crypto.ciphertext.0.clone());
        apply_cipher(&derived_key, &iv, &mut plaintext);
        let secret =
            pad_secret(&plaintext).ok_or(KeystoreError::Damaged(SecretKeyDamage::Length))?;
        let account = SigningAccount::from_secret(&secret)
            .ok_or(KeystoreError::Damaged(SecretKeyDamage::NoKey))?;

        // The MAC does not cover the address, so compare the address with that of the key.
        match self.address() {
            Some(claimed) if claimed != account.address() => {
                let found = account.address();
                let why = SecretKeyDamage::OtherAddress { claimed, found };
                Err(KeystoreError::Damaged(why))
            }
            _ => Ok(account),
        }
    }
}

impl Kdf {
    /// Derives the key from `password`, after checking that the parameters are valid and within the
    /// cost limits.
    fn derive(&self, password: &str) -> Result<Zeroizing<[u8; KEY_BYTES]>, KeystoreError> {
        let unsupported = |what: UnsupportedKeystoreFeature| Err(KeystoreError::Unsupported(what));
        let mut key = Zeroizing::new([0; KEY_BYTES]);

        match self {
            Self::Scrypt {
                dklen,
                n,
                p,
                r,
                salt,
            } => {
                check_derived_key_length(*dklen)?;

                let memory_bytes = n.saturating_mul(128).saturating_mul(u64::from(*r));
                let work = memory_bytes.saturating_mul(u64::from(*p));
                if memory_bytes > MAX_SCRYPT_BYTES || work > MAX_SCRYPT_WORK {
                    return unsupported(UnsupportedKeystoreFeature::CostlyScrypt {
                        n: *n,
                        r: *r,
                        p: *p,
                    });
                }

                let invalid_params = || {
                    KeystoreError::Format(KeystoreFormatFault::Scrypt {
                        n: *n,
                        r: *r,
                        p: *p,
                    })
                };
                if !n.is_power_of_two() || *n < 2 {
                    return Err(invalid_params());
                }
                let log_n = n.trailing_zeros() as u8;
                let params = scrypt::Params::new(log_n, *r, *p).map_err(|_| invalid_params())?;

                scrypt::scrypt(password.as_bytes(), &salt.0, &params, &mut key[..])
                    .expect("32 bytes are a length that scrypt gives");
            }
            Self::Pbkdf2 {
                c: rounds,
                dklen,
                prf,
                salt,
            } => {
                check_derived_key_length(*dklen)?;
                if prf != "hmac-sha256" {
                    let name = prf.clone();
                    return unsupported(UnsupportedKeystoreFeature::Prf { name });
                }
                if *rounds > MAX_PBKDF2_ROUNDS {
                    return unsupported(UnsupportedKeystoreFeature::CostlyPbkdf2(*rounds));
                }
                if *rounds == 0 {
                    return Err(KeystoreError::Format(KeystoreFormatFault::NoRounds));
                }

                pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), &salt.0, *rounds, &mut key[..]);
            }
        }
        Ok(key)
    }
}

/// Returns a decrypted secret as exactly 32 big-endian bytes, or `None` if it is too large.
///
/// Programs that store the secret as a big integer drop leading zeros, or add one for the sign.
fn pad_secret(plaintext: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    let leading_zeros = plaintext.iter().take_while(|byte| **byte == 0).count();
    let digits = &plaintext[leading_zeros..];

    let mut secret = Zeroizing::new([0; 32]);
    let start = secret.len().checked_sub(digits.len())?;
    secret[start..].copy_from_slice(digits);
    Some(secret)
}

/// Refuses a derived key that is too short. A longer key is accepted, because it starts with the
/// same [`KEY_BYTES`] bytes, and only those bytes are used.
fn check_derived_key_length(dklen: u32) -> Result<(), KeystoreError> {
    if dklen >= KEY_BYTES as u32 {
        return Ok(());
    }
    Err(KeystoreError::Unsupported(
        UnsupportedKeystoreFeature::KeyLength(dklen),
    ))
}

/// Encrypts or decrypts in place: in counter mode both are the same.
fn apply_cipher(derived_key: &[u8; KEY_BYTES], iv: &[u8; 16], data: &mut [u8]) {
    let (key, _) = derived_key.split_at(16);
    let mut cipher = Aes128Ctr::new_from_slices(key, iv).expect("key and vector are of 16 bytes");
    cipher.apply_keystream(data);
}

/// Returns the Keccak-256 hash of the second half of the derived key, followed by the ciphertext.
fn mac(derived_key: &[u8; KEY_BYTES], ciphertext: &[u8]) -> [u8; 32] {
    let mut message = Zeroizing::new(derived_key[16..].to_vec());
    message.extend_from_slice(ciphertext);
    keccak256(&message[..]).0
}

/// Returns a random UUID (RFC 9562, version 4).
fn random_uuid() -> String {
    let mut bytes: [u8; 16] = random_bytes();
    // Set the version (4) and the variant (binary 10).
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;

    let hex = hex::encode(bytes);
    format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cheap, for tests only.
    const LOG_N: u8 = 4;

    /// The test vectors of the Web3 Secret Storage Definition. The second has r = 1, as files of older
    /// versions of eth-account do; the bound in RFC 7914 that excludes it is an erratum.
    const SPEC_SECRET: &str = "7a28b5ba57c53603b0b07b56bba752f7784bf506fa95edc395f5cf6c7514fe9d";
    const SPEC_PASSWORD: &str = "testpassword";
    const SPEC_PBKDF2: &str = r#"{"crypto": {"cipher": "aes-128-ctr",
        "cipherparams": {"iv": "6087dab2f9fdbbfaddc31a909735c1e6"},
        "ciphertext": "5318b4d5bcd28de64ee5559e671353e16f075ecae9f99c7a79a38af5f869aa46",
        "kdf": "pbkdf2", "kdfparams": {"c": 262144, "dklen": 32, "prf": "hmac-sha256",
        "salt": "ae3cd4e7013836a3df6bd7241b12db061dbe2c6785853cce422d148a624ce0bd"},
        "mac": "517ead924a9d0dc3124507e3393d175ce3ff7c1e96529c6c555ce9e51205e9b2"},
        "id": "3198bc9c-6672-5ab3-d995-4942343ae5b6", "version": 3}"#;
    const SPEC_SCRYPT: &str = r#"{"crypto": {"cipher": "aes-128-ctr",
        "cipherparams": {"iv": "83dbcc02d8ccb40e466191a123791e0e"},
        "ciphertext": "d172bf743a674da9cdad04534d56926ef8358534d458fffccd4e6ad2fbde479c",
        "kdf": "scrypt", "kdfparams": {"dklen": 32, "n": 262144, "p": 8, "r": 1,
        "salt": "ab0c7876052600dd703518d6fc3fe8984592145b591fc8fb5c6d43190334ba19"},
        "mac": "2103ac29920d71da29f15d75b4a16dbe95cfd7ff8faea1056c33131d846e3097"},
        "id": "3198bc9c-6672-5ab3-d995-4942343ae5b6", "version": 3}"#;

    #[test]
    fn the_pbkdf2_test_vector_of_the_specification_decrypts() {
        let keystore = Keystore::parse(SPEC_PBKDF2).unwrap();
        let account = keystore.decrypt(SPEC_PASSWORD).unwrap();
        assert_eq!(hex::encode(*account.secret()), SPEC_SECRET);
        assert_eq!(
            keystore.decrypt("testpassworD").unwrap_err(),
            KeystoreError::WrongPassword
        );
    }

    #[test]
    fn scrypt_with_a_block_size_of_one_is_opened() {
        let keystore = Keystore::parse(SPEC_SCRYPT).unwrap();
        let account = keystore.decrypt(SPEC_PASSWORD).unwrap();
        assert_eq!(hex::encode(*account.secret()), SPEC_SECRET);
    }

    /// Written by eth-account 0.14, by each of its key derivations: secret 4c4c…, password `pässword`.
    const ETH_ACCOUNT: [&str; 2] = [
        r#"{"address": "dB00079cad3e665853Bf766eFe26F4C38cdbdCDA", "crypto": {"cipher":
        "aes-128-ctr", "cipherparams": {"iv": "366b5d9e8a99f6158238dbf193917d18"}, "ciphertext":
        "fcf790ea230a62a478b5803b4a7fe321d424632cb1d88321deb19b4359c16753", "kdf": "scrypt",
        "kdfparams": {"dklen": 32, "n": 262144, "r": 8, "p": 1, "salt":
        "cd070814bdcc777e5a5bb62070d7943f"}, "mac":
        "aae45e8794141b9f3a80f524c60398f206dfcae024705b660e1ba1d175d7dc41"}, "id":
        "bbfd0f2f-2390-4d88-9b5e-e1d77c363096", "version": 3}"#,
        r#"{"address": "dB00079cad3e665853Bf766eFe26F4C38cdbdCDA", "crypto": {"cipher":
        "aes-128-ctr", "cipherparams": {"iv": "b6f3fb6527983c261d2b0c21c4b916f7"}, "ciphertext":
        "d8394f28ec374d17b92d53f3ffb8d4b758b516d02e68e5e3519898b02d6a6e68", "kdf": "pbkdf2",
        "kdfparams": {"c": 100000, "dklen": 32, "prf": "hmac-sha256", "salt":
        "c22138aad9b0cbc743dee718cbd737de"}, "mac":
        "1d41eb8023fef641c1c48ac636da18c5992bc533d71872a56bfa9998cdc4f5c3"}, "id":
        "9564a876-cfa1-44d8-80f7-5ee0c61ede05", "version": 3}"#,
    ];
    /// From the tests of geth; password `foobar`.
    const GETH: &str = r#"{"address":"7ef5a6135f1fd6a02593eedc869c6d41d934aef8","crypto":{"cipher":
        "aes-128-ctr","ciphertext":
        "1d0839166e7a15b9c1333fc865d69858b22df26815ccf601b28219b6192974e1","cipherparams":{"iv":
        "8df6caa7ff1b00c4e871f002cb7921ed"},"kdf":"scrypt","kdfparams":{"dklen":32,"n":8,"p":16,
        "r":8,"salt":"e5e6ef3f4ea695f496b643ebd3f75c0aa58ef4070e90c80c5d3fb0241bf1595c"},"mac":
        "6d16dfde774845e4585357f24bce530528bc69f4f84e1e22880d34fa45c273e5"},"id":
        "950077c7-71e3-4c44-a4a1-143919141ed4","version":3}"#;

    #[test]
    fn files_of_geth_and_eth_account_are_opened() {
        for text in ETH_ACCOUNT {
            let account = Keystore::parse(text).unwrap().decrypt("pässword").unwrap();
            assert_eq!(*account.secret(), [0x4c; 32]);
        }
        let geth = Keystore::parse(GETH).unwrap();
        assert_eq!(
            Some(geth.decrypt("foobar").unwrap().address()),
            geth.address()
        );
    }

    #[test]
    fn encryption_round_trips_and_is_randomised() {
        let account = SigningAccount::dev(3);
        let one = Keystore::encrypt(&account, "pässword", LOG_N);
        let two = Keystore::encrypt(&account, "pässword", LOG_N);
        assert_ne!(one.text(), two.text());
        for keystore in [one, two] {
            let read = Keystore::parse(&keystore.text()).unwrap();
            assert_eq!(read.address(), Some(account.address()));
            assert_eq!(
                read.decrypt("pässword").unwrap().address(),
                account.address()
            );
            assert_eq!(read.decrypt("").unwrap_err(), KeystoreError::WrongPassword);
            assert!(!keystore.text().contains(&hex::encode(*account.secret())));
        }
    }

    #[test]
    fn a_new_file_has_the_fields_of_the_specification() {
        let text = Keystore::encrypt(&SigningAccount::dev(0), "p", LOG_N).text();
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["address"], "f39fd6e51aad88f6f4ce6ab8827279cfffb92266");
        assert_eq!(value["version"], 3);
        assert_eq!(value["crypto"]["cipher"], "aes-128-ctr");
        assert_eq!(value["crypto"]["kdf"], "scrypt");
        assert_eq!(value["crypto"]["kdfparams"]["dklen"], 32);
        for (pointer, digits) in [
            ("/crypto/ciphertext", 64),
            ("/crypto/cipherparams/iv", 32),
            ("/crypto/kdfparams/salt", 64),
            ("/crypto/mac", 64),
            ("/id", 36),
        ] {
            let field = value.pointer(pointer).and_then(|field| field.as_str());
            assert_eq!(field.map(str::len), Some(digits), "{pointer} in {text}");
        }
    }

    #[test]
    fn costly_or_invalid_parameters_are_refused() {
        let cases = [
            ("\"n\": 262144", "\"n\": 1099511627776", "too costly"),
            ("\"p\": 8", "\"p\": 4000000", "too costly"),
            ("\"r\": 1", "\"r\": 4294967295", "too costly"),
            ("\"n\": 262144", "\"n\": 262143", "scrypt with"),
            ("\"n\": 262144", "\"n\": 0", "scrypt with"),
            ("\"r\": 1", "\"r\": 0", "scrypt with"),
            ("\"dklen\": 32", "\"dklen\": 16", "derived key of 16"),
            ("aes-128-ctr", "aes-256-gcm", "cipher"),
            ("\"version\": 3", "\"version\": 1", "version 1"),
            ("\"iv\": \"83", "\"iv\": \"", "16 bytes"),
        ];
        for (from, to, why) in cases {
            let text = SPEC_SCRYPT.replace(from, to);
            assert_ne!(text, SPEC_SCRYPT, "{from} is not in the vector");
            let error = Keystore::parse(&text)
                .and_then(|keystore| keystore.decrypt(SPEC_PASSWORD).map(drop))
                .unwrap_err();
            assert!(error.to_string().contains(why), "{to}: {error}");
        }
        let rounds = SPEC_PBKDF2.replace("262144", "4000000000");
        let error = Keystore::parse(&rounds).unwrap().decrypt("x").unwrap_err();
        assert!(error.to_string().contains("too costly"), "{error}");
    }

    #[test]
    fn an_address_that_does_not_match_the_key_is_detected() {
        let other = hex::encode(SigningAccount::dev(1).address());
        let mut keystore = Keystore::encrypt(&SigningAccount::dev(0), "p", LOG_N);
        keystore.address = Some(other);
        let error = keystore.decrypt("p").unwrap_err();
        assert!(matches!(error, KeystoreError::Damaged(_)), "{error}");
    }

    #[test]
    fn a_password_that_was_read_with_a_byte_order_mark_still_opens() {
        let account = SigningAccount::random();
        let keystore = Keystore::encrypt(&account, "\u{feff}green pond", 2);
        assert_eq!(
            keystore.decrypt("green pond").unwrap().address(),
            account.address()
        );
    }

    #[test]
    fn keystores_with_a_31_or_33_byte_secret_and_a_64_byte_derived_key_decrypt() {
        let mut secret = [7; 32];
        secret[0] = 0;
        let account = SigningAccount::from_secret(&secret).unwrap();
        for stored in [secret[1..].to_vec(), [&[0][..], &secret].concat()] {
            let mut keystore = Keystore::encrypt(&account, "p", 2);
            let crypto = &mut keystore.crypto;
            let derived = crypto.kdf.derive("p").unwrap();
            crypto.ciphertext.0 = stored;
            apply_cipher(
                &derived,
                crypto.cipherparams.iv.0[..].try_into().unwrap(),
                &mut crypto.ciphertext.0,
            );
            crypto.mac.0 = mac(&derived, &crypto.ciphertext.0).to_vec();
            let text = keystore.text().replace(r#""dklen":32"#, r#""dklen":64"#);
            assert_eq!(
                Keystore::parse(&text)
                    .unwrap()
                    .decrypt("p")
                    .unwrap()
                    .address(),
                account.address()
            );
        }
    }
}
