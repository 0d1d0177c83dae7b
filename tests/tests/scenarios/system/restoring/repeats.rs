//! Restores that an operator repeats, undoes, or runs many times in a row.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{Acknowledged, checks, cluster::START, files::copy_tree, load};
use serde_json::Value;

use super::{
    CONSENTS, RESTORE, Shell, TO_DIRECTORY,
    bad_archives::files_in,
    kill_all_but, lose_site, number,
    packs::{interrupt, packed, write_history},
};
use crate::system::backups::single::Holds;

/// A restore watches the archive for as long as an idle chain takes to make a block.
const QUICK_BLOCKS: &str = "EMPTY_BLOCK_INTERVAL=1s";
const RESTORE_SINGLE: &str = "restore backups --password-file pass";

async fn check_served(gateway: &JsonRpcClient, transfers: &[Acknowledged]) -> anyhow::Result<()> {
    checks::all_present(std::slice::from_ref(gateway), transfers).await
}

async fn check_gone(gateway: &JsonRpcClient, transfer: &Acknowledged) -> anyhow::Result<()> {
    let hash = serde_json::json!([transfer.hash]);
    let receipt = gateway.call("eth_getTransactionReceipt", hash).await?;
    ensure!(receipt.is_null(), "{receipt}");
    Ok(())
}

