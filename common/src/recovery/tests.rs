mod record_validation;

use super::*;
use crate::{
    certificate::{CertificateError, CommitCertificate, VoteKind, vote_sign_bytes},
    crypto::KeyPair,
    ids::{ChainId, ChainRef, Epoch, Hash, Height, NodeId, Round, VolumeId},
    membership::{EpochRecord, Member, RecordKind, ValidatorSet},
    quorum::QuorumRule,
    votes::{PolkaCertificate, SignedVote, Vote},
};

const CHAIN: ChainRef = ChainRef {
    id: ChainId(7),
    genesis_hash: Hash([7; 32]),
};
const A: Hash = Hash([0xa; 32]);
const B: Hash = Hash([0xb; 32]);
const HEAD: Hash = Hash([0x99; 32]);
const H: Height = Height(9);

fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

fn member(seed: u8) -> Member {
    Member {
        node_id: NodeId::numbered(seed.into()),
        public_key: key(seed).public(),
        volume_id: VolumeId([seed; 16]),
    }
}

fn record(number: u64, seeds: &[u8]) -> EpochRecord {
    EpochRecord {
        number: Epoch(number),
        ..EpochRecord::genesis(&CHAIN, seeds.iter().map(|seed| member(*seed)).collect())
    }
}

fn set(number: u64, seeds: &[u8]) -> ValidatorSet {
    ValidatorSet::new(&CHAIN, &record(number, seeds), QuorumRule::Byzantine)
}

/// Epoch 0 with members 1 to n; epoch 1, planned, with 2 to n + 1.
fn sets(n: u8) -> ValidatorSets {
    let first: Vec<u8> = (1..=n).collect();
    let next: Vec<u8> = (2..=n + 1).collect();
    [(Epoch(0), set(0, &first)), (Epoch(1), set(1, &next))].into()
}

fn ballot(attempt: u64) -> Ballot {
    let start = RegistryStart {
        start_number: 1,
        id: StartId([1; 16]),
    };
    Ballot {
        opening_registry_run: start,
        attempt_number: attempt,
    }
}

fn vote(seed: u8, epoch: u64, round: u32, kind: VoteKind, block: Hash) -> SignedVote {
    let vote = Vote {
        epoch: Epoch(epoch),
        height: H.next(),
        round: Round(round),
        kind,
        block_hash: Some(block),
        validator: key(seed).public(),
    };
    let signature = key(seed).sign(&vote.sign_bytes(&CHAIN));
    SignedVote { vote, signature }
}

fn lock(epoch: u64, round: u32, block: Hash, voters: &[u8]) -> SealStatementLock {
    let votes = voters.iter().map(|seed| {
        let vote = vote(*seed, epoch, round, VoteKind::Prevote, block);
        (vote.vote.validator, vote.signature)
    });
    SealStatementLock {
        proof_of_lock: PolkaCertificate {
            epoch: Epoch(epoch),
            height: H.next(),
            round: Round(round),
            block_hash: block,
            signatures: votes.collect(),
        },
        locked_block_record_epoch: None,
    }
}

fn commit(voters: &[u8]) -> CommitCertificate {
    let message = vote_sign_bytes(
        &CHAIN,
        Epoch(0),
        H,
        Round(0),
        VoteKind::Precommit,
        Some(HEAD),
    );
    CommitCertificate {
        epoch: Epoch(0),
        height: H,
        round: Round(0),
        block_hash: HEAD,
        signatures: voters
            .iter()
            .map(|seed| (key(*seed).public(), key(*seed).sign(&message)))
            .collect(),
    }
}

fn statement(seed: u8, lock: Option<SealStatementLock>) -> SealStatement {
    SealStatement {
        author: key(seed).public(),
        volume_id: VolumeId([seed; 16]),
        sealed_epoch: Epoch(0),
        ballot: ballot(1),
        head_height: H,
        head_hash: HEAD,
        head_certificate: Some(commit(&[1, 2, 3])),
        epoch_of_next_block: Epoch(0),
        lock,
        last_vote: None,
        highest_peer_votes: Vec::new(),
    }
}

fn judged(
    statements: &[SealStatement],
    sets: &ValidatorSets,
) -> Result<RecoveryAssessment, RecoveryObstacle> {
    assess_statements(&statements.iter().collect::<Vec<_>>(), sets)
}

#[test]
fn required_survivors_match_the_documented_table_for_both_fault_models() {
    for (n, crash, byzantine) in [(3, 1, 1), (4, 2, 3), (5, 2, 3), (7, 3, 5), (10, 4, 7)] {
        let seeds: Vec<u8> = (1..=n).collect();
        let set = set(0, &seeds);
        assert_eq!(min_survivors(&set), crash, "n = {n}");
        assert_eq!(safety_margin(crash, &set), 0, "n = {n}");
        assert!(safety_margin(crash - 1, &set) < 0, "n = {n}");
        let faults = i64::try_from(set.rule().byzantine_faults(set.len())).unwrap();
        let fewest = (1..=set.len()).find(|s| safety_margin(*s, &set) >= faults);
        assert_eq!(fewest, Some(byzantine), "n = {n}");
    }
}

