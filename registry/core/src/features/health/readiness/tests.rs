//! What the status says about the next failure.

use axolotl_common::{
    FaultModel, QuorumRule,
    registry_api::{
        Notice, ReplicaStatus, STORE_DEGRADED, StatusResponse, ZONE_AT_RISK,
        ZoneLossEffect::{self, Recovery, Replacement, Stop},
    },
};
use proptest::prelude::*;

use crate::{
    Now,
    inputs::tests::{
        cluster::disk,
        hand_started::{Site, label},
    },
    types::{
        plan::{PlanAction, SeatChange},
        replicas::{ControlPlane, EtcdMember, EtcdMemberHealth},
        rules::ClusterRules,
    },
};

fn codes(notices: &[Notice]) -> Vec<&str> {
    notices.iter().map(|notice| notice.code.as_str()).collect()
}

fn losses(status: &StatusResponse) -> Vec<ZoneLossEffect> {
    status
        .zones
        .iter()
        .flat_map(|all| &all.zones)
        .map(|zone| zone.effect_of_loss)
        .collect()
}

fn status_of(validators: &[u8], spares: &[u8], trust: FaultModel) -> StatusResponse {
    let rules = ClusterRules {
        survivor_fault_model: trust,
        ..ClusterRules::for_validators(validators.len())
    };
    Site::start(&mut disk(), rules, &[validators, spares].concat()).status()
}

#[test]
fn recovery_from_a_zone_loss_is_forecast_only_with_enough_surviving_validators_and_standbys() {
    let table: [(&[u8], &[u8], &[ZoneLossEffect]); 10] = [
        (&[1, 2, 3, 4], &[], &[Replacement; 4]),
        (
            &[1, 1, 2, 3],
            &[2, 3],
            &[Recovery, Replacement, Replacement],
        ),
        (&[1, 1, 2, 3], &[2], &[Stop, Replacement, Replacement]),
        (&[1, 1, 2, 3], &[1, 2], &[Stop, Replacement, Replacement]),
        (&[1, 1, 2, 2], &[1, 1, 2, 2], &[Recovery; 2]),
        (&[1, 1, 1, 2], &[2, 2, 2], &[Stop, Replacement]),
        (&[1, 1, 1, 1], &[2], &[Stop]),
        (&[1, 2, 3], &[3], &[Recovery, Recovery, Stop]),
        (&[1, 1, 2, 2, 3, 3, 4], &[], &[Replacement; 4]),
        (
            &[1, 1, 1, 2, 2, 3, 3],
            &[2, 3, 3],
            &[Recovery, Replacement, Replacement],
        ),
    ];
    for (validators, spares, expected) in table {
        let status = status_of(validators, spares, FaultModel::Crash);
        assert_eq!(losses(&status), expected, "{validators:?} {spares:?}");
        assert_eq!(
            codes(&status.warnings).contains(&ZONE_AT_RISK),
            expected.contains(&Stop)
        );
        assert_eq!(status.healing_readiness.healing_blocked_by, []);
    }
    assert_eq!(
        losses(&status_of(&[1, 1, 2, 3], &[2, 3], FaultModel::Byzantine))[0],
        Stop
    );
    assert_eq!(
        status_of(&[1; 4], &[1], FaultModel::Crash).warnings,
        [],
        "one machine is no choice of a place"
    );
}

#[test]
fn a_failed_validator_with_no_standby_blocks_healing_and_leaves_no_zone_failure_tolerated() {
    let mut disk = disk();
    let mut site = Site::start(&mut disk, ClusterRules::for_validators(4), &[1, 2, 3, 4]);
    assert_eq!(
        codes(&site.status().healing_readiness.loss_forecasts[0].operator_needed_reasons),
        ["seats_unfilled"]
    );
    site.running.remove(&1);
    site.pass(20);
    let status = site.status();
    assert_eq!(losses(&status), [Replacement, Stop, Stop, Stop]);
    assert_eq!(
        codes(&status.healing_readiness.healing_blocked_by),
        ["others"]
    );
    assert_eq!(status.zones.unwrap().tolerated_zone_failures, 0);
}