/// Returns the timelines of `backup list`.
async fn timelines(shell: &Shell) -> anyhow::Result<Vec<Value>> {
    let listed = shell
        .json("backup list archive --password-file pass")
        .await?;
    listed["timelines"]
        .as_array()
        .cloned()
        .context("no timelines")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_undone_with_the_settings_that_the_home_remembers() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let (archive, password) = (shell.path("archive"), shell.path("pass"));
    let settings = format!(
        "BACKUP_URL={}\nBACKUP_PASSWORD_FILE={}\n{QUICK_BLOCKS}\n",
        archive.display(),
        password.display()
    );
    fs::write(shell.path("chain.env"), settings)?;
    let gateway = shell.up("", "--nodes 1 --config chain.env").await?;
    let early = shell.archive_transfer(&gateway).await?;
    let late = shell.archive_transfer(&gateway).await?;

    shell.run("down").await?;
    let mistake = format!("restore --height {} {CONSENTS}", early.block_number);
    shell.run(&mistake).await?;
    check_gone(&gateway, &late).await?;
    shell.archive_transfer(&gateway).await?;

    shell.run("down").await?;
    let listed = shell.json("backup list").await?;
    let timeline_count = listed["timelines"].as_array().map(Vec::len);
    ensure!(timeline_count == Some(2), "{listed}");
    let plan = shell.run("restore --timeline 0 --dry-run").await?;
    ensure!(plan.contains("the transactions that only it has"), "{plan}");
    shell
        .run(&format!("restore --timeline 0 {CONSENTS}"))
        .await?;
    check_served(&gateway, &[early, late]).await?;

    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_restore_discards_newer_transactions_only_if_given_an_explicit_timeline_flag()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let settings = format!("{TO_DIRECTORY} {QUICK_BLOCKS} BACKUP_EVERY=3s");
    let gateway = shell.up(&settings, "--nodes 1").await?;
    let history = write_history(&gateway).await?;
    packed(&shell, history.last).await?;
    let base = shell.archive_transfer(&gateway).await?.block_number;
    shell.archive_transfer(&gateway).await?;
    shell.run("down").await?;

    let restore = format!("{RESTORE} --height {base}");
    interrupt(&shell, &restore, &gateway).await?;
    let new = [shell.archive_transfer(&gateway).await?];
    let timeline = shell.status().await?.epoch;

    // The machine reboots, and the operator repeats the command; then once more beside the chain.
    kill_all_but(&shell, &[]).await?;
    for flags in ["", "--timeline 0"] {
        let line = format!("BACKFILL_RATE=1000 {restore} {flags} {CONSENTS}");
        let report = shell.json(&line).await?;
        ensure!(report["procedure"] == "start", "{report}");
        check_served(&gateway, &new).await?;
        history.check(&gateway).await?;
    }

    // Without its validators that restart cannot be finished, and is still not discarded.
    lose_site(&shell).await?;
    let consent = format!("--timeline {timeline} --height {base}");
    shell
        .refuses(&format!("{restore} {CONSENTS}"), &consent)
        .await?;

    let abandon = format!("BACKFILL_RATE=1000 {RESTORE} {consent} {CONSENTS}");
    shell.run(&abandon).await?;
    check_gone(&gateway, &new[0]).await?;
    let newer = [load::transact(&gateway, 1, START).await?];
    shell.run(&abandon).await?;
    check_served(&gateway, &newer).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_a_restore_with_no_start_signs_no_second_chain_restart_without_explicit_consent()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(QUICK_BLOCKS, "--nodes 1").await?;
    load::transact(&gateway, 0, START).await?;
    shell.single_backup("backups", Holds::AllBlocks).await?;
    lose_site(&shell).await?;

    let restore = format!("{RESTORE_SINGLE} --no-start {CONSENTS}");
    let first = shell.json(&restore).await?;
    let second = shell.json(&restore).await?;
    ensure!(
        second["timeline"] == first["epoch"] && second["epoch"].is_null(),
        "{second}"
    );

    // The validator is on its machine by now, and only the registry's store knows of it.
    fs::remove_dir_all(shell.path("chain/nodes"))?;
    let consent = format!("--timeline {} --height {}", first["epoch"], first["height"]);
    shell.refuses(&restore, &consent).await?;
    let third = shell.json(&format!("{restore} {consent}")).await?;
    ensure!(
        number(&third, "epoch")? > number(&first, "epoch")?,
        "{third}"
    );
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_five_restores_both_the_original_and_the_newest_chain_branch_can_be_restored()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let settings = format!("{TO_DIRECTORY} {QUICK_BLOCKS}");
    let gateway = shell.up(&settings, "--nodes 1").await?;
    let mut transfers = vec![shell.archive_transfer(&gateway).await?];
    for _ in 0..5 {
        lose_site(&shell).await?;
        shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
        transfers.push(shell.archive_transfer(&gateway).await?);
    }
    let last = shell.status().await?.epoch;
    let listed = timelines(&shell).await?;
    ensure!(
        listed.len() == 6 && listed.iter().all(|one| one["not_restorable"].is_null()),
        "{listed:?}"
    );

    lose_site(&shell).await?;
    shell
        .run(&format!("{RESTORE} {CONSENTS} --timeline 0"))
        .await?;
    check_served(&gateway, &transfers[..1]).await?;
    check_gone(&gateway, &transfers[1]).await?;

    shell.run("down").await?;
    shell
        .run(&format!("{RESTORE} {CONSENTS} --timeline {last}"))
        .await?;
    check_served(&gateway, &transfers).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_heights_with_no_epoch_number_left_for_a_restart_are_flagged_and_can_be_exported()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell
        .up(&format!("{TO_DIRECTORY} {QUICK_BLOCKS}"), "--nodes 1")
        .await?;
    shell.archive_transfer(&gateway).await?;
    let backup = shell.single_backup("backups", Holds::AllBlocks).await?.path;
    lose_site(&shell).await?;

    // Archives that release 0.6 restored twice are at this epoch too.
    let restart = format!("restore {backup} --password-file pass --epoch 1024 {CONSENTS}");
    shell
        .run(&format!(
            "BACKUP_PASSWORD_FILE=pass {TO_DIRECTORY} {restart}"
        ))
        .await?;
    shell.archive_transfer(&gateway).await?;
    lose_site(&shell).await?;

    let listed = timelines(&shell).await?;
    let [original, restarted] = &listed[..] else {
        anyhow::bail!("{listed:?}");
    };
    ensure!(
        original["restorable"] == serde_json::json!([]),
        "{original}"
    );
    ensure!(
        original["not_restorable"]["code"] == "no_epoch",
        "{original}"
    );
    let (_, _, notes) = shell
        .output("backup list archive --password-file pass")
        .await?;
    ensure!(notes.contains("--unpack"), "{notes}");

    // The lowest height that is listed restores, and the one below it does not.
    let lowest = restarted["restorable"][0][0]
        .as_u64()
        .context("nothing is restorable")?;
    shell
        .run(&format!(
            "{RESTORE} --dry-run --timeline 1024 --height {lowest}"
        ))
        .await?;
    let below = format!(
        "{RESTORE} --dry-run --timeline 1024 --height {}",
        lowest - 1
    );
    ensure!(
        !shell.output(&below).await?.0,
        "block {} restores",
        lowest - 1
    );

    shell
        .run(&format!("{RESTORE} --timeline 0 --unpack files"))
        .await?;
    ensure!(
        !shell.path("files/registry.backup").exists(),
        "the files can sign a restart"
    );
    for step in [
        "snapshot import --genesis files/genesis.json --data-dir export files/chain.snapshot",
        "snapshot dump --data-dir export state.jsonl",
        "genesis import files/genesis.json --state state.jsonl --keep-heights --out successor.json",
    ] {
        shell.run(step).await?;
    }
    shell.0.finish().await
}

