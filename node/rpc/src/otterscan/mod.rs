//! Otterscan's API (`ots_*`), built on the address index, the state history and the call tracer.
//!
//! The formats follow Otterscan's documentation, and Erigon where the documentation is silent. A
//! search that would need blocks or state which this node lacks is refused, never cut short.
//! `docs/json-rpc.md` lists the deviations.

pub(super) mod blocks;
pub(super) mod calls;
pub(super) mod history;
pub(super) mod origins;

use crate::{
    Answer,
    call::RpcCall,
    error::RpcError,
    eth::blocks::by_number,
    params::{AddressParam, BlockParam, Params},
    state::account_in,
};

/// The version of the API that is served, and that Otterscan requires.
pub(super) const API_LEVEL: u8 = 8;

/// Reads a height that is a JSON number, as Otterscan sends it.
fn plain_number(params: &Params<'_>, index: usize) -> Option<BlockParam> {
    params.required(index).ok().map(BlockParam::Number)
}

/// Reads a height or a tag.
pub(super) fn block_number(params: &Params<'_>, index: usize) -> Result<BlockParam, RpcError> {
    plain_number(params, index).map_or_else(|| by_number(params, index), Ok)
}

/// `ots_hasCode`.
pub(super) fn has_code(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    params.at_most(2)?;
    let AddressParam(address) = params.required(0)?;
    let block = match plain_number(params, 1) {
        Some(block) => block,
        None => params.optional(1)?.unwrap_or_default(),
    };

    let account = account_in(&*rpc.state(block)?, &address)?;
    rpc.json(&account.is_some_and(|account| account.has_code()))
}
