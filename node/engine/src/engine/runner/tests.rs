//! Directives about a recovery, on a node with its directory, log, chain and network.

mod bench;
mod previews;
mod work;

use std::assert_matches;

use axolotl_common::{
    Epoch, Hash, Height, Round, VolumeId, VoteKind,
    recovery::{Ballot, RegistryStart},
    registry_api::Directive,
};
use axolotl_consensus::{Input, LogEntry, LogRecord, agent::UnfitToVoteReason};
use axolotl_storage::data_dir::CONFLICT_RECORD;

use self::bench::{Bench, ballot, key, other_start, start, testimony, wait};
use crate::engine::{ChainConflict, EngineError, RegistryIntroduction, worker::WorkerOutput};

const OLD: Epoch = Epoch(0);

fn survey(ballot: Ballot, epoch: Epoch) -> Directive {
    Directive::SealPreview { ballot, epoch }
}

fn seal(ballot: Ballot, epoch: Epoch) -> Directive {
    Directive::Seal {
        ballot,
        epoch,
        is_data_loss_accepted: false,
    }
}

fn meet(starts: &[RegistryStart]) -> Directive {
    Directive::Meet {
        registry_start_history: starts.to_vec(),
        take_over: false,
    }
}

#[tokio::test]
async fn a_node_that_accepts_a_registry_before_consensus_starts_refuses_another_after_a_restart() {
    let mut bench = Bench::new().await;
    for (start, refusal) in [(start(), None), (other_start(), Some("other_store"))] {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let introduction = RegistryIntroduction {
            registry_start_history: vec![start],
            should_take_over: false,
            reply,
        };
        bench
            .runner
            .on_introduction_before_replay(introduction)
            .unwrap();
        let answer = answer.await.unwrap();
        assert_eq!(answer.outcome.err().map(|why| why.code()), refusal);
        assert_eq!(answer.recovery_answer, None);
        bench = Box::pin(bench.restarted()).await;
    }
    assert_eq!(
        bench
            .runner
            .promises_to_registry
            .get()
            .accepted_registry_run,
        Some(start())
    );
}

#[tokio::test]
async fn directives_from_another_registry_or_with_a_lower_ballot_are_refused() {
    let mut bench = Bench::new().await;
    let why = bench.refused(survey(ballot(1), OLD)).await;
    assert_eq!(why, "other_start", "nobody was met");
    bench.obeyed(meet(&[start()])).await;
    let elsewhere = Ballot {
        opening_registry_run: other_start(),
        attempt_number: 9,
    };
    for order in [survey(elsewhere, OLD), seal(elsewhere, OLD)] {
        let why = bench.refused(order).await;
        assert_eq!(why, "other_start");
    }
    let why = bench.refused(meet(&[other_start()])).await;
    assert_eq!(why, "other_store");
    // Previewing a seal (`survey`) does not bind the node to its ballot, but sealing does.
    bench.obeyed(survey(ballot(9), OLD)).await;
    let answer = bench.obeyed(survey(ballot(3), OLD)).await;
    assert_eq!(
        (answer.newest_registry_start, answer.promised_ballot),
        (Some(start()), None)
    );
    let answer = bench.obeyed(seal(ballot(3), OLD)).await;
    assert_eq!(answer.promised_ballot, Some(ballot(3)));
    for order in [survey(ballot(2), OLD), seal(ballot(2), OLD)] {
        let why = bench.refused(order).await;
        assert_eq!(why, "ballot_below");
    }
    // The node still refuses the lower ballot and the other registry after a restart.
    bench = Box::pin(bench.restarted()).await;
    let why = bench.refused(seal(ballot(2), OLD)).await;
    assert_eq!(why, "ballot_below");
    let why = bench.refused(meet(&[other_start()])).await;
    assert_eq!(why, "other_store");
    bench.obeyed(meet(&[start(), other_start()])).await;
    assert_eq!(bench.refused(seal(ballot(3), OLD)).await, "other_start");
}