/// Starts a chain with an archive, takes a single backup, and loses the site.
async fn lose_site_with_both_backups(shell: &Shell) -> anyhow::Result<JsonRpcClient> {
    let settings = format!("{TO_DIRECTORY} {QUICK_BLOCKS}");
    let gateway = shell.up(&settings, "--nodes 1").await?;
    shell.archive_transfer(&gateway).await?;
    shell.single_backup("backups", Holds::AllBlocks).await?;
    lose_site(shell).await?;
    Ok(gateway)
}

/// Restores the single backup, which knows nothing of other restores, and then sets `BACKUP_URL`.
async fn restore_and_then_archive(shell: &Shell, archive: &str) -> anyhow::Result<()> {
    shell.run(&format!("{RESTORE_SINGLE} {CONSENTS}")).await?;
    shell.run("down").await?;
    let archiving = format!("BACKUP_URL={archive}");
    shell.up(&archiving, "").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_restores_of_one_backup_are_never_archived_under_the_same_epoch_number()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = lose_site_with_both_backups(&shell).await?;
    let archiving = format!("BACKUP_PASSWORD_FILE=pass {TO_DIRECTORY}");

    restore_and_then_archive(&shell, "archive").await?;
    shell.archive_transfer(&gateway).await?;
    lose_site(&shell).await?;

    // The second restore cannot know of the first, so it needs a way out.
    restore_and_then_archive(&shell, "archive").await?;
    let kept = [load::transact(&gateway, 1, START).await?];
    shell.backup_fails("another timeline").await?;
    let failure = shell
        .status()
        .await?
        .backup_archive
        .and_then(|archive| archive.current_error);
    let failure = failure.context("no failure")?;
    let advice = failure
        .split('`')
        .rfind(|part| part.starts_with("axolotl restore"));
    let advice = advice.context("no advice")?.trim_start_matches("axolotl ");

    shell.run("down").await?;
    shell
        .run(&format!("{archiving} {advice} {CONSENTS}"))
        .await?;
    shell.archive_transfer(&gateway).await?;
    lose_site(&shell).await?;
    let latest = number(
        &shell.json(&format!("{RESTORE} {CONSENTS}")).await?,
        "epoch",
    )?;
    check_served(&gateway, &kept).await?;
    shell.archive_transfer(&gateway).await?;
    lose_site(&shell).await?;

    // A restore that is given the archive takes a new number by itself.
    let plan = shell
        .json(&format!("{archiving} {RESTORE_SINGLE} --dry-run"))
        .await?;
    ensure!(number(&plan, "epoch")? > latest, "{plan}");
    shell.0.finish().await
}

/// Release 0.6 could leave such an archive.
#[tokio::test(flavor = "multi_thread")]
async fn two_archived_chain_branches_with_the_same_epoch_number_can_each_be_restored()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = lose_site_with_both_backups(&shell).await?;
    copy_tree(&shell.path("archive"), &shell.path("twin"))?;
    let mut transfers = Vec::new();
    for (sender, archive) in [(1, "archive"), (2, "twin")] {
        restore_and_then_archive(&shell, archive).await?;
        transfers.push(load::transact(&gateway, sender, START).await?);
        shell.archive_transfer(&gateway).await?;
        lose_site(&shell).await?;
    }
    for (path, bytes) in files_in(&shell.path("twin"))? {
        let merged = shell
            .path("archive")
            .join(path.strip_prefix(shell.path("twin"))?);
        fs::create_dir_all(merged.parent().context("no directory")?)?;
        fs::write(merged, bytes)?;
    }

    let mut twins = timelines(&shell).await?;
    twins.retain(|one| one["full_name"].is_string());
    twins.sort_by_key(|one| one["last_block_time"].to_string());
    ensure!(twins.len() == 2, "{twins:?}");
    shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    check_served(&gateway, &transfers[1..]).await?;

    lose_site(&shell).await?;
    let earlier = twins[0]["full_name"].as_str().context("no name")?;
    shell
        .run(&format!("{RESTORE} {CONSENTS} --timeline {earlier}"))
        .await?;
    check_served(&gateway, &transfers[..1]).await?;
    shell.0.finish().await
}
