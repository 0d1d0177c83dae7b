//! Finds the transaction that used a nonce or created a contract:
//! `ots_getTransactionBySenderAndNonce` and `ots_getContractCreator`.
//!
//! Nonces only grow, and since EIP-6780 code that outlives its creating transaction is never
//! removed. Bisecting the state history therefore finds the block. Anything older than the oldest
//! state is looked up in the address index.

use std::{ops::Range, sync::Arc};

use alloy_eips::eip7702::constants::EIP7702_DELEGATION_DESIGNATOR;
use alloy_primitives::{Address, B256};
use alloy_rpc_types_trace::otterscan::{ContractCreator, OperationType};
use axolotl_chain::{StoredBlock, TransactionListOrder};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::STATE_NOT_HELD;
use axolotl_ledger::Account;

use super::{
    calls::{internal_operations, replay},
    history::{in_blocks, not_indexed},
};
use crate::{call::RpcCall, error::RpcError, params::BlockParam, state::account_in};

/// How many of a contract's oldest transactions are searched for its creation. The creation need
/// not be the first, because an address can be paid before it has code.
const MAX_CREATION_CANDIDATES: usize = 100;
/// How many blocks a search for a nonce reads in order before it starts to bisect. Many accounts
/// send early on, and afterwards only receive.
const BLOCKS_BEFORE_BISECTING: usize = 8;
/// The most blocks that a search for a nonce may read. A bisection needs about twenty, plus the
/// blocks in which the sender only receives.
const MAX_BLOCKS_READ: usize = 256;

/// The block with which an account first met a condition.
enum FirstMatchingBlock {
    /// Exactly this block.
    InBlock(u64),
    /// This block, whose state is the oldest that the node has, or an earlier one.
    AtOrBefore(u64),
}

/// Returns the account after a block, and whether it is a contract. An account whose code is an
/// EIP-7702 delegation can send transactions, and does not count as a contract.
fn account_at(rpc: &RpcCall, address: &Address, height: u64) -> Result<(Account, bool), RpcError> {
    let state = rpc.state(BlockParam::Number(height))?;
    let account = account_in(&*state, address)?.unwrap_or_default();
    if !account.has_code() {
        return Ok((account, false));
    }

    let code = state.code(&account.code_hash).map_err(RpcError::internal)?;
    let is_delegated = code.is_some_and(|code| code.starts_with(&EIP7702_DELEGATION_DESIGNATOR));
    Ok((account, !is_delegated))
}

/// Bisects the state history for the first block after which an account meets `condition`. The
/// condition must hold at `head`.
fn find_first_met(
    rpc: &RpcCall,
    address: &Address,
    head: u64,
    condition: impl Fn(&Account) -> bool,
) -> Result<FirstMatchingBlock, RpcError> {
    let chain = rpc.chain();
    let mut oldest = chain.oldest_state().0;
    if !chain.origin().is_history_complete(chain.oldest_block()) {
        oldest = oldest.max(chain.oldest_block().0);
    }

    let mut candidates = oldest..head;
    while !candidates.is_empty() {
        rpc.call_deadline.check()?;
        let middle = candidates.start.midpoint(candidates.end);
        let account = account_in(&*rpc.state(BlockParam::Number(middle))?, address)?;
        if condition(&account.unwrap_or_default()) {
            candidates.end = middle;
        } else {
            candidates.start = middle + 1;
        }
    }

    if candidates.start > oldest {
        Ok(FirstMatchingBlock::InBlock(candidates.start))
    } else {
        Ok(FirstMatchingBlock::AtOrBefore(oldest))
    }
}

/// Returns nonce and hash of a sender's transactions in a block.
fn sent_in(stored: &StoredBlock, sender: Address) -> impl Iterator<Item = (u64, B256)> {
    stored
        .block
        .transactions
        .iter()
        .filter(move |tx| tx.sender() == sender)
        .map(|tx| (tx.nonce(), tx.hash()))
}

/// Returns the hash of the sender's final transaction with this nonce. Even a used nonce may have
/// no transaction, because an authorization (EIP-7702) or the genesis may have used it.
pub(crate) fn transaction_by_nonce(
    rpc: &RpcCall,
    sender: Address,
    nonce: u64,
) -> Result<Option<B256>, RpcError> {
    let head = rpc.head_height();
    let (account, is_contract) = account_at(rpc, &sender, head)?;
    if account.nonce <= nonce || is_contract {
        return Ok(None);
    }

    match find_first_met(rpc, &sender, head, |account| account.nonce > nonce)? {
        FirstMatchingBlock::InBlock(height) => {
            let stored = rpc.final_block(height)?;
            let found = sent_in(&stored, sender).find(|(used, _)| *used == nonce);
            Ok(found.map(|(_, hash)| hash))
        }
        FirstMatchingBlock::AtOrBefore(height) if height == rpc.origin_height() => Ok(None),
        FirstMatchingBlock::AtOrBefore(height) => {
            sent_by_index(rpc, sender, nonce, rpc.origin_height() + 1..height + 1)
        }
    }
}

