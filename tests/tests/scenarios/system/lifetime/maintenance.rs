//! Planned outages: `axolotl maintenance` around the reboot of a machine.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use axolotl_common::{
    membership::RecordKind,
    registry_api::{
        MAINTENANCE_EXPIRED, MaintenancePhase, MembershipResponse, NodeState, NodeStatus, Role,
        StatusResponse,
    },
};
use axolotl_tests::{Timers, monitoring::Monitoring, wait};
use serde_json::Value;

use super::{
    checks,
    deployment::{Deployment, registry_dir},
    outages,
    shell::Kind,
    site::{Site, eventually, validators},
};

/// Longer than a condition takes to become an alert, with production timers.
const ALERT_DELAY: Duration = Duration::from_secs(30);

/// Runs `axolotl maintenance` beside a registry, and checks its state and the code of its decision.
async fn expect_at(
    site: &Site,
    registry: usize,
    words: &str,
    state: &str,
    code: &str,
) -> anyhow::Result<()> {
    let directory = registry_dir(&site.units[registry].name);
    // Shorter than the shell's, so that a failure shows what the command waited for.
    let timeout = if state == "pending" { "3s" } else { "80s" };
    let line =
        format!("axolotl maintenance {words} --json --timeout {timeout} --data-dir {directory}");
    println!("{line}");
    let output = site.shell.poll(&line).await?;
    let result: Value =
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    let exit = i32::from(matches!(state, "pending" | "failed"));
    ensure!(
        result["state"] == state
            && result["decisions"][0]["code"] == code
            && output.status.code() == Some(exit),
        "`{line}` is not {state} with {code}: {result}, {}",
        output.status
    );
    Ok(())
}

async fn expect(site: &Site, words: &str, state: &str, code: &str) -> anyhow::Result<()> {
    expect_at(site, site.registry(), words, state, code).await
}

fn is_on(site: &Site, node: &NodeStatus, machine: usize) -> bool {
    site.unit_of(node)
        .is_some_and(|unit| site.units[unit].machine == machine)
}

fn seats_on(site: &Site, status: &StatusResponse, machine: usize) -> usize {
    validators(status)
        .into_iter()
        .filter(|node| is_on(site, node, machine))
        .count()
}

/// Reboots a machine under maintenance. If the layout does not allow that, the command must refuse.
pub(super) async fn attempt(site: &mut Site, machine: usize) -> anyhow::Result<()> {
    let status = site.status().await?;
    let (mut inside, outside): (Vec<_>, Vec<_>) = status
        .nodes
        .values()
        .partition(|node| is_on(site, node, machine));
    inside.retain(|node| node.role == Role::Validator);
    let usable = outside.iter().filter(|node| {
        node.role == Role::Validator || inside.iter().any(|seat| seat.owner == node.owner)
    });
    let (machine, code) = if !site.deployment.zones {
        (machine, "unknown_zone")
    } else if site.deployment.managed {
        (0, "seats_cannot_move")
    } else if usable.count() < status.quorum {
        (machine, "seats_cannot_move")
    } else {
        return reboot(site, machine, Duration::ZERO).await;
    };
    expect(site, &format!("begin m{machine}"), "failed", code).await?;
    ensure!(
        site.status().await?.zone_maintenance.is_none(),
        "a refusal reserved the zone"
    );
    Ok(())
}

/// Reserves a machine's zone and shuts it down. Returns the status in between.
async fn switch_off(site: &mut Site, machine: usize) -> anyhow::Result<StatusResponse> {
    expect(
        site,
        &format!("begin m{machine}"),
        "done",
        "maintenance_started",
    )
    .await?;
    let ready = site.status().await?;
    ensure!(
        validators(&ready).len() - seats_on(site, &ready, machine) >= ready.quorum,
        "the quorum needs the zone: {:?}",
        ready.zones
    );
    outages::switch_off(site, machine, true).await?;
    site.client.progresses().await?;
    Ok(ready)
}

