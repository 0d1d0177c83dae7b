mod charter;
mod motions;

use super::*;
use crate::{
    ChainId, Epoch, EpochRecord, ForkChange, GenesisAuthorities, Height, KeyPair, QuorumRule,
    SignedRecord, ValidatorSet,
    membership::{PlannedRecordFault, RecordKind, check_pending_record, check_planned},
    recovery::{
        AdoptedBlockExecution, ChainView, DraftSignatureChecks, RecordRejection,
        RecordValidationError, ValidatorSets, restart_record, validate_record,
    },
};

const CHAIN: ChainRef = ChainRef {
    id: ChainId(7),
    genesis_hash: Hash([7; 32]),
};

fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

fn owner_key(owner: u8) -> KeyPair {
    key(100 + owner)
}

fn name(owner: u8) -> OwnerName {
    format!("org{owner}").parse().unwrap()
}

fn member(node: u8) -> Member {
    Member {
        node_id: NodeId::numbered(node.into()),
        public_key: key(node).public(),
        volume_id: VolumeId([node; 16]),
    }
}

fn authorities() -> GenesisAuthorities {
    GenesisAuthorities {
        first_authority_key: Some(key(99).public()),
        offline_keys: None,
    }
}

fn founders() -> Vec<FoundingOwner> {
    let founder = |owner| FoundingOwner {
        name: name(owner),
        key: owner_key(owner).public(),
        validators: vec![key(owner).public()],
    };
    (1..=4).map(founder).collect()
}

fn unowned() -> EpochRecord {
    EpochRecord::genesis(&CHAIN, (1..=4).map(member).collect())
}

fn genesis() -> EpochRecord {
    let mut record = unowned();
    record.ownership = Some(Box::new(
        FoundingOwner::ownership(&founders(), &record.members).unwrap(),
    ));
    record
}

fn set(record: &EpochRecord) -> ValidatorSet {
    ValidatorSet::new(&CHAIN, record, QuorumRule::Byzantine)
}

fn next(old: &EpochRecord) -> EpochRecord {
    EpochRecord {
        number: Epoch(old.number.0 + 1),
        kind: RecordKind::Planned,
        predecessor_hash: old.hash(&CHAIN),
        ownership: old
            .ownership
            .as_deref()
            .map(Ownership::for_next_epoch)
            .map(Box::new),
        ..old.clone()
    }
}

fn owned(record: &mut EpochRecord) -> &mut Ownership {
    record.ownership.as_mut().unwrap()
}

fn seat(record: &mut EpochRecord, position: usize, node: u8, endorser: u8) {
    let endorsement = Endorsement::new(&CHAIN, &member(node), &owner_key(endorser));
    record.members[position] = member(node);
    owned(record).seats[position].entitlement = SeatEntitlement::Endorsed(endorsement.signature);
}

fn vacate(record: &mut EpochRecord, position: usize) {
    record.members[position] = placeholder(&record.predecessor_hash, position);
    owned(record).seats[position].entitlement = SeatEntitlement::Vacant;
}

fn approvals(decision: &ApprovableDecision, owners: &[u8]) -> Vec<Approval> {
    let approve = |owner: &u8| Approval::new(&CHAIN, decision, &owner_key(*owner));
    owners.iter().map(approve).collect()
}

fn approved(record: &EpochRecord, owners: &[u8]) -> SignedRecord {
    let hash = record.hash(&CHAIN);
    SignedRecord {
        approvals: approvals(&ApprovableDecision::Record { hash }, owners),
        ..record.clone().sign(&CHAIN, &key(99))
    }
}

fn judged(old: &EpochRecord, record: &EpochRecord, owners: &[u8]) -> Result<(), OwnerFault> {
    let signed = approved(record, owners);
    check_planned(&CHAIN, &authorities(), &set(old), Height(1), &signed).map_err(
        |fault| match fault {
            PlannedRecordFault::Owners(fault) => fault,
            other => panic!("{other}"),
        },
    )
}

