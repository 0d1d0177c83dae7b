//! The archiver repairs its archive, and makes room on a full disk.

use std::{fs, os::unix::fs::FileExt, path::Path};

use anyhow::{Context, ensure};
use axolotl_test_host::tmpfs::Tmpfs;
use axolotl_tests::wait;

use super::{
    COMMAND, CONSENTS, RESTORE, Shell, TO_DIRECTORY,
    bad_archives::{files_in, heights_of},
    check_history, history, lose_site,
};

/// Flips a bit in place, which takes no space.
fn rot(file: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = fs::read(file)?;
    *bytes.last_mut().context("the file is empty")? ^= 1;
    fs::File::options()
        .write(true)
        .open(file)?
        .write_all_at(&bytes, 0)?;
    Ok(bytes)
}

fn fill(disk: &Tmpfs) -> anyhow::Result<()> {
    ensure!(
        fs::write(disk.0.join("ballast"), vec![1; 9 << 20]).is_err(),
        "the disk is not full"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_damaged_object_is_replaced() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    for _ in 0..2 {
        shell.archive_transfer(&gateway).await?;
    }
    for kinds in [
        &["/blocks/", "key.age", "genesis.age"][..],
        &[".snapshot.age"],
    ] {
        let mut damaged = files_in(&shell.path("archive"))?;
        damaged.retain(|file, _| {
            file.extension().is_some_and(|end| end == "age")
                && kinds
                    .iter()
                    .any(|kind| file.to_string_lossy().contains(kind))
        });
        ensure!(damaged.len() >= kinds.len());
        for (file, bytes) in &mut damaged {
            *bytes = rot(file)?;
        }
        wait::until("the repairs", COMMAND, async || {
            for (file, bytes) in &damaged {
                ensure!(fs::read(file).ok().as_ref() != Some(bytes), "{file:?}");
            }
            Ok(())
        })
        .await?;
        shell
            .run("backup verify archive --password-file pass")
            .await?;
    }
    let last = shell.archive_transfer(&gateway).await?.block_number;
    let expected = history(&gateway, last).await?;
    lose_site(&shell).await?;
    shell.run(&format!("{RESTORE} {CONSENTS}")).await?;
    check_history(&gateway, &expected).await?;
    shell.verified(last).await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_what_can_be_restored_until_a_repair_succeeds() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let disk = Tmpfs::mount(shell.path("archive"), "8m")?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    shell.archive_transfer(&gateway).await?;
    let height = shell.archive_transfer(&gateway).await?.block_number;
    let mut segments = files_in(&disk.0.join("blocks"))?.into_keys();
    let found = segments.find_map(|file| {
        Some((
            heights_of(&file).filter(|heights| heights.contains(&height))?,
            file,
        ))
    });
    let (heights, segment) = found.context("no segment has the block")?;
    fill(&disk)?;
    rot(&segment)?;

    let good = heights.start() - 1;
    ensure!(shell.backup_fails("its repair failed").await? == Some(good));
    let verify = "backup verify archive --password-file pass";
    shell
        .refuses(verify, &format!("The last good height is {good};"))
        .await?;
    fs::remove_file(disk.0.join("ballast"))?;
    shell.verified(height).await?;
    shell.run("down").await?;
    shell.run(verify).await?;
    drop(disk);
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_makes_room_on_a_full_disk() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let disk = Tmpfs::mount(shell.path("archive"), "512k")?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    shell.archive_transfer(&gateway).await?;
    for _ in 0..10 {
        shell.run("backup archive --password-file pass").await?;
    }
    shell.run("down").await?;
    fill(&disk)?;
    shell
        .up(&format!("{TO_DIRECTORY} BACKUP_KEEP=2"), "")
        .await?;
    shell.archive_transfer(&gateway).await?;
    shell.run("down").await?;
    ensure!(files_in(&disk.0.join("bases"))?.len() == 2 * 2);
    shell
        .run("backup verify archive --password-file pass")
        .await?;
    drop(disk);
    shell.0.finish().await
}
