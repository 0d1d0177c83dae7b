//! `eth_simulateV1`: blocks of calls on top of a block, as geth checks and reports them.

use alloy_consensus::{
    EMPTY_OMMER_ROOT_HASH, EMPTY_ROOT_HASH, Header, Transaction as _, transaction::Recovered,
};
use alloy_primitives::{B256, Bytes, U64, U256};
use alloy_rpc_types_eth::{
    Block, BlockTransactions, Header as RpcHeader, Log, Transaction, TransactionInfo,
};
use axolotl_ledger::{
    CallOutcome, Simulated, SimulatedBlock, SimulatedCall, Simulation, SimulationError,
    TraceLimits, TransactionError, simulate,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Answer, Rpc,
    call::RpcCall,
    error::{ErrorKind, RpcError},
    eth::{
        calls::refused,
        request::{AccountOverrides, BlockOverrides, Description, state_overrides},
    },
    params::{BlockParam, Params},
    state::View,
};

/// Most blocks in a request, gaps included (geth's bound).
const MAX_BLOCKS: u64 = 256;
/// Most calls in a block (geth's bound).
const MAX_CALLS_PER_BLOCK: usize = 5_000;
/// Most calls in a request (geth's bound).
const MAX_CALLS: usize = 10_000;
/// Seconds between two blocks that name no time, as in geth.
const BLOCK_INTERVAL: u64 = 12;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct BlockDescription {
    block_overrides: Option<BlockOverrides>,
    state_overrides: Option<AccountOverrides>,
    calls: Option<Vec<Description>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Options {
    block_state_calls: Option<Vec<BlockDescription>>,
    trace_transfers: Option<bool>,
    validation: Option<bool>,
    return_full_transactions: Option<bool>,
}

/// A parsed request.
pub(crate) struct Request {
    blocks: Vec<BlockDescription>,
    trace_transfers: bool,
    validation: bool,
    full: bool,
    block: BlockParam,
}

impl Request {
    /// Reads the parameters.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(2)?;
        let options: Options = params.object(0)?;
        let blocks = options.block_state_calls.unwrap_or_default();
        let limit = |text: String| Err(RpcError::new(ErrorKind::ClientLimit, text));
        if blocks.is_empty() {
            return Err(RpcError::invalid_params("empty input".into()));
        }
        if blocks.len() as u64 > MAX_BLOCKS {
            return limit("too many blocks".into());
        }
        let mut all = 0;
        for block in &blocks {
            let calls = block.calls.as_ref().map_or(0, Vec::len);
            all += calls;
            if calls > MAX_CALLS_PER_BLOCK {
                return limit(format!(
                    "too many calls in block: {calls} > {MAX_CALLS_PER_BLOCK}"
                ));
            }
            if all > MAX_CALLS {
                return limit(format!("too many calls: {all} > {MAX_CALLS}"));
            }
        }
        Ok(Self {
            blocks,
            trace_transfers: options.trace_transfers.unwrap_or_default(),
            validation: options.validation.unwrap_or_default(),
            full: options.return_full_transactions.unwrap_or_default(),
            block: params.optional(1)?.unwrap_or_default(),
        })
    }

    /// `eth_simulateV1`.
    pub(crate) fn answer(self, rpc: &RpcCall) -> Answer {
        let view = rpc.view(self.block)?;
        let blocks = plan(self.blocks, &view.header, rpc.chain().spec().chain_id())?;
        let memory = rpc.memory();
        let limits = TraceLimits {
            time: rpc,
            memory: &memory,
        };
        let simulation = Simulation {
            spec: rpc.chain().spec(),
            parent: &view.header,
            parent_hash: view.header.hash_slow(),
            state: view.state.as_ref(),
            validates: self.validation,
            logs_transfers: self.trace_transfers,
            gas_cap: rpc.limits().call_gas_cap,
        };
        let results = simulate(&simulation, blocks, limits).map_err(|error| match error {
            SimulationError::TooLarge => memory.refusal(),
            error => failed(rpc, &view, error),
        })?;
        let mut answer = rpc.answer();
        answer.push(b"[")?;
        for (index, result) in results.into_iter().enumerate() {
            if index > 0 {
                answer.push(b",")?;
            }
            answer.push_json(&BlockResult::new(result, self.full))?;
        }
        answer.push(b"]")?;
        Ok(answer)
    }
}

