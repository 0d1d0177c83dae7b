//! The transaction that used a nonce or created a contract: `ots_getTransactionBySenderAndNonce`, `ots_getContractCreator`.
//!
//! Nonces only grow, and since EIP-6780 code that outlives its transaction stays, so a bisection of the state history finds the
//! block. What happened before the oldest state is looked up in the index by address.

use std::{ops::Range, sync::Arc};

use alloy_eips::eip7702::constants::EIP7702_DELEGATION_DESIGNATOR;
use alloy_primitives::{Address, B256};
use alloy_rpc_types_trace::otterscan::{ContractCreator, OperationType};
use axolotl_chain::{Order, StoredBlock};
use axolotl_common::Height;
use axolotl_jsonrpc::reasons::STATE_NOT_HELD;
use axolotl_ledger::Account;

use super::{
    calls::{internal_operations, replay},
    history::{in_blocks, not_indexed},
};
use crate::{call::RpcCall, error::RpcError, params::BlockParam, state::account_in};

/// Oldest transactions of a contract among which its creation is looked for: an address can be paid before it has code.
const FIRST_TRANSACTIONS: usize = 100;
/// Blocks that a search for a nonce reads from the start before it bisects: many accounts send early, and then only receive.
const FIRST_BLOCKS: usize = 8;
/// Blocks that such a search may read: a bisection needs some twenty, besides those in which the sender only receives.
const MAX_BLOCKS: usize = 256;

/// When an account came to fulfil a condition.
enum Since {
    /// With this block.
    Block(u64),
    /// With this block, whose state is the oldest one, or earlier.
    AtLatest(u64),
}

/// Returns the account after a block, and whether it is a contract rather than an account that can send transactions.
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

/// Finds the block from which on a condition holds that holds at `head`.
fn since(
    rpc: &RpcCall,
    address: &Address,
    head: u64,
    condition: impl Fn(&Account) -> bool,
) -> Result<Since, RpcError> {
    let chain = rpc.chain();
    let mut oldest = chain.oldest_state().0;
    if !chain.origin().is_history_complete(chain.oldest_block()) {
        oldest = oldest.max(chain.oldest_block().0);
    }
    let mut open = oldest..head;
    while !open.is_empty() {
        rpc.call_deadline.check()?;
        let middle = open.start.midpoint(open.end);
        let account = account_in(&*rpc.state(BlockParam::Number(middle))?, address)?;
        match condition(&account.unwrap_or_default()) {
            true => open.end = middle,
            false => open.start = middle + 1,
        }
    }
    Ok(match open.start > oldest {
        true => Since::Block(open.start),
        false => Since::AtLatest(oldest),
    })
}

/// Returns nonce and hash of a sender's transactions in a block.
fn sent_in(stored: &StoredBlock, sender: Address) -> impl Iterator<Item = (u64, B256)> {
    let all = stored.block.transactions.iter();
    let sent = all.filter(move |tx| tx.sender() == sender);
    sent.map(|tx| (tx.nonce(), tx.hash()))
}

/// Returns the final transaction of a sender with a nonce. An authorization (EIP-7702) or the genesis may have used the nonce instead.
pub(crate) fn sent(rpc: &RpcCall, sender: Address, nonce: u64) -> Result<Option<B256>, RpcError> {
    let head = rpc.head_height();
    let (account, is_contract) = account_at(rpc, &sender, head)?;
    if account.nonce <= nonce || is_contract {
        return Ok(None);
    }
    match since(rpc, &sender, head, |account| account.nonce > nonce)? {
        Since::Block(height) => {
            let stored = rpc.final_block(height)?;
            let found = sent_in(&stored, sender).find(|(used, _)| *used == nonce);
            Ok(found.map(|(_, hash)| hash))
        }
        Since::AtLatest(height) if height == rpc.origin_height() => Ok(None),
        Since::AtLatest(height) => {
            sent_by_index(rpc, sender, nonce, rpc.origin_height() + 1..height + 1)
        }
    }
}

/// Bisects the blocks in which the sender has transactions. Blocks in which it only receives are read once at most.
fn sent_by_index(
    rpc: &RpcCall,
    sender: Address,
    nonce: u64,
    mut open: Range<u64>,
) -> Result<Option<B256>, RpcError> {
    let mut read = 0;
    while !open.is_empty() {
        let from = match read < FIRST_BLOCKS {
            true => open.start,
            false => open.start.midpoint(open.end),
        };
        let Some(stored) = next_sending(rpc, sender, from..open.end, &mut read)? else {
            open.end = from;
            continue;
        };
        match sent_in(&stored, sender).find(|(used, _)| *used >= nonce) {
            Some((used, hash)) if used == nonce => return Ok(Some(hash)),
            Some(_) => open.end = from,
            None => open.start = stored.block.header.number + 1,
        }
    }
    // Without a transaction with a lower nonce, the wanted one may lie below the index.
    let index = in_blocks(rpc, &sender, open.clone(), Order::OldestFirst, 0)?;
    match index.complete_from_height.0 > open.start {
        true => Err(not_indexed(index.complete_from_height)),
        false => Ok(None),
    }
}

/// Returns the first of these blocks that has a transaction of the sender. `read` counts the blocks of the whole search.
fn next_sending(
    rpc: &RpcCall,
    sender: Address,
    mut blocks: Range<u64>,
    read: &mut usize,
) -> Result<Option<Arc<StoredBlock>>, RpcError> {
    loop {
        rpc.call_deadline.check()?;
        let next = in_blocks(rpc, &sender, blocks.clone(), Order::OldestFirst, 1)?;
        let Some(&(Height(height), _)) = next.heights_and_indexes.first() else {
            return Ok(None);
        };
        *read += 1;
        if *read > MAX_BLOCKS {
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

/// Returns the creation of a contract; `None` for other accounts, and for contracts that no transaction created.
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
    match since(rpc, &contract, head, Account::has_code)? {
        Since::Block(height) => {
            let stored = rpc.final_block(height)?;
            match deployed_in(&stored, contract) {
                Some(creation) => Ok(Some(creation)),
                None => created_by_contract(rpc, &stored, contract),
            }
        }
        Since::AtLatest(height) if height == rpc.origin_height() => Ok(None),
        Since::AtLatest(height) => deployed_by_index(rpc, contract, height).map(Some),
    }
}

/// Returns the creation of a contract if a transaction of the block deployed it directly.
fn deployed_in(stored: &StoredBlock, contract: Address) -> Option<ContractCreator> {
    let mut all = stored.block.transactions.iter();
    let tx = all.find(|tx| tx.is_create() && tx.sender().create(tx.nonce()) == contract)?;
    Some(ContractCreator {
        hash: tx.hash(),
        creator: tx.sender(),
    })
}

/// Traces a block for the creation of a contract. The last one counts: an earlier one destroyed itself.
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
    let mut first = in_blocks(
        rpc,
        &contract,
        blocks,
        Order::OldestFirst,
        FIRST_TRANSACTIONS,
    )?
    .heights_and_indexes;
    first.dedup_by_key(|(height, _)| *height);
    for (Height(height), _) in first {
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
