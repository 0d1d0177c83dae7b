//! Sets up the EVM for a block and its transactions, and translates its errors to geth's messages.

use std::{borrow::Cow, collections::BTreeMap};

use alloy_consensus::{Header, Transaction as _};
use alloy_eips::eip2930::AccessList;
use alloy_primitives::{Address, U256};
use revm::{
    Database,
    context::{
        BlockEnv, CfgEnv, Context, Journal, TxEnv,
        result::{EVMError, HaltReason, InvalidTransaction},
    },
    context_interface::{Cfg, block::BlobExcessGasAndPrice, cfg::GasParams, either::Either},
    precompile::{PrecompileSpecId, Precompiles},
    primitives::{
        eip4844::BLOB_BASE_FEE_UPDATE_FRACTION_PRAGUE, eip7825::TX_GAS_LIMIT_CAP, hardfork::SpecId,
    },
};

use axolotl_common::limits::TRANSACTION_GAS_CAP;

use super::{
    database::BlockState,
    deadline::{Evm, EvmContext, TimeLimit, TimeLimitMeter, limited_evm},
    schedules::BlockRules,
};
use crate::{
    genesis::ChainSpec,
    params::saturating_usize,
    permissions::{AccountRole, PERMISSIONS_ADDRESS},
    rules::EthereumFork,
    state::StateError,
    transaction::{Transaction, TransactionError},
};

const _: () = assert!(TRANSACTION_GAS_CAP == TX_GAS_LIMIT_CAP);
/// geth's message for a failure that more gas may avoid.
pub(super) const OUT_OF_GAS: &str = "out of gas";

/// Creates an EVM for one block. The EVM stops when `limit` has no time left.
pub(super) fn evm<'a>(
    cfg: CfgEnv,
    block: BlockEnv,
    state: BlockState<'a>,
    limit: &'a dyn TimeLimit,
) -> Evm<'a> {
    let context =
        Context::<BlockEnv, TxEnv, CfgEnv, _, Journal<BlockState<'a>>, ()>::new(state, cfg.spec);
    limited_evm(
        context
            .with_cfg(cfg)
            .with_block(block)
            .with_chain(TimeLimitMeter::new(limit)),
    )
}

/// Returns revm's configuration for a block with these rules.
pub(super) fn cfg(spec: &ChainSpec, rules: &BlockRules) -> CfgEnv {
    let mut cfg = CfgEnv::new_with_spec(spec_id(rules.fork)).with_chain_id(spec.chain_id());
    // revm allows init code of twice this length.
    cfg.limit_contract_code_size = Some(saturating_usize(rules.params.max_code_bytes));
    cfg
}

/// Resets what is counted for each transaction.
pub(super) fn begin_transaction<I>(evm: &mut Evm<'_, I>) {
    evm.ctx.chain.restart();
    evm.ctx.journaled_state.database.begin_transaction();
}

/// Returns the addresses of the precompiled contracts under these rules, by name (EIP-7910).
pub fn precompiles(rules: EthereumFork) -> BTreeMap<String, Address> {
    let all = Precompiles::new(PrecompileSpecId::from_spec_id(spec_id(rules)));
    let named = |address: &Address| Some((all.get(address)?.id().name().to_owned(), *address));
    all.addresses().filter_map(named).collect()
}

fn spec_id(rules: EthereumFork) -> SpecId {
    match rules {
        EthereumFork::Prague => SpecId::PRAGUE,
        EthereumFork::Osaka => SpecId::OSAKA,
    }
}

pub(super) fn block_env(header: &Header) -> BlockEnv {
    BlockEnv {
        number: U256::from(header.number),
        beneficiary: header.beneficiary,
        timestamp: U256::from(header.timestamp),
        gas_limit: header.gas_limit,
        basefee: header.base_fee_per_gas.unwrap_or_default(),
        difficulty: U256::ZERO,
        prevrandao: Some(header.mix_hash),
        blob_excess_gas_and_price: Some(BlobExcessGasAndPrice::new(
            header.excess_blob_gas.unwrap_or_default(),
            BLOB_BASE_FEE_UPDATE_FRACTION_PRAGUE,
        )),
        ..BlockEnv::default()
    }
}

