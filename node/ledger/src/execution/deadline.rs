//! Executions with a time limit.
//!
//! One transaction may cost more than a round of consensus lasts, so an execution can be stopped
//! between any two expensive steps of the EVM. revm has no such limit: the instructions that loops
//! and expensive work consist of are wrapped, and precompiled contracts, which cannot be stopped
//! once they run, are started only if their price implies no more time than is left.
//!
//! The same instructions stop a transaction that has loaded more than [`MAX_LOADED_CODE_BYTES`] of code.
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

/// Most time that is reserved for one key in the roots of a block: about what a key costs when its bucket has to be read from
/// the store.
pub const MAX_ROOT_TIME_PER_KEY: Duration = Duration::from_micros(80);

/// Most code that a transaction may load while its execution is optional: a thousand contracts of the largest size. A load
/// costs 2,600 gas whatever the size, and the EVM holds the code until the transaction ends, so gas alone would allow 400 MiB.
/// The limit applies only once a contract above 24 KiB is among them.
pub const MAX_LOADED_CODE_BYTES: usize = 64 << 20;

/// CPU time beyond which a transaction may be dropped: twice what the gas cap buys of the slowest operation on the reference
/// machine (docs/decisions/0010-limits-follow-from-each-other.md).
pub const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(3);

/// The time that is left for an execution.
pub trait TimeLimit {
    /// Time left; zero when the execution is to stop now, `None` when there is no limit. Asked often,
    /// so it must be cheap.
    fn left(&self) -> Option<Duration>;

    /// Reserves time for so many more keys in the state root of a block that is built.
    fn reserve(&self, _keys: u32) {}

    /// Returns whether the execution may be stopped for its memory, too. That of a block with a quorum behind it may not.
    fn is_optional(&self) -> bool {
        false
    }
}

/// No limit: what is final, locked or adopted is executed to its end, however long that takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unlimited;

impl TimeLimit for Unlimited {
    fn left(&self) -> Option<Duration> {
        None
    }
}

/// Work between two checks of the limit, in jumps: some microseconds.
const LOOK_INTERVAL: u32 = 64;
/// Weight of a state access, a hash or a copy, in jumps: each can take microseconds.
const HEAVY_WEIGHT: u32 = 8;

/// The limit of one execution, with the work since the last check.
pub(super) struct Meter<'a> {
    limit: &'a dyn TimeLimit,
    /// Jumps until the next check.
    countdown: u32,
    /// Whether the execution was stopped.
    pub(super) interrupted: bool,
    /// The opcode that was executed last although the rules do not define it.
    pub(super) undefined_opcode: Option<u8>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(limit: &'a dyn TimeLimit) -> Self {
        Self {
            limit,
            countdown: LOOK_INTERVAL,
            interrupted: false,
            undefined_opcode: None,
        }
    }

    /// Returns whether the time is over.
    pub(super) fn is_over(&self) -> bool {
        self.limit.left() == Some(Duration::ZERO)
    }

    /// Returns whether so much time is left.
    pub(super) fn has(&self, time: Duration) -> bool {
        self.limit.left().is_none_or(|left| left >= time)
    }

    pub(super) fn reserve(&self, keys: u32) {
        self.limit.reserve(keys);
    }

    /// Resets the meter for another transaction.
    pub(super) fn restart(&mut self) {
        self.countdown = LOOK_INTERVAL;
        self.interrupted = false;
    }

    /// Counts work; returns `true` when the execution must stop.
    fn spend(&mut self, weight: u32) -> bool {
        match self.countdown.checked_sub(weight) {
            Some(left) if left > 0 => {
                self.countdown = left;
                false
            }
            _ => {
                self.countdown = LOOK_INTERVAL;
                self.interrupted |= self.is_over();
                self.interrupted
            }
        }
    }
}

pub(super) type EvmContext<'a> =
    Context<BlockEnv, TxEnv, CfgEnv, BlockState<'a>, Journal<BlockState<'a>>, Meter<'a>>;

/// The EVM, with an inspector where an execution is traced.
pub(super) type Evm<'a, I = ()> = RevmEvm<
    EvmContext<'a>,
    I,
    EthInstructions<EthInterpreter, EvmContext<'a>>,
    LimitedPrecompiles,
    EthFrame<EthInterpreter>,
>;

/// An EVM that stops when the limit of its context says so.
pub(super) fn limited_evm(context: EvmContext<'_>) -> Evm<'_> {
    let spec = context.cfg.spec;
    let mut instructions = EthInstructions::new_mainnet_with_spec(spec);
    note_undefined(&mut instructions);
    // Without a limit there is nothing to check.
    if context.chain.limit.left().is_some() {
        wrap(&mut instructions);
    }
    RevmEvm::new(context, instructions, LimitedPrecompiles::new(spec))
}

/// Opcodes that later rules define, with the first ones that do.
const LATER_OPCODES: [(u8, SpecId); 5] = [
    (opcode::CLZ, SpecId::OSAKA),
    (opcode::SLOTNUM, SpecId::AMSTERDAM),
    (opcode::DUPN, SpecId::AMSTERDAM),
    (opcode::SWAPN, SpecId::AMSTERDAM),
    (opcode::EXCHANGE, SpecId::AMSTERDAM),
];

/// revm does not say which opcode it did not find, and geth's error names it.
fn note_undefined<'a>(instructions: &mut EthInstructions<EthInterpreter, EvmContext<'a>>) {
    let spec = instructions.spec;
    let table = instructions.instruction_table_mut();
    let is_later = |op| {
        let mut later = LATER_OPCODES.iter();
        later.any(|(later, first)| *later == op && !spec.is_enabled_in(*first))
    };
    for (op, instruction) in (0..=u8::MAX).zip(table) {
        if opcode::OpCode::new(op).is_none() || is_later(op) {
            *instruction = Instruction::new(undefined);
        }
    }
}

