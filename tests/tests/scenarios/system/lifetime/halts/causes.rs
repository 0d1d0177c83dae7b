//! One test for each cause of a halt, and for what only looks like one.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use anyhow::ensure;
use axolotl_common::registry_api::{HALTED, IncidentStage, IncidentsResponse};
use axolotl_tests::{
    hangs,
    processes::{self, Signal},
    wait,
};

use super::{
    super::{
        checks,
        deployment::{Deployment, host},
        outages,
        site::{Site, eventually, validators},
    },
    hang_disks, late_failure, mute_release, pid,
};

async fn four(managed: bool) -> anyhow::Result<Site> {
    Site::start(Deployment {
        managed,
        machines: vec![1, 2, 3, 4],
        ..Deployment::default()
    })
    .await
}

#[tokio::test]
async fn two_hung_disks_are_recovered_from() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        machines: vec![1, 2, 3, 4, 1, 2],
        ..Deployment::default()
    })
    .await?;
    let followed = hang_disks(&mut site, 2).await?;
    ensure!(followed.is_empty(), "{followed:?}");
    checks::finish(site).await
}

#[tokio::test]
async fn three_hung_disks_are_reported_as_the_cause() -> anyhow::Result<()> {
    let mut site = four(false).await?;
    assert_eq!(hang_disks(&mut site, 3).await?, ["check_disks"]);
    checks::finish(site).await
}

#[tokio::test]
async fn a_release_that_does_not_vote_is_rolled_back_despite_another_failure() -> anyhow::Result<()>
{
    let mut site = four(true).await?;
    mute_release(&mut site).await?;
    checks::finish(site).await
}

#[tokio::test]
async fn an_upgrade_revives_nodes_that_all_crash() -> anyhow::Result<()> {
    let mut site = four(true).await?;
    late_failure(&mut site).await?;
    checks::finish(site).await
}

#[tokio::test]
async fn a_halt_shows_while_no_registry_is_active() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        etcd: true,
        zones: true,
        secure: true,
        machines: vec![1, 2, 2, 3],
        ..Deployment::default()
    })
    .await?;
    eventually("the replica to know the validators", || site.shell.run("jq -e '[.nodes[] | select(.is_validator)] | length == 4' registry2/chain/registry/known_nodes.json")).await?;
    for machine in [1, 3] {
        outages::switch_off(&mut site, machine, false).await?;
    }
    site.alerted(&[HALTED]).await?;
    for said in [
        "No new blocks",
        "m1 and m3 are off or unreachable; switch one on",
    ] {
        site.shell.refused(&site.check_command(), said).await?;
    }
    let metrics = site
        .http
        .get(format!("{}/metrics", site.units[site.registry()].url))
        .send()
        .await?
        .text()
        .await?;
    ensure!(metrics.contains("axolotl_registry_halted 1"), "{metrics}");

    for unit in site.units.iter_mut().filter(|unit| unit.machine == 3) {
        unit.start(&site.shell)?;
    }
    site.client.progresses().await?;
    eventually("the halt among the incidents", async || {
        let listed: IncidentsResponse = site.get("/incidents").await?;
        ensure!(
            listed
                .incidents
                .iter()
                .flat_map(|one| &one.steps)
                .any(|step| step.stage == IncidentStage::Halted),
            "{listed:?}"
        );
        Ok(())
    })
    .await?;
    site.start_stopped()?;
    checks::finish(site).await
}

#[tokio::test]
async fn a_certificate_alerts_before_it_locks_clients_out() -> anyhow::Result<()> {
    let mut site = Site::start(Deployment {
        secure: true,
        machines: vec![1, 2, 3, 4],
        ..Deployment::default()
    })
    .await?;
    let path = |name| site.shell.path().join(name);
    let key = rcgen::KeyPair::from_pem(&fs::read_to_string(path("key.pem"))?)?;
    let mut expiring = rcgen::CertificateParams::new(Vec::from_iter((0..=4).map(host)))?;
    expiring.not_after = (SystemTime::now() + Duration::from_secs(29 * 86_400)).into();
    fs::write(path("cert.pem"), expiring.self_signed(&key)?.pem())?;

    site.alerted(&["certificate_expiring"]).await?;
    let check = site.check_command();
    site.shell.run(&check).await?;
    site.shell
        .refused(&format!("{check} --strict"), "is valid only until")
        .await?;
    site.shell.has_passed = true;
    Ok(())
}

#[tokio::test]
async fn slow_disks_busy_cores_and_a_suspend_replace_nobody() -> anyhow::Result<()> {
    let site = four(true).await?;
    let before = site.status().await?;

    let mut slow = Vec::new();
    for node in validators(&before) {
        slow.push(hangs::slow_disk(pid(&site, node)?, Duration::from_secs(1)).await?);
    }
    wait::span(Duration::from_secs(20)).await;
    slow.clear();
    for _ in 0..4 {
        slow.push(hangs::busy_loop()?);
    }
    wait::span(Duration::from_secs(20)).await;
    site.client.progresses().await?;
    slow.clear();

    let all = processes::naming(site.shell.path());
    let signal = |signal| {
        all.iter()
            .try_for_each(|process| processes::signal(process.pid, signal))
    };
    signal(Signal::STOP)?;
    wait::span(Duration::from_secs(100)).await;
    signal(Signal::CONT)?;

    let after = checks::settled(&site).await?;
    assert_eq!(after.epoch, before.epoch);
    ensure!(
        after
            .nodes
            .values()
            .map(|node| &node.runtime)
            .eq(before.nodes.values().map(|node| &node.runtime)),
        "nodes were added or restarted"
    );
    checks::finish(site).await
}
