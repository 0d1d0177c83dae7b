//! The transaction pool (`txpool_*`, `axolotl_poolTransactions`).

use std::collections::BTreeMap;

use alloy_consensus::Transaction as _;
use alloy_primitives::{Address, B256, U64};
use alloy_rpc_types_eth::Transaction;
use axolotl_ledger::Tx;
use axolotl_txpool::{SenderContent, WaitReason};
use serde::{Serialize, Serializer};

use super::fees::next_fee;
use crate::{Answer, call::RpcCall, convert};

/// The two parts of the pool in geth's form.
#[derive(Serialize)]
struct Parts<T> {
    pending: T,
    queued: T,
}

/// How a transaction is shown.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    /// Whole.
    Whole,
    /// As a line for people.
    Line,
}

/// Transactions of a sender by nonce, made one by one while they are written.
struct ByNonce<'a>(&'a [Tx], Form);

impl Serialize for ByNonce<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(txs, form) = *self;
        match form {
            Form::Whole => {
                serializer.collect_map(txs.iter().map(|tx| (tx.nonce(), convert::pending(tx))))
            }
            Form::Line => serializer.collect_map(txs.iter().map(|tx| (tx.nonce(), line(tx)))),
        }
    }
}

fn line(tx: &Tx) -> String {
    let to = match tx.envelope().to() {
        Some(to) => to.to_string(),
        None => "contract creation".to_owned(),
    };
    let (value, gas, price) = (tx.value(), tx.gas_limit(), tx.max_fee_per_gas());
    format!("{to}: {value} wei + {gas} gas × {price} wei")
}

/// One part of the pool by sender, with checksums, and nonce.
fn by_sender<'a>(
    all: &'a [SenderContent],
    part: fn(&SenderContent) -> &[Tx],
    form: Form,
) -> BTreeMap<String, ByNonce<'a>> {
    let senders = all.iter().filter(|sender| !part(sender).is_empty());
    senders
        .map(|content| (content.sender.to_string(), ByNonce(part(content), form)))
        .collect()
}

/// `txpool_content`, `txpool_inspect`: everything.
pub(crate) fn content(rpc: &RpcCall, form: Form) -> Answer {
    let all = rpc.context.txpool.content();
    rpc.json(&Parts {
        pending: by_sender(&all, |sender| &sender.pending, form),
        queued: by_sender(&all, |sender| &sender.queued, form),
    })
}

/// `txpool_contentFrom`: that of one sender.
pub(crate) fn content_from(rpc: &RpcCall, address: &Address) -> Answer {
    let all = rpc.context.txpool.content();
    let found = all.iter().find(|content| content.sender == *address);
    let (pending, queued): (&[Tx], &[Tx]) = match found {
        Some(content) => (&content.pending, &content.queued),
        None => (&[], &[]),
    };
    rpc.json(&Parts {
        pending: ByNonce(pending, Form::Whole),
        queued: ByNonce(queued, Form::Whole),
    })
}

/// `txpool_besuPendingTransactions`: the first transactions by sender and nonce. As in Besu, queued ones count too.
pub(crate) fn list(rpc: &RpcCall, limit: u64) -> Answer {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let txs = rpc.context.txpool.starting_at(Address::ZERO, 0, limit);
    rpc.json(&convert::Pending(&txs))
}

/// A transaction that left the pool without a block.
#[derive(Serialize)]
struct Dropped {
    reason: &'static str,
    message: String,
}

/// `txpool_dropped`: why this node's pool dropped a transaction; `null` when it did not, or no longer remembers it.
pub(crate) fn dropped(rpc: &RpcCall, hash: &B256) -> Answer {
    let reason = rpc.context.txpool.dropped(hash);
    rpc.json(&reason.map(|reason| Dropped {
        reason: reason.code(),
        message: reason.to_string(),
    }))
}

/// `txpool_status`.
pub(crate) fn status(rpc: &RpcCall) -> Answer {
    let stats = rpc.context.txpool.stats();
    rpc.json(&Parts {
        pending: U64::from(stats.executable),
        queued: U64::from(stats.count - stats.executable),
    })
}

/// A page of the pool.
#[derive(Serialize)]
struct Page {
    total: U64,
    transactions: Vec<Waiting>,
}

#[derive(Serialize)]
struct Waiting {
    transaction: Transaction,
    #[serde(flatten)]
    why: WhyWaiting,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WhyWaiting {
    status: &'static str,
    reason: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expected_nonce: Option<U64>,
}

impl From<WaitReason> for WhyWaiting {
    fn from(reason: WaitReason) -> Self {
        Self {
            status: if reason.is_queued() {
                "queued"
            } else {
                "pending"
            },
            reason: reason.code(),
            expected_nonce: reason.awaited_nonce().map(U64::from),
        }
    }
}

/// `txpool_waiting`: why one transaction waits; `null` when it is not in this node's pool.
pub(crate) fn waiting(rpc: &RpcCall, hash: &B256) -> Answer {
    let base_fee = next_fee(rpc, &rpc.chain().head());
    let reason = rpc.context.txpool.wait_reason(hash, base_fee);
    rpc.json(&reason.map(WhyWaiting::from))
}

/// `axolotl_poolTransactions`: a part of the pool, with why each transaction waits.
pub(crate) fn page(rpc: &RpcCall, offset: u64, limit: usize) -> Answer {
    let offset = usize::try_from(offset).unwrap_or(usize::MAX);
    let base_fee = next_fee(rpc, &rpc.chain().head());
    let found = rpc.context.txpool.waiting(offset, limit, base_fee);
    let transactions = found.transactions.iter().map(|(tx, reason)| Waiting {
        transaction: convert::pending(tx),
        why: WhyWaiting::from(*reason),
    });
    rpc.json(&Page {
        total: U64::from(found.total),
        transactions: transactions.collect(),
    })
}