/// Finds the transaction with this nonce by bisecting the blocks that the address index lists for
/// the sender. A block in which the sender only receives is read at most once.
fn sent_by_index(
    rpc: &RpcCall,
    sender: Address,
    nonce: u64,
    mut candidates: Range<u64>,
) -> Result<Option<B256>, RpcError> {
    let mut blocks_read = 0;
    while !candidates.is_empty() {
        let from = if blocks_read < BLOCKS_BEFORE_BISECTING {
            candidates.start
        } else {
            candidates.start.midpoint(candidates.end)
        };

        let Some(stored) = next_sending_block(rpc, sender, from..candidates.end, &mut blocks_read)?
        else {
            candidates.end = from;
            continue;
        };
        match sent_in(&stored, sender).find(|(used, _)| *used >= nonce) {
            Some((used, hash)) if used == nonce => return Ok(Some(hash)),
            Some(_) => candidates.end = from,
            None => candidates.start = stored.block.header.number + 1,
        }
    }

    // Unless the search has found a lower nonce, the transaction may be older than the index.
    let index = in_blocks(
        rpc,
        &sender,
        candidates.clone(),
        TransactionListOrder::OldestFirst,
        0,
    )?;
    if index.complete_from_height.0 > candidates.start {
        return Err(not_indexed(index.complete_from_height));
    }
    Ok(None)
}

/// Returns the first of `blocks` in which the sender sent a transaction. `blocks_read` counts the
/// blocks that the whole search has read.
fn next_sending_block(
    rpc: &RpcCall,
    sender: Address,
    mut blocks: Range<u64>,
    blocks_read: &mut usize,
) -> Result<Option<Arc<StoredBlock>>, RpcError> {
    loop {
        rpc.call_deadline.check()?;
        let next = in_blocks(
            rpc,
            &sender,
            blocks.clone(),
            TransactionListOrder::OldestFirst,
            1,
        )?;
        let Some(&(Height(height), _)) = next.heights_and_transaction_indexes.first() else {
            return Ok(None);
        };

        *blocks_read += 1;
        if *blocks_read > MAX_BLOCKS_READ {
            let message = format!(
                "historical state not available: the nonce was used before this node's oldest state, and {sender} receives \
                 in too many blocks to search its history; ask an archive node"
            );
            return Err(RpcError::server(message).because(STATE_NOT_HELD));
        }

        let stored = rpc.final_block(height)?;
        if sent_in(&stored, sender).next().is_some() {
            return Ok(Some(stored));
        }
        blocks.start = height + 1;
    }
}

/// Returns the creation of a contract. Returns `None` for other accounts, and for contracts that no
/// transaction created.
pub(crate) fn creator(
    rpc: &RpcCall,
    contract: Address,
) -> Result<Option<ContractCreator>, RpcError> {
    let head = rpc.head_height();
    let (account, is_contract) = account_at(rpc, &contract, head)?;
    // A creation sets the nonce to 1 (EIP-161).
    if !is_contract || account.nonce == 0 {
        return Ok(None);
    }

    match find_first_met(rpc, &contract, head, Account::has_code)? {
        FirstMatchingBlock::InBlock(height) => {
            let stored = rpc.final_block(height)?;
            match deployed_in(&stored, contract) {
                Some(creation) => Ok(Some(creation)),
                None => created_by_contract(rpc, &stored, contract),
            }
        }
        FirstMatchingBlock::AtOrBefore(height) if height == rpc.origin_height() => Ok(None),
        FirstMatchingBlock::AtOrBefore(height) => {
            deployed_by_index(rpc, contract, height).map(Some)
        }
    }
}

/// Returns the creation of a contract if a transaction of the block deployed it directly.
fn deployed_in(stored: &StoredBlock, contract: Address) -> Option<ContractCreator> {
    let tx = stored
        .block
        .transactions
        .iter()
        .find(|tx| tx.is_create() && tx.sender().create(tx.nonce()) == contract)?;
    Some(ContractCreator {
        hash: tx.hash(),
        creator: tx.sender(),
    })
}

/// Traces a block to find where another contract created `contract`. If several transactions
/// created it, the last one counts, because the earlier instances must have self-destructed.
fn created_by_contract(
    rpc: &RpcCall,
    stored: &Arc<StoredBlock>,
    contract: Address,
) -> Result<Option<ContractCreator>, RpcError> {
    let mut found = None;
    replay(rpc, stored, 0, |index, root| {
        let creation = internal_operations(root).find(|operation| {
            let kind = operation.r#type;
            matches!(kind, OperationType::OpCreate | OperationType::OpCreate2)
                && operation.to == contract
        });
        if let Some(creation) = creation {
            found = Some(ContractCreator {
                hash: stored.block.transactions[index].hash(),
                creator: creation.from,
            });
        }
        Ok(true)
    })?;
    Ok(found)
}

/// Looks for the direct deployment of a contract that existed at the oldest state.
fn deployed_by_index(
    rpc: &RpcCall,
    contract: Address,
    oldest: u64,
) -> Result<ContractCreator, RpcError> {
    let blocks = rpc.origin_height() + 1..oldest + 1;
    let mut first_positions = in_blocks(
        rpc,
        &contract,
        blocks,
        TransactionListOrder::OldestFirst,
        MAX_CREATION_CANDIDATES,
    )?
    .heights_and_transaction_indexes;
    first_positions.dedup_by_key(|(height, _)| *height);

    for (Height(height), _) in first_positions {
        rpc.call_deadline.check()?;
        if let Some(creation) = deployed_in(&*rpc.final_block(height)?, contract) {
            return Ok(creation);
        }
    }

    let message = format!(
        "historical state not available: {contract} existed at block {oldest}, this node's oldest state, and the address index has \
         no transaction that deployed it; ask an archive node"
    );
    Err(RpcError::server(message).because(STATE_NOT_HELD))
}
