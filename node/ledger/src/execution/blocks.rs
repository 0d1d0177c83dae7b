//! Building and executing blocks.

pub(super) mod reexecute;

use std::{collections::BTreeSet, time::Duration};

use alloy_consensus::{EMPTY_OMMER_ROOT_HASH, Header};
use alloy_eips::{eip2935::HISTORY_STORAGE_ADDRESS, eip4788::BEACON_ROOTS_ADDRESS};
use alloy_primitives::{Address, B64, B256, Bytes, U256};
use alloy_rlp::Encodable;
use alloy_trie::EMPTY_ROOT_HASH;
use axolotl_common::{ChainParams, Height, PublicKey, limits::MIN_TRANSACTION_GAS};
use axolotl_cores::Cores;
use revm::{
    ExecuteCommitEvm, ExecuteEvm, SystemCallCommitEvm, context::result::ExecutionResult,
    state::EvmState,
};

use super::{
    BlockAttributes, ExecutedBlock, ExecutionError, InvalidBlock, SkipReason, TxSource,
    account_rules,
    database::BlockState,
    deadline::{Evm, MAX_ROOT_TIME_PER_KEY, TimeLimit},
    evm::{EvmRejection, begin_transaction, block_env, cfg, evm, permit, refusal, tx_env},
    records::{Governance, RequestFault, check_requests, requests_of},
    schedules::{BlockRules, Schedules, SystemWrite},
};
use crate::{
    base_fee::next_base_fee,
    block::{Block, builder_of, miner_of, mix_hash, requests_hash},
    failures::Failure,
    genesis::ChainSpec,
    params::{bytes, max_transactions_bytes},
    permissions::Role,
    receipts::{Receipt, log_bytes, receipts_root_and_bloom, stored_bytes},
    state::{FlatState, StateError, update_tries},
    transaction::{Transaction, TransactionError, Tx},
};

/// A transaction that changes more keys than this is left out when there is no time for its part of the root: 5 ms.
const FREE_KEYS: usize = 64;
/// Transactions for which another core is used for their root and that of their receipts.
const TRANSACTIONS_PER_CORE: usize = 128;

/// Builds the block after `parent`: `state` is the one after `parent`, `governance` names the
/// validators that vote on it. A request that the block cannot hold is left out; a record that is due
/// is put in. A transaction that does not end in the time that `limit` gives is left out, see
/// [`TxSource::interrupted`]; `txs` says when the block is to be closed.
///
/// # Errors
/// When the attributes do not follow the parent, or the state cannot be read.
#[allow(
    clippy::too_many_arguments,
    reason = "the inputs of a state transition"
)]
pub fn build_block(
    spec: &ChainSpec,
    parent: &Header,
    parent_hash: B256,
    state: &dyn FlatState,
    governance: Governance<'_>,
    attributes: BlockAttributes,
    txs: &mut dyn TxSource,
    limit: &dyn TimeLimit,
    cores: Cores,
) -> Result<ExecutedBlock, ExecutionError> {
    let BlockAttributes {
        timestamp,
        builder,
        requests,
    } = attributes;
    let schedules = Schedules::read(spec, state)?;
    let mut header = header_after(&schedules, parent, parent_hash, timestamp, &builder)?;
    let rules = schedules.rules_of(spec, &header)?;
    let mut requests = requests_of(spec, governance, &header, requests);
    let writes = schedules.writes(spec, header.number, &requests);
    let writes = writes.unwrap_or_else(|_| {
        requests.clear();
        Vec::new()
    });
    let mut room = max_transactions_bytes(&rules.params);
    let mut run = Run::start(spec, (&header, rules), state, limit)?;
    let mut transactions = Vec::new();
    run.reserved = Some(BTreeSet::default());
    run.receipts_room = spec.block_limits().max_receipt_bytes();
    while run.gas_left() >= MIN_TRANSACTION_GAS {
        let Some(tx) = txs.next() else { break };
        let size = tx.encoded_len();
        if size > room {
            txs.skip_sender(&tx, &SkipReason::Bytes);
            continue;
        }
        if tx.gas_limit() > run.gas_left() {
            txs.skip_sender(&tx, &SkipReason::Gas);
            continue;
        }
        match run.transact(&tx) {
            Ok(Included::Yes) => {
                room -= size;
                transactions.push(tx);
            }
            Ok(Included::LogsDoNotFit { bytes, limit }) if bytes > limit => {
                txs.discard(&tx, &TransactionError::LogsTooLong { bytes, limit });
            }
            Ok(Included::LogsDoNotFit { .. }) => {
                txs.skip_sender(&tx, &SkipReason::Logs);
            }
            Err(EvmRejection::Transaction(why)) if why.is_final() => txs.discard(&tx, &why),
            // If it stayed, every block would pay for its check again.
            Err(EvmRejection::Transaction(
                why @ TransactionError::RefusedByAccountRules { .. },
            )) => {
                txs.discard(&tx, &why);
            }
            Err(EvmRejection::Transaction(why)) => txs.skip_sender(&tx, &SkipReason::Invalid(why)),
            Err(EvmRejection::State(error)) => return Err(error.into()),
            Err(EvmRejection::Interrupted) => txs.interrupted(&tx),
        }
    }
    header.requests_hash = Some(requests_hash(&requests));
    let draft = Block::new(header, transactions, requests);
    txs.closed(&draft);
    finish(draft, run, state, writes, cores)
}

