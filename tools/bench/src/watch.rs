//! Follows the chain during a run, and finds out afterwards what became of each accepted transaction.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use alloy_primitives::B256;
use axolotl_client::json_rpc::{JsonRpc, RpcError};
use axolotl_common::{Epoch, Hash, Height, head_mark::HeadMark, registry_api::NodeSelfStatus};
use serde::Serialize;
use serde_json::json;
use tokio::{sync::watch, time::Instant};

use super::{book::Failures, load::Load, subscribers::Arrivals};

/// Receipts that are fetched and checked, at most.
const RECEIPT_SAMPLES: usize = 200;
/// Calls per request.
const BATCH: usize = 50;
/// Most blocks in one request. A busy machine decides fifty blocks in a second, and answers fewer requests that come one after
/// the other: without this the delay of the bench itself would grow, and be taken for that of the chain.
const MAX_BLOCKS: u64 = 32;
/// Most time for which a node may be behind the one that was followed.
const BEHIND: Duration = Duration::from_secs(2);
/// Pause before a node that does not answer is asked again.
const RETRY: Duration = Duration::from_millis(50);

/// The blocks of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Blocks {
    /// Blocks seen.
    pub(super) count: usize,
    /// Most transactions of the run in one.
    pub(super) transactions_max: usize,
    /// Transactions in them, of any sender.
    transactions: usize,
    /// Gas that those used.
    gas: u64,
}

impl Blocks {
    /// Returns the mean gas of a transaction.
    pub(super) fn gas_per_transaction(&self) -> f64 {
        self.gas as f64 / self.transactions.max(1) as f64
    }
}

/// Returns genesis and epoch of the chain, for the marks of its heads. Of a node of another kind they are zeros: such a
/// mark makes nobody wait.
async fn chain_of(node: &JsonRpc) -> (Hash, Epoch) {
    let status = node.get::<NodeSelfStatus>("axolotl_status", json!([]));
    let status = status.await.ok();
    let chain = status.and_then(|status| Some((status.genesis_hash?, status.epoch)));
    chain.unwrap_or((Hash([0; 32]), Epoch(0)))
}

/// Records every block from `next` on until it is stopped.
pub(super) async fn follow(
    node: JsonRpc,
    load: Arc<Load>,
    arrivals: Arc<Arrivals>,
    mut next: u64,
    poll: Duration,
    mut stop: watch::Receiver<bool>,
) -> Blocks {
    let mut blocks = Blocks::default();
    // Once another epoch governs, nodes answer at once, whether they have the block or not.
    let (genesis, epoch) = chain_of(&node).await;
    // More than one while each request finds all that it asks for.
    let mut wanted = 1;
    loop {
        let found = match wanted {
            1 => {
                let head = HeadMark::new(&genesis, epoch, Height(next));
                let block = node.next_block(head).await;
                block.map(|block| block.into_iter().collect())
            }
            _ => node.blocks(next, wanted).await,
        };
        let pause = match &found {
            Ok(found) if !found.is_empty() => Duration::ZERO,
            Ok(_) | Err(RpcError::Refused { .. }) => poll,
            Err(_) => RETRY,
        };
        let found = found.unwrap_or_default();
        wanted = match found.len() as u64 == wanted {
            true => (2 * wanted).min(MAX_BLOCKS),
            false => 1,
        };
        for block in found {
            arrivals.block(next);
            let transactions = block.transactions.iter();
            let indices = transactions.filter_map(|hash| load.plan.by_hash.get(hash).copied());
            let indices: Vec<usize> = indices.collect();
            load.include(&indices);
            blocks.count += 1;
            blocks.transactions += block.transactions.len();
            blocks.gas = blocks.gas.saturating_add(block.gas_used);
            blocks.transactions_max = blocks.transactions_max.max(indices.len());
            next += 1;
        }
        tokio::select! {
            _ = stop.wait_for(|stopped| *stopped) => return blocks,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Results of the receipts that were checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Receipts {
    /// Receipts that were checked.
    pub(super) checked: usize,
    /// Receipts that were missing, or of a transaction that failed.
    pub(super) bad: usize,
}

/// Fetches an even sample of the final transactions' receipts, in turn from each node.
pub(super) async fn check_receipts(nodes: &[JsonRpc], load: &Load) -> Receipts {
    let finals = load.book().final_ones();
    let step = finals.len().div_ceil(RECEIPT_SAMPLES).max(1);
    let hash = |index: &usize| load.plan.transactions[*index].hash;
    let sample: Vec<B256> = finals.iter().step_by(step).map(hash).collect();
    let mut receipts = Receipts::default();
    for (hashes, node) in sample.chunks(BATCH).zip(nodes.iter().cycle()) {
        receipts.checked += hashes.len();
        receipts.bad += bad_receipts(node, hashes).await;
    }
    receipts
}

/// Returns how many of these receipts a node lacks, or has of a transaction that failed. It may be some blocks behind the one
/// that was followed, and gets a while for them.
async fn bad_receipts(node: &JsonRpc, hashes: &[B256]) -> usize {
    let deadline = Instant::now() + BEHIND;
    loop {
        let found = node.receipts(hashes).await.unwrap_or_default();
        let bad = hashes.len() - found.iter().flatten().filter(|r| r.success).count();
        if bad == 0 || Instant::now() >= deadline {
            return bad;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// What became of the accepted transactions that were not final when the run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Unfinished {
    /// Still in the pool of their node.
    pub pending: usize,
    /// Dropped by it, by the reason for which it refuses them now; `accepted_again` when it accepts them.
    pub dropped: BTreeMap<String, usize>,
    /// The node does not answer.
    pub unknown: usize,
}

impl Unfinished {
    /// Returns the number of transactions.
    pub fn count(&self) -> usize {
        self.pending + self.dropped.values().sum::<usize>() + self.unknown
    }
}

/// Asks the nodes what became of accepted transactions that were seen in no block. Those that are in one after all are
/// recorded as final.
pub(super) async fn trace(nodes: &[JsonRpc], load: &Load) -> Unfinished {
    let (mut unfinished, mut dropped) = (Unfinished::default(), Failures::default());
    let mut accepted_again = 0;
    let open = load.book().unfinished();
    for (number, indices) in load.by_node(open) {
        // They were sent to this node: its pool has dropped what it no longer knows.
        let node = &nodes[number];
        for indices in indices.chunks(BATCH) {
            let hash = |index: &usize| json!([load.plan.transactions[*index].hash]);
            let hashes: Vec<_> = indices.iter().map(hash).collect();
            let Ok(answers) = node.batch("eth_getTransactionByHash", &hashes).await else {
                unfinished.unknown += indices.len();
                continue;
            };
            for (index, answer) in indices.iter().zip(answers) {
                match answer {
                    Err(_) => unfinished.unknown += 1,
                    Ok(found) if found["blockNumber"].is_string() => load.include(&[*index]),
                    Ok(found) if found.is_object() => unfinished.pending += 1,
                    Ok(_) => match load.ask_again(*index).await {
                        None => accepted_again += 1,
                        Some(RpcError::Unreachable { .. }) => unfinished.unknown += 1,
                        Some(refusal) => dropped.add(&refusal),
                    },
                }
            }
        }
    }
    unfinished.dropped = dropped.by_reason();
    if accepted_again > 0 {
        let name = "accepted_again".to_owned();
        unfinished.dropped.insert(name, accepted_again);
    }
    unfinished
}
