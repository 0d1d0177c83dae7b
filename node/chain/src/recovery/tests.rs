use std::{assert_matches, fs, path::Path, sync::Arc, time::Duration};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{
    ApprovableDecision, Approval, Epoch, EpochRecord, FinalityProof, Hash, Height, Member,
    OfflineKeys,
    membership::RecordKind,
    recovery::{InvalidRecord, RecordRejection, SealStatementLock},
};
use axolotl_ledger::{Block, NoTimeLimit, block::encode_record};

mod params;
mod refused;

use crate::{
    tests::{
        crash::copied,
        support::{recovery::*, *},
    },
    *,
};

fn options() -> StorageOptions {
    StorageOptions {
        blocks_per_checkpoint: u64::MAX,
        checkpoint_interval: Duration::from_hours(1),
        ..StorageOptions::default()
    }
}

/// A chain of four validators with three blocks.
fn three_blocks() -> (tempfile::TempDir, Chain) {
    let dir = tempfile::tempdir().unwrap();
    let chain = open_four(dir.path(), options());
    grow_by(&chain, 3, &[1, 2, 3]);
    (dir, chain)
}

/// The block above the head that 1, 2 and 3 have locked, as bytes, with the lock.
fn locked(
    chain: &Chain,
    requests: Vec<Bytes>,
    carries: Option<Epoch>,
) -> (Bytes, SealStatementLock) {
    let height = chain.head().header.number + 1;
    let block = built(chain, block_txs(height), requests);
    let lock = lock_on(chain, Hash(block.hash.0), carries);
    (block.encoded_block, lock)
}

/// Why a record or draft has no place.
fn misplaced<T: std::fmt::Debug>(outcome: Result<T, RecordActivationError>) -> RecordRejection {
    match outcome {
        Err(RecordActivationError::Rejected(why)) => why,
        other => panic!("{other:?}"),
    }
}

fn activated(outcome: Result<RecordActivation, RecordActivationError>) -> Option<Arc<StoredBlock>> {
    match outcome {
        Ok(RecordActivation::TookEffect { adopted }) => adopted,
        other => panic!("not activated: {other:?}"),
    }
}

/// What all nodes at the same block and epoch must agree on.
fn standing(chain: &Chain) -> impl PartialEq + std::fmt::Debug + use<> {
    let head = chain.head();
    let members: Vec<Member> = head.next_block_validators.members().to_vec();
    (
        (
            head.header.number,
            head.hash,
            head.next_block_validators.epoch(),
        ),
        members,
        head.ended_epoch_validators
            .as_ref()
            .map(|set| set.record_hash()),
        head.record_awaiting_next_block
            .as_ref()
            .map(|due| due.record.clone()),
        (head.block_builder, head.certificate.is_some()),
        (*chain.validator_sets()).clone(),
        chain.recovery().newest_record(),
        dump(&*chain.state(head.height()).unwrap()),
    )
}

/// Opens the chain again, twice: by replay, and from a checkpoint of what that gave.
fn reopened(dir: &Path, chain: Chain) -> Chain {
    let before = standing(&chain);
    drop(chain);
    let chain = open_four(dir, options());
    assert_eq!(standing(&chain), before, "by replay");
    chain.close().unwrap();
    drop(chain);
    let chain = open_four(dir, options());
    assert_eq!(standing(&chain), before, "from the checkpoint");
    chain
}

