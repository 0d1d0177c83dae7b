//! Executes the transactions of one block in order, and accounts for their gas and logs.

use std::collections::BTreeSet;

use alloy_consensus::Header;
use alloy_eips::{eip2935::HISTORY_STORAGE_ADDRESS, eip4788::BEACON_ROOTS_ADDRESS};
use alloy_primitives::{Address, U256};
use revm::{
    ExecuteCommitEvm, ExecuteEvm, SystemCallCommitEvm, context::result::ExecutionResult,
    state::EvmState,
};

use crate::{
    execution::{
        ExecutionError, account_rules,
        database::{BlockState, DetachedBlockState},
        deadline::{Evm, MAX_ROOT_TIME_PER_KEY, TimeLimit},
        evm::{EvmRejection, begin_transaction, block_env, cfg, evm, permit, refusal, tx_env},
        schedules::BlockRules,
    },
    failures::Failure,
    genesis::ChainSpec,
    permissions::Role,
    receipts::{Receipt, log_bytes, stored_bytes},
    state::{FlatState, StateError},
    transaction::{Transaction, TransactionError},
};

/// A transaction that changes more keys than this is left out if no time is left for its part of
/// the root. So many keys take at most 5 ms.
const FREE_KEYS: usize = 64;

/// Whether an executed transaction is included in the block.
pub(super) enum Included {
    /// The transaction is included, and its effects stand.
    Yes,
    /// The transaction is left out: the block's logs would be too long. The state is unchanged.
    LogsDoNotFit {
        /// Size of its logs, bytes.
        bytes: u64,
        /// The limit of a block, bytes.
        limit: u64,
    },
}

/// The transactions of one block being executed by one EVM.
pub(super) struct Run<'a> {
    evm: Evm<'a>,
    progress: Progress,
}

/// A [`Run`] without its EVM. It borrows nothing, so it can wait for more transactions.
pub(super) struct SuspendedRun {
    state: DetachedBlockState,
    progress: Progress,
}

/// The result of all transactions of a block, before any root is computed.
pub(super) struct FinishedRun<'a> {
    pub(super) state: BlockState<'a>,
    pub(super) gas_used: u64,
    pub(super) receipts: Vec<Receipt>,
}

/// The limits of a block, and how much of them its transactions have used so far.
struct Progress {
    rules: BlockRules,
    base_fee: u64,
    gas_limit: u64,
    gas_used: u64,
    /// Gas of the calls to the account rules. It takes room in the block, but nobody pays for it.
    rule_gas: u64,
    /// Most bytes of logs; `None` on chains of earlier releases.
    max_log_bytes: Option<u64>,
    /// Whether a transaction may lack a chain id.
    allows_unprotected: bool,
    log_bytes: u64,
    /// Most bytes of receipts in the block log. This is no rule of validity, so it is `None` unless
    /// a block is built.
    receipts_room: Option<u64>,
    /// The part of `receipts_room` that is used.
    stored_bytes: u64,
    receipts: Vec<Receipt>,
    /// The keys for whose part of the state root time is reserved; `None` unless a block is built.
    reserved: Option<BTreeSet<Key>>,
}

/// An account, or one of its slots.
pub(super) type Key = (Address, Option<U256>);

/// Returns the keys that a transaction changes.
fn changed_keys(state: &EvmState) -> impl Iterator<Item = Key> {
    let touched = state.iter().filter(|(_, account)| account.is_touched());
    touched.flat_map(|(address, account)| {
        let slots = account.changed_storage_slots().map(|(slot, _)| Some(*slot));
        slots.chain([None]).map(|slot| (*address, slot))
    })
}

