//! Calls of clients, which change nothing.

use alloy_consensus::Header;
use alloy_eips::eip2930::AccessList;
use alloy_primitives::{TxKind, U256};
use revm::{
    ExecuteEvm, InspectEvm,
    context::{
        TxEnv,
        result::{ExecutionResult, HaltReason},
    },
    context_interface::either::Either,
};
use revm_inspectors::access_list::AccessListInspector;

use super::{
    CallError, CallOutcome, CallRequest, StateOverrides,
    database::BlockState,
    deadline::{Evm, EvmContext, TimeLimit},
    evm::{EvmRejection, OUT_OF_GAS, block_env, cfg, evm, halt_reason, permit, refusal},
    schedules::BlockRules,
};
use crate::{
    genesis::ChainSpec,
    state::{FlatState, StateError},
    transaction::TransactionError,
};

/// Gas of a plain transfer.
const TRANSFER_GAS: u64 = 21_000;
/// What a transfer leaves to the contract that it goes to (geth: `CallStipend`).
const CALL_STIPEND: u64 = 2_300;
/// An estimate may be this many thousandths too high (geth: 1.5 %): the search ends sooner.
const ESTIMATE_ERROR_THOUSANDTHS: u64 = 15;

/// Runs a call on the state after the block of `header`, with that block's environment. The state
/// stays as it is.
///
/// As in geth, the nonce is not checked, an account with code may call, and a call that names no
/// fee pays none and sees a base fee of zero.
///
/// # Errors
/// When the call cannot be tried, or the time that `limit` gives is over; one that reverts is an outcome.
#[allow(clippy::too_many_arguments, reason = "the inputs of a call")]
pub fn call(
    spec: &ChainSpec,
    header: &Header,
    state: &dyn FlatState,
    request: &CallRequest,
    overrides: &StateOverrides,
    gas_cap: u64,
    limit: &dyn TimeLimit,
) -> Result<CallOutcome, CallError> {
    let gas = request.gas.unwrap_or(gas_cap).min(gas_cap);
    let mut session = Session::new(spec, header, state, request, overrides, limit)?;
    let tried = session.run(gas).map_err(|refusal| refused(refusal, gas))?;
    Ok(tried.outcome)
}

