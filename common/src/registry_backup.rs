//! The encrypted backup of a registry. Its plaintext is the seed of the authority key, followed by
//! a JSON document with the store.
//!
//! The seed is binary and outside the document, so that it never becomes part of a string.

use zeroize::Zeroizing;

use crate::{
    crypto::KeyPair,
    encrypted::{self, DecryptError, EncryptionPurpose},
};

const SEED_BYTES: usize = 32;
/// Stored instead of the seed if an external signing program holds the authority key.
const NO_SEED: [u8; SEED_BYTES] = [0; SEED_BYTES];

/// Returns the encrypted backup of an authority key and a store in JSON.
pub fn encrypt(password: &str, key: Option<&KeyPair>, json: &[u8]) -> Vec<u8> {
    let mut data = Zeroizing::new(Vec::with_capacity(SEED_BYTES + json.len()));
    match key {
        Some(key) => data.extend_from_slice(key.seed().as_slice()),
        None => data.extend_from_slice(&NO_SEED),
    }
    data.extend_from_slice(json);
    encrypted::encrypt(EncryptionPurpose::Backup, password, &data)
}

/// Returns the authority key of a backup, if it has one, and its JSON document.
///
/// # Errors
/// When the bytes are not a backup, are damaged, or were encrypted with another password.
pub fn decrypt(password: &str, bytes: &[u8]) -> Result<(Option<KeyPair>, Vec<u8>), DecryptError> {
    let data = encrypted::decrypt(EncryptionPurpose::Backup, password, bytes)?;
    let (seed, json) = data
        .split_first_chunk::<SEED_BYTES>()
        .ok_or(DecryptError::Damaged)?;
    let key = (*seed != NO_SEED).then(|| KeyPair::from_seed(seed));
    Ok((key, json.to_vec()))
}
