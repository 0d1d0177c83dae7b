//! `axolotl_getReceiptProof`: a page of the proof of a receipt.

use alloy_primitives::B256;
use axolotl_chain::receipt_proof::{ProofQuery, ReceiptUnprovable, prove};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use serde::Deserialize;
use serde_json::Value;

use super::{
    Answer, call::RpcCall, error::RpcError, params::FeeHistoryBlockCount, state::block_read_error,
};

/// A [`ProofQuery`] whose heights may also be hexadecimal quantities.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Options {
    trusted_block: Option<FeeHistoryBlockCount>,
    #[serde(rename = "after")]
    blocks_known_up_to: Option<FeeHistoryBlockCount>,
    #[serde(rename = "below")]
    headers_known_down_to: Option<FeeHistoryBlockCount>,
}

/// Returns one page of the proof, or `null` until the transaction is final.
pub(super) fn page(rpc: &RpcCall, hash: &B256, options: Options) -> Answer {
    let Some((height, index)) = rpc.find_transaction(hash)? else {
        return rpc.json(&Value::Null);
    };

    let [trusted_block, after, below] = [
        options.trusted_block,
        options.blocks_known_up_to,
        options.headers_known_down_to,
    ]
    .map(|given| given.map(|FeeHistoryBlockCount(height)| Height(height)));
    let origin = rpc.origin_height();
    let head = rpc.head_height();
    if let Some(trusted) = trusted_block.filter(|trusted| !(origin..=head).contains(&trusted.0)) {
        let message =
            format!("trusted block {trusted} not found: this chain has blocks {origin} to {head}");
        return Err(RpcError::server(message).because(BLOCK_NOT_HELD));
    }

    let query = ProofQuery {
        trusted_block_height: trusted_block,
        blocks_known_up_to: after,
        headers_known_down_to: below,
    };
    match prove(rpc.chain(), (Height(height), index), query) {
        Ok(page) => rpc.json(&page),
        // The reason `BLOCK_NOT_HELD` makes a gateway ask another node.
        Err(why @ (ReceiptUnprovable::NotHeld(_) | ReceiptUnprovable::NoGenesis)) => {
            Err(RpcError::server(why.to_string()).because(BLOCK_NOT_HELD))
        }
        Err(ReceiptUnprovable::Storage(error)) => Err(block_read_error(error)),
        Err(ReceiptUnprovable::Block(error)) => Err(RpcError::internal(error)),
    }
}