#[test]
fn a_recovery_that_finalises_no_extra_block_starts_its_epoch_at_the_current_head() {
    let (dir, chain) = three_blocks();
    let mut heads = chain.subscribe();
    heads.mark_unchanged();
    let record = sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5]);
    assert!(activated(chain.recovery().activate(&record, None)).is_none());
    assert!(heads.has_changed().unwrap(), "seen at the same height");
    let head = chain.head();
    assert_eq!(head.height_and_epoch(), (3, Epoch(5)));
    let before = head.ended_epoch_validators.as_ref().unwrap();
    assert_eq!((before.epoch(), before.len()), (Epoch(0), 4));
    assert_eq!(chain.recovery().newest_record().as_deref(), Some(&record));
    assert_eq!(
        chain.validator_sets().keys().copied().collect::<Vec<_>>(),
        [Epoch(0), Epoch(5)]
    );
    assert_matches!(
        chain.recovery().activate(&record, None),
        Ok(RecordActivation::AlreadyInForce)
    );

    let chain = reopened(dir.path(), chain);
    // The first block carries the record whatever its builder offers, and nothing else does.
    let first = built(&chain, block_txs(4), vec![Bytes::from_static(b"\xa1other")]);
    assert_eq!(first.block.record(), Some(record.clone()));
    let certificate = decided(&chain, &first, &[1, 2, 5]);
    chain.append(first, certificate).unwrap();
    chain.publish().unwrap();
    let head = chain.head();
    assert!(head.record_awaiting_next_block.is_none() && head.ended_epoch_validators.is_none());
    assert_eq!(head.next_block_validators.epoch(), Epoch(5));
    grow_by(&chain, 6, &[1, 2, 5]);
    assert_matches!(
        chain.recovery().activate(&record, None),
        Ok(RecordActivation::AlreadyInForce)
    );
    let chain = reopened(dir.path(), chain);
    let raw = chain.raw_blocks(Height(1), 10, 1 << 20).unwrap();
    let ahead: Vec<usize> = raw.iter().map(|raw| raw.epoch_records.len()).collect();
    assert_eq!(ahead, [0, 0, 0, 1, 0, 0]);
    assert_eq!(*raw[3].epoch_records[0], record);
}

#[test]
fn a_block_executed_before_a_recovery_cannot_be_appended_after_it() {
    let (_dir, chain) = three_blocks();
    let early = built(&chain, block_txs(4), Vec::new());
    let certificate = decided(&chain, &early, &[1, 2, 3]);
    let record = sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5]);
    activated(chain.recovery().activate(&record, None));
    let refused = chain.append(early, certificate);
    assert_matches!(refused, Err(StorageError::NotOnTip { .. }));
}

#[test]
fn a_saved_draft_of_a_recovery_record_survives_a_restart_and_leaves_the_chain_unchanged() {
    let (dir, chain) = three_blocks();
    let (block, lock) = locked(&chain, Vec::new(), None);
    let draft = two_survive(&chain, 5, Some(lock));
    assert!(chain.recovery().staged().is_none());
    let before = (standing(&chain), chain.shared.block_log.end());
    chain
        .recovery()
        .stage(ballot(3), &draft, Some(&block))
        .unwrap();
    assert_eq!((standing(&chain), chain.shared.block_log.end()), before);
    assert!(chain.block(Height(4)).unwrap().is_none());
    let expected = StoredRecoveryDraft {
        ballot: ballot(3),
        draft: draft.clone(),
        adopted_block: Some(block.clone()),
    };
    assert_eq!(chain.recovery().staged().as_deref(), Some(&expected));
    let chain = reopened(dir.path(), chain);
    assert_eq!(chain.recovery().staged().as_deref(), Some(&expected));

    let lower = misplaced(chain.recovery().stage(ballot(2), &draft, Some(&block)));
    assert_eq!(lower, InvalidRecord::HigherBallotStaged(ballot(3)).into());
    // Another draft takes its place under an equal or a higher ballot.
    let other = two_survive(&chain, 6, None);
    for attempt in [3, 4] {
        chain
            .recovery()
            .stage(ballot(attempt), &other, None)
            .unwrap();
        let staged = chain.recovery().staged().unwrap();
        assert_eq!(
            (staged.ballot, &staged.adopted_block),
            (ballot(attempt), &None)
        );
        assert_eq!(staged.draft, other);
    }
    // A block decided meanwhile does not remove it; the next start of the chain keeps it too.
    grow_by(&chain, 4, &[1, 2, 3]);
    let chain = reopened(dir.path(), chain);
    assert_eq!(chain.recovery().staged().unwrap().draft, other);
}

