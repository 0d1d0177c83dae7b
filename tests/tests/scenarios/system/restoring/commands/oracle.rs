//! Checks the laws against what the site answers and what its files hold.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{BlockRanges, Height};
use axolotl_tests::{Acknowledged, agreement, cluster::CALL, load, wait};
use serde_json::json;

use super::{
    consent, head,
    inventory::{self, copies},
    laws::Law,
    ledger::{Lineage, NodeHead, heights_of, timeline_name},
    world::{ARCHIVE, Site, World},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the check may stay green after a loss. The archiver looks at its archive every 10 s,
/// and a silent node is unhealthy after 15 s with production timers.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for a transfer on a chain that works.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a directory that is being moved to appear at its new place.
const MOVE_TIME: Duration = Duration::from_secs(2);
/// About as long as a backfill at full rate takes, with the start of its sources.
const BACKFILL_TIME: Duration = Duration::from_secs(12);
/// Time for the archiver to bring back a few hundred blocks at full rate.
const REPAIR_TIMEOUT: Duration = Duration::from_mins(1);
/// The conditions of a registry whose store may not be that of the chain.
const STORE_IN_DOUBT: [&str; 5] = [
    "take_over_needed",
    "unknown_record",
    "old_copy",
    "orphaned_data",
    "foreign_genesis",
];

/// Learns on which line the site runs, and the hashes of its new blocks. Returns `false` if the
/// site does not say, or a restore replaces it meanwhile.
pub(super) async fn observe(world: &mut World) -> anyhow::Result<bool> {
    // A command that ends during the calls below may still have changed the line.
    world.site.host.reap();
    let is_restoring = world.site.host.runs_command();

    // A gateway without nodes holds each call until its timeout.
    if !head::check(&mut world.site).await? {
        return Ok(false);
    }

    let gateway = &world.site.host.gateway;
    let read = async {
        let head = NodeHead::of(gateway).await?;
        let lineage = match head.lineage(gateway).await {
            // Damage may hide the records, but only a restore changes the line.
            Err(_) if world.site.consents.is_empty() => Lineage {
                line: world.site.line.clone(),
                bases: Vec::new(),
                validators: world.site.validators.clone(),
            },
            lineage => lineage?,
        };
        let Lineage { line, bases, .. } = &lineage;
        let mut hashes = world.ledger.fetch_hashes(gateway, line, &head).await?;
        hashes.extend(bases.iter().map(|(height, hash)| (*height, Some(*hash))));

        if is_restoring {
            let later = NodeHead::of(gateway).await?.lineage(gateway).await?;
            ensure!(later.line == *line, "the line has changed");
        }
        Ok((head, lineage, hashes))
    };
    let Ok((head, lineage, hashes)) = read.await else {
        return Ok(false);
    };

    let line = lineage.line;
    world.site.height = head.height;
    world.site.epoch = head.epoch;
    world.site.validators = lineage.validators;

    world.ledger.add_line(&line);
    world.ledger.add_hashes(&line, hashes);
    if line != world.site.line {
        consent::accept_line(world, line)?;
    }

    // What the commands that had ended have done is known now.
    let Site { host, consents, .. } = &mut world.site;
    consents.retain(|consent| host.runs(&consent.job));
    Ok(true)
}

/// Runs an action between two observations. Returns its result if both found the same line.
async fn on_one_line<T>(
    world: &mut World,
    action: impl AsyncFnOnce(&World) -> T,
) -> anyhow::Result<Option<T>> {
    if !observe(world).await? {
        return Ok(None);
    }

    let line = world.site.line.clone();
    let result = action(world).await;
    let is_unchanged = observe(world).await? && world.site.line == line;
    Ok(is_unchanged.then_some(result))
}

/// Sends transfers, and keeps their receipts. Returns whether all got one.
pub(super) async fn transfer(world: &mut World, count: usize) -> anyhow::Result<bool> {
    let send = async |world: &World| {
        let mut receipts = Vec::new();
        while receipts.len() < count
            && let Ok(receipt) = load::transact(&world.site.host.gateway, 0, TRANSFER_TIMEOUT).await
        {
            receipts.push(receipt);
        }
        receipts
    };
    let receipts = on_one_line(world, send).await?.unwrap_or_default();

    if !receipts.is_empty() {
        let blocks = heights_of(&receipts);
        world.site.host.note(&format!("receipts in {blocks}"));
    }
    for receipt in &receipts {
        world.ledger.add_receipt(&world.site.line, *receipt);
    }
    Ok(receipts.len() == count)
}

/// The blocks above the floor whose receipts the gateway does not return.
#[derive(Default)]
struct Unserved {
    null: Vec<Acknowledged>,
    in_other_block: Vec<Acknowledged>,
    error: Vec<Acknowledged>,
}

async fn ask_for_receipts(world: &World) -> anyhow::Result<Unserved> {
    let site = &world.site;
    let mut receipts = world.ledger.receipts_on(&site.line);
    receipts.retain(|receipt| receipt.block_number >= site.floor.0);
    let mut unserved = Unserved::default();
    if receipts.is_empty() {
        return Ok(unserved);
    }

    let calls = Vec::from_iter(receipts.iter().map(|receipt| json!([receipt.hash])));
    let gateway = &site.host.gateway;
    let answers = gateway.batch("eth_getTransactionReceipt", &calls).await?;

    for (receipt, answer) in receipts.into_iter().zip(answers) {
        match answer {
            Err(_) => unserved.error.push(receipt),
            Ok(found) if found.is_null() => unserved.null.push(receipt),
            Ok(found) if found["blockHash"] != json!(receipt.block_hash) => {
                unserved.in_other_block.push(receipt);
            }
            Ok(_) => {}
        }
    }
    Ok(unserved)
}

/// Checks every answer for a receipt. Returns the blocks for which the gateway gives an error, or
/// `None` if the site is down.
async fn check_receipts(world: &mut World) -> anyhow::Result<Option<BlockRanges>> {
    let Some(Ok(unserved)) = on_one_line(world, ask_for_receipts).await? else {
        return Ok(None);
    };

    if !unserved.null.is_empty() {
        let blocks = heights_of(&unserved.null);
        return Err(Law::ReceiptsStay.broken(&format!("the receipts of {blocks} are null")));
    }
    if !unserved.in_other_block.is_empty() {
        let blocks = heights_of(&unserved.in_other_block);
        return Err(Law::OneBranch.broken(&format!("the receipts of {blocks} have other blocks")));
    }
    Ok(Some(heights_of(&unserved.error)))
}

/// Checks that no node that was started by hand has a block that the chain does not have.
async fn check_machines(world: &World) -> anyhow::Result<()> {
    for machine in &world.site.machines {
        let Ok(node) = NodeHead::of(&machine.client).await else {
            continue;
        };

        let expected = world.ledger.hash_on(&world.site.line, node.height);
        if expected.is_some_and(|expected| expected != node.head) {
            let evidence = format!("{} has another block {}", machine.label, node.height);
            return Err(Law::OneBranch.broken(&evidence));
        }
    }
    Ok(())
}

/// Checks that no two timelines in the archive have one number.
fn check_numbers(world: &World) -> anyhow::Result<()> {
    let objects = inventory::objects_in(&world.site.host, ARCHIVE);
    let timelines = objects
        .iter()
        .filter_map(|one| one.timeline()?.split_once('-'));

    let mut records = BTreeMap::new();
    for (number, record) in timelines {
        if *records.entry(number).or_insert(record) != record {
            return Err(Law::OneBranch.broken(&format!("the archive has two timelines {number}")));
        }
    }
    Ok(())
}

/// Checks that every block with a receipt that had a copy at the last check still has one.
async fn check_copies(world: &mut World) -> anyhow::Result<()> {
    let vanished = |world: &World, now: &[inventory::Holder]| {
        let (line, ledger) = (&world.site.line, &world.ledger);
        let intact = world.last_inventory.iter().filter(|one| !one.is_damaged);
        let before = copies(intact, line, ledger);
        let wanted = before
            .held_blocks()
            .intersection(&ledger.blocks_with_receipts(line));

        let gone = copies(now, line, ledger).missing(&wanted);
        let holders = Vec::from_iter(before.holders_of_any(&gone).copied());
        (!gone.is_empty()).then(|| format!("{gone} are gone from {}", holders.join(", ")))
    };

    let mut now = inventory::take(world);
    if vanished(world, &now).is_some() {
        wait::span(MOVE_TIME).await;
        now = inventory::take(world);
    }
    if let Some(evidence) = vanished(world, &now) {
        return Err(Law::LastCopyStays.broken(&evidence));
    }

    let packs = now
        .iter()
        .filter(|one| one.is_in(&format!("{ARCHIVE}/packs")));
    let packs = packs.map(|pack| (pack.path.clone(), pack.clone()));
    world.archive.packs.extend(packs);
    world.last_inventory = now;
    Ok(())
}

/// Returns a reason for which `status --check --strict` must fail, with the law that demands it.
async fn reason_to_be_red(world: &mut World) -> anyhow::Result<Option<(Law, String)>> {
    let Some(unserved) = check_receipts(world).await? else {
        return Ok(None);
    };
    if !unserved.is_empty() {
        let reason = format!("the receipts of {unserved} are not served");
        return Ok(Some((Law::ServedOrRed, reason)));
    }

    let timeline = timeline_name(&world.site.line);
    let mark = format!("{ARCHIVE}/disowned/{timeline}.age");
    let reason = format!("restores skip the site's timeline {timeline}, which is disowned");
    let is_disowned = world.site.host.path(&mark).exists();
    Ok(is_disowned.then_some((Law::RestorableRestores, reason)))
}

/// Checks that the site either has no reason to fail its check, or fails it in time.
async fn check_status(world: &mut World) -> anyhow::Result<()> {
    let started = Instant::now();
    while let Some((law, reason)) = reason_to_be_red(world).await? {
        let status = world.site.host.poll("status --check --strict").await?;
        if !status.succeeded {
            world.site.host.note(&format!("{reason}; the check is red"));
            return Ok(());
        }

        if started.elapsed() > DETECTION_TIMEOUT {
            return Err(law.broken(&format!(
                "{reason}, and the check passes:\n{}",
                status.stdout
            )));
        }
        wait::span(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Checks that the registry soon says what the nodes do, unless it reports that it may not know.
///
/// The run goes on after a difference, since it may lead to a worse fault.
async fn check_registry(world: &mut World) {
    if world.false_report.is_some() {
        return;
    }

    let agreed = wait::until_polling("agreement", DETECTION_TIMEOUT, POLL_INTERVAL, async || {
        let Ok(status) = world.site.host.shell.status().await else {
            return Ok(());
        };
        let mut conditions = status.health_conditions.iter();
        let admits_doubt = conditions.any(|one| STORE_IN_DOUBT.contains(&one.code.as_str()));
        if admits_doubt {
            return Ok(());
        }
        agreement::check(&status, |url| JsonRpcClient::new(url, CALL)).await
    });

    if let Err(error) = agreed.await {
        let broken = Law::RegistryAgrees.broken(&error.to_string());
        world.site.host.note(&broken.to_string());
        world.false_report = Some(broken);
    }
}

/// Checks the laws that need no restore. A site that is down breaks none of them by that.
pub(super) async fn check(world: &mut World) -> anyhow::Result<()> {
    let is_up = observe(world).await?;
    check_copies(world).await?;
    check_numbers(world)?;
    if is_up {
        check_status(world).await?;
    }
    check_registry(world).await;
    check_machines(world).await
}

/// Lets time pass, in which clients go on asking for their receipts.
pub(super) async fn watch(world: &mut World, span: Duration) -> anyhow::Result<()> {
    println!("sleep {}", span.as_secs());
    let started = Instant::now();
    while started.elapsed() < span {
        check_receipts(world).await?;
        check_machines(world).await?;
        wait::span(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Gives old blocks time to return. A check that is red only while some of them do must not hide
/// that the others are given up.
pub(super) async fn await_history(world: &mut World) -> anyhow::Result<()> {
    let started = Instant::now();
    while started.elapsed() < BACKFILL_TIME
        && let Some(unserved) = check_receipts(world).await?
        && !unserved.is_empty()
    {
        wait::span(POLL_INTERVAL).await;
    }
    check_status(world).await
}

/// Checks that the blocks of an intact archive return without a command. For those, a red check is
/// not enough: the archiver serves them by itself.
pub(super) async fn check_archive_repairs(world: &mut World) -> anyhow::Result<()> {
    let started = Instant::now();
    while !world.archive.is_damaged
        && let Some(unserved) = check_receipts(world).await?
        && let Some(highest) = unserved.last()
    {
        let holders = inventory::take(world);
        let archived = holders.iter().filter(|holder| holder.is_in(ARCHIVE));
        let running = holders.iter().filter(|holder| holder.is_in("chain/nodes"));
        let (line, ledger) = (&world.site.line, &world.ledger);

        // A block is proven by the one above it, so the archive must reach up to a node's blocks.
        let in_archive = copies(archived, line, ledger)
            .held_blocks()
            .range_containing(highest);
        let on_nodes = copies(running, line, ledger).held_blocks();
        let can_return = in_archive.is_some_and(|run| on_nodes.contains(Height(run.end() + 1)));
        if !can_return {
            break;
        }

        if started.elapsed() > REPAIR_TIMEOUT {
            let evidence = format!("the archive holds block {highest}, and does not bring it back");
            return Err(Law::ServedOrRed.broken(&evidence));
        }
        wait::span(4 * POLL_INTERVAL).await;
    }
    Ok(())
}
