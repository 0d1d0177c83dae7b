//! Effects of a seal on the driver, and the statement about the state before it.

mod bench;

use std::sync::Arc;

use axolotl_common::{
    CommitCertificate, VoteKind,
    recovery::{SignedSealNote, ValidatorSets},
};

use self::bench::{
    Bench, EPOCH, HEIGHT, all_inputs, ballot, block, config, message, polka, proposal, signatures,
    signs, start, vote, vote_of,
};
use super::*;
use crate::test_support::{chain, key, set, testimony};

#[test]
fn after_a_promise_to_stop_voting_no_input_causes_a_signature_or_changes_the_locked_block() {
    let benches: [fn() -> Bench; 4] = [
        || Bench::new(1),
        || Bench::new(1).answered(),
        Bench::locked,
        || {
            let mut running = Bench::new(1).answered();
            running.step(Input::HasWork(true));
            running
        },
    ];
    for (number, bench) in benches.iter().enumerate() {
        let mut open = bench();
        let came: usize = all_inputs()
            .into_iter()
            .filter(|input| signs(&open.step(input.clone())))
            .count();
        assert!(came > 0, "bench {number}: the inputs move an open core");

        let mut sealed = bench();
        sealed.seal(EPOCH.0);
        let (lock, round, log) = (
            sealed.driver.lock(),
            sealed.driver.round(),
            sealed.log.len(),
        );
        assert!(!sealed.driver.is_voter());
        for input in all_inputs() {
            let effects = sealed.step(input.clone());
            assert!(!signs(&effects), "bench {number}: {input:?}: {effects:?}");
        }
        assert_eq!(sealed.driver.lock(), lock, "bench {number}");
        assert_eq!(sealed.driver.round(), round, "bench {number}");
        assert_eq!(sealed.log.len(), log, "bench {number}");
        // The same holds after a restart, whose replay finds all of it in the log.
        let mut again = sealed.restarted(1, 5, &sealed.set);
        for input in all_inputs() {
            let effects = again.step(input.clone());
            assert!(
                !signs(&effects),
                "bench {number}, again: {input:?}: {effects:?}"
            );
        }
        assert_eq!(again.driver.lock(), lock, "bench {number}");
    }
}

#[test]
fn a_promise_to_stop_voting_is_flushed_to_the_log_before_it_is_reported() {
    let mut bench = Bench::locked();
    let effects = bench.seal(EPOCH.0);
    let performed: Vec<_> = effects
        .iter()
        .filter(|effect| !matches!(effect, Effect::CancelTimer(_)))
        .collect();
    let seal = LogRecord {
        epoch: EPOCH,
        height: HEIGHT,
        entry: LogEntry::Seal,
    };
    let sealed = Effect::Sealed { epoch: EPOCH };
    assert_eq!(performed, [&Effect::Append(seal), &Effect::Flush, &sealed]);
    // A repeated seal, and one for an earlier epoch: both are in the log already.
    assert_eq!(bench.seal(EPOCH.0), std::slice::from_ref(&sealed));
    assert_eq!(bench.seal(1), [sealed]);
    assert_eq!(bench.driver.sealed_epoch(), Some(EPOCH));
    // A seal of a later epoch is new.
    assert!(bench.seal(9).contains(&Effect::Sealed { epoch: Epoch(9) }));
    assert_eq!(
        bench.restarted(1, 5, &bench.set).driver.sealed_epoch(),
        Some(Epoch(9))
    );
}

