//! Spares, from their heartbeats to the plan and the status.

use std::time::Duration;

use axolotl_common::{
    Height, NodeId,
    registry_api::{CatchUpProgress, NodeResourceUsage, Role, SpareStatus},
};

use crate::{
    Now,
    cluster::{Cluster, tests::*},
    features::health::warnings::{self, OperatorWarning},
    kernel::discovery,
    planning,
    types::{
        instance::{InstanceOrigin, StoredManagedNode},
        plan::{Plan, PlanAction, SpawnReason},
        reason::RemovalReason,
    },
    views::status,
};

const SECOND: Now = Duration::from_secs(1);

/// Four validators and the spare node5, which is ready at [`AT`].
fn with_spare(runs_nodes: bool) -> Cluster {
    let mut state = state(4);
    state.kernel.rules.spare_node_count = 1;
    if runs_nodes {
        state.kernel.managed_nodes.enable_runtime();
    }
    for number in 1..=5 {
        manage(&mut state, number);
    }
    pass(&mut state, AT - SECOND, 100, Some(100));
    pass(&mut state, AT, 100, Some(100));
    state
}

/// Lets the validators report this head, and the spare its own; returns the plan.
fn pass(state: &mut Cluster, now: Now, head: u64, of_spare: Option<u64>) -> Plan {
    for i in 1..=4 {
        beat(state, now, i, head);
    }
    if let Some(height) = of_spare {
        beat(state, now, 5, height);
    }
    planning::plan(state, now, None)
}

fn shown(state: &Cluster, now: Now) -> SpareStatus {
    status::status(state, now, status::StatusOverview::default()).spares
}

#[test]
fn a_spare_node_is_asked_for_faster_heartbeats_until_it_is_synced_and_ready() {
    let mut state = with_spare(true);
    let seen = |state: &Cluster, now| {
        let health = discovery::health(&state.kernel, now, &NodeId::numbered(5), true).unwrap();
        let ready = shown(state, now).ready_count;
        (ready, health.role, health.heartbeat_interval_ms)
    };
    assert_eq!(seen(&state, AT), (1, Role::Standby, 0));
    for (second, height, expected) in [
        (1, 100, (0, Role::Learner, 250)),
        (2, 200, (0, Role::Standby, 250)),
        (3, 200, (1, Role::Standby, 0)),
        (99, 200, (1, Role::Standby, 0)),
    ] {
        let now = AT + second * SECOND;
        assert_eq!(pass(&mut state, now, 200, Some(height)).actions, []);
        assert_eq!(seen(&state, now), expected, "after {second} s");
    }
}

#[test]
fn a_spare_that_misses_a_heartbeat_is_not_ready() {
    let mut state = with_spare(true);
    for (second, ready) in [(6, 1), (8, 0)] {
        pass(&mut state, AT + second * SECOND, 100, None);
        assert_eq!(shown(&state, AT + second * SECOND).ready_count, ready);
    }
}

#[test]
fn a_stalled_spare_is_replaced() {
    let mut state = with_spare(true);
    for second in [1, 10, 20, 30, 31] {
        let plan = pass(&mut state, AT + second * SECOND, 200, Some(100));
        assert_eq!(plan.actions, [], "after {second} s");
    }
    let now = AT + 31 * SECOND;
    let (label, why) = (NodeId::numbered(5), RemovalReason::Stalled);
    let removal = PlanAction::Remove {
        label: label.clone(),
        why,
    };
    assert_eq!(planning::plan(&mut state, now, None).actions, [removal]);
    state
        .kernel
        .managed_nodes
        .update(&label, &mut output(), |record| {
            record.removal_reason = Some(why);
        });
    let why = SpawnReason::Spares {
        current_spares: 0,
        target_spares: 1,
    };
    let actions = planning::plan(&mut state, now, None).actions;
    assert_eq!(actions.first(), Some(&PlanAction::Spawn { why }));
}

#[test]
fn a_spare_that_waits_for_its_start_has_not_stalled() {
    let mut state = state(4);
    state.kernel.rules.spare_node_count = 1;
    state.kernel.managed_nodes.enable_runtime();
    for number in 1..=4 {
        manage(&mut state, number);
    }
    let inherited = StoredManagedNode::new(5, InstanceOrigin::Registry);
    state
        .kernel
        .managed_nodes
        .put(vec![inherited], &mut output());
    for second in [0, 10, 20, 30, 40] {
        let plan = pass(&mut state, AT + second * SECOND, 100, None);
        let start = PlanAction::Start(NodeId::numbered(5));
        assert_eq!(plan.actions, [start], "after {second} s");
    }
}

#[test]
fn a_stalled_spare_that_advances_before_its_removal_is_kept() {
    let mut state = with_spare(true);
    for second in [1, 10, 20, 30, 31] {
        pass(&mut state, AT + second * SECOND, 200, Some(100));
    }
    assert!(
        state
            .kernel
            .planner_requests_from_features
            .stalled_spares
            .contains(&NodeId::numbered(5))
    );
    let plan = pass(&mut state, AT + 32 * SECOND, 200, Some(200));
    assert_eq!(plan.actions, []);
}

#[test]
fn a_spare_that_copies_contract_storage_has_not_stalled() {
    let mut state = with_spare(true);
    for second in [1, 20, 40, 60] {
        let now = AT + second * SECOND;
        beat_of(&mut state, now, 5, &[], |beat| {
            beat.height = Height(100);
            beat.catch_up_progress = Some(CatchUpProgress::State {
                accounts: 7,
                percent: 50,
                seconds_left: None,
            });
        });
        assert_eq!(
            pass(&mut state, now, 200, None).actions,
            [],
            "after {second} s"
        );
    }
}

#[test]
fn the_number_of_spare_nodes_is_limited_to_leave_room_for_one_more_node_on_a_shared_disk() {
    let table = [
        (true, 199, Some(0)),
        (true, 200, Some(1)),
        (true, 450, Some(3)),
        (false, 0, None),
    ];
    for (shares_disk, free, expected) in table {
        let mut state = with_spare(true);
        state.kernel.rules.nodes_share_disk = shares_disk;
        // One validator is an archive, and one still fetches the older blocks.
        for (i, data_bytes) in (1..).zip([900, 100, 10, 100]) {
            beat_of(&mut state, AT + SECOND, i, &[], |beat| {
                beat.resource_usage = Some(NodeResourceUsage {
                    cpu_percent: 0,
                    memory_bytes: 0,
                    disk_free_bytes: free,
                    disk_total_bytes: 2_000,
                    disk_id: 0,
                    data_directory_bytes: data_bytes,
                    read_load: None,
                    finality_latency: None,
                });
            });
        }
        let limits = planning::observe(&state, AT + SECOND, None).spare_limits;
        assert_eq!(limits.spares_that_fit_on_disk, expected, "{free} free");
    }
}

#[test]
fn a_syncing_spare_node_is_reported_as_missing_only_if_nodes_are_started_manually() {
    for managed in [true, false] {
        let mut state = with_spare(managed);
        assert_eq!(warnings::spare_warning(&state.kernel, AT), None);
        let now = AT + SECOND;
        pass(&mut state, now, 200, Some(100));
        let missing = |wanted| OperatorWarning::SparesMissing {
            ready: 0,
            wanted,
            managed,
        };
        let expected = (!managed).then(|| missing(1));
        assert_eq!(warnings::spare_warning(&state.kernel, now), expected);
        state.kernel.rules.spare_node_count = 2;
        assert_eq!(
            warnings::spare_warning(&state.kernel, now),
            Some(missing(2))
        );
    }
}
