use alloy_consensus::Header;
use axolotl_common::{Hash, Round};
use axolotl_consensus::Message;

use super::*;
use crate::engine::worker::BlockCheckTimeLimit;

const LEADER: PublicKey = PublicKey([1; 32]);

/// A block whose body is one request, which begins with this byte.
fn block(number: u64, gas_used: u64, body: u8) -> Block {
    let header = Header {
        number,
        gas_used,
        ..Header::default()
    };
    Block::new(
        header,
        Vec::new(),
        vec![[vec![body], vec![0; 2_000]].concat().into()],
    )
}

#[test]
fn a_block_is_sent_ahead_of_its_proposal_only_if_it_changes_much_state_and_old_nodes_ignore_it() {
    let preview = block(1, 0, 7);
    assert_eq!(encode_if_worthwhile(&preview, MIN_KEYS - 1, 3), None);
    assert_eq!(encode_if_worthwhile(&preview, MIN_KEYS, 0), None);
    let message = encode_if_worthwhile(&preview, MIN_KEYS, 3).unwrap();
    assert_eq!(block_of(&message), Some(&preview.encode()[..]));
    assert!(Message::is_of_newer_release(&message));
}

#[test]
fn a_block_sent_ahead_of_its_proposal_is_accepted_only_from_the_leader_and_once_per_height() {
    let mut previews = BlockPreviewScheduler::default();
    for (from, number, is_admitted) in [
        (PublicKey([2; 32]), 5, false),
        (LEADER, 4, false),
        (LEADER, 7, false),
        (LEADER, 5, true),
        (LEADER, 5, false),
        (LEADER, 6, true),
        (LEADER, 5, false),
    ] {
        let admitted = previews.admit((from, &block(number, 0, 7).encode()), (LEADER, Height(5)));
        assert_eq!(admitted.is_some(), is_admitted, "{from}, {number}");
    }
    assert!(
        previews
            .admit((LEADER, b"junk"), (LEADER, Height(7)))
            .is_none()
    );
}

#[test]
fn early_execution_of_a_block_is_cancelled_if_the_proposal_differs_and_skipped_if_it_came_first() {
    let check = |body| WorkerJob::Check {
        height: Height(5),
        round: Round(0),
        block: Hash([0; 32]),
        bytes: block(5, 21_000, body).encode().into(),
        limit: BlockCheckTimeLimit {
            control: Arc::default(),
            deadline: None,
        },
    };
    let mut previews = BlockPreviewScheduler::default();
    let admitted = previews.admit((LEADER, &block(5, 0, 7).encode()), (LEADER, Height(5)));
    let (_, _, control) = admitted.unwrap();
    previews.yield_to(&check(7));
    assert!(!control.is_cancelled());
    previews.yield_to(&check(8));
    assert!(control.is_cancelled());

    let mut previews = BlockPreviewScheduler::default();
    previews.yield_to(&check(7));
    let late = previews.admit((LEADER, &block(5, 0, 7).encode()), (LEADER, Height(5)));
    assert!(late.is_none());
}
