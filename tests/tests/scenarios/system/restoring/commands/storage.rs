//! Steps on backups and disks, whichever way the chain is run.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use anyhow::ensure;
use axolotl_common::Height;
use axolotl_tests::{Dice, damage::damage, processes::Signal, wait};
use serde::Deserialize;

use super::{
    host::Host,
    inventory::{disks_in, files_below},
    oracle, rehearsal,
    world::{ARCHIVE, ArchiveHistory, BACKUPS, DISKS, SingleBackup, World},
};
use crate::system::backups::single::{self, Holds};

/// Time for a working archiver to catch up. One that does not work is no reason to stop a run.
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(12);
/// About as long as a scheduled backup takes.
const BACKUP_TIME: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct Manifest {
    height: Height,
    oldest_block: Height,
}

/// What adds a backup to [`BACKUPS`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Writer {
    /// Release 0.7, which wrote single backups.
    Old(Holds),
    /// `axolotl backup` with these flags.
    Command(&'static str),
}

impl Writer {
    pub(super) const OLD: Self = Self::Old(Holds::AllBlocks);
    pub(super) const OLD_STATE_ONLY: Self = Self::Old(Holds::StateOnly);
    pub(super) const SCHEDULE: Self = Self::Command("--keep 1");

    pub(super) fn draw(dice: &mut Dice) -> Self {
        dice.weighted(&[
            (Self::OLD, 3),
            (Self::OLD_STATE_ONLY, 1),
            (Self::SCHEDULE, 4),
        ])
    }
}

/// Writes a single backup that is dated after all others; returns whether it could.
async fn write_single(world: &World, holds: Holds) -> bool {
    let host = &world.site.host;
    let [registry, password, directory] =
        ["chain/registry", "pass", BACKUPS].map(|name| host.path(name));
    let time = format!("2026-01-01T00:{:02}:00Z", world.backups.len());

    host.note(&format!("release 0.7 takes a single backup: {holds:?}"));
    let written = single::write(&registry, &password, &directory, &time, holds).await;
    written
        .inspect_err(|error| host.note(&format!("{error:#}")))
        .is_ok()
}

/// Takes a backup, and adds any new single backup to the list. Returns whether it succeeded. A
/// command is first killed after `interruption`, and then repeated.
pub(super) async fn back_up(
    world: &mut World,
    writer: Writer,
    interruption: Option<Duration>,
) -> anyhow::Result<bool> {
    let was_observed = oracle::observe(world).await?;
    let line = world.site.line.clone();
    let earlier = world.site.host.list(BACKUPS);

    let mut has_succeeded = match writer {
        Writer::Old(holds) => write_single(world, holds).await,
        Writer::Command(flags) => {
            let host = &mut world.site.host;
            let command =
                format!("backup {BACKUPS} --password-file pass --cpu-percent 100 {flags}");
            if let Some(moment) = interruption {
                let job = host.start_command(&command)?;
                wait::span(moment).await;
                host.end(&job, Signal::KILL).await?;
            }
            host.attempt(&command).await?.succeeded
        }
    };

    // While a restore replaces the chain, it is unknown which of the two was backed up.
    let is_line_known = was_observed && oracle::observe(world).await? && world.site.line == line;
    let host = &world.site.host;
    for path in host.list(BACKUPS) {
        let is_new = path.starts_with(&format!("{BACKUPS}/axolotl-")) && !earlier.contains(&path);
        if !is_new {
            continue;
        }
        if !is_line_known {
            host.remove(&path)?;
            world.last_inventory.clear();
            has_succeeded = false;
            continue;
        }

        let manifest = fs::read(host.path(&path).join("manifest.json"))?;
        let manifest: Manifest = serde_json::from_slice(&manifest)?;
        host.note(&format!(
            "{path} has blocks {} to {}",
            manifest.oldest_block, manifest.height
        ));
        world.backups.push(SingleBackup {
            path,
            line: line.clone(),
            oldest_block: manifest.oldest_block,
            height: manifest.height,
            is_damaged: false,
        });
    }
    Ok(has_succeeded)
}

/// Takes a backup as a schedule does, whatever else goes on. The same schedule of release 0.7 runs
/// before or after it.
pub(super) async fn scheduled_backup(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let flags = dice.weighted(&[
        ("--keep 1", 6),
        ("--keep 2", 1),
        ("--keep 1 --state-only", 2),
        ("", 1),
    ]);
    let interruption = dice.one_in(5).then(|| dice.moment(BACKUP_TIME));

    let old = if flags.contains("--state-only") {
        Writer::OLD_STATE_ONLY
    } else {
        Writer::OLD
    };
    let mut writers = [old, Writer::Command(flags)];
    dice.shuffle(&mut writers);
    for writer in writers {
        back_up(world, writer, interruption).await?;
    }
    Ok(())
}

