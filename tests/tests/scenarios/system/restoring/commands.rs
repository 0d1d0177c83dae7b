//! A seed draws a chain with a past, and what its operator and its disks do in an outage. Commands
//! are interrupted and repeated, and the next starts before the last has ended.
//!
//! A command may refuse or fail: only the [laws](laws::Law) decide, after each step. The oracle
//! goes by its own lists of receipts and copies, and all commands are public, so `TESTED_PROGRAM`
//! may name an earlier release.
//!
//! | Module | Job |
//! |---|---|
//! | `deployment`, `steps`, `request` | draw the chain, the next step, and the flags of a restore |
//! | `host`, `machine`, `world` | run and print commands, and nodes by hand; hold the state of a run |
//! | `past` | ages the chain before the first step |
//! | `managed`, `by_hand`, `handovers`, `governance`, `storage` | perform the steps on a chain that lives |
//! | `restores`, `restarts`, `second_site`, `old_machines`, `successor` | perform the disasters, and what follows them |
//! | `endings`, `schedules` | draw and perform the disasters of backups with which some runs end |
//! | `ledger`, `inventory`, `consent` | list receipts, copies, and the losses that were accepted |
//! | `laws`, `oracle`, `head`, `rehearsal` | state the laws, and check them on the chain, its gateway and its archive |
//!
//! The output is a shell script with comments. Processes have their own timing, and a step is drawn
//! from what is possible at that moment, so a replay usually takes the same steps, but not always.

mod by_hand;
mod consent;
mod deployment;
mod endings;
mod governance;
mod handovers;
mod head;
mod host;
mod inventory;
mod laws;
mod ledger;
mod machine;
mod managed;
mod old_machines;
mod oracle;
mod past;
mod rehearsal;
mod request;
mod restarts;
mod restores;
mod schedules;
mod second_site;
mod steps;
mod storage;
mod successor;
mod world;

use anyhow::{Context, ensure};
use axolotl_tests::{Dice, cluster::START};

use self::{deployment::Deployment, endings::Ending, steps::Step, storage::Writer, world::World};

/// Steps of one run. With more, a seed takes over two minutes.
const STEPS: usize = 4;

async fn play(mut dice: Dice) -> anyhow::Result<()> {
    let mut ending_dice = dice.fork();
    let ending = Ending::draw(&mut ending_dice);
    let mut world = World::new(Deployment::draw(&mut dice.split()))?;
    steps::set_up(&mut world, &mut dice.split()).await?;

    if !Box::pin(take_steps(&mut world, &mut dice)).await? {
        world.site.host.note("the chain does not come back");
        rehearsal::check_all(&world).await?;
    } else if let Some(ending) = ending.filter(|ending| ending.is_possible(&world)) {
        rehearsal::check_all(&world).await?;
        ending.perform(&mut world, &mut ending_dice).await?;
    } else {
        Box::pin(steps::finish(&mut world, &mut dice.split())).await?;
    }

    world.false_report.take().map_or(Ok(()), Err)
}

/// Plays only an ending, on a young chain of one validator.
async fn play_ending(ending: Ending) -> anyhow::Result<()> {
    let mut dice = Dice::new("commands");
    let mut world = World::new(Deployment::simplest())?;
    Box::pin(managed::create(&mut world, &mut dice)).await?;
    ensure!(steps::await_service(&mut world, START).await?, "no chain");
    let genesis = format!("{}/genesis.json", machine::disk_of("node1"));
    world.site.host.copy(&genesis, "genesis.json")?;

    let is_complete = ending.perform(&mut world, &mut dice).await?;
    ensure!(is_complete, "{ending:?} has stopped early");
    world.false_report.take().map_or(Ok(()), Err)
}

/// Returns whether the chain takes transactions after the last step.
async fn take_steps(world: &mut World, dice: &mut Dice) -> anyhow::Result<bool> {
    let mut previous = None;
    for number in 1..=STEPS {
        let mut dice = dice.split();
        let step = Step::draw(world, previous, &mut dice).await;
        previous = Some(step);
        world.site.host.note(&format!("STEP {number}: {step:?}"));

        Box::pin(step.perform(world, &mut dice)).await?;
        oracle::check(world).await?;

        // The operator does not always notice an outage before typing the next command.
        let waits_for_chain = number == STEPS || !dice.one_in(4);
        if waits_for_chain && !steps::resume_service(world, &mut dice).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Plays this seed, unless `AXOLOTL_SEED` names another.
async fn search(fixed_seed: u64) -> anyhow::Result<()> {
    let dice = Dice::with_default("commands", fixed_seed);
    let seed = dice.seed();

    Box::pin(play(dice)).await.with_context(|| {
        format!("replay: AXOLOTL_SEED={seed} ./scripts/test.sh --system commands::first_seed")
    })
}

// These seeds draw disasters that release 0.7 mishandled. Choose new ones when the draws change.

/// Restores, rotates the join token, and boots the old validator. `scripts/search.sh` selects this
/// test by its name.
#[tokio::test]
async fn first_seed() -> anyhow::Result<()> {
    search(118).await
}

#[tokio::test]
async fn owners_restart_by_hand_and_their_old_validator_boots() -> anyhow::Result<()> {
    search(53).await
}

#[tokio::test]
async fn a_chain_without_its_first_blocks_is_restored_three_times() -> anyhow::Result<()> {
    search(16).await
}

#[tokio::test]
async fn a_second_site_restores_a_live_chain_with_rare_blocks() -> anyhow::Result<()> {
    search(3_978).await
}

#[tokio::test]
async fn the_validator_stops_while_its_successor_starts() -> anyhow::Result<()> {
    search(10_750).await
}

#[tokio::test]
async fn owners_found_a_successor_after_the_first_states_have_expired() -> anyhow::Result<()> {
    search(33).await
}

#[tokio::test]
async fn two_sites_schedules_share_a_directory() -> anyhow::Result<()> {
    let writers = [Writer::SCHEDULE, Writer::OLD, Writer::SCHEDULE];
    Box::pin(play_ending(Ending::TwoSchedules(writers))).await
}

#[tokio::test]
async fn old_single_backups_lie_beside_an_archive() -> anyhow::Result<()> {
    let writers = [Writer::OLD, Writer::SCHEDULE, Writer::OLD_STATE_ONLY];
    Box::pin(play_ending(Ending::SinglesBesideArchive(writers))).await
}

#[tokio::test]
async fn a_moved_chain_loses_its_machine() -> anyhow::Result<()> {
    Box::pin(play_ending(Ending::MovedChainIsLost)).await
}