#[tokio::test]
async fn a_node_refuses_to_stop_voting_for_a_recovery_just_after_startup_or_a_decided_block() {
    let mut bench = Bench::new().await;
    bench.obeyed(meet(&[start()])).await;
    // A node that has just started refuses to seal.
    bench.runner.started_at = std::time::Instant::now();
    let survey_of =
        |answer: axolotl_common::registry_api::RecoveryAnswer| answer.seal_preview.unwrap();
    let answer = survey_of(bench.obeyed(survey(ballot(1), OLD)).await);
    assert_eq!(answer.seal_refusal_reason.unwrap().code, "veto_settling");
    let why = bench.refused(seal(ballot(1), OLD)).await;
    assert_eq!(why, "veto_settling");
    bench.settle();
    // A node that has just seen votes decide a block refuses to seal.
    let decided = |bench: &mut Bench, at| {
        let status = &bench.runner.status;
        status.send_modify(|status| status.last_decided_at = at);
    };
    decided(&mut bench, Some(std::time::Instant::now()));
    let why = bench.refused(seal(ballot(1), OLD)).await;
    assert_eq!(why, "veto_decided");
    let forced = Directive::Seal {
        ballot: ballot(1),
        epoch: OLD,
        is_data_loss_accepted: true,
    };
    let why = bench.refused(forced).await;
    assert_eq!(why, "veto_decided", "a forced seal obeys the veto");
    assert_eq!(bench.runner.validator.driver().sealed_epoch(), None);
    decided(&mut bench, None);
    let answer = survey_of(bench.obeyed(survey(ballot(1), OLD)).await);
    assert_eq!(answer.seal_refusal_reason, None);
    bench.obeyed(seal(ballot(1), OLD)).await;
    // Once the node has sealed, even a newly decided block does not make it refuse.
    decided(&mut bench, Some(std::time::Instant::now()));
    let answer = bench.obeyed(seal(ballot(2), OLD)).await;
    assert_eq!(answer.seal_statement.unwrap().statement.ballot, ballot(2));
    let answer = survey_of(bench.obeyed(survey(ballot(2), OLD)).await);
    assert_eq!(answer.seal_refusal_reason, None);
}

#[tokio::test]
async fn a_node_that_promised_to_stop_voting_in_an_epoch_keeps_the_promise_after_a_restart() {
    let mut bench = Bench::new().await;
    bench.obeyed(meet(&[start()])).await;
    // If the node restarts after promising a ballot but before sealing, the epoch is not sealed.
    let promised = bench
        .runner
        .promises_to_registry
        .get()
        .promise(&ballot(1))
        .unwrap();
    bench
        .runner
        .promises_to_registry
        .persist(&bench.runner.data_dir, promised)
        .unwrap();
    bench = Box::pin(bench.restarted()).await;
    assert_eq!(bench.runner.validator.driver().sealed_epoch(), None);
    let answer = bench.obeyed(seal(ballot(1), OLD)).await;
    let statement = answer.seal_statement.unwrap();
    let sets = bench.runner.chain.validator_sets();
    let chain = bench.runner.chain.spec().chain;
    assert_eq!(statement.check(&chain, &sets), Ok(()));
    assert_eq!(statement.statement.author, bench.key.public());
    assert_eq!(
        (answer.sealed_epoch, statement.statement.sealed_epoch),
        (Some(OLD), OLD)
    );
    assert_eq!(bench.book().highest_sealed_epoch, Some(OLD));
    // After a restart the node reports its seal at once, although it is too soon for a new seal.
    bench = Box::pin(bench.restarted()).await;
    bench.runner.started_at = std::time::Instant::now();
    assert_eq!(bench.runner.validator.driver().sealed_epoch(), Some(OLD));
    assert_eq!(bench.book().highest_sealed_epoch, Some(OLD));
    assert_eq!(bench.runner.status.borrow().highest_sealed_epoch, Some(OLD));
    let again = bench
        .obeyed(seal(ballot(1), OLD))
        .await
        .seal_statement
        .unwrap();
    assert_eq!(again.statement, statement.statement);
    for peer in [2, 3] {
        let (from, vote) = (key(peer).public(), None);
        bench.input(testimony(from, vote)).await;
    }
    bench.input(Input::HasWork(true)).await;
    assert!(!bench.runner.status.borrow().is_voting);
    assert_eq!(bench.runner.validator.driver().round(), None);
}