#[test]
fn a_recovery_finalises_a_pending_block_with_its_record_as_the_finality_proof() {
    for given in [false, true] {
        let (dir, chain) = three_blocks();
        let (block, lock) = locked(&chain, Vec::new(), None);
        let draft = two_survive(&chain, 5, Some(lock));
        let record = sign(&chain, draft.clone(), &[1, 2, 6]);
        if given {
            let behind = misplaced(chain.recovery().activate(&record, None));
            let (base, head) = (Height(4), Height(3));
            assert_eq!(
                behind,
                RecordRejection::ChainBehind {
                    record_base_height: base,
                    local_head_height: head
                }
            );
        } else {
            chain
                .recovery()
                .stage(ballot(1), &draft, Some(&block))
                .unwrap();
        }
        let adopted = activated(
            chain
                .recovery()
                .activate(&record, given.then_some(&block[..])),
        )
        .unwrap();
        assert_eq!(adopted.block.transactions, block_txs(4));
        let head = chain.head();
        assert_eq!(
            (head.height_and_epoch(), &head.certificate),
            ((4, Epoch(5)), &None)
        );
        assert_eq!(head.hash, adopted.hash);
        assert!(chain.recovery().staged().is_none());
        let stored = chain.block(Height(4)).unwrap().unwrap();
        let by_record = |proof: Option<FinalityProof>| proof.and_then(|p| p.record().cloned());
        assert_eq!(by_record(stored.proof.clone()), Some(record.clone()));
        assert_eq!(stored.receipts.len(), 2);

        let chain = reopened(dir.path(), chain);
        let stored = chain.block(Height(4)).unwrap().unwrap();
        assert_eq!(by_record(stored.proof.clone()), Some(record.clone()));
        assert!(chain.recovery().staged().is_none());
        grow_by(&chain, 6, &[2, 5, 6]);
        assert_eq!(
            chain.block(Height(5)).unwrap().unwrap().block.record(),
            Some(record)
        );
        reopened(dir.path(), chain);
    }
}

#[test]
fn the_chain_continues_after_a_crash_at_any_step_of_activating_a_recovery_record() {
    let (dir, chain) = three_blocks();
    let (block, lock) = locked(&chain, Vec::new(), None);
    let draft = two_survive(&chain, 5, Some(lock));
    let record = sign(&chain, draft.clone(), &[1, 2, 6]);
    chain
        .recovery()
        .stage(ballot(1), &draft, Some(&block))
        .unwrap();
    let staged = copied(dir.path());
    // The adopted block is logged and synced, with the record in it, and nothing more.
    let decoded = Block::decode(&block, CHAIN_ID.into(), &|_| None).unwrap();
    let executed = chain.execute(decoded, &NoTimeLimit).unwrap();
    let proof = FinalityProof::Record(Box::new(record.clone()));
    let end_before = chain.shared.block_log.end();
    chain.shared.log_executed_block(&executed, &proof).unwrap();
    let record_bytes = (chain.shared.block_log.end() - end_before) as usize;
    let written = copied(dir.path());
    chain.shared.block_log.sync().unwrap();
    let logged = copied(dir.path());
    lock_records(&chain, &record);
    let stored = copied(dir.path());
    drop(chain);
    let done = open_four(staged.path(), options());
    assert_eq!(done.head().height_and_epoch(), (3, Epoch(0)), "only staged");
    activated(done.recovery().activate(&record, None));
    let uncleared = copied(staged.path());
    fs::copy(dir.path().join("staged"), uncleared.path().join("staged")).unwrap();
    let expected = standing(&done);
    for (what, dir) in [
        ("logged", &logged),
        ("in the store", &stored),
        ("not cleared", &uncleared),
    ] {
        let chain = open_four(dir.path(), options());
        assert_eq!(standing(&chain), expected, "{what}");
        assert!(chain.recovery().staged().is_none(), "{what}: cleared");
        assert!(
            !dir.path().join("staged").exists(),
            "{what}: cleared on disk"
        );
        assert!(
            matches!(
                chain.recovery().activate(&record, None),
                Ok(RecordActivation::AlreadyInForce)
            ),
            "{what}"
        );
        grow_by(&chain, 5, &[2, 5, 6]);
        reopened(dir.path(), chain);
    }
    // Of a block that was not synced the system may have written any part.
    let segment = written.path().join("blocks").join(format!("{:020}.log", 0));
    let whole = fs::read(&segment).unwrap();
    for cut in [1, record_bytes / 2, record_bytes - 1] {
        fs::write(&segment, &whole[..whole.len() - cut]).unwrap();
        let chain = open_four(written.path(), options());
        assert_eq!(
            chain.head().height_and_epoch(),
            (3, Epoch(0)),
            "cut by {cut}"
        );
        assert!(
            chain.recovery().staged().is_some(),
            "cut by {cut}: it is still staged"
        );
    }
}

