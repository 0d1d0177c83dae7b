//! Machines that were validators once, and that boot after their epoch has ended.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Epoch, Height, TimelineAncestry, registry_api::NodeStatus};
use axolotl_storage::DataDir;
use axolotl_tests::{Dice, checks, cluster::START, load, processes::Signal, wait};

use super::{
    deployment::{FAST_BACKFILL, Launcher},
    inventory::disks_in,
    laws::Law,
    ledger::NodeHead,
    machine::{JOIN_TOKEN, Machine},
    oracle,
    world::{Site, World},
};

/// Time for a validator that has started to sign, if it is going to. It first settles for 10 s.
const SIGNING_TIME: Duration = Duration::from_secs(14);
/// The development account whose transfer asks an old validator for a block.
const SENDER: usize = 2;
/// A running node's consensus log is read from this copy.
const COPY: &str = "inspected";

/// A copy of a validator's disk and join token. No restore is given the copy.
pub(super) struct OldMachine {
    machine: Machine,
    /// The line and epoch of the chain when it was copied.
    line: TimelineAncestry,
    epoch: Epoch,
    has_booted: bool,
}

impl OldMachine {
    /// Whether it is off, and the site can prove that the epoch of its seat has ended.
    fn may_return(&self, site: &Site) -> bool {
        let is_on_site_line = self.line == site.line && self.epoch <= site.epoch;
        let is_below_restart = self.epoch < site.line.current().first_epoch;
        let has_seat = site.validators.contains(&self.machine.identity.public_key);

        // A restore whose outcome is open may be about to stop the registry.
        let is_settled = site.consents.is_empty();

        is_settled && !self.has_booted && !has_seat && (is_on_site_line || is_below_restart)
    }
}

/// Copies a validator's machine as it is now, in place of an earlier copy.
pub(super) async fn keep(world: &mut World, validator: &NodeStatus) -> anyhow::Result<()> {
    let host = &world.site.host;
    let has_key = |disk: &String| {
        DataDir::identity(&host.path(disk))
            .is_ok_and(|identity| identity.public_key.peer_id() == validator.peer_id)
    };
    let Some(disk) = disks_in(host, "chain/nodes").into_iter().find(has_key) else {
        return Ok(());
    };
    if !oracle::observe(world).await? {
        return Ok(());
    }

    let directory = world.unused_name("old/disk");
    let (copy, token) = (format!("{directory}/data"), format!("{directory}/token"));
    let host = &world.site.host;
    host.snapshot(&disk, &copy).await?;

    let mut settings = String::new();
    if world.deployment.launcher != Launcher::Owners && host.path(JOIN_TOKEN).exists() {
        host.copy(JOIN_TOKEN, &token)?;
        settings = format!("JOIN_TOKEN_FILE={token}");
    }

    let machine = Machine::with_disk(world, validator.id.as_str(), &copy, &settings)?;
    let site = &mut world.site;
    let key = machine.identity.public_key;
    site.old_machines
        .retain(|old| old.has_booted || old.machine.identity.public_key != key);
    site.old_machines.push(OldMachine {
        machine,
        line: site.line.clone(),
        epoch: site.epoch,
        has_booted: false,
    });
    Ok(())
}

/// Copies the machines of all validators, before an outage after which they may lose their seats.
pub(super) async fn keep_all(world: &mut World) -> anyhow::Result<()> {
    for validator in world.site.voters().await {
        keep(world, &validator).await?;
    }
    Ok(())
}

/// Whether any machine may return.
pub(super) fn are_any(site: &Site) -> bool {
    site.old_machines.iter().any(|old| old.may_return(site))
}

/// Whether a machine may return whose chain has been restarted since it was copied.
pub(super) fn have_missed_restart(site: &Site) -> bool {
    let mut machines = site.old_machines.iter();
    machines.any(|old| old.may_return(site) && old.line != site.line)
}

/// Switches off those that have returned. A restore refuses while one runs.
pub(super) async fn switch_off(site: &mut Site) -> anyhow::Result<()> {
    for old in &site.old_machines {
        site.host.end(&old.machine.name, Signal::KILL).await?;
    }
    Ok(())
}

/// Returns the highest height at which a machine has signed in each epoch that has ended.
async fn highest_signed(site: &Site, machine: &Machine) -> anyhow::Result<BTreeMap<Epoch, Height>> {
    site.host.snapshot(&machine.disk, COPY).await?;
    let signed = checks::highest_signed(&site.host.path(COPY))?;

    let own = signed
        .into_iter()
        .filter(|((key, epoch), _)| *key == machine.identity.public_key && *epoch < site.epoch);
    Ok(own.map(|((_, epoch), height)| (epoch, height)).collect())
}

/// Boots the old validators of one epoch, mostly the latest, and checks that they sign nothing.
pub(super) async fn boot(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    // Without a registry, nothing could show them that their epoch has ended.
    let is_observed = oracle::observe(world).await?;
    let site = &mut world.site;
    let status = site.host.shell.status().await;
    let has_registry = status.is_ok_and(|status| status.epoch == site.epoch);
    if !is_observed || !has_registry {
        return Ok(());
    }

    let may_return = |index: &usize| site.old_machines[*index].may_return(site);
    let mut returning = Vec::from_iter((0..site.old_machines.len()).filter(may_return));
    let Some(&latest) = returning.last() else {
        return Ok(());
    };
    let drawn = if dice.one_in(4) {
        dice.pick(&returning)
    } else {
        latest
    };
    returning.retain(|index| site.old_machines[*index].epoch == site.old_machines[drawn].epoch);

    // The copy of a damaged disk has no log that could be compared.
    let mut signed_before = Vec::new();
    for index in returning {
        site.old_machines[index].has_booted = true;
        if let Ok(signed) = highest_signed(site, &site.old_machines[index].machine).await {
            signed_before.push((index, signed));
            let machine = &site.old_machines[index].machine;
            machine.start(&mut site.host, FAST_BACKFILL)?;
        }
    }

    for (index, _) in &signed_before {
        ask_for_block(site, &site.old_machines[*index].machine).await;
    }
    oracle::watch(world, SIGNING_TIME).await?;

    let site = &world.site;
    for (index, before) in signed_before {
        let machine = &site.old_machines[index].machine;
        let mut after = highest_signed(site, machine).await?.into_iter();

        if let Some((epoch, height)) = after.find(|(epoch, at)| before.get(epoch) < Some(at)) {
            return Err(Law::RetiredSignsNothing.broken(&format!(
                "${} has signed up to block {height} in epoch {epoch}, and the chain is in epoch {}",
                machine.name, site.epoch
            )));
        }
    }
    Ok(())
}

/// Sends a machine a transfer, once it answers. It may refuse that, or have exited.
async fn ask_for_block(site: &Site, machine: &Machine) {
    let client = &machine.client;
    let sent = async {
        wait::until(&machine.name, START / 4, || NodeHead::of(client)).await?;
        load::transact(client, SENDER, Duration::from_secs(1)).await
    };

    match sent.await {
        Ok(receipt) => site.host.note(&format!("it gives {receipt:?}")),
        Err(error) => site.host.note(&error.to_string()),
    }
}
