//! Encrypted data comes back with its password only, and damage is distinguished from a wrong password.

use super::*;

#[test]
fn data_comes_back_with_its_password_and_for_its_purpose_only() {
    let data = b"a secret of some length";
    let bytes = encrypt(Purpose::Key, "password", data);
    assert_eq!(bytes.len(), data.len() + ADDED_BYTES);
    assert!(!bytes.windows(8).any(|part| part == &data[..8]));
    let read = |purpose, password| decrypt(purpose, password, &bytes).map(|data| data.to_vec());
    assert_eq!(read(Purpose::Key, "password"), Ok(data.to_vec()));
    assert_eq!(read(Purpose::Key, "Password"), Err(DecryptError::Password));
    assert_eq!(
        read(Purpose::BackUp, "password"),
        Err(DecryptError::Password)
    );
    let again = encrypt(Purpose::Key, "password", data);
    assert_ne!(bytes, again, "salt and nonce are new each time");
}

#[test]
fn damage_is_found_before_the_password_is_tried() {
    let bytes = encrypt(Purpose::BackUp, "password", b"data");
    for at in [MAGIC.len() + 1, bytes.len() / 2, bytes.len() - 1] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        let read = decrypt(Purpose::BackUp, "password", &damaged);
        assert_eq!(read.err(), Some(DecryptError::Damaged), "byte {at}");
    }
    for length in [MAGIC.len(), MAGIC.len() + 1, 60, bytes.len() - 1] {
        let read = decrypt(Purpose::BackUp, "password", &bytes[..length]);
        assert_eq!(read.err(), Some(DecryptError::Damaged), "{length} bytes");
    }
    let mut newer = bytes.clone();
    newer[MAGIC.len()] = VERSION + 1;
    let read = decrypt(Purpose::BackUp, "password", &newer);
    assert_eq!(read.err(), Some(DecryptError::Newer(VERSION + 1)));
    let read = decrypt(Purpose::BackUp, "password", b"PK\x03\x04");
    assert_eq!(read.err(), Some(DecryptError::Foreign));
}

#[test]
fn short_data_with_a_right_checksum_is_damaged() {
    let mut bytes = MAGIC.to_vec();
    bytes.push(VERSION);
    bytes.extend_from_slice(&[0; 20]);
    let checksum = Sha256::digest(&bytes);
    bytes.extend_from_slice(&checksum);
    let read = decrypt(Purpose::Key, "password", &bytes);
    assert_eq!(read.err(), Some(DecryptError::Damaged));
}

#[test]
fn what_was_encrypted_with_a_byte_order_mark_opens_without_it() {
    let bytes = encrypt(Purpose::Key, "\u{feff}green pond", b"seed");
    assert_eq!(
        *decrypt(Purpose::Key, "green pond", &bytes).unwrap(),
        b"seed"
    );
}
