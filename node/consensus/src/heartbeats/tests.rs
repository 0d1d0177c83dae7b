use std::sync::Arc;

use axolotl_common::{Epoch, Height, Origin, VolumeId, genesis::ConsensusTiming};

use super::*;
use crate::{
    input::HeightStart,
    proposer::LeaderTerms,
    test_support::{chain, key, set, testimony},
};

const SECOND: Duration = Duration::from_secs(1);

/// Validator 1 of 1 to 4, idle at height 5 since time zero, on a chain with one block a minute.
fn idle_validator() -> (Heartbeats, Driver) {
    let config = ConsensusConfig {
        chain: chain(),
        key: key(1),
        volume: VolumeId([1; 16]),
        data_dir_start_count: 1,
        timing: ConsensusTiming {
            empty_block_interval_ms: 60_000,
            ..ConsensusTiming::default()
        },
        leader_terms: LeaderTerms {
            genesis_height: Origin::ZERO,
            term_blocks: 1_000,
            min_blocks_before_handover: None,
        },
        max_block_bytes: 1_000,
        read_block_summary: |_| None,
    };
    let heartbeats = Heartbeats::new(&config).unwrap();
    let mut driver = Driver::new(config);
    let start = HeightStart {
        height: Height(5),
        validators: Arc::new(set(0, &[1, 2, 3, 4])),
        consensus_param_overrides: None,
        parent_builder: None,
        next_leader_named_by_parent: None,
        previous_epoch_validators: None,
        parent_certificate: None,
    };
    driver.replay(Now::ZERO, start, Vec::new());
    for from in [2, 3, 4].map(|number| key(number).public()) {
        driver.step(Now::ZERO, testimony(from, None));
    }
    assert!(driver.is_voter() && driver.awaits_empty_block());
    (heartbeats, driver)
}

fn heartbeat(author: u8, sequence: u64) -> PeerHeartbeat {
    PeerHeartbeat {
        epoch: Epoch(0),
        height: Height(5),
        validator: key(author).public(),
        sequence,
        is_able_to_vote: true,
        wants_fast_empty_blocks: false,
        validators_seen_exiting: Vec::new(),
    }
}

fn signed(author: u8, sequence: u64) -> SignedHeartbeat {
    heartbeat(author, sequence).sign(&chain(), &key(author))
}

#[test]
fn only_new_authentic_heartbeats_of_this_height_count() {
    let (mut heartbeats, driver) = idle_validator();
    assert_eq!(
        heartbeats.receive(SECOND, &driver, signed(2, 7)),
        MessageAdmission::Accept
    );
    let earlier = PeerHeartbeat {
        height: Height(4),
        ..heartbeat(3, 1)
    };
    let mut altered = signed(3, 1);
    altered
        .heartbeat
        .validators_seen_exiting
        .push(key(4).public());
    for (refused, is_fault) in [
        (earlier.sign(&chain(), &key(3)), false),
        (signed(1, 1), false),
        (signed(2, 7), false),
        (signed(9, 1), true),
        (heartbeat(3, 1).sign(&chain(), &key(2)), true),
        (altered, true),
    ] {
        let found = heartbeats.receive(2 * SECOND, &driver, refused.clone());
        assert_ne!(found, MessageAdmission::Accept, "{refused:?}");
        assert_eq!(
            matches!(found, MessageAdmission::Reject(_)),
            is_fault,
            "{refused:?}"
        );
        assert_eq!(
            heartbeats.time_since_quorum_contact(2 * SECOND),
            None,
            "{refused:?}"
        );
    }
    heartbeats.receive(3 * SECOND, &driver, signed(3, 1));
    assert_eq!(
        heartbeats.time_since_quorum_contact(3 * SECOND),
        Some(2 * SECOND),
        "the oldest of the quorum"
    );
}

#[test]
fn a_flood_of_heartbeats_is_relayed_only_four_times_a_second() {
    let (mut heartbeats, driver) = idle_validator();
    let relayed = (0..1_000).filter(|ms| {
        let now = Duration::from_millis(*ms);
        heartbeats.receive(now, &driver, signed(2, *ms)) == MessageAdmission::Accept
    });
    assert_eq!(relayed.count(), 4);
}

#[test]
fn an_idle_chain_makes_a_block_early_if_a_validators_heartbeat_is_missing_or_requests_a_block() {
    let (mut heartbeats, driver) = idle_validator();
    assert_eq!(
        heartbeats.early_block_due_at(&driver),
        Some(FREQUENT_BLOCK_INTERVAL)
    );
    for (author, at) in [(2, 20), (3, 21), (4, 22)] {
        heartbeats.receive(at * SECOND, &driver, signed(author, 1));
    }
    assert_eq!(
        heartbeats.early_block_due_at(&driver),
        Some(20 * SECOND + HEARTBEAT_TIMEOUT)
    );
    for (sequence, votes, wants_blocks) in [(2, true, true), (3, false, false)] {
        let asks = PeerHeartbeat {
            is_able_to_vote: votes,
            wants_fast_empty_blocks: wants_blocks,
            ..heartbeat(4, sequence)
        };
        heartbeats.receive(22 * SECOND, &driver, asks.sign(&chain(), &key(4)));
        assert_eq!(
            heartbeats.early_block_due_at(&driver),
            Some(FREQUENT_BLOCK_INTERVAL)
        );
    }
}