/// The blocks with their numbers and times, and empty ones in the gaps.
fn plan(
    described: Vec<BlockDescription>,
    base: &Header,
    chain_id: u64,
) -> Result<Vec<SimulatedBlock>, RpcError> {
    let mut blocks: Vec<SimulatedBlock> = Vec::with_capacity(described.len());
    let (mut number, mut time) = (base.number, base.timestamp);
    // What a block inherits from the one below, if it does not override it.
    let mut template = Header {
        beneficiary: base.beneficiary,
        gas_limit: base.gas_limit,
        ..empty_header()
    };
    for block in described {
        let header = block.block_overrides.unwrap_or_default();
        let wanted = header.number.as_ref().map_or(number + 1, |n| n.0);
        if wanted <= number {
            let text = format!("block numbers must be in order: {wanted} <= {number}");
            return Err(RpcError::new(ErrorKind::BlockNumber, text));
        }
        if wanted - base.number > MAX_BLOCKS {
            return Err(RpcError::new(ErrorKind::ClientLimit, "too many blocks"));
        }
        for gap in number + 1..wanted {
            time = time.saturating_add(BLOCK_INTERVAL);
            blocks.push(SimulatedBlock {
                header: Header {
                    number: gap,
                    timestamp: time,
                    ..template.clone()
                },
                ..SimulatedBlock::default()
            });
        }
        let after = time;
        time = match &header.time {
            None => time.saturating_add(BLOCK_INTERVAL),
            Some(wanted) => wanted.0,
        };
        if time <= after {
            let text = format!("block timestamps must be in order: {time} <= {after}");
            return Err(RpcError::new(ErrorKind::BlockTimestamp, text));
        }
        number = wanted;
        let mut fields = Header {
            number,
            timestamp: time,
            ..header.fields(&template)?
        };
        template.beneficiary = fields.beneficiary;
        template.gas_limit = fields.gas_limit;
        let beacon_root = header.beacon_root.as_ref().map(|root| root.0);
        fields.parent_beacon_block_root = Some(beacon_root.unwrap_or_default());
        let calls = block.calls.unwrap_or_default().into_iter();
        blocks.push(SimulatedBlock {
            header: fields,
            overrides: state_overrides(block.state_overrides.unwrap_or_default())?,
            calls: calls
                .map(|call| call.into_request(chain_id))
                .collect::<Result<_, _>>()?,
        });
    }
    Ok(blocks)
}

/// The fields that every simulated header has.
fn empty_header() -> Header {
    Header {
        ommers_hash: EMPTY_OMMER_ROOT_HASH,
        withdrawals_root: Some(EMPTY_ROOT_HASH),
        blob_gas_used: Some(0),
        excess_blob_gas: Some(0),
        parent_beacon_block_root: Some(B256::ZERO),
        base_fee_per_gas: None,
        ..Header::default()
    }
}

fn failed(rpc: &Rpc, view: &View, error: SimulationError) -> RpcError {
    let text = error.to_string();
    match error {
        SimulationError::Call(error) => refused(rpc, view, error),
        SimulationError::BlockGas { .. } => RpcError::new(ErrorKind::BlockGasLimit, text),
        SimulationError::TooLarge => RpcError::response_too_large(),
        SimulationError::Transaction { why, .. } => {
            let kind = match why {
                TransactionError::NonceTooLow { .. } => ErrorKind::NonceTooLow,
                TransactionError::NonceTooHigh { .. } => ErrorKind::NonceTooHigh,
                TransactionError::FeeCapTooLow { .. } => ErrorKind::BaseFeeTooLow,
                TransactionError::IntrinsicGas { .. } | TransactionError::FloorDataGas { .. } => {
                    ErrorKind::IntrinsicGas
                }
                TransactionError::InsufficientFunds { .. } => ErrorKind::InsufficientFunds,
                TransactionError::InitCodeTooLarge { .. } => ErrorKind::InitCodeTooLarge,
                TransactionError::TipAboveFeeCap { .. } => ErrorKind::InvalidParams,
                _ => ErrorKind::Internal,
            };
            RpcError::new(kind, text)
        }
    }
}