/// Gives the archiver time to store the last receipt; returns whether it has.
pub(super) async fn await_archive(world: &World) -> bool {
    let receipts = world.ledger.receipts_on(&world.site.line);
    let Some(last) = receipts
        .last()
        .filter(|_| world.deployment.archiving.is_some())
    else {
        return false;
    };

    let host = &world.site.host;
    if host.shell.status().await.is_err() {
        return false;
    }
    let archived = wait::until("the archiver", ARCHIVER_TIMEOUT, async || {
        let archive = host.shell.status().await?.backup_archive;
        let height = archive
            .as_ref()
            .and_then(|archive| archive.newest_restorable_height);
        ensure!(height >= Some(Height(last.block_number)), "{archive:?}");
        Ok(())
    });
    let outcome = archived.await;
    outcome
        .inspect_err(|error| host.note(&error.to_string()))
        .is_ok()
}

/// Damages or deletes one file below a directory.
///
/// It draws a subdirectory first, or the many files of one would hide the few of another.
pub(super) fn spoil_file(host: &Host, directory: &str, dice: &mut Dice) -> anyhow::Result<()> {
    let root = host.path(directory);
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files_below(&root) {
        let folder = file.strip_prefix(&root)?.parent().unwrap_or(Path::new(""));
        let group = folder.iter().next().map(ToOwned::to_owned);
        groups.entry(group).or_default().push(file);
    }

    // Blocks are what the laws are about.
    let weighted = groups.iter().map(|(group, files)| {
        let has_blocks = group
            .as_ref()
            .is_some_and(|name| name == "blocks" || name == "packs");
        (files, if has_blocks { 3 } else { 1 })
    });
    let weighted = Vec::from_iter(weighted);
    if weighted.is_empty() {
        return Ok(());
    }
    let files = dice.weighted(&weighted);
    let file = dice.pick(files);

    let is_empty = fs::metadata(&file).map_or(true, |metadata| metadata.len() == 0);
    if is_empty || dice.one_in(2) {
        return host.remove(&host.relative(&file));
    }
    match damage(dice, &file) {
        Ok(how) => host.note(&how),
        // The archiver's retention was faster.
        Err(_) if !file.exists() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Damages a data directory of a site that is off.
pub(super) fn damage_disk(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let host = &world.site.host;
    let nodes = [disks_in(host, "chain/nodes"), disks_in(host, "follower")].concat();
    let mut directories = Vec::from_iter(nodes.into_iter().map(|disk| (disk, 6)));
    directories.push(("chain/registry".to_owned(), 1));

    world.has_damaged_disk = true;
    world.last_inventory.clear();
    spoil_file(host, &dice.weighted(&directories), dice)
}

pub(super) async fn damage_archive(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    world.archive.is_damaged = true;
    world.last_inventory.clear();
    spoil_file(&world.site.host, ARCHIVE, dice)?;

    // A running archiver may soon repair it.
    rehearsal::check_any(world, dice).await?;

    if dice.one_in(3) {
        let accept = format!("backup verify {ARCHIVE} --password-file pass --accept-lost-history");
        world.site.host.attempt(&accept).await?;
        world.archive.packs.clear();
    }
    Ok(())
}

pub(super) fn damage_backup(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let path = dice.pick(&world.existing_backups()).path.clone();
    for backup in &mut world.backups {
        backup.is_damaged |= backup.path == path;
    }

    world.last_inventory.clear();
    spoil_file(&world.site.host, &path, dice)
}

/// Runs `backup start-over`, mostly after the archive is lost.
pub(super) async fn start_over(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    if world.has_archive() && !dice.one_in(4) {
        // The archiver could add files to a directory while it is being deleted.
        let lost = world.unused_name("offsite/lost");
        world.site.host.rename(ARCHIVE, &lost)?;
        world.site.host.remove(&lost)?;

        world.archive = ArchiveHistory::default();
        world.last_inventory.clear();
        oracle::watch(world, Duration::from_secs(dice.below(5))).await?;
    }

    world.site.host.attempt("backup start-over").await?;
    Ok(())
}

/// Keeps a copy of a node's data directory, which later restores may be given.
pub(super) async fn copy_disk(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let disks = disks_in(&world.site.host, "chain/nodes");
    if disks.is_empty() {
        return Ok(());
    }

    let copy = world.unused_name(&format!("{DISKS}/disk"));
    world.site.host.snapshot(&dice.pick(&disks), &copy).await
}
