//! Fuzzing entry points for the decoders of what clients and old nodes send. Only `tests/decoders`
//! uses them.

use alloy_primitives::{Address, Bytes as Data};
use alloy_rpc_types_eth::TransactionRequest;
use axolotl_common::{Height, Origin};
use bytes::Bytes;

use super::{
    call::RequestCalls,
    history::{answer::RawResult, plan::HistoryPlan},
    http::beneficiary,
    typed_data,
};

/// Reads the body of a request and the parameters of its calls. Returns `None` for a body that the
/// gateway forwards unparsed.
pub fn request(body: &[u8]) -> Option<Vec<u8>> {
    let calls = match RequestCalls::read(&Bytes::copy_from_slice(body)) {
        RequestCalls::One(call) => vec![*call],
        RequestCalls::Batch(calls) => calls,
        RequestCalls::Unreadable => return None,
    };

    for call in &calls {
        call.kind.clone().recover_sender();

        // Run every parser regardless of the method: a client can send any parameters to each one.
        let _ = typed_data::read(call);
        let _ = call.positional();
        let _ = HistoryPlan::of(call, Origin::at(Height(1 << 32)));
        let _ = call.params::<(TransactionRequest,)>();
        let _ = call.params::<(Address, Data)>();
    }
    Some(body.to_vec())
}

/// Reads a request to the faucet.
pub fn faucet(body: &[u8]) -> Option<Vec<u8>> {
    let address = beneficiary(body).ok()?;
    Some(format!("{{\"address\":\"{address}\"}}").into_bytes())
}

/// Reads an old node's answer as the result of each kind of call. Returns the answer unless the
/// decoder rejects it.
pub fn old_answer(answer: &[u8]) -> Option<Vec<u8>> {
    if let Ok(result) = RawResult::read(&Bytes::copy_from_slice(answer))? {
        let _ = (result.is_null(), result.block_number(), result.items());
    }
    Some(answer.to_vec())
}
