//! Tests that data decrypts only with its password, and that damage is distinguished from a wrong
//! password.

use super::*;

#[test]
fn data_decrypts_only_with_the_same_password_and_purpose() {
    let data = b"a secret of some length";
    let bytes = encrypt(EncryptionPurpose::Key, "password", data);
    assert_eq!(bytes.len(), data.len() + OVERHEAD_BYTES);
    assert!(!bytes.windows(8).any(|part| part == &data[..8]));
    let read = |purpose, password| decrypt(purpose, password, &bytes).map(|data| data.to_vec());
    assert_eq!(read(EncryptionPurpose::Key, "password"), Ok(data.to_vec()));
    assert_eq!(
        read(EncryptionPurpose::Key, "Password"),
        Err(DecryptError::WrongPassword)
    );
    assert_eq!(
        read(EncryptionPurpose::Backup, "password"),
        Err(DecryptError::WrongPassword)
    );
    let again = encrypt(EncryptionPurpose::Key, "password", data);
    assert_ne!(bytes, again, "salt and nonce are new each time");
}

#[test]
fn damaged_newer_or_foreign_data_is_not_reported_as_a_wrong_password() {
    let bytes = encrypt(EncryptionPurpose::Backup, "password", b"data");
    for at in [MAGIC.len() + 1, bytes.len() / 2, bytes.len() - 1] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        let read = decrypt(EncryptionPurpose::Backup, "password", &damaged);
        assert_eq!(read.err(), Some(DecryptError::Damaged), "byte {at}");
    }
    for length in [MAGIC.len(), MAGIC.len() + 1, 60, bytes.len() - 1] {
        let read = decrypt(EncryptionPurpose::Backup, "password", &bytes[..length]);
        assert_eq!(read.err(), Some(DecryptError::Damaged), "{length} bytes");
    }
    let mut newer = bytes.clone();
    newer[MAGIC.len()] = VERSION + 1;
    let read = decrypt(EncryptionPurpose::Backup, "password", &newer);
    assert_eq!(read.err(), Some(DecryptError::NewerVersion(VERSION + 1)));
    let read = decrypt(EncryptionPurpose::Backup, "password", b"PK\x03\x04");
    assert_eq!(read.err(), Some(DecryptError::UnknownFormat));
}

#[test]
fn truncated_data_with_a_valid_checksum_is_reported_as_damaged() {
    let mut bytes = MAGIC.to_vec();
    bytes.push(VERSION);
    bytes.extend_from_slice(&[0; 20]);
    let checksum = Sha256::digest(&bytes);
    bytes.extend_from_slice(&checksum);
    let read = decrypt(EncryptionPurpose::Key, "password", &bytes);
    assert_eq!(read.err(), Some(DecryptError::Damaged));
}

#[test]
fn data_encrypted_with_a_byte_order_mark_in_the_password_decrypts_without_the_mark() {
    let bytes = encrypt(EncryptionPurpose::Key, "\u{feff}green pond", b"seed");
    assert_eq!(
        *decrypt(EncryptionPurpose::Key, "green pond", &bytes).unwrap(),
        b"seed"
    );
}
