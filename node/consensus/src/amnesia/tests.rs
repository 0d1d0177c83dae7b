use axolotl_common::{Hash, Round, Signature, VoteKind};

use super::*;
use crate::{
    message::Vote,
    test_support::{key, set},
};

fn vote(epoch: u64, height: u64, round: u32, kind: VoteKind, block: u8) -> SignedVote {
    SignedVote {
        vote: Vote {
            epoch: Epoch(epoch),
            height: Height(height),
            round: Round(round),
            kind,
            block_hash: Some(Hash([block; 32])),
            validator: key(1).public(),
        },
        signature: Signature([0; 64]),
    }
}

#[test]
fn an_own_vote_counts_as_lost_if_it_is_above_or_contradicts_the_last_logged_vote() {
    use VoteKind::{Precommit, Prevote};
    let own = vote(1, 10, 2, Prevote, 1);
    let table = [
        (Some(own), vote(1, 10, 2, Prevote, 1), false),
        (Some(own), vote(1, 10, 2, Prevote, 2), true),
        (Some(own), vote(1, 10, 2, Precommit, 1), true),
        (Some(own), vote(1, 10, 1, Precommit, 1), false),
        (Some(own), vote(1, 11, 0, Prevote, 1), true),
        (Some(own), vote(2, 10, 0, Prevote, 1), true),
        (Some(own), vote(0, 12, 0, Prevote, 1), false),
        (Some(own), vote(1, 9, 7, Precommit, 1), false),
        (None, vote(1, 10, 0, Prevote, 1), true),
        (None, vote(1, 9, 0, Precommit, 1), false),
    ];
    for (own, seen, expected) in table {
        let base = (Height(10), Epoch(1));

        assert_eq!(
            OwnVoteLogRange {
                must_hold_votes_from: base,
                highest_own_vote: own
            }
            .lacks(&seen),
            expected,
            "{own:?} against {seen:?}"
        );
    }
}

#[test]
fn votes_of_replaced_validators_are_kept_for_one_epoch() {
    let mut highest = HighestVotes::default();
    let seen = vote(0, 2, 0, VoteKind::Prevote, 1);
    highest.note(&seen);
    highest.retain_recent_validators(&set(1, &[2, 3, 4, 5]), Some(&set(0, &[1, 2, 3, 4])));
    highest.retain_recent_validators(&set(1, &[2, 3, 4, 5]), None);
    assert_eq!(highest.get(&key(1).public()), Some(&seen));
    highest.retain_recent_validators(&set(2, &[3, 4, 5, 6]), Some(&set(1, &[2, 3, 4, 5])));
    assert_eq!(highest.get(&key(1).public()), None);
}

#[test]
fn the_startup_check_for_lost_votes_passes_once_enough_distinct_other_validators_have_answered() {
    // (members, answers that suffice)
    for (n, wanted) in [(1u8, 0u8), (2, 1), (3, 1), (4, 2), (5, 2), (7, 3), (10, 4)] {
        let members: Vec<u8> = (1..=n).collect();
        let set = start(1, &members);
        let me = key(1).public();
        let mut check = AmnesiaCheck::default();
        check.note_answer(&blank(1, 0, false));
        check.note_answer(&blank(200, 0, false));
        for other in 0..wanted {
            assert!(
                !check.may_sign(Duration::from_mins(1), &me, &set),
                "n = {n}"
            );
            check.note_answer(&blank(other + 2, 0, false));
            check.note_answer(&blank(other + 2, 0, false));
        }
        assert!(check.may_sign(Duration::ZERO, &me, &set), "n = {n}");
    }
}

fn start(height: u64, members: &[u8]) -> HeightStart {
    HeightStart {
        height: Height(height),
        validators: set(0, members).into(),
        consensus_param_overrides: None,
        parent_builder: None,
        next_leader_named_by_parent: None,
        previous_epoch_validators: None,
        parent_certificate: None,
    }
}

fn blank(from: u8, head: u64, is_unfit: bool) -> AmnesiaCheckAnswer {
    AmnesiaCheckAnswer {
        from: key(from).public(),
        highest_vote_of_asker: None,
        head_height: Height(head),
        may_have_lost_votes: is_unfit,
    }
}

/// Lets the first of four enter a height, and gives it these answers.
fn signs_at(check: &mut AmnesiaCheck, height: u64, answers: &[AmnesiaCheckAnswer]) -> bool {
    let head = CommitCertificate {
        epoch: Epoch(0),
        height: Height(height - 1),
        round: Round(0),
        block_hash: Hash([1; 32]),
        signatures: Vec::new(),
    };
    check.note_head(Duration::ZERO, &head);
    answers.iter().for_each(|answer| check.note_answer(answer));
    check.may_sign(
        Duration::ZERO,
        &key(1).public(),
        &start(height, &[1, 2, 3, 4]),
    )
}

#[test]
fn a_peers_answer_permits_signing_only_above_the_lowest_head_that_this_peer_reported() {
    let mut check = AmnesiaCheck::default();
    assert!(!signs_at(
        &mut check,
        9,
        &[blank(2, 9, false), blank(3, 8, false)]
    ));
    assert!(signs_at(&mut check, 10, &[blank(2, 12, false)]));
}

#[test]
fn a_node_whose_log_lost_a_vote_signs_again_only_after_a_later_block_and_new_peer_answers() {
    let answers = [blank(2, 0, false), blank(3, 0, false), blank(4, 0, false)];
    let mut check = AmnesiaCheck::default();
    check.note_lost_vote(&vote(0, 7, 0, VoteKind::Prevote, 1));
    assert!(!signs_at(&mut check, 8, &answers));
    assert!(!signs_at(&mut check, 9, &[]) && check.lost_votes().is_some());
    assert!(check.is_missing_from_log(None, &vote(0, 8, 0, VoteKind::Prevote, 1)));
    assert!(signs_at(&mut check, 9, &answers[..2]) && check.lost_votes().is_none());

    check.note_lost_vote(&vote(0, 9, 0, VoteKind::Prevote, 1));
    assert!(
        !signs_at(&mut check, 20, &answers),
        "the key signs elsewhere"
    );
}

#[test]
fn answers_from_all_validators_allow_signing_after_a_truncated_log_but_not_a_corrupt_one() {
    for (sign, is_cleared) in [(LossEvidence::ShortLog, true), (LossEvidence::Hole, false)] {
        let lost = VotesLostFromLog {
            highest_affected_position: (Epoch(0), Height(7)),
            evidence: sign,
        };
        let mut check = AmnesiaCheck::new(Duration::ZERO, OwnVoteLogRange::default(), Some(lost));
        assert!(!signs_at(
            &mut check,
            7,
            &[blank(2, 6, false), blank(3, 6, false)]
        ));
        assert_eq!(signs_at(&mut check, 7, &[blank(4, 6, true)]), is_cleared);
    }
}
