//! Ends a run by founding a successor: a new chain that continues the state and the heights.

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::registry_api::NodeSelfStatus;
use axolotl_tests::{Acknowledged, Dice, checks, cluster::START, load, processes::Signal, wait};
use serde_json::json;

use super::{
    super::{COMMAND, CONSENTS, kill_all_but},
    by_hand,
    deployment::{FAST_BACKFILL, Launcher, NODE_SETTINGS},
    laws::Law,
    oracle, restores,
    world::World,
};

const TEMPLATE: &str = "offsite/successor.json";
const HISTORY: &str = "offsite/history";
const SUCCESSOR_ARCHIVE: &str = "offsite/successor-archive";

/// What happens to a successor once it runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Runs,
    /// Only its archive survives: neither its home, nor its copy of the old history.
    LosesMachine,
}

/// Freezes the chain beside a spare or observer, and continues it from that node on another host.
/// Returns whether there was such a node.
pub(super) async fn found(world: &mut World, fate: Fate, dice: &mut Dice) -> anyhow::Result<bool> {
    world.site.host.note("LAST STEP: a successor is founded");
    let Some(index) = freeze(world).await? else {
        world.site.host.note("no node has all blocks");
        return Ok(false);
    };

    let outcome = Box::pin(follow_manual(world, index, fate, dice)).await;
    outcome.map_err(|error| Law::ManualWorks.broken(&format!("{error:#}")))?;
    Ok(true)
}

/// Starts the old node, and stops all else. Returns its index, unless it fails to catch up.
async fn freeze(world: &mut World) -> anyhow::Result<Option<usize>> {
    let index = match world.deployment.launcher {
        Launcher::Owners => by_hand::add_machine(world, Some(1), NODE_SETTINGS).await?,
        _ => by_hand::add_machine(world, None, &format!("ROLE=observer {NODE_SETTINGS}")).await?,
    };
    by_hand::admit(world, index, FAST_BACKFILL).await?;
    if !oracle::transfer(world, 1).await? {
        return Ok(None);
    }

    let site = &world.site;
    let old_node = &site.machines[index];
    let has_head = by_hand::reports(&site.host, old_node, |node| {
        node.is_healthy && node.height >= site.height
    });
    if !has_head.await {
        return Ok(None);
    }

    // An import executes all blocks, and the chain itself may lack its first ones.
    let backfilled = wait::until("the old blocks", START / 3, async || {
        ensure!(has_all_blocks(&old_node.client).await?);
        Ok(())
    });
    if let Err(error) = backfilled.await {
        site.host.note(&error.to_string());
        return Ok(None);
    }

    let peer_id = old_node.identity.public_key.peer_id();
    let mut spared = Vec::from_iter(site.host.shell.status().await?.nodes.into_values());
    spared.retain(|node| node.peer_id == peer_id);
    let note = format!("every process but ${} is killed", old_node.name);
    site.host.note(&note);
    kill_all_but(&site.host.shell, &spared).await?;
    Ok(Some(index))
}

async fn has_all_blocks(node: &JsonRpcClient) -> anyhow::Result<bool> {
    let status: NodeSelfStatus = node.get("axolotl_status", json!([])).await?;
    let origin = status.genesis_height;
    Ok(origin.is_history_complete(status.oldest_block))
}

async fn follow_manual(
    world: &mut World,
    index: usize,
    fate: Fate,
    dice: &mut Dice,
) -> anyhow::Result<()> {
    let host = &mut world.site.host;
    let old_node = &world.site.machines[index];
    let sender = SigningAccount::dev(0).address();
    let balance = old_node.client.balance(sender).await?;

    let reads_node = !dice.one_in(4) || fate == Fate::LosesMachine;
    let source = if reads_node {
        format!("--from-rpc {} --history {HISTORY}", old_node.client.url())
    } else {
        let disk = &old_node.disk;
        host.end(&old_node.name, Signal::TERM).await?;
        let dump = format!("snapshot dump --data-dir {disk} state.jsonl");
        host.require(&dump).await?;
        "--state state.jsonl --keep-heights".to_owned()
    };
    let import = format!("genesis import genesis.json {source} --out {TEMPLATE}");
    host.require(&import).await?;
    host.cut_power().await?;

    let old_site = world.switch_to(world.second_site()?);
    let (history, receipts) = if reads_node {
        let receipts = world.ledger.receipts_on(&old_site.line);
        let directory = world.site.host.path(HISTORY);
        (format!("HISTORY_URL={}", directory.display()), receipts)
    } else {
        (String::new(), Vec::new())
    };
    let host = &world.site.host;
    let up = format!("{history} up --detach --silent --nodes 1 --genesis {TEMPLATE}");
    if fate == Fate::LosesMachine {
        // Only a chain with a drawn origin lacks a part of its old history.
        let has_origin = world.deployment.origin.height().0 > 0;
        let waiver = if has_origin {
            "WITHOUT=old-history"
        } else {
            ""
        };
        let backup = format!("BACKUP_URL={SUCCESSOR_ARCHIVE} BACKUP_PASSWORD_FILE=pass");
        host.shell.run(&format!("{waiver} {backup} {up}")).await?;
    } else {
        host.require(&up).await?;
    }

    let gateway = &host.gateway;
    let origin = checks::origin(gateway).await?;
    ensure!(origin > old_site.height.0, "it begins at block {origin}");
    ensure!(
        gateway.balance(sender).await? == balance,
        "the state differs"
    );
    load::transact(gateway, 0, START).await?;
    check_old_receipts(gateway, &receipts).await?;

    if fate == Fate::LosesMachine {
        Box::pin(lose_machine(world, receipts)).await?;
    }
    Ok(())
}

/// Loses the successor's machine as soon as its backup is reported as complete, and restores it.
async fn lose_machine(world: &mut World, mut receipts: Vec<Acknowledged>) -> anyhow::Result<()> {
    let source = format!("{SUCCESSOR_ARCHIVE} --password-file pass");
    let host = &world.site.host;
    receipts.push(host.shell.archive_transfer(&host.gateway).await?);
    wait::until("a complete backup", COMMAND, async || {
        host.shell.run("status --check").await?;
        let verified = host.shell.json(&format!("backup verify {source}")).await?;

        // With the waiver, both checks pass before the blocks that do exist are stored.
        let history = &verified["old_history"];
        let is_pending = history["given_up"] == true && history["stored"] == json!([]);
        ensure!(!is_pending, "{history}");
        Ok(())
    })
    .await?;

    restores::lose_home(world).await?;
    let host = &world.site.host;
    host.remove(HISTORY)?;
    let restore = format!("restore {source} {CONSENTS}");
    host.shell.run(&restore).await?;

    let served = wait::until("the old receipts", START, async || {
        check_old_receipts(&host.gateway, &receipts).await
    });
    served
        .await
        .map_err(|error| Law::RestorableRestores.broken(&format!("{error:#}")))
}

async fn check_old_receipts(
    gateway: &JsonRpcClient,
    receipts: &[Acknowledged],
) -> anyhow::Result<()> {
    for receipt in receipts {
        let found = gateway.receipt(receipt.hash).await?;
        let found = found.with_context(|| format!("{receipt:?} is null"))?;
        ensure!(
            found.block_hash == receipt.block_hash,
            "{receipt:?} has moved"
        );
    }
    Ok(())
}
