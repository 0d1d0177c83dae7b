use super::*;
use crate::{
    Appointment, LastObeyedAuthority, OfflineKeys, ParamsChange, Round, VoteKind,
    authority::MAX_GENERATION_STEP,
    legacy::decode_promises,
    membership::follow_owners,
    recovery::{
        Ballot, DraftAcknowledgement, EpochHandover, PromisesToRegistry, RegistryStart,
        SealStatement, SealStatementLock, StartId,
    },
    votes::{PolkaCertificate, Vote},
};

const APPOINTEE: u8 = 98;

fn chartered() -> EpochRecord {
    let mut record = genesis();
    owned(&mut record).charter = Some(OwnersCharter::default());
    record
}

fn charter(record: &mut EpochRecord) -> &mut OwnersCharter {
    owned(record).charter.as_mut().unwrap()
}

fn appoint(under: &EpochRecord, generation: u64, owners: &[u8]) -> Appointment {
    let blank = Appointment {
        authority_generation: generation,
        authority_key: key(APPOINTEE).public(),
        approvals: Vec::new(),
    };
    Appointment {
        approvals: approvals(&blank.decision_of_owners(under.charter().unwrap()), owners),
        ..blank
    }
}

fn holds(under: &EpochRecord, appointment: &Appointment) -> bool {
    authorities()
        .appointed_authority(&CHAIN, under.ownership.as_deref(), Some(appointment))
        .is_some()
}

/// Gives owner 4 another key.
fn rekeyed(old: &EpochRecord, owner: u8, signer: Option<&Appointment>) -> EpochRecord {
    let mut record = next(old);
    owned(&mut record).owners[3].key = owner_key(owner).public();
    complete_charter(&mut record, old.ownership.as_deref(), signer);
    record
}

#[test]
fn appointing_an_authority_needs_owner_rules_on_chain_a_supermajority_and_no_big_jump_in_its_number()
 {
    let old = chartered();
    assert!(holds(&old, &appoint(&old, 1, &[1, 2, 3])));
    assert!(!holds(&genesis(), &appoint(&old, 1, &[1, 2, 3, 4])));
    assert!(!holds(&old, &appoint(&old, 1, &[1, 2, 2, 5])));
    let generations = [0, MAX_GENERATION_STEP, MAX_GENERATION_STEP + 1];
    assert_eq!(
        generations.map(|generation| holds(&old, &appoint(&old, generation, &[1, 2, 3]))),
        [false, true, false]
    );
}

#[test]
fn with_offline_keys_an_appointment_needs_both_the_owners_and_the_key_holders() {
    let (old, offline) = (
        chartered(),
        Some(OfflineKeys {
            keys: vec![key(90).public()],
            threshold: 1,
        }),
    );
    let authorities = GenesisAuthorities {
        offline_keys: offline,
        ..authorities()
    };
    for (owners, holder, is_valid) in [
        (&[1, 2, 3][..], 91, false),
        (&[], 90, false),
        (&[1, 2, 3], 90, true),
    ] {
        let mut appointment = appoint(&old, 1, owners);
        appointment
            .approvals
            .push(Approval::new(&CHAIN, &appointment.decision(), &key(holder)));
        assert_eq!(
            authorities
                .appointed_authority(&CHAIN, old.ownership.as_deref(), Some(&appointment))
                .is_some(),
            is_valid
        );
    }
}

#[test]
fn an_authority_appointment_outlasts_new_validators_but_new_owners_only_if_recorded_on_chain() {
    let old = chartered();
    let appointment = appoint(&old, 1, &[1, 2, 3]);
    let mut swapped = next(&old);
    seat(&mut swapped, 0, 5, 1);
    assert!(holds(&swapped, &appointment));
    let changed = rekeyed(&old, 5, None);
    assert!(!holds(&changed, &appointment) && !holds(&rekeyed(&changed, 4, None), &appointment));

    let anchored = rekeyed(&old, 5, Some(&appointment));
    assert!(holds(&anchored, &appointment));
    // The old authority can neither keep the anchor nor drop it.
    let mut later = next(&anchored);
    assert_eq!(
        authorities().signer(
            &CHAIN,
            anchored.ownership.as_deref(),
            &approved(&later, &[])
        ),
        None
    );
    charter(&mut later).authority_recorded_on_chain = None;
    assert_eq!(judged(&anchored, &later, &[]), Err(OwnerFault::Charter));
}

