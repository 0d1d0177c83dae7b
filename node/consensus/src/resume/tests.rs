use std::sync::Arc;

use axolotl_common::{Hash, Round};

use super::*;
use crate::{
    message::{SignedVote, Vote},
    test_support::{chain, key, set},
};

const BLOCK: Hash = Hash([1; 32]);

/// Returns the start of height 5 in epoch 1.
fn next() -> HeightStart {
    HeightStart {
        height: Height(5),
        validators: Arc::new(set(1, &[1, 2, 3, 4])),
        consensus_param_overrides: None,
        parent_builder: None,
        next_leader_named_by_parent: None,
        previous_epoch_validators: None,
        parent_certificate: None,
    }
}

/// Returns the disk of the first validator.
fn disk(records: &[LogRecord]) -> StartupDiskState {
    StartupDiskState {
        key: key(1).public(),
        volume: next().validators.members()[0].volume_id,
        log_records: records.to_vec(),
        unreadable_log_positions: Vec::new(),
        epoch_records: Vec::new(),
        highest_block_ever_held: Height(4),
        persisted_log_losses: KnownConsensusLogLosses::default(),
    }
}

fn decide(records: &[LogRecord]) -> StartupAction {
    StartupDecision::decide(&chain(), &next(), &disk(records), &[]).action
}

fn loss(
    next: &HeightStart,
    disk: &StartupDiskState,
    certified: Option<&CommitCertificate>,
) -> Option<LossEvidence> {
    Some(
        StartupDecision::decide(&chain(), next, disk, certified.cloned().as_slice())
            .log_losses
            .lost_votes?
            .evidence,
    )
}

/// Returns the certificate of height 5.
fn certificate(signers: [u8; 3]) -> CommitCertificate {
    match decide(&[&signers.map(precommit)[..], &[block(1, 5)]].concat()) {
        StartupAction::StoreBlock {
            proof: FinalityProof::Certificate(certificate),
            ..
        } => certificate,
        other => panic!("{other:?}"),
    }
}

fn record(epoch: u64, height: u64, entry: LogEntry) -> LogRecord {
    LogRecord {
        epoch: Epoch(epoch),
        height: Height(height),
        entry,
    }
}

fn block(epoch: u64, height: u64) -> LogRecord {
    let (block, bytes) = (BLOCK, Bytes::from_static(b"block"));
    record(epoch, height, LogEntry::Block { block, bytes })
}

fn vote(validator: u8, signer: u8, round: u32, kind: VoteKind) -> LogRecord {
    let vote = Vote {
        epoch: Epoch(1),
        height: Height(5),
        round: Round(round),
        kind,
        block_hash: Some(BLOCK),
        validator: key(validator).public(),
    };
    let signature = key(signer).sign(&vote.sign_bytes(&chain()));
    record(1, 5, LogEntry::Vote(SignedVote { vote, signature }))
}

fn precommit(validator: u8) -> LogRecord {
    vote(validator, validator, 0, VoteKind::Precommit)
}

#[test]
fn startup_waits_for_sync_only_if_the_log_reaches_a_later_epoch_or_height() {
    assert_eq!(decide(&[]), StartupAction::StartConsensus);
    for (last, expected) in [
        (block(1, 4), StartupAction::StartConsensus),
        (block(1, 5), StartupAction::StartConsensus),
        (block(0, 9), StartupAction::StartConsensus),
        (record(2, 5, LogEntry::Seal), StartupAction::StartConsensus),
        (block(1, 6), StartupAction::AwaitSync),
        (block(2, 5), StartupAction::AwaitSync),
    ] {
        let found = decide(&[last.clone(), block(0, 1)]);
        assert_eq!(found, expected, "{last:?}");
    }
}

