//! History is stored once, and follows the start of a restored chain.

use std::{fs, path::PathBuf, process::Stdio};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_test_host::tmpfs::Tmpfs;
use axolotl_tests::{
    Dice,
    cluster::START,
    load,
    monitoring::Monitoring,
    old_history::OldHistory,
    processes::{self, Signal},
    wait,
};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::timeout,
};

use super::{
    COMMAND, CONSENTS, RESTORE, Shell, TO_DIRECTORY,
    bad_archives::{files_in, heights_of},
    lose_site,
};
use crate::system::backups::single::Holds;

const BLOCKS: u64 = 20;
const VERIFY: &str = "backup verify archive --password-file pass";

pub(super) async fn write_history(node: &JsonRpcClient) -> anyhow::Result<OldHistory> {
    OldHistory::write(node, &SigningAccount::dev(3), BLOCKS).await
}

/// Returns the files below a directory of the archive that hold a block.
fn holding(shell: &Shell, directory: &str, height: u64) -> anyhow::Result<Vec<PathBuf>> {
    let files = files_in(&shell.path("archive").join(directory))?.into_keys();
    Ok(files
        .filter(|file| heights_of(file).is_some_and(|heights| heights.contains(&height)))
        .collect())
}

/// Waits until packs hold every block up to `last`.
pub(super) async fn packed(shell: &Shell, last: u64) -> anyhow::Result<()> {
    wait::until("the packs", COMMAND, async || {
        for height in 1..=last {
            ensure!(
                !holding(shell, "packs", height)?.is_empty(),
                "block {height} has none"
            );
        }
        let archive = shell.status().await?.backup_archive.context("no archive")?;
        ensure!(
            archive
                .oldest_restorable_height
                .is_some_and(|oldest| oldest.0 == 1),
            "{archive:?}"
        );
        Ok(())
    })
    .await
}

