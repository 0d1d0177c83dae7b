//! Transactions from clients.

use std::{sync::Arc, time::Duration};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use axolotl_common::limits::BURST_TRANSACTIONS;
use axolotl_jsonrpc::reasons::JOURNAL;
use axolotl_ledger::{Account, FlatState, Role, TransactionError};
use axolotl_metrics::spans::Stage;
use axolotl_txpool::{JournalFailure, SenderState, TxOrigin, TxPoolError};
use serde_json::value::RawValue;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use crate::{
    Answer,
    call::RpcCall,
    error::RpcError,
    eth::{account_rules, blocks::receipt_of},
    groups::Groups,
    params::{BlockParam, Count, Data, Params},
    state::account_in,
};

/// First bytes of code that only points to other code (EIP-7702): such an account may send.
const DELEGATION_PREFIX: [u8; 3] = [0xef, 0x01, 0x00];

/// Part of a call's time that is left for reading the receipt.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// Longest transaction that is admitted in a group, bytes. A longer one may hold a thousand authorisations (EIP-7702), each with
/// a signature: nobody is to wait behind those.
const GROUPED_BYTES_MAX: usize = 1_024;
/// The same as parameters: in hexadecimal, with room for punctuation and blanks.
const GROUPED_PARAMS_BYTES_MAX: usize = 2 * GROUPED_BYTES_MAX + 64;

/// Longest wait for admission behind more than a [`BURST_TRANSACTIONS`]. Addresses take turns, so only a client that floods waits this long.
const ADMISSION_TIMEOUT: Duration = Duration::from_millis(500);

/// The queue of transactions that wait to be admitted.
pub(crate) type Admissions = Groups<Submission, Result<B256, RpcError>>;

/// Returns the permits of the transactions that may wait longer than [`ADMISSION_TIMEOUT`].
pub(crate) fn burst_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(BURST_TRANSACTIONS))
}

/// A transaction that a client sent.
pub(crate) struct Submission {
    call: RpcCall,
    raw: Bytes,
    /// What is logged names the request.
    span: tracing::Span,
    /// When the transaction has waited too long; `None` within a burst.
    deadline: Option<Instant>,
    /// One of [`burst_permits`].
    _permit: Option<OwnedSemaphorePermit>,
}

/// `eth_sendRawTransaction`: adds a transaction that can be in a block to the pool, and gossips it. The hash, and the
/// error "already known", are returned only when the transaction is in the journal: clients treat both as success.
pub(crate) async fn accept(rpc: &RpcCall, raw: Bytes) -> Result<B256, RpcError> {
    accept_all(rpc, vec![raw]).await?.remove(0)
}

/// Returns the transaction in the parameters of `eth_sendRawTransaction`, if it is small enough for a group.
pub(crate) fn groupable(params: &RawValue) -> Option<Bytes> {
    // Other text is not worth decoding twice, and not without the budget for parameters.
    let params = (params.get().len() <= GROUPED_PARAMS_BYTES_MAX).then_some(params)?;
    let params = Params::parse(Some(params)).ok()?;
    params.at_most(1).and(params.decoded_bytes()).ok()?;
    let Data(raw) = params.required(0).ok()?;
    (raw.len() <= GROUPED_BYTES_MAX).then_some(raw)
}

