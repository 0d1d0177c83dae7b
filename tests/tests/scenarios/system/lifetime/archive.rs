//! The continuous backup: its archiver is killed, it catches up, and it brings a lost site back.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{
    events,
    processes::{self, Signal},
    wait,
};
use serde_json::Value;

use super::{
    checks, outages,
    shell::Kind,
    site::{Site, eventually, warns},
};

/// The archive and its password, as arguments.
const ARCHIVE: &str = "archive --password-file token";

/// Returns the archivers of the site in a directory.
fn archivers(directory: &Path) -> Vec<u32> {
    let is_archiver = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.contains("--supervised"))
    };
    let all = processes::naming(directory).into_iter();
    all.map(|process| process.pid).filter(is_archiver).collect()
}

/// Kills the archiver after a delay, or the next one if none runs then.
pub(super) async fn kill_archiver(directory: &Path, delay: Duration) -> anyhow::Result<()> {
    wait::span(delay).await;
    eventually("an archiver to kill", async || {
        let pid = archivers(directory).pop().context("none runs")?;
        println!("kill -9 {pid} # the archiver");
        processes::signal(pid, Signal::KILL)
    })
    .await
}

/// Waits until the chain is whole, and a single archiver has stored a block that is made from now on; returns the archive's end.
pub(super) async fn caught_up(site: &Site) -> anyhow::Result<u64> {
    let (height, _) = tokio::try_join!(site.client.next_block(), Box::pin(checks::settled(site)))?;
    eventually(&format!("block {height} in the archive"), async || {
        let status = site.status().await?;
        let end = status
            .backup_archive
            .as_ref()
            .and_then(|archive| archive.newest_restorable_height)
            .map_or(0, |end| end.0);
        ensure!(
            end >= height && !warns(&status, "backup_lagging"),
            "it ends at {end}; warnings: {:?}",
            status.warnings
        );
        let running = archivers(site.shell.path());
        ensure!(running.len() == 1, "archivers: {running:?}");
        Ok(end)
    })
    .await
}

/// Verifies the archive: no timeline has a gap, and the latest reaches the height that the status shows.
pub(super) async fn verify(site: &Site) -> anyhow::Result<()> {
    let shown = eventually("an archived block", async || {
        let archive = site.status().await?.backup_archive;
        archive
            .and_then(|archive| archive.newest_restorable_height)
            .context("there is none")
    })
    .await?;
    let line = format!("axolotl backup verify {ARCHIVE} --json");
    let report: Value = serde_json::from_str(&site.shell.run(&line).await?)?;
    let timelines = report["timelines"].as_array().context("no timelines")?;
    let latest = timelines.last().context("no timeline")?;
    ensure!(
        timelines
            .iter()
            .all(|timeline| timeline["restorable"][1].is_null())
            && latest["restorable"][0][1].as_u64() >= Some(shown.0),
        "a gap up to block {shown}: {report}"
    );
    Ok(())
}

/// Loses every process and disk of a site with managed nodes and one registry, and restores it up to a height or the archive's end.
/// The restored chain must then replace a validator.
pub(super) async fn lose_site(site: &mut Site, height: Option<u64>) -> anyhow::Result<()> {
    let audited = archive_an_audit_entry(site).await?;
    let before = site.status().await?;
    let archived = before
        .backup_archive
        .and_then(|archive| archive.newest_restorable_height)
        .context("nothing is archived")?;
    let registry = site.units[site.registry()].name.clone();
    let gateway = site.units[site.all(Kind::Gateway)[0]].url.clone();
    site.cut_power().await?;
    site.client.stop();
    site.shell
        .run(&format!("rm -rf {registry} gateway"))
        .await?;
    // The new registry does not know the old one's alerts.
    site.alerts.send_modify(|open| open.clear());

    let port = gateway.rsplit(':').next().context("no port")?;
    let point = height
        .map(|height| format!("--height {height}"))
        .unwrap_or_default();
    let line = format!(
        "axolotl restore {ARCHIVE} --home {registry}/chain --port {port} --old-site-is-off --accept-data-loss --json {point}"
    );
    let report: Value = serde_json::from_str(&site.shell.run(&line).await?)?;
    let end = report["height"].as_u64().context("no height")?;
    ensure!(
        height.map_or(end >= archived.0, |height| end == height),
        "block {archived} was archived: {report}"
    );
    // Epochs only rise, so the last one is the highest of all timelines.
    ensure!(
        report["epoch"].as_u64() > Some(before.epoch.0),
        "the epoch was {}: {report}",
        before.epoch
    );
    let rpc = JsonRpcClient::with_http_client(site.http.clone(), &gateway)?;
    site.client.resume_from(end, rpc).await?;

    // The units take over from the processes that the restore has started.
    site.shell
        .run(&format!("axolotl down --home {registry}/chain"))
        .await?;
    site.start_registries().await?;
    site.start_stopped()?;
    let after = checks::settled(site).await?;
    ensure!(after.epoch > before.epoch, "the epoch is {}", after.epoch);
    let kept = audit_times(site).await?;
    ensure!(
        kept.starts_with(&audited),
        "the trail was {audited:?}, and is {kept:?}"
    );

    outages::lose_nodes(site, &after.healing_readiness.loss_forecasts[0]).await?;
    caught_up(site).await.map(drop)
}

/// Returns the times of the entries in the audit trail.
async fn audit_times(site: &Site) -> anyhow::Result<Vec<String>> {
    let events = events::read(&site.http, &site.units[site.registry()].url).await?;
    let entries = events.into_iter().filter(|event| event.actor.is_some());
    Ok(entries.map(|event| event.time).collect())
}

/// Makes an administrative call, and waits until the registry in the archive has its entry. Returns the trail's times.
async fn archive_an_audit_entry(site: &Site) -> anyhow::Result<Vec<String>> {
    site.operate("tokens create").await?;
    let times = audit_times(site).await?;
    let newest = times.last().context("the trail is empty")?;

    let search = format!(
        "rm -rf probe && axolotl registry restore {ARCHIVE} --data-dir probe --port 1 && grep -rqF {newest} probe/store"
    );
    eventually("the entry in the archive", || site.shell.run(&search)).await?;
    Ok(times)
}