#[test]
fn a_lost_block_is_restored_from_the_log_only_with_its_bytes_and_a_precommit_quorum() {
    let with = |last: [LogRecord; 2]| {
        decide(&[&[precommit(1), precommit(2), block(1, 6)][..], &last].concat())
    };
    let StartupAction::StoreBlock {
        proof: FinalityProof::Certificate(certificate),
        bytes,
    } = with([precommit(3), block(1, 5)])
    else {
        panic!("the block was not regained");
    };
    assert_eq!((certificate.block_hash, &*bytes), (BLOCK, &b"block"[..]));
    assert_eq!(certificate.verify(&chain(), &set(1, &[1, 2, 3, 4])), Ok(()));

    assert_eq!(with([precommit(3), block(1, 4)]), StartupAction::AwaitSync);
    for third in [
        precommit(2),
        precommit(9),
        vote(3, 3, 0, VoteKind::Prevote),
        vote(3, 3, 1, VoteKind::Precommit),
        vote(3, 4, 0, VoteKind::Precommit),
    ] {
        let found = with([third.clone(), block(1, 5)]);
        assert_eq!(found, StartupAction::AwaitSync, "{third:?}");
    }
}

#[test]
fn startup_waits_for_sync_if_a_checkpoint_is_above_the_block_and_consensus_logs() {
    let disk = StartupDiskState {
        highest_block_ever_held: Height(5),
        ..disk(&[])
    };
    let found = StartupDecision::decide(&chain(), &next(), &disk, &[]);
    assert_eq!(
        (found.action, found.highest_block_ever_held),
        (StartupAction::AwaitSync, Height(5))
    );
}

#[test]
fn unreadable_log_records_are_harmless_only_before_a_record_of_a_decided_height() {
    let records = [
        block(1, 3),
        block(1, 4),
        block(1, 5),
        record(0, 2, LogEntry::Seal),
    ];
    for hole in 0..=records.len() {
        let disk = StartupDiskState {
            unreadable_log_positions: vec![hole],
            ..disk(&records)
        };
        assert_eq!(
            loss(&next(), &disk, None),
            (hole > 1).then_some(LossEvidence::Hole),
            "{hole}"
        );
    }
}

#[test]
fn a_log_that_lacks_the_own_precommit_in_the_head_certificate_counts_as_truncated() {
    let above = |signers| HeightStart {
        height: Height(6),
        parent_certificate: Some(certificate(signers)),
        ..next()
    };
    let short = disk(&[vote(1, 1, 0, VoteKind::Prevote)]);
    assert_eq!(
        loss(&above([1, 2, 3]), &short, None),
        Some(LossEvidence::ShortLog)
    );
    assert_eq!(loss(&above([2, 3, 4]), &short, None), None);
    assert_eq!(loss(&above([1, 2, 3]), &disk(&[precommit(1)]), None), None);
}

#[test]
fn a_certificate_proves_a_lost_vote_only_with_a_valid_own_precommit_that_the_log_lacks() {
    let signed = certificate([1, 2, 3]);
    assert_eq!(
        loss(&next(), &disk(&[]), Some(&signed)),
        Some(LossEvidence::Vote)
    );
    assert_eq!(loss(&next(), &disk(&[precommit(1)]), Some(&signed)), None);
    let forged = CommitCertificate {
        height: Height(9),
        ..signed
    };
    for harmless in [forged, certificate([2, 3, 4])] {
        assert_eq!(loss(&next(), &disk(&[]), Some(&harmless)), None);
    }
}

#[test]
fn a_node_remembers_across_restarts_that_its_log_lost_votes_unless_it_has_voted_since() {
    for (height, expected) in [(5, Some(LossEvidence::Vote)), (4, None)] {
        let mut disk = disk(&[precommit(1)]);
        disk.persisted_log_losses.lost_votes = Some(VotesLostFromLog {
            highest_affected_position: (Epoch(1), Height(height)),
            evidence: LossEvidence::Vote,
        });
        assert_eq!(loss(&next(), &disk, None), expected);
    }
}
