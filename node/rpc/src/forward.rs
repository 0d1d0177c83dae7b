//! Forwards transactions, and queries about pending transactions, to a follower's upstream, because
//! a follower has no txpool of its own.
//!
//! The upstream's answers cannot be verified. Its claim that a transaction is in a block is never
//! passed on, though: only this node's own chain can establish that.

pub(crate) mod pending;

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes, U64, keccak256};
use alloy_rpc_types_eth::Transaction;
use axolotl_jsonrpc::methods::{MethodRouting, routing};
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use axolotl_ledger::Tx;
use axolotl_shares::ClientPath;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json, value::RawValue};
use tokio::sync::broadcast::Receiver;

use self::pending::{PendingFeed, decoded};
use super::{Answer, RpcError, RpcServerState, call::RpcCall, http::SEND, params::Params};

/// The size limit of an answer with a hash, a nonce or an error.
const MAX_SMALL_ANSWER_BYTES: usize = 4 << 10;
/// The size limit of an answer with one transaction.
const MAX_TRANSACTION_ANSWER_BYTES: usize = 4 << 20;
/// The size limit of an answer that lists a part of the txpool.
pub const MAX_FORWARDED_BYTES: usize = 32 << 20;
/// How many hashes of forwarded transactions are remembered. This is more than a txpool holds.
const MAX_REMEMBERED_HASHES: usize = 32_768;

/// Calls of one method for an upstream.
#[derive(Clone, Debug)]
pub struct ForwardedCalls<'a> {
    pub method: &'a str,
    /// The parameters of each call.
    pub params_per_call: Vec<Value>,
    /// The client that made the calls. The upstream divides this follower's share of its txpool
    /// among the follower's clients.
    pub client: Option<ClientPath>,
    /// The size limit of the response, at most [`MAX_FORWARDED_BYTES`].
    pub max_response_bytes: usize,
}

/// The upstream's answer to one call.
pub type Relayed = Result<Box<RawValue>, RpcError>;

/// Where a follower forwards calls.
pub trait Upstream: Send + Sync {
    /// Returns an answer for each call, or an error if no upstream gave them.
    fn forward<'a>(
        &'a self,
        calls: ForwardedCalls<'a>,
    ) -> BoxFuture<'a, Result<Vec<Relayed>, RpcError>>;
}

/// Makes one call at the upstream, and parses its result.
async fn call_upstream<T: DeserializeOwned>(
    upstream: &dyn Upstream,
    method: &str,
    params: Value,
    max_bytes: usize,
) -> Result<T, RpcError> {
    let calls = ForwardedCalls {
        method,
        params_per_call: vec![params],
        client: None,
        max_response_bytes: max_bytes,
    };
    let result = upstream
        .forward(calls)
        .await?
        .pop()
        .ok_or_else(malformed_response)??;
    serde_json::from_str(result.get()).map_err(|_| malformed_response())
}

fn malformed_response() -> RpcError {
    RpcError::server("the upstream's response is malformed".into())
}

/// The hashes of the most recently forwarded transactions.
#[derive(Default)]
struct ForwardedHashes {
    hashes: HashSet<B256>,
    oldest_first: VecDeque<B256>,
}

/// Stands in for the txpool on a follower.
pub(super) struct Forwarder {
    upstream: Arc<dyn Upstream>,
    pending_feed: Arc<PendingFeed>,
    recently_forwarded_hashes: Mutex<ForwardedHashes>,
}

impl Forwarder {
    pub(super) fn new(upstream: Arc<dyn Upstream>, txpool: axolotl_txpool::TxPool) -> Self {
        Self {
            pending_feed: PendingFeed::new(Arc::clone(&upstream), txpool),
            upstream,
            recently_forwarded_hashes: Mutex::default(),
        }
    }

    /// Returns whether an upstream recently accepted this transaction from here.
    pub(super) fn has_sent(&self, hash: &B256) -> bool {
        self.recently_forwarded_hashes.lock().hashes.contains(hash)
    }

    fn remember_sent(&self, hash: B256) {
        let mut sent = self.recently_forwarded_hashes.lock();
        if sent.hashes.insert(hash) {
            sent.oldest_first.push_back(hash);
        }

        if sent.oldest_first.len() > MAX_REMEMBERED_HASHES
            && let Some(oldest) = sent.oldest_first.pop_front()
        {
            sent.hashes.remove(&oldest);
        }
    }

