//! Executes clients' calls without changing the state: plain calls, gas estimates and access lists.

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
/// The free gas that a transfer of value gives to the receiving contract (geth: `CallStipend`).
const CALL_STIPEND: u64 = 2_300;
/// An estimate may be this many thousandths too high (geth: 1.5 %), so that the search ends sooner.
const ESTIMATE_ERROR_THOUSANDTHS: u64 = 15;

/// Runs a call on the state after the block of `header`, with that block's environment. The state
/// stays as it is.
///
/// As in geth, the nonce is not checked, an account with code may call, and a call that names no
/// fee pays none and sees a base fee of zero.
///
/// # Errors
/// When the call cannot be executed, or `limit` has no time left. A revert is an outcome, not an
/// error.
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
    let mut session = CallSession::new(spec, header, state, request, overrides, limit)?;
    let attempt = session
        .run(gas)
        .map_err(|refusal| to_call_error(refusal, gas))?;
    Ok(attempt.outcome)
}

/// Returns the lowest gas limit with which the call succeeds, or up to 1.5 % more, found by
/// bisection as in geth. If the call fails with all the gas that it may have, returns its outcome.
///
/// Unlike for [`call`], the caller needs permission to send. If time runs out during the search,
/// the result is the lowest gas limit that has succeeded.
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
    let mut session = CallSession::new(spec, header, state, request, overrides, limit)?;

    // Find the upper bound of the search: the most gas that the call may have.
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

    // Without the right role, the real transaction would be refused or fail. Skip the check if the
    // request names no sender, because the client does not know yet who will send.
    if session.rules.params.requires_account_roles && !request.from.is_zero() {
        permit(&mut session.evm, request.from, request.to.is_none())
            .map_err(|refusal| to_call_error(refusal, high))?;
    }

    // A plain transfer to an account without code needs no search.
    if let Some(to) = request.to.filter(|_| request.input.is_empty())
        && !session.state().has_code(to)?
        && matches!(session.succeeds_with(TRANSFER_GAS), Ok(true))
    {
        return Ok(Ok(TRANSFER_GAS));
    }

    // If the call fails at the upper bound, there is nothing to search for.
    let Some(attempt) = session.try_once(high)? else {
        return Err(CallError::GasAllowance(high));
    };
    let spent = match attempt.outcome {
        CallOutcome::Success { .. } => attempt.gas_spent,
        CallOutcome::Halt { reason, .. } if reason == OUT_OF_GAS => {
            return Err(CallError::GasAllowance(high));
        }
        failed => return Ok(Err(failed)),
    };
    let mut low = spent.after_refunds.saturating_sub(1);

    // Try a likely limit first. A call needs more gas than it finally uses: refunds come only at
    // its end, and each nested call withholds a 64th of the remaining gas (EIP-150).
    let likely_limit = spent
        .before_refunds
        .saturating_add(CALL_STIPEND)
        .saturating_mul(64)
        / 63;
    let mut first_guess = Some(likely_limit).filter(|gas| *gas < high);
    while let Some(gas) = first_guess.take().or_else(|| bisect(low, high)) {
        match session.succeeds_with(gas) {
            Ok(true) => high = gas,
            Ok(false) => low = low.max(gas),
            Err(CallError::Interrupted) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(Ok(high))
}

/// Returns the next gas limit to try between `low`, which fails, and `high`, which succeeds.
/// Returns `None` when the two are close enough.
fn bisect(low: u64, high: u64) -> Option<u64> {
    let gap = high.saturating_sub(low);
    let is_wide =
        gap > 1 && gap.saturating_mul(1_000) >= high.saturating_mul(ESTIMATE_ERROR_THOUSANDTHS);

    // Most calls need little more gas than they use, so try at most twice the lower bound.
    is_wide.then(|| (low + gap / 2).min(low.saturating_mul(2).max(1)))
}

/// Returns the accounts and slots that a call touches besides its own, and the call's outcome with
/// that access list. As in geth, the call is repeated until the list stays the same, because a list
/// may change what a contract does.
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
    let session = CallSession::new(spec, header, state, request, overrides, limit)?;
    let base_fee = session.base_fee;
    let tracer = AccessListInspector::new(request.access_list.clone());
    let mut evm = session.evm.with_inspector(tracer);

    let mut access_list = request.access_list.clone();
    loop {
        let request_with_list = CallRequest {
            access_list: access_list.clone(),
            ..request.clone()
        };
        let tx = TxEnv {
            gas_limit: gas,
            ..tx_env(spec, &request_with_list)?
        };
        let executed = evm
            .inspect_tx(tx)
            .map_err(|error| to_call_error(refusal(error, &evm.ctx, base_fee), gas))?;

        let traced_list = std::mem::take(&mut evm.inspector).into_access_list();
        if traced_list == access_list {
            return Ok((traced_list, outcome(executed.result, &evm.ctx)));
        }

        evm.inspector = AccessListInspector::new(traced_list.clone());
        access_list = traced_list;
    }
}

/// Converts the EVM's rejection of a call with this gas limit into the client's error.
fn to_call_error(refusal: EvmRejection, gas: u64) -> CallError {
    match refusal {
        EvmRejection::State(error) => error.into(),
        EvmRejection::Interrupted => CallError::Interrupted,
        EvmRejection::Transaction(why) => CallError::Transaction { why, gas },
    }
}