/// Executes a block on top of `parent` and compares all that follows with its header: `state` is
/// the one after `parent`, `governance` names the validators that vote on the block.
///
/// # Errors
/// When the block is not valid, the state cannot be read, or the time that `limit` gives is over.
#[allow(
    clippy::too_many_arguments,
    reason = "the inputs of a state transition"
)]
pub fn execute_block(
    spec: &ChainSpec,
    parent: &Header,
    parent_hash: B256,
    state: &dyn FlatState,
    governance: Governance<'_>,
    block: Block,
    limit: &dyn TimeLimit,
    cores: Cores,
) -> Result<ExecutedBlock, ExecutionError> {
    let found = block.header.clone();
    let executed = complete_block(
        spec,
        parent,
        parent_hash,
        state,
        governance,
        block,
        limit,
        cores,
    )?;
    compare(&found, &executed.block.header)?;
    Ok(executed)
}

/// Executes a block whose roots, bloom filter and gas used are not known yet (see [`TxSource::closed`]), and fills them in. The
/// result is a block that [`execute_block`] accepts.
///
/// # Errors
/// See [`execute_block`].
#[allow(
    clippy::too_many_arguments,
    reason = "the inputs of a state transition"
)]
pub fn complete_block(
    spec: &ChainSpec,
    parent: &Header,
    parent_hash: B256,
    state: &dyn FlatState,
    governance: Governance<'_>,
    block: Block,
    limit: &dyn TimeLimit,
    cores: Cores,
) -> Result<ExecutedBlock, ExecutionError> {
    let Block {
        header: found,
        transactions,
        requests,
        ..
    } = block;
    let builder = builder_of(&found).ok_or_else(|| InvalidBlock::Header {
        field: "extraData",
        found: found.extra_data.to_string(),
        expected: "the 32 bytes of a validator's key".into(),
    })?;
    let schedules = Schedules::read(spec, state)?;
    let mut header = header_after(&schedules, parent, parent_hash, found.timestamp, &builder)?;
    let rules = schedules.rules_of(spec, &header)?;
    if spec.genesis.axolotl().min_leader_term_blocks.is_some() {
        // The name of a successor, whichever: one that no validator has changes nothing.
        header.nonce = found.nonce;
    }
    // What does not depend on execution is compared first: it costs nothing.
    let expected = Header {
        state_root: found.state_root,
        transactions_root: found.transactions_root,
        receipts_root: found.receipts_root,
        logs_bloom: found.logs_bloom,
        gas_used: found.gas_used,
        requests_hash: Some(requests_hash(&requests)),
        ..header.clone()
    };
    compare(&found, &expected)?;
    check_requests(spec, governance, &header, &requests).map_err(InvalidBlock::from)?;
    let writes = schedules.writes(spec, header.number, &requests);
    let writes = writes.map_err(|fault| InvalidBlock::from(RequestFault::from(fault)))?;
    let draft = Block::new(header, transactions, requests);
    let records: usize = draft
        .requests
        .iter()
        .map(|request| request[..].length())
        .sum();
    let body = draft.encode().len() - draft.header.length() - records;
    let check_size = |header: &Header| {
        let (size, limit) = (body + header.length(), bytes(rules.params.max_block_bytes));
        match size > limit {
            true => Err(InvalidBlock::TooLong { size, limit }),
            false => Ok(()),
        }
    };
    check_size(&found)?;
    let mut run = Run::start(spec, (&draft.header, rules), state, limit)?;
    for (index, tx) in draft.transactions.iter().enumerate() {
        let outcome = if tx.gas_limit() > run.gas_left() {
            Err(EvmRejection::Transaction(TransactionError::GasLimitReached))
        } else {
            run.transact(tx)
        };
        match outcome {
            Ok(Included::Yes) => {}
            Ok(Included::LogsDoNotFit { bytes, limit }) => {
                let size = run.log_bytes.saturating_add(bytes);
                return Err(InvalidBlock::LogsTooLong { index, size, limit }.into());
            }
            Err(EvmRejection::Transaction(why)) => {
                let hash = tx.hash();
                let why = Box::new(why);
                return Err(InvalidBlock::Transaction { index, hash, why }.into());
            }
            Err(EvmRejection::State(error)) => return Err(error.into()),
            Err(EvmRejection::Interrupted) => return Err(ExecutionError::Interrupted),
        }
    }
    if limit.left() == Some(Duration::ZERO) {
        return Err(ExecutionError::Interrupted);
    }
    let executed = finish(draft, run, state, writes, cores)?;
    // The gas used has lengthened the header.
    check_size(&executed.block.header)?;
    Ok(executed)
}

