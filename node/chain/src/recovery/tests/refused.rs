//! Records and drafts that have no place on a chain.

use std::assert_matches;

use axolotl_common::{
    Epoch, EpochRecord, Hash,
    membership::RecordKind,
    recovery::{RecordBaseConflict, RecordRejection},
};

use super::*;

/// Decides a block without transactions.
fn append_empty(chain: &Chain) {
    let block = built(chain, Vec::new(), Vec::new());
    let certificate = decided(chain, &block, &[1, 2, 3]);
    chain.append(block, certificate).unwrap();
    chain.publish().unwrap();
}

fn is_above(error: &RecordActivationError) -> bool {
    let above = |why: &RecordRejection| {
        matches!(
            why,
            RecordRejection::Conflict(RecordBaseConflict::BlocksAboveBase { .. })
        )
    };
    matches!(error, RecordActivationError::Rejected(why) if above(why))
}

fn is_fork(error: &RecordActivationError) -> bool {
    let fork = |why: &RecordRejection| {
        matches!(
            why,
            RecordRejection::Conflict(RecordBaseConflict::Fork { .. })
        )
    };
    matches!(error, RecordActivationError::Rejected(why) if fork(why))
}

#[test]
fn a_recovery_is_refused_if_the_local_chain_is_past_its_height_or_has_another_block_there() {
    let (_dir, chain) = three_blocks();
    let base_two = {
        let (_other_dir, other) = three_blocks();
        let record = sign(&other, two_survive(&other, 5, None), &[1, 2, 5]);
        drop(other);
        record
    };
    let (_, lock) = locked(&chain, Vec::new(), None);
    let adopting = sign(&chain, two_survive(&chain, 5, Some(lock)), &[1, 2, 5]);
    // Blocks above the base ...
    grow_by(&chain, 4, &[1, 2, 3]);
    let before = standing(&chain);
    let conflict = chain.recovery().activate(&base_two, None).unwrap_err();
    assert!(is_above(&conflict), "{conflict}");
    let staged = chain
        .recovery()
        .stage(ballot(1), &base_two.record, None)
        .unwrap_err();
    assert!(is_above(&staged), "{staged}");
    // ... and another block at the base.
    let (_dir, forked) = three_blocks();
    append_empty(&forked);
    let conflict = forked.recovery().activate(&adopting, None).unwrap_err();
    assert!(is_fork(&conflict), "{conflict}");
    append_empty(&forked);
    let conflict = forked.recovery().activate(&adopting, None).unwrap_err();
    assert!(is_fork(&conflict), "{conflict}");
    assert_eq!(standing(&chain), before);
}

#[test]
fn a_recovery_at_a_height_above_the_local_head_is_refused_because_the_chain_is_behind() {
    let (_dir, chain) = three_blocks();
    let dir = tempfile::tempdir().unwrap();
    let young = open_four(dir.path(), options());
    grow_by(&young, 1, &[1, 2, 3]);
    let (block, lock) = locked(&chain, Vec::new(), None);
    for (record, base) in [
        (sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5]), 3),
        (
            sign(&chain, two_survive(&chain, 5, Some(lock)), &[1, 2, 5]),
            4,
        ),
    ] {
        let (base, head) = (Height(base), Height(1));
        let behind = misplaced(young.recovery().activate(&record, Some(&block)));
        assert_eq!(
            behind,
            RecordRejection::ChainBehind {
                record_base_height: base,
                local_head_height: head
            }
        );
        let staged = misplaced(
            young
                .recovery()
                .stage(ballot(1), &record.record, Some(&block)),
        );
        assert_eq!(
            staged,
            RecordRejection::ChainBehind {
                record_base_height: base,
                local_head_height: head
            }
        );
    }
    assert!(young.recovery().staged().is_none() && young.recovery().newest_record().is_none());
}

type Change = fn(&mut EpochRecord);

