//! What an operator reads about a halt, on machines that the registry does not run.

use axolotl_common::registry_api::{Notice, ReplicaStatus, StatusResponse};
use serde_json::{Value, json};

use crate::{
    inputs::tests::{
        cluster::disk,
        hand_started::{Site, label},
    },
    types::{replicas::ControlPlane, rules::ClusterRules},
};

/// Runs a test on a chain whose blocks stop, with one node on each of these machines.
fn on_halting_site(machines: &[u8], test: impl FnOnce(&mut Site<'_>)) {
    let mut disk = disk();
    let mut site = Site::start(&mut disk, ClusterRules::for_validators(4), machines);
    let height = site.status().height;
    site.reports = site
        .running
        .keys()
        .map(|node| (*node, json!({ "height": height })))
        .collect();
    test(&mut site);
}

fn after_a_minute(site: &mut Site<'_>) -> StatusResponse {
    for _ in 0..12 {
        site.pass(5);
        site.status();
    }
    site.status()
}

fn advice(status: &StatusResponse) -> Notice {
    status
        .healing_readiness
        .chain_halt
        .clone()
        .unwrap()
        .advice
        .unwrap()
}

fn report(site: &mut Site<'_>, node: u8, field: &str, value: Value) {
    site.reports.get_mut(&node).unwrap()[field] = value;
}

fn resources(free: u64) -> Value {
    json!({ "cpu_percent": 0, "memory_bytes": 0, "disk_free_bytes": free, "disk_total_bytes": 1_u64 << 34, "disk_id": 7 })
}

fn is_disk_full(status: &StatusResponse) -> bool {
    status
        .health_conditions
        .iter()
        .any(|one| one.code == "disk_nearly_full")
}

#[test]
fn a_validator_that_crashes_on_a_full_disk_is_not_called_partitioned() {
    on_halting_site(&[1, 2, 3, 4], |site| {
        report(site, 2, "resources", resources(0));
        site.pass(5);
        // Each start lives for one heartbeat, and has not measured its resources by then.
        report(site, 2, "resources", Value::Null);
        let status = after_a_minute(site);
        assert!(
            advice(&status)
                .message
                .starts_with("the disk of m2 is full"),
            "{}",
            advice(&status)
        );
        assert!(is_disk_full(&status));

        report(site, 2, "resources", resources(1 << 33));
        assert!(!is_disk_full(&after_a_minute(site)));
    });
}

#[test]
fn a_standby_nodes_report_reveals_the_full_disk_of_silent_validators_on_its_machine() {
    on_halting_site(&[1, 1, 2, 3, 1], |site| {
        (1..=5).for_each(|node| report(site, node, "resources", resources(1 << 33)));
        site.pass(5);
        site.running.retain(|node, _| *node > 2);
        report(site, 5, "resources", resources(0));
        assert_eq!(
            advice(&after_a_minute(site)).field("places"),
            Some(&json!(["m1"]))
        );
    });
}

#[test]
fn a_full_disk_is_still_reported_after_its_node_has_hung_and_gone_silent() {
    on_halting_site(&[1, 2, 3, 4], |site| {
        report(site, 2, "resources", resources(0));
        report(
            site,
            2,
            "unfit",
            json!(Notice::new("hung", "its disk does not respond")),
        );
        site.pass(5);
        site.running.remove(&2);
        assert!(is_disk_full(&after_a_minute(site)));
    });
}

#[test]
fn a_zone_with_a_registry_replica_is_not_reported_as_down() {
    on_halting_site(&[1, 1, 2, 3], |site| {
        let replicas = vec![ReplicaStatus {
            url: "https://m3:9443".to_owned(),
            is_active: true,
        }];
        let control = ControlPlane {
            replicas,
            ..ControlPlane::default()
        };
        site.core().monitoring().set_control_plane(control);
        site.running.retain(|node, _| *node == 3);
        assert_eq!(
            advice(&after_a_minute(site)).field("zones"),
            Some(&json!(["m1"]))
        );

        site.running.clear();
        assert_eq!(advice(&after_a_minute(site)).code, "restart_nodes");
    });
}

#[test]
fn the_halt_advice_does_not_suggest_starting_validators_that_are_unfit_to_vote() {
    on_halting_site(&[1, 2, 3, 4], |site| {
        let unfit = || json!(Notice::new("unfit_lost_vote", "its log lacks a vote"));
        let lost = site.running.remove(&4).unwrap();
        (2..=3).for_each(|node| report(site, node, "unfit", unfit()));
        let recovery = after_a_minute(site).recovery.unwrap();
        assert_eq!(recovery.summary.field("absent"), Some(&json!([label(4)])));

        site.running.insert(4, lost);
        report(site, 4, "unfit", unfit());
        assert_eq!(advice(&after_a_minute(site)).code, "restore");
    });
}

#[test]
fn validators_that_have_just_returned_are_not_called_missing() {
    on_halting_site(&[1, 2, 3, 4], |site| {
        let all = site.running.clone();
        site.running.retain(|node, _| *node == 4);
        let recovery = after_a_minute(site).recovery.unwrap();
        assert_eq!(recovery.summary.code, "too_few");

        // The status is read before the recovery's next step.
        site.running = all;
        site.pass(5);
        let status = site.input(|core, at| core.monitoring().status(at, Vec::new(), Vec::new()));
        assert_eq!(advice(&status).code, "check_network");
    });
}
