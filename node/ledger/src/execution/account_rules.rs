//! Account rules: a contract on the chain decides which transactions may be in a block
//! (decision 95).
//!
//! Before each transaction, and after the check of its sender's role, the ledger calls
//!
//! ```text
//! transactionAllowed(address sender, address target, uint256 value, uint256 gasPrice,
//!                    uint256 gasLimit, bytes payload) returns (bool)
//! ```
//!
//! as Besu did: from the zero address, with a zero target for a creation, and a zero price for a
//! transaction of EIP-1559. Unlike in Besu, the call is static and has [`MAX_RULE_GAS`]. Anything
//! but the word `true` refuses the transaction: a revert, a loop, and an account without code too.
//!
//! The call leaves no trace. It writes nothing, and what it has read is cold again for the
//! transaction, so a trace or a replay gives the same result without it.

use std::marker::PhantomData;

use alloy_consensus::{Header, Transaction as _};
use alloy_primitives::{Address, B256, Bytes, U256, hex};
use axolotl_common::{ChainParams, PublicKey};
use revm::{
    ExecuteEvm,
    context::{
        TxEnv,
        result::{EVMError, ExecutionResult, HaltReason},
    },
    handler::{Handler, MainnetHandler},
    interpreter::{FrameInput, GasTracker, interpreter_action::FrameInit},
};

use super::{
    ExecutionError, NoTimeLimit,
    blocks::header_after,
    database::BlockState,
    deadline::Evm,
    evm::{EvmRejection, begin_transaction, block_env, cfg, evm, refusal},
    schedules::ChainSchedules,
};
use crate::{
    genesis::ChainSpec,
    permissions::AccountRole,
    state::{FlatState, StateError},
    transaction::{Transaction, TransactionError},
};

/// The gas limit of one call to the rules. A rule behind a proxy that reads a few lists needs a
/// fifth of this gas, and the slowest code that uses all of it takes 20 ms.
pub const MAX_RULE_GAS: u64 = 200_000;

/// Selector of `transactionAllowed`.
const SELECTOR: [u8; 4] = hex!("936421d5");

/// Offset of the payload among the arguments: after their six words.
const PAYLOAD_OFFSET: u64 = 6 * 32;

/// What the rules say about a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountRulesCheck {
    /// Gas that the call has used.
    pub gas_used: u64,
    /// The error, if the transaction is refused.
    pub verdict: Result<(), TransactionError>,
}

/// Returns the contract that must allow the transactions of a sender with this role.
/// Administrators are exempt, so that they can repair a rule that refuses everyone.
pub(super) fn contract_for(params: &ChainParams, role: AccountRole) -> Option<Address> {
    let contract = params
        .account_rules_contract
        .filter(|_| role < AccountRole::Administrator)?;
    Some(Address::from(contract.0))
}

/// Asks the rules about a transaction, as the block after `parent` would at the Unix time `now_s`;
/// `state` is the one after `parent`. Returns `None` if no rule applies to it.
///
/// # Errors
/// When the state cannot be read, or this release does not know the rules of that block.
pub fn check_account_rules(
    spec: &ChainSpec,
    parent: &Header,
    parent_hash: B256,
    state: &dyn FlatState,
    tx: &Transaction,
    now_s: u64,
) -> Result<Option<AccountRulesCheck>, ExecutionError> {
    let schedules = ChainSchedules::read(spec, state)?;
    let timestamp = now_s.max(parent.timestamp);
    let unknown_builder = PublicKey([0; 32]);
    let header = header_after(&schedules, parent, parent_hash, timestamp, &unknown_builder)?;

    let rules = schedules.rules_of(spec, &header)?;
    let role = AccountRole::of(&rules.params, state, tx.sender())?;
    let Some(contract) = contract_for(&rules.params, role) else {
        return Ok(None);
    };

    let database = BlockState::new(state);
    let mut evm = evm(
        cfg(spec, &rules),
        block_env(&header),
        database,
        &NoTimeLimit,
    );
    match call(&mut evm, contract, tx) {
        Ok(check) => Ok(Some(check)),
        Err(EvmRejection::State(error)) => Err(error.into()),
        Err(EvmRejection::Interrupted | EvmRejection::Transaction(_)) => {
            Err(ExecutionError::Interrupted)
        }
    }
}

/// Asks the rules contract about `tx`, which `evm` executes next. If the time runs out, there is no
/// verdict.
pub(super) fn call(
    evm: &mut Evm<'_>,
    contract: Address,
    tx: &Transaction,
) -> Result<AccountRulesCheck, EvmRejection> {
    begin_transaction(evm);
    evm.ctx.tx = TxEnv {
        caller: Address::ZERO,
        kind: contract.into(),
        data: call_data(tx),
        gas_limit: MAX_RULE_GAS,
        ..TxEnv::default()
    };

    // Without `load_accounts`, precompiles would be warm only after an earlier transaction. A
    // builder that has tried a transaction and left it out would then count a different amount of
    // gas than the validators.
    let mut handler = StaticCallHandler(PhantomData);
    let outcome = handler
        .load_accounts(evm)
        .and_then(|()| handler.run_system_call(evm));

    // Dropping the journal makes every account and slot cold again.
    evm.finalize();
    let result = outcome.map_err(|error| refusal(error, &evm.ctx, 0))?;

    let is_allowed = matches!(
        &result,
        ExecutionResult::Success { output, .. } if output.data()[..] == B256::with_last_byte(1)[..]
    );
    let sender = tx.sender();
    Ok(AccountRulesCheck {
        gas_used: result.gas().total_gas_spent(),
        verdict: is_allowed
            .then_some(())
            .ok_or(TransactionError::RefusedByAccountRules { sender, contract }),
    })
}

/// Returns the ABI-encoded call of `transactionAllowed` for `tx`.
fn call_data(tx: &Transaction) -> Bytes {
    let envelope = tx.envelope();
    let payload = envelope.input();
    let words = [
        tx.sender().into_word(),
        envelope.to().unwrap_or_default().into_word(),
        tx.value().into(),
        U256::from(envelope.gas_price().unwrap_or_default()).into(),
        U256::from(tx.gas_limit()).into(),
        U256::from(PAYLOAD_OFFSET).into(),
        U256::from(payload.len()).into(),
    ];

    let mut data = SELECTOR.to_vec();
    data.extend(words.iter().flatten());
    data.extend_from_slice(payload);

    // The ABI pads `payload` to whole words.
    let padding_bytes = payload.len().next_multiple_of(32) - payload.len();
    data.resize(data.len() + padding_bytes, 0);
    data.into()
}

/// revm's mainnet handler, except that the outermost call is static.
struct StaticCallHandler<'a>(PhantomData<Evm<'a>>);

impl<'a> Handler for StaticCallHandler<'a> {
    type Evm = Evm<'a>;
    type Error = EVMError<StateError>;
    type HaltReason = HaltReason;

    fn first_frame_input(
        &mut self,
        evm: &mut Self::Evm,
        gas: &mut GasTracker,
    ) -> Result<Option<FrameInit>, Self::Error> {
        let mut mainnet = MainnetHandler::<_, Self::Error, _>::default();
        let mut frame = mainnet.first_frame_input(evm, gas)?;
        if let Some(FrameInput::Call(call)) = frame.as_mut().map(|frame| &mut frame.frame_input) {
            call.is_static = true;
        }
        Ok(frame)
    }
}
