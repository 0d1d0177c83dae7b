//! Steps on a chain whose operator starts each node, as on several machines.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_chain::MIN_RETAINED_BLOCKS;
use axolotl_common::registry_api::{NodeState, NodeStatus, Role};
use axolotl_tests::{Dice, cluster::START, load, processes::Signal, wait};

use super::{
    deployment::{FAST_BACKFILL, Launcher, NODE_SETTINGS},
    governance,
    host::Host,
    machine::{self, Machine, as_owner},
    old_machines, oracle, past, steps,
    world::World,
};

/// Time for a node that has stopped to have an effect.
const EFFECT_TIME: Duration = Duration::from_secs(12);

/// Creates the disk of a new machine; returns its index.
pub(super) async fn add_machine(
    world: &mut World,
    owner: Option<usize>,
    settings: &str,
) -> anyhow::Result<usize> {
    let label = machine::new_label(world)?;
    let disk = machine::disk_of(&label);
    let line = format!("keys init --node-id {label} --data-dir {disk} --json");
    world.site.host.require(&line).await?;

    let machine = Machine::of_site(world, &label, owner, settings)?;
    world.site.machines.push(machine);
    Ok(world.site.machines.len() - 1)
}

/// Starts the registry and the gateway, unless they run.
pub(super) async fn start_services(world: &mut World) -> anyhow::Result<()> {
    let deployment = world.deployment;
    let host = &mut world.site.host;
    host.reap();

    if !host.runs("registry") {
        let line = format!(
            "RUNTIME=none MIN_NODES=1 GENESIS_NODES={} GENESIS_TEMPLATE_FILE={} \
             DATA_DIR=chain/registry PORT={} {} WITHOUT=backup,old-history,byzantine-model registry serve",
            deployment.validators,
            past::TEMPLATE,
            host.shell.0.ports().registry,
            deployment.backup_variables()
        );
        host.start_service("registry", &line)?;

        // The nodes need the token that it writes. A damaged registry exits instead.
        let answers = wait::until("the registry", START / 2, || host.shell.status()).await;
        if let Err(error) = answers {
            host.note(&error.to_string());
        }
    }
    if !host.runs("gateway") {
        let line = format!("REGISTRY_URL={} gateway", host.shell.0.registry_url());
        host.start_service("gateway", &line)?;
    }
    Ok(())
}

/// Starts the registry, the gateway and the nodes in service, unless they run.
pub(super) async fn start_all(world: &mut World, backfill: &str) -> anyhow::Result<()> {
    // After a restore that has failed, the registry would create another chain.
    if world.site.machines.is_empty() {
        return Ok(());
    }
    start_services(world).await?;

    let host = &mut world.site.host;
    let mut machines = world.site.machines.iter();
    machines.try_for_each(|machine| machine.start(host, backfill))
}

/// Waits until the registry reports something of a machine; returns whether it did. After damage,
/// it may never do so.
pub(super) async fn reports(
    host: &Host,
    machine: &Machine,
    holds: impl Fn(&NodeStatus) -> bool,
) -> bool {
    let peer_id = machine.identity.public_key.peer_id();
    let reported = wait::until(&machine.label, START, async || {
        let status = host.shell.status().await?;
        let node = status.nodes.values().find(|node| node.peer_id == peer_id);
        let node = node.context("it is not registered")?;
        ensure!(
            holds(node),
            "{:?}, {:?}, {:?}",
            node.role,
            node.state_explanation,
            status.planned_work
        );
        Ok(())
    });

    let outcome = reported.await;
    outcome
        .inspect_err(|error| host.note(&error.to_string()))
        .is_ok()
}

/// Starts a new machine, and has it endorsed or approved.
pub(super) async fn admit(world: &mut World, index: usize, backfill: &str) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    let machine = &world.site.machines[index];

    if let Some(owner) = machine.owner {
        let endorse = format!("endorse {}", machine.description());
        host.attempt(&as_owner(owner, &endorse)).await?;
        return machine.start(host, backfill);
    }

    machine.start(host, backfill)?;
    reports(host, machine, |_| true).await;
    let approve = format!("nodes approve {}", machine.label);
    host.attempt(&approve).await.map(drop)
}

