//! Follows the chain during a run, and afterwards finds out what became of accepted transactions.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use alloy_primitives::B256;
use axolotl_client::json_rpc::{JsonRpcClient, RpcError};
use axolotl_common::{Epoch, Hash, Height, head_mark::HeadMark, registry_api::NodeSelfStatus};
use serde::Serialize;
use serde_json::json;
use tokio::{sync::watch, time::Instant};

use super::{book::FailureCounts, load::RunningLoad, subscribers::BlockArrivals};

/// Receipts that are fetched and checked, at most.
const MAX_RECEIPT_SAMPLES: usize = 200;
/// Calls per request.
const CALLS_PER_REQUEST: usize = 50;
/// Most blocks in one request. A busy machine decides fifty blocks per second, but answers fewer
/// sequential requests. With one block per request, the bench would fall ever further behind, and
/// its delay would be mistaken for the chain's latency.
const MAX_BLOCKS_PER_REQUEST: u64 = 32;
/// Most time for which a node may be behind the one that was followed.
const MAX_NODE_LAG: Duration = Duration::from_secs(2);
/// Pause before a node that does not answer is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The blocks of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BlockStats {
    /// Blocks seen.
    pub(super) block_count: usize,
    /// Most transactions of the run in one block.
    pub(super) max_run_transactions_per_block: usize,
    /// Transactions in these blocks, from any sender.
    total_transactions: usize,
    /// Gas used by these blocks.
    total_gas_used: u64,
}

impl BlockStats {
    /// Returns the mean gas of a transaction.
    pub(super) fn gas_per_transaction(&self) -> f64 {
        self.total_gas_used as f64 / self.total_transactions.max(1) as f64
    }
}

/// Returns the genesis hash and epoch that a [`HeadMark`] needs to make a node wait for a block.
/// Returns zeros if the node is not an Axolotl node; no node waits for such a mark.
async fn genesis_and_epoch(node: &JsonRpcClient) -> (Hash, Epoch) {
    node.get::<NodeSelfStatus>("axolotl_status", json!([]))
        .await
        .ok()
        .and_then(|status| Some((status.genesis_hash?, status.epoch)))
        .unwrap_or((Hash([0; 32]), Epoch(0)))
}

