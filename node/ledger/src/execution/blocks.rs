//! Building and executing blocks.

pub(super) mod partial;
pub(super) mod reexecute;
mod run;

use alloy_consensus::{EMPTY_OMMER_ROOT_HASH, Header};
use alloy_primitives::{B64, B256, Bytes, U256};
use alloy_trie::EMPTY_ROOT_HASH;
use axolotl_common::{Height, PublicKey, limits::MIN_TRANSACTION_GAS};
use axolotl_cores::Cores;

pub(super) use self::run::begin_block;
use self::{
    partial::PartialBlock,
    run::{FinishedRun, Included, Run, SuspendedRun},
};
use super::{
    BlockAttributes, ExecutedBlock, ExecutionError, InvalidBlock, SkipReason, TxSource,
    deadline::TimeLimit,
    evm::EvmRejection,
    records::{Governance, requests_of},
    schedules::{Schedules, SystemWrite},
};
use crate::{
    base_fee::next_base_fee,
    block::{Block, miner_of, mix_hash, requests_hash},
    genesis::ChainSpec,
    params::max_transactions_bytes,
    receipts::receipts_root_and_bloom,
    state::{FlatState, StateError, update_tries},
    transaction::{TransactionError, Tx},
};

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
    run.reserve_for_building(spec);
    header.requests_hash = Some(requests_hash(&requests));
    let mut draft = Block::new(header, Vec::new(), requests);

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
                draft.transactions.push(tx);
                txs.included(&draft);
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

    txs.closed(&draft);
    finish(draft, run.suspend(), state, writes, cores)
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
    let executed = PartialBlock::start(spec, parent, parent_hash, state, governance, block, limit)?
        .finish(state, limit, cores)?;
    compare(&found, &executed.block.header)?;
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

/// Completes the header of a block that was executed. `writes` are those of its record.
fn finish(
    draft: Block,
    run: SuspendedRun,
    state: &dyn FlatState,
    writes: Vec<SystemWrite>,
    cores: Cores,
) -> Result<ExecutedBlock, ExecutionError> {
    let FinishedRun {
        state: block_state,
        gas_used,
        receipts,
    } = run.pay_miner(state, draft.header.beneficiary)?;

    let (mut diff, mut reverse) = block_state.diff_and_reverse();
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
