//! Executions under a tracer, bounded in time and memory.
//!
//! [`BlockReplay`] executes the transactions of a block again, on the state before it, and traces those
//! that the caller picks. [`trace_call`] traces a client's call. The tracers are those of
//! `revm-inspectors`, with geth's output formats. The exception is the default tracer: its steps go
//! to the [`StepSink`], and its result contains no steps.
//!
//! What a tracer records can be a thousand times as large as the transaction, and the library
//! bounds only a part of it. A [`TraceMemoryGuard`] therefore runs before each tracer: it counts an
//! upper bound of what will be recorded, and ends the execution when [`TraceMemory`] is exhausted.
//! Time is bounded as for any execution ([`super::deadline`]).

use std::collections::{BTreeMap, BTreeSet};

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, Log, U256};
use alloy_rpc_types_trace::{
    geth::{DefaultFrame, GethDebugBuiltInTracerType, GethDebugTracingOptions, GethTrace},
    parity,
};
use revm::{
    ExecuteCommitEvm, ExecuteEvm, InspectEvm, Inspector, JournalEntry,
    bytecode::opcode,
    context::TxEnv,
    context_interface::{JournalTr, context::ContextError},
    interpreter::{
        CallInputs, CallOutcome, CreateInputs, CreateOutcome, Interpreter,
        interpreter_types::{InputsTr, Jumps, MemoryTr},
    },
    state::EvmState,
};
use revm_inspectors::tracing::{
    DebugInspector, DebugInspectorError, TransactionContext, parity::populate_state_diff,
};

use super::{
    CallError, CallRequest, ExecutionError, StateOverrides,
    blocks::begin_block,
    calls::CallSession,
    database::BlockState,
    deadline::{Evm, EvmContext, TimeLimit},
    evm::{EvmRejection, begin_transaction, block_env, cfg, evm, permit, refusal, tx_env},
    schedules::BlockRules,
    struct_logs::{StepSink, StructLogger},
};
use crate::{
    genesis::ChainSpec,
    state::{FlatState, StateDiff, StateError},
    transaction::{Transaction, TransactionError},
};

/// Memory for what a tracer records.
pub trait TraceMemory: StepSink {
    /// Reserves `bytes` more bytes. Returns `false` if too few are left, which ends the trace.
    fn take(&self, bytes: usize) -> bool;
}

/// Bounds of a trace.
#[derive(Clone, Copy)]
pub struct TraceLimits<'a> {
    /// Time for the execution.
    pub time_limit: &'a dyn TimeLimit,
    /// Memory for what the tracer records.
    pub memory_budget: &'a dyn TraceMemory,
}

/// Why there is no trace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TraceError {
    /// The time limit was reached. The message is geth's.
    #[error("execution timeout")]
    Interrupted,
    /// The trace is larger than allowed.
    #[error("the trace is too large; ask for one with fewer details")]
    TooLarge,
    /// There is no such tracer, or it has no such settings.
    #[error("tracer: {detail}")]
    Tracer { detail: String },
    /// The transaction cannot be executed at its position in the block.
    #[error("tracing failed: {0}")]
    Transaction(TransactionError),
    /// The call cannot be executed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The store failed.
    #[error(transparent)]
    State(#[from] StateError),
}

impl From<EvmRejection> for TraceError {
    fn from(refusal: EvmRejection) -> Self {
        match refusal {
            EvmRejection::Transaction(why) => Self::Transaction(why),
            EvmRejection::State(error) => Self::State(error),
            EvmRejection::Interrupted => Self::Interrupted,
        }
    }
}

impl From<ExecutionError> for TraceError {
    fn from(error: ExecutionError) -> Self {
        match error {
            ExecutionError::State(error) => Self::State(error),
            ExecutionError::Interrupted => Self::Interrupted,
            ExecutionError::UnknownFork(why) => Self::Call(why.into()),
            ExecutionError::Invalid(fault) => Self::Tracer {
                detail: fault.to_string(),
            },
        }
    }
}

/// Memory of a step without its stack: the library's record and its copy in geth's form.
const STEP_BYTES: usize = 640;
/// Memory of a word on the stack, in the library's record and its copy together.
const STACK_WORD_BYTES: usize = 64;
/// Memory of a storage slot in a step. Each step that touches storage lists all slots that its
/// contract has touched.
const SLOT_BYTES: usize = 80;
/// Memory of a call or a log without its data.
const CALL_BYTES: usize = 2_048;
/// Memory for each level of a call's depth, because flat traces list the path to each call.
const LEVEL_BYTES: usize = 16;

