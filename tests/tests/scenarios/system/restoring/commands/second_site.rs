//! Steps with a second site, which shares only the archive with the first.

use std::time::{Duration, Instant};

use axolotl_tests::{Dice, wait};

use super::{
    deployment::NODE_SETTINGS,
    laws::Law,
    oracle,
    request::{Mode, Request},
    restores, storage,
    world::{ARCHIVE, World},
};

/// Time for a site to notice that the archive has a later timeline.
const OLD_COPY_TIMEOUT: Duration = Duration::from_secs(30);
/// For this long, a validator that has started makes empty blocks more often than its chain would.
const PROBATION_TIME: Duration = Duration::from_secs(15);

/// Restores the archive at a site that wrongly takes the first for lost. Only the growing archive
/// can show the command otherwise.
pub(super) async fn restore_beside(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    if !dice.one_in(3) {
        oracle::watch(world, PROBATION_TIME).await?;
    }
    if !archives_transfer(world).await? {
        return Ok(());
    }

    let second = world.second_site()?;
    second.host.note("on a host that cannot reach the first");
    let request = Request::plain(Some(ARCHIVE.to_owned())).with_mode(Mode::NoStart);
    let outcome = second.host.attempt_isolated(&request.to_string()).await?;

    if outcome.succeeded && archives_transfer(world).await? {
        let evidence = "a second site is restored, while the first archives its receipts";
        return Err(Law::OneBranch.broken(evidence));
    }
    Ok(())
}

/// Returns whether a transfer gets its receipt, and reaches the archive.
async fn archives_transfer(world: &mut World) -> anyhow::Result<bool> {
    Ok(oracle::transfer(world, 1).await? && storage::await_archive(world).await)
}

/// Restores the archive at a second site. Then the first one boots, and its operator disowns the
/// timeline of the second, which may still run. One of the two sites is left afterwards.
pub(super) async fn disown(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    storage::await_archive(world).await;
    world.site.host.cut_power().await?;

    let first = world.switch_to(world.second_site()?);
    let old_timeline = world.site.line.current();
    restores::run_to_end(world, &Request::plain(Some(ARCHIVE.to_owned())), dice).await?;
    let is_restored = oracle::transfer(world, 3).await?;
    let is_archived = storage::await_archive(world).await;
    oracle::check(world).await?;

    let timeline = world.site.line.current();
    let is_first_abandoned = is_restored && is_archived && timeline != old_timeline;
    let keeps_running = is_restored && timeline != old_timeline && !dice.one_in(3);
    if !keeps_running {
        world.site.host.cut_power().await?;
    }

    let mut second = world.switch_to(first);
    let has_noticed = boot_old_copy(world).await?;
    if is_first_abandoned && has_noticed {
        check_refusal(world).await?;
    }
    let line = format!(
        "backup disown --timeline {} --accept-data-loss",
        timeline.first_epoch
    );
    let is_disowned = world.site.host.attempt(&line).await?.succeeded;
    if !keeps_running {
        return Ok(());
    }

    let mut first = world.switch_to(second);
    oracle::transfer(world, 2).await?;
    oracle::await_history(world).await?;
    oracle::check(world).await?;
    if is_disowned {
        second = world.switch_to(first);
        second.host.cut_power().await
    } else {
        first.host.cut_power().await
    }
}

/// Starts a site whose chain was continued elsewhere, and waits until its registry says so.
/// Returns whether it does.
async fn boot_old_copy(world: &World) -> anyhow::Result<bool> {
    let host = &world.site.host;
    let backup = world.deployment.backup_variables();
    host.attempt(&format!(
        "{backup} {NODE_SETTINGS} up --detach --silent --timeout 4s"
    ))
    .await?;

    let started = Instant::now();
    while started.elapsed() < OLD_COPY_TIMEOUT
        && let Ok(status) = host.shell.status().await
    {
        if status.warnings.iter().any(|one| one.code == "old_copy") {
            return Ok(true);
        }
        wait::span(Duration::from_millis(500)).await;
    }
    Ok(false)
}

/// Checks that a site which has found a later timeline soon stops calling its head final.
async fn check_refusal(world: &World) -> anyhow::Result<()> {
    let refusal = wait::until("a refusal", OLD_COPY_TIMEOUT, async || {
        let head = world.site.host.gateway.block_number().await;
        anyhow::ensure!(head.is_err(), "an abandoned site answers from {head:?}");
        Ok(())
    });
    refusal
        .await
        .map_err(|error| Law::OneBranch.broken(&error.to_string()))
}
