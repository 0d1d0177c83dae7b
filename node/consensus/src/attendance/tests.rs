use axolotl_common::{Hash, Round, Signature, VoteKind};

use super::*;
use crate::{
    message::Vote,
    test_support::{key, set},
};

fn ms(ms: u64) -> Now {
    Duration::from_millis(ms)
}

fn vote(validator: u8, height: u64, block: Option<u8>) -> SignedVote {
    SignedVote {
        vote: Vote {
            epoch: Epoch(0),
            height: Height(height),
            round: Round(0),
            kind: VoteKind::Precommit,
            block_hash: block.map(|block| Hash([block; 32])),
            validator: key(validator).public(),
        },
        signature: Signature([0; 64]),
    }
}

/// Validator 1 of four, at height 10 since 0 ms.
fn attendance() -> VoteAttendance {
    let mut attendance = VoteAttendance::new(key(1).public());
    attendance.enter_height(ms(0), Height(10), &set(0, &[1, 2, 3, 4]));
    attendance
}

fn of(attendance: &VoteAttendance, validator: u8) -> LastReceivedVote {
    let key = key(validator).public();
    let mut votes = attendance.last_votes();
    *votes.find(|vote| vote.validator == key).unwrap()
}

#[test]
fn no_validator_is_missing_before_the_first_vote_arrives() {
    let attendance = attendance();
    for validator in 1..=4 {
        let last = of(&attendance, validator);
        assert_eq!(
            (last.highest_voted_height, last.last_seen_at),
            (Height(9), ms(0))
        );
        assert_eq!(
            (last.behind_others_since, last.behind_this_node_since),
            (None, None)
        );
    }
    assert_eq!(attendance.last_signed(), None);
}

#[test]
fn a_late_vote_even_for_nil_counts_as_attendance_within_two_heights_or_one_second() {
    // (present height, time since the vote's height ended, height of the vote, counts)
    let table = [
        (10, 0, 10, true),
        (10, 0, 11, true),
        (12, 60_000, 10, true),
        (13, 60_000, 10, false),
        (13, 1_001, 10, false),
        (13, 1_000, 10, true),
        (40, 900, 10, true),
        // The heights before this node started are unknown.
        (13, 10, 9, false),
    ];
    for (present, ago, height, counts) in table {
        for block in [None, Some(7)] {
            let mut attendance = attendance();
            let left = ms(5_000);
            for height in 11..=present {
                attendance.enter_height(left, Height(height), &set(0, &[1, 2, 3, 4]));
            }
            let now = left + ms(ago);
            attendance.note_vote(now, &vote(2, height, block));
            let expected = if counts { now } else { ms(0) };
            assert_eq!(
                of(&attendance, 2).last_seen_at,
                expected,
                "{height} at {present}, {ago} ms"
            );
        }
    }
}

#[test]
fn a_validator_behind_the_others_is_missing_until_it_catches_up() {
    let mut attendance = attendance();
    let missing = |attendance: &VoteAttendance| {
        [2, 3, 4].map(|validator| of(attendance, validator).behind_others_since)
    };
    attendance.note_vote(ms(100), &vote(2, 10, Some(1)));
    assert_eq!(missing(&attendance), [None, Some(ms(100)), Some(ms(100))]);
    attendance.note_vote(ms(120), &vote(3, 10, None));
    assert_eq!(missing(&attendance), [None, None, Some(ms(100))]);
    attendance.enter_height(ms(140), Height(11), &set(0, &[1, 2, 3, 4]));
    attendance.note_vote(ms(150), &vote(2, 11, Some(1)));
    // The first moment counts, not the last.
    assert_eq!(missing(&attendance), [None, Some(ms(150)), Some(ms(100))]);
    // Still behind, but the validator votes: missing from now on.
    attendance.note_vote(ms(400), &vote(4, 10, Some(1)));
    assert_eq!(missing(&attendance), [None, Some(ms(150)), Some(ms(400))]);
    attendance.note_vote(ms(500), &vote(4, 11, Some(1)));
    attendance.note_vote(ms(500), &vote(3, 11, Some(1)));
    assert_eq!(missing(&attendance), [None, None, None]);
    // A late vote does not reset this.
    attendance.note_vote(ms(600), &vote(4, 10, Some(1)));
    assert_eq!(of(&attendance, 4).highest_voted_height, Height(11));
    assert_eq!(missing(&attendance), [None, None, None]);
}

#[test]
fn a_validator_that_misses_one_height_no_longer_counts_as_keeping_up() {
    let mut attendance = attendance();
    for validator in 2..=4 {
        attendance.note_vote(ms(100), &vote(validator, 10, Some(1)));
    }
    attendance.enter_height(ms(140), Height(11), &set(0, &[1, 2, 3, 4]));
    let keeps_up = |attendance: &VoteAttendance| {
        [2, 3, 4].map(|validator| attendance.keeps_up(&key(validator).public()))
    };
    assert_eq!(keeps_up(&attendance), [true; 3]);
    attendance.note_vote(ms(150), &vote(2, 11, None));
    attendance.note_vote(ms(150), &vote(3, 11, None));
    assert_eq!(keeps_up(&attendance), [true, true, false]);
}