#[test]
fn a_validator_is_replaced_only_by_a_node_and_data_volume_that_its_owner_endorsed() {
    let (old, all) = (genesis(), [1, 2, 3, 4]);
    let mut record = next(&old);
    let refused = Err(OwnerFault::NotEndorsed {
        node: NodeId::numbered(5),
        owner: name(2),
    });
    record.members[1] = member(5);
    assert_eq!(judged(&old, &record, &all), refused);
    seat(&mut record, 1, 5, 1);
    assert_eq!(judged(&old, &record, &all), refused);
    seat(&mut record, 1, 5, 2);
    assert_eq!(judged(&old, &record, &[]), Ok(()));
    record.members[1].volume_id = VolumeId([9; 16]);
    assert_eq!(judged(&old, &record, &[]), refused);

    let mut swapped = next(&old);
    swapped.members.swap(0, 1);
    assert!(matches!(
        judged(&old, &swapped, &all),
        Err(OwnerFault::NotEndorsed { .. })
    ));
}

#[test]
fn governance_changes_need_approval_by_the_owners_of_over_two_thirds_of_the_seats() {
    let old = genesis();
    let changes: [fn(&mut EpochRecord); 6] = [
        |record| record.kind = RecordKind::Params(crate::ParamsChange::Cancel),
        |record| owned(record).owners[3].key = owner_key(9).public(),
        |record| {
            owned(record)
                .owners
                .push(Owner::new(name(5), owner_key(5).public()));
        },
        |record| {
            seat(record, 3, 5, 1);
            owned(record).seats[3].owner = name(1);
        },
        |record| vacate(record, 3),
        |record| record.kind = RecordKind::Fork(ForkChange::Cancel),
    ];
    for (place, change) in changes.into_iter().enumerate() {
        let mut record = next(&old);
        change(&mut record);
        let refused = Err(OwnerFault::NotApproved {
            approving_seats: 2,
            required_seats: 3,
        });
        assert_eq!(judged(&old, &record, &[1, 1, 2, 5, 9]), refused, "{place}");
        assert_eq!(judged(&old, &record, &[1, 2, 3]), Ok(()), "{place}");
        let waits = check_pending_record(
            &CHAIN,
            &authorities(),
            &set(&old),
            Height(1),
            &approved(&record, &[]),
        );
        assert_eq!(waits, Ok(()), "{place}");
    }
}

#[test]
fn withdrawing_a_proposal_needs_no_approval_but_may_not_change_the_owners() {
    let old = genesis();
    let mut record = next(&old);
    record.kind = RecordKind::Params(crate::ParamsChange::Withdraw);
    assert_eq!(judged(&old, &record, &[]), Ok(()));
    owned(&mut record).owners[3].key = owner_key(9).public();
    assert_eq!(judged(&old, &record, &[1, 2, 3]), Err(OwnerFault::Shares));
}

#[test]
fn vacant_seats_must_hold_placeholders_and_leave_enough_validators_for_a_quorum() {
    let old = genesis();
    let mut record = next(&old);
    record.kind = RecordKind::Recovery;
    vacate(&mut record, 3);
    assert_eq!(check_succession(&CHAIN, &set(&old), &record), Ok(()));
    assert_eq!(
        judged(&record, &next(&record), &[]),
        Ok(()),
        "it stays vacant"
    );
    let mut claimed = next(&record);
    owned(&mut claimed).seats[3].entitlement = SeatEntitlement::Held;
    assert!(matches!(
        judged(&record, &claimed, &[]),
        Err(OwnerFault::NotEndorsed { .. })
    ));

    let mut moved = next(&record);
    moved.members[1] = record.members[3].clone();
    owned(&mut moved).seats[1].entitlement = SeatEntitlement::Vacant;
    seat(&mut moved, 3, 5, 4);
    let found = judged(&record, &moved, &[4]);
    assert!(
        matches!(found, Err(OwnerFault::Placeholder { .. })),
        "the vacancy moved to another owner"
    );

    let mut keyed = record.clone();
    keyed.members[3].public_key = key(5).public();
    let found = check_succession(&CHAIN, &set(&old), &keyed);
    assert!(matches!(found, Err(OwnerFault::Placeholder { .. })));
    vacate(&mut record, 2);
    let too_many = OwnerFault::Vacancies {
        occupied_seats: 2,
        quorum: 3,
    };
    assert_eq!(check_succession(&CHAIN, &set(&old), &record), Err(too_many));
}