pub(super) fn tx_env(tx: &Transaction) -> TxEnv {
    let envelope = tx.envelope();
    let recovered = tx.authorizations().iter().cloned().map(Either::Right);
    TxEnv {
        tx_type: envelope.tx_type().into(),
        caller: tx.sender(),
        gas_limit: envelope.gas_limit(),
        gas_price: envelope.max_fee_per_gas(),
        kind: envelope.kind(),
        value: envelope.value(),
        data: envelope.input().clone(),
        nonce: envelope.nonce(),
        chain_id: envelope.chain_id(),
        access_list: envelope.access_list().cloned().unwrap_or_default(),
        gas_priority_fee: envelope.max_priority_fee_per_gas(),
        blob_hashes: Vec::new(),
        max_fee_per_blob_gas: 0,
        authorization_list: recovered.collect(),
    }
}

/// Returns the intrinsic gas of a transaction and its floor for call data (EIP-7623).
pub(crate) fn intrinsic_gas(tx: &Transaction, rules: EthereumFork) -> (u64, u64) {
    let envelope = tx.envelope();
    let no_list = AccessList::default();
    let list = envelope.access_list().unwrap_or(&no_list);
    let gas = GasParams::new_spec(spec_id(rules)).initial_tx_gas(
        envelope.input(),
        envelope.is_create(),
        list.0.len() as u64,
        list.storage_keys_count() as u64,
        tx.authorizations().len() as u64,
        None,
    );
    (gas.initial_total_gas(), gas.floor_gas())
}

/// Checks and returns the sender's role on a chain with permissions. If the sender may not deploy,
/// also prevents the contracts that its next transaction calls from creating contracts.
///
/// `is_creation` says whether the transaction itself creates a contract.
pub(super) fn permit<I>(
    evm: &mut Evm<'_, I>,
    sender: Address,
    is_creation: bool,
) -> Result<AccountRole, EvmRejection> {
    let database = &mut evm.ctx.journaled_state.database;
    let role = AccountRole::read(sender, |slot| database.storage(PERMISSIONS_ADDRESS, slot))?;
    role.check(sender, is_creation)
        .map_err(EvmRejection::Transaction)?;

    // CREATE and CREATE2 fail if their init code exceeds this limit (EIP-3860), so a limit of zero
    // prevents deployments.
    evm.ctx.cfg.limit_contract_initcode_size = (role < AccountRole::Deployer).then_some(0);
    Ok(role)
}

/// Why revm did not execute a transaction.
pub(super) enum EvmRejection {
    /// The transaction is not valid.
    Transaction(TransactionError),
    /// The store failed.
    State(StateError),
    /// The time limit was reached.
    Interrupted,
}

/// Returns why the transaction in `context` was not executed.
pub(super) fn refusal(
    error: EVMError<StateError, InvalidTransaction>,
    context: &EvmContext<'_>,
    base_fee: u64,
) -> EvmRejection {
    if context.chain.is_interrupted {
        return EvmRejection::Interrupted;
    }

    match error {
        EVMError::Database(error) => EvmRejection::State(error),
        EVMError::Transaction(error) => {
            EvmRejection::Transaction(to_geth_error(error, context, base_fee))
        }
        // Neither the environment nor the store can cause other errors, so blame the transaction.
        other => EvmRejection::Transaction(TransactionError::Other {
            detail: other.to_string(),
        }),
    }
}

