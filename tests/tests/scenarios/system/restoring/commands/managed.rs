//! Steps on a chain of `axolotl up`.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{NodeStatus, RuntimeInfo};
use axolotl_tests::{
    Dice,
    cluster::START,
    followers::genesis_hash,
    ports::free_port,
    processes::{self, Signal},
};

use super::{
    deployment::NODE_SETTINGS, machine, old_machines, oracle, past, request::Request, restores,
    steps, storage, world::World,
};

/// The name of the follower's job and data directory.
pub(super) const FOLLOWER: &str = "follower";

/// Starts the first validators. A chain that is to lack its first blocks is not archived yet.
pub(super) async fn create(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let deployment = world.deployment;
    if deployment.lacks_first_blocks {
        world.deployment = deployment.without_archive();
    }

    past::write_template(world, "").await?;
    if deployment.raises_oldest_release {
        let labels = create_founder_disks(world).await?;
        past::found_unraised(world, &labels).await?;
    }

    let line = format!(
        "{} {} {NODE_SETTINGS} up --detach --silent --genesis {} --nodes {}",
        world.deployment.backup_variables(),
        deployment.draw_backfill(dice),
        past::TEMPLATE,
        deployment.validators
    );
    world.site.host.require(&line).await?;
    if !deployment.lacks_first_blocks {
        return Ok(());
    }

    ensure!(steps::await_service(world, START).await?, "no chain");
    ensure!(oracle::transfer(world, 2).await?, "the new chain is stuck");
    storage::back_up(world, storage::Writer::OLD_STATE_ONLY, None).await?;
    let state = world.backups.last().context("no backup")?.path.clone();
    restores::lose_home(world).await?;

    world.deployment = deployment;
    restores::run_to_end(world, &Request::plain(Some(state.clone())), dice).await?;
    world.site.last_restore = None;
    world.site.host.remove(&state)
}

/// Creates the keys of the first validators where the registry will start them. Returns the labels.
async fn create_founder_disks(world: &World) -> anyhow::Result<Vec<String>> {
    let host = &world.site.host;
    let labels =
        Vec::from_iter((1..=world.deployment.validators).map(|number| format!("node{number}")));
    for label in &labels {
        fs::create_dir_all(host.path(&format!("chain/nodes/{label}")))?;
        let disk = machine::disk_of(label);
        host.require(&format!("keys init --node-id {label} --data-dir {disk}"))
            .await?;
    }
    Ok(labels)
}

/// Starts whatever does not run. That may fail, as after damage.
pub(super) async fn up(world: &World, backfill: &str) -> anyhow::Result<()> {
    // In an empty home, the command would create another chain.
    let host = &world.site.host;
    if host.list("chain/registry/store").is_empty() {
        return Ok(());
    }

    let backup = world.deployment.backup_variables();
    let line = format!("{backup} {backfill} {NODE_SETTINGS} up --detach --silent --timeout 15s");
    host.attempt(&line).await.map(drop)
}

/// Starts the follower, if the deployment has one: with its data, or as a new one.
pub(super) async fn start_follower(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    if !world.deployment.has_follower || host.runs(FOLLOWER) {
        return Ok(());
    }
    let Ok(genesis) = genesis_hash(&host.gateway).await else {
        return Ok(());
    };

    if dice.one_in(2) {
        host.remove(FOLLOWER)?;
        world.last_inventory.clear();
    }
    let line = format!(
        "DATA_DIR={FOLLOWER} FOLLOW={} GENESIS_HASH={genesis} RPC_PORT={} HTTP_PORT={} {} \
         {NODE_SETTINGS} node",
        host.gateway.url(),
        free_port()?,
        free_port()?,
        world.deployment.draw_backfill(dice)
    );
    host.start_service(FOLLOWER, &line)
}

/// Drains a validator, and mostly removes it.
pub(super) async fn replace_validator(
    world: &mut World,
    validator: &NodeStatus,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    old_machines::keep(world, validator).await?;
    oracle::transfer(world, 2).await?;

    let (host, label) = (&world.site.host, &validator.id);
    let drain = format!("nodes drain {label} --yes --timeout 12s");
    if host.attempt(&drain).await?.succeeded && !dice.one_in(3) {
        let remove = format!("nodes remove {label} --yes --timeout 8s");
        host.attempt(&remove).await?;
    }
    Ok(())
}

/// Stops, kills, drains or removes one of the registry's nodes.
pub(super) async fn stop_node(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let host = &world.site.host;
    let Ok(status) = host.shell.status().await else {
        return Ok(());
    };
    let running = status.nodes.values().filter_map(|node| match node.runtime {
        Some(RuntimeInfo::Process { pid }) if node.is_healthy => Some((&node.id, pid)),
        _ => None,
    });
    let running = Vec::from_iter(running);
    if running.is_empty() {
        return Ok(());
    }

    let (label, pid) = dice.pick(&running);
    if dice.one_in(3) {
        let signal = dice.pick(&[Signal::TERM, Signal::KILL]);
        println!("kill -{} {pid}    # {label}", signal.as_raw());
        // It fails only if the process has exited.
        let _ = processes::signal(pid, signal);
    } else {
        let verb = dice.pick(&["drain", "remove"]);
        let line = format!("nodes {verb} {label} --yes --timeout 8s");
        host.attempt(&line).await?;
    }
    oracle::watch(world, Duration::from_secs(dice.below(4))).await
}

/// Returns the labels of the replaced nodes whose data the registry keeps.
pub(super) async fn kept_data(world: &World) -> Vec<String> {
    let status = world.site.host.shell.status().await;
    let kept = status
        .into_iter()
        .flat_map(|status| status.removed_nodes_kept_data);
    kept.map(|data| data.node.to_string()).collect()
}

pub(super) async fn prune(world: &World) -> anyhow::Result<()> {
    for label in kept_data(world).await {
        let line = format!("nodes prune {label} --yes --timeout 5s");
        world.site.host.attempt(&line).await?;
    }
    Ok(())
}