/// Returns the outcome of the call that was executed last in `context`.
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
struct CallAttempt {
    outcome: CallOutcome,
    gas_spent: GasSpent,
}

/// The gas that a call has spent.
#[derive(Clone, Copy)]
struct GasSpent {
    after_refunds: u64,
    before_refunds: u64,
}

/// One call that can be tried with several gas limits.
pub(super) struct CallSession<'a> {
    pub(super) evm: Evm<'a>,
    /// The call, without a gas limit.
    pub(super) tx: TxEnv,
    pub(super) base_fee: u64,
    rules: BlockRules,
}

impl<'a> CallSession<'a> {
    pub(super) fn new(
        spec: &ChainSpec,
        header: &Header,
        state: &'a dyn FlatState,
        request: &CallRequest,
        overrides: &StateOverrides,
        limit: &'a dyn TimeLimit,
    ) -> Result<Self, CallError> {
        let tx = tx_env(spec, request)?;

        // As in geth, a call that offers no fee sees a base fee of zero.
        let mut block = block_env(header);
        if tx.gas_price == 0 && tx.gas_priority_fee.unwrap_or_default() == 0 {
            block.basefee = 0;
        }

        let rules = BlockRules::of(spec, header, state)?;
        let mut cfg = cfg(spec, &rules);
        cfg.disable_nonce_check = true;
        // As in geth, a call is not bound by EIP-7825, only by the node's own gas cap.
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

    fn run(&mut self, gas_limit: u64) -> Result<CallAttempt, EvmRejection> {
        let tx = TxEnv {
            gas_limit,
            ..self.tx.clone()
        };
        let result = self
            .evm
            .transact(tx)
            .map_err(|error| refusal(error, &self.evm.ctx, self.base_fee))?
            .result;

        let gas_spent = GasSpent {
            after_refunds: result.tx_gas_used(),
            before_refunds: result.gas().total_gas_spent().max(result.tx_gas_used()),
        };
        let outcome = outcome(result, &self.evm.ctx);
        Ok(CallAttempt { outcome, gas_spent })
    }

    /// Tries a gas limit; `None` when it is below the transaction's intrinsic gas.
    fn try_once(&mut self, gas: u64) -> Result<Option<CallAttempt>, CallError> {
        match self.run(gas) {
            Ok(attempt) => Ok(Some(attempt)),
            Err(EvmRejection::State(error)) => Err(error.into()),
            Err(EvmRejection::Interrupted) => Err(CallError::Interrupted),
            Err(EvmRejection::Transaction(
                TransactionError::IntrinsicGas { .. } | TransactionError::FloorDataGas { .. },
            )) => Ok(None),
            Err(EvmRejection::Transaction(why)) => Err(CallError::Estimate { why, gas }),
        }
    }

    /// Returns whether the call succeeds with this gas limit.
    fn succeeds_with(&mut self, gas: u64) -> Result<bool, CallError> {
        let attempt = self.try_once(gas)?;
        Ok(attempt.is_some_and(|attempt| matches!(attempt.outcome, CallOutcome::Success { .. })))
    }
}

/// Applies state overrides, and moves precompiles. Overriding a precompile's address removes the
/// precompile from that address.
pub(super) fn override_state<I>(
    evm: &mut Evm<'_, I>,
    overrides: &StateOverrides,
) -> Result<(), CallError> {
    for (address, account_override) in overrides {
        if evm.precompiles.is_destination(address) {
            return Err(CallError::OverriddenByPrecompile(*address));
        }
        if let Some(to) = account_override.move_precompile_to {
            if evm.precompiles.original_address(address).is_none() {
                return Err(CallError::NoPrecompile(*address));
            }
            if overrides.contains_key(&to) {
                return Err(CallError::AlreadyOverridden(to));
            }
        }

        evm.precompiles
            .remove_or_move(address, account_override.move_precompile_to);
        let database = &mut evm.ctx.journaled_state.database;
        database.apply_override(*address, account_override)?;
    }
    Ok(())
}

/// Converts a client's call into revm's transaction. The caller must still set the gas limit.
pub(super) fn tx_env(spec: &ChainSpec, request: &CallRequest) -> Result<TxEnv, CallError> {
    let fee_cap = request.max_fee_per_gas;
    let tip = request.max_priority_fee_per_gas;
    let has_dynamic_fee = fee_cap.is_some() || tip.is_some();
    if has_dynamic_fee && request.gas_price.is_some() {
        return Err(CallError::TwoPrices);
    }

    let tx_type = if !request.authorization_list.is_empty() {
        4 // EIP-7702
    } else if has_dynamic_fee {
        2 // EIP-1559
    } else if !request.access_list.0.is_empty() {
        1 // EIP-2930
    } else {
        0 // legacy
    };

    let authorizations = request.authorization_list.iter().cloned().map(Either::Left);
    Ok(TxEnv {
        tx_type,
        caller: request.from,
        gas_limit: 0,
        gas_price: request.gas_price.or(fee_cap).unwrap_or_default(),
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
