//! Faults that stay until the chain heals, or until the operator does what the status advises.

mod causes;

use std::{collections::BTreeMap, fs};

use anyhow::{Context, bail, ensure};
use axolotl_common::{
    NodeId,
    registry_api::{
        HALTED, NodeStatus, Notice, RecoveryPhase, RuntimeInfo, StatusResponse, UpgradePhase,
    },
};
use axolotl_tests::hangs;
use tokio::process::Child;

use super::site::{Site, eventually, validators};

/// The tracers that hold the disks of nodes.
type HungDisks = BTreeMap<NodeId, Child>;

/// Waits for blocks. Follows the advice whenever the status says that a person is needed, and returns its codes.
pub(super) async fn follow_advice(
    site: &mut Site,
    hung: &mut HungDisks,
) -> anyhow::Result<Vec<String>> {
    let mut followed: Vec<Notice> = Vec::new();
    let receipts = site.client.count();
    loop {
        let advice = eventually("blocks, or new advice", async || {
            if site.client.count() > receipts + 1 {
                return Ok(None);
            }
            let status = site.status().await?;
            let advice = status
                .healing_readiness
                .chain_halt
                .and_then(|halt| halt.advice)
                .context("no halt is reported")?;
            let voters = status.nodes.values().filter(|node| node.is_voting);
            let waits = voters.count() < status.quorum
                && status
                    .recovery
                    .is_some_and(|recovery| recovery.phase == RecoveryPhase::Waiting);
            ensure!(
                waits
                    && advice.code != "await_nodes"
                    && followed.iter().all(|earlier| earlier.code != advice.code),
                "{advice}"
            );
            Ok(Some(advice))
        })
        .await?;
        let Some(advice) = advice else {
            return Ok(followed.into_iter().map(|advice| advice.code).collect());
        };
        if followed.is_empty() && !site.deployment.managed {
            site.alerted(&[HALTED]).await?;
            site.shell
                .refused(&site.check_command(), "halted at block")
                .await?;
        }
        site.shell.note(&format!("the status says: {advice}"));
        act(site, &advice, hung).await?;
        followed.push(advice);
    }
}

async fn act(site: &mut Site, advice: &Notice, hung: &mut HungDisks) -> anyhow::Result<()> {
    let named = advice
        .field("nodes")
        .or(advice.field("zones"))
        .cloned()
        .unwrap_or_default();
    let mut named: Vec<String> = serde_json::from_value(named).unwrap_or_default();
    if advice.field("any").is_some_and(|any| any == true) {
        named.truncate(1);
    }
    let status = site.status().await?;
    let is_named = |node: &&NodeStatus| {
        named.iter().any(|name| {
            node.id.as_str() == name || node.zone.as_ref().is_some_and(|zone| zone.as_str() == name)
        })
    };
    match advice.code.as_str() {
        "switch_on" | "restart_nodes" | "check_disks" => {
            for node in status.nodes.values().filter(is_named) {
                hung.remove(&node.id);
                if let Some(unit) = site
                    .unit_of(node)
                    .filter(|unit| !site.units[*unit].is_started())
                {
                    site.units[unit].start(&site.shell)?;
                }
            }
            Ok(())
        }
        "start_nodes" => {
            site.operate(&format!("nodes start {}", named.join(" ")))
                .await
        }
        "change_release" => {
            roll_out(
                site,
                &format!("fixed{}", status.height),
                &good_release(site),
                "",
            )
            .await
        }
        _ => bail!("every disk is intact, but the status says: {advice}"),
    }
}

fn pid(site: &Site, node: &NodeStatus) -> anyhow::Result<u32> {
    match (site.unit_of(node), &node.runtime) {
        (Some(unit), _) => site.units[unit].pid().context("it does not run"),
        (None, Some(RuntimeInfo::Process { pid })) => Ok(*pid),
        _ => bail!("{} does not run", node.id),
    }
}

/// Hangs the disks of so many validators. Those that no advice names wake once blocks have resumed.
pub(super) async fn hang_disks(site: &mut Site, count: usize) -> anyhow::Result<Vec<String>> {
    let (status, mut hung) = (site.status().await?, HungDisks::new());
    for node in &validators(&status)[..count] {
        site.shell.note(&format!("the disk of {} hangs", node.id));
        hung.insert(
            node.id.clone(),
            hangs::slow_disk(pid(site, node)?, hangs::FOR_EVER).await?,
        );
    }
    site.until("the hang to show", |status| {
        hung.keys()
            .filter_map(|label| status.nodes.get(label))
            .all(|node| !node.is_healthy)
    })
    .await?;
    follow_advice(site, &mut hung).await
}

fn good_release(site: &Site) -> String {
    format!("exec '{}/axolotl' \"$@\"", site.shell.path().display())
}

/// Starts an upgrade to a script.
async fn roll_out(site: &Site, name: &str, lines: &str, flags: &str) -> anyhow::Result<()> {
    fs::write(
        site.shell.path().join("script"),
        format!("#!/bin/sh\n# {name}\n{lines}\n"),
    )?;
    site.shell.run(&format!("install script {name}")).await?;
    site.operate(&format!("upgrade start $PWD/{name} {flags}"))
        .await
}

async fn reaches(site: &Site, phase: UpgradePhase) -> anyhow::Result<StatusResponse> {
    site.until(&format!("the upgrade to be {phase:?}"), |status| {
        status
            .latest_upgrade
            .as_ref()
            .is_some_and(|upgrade| upgrade.phase == phase)
    })
    .await
}

/// Upgrades to a release that never votes, and stops another validator during the first turn.
pub(super) async fn mute_release(site: &mut Site) -> anyhow::Result<()> {
    let before = site.status().await?;
    roll_out(
        site,
        &format!("mute{}", before.height),
        &hangs::mute(&site.shell.path().join("axolotl"))?,
        "--node-timeout 15s",
    )
    .await?;
    let is_restarted = |node: &NodeStatus| {
        before
            .nodes
            .get(&node.id)
            .is_some_and(|old| old.node_start_count < node.node_start_count)
    };
    let status = site
        .until("a restart", |status| {
            status.nodes.values().any(is_restarted)
        })
        .await?;
    let other = validators(&status)
        .into_iter()
        .find(|node| !is_restarted(node))
        .context("no other validator")?;
    site.shell
        .run(&format!("kill {} # {}", pid(site, other)?, other.id))
        .await?;
    reaches(site, UpgradePhase::RolledBack).await.map(drop)
}

/// Completes an upgrade to a release that then crashes on every node.
pub(super) async fn late_failure(site: &mut Site) -> anyhow::Result<()> {
    let name = format!("late{}", site.status().await?.height);
    let lines = format!(
        "test ! -e '{}/{name}.fails' && {}",
        site.shell.path().display(),
        good_release(site)
    );
    roll_out(site, &name, &lines, "").await?;
    let status = reaches(site, UpgradePhase::Completed).await?;
    let pids = status
        .nodes
        .values()
        .map(|node| Ok(pid(site, node)?.to_string()))
        .collect::<anyhow::Result<Vec<_>>>()?;
    site.shell
        .run(&format!("touch {name}.fails && kill -9 {}", pids.join(" ")))
        .await?;
    site.alerted(&[HALTED]).await?;
    let followed = follow_advice(site, &mut HungDisks::new()).await?;
    ensure!(followed == ["change_release"], "{followed:?}");
    reaches(site, UpgradePhase::Completed).await.map(drop)
}
