//! Runs old transactions under the new chain's rules too, each on the state that it had, and lists those that end differently.
//!
//! Gas used and fees always differ, and do not count.

use std::{collections::BTreeMap, fmt};

use alloy_primitives::{Address, B256, Bytes, Log, U256, keccak256};
use axolotl_common::limits::MAX_CODE_BYTES_RANGE;
use revm::{
    context::{
        TxEnv,
        result::{EVMError, InvalidTransaction, ResultAndState},
    },
    primitives::hardfork::SpecId,
};
use serde::{Deserialize, Serialize};

use super::{
    block::FullBlock,
    evm::{DiskFault, Env, Outcome, World},
};
use crate::import::report::MAX_PER_REASON;

/// A multiple of the old gas limit that covers every repricing: the steepest is that of `SLOAD`, from 50 to 2,100.
const AMPLE_GAS_FACTOR: u64 = 42;

/// Why a transaction ends differently, the most harmful first. Its name is the `code` in JSON.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cause {
    #[error(
        "this contract cannot be paid with the 2,300 gas of Solidity's `transfer` or `send` any more (EIP-2929). That can lock \
         funds in the contracts that pay it; withdraw them before the move"
    )]
    Stipend,
    #[error(
        "this contract is called with a fixed amount of gas, which no longer suffices (EIP-2929)"
    )]
    FixedGas,
    #[error(
        "SELFDESTRUCT no longer deletes this contract, so CREATE2 cannot replace it (EIP-6780)"
    )]
    SelfDestruct,
    #[error("this contract reads `block.difficulty`, which becomes a 256-bit number (EIP-4399)")]
    Difficulty,
    #[error("status, output, logs or storage differ; trace the transaction on both chains")]
    Other,
    #[error(
        "call data costs more, so the transaction is refused with its old gas limit (EIP-7623); estimate the gas again"
    )]
    CallData,
    #[error("the old gas limit no longer suffices (EIP-2929); estimate the gas again")]
    GasLimit,
}

/// The transactions that one cause affects at one contract.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AffectedTransactions {
    pub(super) contract: Address,
    pub(super) code: Cause,
    message: String,
    pub(super) transactions: u64,
    pub(super) last_transaction: B256,
    pub(super) last_block: u64,
}

/// The transactions since the old chain's last fork, under both rules.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::import) struct Comparison {
    pub(super) compared: u64,
    pub(super) differing: u64,
    /// By cause, and then the most recent first. Only the most recent of a cause are kept.
    pub(super) changes: Vec<AffectedTransactions>,
}

impl Comparison {
    pub(super) fn is_empty(&self) -> bool {
        self.compared == 0
    }

    /// Counts a transaction, which is newer than all others.
    pub(super) fn add(&mut self, change: Option<(Address, Cause)>, block: u64, transaction: B256) {
        self.compared += 1;
        let Some((contract, code)) = change else {
            return;
        };
        self.differing += 1;
        let first = self.changes.partition_point(|change| change.code < code);
        let end = self.changes.partition_point(|change| change.code <= code);
        let same = (first..end).find(|index| self.changes[*index].contract == contract);
        let earlier = same.map_or(0, |index| self.changes[index].transactions);
        if let Some(index) = same.or_else(|| (end - first == MAX_PER_REASON).then(|| end - 1)) {
            self.changes.remove(index);
        }
        let change = AffectedTransactions {
            contract,
            code,
            message: code.to_string(),
            transactions: earlier + 1,
            last_transaction: transaction,
            last_block: block,
        };
        self.changes.insert(first, change);
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            compared,
            differing,
            changes,
        } = self;
        writeln!(
            f,
            "Old transactions that end differently under the new rules: {differing} of the {compared} since the last fork"
        )?;
        for group in changes.chunk_by(|a, b| a.code == b.code) {
            for AffectedTransactions {
                contract,
                transactions,
                last_transaction,
                last_block,
                ..
            } in group
            {
                writeln!(
                    f,
                    "  {contract}: {transactions}, last {last_transaction} in block {last_block}"
                )?;
            }
            writeln!(f, "      {}", group[0].code)?;
        }
        Ok(())
    }
}

/// What a successful transaction did.
#[derive(PartialEq)]
struct Effects<'a> {
    output: Option<&'a Bytes>,
    logs: &'a [Log],
    /// Nonce, balance and code hash; `None` if the account was destroyed.
    accounts: BTreeMap<Address, Option<(u64, U256, B256)>>,
    slots: BTreeMap<(Address, U256), U256>,
}

