//! Maintenance of machines with hand-started nodes.

use axolotl_common::{
    owners::Endorsement,
    registry_api::{
        BeginMaintenance, CodedNotice, EndMaintenance, EndorsementRequest, MAINTENANCE_EXPIRED,
        MaintenancePhase, ReplicaStatus, STORE_DEGRADED,
    },
};
use serde_json::json;

use crate::{
    inputs::tests::{
        cluster::disk,
        hand_started::{Site, label},
        owners::{node as member, owned_settings},
        *,
    },
    types::{
        call::CallError,
        node::DepartureKind,
        plan::{PlanAction, PlanWaitReason},
        replicas::{ControlPlane, EtcdMember, EtcdMemberHealth},
        rights::SeatApproval,
        rules::ClusterRules,
    },
};

/// Machines of four validators and two spares.
const USUAL: [u8; 6] = [1, 1, 2, 3, 2, 3];
const HOUR_S: u64 = 3_600;

fn site<'a>(disk: &'a mut Disk, machines: &[u8]) -> Site<'a> {
    let rules = ClusterRules {
        spare_node_count: machines.len() - 4,
        ..ClusterRules::for_validators(4)
    };
    Site::start(disk, rules, machines)
}

/// Returns the code of the answer, or of the refusal.
fn request(site: &mut Site<'_>, machine: u8, duration_s: u64, dry_run: bool) -> String {
    let zone = format!("m{machine}").parse().unwrap();
    let request = BeginMaintenance {
        zone,
        duration_s,
        dry_run,
    };
    match site.input(|core, at| core.admin().begin_maintenance(at, &request)) {
        Ok(answer) => answer.code,
        Err(CallError::Refused(refusal)) => refusal.code().to_owned(),
        Err(error) => panic!("{error}"),
    }
}

fn begin(site: &mut Site<'_>, machine: u8) {
    assert_eq!(request(site, machine, HOUR_S, false), "maintenance_started");
}

fn end(site: &mut Site<'_>, machine: u8) -> String {
    let zone = format!("m{machine}").parse().unwrap();
    let request = EndMaintenance {
        zone,
        dry_run: false,
    };
    site.input(|core, at| core.admin().end_maintenance(at, &request))
        .code
}

