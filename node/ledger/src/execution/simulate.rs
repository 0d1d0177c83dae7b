//! Blocks that are simulated on top of a state (`eth_simulateV1`).
//!
//! Each block follows the rules of the chain, with the header fields and the state that the client
//! wants, and holds calls instead of signed transactions. All blocks share one state, so that a
//! call sees the effects of earlier calls.

use alloy_consensus::{
    Header, SignableTransaction, Transaction as _, TxEip1559, TxEip7702, TxEnvelope, TxLegacy,
};
use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{
    Address, B256, Bytes, Log, LogData, Signature, TxKind, U256, address, b256,
};
use alloy_trie::root::ordered_trie_root_encoded;
use revm::{
    ExecuteCommitEvm, InspectEvm, Inspector,
    context::TxEnv,
    context_interface::JournalTr,
    interpreter::{CallInputs, CallOutcome as CallEnd, CreateInputs, CreateOutcome as CreateEnd},
};

use super::{
    CallError, CallOutcome, CallRequest, StateOverrides, TraceLimits,
    blocks::begin_block,
    calls::{outcome, override_state, tx_env},
    database::BlockState,
    deadline::EvmContext,
    evm::{EvmRejection, begin_transaction, block_env, cfg, evm, refusal},
    schedules::BlockRules,
};
use crate::{
    base_fee::next_base_fee,
    block::{ethereum_size, requests_hash},
    genesis::ChainSpec,
    receipts::{Receipt, receipts_root_and_bloom},
    state::{FlatState, StateError, update_root},
    transaction::TransactionError,
};

/// Where the logs of ether transfers seem to come from (execution-apis, `eth_simulateV1`).
const TRANSFER_EMITTER: Address = address!("eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee");
/// Keccak-256 of `Transfer(address,address,uint256)`.
const TRANSFER_TOPIC: B256 =
    b256!("ddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef");
/// Memory of the result of a call without its data.
const CALL_BYTES: usize = 2_048;
/// Memory of a log without its data.
const LOG_BYTES: usize = 512;

/// What a simulation starts from, and how it treats its calls.
#[derive(Clone, Copy)]
pub struct SimulationContext<'a> {
    pub spec: &'a ChainSpec,
    /// The header of the block on top of which the simulation starts.
    pub parent: &'a Header,
    pub parent_hash: B256,
    /// The state after the parent.
    pub parent_state: &'a dyn FlatState,
    /// Whether nonces, fees and balances must be those of valid transactions.
    pub validates_calls: bool,
    /// Whether transfers of ether are reported as logs.
    pub should_log_ether_transfers: bool,
    /// The limit on the gas of all calls together.
    pub total_gas_cap: u64,
}

/// A block to be simulated.
#[derive(Clone, Debug, Default)]
pub struct BlockToSimulate {
    /// Supplies the number, timestamp, gas limit, beneficiary, PREVRANDAO and beacon root, and
    /// optionally the base fee, which otherwise follows from the previous block. The other fields
    /// follow from the execution.
    pub header: Header,
    /// The state overrides that are applied before the block.
    pub state_overrides: StateOverrides,
    pub calls: Vec<CallRequest>,
}

/// The result of a call in a simulated block.
#[derive(Clone, Debug)]
pub struct SimulatedCallResult {
    /// How it ended.
    pub outcome: CallOutcome,
    /// The call's logs, including those of transfers if requested, each with its index in the block.
    pub logs: Vec<(u64, Log)>,
    /// Gas that it needed before refunds.
    pub gas_before_refunds: u64,
    /// Whether it had less gas than it asked for, because of [`SimulationContext::total_gas_cap`].
    pub is_gas_capped: bool,
}

/// The result of a simulated block.
#[derive(Clone, Debug)]
pub struct SimulatedBlockResult {
    pub header: Header,
    /// Hash of the header.
    pub hash: B256,
    /// Size of the block as Ethereum encodes it, bytes.
    pub size_bytes: usize,
    /// Its calls as transactions without a signature, each with its sender.
    pub transactions: Vec<(Address, TxEnvelope)>,
    /// Results of its calls.
    pub call_results: Vec<SimulatedCallResult>,
}

