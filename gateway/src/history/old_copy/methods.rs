//! The JSON-RPC methods that a copy of the old chain answers.

use alloy_primitives::{B256, Log, U64};
use axolotl_jsonrpc::{
    answers::AnswerBuffer,
    deadline::CallDeadline,
    error::RpcError,
    log_query::{LogQuery, LogQueryBlocks},
    params::{BlockParam, FeeHistoryBlockCount, HashParam, Params},
    reasons::STATE_NOT_HELD,
};
use axolotl_old_chain::{
    Body, ChainCopy, ChainCopyError, ChunkLogFilter, CopiedBlock, raw_transaction,
};
use serde::Serialize;
use serde_json::{
    Map, Value,
    value::{RawValue, to_raw_value},
};

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyCallError {
    /// The call is invalid, or a copy cannot answer it.
    #[error(transparent)]
    Call(#[from] RpcError),
    /// The copy cannot be read.
    #[error(transparent)]
    Copy(#[from] ChainCopyError),
}

/// A block as `eth_getBlockByNumber` shows it.
#[derive(Serialize)]
struct OldBlockJson<'a, T> {
    #[serde(flatten)]
    header: &'a Map<String, Value>,
    transactions: &'a [T],
}

/// Writes the result of a call to `out`.
pub(super) fn answer(
    copy: &ChainCopy,
    method: &str,
    params: &Value,
    deadline: &CallDeadline,
    out: &mut AnswerBuffer,
) -> Result<(), CopyCallError> {
    let params = to_raw_value(params).map_err(RpcError::internal)?;
    let params = Params::parse(Some(&params))?;
    let call = ChainCopyLookup { copy, params };

    let written = match method {
        "eth_chainId" => out.push_json(&U64::from(copy.chain_id())),
        "eth_blockNumber" => out.push_json(&copy.heights().map(|range| U64::from(*range.end()))),

        "eth_getBlockByHash" | "eth_getBlockByNumber" => {
            let has_whole_transactions = call.params.optional(1)?.unwrap_or(false);
            write_block(call.block()?, has_whole_transactions, out)
        }
        "eth_getHeaderByHash" | "eth_getHeaderByNumber" | "erigon_getHeaderByNumber" => {
            out.push_json(&call.block()?.map(header_alone))
        }
        "eth_getBlockReceipts" => out.push_json(&call.body()?.map(|body| body.receipts)),
        "eth_getBlockTransactionCountByHash" | "eth_getBlockTransactionCountByNumber" => {
            out.push_json(&call.body()?.map(|body| U64::from(body.transactions.len())))
        }

        // The import copies no block that has uncles, so there are never any.
        "eth_getUncleCountByBlockHash" | "eth_getUncleCountByBlockNumber" => {
            out.push_json(&call.body()?.map(|_| U64::ZERO))
        }
        "eth_getUncleByBlockHashAndIndex" | "eth_getUncleByBlockNumberAndIndex" => {
            out.push(b"null")
        }

        "eth_getTransactionByBlockHashAndIndex" | "eth_getTransactionByBlockNumberAndIndex" => {
            out.push_json(&call.transaction_at_index()?)
        }
        "eth_getRawTransactionByBlockHashAndIndex"
        | "eth_getRawTransactionByBlockNumberAndIndex" => {
            write_raw(call.transaction_at_index()?.as_deref(), out)
        }
        "eth_getTransactionByHash" => out.push_json(&call.by_hash(|body| body.transactions)?),
        "eth_getRawTransactionByHash" | "debug_getRawTransaction" => {
            write_raw(call.by_hash(|body| body.transactions)?.as_deref(), out)
        }
        "eth_getTransactionReceipt" => out.push_json(&call.by_hash(|body| body.receipts)?),

        "eth_getLogs" => return call.write_logs(deadline, out),
        _ => Err(needs_old_node(method)),
    };
    Ok(written?)
}

fn needs_old_node(method: &str) -> RpcError {
    let message = format!(
        "{method} is not available for blocks before this chain's genesis: HISTORY_URL names a copy of their \
         transactions, receipts and logs, without old state or traces; only a node of the old chain can answer it"
    );
    RpcError::server(message).because(STATE_NOT_HELD)
}

fn write_block(
    block: Option<CopiedBlock>,
    has_whole_transactions: bool,
    out: &mut AnswerBuffer,
) -> Result<(), RpcError> {
    let Some(CopiedBlock { header, body, .. }) = &block else {
        return out.push(b"null");
    };

    if has_whole_transactions {
        let transactions = &body.transactions;
        out.push_json(&OldBlockJson {
            header,
            transactions,
        })
    } else {
        let transactions = &body.transaction_hashes();
        out.push_json(&OldBlockJson {
            header,
            transactions,
        })
    }
}

fn header_alone(mut block: CopiedBlock) -> Map<String, Value> {
    // `size` is that of the whole block. Clients disagree on the size of a header; geth omits it.
    block.header.remove("size");
    block.header.remove("uncles");
    block.header.remove("withdrawals");
    block.header
}

fn write_raw(transaction: Option<&RawValue>, out: &mut AnswerBuffer) -> Result<(), RpcError> {
    let raw = transaction.map(|json| raw_transaction(json.get()));
    out.push_json(&raw.transpose().map_err(RpcError::internal)?)
}

/// Finds what the parameters of a call name.
struct ChainCopyLookup<'a> {
    copy: &'a ChainCopy,
    params: Params<'a>,
}