/// Counts what a tracer is about to record, and stops the execution when that is too much.
pub(super) struct TraceMemoryGuard<'a> {
    memory_budget: &'a dyn TraceMemory,
    /// Whether the library's tracer records each step, with its memory and hashed data.
    is_recording_steps: bool,
    /// The default tracer, which runs in place of the library's.
    struct_logger: Option<StructLogger<'a>>,
    /// Slots that each contract has touched.
    touched_slots: BTreeMap<Address, BTreeSet<U256>>,
    is_memory_exhausted: bool,
    /// What [`selfdestruct_to_self`] returned for the current step.
    selfdestruct_to_self: Option<(Address, U256)>,
}

/// Returns the contract and its balance if the next instruction is a SELFDESTRUCT that names the
/// contract itself as the beneficiary.
fn selfdestruct_to_self(
    interpreter: &Interpreter,
    context: &EvmContext<'_>,
) -> Option<(Address, U256)> {
    if interpreter.bytecode.opcode() != opcode::SELFDESTRUCT {
        return None;
    }

    let contract = interpreter.input.target_address();
    let beneficiary = interpreter.stack.peek(0).ok()?;
    let balance = context.journaled_state.state.get(&contract)?.info.balance;
    (Address::from_word(B256::from(beneficiary)) == contract).then_some((contract, balance))
}

impl TraceMemoryGuard<'_> {
    /// Reserves memory for the library's tracer. The default tracer is bounded by its sink instead.
    fn take(&mut self, bytes: usize) {
        self.is_memory_exhausted |= self.struct_logger.is_none() && !self.memory_budget.take(bytes);
    }

    /// Reserves an upper bound of the memory that the record of the next instruction needs.
    fn take_step(&mut self, interpreter: &Interpreter) {
        let stack = &interpreter.stack;
        let mut bytes = STEP_BYTES + STACK_WORD_BYTES * stack.len();

        // The tracer keeps a copy of the EVM's memory, and that copy's text.
        bytes = bytes.saturating_add(interpreter.memory.size().saturating_mul(4));

        match interpreter.bytecode.opcode() {
            opcode::SLOAD | opcode::SSTORE => {
                let contract = interpreter.input.target_address();
                let slots = self.touched_slots.entry(contract).or_default();
                slots.extend(stack.peek(0).ok());
                bytes += SLOT_BYTES * slots.len();
            }
            opcode::KECCAK256 => {
                let length = stack.peek(1).unwrap_or_default();
                bytes = bytes.saturating_add(length.saturating_to());
            }
            _ => {}
        }
        self.take(bytes);
    }
}

impl<'a> Inspector<EvmContext<'a>> for TraceMemoryGuard<'_> {
    fn step(&mut self, interpreter: &mut Interpreter, context: &mut EvmContext<'a>) {
        self.selfdestruct_to_self = selfdestruct_to_self(interpreter, context);
        if let Some(logger) = &mut self.struct_logger
            && !self.is_memory_exhausted
        {
            self.is_memory_exhausted = logger.before(interpreter, context).is_err();
        }
        if self.is_recording_steps && !self.is_memory_exhausted {
            self.take_step(interpreter);
        }

        if self.is_memory_exhausted {
            // Without an error in the context, revm would mistake the halt for a database failure.
            context.error = Err(ContextError::Custom(String::new()));
            interpreter.halt_fatal();
        }
    }

    fn step_end(&mut self, interpreter: &mut Interpreter, context: &mut EvmContext<'a>) {
        if let Some(logger) = &mut self.struct_logger {
            self.is_memory_exhausted |= logger.after(interpreter, context).is_err();
        }

        // revm reports a SELFDESTRUCT to tracers through its journal entry, but makes no entry if
        // the contract is its own beneficiary. Add the entry here.
        if let Some((contract, balance)) = self.selfdestruct_to_self.take() {
            context
                .journaled_state
                .journal
                .push(JournalEntry::BalanceTransfer {
                    balance,
                    from: contract,
                    to: contract,
                });
        }
    }

    fn log(&mut self, _: &mut EvmContext<'a>, log: Log) {
        self.take(CALL_BYTES.saturating_add(2 * log.data.data.len()));
    }

    fn call(
        &mut self,
        context: &mut EvmContext<'a>,
        inputs: &mut CallInputs,
    ) -> Option<CallOutcome> {
        let levels = LEVEL_BYTES * context.journaled_state.depth();
        self.take(CALL_BYTES + levels + 2 * inputs.input.len());
        None
    }

    fn create(
        &mut self,
        context: &mut EvmContext<'a>,
        inputs: &mut CreateInputs,
    ) -> Option<CreateOutcome> {
        let levels = LEVEL_BYTES * context.journaled_state.depth();
        self.take(CALL_BYTES + levels + 2 * inputs.init_code().len());
        None
    }
}

