use std::sync::Arc;

use axolotl_common::{Hash, Round};

use super::*;
use crate::{
    message::{SignedVote, Vote},
    test_support::{chain, key, set},
};

const BLOCK: Hash = Hash([1; 32]);

/// Decides for a chain that is about to decide height 5 in epoch 1.
fn decide(records: &[LogRecord]) -> Resume {
    let next = HeightStart {
        height: Height(5),
        validators: Arc::new(set(1, &[1, 2, 3, 4])),
        limits: None,
        last_builder: None,
        successor: None,
        previous_validators: None,
        last_certificate: None,
    };
    Resume::decide(&chain(), &next, records)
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
        block: Some(BLOCK),
        validator: key(validator).public(),
    };
    let signature = key(signer).sign(&vote.sign_bytes(&chain()));
    record(1, 5, LogEntry::Vote(SignedVote { vote, signature }))
}

fn precommit(validator: u8) -> LogRecord {
    vote(validator, validator, 0, VoteKind::Precommit)
}

#[test]
fn only_a_later_position_holds_consensus_back() {
    assert_eq!(decide(&[]), Resume::Consensus);
    for (last, expected) in [
        (block(1, 4), Resume::Consensus),
        (block(1, 5), Resume::Consensus),
        (block(0, 9), Resume::Consensus),
        (record(2, 5, LogEntry::Seal), Resume::Consensus),
        (block(1, 6), Resume::Fetch),
        (block(2, 5), Resume::Fetch),
    ] {
        let found = decide(&[last.clone(), block(0, 1)]);
        assert_eq!(found, expected, "{last:?}");
    }
}

#[test]
fn a_block_is_regained_only_with_its_bytes_and_a_quorum_of_precommits() {
    let with = |last: [LogRecord; 2]| {
        decide(&[&[precommit(1), precommit(2), block(1, 6)][..], &last].concat())
    };
    let Resume::Store { certificate, bytes } = with([precommit(3), block(1, 5)]) else {
        panic!("the block was not regained");
    };
    assert_eq!((certificate.block, &*bytes), (BLOCK, &b"block"[..]));
    assert_eq!(certificate.verify(&chain(), &set(1, &[1, 2, 3, 4])), Ok(()));

    assert_eq!(with([precommit(3), block(1, 4)]), Resume::Fetch);
    for third in [
        precommit(2),
        precommit(9),
        vote(3, 3, 0, VoteKind::Prevote),
        vote(3, 3, 1, VoteKind::Precommit),
        vote(3, 4, 0, VoteKind::Precommit),
    ] {
        let found = with([third.clone(), block(1, 5)]);
        assert_eq!(found, Resume::Fetch, "{third:?}");
    }
}
