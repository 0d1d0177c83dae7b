//! What peers can make the driver check. A forgery that is not rejected shows that it was not checked.

use std::assert_matches;

use axolotl_common::Signature;

use super::*;
use crate::message::Proposal;

/// Returns a proposal with a block of the largest size.
fn largest(height: u64, round: u32, proposer: u8, filling: u8) -> Message {
    let (height, key) = (Height(height), key(proposer));
    let mut bytes = block(height, key.public(), filling).1.to_vec();
    bytes.resize(config(1).max_block_bytes, 0);
    let proposal = Proposal {
        epoch: Epoch(3),
        height,
        round: Round(round),
        block_hash: Hash::sha256(&bytes),
        valid_round: None,
        proposer: key.public(),
    };
    let proposal = ConsensusSigner::new(chain(), key)
        .sign_proposal(proposal)
        .unwrap()
        .unwrap();
    let block = bytes.into();
    let payload = Payload::Proposal { proposal, block };
    Message {
        gossip_dedup_nonce: 0,
        payload,
    }
}

fn with_other_bytes(mut message: Message) -> Message {
    if let Payload::Proposal { block, .. } = &mut message.payload {
        *block = vec![0; block.len()].into();
    }
    message
}

#[test]
fn certificates_and_blocks_too_old_or_too_far_ahead_are_not_verified() {
    let certificate = |height| {
        let payload = Payload::Decided(CommitCertificate {
            epoch: Epoch(3),
            height: Height(height),
            round: Round(0),
            block_hash: Hash([1; 32]),
            signatures: [2, 3, 4]
                .map(|n| (key(n).public(), Signature::MISSING))
                .into(),
        });
        Message {
            gossip_dedup_nonce: 0,
            payload,
        }
    };
    for (forged, is_checked) in [
        (certificate(4), false),
        (certificate(5), true),
        (with_other_bytes(largest(4, 0, 2, 0)), false),
        (with_other_bytes(largest(5, 0, 2, 0)), true),
        (with_other_bytes(largest(5, 400, 2, 0)), false),
        (with_other_bytes(largest(6, 0, 2, 0)), true),
        (with_other_bytes(largest(99, 0, 2, 0)), false),
    ] {
        let admission = at_height_five().0.judge(&forged);
        assert_ne!(admission, MessageAdmission::Accept, "{forged:?}");
        assert_eq!(
            matches!(admission, MessageAdmission::Reject(_)),
            is_checked,
            "{forged:?}"
        );
    }
}

#[test]
fn a_node_hashes_at_most_three_blocks_per_round_that_one_proposer_sends_ahead_of_time() {
    let (mut driver, _) = at_height_five();
    let mut accepts = |message: Message| driver.judge(&message) == MessageAdmission::Accept;
    for filling in 0..6 {
        let early = largest(6, 0, 2, filling);
        assert!(!accepts(with_other_bytes(early.clone())));
        assert_eq!(accepts(early.clone()), filling < 3, "block {filling}");
        assert_eq!(accepts(early), filling < 3, "a copy of block {filling}");
    }
    assert!(accepts(largest(5, 0, 2, 0)), "the present round needs it");
    assert!(accepts(largest(6, 1, 3, 0)), "another proposer");
    for validator in [3, 4] {
        driver.step(Now::ZERO, Input::Message(vote(3, 5, 1, validator)));
    }
    assert_eq!(driver.round(), Some(Round(1)));
    assert_eq!(driver.judge(&largest(6, 0, 2, 9)), MessageAdmission::Accept);
}

#[test]
fn a_proposal_from_the_wrong_proposer_does_not_penalise_the_relaying_peer() {
    let (mut driver, set) = at_height_five();
    let usurped = largest(6, 0, 3, 0);
    assert_eq!(driver.judge(&usurped), MessageAdmission::Accept);
    driver.step(
        Now::ZERO,
        Input::BeginHeight(start(6, &set, Some(key(2).public()))),
    );
    let admission = driver.judge(&usurped);
    assert_matches!(admission, MessageAdmission::Ignore(_));
}

#[test]
fn replayed_proposals_do_not_use_up_the_hashing_allowance_of_their_proposer() {
    let (mut driver, _) = at_height_five();
    for _ in 0..9 {
        for replayed in [largest(5, 0, 2, 0), largest(5, 1, 3, 0)] {
            driver.step(Now::ZERO, Input::Message(replayed));
        }
    }
    assert_eq!(driver.judge(&largest(5, 5, 3, 1)), MessageAdmission::Accept);
    let exchanged = driver.judge(&with_other_bytes(largest(5, 1, 3, 0)));
    assert_matches!(exchanged, MessageAdmission::Reject(_));
}
