use axolotl_common::{
    Epoch, Hash, KeyPair, Member, NodeId, ParamsSchedule, QuorumRule, VolumeId,
    genesis::ConsensusTiming,
    params::{ParamsRequest, ParamsUpdate},
};

use super::*;

const CHAIN: ChainRef = ChainRef {
    id: ChainId(7),
    genesis_hash: Hash([7; 32]),
};

fn floor(wei: u64) -> RecordKind {
    let values = ParamsUpdate {
        base_fee_floor: Some(wei),
        ..ParamsUpdate::default()
    };
    RecordKind::Params(ParamsChange::Set(Box::new(ParamsRequest {
        new_values: values,
        activation_height: None,
    })))
}

fn report() -> PendingRecordReport {
    let key = KeyPair::from_seed(&[1; 32]);
    let member = Member {
        node_id: NodeId::numbered(1),
        public_key: key.public(),
        volume_id: VolumeId([1; 16]),
    };
    let predecessor = EpochRecord::genesis(&CHAIN, vec![member]);
    let old = ValidatorSet::new(&CHAIN, &predecessor, QuorumRule::Byzantine);
    let record = EpochRecord {
        number: Epoch(1),
        kind: floor(18_000_000_000_000_000_000),
        predecessor_hash: old.record_hash(),
        ..predecessor.clone()
    };
    let signed = record.sign(&CHAIN, &key);
    let mut report = PendingRecordReport::new(&signed, signed.record.hash(&CHAIN), &old, None);
    report.offline_review_data = Some(Box::new(OfflineRecordReviewData {
        chain_id: 7,
        genesis_hash: CHAIN.genesis_hash,
        signed_record: signed,
        predecessor_record: predecessor,
        params_before_record: ParamsSchedule::default(),
        quorum_rule: old.rule(),
        consensus_timing: ConsensusTiming::default(),
        offline_keys: None,
    }));
    report
}

#[test]
fn a_review_shows_the_values_in_the_epoch_record_not_those_that_the_node_claims() {
    let claimed = PendingRecordReport {
        params_change: floor(1).params().cloned(),
        ..report()
    };
    let reviewed = VerifiedChange::try_from(claimed).unwrap();
    let text = reviewed.describe();
    assert!(
        text.contains("base-fee-floor: 1000000000wei -> 18000000000000000000wei"),
        "{text}"
    );
    assert!(text.contains("at least 378000 ether"), "{text}");
    assert_eq!(
        serde_json::from_str::<PendingRecordReport>(&serde_json::to_string(&reviewed).unwrap())
            .unwrap(),
        report()
    );
}

#[test]
fn a_record_that_does_not_match_its_hash_is_refused() {
    let edits: [fn(&mut OfflineRecordReviewData); 3] = [
        |review| review.signed_record.record.kind = floor(1),
        |review| review.predecessor_record.members.clear(),
        |review| review.chain_id = 8,
    ];
    for edit in edits {
        let mut altered = report();
        edit(altered.offline_review_data.as_mut().unwrap());
        assert!(
            VerifiedChange::try_from(altered)
                .unwrap_err()
                .to_string()
                .contains("do not match its hash")
        );
    }
    assert!(
        VerifiedChange::try_from(PendingRecordReport {
            offline_review_data: None,
            ..report()
        })
        .is_err()
    );
}
