//! A chain whose genesis and backup are on a claim loses everything else, and `helm install` restores it.

use std::{fs, path::Path, time::Instant};

use anyhow::{Context, ensure};
use axolotl_common::membership::RecordKind;
use axolotl_tests::{KubernetesCluster, binaries, checks, docker::run, load, wait};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{AGAIN, MOVED, POLL, all_ready, all_vote, replaced};

const VALUES: &str = "restore-values.yaml";
const CHAIN_ID: u64 = 424_242;
/// Enough for a template above 2 MiB, which the registry keeps in a file beside its store.
const ACCOUNTS: u64 = 40_000;
const SOURCE: &str = "--set=restore.source=/mnt/files/backup";
const CONSENTS: &str = "--set=restore.oldSiteIsOff=true,restore.acceptDataLoss=true";

/// Needs an empty cluster, and leaves it empty.
pub(super) async fn lose_the_site(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    prepare(cluster).await?;
    cluster.deploy_chart("install", VALUES, &[]).await?;
    all_vote(cluster, AGAIN).await?;
    let voters: Vec<_> = cluster.voters().await?.into_values().collect();
    ensure!(voters[0].chain_id().await? == CHAIN_ID);
    let before = load::transact(&voters[0], 0, AGAIN).await?;
    archived(cluster, before.block_number).await?;

    cluster.uninstall_chart().await?;
    // The registry first, or it would replace the nodes.
    delete(cluster, "pods", "app.kubernetes.io/component=registry").await?;
    delete(
        cluster,
        "pods,pvc,secrets,configmaps,pdb",
        "app.kubernetes.io/name=axolotl",
    )
    .await?;
    cluster.kubectl(&["delete", "lease", "--all"]).await?;

    refused(cluster, &[SOURCE], "nothing was restored").await?;
    let omitted = "--set=settings.history_blocks=null";
    refused(
        cluster,
        &[SOURCE, CONSENTS, omitted],
        "settings.history_blocks",
    )
    .await?;
    let start = Instant::now();
    cluster
        .deploy_chart("install", VALUES, &[SOURCE, CONSENTS])
        .await?;
    all_vote(cluster, AGAIN).await?;
    println!(
        "MEASURED helm restore: all vote after {:.1?}",
        start.elapsed()
    );
    let voters: Vec<_> = cluster.voters().await?.into_values().collect();
    let after = load::transact(&voters[0], 0, AGAIN).await?;
    archived(cluster, after.block_number).await?;
    let receipts = [before, after];
    let has_receipts = async || {
        let voters: Vec<_> = cluster.voters().await?.into_values().collect();
        checks::all_present(&voters, &receipts).await
    };
    wait::until_polling("the old blocks", AGAIN, POLL, &has_receipts).await?;

    cluster
        .deploy_chart(
            "upgrade",
            VALUES,
            &[SOURCE, CONSENTS, "--set=restore.height=1"],
        )
        .await?;
    let lost = cluster.machines_with(1, false).await?;
    cluster.do_to("off", &lost.machines).await?;
    replaced(cluster, &lost.validators, AGAIN).await?;
    cluster.do_to("on", &lost.machines).await?;
    all_ready(cluster).await?;
    has_receipts().await?;
    let mut records = cluster.membership().await?.records;
    records.retain(|signed| signed.record.kind == RecordKind::Restart);
    ensure!(records.len() == 1, "{records:?}");
    cluster.delete_namespace(MOVED).await
}

/// Creates the Secret and the claim that the values name.
async fn prepare(cluster: &KubernetesCluster) -> anyhow::Result<()> {
    cluster.create_namespace().await?;
    cluster
        .kubectl(&[
            "create",
            "secret",
            "generic",
            "files",
            "--from-literal=password=password-of-the-restore-test",
            "--from-literal=token=token-of-the-restore-test",
        ])
        .await?;
    let volumes = cluster.kubectl(&["get", "pv", "--output=json"]).await?;
    let volumes: Value = serde_json::from_str(&volumes)?;
    let mut volumes = volumes["items"].as_array().into_iter().flatten();
    let volume = volumes.find(|volume| volume["spec"]["claimRef"].is_null());
    let volume = volume.context("no volume is free")?;
    let directory = Path::new(
        volume["spec"]["local"]["path"]
            .as_str()
            .context("no path")?,
    );

    let mut template = Command::new(binaries::axolotl()?);
    template.args([
        "genesis",
        "template",
        "--dev",
        "--chain-id",
        &CHAIN_ID.to_string(),
    ]);
    let mut genesis: Value = serde_json::from_str(&run(&mut template).await?)?;
    for number in 0..ACCOUNTS {
        genesis["alloc"][format!("0xaa{number:038x}")] = json!({ "balance": "0x1" });
    }
    fs::write(directory.join("genesis.json"), genesis.to_string())?;

    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "files" },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "moving",
            "volumeName": volume["metadata"]["name"],
            "resources": { "requests": { "storage": "1Gi" } },
        },
    });
    let file = directory.join("claim.json");
    fs::write(&file, claim.to_string())?;
    let file = format!("--filename={}", file.display());
    cluster.kubectl(&["create", &file]).await.map(drop)
}

async fn delete(cluster: &KubernetesCluster, kinds: &str, selector: &str) -> anyhow::Result<()> {
    cluster
        .kubectl(&["delete", kinds, "--selector", selector])
        .await
        .map(drop)
}

async fn archived(cluster: &KubernetesCluster, height: u64) -> anyhow::Result<()> {
    wait::until_polling("the block in the backup", AGAIN, POLL, async || {
        let status = cluster.status().await?;
        let newest = status
            .backup_archive
            .and_then(|archive| archive.newest_restorable_height);
        ensure!(
            newest.is_some_and(|newest| newest.0 >= height),
            "{newest:?} of {height}: {:?}",
            status.warnings
        );
        Ok(())
    })
    .await
}

/// Checks that the Job logs its plan and fails, and that no upgrade gets past that.
async fn refused(cluster: &KubernetesCluster, flags: &[&str], cause: &str) -> anyhow::Result<()> {
    for verb in ["install", "upgrade"] {
        let outcome = cluster.deploy_chart(verb, VALUES, flags).await;
        ensure!(outcome.is_err(), "{verb} {flags:?} succeeded");
    }
    let log = cluster.kubectl(&["logs", "job/restore"]).await?;
    ensure!(log.contains("Last block") && log.contains(cause), "{log}");
    cluster.uninstall_chart().await
}
