//! `axolotl_getTransactionsByAddress`: the latest transactions of an address, a page at a time.

use std::ops::Range;

use alloy_primitives::{Address, B256, U64};
use axolotl_chain::{AddressTransactions, Order};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::NO_ADDRESS_INDEX;
use serde::Deserialize;

use super::{
    Answer, Rpc,
    call::RpcCall,
    error::RpcError,
    eth::blocks::mined_at,
    params::{AddressParam, Count, HashParam, Params},
};

/// Transactions in an answer where the call does not say how many.
const DEFAULT_LIMIT: u64 = 25;
/// Most transactions in an answer: each may lie in a block of its own, which has to be read.
const MAX_LIMIT: u64 = 100;

/// Checks the size of a page of transactions, which the parameter at `index` gives.
pub(super) fn page_size(size: Option<Count>, index: usize) -> Result<usize, RpcError> {
    page_size_up_to(size, index, MAX_LIMIT)
}

/// As [`page_size`], with another bound.
pub(super) fn page_size_up_to(
    size: Option<Count>,
    index: usize,
    most: u64,
) -> Result<usize, RpcError> {
    let limit = size.map_or(DEFAULT_LIMIT, |Count(limit)| limit);
    if !(1..=most).contains(&limit) {
        return Err(RpcError::invalid_params(format!(
            "invalid argument {index}: limit {limit}, expected 1 to {most}"
        )));
    }
    Ok(usize::try_from(limit).unwrap_or_default())
}

/// Reads the index by address.
///
/// # Errors
/// When this node keeps none.
pub(super) fn indexed(
    rpc: &Rpc,
    address: &Address,
    places: Range<(Height, usize)>,
    order: Order,
    most: usize,
) -> Result<AddressTransactions, RpcError> {
    let found = rpc
        .chain()
        .indexes()
        .transactions_of(address, places, order, most);
    found.map_err(RpcError::internal)?.ok_or_else(|| {
        let message =
            "address index: not kept by this node; ask an observer, or set ADDRESS_INDEX=true";
        RpcError::server(message.into()).because(NO_ADDRESS_INDEX)
    })
}

#[derive(Default, Deserialize)]
struct Page {
    /// The transaction after which the page begins, towards older ones.
    before: Option<HashParam>,
    limit: Option<Count>,
}

/// The parameters of a call.
pub(super) struct Request {
    address: Address,
    before: Option<B256>,
    limit: usize,
}

impl Request {
    /// Reads the address, and which page is wanted.
    pub(super) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(2)?;
        let AddressParam(address) = params.required(0)?;
        let page: Page = params.optional_object(1)?.unwrap_or_default();
        Ok(Self {
            address,
            before: page.before.map(|HashParam(hash)| hash),
            limit: page_size(page.limit, 1)?,
        })
    }

    /// Reads the transactions.
    pub(super) fn answer(&self, rpc: &RpcCall) -> Answer {
        let before = match &self.before {
            None => (Height(u64::MAX), 0),
            Some(hash) => {
                let place = rpc.find_transaction(hash)?;
                let unknown =
                    || rpc.maybe_pruned(RpcError::invalid_params(format!("no transaction {hash}")));
                let (height, index) = place.ok_or_else(unknown)?;
                (Height(height), index)
            }
        };
        let places = (Height(0), 0)..before;
        let found = indexed(rpc, &self.address, places, Order::NewestFirst, self.limit)?;
        let mut answer = rpc.answer();
        answer.push(b"{\"completeFrom\":")?;
        answer.push_json(&U64::from(found.complete_from_height.0))?;
        answer.push(b",\"transactions\":[")?;
        let mut is_first = true;
        for (Height(height), index) in found.heights_and_indexes {
            rpc.call_deadline.check()?;
            let Some(tx) = mined_at(rpc, height, index)? else {
                continue;
            };
            if !is_first {
                answer.push(b",")?;
            }
            is_first = false;
            answer.push_json(&tx)?;
        }
        answer.push(b"]}")?;
        Ok(answer)
    }
}