/// A tracer behind its guard.
pub(super) type GuardedTracer<'a> = (TraceMemoryGuard<'a>, DebugInspector);

/// Creates the tracer that `options` names, together with its guard.
fn guarded_tracer(
    mut options: GethDebugTracingOptions,
    memory: &dyn TraceMemory,
) -> Result<GuardedTracer<'_>, TraceError> {
    let records_steps = options.tracer == Some(GethDebugBuiltInTracerType::Erc7562Tracer.into());

    // The default tracer is our own `StructLogger`, so the library's tracer has nothing to do.
    let is_default = options
        .tracer
        .as_ref()
        .is_none_or(|name| name.as_str().is_empty());
    let logger = is_default.then(|| StructLogger::new(options.config, memory));
    if is_default {
        options.tracer = Some(GethDebugBuiltInTracerType::NoopTracer.into());
    }

    let tracer = DebugInspector::new(options).map_err(|error| tracer_error(&error))?;
    let guard = TraceMemoryGuard {
        memory_budget: memory,
        is_recording_steps: records_steps,
        struct_logger: logger,
        touched_slots: BTreeMap::new(),
        is_memory_exhausted: false,
        selfdestruct_to_self: None,
    };
    Ok((guard, tracer))
}

fn tracer_error(error: &DebugInspectorError) -> TraceError {
    let detail = match error {
        DebugInspectorError::JsTracerNotEnabled => {
            "unknown name, and JavaScript is not supported; use callTracer, flatCallTracer, prestateTracer, 4byteTracer, \
             muxTracer, erc7562Tracer or none"
                .to_owned()
        }
        error => error.to_string(),
    };
    TraceError::Tracer { detail }
}

/// Executes a transaction, and returns its trace and what it changes.
fn trace_transaction(
    evm: &mut Evm<'_, GuardedTracer<'_>>,
    tx: TxEnv,
    tx_context: TransactionContext,
    base_fee: u64,
    diff: Option<&mut parity::StateDiff>,
) -> Result<(GethTrace, EvmState), TraceError> {
    begin_transaction(evm);

    // Forget the previous transaction. `fuse` resets the library's tracer.
    let (guard, tracer) = &mut evm.inspector;
    guard.is_memory_exhausted = false;
    guard.touched_slots.clear();
    if let Some(logger) = &mut guard.struct_logger {
        logger.reset();
    }
    tracer.fuse().map_err(|error| tracer_error(&error))?;

    let executed = evm.inspect_tx(tx);
    if evm.inspector.0.is_memory_exhausted {
        return Err(TraceError::TooLarge);
    }
    let executed = executed.map_err(|error| refusal(error, &evm.ctx, base_fee))?;

    if let Some(diff) = diff {
        // The guard does not count the diff. Gas bounds it, as each change costs thousands of gas.
        populate_state_diff(diff, &evm.ctx.journaled_state.database, &executed.state)?;
    }

    // The default tracer has already written its steps to the sink.
    if evm.inspector.0.struct_logger.is_some() {
        let frame = DefaultFrame {
            failed: !executed.result.is_success(),
            gas: executed.result.tx_gas_used(),
            return_value: executed.result.into_output().unwrap_or_default(),
            ..DefaultFrame::default()
        };
        return Ok((frame.into(), executed.state));
    }

    let context = &mut evm.ctx;
    let tracer = &mut evm.inspector.1;
    let database = &mut context.journaled_state.database;
    let trace = tracer.get_result(
        Some(tx_context),
        &context.tx,
        &context.block,
        &executed,
        database,
    );
    let trace = trace.map_err(|error| match error {
        DebugInspectorError::Database(error) => TraceError::State(error),
        error => TraceError::Tracer {
            detail: error.to_string(),
        },
    })?;
    Ok((trace, executed.state))
}

/// A block that is executed again, transaction by transaction.
pub struct BlockReplay<'a> {
    evm: Evm<'a, GuardedTracer<'a>>,
    base_fee: u64,
    block_hash: B256,
    /// Whether senders and deployers need a role.
    requires_account_roles: bool,
    next_tx_index: usize,
}

