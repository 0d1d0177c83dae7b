//! Blocks, transactions, receipts.

use alloy_primitives::{B256, Bytes, U64};
use alloy_rpc_types_eth::Transaction;
use axolotl_chain::{BlockReader, StoredBlock};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use axolotl_ledger::receipts::log_bytes;
use serde_json::Value;

use axolotl_ledger::Tx;

use crate::{
    Answer,
    answers::AnswerBuffer,
    call::RpcCall,
    convert,
    error::RpcError,
    forward,
    params::{BlockParam, HashParam, NumberOrTag, Params, Quantity},
    state::unreadable,
};

/// Most logs of a receipt that is made without another thread, and their bytes: making it takes some 20 µs, about as long
/// as to wake a thread and to be woken by it.
const FEW_LOGS: usize = 8;
/// See [`FEW_LOGS`].
const FEW_LOG_BYTES: u64 = 4 << 10;

/// The block that the parameter at `index` names, for methods that come in two forms.
pub(crate) fn by_number(params: &Params<'_>, index: usize) -> Result<BlockParam, RpcError> {
    let NumberOrTag(block) = params.required(index)?;
    Ok(block)
}

/// As [`by_number`], for a hash.
pub(crate) fn by_hash(params: &Params<'_>, index: usize) -> Result<BlockParam, RpcError> {
    let HashParam(hash) = params.required(index)?;
    Ok(BlockParam::Hash(hash))
}

/// `eth_getBlockByNumber`, `eth_getBlockByHash`.
pub(crate) fn block(rpc: &RpcCall, block: BlockParam, full: bool) -> Answer {
    let stored = rpc.block(block)?;
    rpc.json(&stored.map(|stored| convert::block(&stored, full)))
}

/// `eth_getHeaderByNumber`, `eth_getHeaderByHash`.
pub(crate) fn header(rpc: &RpcCall, block: BlockParam) -> Answer {
    let stored = rpc.block(block)?;
    rpc.json(&stored.map(|stored| convert::header(&stored)))
}

/// `eth_getBlockReceipts`.
pub(crate) fn receipts(rpc: &RpcCall, block: BlockParam) -> Answer {
    match rpc.block(block)? {
        Some(stored) => {
            need_receipts(&stored)?;
            rpc.json(&convert::Receipts(&stored))
        }
        None => rpc.json(&Value::Null),
    }
}

/// `eth_getBlockTransactionCountBy{Number,Hash}`.
pub(crate) fn transaction_count(rpc: &RpcCall, block: BlockParam) -> Answer {
    let stored = rpc.block(block)?;
    rpc.json(&stored.map(|stored| U64::from(stored.block.transactions.len())))
}

/// `eth_getUncleCountBy{Number,Hash}`: there are no uncles.
pub(crate) fn uncle_count(rpc: &RpcCall, block: BlockParam) -> Answer {
    rpc.json(&rpc.height(block)?.map(|_| U64::ZERO))
}

/// `eth_getTransactionByBlock{Number,Hash}AndIndex`.
pub(crate) fn transaction_at(rpc: &RpcCall, block: BlockParam, index: Quantity) -> Answer {
    let index = usize::try_from(index.0).unwrap_or(usize::MAX);
    match rpc.height(block)? {
        Some(height) => rpc.json(&mined_at(rpc, height, index)?),
        None => rpc.json(&Value::Null),
    }
}

/// `eth_getRawTransactionByBlock{Number,Hash}AndIndex`.
pub(crate) fn raw_transaction_at(rpc: &RpcCall, block: BlockParam, index: Quantity) -> Answer {
    let index = usize::try_from(index.0).unwrap_or(usize::MAX);
    let raw = match rpc.height(block)? {
        Some(height) => raw_at(rpc, height, index)?,
        None => None,
    };
    rpc.json(&raw.unwrap_or_default())
}

/// Returns the transaction at an index of a block.
pub(crate) fn mined_at(
    rpc: &RpcCall,
    height: u64,
    index: usize,
) -> Result<Option<Transaction>, RpcError> {
    let block = rpc.reader_at(height)?;
    block.map_or(Ok(None), |block| mined_in(&block, index))
}

fn mined_in(block: &BlockReader, index: usize) -> Result<Option<Transaction>, RpcError> {
    let tx = block.transaction(index).map_err(unreadable)?;
    Ok(tx.map(|tx| convert::mined_in(block.header(), block.hash(), index, &tx)))
}

fn raw_at(rpc: &RpcCall, height: u64, index: usize) -> Result<Option<Bytes>, RpcError> {
    let block = rpc.reader_at(height)?;
    block.map_or(Ok(None), |block| raw_in(&block, index))
}

fn raw_in(block: &BlockReader, index: usize) -> Result<Option<Bytes>, RpcError> {
    let tx = block.transaction(index).map_err(unreadable)?;
    Ok(tx.map(|tx| tx.raw().clone()))
}