/// Why a simulation ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SimulationError {
    /// A call is not valid as a transaction.
    #[error("err: {why} (supplied gas {gas})")]
    Transaction {
        why: TransactionError,
        /// Its gas limit.
        gas: u64,
    },
    /// A call asks for more gas than is left in its block.
    #[error("block gas limit reached: remaining: {remaining}, required: {required}")]
    BlockGas {
        /// Gas that is left.
        remaining: u64,
        /// Gas that the call asks for.
        required: u64,
    },
    /// The results are larger than allowed.
    #[error("the results are too large; simulate fewer calls")]
    TooLarge,
    /// An override or a call cannot be applied.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl From<StateError> for SimulationError {
    fn from(error: StateError) -> Self {
        Self::Call(error.into())
    }
}

/// Simulates blocks one on top of another.
///
/// # Errors
/// When a call is not valid, an override cannot be applied, the state cannot be read, or a limit
/// is reached.
pub fn simulate(
    simulation: &SimulationContext<'_>,
    blocks: Vec<BlockToSimulate>,
    limits: TraceLimits<'_>,
) -> Result<Vec<SimulatedBlockResult>, SimulationError> {
    let mut database = BlockState::new(simulation.parent_state);
    let mut gas_left = simulation.total_gas_cap;
    let mut results: Vec<SimulatedBlockResult> = Vec::with_capacity(blocks.len());
    for block in blocks {
        let parent = match results.last() {
            Some(last) => (&last.header, last.hash),
            None => (simulation.parent, simulation.parent_hash),
        };
        let (result, database_after) =
            simulate_block(simulation, parent, database, block, &mut gas_left, limits)?;
        database = database_after;
        results.push(result);
    }
    Ok(results)
}

