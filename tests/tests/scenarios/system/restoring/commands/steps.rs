//! Draws the next step from those that are possible, and begins and ends a run.

use std::time::{Duration, Instant};

use anyhow::ensure;
use axolotl_tests::{Dice, cluster::START, wait};

use super::{
    by_hand,
    deployment::{FAST_BACKFILL, Launcher},
    governance, handovers, managed, old_machines, oracle, past, rehearsal, restarts, restores,
    second_site,
    storage::{self, Writer},
    successor::{self, Fate},
    world::World,
};

/// Time for a chain whose processes run to take transactions.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Restore,
    RepeatRestore,
    Backup,
    Rehearse,
    StartOver,
    RestoreBesideLiveSite,
    DisownSecondSite,
    StopNode,
    Prune,
    ReplaceValidator,
    StopDuringHandover,
    ChangeParameter,
    ChangeFork,
    AppointRegistry,
    ReturnOldMachines,
    Reboot,
    CopyDisk,
    DamageDisk,
    DamageArchive,
    DamageBackup,
}

impl Step {
    pub(super) async fn draw(world: &World, previous: Option<Self>, dice: &mut Dice) -> Self {
        let is_managed = world.deployment.launcher == Launcher::Up;
        let is_archived = world.deployment.archiving.is_some();
        let has_archive = world.has_archive();
        let has_restored = world.site.last_restore.is_some();
        let has_backup = !world.existing_backups().is_empty();
        let has_kept_data = is_managed && !managed::kept_data(world).await.is_empty();
        let has_old_machines = old_machines::are_any(&world.site);
        let has_owners = world.deployment.launcher == Launcher::Owners;
        let can_restore = is_managed || has_archive || has_backup;

        // Most can go wrong while a restore still brings back old blocks.
        let (repeat, backup) = match previous {
            Some(Self::Restore) => (30, 14),
            Some(Self::RepeatRestore) => (5, 7),
            _ => (5, 3),
        };

        // A restart replaces all validators at once, and their machines have not seen that.
        let old_machines = if old_machines::have_missed_restart(&world.site) {
            25
        } else {
            5
        };

        let mut steps = vec![
            (Self::Restore, 20, can_restore),
            (Self::RepeatRestore, repeat, has_restored),
            (Self::Backup, backup, true),
            (Self::Rehearse, 2, has_archive),
            (Self::StartOver, 1, is_archived),
            (Self::RestoreBesideLiveSite, 8, has_archive && !has_owners),
            (Self::DisownSecondSite, 3, is_managed && has_archive),
            (Self::StopNode, 3, true),
            (Self::Prune, 4, has_kept_data),
            (Self::ReplaceValidator, 4, true),
            (Self::StopDuringHandover, 5, true),
            (Self::ChangeParameter, 2, true),
            (Self::ChangeFork, 2, true),
            (Self::AppointRegistry, 4, has_owners),
            (Self::ReturnOldMachines, old_machines, has_old_machines),
            (Self::Reboot, 1, true),
            (Self::CopyDisk, 1, is_managed),
            (Self::DamageDisk, 3, true),
            (Self::DamageArchive, 3, has_archive),
            (Self::DamageBackup, 1, has_backup),
        ];
        steps.retain(|(_, _, is_possible)| *is_possible);

        let weighted = steps.into_iter().map(|(step, weight, _)| (step, weight));
        dice.weighted(&Vec::from_iter(weighted))
    }

    pub(super) async fn perform(self, world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
        let is_managed = world.deployment.launcher == Launcher::Up;
        match self {
            Self::Restore if is_managed => restores::restore(world, dice).await,
            Self::Restore => Box::pin(restarts::restart(world, dice)).await,
            Self::RepeatRestore => restores::repeat(world, dice).await,
            Self::Backup => storage::scheduled_backup(world, dice).await,
            Self::Rehearse => rehearsal::check_spoiled_copies(world, dice).await,
            Self::StartOver => storage::start_over(world, dice).await,
            Self::RestoreBesideLiveSite => Box::pin(second_site::restore_beside(world, dice)).await,
            Self::DisownSecondSite => Box::pin(second_site::disown(world, dice)).await,
            Self::StopNode if is_managed => managed::stop_node(world, dice).await,
            Self::StopNode => by_hand::stop_node(world, dice).await,
            Self::Prune => managed::prune(world).await,
            Self::ReplaceValidator => Box::pin(handovers::replace_any(world, dice)).await,
            Self::StopDuringHandover => Box::pin(handovers::interrupt(world, dice)).await,
            Self::ChangeParameter => governance::change_parameter(world, dice).await,
            Self::ChangeFork => governance::change_fork(world, dice).await.map(drop),
            Self::AppointRegistry => governance::appoint_registry(world).await.map(drop),
            Self::ReturnOldMachines => Box::pin(old_machines::boot(world, dice)).await,
            Self::Reboot => {
                world.site.host.cut_power().await?;
                start(world, world.deployment.draw_backfill(dice)).await
            }
            Self::CopyDisk => storage::copy_disk(world, dice).await,
            Self::DamageDisk => {
                world.site.host.cut_power().await?;
                storage::damage_disk(world, dice)?;
                start(world, world.deployment.draw_backfill(dice)).await
            }
            Self::DamageArchive => storage::damage_archive(world, dice).await,
            Self::DamageBackup => storage::damage_backup(world, dice),
        }
    }
}