fn to_geth_error(
    error: InvalidTransaction,
    context: &EvmContext<'_>,
    base_fee: u64,
) -> TransactionError {
    use InvalidTransaction as Revm;

    let tx = &context.tx;
    let sender = tx.caller;
    match error {
        Revm::PriorityFeeGreaterThanMaxFee => TransactionError::TipAboveFeeCap {
            sender,
            tip: tx.gas_priority_fee.unwrap_or_default(),
            fee_cap: tx.gas_price,
        },
        Revm::GasPriceLessThanBasefee => TransactionError::FeeCapTooLow {
            sender,
            fee_cap: tx.gas_price,
            base_fee,
        },
        Revm::CallerGasLimitMoreThanBlock => TransactionError::ExceedsBlockGasLimit,
        Revm::TxGasLimitGreaterThanCap { gas_limit, cap } => {
            TransactionError::GasLimitTooHigh { cap, tx: gas_limit }
        }
        Revm::CallGasCostMoreThanGasLimit {
            initial_gas,
            gas_limit,
        } => TransactionError::IntrinsicGas {
            have: gas_limit,
            want: initial_gas,
        },
        Revm::GasFloorMoreThanGasLimit {
            gas_floor,
            gas_limit,
        } => TransactionError::FloorDataGas {
            have: gas_limit,
            want: gas_floor,
        },
        Revm::RejectCallerWithCode => TransactionError::SenderNotEoa { sender },
        Revm::LackOfFundForMaxFee { fee, balance } => TransactionError::InsufficientFunds {
            sender,
            have: *balance,
            want: *fee,
        },
        Revm::OverflowPaymentInTransaction => TransactionError::CostOverflow { sender },
        Revm::NonceOverflowInTransaction => TransactionError::NonceMax {
            sender,
            nonce: tx.nonce,
        },
        Revm::NonceTooHigh { tx, state } => TransactionError::NonceTooHigh { sender, tx, state },
        Revm::NonceTooLow { tx, state } => TransactionError::NonceTooLow { sender, tx, state },
        Revm::CreateInitCodeSizeLimit => TransactionError::InitCodeTooLarge {
            size: tx.data.len(),
            limit: context.cfg.max_initcode_size(),
        },
        Revm::EmptyAuthorizationList => TransactionError::EmptyAuthorizationList { sender },
        other => TransactionError::Other {
            detail: other.to_string(),
        },
    }
}

/// Returns geth's message for the failure of the call that was executed last in `context`.
pub(super) fn halt_reason(reason: &HaltReason, context: &EvmContext<'_>) -> Cow<'static, str> {
    Cow::Borrowed(match reason {
        HaltReason::OutOfGas(_) => OUT_OF_GAS,
        HaltReason::OpcodeNotFound | HaltReason::NotActivated => {
            return match context.chain.last_undefined_opcode {
                Some(opcode) => format!("invalid opcode: opcode {opcode:#x} not defined").into(),
                None => "invalid opcode".into(),
            };
        }
        HaltReason::InvalidFEOpcode => "invalid opcode: INVALID",
        HaltReason::InvalidJump => "invalid jump destination",
        HaltReason::StackUnderflow => "stack underflow",
        HaltReason::StackOverflow => "stack limit reached 1024 (1023)",
        HaltReason::OutOfOffset => "return data out of bounds",
        HaltReason::CreateCollision => "contract address collision",
        HaltReason::PrecompileError | HaltReason::PrecompileErrorWithContext(_) => {
            "precompile failed"
        }
        HaltReason::NonceOverflow => "nonce uint64 overflow",
        HaltReason::CreateContractSizeLimit => "max code size exceeded",
        HaltReason::CreateContractStartingWithEF => "invalid code: must not begin with 0xef",
        HaltReason::CreateInitCodeSizeLimit
            if context.cfg.limit_contract_initcode_size == Some(0) =>
        {
            "deployer not permitted: the sender may not create contracts on this chain"
        }
        HaltReason::CreateInitCodeSizeLimit => "max initcode size exceeded",
        HaltReason::OverflowPayment => "gas uint64 overflow",
        HaltReason::StateChangeDuringStaticCall | HaltReason::CallNotAllowedInsideStatic => {
            "write protection"
        }
        HaltReason::OutOfFunds => "insufficient balance for transfer",
        HaltReason::CallTooDeep => "max call depth exceeded",
    })
}
