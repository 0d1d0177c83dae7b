use super::*;
use crate::{
    Approval, Epoch, EpochRecord, Hash, Height, PublicKey, Signature,
    membership::RecordKind,
    recovery::{Ballot, RegistryStart, StartId},
};

fn signed() -> SignedRecord {
    let record = EpochRecord {
        number: Epoch(3),
        kind: RecordKind::Recovery,
        predecessor_hash: Hash([1; 32]),
        members: Vec::new(),
        starts_after_height: Height(9),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    };
    record.with_signature(Signature([2; 64]))
}

#[test]
fn records_and_proofs_decode_from_the_legacy_and_the_current_encoding() {
    let signed = signed();
    let legacy = borsh::to_vec(&(
        &signed.record,
        signed.authority_signature,
        &signed.draft_acknowledgements,
    ));
    for bytes in [legacy.unwrap(), borsh::to_vec(&signed).unwrap()] {
        assert_eq!(decode_record(&bytes).unwrap(), signed);
        let proof = decode_proof(&[&[1], &bytes[..]].concat()).unwrap();
        assert_eq!(proof.record(), Some(&signed));
        assert!(decode_record(&bytes[..bytes.len() - 1]).is_err());
    }
}

#[test]
fn a_record_with_a_truncated_approval_is_not_mistaken_for_the_legacy_encoding() {
    let mut signed = signed();
    signed.approvals.push(Approval {
        signer_key: PublicKey([3; 32]),
        signature: Signature([4; 64]),
    });
    let bytes = borsh::to_vec(&signed).unwrap();
    assert!(decode_record(&bytes[..bytes.len() - MISSING_FIELDS.len()]).is_err());
}

#[test]
fn recovery_promises_decode_from_the_legacy_and_the_current_encoding() {
    let start = RegistryStart {
        start_number: 1,
        id: StartId([0; 16]),
    };
    let met = PromisesToRegistry::default()
        .accept_registry(&[start], false)
        .unwrap();
    let promised = met
        .promise(&Ballot {
            opening_registry_run: start,
            attempt_number: 4,
        })
        .unwrap();
    for promises in [PromisesToRegistry::default(), met, promised] {
        let legacy = borsh::to_vec(&(promises.accepted_registry_run, promises.promised_ballot));
        for bytes in [legacy.unwrap(), borsh::to_vec(&promises).unwrap()] {
            assert_eq!(decode_promises(&bytes).unwrap(), promises);
        }
    }
}