fn simulate_block<'a>(
    simulation: &SimulationContext<'a>,
    (parent, parent_hash): (&Header, B256),
    database: BlockState<'a>,
    block: BlockToSimulate,
    gas_left: &mut u64,
    limits: TraceLimits<'a>,
) -> Result<(SimulatedBlockResult, BlockState<'a>), SimulationError> {
    let spec = simulation.spec;
    let rules =
        BlockRules::of(spec, &block.header, simulation.parent_state).map_err(CallError::from)?;
    let base_fee = block.header.base_fee_per_gas.unwrap_or_else(|| {
        let derived_fee = next_base_fee(parent, &rules.params);
        if simulation.validates_calls {
            derived_fee
        } else {
            0
        }
    });
    let mut header = Header {
        parent_hash,
        base_fee_per_gas: Some(base_fee),
        ..block.header
    };

    let mut cfg = cfg(spec, &rules);
    cfg.disable_nonce_check = !simulation.validates_calls;
    cfg.tx_gas_limit_cap = Some(u64::MAX);
    cfg.disable_block_gas_limit = true;
    cfg.disable_eip3607 = true;

    let mut evm = evm(cfg, block_env(&header), database, limits.time_limit);
    override_state(&mut evm, &block.state_overrides)?;
    begin_block(&mut evm, &header).map_err(CallError::from)?;
    let mut evm = evm.with_inspector(LogCollector {
        should_log_ether_transfers: simulation.should_log_ether_transfers,
        ..LogCollector::default()
    });

    let mut transactions = Vec::new();
    let mut calls = Vec::new();
    let mut receipts = Vec::new();
    for mut call in block.calls {
        let remaining = header.gas_limit.saturating_sub(header.gas_used);
        let required = call.gas.unwrap_or(remaining);
        if required > remaining {
            return Err(SimulationError::BlockGas {
                remaining,
                required,
            });
        }

        // Fill in the gas limit and the nonce, which the call's transaction needs too.
        let gas = required.min(*gas_left);
        let state = &mut evm.ctx.journaled_state.database;
        let account_nonce = state.nonce(call.from)?;
        let nonce = call.nonce.unwrap_or(account_nonce);
        call.gas = Some(gas);
        call.nonce = Some(nonce);
        let tx = TxEnv {
            gas_limit: gas,
            // revm refuses a nonce of `u64::MAX` even when its nonce check is off.
            nonce: if simulation.validates_calls { nonce } else { 0 },
            ..tx_env(spec, &call)?
        };

        // As in `eth_call`, a call that pays no fee sees a base fee of zero.
        let is_free = !simulation.validates_calls && tx.gas_price == 0;
        evm.ctx.block.basefee = if is_free { 0 } else { base_fee };

        begin_transaction(&mut evm);
        evm.inspector.open_frame_logs.clear();
        let execution = evm.inspect_tx(tx);
        let mut executed = execution.map_err(|error| match refusal(error, &evm.ctx, base_fee) {
            EvmRejection::Transaction(why) => SimulationError::Transaction { why, gas },
            EvmRejection::State(error) => error.into(),
            EvmRejection::Interrupted => CallError::Interrupted.into(),
        })?;
        let max_used_gas = executed.result.gas().total_gas_spent();
        let call_outcome = outcome(executed.result, &evm.ctx);

        // The highest nonce wraps around in geth, but saturates in revm. Follow geth.
        if account_nonce == u64::MAX
            && let Some(sender) = executed.state.get_mut(&call.from)
        {
            sender.info.nonce = 0;
        }
        evm.commit(executed.state);

        let (gas_used, success, output_bytes, receipt_logs) = match &call_outcome {
            CallOutcome::Success {
                output,
                gas_used,
                logs,
            } => (*gas_used, true, output.len(), logs.clone()),
            CallOutcome::Revert { output, gas_used } => {
                (*gas_used, false, output.len(), Vec::new())
            }
            CallOutcome::Halt { gas_used, .. } => (*gas_used, false, 0, Vec::new()),
        };

        // Count the call's result against the memory limit.
        let logs = std::mem::take(&mut evm.inspector.finished_logs);
        let log_bytes: usize = logs
            .iter()
            .map(|(_, log)| LOG_BYTES + 2 * log.data.data.len())
            .sum();
        if !limits
            .memory_budget
            .take(CALL_BYTES + 2 * output_bytes + log_bytes)
        {
            return Err(SimulationError::TooLarge);
        }

        header.gas_used = header.gas_used.saturating_add(gas_used);
        *gas_left = gas_left.saturating_sub(gas_used);

        let tx = unsigned_transaction(spec.chain_id(), &call);
        receipts.push(Receipt {
            failure: None,
            tx_type: tx.tx_type(),
            success,
            gas_used,
            cumulative_gas_used: header.gas_used,
            logs: receipt_logs,
            contract_address: tx.is_create().then(|| call.from.create(nonce)),
            effective_gas_price: tx.effective_gas_price(Some(base_fee)),
        });
        transactions.push((call.from, tx));
        calls.push(SimulatedCallResult {
            outcome: call_outcome,
            logs,
            gas_before_refunds: max_used_gas.max(gas_used),
            is_gas_capped: gas < required,
        });
    }

    // Complete the header with the results of the calls.
    let database = evm.ctx.journaled_state.database;
    let mut diff = database.diff_with_overrides()?;
    header.state_root = update_root(simulation.parent_state, &mut diff)?;
    (header.receipts_root, header.logs_bloom) = receipts_root_and_bloom(&receipts);
    let encoded: Vec<Vec<u8>> = transactions
        .iter()
        .map(|(_, tx)| tx.encoded_2718())
        .collect();
    header.transactions_root = ordered_trie_root_encoded(&encoded);
    header.requests_hash = Some(requests_hash(&[]));

    let result = SimulatedBlockResult {
        hash: header.hash_slow(),
        size_bytes: ethereum_size(&header, encoded.iter().map(|tx| &tx[..])),
        header,
        transactions,
        call_results: calls,
    };
    Ok((result, database))
}