/// Lets 30 s pass, in which each planned record takes force. Returns the codes of these changes.
fn settle(site: &mut Site<'_>) -> Vec<&'static str> {
    let mut changes = Vec::new();
    for _ in 0..6 {
        site.pass(5);
        for action in site.input(|core, at| core.reconciler().plan(at)).actions {
            if let PlanAction::Propose { members, why } = action {
                changes.push(why.code());
                site.input(|core, at| core.reconciler().propose_members(at, members, why));
                site.epoch += 1;
            }
        }
    }
    changes
}

fn switch(site: &mut Site<'_>, machine: u8, is_on: bool) {
    for (node, _) in (1..).zip(USUAL).filter(|(_, own)| *own == machine) {
        if is_on {
            site.running.insert(node, 1);
        } else {
            site.running.remove(&node);
        }
    }
}

fn phase(site: &mut Site<'_>) -> Option<MaintenancePhase> {
    site.status().zone_maintenance.map(|shown| shown.phase)
}

fn waiting(site: &mut Site<'_>) -> String {
    site.status()
        .zone_maintenance
        .unwrap()
        .waiting_reason
        .unwrap()
        .code
}

fn warns(site: &mut Site<'_>, code: &str) -> bool {
    site.status().warnings.iter().any(|one| one.code == code)
}

/// Reports a replica and a member of etcd on each of three hosts, whose names start with `prefix`.
fn probe(site: &mut Site<'_>, prefix: &str, down: &[u8]) {
    let mut control = ControlPlane::default();
    for machine in 1..=3u8 {
        let url = format!("https://{prefix}{machine}:9443");
        let health = if down.contains(&machine) {
            EtcdMemberHealth::Down {
                cause: String::new(),
            }
        } else {
            control.replicas.push(ReplicaStatus {
                url: url.clone(),
                is_active: false,
            });
            EtcdMemberHealth::Up
        };
        control.etcd_members.push(EtcdMember {
            name: url.clone(),
            peer_url: url,
            is_voter: true,
            health,
        });
    }
    site.input(|core, at| {
        control.probed_at = at.monotonic_now;
        core.monitoring().set_control_plane(control);
        core.wake(at)
    });
}

#[test]
fn maintenance_of_each_machine_in_turn_causes_no_incident_or_warning() {
    let mut disk = disk();
    let mut site = site(&mut disk, &USUAL);
    for machine in 1..=3 {
        begin(&mut site, machine);
        assert_eq!(phase(&mut site), Some(MaintenancePhase::Preparing));
        let changes = settle(&mut site);
        assert!(
            changes.iter().all(|change| *change == "evacuated"),
            "{changes:?}"
        );
        let zones = site.status().zones.unwrap().zones;
        assert!(
            zones
                .iter()
                .all(|one| one.zone != format!("m{machine}").parse().ok()),
            "a seat stays beside a spare: {zones:?}"
        );
        switch(&mut site, machine, false);
        assert!(settle(&mut site).is_empty());
        assert_eq!(phase(&mut site), Some(MaintenancePhase::Ready));
        let status = site.status();
        assert!(status.is_consensus_possible);
        assert_eq!(status.warnings, []);
        assert_eq!(status.healing_readiness.healing_blocked_by, []);

        assert_eq!(end(&mut site, machine), "maintenance_ending");
        assert!(settle(&mut site).is_empty(), "the machine is still booting");
        assert_eq!(waiting(&mut site), "nodes_away");
        switch(&mut site, machine, true);
        settle(&mut site);
        assert_eq!(phase(&mut site), None);
        assert_eq!(end(&mut site, machine), "no_maintenance");
    }
    assert!(site.core().views().incidents().incidents.is_empty());
}

#[test]
fn a_refused_maintenance_request_names_its_reason_and_reserves_no_zone() {
    let mut disk = disk();
    let mut site = site(&mut disk, &[1, 1, 2, 3, 1]);
    for (machine, duration_s, code) in [
        (1, HOUR_S, "seats_cannot_move"),
        (9, HOUR_S, "unknown_zone"),
        (2, 0, "invalid"),
        (2, u64::MAX, "invalid"),
    ] {
        assert_eq!(request(&mut site, machine, duration_s, false), code);
    }
    assert_eq!(request(&mut site, 2, HOUR_S, true), "maintenance_possible");
    assert_eq!(phase(&mut site), None);
    site.running.remove(&4);
    site.pass(20);
    assert_eq!(request(&mut site, 2, HOUR_S, false), "maintenance_blocked");
    begin(&mut site, 3);
    assert_eq!(request(&mut site, 2, HOUR_S, false), "zone_reserved");
}

#[test]
fn starting_or_ending_maintenance_waits_for_heartbeats_newer_than_the_request() {
    let mut disk = disk();
    let mut site = site(&mut disk, &USUAL[..4]);
    begin(&mut site, 3);
    assert_eq!(waiting(&mut site), "voters_missing");
    site.pass(5);
    assert_eq!(phase(&mut site), Some(MaintenancePhase::Ready));
    end(&mut site, 3);
    site.input(|core, at| core.reconciler().plan(at));
    assert_eq!(waiting(&mut site), "nodes_away");
}

#[test]
fn maintenance_ends_only_once_the_votes_of_a_briefly_absent_validator_arrive_again() {
    let mut disk = disk();
    let mut site = site(&mut disk, &USUAL[..4]);
    begin(&mut site, 3);
    settle(&mut site);

    let missed =
        json!({ "validator": key(4).public(), "height": 0, "age_ms": 7_000, "missing_ms": 7_000 });
    let report = json!({ "votes": [missed] });
    site.reports = [(2, report.clone()), (3, report)].into();
    end(&mut site, 3);
    settle(&mut site);
    assert_eq!(waiting(&mut site), "nodes_away");

    // One validator's word is not enough.
    site.reports.remove(&2);
    settle(&mut site);
    assert_eq!(phase(&mut site), None);
}

#[test]
fn maintenance_starts_only_if_etcd_can_lose_the_zone_and_ends_once_all_its_members_are_back() {
    // On the nodes' machines, and on hosts of unknown place.
    for prefix in ["m", "etcd"] {
        let mut disk = disk();
        let mut site = site(&mut disk, &USUAL);
        probe(&mut site, prefix, &[2]);
        assert_eq!(request(&mut site, 3, HOUR_S, false), "store_needs_zone");
        probe(&mut site, prefix, &[]);
        begin(&mut site, 3);
        settle(&mut site);
        assert_eq!(waiting(&mut site), "store_unprobed");
        switch(&mut site, 3, false);
        settle(&mut site);
        probe(&mut site, prefix, &[2, 3]);
        assert!(warns(&mut site, STORE_DEGRADED));
        probe(&mut site, prefix, &[3]);
        assert!(!warns(&mut site, STORE_DEGRADED));
        assert_eq!(phase(&mut site), Some(MaintenancePhase::Ready));
        switch(&mut site, 3, true);
        end(&mut site, 3);
        settle(&mut site);
        assert_eq!(waiting(&mut site), "store_member_away");
        probe(&mut site, prefix, &[]);
        settle(&mut site);
        assert_eq!(phase(&mut site), None);
    }
}

#[test]
fn a_maintenance_window_survives_a_registry_restart_and_expires_with_a_warning() {
    let mut disk = disk();
    let mut site = site(&mut disk, &USUAL);
    begin(&mut site, 3);
    switch(&mut site, 3, false);
    // The other spare would take the seat at once.
    site.running.remove(&5);
    let mut site = site.restart_registry();
    assert_eq!(request(&mut site, 3, 40, false), "awaiting_heartbeats");
    assert!(settle(&mut site).is_empty());
    assert_eq!(request(&mut site, 3, 40, false), "maintenance_started");
    assert!(settle(&mut site).is_empty());
    site.pass(10);
    site.running.insert(5, 1);
    assert_eq!(settle(&mut site), ["replaced"]);
    assert_eq!(phase(&mut site), Some(MaintenancePhase::Expired));
    assert!(warns(&mut site, MAINTENANCE_EXPIRED));
    switch(&mut site, 3, true);
    end(&mut site, 3);
    settle(&mut site);
    assert!(!warns(&mut site, MAINTENANCE_EXPIRED));
}

#[test]
fn a_maintenance_window_lasts_as_long_as_requested_however_the_clock_is_set() {
    for step_ms in [-900_000, 86_400_000] {
        let mut disk = disk();
        let mut site = site(&mut disk, &USUAL);
        assert_eq!(request(&mut site, 3, 60, false), "maintenance_started");
        site.life.at.wall_ms = site.life.at.wall_ms.strict_add_signed(step_ms);

        // No heartbeats, because the site derives their counters from the wall clock.
        for (seconds, has_expired) in [(55, false), (10, true)] {
            site.life.at.monotonic_now += std::time::Duration::from_secs(seconds);
            site.life.at.wall_ms += seconds * 1_000;
            let is_expired = phase(&mut site) == Some(MaintenancePhase::Expired);
            assert_eq!(is_expired, has_expired, "{step_ms} ms, {seconds} s");
        }
    }
}

#[test]
fn maintenance_can_end_although_its_machine_was_removed_or_wiped() {
    for is_wiped in [false, true] {
        let mut disk = disk();
        let mut site = site(&mut disk, &USUAL);
        begin(&mut site, 3);
        switch(&mut site, 3, false);
        end(&mut site, 3);
        settle(&mut site);
        for (old, new) in [(4, 7), (6, 8)] {
            if is_wiped {
                site.register(new, old, 3, 1).unwrap();
                site.input(|core, at| {
                    core.admin()
                        .set_standing(at, &label(new), SeatApproval::Approved)
                })
                .unwrap();
            } else {
                site.input(|core, at| core.admin().leave(at, &label(old), DepartureKind::Delete))
                    .unwrap();
            }
        }
        assert_eq!(settle(&mut site)[0], "replaced");
        assert_eq!(phase(&mut site), None);
    }
}

#[test]
fn a_standby_in_the_zone_under_maintenance_becomes_a_validator_only_to_replace_a_failed_one() {
    let mut disk = disk();
    let mut site = site(&mut disk, &[1, 2, 3, 4, 4]);
    begin(&mut site, 4);
    site.input(|core, at| core.admin().scale(at, 5)).unwrap();
    assert!(settle(&mut site).is_empty());
    let drain = site.input(|core, at| core.admin().leave(at, &label(2), DepartureKind::Drain));
    assert!(drain.is_err(), "three validators would need the zone");
    site.running.remove(&2);
    assert_eq!(settle(&mut site), ["replaced"]);
    assert_eq!(waiting(&mut site), "seats_cannot_move");
}

#[test]
fn a_validator_that_is_down_for_maintenance_is_due_for_replacement_once_the_quorum_is_lost() {
    let mut disk = disk();
    let mut site = site(&mut disk, &USUAL);
    begin(&mut site, 3);
    switch(&mut site, 3, false);
    site.running.remove(&1);
    site.pass(20);
    let waiting = site
        .input(|core, at| core.reconciler().plan(at))
        .wait_reasons;
    let is_replaced = |one: &PlanWaitReason| matches!(one, PlanWaitReason::Replacement { node, .. } if *node == label(4));
    assert!(waiting.iter().any(is_replaced), "{waiting:?}");
    assert_eq!(phase(&mut site), Some(MaintenancePhase::Preparing));
    assert_eq!(request(&mut site, 3, HOUR_S, false), "maintenance_blocked");
}

#[test]
fn validators_move_back_to_their_zone_before_its_maintenance_ends() {
    let mut disk = disk();
    let mut site = site(&mut disk, &[1, 1, 2, 2, 2]);
    begin(&mut site, 1);
    assert_eq!(settle(&mut site), ["evacuated"]);
    end(&mut site, 1);
    site.pass(5);
    site.input(|core, at| core.reconciler().plan(at));
    site.input(|core, at| core.reconciler().plan(at));
    assert_eq!(waiting(&mut site), "seats_moving");
    assert_eq!(settle(&mut site), ["moved"]);
    assert_eq!(phase(&mut site), None);
}

fn endorse(site: &mut Site<'_>, node: u8, owner: u8) {
    let chain = site.core().state().membership.chain().unwrap();
    let signed = Endorsement::new(
        &chain.genesis_document.chain(),
        &member(node),
        &key(100 + owner),
    );
    site.input(|core, at| {
        core.governance()
            .endorse(at, EndorsementRequest::Endorse(signed))
    })
    .unwrap();
}

#[test]
fn maintenance_replaces_an_organisations_validator_only_with_a_standby_that_it_has_endorsed() {
    let mut disk = disk();
    let mut site = Site::start_with(&mut disk, owned_settings(), &USUAL);
    endorse(&mut site, 5, 3);
    assert_eq!(request(&mut site, 1, HOUR_S, false), "seats_cannot_move");
    endorse(&mut site, 6, 1);
    begin(&mut site, 1);
    assert_eq!(settle(&mut site), ["evacuated"]);
    let membership = &site.core().state().membership;
    let seated = (1..=6).filter(|node| membership.has_or_gets_seat(&key(*node).public()));
    assert_eq!(seated.collect::<Vec<u8>>(), [2, 3, 4, 6]);

    switch(&mut site, 1, false);
    assert!(settle(&mut site).is_empty());
    assert_eq!(phase(&mut site), Some(MaintenancePhase::Ready));
    switch(&mut site, 1, true);
    end(&mut site, 1);
    settle(&mut site);
    assert_eq!(phase(&mut site), None);

    // The genesis gave node 1 its seat, but no endorsement with which to take it back.
    assert_eq!(request(&mut site, 3, HOUR_S, true), "seats_cannot_move");
    endorse(&mut site, 1, 1);
    assert_eq!(request(&mut site, 3, HOUR_S, true), "maintenance_possible");
}

#[test]
fn with_a_failed_validator_unreplaced_maintenance_needs_the_zones_validator_moved_out_first() {
    let mut disk = disk();
    let mut site = Site::start_with(&mut disk, owned_settings(), &[1, 2, 3, 4, 5, 6]);
    site.running.remove(&4);
    assert!(settle(&mut site).is_empty());
    assert_eq!(request(&mut site, 1, HOUR_S, false), "maintenance_blocked");

    endorse(&mut site, 5, 1);
    begin(&mut site, 1);
    assert_ne!(phase(&mut site), Some(MaintenancePhase::Ready));
    assert_eq!(settle(&mut site), ["evacuated"]);
    assert_eq!(phase(&mut site), Some(MaintenancePhase::Ready));

    end(&mut site, 1);
    settle(&mut site);
    assert_eq!(phase(&mut site), None);
}
