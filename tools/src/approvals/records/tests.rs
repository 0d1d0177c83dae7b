use axolotl_common::{ChainId, EpochRecord, Height, KeyPair};

use super::*;

fn chain(genesis: u8) -> ChainRef {
    ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([genesis; 32]),
    }
}

#[test]
fn an_epoch_number_is_reserved_for_only_one_record() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let signs = |genesis, number, head| {
        let chain = chain(genesis);
        let record = EpochRecord {
            number: Epoch(number),
            starts_after_height: Height(head),
            ..EpochRecord::genesis(&chain, Vec::new())
        };
        let records = RecordsArgs::default();
        records
            .reserve_epoch(&key, &chain, record.number, record.hash(&chain))
            .is_ok()
    };
    assert!(signs(1, 5, 100));
    assert!(signs(1, 5, 100), "the registry asked again");
    assert!(!signs(1, 5, 101), "a second record of one number");
    assert!(signs(1, 6, 101) && signs(2, 5, 101));
}

#[test]
fn an_appointment_number_is_reserved_for_only_one_authority_key_per_chain() {
    let dir = tempfile::tempdir().unwrap();
    let records = RecordsArgs {
        signed_records_dir: Some(dir.path().join("elsewhere")),
    };
    let appoints = |genesis, generation, seed| {
        let appointment = Appointment {
            authority_generation: generation,
            authority_key: KeyPair::from_seed(&[seed; 32]).public(),
            approvals: Vec::new(),
        };
        let key = Path::new("/read-only/key");
        let reserved = records.reserve_generation(key, &chain(genesis), &appointment);
        reserved.is_ok()
    };
    assert!(appoints(1, 1, 10));
    assert!(appoints(1, 1, 10), "the file of the decision was lost");
    assert!(!appoints(1, 1, 11), "a second authority of one generation");
    assert!(appoints(1, 2, 11) && appoints(2, 1, 11));
}