    /// Sends transactions in their order, and returns the upstream's verdict on each.
    pub(super) async fn send(
        &self,
        rpc: &RpcCall,
        raws: Vec<Bytes>,
    ) -> Result<Vec<Result<B256, RpcError>>, RpcError> {
        let calls = ForwardedCalls {
            method: SEND,
            params_per_call: raws.iter().map(|raw| json!([raw])).collect(),
            client: rpc.caller.client.non_empty(),
            max_response_bytes: MAX_SMALL_ANSWER_BYTES * (raws.len() + 1),
        };
        let verdicts = self.upstream.forward(calls).await?;

        let hash_if_accepted = |(raw, verdict): (&Bytes, Relayed)| {
            let hash = keccak256(raw);
            verdict.map(|_| self.remember_sent(hash))?;
            Ok(hash)
        };
        Ok(raws.iter().zip(verdicts).map(hash_if_accepted).collect())
    }

    /// Returns the next nonce of an account according to the upstream's txpool.
    pub(super) async fn pending_nonce(&self, account: Address) -> Result<u64, RpcError> {
        let params = json!([account, "pending"]);
        let nonce: U64 = call_upstream(
            &*self.upstream,
            "eth_getTransactionCount",
            params,
            MAX_SMALL_ANSWER_BYTES,
        )
        .await?;
        Ok(nonce.to())
    }

    /// Looks up a transaction at the upstream. A transaction in a block above this node's head
    /// counts as pending.
    async fn pending_transaction(&self, rpc: &RpcCall, hash: B256) -> Result<Option<Tx>, RpcError> {
        let head = rpc.head_height();
        let params = json!([hash]);
        let found: Option<Transaction> = call_upstream(
            &*self.upstream,
            "eth_getTransactionByHash",
            params,
            MAX_TRANSACTION_ANSWER_BYTES,
        )
        .await?;

        // A transaction at or below the head is not pending: this node has pruned its block.
        let found = found.filter(|found| found.block_number.is_none_or(|height| height > head));
        let tx = rpc
            .read(move |rpc| Ok(found.and_then(|found| decoded(&rpc.context.txpool, &found))))
            .await?;
        Ok(tx.filter(|tx| tx.hash() == hash))
    }

    /// Relays a call that only a node with a txpool can answer. Returns `None` for any other call.
    pub(super) async fn relay(
        &self,
        rpc: &RpcCall,
        method: &str,
        params: &Params<'_>,
    ) -> Option<Answer> {
        let max_bytes = match routing(method)? {
            MethodRouting::Pool | MethodRouting::PoolOfAccount if method != "txpool_status" => {
                MAX_FORWARDED_BYTES
            }
            _ if matches!(
                method,
                "txpool_status" | "txpool_dropped" | "txpool_waiting" | "axolotl_approveChange"
            ) =>
            {
                MAX_SMALL_ANSWER_BYTES
            }
            _ => return None,
        };

        let relayed = async {
            let values = params.values()?;
            let result: Box<RawValue> =
                call_upstream(&*self.upstream, method, json!(values), max_bytes).await?;
            rpc.json(&result)
        };
        Some(relayed.await)
    }
}

/// Returns a transaction that waits in this node's txpool, or on a follower in the upstream's.
pub(super) async fn pooled(rpc: &RpcCall, hash: B256) -> Result<Option<Tx>, RpcError> {
    match &rpc.forwarder {
        None => Ok(rpc.context.txpool.get(&hash)),
        Some(forwarder) => match forwarder.pending_transaction(rpc, hash).await {
            // The upstream has searched its pool, and lacks the old history. This follower may have it.
            Err(error) if rpc.origin_height() > 0 && error.reason() == Some(BLOCK_NOT_HELD) => {
                Ok(None)
            }
            found => found,
        },
    }
}

/// Returns the next nonce of an account, if the txpool (on a follower, the upstream's) knows it.
pub(super) async fn pending_nonce(
    rpc: &RpcCall,
    account: Address,
) -> Result<Option<u64>, RpcError> {
    match &rpc.forwarder {
        None => Ok(rpc.context.txpool.pending_nonce(&account)),
        Some(forwarder) => forwarder.pending_nonce(account).await.map(Some),
    }
}

/// Subscribes to the transactions that enter the txpool (on a follower, the upstream's).
pub(super) async fn new_transactions(rpc: &RpcServerState) -> Receiver<Tx> {
    match &rpc.forwarder {
        None => rpc.context.txpool.subscribe_new(),
        Some(forwarder) => forwarder.pending_feed.subscribe().await,
    }
}
