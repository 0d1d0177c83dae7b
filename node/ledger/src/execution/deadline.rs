//! Executions with a time limit.
//!
//! One transaction may cost more than a round of consensus lasts, so an execution can be stopped
//! between any two expensive steps of the EVM. revm has no such limit: the instructions that loops
//! and expensive work consist of are wrapped, and precompiled contracts, which cannot be stopped
//! once they run, are started only if their price implies no more time than is left.
//!
//! The same instructions stop a transaction that has loaded more than [`MAX_LOADED_CODE_BYTES`] of
//! code.
//!
//! The crate has no clock. The caller provides the time that is left ([`TimeLimit`]). An
//! interrupted execution has no effects, and is neither valid nor invalid.

use std::{collections::BTreeMap, time::Duration};

use revm::{
    Context,
    bytecode::opcode,
    context::{BlockEnv, CfgEnv, Evm as RevmEvm, Journal, TxEnv},
    context_interface::{ContextTr, JournalTr, LocalContextTr, context::ContextError},
    handler::{
        EthFrame, EthPrecompiles, PrecompileProvider, instructions::EthInstructions,
        precompile_output_to_interpreter_result,
    },
    interpreter::{
        CallInputs, InstructionContext, InstructionExecResult, InstructionResult,
        InterpreterResult,
        instructions::{Instruction, instruction_table},
        interpreter::EthInterpreter,
        interpreter_types::{Jumps, LegacyBytecode},
    },
    primitives::{Address, AddressSet, hardfork::SpecId},
};

use super::{database::BlockState, precompile_costs};

/// The most time that is reserved for one state key when a block's roots are computed. A key costs
/// about this much when its bucket has to be read from the store.
pub const MAX_ROOT_TIME_PER_KEY: Duration = Duration::from_micros(80);

/// The most code that a transaction may load while its execution is optional (see
/// [`TimeLimit::is_optional`]): a thousand contracts of the largest size.
///
/// A load costs 2,600 gas whatever the size, and the EVM holds the code until the transaction ends,
/// so gas alone would allow 400 MiB. The limit applies only once the transaction has loaded a
/// contract above 24 KiB.
pub const MAX_LOADED_CODE_BYTES: usize = 64 << 20;

/// The CPU time beyond which a transaction may be dropped: twice the time that the reference
/// machine needs to spend the whole gas cap on the slowest operation
/// (docs/decisions/0010-limits-follow-from-each-other.md).
pub const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(3);

/// The time that is left for an execution.
pub trait TimeLimit {
    /// Returns the time left: zero when the execution must stop, `None` when there is no limit.
    /// The EVM calls this often, so it must be cheap.
    fn left(&self) -> Option<Duration>;

    /// Reserves time for this many more keys in the state root of a block that is being built.
    fn reserve(&self, _keys: u32) {}

    /// Returns whether the execution may also be stopped for loading too much code. This must be
    /// `false` for a block that a quorum supports.
    fn is_optional(&self) -> bool {
        false
    }
}

/// No limit. A block that is final, locked or adopted by a recovery is executed to its end, however
/// long that takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTimeLimit;

impl TimeLimit for NoTimeLimit {
    fn left(&self) -> Option<Duration> {
        None
    }
}

/// The work between two checks of the limit, counted in jumps. It takes a few microseconds.
const JUMPS_PER_CHECK: u32 = 64;
/// Weight of a state access, a hash or a copy, in jumps: each can take microseconds.
const EXPENSIVE_OPCODE_WEIGHT: u32 = 8;

/// The limit of one execution, with the work since the last check.
pub(super) struct TimeLimitMeter<'a> {
    limit: &'a dyn TimeLimit,
    /// Jumps until the next check.
    jumps_until_check: u32,
    /// Whether the execution was stopped.
    pub(super) is_interrupted: bool,
    /// The last undefined opcode that the EVM hit, for the error message.
    pub(super) last_undefined_opcode: Option<u8>,
}

impl<'a> TimeLimitMeter<'a> {
    pub(super) fn new(limit: &'a dyn TimeLimit) -> Self {
        Self {
            limit,
            jumps_until_check: JUMPS_PER_CHECK,
            is_interrupted: false,
            last_undefined_opcode: None,
        }
    }

    /// Returns whether the time is over.
    pub(super) fn is_out_of_time(&self) -> bool {
        self.limit.left() == Some(Duration::ZERO)
    }

    /// Returns whether at least `time` is left.
    pub(super) fn has_time_for(&self, time: Duration) -> bool {
        self.limit.left().is_none_or(|left| left >= time)
    }

    pub(super) fn reserve(&self, keys: u32) {
        self.limit.reserve(keys);
    }

