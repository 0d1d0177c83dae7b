//! Fetches the blocks below those that this node holds: after it took over the state of a peer it has none of them.
//!
//! It votes and serves reads meanwhile. Only then does the registry count it among those that hold the history.

use std::{sync::Arc, time::Duration};

use alloy_primitives::Bytes;
use anyhow::Context;
use axolotl_chain::{Backfill, Replacement, StorageError};
use axolotl_common::{Height, PublicKey};
use axolotl_engine::sync::{add_failures, repeat_declined};
use axolotl_ledger::failures::MAX_REVERT_BYTES;
use axolotl_network::{Fault, Network, SyncBlock, limits::REQUESTS_PER_S};
use axolotl_storage::block_log::{failed_count, raw_transactions};

use crate::node::Node;

/// Interval at which it is checked whether blocks are missing.
const INTERVAL: Duration = Duration::from_secs(2);
/// Blocks that are fetched at a time; fewer, once so many were larger than [`BATCH_BYTES`]. Each batch costs three syncs.
const BLOCKS: u64 = 1_024;
/// Bytes of blocks and receipts that are held at a time, but for the last answer of a peer: they come in ascending order and are verified
/// in descending order.
const BATCH_BYTES: usize = 32 << 20;
/// Pause between two batches, in which checkpoints have the store to themselves.
const PAUSE: Duration = Duration::from_millis(50);
/// Pause before the peers are asked again when none had the blocks.
const RETRY: Duration = Duration::from_secs(5);
/// Receipts count as lost when every connected peer was asked for them in so many rounds, a minute in all: others may be away
/// for a moment.
const LOST_ROUNDS: u32 = 12;
/// Pause after a request for receipts. A peer that has lost them, or runs an earlier release, is asked block by block, and bans a
/// node that exceeds its rate.
const REQUEST_PAUSE: Duration = Duration::from_millis(10);
const _: () = assert!(REQUEST_PAUSE.as_secs_f64() * REQUESTS_PER_S > 1.5);

/// Runs until the node ends, or its disk fails.
pub(crate) async fn run(node: Arc<Node>) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let is_behind = node.sync.status().borrow().syncing;
        let (oldest, head) = (node.chain.oldest_block(), node.chain.head().height());
        // Above the head there is a block whose state was not adopted yet.
        if !is_behind && oldest <= head && oldest > node.floor() {
            fill(&node).await?;
        }
    }
}