fn undefined<'a>(
    context: InstructionContext<'_, EvmContext<'a>, EthInterpreter>,
) -> InstructionExecResult {
    // The program counter is past the opcode already.
    let bytecode = &context.interpreter.bytecode;
    let at = bytecode.pc().saturating_sub(1);
    context.host.chain.undefined_opcode = bytecode.bytecode_slice().get(at).copied();
    Err(InstructionResult::OpcodeNotFound)
}

fn wrap<'a>(instructions: &mut EthInstructions<EthInterpreter, EvmContext<'a>>) {
    let table = instructions.instruction_table_mut();
    macro_rules! wrap {
        ($weight:expr => $($op:ident)*) => {
            $(table[usize::from(opcode::$op)] =
                Instruction::new(limited::<{ opcode::$op }, { $weight }>);)*
        };
    }
    // Every loop contains a jump, and no code without one is long enough to take long, except for
    // single expensive instructions.
    wrap!(1 => JUMP JUMPI);
    wrap!(HEAVY_WEIGHT =>
        KECCAK256 EXP BALANCE EXTCODESIZE EXTCODEHASH EXTCODECOPY CALLDATACOPY CODECOPY
        RETURNDATACOPY MCOPY SLOAD SSTORE LOG0 LOG1 LOG2 LOG3 LOG4 SELFDESTRUCT);
    wrap!(LOOK_INTERVAL => CALL CALLCODE DELEGATECALL STATICCALL CREATE CREATE2);
}

/// An instruction that checks the limit first.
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
    let is_too_large = loads_code
        && database.has_loaded_more(MAX_LOADED_CODE_BYTES)
        && context.host.chain.limit.is_optional();
    if is_too_large || context.host.chain.spend(WEIGHT) {
        context.host.chain.interrupted = true;
        // Without an error in the context revm takes the result for a failing database.
        context.host.error = Err(ContextError::Custom(String::new()));
        return Err(InstructionResult::FatalExternalError);
    }
    const { instruction_table::<EthInterpreter, EvmContext<'a>>()[OP as usize] }.execute(context)
}

/// Ethereum's precompiled contracts. A call that cannot finish in the time that is left is not
/// started.
pub(super) struct LimitedPrecompiles {
    ethereum: EthPrecompiles,
    /// The precompile that answers at an address, where a state override changed that; `None` where none does any more.
    moved: BTreeMap<Address, Option<Address>>,
}

impl LimitedPrecompiles {
    fn new(spec: SpecId) -> Self {
        Self {
            ethereum: EthPrecompiles::new(spec),
            moved: BTreeMap::new(),
        }
    }

    /// The original address of the precompile that answers at this one.
    pub(super) fn at(&self, address: &Address) -> Option<Address> {
        let unchanged = self.ethereum.contains(address).then_some(*address);
        self.moved.get(address).copied().unwrap_or(unchanged)
    }

    /// Returns whether a precompile was moved to this address.
    pub(super) fn is_destination(&self, address: &Address) -> bool {
        matches!(self.moved.get(address), Some(Some(_)))
    }

    /// Takes the precompile at an address away, and puts it at another one if there is one.
    pub(super) fn take(&mut self, address: &Address, destination: Option<Address>) {
        if let Some(original) = self.at(address) {
            self.moved.insert(*address, None);
            self.moved
                .extend(destination.map(|to| (to, Some(original))));
        }
    }
}

impl<'a> PrecompileProvider<EvmContext<'a>> for LimitedPrecompiles {
    type Output = InterpreterResult;

    fn set_spec(&mut self, spec: SpecId) -> bool {
        PrecompileProvider::<EvmContext<'a>>::set_spec(&mut self.ethereum, spec)
    }

    /// Interrupts the execution instead if the price of the call implies more time than is left.
    fn run(
        &mut self,
        context: &mut EvmContext<'a>,
        inputs: &CallInputs,
    ) -> Result<Option<InterpreterResult>, String> {
        let address = self.at(&inputs.bytecode_address);
        let precompile = address.and_then(|at| Some((at, self.ethereum.precompiles.get(&at)?)));
        let Some((address, precompile)) = precompile else {
            return Ok(None);
        };
        if let Some(left) = context.chain.limit.left() {
            let spec = context.cfg.spec;
            let price = precompile_costs::price(&address, spec, &inputs.input.as_bytes(context));
            // A call that cannot pay fails before any work.
            if price <= inputs.gas_limit && precompile_costs::time(&address, spec, price) > left {
                context.chain.interrupted = true;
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
        self.ethereum.warm_addresses()
    }
}
