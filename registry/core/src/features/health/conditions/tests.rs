use axolotl_common::{
    Height, NodeId,
    registry_api::{ChainHalt, MaintenancePhase, MaintenanceStatus, Role, StatusCheckStrictness},
};
use serde_json::json;

use super::*;

/// Returns the status of four validators and four other healthy nodes.
fn status() -> StatusResponse {
    let node = |number: u64| {
        let node = json!({
            "id": NodeId::numbered(number), "address": "", "port": 1, "is_leader": false, "is_healthy": true, "last_seen": "",
            "height": 9, "tx_pool_size": 0, "peer_id": "", "addresses": [], "http_url": "", "rpc_url": "", "approved": true,
            "role": if number <= 4 { Role::Validator } else { Role::Standby }, "state": "healthy", "voting": number <= 4,
            "peers": 7, "incarnation": 1, "version": "0.7.0", "managed": false,
        });
        (NodeId::numbered(number), node)
    };
    serde_json::from_value(json!({
        "total_nodes": 8, "healthy_nodes": 8, "min_nodes": 2, "max_nodes": 10, "target_nodes": 4, "consensus_possible": true,
        "scale_threshold": 2, "quorum": 3, "epoch": 0, "height": 9, "registration": "token", "chain_id": 7, "warnings": [],
        "conditions": [], "plan": [], "decisions": [], "nodes": BTreeMap::from_iter((1..=8).map(node)),
    })).unwrap()
}

fn failed(status: &StatusResponse, check: StatusCheckStrictness) -> Vec<String> {
    evaluate(status)
        .into_iter()
        .filter(|one| one.fails(check))
        .map(|one| one.code)
        .collect()
}

#[test]
fn a_healthy_chain_reports_no_health_problem() {
    assert_eq!(evaluate(&status()), []);
}

#[test]
fn too_few_validators_fail_the_strict_check_even_if_all_nodes_are_healthy() {
    let mut status = status();
    status.quorum = 2;
    for node in status.nodes.values_mut().skip(2) {
        (node.role, node.is_voting) = (Role::Standby, false);
    }
    assert!(failed(&status, StatusCheckStrictness::Check).is_empty());
    assert_eq!(
        failed(&status, StatusCheckStrictness::Strict),
        ["seats_missing"]
    );
}

#[test]
fn a_halt_with_healthy_validators_is_reported_as_a_halt_and_not_as_a_lost_quorum() {
    let mut status = status();
    status.is_consensus_possible = false;
    status.healing_readiness.chain_halt = Some(Box::new(ChainHalt {
        last_block_height: Height(9),
        seconds_without_block: 20,
        advice: None,
    }));
    assert_eq!(failed(&status, StatusCheckStrictness::Strict), ["halted"]);
}

#[test]
fn an_expired_maintenance_fails_the_plain_check_under_one_code() {
    let zone: axolotl_common::Zone = "eu-1".parse().unwrap();
    let mut status = status();
    status.warnings = vec![(&OperatorWarning::MaintenanceExpired { zone: zone.clone() }).into()];
    status.zone_maintenance = Some(MaintenanceStatus {
        zone,
        phase: MaintenancePhase::Expired,
        expires_at: String::new(),
        nodes_allowed_down: Vec::new(),
        waiting_reason: None,
    });
    assert_eq!(
        failed(&status, StatusCheckStrictness::Check),
        ["maintenance_expired"]
    );
}

#[test]
fn a_halted_upgrade_alerts() {
    let mut status = status();
    status.latest_upgrade = serde_json::from_value(
        json!({"release": "r", "phase": "halted", "upgraded": 1, "nodes": 4}),
    )
    .unwrap();
    assert_eq!(
        failed(&status, StatusCheckStrictness::Strict),
        ["upgrade_halted"]
    );
    assert_eq!(evaluate(&status)[0].severity, Severity::Warning);
}

#[test]
fn blocked_healing_is_only_informational_if_its_cause_already_raises_a_warning() {
    let mut status = status();
    status.healing_readiness.healing_blocked_by = vec![(&RegistryFenceReason::CutOff).into()];
    assert_eq!(evaluate(&status)[0].severity, Severity::Critical);
    status.warnings = status.healing_readiness.healing_blocked_by.clone();
    assert_eq!(
        failed(&status, StatusCheckStrictness::Check),
        ["cut_off", "healing_blocked"]
    );
    assert_eq!(evaluate(&status)[1].severity, Severity::Info);
}
