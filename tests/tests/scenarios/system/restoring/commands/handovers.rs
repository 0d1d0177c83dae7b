//! Steps in which seats pass to new validators, or are about to.

use std::time::Duration;

use anyhow::ensure;
use axolotl_common::registry_api::{NodeStatus, RuntimeInfo};
use axolotl_tests::{
    Dice,
    processes::{self, Signal},
    wait,
};

use super::{by_hand, deployment::Launcher, managed, oracle, world::World};

/// Time for the registry to create a successor. It needs none if it has a spare.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(15);
/// About as long as a successor takes to fetch the state.
const SYNC_TIME: Duration = Duration::from_secs(1);
/// Time for a successor to register, and for the gateway to find it and to judge its head.
const OUTAGE_TIME: Duration = Duration::from_secs(14);

/// Gives a validator's seat to a new node.
pub(super) async fn replace(
    world: &mut World,
    validator: &NodeStatus,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    match world.deployment.launcher {
        Launcher::Up => managed::replace_validator(world, validator, dice).await,
        _ => by_hand::replace_validator(world, validator, dice).await,
    }
}

pub(super) async fn replace_any(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let voters = world.site.voters().await;
    if voters.is_empty() {
        return Ok(());
    }
    replace(world, &dice.pick(&voters), dice).await
}

/// Stops all validators while successors start, which may then have no block and no peer.
pub(super) async fn interrupt(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    let mut voters = world.site.voters().await;
    if voters.is_empty() {
        return Ok(());
    }
    dice.shuffle(&mut voters);

    match world.deployment.launcher {
        Launcher::Up => interrupt_managed(world, &voters, dice).await,
        _ => interrupt_by_hand(world, &voters, dice).await,
    }
}

async fn interrupt_managed(
    world: &mut World,
    voters: &[NodeStatus],
    dice: &mut Dice,
) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    let known_nodes = host.list("chain/nodes");
    let (first, rest) = voters.split_at(voters.len() / 2);
    if first.is_empty() {
        host.start_command(&format!("nodes drain {} --yes --no-wait", rest[0].id))?;
    }
    stop_at_once(first);

    let created = wait::until_polling("a successor", SUCCESSOR_TIMEOUT, wait::POLL, async || {
        let nodes = host.list("chain/nodes");
        ensure!(nodes.iter().any(|node| !known_nodes.contains(node)));
        Ok(())
    });
    if let Err(error) = created.await {
        host.note(&error.to_string());
    }
    if dice.one_in(3) {
        wait::span(dice.moment(SYNC_TIME)).await;
    }
    stop_at_once(rest);
    oracle::watch(world, OUTAGE_TIME).await?;

    for voter in voters {
        let start = format!("nodes start {} --no-wait", voter.id);
        world.site.host.attempt(&start).await?;
    }
    Ok(())
}

/// Stops managed nodes gracefully, so that the registry does not start them again.
fn stop_at_once(nodes: &[NodeStatus]) {
    for node in nodes {
        if let Some(RuntimeInfo::Process { pid }) = node.runtime {
            println!("kill {pid}    # {}", node.id);
            // It fails only if the process has exited.
            let _ = processes::signal(pid, Signal::TERM);
        }
    }
}

/// Leaves the validators off. The operator starts them when clients complain.
async fn interrupt_by_hand(
    world: &mut World,
    voters: &[NodeStatus],
    dice: &mut Dice,
) -> anyhow::Result<()> {
    let site = &mut world.site;
    let indices = Vec::from_iter(voters.iter().filter_map(|voter| site.machine_of(voter)));
    for index in &indices {
        let signal = dice.pick(&[Signal::TERM, Signal::KILL]);
        site.host.end(&site.machines[*index].name, signal).await?;
    }

    for index in indices.into_iter().take(dice.pick(&[1, 2])) {
        let owner = world.site.machines[index].owner;
        by_hand::add_successor(world, owner, dice).await?;
    }
    oracle::watch(world, OUTAGE_TIME).await
}