/// The header of the block after `parent`, but for what follows from its contents.
pub(super) fn header_after(
    schedules: &Schedules,
    parent: &Header,
    parent_hash: B256,
    timestamp: u64,
    builder: &PublicKey,
) -> Result<Header, InvalidBlock> {
    if timestamp < parent.timestamp {
        return Err(InvalidBlock::Header {
            field: "timestamp",
            found: timestamp.to_string(),
            expected: format!("{} or later", parent.timestamp),
        });
    }
    let number = parent.number + 1;
    let params = schedules.params.at(Height(number));
    Ok(Header {
        parent_hash,
        ommers_hash: EMPTY_OMMER_ROOT_HASH,
        beneficiary: miner_of(&params, builder),
        difficulty: U256::ZERO,
        number,
        gas_limit: params.gas_limit,
        timestamp,
        extra_data: Bytes::copy_from_slice(&builder.0),
        mix_hash: mix_hash(&parent_hash, number),
        nonce: B64::ZERO,
        base_fee_per_gas: Some(next_base_fee(parent, &params)),
        withdrawals_root: Some(EMPTY_ROOT_HASH),
        blob_gas_used: Some(0),
        excess_blob_gas: Some(0),
        parent_beacon_block_root: Some(B256::ZERO),
        ..Header::default()
    })
}

/// Names the first field in which a header differs from what it must be.
fn compare(found: &Header, expected: &Header) -> Result<(), InvalidBlock> {
    if found == expected {
        return Ok(());
    }
    macro_rules! fields {
        ($($field:ident $name:literal),* $(,)?) => {
            $(if found.$field != expected.$field {
                return Err(InvalidBlock::Header {
                    field: $name,
                    found: format!("{:?}", found.$field),
                    expected: format!("{:?}", expected.$field),
                });
            })*
        };
    }
    fields! {
        parent_hash "parentHash", number "number", timestamp "timestamp",
        extra_data "extraData", beneficiary "miner", gas_limit "gasLimit",
        base_fee_per_gas "baseFeePerGas", mix_hash "mixHash", nonce "nonce",
        difficulty "difficulty", ommers_hash "sha3Uncles", withdrawals_root "withdrawalsRoot",
        blob_gas_used "blobGasUsed", excess_blob_gas "excessBlobGas",
        parent_beacon_block_root "parentBeaconBlockRoot", requests_hash "requestsHash",
        transactions_root "transactionsRoot", gas_used "gasUsed", logs_bloom "logsBloom",
        receipts_root "receiptsRoot", state_root "stateRoot",
    }
    Err(InvalidBlock::Header {
        field: "hash",
        found: "fields of a later fork".into(),
        expected: "those of Prague and Osaka".into(),
    })
}

