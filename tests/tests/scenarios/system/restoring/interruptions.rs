//! Things that happen while a backup or a restore is under way.

use std::{fs, process::Stdio};

use anyhow::{Context, ensure};
use axolotl_tests::{
    processes::{self, Signal},
    wait,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
    time::timeout,
};

use super::{COMMAND, CONSENTS, RESTORE, Shell, bad_archives::files_in, check_no_chain, lose_site};

/// Starts a restore, and returns once it has printed its plan. It then watches the archive.
async fn planned(shell: &Shell) -> anyhow::Result<Child> {
    let mut command = shell.command(&format!("{RESTORE} {CONSENTS}"))?;
    let mut restore = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(restore.stdout.as_mut().context("no output")?).lines();
    while !timeout(COMMAND, lines.next_line())
        .await??
        .context("no plan")?
        .starts_with("Needs")
    {}
    Ok(restore)
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_gaps_are_refilled_and_a_restore_starts_no_chain_if_killed_or_the_archive_still_grows()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up("EMPTY_BLOCK_INTERVAL=15s", "--nodes 1").await?;
    let archiver = shell
        .command("backup archive --follow --password-file pass")?
        .stderr(Stdio::piped())
        .spawn()?;
    for _ in 0..3 {
        shell.archive_transfer(&gateway).await?;
    }
    let segments = || files_in(&shell.path("archive/blocks"));
    let (first, _) = segments()?.pop_first().context("no segment")?;
    fs::remove_file(first)?;
    wait::until_polling("the gap to be filled", COMMAND, COMMAND / 100, async || {
        shell
            .run("backup verify archive --password-file pass")
            .await
    })
    .await?;
    shell.archive_transfer(&gateway).await?;
    processes::signal(archiver.id().context("it has exited")?, Signal::INT)?;
    let ended = timeout(COMMAND, archiver.wait_with_output()).await??;
    ensure!(
        ended.status.success() && !String::from_utf8_lossy(&ended.stderr).contains("panicked"),
        "{ended:?}"
    );
    lose_site(&shell).await?;

    // As if an old site that cannot be reached stored it during the restore.
    let (last, bytes) = segments()?
        .into_iter()
        .rfind(|(path, _)| path.extension() == Some("age".as_ref()))
        .context("no segment")?;
    fs::remove_file(&last)?;
    let restore = planned(&shell).await?;
    fs::write(last, bytes)?;
    let ended = timeout(COMMAND, restore.wait_with_output()).await??;
    ensure!(
        !ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("still grows"),
        "{ended:?}"
    );

    planned(&shell).await?.kill().await?;
    shell.refuses("up --detach", "unfinished restart").await?;
    check_no_chain(&shell, "chain")?;
    shell.0.finish().await
}
