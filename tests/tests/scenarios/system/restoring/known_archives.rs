//! A chain notices when its archive is gone, replaced or unusable, and `up` says so.

use std::fs;

use anyhow::ensure;
use axolotl_tests::{cluster::START, load};

use super::{Shell, TO_DIRECTORY, bad_archives::files_in};

const GONE: &str = "was here, and is gone";

/// Starts the chain, whose backup must fail with `cause`.
async fn up_warns(shell: &Shell, variables: &str, cause: &str) -> anyhow::Result<()> {
    let (succeeded, _, notes) = shell
        .output(&format!(
            "BACKUP_PASSWORD_FILE=pass {variables} up --detach --nodes 1"
        ))
        .await?;
    ensure!(succeeded && notes.contains(cause), "{notes}");
    ensure!(shell.backup_fails(cause).await?.is_none());
    ensure!(!shell.output("status --check --strict").await?.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vanished_archive_is_started_again_only_on_request() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let [archive, share, second] = ["archive", "share", "second"].map(|name| shell.path(name));
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    shell.archive_transfer(&gateway).await?;

    // Unmounted under the running chain, which leaves the mount point.
    fs::rename(&archive, &share)?;
    fs::create_dir(&archive)?;
    load::transact(&gateway, 0, START).await?;
    ensure!(shell.backup_fails(GONE).await?.is_none());
    ensure!(files_in(&archive)?.is_empty());
    fs::rename(&share, &archive)?;
    shell.archive_transfer(&gateway).await?;

    // Not mounted at a start.
    shell.run("down").await?;
    fs::rename(&archive, &share)?;
    up_warns(&shell, "BACKUP_URL=./archive/", GONE).await?;
    load::transact(&gateway, 0, START).await?;
    ensure!(!archive.exists());
    shell.run("backup start-over").await?;
    shell.archive_transfer(&gateway).await?;

    // An earlier archive of this chain lies below the mount point.
    shell.run("down").await?;
    fs::rename(&archive, second)?;
    fs::rename(&share, &archive)?;
    up_warns(&shell, TO_DIRECTORY, "not the archive that this chain had").await?;

    for changed in ["BACKUP_URL=third", TO_DIRECTORY] {
        shell.run("down").await?;
        shell.up(changed, "").await?;
        shell.archive_transfer(&gateway).await?;
    }
    shell.run("down").await?;
    shell
        .run("backup verify archive --password-file pass")
        .await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_has_never_worked_is_reported_from_the_start() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    shell.up(TO_DIRECTORY, "--nodes 1").await?;
    shell.archived(1).await?;
    shell.run("down --wipe --yes").await?;
    up_warns(&shell, TO_DIRECTORY, "archive of another chain").await?;
    shell.run("down").await?;
    fs::write(shell.path("pass"), "# password of the backup\nsecret\n")?;
    up_warns(&shell, "BACKUP_URL=other", "a comment").await?;
    shell.run("down").await?;
    shell.0.finish().await
}