/// Whether an executed transaction is included in the block.
enum Included {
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
struct Run<'a> {
    evm: Evm<'a>,
    base_fee: u64,
    gas_limit: u64,
    gas_used: u64,
    /// Gas of the calls to the account rules. It takes room in the block, but nobody pays for it.
    rule_gas: u64,
    /// Most bytes of logs; `None` on chains of earlier releases.
    max_log_bytes: Option<u64>,
    /// Whether a transaction may lack a chain id.
    allows_unprotected: bool,
    params: ChainParams,
    log_bytes: u64,
    /// Most bytes of receipts in the block log. No rule of validity, so `None` unless a block is built.
    receipts_room: Option<u64>,
    /// The part of `receipts_room` that is used.
    stored_bytes: u64,
    receipts: Vec<Receipt>,
    /// The keys for whose part of the state root time is reserved; `None` unless a block is built.
    reserved: Option<BTreeSet<Key>>,
}

/// An account, or one of its slots.
type Key = (Address, Option<U256>);

/// Returns the keys that a transaction changes.
fn changed_keys(state: &EvmState) -> impl Iterator<Item = Key> {
    let touched = state.iter().filter(|(_, account)| account.is_touched());
    touched.flat_map(|(address, account)| {
        let slots = account.changed_storage_slots().map(|(slot, _)| Some(*slot));
        slots.chain([None]).map(|slot| (*address, slot))
    })
}

impl<'a> Run<'a> {
    fn start(
        spec: &ChainSpec,
        (header, rules): (&Header, BlockRules),
        state: &'a dyn FlatState,
        limit: &'a dyn TimeLimit,
    ) -> Result<Self, ExecutionError> {
        let base_fee = header.base_fee_per_gas.unwrap_or_default();
        let db = BlockState::new(state);
        let mut evm = evm(cfg(spec, &rules), block_env(header), db, limit);
        begin_block(&mut evm, header)?;
        Ok(Self {
            evm,
            base_fee,
            gas_limit: header.gas_limit,
            gas_used: 0,
            rule_gas: 0,
            max_log_bytes: spec.max_log_bytes,
            allows_unprotected: spec.allows_unprotected,
            params: rules.params,
            log_bytes: 0,
            receipts_room: None,
            stored_bytes: 0,
            receipts: Vec::new(),
            reserved: None,
        })
    }

    fn gas_left(&self) -> u64 {
        // The check of the last transaction may exceed the limit. Otherwise one that asks for all
        // the gas of a block could never be included.
        (self.gas_limit - self.gas_used).saturating_sub(self.rule_gas)
    }

    /// Checks the sender's role, and then the account rules.
    fn check_permission(&mut self, tx: &Transaction) -> Result<(), EvmRejection> {
        let role = if self.params.requires_account_roles {
            permit(&mut self.evm, tx.sender(), tx.is_create())?
        } else {
            Role::default()
        };
        let Some(contract) = account_rules::contract_for(&self.params, role) else {
            return Ok(());
        };

        let check = account_rules::call(&mut self.evm, contract, tx)?;
        self.rule_gas += check.gas_used;
        check.verdict.map_err(EvmRejection::Transaction)
    }

