//! The history of an address: `ots_searchTransactionsBefore`, `ots_searchTransactionsAfter`.
//!
//! A client's cursor is a block number, so a page never splits a block. Its cost depends on the blocks that it shows, not on
//! the length of the history.

use std::ops::Range;

use alloy_primitives::Address;
use axolotl_chain::{AddressTransactions, Order};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use serde::Serialize;

use crate::{
    Answer, Rpc,
    answers::AnswerBuffer,
    by_address::{indexed, page_size},
    call::RpcCall,
    convert,
    error::RpcError,
    eth::blocks::need_receipts,
    params::{AddressParam, Count, Params},
};

/// Reads the index for a range of blocks.
pub(super) fn in_blocks(
    rpc: &Rpc,
    address: &Address,
    blocks: Range<u64>,
    order: Order,
    most: usize,
) -> Result<AddressTransactions, RpcError> {
    let places = (Height(blocks.start), 0)..(Height(blocks.end), 0);
    indexed(rpc, address, places, order, most)
}

/// Returns the error for a search that reaches below the index.
pub(super) fn not_indexed(complete_from: Height) -> RpcError {
    let message = format!(
        "address index: this node has it from block {complete_from} on; earlier blocks were pruned, are being backfilled, or \
         precede ADDRESS_INDEX=true; ask another node, or search after block {}",
        complete_from.0.saturating_sub(1)
    );
    RpcError::server(message).because(BLOCK_NOT_HELD)
}

#[derive(Serialize)]
struct TimedReceipt {
    #[serde(flatten)]
    receipt: convert::TransactionReceipt,
    timestamp: u64,
}

/// A page of an address's history.
pub(crate) struct Search {
    address: Address,
    /// The block beyond which the page starts; 0 for the end of the chain from which `order` counts.
    cursor: u64,
    order: Order,
    size: usize,
}

impl Search {
    /// Reads the parameters.
    pub(crate) fn read(params: &Params<'_>, order: Order) -> Result<Self, RpcError> {
        params.at_most(3)?;
        let (AddressParam(address), Count(cursor)) = (params.required(0)?, params.required(1)?);
        Ok(Self {
            address,
            cursor,
            order,
            size: page_size(params.optional(2)?, 2)?,
        })
    }

    /// Returns the blocks of the page, and whether the history ends with them.
    fn blocks(&self, rpc: &Rpc) -> Result<(Range<u64>, bool), RpcError> {
        let find = |blocks, most| in_blocks(rpc, &self.address, blocks, self.order, most);
        let (first, end) = (rpc.origin_height() + 1, rpc.head_height() + 1);
        let all = match (self.order, self.cursor) {
            (_, 0) => first..end,
            (Order::NewestFirst, cursor) => first..cursor.min(end),
            (Order::OldestFirst, cursor) => cursor.saturating_add(1).max(first)..end,
        };
        let found = find(all.clone(), self.size)?;
        let (page, rest) = match (found.heights_and_indexes.get(self.size - 1), self.order) {
            (None, _) => (all, 0..0),
            (Some(&(Height(last), _)), Order::NewestFirst) => (last..all.end, all.start..last),
            (Some(&(Height(last), _)), Order::OldestFirst) => {
                (all.start..last + 1, last + 1..all.end)
            }
        };
        let beyond = find(rest.clone(), 1)?;
        Ok((
            page,
            beyond.heights_and_indexes.is_empty() && covers(&beyond, &rest),
        ))
    }

    /// Returns the transactions, newest first, and their receipts.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let (blocks, is_end) = self.blocks(rpc)?;
        let found = in_blocks(
            rpc,
            &self.address,
            blocks.clone(),
            Order::NewestFirst,
            usize::MAX,
        )?;
        if !covers(&found, &blocks) {
            return Err(not_indexed(found.complete_from_height));
        }
        let (mut txs, mut receipts) = (rpc.answer(), rpc.answer());
        for places in found.heights_and_indexes.chunk_by(|a, b| a.0 == b.0) {
            write_block(rpc, places, &mut txs, &mut receipts)?;
        }
        let (is_first, is_last) = match self.order {
            Order::NewestFirst => (self.cursor == 0, is_end),
            Order::OldestFirst => (is_end, self.cursor == 0),
        };
        let mut answer = rpc.answer();
        answer
            .push(format!(r#"{{"firstPage":{is_first},"lastPage":{is_last},"txs":["#).as_bytes())?;
        answer.append(txs)?;
        answer.push(br#"],"receipts":["#)?;
        answer.append(receipts)?;
        answer.push(b"]}")?;
        Ok(answer)
    }
}

/// Returns whether the index was complete for these blocks.
fn covers(found: &AddressTransactions, blocks: &Range<u64>) -> bool {
    blocks.is_empty() || found.complete_from_height.0 <= blocks.start
}

/// Appends some transactions of one block to a list, and their receipts to another.
fn write_block(
    rpc: &RpcCall,
    places: &[(Height, usize)],
    txs: &mut AnswerBuffer,
    receipts: &mut AnswerBuffer,
) -> Result<(), RpcError> {
    rpc.call_deadline.check()?;
    let stored = rpc.final_block(places[0].0.0)?;
    need_receipts(&stored)?;
    let mut first_logs = vec![0];
    first_logs.extend(stored.receipts.iter().scan(0, |sum, receipt| {
        *sum += receipt.logs.len();
        Some(*sum)
    }));
    for &(_, index) in places {
        let missing = || RpcError::internal("an indexed transaction is not in its block");
        let tx = stored.block.transactions.get(index).ok_or_else(missing)?;
        let logs = stored.receipts.get(index).ok_or_else(missing)?.logs.len();
        let _logs = rpc.reserve(logs.saturating_mul(convert::LOG_BYTES))?;
        let receipt = convert::one_receipt(&stored, index, first_logs[index] as u64);
        if !txs.is_empty() {
            txs.push(b",")?;
            receipts.push(b",")?;
        }
        txs.push_json(&convert::mined(&stored, index, tx))?;
        receipts.push_json(&TimedReceipt {
            receipt: receipt.ok_or_else(missing)?,
            timestamp: stored.block.header.timestamp,
        })?;
    }
    Ok(())
}