#[test]
fn a_charter_change_needs_the_owners_approval_and_must_leave_a_valid_charter() {
    let old = chartered();
    let edits: [fn(&mut OwnersCharter); 2] = [
        |charter| charter.fault_model = FaultModel::Byzantine,
        |charter| charter.barred_node_keys.push(key(7).public()),
    ];
    for edit in edits {
        let mut record = next(&old);
        edit(charter(&mut record));
        assert_eq!(
            judged(&old, &record, &[1, 2]),
            Err(OwnerFault::NotApproved {
                approving_seats: 2,
                required_seats: 3
            })
        );
        assert_eq!(judged(&old, &record, &[1, 2, 3]), Ok(()));
        for kind in [
            RecordKind::Recovery,
            RecordKind::Forced,
            RecordKind::Params(ParamsChange::Withdraw),
        ] {
            record.kind = kind;
            assert_eq!(
                check_succession(&CHAIN, &set(&old), &record),
                Err(OwnerFault::Charter)
            );
        }
    }
    let invalid: [fn(&mut EpochRecord); 3] = [
        |record| owned(record).charter = None,
        |record| charter(record).last_share_change_epoch = Epoch(1),
        |record| charter(record).barred_node_keys.push(key(1).public()),
    ];
    for edit in invalid {
        let mut record = next(&old);
        edit(&mut record);
        assert_eq!(
            judged(&old, &record, &[1, 2, 3, 4]),
            Err(OwnerFault::Charter)
        );
    }
}

#[test]
fn a_node_accepts_new_owners_only_if_the_previous_owners_approved_them() {
    let first = rekeyed(&chartered(), 5, None);
    let second = rekeyed(&next(&first), 6, None);
    for (approvers, expected) in [([1, 2, 5], 2), ([1, 2, 4], 1)] {
        let changes = [approved(&first, &[1, 2, 3]), approved(&second, &approvers)];
        assert_eq!(
            follow_owners(&CHAIN, &authorities(), &set(&chartered()), &changes).len(),
            expected
        );
    }
}

#[test]
fn a_node_stops_obeying_an_authority_not_recorded_on_chain_once_a_block_is_decided_under_new_owners()
 {
    let (old, start) = (chartered(), |counter| RegistryStart {
        start_number: counter,
        id: StartId([1; 16]),
    });
    let appointment = appoint(&old, 1, &[1, 2, 3]);
    let before = PromisesToRegistry::default()
        .accept_registry(&[start(1)], false)
        .unwrap();
    let bound = before
        .accept_registry_under_mandate(
            LastObeyedAuthority::of(appointment.authority(), &set(&old)),
            &[start(9)],
            true,
        )
        .unwrap();
    let (changed, anchored) = (
        set(&rekeyed(&old, 5, None)),
        set(&rekeyed(&old, 5, Some(&appointment))),
    );
    assert_eq!(bound.still_binding(&changed, Some(Epoch(0))), bound);
    assert_eq!(
        bound.still_binding(&anchored, Some(Epoch(1))),
        PromisesToRegistry {
            provisional_appointment: None,
            ..bound
        }
    );
    // The node has never met the later owners' appointee, who must still be able to take over.
    let later = set(&rekeyed(&old, 5, Some(&appoint(&old, 2, &[1, 2, 3]))));
    assert_eq!(bound.still_binding(&later, Some(Epoch(1))), before);
    assert_eq!(bound.still_binding(&changed, Some(Epoch(1))), before);

    assert_eq!(
        decode_promises(&borsh::to_vec(&bound).unwrap()).unwrap(),
        bound
    );
    assert_eq!(
        borsh::to_vec(&before).unwrap(),
        borsh::to_vec(&(before.accepted_registry_run, 0_u64, before.promised_ballot)).unwrap()
    );
}

#[test]
fn the_byzantine_fault_model_is_allowed_only_with_the_byzantine_quorum_rule() {
    let old = chartered();
    let mut record = next(&old);
    charter(&mut record).fault_model = FaultModel::Byzantine;
    let check = |rule| check_succession(&CHAIN, &ValidatorSet::new(&CHAIN, &old, rule), &record);
    assert_eq!(
        [QuorumRule::Byzantine, QuorumRule::Majority].map(check),
        [Ok(()), Err(OwnerFault::MajorityQuorum)]
    );
}

