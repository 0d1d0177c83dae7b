//! Parity's ad-hoc traces, in which the client selects the parts: calls, a state diff, or both.

use alloy_primitives::B256;
use alloy_rpc_types_trace::parity::{TraceResults, TraceResultsWithTransactionHash, TraceType};
use serde_json::Value;

use super::{
    flat::{self, FlatTraceWriter, flat_traces},
    raw,
    traces::{BlockPreState, TraceOptions, TracedCall, TracerOutput},
};
use crate::{
    Answer, RpcServerState,
    call::RpcCall,
    error::RpcError,
    eth::request::Description,
    params::{BlockParam, BoundedVec, Params},
};

/// The longest list of trace types that is accepted. Only three types exist.
const MAX_TYPES: usize = 3;

/// The parts of a trace that a client asks for.
pub(crate) struct TraceTypes(Vec<TraceType>);

impl TraceTypes {
    /// Parses the list of trace types, which is the second parameter.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        let types: BoundedVec<TraceType, MAX_TYPES> = params.required(1)?;
        if types.0.contains(&TraceType::VmTrace) {
            let text = "invalid argument 1: vmTrace is not supported; debug_traceCall and debug_traceBlockByNumber return \
                        each step";
            return Err(RpcError::invalid_params(text.into()));
        }
        Ok(Self(types.0))
    }

    fn options(&self) -> TraceOptions {
        let mut options = flat::options();
        options.includes_state_diff = self.0.contains(&TraceType::StateDiff);
        options
    }

    /// Returns the call's output and the requested parts of its trace.
    fn select(&self, trace: TracerOutput) -> TraceResults {
        let calls = flat_traces(trace.result);
        let output = calls
            .first()
            .and_then(|top_call| top_call.trace.result.as_ref())
            .map(|result| result.output().clone())
            .unwrap_or_default();
        let call_traces = if self.0.contains(&TraceType::Trace) {
            calls.into_iter().map(|call| call.trace).collect()
        } else {
            Vec::new()
        };

        TraceResults {
            output,
            state_diff: trace.state_diff,
            trace: call_traces,
            vm_trace: None,
        }
    }
}

/// Answers `trace_replayBlockTransactions`, with `null` for an unknown block.
pub(crate) fn block(rpc: &RpcCall, block_id: BlockParam, types: &TraceTypes) -> Answer {
    let Some(stored) = rpc.block(block_id)? else {
        return rpc.json(&Value::Null);
    };
    let transactions = &stored.block.transactions;
    let options = types.options();

    let mut list = FlatTraceWriter::begin(rpc)?;
    if !transactions.is_empty() {
        let before = BlockPreState::load(rpc, &stored, None)?;
        before.trace(rpc, &options, &options.deadline(rpc), 0, |index, trace| {
            list.push(&TraceResultsWithTransactionHash {
                full_trace: types.select(trace),
                transaction_hash: transactions[index].hash(),
            })?;
            Ok(true)
        })?;
    }
    list.end()
}

/// Answers `trace_replayTransaction`, with `null` for an unknown transaction. As in Besu, the
/// result includes the transaction's hash.
pub(crate) fn transaction(rpc: &RpcCall, hash: &B256, types: &TraceTypes) -> Answer {
    let Some((height, index)) = rpc.find_transaction(hash)? else {
        return rpc.json(&Value::Null);
    };
    let stored = raw::block(rpc, BlockParam::Number(height))?;
    let before = BlockPreState::load(rpc, &stored, None)?;
    let options = types.options();

    let mut answer = rpc.answer();
    before.trace(rpc, &options, &options.deadline(rpc), index, |_, trace| {
        answer.push_json(&TraceResultsWithTransactionHash {
            full_trace: types.select(trace),
            transaction_hash: *hash,
        })?;
        Ok(false)
    })?;
    Ok(answer)
}

/// A `trace_call` request.
pub(crate) struct TraceCallRequest {
    call: TracedCall,
    trace_types: TraceTypes,
}

impl TraceCallRequest {
    /// Parses the parameters: the call, the trace types and the block.
    pub(crate) fn read(rpc: &RpcServerState, params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(3)?;
        let description: Description = params.object(0)?;
        let types = TraceTypes::read(params)?;
        let block = params.optional(2)?.unwrap_or_default();

        let request = description.into_request(rpc.chain().spec().chain_id())?;
        let call = TracedCall::new(request, block, types.options());
        Ok(Self {
            call,
            trace_types: types,
        })
    }

    /// Traces the call on the state after the block.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        rpc.json(&self.trace_types.select(self.call.run(rpc)?))
    }
}