fn lock_records(chain: &Chain, record: &axolotl_common::SignedRecord) {
    let record = Arc::new(record.clone());
    chain
        .shared
        .recovery_record_store
        .lock()
        .put(&record)
        .unwrap();
}

#[test]
fn a_recovery_record_stored_but_not_activated_takes_effect_at_the_next_start() {
    let (dir, chain) = three_blocks();
    let record = sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5]);
    lock_records(&chain, &record);
    assert_eq!(
        chain.head().next_block_validators.epoch(),
        Epoch(0),
        "not visible yet"
    );
    drop(chain);
    let chain = open_four(dir.path(), options());
    assert_eq!(chain.head().height_and_epoch(), (3, Epoch(5)));
    reopened(dir.path(), chain);
}

#[test]
fn a_lost_or_damaged_recovery_record_file_is_restored_from_the_block_log() {
    for adopts in [false, true] {
        let (dir, chain) = three_blocks();
        let (block, lock) = locked(&chain, Vec::new(), None);
        let draft = two_survive(&chain, 5, adopts.then_some(lock));
        let record = sign(&chain, draft, &[1, 2, 6]);
        activated(chain.recovery().activate(&record, Some(&block)));
        grow_by(&chain, 6, &[1, 2, 6]);
        let before = standing(&chain);
        drop(chain);
        let file = dir.path().join("epochs").join(format!("{:020}", 5));
        for damage in [true, false] {
            if damage {
                let mut bytes = fs::read(&file).unwrap();
                bytes[40] ^= 1;
                fs::write(&file, bytes).unwrap();
            } else {
                fs::remove_file(&file).unwrap();
            }
            let chain = open_four(dir.path(), options());
            assert_eq!(standing(&chain), before);
            assert!(file.exists());
        }
        // The state store can still be rebuilt.
        open_four(dir.path(), options()).close().unwrap();
        fs::remove_file(dir.path().join("state.redb")).unwrap();
        assert_eq!(standing(&open_four(dir.path(), options())), before);
    }
}

#[test]
fn a_damaged_draft_of_a_recovery_record_is_a_fatal_error_at_startup() {
    let (dir, chain) = three_blocks();
    chain
        .recovery()
        .stage(ballot(1), &two_survive(&chain, 5, None), None)
        .unwrap();
    drop(chain);
    let file = dir.path().join("staged");
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let (spec, diff) = spec_of(1_000, &[1, 2, 3, 4]);
    let error = Chain::open(dir.path(), spec, diff, options(), &mut |_| {}).unwrap_err();
    assert!(
        error.is_fatal() && error.to_string().contains("acknowledged"),
        "{error}"
    );
}

/// A planned record of 2, 3, 4 and 5 as epoch 2, as a request.
fn planned_request(chain: &Chain) -> (Hash, Bytes) {
    let record = EpochRecord {
        number: Epoch(2),
        kind: RecordKind::Planned,
        predecessor_hash: chain.head().next_block_validators.record_hash(),
        members: [2, 3, 4, 5].map(member).to_vec(),
        starts_after_height: chain.head().height(),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    };
    let chain = &chain.spec().chain;
    let hash = record.hash(chain);
    (hash, encode_record(&record.sign(chain, &authority())))
}