#[test]
fn a_node_that_promised_to_stop_voting_syncs_to_later_heights_but_does_not_vote_there() {
    let mut bench = Bench::locked();
    bench.seal(EPOCH.0);
    let certificate = CommitCertificate {
        epoch: EPOCH,
        height: HEIGHT,
        round: Round(0),
        block_hash: block(1).0,
        signatures: signatures(VoteKind::Precommit, block(1).0),
    };
    // A message claims that others are ahead: a reason to sync.
    let effects = bench.step(message(Payload::Decided(certificate)));
    let is_behind = |effect: &Effect| matches!(effect, Effect::SetTimer { id, .. } if id.kind == TimerKind::SyncDelay);
    assert!(effects.iter().any(is_behind), "{effects:?}");
    let behind = Input::Timer(TimerId {
        height: HEIGHT,
        round: Round(0),
        kind: TimerKind::SyncDelay,
    });
    let effects = bench.step(behind);
    assert!(
        effects.contains(&Effect::StartSync {
            peers_height: Height(6)
        }),
        "{effects:?}"
    );
    // The block came by sync. The next height is as sealed as the last.
    let set = Arc::clone(&bench.set);
    let effects = bench.step(Input::BeginHeight(start(6, &set)));
    assert_eq!(bench.driver.height(), Some(Height(6)));
    assert_eq!(bench.driver.lock(), None);
    assert!(!signs(&effects) && !bench.driver.is_voter(), "{effects:?}");
    for input in [
        Input::HasWork(true),
        message(Payload::Vote(vote_of(
            2,
            Height(6),
            VoteKind::Prevote,
            None,
        ))),
        message(Payload::Vote(vote_of(
            3,
            Height(6),
            VoteKind::Prevote,
            None,
        ))),
    ] {
        let effects = bench.step(input.clone());
        assert!(!signs(&effects), "{input:?}: {effects:?}");
    }
    assert_eq!(bench.driver.round(), None);
    // And after a restart, though the seal was written at another height.
    let mut again = bench.restarted(1, 9, &set);
    assert_eq!(again.driver.sealed_epoch(), Some(EPOCH));
    let effects = again.step(Input::HasWork(true));
    assert!(!signs(&effects) && !again.driver.is_voter(), "{effects:?}");
}

#[test]
fn a_validator_that_promised_to_stop_voting_in_one_epoch_votes_again_in_a_later_one() {
    for restart in [false, true] {
        let mut bench = Bench::locked();
        bench.seal(EPOCH.0);
        let new = Arc::new(set(4, &[1, 2, 5, 6]));
        if restart {
            bench = bench.restarted(1, 6, &new);
            assert!(bench.driver.awaits_amnesia_check());
            for from in [2, 5] {
                let from = key(from).public();
                bench.step(testimony(from, None));
            }
        } else {
            bench.step(Input::BeginHeight(start(6, &new)));
        }
        assert!(bench.driver.is_voter(), "restart {restart}");
        assert!(!bench.driver.is_unfit());
        bench.step(Input::HasWork(true));
        assert_eq!(bench.driver.round(), Some(Round(0)), "restart {restart}");
        // Until that epoch is sealed as well.
        bench.seal(4);
        assert!(!bench.driver.is_voter(), "restart {restart}");
    }
}

#[test]
fn a_node_that_promised_not_to_vote_in_an_epoch_keeps_the_promise_on_becoming_a_validator() {
    let mut bench = Bench::new(9);
    bench.seal(4);
    let effects = bench.step(message(Payload::Vote(vote_of(
        2,
        HEIGHT,
        VoteKind::Prevote,
        None,
    ))));
    assert!(
        !signs(&effects) && bench.driver.round().is_none(),
        "{effects:?}"
    );
    let (planned, later) = (
        Arc::new(set(4, &[1, 2, 3, 9])),
        Arc::new(set(5, &[1, 2, 3, 9])),
    );
    for (epoch, height, restart) in [
        (&planned, 6, false),
        (&planned, 6, true),
        (&later, 7, false),
    ] {
        if restart {
            bench = bench.restarted(9, height, epoch);
        } else {
            bench.step(Input::BeginHeight(start(height, epoch)));
        }
        for from in [1, 2] {
            let from = key(from).public();
            bench.step(testimony(from, None));
        }
        bench.step(Input::HasWork(true));
        assert!(bench.driver.is_validator());
        let above = epoch.epoch() > Epoch(4);
        assert_eq!(bench.driver.is_voter(), above, "epoch {}", epoch.epoch());
        assert_eq!(bench.driver.round().is_some(), above);
    }
}

