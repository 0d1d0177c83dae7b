//! How transactions ran, as geth's tracers report it.
//!
//! The node keeps no traces. A block is executed again on the state before it, which exists for the newest blocks; `reexec`
//! cannot reach further back. A trace ends when a call's time is over or its memory is used up, which belongs to the budget
//! for answers.

use std::{sync::Arc, time::Duration};

use alloy_consensus::Header;
use alloy_primitives::B256;
use alloy_rpc_types_trace::{
    geth::{GethDebugBuiltInTracerType, GethDebugTracingOptions, GethTrace},
    parity,
};
use axolotl_chain::StoredBlock;
use axolotl_ledger::{
    CallRequest, FlatState, Overlay, Replay, StateDiff, StateOverrides, TraceError, TraceLimits,
    trace_call,
};
use serde::Deserialize;

use super::raw;
use crate::{
    Answer, Rpc,
    answers::AnswerBuffer,
    call::RpcCall,
    error::RpcError,
    eth::{
        calls::refused,
        request::{AccountOverrides, BlockOverrides, Description, state_overrides},
    },
    params::{BlockParam, Count, Params, Quantity},
    state::View,
    trace_memory::GrowingMemory,
    yielding::Yielding,
};

/// How far back geth looks for a state by default; repeated in its error.
const DEFAULT_REEXEC: u64 = 128;
/// Longest duration, bytes: the longest that Go prints, `2562047h47m16.854775807s`. `humantime` panics on a sum of exactly
/// 2^64 seconds, which takes more digits.
const MAX_DURATION_BYTES: usize = 24;

/// Parses a duration such as `1m30s`.
fn duration(text: &str) -> Result<Duration, RpcError> {
    let short = Some(text).filter(|text| text.len() <= MAX_DURATION_BYTES);
    let parsed = short.and_then(|text| humantime::parse_duration(text).ok());
    parsed.ok_or_else(|| {
        let text: String = text.chars().take(64).collect();
        RpcError::server(format!("time: invalid duration {text:?}"))
    })
}

/// geth's options beside those of the tracer.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MoreOptions {
    reexec: Option<Count>,
    state_overrides: Option<AccountOverrides>,
    block_overrides: Option<BlockOverrides>,
    tx_index: Option<Quantity>,
}

/// How to trace.
#[derive(Default)]
pub(crate) struct Options {
    tracer: GethDebugTracingOptions,
    timeout: Option<Duration>,
    more: MoreOptions,
    /// Whether each trace comes with what its transaction changed.
    pub(super) has_diff: bool,
}

impl Options {
    /// A trace with this tracer.
    pub(crate) fn of(tracer: GethDebugTracingOptions) -> Self {
        Self {
            tracer,
            ..Self::default()
        }
    }

    /// Reads the options at one place of the parameters.
    pub(crate) fn read(params: &Params<'_>, index: usize) -> Result<Self, RpcError> {
        let tracer: GethDebugTracingOptions = params.optional_object(index)?.unwrap_or_default();
        let timeout = tracer.timeout.as_deref().map(duration).transpose()?;
        Ok(Self {
            tracer,
            timeout,
            more: params.optional_object(index)?.unwrap_or_default(),
            has_diff: false,
        })
    }

    /// Returns the time limit of a trace that starts now. Other threads may take half of its timeout.
    pub(crate) fn deadline(&self, rpc: &RpcCall) -> Yielding {
        let most = rpc.limits().call_timeout;
        let timeout = self.timeout.map_or(most, |timeout| timeout.min(most));
        Yielding::new(rpc.call_deadline.within(timeout), timeout / 2)
    }
}

/// A tracer's result, and the struct logs that were streamed beside it.
pub(crate) struct Trace {
    pub(crate) result: GethTrace,
    pub(super) diff: Option<parity::StateDiff>,
    steps: AnswerBuffer,
}

impl Trace {
    fn new(
        rpc: &RpcCall,
        result: GethTrace,
        diff: Option<parity::StateDiff>,
        memory: &GrowingMemory,
    ) -> Self {
        let steps = memory.swap_steps(rpc.answer());
        Self {
            result,
            diff,
            steps,
        }
    }

