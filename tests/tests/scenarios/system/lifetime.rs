//! The lifetime test: a seed draws a deployment, and a sequence of what its operators do and suffer.
//!
//! Real processes are driven by public commands only, while a client that was funded after the genesis uses the gateway. Every
//! step is printed as a shell command. docs/testing.md says how to replay a seed.
//!
//! A deployment has managed or hand-started nodes, sled or etcd, and a small or large genesis. It may have zones, spares,
//! owners, TLS and tokens. Services start and stop by the lines of `deploy/systemd`. The test checks that:
//!
//! - there is one chain, with every transaction that the client got a receipt for, and with the receipts and logs of its first
//!   blocks, although successors backfill more slowly than the steps follow each other;
//! - an accepted command takes effect, a refused one has none, and a timeout says that the outcome is unknown;
//! - the registry says what the nodes do, on a chain whose parameters and forks are no longer those of its genesis;
//! - a failure causes what the status said that it would;
//! - a halt is reported, and ends by the advice of the status; the simulator checks the same with faults that are never lifted
//!   (`sim/liveness.rs`);
//! - a reboot under maintenance causes no replacement and no recovery, and is refused if the quorum needs the machine;
//! - after an outage or a random kill of the archiver, exactly one runs and catches up; in the end the archive verifies without
//!   a gap;
//! - whenever a member's own check passes, its validator votes and its spare can take over;
//! - after each step, a proxy's client without a token is refused, and no node of a moved chain calls an unknown hash `null`;
//! - afterwards zones are balanced, spares are back, and alerts are resolved.
//!
//! Machines are loopback addresses, and managed nodes are processes in one zone. Add an action in `lifetime/actions.rs`. That
//! shifts every seed, so give each fault a test of its own too.

mod actions;
mod archive;
mod checks;
mod client;
mod defaults;
mod deployment;
mod governance;
mod green;
mod halts;
mod maintenance;
mod members;
mod outages;
mod regressions;
mod shell;
mod site;
mod view;

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_tests::{dice::Dice, soak};

use self::{actions::Action, deployment::Deployment, site::Site};

/// Latest moment in a step at which the archiver is killed: the interval of its segments.
const MAX_KILL_DELAY: Duration = Duration::from_secs(2);

/// Draws the steps of one life.
struct Steps {
    dice: Dice,
    /// For kills of the archiver, so that a release without one gets the same actions.
    kills: Dice,
    /// For the calls of [`defaults`], so that they shift no action.
    calls: Dice,
    taken: usize,
}

impl Steps {
    fn new(fixed_seed: u64) -> Self {
        let dice = Dice::with_default("lifetime", fixed_seed);
        Self {
            // The deployment draws its origin from the fork itself.
            calls: dice.fork().split(),
            dice,
            kills: Dice::with_default("archiver", fixed_seed),
            taken: 0,
        }
    }

    async fn take(&mut self, site: &mut Site, count: usize) -> anyhow::Result<()> {
        for _ in 0..count {
            self.taken += 1;
            let action = self.dice.pick(&actions::possible(&site.deployment));
            let name = format!("step {}: {action:?}", self.taken);
            site.shell.note(&name);
            Box::pin(self.perform(site, action)).await.context(name)?;
        }
        Ok(())
    }

    async fn perform(&mut self, site: &mut Site, action: Action) -> anyhow::Result<()> {
        let (delay, kills) = (self.kills.moment(MAX_KILL_DELAY), self.kills.one_in(4));
        let (is_archived, directory) = (site.deployment.archived, site.shell.path().to_owned());
        let kill = async {
            if is_archived && kills {
                archive::kill_archiver(&directory, delay).await?;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(
            Box::pin(actions::perform(site, action, &mut self.dice)),
            kill
        )?;
        if is_archived && (kills || action.is_outage()) {
            archive::caught_up(site).await?;
        } else {
            checks::settled(site).await?;
        }
        checks::registry_agrees(site).await?;
        Box::pin(defaults::check(site, &mut self.calls)).await
    }
}

async fn live(fixed_seed: u64) -> anyhow::Result<()> {
    let mut steps = Steps::new(fixed_seed);
    let mut site = Site::start(Deployment::draw(&mut steps.dice)).await?;
    actions::leave_genesis_behind(&site).await?;
    steps.take(&mut site, if soak() { 20 } else { 7 }).await?;
    checks::finish(site).await
}

/// Deletes every disk twice. It restores the archive's end, and then an early block. Each time the epoch must rise, and the
/// chain must replace a validator.
///
/// The second restore returns to the first timeline, and abandons the second, which has higher blocks and epochs.
#[tokio::test]
async fn a_chain_that_loses_every_disk_twice_is_restored_both_times_from_one_backup_archive()
-> anyhow::Result<()> {
    let (mut steps, count) = (Steps::new(8), if soak() { 7 } else { 1 });
    let mut site = Site::start(Deployment {
        managed: true,
        etcd: false,
        owners: false,
        ..Deployment::draw(&mut steps.dice)
    })
    .await?;
    ensure!(site.deployment.archived, "this release cannot restore");
    actions::leave_genesis_behind(&site).await?;
    let early = archive::caught_up(&site).await?;
    for height in [None, Some(early)] {
        steps.take(&mut site, count).await?;
        site.shell.note("the site is lost");
        let restored = Box::pin(archive::lose_site(&mut site, height)).await;
        restored.with_context(|| format!("the restore to height {height:?}"))?;
        checks::registry_agrees(&site).await?;
    }
    checks::finish(site).await
}

#[tokio::test]
async fn bad_disks_heal_under_load() -> anyhow::Result<()> {
    let mut steps = Steps::new(4);
    let mut site = Site::start(Deployment::draw(&mut steps.dice)).await?;
    Box::pin(steps.perform(&mut site, Action::BadDisks)).await?;
    checks::finish(site).await
}

/// The core of the system tier and `scripts/search.sh` select it by its name.
#[tokio::test]
async fn first_seed() -> anyhow::Result<()> {
    live(1).await
}

#[tokio::test]
async fn second_seed() -> anyhow::Result<()> {
    live(2).await
}

#[tokio::test]
async fn third_seed() -> anyhow::Result<()> {
    live(3).await
}