impl<'a> Run<'a> {
    /// Creates the EVM of a block, and makes the system calls that precede its transactions.
    pub(super) fn start(
        spec: &ChainSpec,
        (header, rules): (&Header, BlockRules),
        state: &'a dyn FlatState,
        limit: &'a dyn TimeLimit,
    ) -> Result<Self, ExecutionError> {
        let block_state = BlockState::new(state);
        let mut evm = evm(cfg(spec, &rules), block_env(header), block_state, limit);
        begin_block(&mut evm, header)?;

        let progress = Progress {
            rules,
            base_fee: header.base_fee_per_gas.unwrap_or_default(),
            gas_limit: header.gas_limit,
            gas_used: 0,
            rule_gas: 0,
            max_log_bytes: spec.max_log_bytes,
            allows_unprotected: spec.allows_unprotected,
            log_bytes: 0,
            receipts_room: None,
            stored_bytes: 0,
            receipts: Vec::new(),
            reserved: None,
        };
        Ok(Self { evm, progress })
    }

    /// Adds the limits that bind only the builder of a block: time for the roots, and room in the
    /// block log.
    pub(super) fn reserve_for_building(&mut self, spec: &ChainSpec) {
        self.progress.reserved = Some(BTreeSet::default());
        self.progress.receipts_room = spec.block_limits().max_receipt_bytes();
    }

    /// Drops the EVM, which keeps nothing from one transaction to the next except in its state.
    pub(super) fn suspend(self) -> SuspendedRun {
        SuspendedRun {
            state: self.evm.ctx.journaled_state.database.detach(),
            progress: self.progress,
        }
    }

    pub(super) fn gas_left(&self) -> u64 {
        // The check of the last transaction may exceed the limit. Otherwise one that asks for all
        // the gas of a block could never be included.
        let progress = &self.progress;
        (progress.gas_limit - progress.gas_used).saturating_sub(progress.rule_gas)
    }

    /// Returns the bytes of logs so far.
    pub(super) fn log_bytes(&self) -> u64 {
        self.progress.log_bytes
    }

    /// Checks the sender's role, and then the account rules.
    fn check_permission(&mut self, tx: &Transaction) -> Result<(), EvmRejection> {
        let role = if self.progress.rules.params.requires_account_roles {
            permit(&mut self.evm, tx.sender(), tx.is_create())?
        } else {
            Role::default()
        };
        let Some(contract) = account_rules::contract_for(&self.progress.rules.params, role) else {
            return Ok(());
        };

        let check = account_rules::call(&mut self.evm, contract, tx)?;
        self.progress.rule_gas += check.gas_used;
        check.verdict.map_err(EvmRejection::Transaction)
    }

    /// Executes one transaction whose gas limit is not above [`Run::gas_left`].
    pub(super) fn transact(&mut self, tx: &Transaction) -> Result<Included, EvmRejection> {
        if !self.progress.allows_unprotected && !tx.is_protected() {
            return Err(EvmRejection::Transaction(
                TransactionError::NotReplayProtected,
            ));
        }
        Transaction::check_size(tx.raw(), self.progress.rules.params.max_transaction_bytes)
            .map_err(EvmRejection::Transaction)?;
        self.check_permission(tx)?;
        begin_transaction(&mut self.evm);
        let executed = self
            .evm
            .transact(tx_env(tx))
            .map_err(|error| refusal(error, &self.evm.ctx, self.progress.base_fee))?;
        let result = executed.result;
        let (success, gas_used) = (result.is_success(), result.tx_gas_used());
        let (logs, failure) = match result {
            ExecutionResult::Success { logs, .. } => (logs, None),
            ExecutionResult::Revert { output, .. } => {
                (Vec::new(), Some(Failure::reverted(&output)))
            }
            ExecutionResult::Halt { .. } => (Vec::new(), Some(Failure::Halted)),
        };
        let bytes = log_bytes(&logs);
        if let Some(limit) = self.progress.max_log_bytes
            && self.progress.log_bytes.saturating_add(bytes) > limit
        {
            return Ok(Included::LogsDoNotFit { bytes, limit });
        }
        let stored = self
            .progress
            .receipts_room
            .map_or(0, |_| stored_bytes(&logs));
        if let Some(limit) = self.progress.receipts_room
            && self.progress.stored_bytes + stored > limit
        {
            return Ok(Included::LogsDoNotFit {
                bytes: stored,
                limit,
            });
        }
        self.reserve_root(&executed.state)?;
        self.evm.commit(executed.state);
        self.progress.log_bytes += bytes;
        self.progress.stored_bytes += stored;
        let gas = (self.progress.gas_used, gas_used);
        let receipt = Receipt::new(tx, self.progress.base_fee, gas, (success, logs));
        self.progress.receipts.push(Receipt { failure, ..receipt });
        self.progress.gas_used += gas_used;
        Ok(Included::Yes)
    }