#[tokio::test]
async fn a_node_with_the_wrong_disk_or_a_damaged_or_rolled_back_log_refuses_to_join_a_recovery() {
    // The node runs on a different volume from the one that the genesis names for it.
    let mut bench = Bench::with_volume(VolumeId([77; 16])).await;
    bench.obeyed(meet(&[start()])).await;
    for order in [survey(ballot(1), OLD), seal(ballot(1), OLD)] {
        let why = bench.refused(order).await;
        assert_eq!(why, "unfit_other_volume");
    }
    // The node's consensus log is damaged.
    let mut bench = Bench::new().await;
    bench.obeyed(meet(&[start()])).await;
    bench.runner.volume_unfit_reason = Some(UnfitToVoteReason::DamagedLog);
    let why = bench.refused(seal(ballot(1), OLD)).await;
    assert_eq!(why, "unfit_damaged_log");
    // A peer shows the node a seal that the node signed, but that its own log lacks.
    let mut bench = Bench::new().await;
    bench.obeyed(meet(&[start()])).await;
    let note = bench.own_seal_note(OLD);
    bench.input(Input::SealSeen(note)).await;
    let why = bench.refused(seal(ballot(1), OLD)).await;
    assert_eq!(why, "unfit_lost_seal");
    assert!(bench.book().is_unfit_to_vote, "and it says so");
    assert!(bench.runner.status.borrow().unfit_to_vote_reason.is_some());
    assert_eq!(bench.runner.validator.driver().sealed_epoch(), None);
}

#[tokio::test]
async fn a_node_that_sees_its_own_vote_missing_from_its_log_stops_voting_even_after_a_restart() {
    let mut bench = Bench::new().await;
    for peer in [2, 3] {
        let (from, vote) = (key(peer).public(), None);
        bench.input(testimony(from, vote)).await;
    }
    assert!(bench.runner.status.borrow().is_voting);
    assert!(!bench.book().is_unfit_to_vote);
    let own = bench.key.clone();
    bench
        .vote(&own, VoteKind::Prevote, Some(Hash([9; 32])))
        .await;
    let unfit = bench.runner.status.borrow().unfit_to_vote_reason.clone();
    assert_eq!(unfit, Some(UnfitToVoteReason::LostVote));
    assert!(bench.book().is_unfit_to_vote && !bench.runner.status.borrow().is_voting);
    bench.obeyed(meet(&[start()])).await;
    let why = bench.refused(seal(ballot(1), OLD)).await;
    assert_eq!(why, "unfit_lost_vote");
    bench = Box::pin(bench.restarted()).await;
    assert_eq!(
        bench.runner.status.borrow().unfit_to_vote_reason,
        Some(UnfitToVoteReason::LostVote),
        "a restart forgets it"
    );
}