impl ChainCopyLookup<'_> {
    /// Returns the block that the first parameter names.
    fn block(&self) -> Result<Option<CopiedBlock>, CopyCallError> {
        Ok(match self.block_param()? {
            BlockParam::Number(height) => Some(self.copy.block(height)?),
            BlockParam::Hash(hash) => self.copy.find_block(&hash)?.map(|(_, block)| block),
            BlockParam::Latest | BlockParam::Pending => None,
        })
    }

    /// As [`Self::block`], where the header is not needed.
    fn body(&self) -> Result<Option<Body>, CopyCallError> {
        match self.block_param()? {
            BlockParam::Number(height) => Ok(Some(self.copy.body(height)?)),
            _ => Ok(self.block()?.map(|block| block.body)),
        }
    }

    /// Reads the first parameter as a block. A JSON number is accepted too: Otterscan sends heights
    /// in that form.
    fn block_param(&self) -> Result<BlockParam, RpcError> {
        let as_number = |_| self.params.required(0).map(BlockParam::Number);
        self.params.required(0).or_else(as_number)
    }

    fn transaction_at_index(&self) -> Result<Option<Box<RawValue>>, CopyCallError> {
        let FeeHistoryBlockCount(index) = self.params.required(1)?;
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let body = self.body()?;
        Ok(body.and_then(|body| body.transactions.into_iter().nth(index)))
    }

    /// Returns the item of `list` for the transaction whose hash is the first parameter.
    fn by_hash(
        &self,
        list: fn(Body) -> Vec<Box<RawValue>>,
    ) -> Result<Option<Box<RawValue>>, CopyCallError> {
        let HashParam(hash) = self.params.required(0)?;
        let found = self.copy.find_transaction(&hash)?;
        Ok(found.and_then(|(body, index)| list(body).into_iter().nth(index)))
    }

    fn write_logs(
        &self,
        deadline: &CallDeadline,
        out: &mut AnswerBuffer,
    ) -> Result<(), CopyCallError> {
        let query = LogQuery::read(&self.params)?;
        let heights = match query.blocks() {
            LogQueryBlocks::Range(BlockParam::Number(from), BlockParam::Number(to)) => from..=to,
            LogQueryBlocks::One(hash) => match self.copy.find_block(&hash)? {
                Some((height, _)) => height..=height,
                None => return Ok(out.push(b"null")?),
            },
            LogQueryBlocks::Range(..) => return Ok(out.push(b"null")?),
        };

        let may_match =
            |filter: ChunkLogFilter<'_>| query.may_match_keys(|key: &B256| filter.may_contain(key));
        let mut separator: &[u8] = b"";
        out.push(b"[")?;
        self.copy.search_logs(heights, may_match, |json| {
            deadline.check()?;
            let log: Log = serde_json::from_str(json.get()).map_err(RpcError::internal)?;
            if query.matches(&log) {
                out.push(separator)?;
                out.push(json.get().as_bytes())?;
                separator = b",";
            }
            Ok::<(), CopyCallError>(())
        })?;
        Ok(out.push(b"]")?)
    }
}
