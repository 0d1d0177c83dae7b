//! The sources of a backup, from the nodes' heartbeats.

use std::time::Duration;

use axolotl_common::{NodeId, genesis::ConsensusTiming, owners::FoundingOwner};

use crate::{
    Now,
    cluster::{Cluster, tests::*},
    features::backups::sources,
    types::rights::SeatApproval,
};

const SECOND: Now = Duration::from_secs(1);

/// Four validators led by node1, and node5 without a seat, all at height 100.
fn led_by_node1() -> Cluster {
    let mut state = state(4);
    manage(&mut state, 5);
    state
        .kernel
        .validator_conduct
        .set_leader(Some(NodeId::numbered(1)));
    for i in 1..=5 {
        beat(&mut state, AT, i, 100);
    }
    state
}

fn source_numbers(state: &Cluster, now: Now) -> Vec<u64> {
    let sources = sources::sources(&state.kernel, now).into_iter();
    sources
        .map(|source| source.node.number().unwrap())
        .collect()
}

#[test]
fn backups_prefer_a_non_validator_as_their_source_and_use_the_leader_last() {
    assert_eq!(source_numbers(&led_by_node1(), AT), [5, 2, 3, 4, 1]);
}

#[test]
fn backups_prefer_the_operators_own_node_even_as_leader_to_nodes_of_other_organisations() {
    let founder = |i| FoundingOwner {
        name: format!("org{i}").parse().unwrap(),
        key: key(100 + i).public(),
        validators: vec![key(i).public()],
    };
    let mut state = state_owned_by(
        &[1, 2, 3, 4].map(founder),
        0,
        4,
        &ConsensusTiming::default(),
    );
    state
        .kernel
        .validator_conduct
        .set_leader(Some(NodeId::numbered(3)));
    for i in 1..=4 {
        let mut record = node_record(i);
        record.instance_label = None;
        if i == 3 {
            record.seat_approval = SeatApproval::Approved;
        }
        state.kernel.nodes.apply_record(record, None);
        beat(&mut state, AT, i, 100);
    }
    assert_eq!(source_numbers(&state, AT), [3, 1, 2, 4]);
}

#[test]
fn a_lagging_node_is_no_backup_source_but_a_node_with_merely_an_older_heartbeat_is() {
    let mut state = led_by_node1();
    let (later, last) = (AT + 4 * SECOND, AT + 5 * SECOND);
    for i in 1..=4 {
        beat(&mut state, later, i, 500);
    }
    assert_eq!(source_numbers(&state, later), [5, 2, 3, 4, 1]);
    beat(&mut state, last, 5, 100);
    assert_eq!(source_numbers(&state, last), [2, 3, 4, 1]);
}

#[test]
fn a_lagging_node_is_a_backup_source_when_no_other_node_is_left() {
    let mut state = led_by_node1();
    beat(&mut state, AT + 14 * SECOND, 5, 7);
    assert_eq!(source_numbers(&state, AT + 20 * SECOND), [5]);
}

#[test]
fn a_backup_sources_published_url_is_listed_after_its_registered_url_with_the_same_scheme() {
    let (mut state, label) = (state(4), NodeId::numbered(5));
    let mut record = node_record(5);
    record.rpc_url = "https://node5:8545".to_owned();
    state.kernel.nodes.apply_record(record, None);
    assert_eq!(sources::endpoint(&state.kernel, &label), None, "a stranger");

    manage(&mut state, 5);
    let mut managed = state.kernel.managed_nodes.managed()[&label].record.clone();
    let instance = managed.instance.as_mut().unwrap();
    instance.public_rpc_url = Some("http://127.0.0.1:8550".to_owned());
    state.kernel.managed_nodes.put(vec![managed], &mut output());
    let (_, urls) = sources::endpoint(&state.kernel, &label).unwrap();
    assert_eq!(urls, ["https://node5:8545", "https://127.0.0.1:8550"]);
}