#[tokio::test]
async fn a_recovery_from_quorum_loss_with_no_locked_block_starts_a_new_epoch_at_the_same_height() {
    let mut bench = Bench::new().await;
    bench.obeyed(meet(&[start()])).await;
    let own = *bench
        .obeyed(seal(ballot(1), OLD))
        .await
        .seal_statement
        .unwrap();
    let draft = bench.draft(ballot(1), &[own, bench.statement_of(2, ballot(1))], None);
    let stage = |ballot| Directive::Stage {
        ballot,
        draft: Box::new(draft.clone()),
        adopted_block_holders: Vec::new(),
    };
    assert_eq!(bench.refused(stage(ballot(0))).await, "ballot_below");
    let answer = bench.obeyed(stage(ballot(2))).await;
    let chain = bench.runner.chain.spec().chain;
    let acknowledgement = answer.draft_acknowledgement.unwrap();
    assert!(acknowledgement.verify(&chain, &draft.hash(&chain)));
    assert_eq!(acknowledgement.ballot, ballot(2));
    assert_eq!(answer.staged_draft.as_ref().unwrap().draft.as_ref(), &draft);
    assert_eq!(answer.promised_ballot, Some(ballot(2)));
    // The stored draft survives a restart, and tells the node which validators have sealed.
    bench = Box::pin(bench.restarted()).await;
    let answer = bench.obeyed(meet(&[start()])).await;
    assert_eq!(answer.staged_draft.unwrap().ballot, ballot(2));
    assert!(
        bench
            .book()
            .encoded_seal_notes
            .contains_key(&key(2).public())
    );
    assert_eq!(bench.refused(stage(ballot(1))).await, "ballot_below");
    assert_eq!(
        bench.runner.validator.driver().epoch(),
        Some(OLD),
        "not in force yet"
    );

    let record = bench.sign(&draft, ballot(2), &[2, 5]);
    let mut unsigned = record.clone();
    unsigned.record.number = Epoch(7);
    let why = bench
        .refused(Directive::EpochRecord { record: unsigned })
        .await;
    assert_eq!(why, "record_signature");
    let mut poor = record.clone();
    poor.draft_acknowledgements.truncate(2);
    bench.refused(Directive::EpochRecord { record: poor }).await;
    assert_eq!(bench.runner.validator.driver().epoch(), Some(OLD));

    let order = Directive::EpochRecord {
        record: record.clone(),
    };
    bench.obeyed(order.clone()).await;
    wait("the new epoch", &mut bench, |b| {
        b.runner.validator.driver().epoch() == Some(Epoch(1))
    })
    .await;
    assert_eq!(bench.runner.validator.driver().height(), Some(Height(1)));
    assert_eq!(bench.runner.status.borrow().epoch, Epoch(1));
    assert_eq!(
        bench.runner.validator.driver().sealed_epoch(),
        Some(OLD),
        "and is no hindrance"
    );
    assert!(
        bench.runner.has_content_for_block,
        "the record must come into a block"
    );
    for peer in [2, 5] {
        let (from, vote) = (key(peer).public(), None);
        bench.input(testimony(from, vote)).await;
    }
    assert!(bench.runner.validator.driver().is_voter());
    bench.obeyed(order.clone()).await;
    // A request about the old epoch is answered with the record.
    for old in [
        survey(ballot(2), OLD),
        seal(ballot(2), OLD),
        stage(ballot(2)),
    ] {
        let answer = bench.answer(old).await;
        assert_eq!(answer.outcome.unwrap_err().code(), "superseded");
        let said = answer.recovery_answer.unwrap();
        assert_eq!(said.newer_epoch_record.as_deref(), Some(&record));
        assert!(said.seal_statement.is_none() && said.seal_preview.is_none());
    }
    assert!(
        bench
            .book()
            .encoded_seal_notes
            .contains_key(&bench.key.public())
    );
    // The new epoch is still in force after a restart.
    bench = Box::pin(bench.restarted()).await;
    assert_eq!(bench.runner.validator.driver().epoch(), Some(Epoch(1)));
    let answer = bench.obeyed(meet(&[start()])).await;
    assert_eq!(answer.newer_epoch_record.as_deref(), Some(&record));
    assert_eq!(answer.staged_draft, None);
}