#[test]
fn a_recovery_finalising_a_block_that_changes_validators_must_build_on_the_new_epoch() {
    let (dir, chain) = three_blocks();
    let (planned, request) = planned_request(&chain);
    let (block, lock) = locked(&chain, vec![request], Some(Epoch(2)));
    let of = |lock: &SealStatementLock, succeeds: Hash, number: u64| {
        draft(
            &chain,
            number,
            succeeds,
            &[2, 3],
            &[2, 3, 5, 6],
            Some(lock.clone()),
        )
    };
    // 5 is an old member now, and has not sealed.
    let mut unsealed = of(&lock, planned, 5);
    let good = {
        let mut draft = of(&lock, planned, 5);
        draft.members = [2, 3, 6, 7].map(member).to_vec();
        draft
    };
    unsealed.members = [2, 3, 5, 6].map(member).to_vec();
    let silent = SealStatementLock {
        locked_block_record_epoch: None,
        ..lock.clone()
    };
    let old = chain.head().next_block_validators.record_hash();
    let stage = |draft: &EpochRecord| chain.recovery().stage(ballot(1), draft, Some(&block));
    for wrong in [
        unsealed,
        of(&lock, old, 5),
        of(&lock, planned, 2),
        of(&lock, planned, 1),
    ] {
        let refused = stage(&wrong);
        assert_matches!(
            refused,
            Err(RecordActivationError::Rejected(RecordRejection::Invalid(_)))
        );
    }
    for wrong in [of(&silent, old, 5), of(&silent, planned, 5)] {
        let refused = stage(&wrong);
        assert_matches!(
            refused,
            Err(RecordActivationError::Rejected(
                RecordRejection::AdoptedBlock(_)
            ))
        );
    }
    stage(&good).unwrap();
    let record = sign(&chain, good, &[2, 3, 6]);
    activated(chain.recovery().activate(&record, None));
    let head = chain.head();
    assert_eq!(head.height_and_epoch(), (4, Epoch(5)));
    assert_eq!(
        head.ended_epoch_validators.as_ref().unwrap().record_hash(),
        planned
    );
    let epochs: Vec<_> = chain.validator_sets().keys().map(|epoch| epoch.0).collect();
    assert_eq!(epochs, [0, 2, 5]);
    let chain = reopened(dir.path(), chain);
    grow_by(&chain, 6, &[2, 3, 6]);
    reopened(dir.path(), chain);
}

#[test]
fn a_node_that_already_committed_the_block_a_recovery_finalises_keeps_its_certificate() {
    // Block 4 carries a planned record or not; this node saw its certificate, the survivors their lock.
    for planned in [false, true] {
        let (dir, chain) = three_blocks();
        let (hash, request) = planned_request(&chain);
        let carried = planned.then_some(request).into_iter().collect();
        let (block, lock) = locked(&chain, carried, planned.then_some(Epoch(2)));
        let old = chain.head().next_block_validators.record_hash();
        let succeeds = if planned { hash } else { old };
        let draft = draft(&chain, 5, succeeds, &[2, 3], &[2, 3, 6, 7], Some(lock));
        let record = sign(&chain, draft, &[2, 3, 6]);
        let decoded = Block::decode(&block, CHAIN_ID.into(), &|_| None).unwrap();
        let executed = chain.execute(decoded, &NoTimeLimit).unwrap();
        let certificate = decided(&chain, &executed, &[1, 2, 3]);
        chain.append(executed, certificate).unwrap();
        assert!(activated(chain.recovery().activate(&record, None)).is_none());
        assert!(chain.head().certificate.is_some(), "its proof stays");
        assert_eq!(chain.head().height_and_epoch(), (4, Epoch(5)));
        let before = chain.head().ended_epoch_validators.clone().unwrap();
        assert_eq!(before.record_hash(), succeeds);
        reopened(dir.path(), chain);
    }
}

