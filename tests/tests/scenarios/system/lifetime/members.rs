//! A member's own check against the truth: whenever it passes, its validator votes and its spare
//! can take over.

use anyhow::{Context, ensure};
use axolotl_common::registry_api::NodeSelfStatus;
use axolotl_tests::{dice::Dice, hangs, processes::Signal};

use super::{
    checks,
    deployment::{Deployment, VALIDATORS},
    shell::Kind,
    site::{Site, eventually},
};

/// Most writes of one thread that succeed before its disk is full.
const MAX_WRITES_LEFT: u64 = 12;

/// An owner that has a spare.
pub(super) struct Member {
    units: [usize; 2],
}

/// Returns the owners that have a spare.
pub(super) fn with_spares(site: &Site) -> Vec<Member> {
    let nodes = site.all(Kind::Node);
    let spares = nodes
        .iter()
        .skip(VALIDATORS)
        .filter(|_| site.deployment.owners);
    let pairs = nodes.iter().zip(spares);
    pairs
        .map(|(first, second)| Member {
            units: [*first, *second],
        })
        .collect()
}

impl Member {
    fn check_command(&self, site: &Site) -> String {
        let [first, second] = self.units.map(|unit| &site.units[unit].url);
        format!("axolotl status --check --read-token-file token --node {first} --node {second}")
    }

    async fn passes(&self, site: &Site) -> anyhow::Result<()> {
        let check = site.shell.poll(&self.check_command(site)).await?;
        ensure!(
            check.status.success(),
            "{}",
            String::from_utf8_lossy(&check.stderr)
        );
        Ok(())
    }

    /// Returns the units of the validator and the spare, by the nodes' own word.
    async fn validator_and_spare(&self, site: &Site) -> anyhow::Result<[usize; 2]> {
        let [first, second] = self.units;
        let (of_first, of_second) =
            tokio::try_join!(own_status(site, first), own_status(site, second))?;

        let are_sound = [&of_first, &of_second]
            .iter()
            .all(|own| own.is_ready_for_transactions && own.unfit_to_vote_reason.is_none());
        ensure!(
            are_sound && of_first.is_voting != of_second.is_voting,
            "{of_first:?}\n{of_second:?}"
        );
        Ok(if of_first.is_voting {
            [first, second]
        } else {
            [second, first]
        })
    }

    /// Fails if the check passes, although the member lacks a voting validator or a sound spare.
    pub(super) async fn is_check_true(&self, site: &Site) -> anyhow::Result<()> {
        if self.passes(site).await.is_ok() {
            let roles = self.validator_and_spare(site).await;
            roles.context("a member's check passes")?;
        }
        Ok(())
    }

    /// Waits until the check passes. Returns the units of the validator and the spare.
    async fn wait_green(&self, site: &Site) -> anyhow::Result<[usize; 2]> {
        eventually("the member's check to pass", async || {
            self.passes(site).await?;
            self.validator_and_spare(site).await
        })
        .await
    }

    /// Waits until the member's other node says that no spare is left.
    async fn wait_no_spare(&self, site: &Site) -> anyhow::Result<()> {
        let check = self.check_command(site);
        eventually("the member's check to fail", || {
            site.shell.refused(&check, "has no spare")
        })
        .await
    }
}

async fn own_status(site: &Site, unit: usize) -> anyhow::Result<NodeSelfStatus> {
    let request = site.http.get(format!("{}/status", site.units[unit].url));
    Ok(request.send().await?.error_for_status()?.json().await?)
}

/// One of a member's nodes has an outage that ends, or a full disk. Once the member's check passes
/// again, its validator is killed, and the spare must vote.
pub(super) async fn suffer(
    site: &mut Site,
    dice: &mut Dice,
    is_disk_full: bool,
) -> anyhow::Result<()> {
    let mut members = with_spares(site);
    let member = members.swap_remove(dice.pick(&Vec::from_iter(0..members.len())));
    let victim = dice.pick(&member.wait_green(site).await?);

    if is_disk_full {
        fill_disk(site, victim, dice.below(MAX_WRITES_LEFT)).await?;
        member.wait_no_spare(site).await?;
        site.start_stopped()?;
    } else {
        site.units[victim].signal(Signal::STOP)?;
        member.wait_no_spare(site).await?;
        site.units[victim].signal(Signal::CONT)?;
    }

    let [validator, spare] = member.wait_green(site).await?;
    site.units[validator].kill().await?;
    eventually("the spare to take over", async || {
        ensure!(own_status(site, spare).await?.is_voting, "it does not vote");
        Ok(())
    })
    .await
}

/// Lets a node's writes fail until it has exited, and waits for the alert that names its disk.
async fn fill_disk(site: &mut Site, unit: usize, writes_left: u64) -> anyhow::Result<()> {
    let name = &site.units[unit].name;
    site.shell.note(&format!(
        "the disk of {name} is full after {writes_left} writes"
    ));

    let pid = site.units[unit].pid().context("the node does not run")?;
    let _tracer = hangs::full_disk(pid, writes_left).await?;
    site.units[unit].exited().await?;
    site.alerted(&["disk_nearly_full"]).await
}

#[tokio::test]
async fn a_consortium_members_status_check_stays_accurate_through_outages_and_full_disks()
-> anyhow::Result<()> {
    let mut dice = Dice::with_default("members", 1);
    let mut site = Site::start(Deployment {
        owners: true,
        machines: (1..=VALIDATORS).chain([2]).collect(),
        ..Deployment::default()
    })
    .await?;

    for is_disk_full in [false, true, true] {
        Box::pin(suffer(&mut site, &mut dice, is_disk_full)).await?;
        site.start_stopped()?;
        checks::settled(&site).await?;
    }
    checks::finish(site).await
}
