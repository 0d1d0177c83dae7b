//! Old blocks that survive on another disk or backup than the one with the last block.

use std::fs;

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::RuntimeInfo;
use axolotl_tests::{
    checks,
    cluster::START,
    files::copy_tree,
    followers::{Follower, genesis_hash},
    load,
    processes::{self, Signal},
    wait,
};

use super::{
    COMMAND, CONSENTS, RESTORE, Shell, TO_DIRECTORY, kill_all_but, lose_site, number,
    packs::{interrupt, write_history},
    voters,
};
use crate::system::backups::single::Holds;

const SCHEDULE: &str = "backup backups --password-file pass --keep 1";

/// Makes the disk `name` with the state of the chain's last block and no older one, as a follower
/// has it that has just joined.
async fn disk_without_history(shell: &Shell, name: &str) -> anyhow::Result<()> {
    let directory = format!("{name}-backup");
    let path = shell
        .single_backup(&directory, Holds::StateOnly)
        .await?
        .path;
    let import = format!("--genesis {path}/genesis.json --data-dir {name} {path}/chain.snapshot");
    shell.run(&format!("snapshot import {import}")).await?;
    Ok(())
}

/// Runs a follower on the disk `name` until it has block `last`. It backfills a block a second, so
/// the disk still lacks the first blocks afterwards.
async fn follow_to(
    shell: &mut Shell,
    name: &str,
    gateway: &JsonRpcClient,
    last: u64,
) -> anyhow::Result<()> {
    let follower = Follower::new(&shell.0, name, &[gateway.url()])?
        .with("GENESIS_HASH", genesis_hash(gateway).await?)
        .with("BACKFILL_RATE", 1)
        .started(&mut shell.0)?;
    checks::reach(follower.client(), last).await?;
    follower.stop().await
}

/// Starts a chain that makes blocks only for transactions, so that a test knows its heights.
async fn start(shell: &Shell) -> anyhow::Result<JsonRpcClient> {
    shell.up("EMPTY_BLOCK_INTERVAL=1m", "--nodes 1").await
}

/// Copies the validator's disk to `name`, as a hypervisor does.
async fn copy_validator(shell: &Shell, name: &str) -> anyhow::Result<()> {
    let validator = voters(shell, 1, &[]).await?.remove(0);
    let Some(RuntimeInfo::Process { pid }) = validator.runtime else {
        anyhow::bail!("{validator:?} is no process");
    };

    processes::signal(pid, Signal::STOP)?;
    copy_tree(&shell.path("chain/nodes/node1/data"), &shell.path(name))?;
    processes::signal(pid, Signal::CONT)
}

/// Puts the copy of [`copy_validator`] in place of the validator's disk.
async fn revert_validator(shell: &Shell, name: &str) -> anyhow::Result<()> {
    kill_all_but(shell, &[]).await?;
    let data = shell.path("chain/nodes/node1/data");
    fs::remove_dir_all(&data)?;
    Ok(fs::rename(shell.path(name), data)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_disk_feeds_the_history_also_across_a_second_restore() -> anyhow::Result<()> {
    let mut shell = Shell::new()?;
    let gateway = start(&shell).await?;
    let history = write_history(&gateway).await?;
    disk_without_history(&shell, "follower").await?;
    copy_validator(&shell, "earlier").await?;
    let last = load::transact(&gateway, 0, START).await?.block_number;
    follow_to(&mut shell, "follower", &gateway, last).await?;
    revert_validator(&shell, "earlier").await?;

    let plan = shell.json("restore --disk follower --dry-run").await?;
    ensure!(
        number(&plan, "height")? >= last && plan["oldest_block"] == 1,
        "{plan}"
    );
    interrupt(&shell, "restore --disk follower", &gateway).await?;

    // Only `superseded/` has the old blocks when the operator restarts the chain again.
    shell.run("down").await?;
    let timeline = shell.json("restore --dry-run").await?["timeline"].clone();
    let again = format!("BACKFILL_RATE=1000 restore --timeline {timeline} {CONSENTS}");
    let report = shell.json(&again).await?;
    ensure!(
        report["procedure"] == "restart" && report["oldest_block"] == 1,
        "{report}"
    );
    history.check(&gateway).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_survive_below_a_gap_fail_the_check() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = start(&shell).await?;
    let history = write_history(&gateway).await?;
    shell.single_backup("backups", Holds::AllBlocks).await?;
    for _ in 0..3 {
        load::transact(&gateway, 0, START).await?;
    }
    disk_without_history(&shell, "follower").await?;
    kill_all_but(&shell, &[]).await?;
    fs::rename(shell.path("chain/nodes/node1/data"), shell.path("mislaid"))?;
    lose_site(&shell).await?;

    let restore = format!("restore backups --password-file pass --disk follower {CONSENTS}");
    let plan = shell.run(&restore).await?;
    ensure!(plan.contains("Keep the disks and backups"), "{plan}");
    ensure!(!shell.output("status --check").await?.0, "the check passes");

    shell.run("snapshot serve mislaid").await?;
    history.check(&gateway).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_retention_does_not_delete_the_backup_that_is_being_restored() -> anyhow::Result<()>
{
    let shell = Shell::new()?;
    let gateway = start(&shell).await?;
    for _ in 0..3 {
        load::transact(&gateway, 0, START).await?;
    }
    shell.single_backup("state", Holds::StateOnly).await?;
    lose_site(&shell).await?;
    shell
        .run(&format!("restore state --password-file pass {CONSENTS}"))
        .await?;

    // No backup of this chain starts at its first block any more.
    let history = write_history(&gateway).await?;
    let source = shell.single_backup("backups", Holds::AllBlocks).await?;
    let source = shell.path(&source.path);
    lose_site(&shell).await?;
    interrupt(&shell, "restore backups --password-file pass", &gateway).await?;
    shell.run(SCHEDULE).await?;
    ensure!(source.exists(), "the last copy of the old blocks is gone");

    // The site is lost again. The archive has the state, and the single backup the old blocks.
    lose_site(&shell).await?;
    let restore = format!("BACKFILL_RATE=1000 restore backups --password-file pass {CONSENTS}");
    shell.run(&restore).await?;
    wait::until("the old blocks", COMMAND, async || {
        history.check(&gateway).await
    })
    .await?;

    shell.run(SCHEDULE).await?;
    ensure!(source.exists(), "a single backup is deleted");

    // By now the archive has every block of the single backup.
    lose_site(&shell).await?;
    fs::remove_dir_all(source)?;
    shell.run(&restore).await?;
    history.check(&gateway).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_needs_no_archived_registry_backup_if_the_registrys_own_data_survives()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    let kept = shell.archive_transfer(&gateway).await?;
    kill_all_but(&shell, &[]).await?;
    for lost in ["archive/registry", "chain/nodes"] {
        fs::remove_dir_all(shell.path(lost))?;
    }

    shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    checks::all_present(&[gateway], &[kept]).await?;
    shell.0.finish().await
}