#[test]
fn a_recovery_statement_reports_the_same_lock_and_votes_after_a_restart() {
    let mut bench = Bench::locked();
    bench.step(vote(4, VoteKind::Precommit, None));
    let statement = bench.statement();
    let sets: ValidatorSets = [(EPOCH, (*bench.set).clone())].into();
    assert_eq!(statement.check(&chain(), &sets), Ok(()));
    assert_eq!(statement.author, key(1).public());
    assert_eq!(statement.volume_id, VolumeId([1; 16]));
    assert_eq!(
        (statement.sealed_epoch, statement.ballot),
        (EPOCH, ballot())
    );
    assert_eq!(
        (statement.head_height, statement.epoch_of_next_block),
        (Height(4), EPOCH)
    );
    let lock = statement.lock.clone().unwrap();
    let (hash, bytes) = block(1);
    assert_eq!((lock.block(), lock.round()), (hash, Round(0)));
    assert_eq!(
        lock.locked_block_record_epoch,
        Some(Epoch(1)),
        "as the block says"
    );
    let last = statement.last_vote.unwrap().vote;
    assert_eq!(
        (last.kind, last.block_hash),
        (VoteKind::Precommit, Some(hash))
    );
    let seen: Vec<_> = statement
        .highest_peer_votes
        .iter()
        .map(|v| (v.vote.validator, v.vote.kind))
        .collect();
    let mut expected = vec![
        (key(2).public(), VoteKind::Prevote),
        (key(3).public(), VoteKind::Prevote),
        (key(4).public(), VoteKind::Precommit),
    ];
    expected.sort();
    assert_eq!(seen, expected);

    // A node that is sealed and restarted, before or after the seal and with or without a running amnesia check,
    // makes the same statement.
    assert_eq!(bench.restarted(1, 5, &bench.set).statement(), statement);
    assert_eq!(
        bench.restarted(1, 5, &bench.set).answered().statement(),
        statement
    );
    bench.seal(EPOCH.0);
    assert_eq!(bench.statement(), statement);
    let again = bench.restarted(1, 5, &bench.set);
    assert_eq!(again.statement(), statement);
    let lock = again.driver.lock().unwrap();
    assert_eq!(
        lock.block_bytes,
        Some(bytes),
        "the block is there after the restart"
    );
    assert!(
        lock.proof_of_lock
            .unwrap()
            .verify(&chain(), &bench.set)
            .is_ok()
    );
}

#[test]
fn a_recovery_statement_reports_a_lock_whose_proof_arrived_as_one_certificate() {
    let mut bench = Bench::new(1).answered();
    bench.step(proposal(1));
    bench.checked(1);
    bench.step(message(Payload::Polka(polka())));
    let statement = bench.statement();
    assert_eq!(statement.lock.as_ref().unwrap().block(), block(1).0);
    assert_eq!(bench.restarted(1, 5, &bench.set).statement(), statement);
    bench.seal(EPOCH.0);
    assert_eq!(bench.restarted(1, 5, &bench.set).statement(), statement);
}

#[test]
fn a_node_that_has_not_precommitted_reports_no_lock() {
    // A prevote is no lock, and neither is a follower's view of others' prevotes.
    let mut prevoted = Bench::new(1).answered();
    prevoted.step(proposal(1));
    prevoted.checked(1);
    let mut learner = Bench::new(9);
    learner.step(proposal(1));
    learner.checked(1);
    for voter in [2, 3, 4] {
        learner.step(vote(voter, VoteKind::Prevote, Some(block(1).0)));
    }
    for (bench, voted) in [(&mut prevoted, true), (&mut learner, false)] {
        for sealed in [false, true] {
            if sealed {
                bench.seal(EPOCH.0);
            }
            let statement = bench.statement();
            assert_eq!(statement.lock, None);
            assert_eq!(statement.last_vote.is_some(), voted);
        }
    }
    // A lock of another height than the next does not belong into this statement.
    let bench = Bench::locked();
    let head = SealStatementHead {
        height: HEIGHT,
        hash: block(1).0,
        certificate: None,
        epoch_of_next_block: EPOCH,
    };
    let statement = bench.driver.statement(EPOCH, ballot(), head, |_| None);
    assert_eq!(statement.unwrap().lock, None);
}

#[test]
fn a_recovery_statement_fails_if_the_log_lost_the_locked_block_or_its_proof() {
    let bench = Bench::locked();
    for (lost, keep) in [
        (
            MissingLockPart::Block,
            (|entry| !matches!(entry, LogEntry::Block { .. })) as fn(&LogEntry) -> bool,
        ),
        (MissingLockPart::Proof, |entry| {
            let prevote = |v: &SignedVote| v.vote.kind == VoteKind::Prevote;
            !matches!(entry, LogEntry::Vote(v) if prevote(v) && v.vote.validator != key(1).public())
        }),
    ] {
        let log = bench.log.iter().filter(|record| keep(&record.entry));
        let damaged = Bench {
            driver: Driver::new(config(1)),
            log: log.cloned().collect(),
            set: Arc::clone(&bench.set),
        };
        let again = damaged.restarted(1, 5, &bench.set);
        assert_eq!(again.try_statement(), Err(lost));
    }
}