/// Keeps a reserved machine off until its nodes count as failed, and for `longer`.
async fn reboot(site: &mut Site, machine: usize, longer: Duration) -> anyhow::Result<()> {
    let before = site.status().await?.epoch;
    let ready = switch_off(site, machine).await?;
    site.until("the absence to show", |status| {
        let mut there = status
            .nodes
            .values()
            .filter(|node| is_on(site, node, machine));
        there.all(|node| matches!(node.state, NodeState::Failed | NodeState::Stopped))
    })
    .await?;
    wait::span(longer).await;
    let check = site.check_command();
    eventually("the check to excuse the zone", || site.shell.run(&check)).await?;
    site.shell
        .refused(&format!("{check} --strict"), "maintenance")
        .await?;
    ensure!(
        site.status().await?.epoch == ready.epoch,
        "a reserved seat was replaced"
    );

    // As a playbook does it: on the machine itself, whose replica is still starting.
    site.start_stopped()?;
    let own = site
        .all(Kind::Registry)
        .into_iter()
        .find(|unit| site.units[*unit].machine == machine);
    let registry = own.unwrap_or_else(|| site.registry());
    expect_at(
        site,
        registry,
        &format!("end m{machine}"),
        "done",
        "maintenance_ending",
    )
    .await?;
    let after = site.status().await?;
    ensure!(
        after.zone_maintenance.is_none(),
        "{:?}",
        after.zone_maintenance
    );
    for node in after
        .nodes
        .values()
        .filter(|node| is_on(site, node, machine))
    {
        ensure!(
            node.is_healthy && node.node_start_count > ready.nodes[&node.id].node_start_count,
            "not back: {node:?}"
        );
    }
    checks::check_balance(&after)?;
    let membership: MembershipResponse = site.get("/membership").await?;
    for record in membership.records.iter().map(|signed| &signed.record) {
        ensure!(
            record.number <= before || record.kind != RecordKind::Recovery,
            "a recovery: {record:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn machines_reboot_in_turn_without_a_recovery_or_an_alert() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        etcd: true,
        zones: true,
        machines: vec![1, 1, 2, 3, 2, 3],
        ..Deployment::default()
    })
    .await?;
    let status = site.status().await?;
    let full = (1..=3)
        .find(|machine| seats_on(&site, &status, *machine) == 2)
        .context("no zone has two seats")?;
    eventually("the alerts of the start to be resolved", async || {
        let open = site.alerts.borrow();
        ensure!(open.is_empty(), "open are {:?}", *open);
        Ok(())
    })
    .await?;
    let mut alerts = site.alerts.subscribe();
    let quiet = ALERT_DELAY / Timers::Short.variable().1.parse::<u32>()?;
    let roll = async {
        reboot(&mut site, full, quiet).await?;
        // The reservation must outlive a failover.
        let active = site.active_registry().await?;
        let machine = site.units[active].machine;
        reboot(&mut site, machine, quiet).await
    };
    tokio::select! {
        rolled = Box::pin(roll) => rolled?,
        Ok(open) = alerts.wait_for(|open| !open.is_empty()) => bail!("alerts fired: {:?}", *open),
    }
    checks::finish(site).await
}

#[tokio::test]
async fn a_zones_maintenance_window_is_exclusive_survives_a_registry_restart_and_expires()
-> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        zones: true,
        machines: vec![1, 1, 2, 3],
        ..Deployment::default()
    })
    .await?;
    let registry = site.registry();
    let monitoring = Monitoring::of_registry(&site.units[registry].url, 4).await?;
    for (words, state, code) in [
        ("begin m9", "failed", "unknown_zone"),
        ("begin m1 --dry-run", "failed", "seats_cannot_move"),
        ("begin m1", "failed", "seats_cannot_move"),
        ("begin m2 --dry-run", "accepted", "maintenance_possible"),
        ("end m2", "done", "no_maintenance"),
    ] {
        expect(&site, words, state, code).await?;
        ensure!(
            site.status().await?.zone_maintenance.is_none(),
            "`{words}` reserved a zone"
        );
    }

    switch_off(&mut site, 2).await?;
    site.units[registry].kill().await?;
    site.units[registry].start(&site.shell)?;
    expect(&site, "begin m3", "failed", "zone_reserved").await?;
    expect(&site, "end m3", "done", "no_maintenance").await?;
    expect(&site, "end m2 --dry-run", "accepted", "maintenance_ending").await?;
    site.until("the reservation to stand", |status| {
        status
            .zone_maintenance
            .as_ref()
            .map(|reserved| reserved.phase)
            == Some(MaintenancePhase::Ready)
    })
    .await?;
    expect(&site, "end m2", "pending", "maintenance_ending").await?;

    expect(
        &site,
        "begin m2 --for 1s --no-wait",
        "accepted",
        "maintenance_started",
    )
    .await?;
    site.alerted(&[MAINTENANCE_EXPIRED]).await?;
    site.alerted(&["node_failed", "zone_failed"]).await?;
    monitoring.fired(&["AxolotlMaintenanceExpired"]).await?;
    site.shell
        .refused(&site.check_command(), "maintenance")
        .await?;
    site.start_stopped()?;
    expect(&site, "end m2", "done", "maintenance_ending").await?;
    checks::finish(site).await
}

#[tokio::test]
async fn a_failure_during_a_maintenance_halts_nothing() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        zones: true,
        machines: vec![1, 1, 2, 3, 2, 3],
        ..Deployment::default()
    })
    .await?;
    let ready = switch_off(&mut site, 1).await?;
    assert_eq!(seats_on(&site, &ready, 1), 0);
    let unit = site.unit_of(validators(&ready)[0]).context("no unit")?;
    site.units[unit].kill().await?;
    site.client.progresses().await?;
    site.start_stopped()?;
    expect(&site, "end m1", "done", "maintenance_ending").await?;
    checks::finish(site).await
}
