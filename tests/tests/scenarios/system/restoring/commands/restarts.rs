//! Restarts a lost site whose nodes are started by hand, in either way of tests/recipes/lower-commands.md.

use anyhow::{Context, ensure};
use axolotl_tests::Dice;

use super::{
    by_hand,
    consent::Consent,
    deployment::{Launcher, NODE_SETTINGS},
    inventory::disks_in,
    laws::Law,
    machine::{self, Machine, as_owner},
    old_machines, oracle,
    request::{Mode, Request, UNPACKED},
    restores, storage,
    world::{DISKS, World},
};

/// Loses the registry and all nodes, and restarts the chain from a backup and the disks that turn up.
pub(super) async fn restart(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    if !dice.one_in(4) {
        storage::await_archive(world).await;
    }
    old_machines::keep_all(world).await?;
    oracle::observe(world).await?;

    world.site.host.cut_power().await?;
    for machine in std::mem::take(&mut world.site.machines) {
        let found = world.unused_name(&format!("{DISKS}/disk"));
        world.site.host.rename(&machine.disk, &found)?;
    }
    restores::lose_home(world).await?;

    let keys_never_move = world.deployment.launcher == Launcher::Owners || dice.one_in(3);
    let mode = if keys_never_move {
        Mode::Unpack
    } else {
        Mode::NoStart
    };
    let drawn = Request::draw(world, false, dice).with_mode(mode.clone());
    let mut outcome = Box::pin(follow_manual(world, &drawn)).await;

    // A refusal may be right, as that of a block before a revocation. All disks have the last one.
    for source in world.best_sources() {
        let Err(error) = &outcome else {
            break;
        };
        world.site.host.note(&format!("{error:#}"));
        world.site.machines.clear();
        restores::lose_home(world).await?;

        let mut plain = Request::plain(Some(source)).with_mode(mode.clone());
        plain.disks = disks_in(&world.site.host, DISKS);
        outcome = Box::pin(follow_manual(world, &plain)).await;
    }

    // An archive that was started over may not be restorable yet, so only a backup counts.
    let has_backup = world.existing_backups().iter().any(|one| !one.is_damaged);
    let is_intact = has_backup && !world.has_damaged_disk && !world.archive.is_damaged;
    match outcome {
        Ok(()) => by_hand::start_all(world, world.deployment.draw_backfill(dice)).await,
        Err(error) if is_intact => Err(Law::ManualWorks.broken(&format!("{error:#}"))),
        Err(_) => {
            world.site.machines.clear();
            Ok(())
        }
    }
}

/// Fills the home with a registry's store and the validators' disks.
async fn follow_manual(world: &mut World, request: &Request) -> anyhow::Result<()> {
    world.site.known_sources = request.sources(world);
    let consent = Consent::new(world, request, "a restart by hand".to_owned());
    world.site.consents = vec![consent];

    let host = &world.site.host;
    host.remove(UNPACKED)?;
    let line = format!("{} {request}", world.deployment.backup_variables());
    let outcome = host.attempt(&line).await?;
    ensure!(outcome.succeeded, "`{line}`: {}", outcome.stderr);

    if request.mode == Mode::Unpack {
        return sign_restart(world, &outcome.stderr).await;
    }
    for directory in host.list("chain/nodes") {
        let label = directory.trim_start_matches("chain/nodes/");
        if world.site.host.path(&machine::disk_of(label)).exists() {
            let machine = Machine::of_site(world, label, None, NODE_SETTINGS)?;
            world.site.machines.push(machine);
        }
    }
    Ok(())
}

/// Makes new validators of the unpacked snapshot. `advice` is what `restore --unpack` has printed.
async fn sign_restart(world: &mut World, advice: &str) -> anyhow::Result<()> {
    let advised = advice.split_once("--epoch ").map(|(_, rest)| rest);
    let advised = advised.and_then(|rest| rest.split_whitespace().next());
    let advised: u64 = advised.context("no restart is advised")?.parse()?;

    // The sources may not know of an earlier restart, and the operator does.
    let epoch = advised.max(world.site.epoch.0 + 1);

    let mut validator_flags = String::new();
    for owner in world.deployment.seat_owners() {
        let label = machine::new_label(world)?;
        let disk = machine::disk_of(&label);
        let import = format!(
            "snapshot import --genesis genesis.json --data-dir {disk} {UNPACKED}/chain.snapshot"
        );
        world.site.host.require(&import).await?;

        let machine = Machine::of_site(world, &label, owner, NODE_SETTINGS)?;
        let node = machine.description();
        world.site.machines.push(machine);
        validator_flags += &format!(" --validator {node}");

        if let Some(owner) = owner {
            let endorse = as_owner(owner, &format!("endorse {node} --out {label}.json"));
            world.site.host.require(&endorse).await?;
            validator_flags += &format!(" --endorsement {label}.json");
        }
    }

    let record = format!("{}.json", world.unused_name("restart"));
    let (host, authority) = (&world.site.host, &world.site.authority);
    let machines = &world.site.machines;
    host.require(&format!(
        "snapshot restart sign {record} --data-dir {} {authority} --epoch {epoch} \
         --accept-data-loss {validator_flags}",
        machines[0].disk
    ))
    .await?;
    for owner in machines.iter().filter_map(|machine| machine.owner) {
        let approve = format!("approve-restart --file {record}");
        host.require(&as_owner(owner, &approve)).await?;
    }

    host.require(&format!(
        "registry adopt --genesis genesis.json --data-dir chain/registry {authority} \
         --restart {record}"
    ))
    .await?;
    for Machine { disk, .. } in machines {
        let apply = format!("snapshot restart apply --data-dir {disk} {record}");
        host.require(&apply).await?;
    }
    Ok(())
}