#[tokio::test]
async fn a_recovery_finalises_a_locked_block_on_the_node_that_has_it_and_on_one_that_fetches_it() {
    let mut bench = Bench::new().await;
    let hash = bench.lock().await;
    bench.obeyed(meet(&[start()])).await;
    let own = *bench
        .obeyed(seal(ballot(1), OLD))
        .await
        .seal_statement
        .unwrap();
    let lock = own.statement.lock.clone().unwrap();
    assert_eq!((lock.block(), lock.round()), (hash, Round(0)));
    let bytes = bench.runner.locked_block(hash).unwrap();
    // The node that is locked on the block still serves it after a restart.
    bench = Box::pin(bench.restarted()).await;
    assert_eq!(bench.runner.locked_block(hash), Some(bytes.clone()));
    assert_eq!(bench.runner.locked_block(Hash([1; 32])), None);
    let statements = [own.clone(), bench.statement_of(2, ballot(1))];
    let draft = bench.draft(ballot(1), &statements, Some(hash));
    let stage = Directive::Stage {
        ballot: ballot(1),
        draft: Box::new(draft.clone()),
        adopted_block_holders: vec![bench.key.public()],
    };

    // A non-voting node asks its peers for the block, and refuses the draft until one supplies it.
    let mut learner = bench.learner().await;
    learner.obeyed(meet(&[start()])).await;
    let why = learner.refused(stage.clone()).await;
    assert_eq!(why, "block_missing");
    bench.give_locked(vec![0xc0; 9].into());
    learner.connect(&bench).await;
    let why = learner.refused(stage.clone()).await;
    assert_eq!(why, "block_missing", "another block is none");
    bench.give_locked(bytes.clone());
    let answer = learner.obeyed(stage.clone()).await;
    let theirs = answer.draft_acknowledgement.unwrap();
    assert_eq!(theirs.member_key, learner.key.public());
    assert_eq!(
        learner.runner.locked_block(hash),
        Some(bytes),
        "now it gives it, too"
    );
    assert_eq!(
        learner.runner.chain.head().height(),
        Height(0),
        "it is in no chain yet"
    );

    let mine = bench.obeyed(stage).await.draft_acknowledgement.unwrap();
    let chain = bench.runner.chain.spec().chain;
    assert!(mine.verify(&chain, &draft.hash(&chain)));
    let record = bench.sign(&draft, ballot(1), &[2, 5]);
    for node in [&mut bench, &mut learner] {
        let record = record.clone();
        node.obeyed(Directive::EpochRecord { record }).await;
        wait("the new epoch", node, |b| {
            b.runner.validator.driver().epoch() == Some(Epoch(1))
        })
        .await;
        assert_eq!(
            node.runner.chain.head().hash.0,
            hash.0,
            "the block is final"
        );
        assert_eq!(node.runner.validator.driver().height(), Some(Height(2)));
        assert_eq!(node.runner.chain.recovery().staged(), None);
    }
}

#[tokio::test]
async fn an_epoch_record_that_contradicts_the_chain_stops_the_engine_and_disables_voting() {
    let mut bench = Bench::new().await;
    let statements = [2, 3].map(|seed| bench.statement_of(seed, ballot(1)));
    let draft = bench.draft(ballot(1), &statements, None);
    let record = bench.sign(&draft, ballot(1), &[2, 3, 5]);
    // The record continues the chain from block 0, but votes have already decided block 1.
    bench.decide().await;
    let ended = bench.ended(Directive::EpochRecord { record }).await;
    assert_matches!(ended, EngineError::Conflict(_));
    assert!(bench.runner.status.borrow().unfit_to_vote_reason.is_some());
    assert!(bench.book().is_unfit_to_vote);
    let noted = bench
        .runner
        .data_dir
        .record(CONFLICT_RECORD)
        .unwrap()
        .unwrap();
    assert_eq!(String::from_utf8(noted).unwrap(), ended.to_string());
}

#[tokio::test]
async fn a_fork_found_by_the_block_worker_is_recorded_on_disk_and_stops_the_engine() {
    let mut bench = Bench::new().await;
    let two_blocks = ChainConflict::DecidedByEndedEpoch {
        block: Hash([1; 32]),
        height: Height(1),
        decided_by: OLD,
        in_force: Epoch(1),
    };
    let ended = bench
        .runner
        .on_worker_output(WorkerOutput::Conflict(two_blocks))
        .await;
    assert_matches!(ended, Err(EngineError::Conflict(_)));
    assert!(
        bench
            .runner
            .data_dir
            .record(CONFLICT_RECORD)
            .unwrap()
            .is_some()
    );
}

#[tokio::test]
async fn a_peer_that_missed_an_epoch_change_is_sent_the_epoch_record_when_it_connects() {
    let mut bench = Bench::new().await;
    let mut zombie = bench.learner().await;
    let statements = [2, 3].map(|seed| bench.statement_of(seed, ballot(1)));
    let draft = bench.draft(ballot(1), &statements, None);
    let record = bench.sign(&draft, ballot(1), &[2, 3, 5]);
    bench
        .obeyed(Directive::EpochRecord {
            record: record.clone(),
        })
        .await;
    wait("the new epoch", &mut bench, |b| {
        b.runner.validator.driver().epoch() == Some(Epoch(1))
    })
    .await;
    bench.timers = true;
    zombie.connect(&bench).await;
    // The second node gets no directive, so it can learn the record only from its peer.
    let sent_at = std::time::Instant::now();
    while zombie.runner.validator.driver().epoch() != Some(Epoch(1)) {
        assert!(sent_at.elapsed().as_secs() < 20, "the record did not come");
        bench.turn().await;
        zombie.turn().await;
    }
    // Wait until every peer reports the new epoch, after which the record is no longer resent.
    wait("its status", &mut bench, |b| {
        b.runner.network.peers().iter().all(|peer| {
            let status = peer.status.as_ref();
            status.is_none_or(|status| status.epoch == Epoch(1))
        })
    })
    .await;
}

