use axolotl_common::{
    ChainId, ChainRef, Hash, KeyPair, PublicKey, key_file,
    registry_api::{Directive, SignedDirective},
    short_form::SignatureForm,
};
use clap::Parser;

use super::*;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: SignArgs,
}

#[test]
fn only_one_record_per_epoch_is_signed_in_either_form_and_bare_digests_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("key");
    std::fs::write(
        &file,
        &*key_file::write(&KeyPair::from_seed(&[1; 32]), None),
    )
    .unwrap();
    let Command { args } = Command::parse_from(["sign", "--key", file.to_str().unwrap()]);
    let signs = |bytes: &[u8]| signature(&args, bytes).is_ok();
    let chain = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };
    let record = |number, content| EpochRecord {
        number: Epoch(number),
        predecessor_hash: Hash([content; 32]),
        ..EpochRecord::genesis(&chain, Vec::new())
    };
    let forms = [SignatureForm::Long, SignatureForm::Short];
    for (number, first) in (1..).zip(forms) {
        let bytes = |content, form| record(number, content).signable(&chain).bytes(form);
        assert!(signs(&bytes(1, first)));
        for form in forms {
            assert!(signs(&bytes(1, form)) && !signs(&bytes(2, form)));
        }
    }
    let digest = record(9, 1).hash(&chain).0;
    assert!(!signs(&digest) && !signs(&[domain::SHORT, &digest].concat()));
    let directive = SignedDirective::unsigned(7, PublicKey([2; 32]), 1, Directive::Probe);
    assert!(signs(&directive.signable().bytes(SignatureForm::Short)));
    assert!(signs(&SignedDirective::probe_bytes(9_000)) && signs(domain::HOLD));
}