#[test]
fn new_owners_in_a_block_finalised_by_a_recovery_count_only_if_an_honest_validator_confirms_them() {
    let (old, block) = (chartered(), Hash([5; 32]));
    let ballot = Ballot {
        opening_registry_run: RegistryStart {
            start_number: 1,
            id: StartId([1; 16]),
        },
        attempt_number: 1,
    };
    let (epoch, height, round) = (Epoch(0), Height(1), Round(0));
    let prevote = |node| {
        let validator = key(node).public();
        let vote = Vote {
            epoch,
            height,
            round,
            kind: VoteKind::Prevote,
            block_hash: Some(block),
            validator,
        };
        (validator, key(node).sign(&vote.sign_bytes(&CHAIN)))
    };
    let proof = PolkaCertificate {
        epoch,
        height,
        round,
        block_hash: block,
        signatures: (1..=4).map(prevote).collect(),
    };
    let statement = SealStatement {
        author: key(1).public(),
        volume_id: member(1).volume_id,
        sealed_epoch: Epoch(1),
        ballot,
        head_height: Height(0),
        head_hash: CHAIN.genesis_hash,
        head_certificate: None,
        epoch_of_next_block: epoch,
        lock: Some(SealStatementLock {
            proof_of_lock: proof,
            locked_block_record_epoch: Some(Epoch(1)),
        }),
        last_vote: None,
        highest_peer_votes: Vec::new(),
    };
    let carried = rekeyed(&old, 5, None);
    let draft = EpochRecord {
        kind: RecordKind::Recovery,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot,
            seal_statements: vec![statement.sign(&CHAIN, &key(1))],
            base_block_hash: block,
            finalizes_locked_base_block: true,
        })),
        ..next(&carried)
    };
    for (nodes, is_authentic) in [(&[][..], false), (&[1, 1, 9], false), (&[1, 2], true)] {
        let signed = SignedRecord {
            authority_appointment: Some(Box::new(appoint(&carried, 1, &[1, 2, 5]))),
            draft_acknowledgements: nodes
                .iter()
                .map(|node| {
                    DraftAcknowledgement::new(&CHAIN, ballot, &draft.hash(&CHAIN), &key(*node))
                })
                .collect(),
            ..draft.clone().sign(&CHAIN, &key(APPOINTEE))
        };
        let signer = authorities().signer_among(&CHAIN, &[(epoch, set(&old))].into(), &signed);
        assert_eq!(signer.is_some(), is_authentic, "{nodes:?}");
    }
}

#[test]
fn a_revocation_bars_a_node_only_if_it_belonged_to_the_revoking_owner() {
    let (mut record, node) = (chartered(), key(7).public());

    owned(&mut record).owners[0]
        .node_revocations
        .push(Revocation::new(&CHAIN, node, &owner_key(1)));
    let holders = [Some(name(1)), Some(name(2)), None];
    assert_eq!(
        holders.map(|holder| owned(&mut record).is_barred(&node, holder.as_ref())),
        [true, false, false]
    );
}

/// Records are signed in this form: it never changes.
#[test]
fn the_encoding_of_a_charter_is_pinned() {
    let mut record = rekeyed(&chartered(), 5, Some(&appoint(&chartered(), 3, &[])));
    charter(&mut record).fault_model = FaultModel::Byzantine;
    charter(&mut record).barred_node_keys.push(key(7).public());
    let bytes = borsh::to_vec(&record).unwrap();
    let fields = (
        1_u8,
        vec![key(7).public()],
        1_u64,
        Some((3_u64, key(APPOINTEE).public())),
    );
    let start = (
        record.number,
        8_u8,
        record.ownership.as_deref().unwrap(),
        fields,
        1_u8,
    );
    assert!(bytes.starts_with(&borsh::to_vec(&start).unwrap()));
    assert_eq!(borsh::from_slice::<EpochRecord>(&bytes).unwrap(), record);
    assert_eq!(
        borsh::from_slice::<ValidatorSet>(&borsh::to_vec(&set(&record)).unwrap()).unwrap(),
        set(&record)
    );
}