#[test]
fn a_malformed_or_invalid_recovery_record_is_refused_and_changes_nothing() {
    let (dir, chain) = three_blocks();
    let good = || two_survive(&chain, 5, None);
    let before = standing(&chain);
    let (spec, enough) = (&chain.spec().chain, [1, 2, 5]);
    let forged = good().sign(spec, &key(7));
    let mut changed = sign(&chain, good(), &enough);
    changed.record.number = Epoch(6);
    let planned = EpochRecord {
        kind: RecordKind::Planned,
        ..good()
    };
    let bare = EpochRecord {
        lost_epoch_handover: None,
        ..good()
    };
    for false_one in [
        forged,
        changed,
        sign(&chain, planned, &enough),
        sign(&chain, bare, &enough),
    ] {
        let refused = chain.recovery().activate(&false_one, None).unwrap_err();
        assert_matches!(
            refused,
            RecordActivationError::Rejected(RecordRejection::Malformed(_))
        );
    }
    let changes: [(&str, Change); 8] = [
        ("a number that is not above", |r| r.number = Epoch(0)),
        ("another predecessor", |r| {
            r.predecessor_hash = Hash([1; 32]);
        }),
        ("an expiry", |r| r.expiry_height = Some(Height(9))),
        ("a member twice", |r| r.members[3] = r.members[2].clone()),
        ("a volume twice", |r| {
            r.members[3].volume_id = r.members[2].volume_id;
        }),
        ("a member that has not sealed", |r| r.members[2] = member(3)),
        ("too few survivors", |r| {
            r.lost_epoch_handover
                .as_mut()
                .unwrap()
                .seal_statements
                .pop();
        }),
        ("adopted, but nothing was locked", |r| {
            r.lost_epoch_handover
                .as_mut()
                .unwrap()
                .finalizes_locked_base_block = true;
        }),
    ];
    for (what, change) in changes {
        let mut record = good();
        change(&mut record);
        let staged = chain
            .recovery()
            .stage(ballot(1), &record, None)
            .unwrap_err();
        assert!(
            matches!(
                staged,
                RecordActivationError::Rejected(RecordRejection::Invalid(_))
            ),
            "{what}: {staged}"
        );
        let refused = chain
            .recovery()
            .activate(&sign(&chain, record, &enough), None)
            .unwrap_err();
        assert!(
            matches!(
                refused,
                RecordActivationError::Rejected(RecordRejection::Invalid(_))
            ),
            "{what}: {refused}"
        );
    }
    for by in [&[1, 2][..], &[1, 5, 6], &[]] {
        let refused = chain
            .recovery()
            .activate(&sign(&chain, good(), by), None)
            .unwrap_err();
        assert!(
            matches!(
                refused,
                RecordActivationError::Rejected(RecordRejection::Invalid(_))
            ),
            "{by:?}: {refused}"
        );
    }
    assert_eq!(standing(&chain), before);
    assert!(chain.recovery().staged().is_none());
    reopened(dir.path(), chain);
}

#[test]
fn a_recovery_is_refused_if_the_block_it_finalises_differs_or_fails_to_execute() {
    let (_dir, chain) = three_blocks();
    let (block, lock) = locked(&chain, Vec::new(), None);
    let record = sign(&chain, two_survive(&chain, 5, Some(lock)), &[1, 2, 5]);
    let other = built(&chain, Vec::new(), Vec::new()).encoded_block;
    let bad_state = {
        let decoded = Block::decode(&block, CHAIN_ID.into(), &|_| None).unwrap();
        let mut header = decoded.header.clone();
        header.state_root = B256::repeat_byte(7);
        Block::new(header, decoded.transactions, Vec::new())
    };
    let lock = lock_on(&chain, Hash(bad_state.hash().0), None);
    let unsound = sign(&chain, two_survive(&chain, 5, Some(lock)), &[1, 2, 5]);
    for (record, bytes) in [
        (&record, &other[..]),
        (&record, b"garbage"),
        (&record, &block[..block.len() - 1]),
        (&unsound, &bad_state.encode()[..]),
    ] {
        let refused = chain.recovery().activate(record, Some(bytes)).unwrap_err();
        assert_matches!(
            refused,
            RecordActivationError::Rejected(RecordRejection::AdoptedBlock(_))
        );
        let staged = chain
            .recovery()
            .stage(ballot(1), &record.record, Some(bytes))
            .unwrap_err();
        assert_matches!(
            staged,
            RecordActivationError::Rejected(RecordRejection::AdoptedBlock(_))
        );
    }
    assert_eq!(chain.head().height_and_epoch(), (3, Epoch(0)));
    activated(chain.recovery().activate(&record, Some(&block)));
}