    /// Executes one transaction whose gas limit is not above [`Run::gas_left`].
    fn transact(&mut self, tx: &Transaction) -> Result<Included, EvmRejection> {
        if !self.allows_unprotected && !tx.is_protected() {
            return Err(EvmRejection::Transaction(
                TransactionError::NotReplayProtected,
            ));
        }
        Transaction::check_size(tx.raw(), self.params.max_transaction_bytes)
            .map_err(EvmRejection::Transaction)?;
        self.check_permission(tx)?;
        begin_transaction(&mut self.evm);
        let executed = self
            .evm
            .transact(tx_env(tx))
            .map_err(|error| refusal(error, &self.evm.ctx, self.base_fee))?;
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
        if let Some(limit) = self.max_log_bytes
            && self.log_bytes.saturating_add(bytes) > limit
        {
            return Ok(Included::LogsDoNotFit { bytes, limit });
        }
        let stored = self.receipts_room.map_or(0, |_| stored_bytes(&logs));
        if let Some(limit) = self.receipts_room
            && self.stored_bytes + stored > limit
        {
            return Ok(Included::LogsDoNotFit {
                bytes: stored,
                limit,
            });
        }
        self.reserve_root(&executed.state)?;
        self.evm.commit(executed.state);
        self.log_bytes += bytes;
        self.stored_bytes += stored;
        let gas = (self.gas_used, gas_used);
        let receipt = Receipt::new(tx, self.base_fee, gas, (success, logs));
        self.receipts.push(Receipt { failure, ..receipt });
        self.gas_used += gas_used;
        Ok(Included::Yes)
    }

    /// Pays the block's reward to its miner, and the base fees if that is a fee recipient. The EVM has paid the tips.
    fn pay(&mut self, miner: Address) -> Result<(), StateError> {
        let base_fees = match self.params.fee_recipient {
            Some(_) => U256::from(self.base_fee) * U256::from(self.gas_used),
            None => U256::ZERO,
        };
        let amount = base_fees + U256::from(self.params.block_reward.0);
        self.evm.ctx.journaled_state.database.credit(miner, amount)
    }

    /// Reserves time for the part of the roots that a transaction causes. A key costs once, however often the block changes it.
    fn reserve_root(&mut self, state: &EvmState) -> Result<(), EvmRejection> {
        let Some(reserved) = &mut self.reserved else {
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

/// Makes the calls that Prague and Osaka make before the first transaction of a block: the parent's
/// hash to the history contract (EIP-2935), and, if a genesis has that contract, the beacon root,
/// which is always zero (EIP-4788).
pub(super) fn begin_block<I>(evm: &mut Evm<'_, I>, header: &Header) -> Result<(), ExecutionError> {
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

/// Completes the header of a block that was executed. `writes` are those of its record.
fn finish(
    draft: Block,
    mut run: Run<'_>,
    state: &dyn FlatState,
    writes: Vec<SystemWrite>,
    cores: Cores,
) -> Result<ExecutedBlock, ExecutionError> {
    run.pay(draft.header.beneficiary)?;
    let (gas_used, receipts) = (run.gas_used, run.receipts);
    let (mut diff, mut reverse) = run.evm.ctx.journaled_state.database.diff_and_reverse();
    if !writes.is_empty() {
        for write in writes {
            write.apply(state, &mut diff)?;
        }
        reverse = diff.inverse(state)?;
    }
    let (tries, (transactions_root, (receipts_root, logs_bloom))) =
        cores.for_work(receipts.len(), TRANSACTIONS_PER_CORE).join(
            || update_tries(state, &mut diff, cores),
            || {
                (
                    draft.transactions_root(),
                    receipts_root_and_bloom(&receipts),
                )
            },
        );
    let (state_root, branches) =
        tries.map_err(|StateError(why)| StateError(format!("state root: {why}")))?;
    reverse.branches = branches;
    let header = Header {
        state_root,
        transactions_root,
        receipts_root,
        logs_bloom,
        gas_used,
        requests_hash: Some(requests_hash(&draft.requests)),
        ..draft.header
    };
    let transactions: Vec<Tx> = draft.transactions;
    let block = Block::new(header, transactions, draft.requests);
    Ok(ExecutedBlock {
        hash: block.hash(),
        bytes: block.encode().into(),
        block,
        receipts,
        diff,
        reverse,
    })
}