    fn write(self, answer: &mut AnswerBuffer) -> Result<(), RpcError> {
        let GethTrace::Default(frame) = self.result else {
            return answer.push_json(&self.result);
        };
        let (gas, failed) = (frame.gas, frame.failed);
        answer.push(format!(r#"{{"gas":{gas},"failed":{failed},"returnValue":"#).as_bytes())?;
        answer.push_json(&frame.return_value)?;
        answer.push(br#","structLogs":["#)?;
        answer.append(self.steps)?;
        answer.push(b"]}")
    }
}

/// A block, and the state before it.
pub(crate) struct Before {
    stored: Arc<StoredBlock>,
    /// The block below; for the origin, the block itself.
    pub(super) view: View,
}

impl Before {
    /// Reads the state before a block.
    pub(crate) fn of(
        rpc: &Rpc,
        stored: &Arc<StoredBlock>,
        reexec: Option<&Count>,
    ) -> Result<Self, RpcError> {
        let height = stored.block.header.number;
        let parent = height.checked_sub(1);
        let parent = parent.ok_or_else(|| RpcError::server("genesis is not traceable".into()))?;
        // To clients, an origin above 0 is an empty block amid the history: it has the same state before and after.
        let parent = parent.max(rpc.origin_height());
        let view = rpc.view(BlockParam::Number(parent)).map_err(|mut error| {
            let reexec = reexec.map_or(DEFAULT_REEXEC, |Count(blocks)| *blocks);
            // Its reason stays: another node may hold the block.
            error.message = format!(
                "required historical state unavailable (reexec={reexec}): {}",
                error.message
            );
            error
        })?;
        Ok(Self {
            stored: Arc::clone(stored),
            view,
        })
    }

    fn failed(&self, rpc: &Rpc, memory: &GrowingMemory, error: TraceError) -> RpcError {
        failed(rpc, &self.view, memory, error)
    }

    /// Executes the block, and passes the trace of each transaction from `from` on to `each` until that returns `false`.
    pub(crate) fn trace(
        &self,
        rpc: &RpcCall,
        options: &Options,
        deadline: &Yielding,
        from: usize,
        mut each: impl FnMut(usize, Trace) -> Result<bool, RpcError>,
    ) -> Result<(), RpcError> {
        let memory = rpc.memory();
        let failed = |error| self.failed(rpc, &memory, error);
        let limits = TraceLimits {
            time: deadline,
            memory: &memory,
        };
        let header = (&self.stored.block.header, self.stored.hash);
        let (spec, state) = (rpc.chain().spec(), self.view.state.as_ref());
        let replay = Replay::new(spec, header, state, options.tracer.clone(), limits);
        let mut replay = replay.map_err(failed)?;
        for (index, tx) in self.stored.block.transactions.iter().enumerate() {
            if index < from {
                replay.skip(tx).map_err(failed)?;
                continue;
            }
            let mut diff = options.has_diff.then(parity::StateDiff::default);
            let trace = replay.trace_with_diff(tx, diff.as_mut()).map_err(failed)?;
            if !each(index, Trace::new(rpc, trace, diff, &memory))? {
                break;
            }
            memory.clear();
        }
        Ok(())
    }

    /// What the first `count` transactions of the block change.
    pub(super) fn diff_after(&self, rpc: &RpcCall, count: usize) -> Result<StateDiff, RpcError> {
        let transactions = &self.stored.block.transactions;
        let Some(transactions) = transactions.get(..count) else {
            return Err(RpcError::server(format!(
                "transaction index {count} out of range for block {}",
                self.stored.hash
            )));
        };
        let memory = rpc.memory();
        let failed = |error| self.failed(rpc, &memory, error);
        let limits = TraceLimits {
            time: rpc,
            memory: &memory,
        };
        let header = (&self.stored.block.header, self.stored.hash);
        let tracer = GethDebugTracingOptions::new_tracer(GethDebugBuiltInTracerType::NoopTracer);
        let (spec, state) = (rpc.chain().spec(), self.view.state.as_ref());
        let mut replay = Replay::new(spec, header, state, tracer, limits).map_err(failed)?;
        for tx in transactions {
            replay.skip(tx).map_err(failed)?;
        }
        Ok(replay.diff())
    }
}

fn failed(rpc: &Rpc, view: &View, memory: &GrowingMemory, error: TraceError) -> RpcError {
    match error {
        TraceError::TooLarge => memory.refusal(),
        TraceError::State(cause) => rpc.state_failed(view, cause),
        TraceError::Call(error) => refused(rpc, view, error),
        error => RpcError::server(error.to_string()),
    }
}

/// Returns the block of a transaction that is to be traced, and its index there.
pub(crate) fn locate(rpc: &Rpc, hash: &B256) -> Result<(Arc<StoredBlock>, usize), RpcError> {
    let found = rpc.find_transaction(hash)?;
    let (height, index) = found.ok_or_else(|| rpc.not_found("transaction not found".into()))?;
    Ok((raw::block(rpc, BlockParam::Number(height))?, index))
}

/// `debug_traceTransaction`.
pub(crate) fn transaction(rpc: &RpcCall, hash: &B256, options: &Options) -> Answer {
    let (stored, index) = locate(rpc, hash)?;
    let before = Before::of(rpc, &stored, options.more.reexec.as_ref())?;
    let mut answer = rpc.answer();
    before.trace(rpc, options, &options.deadline(rpc), index, |_, trace| {
        trace.write(&mut answer)?;
        Ok(false)
    })?;
    Ok(answer)
}

/// `debug_traceBlockByNumber`, `debug_traceBlockByHash`.
pub(crate) fn block(rpc: &RpcCall, named: BlockParam, options: &Options) -> Answer {
    let stored = raw::block(rpc, named)?;
    let origin = rpc.origin_height();
    // It needs no state, which may be pruned.
    if origin > 0 && stored.block.header.number == origin {
        return rpc.json::<[()]>(&[]);
    }
    let before = Before::of(rpc, &stored, options.more.reexec.as_ref())?;
    let mut answer = rpc.answer();
    answer.push(b"[")?;
    before.trace(rpc, options, &options.deadline(rpc), 0, |index, trace| {
        if index > 0 {
            answer.push(b",")?;
        }
        answer.push(b"{\"txHash\":")?;
        answer.push_json(&stored.block.transactions.get(index).map(|tx| tx.hash()))?;
        answer.push(b",\"result\":")?;
        trace.write(&mut answer)?;
        answer.push(b"}")?;
        Ok(true)
    })?;
    answer.push(b"]")?;
    Ok(answer)
}

/// `debug_traceCall`.
pub(crate) struct TracedCall {
    request: CallRequest,
    block: BlockParam,
    overrides: StateOverrides,
    options: Options,
}

impl TracedCall {
    /// A call without overrides.
    pub(super) fn new(request: CallRequest, block: BlockParam, options: Options) -> Self {
        Self {
            request,
            block,
            overrides: StateOverrides::default(),
            options,
        }
    }

    /// Reads the parameters.
    pub(crate) fn read(rpc: &Rpc, params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(3)?;
        let description: Description = params.object(0)?;
        let mut options = Options::read(params, 2)?;
        let overrides = options.more.state_overrides.take().unwrap_or_default();
        Ok(Self {
            request: description.into_request(rpc.chain().spec().chain_id())?,
            block: params.optional(1)?.unwrap_or_default(),
            overrides: state_overrides(overrides)?,
            options,
        })
    }

    /// Returns the trace in geth's form.
    pub(crate) fn answer(self, rpc: &RpcCall) -> Answer {
        if self.block == BlockParam::Pending {
            let text = "tracing on top of pending is not supported";
            return Err(RpcError::server(text.into()));
        }
        let mut answer = rpc.answer();
        self.run(rpc)?.write(&mut answer)?;
        Ok(answer)
    }

    /// Traces the call on the state after the block, or after some of its transactions.
    pub(super) fn run(&self, rpc: &RpcCall) -> Result<Trace, RpcError> {
        let more = &self.options.more;
        let mut view = rpc.view(self.block)?;
        crate::eth::fees::honour_quote(rpc, &mut view, &self.request)?;
        let header = match &more.block_overrides {
            Some(overrides) => overrides.apply(&view.header)?,
            None => view.header.clone(),
        };
        let Some(Quantity(index)) = more.tx_index else {
            return self.trace(rpc, &view, &header, view.state.as_ref());
        };
        let stored = raw::block(rpc, self.block)?;
        let before = Before::of(rpc, &stored, more.reexec.as_ref())?;
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let diff = before.diff_after(rpc, index)?;
        let state = Overlay::new(before.view.state.as_ref(), &diff);
        self.trace(rpc, &before.view, &header, &state)
    }

    fn trace(
        &self,
        rpc: &RpcCall,
        view: &View,
        header: &Header,
        state: &dyn FlatState,
    ) -> Result<Trace, RpcError> {
        let (deadline, memory) = (self.options.deadline(rpc), rpc.memory());
        let limits = TraceLimits {
            time: &deadline,
            memory: &memory,
        };
        let mut diff = self.options.has_diff.then(parity::StateDiff::default);
        let trace = trace_call(
            rpc.chain().spec(),
            header,
            state,
            &self.request,
            &self.overrides,
            rpc.limits().call_gas_cap,
            self.options.tracer.clone(),
            limits,
            diff.as_mut(),
        );
        let trace = trace.map_err(|error| failed(rpc, view, &memory, error))?;
        Ok(Trace::new(rpc, trace, diff, &memory))
    }
}
