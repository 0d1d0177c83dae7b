//! Checks that the old node finds an early transaction by its hash. By default geth and GoQuorum index only the last 2,350,000
//! blocks, and answer `null` for older receipts, of which this node will be the only source.

use alloy_primitives::{B256, U64};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use super::old_node::{OldNode, is_unsupported};

/// Blocks that are searched in a row, and then at even distances. A chain may have hundreds of millions of empty ones.
const SAMPLES: u64 = 100;

/// What the search reads of a block.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Block {
    state_root: B256,
    transactions: Vec<B256>,
}

/// Returns a warning if the node lacks the receipt of the `first` transaction, or else of an early one up to block `head`.
pub(super) fn check(
    node: &OldNode,
    head: u64,
    first: Option<B256>,
) -> anyhow::Result<Option<String>> {
    let early = first.map_or_else(|| early_transaction(node, head), |hash| Ok(Some(hash)))?;
    let Some(hash) = early else {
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

fn unless_refused<T>(answer: anyhow::Result<Option<T>>) -> anyhow::Result<Option<T>> {
    match answer {
        Err(error) if is_unsupported(&error) => Ok(None),
        answer => answer,
    }
}

fn early_transaction(node: &OldNode, head: u64) -> anyhow::Result<Option<B256>> {
    let block = |height: u64| {
        let block =
            node.get::<Option<Block>>("eth_getBlockByNumber", &json!([U64::from(height), false]));
        unless_refused(block).map(Option::unwrap_or_default)
    };
    // Without block rewards, the first transaction is the first change of the state root. With them, the search ends at block 1.
    let (initial, mut before, mut after) = (block(0)?.state_root, 0, head);
    while after - before > 1 {
        let middle = before.midpoint(after);
        match block(middle)? {
            block if block.state_root == initial && block.transactions.is_empty() => {
                before = middle;
            }
            _ => after = middle,
        }
    }
    let stride = (head - after) / SAMPLES;
    let spread = (1..=SAMPLES)
        .map(|index| index * stride)
        .filter(|distance| *distance >= SAMPLES);
    for height in (0..SAMPLES)
        .chain(spread)
        .map(|distance| after + distance)
        .filter(|height| *height <= head)
    {
        if let Some(hash) = block(height)?.transactions.first() {
            return Ok(Some(*hash));
        }
    }
    Ok(None)
}
