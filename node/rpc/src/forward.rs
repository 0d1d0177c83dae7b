//! A follower has no pool, so transactions and questions about pending ones go to its upstream.
//!
//! Nothing proves those answers. An upstream can never claim that a transaction is in a block, though: only this node's chain says so.

pub(crate) mod pending;

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes, U64, keccak256};
use alloy_rpc_types_eth::Transaction;
use axolotl_jsonrpc::methods::{Routing, routing};
use axolotl_ledger::Tx;
use axolotl_shares::ClientPath;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json, value::RawValue};
use tokio::sync::broadcast::Receiver;

use self::pending::{PendingFeed, decoded};
use super::{Answer, Rpc, RpcError, call::RpcCall, http::SEND, params::Params};

/// Largest answer with a hash, a nonce or an error.
const SMALL_BYTES: usize = 4 << 10;
/// The same with one transaction.
const TRANSACTION_BYTES: usize = 4 << 20;
/// The same with a part of the pool.
pub const MAX_FORWARDED_BYTES: usize = 32 << 20;
/// Forwarded transactions that are remembered: more than a pool holds.
const MAX_SENT: usize = 32_768;

/// Calls of one method for an upstream.
#[derive(Clone, Debug)]
pub struct Forwarded<'a> {
    /// The method.
    pub method: &'a str,
    /// The parameters of each call.
    pub params: Vec<Value>,
    /// The client, who has a part of this follower's share of the upstream's pool.
    pub client: Option<ClientPath>,
    /// Largest response, at most [`MAX_FORWARDED_BYTES`].
    pub max_bytes: usize,
}

/// The upstream's answer to one call.
pub type Relayed = Result<Box<RawValue>, RpcError>;

/// Where a follower forwards calls.
pub trait Upstream: Send + Sync {
    /// Returns an answer for each call, or an error if no upstream gave them.
    fn forward<'a>(&'a self, calls: Forwarded<'a>)
    -> BoxFuture<'a, Result<Vec<Relayed>, RpcError>>;
}

/// Makes one call, and reads its result.
async fn ask<T: DeserializeOwned>(
    upstream: &dyn Upstream,
    method: &str,
    params: Value,
    max_bytes: usize,
) -> Result<T, RpcError> {
    let calls = Forwarded {
        method,
        params: vec![params],
        client: None,
        max_bytes,
    };
    let result = upstream
        .forward(calls)
        .await?
        .pop()
        .ok_or_else(malformed)??;
    serde_json::from_str(result.get()).map_err(|_| malformed())
}

fn malformed() -> RpcError {
    RpcError::server("the upstream's response is malformed".into())
}

/// The hashes that were forwarded last.
#[derive(Default)]
struct Sent {
    hashes: HashSet<B256>,
    order: VecDeque<B256>,
}

/// What stands in for the pool on a follower.
pub(super) struct Forwarder {
    upstream: Arc<dyn Upstream>,
    pending: Arc<PendingFeed>,
    sent: Mutex<Sent>,
}

impl Forwarder {
    pub(super) fn new(upstream: Arc<dyn Upstream>, txpool: axolotl_txpool::TxPool) -> Self {
        Self {
            pending: PendingFeed::new(Arc::clone(&upstream), txpool),
            upstream,
            sent: Mutex::default(),
        }
    }

    /// Returns whether an upstream recently accepted this transaction from here.
    pub(super) fn has_sent(&self, hash: &B256) -> bool {
        self.sent.lock().hashes.contains(hash)
    }

    fn note_sent(&self, hash: B256) {
        let mut sent = self.sent.lock();
        if sent.hashes.insert(hash) {
            sent.order.push_back(hash);
        }
        if sent.order.len() > MAX_SENT
            && let Some(oldest) = sent.order.pop_front()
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
        let calls = Forwarded {
            method: SEND,
            params: raws.iter().map(|raw| json!([raw])).collect(),
            client: rpc.caller.client.known(),
            max_bytes: SMALL_BYTES * (raws.len() + 1),
        };
        let verdicts = self.upstream.forward(calls).await?;
        let hash = |(raw, verdict): (&Bytes, Relayed)| {
            let hash = keccak256(raw);
            verdict.map(|_| self.note_sent(hash))?;
            Ok(hash)
        };
        Ok(raws.iter().zip(verdicts).map(hash).collect())
    }

    /// Returns the next nonce of an account by the upstream's pool.
    pub(super) async fn pending_nonce(&self, account: Address) -> Result<u64, RpcError> {
        let params = json!([account, "pending"]);
        let nonce: U64 = ask(
            &*self.upstream,
            "eth_getTransactionCount",
            params,
            SMALL_BYTES,
        )
        .await?;
        Ok(nonce.to())
    }

    /// Returns a transaction that is pending as far as this node's chain goes.
    async fn pending_transaction(&self, rpc: &RpcCall, hash: B256) -> Result<Option<Tx>, RpcError> {
        let (head, params) = (rpc.head_height(), json!([hash]));
        let found: Option<Transaction> = ask(
            &*self.upstream,
            "eth_getTransactionByHash",
            params,
            TRANSACTION_BYTES,
        )
        .await?;
        // Otherwise it is in a block that this node has pruned.
        let found = found.filter(|found| found.block_number.is_none_or(|height| height > head));
        let tx = rpc
            .read(move |rpc| Ok(found.and_then(|found| decoded(&rpc.context.txpool, &found))))
            .await?;
        Ok(tx.filter(|tx| tx.hash() == hash))
    }

    /// Answers a call that only a pool can; `None` for any other.
    pub(super) async fn relay(
        &self,
        rpc: &RpcCall,
        method: &str,
        params: &Params<'_>,
    ) -> Option<Answer> {
        let max_bytes = match routing(method)? {
            Routing::Pool | Routing::PoolOfAccount if method != "txpool_status" => {
                MAX_FORWARDED_BYTES
            }
            _ if matches!(
                method,
                "txpool_status" | "txpool_dropped" | "txpool_waiting" | "axolotl_approveChange"
            ) =>
            {
                SMALL_BYTES
            }
            _ => return None,
        };
        let relayed = async {
            let values = params.values()?;
            let result: Box<RawValue> =
                ask(&*self.upstream, method, json!(values), max_bytes).await?;
            rpc.json(&result)
        };
        Some(relayed.await)
    }
}

/// Returns a transaction that waits in the pool: this node's, or else its upstream's.
pub(super) async fn pooled(rpc: &RpcCall, hash: B256) -> Result<Option<Tx>, RpcError> {
    match &rpc.forwarder {
        None => Ok(rpc.context.txpool.get(&hash)),
        Some(forwarder) => forwarder.pending_transaction(rpc, hash).await,
    }
}

/// Returns the next nonce of an account, if that pool knows it.
pub(super) async fn pending_nonce(
    rpc: &RpcCall,
    account: Address,
) -> Result<Option<u64>, RpcError> {
    match &rpc.forwarder {
        None => Ok(rpc.context.txpool.pending_nonce(&account)),
        Some(forwarder) => forwarder.pending_nonce(account).await.map(Some),
    }
}

/// Returns the transactions that enter that pool from now on.
pub(super) async fn new_transactions(rpc: &Rpc) -> Receiver<Tx> {
    match &rpc.forwarder {
        None => rpc.context.txpool.subscribe_new(),
        Some(forwarder) => forwarder.pending.subscribe().await,
    }
}