/// Starts the processes that do not run.
async fn start(world: &mut World, backfill: &str) -> anyhow::Result<()> {
    match world.deployment.launcher {
        Launcher::Up => managed::up(world, backfill).await,
        _ => by_hand::start_all(world, backfill).await,
    }
}

/// Waits until a transfer gets its receipt; returns whether one did.
pub(super) async fn await_service(world: &mut World, timeout: Duration) -> anyhow::Result<bool> {
    let started = Instant::now();
    while !oracle::transfer(world, 1).await? {
        if started.elapsed() > timeout {
            return Ok(false);
        }
        wait::span(Duration::from_millis(500)).await;
    }
    Ok(true)
}

/// Starts the chain, and gives it a past and a backup.
pub(super) async fn set_up(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    // The past's replacements would wait for a slow backfill.
    let deployment = world.deployment;
    world.deployment = deployment.unthrottled();
    match world.deployment.launcher {
        Launcher::Up => Box::pin(managed::create(world, dice)).await?,
        _ => Box::pin(by_hand::create(world)).await?,
    }

    ensure!(
        await_service(world, START).await?,
        "the chain does not start"
    );
    Box::pin(past::prepare(world, &mut dice.split())).await?;
    world.deployment = deployment;

    oracle::transfer(world, 2).await?;
    if world.deployment.archiving.is_none() || dice.one_in(2) {
        storage::back_up(world, Writer::OLD, None).await?;
    }

    managed::start_follower(world, dice).await?;
    oracle::transfer(world, 3).await?;
    storage::await_archive(world).await;
    oracle::check(world).await
}

/// Does what an operator does until the chain takes transactions; returns whether it does.
pub(super) async fn resume_service(world: &mut World, dice: &mut Dice) -> anyhow::Result<bool> {
    let is_managed = world.deployment.launcher == Launcher::Up;
    let mut is_serving = is_managed && oracle::transfer(world, 1).await?;

    if !is_serving && world.site.host.runs_command() {
        is_serving = await_service(world, SERVICE_TIMEOUT).await?;
    }
    if !is_serving {
        let backfill = world.deployment.draw_backfill(dice);
        let has_been_started = is_managed && world.site.host.shell.status().await.is_ok();
        if !has_been_started {
            start(world, backfill).await?;
        }

        // `up` has waited already.
        let timeout = if is_managed {
            Duration::from_secs(3)
        } else {
            2 * SERVICE_TIMEOUT
        };
        is_serving = await_service(world, timeout).await?;
    }
    if !is_serving && is_managed {
        oracle::check(world).await?;
        is_serving = Box::pin(restores::rescue(world, dice)).await?;
    }

    if is_serving {
        if std::mem::take(&mut world.site.is_newly_restarted) && world.deployment.rotates_token {
            governance::rotate_token(world).await?;
        }
        managed::start_follower(world, dice).await?;
        oracle::transfer(world, 3).await?;
    }
    oracle::check(world).await?;
    Ok(is_serving)
}

/// Ends a run. A successor is a consortium's only way out, so owners found one more often.
pub(super) async fn finish(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let has_owners = world.deployment.launcher == Launcher::Owners;
    let founds_successor = dice.one_in(if has_owners { 2 } else { 5 });

    // An import needs every block.
    if !founds_successor || world.deployment.lacks_first_blocks {
        return Box::pin(reboot_and_rehearse(world, dice)).await;
    }

    rehearsal::check_all(world).await?;
    Box::pin(successor::found(world, Fate::Runs, dice)).await?;
    Ok(())
}

/// Reboots, which shows what only a running command still held, and restores from the archive.
async fn reboot_and_rehearse(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    world
        .site
        .host
        .note("LAST STEP: a reboot, with backfill at its full rate");
    storage::await_archive(world).await;
    world.site.host.cut_power().await?;
    start(world, FAST_BACKFILL).await?;

    if await_service(world, 2 * SERVICE_TIMEOUT).await? {
        oracle::await_history(world).await?;
        oracle::check_archive_repairs(world).await?;
    }
    oracle::check(world).await?;
    rehearsal::check_all(world).await?;
    rehearsal::check_spoiled_copies(world, dice).await
}
