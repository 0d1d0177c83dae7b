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
    traces::{Before, Options},
};
use crate::{
    Answer, Rpc,
    answers::AnswerBuffer,
    call::RpcCall,
    error::RpcError,
    params::{AddressParam, BlockParam, BoundedVec, Count, NumberOrTag, Params},
};

/// Most senders, and most receivers, of a filter (geth's bound for logs).
const MAX_ADDRESSES: usize = 1_000;

pub(super) fn options() -> Options {
    let config = FlatCallConfig::default();
    Options::of(GethDebugTracingOptions::flat_call_tracer(config))
}

/// Writes flat traces as one list.
pub(super) struct FlatList {
    answer: AnswerBuffer,
    count: u64,
}

impl FlatList {
    pub(super) fn begin(rpc: &RpcCall) -> Result<Self, RpcError> {
        let mut answer = rpc.answer();
        answer.push(b"[")?;
        Ok(Self { answer, count: 0 })
    }

    pub(super) fn push(&mut self, trace: &impl Serialize) -> Result<(), RpcError> {
        if self.count > 0 {
            self.answer.push(b",")?;
        }
        self.count += 1;
        self.answer.push_json(trace)
    }

    pub(super) fn end(mut self) -> Answer {
        self.answer.push(b"]")?;
        Ok(self.answer)
    }
}

pub(super) fn flat_traces(trace: GethTrace) -> Vec<LocalizedTransactionTrace> {
    match trace {
        GethTrace::FlatCallTracer(traces) => traces,
        _ => Vec::new(),
    }
}

/// `trace_transaction`: `null` for an unknown one.
pub(crate) fn transaction(rpc: &RpcCall, hash: &B256) -> Answer {
    let Some((height, index)) = rpc.find_transaction(hash)? else {
        return rpc.json(&Value::Null);
    };
    let stored = raw::block(rpc, BlockParam::Number(height))?;
    let before = Before::of(rpc, &stored, None)?;
    let mut list = FlatList::begin(rpc)?;
    let options = options();
    before.trace(rpc, &options, &options.deadline(rpc), index, |_, trace| {
        for trace in flat_traces(trace.result) {
            list.push(&trace)?;
        }
        Ok(false)
    })?;
    list.end()
}

/// `trace_block`: `null` for an unknown one. There are no rewards.
pub(crate) fn block(rpc: &RpcCall, named: BlockParam) -> Answer {
    let Some(stored) = rpc.block(named)? else {
        return rpc.json(&Value::Null);
    };
    let mut list = FlatList::begin(rpc)?;
    if stored.block.header.number > rpc.origin_height() {
        let before = Before::of(rpc, &stored, None)?;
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
    after: Option<Count>,
    #[serde(default)]
    count: Option<Count>,
}

/// `trace_filter`: traces of some blocks, by sender and receiver.
pub(crate) struct Filter {
    blocks: (BlockParam, BlockParam),
    wanted: TraceFilter,
    after: u64,
    count: u64,
}

impl Filter {
    /// Reads the parameter.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(1)?;
        let described: Description = params.object(0)?;
        let block = |named: Option<NumberOrTag>| named.map_or_else(Default::default, |b| b.0);
        let addresses = |list: Option<BoundedVec<AddressParam, MAX_ADDRESSES>>| {
            let list = list.map(|list| list.0).unwrap_or_default();
            list.into_iter().map(|address| address.0).collect()
        };
        Ok(Self {
            blocks: (block(described.from_block), block(described.to_block)),
            wanted: TraceFilter::default()
                .from_address(addresses(described.from_address))
                .to_address(addresses(described.to_address))
                .mode(described.mode),
            after: described.after.map_or(0, |after| after.0),
            count: described.count.map_or(u64::MAX, |count| count.0),
        })
    }

    fn range(&self, rpc: &Rpc) -> Result<(u64, u64), RpcError> {
        let head = rpc.head_height();
        let number = |block| match block {
            BlockParam::Number(number) => number,
            _ => head,
        };
        let (from, to) = (number(self.blocks.0), number(self.blocks.1));
        let wrong = |text: &str| Err(RpcError::invalid_params(text.into()));
        if from > to {
            return wrong("invalid block range params");
        }
        if to > head {
            return wrong("block range extends beyond current head block");
        }
        rpc.check_origin(from)?;
        Ok((from, to))
    }

    /// Executes the blocks again, one by one, until there are enough traces.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let (from, to) = self.range(rpc)?;
        let matcher = self.wanted.matcher();
        let mut left_out = self.after;
        let options = options();
        // One for all blocks: the call as a whole pauses for half of its timeout at most.
        let deadline = options.deadline(rpc);
        let mut list = FlatList::begin(rpc)?;
        for height in from.max(rpc.origin_height() + 1)..=to {
            rpc.call_deadline.check()?;
            if list.count >= self.count {
                break;
            }
            let Some(stored) = rpc.block_at(height)? else {
                continue;
            };
            if stored.block.transactions.is_empty() {
                continue;
            }
            let before = Before::of(rpc, &stored, None)?;
            before.trace(rpc, &options, &deadline, 0, |_, trace| {
                for trace in flat_traces(trace.result) {
                    if list.count >= self.count {
                        return Ok(false);
                    }
                    if !matcher.matches(&trace.trace) {
                        continue;
                    }
                    match left_out {
                        0 => list.push(&trace)?,
                        _ => left_out -= 1,
                    }
                }
                Ok(true)
            })?;
        }
        list.end()
    }
}
