//! The calls within a transaction: `ots_traceTransaction`, `ots_getInternalOperations` and
//! `ots_getTransactionError`.

use std::{iter, sync::Arc};

use alloy_primitives::{B256, Bytes};
use alloy_rpc_types_trace::{
    geth::{CallConfig, CallFrame, GethDebugTracingOptions, GethTrace},
    otterscan::{InternalOperation, OperationType, TraceEntry},
};
use axolotl_chain::StoredBlock;
use axolotl_ledger::failures::MAX_REVERT_BYTES;

use crate::{
    Answer,
    call::RpcCall,
    debug::traces::{BlockPreState, TraceOptions, locate},
    error::RpcError,
};

/// Re-executes a block, and passes the outermost call of each transaction from `first_index` on to
/// `visit`. Stops when `visit` returns `false`.
pub(super) fn replay(
    rpc: &RpcCall,
    stored: &Arc<StoredBlock>,
    first_index: usize,
    mut visit: impl FnMut(usize, &CallFrame) -> Result<bool, RpcError>,
) -> Result<(), RpcError> {
    let options =
        TraceOptions::with_tracer(GethDebugTracingOptions::call_tracer(CallConfig::default()));
    let before = BlockPreState::load(rpc, stored, None)?;
    before.trace(
        rpc,
        &options,
        &options.deadline(rpc),
        first_index,
        |index, trace| {
            let GethTrace::CallTracer(root) = trace.result else {
                return Err(RpcError::internal("the call tracer returned no calls"));
            };
            visit(index, &root)
        },
    )
}

/// Returns the calls of a trace in execution order, each with its depth. A call that `keeps`
/// rejects is left out, along with all calls nested in it.
fn walk(
    root: &CallFrame,
    keeps: fn(&CallFrame) -> bool,
) -> impl Iterator<Item = (u32, &CallFrame)> {
    let mut stack = Vec::from_iter(keeps(root).then_some((0, root)));
    iter::from_fn(move || {
        let (depth, frame) = stack.pop()?;
        let inner = frame.calls.iter().rev().filter(|frame| keeps(frame));
        stack.extend(inner.map(|frame| (depth + 1, frame)));
        Some((depth, frame))
    })
}

/// Returns the transfers, creations and self-destructs that contracts made, except reverted ones.
pub(super) fn internal_operations(root: &CallFrame) -> impl Iterator<Item = InternalOperation> {
    let successful_calls = walk(root, |frame| frame.error.is_none());
    // Skip the outermost call, which is the transaction itself.
    successful_calls.skip(1).filter_map(|(_, frame)| {
        let value = frame.value.unwrap_or_default();
        let r#type = match frame.typ.as_str() {
            "CALL" if !value.is_zero() => OperationType::OpTransfer,
            "SELFDESTRUCT" => OperationType::OpSelfDestruct,
            "CREATE" => OperationType::OpCreate,
            "CREATE2" => OperationType::OpCreate2,
            _ => return None,
        };
        Some(InternalOperation {
            r#type,
            from: frame.from,
            to: frame.to?,
            value,
        })
    })
}

/// Traces one transaction, and answers with what `render` makes of its outermost call.
fn answer_from_trace<T: serde::Serialize>(
    rpc: &RpcCall,
    (stored, index): (Arc<StoredBlock>, usize),
    render: impl Fn(&CallFrame) -> T,
) -> Answer {
    let mut answer = rpc.answer();
    replay(rpc, &stored, index, |_, root| {
        answer.push_json(&render(root))?;
        Ok(false)
    })?;
    Ok(answer)
}

/// `ots_traceTransaction`.
pub(crate) fn trace_transaction(rpc: &RpcCall, hash: &B256) -> Answer {
    answer_from_trace(rpc, locate(rpc, hash)?, |root| {
        let entries = walk(root, |_| true).map(|(depth, frame)| TraceEntry {
            r#type: frame.typ.clone(),
            depth,
            from: frame.from,
            // A failed creation has no address, but Otterscan needs one.
            to: frame.to.unwrap_or_default(),
            value: frame.value.filter(|_| frame.typ != "DELEGATECALL"),
            input: frame.input.clone(),
            output: frame.output.clone().unwrap_or_default(),
        });
        entries.collect::<Vec<_>>()
    })
}

/// `ots_getInternalOperations`.
pub(crate) fn operations(rpc: &RpcCall, hash: &B256) -> Answer {
    answer_from_trace(rpc, locate(rpc, hash)?, |root| {
        internal_operations(root).collect::<Vec<_>>()
    })
}

/// `ots_getTransactionError`: empty unless the transaction reverted with data.
pub(crate) fn revert_data(rpc: &RpcCall, hash: &B256) -> Answer {
    let (stored, index) = locate(rpc, hash)?;
    let receipt = stored
        .receipts
        .get(index)
        .filter(|_| !stored.are_receipts_lost);
    if receipt.is_some_and(|receipt| receipt.success) {
        return rpc.json(&Bytes::new());
    }

    if let Some(failure) = receipt.and_then(|receipt| receipt.failure.as_ref()) {
        // A receipt stores only the start of long revert data. A trace recovers the rest, but only
        // while this node has the state before the block.
        let has_state = stored.block.header.number > rpc.chain().oldest_state().0;
        let is_complete = failure.size() < MAX_REVERT_BYTES;
        if is_complete || !has_state {
            return rpc.json(&Bytes::copy_from_slice(failure.data().unwrap_or_default()));
        }
    }

    answer_from_trace(rpc, (stored, index), |root| {
        let reverted = root.output.clone().filter(|_| root.error.is_some());
        reverted.unwrap_or_default()
    })
}