/// As [`accept`] for each transaction, in their order and with as few wake-ups and journal writes as possible.
///
/// # Errors
/// When they could not be admitted at all.
pub(crate) async fn accept_all(
    rpc: &RpcCall,
    raws: Vec<Bytes>,
) -> Result<Vec<Result<B256, RpcError>>, RpcError> {
    if let Some(forwarder) = &rpc.forwarder {
        return Box::pin(forwarder.send(rpc, raws)).await;
    }
    let began = std::time::Instant::now();
    let (mut rooms, mut group) = (Vec::new(), Vec::new());
    let mut deadline: Option<Instant> = None;
    for raw in raws {
        // Before a thread is woken for it, and before its signature is checked.
        let room = rpc
            .context
            .txpool
            .check_room(&raw, rpc.caller.client.known());
        if room.is_ok() {
            let (call, span) = (rpc.clone(), tracing::Span::current());
            // None after the first miss, or a later nonce could outlast an earlier one.
            let permit = Arc::clone(&rpc.burst_permits)
                .try_acquire_owned()
                .ok()
                .filter(|_| deadline.is_none());
            if permit.is_none() {
                deadline = Some(Instant::from_std(began) + ADMISSION_TIMEOUT);
            }
            group.push(Submission {
                call,
                raw,
                span,
                deadline,
                _permit: permit,
            });
        }
        rooms.push(room);
    }
    let admitted = if group.iter().all(|one| one.raw.len() <= GROUPED_BYTES_MAX) {
        let admitted = rpc.admissions.run(rpc.caller.client, group).await;
        admitted.map_err(RpcError::internal)?
    } else {
        rpc.read(|_| Ok(admit(group))).await?
    };
    let mut admitted = admitted.into_iter();
    let answer = |room: Result<(), TxPoolError>| {
        room.map_err(|error| declined(&error))?;
        let hash = admitted.next().expect("each submission has an answer")?;
        rpc.context.metrics.spans().add(hash.0, Stage::Rpc, began);
        Ok(hash)
    };
    Ok(rooms.into_iter().map(answer).collect())
}

/// Returns the answer to each transaction of a group. One write to the journal holds them all.
pub(crate) fn admit(group: Vec<Submission>) -> Vec<Result<B256, RpcError>> {
    let pool = |submission: &Submission| {
        let Submission {
            call, raw, span, ..
        } = submission;
        // The pool may have filled during the wait.
        let room = match submission
            .deadline
            .is_some_and(|deadline| deadline <= Instant::now())
        {
            true => call.context.txpool.check_priority(raw),
            false => call
                .context
                .txpool
                .check_room(raw, call.caller.client.known()),
        };
        room.map_err(|error| declined(&error))?;
        call.call_deadline.check()?;
        span.in_scope(|| add_to_pool(call, raw))
    };
    let pooled: Vec<_> = group.iter().map(pool).collect();
    let mut flushed = None;
    let answer =
        |(Submission { call, span, .. }, pooled): (Submission, Result<Option<B256>, _>)| {
            let hash = pooled?;
            if let Err(failure) = flushed.get_or_insert_with(|| call.context.txpool.flush()) {
                return Err(span.in_scope(|| not_kept(failure)));
            }
            hash.ok_or_else(|| declined(&TxPoolError::AlreadyKnown))
        };
    group.into_iter().zip(pooled).map(answer).collect()
}

/// Adds a transaction to the pool and returns its hash; `None` when the pool has it already. The sender is recovered here,
/// once; the pool has the other rules.
fn add_to_pool(rpc: &RpcCall, raw: &Bytes) -> Result<Option<B256>, RpcError> {
    let txpool = &rpc.context.txpool;
    let hash = keccak256(raw);
    // Sent again, or it came from a peer first.
    if txpool.check_new(&hash).is_err() {
        return Ok(None);
    }
    txpool.check_size(raw).map_err(refused)?;
    let tx = txpool.decode(&hash, raw).map_err(refused)?;
    let state = rpc.state(BlockParam::Latest)?;
    let account = account_in(&*state, &tx.sender())?;
    if let Some(account) = &account
        && account.has_code()
    {
        let code = state.code(&account.code_hash);
        let code = code.map_err(RpcError::internal)?.unwrap_or_default();
        if !code.starts_with(&DELEGATION_PREFIX) {
            return Err(RpcError::server(format!(
                "sender not an eoa: address {}, codehash: {}",
                tx.sender(),
                account.code_hash
            )));
        }
    }
    let sender = sender_state(rpc, &*state, tx.sender(), account)?;
    let origin = rpc
        .caller
        .client
        .known()
        .map_or(TxOrigin::Local, TxOrigin::Client);
    let rule_gas = account_rules::check(rpc, &tx, sender)?;
    match txpool.add(Arc::clone(&tx), origin, sender) {
        Ok(added) => {
            // The transaction is accepted; if this fails, the next block does the same.
            if !added.executable
                && let Ok(state) = rpc.state(BlockParam::Latest)
                && let Ok(account) = account_in(&*state, &tx.sender())
                && let Ok(sender) = sender_state(rpc, &*state, tx.sender(), account)
            {
                txpool.advance(&tx.sender(), sender);
            }
            rpc.context.metrics.spans().pooled(hash.0);
            rpc.context.node.announce(tx);
            Ok(Some(hash))
        }
        Err(TxPoolError::AlreadyKnown) => Ok(None),
        Err(TxPoolError::Invalid(error)) => Err(refused(error)),
        // Honest senders meet these two under load, and the gateway slows them down already.
        Err(error @ (TxPoolError::Full | TxPoolError::SenderLimit(_))) => Err(declined(&error)),
        Err(error) => {
            account_rules::note_unpaid(rpc, tx.sender(), rule_gas);
            Err(declined(&error))
        }
    }
}