#[test]
fn a_vote_for_a_height_far_ahead_does_not_mark_other_validators_as_missing() {
    let mut attendance = attendance();
    for validator in 3..=4 {
        attendance.note_vote(ms(50), &vote(validator, 10, Some(1)));
    }
    attendance.note_vote(ms(100), &vote(2, u64::MAX >> 1, Some(1)));
    assert_eq!(of(&attendance, 2).highest_voted_height, Height(10));
    for validator in 3..=4 {
        assert_eq!(of(&attendance, validator).behind_others_since, None);
    }
}

#[test]
fn a_nodes_own_vote_marks_its_peers_as_behind_this_node_but_not_as_behind_each_other() {
    let mut attendance = attendance();
    let own = vote(1, 10, Some(1));
    attendance.note_own_vote(ms(100), None);
    attendance.note_own_vote(ms(200), Some(&own));
    attendance.note_own_vote(ms(300), Some(&own));
    // Sent back by a peer.
    attendance.note_vote(ms(350), &vote(1, 10, Some(1)));
    let signed = LastSignedVote {
        epoch: Epoch(0),
        height: Height(10),
        signed_at: ms(200),
    };
    assert_eq!(attendance.last_signed(), Some(signed));
    for validator in 2..=4 {
        let last = of(&attendance, validator);
        assert_eq!(last.behind_this_node_since, Some(ms(200)));
        assert_eq!(last.behind_others_since, None);
    }
    attendance.note_vote(ms(400), &vote(2, 10, None));
    assert_eq!(of(&attendance, 2).behind_this_node_since, None);
    assert_eq!(of(&attendance, 3).behind_this_node_since, Some(ms(200)));
}

#[test]
fn a_new_epoch_keeps_remaining_validators_adds_new_ones_and_drops_the_rest() {
    let mut attendance = attendance();
    attendance.note_vote(ms(100), &vote(2, 10, Some(1)));
    attendance.enter_height(ms(200), Height(11), &set(1, &[1, 2, 4, 5]));
    let known: Vec<PublicKey> = attendance.last_votes().map(|v| v.validator).collect();
    assert_eq!(known.len(), 4);
    assert!(!known.contains(&key(3).public()));
    assert_eq!(of(&attendance, 2).last_seen_at, ms(100));
    assert_eq!(of(&attendance, 4).behind_others_since, Some(ms(100)));
    let newcomer = of(&attendance, 5);
    assert_eq!(
        (newcomer.highest_voted_height, newcomer.last_seen_at),
        (Height(10), ms(200))
    );
    assert_eq!(newcomer.behind_others_since, None);
    // The voter is unknown, and nothing about it is kept.
    attendance.note_vote(ms(300), &vote(3, 11, Some(1)));
    assert_eq!(attendance.last_votes().count(), 4);
    assert_eq!(of(&attendance, 5).behind_others_since, None);
}

#[test]
fn memory_stays_bounded_over_many_heights() {
    let mut attendance = attendance();
    for height in 11..10_000 {
        attendance.enter_height(ms(height), Height(height), &set(0, &[1, 2, 3, 4]));
    }
    assert_eq!(attendance.height_end_times.len(), MAX_ENDED_HEIGHTS);
    assert_eq!(attendance.last_votes.len(), 4);
}

#[test]
fn a_validator_is_silent_once_its_votes_stop_or_it_equivocates() {
    let mut attendance = attendance();
    let is_silent = |attendance: &VoteAttendance, at, validator| {
        attendance.is_silent(ms(at), &key(validator).public())
    };
    let connected = |validators: &'static [u8]| validators.iter().map(|v| key(*v).public());
    attendance.note_connected(connected(&[2, 3]));
    attendance.note_vote(ms(500), &vote(2, 10, None));
    // Without a connection after a second, and this node never.
    let silent = |attendance: &VoteAttendance, at| -> Vec<u8> {
        (1..=4)
            .filter(|validator| is_silent(attendance, at, *validator))
            .collect::<Vec<_>>()
    };
    assert!(silent(&attendance, 999).is_empty());
    assert_eq!(silent(&attendance, 1_000), [4]);
    attendance.note_connected(connected(&[3]));
    assert_eq!(silent(&attendance, 1_499), [4]);
    assert_eq!(silent(&attendance, 1_500), [2, 4]);
    // With a connection only when others have decided blocks for long.
    assert_eq!(silent(&attendance, 60_000), [2, 4], "an idle chain");
    attendance.enter_height(ms(9_000), Height(11), &set(0, &[1, 2, 3, 4]));
    assert_eq!(silent(&attendance, 9_999), [2, 4]);
    assert_eq!(silent(&attendance, 10_000), [2, 3, 4]);
    // A proof is enough.
    attendance.note_vote(ms(10_000), &vote(3, 11, None));
    assert_eq!(silent(&attendance, 10_000), [2, 4]);
    attendance.note_equivocation(key(3).public());
    assert_eq!(silent(&attendance, 10_000), [2, 3, 4]);
}
