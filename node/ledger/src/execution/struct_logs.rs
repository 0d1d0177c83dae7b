//! The default tracer (execution-apis, `opcode-tracer.yaml`), streamed.
//!
//! Each step is encoded while it runs and then forgotten, so a trace takes no more memory than its JSON. As in geth, empty
//! fields are left out.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
};

use alloy_primitives::{Address, B256, hex};
use alloy_rpc_types_trace::geth::GethDefaultTracingOptions;
use revm::{
    bytecode::{OpCode, opcode},
    context::result::HaltReason,
    context_interface::JournalTr,
    interpreter::{
        Interpreter, SuccessOrHalt,
        interpreter_types::{InputsTr, Jumps, LoopControl, ReturnData},
    },
};

use super::{deadline::EvmContext, evm::halt_reason};

/// Receives the elements of `structLogs`, separated by commas.
pub trait StepSink {
    /// Appends a piece of JSON. Returns `false` when there is no room, which ends the trace.
    fn append(&self, json: &str) -> bool;
}

struct Output<'a>(&'a dyn StepSink);

impl Write for Output<'_> {
    fn write_str(&mut self, json: &str) -> fmt::Result {
        self.0.append(json).then_some(()).ok_or(fmt::Error)
    }
}

impl Output<'_> {
    /// Writes a member that is a list of hexadecimal strings.
    fn list(&mut self, name: &str, items: impl Iterator<Item = impl fmt::LowerHex>) -> fmt::Result {
        write!(self, r#","{name}":["#)?;
        for (index, item) in items.enumerate() {
            write!(self, r#"{}"{item:#x}""#, separator(index == 0))?;
        }
        self.write_str("]")
    }
}

fn separator(is_first: bool) -> &'static str {
    if is_first { "" } else { "," }
}

/// What a step needs to remember until its instruction has run.
struct OpenStep {
    op: u8,
    gas: u64,
    operands: [Option<B256>; 2],
}

/// Traces the instructions of one transaction at a time.
pub(super) struct StructLogger<'a> {
    out: Output<'a>,
    options: GethDefaultTracingOptions,
    steps: u64,
    open: Option<OpenStep>,
    /// The refund counter in each running frame, its callers included. revm counts per frame.
    refunds: Vec<i64>,
    /// The slots that each contract has touched. Each was written out, so the sink bounds them.
    storage: BTreeMap<Address, BTreeMap<B256, B256>>,
}

impl<'a> StructLogger<'a> {
    pub(super) fn new(options: GethDefaultTracingOptions, sink: &'a dyn StepSink) -> Self {
        Self {
            out: Output(sink),
            options,
            steps: 0,
            open: None,
            refunds: Vec::new(),
            storage: BTreeMap::new(),
        }
    }

    /// Prepares for the next transaction.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.options, self.out.0);
    }

    /// Writes the machine's state before an instruction.
    pub(super) fn before(
        &mut self,
        interpreter: &Interpreter,
        context: &EvmContext<'_>,
    ) -> fmt::Result {
        // A limit of zero is none.
        if self.steps > 0 && self.options.limit == Some(self.steps) {
            return Ok(());
        }
        let (out, stack) = (&mut self.out, &interpreter.stack);
        let (pc, op) = (interpreter.bytecode.pc(), interpreter.bytecode.opcode());
        let (gas, depth) = (interpreter.gas.remaining(), context.journaled_state.depth());
        write!(out, r#"{}{{"pc":{pc},"op":"#, separator(self.steps == 0))?;
        match OpCode::new(op) {
            Some(known) => write!(out, r#""{}""#, known.as_str())?,
            None => write!(out, r#""opcode {op:#x} not defined""#)?,
        }
        write!(out, r#","gas":{gas},"depth":{depth}"#)?;
        if self.options.is_stack_enabled() {
            out.list("stack", stack.data().iter())?;
        }
        let returned = interpreter.return_data.buffer();
        if self.options.is_return_data_enabled() && !returned.is_empty() {
            write!(out, r#","returnData":"0x{}""#, hex::encode(returned))?;
        }
        let memory = interpreter.memory.context_memory();
        if self.options.is_memory_enabled() && !memory.is_empty() {
            out.list("memory", memory.chunks(32).map(B256::right_padding_from))?;
        }
        let operands = [0, 1].map(|index| stack.peek(index).ok().map(B256::from));
        self.open = Some(OpenStep { op, gas, operands });
        self.steps += 1;
        Ok(())
    }

    /// Completes the step with the instruction's cost and effects.
    pub(super) fn after(
        &mut self,
        interpreter: &mut Interpreter,
        context: &EvmContext<'_>,
    ) -> fmt::Result {
        let Some(OpenStep {
            op,
            gas,
            operands: [key, value],
        }) = self.open.take()
        else {
            return Ok(());
        };
        let cost = gas.saturating_sub(interpreter.gas.remaining());
        write!(self.out, r#","gasCost":{cost}"#)?;
        let result = interpreter.bytecode.instruction_result();
        let halt = result.and_then(|result| SuccessOrHalt::<HaltReason>::from(result).to_halt());
        if let Some(reason) = &halt {
            write!(self.out, r#","error":"{}""#, halt_reason(reason, context))?;
        }
        let value = match op {
            opcode::SLOAD if halt.is_none() => interpreter.stack.peek(0).ok().map(B256::from),
            opcode::SSTORE => value,
            _ => None,
        };
        if let Some((key, value)) = key.zip(value)
            && self.options.is_storage_enabled()
        {
            self.touch(interpreter.input.target_address(), key, value)?;
        }
        self.refunds
            .truncate(context.journaled_state.depth().saturating_sub(1));
        let refund = self.refunds.last().unwrap_or(&0) + interpreter.gas.refunded();
        self.refunds.push(refund);
        if refund > 0 {
            write!(self.out, r#","refund":{refund}"#)?;
        }
        self.out.write_str("}")
    }

    /// Records a slot, and writes all that the contract has touched.
    fn touch(&mut self, contract: Address, key: B256, value: B256) -> fmt::Result {
        let slots = self.storage.entry(contract).or_default();
        slots.insert(key, value);
        self.out.write_str(r#","storage":{"#)?;
        for (index, (key, value)) in slots.iter().enumerate() {
            write!(self.out, r#"{}"{key}":"{value}""#, separator(index == 0))?;
        }
        self.out.write_str("}")
    }
}
