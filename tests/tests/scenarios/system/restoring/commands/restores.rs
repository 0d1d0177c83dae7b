//! Steps that run `axolotl restore`: after any kind of outage, to any point, and again.

use std::time::{Duration, Instant};

use axolotl_tests::{Dice, processes::Signal, wait};

use super::{
    consent::Consent,
    deployment::NODE_SETTINGS,
    inventory::disks_in,
    managed, old_machines, oracle,
    request::{Mode, Request, UNPACKED},
    storage,
    world::{DISKS, World},
};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Time for a restore to start its chain, or to fail.
const START_TIMEOUT: Duration = Duration::from_secs(100);
/// How long an operator waits for the old blocks before doing something else.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(6);
/// About as long as a restore takes until its chain runs. Most of that is its wait for the archive.
const RESTORE_TIME: Duration = Duration::from_secs(8);

/// What has happened to the site before a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    /// Nothing: it runs, and so may an earlier restore.
    None,
    Down,
    PowerCut,
    /// A power cut, after which the validators' disks have their blocks but cannot vote.
    KeysLost,
    HomeLost,
}

/// When the operator turns to the next step.
#[derive(Clone, Copy, Debug)]
enum Attention {
    /// When the command ends, unless its old blocks take long.
    UntilEnd,
    /// When the chain runs. The command goes on.
    UntilChainRuns,
    /// When the chain runs. The command is interrupted then.
    InterruptsBackfill,
    /// After this time. The command goes on.
    For(Duration),
    /// After this time. The command is killed then.
    KillsAfter(Duration),
}

impl Attention {
    fn draw(dice: &mut Dice) -> Self {
        let moment = dice.moment(RESTORE_TIME);
        dice.weighted(&[
            (Self::UntilEnd, 3),
            (Self::UntilChainRuns, 5),
            (Self::InterruptsBackfill, 2),
            (Self::For(moment), 1),
            (Self::KillsAfter(moment), 2),
        ])
    }
}

async fn suffer(world: &mut World, outage: Outage, dice: &mut Dice) -> anyhow::Result<()> {
    if !dice.one_in(4) {
        storage::await_archive(world).await;
    }
    old_machines::keep_all(world).await?;
    oracle::observe(world).await?;

    // A restore refuses while a follower or an old validator runs on its machine.
    old_machines::switch_off(&mut world.site).await?;
    let host = &mut world.site.host;
    host.end(managed::FOLLOWER, Signal::TERM).await?;
    match outage {
        Outage::None => {}
        Outage::Down => drop(host.attempt("down").await?),
        Outage::PowerCut => host.cut_power().await?,
        Outage::KeysLost => {
            host.cut_power().await?;
            for disk in disks_in(host, "chain/nodes") {
                host.remove(&format!("{disk}/node.key"))?;
            }
        }
        Outage::HomeLost => lose_home(world).await?,
    }
    Ok(())
}

pub(super) async fn lose_home(world: &mut World) -> anyhow::Result<()> {
    world.site.host.cut_power().await?;
    world.site.host.remove("chain")?;
    world.site.forget_home();
    world.last_inventory.clear();
    Ok(())
}

/// Starts a restore, and waits as long as the operator does.
async fn run(
    world: &mut World,
    request: &Request,
    attention: Attention,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    let was_running = oracle::observe(world).await?;
    let old_line = world.site.line.clone();
    if request.changes_site() {
        let given = request.sources(world);
        world.site.known_sources.extend(given);
        let consent = Consent::new(world, request, world.site.host.next_command());
        world.site.consents.push(consent);
        world.site.last_restore = Some(request.clone());
    }

    let backup = world.deployment.backup_variables();
    let backfill = world.deployment.draw_backfill(dice);
    let host = &mut world.site.host;
    host.remove(UNPACKED)?;
    let job = host.start_command(&format!("{backup} {backfill} {NODE_SETTINGS} {request}"))?;

    let mut deadline = Instant::now()
        + match attention {
            Attention::For(span) | Attention::KillsAfter(span) => span,
            _ => START_TIMEOUT,
        };
    while world.site.host.runs(&job) && Instant::now() < deadline {
        wait::span(POLL_INTERVAL).await;
        let is_up = oracle::observe(world).await?;
        let has_started = is_up && (!was_running || world.site.line != old_line);

        match attention {
            Attention::UntilEnd if has_started => {
                deadline = deadline.min(Instant::now() + HISTORY_TIMEOUT);
            }
            Attention::UntilChainRuns | Attention::InterruptsBackfill if has_started => break,
            _ => {}
        }
    }

    match attention {
        Attention::InterruptsBackfill => world.site.host.end(&job, Signal::TERM).await?,
        Attention::KillsAfter(_) => world.site.host.end(&job, Signal::KILL).await?,
        _ if request.mode == Mode::NoStart && !world.site.host.runs(&job) => {
            managed::up(world, world.deployment.draw_backfill(dice)).await?;
        }
        _ => {}
    }
    Ok(())
}

/// Runs a restore that the operator waits for.
pub(super) async fn run_to_end(
    world: &mut World,
    request: &Request,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    run(world, request, Attention::UntilEnd, dice).await
}

/// Draws an outage, and a restore after it.
pub(super) async fn restore(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let has_backup = world.has_archive() || !world.existing_backups().is_empty();
    let outage = dice.weighted(&[
        (Outage::None, 1),
        (Outage::Down, 3),
        (Outage::PowerCut, 1),
        (Outage::KeysLost, 3),
        (Outage::HomeLost, if has_backup { 5 } else { 0 }),
    ]);
    suffer(world, outage, dice).await?;

    let request = Request::draw(world, outage != Outage::HomeLost, dice);
    run(world, &request, Attention::draw(dice), dice).await
}

/// Types the last restore again.
pub(super) async fn repeat(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let Some(mut request) = world.site.last_restore.clone() else {
        return Ok(());
    };
    let outage = dice.weighted(&[
        (Outage::None, 2),
        (Outage::Down, 1),
        (Outage::PowerCut, 4),
        (
            Outage::HomeLost,
            if request.source.is_some() { 3 } else { 0 },
        ),
    ]);
    suffer(world, outage, dice).await?;

    // Naming the site's timeline with its own base gives up the blocks that were made since.
    if let Some((_, base)) = world.site.newest_base
        && dice.one_in(6)
    {
        request.timeline = Some(world.site.line.current().first_epoch.0);
        request.height = Some(base.0);
    }
    run(world, &request, Attention::draw(dice), dice).await
}

/// Restores a chain that does not start, giving up more with each attempt. Returns whether the
/// chain takes transactions again.
pub(super) async fn rescue(world: &mut World, dice: &mut Dice) -> anyhow::Result<bool> {
    let sources = world.best_sources();

    world.site.host.cut_power().await?;
    run_to_end(world, &Request::plain(sources.first().cloned()), dice).await?;
    if oracle::transfer(world, 1).await? {
        return Ok(true);
    }

    for source in sources {
        world.site.host.cut_power().await?;
        if world.site.host.path("chain").exists() {
            let old_home = world.unused_name(&format!("{DISKS}/home"));
            world.site.host.rename("chain", &old_home)?;
            world.site.forget_home();
        }

        run_to_end(world, &Request::plain(Some(source)), dice).await?;
        if oracle::transfer(world, 1).await? {
            return Ok(true);
        }
    }
    Ok(false)
}
