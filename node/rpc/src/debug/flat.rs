//! The flat traces that Parity defined (`trace_*`).

use alloy_primitives::B256;
use alloy_rpc_types_trace::{
    filter::{TraceFilter, TraceFilterMode},
    geth::{FlatCallConfig, GethDebugTracingOptions, GethTrace},
    parity::LocalizedTransactionTrace,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    raw,
    traces::{BlockPreState, TraceOptions},
};
use crate::{
    Answer, RpcServerState,
    answers::AnswerBuffer,
    call::RpcCall,
    error::RpcError,
    params::{AddressParam, BlockParam, BoundedVec, FeeHistoryBlockCount, NumberOrTag, Params},
};

/// The most senders, and the most receivers, in a filter (geth's bound for logs).
const MAX_ADDRESSES: usize = 1_000;

/// Returns the options that select the flat call tracer.
pub(super) fn options() -> TraceOptions {
    let config = FlatCallConfig::default();
    TraceOptions::with_tracer(GethDebugTracingOptions::flat_call_tracer(config))
}

/// Writes flat traces as one list.
pub(super) struct FlatTraceWriter {
    answer: AnswerBuffer,
    trace_count: u64,
}

impl FlatTraceWriter {
    pub(super) fn begin(rpc: &RpcCall) -> Result<Self, RpcError> {
        let mut answer = rpc.answer();
        answer.push(b"[")?;
        Ok(Self {
            answer,
            trace_count: 0,
        })
    }

    pub(super) fn push(&mut self, trace: &impl Serialize) -> Result<(), RpcError> {
        if self.trace_count > 0 {
            self.answer.push(b",")?;
        }
        self.trace_count += 1;
        self.answer.push_json(trace)
    }

    pub(super) fn end(mut self) -> Answer {
        self.answer.push(b"]")?;
        Ok(self.answer)
    }
}

/// Returns the traces in a result of the flat call tracer, and none for any other tracer.
pub(super) fn flat_traces(trace: GethTrace) -> Vec<LocalizedTransactionTrace> {
    match trace {
        GethTrace::FlatCallTracer(traces) => traces,
        _ => Vec::new(),
    }
}

/// Answers `trace_transaction`, with `null` for an unknown transaction.
pub(crate) fn transaction(rpc: &RpcCall, hash: &B256) -> Answer {
    let Some((height, index)) = rpc.find_transaction(hash)? else {
        return rpc.json(&Value::Null);
    };
    let stored = raw::block(rpc, BlockParam::Number(height))?;
    let before = BlockPreState::load(rpc, &stored, None)?;

    let mut list = FlatTraceWriter::begin(rpc)?;
    let options = options();
    before.trace(rpc, &options, &options.deadline(rpc), index, |_, trace| {
        for trace in flat_traces(trace.result) {
            list.push(&trace)?;
        }
        Ok(false)
    })?;
    list.end()
}

/// Answers `trace_block`, with `null` for an unknown block. There are no traces of block rewards.
pub(crate) fn block(rpc: &RpcCall, block_id: BlockParam) -> Answer {
    let Some(stored) = rpc.block(block_id)? else {
        return rpc.json(&Value::Null);
    };

    let mut list = FlatTraceWriter::begin(rpc)?;
    if stored.block.header.number > rpc.origin_height() {
        let before = BlockPreState::load(rpc, &stored, None)?;
        let options = options();
        before.trace(rpc, &options, &options.deadline(rpc), 0, |_, trace| {
            for trace in flat_traces(trace.result) {
                list.push(&trace)?;
            }
            Ok(true)
        })?;
    }
    list.end()
}

/// The parameter of `trace_filter` as clients send it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Description {
    #[serde(default)]
    from_block: Option<NumberOrTag>,
    #[serde(default)]
    to_block: Option<NumberOrTag>,
    #[serde(default)]
    from_address: Option<BoundedVec<AddressParam, MAX_ADDRESSES>>,
    #[serde(default)]
    to_address: Option<BoundedVec<AddressParam, MAX_ADDRESSES>>,
    #[serde(default)]
    mode: TraceFilterMode,
    #[serde(default)]
    after: Option<FeeHistoryBlockCount>,
    #[serde(default)]
    count: Option<FeeHistoryBlockCount>,
}

/// A `trace_filter` request: the traces of a range of blocks, selected by sender and receiver.
pub(crate) struct TraceFilterRequest {
    from_block: BlockParam,
    to_block: BlockParam,
    address_filter: TraceFilter,
    /// The number of matching traces to skip.
    traces_to_skip: u64,
    max_traces: u64,
}

impl TraceFilterRequest {
    /// Parses the only parameter.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(1)?;
        let described: Description = params.object(0)?;

        let block_or_default =
            |block: Option<NumberOrTag>| block.map_or_else(Default::default, |block| block.0);
        let addresses = |list: Option<BoundedVec<AddressParam, MAX_ADDRESSES>>| {
            let list = list.map(|list| list.0).unwrap_or_default();
            list.into_iter().map(|address| address.0).collect()
        };

        Ok(Self {
            from_block: block_or_default(described.from_block),
            to_block: block_or_default(described.to_block),
            address_filter: TraceFilter::default()
                .from_address(addresses(described.from_address))
                .to_address(addresses(described.to_address))
                .mode(described.mode),
            traces_to_skip: described.after.map_or(0, |after| after.0),
            max_traces: described.count.map_or(u64::MAX, |count| count.0),
        })
    }

    /// Returns the first and the last height to trace. Any tag stands for the head.
    fn height_range(&self, rpc: &RpcServerState) -> Result<(u64, u64), RpcError> {
        let head = rpc.head_height();
        let height_of = |block| match block {
            BlockParam::Number(number) => number,
            _ => head,
        };
        let from = height_of(self.from_block);
        let to = height_of(self.to_block);

        let invalid = |text: &str| Err(RpcError::invalid_params(text.into()));
        if from > to {
            return invalid("invalid block range params");
        }
        if to > head {
            return invalid("block range extends beyond current head block");
        }
        rpc.check_origin(from)?;
        Ok((from, to))
    }

    /// Executes the blocks again, one by one, until there are enough traces.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let (from, to) = self.height_range(rpc)?;
        let matcher = self.address_filter.matcher();
        let mut traces_to_skip = self.traces_to_skip;

        let options = options();
        // All blocks share one deadline, so that the whole call pauses for at most half of its
        // timeout.
        let deadline = options.deadline(rpc);

        let mut list = FlatTraceWriter::begin(rpc)?;
        for height in from.max(rpc.origin_height() + 1)..=to {
            rpc.call_deadline.check()?;
            if list.trace_count >= self.max_traces {
                break;
            }
            let Some(stored) = rpc.block_at(height)? else {
                continue;
            };
            if stored.block.transactions.is_empty() {
                continue;
            }

            let before = BlockPreState::load(rpc, &stored, None)?;
            before.trace(rpc, &options, &deadline, 0, |_, trace| {
                for trace in flat_traces(trace.result) {
                    if list.trace_count >= self.max_traces {
                        return Ok(false);
                    }
                    if !matcher.matches(&trace.trace) {
                        continue;
                    }
                    if traces_to_skip > 0 {
                        traces_to_skip -= 1;
                    } else {
                        list.push(&trace)?;
                    }
                }
                Ok(true)
            })?;
        }
        list.end()
    }
}
