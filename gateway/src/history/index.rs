//! Checks that the old node finds an early transaction by its hash. By default, geth and GoQuorum
//! index only the last 2,350,000 blocks, and answer `null` for older receipts.
//!
//! A chain may have hundreds of millions of empty blocks, so the search for a transaction is
//! bounded. If it cannot rule out a gap in the index, the old node's `null` is not believed.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use alloy_primitives::{B256, U64};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use super::old_node::OldNodeSession;
use crate::warnings::HistoryFault;

/// If the block that the bisection finds has no transaction, the search reads this many consecutive
/// blocks from there, and as many again at even distances.
const SAMPLES: u64 = 100;
/// The number of newest blocks whose transactions geth and GoQuorum index by default.
const DEFAULT_INDEXED_BLOCKS: u64 = 2_350_000;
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

/// What a search has found.
#[derive(Clone, Copy)]
struct SearchFinding {
    transaction: Option<OldChainTransaction>,
    /// Whether the search has ruled out any earlier transaction, or any at all if it found none.
    is_exhaustive: bool,
}

impl SearchFinding {
    /// Returns the verdict on a node at `head` that finds the transaction, if there is one.
    fn verdict_if_indexed(self, head: u64) -> IndexVerdict {
        // A default index reaches this far back. A transaction that is found within it proves
        // nothing about earlier ones.
        let first_indexed_by_default = head.saturating_sub(DEFAULT_INDEXED_BLOCKS - 1);
        let has_longer_index = self
            .transaction
            .is_some_and(|found| found.height < first_indexed_by_default);

        if self.is_exhaustive || has_longer_index || first_indexed_by_default == 0 {
            IndexVerdict::Complete
        } else {
            IndexVerdict::Unconfirmed
        }
    }
}

#[derive(Clone, Copy, Default)]
enum OldTransactionSearch {
    #[default]
    Due,
    FailedAt(Instant),
    Done(SearchFinding),
}

/// What is known of the old node's transaction index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum IndexVerdict {
    /// The search has failed, or has found no transaction that is early enough.
    #[default]
    Unconfirmed,
    /// The node does not find a transaction of the block at this height.
    Lacks(u64),
    /// A transaction that the node does not find is not on the old chain.
    Complete,
}

/// The check of the old node's transaction index, and its last verdict.
#[derive(Default)]
pub(super) struct TransactionIndexCheck {
    sample_transaction_search: OldTransactionSearch,
    pub(super) verdict: IndexVerdict,
}

impl TransactionIndexCheck {
    /// Searches for an early transaction if that is due, and asks the old node, whose newest block
    /// is `head`, for its receipt. A fault leaves the verdict unchanged, because the monitor's probe
    /// reports faults.
    pub(super) async fn advance(&mut self, old: &OldNodeSession<'_>, head: u64) {
        let is_due = match self.sample_transaction_search {
            OldTransactionSearch::Due => true,
            OldTransactionSearch::FailedAt(failed_at) => failed_at.elapsed() >= SEARCH_INTERVAL,
            OldTransactionSearch::Done(_) => false,
        };
        if is_due {
            self.sample_transaction_search = match find_early_transaction(old).await {
                Ok(finding) => OldTransactionSearch::Done(finding),
                Err(_) => OldTransactionSearch::FailedAt(Instant::now()),
            };
        }

        if let Ok(verdict) = self.judge(old, head).await {
            self.verdict = verdict;
        }
    }

    async fn judge(
        &self,
        old: &OldNodeSession<'_>,
        head: u64,
    ) -> Result<IndexVerdict, HistoryFault> {
        let finding = match self.sample_transaction_search {
            OldTransactionSearch::Done(finding) => finding,
            OldTransactionSearch::Due | OldTransactionSearch::FailedAt(_) => SearchFinding {
                transaction: None,
                is_exhaustive: false,
            },
        };

        if let Some(OldChainTransaction { height, hash }) = finding.transaction {
            let receipt: Result<Option<IgnoredAny>, _> =
                old.ask("eth_getTransactionReceipt", &json!([hash])).await;
            if unless_refused(receipt)?.is_none() {
                return Ok(IndexVerdict::Lacks(height));
            }
        }

        // A copy indexes all its blocks, and a gateway of this chain checks its own source.
        let verdict = finding.verdict_if_indexed(head);
        if verdict == IndexVerdict::Unconfirmed
            && (old.is_copy() || old.serves_this_chain().await?)
        {
            return Ok(IndexVerdict::Complete);
        }
        Ok(verdict)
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

async fn find_early_transaction(old: &OldNodeSession<'_>) -> Result<SearchFinding, HistoryFault> {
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

    // The blocks below this height are known to be empty. A node that lacks a block shows no root.
    let mut first_unread = if initial_root.is_some() { changed } else { 0 };
    for height in heights {
        let sample = block(old, height).await?;
        if let Some(&hash) = sample.transactions.first() {
            return Ok(SearchFinding {
                transaction: Some(OldChainTransaction { height, hash }),
                is_exhaustive: height == first_unread,
            });
        }
        if height == first_unread && sample.state_root.is_some() {
            first_unread += 1;
        }
    }

    Ok(SearchFinding {
        transaction: None,
        is_exhaustive: first_unread > last,
    })
}
