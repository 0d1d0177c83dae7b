//! Another release on every node while transfers go on, on local processes: one that works reaches all nodes, and one that
//! does not is taken back at the first.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_common::{
    NodeId,
    registry_api::{AcceptedChangeResponse, StatusResponse, UpgradePhase, UpgradeStatus},
};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::stored::StoreWrite;
use axolotl_tests::{
    Cluster, Hands, Load, binaries, checks, cluster::START, hangs::mute, monitoring::Monitoring,
    processes, wait,
};
use serde_json::json;

/// Timeout of one upgrade of four nodes, or of its way back.
const OVER: Duration = Duration::from_mins(3);

/// Makes a program of the cluster's own that does nothing but this.
fn script(cluster: &Cluster, name: &str, lines: &str) -> anyhow::Result<PathBuf> {
    let path = cluster.home().join(name);
    fs::write(&path, format!("#!/bin/sh\n{lines}\n"))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}

/// Upgrades all nodes, and waits until that is over.
async fn upgrade(
    cluster: &Cluster,
    release: &Path,
    node_timeout_s: u64,
) -> anyhow::Result<UpgradeStatus> {
    let wish = json!({ "release": release, "node_timeout_s": node_timeout_s });
    let answer: AcceptedChangeResponse = cluster.post("/upgrade", &wish).await?;
    ensure!(answer.code == "upgrade_started", "{answer:?}");
    let what = format!("the upgrade to {}", release.display());
    wait::until(&what, OVER, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let upgrade = status.latest_upgrade.context("there is no upgrade")?;
        let is_open = upgrade.phase.is_active();
        ensure!(!is_open, "{upgrade:?}, plan {:?}", status.planned_work);
        Ok(upgrade)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_reaches_every_node_or_is_rolled_back_when_the_first_node_fails()
-> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let traffic = Load::start(&cluster.rpcs()?, 4).await?;
    let validators = cluster.validators().await?;

    // The same program, installed once more.
    let newer = cluster.home().join("axolotl-2");
    fs::create_dir(&newer)?;
    let newer = newer.join("axolotl");
    fs::copy(binaries::axolotl()?, &newer)?;
    let newer = newer.canonicalize()?;
    let upgraded = upgrade(&cluster, &newer, 60).await?;
    ensure!(
        upgraded.phase == UpgradePhase::Completed && upgraded.upgraded_count == 4,
        "{upgraded:?}"
    );

    let mute = mute(&newer)?;
    let broken = [
        ("crashes", "exit 1", 60, "release_crashed"),
        ("hangs", "exec /bin/sleep 600", 5, "release_hangs"),
        ("votes-never", mute.as_str(), 5, "release_not_voting"),
    ];
    for (name, lines, timeout_s, code) in broken {
        let release = script(&cluster, name, lines)?;
        let back = upgrade(&cluster, &release, timeout_s).await?;
        let fault = back
            .rollback_or_halt_reason
            .as_ref()
            .map(|fault| fault.code.as_str());
        ensure!(
            back.phase == UpgradePhase::RolledBack && fault == Some(code),
            "{back:?}"
        );
    }

    cluster.refresh().await?;
    for label in cluster.labels()? {
        let program = fs::read_link(format!("/proc/{}/exe", cluster.pid(&label)?))?;
        ensure!(program == newer, "{label} runs {}", program.display());
    }
    ensure!(
        cluster.validators().await? == validators,
        "a validator was replaced"
    );

    // The release is moved away: the rollback runs its spare copy.
    let monitoring = Monitoring::of_registry(&cluster.registry_url(), 4).await?;
    let away = newer.with_extension("away");
    fs::rename(&newer, &away)?;
    let crashes = cluster.home().join("crashes");
    let back = upgrade(&cluster, &crashes, 60).await?;
    ensure!(back.phase == UpgradePhase::RolledBack, "{back:?}");

    // The copy is gone, too: an operator is called, and puts the release back.
    fs::remove_dir_all(cluster.registry_data().join("nodes/.runtime/releases"))?;
    let stuck = upgrade(&cluster, &crashes, 5).await?;
    ensure!(stuck.phase == UpgradePhase::Halted, "{stuck:?}");
    monitoring.fired(&["AxolotlUpgradeHalted"]).await?;
    fs::rename(&away, &newer)?;
    cluster.wait_healthy(4, OVER).await?;
    cluster.nothing_lost(traffic).await?;
    cluster.stop().await?;
    checks::never_signed_twice(cluster.home())?;
    cluster.finish().await
}

/// Gives a node the stored record that release 0.6 would have left. The registry must be stopped.
fn record_as_0_6(cluster: &Cluster, node: &NodeId) -> anyhow::Result<()> {
    let mut store = Store::open(&store::directory(&cluster.registry_data()))?;
    let mut record = store.load()?.nodes.remove(node).context("no record")?;
    record.supported_versions.newest_params_version = 4;

    store.write(&StoreWrite::Nodes(vec![record]))?;
    Ok(store.sync()?)
}

/// A running node does not register again, so the new registry knows its release only from the store.
#[tokio::test(flavor = "multi_thread")]
async fn a_validator_of_0_6_raises_an_alert_until_it_is_upgraded() -> anyhow::Result<()> {
    let mut hands = Hands::start(4).await?;
    let pid = hands.cluster.pid("node4")?;
    hands.cluster.kill_registry().await?;
    record_as_0_6(&hands.cluster, &NodeId::numbered(4))?;
    hands.cluster.restart_registry().await?;

    hands.cluster.wait_healthy(4, START).await?;
    let monitoring = Monitoring::of_registry(&hands.cluster.registry_url(), 4).await?;
    monitoring.fired(&["AxolotlReleaseTooOld"]).await?;

    processes::kill(pid).await?;
    hands.run("node4")?;
    hands.cluster.wait_healthy(4, START).await?;
    monitoring
        .fired_and_resolved(&["AxolotlReleaseTooOld"])
        .await?;
    hands.cluster.finish().await
}