    /// Reserves time for the part of the roots that a transaction causes. A key costs once, however often the block changes it.
    fn reserve_root(&mut self, state: &EvmState) -> Result<(), EvmRejection> {
        let Some(reserved) = &mut self.progress.reserved else {
            return Ok(());
        };
        let new: Vec<Key> = changed_keys(state)
            .filter(|key| !reserved.contains(key))
            .collect();
        let keys = u32::try_from(new.len()).unwrap_or(u32::MAX);
        let meter = &self.evm.ctx.chain;
        if new.len() > FREE_KEYS && !meter.has(MAX_ROOT_TIME_PER_KEY.saturating_mul(keys)) {
            return Err(EvmRejection::Interrupted);
        }
        reserved.extend(new);
        meter.reserve(keys);
        Ok(())
    }
}

impl SuspendedRun {
    /// Continues with a new EVM. `header` and `state` must be those with which the run started.
    pub(super) fn resume<'a>(
        self,
        spec: &ChainSpec,
        header: &Header,
        state: &'a dyn FlatState,
        limit: &'a dyn TimeLimit,
    ) -> Run<'a> {
        let Self {
            state: detached,
            progress,
        } = self;
        let cfg = cfg(spec, &progress.rules);
        let evm = evm(cfg, block_env(header), detached.attach(state), limit);
        Run { evm, progress }
    }

    /// Ends the run by paying the block's reward to its miner, and the base fees too if the miner
    /// is a fee recipient. The EVM has already paid the tips.
    pub(super) fn pay_miner(
        self,
        state: &dyn FlatState,
        miner: Address,
    ) -> Result<FinishedRun<'_>, StateError> {
        let progress = self.progress;
        let params = &progress.rules.params;
        let base_fees = match params.fee_recipient {
            Some(_) => U256::from(progress.base_fee) * U256::from(progress.gas_used),
            None => U256::ZERO,
        };

        let mut state = self.state.attach(state);
        state.credit(miner, base_fees + U256::from(params.block_reward.0))?;
        Ok(FinishedRun {
            state,
            gas_used: progress.gas_used,
            receipts: progress.receipts,
        })
    }
}

/// Makes the calls that Prague and Osaka make before the first transaction of a block: the parent's
/// hash to the history contract (EIP-2935), and, if a genesis has that contract, the beacon root,
/// which is always zero (EIP-4788).
pub(in crate::execution) fn begin_block<I>(
    evm: &mut Evm<'_, I>,
    header: &Header,
) -> Result<(), ExecutionError> {
    let beacon_root = header.parent_beacon_block_root.unwrap_or_default();
    let calls = [
        (BEACON_ROOTS_ADDRESS, beacon_root),
        (HISTORY_STORAGE_ADDRESS, header.parent_hash),
    ];
    for (contract, word) in calls {
        if !evm.ctx.journaled_state.database.has_code(contract)? {
            continue;
        }
        // Both EIPs: a call that fails changes nothing, and the block stays valid.
        let done = evm.system_call_commit(contract, word.0.into());
        match done.map_err(|error| refusal(error, &evm.ctx, 0)) {
            Ok(_) | Err(EvmRejection::Transaction(_)) => {}
            Err(EvmRejection::State(error)) => return Err(error.into()),
            Err(EvmRejection::Interrupted) => return Err(ExecutionError::Interrupted),
        }
    }
    Ok(())
}
