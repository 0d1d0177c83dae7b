use super::*;

const PASSWORD: &str = "a password";

#[test]
fn only_its_password_opens_a_key_and_only_within_the_memory_limit() {
    let key = ArchiveKey::generate(Hash([1; 32]));
    let file = key.lock(PASSWORD);

    let opened = ArchiveKey::unlock(&file, PASSWORD, WORK_FACTOR).unwrap();
    assert_eq!(
        (opened.genesis_hash, opened.fingerprint()),
        (key.genesis_hash, key.fingerprint())
    );
    assert!(matches!(
        ArchiveKey::unlock(&file, "another", WORK_FACTOR),
        Err(UnlockError::Password)
    ));
    assert!(matches!(
        ArchiveKey::unlock(&file, PASSWORD, WORK_FACTOR - 1),
        Err(UnlockError::Unreadable(_))
    ));
}

#[test]
fn another_secret_under_the_same_password_is_no_key() {
    let mut recipient = scrypt::Recipient::new(PASSWORD.into());
    recipient.set_work_factor(2);
    let file = age::encrypt(&recipient, b"another secret").unwrap();

    assert!(matches!(
        ArchiveKey::unlock(&file, PASSWORD, WORK_FACTOR),
        Err(UnlockError::Format)
    ));
}