#[tokio::test]
async fn a_validator_that_signs_two_conflicting_precommits_is_reported() {
    let mut bench = Bench::new().await;
    let (block, liar) = (bench.lock().await, key(4));
    for vote in [Hash([1; 32]), Hash([2; 32])] {
        bench.vote(&liar, VoteKind::Precommit, Some(vote)).await;
    }
    for peer in [2, 3] {
        let precommit = VoteKind::Precommit;
        bench.vote(&key(peer), precommit, Some(block)).await;
    }
    wait("the evidence", &mut bench, |bench| {
        let status = bench.runner.status.borrow();
        status.equivocators.iter().eq([&liar.public()])
    })
    .await;
}

#[tokio::test]
async fn a_second_record_for_the_same_epoch_is_refused_and_its_signer_is_reported() {
    let mut bench = Bench::new().await;
    let statements = [2, 3].map(|seed| bench.statement_of(seed, ballot(1)));
    let [first, second] = [1, 2].map(|attempt| {
        let draft = bench.draft(ballot(attempt), &statements, None);
        bench.sign(&draft, ballot(attempt), &[2, 3, 5])
    });
    let in_force = first.record.hash(&bench.runner.chain.spec().chain);
    bench.obeyed(Directive::EpochRecord { record: first }).await;
    let why = bench
        .refused(Directive::EpochRecord { record: second })
        .await;
    assert_eq!(why, "second_record");
    let status = bench.runner.status.borrow().clone();
    let authority = bench.runner.chain.spec().authorities.first_authority_key;
    assert!(status.equivocators.iter().eq(&authority), "{status:?}");
    let validators = &bench.runner.chain.head().next_block_validators;
    assert_eq!(validators.record_hash(), in_force, "the first one stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn consensus_does_not_start_while_the_consensus_log_is_ahead_of_the_chain() {
    let mut bench = Bench::new().await;
    for height in (1..=70).map(Height) {
        let (block, bytes) = (Hash([7; 32]), vec![7; 300 << 10].into());
        let (epoch, entry) = (OLD, LogEntry::Block { block, bytes });
        let record = LogRecord {
            epoch,
            height,
            entry,
        }
        .encode();
        bench
            .runner
            .consensus_log
            .append(epoch, height, &record)
            .unwrap();
    }
    bench.runner.consensus_log.sync().unwrap();
    let runner = &bench.runner;
    let previous =
        super::PreviousRunState::read(&runner.data_dir, &runner.consensus_log, &runner.chain)
            .unwrap();
    let (_introduce, mut introductions) = tokio::sync::mpsc::channel(1);
    let (_done, mut answers) = tokio::sync::mpsc::channel(1);
    let shutdown = tokio_util::sync::CancellationToken::new();
    tokio::select! {
        biased;
        _ = bench.runner.regain_lost_blocks(&previous, &mut introductions, &mut answers, &shutdown) => panic!("started without its blocks"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(
        bench.runner.status.borrow().height_to_resync_before_voting,
        Some(Height(69))
    );
    shutdown.cancel();
    let regained =
        bench
            .runner
            .regain_lost_blocks(&previous, &mut introductions, &mut answers, &shutdown);
    assert!(regained.await.unwrap().is_break(), "a shutdown starts it");
}

#[tokio::test]
async fn a_restarted_node_still_reports_the_highest_vote_it_received_from_each_validator() {
    let mut bench = Bench::new().await;
    bench.decide().await;
    let before = bench.book().encoded_highest_votes.clone();
    assert!(before.contains_key(&key(2).public()));
    bench = Box::pin(bench.restarted()).await;
    assert_eq!(bench.book().encoded_highest_votes, before);
    assert!(!bench.book().is_unfit_to_vote);
}