/// The least gas limit with which the call succeeds, or up to 1.5 % more, found by bisection as
/// geth does; or how it ends with all the gas that it may have. Unlike [`call`], it needs the caller's permission to send.
/// If time runs out during the search, the result is the least gas limit that has succeeded.
///
/// # Errors
/// When the call cannot be tried, or `limit` stops its first execution.
#[allow(clippy::too_many_arguments, reason = "the inputs of a call")]
pub fn estimate_gas(
    spec: &ChainSpec,
    header: &Header,
    state: &dyn FlatState,
    request: &CallRequest,
    overrides: &StateOverrides,
    gas_cap: u64,
    limit: &dyn TimeLimit,
) -> Result<Result<u64, CallOutcome>, CallError> {
    let mut session = Session::new(spec, header, state, request, overrides, limit)?;
    let mut high = match request.gas {
        Some(gas) if gas >= TRANSFER_GAS => gas,
        _ => header.gas_limit,
    };
    // A transaction with more gas could be in no block.
    if let Some(cap) = session.rules.fork.transaction_gas_cap() {
        high = high.min(cap);
    }
    let fee_cap = session.tx.gas_price;
    if fee_cap > 0 {
        let balance = session.state().balance(request.from)?;
        let Some(available) = balance.checked_sub(request.value) else {
            return Err(CallError::InsufficientFundsForTransfer);
        };
        high = high.min((available / U256::from(fee_cap)).saturating_to());
    }
    high = high.min(gas_cap);
    // The transaction would be refused, or fail. A caller that names no account does not know yet who will send.
    if session.rules.params.requires_account_roles && !request.from.is_zero() {
        permit(&mut session.evm, request.from, request.to.is_none())
            .map_err(|refusal| refused(refusal, high))?;
    }
    if let Some(to) = request.to.filter(|_| request.input.is_empty())
        && !session.state().has_code(to)?
        && session
            .try_with(TRANSFER_GAS)
            .is_ok_and(|tried| tried.is_some())
    {
        return Ok(Ok(TRANSFER_GAS));
    }
    let spent = match session.try_once(high)? {
        None => return Err(CallError::GasAllowance(high)),
        Some(tried) => match tried.outcome {
            CallOutcome::Success { .. } => tried.spent,
            CallOutcome::Halt { reason, .. } if reason == OUT_OF_GAS => {
                return Err(CallError::GasAllowance(high));
            }
            failed => return Ok(Err(failed)),
        },
    };
    let mut low = spent.used.saturating_sub(1);
    // What the call needs while it runs: refunds come at its end, and each call inside it leaves
    // a 64th behind (EIP-150).
    let likely = (spent.at_most.saturating_add(CALL_STIPEND)).saturating_mul(64) / 63;
    let mut guess = Some(likely).filter(|likely| *likely < high);
    while let Some(gas) = guess.take().or_else(|| bisect(low, high)) {
        match session.try_with(gas) {
            Ok(Some(())) => high = gas,
            Ok(None) => low = low.max(gas),
            Err(CallError::Interrupted) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(Ok(high))
}

/// Returns the next gas limit to try between one that fails and one that succeeds; `None` when they are close enough.
fn bisect(low: u64, high: u64) -> Option<u64> {
    let gap = high.saturating_sub(low);
    let is_wide =
        gap > 1 && gap.saturating_mul(1_000) >= high.saturating_mul(ESTIMATE_ERROR_THOUSANDTHS);
    // Most calls need little more than they use, so the middle is not sought far above that.
    is_wide.then(|| (low + gap / 2).min(low.saturating_mul(2).max(1)))
}

/// The accounts and slots that a call touches beside its own, and its outcome when it names them. As geth does, the call is
/// repeated until the list stays the same, since a list may change what a contract does.
///
/// # Errors
/// When the call cannot be tried, or the time that `limit` gives is over.
#[allow(clippy::too_many_arguments, reason = "the inputs of a call")]
pub fn create_access_list(
    spec: &ChainSpec,
    header: &Header,
    state: &dyn FlatState,
    request: &CallRequest,
    overrides: &StateOverrides,
    gas_cap: u64,
    limit: &dyn TimeLimit,
) -> Result<(AccessList, CallOutcome), CallError> {
    let gas = request.gas.unwrap_or(gas_cap).min(gas_cap);
    let session = Session::new(spec, header, state, request, overrides, limit)?;
    let base_fee = session.base_fee;
    let tracer = AccessListInspector::new(request.access_list.clone());
    let mut evm = session.evm.with_inspector(tracer);
    let mut list = request.access_list.clone();
    loop {
        let named = CallRequest {
            access_list: list.clone(),
            ..request.clone()
        };
        let tx = TxEnv {
            gas_limit: gas,
            ..tx_env(spec, &named)?
        };
        let done = evm.inspect_tx(tx);
        let done = done.map_err(|error| refusal(error, &evm.ctx, base_fee));
        let result = done.map_err(|refusal| refused(refusal, gas))?.result;
        let found = std::mem::take(&mut evm.inspector).into_access_list();
        if found == list {
            return Ok((found, outcome(result, &evm.ctx)));
        }
        evm.inspector = AccessListInspector::new(found.clone());
        list = found;
    }
}

/// Why a call was not executed with this gas limit.
fn refused(refusal: EvmRejection, gas: u64) -> CallError {
    match refusal {
        EvmRejection::State(error) => error.into(),
        EvmRejection::Interrupted => CallError::Interrupted,
        EvmRejection::Transaction(why) => CallError::Transaction { why, gas },
    }
}

/// The outcome of the call that was executed last in `context`.
pub(super) fn outcome(
    result: ExecutionResult<HaltReason>,
    context: &EvmContext<'_>,
) -> CallOutcome {
    let gas_used = result.tx_gas_used();
    match result {
        ExecutionResult::Success { logs, output, .. } => CallOutcome::Success {
            output: output.into_data(),
            gas_used,
            logs,
        },
        ExecutionResult::Revert { output, .. } => CallOutcome::Revert { output, gas_used },
        ExecutionResult::Halt { reason, .. } => CallOutcome::Halt {
            reason: halt_reason(&reason, context).into(),
            gas_used,
        },
    }
}

/// The outcome of a call with one gas limit.
struct Tried {
    outcome: CallOutcome,
    spent: Spent,
}

/// Gas of a call after and before refunds.
#[derive(Clone, Copy)]
struct Spent {
    used: u64,
    at_most: u64,
}

/// One call that can be tried with several gas limits.
pub(super) struct Session<'a> {
    pub(super) evm: Evm<'a>,
    /// The call, without a gas limit.
    pub(super) tx: TxEnv,
    pub(super) base_fee: u64,
    rules: BlockRules,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        spec: &ChainSpec,
        header: &Header,
        state: &'a dyn FlatState,
        request: &CallRequest,
        overrides: &StateOverrides,
        limit: &'a dyn TimeLimit,
    ) -> Result<Self, CallError> {
        let tx = tx_env(spec, request)?;
        let mut block = block_env(header);
        if tx.gas_price == 0 && tx.gas_priority_fee.unwrap_or_default() == 0 {
            block.basefee = 0;
        }
        let rules = BlockRules::of(spec, header, state)?;
        let mut cfg = cfg(spec, &rules);
        cfg.disable_nonce_check = true;
        // As in geth, a call is not bound by EIP-7825; the node's own cap is.
        cfg.tx_gas_limit_cap = Some(u64::MAX);
        cfg.disable_block_gas_limit = true;
        cfg.disable_eip3607 = true;
        let base_fee = block.basefee;
        let mut evm = evm(cfg, block, BlockState::new(state), limit);
        override_state(&mut evm, overrides)?;
        Ok(Self {
            evm,
            tx,
            base_fee,
            rules,
        })
    }

    fn state(&mut self) -> &mut BlockState<'a> {
        &mut self.evm.ctx.journaled_state.database
    }

    fn run(&mut self, gas_limit: u64) -> Result<Tried, EvmRejection> {
        let tx = TxEnv {
            gas_limit,
            ..self.tx.clone()
        };
        let done = self.evm.transact(tx);
        let result = done
            .map_err(|error| refusal(error, &self.evm.ctx, self.base_fee))?
            .result;
        let spent = Spent {
            used: result.tx_gas_used(),
            at_most: result.gas().total_gas_spent().max(result.tx_gas_used()),
        };
        let outcome = outcome(result, &self.evm.ctx);
        Ok(Tried { outcome, spent })
    }

    /// Tries a gas limit; `None` when it is below the transaction's intrinsic gas.
    fn try_once(&mut self, gas: u64) -> Result<Option<Tried>, CallError> {
        match self.run(gas) {
            Ok(tried) => Ok(Some(tried)),
            Err(EvmRejection::State(error)) => Err(error.into()),
            Err(EvmRejection::Interrupted) => Err(CallError::Interrupted),
            Err(EvmRejection::Transaction(
                TransactionError::IntrinsicGas { .. } | TransactionError::FloorDataGas { .. },
            )) => Ok(None),
            Err(EvmRejection::Transaction(why)) => Err(CallError::Estimate { why, gas }),
        }
    }

    /// Tries a gas limit; `None` when it is too low.
    fn try_with(&mut self, gas: u64) -> Result<Option<()>, CallError> {
        let tried = self.try_once(gas)?;
        Ok(tried
            .filter(|tried| matches!(tried.outcome, CallOutcome::Success { .. }))
            .map(|_| ()))
    }
}

