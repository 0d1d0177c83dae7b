//! Parity's ad-hoc traces, in which the client selects the parts: calls, a state diff, or both.

use alloy_primitives::B256;
use alloy_rpc_types_trace::parity::{TraceResults, TraceResultsWithTransactionHash, TraceType};
use serde_json::Value;

use super::{
    flat::{self, FlatList, flat_traces},
    raw,
    traces::{Before, Options, Trace, TracedCall},
};
use crate::{
    Answer, Rpc,
    call::RpcCall,
    error::RpcError,
    eth::request::Description,
    params::{BlockParam, BoundedVec, Params},
};

/// Longest list of trace types: there are three.
const MAX_TYPES: usize = 3;

/// The parts that a client asks for.
pub(crate) struct TraceTypes(Vec<TraceType>);

impl TraceTypes {
    /// Reads the second parameter.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        let types: BoundedVec<TraceType, MAX_TYPES> = params.required(1)?;
        if types.0.contains(&TraceType::VmTrace) {
            let text = "invalid argument 1: vmTrace is not supported; debug_traceCall and debug_traceBlockByNumber return \
                        each step";
            return Err(RpcError::invalid_params(text.into()));
        }
        Ok(Self(types.0))
    }

    fn options(&self) -> Options {
        let mut options = flat::options();
        options.has_diff = self.0.contains(&TraceType::StateDiff);
        options
    }

    fn select(&self, trace: Trace) -> TraceResults {
        let calls = flat_traces(trace.result);
        let result = calls.first().and_then(|top| top.trace.result.as_ref());
        TraceResults {
            output: result
                .map(|result| result.output().clone())
                .unwrap_or_default(),
            state_diff: trace.diff,
            trace: match self.0.contains(&TraceType::Trace) {
                true => calls.into_iter().map(|call| call.trace).collect(),
                false => Vec::new(),
            },
            vm_trace: None,
        }
    }
}

/// `trace_replayBlockTransactions`: `null` for an unknown block.
pub(crate) fn block(rpc: &RpcCall, named: BlockParam, types: &TraceTypes) -> Answer {
    let Some(stored) = rpc.block(named)? else {
        return rpc.json(&Value::Null);
    };
    let (transactions, options) = (&stored.block.transactions, types.options());
    let mut list = FlatList::begin(rpc)?;
    if !transactions.is_empty() {
        let before = Before::of(rpc, &stored, None)?;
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

/// `trace_replayTransaction`: `null` for an unknown one. As in Besu, the result names the transaction.
pub(crate) fn transaction(rpc: &RpcCall, hash: &B256, types: &TraceTypes) -> Answer {
    let Some((height, index)) = rpc.find_transaction(hash)? else {
        return rpc.json(&Value::Null);
    };
    let stored = raw::block(rpc, BlockParam::Number(height))?;
    let before = Before::of(rpc, &stored, None)?;
    let (options, mut answer) = (types.options(), rpc.answer());
    before.trace(rpc, &options, &options.deadline(rpc), index, |_, trace| {
        answer.push_json(&TraceResultsWithTransactionHash {
            full_trace: types.select(trace),
            transaction_hash: *hash,
        })?;
        Ok(false)
    })?;
    Ok(answer)
}

/// `trace_call`.
pub(crate) struct AdHocCall {
    call: TracedCall,
    types: TraceTypes,
}

impl AdHocCall {
    /// Reads the parameters.
    pub(crate) fn read(rpc: &Rpc, params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(3)?;
        let description: Description = params.object(0)?;
        let types = TraceTypes::read(params)?;
        let block = params.optional(2)?.unwrap_or_default();
        let request = description.into_request(rpc.chain().spec().chain_id())?;
        let call = TracedCall::new(request, block, types.options());
        Ok(Self { call, types })
    }

    /// Traces the call on the state after the block.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        rpc.json(&self.types.select(self.call.run(rpc)?))
    }
}
