//! All validators are replaced before any successor has the old blocks. They return wherever a copy survives; otherwise the check says
//! which are lost.

mod by_hand;
mod docker;
mod floors;
mod site;

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_common::{BlockRanges, Height, registry_api::StatusCheckStrictness};
use axolotl_tests::wait;
use serde::Deserialize;

use self::site::{Loss, Site};

/// Timeout for the old blocks, which return at one a second.
const RETURNED: Duration = Duration::from_mins(4);

/// Checks that the strict check passes only while every old receipt and log is served, and waits until it does.
async fn returns(site: &Site) -> anyhow::Result<()> {
    let passes = wait::until("the strict check to pass", RETURNED, async || {
        let failed = site.failed(StatusCheckStrictness::Strict).await?;
        ensure!(failed.is_empty(), "{failed:?}");
        Ok(())
    });
    passes.await?;
    // The gateway learns within a moment which node has them.
    wait::until("the old receipts", Duration::from_secs(15), async || {
        site.history.check(&site.gateway).await
    })
    .await
}

/// Waits until the check fails for this reason. Returns the blocks that it names.
async fn fails(site: &Site, code: &str) -> anyhow::Result<BlockRanges> {
    wait::until(code, RETURNED, async || {
        let failed = site.failed(StatusCheckStrictness::Check).await?;
        let found = failed.iter().find(|condition| condition.code == code);
        let data = found.and_then(|condition| condition.data.as_ref());
        Ok(BlockRanges::deserialize(
            &data.with_context(|| format!("{failed:?}"))?["blocks"],
        )?)
    })
    .await
}

async fn after_stops(site: Site) -> anyhow::Result<()> {
    site.replace_all(Loss::Stop).await?;
    ensure!(fails(&site, "history_restoring").await?.first() == Some(Height(1)));
    returns(&site).await?;
    site.readers_end().await?;
    site.finish().await
}

async fn after_drains(site: Site) -> anyhow::Result<()> {
    site.replace_all(Loss::Drain).await?;
    returns(&site).await?;
    for node in site.voters().await? {
        wait::until("a successor's backfill", RETURNED, async || {
            site.history.check(&node).await
        })
        .await?;
    }
    site.finish().await
}

async fn after_lost_disks_with_an_archive(site: Site) -> anyhow::Result<()> {
    wait::until("the archive", RETURNED, async || {
        let archive = site.status().await?.backup_archive.context("none")?;
        ensure!(
            archive.newest_restorable_height >= Some(Height(site.history.last)),
            "{archive:?}"
        );
        Ok(())
    })
    .await?;
    site.replace_all(Loss::Disk).await?;
    fails(&site, "history_restoring").await?;
    site.lose_oldest_file().await?;
    returns(&site).await?;
    site.finish().await
}

async fn after_lost_disks(site: Site) -> anyhow::Result<()> {
    site.replace_all(Loss::Disk).await?;
    let lost = fails(&site, "history_missing").await?;
    let oldest = site
        .status()
        .await?
        .nodes
        .into_values()
        .filter(|node| node.is_voting)
        .map(|node| node.oldest_held_block)
        .min();
    ensure!(
        lost.first() == Some(Height(1)) && lost.last().map(Height::next) == oldest,
        "{lost}, and {oldest:?} is held"
    );
    let refusal = site
        .history
        .check(&site.gateway)
        .await
        .err()
        .context("lost receipts are served")?;
    ensure!(
        !refusal.to_string().starts_with("None"),
        "a lost receipt looks like none: {refusal}"
    );
    site.accept_loss().await?;
    wait::until("the strict check to pass", RETURNED, async || {
        let failed = site.failed(StatusCheckStrictness::Strict).await?;
        ensure!(failed.is_empty(), "{failed:?}");
        Ok(())
    })
    .await?;
    site.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_returns_from_the_data_of_stopped_processes() -> anyhow::Result<()> {
    after_stops(Site::processes(false).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_outlives_drained_processes() -> anyhow::Result<()> {
    after_drains(Site::processes(false).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_destroyed_directories_returns_from_the_archive() -> anyhow::Result<()> {
    after_lost_disks_with_an_archive(Site::processes(true).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_destroyed_directories_fails_the_check() -> anyhow::Result<()> {
    after_lost_disks(Site::processes(false).await?).await
}