/// Interrupts a restore as soon as it says that the chain takes transactions. Checks that it does, and that the status shows what is missing.
pub(super) async fn interrupt(
    shell: &Shell,
    restore: &str,
    gateway: &JsonRpcClient,
) -> anyhow::Result<()> {
    let mut command = shell.command(&format!("BACKFILL_RATE=2 {restore} {CONSENTS}"))?;
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stderr.as_mut().context("no output")?).lines();
    loop {
        let line = timeout(COMMAND, lines.next_line())
            .await??
            .context("the restore has ended")?;
        println!("{line}");
        if line.starts_with("The chain takes transactions") {
            break;
        }
    }
    processes::signal(child.id().context("it has ended")?, Signal::INT)?;
    let ended = timeout(COMMAND, child.wait()).await??;
    ensure!(!ended.success(), "the restore has ignored the interruption");

    let (passes, report, notes) = shell.output("status --check").await?;
    ensure!(!passes && (report + &notes).contains("no running node"));
    gateway.call("eth_gasPrice", json!([])).await?;
    gateway
        .call("eth_feeHistory", json!(["0x14", "latest", [50]]))
        .await?;
    load::transact(gateway, 0, START).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_are_repaired_and_bring_history_back_across_two_restores() -> anyhow::Result<()> {
    let (shell, mut dice) = (Shell::new()?, Dice::new("packs"));
    let settings = format!("{TO_DIRECTORY} BACKUP_EVERY=3s BACKUP_KEEP=1");
    let gateway = shell.up(&settings, "--nodes 1").await?;
    let history = write_history(&gateway).await?;
    packed(&shell, history.last).await?;
    wait::until("the old segments to expire", COMMAND, async || {
        ensure!(holding(&shell, "blocks", history.last)?.is_empty());
        Ok(())
    })
    .await?;

    lose_site(&shell).await?;
    shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    history.check(&gateway).await?;

    // The new timeline repairs its parent's packs.
    for is_deleted in [true, false] {
        let height = dice.pick(&Vec::from_iter(1..=history.last));
        for pack in holding(&shell, "packs", height)? {
            match is_deleted {
                true => fs::remove_file(pack)?,
                false => fs::write(pack, "rotten")?,
            }
        }
        wait::until("the repair", COMMAND, async || {
            let sizes = holding(&shell, "packs", height)?
                .into_iter()
                .map(fs::metadata);
            ensure!(sizes.flatten().any(|pack| pack.len() > 100));
            Ok(())
        })
        .await?;
    }
    packed(&shell, shell.archive_transfer(&gateway).await?.block_number).await?;

    lose_site(&shell).await?;
    interrupt(&shell, RESTORE, &gateway).await?;
    shell.run("down").await?;
    shell.run("BACKFILL_RATE=1000 up --detach").await?;
    wait::until("the archiver to serve the history", COMMAND, async || {
        history.check(&gateway).await
    })
    .await?;
    shell.run("down").await?;
    let listed = shell
        .json("backup list archive --password-file pass")
        .await?;
    let timelines = listed["timelines"].as_array().context("no timelines")?;
    ensure!(
        timelines.len() == 3 && timelines.iter().all(|one| one["oldest_block"] == 1),
        "{listed}"
    );
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_that_is_gone_fails_every_check_until_it_returns_or_is_given_up()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let settings = format!("{TO_DIRECTORY} BACKUP_EVERY=3s BACKUP_KEEP=1");
    let gateway = shell.up(&settings, "--nodes 1").await?;
    let mut heights = vec![1];
    for _ in 0..3 {
        let height = shell.archive_transfer(&gateway).await?.block_number;
        packed(&shell, height).await?;
        heights.push(height);
    }
    shell.run("down").await?;
    shell.run(VERIFY).await?;

    // The oldest pack, and then one in the middle.
    for height in [heights[0], heights[2]] {
        let packs = holding(&shell, "packs", height)?;
        let [pack] = packs.as_slice() else {
            anyhow::bail!("block {height} is in {packs:?}");
        };
        fs::rename(pack, shell.path("pack"))?;
        for verb in ["list", "verify"] {
            let line = format!("backup {verb} archive --password-file pass");
            shell.refuses(&line, "are lost").await?;
        }
        fs::rename(shell.path("pack"), pack)?;
    }

    // No node has the first block any more, so nothing can write its pack again.
    lose_site(&shell).await?;
    for pack in holding(&shell, "packs", 1)? {
        fs::remove_file(pack)?;
    }
    let plan = shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    ensure!(plan.contains("The archive has lost block"), "{plan}");
    let is_green = shell.output("status --check").await?.0;
    ensure!(!is_green, "the restore has accepted the loss by itself");
    shell.backup_fails("are lost").await?;
    shell.archived(heights[3]).await?;
    let archive = shell.status().await?.backup_archive.context("no archive")?;
    let is_honest = archive.last_verified_block.is_none()
        && archive
            .oldest_restorable_height
            .is_some_and(|oldest| oldest.0 > 1);
    ensure!(is_honest, "{archive:?}");

    shell
        .output(&format!("{VERIFY} --accept-lost-history"))
        .await?;
    shell.verified(heights[3]).await?;
    shell.run("down").await?;
    shell.run(VERIFY).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_restore_finishes_the_history_of_a_single_backup() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up("", "--nodes 1").await?;
    let history = write_history(&gateway).await?;
    shell.single_backup("backups", Holds::AllBlocks).await?;
    lose_site(&shell).await?;
    let restore = "restore backups --password-file pass";
    interrupt(&shell, restore, &gateway).await?;
    let (succeeded, _, notes) = shell.output(restore).await?;
    ensure!(succeeded && notes.contains("The old blocks are back"));
    history.check(&gateway).await?;
    shell.run("status --check").await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_started_for_an_existing_chain_stores_and_restores_the_earlier_blocks_too()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let history = write_history(&shell.up("", "--nodes 1").await?).await?;
    shell.run("down").await?;
    shell.up(TO_DIRECTORY, "").await?;
    packed(&shell, history.last).await?;
    lose_site(&shell).await?;
    fs::write(
        shell.path("site.toml"),
        "backup_url = 'archive'\nbackup_password_file = 'pass'\n",
    )?;
    shell.run("backup verify --config site.toml").await?;
    let snapshot = super::unpack(&shell, RESTORE).await?;
    let [height, older] = ["height", "older_blocks"].map(|field| super::number(&snapshot, field));
    ensure!(older? + 1 == height?, "{snapshot}");

    for pack in holding(&shell, "packs", 1)? {
        fs::write(pack, "rotten")?;
    }
    shell.refuses(VERIFY, "is damaged").await?;
    shell
        .refuses(
            &format!("{RESTORE} {CONSENTS}"),
            "the chain runs, but lacks older blocks",
        )
        .await?;
    ensure!(!shell.output("status --check").await?.0);
    let monitoring = Monitoring::of_registry(&shell.0.registry_url(), 1).await?;
    monitoring.fired(&["AxolotlHistoryMissing"]).await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_start_over_accepts_leftovers_in_an_emptied_archive_but_refuses_an_old_archives_objects()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    for _ in 0..2 {
        shell.archive_transfer(&gateway).await?;
    }
    let archive = shell.path("archive");
    // What an archiver writes into an emptied bucket stays.
    shell.run("down").await?;
    fs::remove_file(archive.join("genesis.age"))?;
    fs::remove_dir_all(archive.join("bases"))?;
    fs::remove_file(archive.join("key.age"))?;
    shell.up(TO_DIRECTORY, "").await?;
    shell.backup_fails("was here, and is gone").await?;
    shell.run("backup start-over").await?;
    shell.archive_transfer(&gateway).await?;

    fs::remove_file(archive.join("key.age"))?;
    shell.backup_fails("key.age is missing").await?;
    shell
        .refuses("backup start-over", "move the archive's other objects away")
        .await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keep_flag_frees_a_full_backup_disk_and_unusable_passwords_or_credentials_are_reported()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let disk = Tmpfs::mount(shell.path("backups"), "512k")?;
    load::transact(&shell.up("", "--nodes 1").await?, 0, START).await?;
    for _ in 0..10 {
        shell.run("backup backups").await?;
    }
    ensure!(fs::write(disk.0.join("ballast"), vec![1; 2 << 20]).is_err());
    shell
        .refuses("backup backups", "the disk is nearly full")
        .await?;
    shell.run("backup backups --keep 1").await?;
    let bases = files_in(&disk.0.join("bases"))?;
    ensure!(bases.len() == 2, "not one base: {:?}", bases.keys());
    shell
        .run("backup verify backups --password-file pass")
        .await?;

    fs::write(shell.path("pem"), "-----BEGIN PRIVATE KEY-----\nsecret\n")?;
    shell
        .refuses("backup other --password-file pem", "a PEM heading")
        .await?;
    shell.run("down").await?;
    let check = "BACKUP_PASSWORD_FILE=pass BACKUP_URL=s3://bucket/chain config check";
    ensure!(
        shell
            .output(check)
            .await?
            .2
            .contains("the credentials lack AWS_ACCESS_KEY_ID")
    );
    drop(disk);
    shell.0.finish().await
}
