//! Gives a new chain a past, with the program under test.
//!
//! On a young chain the genesis still tells the truth about validators, parameters and forks, and
//! every node has every state. That hides the code that relies on it.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{NodeSelfStatus, NodeStatus};
use axolotl_tests::{
    Dice,
    cluster::{CALL, START},
    files, load, unraised, wait,
};
use serde_json::{Value, json};

use super::{governance, handovers, machine, oracle, storage, world::World};

pub(super) const TEMPLATE: &str = "template.json";
/// More blocks than the nodes keep states of. At one block a second, their backfill outlasts a run.
const BLOCKS: usize = 130;
/// Every check asks for each receipt that the ledger has, so it gets only some.
const BLOCKS_PER_RECEIPT: usize = 5;

/// Writes the template of a chain without Osaka, which makes a block for each transfer at once.
pub(super) async fn write_template(world: &World, owner_flags: &str) -> anyhow::Result<()> {
    let host = &world.site.host;
    host.require(&format!(
        "genesis template --dev --chain-id 4242 --out {TEMPLATE} --min-block-interval 5ms \
         --empty-block-interval 1s {owner_flags}"
    ))
    .await?;

    let mut template: Value = serde_json::from_slice(&fs::read(host.path(TEMPLATE))?)?;
    files::remove_osaka(&mut template);
    files::set_origin(&mut template, world.deployment.origin.height().0);
    if world.deployment.raises_oldest_release {
        // Development mode needs an oldest release.
        template["axolotl"]["developmentMode"] = json!(false);
    }

    host.note("remove osakaTime from it, and give it the deployment's origin");
    Ok(fs::write(host.path(TEMPLATE), template.to_string())?)
}

/// Creates the registry's store for the template's chain, but without an oldest release. The disks
/// of these validators must have their keys.
pub(super) async fn found_unraised(world: &World, labels: &[String]) -> anyhow::Result<()> {
    let host = &world.site.host;
    let with_disk = |label: &String| (label.clone(), host.path(&machine::disk_of(label)));
    let validators = Vec::from_iter(labels.iter().map(with_disk));

    host.note("make a genesis without oldestRelease from it, and have the registry adopt that");
    unraised::found(
        &host.path(TEMPLATE),
        &validators,
        &host.path("chain/registry"),
    )
    .await
}

/// Makes blocks until the first states expire, replaces every validator, changes parameters, and
/// schedules a fork.
pub(super) async fn prepare(world: &mut World, dice: &mut Dice) -> anyhow::Result<()> {
    world.site.host.note("THE PAST");
    let founders = await_voters(world, &[]).await?;
    let founder = founders.first().context("no validator")?;
    let genesis = format!("{}/genesis.json", machine::disk_of(founder.id.as_str()));
    world.site.host.copy(&genesis, "genesis.json")?;

    make_blocks(world, founder).await?;

    // The backup also brings a checkpoint forward, without which a successor executes every block.
    storage::back_up(world, storage::Writer::OLD, None).await?;

    for (index, founder) in founders.iter().enumerate() {
        handovers::replace(world, founder, dice).await?;
        await_voters(world, &founders[..=index]).await?;
    }
    await_expiry(world).await?;

    if world.deployment.raises_oldest_release {
        let is_raised = governance::set_params(world, "oldest-release=0.7").await?;
        ensure!(is_raised, "the oldest release does not rise");
    }
    let values = governance::draw_values(dice).join(" ");
    let are_set = governance::set_params(world, &values).await?;
    ensure!(are_set, "the parameters do not change");

    oracle::observe(world).await?;
    let is_scheduled = governance::change_fork(world, dice).await?;
    ensure!(is_scheduled, "the fork is not scheduled");

    if world.deployment.has_appointed_registry {
        let has_taken_over = governance::appoint_registry(world).await?;
        ensure!(has_taken_over, "the appointed registry does not take over");
    }
    Ok(())
}

/// Waits until every seat votes, and none of them belongs to a node that was `replaced`.
async fn await_voters(world: &World, replaced: &[NodeStatus]) -> anyhow::Result<Vec<NodeStatus>> {
    wait::until("every seat to vote", START, async || {
        let mut voters = world.site.voters().await;
        voters.retain(|voter| replaced.iter().all(|old| old.peer_id != voter.peer_id));
        ensure!(voters.len() == world.deployment.validators, "{voters:?}");
        Ok(voters)
    })
    .await
}

async fn make_blocks(world: &mut World, validator: &NodeStatus) -> anyhow::Result<()> {
    // The gateway would hold each request for a receipt for a quarter of a second.
    let node = JsonRpcClient::new(&validator.rpc_url, CALL)?;
    world.site.host.note(&format!("{BLOCKS} transfers"));

    for number in 0..BLOCKS {
        let receipt = load::transact(&node, 1, START).await?;
        if number % BLOCKS_PER_RECEIPT == 0 {
            world.ledger.add_receipt(&world.site.line, receipt);
        }
    }
    Ok(())
}

/// Waits until no validator has the state of the genesis. One that has executed the old blocks,
/// instead of copying the state, drops their states at its next checkpoint.
async fn await_expiry(world: &World) -> anyhow::Result<()> {
    for voter in await_voters(world, &[]).await? {
        let node = JsonRpcClient::new(&voter.rpc_url, CALL)?;
        wait::until("the first state to expire", 2 * START, async || {
            let status: NodeSelfStatus = node.get("axolotl_status", json!([])).await?;
            let has_expired = status.oldest_state_height > world.deployment.origin.height();
            ensure!(has_expired, "{} has it", voter.id);
            Ok(())
        })
        .await?;
    }
    Ok(())
}