/// Returns a member's own signed statement that it is sealed.
fn note(author: u8, epoch: u64) -> SignedSealNote {
    let bench = Bench::new(author);
    let mut statement = bench.statement();
    statement.sealed_epoch = Epoch(epoch);
    statement.sign(&chain(), &key(author)).seal_note()
}

#[test]
fn a_validator_shown_its_promise_to_stop_voting_honours_it_although_its_log_lost_it() {
    for answered in [false, true] {
        let mut bench = Bench::new(1);
        if answered {
            bench = bench.answered();
            bench.step(Input::HasWork(true));
        }
        // Nobody else can sign this in the member's name.
        for forged in [
            note(2, 3),
            SignedSealNote {
                sealed_epoch: Epoch(7),
                ..note(1, 3)
            },
        ] {
            assert!(bench.step(Input::SealSeen(forged)).is_empty());
        }
        assert!(!bench.driver.is_unfit());
        let effects = bench.step(Input::SealSeen(note(1, 3)));
        assert!(
            effects.contains(&Effect::SealLost { epoch: EPOCH }),
            "{effects:?}"
        );
        assert!(bench.driver.is_unfit() && !bench.driver.is_voter());
        assert_eq!(bench.driver.sealed_epoch(), None);
        bench = bench.answered();
        bench.step(proposal(1));
        let mut effects = bench.checked(1);
        for voter in [2, 3, 4] {
            effects.extend(bench.step(vote(voter, VoteKind::Prevote, Some(block(1).0))));
        }
        let sends = |effect: &Effect| matches!(effect, Effect::Broadcast(_));
        assert!(!effects.iter().any(sends), "{effects:?}");
        assert!(
            bench.step(Input::SealSeen(note(1, 3))).is_empty(),
            "reported once"
        );
        // The seal has no effect on a later epoch.
        let later = Arc::new(set(4, &[1, 2, 3, 5]));
        bench.step(Input::BeginHeight(start(6, &later)));
        assert!(!bench.driver.is_unfit());
        assert!(bench.driver.is_voter(), "answered {answered}");
    }
}

#[test]
fn a_validator_shown_its_promise_to_stop_voting_reports_data_loss_only_if_its_log_lacks_it() {
    let mut bench = Bench::new(1).answered();
    bench.seal(EPOCH.0);
    assert!(bench.step(Input::SealSeen(note(1, 3))).is_empty());
    assert!(!bench.driver.is_unfit());
    // A seal of a later epoch than the one in the log was lost.
    let effects = bench.step(Input::SealSeen(note(1, 4)));
    assert!(effects.contains(&Effect::SealLost { epoch: Epoch(4) }));
    assert!(bench.driver.is_unfit());
}

#[test]
fn a_validator_that_promised_to_stop_voting_still_detects_an_unknown_vote_signed_with_its_key() {
    let mut bench = Bench::locked();
    bench.seal(EPOCH.0);
    let own = bench
        .driver
        .statement(
            EPOCH,
            ballot(),
            SealStatementHead {
                height: Height(4),
                hash: Hash([4; 32]),
                certificate: None,
                epoch_of_next_block: EPOCH,
            },
            |_| None,
        )
        .unwrap()
        .last_vote
        .unwrap();
    let echo = bench.step(message(Payload::Vote(own)));
    assert!(
        !echo.iter().any(|e| matches!(e, Effect::Unfit { .. })),
        "{echo:?}"
    );
    let foreign = vote_of(1, HEIGHT, VoteKind::Precommit, None);
    for mut bench in [bench.restarted(1, 5, &bench.set), bench] {
        let effects = bench.step(message(Payload::Vote(foreign)));
        assert!(
            effects.contains(&Effect::Unfit { vote: foreign }),
            "{effects:?}"
        );
        assert!(bench.driver.is_unfit());
    }
}