/// Converts a call into a transaction whose signature is all zeros.
pub fn unsigned_transaction(chain_id: u64, call: &CallRequest) -> TxEnvelope {
    let signature = Signature::new(U256::ZERO, U256::ZERO, false);
    let nonce = call.nonce.unwrap_or_default();
    let gas_limit = call.gas.unwrap_or_default();
    let to = call.to.map_or(TxKind::Create, TxKind::Call);
    let value = call.value;
    let input = call.input.clone();

    if let Some(gas_price) = call.gas_price {
        let tx = TxLegacy {
            chain_id: Some(chain_id),
            nonce,
            gas_price,
            gas_limit,
            to,
            value,
            input,
        };
        return tx.into_signed(signature).into();
    }

    let max_fee_per_gas = call.max_fee_per_gas.unwrap_or_default();
    let max_priority_fee_per_gas = call.max_priority_fee_per_gas.unwrap_or_default();
    let access_list = call.access_list.clone();
    if !call.authorization_list.is_empty() {
        let tx = TxEip7702 {
            chain_id,
            nonce,
            gas_limit,
            max_fee_per_gas,
            max_priority_fee_per_gas,
            to: call.to.unwrap_or_default(),
            value,
            access_list,
            authorization_list: call.authorization_list.clone(),
            input,
        };
        return tx.into_signed(signature).into();
    }

    let tx = TxEip1559 {
        chain_id,
        nonce,
        gas_limit,
        max_fee_per_gas,
        max_priority_fee_per_gas,
        to,
        value,
        access_list,
        input,
    };
    tx.into_signed(signature).into()
}

/// Collects the logs of a call, and optionally adds a log for each transfer of ether in it. The
/// logs of call frames that fail are dropped.
#[derive(Default)]
struct LogCollector {
    should_log_ether_transfers: bool,
    /// The logs of each call frame that has not ended, with the innermost frame last.
    open_frame_logs: Vec<Vec<(u64, Log)>>,
    /// The logs of the outermost frame, once it has succeeded.
    finished_logs: Vec<(u64, Log)>,
    /// The index of the next log in the block. As in geth, dropped logs use up their index.
    next_log_index: u64,
}

impl LogCollector {
    fn begin_frame(&mut self, from: Address, to: Address, value: U256) {
        self.open_frame_logs.push(Vec::new());
        self.transfer(from, to, value);
    }

    fn transfer(&mut self, from: Address, to: Address, value: U256) {
        if !self.should_log_ether_transfers || value.is_zero() {
            return;
        }
        let topics = vec![TRANSFER_TOPIC, from.into_word(), to.into_word()];
        let data: Bytes = value.to_be_bytes::<32>().into();
        self.emit(Log {
            address: TRANSFER_EMITTER,
            data: LogData::new_unchecked(topics, data),
        });
    }

    fn emit(&mut self, log: Log) {
        self.add([(self.next_log_index, log)]);
        self.next_log_index += 1;
    }

    fn add(&mut self, logs: impl IntoIterator<Item = (u64, Log)>) {
        self.open_frame_logs
            .last_mut()
            .unwrap_or(&mut self.finished_logs)
            .extend(logs);
    }

    fn end_frame(&mut self, succeeded: bool) {
        let logs = self.open_frame_logs.pop().unwrap_or_default();
        if succeeded {
            self.add(logs);
        }
    }
}

impl<'a> Inspector<EvmContext<'a>> for LogCollector {
    fn log(&mut self, _: &mut EvmContext<'a>, log: Log) {
        self.emit(log);
    }

    fn call(&mut self, _: &mut EvmContext<'a>, inputs: &mut CallInputs) -> Option<CallEnd> {
        // CALLCODE leaves its value with the caller.
        let value = inputs
            .transfer_value()
            .filter(|_| !inputs.scheme.is_call_code())
            .unwrap_or_default();
        self.begin_frame(inputs.transfer_from(), inputs.transfer_to(), value);
        None
    }

    fn call_end(&mut self, _: &mut EvmContext<'a>, _: &CallInputs, end: &mut CallEnd) {
        self.end_frame(end.result.result.is_ok());
    }

    fn create(
        &mut self,
        context: &mut EvmContext<'a>,
        inputs: &mut CreateInputs,
    ) -> Option<CreateEnd> {
        let creator = context.journaled_state.load_account(inputs.caller());
        let nonce = creator.map_or(0, |creator| creator.data.info.nonce);
        let created = inputs.created_address(nonce);
        self.begin_frame(inputs.caller(), created, inputs.value());
        None
    }

    fn create_end(&mut self, _: &mut EvmContext<'a>, _: &CreateInputs, end: &mut CreateEnd) {
        self.end_frame(end.result.result.is_ok());
    }

    fn selfdestruct(&mut self, contract: Address, target: Address, value: U256) {
        self.transfer(contract, target, value);
    }
}