#[test]
fn the_zone_loss_forecast_locates_registry_replicas_and_etcd_members_by_host_name() {
    let mut disk = disk();
    let mut site = Site::start(
        &mut disk,
        ClusterRules::for_validators(4),
        &[1, 1, 2, 3, 2, 3],
    );
    // Machines of the replicas and of etcd; machine 9 has no node, and the member on machine 0 is down.
    let table: [(&[u8], &[u8], ZoneLossEffect, &str); 6] = [
        (&[], &[], Recovery, "registry_zone_unknown"),
        (&[1, 2], &[1, 2, 3], Recovery, ""),
        (&[1, 1], &[1, 2, 3], Stop, "registry_lost"),
        (&[1, 2], &[1, 1, 3], Stop, "store_quorum_lost"),
        (&[1, 2], &[1, 2, 0], Stop, "store_quorum_lost"),
        (&[1, 2], &[9, 9, 9], Recovery, "store_zone_unknown"),
    ];
    for (replicas, store, loss, reason) in table {
        let url = |machine: &u8| format!("https://m{machine}:9443/");
        let member = |machine: &u8| EtcdMember {
            name: machine.to_string(),
            peer_url: url(machine),
            is_voter: true,
            health: if *machine == 0 {
                EtcdMemberHealth::Down {
                    cause: String::new(),
                }
            } else {
                EtcdMemberHealth::Up
            },
        };
        site.core().monitoring().set_control_plane(ControlPlane {
            replicas: replicas
                .iter()
                .map(|machine| ReplicaStatus {
                    url: url(machine),
                    is_active: false,
                })
                .collect(),
            etcd_members: store.iter().map(member).collect(),
            probed_at: Now::ZERO,
        });
        let status = site.status();
        assert_eq!(
            codes(&status.warnings).contains(&STORE_DEGRADED),
            store.contains(&0)
        );
        let first = &status.zones.unwrap().zones[0];
        assert_eq!(
            (
                first.effect_of_loss,
                codes(&first.operator_needed_reasons).concat()
            ),
            (loss, reason.to_owned()),
            "{replicas:?} {store:?}"
        );
    }
}

#[test]
fn a_registry_that_is_shut_down_or_cannot_sign_forecasts_no_automatic_recovery() {
    type Fault = fn(&mut Site<'_>);
    let table: [(Fault, &str); 2] = [
        (
            |site| drop(site.input(|core, at| core.admin().shut_down(at))),
            "shut_down",
        ),
        (
            |site| site.core().signing().set_fault(Some(Notice::default())),
            "signer_down",
        ),
    ];
    for (fault, code) in table {
        let mut disk = disk();
        let mut site = Site::start(
            &mut disk,
            ClusterRules::for_validators(4),
            &[1, 1, 2, 3, 2, 3],
        );
        fault(&mut site);
        let status = site.status();
        assert_eq!(
            (
                losses(&status)[0],
                codes(&status.healing_readiness.healing_blocked_by)
            ),
            (Stop, vec![code])
        );
        assert_eq!(
            status.healing_readiness.refused_operations["recover"].code,
            code
        );
    }
}

#[test]
fn a_restarted_registry_waits_for_heartbeats_before_it_reports_a_lost_quorum() {
    let mut disk = disk();
    let mut site =
        Site::start(&mut disk, ClusterRules::for_validators(4), &[1, 2, 3, 4]).restart_registry();
    site.running.clear();
    for expected in [true, true, true, false] {
        let status = site.status();
        assert_eq!(
            (
                status.awaits_heartbeats(),
                status.healing_readiness.healing_blocked_by.is_empty()
            ),
            (expected, expected),
            "{:?}",
            status.recovery
        );
        site.pass(5);
    }
}

#[test]
fn a_manually_started_standby_replaces_a_validator_on_the_machine_with_the_most_validators() {
    for spare_nodes in [0, 1] {
        let mut disk = disk();
        let mut site = Site::start(
            &mut disk,
            ClusterRules {
                spare_node_count: spare_nodes,
                ..ClusterRules::for_validators(4)
            },
            &[1, 2, 3, 1, 4],
        );
        let (node, by) = (label(4), label(5));
        let actions = site.input(|core, at| core.reconciler().plan(at)).actions;
        assert!(
            matches!(&actions[..], [PlanAction::Propose { why, .. }] if *why == SeatChange::Moved { node, successor: by }),
            "{actions:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Whichever zones fail, as many as are tolerated leave a quorum, and of one more some choice does not.
    #[test]
    fn tolerated_zone_failures_is_the_most_that_always_leaves_a_quorum(machines in prop::collection::vec(0..7u8, 1..11)) {
        let zones = status_of(&machines, &[], FaultModel::Crash).zones.unwrap();
        let quorum = QuorumRule::Byzantine.quorum(machines.len());
        let keeps_quorum = |lost: u32| machines.iter().filter(|machine| lost & (1 << **machine) == 0).count() >= quorum;
        let all_keep_it = |count: usize| (0..1u32 << 7).filter(|lost| lost.count_ones() as usize == count).all(keeps_quorum);
        prop_assert!(all_keep_it(zones.tolerated_zone_failures) && !all_keep_it(zones.tolerated_zone_failures + 1));
        for zone in zones.zones {
            prop_assert_eq!(machines.len() - zone.validators.len() >= quorum, zone.effect_of_loss == Replacement);
        }
    }
}
