//! Decides which calls may go to the old node, and with which parameters.

use alloy_primitives::B256;
use axolotl_common::Origin;
use axolotl_jsonrpc::{
    log_query::{LogQuery, LogQueryBlocks},
    methods::{MethodRouting, routing},
    params::{BlockParam, HashParam, NumberOrTag},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{call::ClientCall, reply::Refused};

/// A hash that a call looks up. Unlike a height, it does not show which chain it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LookupHash {
    Block(B256),
    Transaction(B256),
}

/// A range of blocks that begins below the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SplitRange {
    /// The first and last block in the old chain.
    pub(super) old_chain_blocks: (u64, u64),
    /// The first and last block in this chain, if the range extends that far.
    pub(super) this_chain_blocks: Option<(u64, BlockParam)>,
}

/// What a call needs from the old chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryPlan {
    /// The block at this height, or its state.
    Block(u64),
    /// The block or transaction with this hash, unless this chain knows the hash.
    Hash(LookupHash),
    /// Logs or traces.
    Range(SplitRange),
}

/// How a method names its blocks.
enum BlockSelectorKind {
    /// By the parameter at this index.
    Block(usize),
    Transaction,
    Logs,
    Traces,
}

/// Returns how a method names its blocks. This is the allow list: a method for which it returns
/// `None` never reaches the old node.
fn subject(method: &str) -> Option<BlockSelectorKind> {
    Some(match method {
        "debug_getRawBlock"
        | "debug_getRawHeader"
        | "debug_getRawReceipts"
        | "debug_storageRangeAt"
        | "debug_traceBlockByHash"
        | "debug_traceBlockByNumber"
        | "erigon_getHeaderByNumber"
        | "eth_getBlockByHash"
        | "eth_getBlockByNumber"
        | "eth_getBlockReceipts"
        | "eth_getBlockTransactionCountByHash"
        | "eth_getBlockTransactionCountByNumber"
        | "eth_getHeaderByHash"
        | "eth_getHeaderByNumber"
        | "eth_getRawTransactionByBlockHashAndIndex"
        | "eth_getRawTransactionByBlockNumberAndIndex"
        | "eth_getTransactionByBlockHashAndIndex"
        | "eth_getTransactionByBlockNumberAndIndex"
        | "eth_getUncleByBlockHashAndIndex"
        | "eth_getUncleByBlockNumberAndIndex"
        | "eth_getUncleCountByBlockHash"
        | "eth_getUncleCountByBlockNumber"
        | "ots_getBlockDetails"
        | "ots_getBlockDetailsByHash"
        | "ots_getBlockTransactions"
        | "trace_block"
        | "trace_replayBlockTransactions" => BlockSelectorKind::Block(0),
        // A fee history that ends in this chain is cut off at the origin, because sending a
        // transaction must not depend on the old node.
        "eth_feeHistory" | "eth_getTransactionCount" => BlockSelectorKind::Block(1),
        "axolotl_getReceiptProof"
        | "debug_getRawTransaction"
        | "debug_traceTransaction"
        | "eth_getRawTransactionByHash"
        | "eth_getTransactionByHash"
        | "eth_getTransactionReceipt"
        | "ots_getInternalOperations"
        | "ots_getTransactionError"
        | "ots_traceTransaction"
        | "trace_replayTransaction"
        | "trace_transaction" => BlockSelectorKind::Transaction,
        "eth_getLogs" => BlockSelectorKind::Logs,
        "trace_filter" => BlockSelectorKind::Traces,
        _ => match routing(method)? {
            MethodRouting::State { block } => BlockSelectorKind::Block(block),
            _ => return None,
        },
    })
}

/// Returns whether a method picks a transaction or uncle of a block by its index.
pub(super) fn takes_index(method: &str) -> bool {
    method.ends_with("AndIndex")
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TraceBounds {
    from_block: NumberOrTag,
    to_block: Option<NumberOrTag>,
}

impl HistoryPlan {
    /// Returns what a call needs from the old chain, or `None` if this chain's nodes answer it
    /// alone. That includes a call with invalid parameters.
    pub(crate) fn of(call: &ClientCall, origin: Origin) -> Option<Self> {
        let last = origin.height().0.checked_sub(1)?;
        let subject = subject(&call.method).filter(|_| call.id.is_some())?;
        let params = call.positional().ok()?;

        match subject {
            BlockSelectorKind::Block(index) => {
                // Otterscan sends heights as JSON numbers.
                let block = params
                    .required(index)
                    .or_else(|_| params.required(index).map(BlockParam::Number));
                match block.ok()? {
                    BlockParam::Number(height) if height <= last => Some(Self::Block(height)),
                    BlockParam::Hash(hash) => Some(Self::Hash(LookupHash::Block(hash))),
                    _ => None,
                }
            }
            BlockSelectorKind::Transaction => {
                let HashParam(hash) = params.required(0).ok()?;
                Some(Self::Hash(LookupHash::Transaction(hash)))
            }
            BlockSelectorKind::Logs => match LogQuery::read(&params).ok()?.blocks() {
                LogQueryBlocks::One(hash) => Some(Self::Hash(LookupHash::Block(hash))),
                LogQueryBlocks::Range(from, to) => split(from, to, last).map(Self::Range),
            },
            BlockSelectorKind::Traces => {
                let bounds: TraceBounds = params.object(0).ok()?;
                let to = bounds.to_block.map_or(BlockParam::Latest, |to| to.0);
                split(bounds.from_block.0, to, last).map(Self::Range)
            }
        }
    }
}

/// Splits a range after `last`, the old chain's last block.
fn split(from: BlockParam, to: BlockParam, last: u64) -> Option<SplitRange> {
    let BlockParam::Number(from) = from else {
        return None;
    };
    let (old_end, new) = match to {
        BlockParam::Number(to) if to <= last => (to, None),
        to => (last, Some((last + 1, to))),
    };
    (from <= old_end).then_some(SplitRange {
        old_chain_blocks: (from, old_end),
        this_chain_blocks: new,
    })
}

/// Returns the parameters for the old node. An object that names blocks keeps only the members that
/// the gateway has read. geth ignores the case of keys, so it would otherwise accept an unchecked
/// `BlockNumber` as the block.
pub(super) fn forwarded_params(call: &ClientCall) -> Result<Value, Refused> {
    let mut params: Value = call.params().map_err(Refused::invalid)?;
    let (index, kept_keys): (usize, &[&str]) = match subject(&call.method) {
        Some(BlockSelectorKind::Block(index)) => {
            (index, &["blockHash", "blockNumber", "requireCanonical"])
        }
        Some(BlockSelectorKind::Logs) => (0, &["address", "blockHash", "topics"]),
        Some(BlockSelectorKind::Traces) => (0, &["fromAddress", "mode", "toAddress"]),
        Some(BlockSelectorKind::Transaction) | None => return Ok(params),
    };

    if let Some(Value::Object(members)) = params.get_mut(index) {
        members.retain(|key, value| {
            kept_keys.contains(&key.as_str()) && !value.is_null() && *value != json!([])
        });
    }
    Ok(params)
}

#[cfg(test)]
mod tests;
