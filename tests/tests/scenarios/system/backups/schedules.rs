//! Scheduled backups of two sites into one directory.

use std::{fs, path::PathBuf};

use anyhow::ensure;
use axolotl_tests::{checks, cluster::START, damage::files, load};

use super::{shell::Shell, single::Holds};
use crate::system::restoring::{CONSENTS, lose_site, number};

/// With `--data-dir`, the command sees none of the chain's settings, and so has no password.
const FLAGS: &str = "--keep 1 --data-dir chain/registry";

/// Returns the files below a directory, with their contents.
fn contents(shell: &Shell, directory: &str) -> anyhow::Result<Vec<(PathBuf, Vec<u8>)>> {
    let read = |file: PathBuf| -> anyhow::Result<_> { Ok((file.clone(), fs::read(file)?)) };
    files(&shell.path(directory))?
        .into_iter()
        .map(read)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_a_password_is_encrypted_and_complete() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up("", "--nodes 1").await?;
    let kept = [load::transact(&gateway, 0, START).await?];

    // The flags of 0.7 are still accepted. The second run has the password, and opens the same key.
    let backup = shell
        .json(&format!("backup share {FLAGS} --state-only --force"))
        .await?;
    ensure!(
        backup["password_checked"] == false && backup["oldest_block"] == 1,
        "{backup}"
    );
    shell
        .run(&format!("backup share {FLAGS} --password-file pass"))
        .await?;
    for (file, bytes) in contents(&shell, "share")? {
        let is_encrypted = bytes.starts_with(b"age-encryption.org/v1\n");
        ensure!(is_encrypted, "{} is not encrypted", file.display());
    }

    shell.run(&format!("backup for-good {FLAGS}")).await?;
    lose_site(&shell).await?;
    let restore = format!("restore for-good {CONSENTS}");
    shell.refuses(&restore, "--password-file").await?;
    shell
        .run(&format!("{restore} --password-file pass"))
        .await?;
    checks::all_present(&[gateway], &kept).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_sites_schedule_fails_and_leaves_the_live_timelines_backup() -> anyhow::Result<()> {
    let restore = format!("restore share --password-file pass {CONSENTS}");
    let shell = Shell::new()?;
    let gateway = shell.up("", "--nodes 1").await?;
    let mut kept = vec![load::transact(&gateway, 0, START).await?];
    let single = shell.single_backup("share", Holds::AllBlocks).await?;
    shell.run(&format!("backup share {FLAGS}")).await?;
    shell.run("down").await?;
    fs::rename(shell.path("chain"), shell.path("old-machine"))?;

    let timeline = number(&shell.json(&restore).await?, "epoch")?;
    kept.push(load::transact(&gateway, 1, START).await?);
    shell.run(&format!("backup share {FLAGS}")).await?;
    shell.single_backup("singles", Holds::AllBlocks).await?;
    lose_site(&shell).await?;

    // The old machine boots once, and its schedules run.
    fs::rename(shell.path("old-machine"), shell.path("chain"))?;
    shell.up("", "").await?;
    load::transact(&gateway, 0, START).await?;
    for directory in ["share", "singles"] {
        let before = contents(&shell, directory)?;
        let advice = format!("{directory} --timeline {timeline}");
        shell
            .refuses(&format!("backup {directory} {FLAGS}"), &advice)
            .await?;
        ensure!(
            contents(&shell, directory)? == before,
            "{directory} has changed"
        );
    }
    ensure!(shell.path(&single.path).is_dir());
    lose_site(&shell).await?;

    let report = shell.json(&restore).await?;
    ensure!(report["timeline"] == timeline, "{report}");
    checks::all_present(&[gateway], &kept).await?;
    shell.0.finish().await
}