#[test]
fn a_recovery_finalises_the_block_locked_in_the_highest_round_of_the_lost_epoch() {
    let sets = sets(4);
    let nothing = judged(&[statement(1, None), statement(2, None)], &sets).unwrap();
    assert_eq!(
        (nothing.base(), nothing.tolerated_lying_survivors),
        ((H, HEAD), 0)
    );
    let voters = [1, 2, 3];
    let low = statement(1, Some(lock(0, 0, A, &voters)));
    let high = statement(2, Some(lock(0, 1, B, &voters)));
    // Rounds of another epoch do not compare.
    let other = statement(3, Some(lock(1, 7, A, &[2, 3, 4])));
    let found = judged(&[low, high, other], &sets).unwrap();
    assert_eq!(found.base(), (H.next(), B));
    assert_eq!(found.adopted_block_holders, [key(2).public()]);
    assert_eq!(
        (found.survivors.len(), found.tolerated_lying_survivors),
        (3, 1)
    );
}

#[test]
fn duplicate_reports_and_those_of_wiped_rolled_back_or_non_member_nodes_add_no_survivor() {
    let sets = sets(4);
    let too_few = |have| {
        Err(RecoveryObstacle::TooFewSurvivors {
            epoch: Epoch(0),
            survivor_count: have,
            required_survivors: 2,
            validator_count: 4,
        })
    };
    assert_eq!(judged(&[], &sets), Err(RecoveryObstacle::NoStatements));
    assert_eq!(judged(&[statement(1, None)], &sets), too_few(1));
    let twice = [statement(1, None), statement(1, None)];
    assert_eq!(judged(&twice, &sets), too_few(1), "one author twice");
    let mut wiped = statement(2, None);
    wiped.volume_id = VolumeId([99; 16]);
    assert_eq!(judged(&[statement(1, None), wiped], &sets), too_few(1));
    assert_eq!(
        judged(&[statement(1, None), statement(5, None)], &sets),
        too_few(1),
        "a learner"
    );
    // Others saw a precommit of the member that its statement omits.
    let mut witness = statement(1, None);
    witness.highest_peer_votes = vec![vote(2, 0, 1, VoteKind::Precommit, A)];
    let mut stale = statement(2, None);
    stale.last_vote = Some(vote(2, 0, 0, VoteKind::Precommit, A));
    let all = [witness.clone(), stale.clone(), statement(3, None)];
    let found = judged(&all, &sets).unwrap();
    assert_eq!(found.ignored_statement_authors.len(), 1);
    assert!(!found.survivors.contains(&key(2).public()));
    stale.last_vote = Some(vote(2, 0, 1, VoteKind::Precommit, A));
    assert_eq!(judged(&[witness, stale], &sets).unwrap().survivors.len(), 2);
}

#[test]
fn a_survivor_that_forgot_a_vote_of_an_ended_epoch_is_not_treated_as_rolled_back() {
    // Epoch 1 took force by a record with the base H. Member 2 voted above H in epoch 0, which it sealed then; after
    // a restart it knows only of its vote at H.
    let sets = sets(4);
    let stated = |seed| SealStatement {
        epoch_of_next_block: Epoch(1),
        sealed_epoch: Epoch(1),
        ..statement(seed, None)
    };
    let mut at_head = vote(2, 0, 0, VoteKind::Precommit, HEAD);
    at_head.vote.height = H;
    let survivors = |seen: SignedVote, governing| {
        let mut witness = stated(3);
        witness.highest_peer_votes = vec![seen];
        let mut restarted = stated(2);
        restarted.last_vote = Some(at_head);
        restarted.epoch_of_next_block = governing;
        judged(&[witness, restarted], &sets).map(|found| found.survivors.len())
    };
    let (before, since) = (
        vote(2, 0, 3, VoteKind::Precommit, A),
        vote(2, 1, 0, VoteKind::Prevote, A),
    );
    assert_eq!(survivors(before, Epoch(1)), Ok(2));
    let alone = Err(RecoveryObstacle::TooFewSurvivors {
        epoch: Epoch(1),
        survivor_count: 1,
        required_survivors: 2,
        validator_count: 4,
    });
    assert_eq!(survivors(since, Epoch(1)), alone, "it forgot a vote");
    // Its chain was rolled back along with its log.
    assert_eq!(survivors(before, Epoch(0)), alone);
}