/// A block with the results of its calls.
#[derive(Serialize)]
struct BlockResult {
    #[serde(flatten)]
    block: Block,
    calls: Vec<CallResult>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CallResult {
    return_data: Bytes,
    logs: Vec<Log>,
    gas_used: U64,
    max_used_gas: U64,
    status: U64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
}

impl BlockResult {
    fn new(result: Simulated, full: bool) -> Self {
        let Simulated {
            header,
            hash,
            size,
            transactions,
            calls,
        } = result;
        let place = |index: usize, transaction: B256| TransactionInfo {
            hash: Some(transaction),
            index: Some(index as u64),
            block_hash: Some(hash),
            block_number: Some(header.number),
            base_fee: header.base_fee_per_gas,
            block_timestamp: Some(header.timestamp),
        };
        let hashes: Vec<B256> = transactions.iter().map(|(_, tx)| *tx.tx_hash()).collect();
        let results = calls.into_iter().zip(&hashes).enumerate();
        let calls = results
            .map(|(index, (call, transaction))| CallResult::new(call, &place(index, *transaction)));
        let calls = calls.collect();
        let transactions = match full {
            false => BlockTransactions::Hashes(hashes),
            true => {
                let whole = transactions
                    .into_iter()
                    .enumerate()
                    .map(|(index, (sender, tx))| {
                        let price = tx.effective_gas_price(header.base_fee_per_gas);
                        Transaction {
                            inner: Recovered::new_unchecked(tx, sender),
                            block_hash: Some(hash),
                            block_number: Some(header.number),
                            transaction_index: Some(index as u64),
                            effective_gas_price: Some(price),
                            block_timestamp: Some(header.timestamp),
                        }
                    });
                BlockTransactions::Full(whole.collect())
            }
        };
        let header = RpcHeader {
            hash,
            inner: header,
            total_difficulty: None,
            size: Some(U256::from(size)),
        };
        let block = Block {
            header,
            uncles: Vec::new(),
            transactions,
            withdrawals: Some(alloy_eips::eip4895::Withdrawals::default()),
        };
        Self { block, calls }
    }
}

impl CallResult {
    fn new(call: SimulatedCall, place: &TransactionInfo) -> Self {
        let capped = match call.is_capped {
            true => " (gas limit was capped by the RPC server's global gas cap)",
            false => "",
        };
        let (return_data, gas_used, error) = match call.outcome {
            CallOutcome::Success {
                output, gas_used, ..
            } => (output, gas_used, None),
            CallOutcome::Revert { output, gas_used } => {
                (Bytes::new(), gas_used, Some(RpcError::reverted(output)))
            }
            CallOutcome::Halt { reason, gas_used } => {
                let error = RpcError::new(ErrorKind::Failed, format!("{reason}{capped}"));
                (Bytes::new(), gas_used, Some(error))
            }
        };
        let logs = call.logs.into_iter().map(|(index, log)| Log {
            inner: log,
            block_hash: place.block_hash,
            block_number: place.block_number,
            block_timestamp: place.block_timestamp,
            transaction_hash: place.hash,
            transaction_index: place.index,
            log_index: Some(index),
            removed: false,
        });
        Self {
            return_data,
            logs: logs.collect(),
            gas_used: U64::from(gas_used),
            max_used_gas: U64::from(call.max_used_gas),
            status: U64::from(u8::from(error.is_none())),
            error: error.map(|error| error.to_json()),
        }
    }
}