#[test]
fn a_record_that_forges_duplicates_or_drops_an_owners_revocation_of_a_node_is_refused() {
    let old = genesis();
    let refused = Err(OwnerFault::Revocations { owner: name(2) });
    let revoke = |signer| Revocation::new(&CHAIN, key(5).public(), &owner_key(signer));
    let mut record = next(&old);
    for wrong in [vec![revoke(1)], vec![revoke(2), revoke(2)]] {
        owned(&mut record).owners[1].node_revocations = wrong;
        assert_eq!(judged(&old, &record, &[]), refused);
    }
    owned(&mut record).owners[1].node_revocations = vec![revoke(2)];
    assert_eq!(judged(&old, &record, &[]), Ok(()));

    let mut later = next(&record);
    seat(&mut later, 1, 5, 2);
    assert!(matches!(
        judged(&record, &later, &[]),
        Err(OwnerFault::NotEndorsed { .. })
    ));
    owned(&mut later).owners[1].node_revocations.clear();
    assert_eq!(judged(&record, &later, &[1, 2, 3, 4]), refused);
}

#[test]
fn a_chain_gains_owners_only_by_an_approved_regular_epoch_change_and_never_loses_them() {
    let old = unowned();
    let mut record = next(&old);
    record.ownership = genesis().ownership;
    assert!(matches!(
        judged(&old, &record, &[1]),
        Err(OwnerFault::NotApproved { .. })
    ));
    assert_eq!(judged(&old, &record, &[1, 2, 3]), Ok(()));
    let mut without = next(&record);
    without.ownership = None;
    assert_eq!(
        judged(&record, &without, &[1, 2, 3, 4]),
        Err(OwnerFault::Unowned)
    );
    for kind in [
        RecordKind::Recovery,
        RecordKind::Forced,
        RecordKind::Restart,
    ] {
        record.kind = kind;
        assert_eq!(
            check_succession(&CHAIN, &set(&old), &record),
            Err(OwnerFault::Shares)
        );
    }
}

#[test]
fn consent_to_data_loss_needs_a_supermajority_of_owners_for_the_lost_epoch() {
    let lost = set(&genesis());
    let mut signed = approved(&next(&genesis()), &[]);
    signed.record.kind = RecordKind::Forced;
    let table = [
        (0, &[1, 2, 3][..], true),
        (0, &[1, 2], false),
        (1, &[1, 2, 3], false),
    ];
    for (epoch, owners, consents) in table {
        signed.approvals = approvals(
            &ApprovableDecision::DataLoss {
                lost_epoch: Epoch(epoch),
            },
            owners,
        );
        assert_eq!(
            authorities().has_data_loss_consent(&CHAIN, &signed, &lost),
            consents
        );
    }
    assert!(!authorities().may_stop(&key(1).public(), &lost));
}

struct NoLedger;

impl DraftSignatureChecks for NoLedger {}

impl AdoptedBlockExecution for NoLedger {
    type Executed = ();
    type Error = ();

    fn hash(&self, _: &[u8]) -> Result<Hash, crate::recovery::AdoptedBlockFault> {
        unreachable!("a restart adopts no block")
    }

    fn execute(
        &self,
        _: &[u8],
    ) -> Result<crate::recovery::ExecutedAdoptedBlock<()>, RecordValidationError<()>> {
        unreachable!("a restart adopts no block")
    }
}

#[test]
fn a_chain_restart_needs_the_owners_to_approve_it_and_to_endorse_its_validators() {
    let validators = std::sync::Arc::new(set(&genesis()));
    let base = (Height(7), Hash([1; 32]));
    let placed = |head, signed: &SignedRecord| {
        let view = ChainView {
            chain: &CHAIN,
            authorities: &authorities(),
            head_height: Height(head),
            head_hash: base.1,
            validators: &validators,
            previous_validators: None,
            recent_validator_sets: &ValidatorSets::from([(Epoch(0), set(&genesis()))]),
            block_hash_at: &|_| None,
        };
        match validate_record(&view, signed, None, &NoLedger) {
            Ok(_) => "placed",
            Err(RecordValidationError::Rejected(why)) => RecordRejection::code(&why),
            Err(RecordValidationError::Storage(())) => "storage",
        }
    };
    let mut record = restart_record(&validators, base, (5..=8).map(member).collect());
    assert_eq!(placed(7, &approved(&record, &[1, 2, 3])), "restart_owners");
    assert_eq!(placed(8, &approved(&record, &[1])), "restart_chain_goes_on");
    record.ownership = genesis().ownership;
    assert_eq!(placed(7, &approved(&record, &[1, 2, 3])), "restart_owners");
    for owner in 1..=4 {
        seat(&mut record, usize::from(owner) - 1, owner + 4, owner);
    }
    assert_eq!(placed(7, &approved(&record, &[1, 2])), "restart_owners");
    assert_eq!(placed(7, &approved(&record, &[1, 2, 3])), "placed");
    assert_eq!(
        placed(8, &approved(&record, &[1, 2])),
        "restart_chain_goes_on"
    );
    assert_eq!(placed(8, &approved(&record, &[1, 2, 3])), "conflict_above");
}

