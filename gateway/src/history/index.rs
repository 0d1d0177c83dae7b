//! Checks that the old node finds an early transaction by its hash. By default, geth and GoQuorum index only the last 2,350,000
//! blocks, and answer `null` for older receipts.
//!
//! A chain may have hundreds of millions of empty blocks, so the search for a transaction is bounded, and may find none.

use std::time::{Duration, Instant};

use alloy_primitives::{B256, U64};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use super::old_node::Session;
use crate::warnings::HistoryFault;

/// Blocks that are read from the beginning of the chain, and then at even distances, if the bisection finds nothing.
const SAMPLES: u64 = 100;
/// Pause after a search that failed, which may have used up the node's rate limit.
const SEARCH_INTERVAL: Duration = Duration::from_secs(600);

/// What the search reads of a block; nothing if the node lacks it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Block {
    state_root: Option<B256>,
    transactions: Vec<B256>,
}

/// A transaction of the old chain.
#[derive(Clone, Copy)]
struct Sample {
    height: u64,
    hash: B256,
}

#[derive(Clone, Copy, Default)]
enum Search {
    #[default]
    Due,
    FailedAt(Instant),
    Done(Option<Sample>),
}

/// The check, and its last verdict.
#[derive(Default)]
pub(super) struct IndexCheck {
    search: Search,
    /// The height of a block whose transaction the node does not find.
    pub(super) unindexed: Option<u64>,
}

impl IndexCheck {
    /// Asks for the receipt again. A fault leaves the verdict as it is: the probe reports those.
    pub(super) async fn advance(&mut self, old: &Session<'_>) {
        let is_due = match self.search {
            Search::Due => true,
            Search::FailedAt(time) => time.elapsed() >= SEARCH_INTERVAL,
            Search::Done(_) => false,
        };
        if is_due {
            self.search = match early_transaction(old).await {
                Ok(found) => Search::Done(found),
                Err(_) => Search::FailedAt(Instant::now()),
            };
        }
        let Search::Done(Some(Sample { height, hash })) = self.search else {
            return;
        };
        let receipt: Result<Option<IgnoredAny>, _> =
            old.ask("eth_getTransactionReceipt", &json!([hash])).await;
        if let Ok(receipt) = unless_refused(receipt) {
            self.unindexed = receipt.is_none().then_some(height);
        }
    }
}

/// Counts a refusal, such as `pruned history unavailable`, as `null`. A rate limit says nothing about the data.
fn unless_refused<T>(answer: Result<Option<T>, HistoryFault>) -> Result<Option<T>, HistoryFault> {
    match answer {
        Err(fault @ HistoryFault::Refuses { .. }) if fault.limit_code().is_none() => Ok(None),
        answer => answer,
    }
}

async fn block(old: &Session<'_>, height: u64) -> Result<Block, HistoryFault> {
    let block: Result<Option<Block>, _> = old
        .ask("eth_getBlockByNumber", &json!([U64::from(height), false]))
        .await;
    Ok(unless_refused(block)?.unwrap_or_default())
}

async fn early_transaction(old: &Session<'_>) -> Result<Option<Sample>, HistoryFault> {
    let last = old.last;
    // Without block rewards, the state root first changes with the first transaction.
    let initial = block(old, 0).await?.state_root;
    let (mut unchanged, mut changed) = (0, last);
    while changed - unchanged > 1 {
        let middle = unchanged + (changed - unchanged) / 2;
        if block(old, middle).await?.state_root == initial {
            unchanged = middle;
        } else {
            changed = middle;
        }
    }
    let step = ((last - changed) / SAMPLES).max(1);
    let mut heights: Vec<u64> = (0..SAMPLES)
        .flat_map(|n| [changed + n, changed + n * step])
        .filter(|height| *height <= last)
        .collect();
    heights.sort_unstable();
    heights.dedup();
    for height in heights {
        if let Some(&hash) = block(old, height).await?.transactions.first() {
            return Ok(Some(Sample { height, hash }));
        }
    }
    Ok(None)
}
