//! The default tracer (execution-apis, `opcode-tracer.yaml`), streamed.
//!
//! Each step is encoded while it runs and then forgotten, so a trace takes no more memory than its
//! JSON. As in geth, empty fields are left out.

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

struct StepJsonWriter<'a>(&'a dyn StepSink);

impl Write for StepJsonWriter<'_> {
    fn write_str(&mut self, json: &str) -> fmt::Result {
        self.0.append(json).then_some(()).ok_or(fmt::Error)
    }
}

impl StepJsonWriter<'_> {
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
struct PendingTraceStep {
    opcode: u8,
    gas_before: u64,
    /// The top two words of the stack, which are the key and the value of a storage access.
    top_stack_words: [Option<B256>; 2],
}

/// Traces the instructions of one transaction at a time.
pub(super) struct StructLogger<'a> {
    step_writer: StepJsonWriter<'a>,
    options: GethDefaultTracingOptions,
    step_count: u64,
    pending_step: Option<PendingTraceStep>,
    /// The refund counter in each running frame, its callers included. revm counts per frame.
    refund_by_frame: Vec<i64>,
    /// The slots that each contract has touched. Each slot is also written to the sink, so the
    /// sink's limit bounds this map.
    touched_storage: BTreeMap<Address, BTreeMap<B256, B256>>,
}

impl<'a> StructLogger<'a> {
    pub(super) fn new(options: GethDefaultTracingOptions, sink: &'a dyn StepSink) -> Self {
        Self {
            step_writer: StepJsonWriter(sink),
            options,
            step_count: 0,
            pending_step: None,
            refund_by_frame: Vec::new(),
            touched_storage: BTreeMap::new(),
        }
    }

    /// Prepares for the next transaction.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.options, self.step_writer.0);
    }

    /// Writes the machine's state before an instruction.
    pub(super) fn before(
        &mut self,
        interpreter: &Interpreter,
        context: &EvmContext<'_>,
    ) -> fmt::Result {
        // A limit of zero means no limit.
        if self.step_count > 0 && self.options.limit == Some(self.step_count) {
            return Ok(());
        }

        let out = &mut self.step_writer;
        let stack = &interpreter.stack;
        let pc = interpreter.bytecode.pc();
        let op = interpreter.bytecode.opcode();
        let gas = interpreter.gas.remaining();
        let depth = context.journaled_state.depth();

        write!(
            out,
            r#"{}{{"pc":{pc},"op":"#,
            separator(self.step_count == 0)
        )?;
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
        self.pending_step = Some(PendingTraceStep {
            opcode: op,
            gas_before: gas,
            top_stack_words: operands,
        });
        self.step_count += 1;
        Ok(())
    }

    /// Completes the step with the instruction's cost and effects.
    pub(super) fn after(
        &mut self,
        interpreter: &mut Interpreter,
        context: &EvmContext<'_>,
    ) -> fmt::Result {
        let Some(PendingTraceStep {
            opcode: op,
            gas_before,
            top_stack_words: [key, value],
        }) = self.pending_step.take()
        else {
            return Ok(());
        };

        let cost = gas_before.saturating_sub(interpreter.gas.remaining());
        write!(self.step_writer, r#","gasCost":{cost}"#)?;

        let result = interpreter.bytecode.instruction_result();
        let halt = result.and_then(|result| SuccessOrHalt::<HaltReason>::from(result).to_halt());
        if let Some(reason) = &halt {
            write!(
                self.step_writer,
                r#","error":"{}""#,
                halt_reason(reason, context)
            )?;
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

        // Keep only the callers' counters, and add this frame's refund to that of its caller.
        self.refund_by_frame
            .truncate(context.journaled_state.depth().saturating_sub(1));
        let refund = self.refund_by_frame.last().unwrap_or(&0) + interpreter.gas.refunded();
        self.refund_by_frame.push(refund);
        if refund > 0 {
            write!(self.step_writer, r#","refund":{refund}"#)?;
        }
        self.step_writer.write_str("}")
    }

    /// Records a slot, and writes all the slots that the contract has touched.
    fn touch(&mut self, contract: Address, key: B256, value: B256) -> fmt::Result {
        let slots = self.touched_storage.entry(contract).or_default();
        slots.insert(key, value);
        self.step_writer.write_str(r#","storage":{"#)?;
        for (index, (key, value)) in slots.iter().enumerate() {
            write!(
                self.step_writer,
                r#"{}"{key}":"{value}""#,
                separator(index == 0)
            )?;
        }
        self.step_writer.write_str("}")
    }
}