#[test]
fn a_forced_recovery_of_an_epoch_before_the_chain_had_owners_is_refused_without_stopping_the_node()
{
    let old = unowned();
    let mut first = next(&old);
    first.ownership = genesis().ownership;
    let validators = std::sync::Arc::new(set(&first));
    let view = ChainView {
        chain: &CHAIN,
        authorities: &authorities(),
        head_height: Height(8),
        head_hash: Hash([1; 32]),
        validators: &validators,
        previous_validators: None,
        recent_validator_sets: &ValidatorSets::from([
            (Epoch(0), set(&old)),
            (Epoch(1), set(&first)),
        ]),
        block_hash_at: &|_| None,
    };
    let mut record = restart_record(
        &set(&old),
        (Height(3), Hash([3; 32])),
        (5..=8).map(member).collect(),
    );
    record.kind = RecordKind::Forced;
    // Refused for its predecessor, before any statement or acknowledgement could make it a conflict.
    let found = validate_record(&view, &approved(&record, &[]), None, &NoLedger).map(drop);
    assert!(
        matches!(&found, Err(RecordValidationError::Rejected(why)) if why.code() == "predecessor"),
        "{found:?}"
    );
}

#[test]
fn founders_must_have_distinct_keys_and_list_each_validator_exactly_once() {
    let members = unowned().members;
    let with = |change: fn(&mut Vec<FoundingOwner>)| {
        let mut founders = founders();
        change(&mut founders);
        FoundingOwner::ownership(&founders, &members).unwrap_err()
    };
    assert_eq!(with(|all| all.truncate(3)), OwnerFault::Unowned);
    let twice = with(|all| all[1].validators.push(key(1).public()));
    assert_eq!(twice, OwnerFault::NoValidator { owner: name(2) });
    let shared = OwnerFault::Shared { owner: name(2) };
    assert_eq!(with(|all| all[1].key = all[0].key), shared);
    assert_eq!(with(|all| all[1].key = key(2).public()), shared);

    let line = format!("org1, {}, {}", owner_key(1).public(), key(1).public());
    assert_eq!(line.parse(), Ok(founders().remove(0)));
    for bad in ["", "org1", "org1,0x00", &line.replace("org1", "Org 1")] {
        assert!(bad.parse::<FoundingOwner>().is_err(), "{bad}");
    }
}

#[test]
fn ownership_is_encoded_behind_a_reserved_tag_and_adds_no_bytes_when_absent() {
    let plain = unowned();
    let fields = (
        plain.number,
        &plain.kind,
        plain.predecessor_hash,
        &plain.members,
        plain.starts_after_height,
        plain.expiry_height,
        &plain.lost_epoch_handover,
    );
    assert_eq!(
        borsh::to_vec(&plain).unwrap(),
        borsh::to_vec(&fields).unwrap()
    );
    let fields = (
        Epoch(0),
        plain.hash(&CHAIN),
        QuorumRule::Byzantine,
        &plain.members,
    );
    assert_eq!(
        borsh::to_vec(&set(&plain)).unwrap(),
        borsh::to_vec(&fields).unwrap()
    );

    let record = genesis();
    let bytes = borsh::to_vec(&record).unwrap();
    assert_eq!(bytes[8], 7);
    assert!(RecordKind::deserialize_reader(&mut &bytes[8..]).is_err());
    assert!(QuorumRule::deserialize_reader(&mut &bytes[8..]).is_err());
    assert_eq!(borsh::from_slice::<EpochRecord>(&bytes).unwrap(), record);
    let stored = borsh::to_vec(&set(&record)).unwrap();
    assert_eq!(
        borsh::from_slice::<ValidatorSet>(&stored).unwrap(),
        set(&record)
    );
}