/// Fetches all blocks that are missing.
async fn fill(node: &Node) -> anyhow::Result<()> {
    let chain = node.chain.clone();
    let begun = tokio::task::spawn_blocking(move || Backfill::new(chain)).await?;
    let mut backfill = match begun {
        Ok(backfill) => backfill,
        Err(error) if !error.is_fatal() => {
            tracing::warn!(%error, "cannot backfill older blocks until this block is repaired");
            tokio::time::sleep(RETRY).await;
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    tracing::info!(oldest = %node.chain.oldest_block(), "backfilling older blocks");
    let mut without_receipts = 0;
    // Nodes that join at the same time begin with different peers, and all share the work.
    let (mut most, mut turn) = (BLOCKS, usize::from(node.key.0[0]));
    'batches: loop {
        let lowest = node.floor();
        // A batch that begins below what any peer holds would never come, and its upper blocks would be lost with those peers.
        let held = oldest_of_peers(&node.network).filter(|held| *held < node.chain.oldest_block());
        let work = tokio::task::spawn_blocking(move || {
            let taken = backfill.take_own(lowest);
            let wanted = backfill.wanted(most, lowest.max(held.unwrap_or(lowest)));
            (backfill, taken, wanted)
        });
        let (back, taken, wanted) = work.await.context("reading older blocks panicked")?;
        backfill = back;
        if taken? {
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        let Some(wanted) = wanted else {
            break;
        };
        let (first, count) = (Height(*wanted.start()), wanted.end() - wanted.start() + 1);
        let (mut added, mut were_missing) = (false, false);
        let needs_receipts = without_receipts < LOST_ROUNDS;
        turn += 1;
        for peer in peers_with(&node.network, first, turn) {
            let blocks = match fetch(node, peer, first, count as u32, needs_receipts).await {
                Ok(blocks) => blocks,
                Err(Missed::NoAnswer) => continue,
                Err(Missed::NoReceipts) => {
                    were_missing = true;
                    continue;
                }
                Err(Missed::TooLarge(fetched)) => {
                    most = (fetched / 2).max(1);
                    continue 'batches;
                }
            };
            were_missing |= blocks.iter().any(|block| block.receipts.is_none());
            let work = tokio::task::spawn_blocking(move || {
                let outcome = backfill.add(&blocks);
                (backfill, outcome)
            });
            let (back, outcome) = work.await.context("adding older blocks panicked")?;
            backfill = back;
            match outcome {
                Ok(()) => {
                    added = true;
                    break;
                }
                Err(error @ StorageError::Repair { .. }) => {
                    tracing::warn!(%peer, %error, "a peer sent blocks that are not from this chain");
                    node.network.report(peer, Fault::InvalidBlock);
                }
                Err(error) => return Err(error.into()),
            }
        }
        without_receipts = match (added, were_missing) {
            // Those of the next blocks are probably lost as well: one more round shows it.
            (true, true) if without_receipts >= LOST_ROUNDS => LOST_ROUNDS - 1,
            (true, _) => 0,
            (false, true) => without_receipts + 1,
            // No peer gave the blocks at all.
            (false, false) => without_receipts,
        };
        tokio::time::sleep(if added { PAUSE } else { RETRY }).await;
    }
    let oldest = node.chain.oldest_block();
    if oldest <= node.floor() {
        tracing::info!(%oldest, "backfill of older blocks complete");
    }
    Ok(())
}

/// Returns the lowest block that a connected peer holds.
fn oldest_of_peers(network: &Network) -> Option<Height> {
    let peers = network.peers();
    let connected = peers.iter().filter(|peer| peer.connected);
    connected
        .filter_map(|peer| Some(peer.status.as_ref()?.oldest))
        .min()
}

/// Connected peers that hold every block from a height on. Each turn begins with the next one.
fn peers_with(network: &Network, first: Height, turn: usize) -> Vec<PublicKey> {
    let peers = network.peers();
    let holds = peers.iter().filter(|peer| {
        let status = peer.status.as_ref();
        peer.connected && status.is_some_and(|status| status.oldest <= first)
    });
    let mut holders: Vec<PublicKey> = holds.map(|peer| peer.key).collect();
    let first = turn % holders.len().max(1);
    holders.rotate_left(first);
    holders
}

/// Why a peer gave no blocks that can be used.
enum Missed {
    /// A request has no answer, or the peer does not have the blocks.
    NoAnswer,
    /// The peer lacks the receipts of a block.
    NoReceipts,
    /// So many blocks are too large to be held at a time.
    TooLarge(u64),
}

/// Asks a peer for so many blocks, with their receipts; unless `needs_receipts`, with those that it has.
async fn fetch(
    node: &Node,
    peer: PublicKey,
    first: Height,
    count: u32,
    needs_receipts: bool,
) -> Result<Vec<Replacement>, Missed> {
    let network = &node.network;
    let (mut blocks, mut bytes): (Vec<SyncBlock>, usize) = (Vec::new(), 0);
    while blocks.len() < count as usize {
        if bytes > BATCH_BYTES {
            return Err(Missed::TooLarge(blocks.len() as u64));
        }
        let next = Height(first.0 + blocks.len() as u64);
        let left = count - blocks.len() as u32;
        let more = repeat_declined(|| network.request_blocks(peer, next, left)).await;
        let more = more.ok().filter(|more| !more.is_empty());
        let more = more.ok_or(Missed::NoAnswer)?;
        bytes += more.iter().map(SyncBlock::size).sum::<usize>();
        blocks.extend(more);
    }
    let mut receipts: Vec<Option<Bytes>> = Vec::with_capacity(blocks.len());
    while let Some(block) = blocks.get(receipts.len()) {
        if raw_transactions(&block.block).is_ok_and(|all| all.is_empty()) {
            receipts.push(Some(Bytes::new()));
            continue;
        }
        let next = Height(first.0 + receipts.len() as u64);
        let left = count - receipts.len() as u32;
        let more = repeat_declined(|| network.request_receipts(peer, next, left)).await;
        let more = more.map_err(|_| Missed::NoAnswer)?;
        bytes += more.iter().map(|receipts| receipts.len()).sum::<usize>();
        // Revert data comes later, and may be many times as large.
        for receipts in &more {
            bytes += failed_count(receipts) * MAX_REVERT_BYTES;
        }
        match more.is_empty() {
            true if needs_receipts => return Err(Missed::NoReceipts),
            true => receipts.push(None),
            false => receipts.extend(more.into_iter().map(Some)),
        }
        if bytes > BATCH_BYTES && count > 1 {
            return Err(Missed::TooLarge(receipts.len() as u64));
        }
        tokio::time::sleep(REQUEST_PAUSE).await;
    }
    let whole = |(block, receipts): (SyncBlock, _)| Replacement {
        block: block.block,
        proof: block.proof,
        receipts,
        failures: None,
    };
    let mut blocks: Vec<Replacement> = blocks.into_iter().zip(receipts).map(whole).collect();
    add_failures(&node.chain, network, peer, &mut blocks)
        .await
        .map_err(|_| Missed::NoAnswer)?;
    Ok(blocks)
}