impl<'a> Effects<'a> {
    /// Returns `None` for a failure. `payers` are left out, since their balances depend on the fee.
    fn of(outcome: &'a ResultAndState, payers: [Address; 2]) -> Option<Self> {
        let mut effects = Self {
            output: outcome.result.output(),
            logs: outcome.result.logs(),
            accounts: BTreeMap::new(),
            slots: BTreeMap::new(),
        };
        for (&address, account) in &outcome.state {
            let info = &account.info;
            if account.is_selfdestructed() {
                effects.accounts.insert(address, None);
                continue;
            }
            if account.is_changed() && !payers.contains(&address) {
                effects
                    .accounts
                    .insert(address, Some((info.nonce, info.balance, info.code_hash)));
            }
            let slots = account.changed_storage_slots();
            effects
                .slots
                .extend(slots.map(|(slot, value)| ((address, *slot), value.present_value)));
        }
        outcome.result.is_success().then_some(effects)
    }
}

/// An old block under the new rules.
pub(super) struct Rehearsal(Env);

impl Rehearsal {
    /// Returns `None` for an empty block, and where the old rules are those of the new chain.
    pub(super) fn of(old: &Env, block: &FullBlock) -> Option<Self> {
        if old.cfg.spec >= SpecId::PRAGUE || block.transactions.is_empty() {
            return None;
        }
        let mut new = old.clone();
        new.cfg.set_spec_and_mainnet_gas_params(SpecId::PRAGUE);
        let most = usize::try_from(*MAX_CODE_BYTES_RANGE.end()).unwrap_or(usize::MAX);
        new.cfg.limit_contract_code_size = old
            .cfg
            .limit_contract_code_size
            .map(|bytes| bytes.min(most));
        new.cfg.limit_contract_initcode_size = None;
        if old.cfg.spec < SpecId::MERGE {
            new.block.prevrandao = Some(keccak256(block.hash));
        }
        Some(Self(new))
    }

    /// Returns contract and cause if a transaction does not end as it did in `old`.
    pub(super) fn change(
        &self,
        world: &mut World<'_, '_>,
        tx: &TxEnv,
        old: &ResultAndState,
    ) -> Result<Option<(Address, Cause)>, DiskFault> {
        let payers = [tx.caller, self.0.block.beneficiary];
        let expected = Effects::of(old, payers);
        let is_same = |new: &Result<ResultAndState, _>| {
            new.as_ref().ok().and_then(|new| Effects::of(new, payers)) == expected
        };
        let new = unless_disk_failed(self.0.run(world, tx))?;
        if is_same(&new) {
            return Ok(None);
        }
        // Free gas, or the sender might not afford the larger limit.
        let mut free = self.0.clone();
        free.block.basefee = 0;
        let ample = TxEnv {
            gas_limit: tx.gas_limit.saturating_mul(AMPLE_GAS_FACTOR),
            gas_price: 0,
            gas_priority_fee: tx.gas_priority_fee.map(|_| 0),
            ..tx.clone()
        };
        let (outcome, clues) = free.inspect(world, ample);
        let with_ample_gas = unless_disk_failed(outcome)?;
        let target = tx
            .kind
            .to()
            .copied()
            .unwrap_or_else(|| tx.caller.create(tx.nonce));
        if is_same(&with_ample_gas) {
            return Ok(Some(match new {
                Err(Some(InvalidTransaction::GasFloorMoreThanGasLimit { .. })) => {
                    (target, Cause::CallData)
                }
                _ => (target, Cause::GasLimit),
            }));
        }
        let survives = |address: &Address| {
            let account = with_ample_gas
                .as_ref()
                .ok()
                .and_then(|new| new.state.get(address));
            account.is_some_and(|account| !account.is_selfdestructed())
        };
        let destroyed = old
            .state
            .iter()
            .filter(|(_, account)| account.is_selfdestructed());
        let survivor = destroyed
            .map(|(address, _)| *address)
            .filter(survives)
            .min();
        let suspects = [
            (clues.failed_on_stipend, Cause::Stipend),
            (clues.ran_out_of_gas, Cause::FixedGas),
            (survivor, Cause::SelfDestruct),
            (clues.read_difficulty, Cause::Difficulty),
        ];
        let suspect = suspects
            .into_iter()
            .find_map(|(contract, cause)| Some((contract?, cause)));
        Ok(suspect.or(Some((target, Cause::Other))))
    }
}

/// Separates a failure of the disk from a refusal of the transaction, whose reason it returns if revm names one.
fn unless_disk_failed(
    outcome: Outcome,
) -> Result<Result<ResultAndState, Option<InvalidTransaction>>, DiskFault> {
    match outcome {
        Ok(outcome) => Ok(Ok(outcome)),
        Err(EVMError::Database(error)) => Err(error),
        Err(EVMError::Transaction(why)) => Ok(Err(Some(why))),
        Err(_) => Ok(Err(None)),
    }
}
