//! A registry that is lost with its store, and the one that takes its place as tests/recipes/lower-commands.md says.

use std::{fs, path::Path};

use anyhow::{Context, ensure};
use axolotl_common::{
    Epoch,
    registry_api::{Notice, StatusResponse},
};
use serde_json::json;

use crate::{
    Cluster, binaries,
    cluster::START,
    document,
    loss::{self, AGAIN, Timeline},
    processes::{self, Signal},
    wait,
};

/// Runs the block of tests/recipes/lower-commands.md that holds `part` in the cluster's home, each command with `more` arguments.
///
/// # Errors
/// When the page has no such block, or a command fails.
pub async fn as_documented(cluster: &Cluster, part: &str, more: &[&str]) -> anyhow::Result<()> {
    let page = fs::read_to_string(binaries::repository().join("tests/recipes/lower-commands.md"))?;
    let mut steps = document::steps(&page).into_iter();
    let step = steps.find(|step| step.text.contains(part));
    let step = step.with_context(|| format!("the page has no {part:?}"))?;
    for command in step.text.lines() {
        let output = tokio::process::Command::new(binaries::axolotl()?)
            .args(command.split_whitespace().skip(1))
            .args(more)
            .current_dir(cluster.home())
            .output()
            .await?;
        ensure!(output.status.success(), "{command}: {output:?}");
    }
    Ok(())
}

/// Ends the registry, of which only the authority key is kept, in the cluster's home with a copy of `genesis`.
///
/// # Errors
/// When it does not run, or a file is missing.
pub async fn lose(cluster: &mut Cluster, genesis: &Path) -> anyhow::Result<()> {
    cluster.kill_registry().await?;
    let key = cluster.registry_data().join("authority_key");
    fs::copy(key, cluster.home().join("authority_key"))?;
    fs::copy(genesis, cluster.home().join("genesis.json"))?;
    Ok(())
}

/// Starts a registry on the store that the commands of the page have made, at the address of the lost one.
///
/// # Errors
/// When it does not answer.
pub async fn start_successor(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (new, lost) = (
        cluster.home().join("NEW_DIRECTORY"),
        cluster.registry_data(),
    );
    let directory = ("DATA_DIR".to_owned(), new.display().to_string());
    cluster.start_registry_with(&[directory])?;
    let this = &*cluster;
    wait::until("the registry on the new store", START, async || {
        this.get::<StatusResponse>("/status").await.map(drop)
    })
    .await?;
    // Both registries have one address, and the cluster reads the token of the first.
    fs::copy(new.join("admin_token"), lost.join("admin_token"))?;
    Ok(())
}

/// Makes a new store by the command for a registry that is lost without a back-up, and has a registry on it take over, once
/// it has learned which epoch is in force. Waits until the nodes obey it.
///
/// # Errors
/// When the take-over is not accepted, or the nodes refuse the new registry.
pub async fn adopt(cluster: &mut Cluster, in_force: Epoch, more: &[&str]) -> anyhow::Result<()> {
    as_documented(cluster, "--authority-key authority_key", more).await?;
    start_successor(cluster).await?;
    let this = &*cluster;
    wait::until("the take-over to be accepted", AGAIN, async || {
        let over = json!({ "epoch": in_force, "take_over": true });
        this.post::<Notice>("/recover", &over).await
    })
    .await?;
    wait::until("the nodes to obey it", AGAIN, async || {
        let status: StatusResponse = this.get("/status").await?;
        let is_refused = status.warnings.iter().any(|w| w.code == "refused");
        // Nodes that have left the validators may still run.
        let validators = this.validators().await?;
        let nodes = status.nodes.values();
        let healthy =
            nodes.filter(|node| node.is_healthy && validators.contains(&node.id.to_string()));
        let healthy = healthy.count();
        ensure!(
            healthy == 4 && status.recovery.is_none() && !is_refused,
            "{healthy} healthy, {:?}, {:?}",
            status.recovery,
            status.warnings
        );
        Ok(())
    })
    .await
}

/// Stops one of four validators; waits until another one votes in its place.
///
/// # Errors
/// When none does.
pub async fn heals(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.refresh().await?;
    let gone = vec![cluster.validators().await?[1].clone()];
    processes::signal(cluster.pid(&gone[0])?, Signal::TERM)?;
    loss::recovered(cluster, &gone, 4, &mut Timeline::begin()).await
}

/// Runs `axolotl registry ARGUMENTS` for the registry of a cluster.
///
/// # Errors
/// When the command fails, with what it printed.
pub async fn operate(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<()> {
    run(cluster, &[&["registry"], arguments].concat()).await
}

/// Runs `axolotl nodes VERB LABEL`, and returns once the registry has accepted it.
///
/// # Errors
/// As [`operate`].
pub async fn change_node(cluster: &Cluster, verb: &str, label: &str) -> anyhow::Result<()> {
    run(cluster, &["nodes", verb, label, "--no-wait"]).await
}

async fn run(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<()> {
    let url = cluster.registry_url();
    let port = url.rsplit(':').next().context("no port")?;
    let mut command = tokio::process::Command::new(binaries::axolotl()?);
    command
        .args(arguments)
        .args(["--data-dir", "registry"])
        .env("PORT", port);
    let output = command.current_dir(cluster.home()).output().await?;
    ensure!(
        output.status.success(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Runs `axolotl registry backup` or `restore`.
///
/// # Errors
/// As [`operate`].
pub async fn back_up(cluster: &Cluster, what: &str) -> anyhow::Result<()> {
    fs::write(cluster.home().join("password"), "a password\n")?;
    operate(
        cluster,
        &[what, "registry.backup", "--password-file", "password"],
    )
    .await
}

/// Kills the registry, and deletes its store and its key. The nodes' data stays.
///
/// # Errors
/// When it does not run.
pub async fn lose_store(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.kill_registry().await?;
    fs::remove_dir_all(cluster.registry_data().join("store"))?;
    Ok(fs::remove_file(
        cluster.registry_data().join("authority_key"),
    )?)
}

/// Repeats `axolotl registry take-over` until it is accepted, and waits until it is complete.
///
/// # Errors
/// After the deadline.
pub async fn take_over(cluster: &Cluster) -> anyhow::Result<()> {
    wait::until("the take-over", AGAIN, async || {
        operate(cluster, &["take-over"]).await
    })
    .await?;
    wait::until("the nodes to obey", AGAIN, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        ensure!(
            status.recovery.is_none() && status.warnings.is_empty(),
            "{:?} {:?}",
            status.recovery,
            status.warnings
        );
        Ok(())
    })
    .await
}