/// Starts the first validators.
pub(super) async fn create(world: &mut World) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    host.registry_access = format!(
        "REGISTRY_URL={} ADMIN_TOKEN_FILE=chain/registry/admin_token",
        host.shell.0.registry_url()
    );

    let mut owner_flags = String::new();
    for owner in world.deployment.seat_owners() {
        let index = add_machine(world, owner, NODE_SETTINGS).await?;
        let Some(owner) = owner else {
            continue;
        };

        let line = format!("owner new-key org{owner}.key");
        let owner_key = governance::new_key(&world.site.host, &line).await?;
        let node_key = &world.site.machines[index].identity.public_key;
        owner_flags += &format!(" --owner org{owner},{owner_key},{node_key}");
    }
    if !owner_flags.is_empty() {
        owner_flags += " --fault-model crash";
    }
    past::write_template(world, &owner_flags).await?;
    if world.deployment.raises_oldest_release {
        let machines = world.site.machines.iter();
        let labels = Vec::from_iter(machines.map(|machine| machine.label.clone()));
        past::found_unraised(world, &labels).await?;
    }

    start_all(world, FAST_BACKFILL).await?;
    if world.deployment.launcher != Launcher::Owners {
        for index in 0..world.site.machines.len() {
            admit(world, index, FAST_BACKFILL).await?;
        }
    }
    ensure!(steps::await_service(world, START).await?, "no chain");

    let host = &world.site.host;
    host.copy("chain/registry/authority_key", &world.site.authority.key)?;
    if world.deployment.launcher == Launcher::MixedRetention {
        add_full_observer(world).await?;
    }
    Ok(())
}

/// Makes the chain longer than new validators will keep, and adds an observer that keeps it all.
async fn add_full_observer(world: &mut World) -> anyhow::Result<()> {
    oracle::transfer(world, 10).await?;

    // No node keeps fewer blocks than this, so only a longer chain has some that a validator lacks.
    // The gateway would hold each request for a receipt for a quarter of a second.
    let node = &world.site.machines[0].client;
    let goal = node.block_number().await? + MIN_RETAINED_BLOCKS;
    world
        .site
        .host
        .note(&format!("transfers up to block {goal}"));
    while load::transact(node, 1, START).await?.block_number < goal {}

    let observer = add_machine(world, None, "ROLE=observer").await?;
    admit(world, observer, FAST_BACKFILL).await?;

    let origin = world.deployment.origin;
    let is_full = |node: &NodeStatus| {
        node.height.0 >= goal && origin.is_history_complete(node.oldest_held_block)
    };
    reports(&world.site.host, &world.site.machines[observer], is_full).await;
    Ok(())
}

/// Starts a machine that may take the seat of an owner's validator; returns its index.
pub(super) async fn add_successor(
    world: &mut World,
    owner: Option<usize>,
    dice: &mut Dice,
) -> anyhow::Result<usize> {
    let (settings, backfill) = match world.deployment.launcher {
        Launcher::MixedRetention => (
            format!("HISTORY_BLOCKS={MIN_RETAINED_BLOCKS}"),
            FAST_BACKFILL,
        ),
        _ => (
            NODE_SETTINGS.to_owned(),
            world.deployment.draw_backfill(dice),
        ),
    };

    let index = add_machine(world, owner, &settings).await?;
    admit(world, index, backfill).await?;
    Ok(index)
}

/// Replaces a validator, switches its machine off, and mostly bars its key.
pub(super) async fn replace_validator(
    world: &mut World,
    validator: &NodeStatus,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    let Some(old) = world.site.machine_of(validator) else {
        return Ok(());
    };

    // The machine mostly returns from a snapshot, in which it still has its seat.
    old_machines::keep(world, validator).await?;
    oracle::transfer(world, 2).await?;

    let new = add_successor(world, world.site.machines[old].owner, dice).await?;
    let host = &mut world.site.host;
    let machines = &world.site.machines;
    if !reports(host, &machines[new], |node| node.role == Role::Standby).await {
        return Ok(());
    }

    let label = &validator.id;
    host.attempt(&format!("nodes drain {label} --yes --no-wait"))
        .await?;

    // The node runs on until others have its blocks. The operator does not wait for a slow backfill.
    let is_slow = world.deployment.is_throttled;
    let has_left = |node: &NodeStatus| {
        node.role != Role::Validator && (is_slow || node.state == NodeState::Stopped)
    };
    if !reports(host, &machines[old], has_left).await {
        return Ok(());
    }

    let machine = world.site.machines.remove(old);
    world.site.host.end(&machine.name, Signal::KILL).await?;
    if dice.one_in(5) {
        old_machines::keep(world, validator).await?;
    }

    let remove = format!("nodes remove {label} --yes --timeout 5s");
    let commands = match machine.owner {
        _ if dice.one_in(5) => vec![remove],
        Some(owner) => {
            let revoke = format!("revoke {}", machine.identity.public_key);
            vec![as_owner(owner, &revoke)]
        }
        None => vec![format!("nodes revoke {label}"), remove],
    };
    for command in commands {
        world.site.host.attempt(&command).await?;
    }
    Ok(())
}

/// Stops any node that runs, and leaves it off for a while.
pub(super) async fn stop_node(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    let names = world.site.machines.iter().map(|machine| &machine.name);
    let running = Vec::from_iter(names.filter(|name| host.runs(name)));
    if running.is_empty() {
        return Ok(());
    }

    let name = dice.pick(&running);
    host.end(name, dice.pick(&[Signal::TERM, Signal::KILL]))
        .await?;
    oracle::watch(world, EFFECT_TIME).await
}
