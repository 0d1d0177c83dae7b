//! Checks that the old node finds an early transaction by its hash.
//!
//! By default geth and GoQuorum index only the last 2,350,000 blocks, and answer `null` for older
//! receipts. That matters because the old node will be the only source of those receipts.

use alloy_primitives::{B256, U64};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use super::old_node::{OldNode, is_unsupported};

/// How many consecutive blocks are searched for a transaction, and then how many evenly spaced
/// ones. A full search is not possible: a chain may have hundreds of millions of empty blocks.
const SAMPLES: u64 = 100;

/// What the search reads of a block.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Block {
    state_root: B256,
    transactions: Vec<B256>,
}

/// Returns a warning if the node lacks the receipt of `first_transaction`. If that is not known,
/// checks an early transaction from the blocks up to `head`.
pub(super) fn check(
    node: &OldNode,
    head: u64,
    first_transaction: Option<B256>,
) -> anyhow::Result<Option<String>> {
    let transaction = match first_transaction {
        Some(hash) => Some(hash),
        None => early_transaction(node, head)?,
    };
    let Some(hash) = transaction else {
        return Ok(None);
    };

    let receipt = unless_refused(
        node.get::<Option<IgnoredAny>>("eth_getTransactionReceipt", &json!([hash])),
    )?;
    Ok(receipt.is_none().then(|| {
        format!(
            "the old node has no receipt for its early transaction {hash}, so clients will get null for old receipts; restart \
             it with --txlookuplimit 0 (GoQuorum, geth before 1.13) or --history.transactions 0, and let it finish indexing"
        )
    }))
}

/// Treats a call that the node does not support as one that returned `null`.
fn unless_refused<T>(answer: anyhow::Result<Option<T>>) -> anyhow::Result<Option<T>> {
    match answer {
        Err(error) if is_unsupported(&error) => Ok(None),
        answer => answer,
    }
}

/// Searches the blocks up to `head` for a transaction that is as old as possible.
fn early_transaction(node: &OldNode, head: u64) -> anyhow::Result<Option<B256>> {
    let block = |height: u64| {
        let block =
            node.get::<Option<Block>>("eth_getBlockByNumber", &json!([U64::from(height), false]));
        unless_refused(block).map(Option::unwrap_or_default)
    };

    // Bisect for the first block that changes the state. Without block rewards, that block has the
    // first transaction. With them, the search ends at block 1.
    let genesis_root = block(0)?.state_root;
    let mut last_unchanged = 0;
    let mut first_changed = head;
    while first_changed - last_unchanged > 1 {
        let middle = u64::midpoint(last_unchanged, first_changed);
        let probed = block(middle)?;
        if probed.state_root == genesis_root && probed.transactions.is_empty() {
            last_unchanged = middle;
        } else {
            first_changed = middle;
        }
    }

    // From there, search consecutive blocks, and then blocks spread over the rest of the chain.
    let stride = (head - first_changed) / SAMPLES;
    let spread_distances = (1..=SAMPLES)
        .map(|index| index * stride)
        .filter(|distance| *distance >= SAMPLES);
    let heights = (0..SAMPLES)
        .chain(spread_distances)
        .map(|distance| first_changed + distance)
        .filter(|height| *height <= head);
    for height in heights {
        if let Some(hash) = block(height)?.transactions.first() {
            return Ok(Some(*hash));
        }
    }
    Ok(None)
}
