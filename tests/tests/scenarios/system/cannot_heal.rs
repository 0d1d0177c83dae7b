//! A registry that could not start a node raises an alert before it has to, adds no nodes, and blames no validator.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::symlink,
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::ensure;
use axolotl_common::registry_api::StatusResponse;
use axolotl_test_host::tmpfs::Tmpfs;
use axolotl_tests::{
    Cluster, Load, Options, Timers, binaries, cluster::START, membership, monitoring::Monitoring,
    posts, wait,
};
use parking_lot::Mutex;
use serde_json::Value;

/// Enough for the running nodes, too little for another one.
const LITTLE_BYTES: u64 = 28 << 20;
/// Timeout for nodes to return: longer than the longest back-off.
const BACK: Duration = Duration::from_secs(150);

/// Fills the disk with a file, except for `free` bytes.
fn fill(ballast: &Path, free: u64) -> anyhow::Result<()> {
    let disk = rustix::fs::statvfs(ballast.parent().unwrap_or(ballast))?;
    let bytes = (disk.f_bavail * disk.f_frsize).saturating_sub(free);
    let mut file = File::options().create(true).append(true).open(ballast)?;
    match io::copy(&mut io::Read::take(io::repeat(1), bytes), &mut file) {
        Err(error) if error.kind() != ErrorKind::StorageFull => Err(error.into()),
        _ => Ok(()),
    }
}

/// Waits until `cannot_heal` names this cause; with `None`, until the warning is gone.
async fn warns_of(cluster: &Cluster, cause: Option<&str>) -> anyhow::Result<()> {
    wait::until(&format!("cannot_heal: {cause:?}"), BACK, async || {
        let warnings = cluster.get::<StatusResponse>("/status").await?.warnings;
        let mut found = warnings
            .iter()
            .filter(|warning| warning.code == "cannot_heal");
        let holds = match cause {
            Some(cause) => found.any(|warning| warning.message.contains(cause)),
            None => found.next().is_none(),
        };
        ensure!(holds, "{warnings:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_program_a_full_disk_and_lost_data_raise_alerts() -> anyhow::Result<()> {
    let posted = Arc::new(Mutex::new(Vec::<Value>::new()));
    let inbox = Arc::clone(&posted);
    let webhook = posts::receive(move |alert| {
        inbox.lock().push(alert.clone());
        Ok(())
    });
    let mut cluster = Cluster::prepare(Options {
        nodes: 4,
        registry_env: vec![Timers::Short.variable()],
    })?;
    let disk = Tmpfs::mount(cluster.home().join("nodes"), "128m")?;
    let (program, ballast) = (cluster.home().join("axolotl"), disk.0.join("ballast"));
    symlink(binaries::axolotl()?, &program)?;
    let settings = [
        ("NODES_DIR", disk.0.display().to_string()),
        ("NODE_BINARY", program.display().to_string()),
        ("SCALE_INTERVAL", "1s".to_owned()),
        ("ALERT_WEBHOOK_URL", webhook.await?),
    ]
    .map(|(name, value)| (name.to_owned(), value));
    cluster.start_registry_with(&settings)?;
    cluster.wait_healthy(4, START).await?;
    cluster.wait_rpc(4, START).await?;
    let monitoring = Monitoring::of_registry(&cluster.registry_url(), 4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 2).await?;
    let validators = cluster.validators().await?;

    // Both causes are reported while every validator is healthy.
    fs::remove_file(&program)?;
    warns_of(&cluster, Some("NODE_BINARY")).await?;
    symlink(binaries::axolotl()?, &program)?;
    warns_of(&cluster, None).await?;
    fill(&ballast, LITTLE_BYTES)?;
    warns_of(&cluster, Some("MiB free")).await?;
    monitoring.fired(&["AxolotlCannotHeal"]).await?;
    traffic.wait_for_more(2, START).await?;

    wait::until("a node to exit for lack of space", START, async || {
        fill(&ballast, 0)?;
        let events = cluster.events().await?;
        ensure!(
            events
                .iter()
                .any(|event| event.message.contains("its disk is full")),
            "{events:?}"
        );
        Ok(())
    })
    .await?;
    // The webhook's delay leaves time for several restarts to fail.
    wait::until("the webhook", START, async || {
        let posted = posted.lock();
        let is_it =
            |alert: &Value| alert["code"] == "cannot_heal" && alert["severity"] == "critical";
        ensure!(posted.iter().any(is_it), "{posted:?}");
        Ok(())
    })
    .await?;
    fs::remove_file(&ballast)?;
    warns_of(&cluster, None).await?;
    membership::wait_at_rest(BACK, async || cluster.get("/status").await).await?;
    ensure!(
        cluster.validators().await? == validators,
        "a validator was replaced"
    );
    ensure!(!disk.0.join("node5").exists(), "a node was added");
    traffic.wait_for_more(2, START).await?;
    cluster.nothing_lost(traffic).await?;

    // Without a program there is no replacement, so the condition lasts until Prometheus has seen it.
    fs::remove_file(&program)?;
    fs::remove_dir_all(disk.0.join("node4/data"))?;
    monitoring.fired(&["AxolotlDataLost"]).await?;

    cluster.stop().await?;
    symlink(binaries::axolotl()?, &program)?;
    fs::remove_dir_all(cluster.registry_data())?;
    cluster.start_registry_with(&settings)?;
    monitoring.fired(&["AxolotlOrphanedData"]).await?;
    cluster.finish().await
}
