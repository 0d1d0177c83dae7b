//! Schedules that write to one directory, from which a lost site is then restored.

use axolotl_tests::{Dice, cluster::START};

use super::{
    deployment::FAST_BACKFILL,
    laws::Law,
    managed, oracle,
    request::Request,
    restores, steps,
    storage::{self, Writer},
    world::{BACKUPS, World},
};

/// The site is restored elsewhere, and both sites keep their schedules. The first one boots once,
/// and its backup is the newest. Then the second one is lost. Returns whether all this happened.
pub(super) async fn share_directory(
    world: &mut World,
    [earlier, live, abandoned]: [Writer; 3],
    dice: &mut Dice,
) -> anyhow::Result<bool> {
    if !back_up(world, earlier).await? {
        return Ok(false);
    }

    // With these blocks, the abandoned timeline is likely to be the longer one.
    oracle::transfer(world, 10).await?;
    storage::await_archive(world).await;
    world.site.host.cut_power().await?;

    let first = world.switch_to(world.second_site()?);
    if !restore(world, dice).await? || !back_up(world, live).await? {
        return Ok(false);
    }
    world.site.host.cut_power().await?;

    let second = world.switch_to(first);
    managed::up(world, FAST_BACKFILL).await?;
    let has_booted = steps::await_service(world, START / 2).await?;
    let is_command = matches!(abandoned, Writer::Command(_));
    let has_succeeded = back_up(world, abandoned).await?;
    if is_command && has_succeeded && is_intact(world) {
        let evidence = "a site's backup succeeds in a directory that has a later timeline";
        return Err(Law::OneBranch.broken(evidence));
    }
    world.site.host.cut_power().await?;

    world.switch_to(second);
    restores::lose_home(world).await?;
    Ok(restore(world, dice).await? && has_booted)
}

/// One site writes old single backups and an archive to one directory, and is lost. Returns
/// whether all this happened.
pub(super) async fn mix_backups(
    world: &mut World,
    writers: [Writer; 3],
    dice: &mut Dice,
) -> anyhow::Result<bool> {
    for writer in writers {
        if !oracle::transfer(world, 2).await? || !back_up(world, writer).await? {
            return Ok(false);
        }
        oracle::check(world).await?;
    }

    restores::lose_home(world).await?;
    restore(world, dice).await
}

/// Takes a backup, which must leave every single backup in place. Returns whether it succeeded.
async fn back_up(world: &mut World, writer: Writer) -> anyhow::Result<bool> {
    let singles = world.existing_backups().into_iter();
    let paths = Vec::from_iter(singles.map(|single| single.path.clone()));

    let has_succeeded = storage::back_up(world, writer, None).await?;

    let host = &world.site.host;
    match paths.iter().find(|path| !host.path(path).exists()) {
        Some(path) => Err(Law::LastCopyStays.broken(&format!("{path} is deleted"))),
        None => Ok(has_succeeded),
    }
}

/// Restores the directory into an empty home; returns whether the chain takes transactions. The
/// oracle requires every receipt that any backup in the directory holds.
async fn restore(world: &mut World, dice: &mut Dice) -> anyhow::Result<bool> {
    restores::run_to_end(world, &Request::plain(Some(BACKUPS.to_owned())), dice).await?;

    let is_serving = steps::await_service(world, START / 2).await?;
    if !is_serving && is_intact(world) {
        return Err(Law::ManualWorks.broken(&format!("{BACKUPS} does not restore")));
    }

    oracle::await_history(world).await?;
    oracle::check(world).await?;
    Ok(is_serving)
}

fn is_intact(world: &World) -> bool {
    !world.archive.is_damaged && world.backups.iter().all(|backup| !backup.is_damaged)
}