/// `eth_getTransactionByHash`: of a block, or waiting.
pub(crate) async fn transaction(rpc: &RpcCall, hash: B256) -> Answer {
    mined_or_pooled(rpc, hash, mined, |rpc, tx| rpc.json(&convert::pending(tx))).await
}

/// Answers with a transaction of a block, or else of the pool.
async fn mined_or_pooled(
    rpc: &RpcCall,
    hash: B256,
    mined: fn(&RpcCall, &B256) -> Result<Option<AnswerBuffer>, RpcError>,
    pooled: fn(&RpcCall, &Tx) -> Answer,
) -> Answer {
    let first = rpc.read(move |rpc| mined(rpc, &hash)).await;
    if let Ok(Some(answer)) = first {
        return Ok(answer);
    }
    let waiting = Box::pin(forward::pooled(rpc, hash)).await;
    rpc.read(move |rpc| match waiting {
        Ok(Some(tx)) => pooled(rpc, &tx),
        // It may have moved from the pool into a block between the two lookups.
        none => mined(rpc, &hash)?.map_or_else(|| none.and_then(|_| rpc.json(&Value::Null)), Ok),
    })
    .await
}

fn mined(rpc: &RpcCall, hash: &B256) -> Result<Option<AnswerBuffer>, RpcError> {
    let Some((block, index)) = rpc.read_transaction(hash)? else {
        return Ok(None);
    };
    let found = mined_in(&block, index)?;
    found.map(|tx| rpc.json(&tx)).transpose()
}

/// `eth_getRawTransactionByHash`.
pub(crate) async fn raw_transaction(rpc: &RpcCall, hash: B256) -> Answer {
    let mined = |rpc: &RpcCall, hash: &B256| {
        let found = rpc.read_transaction(hash)?;
        found
            .map(|(block, index)| rpc.json(&raw_in(&block, index)?))
            .transpose()
    };
    mined_or_pooled(rpc, hash, mined, |rpc, tx| rpc.json(tx.raw())).await
}

/// `eth_getTransactionReceipt`: `null` until the transaction is final.
pub(crate) fn receipt(rpc: &RpcCall, hash: &B256) -> Answer {
    match rpc.read_transaction(hash)? {
        Some((block, index)) => receipt_of(rpc, &block, index),
        None => rpc.json(&Value::Null),
    }
}

/// As [`receipt`], without reading a block from disk and for a short receipt only; `None` when that is not enough. Clients ask for
/// missing receipts and for those of the newest blocks most of the time.
pub(crate) fn receipt_at_hand(
    rpc: &RpcCall,
    hash: &B256,
) -> Result<Option<AnswerBuffer>, RpcError> {
    let look_up = || Ok(Some(rpc.possible_positions(hash)?).filter(|places| !places.is_empty()));
    let Some(places) = rpc.unless_indexing(hash, look_up)? else {
        return rpc.json(&Value::Null).map(Some);
    };
    let cached = |(height, index): (Height, usize)| {
        let stored = rpc.chain().cached_block(height)?;
        let is_same = stored.block.transactions.get(index)?.hash() == *hash;
        let logs = &stored.receipts.get(index)?.logs;
        let is_short = logs.len() <= FEW_LOGS && log_bytes(logs) <= FEW_LOG_BYTES;
        (is_same && is_short).then(|| receipt_of(rpc, &BlockReader::from(stored), index))
    };
    places.into_iter().find_map(cached).transpose()
}

/// Returns the receipt at an index of a block.
pub(super) fn receipt_of(rpc: &RpcCall, block: &BlockReader, index: usize) -> Answer {
    if block.receipts_lost() {
        return Err(receipts_lost(block.header().number));
    }
    let tx = block.transaction(index).map_err(unreadable)?;
    let receipt = block.receipt(index).map_err(unreadable)?;
    let Some((tx, (receipt, first_log))) = tx.zip(receipt) else {
        return rpc.json(&Value::Null);
    };
    let _logs = rpc.reserve(receipt.logs.len().saturating_mul(convert::LOG_BYTES))?;
    rpc.json(&convert::receipt(block, index, &tx, &receipt, first_log))
}

/// Returns an error when the receipts of a block are missing and the answer would be wrong.
pub(crate) fn need_receipts(stored: &StoredBlock) -> Result<(), RpcError> {
    if stored.receipts_lost {
        return Err(receipts_lost(stored.block.header.number));
    }
    Ok(())
}

/// Returns the error for a block whose receipts are missing.
pub(crate) fn receipts_lost(height: u64) -> RpcError {
    let message =
        format!("the receipts of block {height} are not available on this node: ask another one");
    RpcError::server(message).because(BLOCK_NOT_HELD)
}
