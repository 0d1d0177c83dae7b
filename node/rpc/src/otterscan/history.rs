//! The history of an address: `ots_searchTransactionsBefore`, `ots_searchTransactionsAfter`.
//!
//! A client's cursor is a block number, so a page never splits a block. The cost of a page depends
//! on the blocks that it shows, not on the length of the history.

use std::ops::Range;

use alloy_primitives::Address;
use axolotl_chain::{AddressTransactions, TransactionListOrder};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use serde::Serialize;

use crate::{
    Answer, RpcServerState,
    answers::AnswerBuffer,
    by_address::{look_up_transactions, page_size},
    call::RpcCall,
    convert,
    error::RpcError,
    eth::blocks::check_receipts_held,
    params::{AddressParam, FeeHistoryBlockCount, Params},
};

/// Looks up an address's transactions in a range of blocks, using the address index.
pub(super) fn in_blocks(
    rpc: &RpcServerState,
    address: &Address,
    blocks: Range<u64>,
    order: TransactionListOrder,
    max_transactions: usize,
) -> Result<AddressTransactions, RpcError> {
    let positions = (Height(blocks.start), 0)..(Height(blocks.end), 0);
    look_up_transactions(rpc, address, positions, order, max_transactions)
}

/// Returns the error for a search that needs blocks which are older than the address index.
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
pub(crate) struct AddressHistoryQuery {
    address: Address,
    /// The page starts with the next block after this one, in `order`. With 0, it starts at the
    /// newest or the oldest block of the chain.
    cursor_block: u64,
    order: TransactionListOrder,
    page_size: usize,
}

impl AddressHistoryQuery {
    /// Reads the parameters.
    pub(crate) fn read(params: &Params<'_>, order: TransactionListOrder) -> Result<Self, RpcError> {
        params.at_most(3)?;
        let AddressParam(address) = params.required(0)?;
        let FeeHistoryBlockCount(cursor_block) = params.required(1)?;
        Ok(Self {
            address,
            cursor_block,
            order,
            page_size: page_size(params.optional(2)?, 2)?,
        })
    }

    /// Returns the blocks of the page, and whether the history ends with them.
    fn page_blocks(&self, rpc: &RpcServerState) -> Result<(Range<u64>, bool), RpcError> {
        let find = |blocks, limit| in_blocks(rpc, &self.address, blocks, self.order, limit);

        let first = rpc.origin_height() + 1;
        let end = rpc.head_height() + 1;
        let searched = match (self.order, self.cursor_block) {
            (_, 0) => first..end,
            (TransactionListOrder::NewestFirst, cursor) => first..cursor.min(end),
            (TransactionListOrder::OldestFirst, cursor) => cursor.saturating_add(1).max(first)..end,
        };

        // The page ends with the whole block of the transaction that fills it.
        let found = find(searched.clone(), self.page_size)?;
        let last_of_full_page = found
            .heights_and_transaction_indexes
            .get(self.page_size - 1);
        let (page, rest) = match (last_of_full_page, self.order) {
            (None, _) => (searched, 0..0),
            (Some(&(Height(last), _)), TransactionListOrder::NewestFirst) => {
                (last..searched.end, searched.start..last)
            }
            (Some(&(Height(last), _)), TransactionListOrder::OldestFirst) => {
                (searched.start..last + 1, last + 1..searched.end)
            }
        };

        let beyond_page = find(rest.clone(), 1)?;
        let is_end = beyond_page.heights_and_transaction_indexes.is_empty()
            && index_covers(&beyond_page, &rest);
        Ok((page, is_end))
    }

    /// Returns the transactions, newest first, and their receipts.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let (blocks, is_end) = self.page_blocks(rpc)?;
        let found = in_blocks(
            rpc,
            &self.address,
            blocks.clone(),
            TransactionListOrder::NewestFirst,
            usize::MAX,
        )?;
        if !index_covers(&found, &blocks) {
            return Err(not_indexed(found.complete_from_height));
        }

        let mut txs = rpc.answer();
        let mut receipts = rpc.answer();
        for positions in found
            .heights_and_transaction_indexes
            .chunk_by(|a, b| a.0 == b.0)
        {
            write_block(rpc, positions, &mut txs, &mut receipts)?;
        }

        // For Otterscan, the first page is the newest, whichever way the search goes.
        let (is_first, is_last) = match self.order {
            TransactionListOrder::NewestFirst => (self.cursor_block == 0, is_end),
            TransactionListOrder::OldestFirst => (is_end, self.cursor_block == 0),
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
fn index_covers(found: &AddressTransactions, blocks: &Range<u64>) -> bool {
    blocks.is_empty() || found.complete_from_height.0 <= blocks.start
}

/// Appends the transactions at `positions`, which are all in one block, to `txs`, and their
/// receipts to `receipts`.
fn write_block(
    rpc: &RpcCall,
    positions: &[(Height, usize)],
    txs: &mut AnswerBuffer,
    receipts: &mut AnswerBuffer,
) -> Result<(), RpcError> {
    rpc.call_deadline.check()?;
    let (Height(height), _) = positions[0];
    let stored = rpc.final_block(height)?;
    check_receipts_held(&stored)?;

    // Logs are numbered across the block, so compute the index of each transaction's first log.
    let mut first_log_indexes = vec![0];
    first_log_indexes.extend(stored.receipts.iter().scan(0, |sum, receipt| {
        *sum += receipt.logs.len();
        Some(*sum)
    }));

    for &(_, index) in positions {
        let missing = || RpcError::internal("an indexed transaction is not in its block");
        let tx = stored.block.transactions.get(index).ok_or_else(missing)?;
        let log_count = stored.receipts.get(index).ok_or_else(missing)?.logs.len();
        let _log_memory = rpc.reserve(log_count.saturating_mul(convert::LOG_BYTES))?;
        let receipt = convert::one_receipt(&stored, index, first_log_indexes[index] as u64);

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