/// Applies state overrides, and moves precompiles: one whose address is overridden answers there no more.
pub(super) fn override_state<I>(
    evm: &mut Evm<'_, I>,
    overrides: &StateOverrides,
) -> Result<(), CallError> {
    for (address, pretended) in overrides {
        if evm.precompiles.is_destination(address) {
            return Err(CallError::OverriddenByPrecompile(*address));
        }
        if let Some(to) = pretended.move_precompile_to {
            if evm.precompiles.at(address).is_none() {
                return Err(CallError::NoPrecompile(*address));
            }
            if overrides.contains_key(&to) {
                return Err(CallError::AlreadyOverridden(to));
            }
        }
        evm.precompiles.take(address, pretended.move_precompile_to);
        let database = &mut evm.ctx.journaled_state.database;
        database.pretend(*address, pretended)?;
    }
    Ok(())
}

pub(super) fn tx_env(spec: &ChainSpec, request: &CallRequest) -> Result<TxEnv, CallError> {
    let CallRequest {
        max_fee_per_gas: fee,
        max_priority_fee_per_gas: tip,
        ..
    } = *request;
    let dynamic = fee.is_some() || tip.is_some();
    if dynamic && request.gas_price.is_some() {
        return Err(CallError::TwoPrices);
    }
    let tx_type = if !request.authorization_list.is_empty() {
        4
    } else if dynamic {
        2
    } else if !request.access_list.0.is_empty() {
        1
    } else {
        0
    };
    let authorizations = request.authorization_list.iter().cloned().map(Either::Left);
    Ok(TxEnv {
        tx_type,
        caller: request.from,
        gas_limit: 0,
        gas_price: request.gas_price.or(fee).unwrap_or_default(),
        kind: request.to.map_or(TxKind::Create, TxKind::Call),
        value: request.value,
        data: request.input.clone(),
        nonce: request.nonce.unwrap_or_default(),
        chain_id: Some(spec.chain_id()),
        access_list: request.access_list.clone(),
        gas_priority_fee: (tx_type == 2 || tx_type == 4).then(|| tip.unwrap_or_default()),
        blob_hashes: Vec::new(),
        max_fee_per_blob_gas: 0,
        authorization_list: authorizations.collect(),
    })
}

impl From<StateError> for EvmRejection {
    fn from(error: StateError) -> Self {
        Self::State(error)
    }
}