/// Records every block from `next_height` on, until `stop` is set.
pub(super) async fn follow(
    node: JsonRpcClient,
    load: Arc<RunningLoad>,
    arrivals: Arc<BlockArrivals>,
    mut next_height: u64,
    poll_interval: Duration,
    mut stop: watch::Receiver<bool>,
) -> BlockStats {
    let mut blocks = BlockStats::default();
    // The epoch is read only once. After it changes, nodes answer at once instead of waiting for
    // the requested block.
    let (genesis, epoch) = genesis_and_epoch(&node).await;

    // The number of blocks to request. It doubles as long as each request gets all its blocks.
    let mut blocks_to_request = 1;
    loop {
        let found = match blocks_to_request {
            1 => {
                let head = HeadMark::new(&genesis, epoch, Height(next_height));
                let block = node.next_block(head).await;
                block.map(|block| block.into_iter().collect())
            }
            _ => node.blocks(next_height, blocks_to_request).await,
        };
        let pause = match &found {
            Ok(found) if !found.is_empty() => Duration::ZERO,
            Ok(_) | Err(RpcError::Refused { .. }) => poll_interval,
            Err(_) => RETRY_INTERVAL,
        };

        let found = found.unwrap_or_default();
        let may_be_behind = found.len() as u64 == blocks_to_request;
        blocks_to_request = if may_be_behind {
            (2 * blocks_to_request).min(MAX_BLOCKS_PER_REQUEST)
        } else {
            1
        };

        for block in found {
            arrivals.record_block(next_height);
            let indices: Vec<usize> = block
                .transaction_hashes
                .iter()
                .filter_map(|hash| load.plan.index_by_hash.get(hash).copied())
                .collect();
            load.include(&indices);

            blocks.block_count += 1;
            blocks.total_transactions += block.transaction_hashes.len();
            blocks.total_gas_used = blocks.total_gas_used.saturating_add(block.gas_used);
            blocks.max_run_transactions_per_block =
                blocks.max_run_transactions_per_block.max(indices.len());
            next_height += 1;
        }

        tokio::select! {
            _ = stop.wait_for(|stopped| *stopped) => return blocks,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Results of the receipts that were checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ReceiptCheckCounts {
    /// Receipts that were checked.
    pub(super) checked: usize,
    /// Receipts that were missing, or of a transaction that failed.
    pub(super) missing_or_failed: usize,
}

/// Fetches an even sample of the final transactions' receipts, in turn from each node.
pub(super) async fn check_receipts(
    nodes: &[JsonRpcClient],
    load: &RunningLoad,
) -> ReceiptCheckCounts {
    let final_indices = load.book().final_indices();
    let step = final_indices.len().div_ceil(MAX_RECEIPT_SAMPLES).max(1);
    let hash = |index: &usize| load.plan.transactions[*index].hash;
    let sample: Vec<B256> = final_indices.iter().step_by(step).map(hash).collect();

    let mut receipts = ReceiptCheckCounts::default();
    for (hashes, node) in sample.chunks(CALLS_PER_REQUEST).zip(nodes.iter().cycle()) {
        receipts.checked += hashes.len();
        receipts.missing_or_failed += bad_receipts(node, hashes).await;
    }
    receipts
}

/// Returns how many of these receipts a node lacks or reports as failed. Retries for a while,
/// because this node may be a few blocks behind the node that the bench followed.
async fn bad_receipts(node: &JsonRpcClient, hashes: &[B256]) -> usize {
    let deadline = Instant::now() + MAX_NODE_LAG;
    loop {
        let found = node.receipts(hashes).await.unwrap_or_default();
        let bad = hashes.len() - found.iter().flatten().filter(|r| r.is_success).count();
        if bad == 0 || Instant::now() >= deadline {
            return bad;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// What became of the accepted transactions that were not final when the run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UnfinishedTransactions {
    /// Transactions that are still in their node's pool.
    pub pending: usize,
    /// Transactions that their node dropped, by the reason that it gives when they are resent. The
    /// reason is `accepted_again` if the node accepts them.
    #[serde(rename = "dropped")]
    pub dropped_by_reason: BTreeMap<String, usize>,
    /// Transactions whose node does not answer.
    #[serde(rename = "unknown")]
    pub on_unresponsive_nodes: usize,
}

impl UnfinishedTransactions {
    /// Returns the number of transactions.
    pub fn count(&self) -> usize {
        self.pending + self.dropped_by_reason.values().sum::<usize>() + self.on_unresponsive_nodes
    }
}

/// Asks the nodes what became of accepted transactions that were not seen in a block. Transactions
/// that turn out to be in a block are recorded as final.
pub(super) async fn trace(nodes: &[JsonRpcClient], load: &RunningLoad) -> UnfinishedTransactions {
    let mut unfinished = UnfinishedTransactions::default();
    let mut dropped = FailureCounts::default();
    let mut accepted_again = 0;

    let open = load.book().unfinished();
    for (number, indices) in load.by_node(open) {
        // Ask the node that accepted the transactions. If that node does not know a transaction,
        // its pool has dropped it.
        let node = &nodes[number];
        for indices in indices.chunks(CALLS_PER_REQUEST) {
            let hash = |index: &usize| json!([load.plan.transactions[*index].hash]);
            let hashes: Vec<_> = indices.iter().map(hash).collect();
            let Ok(answers) = node.batch("eth_getTransactionByHash", &hashes).await else {
                unfinished.on_unresponsive_nodes += indices.len();
                continue;
            };
            for (index, answer) in indices.iter().zip(answers) {
                match answer {
                    Err(_) => unfinished.on_unresponsive_nodes += 1,
                    Ok(found) if found["blockNumber"].is_string() => load.include(&[*index]),
                    Ok(found) if found.is_object() => unfinished.pending += 1,
                    Ok(_) => match load.resend_dropped(*index).await {
                        None => accepted_again += 1,
                        Some(RpcError::Unreachable { .. }) => unfinished.on_unresponsive_nodes += 1,
                        Some(refusal) => dropped.add(&refusal),
                    },
                }
            }
        }
    }

    unfinished.dropped_by_reason = dropped.by_reason();
    if accepted_again > 0 {
        let name = "accepted_again".to_owned();
        unfinished.dropped_by_reason.insert(name, accepted_again);
    }
    unfinished
}