fn sender_state(
    rpc: &RpcCall,
    state: &dyn FlatState,
    sender: Address,
    account: Option<Account>,
) -> Result<SenderState, RpcError> {
    Ok(SenderState {
        nonce: account.as_ref().map_or(0, |account| account.nonce),
        balance: account.map_or(U256::ZERO, |account| account.balance),
        role: Role::of(&rpc.chain().next_params(), state, sender).map_err(RpcError::internal)?,
    })
}

/// `eth_sendRawTransactionSync` (EIP-7966): as [`accept`], and waits for the receipt, at most as long as a call may take.
pub(crate) async fn accept_and_wait(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    params.at_most(2)?;
    let Data(raw) = params.required(0)?;
    let wanted: Option<Count> = params.optional(1)?;
    let wanted = wanted
        .map(|Count(ms)| Duration::from_millis(ms))
        .filter(|t| !t.is_zero());
    let most = rpc.limits().call_timeout.saturating_sub(ANSWER_TIME);
    let time = wanted.map_or(most, |wanted| wanted.min(most));
    let deadline = Instant::now() + time;
    let mut heads = rpc.chain().subscribe();
    let hash = accept(rpc, raw).await?;
    loop {
        if !rpc.possible_positions(&hash)?.is_empty() {
            let receipt = move |rpc: &RpcCall| {
                let found = rpc.final_transaction(&hash)?;
                found
                    .map(|(block, index)| receipt_of(rpc, &block, index))
                    .transpose()
            };
            if let Some(answer) = rpc.read(receipt).await? {
                return Ok(answer);
            }
        }
        if !matches!(timeout_at(deadline, heads.changed()).await, Ok(Ok(()))) {
            return Err(RpcError::not_mined(hash, time));
        }
    }
}

/// Returns the error for a transaction that the pool refused.
fn declined(error: &TxPoolError) -> RpcError {
    RpcError::server(error.to_string()).because(error.code())
}

/// Returns the error for a transaction that is in the pool and gossiped, but not in the journal:
/// its hash is not returned.
fn not_kept(failure: &JournalFailure) -> RpcError {
    RpcError::server(format!(
        "transaction not accepted: this node's journal of accepted transactions cannot be written: \
         {failure}; it was passed on and may still be mined: ask for it by its hash, or send the same \
         transaction to another node"
    ))
    .because(JOURNAL)
}

/// Returns the message of geth's transaction pool where it differs from that of its block
/// processing, which [`TransactionError`] has: clients match on the former.
pub(super) fn refused(error: TransactionError) -> RpcError {
    let code = error.code();
    let text = match error {
        TransactionError::WrongChain { .. } => format!("invalid sender: {error}"),
        TransactionError::IntrinsicGas { have, want } => {
            format!("intrinsic gas too low: gas {have}, minimum needed {want}")
        }
        TransactionError::FloorDataGas { have, want } => {
            format!("insufficient gas for floor data gas cost: gas {have}, minimum needed {want}")
        }
        TransactionError::EmptyAuthorizationList { .. } => {
            "set code tx must have at least one authorization tuple".to_owned()
        }
        error => error.to_string(),
    };
    RpcError::server(text).because(code)
}

#[cfg(test)]
mod tests;