#[test]
fn after_two_recoveries_at_one_height_the_next_block_carries_the_second_record() {
    let (dir, chain) = three_blocks();
    let first = sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5]);
    activated(chain.recovery().activate(&first, None));
    let succeeds = chain.head().next_block_validators.record_hash();
    let again = draft(&chain, 7, succeeds, &[1, 5], &[1, 5, 7, 8], None);
    let second = sign(&chain, again, &[1, 5, 7]);
    activated(chain.recovery().activate(&second, None));
    let chain = reopened(dir.path(), chain);
    assert_eq!(
        chain
            .head()
            .ended_epoch_validators
            .as_ref()
            .unwrap()
            .epoch(),
        Epoch(5)
    );
    let block = built(&chain, Vec::new(), Vec::new());
    assert_eq!(
        block.block.record().as_ref(),
        Some(&second),
        "and not the first"
    );
    grow_by(&chain, 4, &[1, 5, 7]);
    let chain = reopened(dir.path(), chain);
    let raw = chain.raw_blocks(Height(4), 1, 1 << 20).unwrap().remove(0);
    let ahead: Vec<_> = raw
        .epoch_records
        .iter()
        .map(|record| (**record).clone())
        .collect();
    assert_eq!(ahead, [first, second]);
}

#[test]
fn a_forced_recovery_needs_one_surviving_validator_and_enough_acknowledgements() {
    let (dir, chain) = three_blocks();
    let succeeds = chain.head().next_block_validators.record_hash();
    let forced = |survivors: &[u8], by: &[u8]| {
        let draft = draft(&chain, 5, succeeds, survivors, &[1, 5, 6, 7], None);
        let kind = RecordKind::Forced;
        sign(&chain, EpochRecord { kind, ..draft }, by)
    };
    // Nobody has sealed; a stranger says so; no old member or too few new ones have staged it.
    for wrong in [
        forced(&[], &[1, 5, 6]),
        forced(&[5], &[1, 5, 6]),
        forced(&[1], &[5, 6, 7]),
        forced(&[1], &[1, 5]),
    ] {
        let refused = misplaced(chain.recovery().activate(&wrong, None));
        assert_matches!(refused, RecordRejection::Invalid(_));
    }
    let forced = forced(&[1], &[1, 5, 6]);
    activated(chain.recovery().activate(&forced, None));
    let chain = reopened(dir.path(), chain);
    grow_by(&chain, 5, &[1, 5, 6]);
    assert_eq!(
        chain.block(Height(4)).unwrap().unwrap().block.record(),
        Some(forced)
    );
    reopened(dir.path(), chain);
}

#[test]
fn a_forced_recovery_needs_approvals_from_a_threshold_of_offline_keys() {
    let dir = tempfile::tempdir().unwrap();
    let (mut spec, diff) = spec_of(1_000, &[1, 2, 3, 4]);
    Arc::get_mut(&mut spec).unwrap().authorities.offline_keys = Some(OfflineKeys {
        keys: [91, 92, 93].map(|seed| key(seed).public()).into(),
        threshold: 2,
    });
    let chain = Chain::open(
        dir.path(),
        spec,
        diff,
        options(),
        &mut |_: ReplayProgress| {},
    )
    .unwrap();
    grow_by(&chain, 3, &[1, 2, 3]);
    let epoch = chain.head().next_block_validators.epoch();
    let succeeds = chain.head().next_block_validators.record_hash();
    let draft = draft(&chain, 5, succeeds, &[1], &[1, 5, 6, 7], None);
    let kind = RecordKind::Forced;
    let mut record = sign(&chain, EpochRecord { kind, ..draft }, &[1, 5, 6]);
    let approval = |seed, epoch| {
        let decision = ApprovableDecision::DataLoss { lost_epoch: epoch };
        Approval::new(&chain.spec().chain, &decision, &key(seed))
    };
    // One holder; the same twice; another one for another epoch; a stranger.
    let few = [
        approval(91, epoch),
        approval(91, epoch),
        approval(92, Epoch(77)),
        approval(5, epoch),
    ];
    for approval in few {
        record.approvals.push(approval);
        let refused = misplaced(chain.recovery().activate(&record, None));
        let expected = matches!(
            refused,
            RecordRejection::Invalid(InvalidRecord::DataLossNotAccepted { .. })
        );
        assert!(expected, "{refused}");
    }
    record.approvals.push(approval(92, epoch));
    activated(chain.recovery().activate(&record, None));
}