    /// Resets the meter for another transaction.
    pub(super) fn restart(&mut self) {
        self.jumps_until_check = JUMPS_PER_CHECK;
        self.is_interrupted = false;
    }

    /// Counts work; returns `true` when the execution must stop.
    fn spend(&mut self, weight: u32) -> bool {
        match self.jumps_until_check.checked_sub(weight) {
            Some(left) if left > 0 => {
                self.jumps_until_check = left;
                false
            }
            _ => {
                self.jumps_until_check = JUMPS_PER_CHECK;
                self.is_interrupted |= self.is_out_of_time();
                self.is_interrupted
            }
        }
    }
}

pub(super) type EvmContext<'a> =
    Context<BlockEnv, TxEnv, CfgEnv, BlockState<'a>, Journal<BlockState<'a>>, TimeLimitMeter<'a>>;

/// The EVM, with an inspector where an execution is traced.
pub(super) type Evm<'a, I = ()> = RevmEvm<
    EvmContext<'a>,
    I,
    EthInstructions<EthInterpreter, EvmContext<'a>>,
    TimeLimitedPrecompiles,
    EthFrame<EthInterpreter>,
>;

/// Creates an EVM that stops when the limit in its context has no time left.
pub(super) fn limited_evm(context: EvmContext<'_>) -> Evm<'_> {
    let spec = context.cfg.spec;
    let mut instructions = EthInstructions::new_mainnet_with_spec(spec);
    record_undefined_opcodes(&mut instructions);

    // Without a limit there is nothing to check.
    if context.chain.limit.left().is_some() {
        add_limit_checks(&mut instructions);
    }
    RevmEvm::new(context, instructions, TimeLimitedPrecompiles::new(spec))
}

/// Opcodes that later forks define, each with the fork that introduces it.
const LATER_OPCODES: [(u8, SpecId); 5] = [
    (opcode::CLZ, SpecId::OSAKA),
    (opcode::SLOTNUM, SpecId::AMSTERDAM),
    (opcode::DUPN, SpecId::AMSTERDAM),
    (opcode::SWAPN, SpecId::AMSTERDAM),
    (opcode::EXCHANGE, SpecId::AMSTERDAM),
];

/// Replaces each undefined instruction with one that records its opcode. geth's error message names
/// the opcode, but revm does not report it.
fn record_undefined_opcodes<'a>(
    instructions: &mut EthInstructions<EthInterpreter, EvmContext<'a>>,
) {
    let spec = instructions.spec;
    let table = instructions.instruction_table_mut();
    let is_of_later_fork = |op| {
        LATER_OPCODES
            .iter()
            .any(|(later_op, fork)| *later_op == op && !spec.is_enabled_in(*fork))
    };

    for (op, instruction) in (0..=u8::MAX).zip(table) {
        if opcode::OpCode::new(op).is_none() || is_of_later_fork(op) {
            *instruction = Instruction::new(undefined);
        }
    }
}

fn undefined<'a>(
    context: InstructionContext<'_, EvmContext<'a>, EthInterpreter>,
) -> InstructionExecResult {
    // The program counter is past the opcode already.
    let bytecode = &context.interpreter.bytecode;
    let opcode_offset = bytecode.pc().saturating_sub(1);
    context.host.chain.last_undefined_opcode =
        bytecode.bytecode_slice().get(opcode_offset).copied();
    Err(InstructionResult::OpcodeNotFound)
}

/// Wraps the jumps and the expensive instructions, so that they check the limit before they run.
fn add_limit_checks<'a>(instructions: &mut EthInstructions<EthInterpreter, EvmContext<'a>>) {
    let table = instructions.instruction_table_mut();
    macro_rules! wrap {
        ($weight:expr => $($op:ident)*) => {
            $(table[usize::from(opcode::$op)] =
                Instruction::new(limited::<{ opcode::$op }, { $weight }>);)*
        };
    }

    // Every loop contains a jump. Code without jumps is too short to take long, except for single
    // expensive instructions.
    wrap!(1 => JUMP JUMPI);
    wrap!(EXPENSIVE_OPCODE_WEIGHT =>
        KECCAK256 EXP BALANCE EXTCODESIZE EXTCODEHASH EXTCODECOPY CALLDATACOPY CODECOPY
        RETURNDATACOPY MCOPY SLOAD SSTORE LOG0 LOG1 LOG2 LOG3 LOG4 SELFDESTRUCT);
    wrap!(JUMPS_PER_CHECK => CALL CALLCODE DELEGATECALL STATICCALL CREATE CREATE2);
}

