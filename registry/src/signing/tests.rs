use std::{fs, os::unix::fs::symlink, path::Path};

use axolotl_common::tokens::TokenId;

use super::*;

fn key() -> KeyPair {
    KeyPair::from_seed(&[9; 32])
}

/// Returns a command that runs this shell script.
fn command(dir: &Path, script: &str) -> SigningCommand {
    let program = dir.join("sign");
    if !program.exists() {
        symlink(std::path::absolute("tests/sign.sh").unwrap(), &program).unwrap();
    }
    fs::write(dir.join("script"), script).unwrap();
    SigningCommand::new(program, key().public())
}

#[tokio::test]
async fn a_signature_from_the_external_signer_is_accepted_only_if_it_verifies() {
    let dir = tempfile::tempdir().unwrap();
    let signature = key().sign(b"message");
    let good = command(dir.path(), &format!("cat >/dev/null; echo {signature}"));
    assert_eq!(good.sign(b"message").await, Ok(signature));
    let other = good.sign(b"another message").await.unwrap_err();
    assert!(matches!(other, SigningFault::OtherKey { .. }), "{other}");
}

#[tokio::test]
async fn an_external_signer_that_fails_is_missing_or_prints_no_signature_gives_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let code = |fault: &SigningFault| <&'static str>::from(fault);
    for (script, expected) in [
        ("echo no key >&2; exit 3", "signer_failed"),
        ("echo hello", "signer_no_signature"),
        // More than is read, to both outputs.
        ("yes; yes >&2; exit 0", "signer_no_signature"),
        ("exit 0", "signer_no_signature"),
    ] {
        let long = vec![7; 1 << 20];
        let fault = command(dir.path(), script).sign(&long).await.unwrap_err();
        assert_eq!(code(&fault), expected, "{script}: {fault}");
    }
    let missing = SigningCommand::new(dir.path().join("missing"), key().public());
    let fault = missing.sign(b"message").await.unwrap_err();
    assert_eq!(code(&fault), "signer_not_started", "{fault}");
}

#[tokio::test]
async fn an_external_signer_derives_the_same_ca_and_tokens_as_the_local_key() {
    let dir = tempfile::tempdir().unwrap();
    let [tokens, ca] = [domain::TOKEN_KEY, domain::CA_KEY].map(|message| key().sign(message));
    let script = format!("if grep -q ca-key; then echo {ca}; else echo {tokens}; fi");
    let derived = command(dir.path(), &script).derive().await.unwrap();
    let own = AuthorityDerivedKeys::of(&key());
    assert_eq!(derived.ca.hash(), own.ca.hash());
    let reveal =
        |derived: &AuthorityDerivedKeys| derived.token_key.token(TokenId::Issued([1; 8])).reveal();
    assert_eq!(*reveal(&derived), *reveal(&own));
}
