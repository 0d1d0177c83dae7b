//! An observer survives, with blocks that the archive lacks.

use std::{fs, slice};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{NodeStatus, Role};
use axolotl_tests::{cluster::START, load, wait};
use serde_json::Value;

use super::{
    COMMAND, CONSENTS, RESTORE, Shell, TO_DIRECTORY, check_history, check_kept, client, history,
    kill_all_but, lose_site, number, voters,
};

/// Blocks that only the observer keeps. An idle chain takes over eight minutes for as many.
const UNARCHIVED: usize = 100;

/// Kills the registry with its archiver, and the validator some blocks later. Returns the observer, which runs, and its history.
async fn leave_observer_ahead(shell: &Shell) -> anyhow::Result<(NodeStatus, Vec<Value>)> {
    let observer = wait::until("an observer", COMMAND, async || {
        let mut nodes = shell.status().await?.nodes.into_values();
        let node = nodes
            .find(|node| node.role == Role::Observer)
            .context("no observer")?;
        ensure!(
            node.is_healthy && node.height.0 > 0 && node.catch_up_progress.is_none(),
            "{node:?}"
        );
        Ok(node)
    })
    .await?;
    let validator = voters(shell, 1, &[]).await?.remove(0);
    let rpc = client(&validator)?;
    kill_all_but(shell, &[validator, observer.clone()]).await?;
    let mut transfers = Vec::new();
    for _ in 0..UNARCHIVED {
        transfers.push(load::transact(&rpc, 0, START).await?);
    }
    check_kept(slice::from_ref(&observer), &transfers).await?;
    let held = history(&rpc, client(&observer)?.block_number().await?).await?;
    kill_all_but(shell, slice::from_ref(&observer)).await?;
    Ok((observer, held))
}

/// Returns the last of the sources of a kind that a restore has found.
fn found<'a>(report: &'a Value, kind: &str) -> anyhow::Result<&'a Value> {
    let all = report["found"].as_array().context("nothing was found")?;
    all.iter()
        .rfind(|source| source["kind"] == kind)
        .with_context(|| format!("no {kind} in {report}"))
}

/// Restores the chain, and checks that it continues from the observer's last block.
async fn check_restores(shell: &Shell, flags: &str, held: &[Value]) -> anyhow::Result<()> {
    let report = shell.json(&format!("{RESTORE} {CONSENTS} {flags}")).await?;
    let end = number(found(&report, "node")?, "height")?;
    ensure!(
        report["procedure"] == "restart" && report["height"] == end,
        "{report}"
    );
    let archived = number(found(&report, "backup")?, "height")?;
    ensure!(archived + UNARCHIVED as u64 <= end, "{report}");
    check_history(&client(&voters(shell, 1, &[]).await?[0])?, held).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_keeps_blocks_that_only_an_observer_has_unless_they_are_on_an_abandoned_branch()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell
        .up(&format!("{TO_DIRECTORY} MIN_OBSERVERS=1"), "--nodes 1")
        .await?;
    shell.archive_transfer(&gateway).await?;

    // The observer still runs in the home.
    let (_, held) = leave_observer_ahead(&shell).await?;
    for lost in ["chain/registry", "chain/nodes/node1"] {
        fs::remove_dir_all(shell.path(lost))?;
    }
    check_restores(&shell, "", &held).await?;
    let early = shell.archive_transfer(&gateway).await?;

    // Only its disk is left.
    let (observer, held) = leave_observer_ahead(&shell).await?;
    kill_all_but(&shell, &[]).await?;
    fs::rename(
        shell.path(&format!("chain/nodes/{}/data", observer.id)),
        shell.path("disk"),
    )?;
    lose_site(&shell).await?;
    check_restores(&shell, "--disk disk", &held).await?;

    // The operator gives up those blocks. Their disk then has the highest head, and must not undo that.
    let back = format!("{RESTORE} {CONSENTS} --height {}", early.block_number);
    shell.archive_transfer(&gateway).await?;
    shell.run("down").await?;
    let timeline = number(&shell.json(&back).await?, "epoch")?;
    let newest = shell.archive_transfer(&gateway).await?;
    check_kept(&voters(&shell, 1, &[]).await?, &[early, newest]).await?;
    lose_site(&shell).await?;
    let plan = shell
        .json(&format!("{RESTORE} --disk disk --dry-run"))
        .await?;
    let heights = newest.block_number..number(found(&plan, "node")?, "height")?;
    ensure!(
        plan["timeline"] == timeline && heights.contains(&number(&plan, "height")?),
        "{plan}"
    );
    shell.0.finish().await
}
