//! The pool and the historical state of a node that leaves.

use axolotl_common::{
    Epoch, Height, NodeId,
    registry_api::{Heartbeat, StateHistoryReport},
};

use super::unique_state;
use crate::{
    Now,
    cluster::{Cluster, tests::*},
    planning,
    types::node::DepartureKind,
};

const NOW: Now = Now::from_secs(100);

/// Four validators, and node5, which is drained.
fn draining() -> Cluster {
    let mut state = state(4);
    for i in 1..=5 {
        beat(&mut state, NOW, i, 9_000);
    }
    state
        .kernel
        .nodes
        .all_mut()
        .get_mut(&NodeId::numbered(5))
        .unwrap()
        .record
        .requested_departure = Some(DepartureKind::Drain);
    state
}

fn report(state: &mut Cluster, i: u64) -> &mut Heartbeat {
    let node = state
        .kernel
        .nodes
        .all_mut()
        .get_mut(&NodeId::numbered(i))
        .unwrap();
    &mut node.volatile.last_heartbeat.as_mut().unwrap().1
}

#[test]
fn a_departing_node_runs_until_a_validator_has_copied_its_transaction_pool() {
    let mut state = draining();
    let document = state
        .kernel
        .membership
        .chain()
        .unwrap()
        .genesis_document
        .clone();
    let next = axolotl_common::EpochRecord {
        number: Epoch(1),
        ..document.first_epoch_record()
    }
    .sign(&document.chain(), &key(99));
    state
        .kernel
        .membership
        .store_genesis(document, next, &mut output());
    let is_stopped = |state: &Cluster| {
        !planning::observe(state, NOW, None)
            .observed_cluster
            .operator_removed_nodes
            .is_empty()
    };
    for i in 1..=5 {
        report(&mut state, i).txpools_copied_up_to_epoch = Epoch(0);
    }
    for (i, epoch, expected) in [(1, 0, false), (5, 1, false), (2, 1, true)] {
        report(&mut state, i).txpools_copied_up_to_epoch = Epoch(epoch);
        assert_eq!(is_stopped(&state), expected, "node{i}");
    }
}

#[test]
fn a_departing_node_causes_a_warning_only_if_no_other_node_holds_its_historical_state() {
    let held = |(first, oldest)| StateHistoryReport {
        initial_state_height: Height(first),
        oldest_readable_state_height: Height(oldest),
    };
    for (own, fourth, expected) in [
        ((0, 0), (0, 0), None),
        ((0, 3_000), (0, 4_000), None),
        ((8_500, 8_500), (0, 0), None),
        ((0, 0), (50, 50), Some([0, 49])),
        ((0, 0), (0, 5_000), Some([0, 4_999])),
    ] {
        let mut state = draining();
        for i in 1..=3 {
            report(&mut state, i).state_history = held((8_000, 8_000));
        }
        report(&mut state, 4).state_history = held(fourth);
        report(&mut state, 5).state_history = held(own);
        let found = unique_state(
            &state.kernel,
            &NodeId::numbered(5),
            &state.kernel.liveness_verdicts(NOW),
        );
        assert_eq!(
            found,
            expected.map(|range| range.map(Height)),
            "{own:?} {fourth:?}"
        );
    }
}