impl<'a> BlockReplay<'a> {
    /// Starts the block with this header; `state` is the state before the block.
    ///
    /// # Errors
    /// When there is no such tracer, the state cannot be read, or the time is over.
    pub fn new(
        spec: &ChainSpec,
        (header, block_hash): (&Header, B256),
        state: &'a dyn FlatState,
        options: GethDebugTracingOptions,
        limits: TraceLimits<'a>,
    ) -> Result<Self, TraceError> {
        let tracer = guarded_tracer(options, limits.memory_budget)?;
        let rules = BlockRules::of(spec, header, state)?;

        let cfg = cfg(spec, &rules);
        let block = block_env(header);
        let mut evm =
            evm(cfg, block, BlockState::new(state), limits.time_limit).with_inspector(tracer);
        begin_block(&mut evm, header)?;
        Ok(Self {
            evm,
            base_fee: header.base_fee_per_gas.unwrap_or_default(),
            block_hash,
            requires_account_roles: rules.params.requires_account_roles,
            next_tx_index: 0,
        })
    }

    /// Applies the sender's role, as the execution of the block did.
    fn permit(&mut self, tx: &Transaction) -> Result<(), TraceError> {
        if self.requires_account_roles {
            permit(&mut self.evm, tx.sender(), tx.is_create())?;
        }
        Ok(())
    }

    /// Executes the next transaction of the block without a trace.
    ///
    /// # Errors
    /// When the transaction is not valid at its position, the state cannot be read, or the time is
    /// over.
    pub fn skip(&mut self, tx: &Transaction) -> Result<(), TraceError> {
        self.permit(tx)?;

        begin_transaction(&mut self.evm);
        let executed = self
            .evm
            .transact(tx_env(tx))
            .map_err(|error| refusal(error, &self.evm.ctx, self.base_fee))?;

        self.evm.commit(executed.state);
        self.next_tx_index += 1;
        Ok(())
    }

    /// Executes the next transaction of the block and returns its trace.
    ///
    /// # Errors
    /// As [`Self::skip`], or when the trace is too large.
    pub fn trace(&mut self, tx: &Transaction) -> Result<GethTrace, TraceError> {
        self.trace_with_diff(tx, None)
    }

    /// Traces the next transaction like [`Self::trace`], and records its changes in `diff`.
    ///
    /// # Errors
    /// As [`Self::trace`].
    pub fn trace_with_diff(
        &mut self,
        tx: &Transaction,
        diff: Option<&mut parity::StateDiff>,
    ) -> Result<GethTrace, TraceError> {
        self.permit(tx)?;
        let tx_context = TransactionContext::default()
            .with_block_hash(self.block_hash)
            .with_tx_index(self.next_tx_index)
            .with_tx_hash(tx.hash());
        let (trace, state) =
            trace_transaction(&mut self.evm, tx_env(tx), tx_context, self.base_fee, diff)?;
        self.evm.commit(state);
        self.next_tx_index += 1;
        Ok(trace)
    }

    /// Returns what the transactions so far changed. Storage roots are those before the block.
    pub fn diff(&self) -> StateDiff {
        self.evm.ctx.journaled_state.database.diff()
    }
}

/// Traces a call as [`call`](super::call) executes it, and records in `diff` what it would change.
///
/// # Errors
/// When the call cannot be tried, there is no such tracer, or a limit is reached.
#[allow(clippy::too_many_arguments, reason = "the inputs of a call")]
pub fn trace_call(
    spec: &ChainSpec,
    header: &Header,
    state: &dyn FlatState,
    request: &CallRequest,
    overrides: &StateOverrides,
    gas_cap: u64,
    options: GethDebugTracingOptions,
    limits: TraceLimits<'_>,
    diff: Option<&mut parity::StateDiff>,
) -> Result<GethTrace, TraceError> {
    let tracer = guarded_tracer(options, limits.memory_budget)?;
    let session = CallSession::new(spec, header, state, request, overrides, limits.time_limit)?;
    let gas_limit = request.gas.unwrap_or(gas_cap).min(gas_cap);
    let base_fee = session.base_fee;
    let tx = TxEnv {
        gas_limit,
        ..session.tx
    };

    let mut evm = session.evm.with_inspector(tracer);
    let tx_context = TransactionContext::default();
    trace_transaction(&mut evm, tx, tx_context, base_fee, diff).map(|(trace, _)| trace)
}