#[test]
fn a_recovery_that_finalises_a_validator_change_needs_survivors_of_the_new_set_too() {
    let sets = sets(4);
    let carrying = |seed, sealed| {
        let mut lock = lock(0, 0, A, &[1, 2, 3]);
        lock.locked_block_record_epoch = Some(Epoch(1));
        let mut statement = statement(seed, Some(lock));
        statement.sealed_epoch = Epoch(sealed);
        statement
    };
    let found = judged(&[carrying(2, 1), carrying(3, 1)], &sets).unwrap();
    assert_eq!(
        (found.adopted_block_record_epoch, found.predecessor_epoch()),
        (Some(Epoch(1)), Epoch(1))
    );
    // Member 1 is not in epoch 1, and a member that sealed only epoch 0 may vote in epoch 1.
    for pair in [
        [carrying(1, 1), carrying(2, 1)],
        [carrying(2, 0), carrying(3, 1)],
    ] {
        let refused = judged(&pair, &sets);
        assert!(
            matches!(
                refused,
                Err(RecoveryObstacle::TooFewSurvivors {
                    epoch: Epoch(1),
                    survivor_count: 1,
                    ..
                })
            ),
            "{refused:?}"
        );
    }
}

#[test]
fn conflicting_locks_of_one_round_or_conflicting_heads_prevent_a_recovery() {
    let lies = [
        statement(1, Some(lock(0, 3, A, &[1, 2, 3]))),
        statement(2, Some(lock(0, 3, B, &[1, 2, 3]))),
    ];
    let refused = judged(&lies, &sets(4));
    assert!(
        matches!(refused, Err(RecoveryObstacle::ConflictingLocks { .. })),
        "{refused:?}"
    );
    let mut fork = statement(2, None);
    fork.head_hash = A;
    let refused = judged(&[statement(1, None), fork], &sets(4));
    assert!(
        matches!(refused, Err(RecoveryObstacle::ConflictingHeads { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_statement_with_an_invalid_signature_epoch_proof_or_vote_is_rejected() {
    let sets = sets(4);
    let check = |statement: SealStatement, seed: u8| {
        statement.sign(&CHAIN, &key(seed)).check(&CHAIN, &sets)
    };
    let voters = [1, 2, 3];
    assert_eq!(check(statement(1, Some(lock(0, 0, A, &voters))), 1), Ok(()));
    let author = key(1).public();
    assert_eq!(
        check(statement(1, None), 2),
        Err(SealStatementError::Signature(author))
    );
    let mut unknown = statement(1, None);
    unknown.epoch_of_next_block = Epoch(9);
    assert_eq!(
        check(unknown, 1),
        Err(SealStatementError::UnknownEpoch(Epoch(9)))
    );
    let no_quorum = CertificateError::NoQuorum {
        found: 2,
        quorum: 3,
    };
    let mut early = statement(1, None);
    early.head_certificate = Some(commit(&[1, 2]));
    assert_eq!(
        check(early, 1),
        Err(SealStatementError::Certificate(no_quorum.clone()))
    );
    let unproven = statement(1, Some(lock(0, 0, A, &[1, 2])));
    assert_eq!(
        check(unproven, 1),
        Err(SealStatementError::Proof(no_quorum))
    );
    let mut elsewhere = statement(1, None);
    elsewhere.head_hash = A;
    let mut old_lock = statement(1, Some(lock(0, 0, A, &voters)));
    old_lock.head_height = Height(8);
    old_lock.head_certificate = None;
    let mut not_own = statement(1, None);
    not_own.last_vote = Some(vote(2, 0, 0, VoteKind::Prevote, A));
    let mut forged = statement(1, None);
    forged.highest_peer_votes = vec![SignedVote {
        signature: vote(3, 0, 0, VoteKind::Prevote, A).signature,
        ..vote(2, 0, 0, VoteKind::Prevote, A)
    }];
    for bad in [elsewhere, old_lock, not_own, forged] {
        let refused = check(bad, 1);
        assert!(
            matches!(refused, Err(SealStatementError::Malformed(_))),
            "{refused:?}"
        );
    }
}

fn draft(seeds: &[u8], adopted: Option<SealStatementLock>) -> EpochRecord {
    let base = adopted
        .as_ref()
        .map_or((H, HEAD), |lock| (H.next(), lock.block()));
    let said = [statement(1, adopted.clone()), statement(2, None)];
    EpochRecord {
        kind: RecordKind::Recovery,
        predecessor_hash: sets(4)[&Epoch(0)].record_hash(),
        starts_after_height: base.0,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot: ballot(1),
            seal_statements: [1, 2]
                .iter()
                .zip(said)
                .map(|(seed, said)| said.sign(&CHAIN, &key(*seed)))
                .collect(),
            base_block_hash: base.1,
            finalizes_locked_base_block: adopted.is_some(),
        })),
        ..record(5, seeds)
    }
}

#[test]
fn a_recovery_draft_is_accepted_only_if_it_follows_from_the_survivors_statements() {
    let check = |draft: &EpochRecord| check_draft(&CHAIN, draft, &sets(4));
    let voters = [1, 2, 3];
    let good = draft(&[1, 2, 5, 6], Some(lock(0, 0, A, &voters)));
    assert_eq!(check(&good).unwrap().base(), (H.next(), A));
    assert_eq!(
        check(&draft(&[1, 2, 5, 6], None)).unwrap().base(),
        (H, HEAD)
    );
    let mut wrong = vec![
        draft(&[1, 2, 3, 5], None), // 3 has not sealed
        draft(&[1, 2, 5], None),
        draft(&[1, 2, 5, 5], None),
    ];
    let mut change = |with: fn(&mut EpochRecord)| {
        let mut changed = good.clone();
        with(&mut changed);
        wrong.push(changed);
    };
    change(|draft| draft.predecessor_hash = Hash([1; 32]));
    change(|draft| draft.number = Epoch(0));
    change(|draft| draft.starts_after_height = H);
    change(|draft| draft.lost_epoch_handover.as_mut().unwrap().base_block_hash = B);
    change(|draft| {
        draft
            .lost_epoch_handover
            .as_mut()
            .unwrap()
            .finalizes_locked_base_block = false;
    });
    for draft in &wrong {
        let refused = check(draft);
        assert!(
            matches!(refused, Err(RecoveryDraftError::Contradiction(_))),
            "{refused:?}"
        );
    }
    let mut alone = good.clone();
    alone
        .lost_epoch_handover
        .as_mut()
        .unwrap()
        .seal_statements
        .pop();
    assert!(matches!(
        check(&alone),
        Err(RecoveryDraftError::Obstacle(_))
    ));
    let mut planned = good.clone();
    planned.kind = RecordKind::Planned;
    assert_eq!(check(&planned), Err(RecoveryDraftError::NoHandover));
    let mut forged = good;
    forged.lost_epoch_handover.as_mut().unwrap().seal_statements[0]
        .statement
        .head_height = Height(3);
    assert!(matches!(
        check(&forged),
        Err(RecoveryDraftError::Statement(_))
    ));
}

#[test]
fn a_recovery_record_must_be_acknowledged_by_a_quorum_of_new_validators_and_enough_old_ones() {
    let old = set(0, &[1, 2, 3, 4]);
    let authority = key(100);
    let acknowledged = |seeds: &[u8], ballots: &[u64]| {
        let draft = draft(&[1, 2, 5, 6], None);
        let hash = draft.hash(&CHAIN);
        let mut signed = draft.sign(&CHAIN, &authority);
        signed.draft_acknowledgements = seeds
            .iter()
            .zip(ballots)
            .map(|(seed, attempt)| {
                DraftAcknowledgement::new(&CHAIN, ballot(*attempt), &hash, &key(*seed))
            })
            .collect();
        let identity = signed.record.hash(&CHAIN);
        assert_eq!(
            identity, hash,
            "acknowledgements are no part of the identity"
        );
        check_acknowledgements(&CHAIN, &signed, &old)
    };
    assert_eq!(acknowledged(&[1, 2, 5], &[1, 1, 1]), Ok(()));
    assert_eq!(acknowledged(&[1, 2, 6], &[3, 3, 3]), Ok(()));
    for (seeds, ballots) in [
        (&[1, 5, 6][..], &[1, 1, 1][..]), // one old member only
        (&[1, 2][..], &[1, 1][..]),
        (&[1, 2, 2][..], &[1, 1, 1][..]),
        (&[1, 2, 9][..], &[1, 1, 1][..]),
        (&[1, 2, 5][..], &[1, 2, 1][..]),
        (&[1, 2, 5][..], &[0, 0, 0][..]),
    ] {
        let refused = acknowledged(seeds, ballots);
        assert!(
            matches!(refused, Err(RecoveryDraftError::Acknowledgements(_))),
            "{seeds:?}: {refused:?}"
        );
    }
}

#[test]
fn ballots_are_ordered_by_registry_run_and_then_by_attempt() {
    let of = |counter, id, attempt| Ballot {
        opening_registry_run: RegistryStart {
            start_number: counter,
            id: StartId([id; 16]),
        },
        attempt_number: attempt,
    };
    let order = [
        of(1, 9, 9),
        of(2, 1, 1),
        of(2, 1, 2),
        of(2, 2, 1),
        of(3, 0, 0),
    ];
    assert!(order.is_sorted(), "{order:?}");
}
