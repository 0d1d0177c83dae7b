//! Archives that are damaged, or belong to another chain.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    io::ErrorKind,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_tests::{cluster::START, load};

use super::{
    CONSENTS, RESTORE, Shell, TO_DIRECTORY, check_history, check_kept, check_no_chain, history,
    lose_site, unpack, voters,
};

fn names_in(directory: &Path) -> anyhow::Result<BTreeSet<OsString>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name()))
        .collect()
}

/// Returns the files below a directory, with their contents.
pub(super) fn files_in(directory: &Path) -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for name in names_in(directory)? {
        let path = directory.join(name);
        if path.is_dir() {
            files.extend(files_in(&path)?);
        } else {
            match fs::read(&path) {
                // A running archiver has renamed its upload.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                bytes => {
                    files.insert(path, bytes?);
                }
            }
        }
    }
    Ok(files)
}

/// Returns the heights in a segment's name, `LAST-FIRST-HASH.age`.
pub(super) fn heights_of(segment: &Path) -> Option<RangeInclusive<u64>> {
    let mut fields = segment
        .file_name()?
        .to_str()?
        .strip_suffix(".age")?
        .split('-');
    let last: u64 = fields.next()?.parse().ok()?;
    let first: u64 = fields.next()?.parse().ok()?;
    Some(first..=last)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_with_a_missing_truncated_or_altered_segment_restores_to_the_last_good_height()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    // Each is in another object.
    let kept = shell.archive_transfer(&gateway).await?;
    let damaged = shell.archive_transfer(&gateway).await?;
    let later = shell.archive_transfer(&gateway).await?;
    let mut before = history(&gateway, damaged.block_number).await?;
    lose_site(&shell).await?;
    let (archive, verify) = (
        shell.path("archive"),
        "backup verify archive --password-file pass",
    );
    shell.run(verify).await?;

    let mut segments = files_in(&archive.join("blocks"))?.into_iter();
    let segment = segments.find_map(|(path, bytes)| {
        let heights =
            heights_of(&path).filter(|heights| heights.contains(&damaged.block_number))?;
        Some((path, bytes, heights.start() - 1))
    });
    let (segment, intact, good) = segment.context("no segment has the block")?;
    before.truncate(usize::try_from(good)?);
    let block = &before.last().context("no block is left")?["block"];
    let (middle, mut altered) = (intact.len() / 2, intact.clone());
    altered[middle] ^= 1;
    let advice = format!("The last good height is {good}; restore it with --height {good}");
    let restore = format!("{RESTORE} {CONSENTS}");
    for content in [None, Some(&intact[..middle]), Some(&altered[..])] {
        match content {
            Some(bytes) => fs::write(&segment, bytes)?,
            None => fs::remove_file(&segment)?,
        }
        let files = files_in(&archive)?;
        let cause = format!("{} is damaged", segment.strip_prefix(&archive)?.display());
        for line in [verify, restore.as_str()] {
            let refusal = shell.refuses(line, &advice).await?;
            ensure!(refusal.contains(&cause) == content.is_some(), "{refusal}");
        }
        let snapshot = unpack(&shell, &format!("{RESTORE} --height {good}")).await?;
        ensure!(
            snapshot["block_hash"] == block["hash"],
            "{snapshot}, {block}"
        );
        check_no_chain(&shell, "chain")?;
        ensure!(files_in(&archive)? == files, "the archive was changed");
    }

    let old = files_in(&archive.join("blocks"))?;
    shell.run(&format!("{restore} --height {good}")).await?;
    check_history(&gateway, &before).await?;
    for dropped in [damaged, later] {
        ensure!(
            gateway.receipt(dropped.hash).await?.is_none(),
            "{dropped:?} is there"
        );
    }
    let new = shell.archive_transfer(&gateway).await?;
    check_kept(&voters(&shell, 1, &[]).await?, &[kept, new]).await?;
    for (path, bytes) in old {
        ensure!(
            fs::read(&path)? == bytes,
            "{} was overwritten",
            path.display()
        );
    }
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_chains_archive_is_neither_continued_nor_restored() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    shell.up(TO_DIRECTORY, "--nodes 1").await?;
    shell.archived(1).await?;
    lose_site(&shell).await?;
    let (archive, home) = (shell.path("archive"), shell.path("chain"));
    let files = files_in(&archive)?;

    // Its keys, and so its genesis, are new.
    let gateway = shell.up("", "--nodes 1").await?;
    let kept = load::transact(&gateway, 0, START).await?;
    for flags in ["--keep 1", "--follow"] {
        let backup = format!("backup archive --password-file pass {flags}");
        shell.refuses(&backup, "archive of another chain").await?;
    }
    let site = (names_in(&home)?, shell.0.node_processes());
    shell
        .refuses(&format!("{RESTORE} {CONSENTS}"), "belongs to another chain")
        .await?;
    ensure!(
        (names_in(&home)?, shell.0.node_processes()) == site,
        "the site was changed"
    );
    ensure!(files_in(&archive)? == files, "the archive was changed");
    let new = load::transact(&gateway, 0, START).await?;
    check_kept(&voters(&shell, 1, &[]).await?, &[kept, new]).await?;
    shell.0.finish().await
}
