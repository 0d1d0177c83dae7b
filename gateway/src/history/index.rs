//! Checks that the old node finds an early transaction by its hash. By default, geth and GoQuorum
//! index only the last 2,350,000 blocks, and answer `null` for older receipts.
//!
//! A chain may have hundreds of millions of empty blocks, so the search for a transaction is
//! bounded, and may find none.

use std::time::{Duration, Instant};

use alloy_primitives::{B256, U64};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use super::old_node::OldNodeSession;
use crate::warnings::HistoryFault;

/// If the block that the bisection finds has no transaction, the search reads this many consecutive
/// blocks from there, and as many again at even distances.
const SAMPLES: u64 = 100;
/// Pause after a search that failed, which may have used up the node's rate limit.
const SEARCH_INTERVAL: Duration = Duration::from_mins(10);

/// The fields of a block that the search reads. They are empty if the node lacks the block.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Block {
    state_root: Option<B256>,
    transactions: Vec<B256>,
}

/// A transaction of the old chain.
#[derive(Clone, Copy)]
struct OldChainTransaction {
    height: u64,
    hash: B256,
}

#[derive(Clone, Copy, Default)]
enum OldTransactionSearch {
    #[default]
    Due,
    FailedAt(Instant),
    Done(Option<OldChainTransaction>),
}

/// The check of the old node's transaction index, and its last verdict.
#[derive(Default)]
pub(super) struct TransactionIndexCheck {
    sample_transaction_search: OldTransactionSearch,
    /// The height of a block whose transaction the node does not find.
    pub(super) unindexed_transaction_height: Option<u64>,
}

impl TransactionIndexCheck {
    /// Searches for an early transaction if that is due, and asks the old node for its receipt. A
    /// fault leaves the verdict unchanged, because the monitor's probe reports faults.
    pub(super) async fn advance(&mut self, old: &OldNodeSession<'_>) {
        let is_due = match self.sample_transaction_search {
            OldTransactionSearch::Due => true,
            OldTransactionSearch::FailedAt(failed_at) => failed_at.elapsed() >= SEARCH_INTERVAL,
            OldTransactionSearch::Done(_) => false,
        };
        if is_due {
            self.sample_transaction_search = match find_early_transaction(old).await {
                Ok(found) => OldTransactionSearch::Done(found),
                Err(_) => OldTransactionSearch::FailedAt(Instant::now()),
            };
        }

        let OldTransactionSearch::Done(Some(OldChainTransaction { height, hash })) =
            self.sample_transaction_search
        else {
            return;
        };
        let receipt: Result<Option<IgnoredAny>, _> =
            old.ask("eth_getTransactionReceipt", &json!([hash])).await;
        if let Ok(receipt) = unless_refused(receipt) {
            self.unindexed_transaction_height = receipt.is_none().then_some(height);
        }
    }
}

/// Treats a refusal, such as `pruned history unavailable`, as `null`. A rate limit stays an error,
/// because it says nothing about the data.
fn unless_refused<T>(answer: Result<Option<T>, HistoryFault>) -> Result<Option<T>, HistoryFault> {
    match answer {
        Err(fault @ HistoryFault::Refuses { .. }) if fault.limit_code().is_none() => Ok(None),
        answer => answer,
    }
}

async fn block(old: &OldNodeSession<'_>, height: u64) -> Result<Block, HistoryFault> {
    let block: Result<Option<Block>, _> = old
        .ask("eth_getBlockByNumber", &json!([U64::from(height), false]))
        .await;
    Ok(unless_refused(block)?.unwrap_or_default())
}

async fn find_early_transaction(
    old: &OldNodeSession<'_>,
) -> Result<Option<OldChainTransaction>, HistoryFault> {
    let last = old.old_chain_last_height;

    // Bisect for the first block that changes the state root. Without block rewards, that block has
    // the first transaction.
    let initial_root = block(old, 0).await?.state_root;
    let mut unchanged = 0;
    let mut changed = last;
    while changed - unchanged > 1 {
        let middle = unchanged + (changed - unchanged) / 2;
        if block(old, middle).await?.state_root == initial_root {
            unchanged = middle;
        } else {
            changed = middle;
        }
    }

    // With block rewards that block may be empty, so sample the later blocks too.
    let step = ((last - changed) / SAMPLES).max(1);
    let mut heights: Vec<u64> = (0..SAMPLES)
        .flat_map(|n| [changed + n, changed + n * step])
        .filter(|height| *height <= last)
        .collect();
    heights.sort_unstable();
    heights.dedup();

    for height in heights {
        if let Some(&hash) = block(old, height).await?.transactions.first() {
            return Ok(Some(OldChainTransaction { height, hash }));
        }
    }
    Ok(None)
}