/// Checks the limits on time and loaded code, and then executes the instruction `OP`.
fn limited<'a, const OP: u8, const WEIGHT: u32>(
    context: InstructionContext<'_, EvmContext<'a>, EthInterpreter>,
) -> InstructionExecResult {
    let loads_code = const {
        matches!(
            OP,
            opcode::EXTCODESIZE
                | opcode::EXTCODECOPY
                | opcode::CALL
                | opcode::CALLCODE
                | opcode::DELEGATECALL
                | opcode::STATICCALL
        )
    };
    let database = &context.host.journaled_state.database;
    let has_too_much_code = loads_code
        && database.exceeds_code_limit(MAX_LOADED_CODE_BYTES)
        && context.host.chain.limit.is_optional();

    if has_too_much_code || context.host.chain.spend(WEIGHT) {
        context.host.chain.is_interrupted = true;
        // Without an error in the context, revm would mistake this result for a database failure.
        context.host.error = Err(ContextError::Custom(String::new()));
        return Err(InstructionResult::FatalExternalError);
    }

    const { instruction_table::<EthInterpreter, EvmContext<'a>>()[OP as usize] }.execute(context)
}

/// Ethereum's precompiled contracts. A call that cannot finish in the time that is left is not
/// started.
pub(super) struct TimeLimitedPrecompiles {
    eth_precompiles: EthPrecompiles,
    /// The addresses that state overrides have changed. Each maps to the original address of the
    /// precompile that was moved there, or to `None` if its precompile was removed.
    original_address_by_override: BTreeMap<Address, Option<Address>>,
}

impl TimeLimitedPrecompiles {
    fn new(spec: SpecId) -> Self {
        Self {
            eth_precompiles: EthPrecompiles::new(spec),
            original_address_by_override: BTreeMap::new(),
        }
    }

    /// Returns the original address of the precompile that a call to `address` runs, if any.
    pub(super) fn original_address(&self, address: &Address) -> Option<Address> {
        let unchanged = self.eth_precompiles.contains(address).then_some(*address);
        self.original_address_by_override
            .get(address)
            .copied()
            .unwrap_or(unchanged)
    }

    /// Returns whether a precompile was moved to this address.
    pub(super) fn is_destination(&self, address: &Address) -> bool {
        matches!(
            self.original_address_by_override.get(address),
            Some(Some(_))
        )
    }

    /// Removes the precompile at `address`, if any, and puts it at `destination` if that is given.
    pub(super) fn remove_or_move(&mut self, address: &Address, destination: Option<Address>) {
        if let Some(original) = self.original_address(address) {
            self.original_address_by_override.insert(*address, None);
            self.original_address_by_override
                .extend(destination.map(|to| (to, Some(original))));
        }
    }
}

impl<'a> PrecompileProvider<EvmContext<'a>> for TimeLimitedPrecompiles {
    type Output = InterpreterResult;

    fn set_spec(&mut self, spec: SpecId) -> bool {
        PrecompileProvider::<EvmContext<'a>>::set_spec(&mut self.eth_precompiles, spec)
    }

    /// Runs a precompile, or interrupts the execution if its price implies more time than is left.
    fn run(
        &mut self,
        context: &mut EvmContext<'a>,
        inputs: &CallInputs,
    ) -> Result<Option<InterpreterResult>, String> {
        let Some(address) = self.original_address(&inputs.bytecode_address) else {
            return Ok(None);
        };
        let Some(precompile) = self.eth_precompiles.precompiles.get(&address) else {
            return Ok(None);
        };

        if let Some(time_left) = context.chain.limit.left() {
            let spec = context.cfg.spec;
            let price = precompile_costs::price(&address, spec, &inputs.input.as_bytes(context));

            // A call with too little gas fails before it does any work, so it may always start.
            let can_pay = price <= inputs.gas_limit;
            if can_pay && precompile_costs::time(&address, spec, price) > time_left {
                context.chain.is_interrupted = true;
                return Err(String::new());
            }
        }

        let output = precompile
            .execute(
                &inputs.input.as_bytes(context),
                inputs.gas_limit,
                inputs.reservoir,
            )
            .map_err(|error| error.to_string())?;

        // If the transaction called the precompile directly, keep the reason for its failure.
        if let Some(reason) = output.halt_reason()
            && !reason.is_oog()
            && context.journal().depth() == 1
        {
            let reason = reason.to_string();
            context.local_mut().set_precompile_error_context(reason);
        }
        Ok(Some(precompile_output_to_interpreter_result(
            output,
            inputs.gas_limit,
        )))
    }

    fn warm_addresses(&self) -> &AddressSet {
        self.eth_precompiles.warm_addresses()
    }
}
