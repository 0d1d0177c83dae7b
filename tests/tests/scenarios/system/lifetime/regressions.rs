//! Known faults on fixed deployments, since the seeds shift whenever an action is added.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_common::registry_api::ZoneLossEffect;
use axolotl_tests::monitoring::Monitoring;

use super::{
    actions, archive, checks,
    deployment::Deployment,
    outages,
    shell::Kind,
    site::{Site, eventually, validators},
};

#[tokio::test]
async fn a_standby_registry_replica_takes_backups_and_stopping_a_replica_restarts_no_node()
-> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        managed: true,
        etcd: true,
        archived: true,
        machines: vec![0; 4],
        ..Deployment::default()
    })
    .await?;
    let (before, active) = (site.status().await?, site.active_registry().await?);
    let mut replicas = site.all(Kind::Registry);
    replicas.sort_by_key(|unit| *unit == active);
    actions::back_up(&site, replicas[0]).await?;
    site.shell.run("mv chain.json moved.json").await?;
    for unit in replicas {
        site.units[unit].stop(&site.shell).await?;
        site.start_stopped()?;
        let after = checks::settled(&site).await?;
        ensure!(
            after
                .nodes
                .values()
                .map(|node| &node.runtime)
                .eq(before.nodes.values().map(|node| &node.runtime)),
            "nodes were restarted"
        );
    }
    outages::lose_nodes(&mut site, &before.healing_readiness.loss_forecasts[0]).await?;
    if site.deployment.archived {
        archive::caught_up(&site).await?;
    }
    checks::finish(site).await
}

#[tokio::test]
async fn a_full_etcd_is_logged_once_and_alerts() -> anyhow::Result<()> {
    let site = Site::start(Deployment {
        managed: true,
        etcd: true,
        machines: vec![0; 4],
        ..Deployment::default()
    })
    .await?;
    let (member, alarm) = (
        &site.units[site.all(Kind::Etcd)[0]].url,
        r#"{"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"}"#,
    );
    site.shell
        .run(&format!(
            "curl -fsS {member}/v3/maintenance/alarm -d '{alarm}'"
        ))
        .await?;
    site.alerted(&["store_unavailable"]).await?;
    for unit in site.all(Kind::Registry) {
        let log = fs::read_to_string(
            site.shell
                .path()
                .join(format!("{}.log", site.units[unit].name)),
        )?;
        ensure!(log.matches("cannot heal the chain").count() <= 1, "{log}");
    }
    site.shell
        .run(&format!("{} alarm disarm", site.etcdctl()))
        .await?;
    checks::finish(site).await
}

#[tokio::test]
async fn a_wiped_machine_rejoins_with_its_node_and_its_etcd_member() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        etcd: true,
        machines: vec![1, 2, 3, 4],
        ..Deployment::default()
    })
    .await?;
    let monitoring =
        Monitoring::of_registry(&site.units[site.active_registry().await?].url, 4).await?;
    outages::rebuild_etcd_member(&mut site, 0).await?;
    monitoring.fired(&["AxolotlStoreDegraded"]).await?;
    checks::settled(&site).await?;
    let node = site.all(Kind::Node)[0];
    outages::rebuild_node(&mut site, node).await?;
    checks::finish(site).await
}

#[tokio::test]
async fn a_rebooted_machines_node_is_a_validator_again_and_alerts_survive_a_registry_failover()
-> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        zones: true,
        machines: vec![1, 2, 3, 4, 1],
        ..Deployment::default()
    })
    .await?;
    let monitoring = Monitoring::of_registry(&site.units[site.registry()].url, 5).await?;
    outages::lose_machine(&mut site, 4, true).await?;
    let zones = site.status().await?.zones.context("no zones")?.zones;
    ensure!(
        (zones[0].validators.len(), zones[0].effect_of_loss) == (2, ZoneLossEffect::Stop),
        "{zones:?}"
    );
    site.alerted(&["zone_at_risk"]).await?;
    monitoring.fired(&["AxolotlZoneAtRisk"]).await?;
    outages::fail_over_with_open_alert(&mut site).await?;
    site.start_stopped()?;
    let status = checks::settled(&site).await?;
    ensure!(
        validators(&status)
            .iter()
            .any(|node| node.id.as_str() == "node4")
    );
    site.shell
        .run(&format!("{} --strict", site.check_command()))
        .await?;
    checks::finish(site).await
}

#[tokio::test]
async fn the_status_check_reports_untrusted_tls_certificates_and_healing_blocked_by_a_shutdown()
-> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        secure: true,
        machines: vec![1, 2, 3, 4],
        ..Deployment::default()
    })
    .await?;
    site.shell.run("axolotl doctor --config node1.env").await?;
    site.operate("shutdown").await?;
    site.shell
        .refused(&site.check_command(), "healing is blocked")
        .await?;
    let gateway = site.all(Kind::Gateway)[0];
    for (trusted, code) in [
        ("join_token", "node_unreachable"),
        ("cert.pem", "registry_unreachable"),
    ] {
        site.units[gateway].stop(&site.shell).await?;
        site.shell
            .run(&format!("echo CA_FILE={trusted} >>gateway.env"))
            .await?;
        site.start_stopped()?;
        let line = format!(
            "{} --json | jq -r '.gateway.warnings[] | .code + .message'",
            site.check_command()
        );
        eventually(code, async || {
            let shown = String::from_utf8(site.shell.poll(&line).await?.stdout)?;
            for said in [
                shown,
                fs::read_to_string(site.shell.path().join("gateway.log"))?,
            ] {
                ensure!(
                    said.lines()
                        .any(|line| line.contains(code) && line.contains("TLS certificate")),
                    "{said}"
                );
            }
            Ok(())
        })
        .await?;
    }
    site.alerted(&["healing_blocked"]).await?;
    let registry = site.registry();
    site.units[registry].stop(&site.shell).await?;
    site.start_stopped()?;
    checks::finish(site).await
}

/// With a large genesis, successors join by state sync.
#[tokio::test]
async fn a_client_notices_no_replacement() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        managed: true,
        large: true,
        machines: vec![0; 4],
        ..Deployment::default()
    })
    .await?;
    actions::replace_all(&mut site).await?;
    checks::finish(site).await
}
