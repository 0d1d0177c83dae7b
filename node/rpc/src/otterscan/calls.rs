//! The calls within a transaction: `ots_traceTransaction`, `ots_getInternalOperations`, `ots_getTransactionError`.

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
    debug::traces::{Before, Options, locate},
    error::RpcError,
};

/// Executes a block again, and passes the outermost call of each transaction from `from` on to `each` until that returns `false`.
pub(super) fn replay(
    rpc: &RpcCall,
    stored: &Arc<StoredBlock>,
    from: usize,
    mut each: impl FnMut(usize, &CallFrame) -> Result<bool, RpcError>,
) -> Result<(), RpcError> {
    let options = Options::of(GethDebugTracingOptions::call_tracer(CallConfig::default()));
    let before = Before::of(rpc, stored, None)?;
    before.trace(
        rpc,
        &options,
        &options.deadline(rpc),
        from,
        |index, trace| {
            let GethTrace::CallTracer(root) = trace.result else {
                return Err(RpcError::internal("the call tracer returned no calls"));
            };
            each(index, &root)
        },
    )
}

/// Returns the calls that `keeps` accepts together with all their callers, in the order of execution, each with its depth.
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

/// Returns the transfers, creations and self-destructs that contracts made, except those that were reverted.
pub(super) fn internal_operations(root: &CallFrame) -> impl Iterator<Item = InternalOperation> {
    let lasting = walk(root, |frame| frame.error.is_none());
    lasting.skip(1).filter_map(|(_, frame)| {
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

/// Traces one transaction, and writes what `show` makes of its calls.
fn traced<T: serde::Serialize>(
    rpc: &RpcCall,
    (stored, index): (Arc<StoredBlock>, usize),
    show: impl Fn(&CallFrame) -> T,
) -> Answer {
    let mut answer = rpc.answer();
    replay(rpc, &stored, index, |_, root| {
        answer.push_json(&show(root))?;
        Ok(false)
    })?;
    Ok(answer)
}

/// `ots_traceTransaction`.
pub(crate) fn all(rpc: &RpcCall, hash: &B256) -> Answer {
    traced(rpc, locate(rpc, hash)?, |root| {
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
    traced(rpc, locate(rpc, hash)?, |root| {
        internal_operations(root).collect::<Vec<_>>()
    })
}

/// `ots_getTransactionError`: empty unless the transaction reverted with data.
pub(crate) fn revert_data(rpc: &RpcCall, hash: &B256) -> Answer {
    let (stored, index) = locate(rpc, hash)?;
    let receipt = stored.receipts.get(index).filter(|_| !stored.receipts_lost);
    if receipt.is_some_and(|receipt| receipt.success) {
        return rpc.json(&Bytes::new());
    }
    if let Some(failure) = receipt.and_then(|receipt| receipt.failure.as_ref()) {
        // A trace gives what was cut off, while the state lasts.
        let has_state = stored.block.header.number > rpc.chain().oldest_state().0;
        if failure.size() < MAX_REVERT_BYTES || !has_state {
            return rpc.json(&Bytes::copy_from_slice(failure.data().unwrap_or_default()));
        }
    }
    traced(rpc, (stored, index), |root| {
        let reverted = root.output.clone().filter(|_| root.error.is_some());
        reverted.unwrap_or_default()
    })
}
