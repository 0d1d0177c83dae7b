//! A site whose archive has a later timeline, and one whose registry alone is behind the archive.

use std::fs;

use anyhow::{Context, ensure};

use super::{
    super::{RESTORE, lose_site, number},
    CONSENTS, Site, TO_DIRECTORY, warns,
};

#[tokio::test]
async fn the_original_deployment_refuses_to_run_until_the_archive_branch_of_a_test_restore_is_disowned()
-> anyhow::Result<()> {
    let mut site = Site::new(4, TO_DIRECTORY).await?;
    let shell = &site.shell;
    shell.archived(site.last_block()).await?;
    shell.run("down").await?;
    fs::rename(shell.path("chain"), shell.path("production"))?;
    shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    shell.archive_transfer(&site.gateway).await?;
    lose_site(shell).await?;
    fs::rename(shell.path("production"), shell.path("chain"))?;

    shell
        .refuses(
            &format!("BACKUP_PASSWORD_FILE=pass {TO_DIRECTORY} up --detach"),
            "axolotl restore",
        )
        .await?;
    let status = site
        .until("the alarm", |status| warns(status, "old_copy"))
        .await?;
    ensure!(
        status.nodes.values().all(|node| !node.is_voting),
        "{status:?}"
    );
    ensure!(!shell.output("status --check").await?.0, "the check passes");
    let alarm = status.warnings.iter().find(|one| one.code == "old_copy");
    let timeline = number(
        alarm.and_then(|one| one.data.as_ref()).context("no data")?,
        "timeline",
    )?;
    shell
        .refuses(
            "backup disown --timeline 0 --accept-data-loss",
            "timeline 0",
        )
        .await?;
    shell
        .refuses(
            &format!("backup disown --timeline {timeline}"),
            "--accept-data-loss",
        )
        .await?;
    shell
        .run(&format!(
            "backup disown --timeline {timeline} --accept-data-loss"
        ))
        .await?;
    ensure!(
        shell
            .run("backup list archive --password-file pass")
            .await?
            .contains("(disowned)")
    );

    // A later restore must not prefer the drill's timeline.
    site.transfer(2, 0).await?;
    site.shell.archived(site.last_block()).await?;
    lose_site(&site.shell).await?;
    site.shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    site.finish().await
}

#[tokio::test]
async fn reverting_only_the_registry_to_an_older_backup_raises_no_fork_or_stale_disk_alarm()
-> anyhow::Result<()> {
    let mut site = Site::start(4, TO_DIRECTORY).await?;
    site.shell.run("nodes drain node2").await?;
    site.transfer(2, 0).await?;
    site.shell.archived(site.last_block()).await?;
    site.cut_power().await?;
    site.revert("registry")?;
    site.shell.up(TO_DIRECTORY, "").await?;
    site.shell.archive_transfer(&site.gateway).await?;
    let events = site.shell.0.events().await?;
    ensure!(
        events
            .iter()
            .all(|event| !["old_copy", "forked", "conflicting_blocks"]
                .contains(&event.code.as_str())),
        "{events:?}"
    );

    site.finish().await
}
