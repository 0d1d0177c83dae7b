use super::*;
use crate::{
    ChainId, Epoch, EpochRecord, KeyPair,
    registry_api::{Directive, SignedDirective},
};

const CHAIN: ChainRef = ChainRef {
    id: ChainId(7),
    genesis_hash: Hash([0xaa; 32]),
};

fn record(number: u64) -> EpochRecord {
    EpochRecord {
        number: Epoch(number),
        ..EpochRecord::genesis(&CHAIN, Vec::new())
    }
}

fn directive(number: u64, directive: Directive) -> SignedDirective {
    SignedDirective::unsigned(CHAIN.id.0, PublicKey([1; 32]), number, directive)
}

#[test]
fn short_forms_of_records_and_directives_match_their_golden_bytes() {
    let golden = |kind: &[u8], long: &[u8]| {
        let (number, digest) = (5_u64.to_le_bytes(), Hash::sha256(long).0);
        [&b"axolotl/short/1\0"[..], kind, &number, &digest].concat()
    };
    let (id, record) = (7_u64.to_le_bytes(), record(5));
    let short = record.signable(&CHAIN).bytes(SignatureForm::Short);
    let kind = [&[0][..], &id, &[0xaa; 32]].concat();
    assert_eq!(short, golden(&kind, &record.sign_bytes(&CHAIN)));
    assert_eq!(short.len(), 97);
    assert_eq!(
        ShortSigningPayload::parse(&short)
            .unwrap()
            .full_payload_digest,
        record.hash(&CHAIN)
    );
    assert_eq!(ShortSigningPayload::parse(&[short, vec![0]].concat()), None);

    let probe = directive(5, Directive::Probe);
    assert_eq!(
        probe.signable().bytes(SignatureForm::Short),
        golden(&[&[1][..], &id].concat(), &probe.sign_bytes())
    );
}

#[test]
fn a_long_or_short_form_signature_verifies_only_for_the_signed_message() {
    let key = KeyPair::from_seed(&[9; 32]);
    let elsewhere = ChainRef {
        genesis_hash: Hash([0xbb; 32]),
        ..CHAIN
    };
    let other_content = EpochRecord {
        predecessor_hash: Hash([1; 32]),
        ..record(5)
    };
    let all = [
        record(5).signable(&CHAIN),
        record(6).signable(&CHAIN),
        record(5).signable(&elsewhere),
        other_content.signable(&CHAIN),
        directive(5, Directive::Probe).signable(),
        directive(6, Directive::Probe).signable(),
        directive(5, Directive::KeepHistory).signable(),
    ];
    for form in [SignatureForm::Long, SignatureForm::Short] {
        for (signed, message) in all.iter().enumerate() {
            let signature = key.sign(&message.clone().bytes(form));
            for (shown, other) in all.iter().enumerate() {
                let expected = (signed == shown).then_some(form);
                assert_eq!(other.verify(&key.public(), &signature), expected);
            }
        }
    }
}

#[test]
fn a_signature_over_a_short_form_with_the_wrong_record_number_is_invalid() {
    let key = KeyPair::from_seed(&[9; 32]);
    let lie = ShortSigningPayload {
        subject: SignedMessageSubject::Record(CHAIN),
        epoch_or_directive_number: 6,
        full_payload_digest: record(5).hash(&CHAIN),
    };
    let signature = key.sign(&sign_bytes(domain::SHORT, &lie));
    for number in [5, 6] {
        let signed = record(number).with_signature(signature);
        assert!(!signed.verify(&CHAIN, &key.public()));
    }
}

#[test]
fn a_test_message_for_an_external_signer_has_the_requested_size_and_is_no_valid_directive() {
    let probe = SignedDirective::probe_bytes(5_000);
    assert_eq!(probe.len(), 5_000);
    let content = &mut probe.strip_prefix(domain::DIRECTIVE).unwrap();
    assert!(<(u64, PublicKey, u64, Directive)>::deserialize(content).is_err());
}
