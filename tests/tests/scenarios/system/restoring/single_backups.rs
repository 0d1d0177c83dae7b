//! The single backups that releases up to 0.7 have written.

use std::fs;

use anyhow::ensure;
use axolotl_tests::{checks, cluster::START, load};

use super::{CONSENTS, Shell, kill_all_but, lose_site, number};
use crate::system::backups::single::Holds;

const RESTORE: &str = "restore share --password-file pass";

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_timeline_is_restored_although_an_abandoned_one_has_the_newest_backup()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up("", "--nodes 1").await?;
    let mut kept = vec![load::transact(&gateway, 0, START).await?];
    shell.single_backup("share", Holds::AllBlocks).await?;
    for _ in 0..10 {
        load::transact(&gateway, 0, START).await?;
    }
    kill_all_but(&shell, &[]).await?;
    fs::rename(shell.path("chain"), shell.path("old-machine"))?;

    let first = shell.json(&format!("{RESTORE} {CONSENTS}")).await?;
    let timeline = number(&first, "epoch")?;
    kept.push(load::transact(&gateway, 1, START).await?);
    let live = shell.single_backup("share", Holds::AllBlocks).await?;
    lose_site(&shell).await?;

    // The old machine boots once, and its schedule runs.
    fs::rename(shell.path("old-machine"), shell.path("chain"))?;
    shell.up("", "").await?;
    load::transact(&gateway, 0, START).await?;
    let abandoned = shell.single_backup("share", Holds::AllBlocks).await?;
    lose_site(&shell).await?;

    let named = format!("{RESTORE} --timeline 0 --dry-run");
    let plan = shell.json(&named).await?;
    ensure!(plan["height"] == abandoned.height.0, "{plan}");

    let report = shell.json(&format!("{RESTORE} {CONSENTS}")).await?;
    ensure!(
        report["timeline"] == timeline && report["height"] == live.height.0,
        "{report}"
    );
    ensure!(number(&report, "epoch")? > timeline, "{report}");
    checks::all_present(&[gateway], &kept).await?;
    shell.0.finish().await
}
