use super::*;
use crate::{
    ChainId, Epoch, EpochRecord, KeyPair,
    registry_api::{Directive, SignedDirective},
};

const CHAIN: ChainRef = ChainRef {
    id: ChainId(7),
    genesis: Hash([0xaa; 32]),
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
fn the_bytes_are_those_of_the_protocol() {
    let golden = |kind: &[u8], long: &[u8]| {
        let (number, digest) = (5_u64.to_le_bytes(), Hash::sha256(long).0);
        [&b"axolotl/short/1\0"[..], kind, &number, &digest].concat()
    };
    let (id, record) = (7_u64.to_le_bytes(), record(5));
    let short = record.signable(&CHAIN).bytes(Form::Short);
    let kind = [&[0][..], &id, &[0xaa; 32]].concat();
    assert_eq!(short, golden(&kind, &record.sign_bytes(&CHAIN)));
    assert_eq!(short.len(), 97);
    assert_eq!(
        ShortForm::parse(&short).unwrap().digest,
        record.hash(&CHAIN)
    );
    assert_eq!(ShortForm::parse(&[short, vec![0]].concat()), None);

    let probe = directive(5, Directive::Probe);
    assert_eq!(
        probe.signable().bytes(Form::Short),
        golden(&[&[1][..], &id].concat(), &probe.sign_bytes())
    );
}

#[test]
fn a_signature_in_either_form_fits_one_message_alone() {
    let key = KeyPair::from_seed(&[9; 32]);
    let elsewhere = ChainRef {
        genesis: Hash([0xbb; 32]),
        ..CHAIN
    };
    let other_content = EpochRecord {
        succeeds: Hash([1; 32]),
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
    for form in [Form::Long, Form::Short] {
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
fn a_signer_that_lies_about_the_number_gets_no_valid_record() {
    let key = KeyPair::from_seed(&[9; 32]);
    let lie = ShortForm {
        subject: Subject::Record(CHAIN),
        number: 6,
        digest: record(5).hash(&CHAIN),
    };
    let signature = key.sign(&sign_bytes(domain::SHORT, &lie));
    for number in [5, 6] {
        let signed = record(number).with_signature(signature);
        assert!(!signed.verify(&CHAIN, &key.public()));
    }
}

#[test]
fn a_probe_has_its_size_and_is_no_directive() {
    let probe = SignedDirective::probe_bytes(5_000);
    assert_eq!(probe.len(), 5_000);
    let content = &mut probe.strip_prefix(domain::DIRECTIVE).unwrap();
    assert!(<(u64, PublicKey, u64, Directive)>::deserialize(content).is_err());
}
