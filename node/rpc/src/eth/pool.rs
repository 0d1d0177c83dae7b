//! The transaction pool (`txpool_*`, `axolotl_poolTransactions`).

use std::collections::BTreeMap;

use alloy_consensus::Transaction as _;
use alloy_primitives::{Address, B256, U64};
use alloy_rpc_types_eth::Transaction;
use axolotl_ledger::Tx;
use axolotl_txpool::{SenderContent, WaitReason};
use serde::{Serialize, Serializer};

use super::fees::next_block_base_fee;
use crate::{Answer, call::RpcCall, convert};

/// The two sections into which geth divides the pool.
#[derive(Serialize)]
struct PoolSections<T> {
    pending: T,
    queued: T,
}

/// How a transaction is shown.
#[derive(Clone, Copy)]
pub(crate) enum TransactionFormat {
    /// As an object with all fields.
    Full,
    /// As one human-readable line.
    Summary,
}

/// Transactions of a sender by nonce, converted one at a time while they are serialized.
struct TransactionsByNonce<'a>(&'a [Tx], TransactionFormat);

impl Serialize for TransactionsByNonce<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(txs, format) = *self;
        match format {
            TransactionFormat::Full => {
                serializer.collect_map(txs.iter().map(|tx| (tx.nonce(), convert::pending(tx))))
            }
            TransactionFormat::Summary => {
                serializer.collect_map(txs.iter().map(|tx| (tx.nonce(), summary_line(tx))))
            }
        }
    }
}

fn summary_line(tx: &Tx) -> String {
    let to = match tx.envelope().to() {
        Some(to) => to.to_string(),
        None => "contract creation".to_owned(),
    };
    let value = tx.value();
    let gas = tx.gas_limit();
    let price = tx.max_fee_per_gas();
    format!("{to}: {value} wei + {gas} gas × {price} wei")
}

/// Returns one section of the pool, keyed by checksummed sender address and then by nonce.
fn by_sender<'a>(
    senders: &'a [SenderContent],
    section: fn(&SenderContent) -> &[Tx],
    format: TransactionFormat,
) -> BTreeMap<String, TransactionsByNonce<'a>> {
    senders
        .iter()
        .filter(|content| !section(content).is_empty())
        .map(|content| {
            (
                content.sender.to_string(),
                TransactionsByNonce(section(content), format),
            )
        })
        .collect()
}

/// Answers `txpool_content` and `txpool_inspect` with the whole pool.
pub(crate) fn content(rpc: &RpcCall, format: TransactionFormat) -> Answer {
    let all = rpc.context.txpool.content();
    rpc.json(&PoolSections {
        pending: by_sender(&all, |sender| &sender.pending, format),
        queued: by_sender(&all, |sender| &sender.queued, format),
    })
}

/// Answers `txpool_contentFrom` with the transactions of one sender.
pub(crate) fn content_from(rpc: &RpcCall, address: &Address) -> Answer {
    let all = rpc.context.txpool.content();
    let found = all.iter().find(|content| content.sender == *address);
    let (pending, queued): (&[Tx], &[Tx]) = match found {
        Some(content) => (&content.pending, &content.queued),
        None => (&[], &[]),
    };
    rpc.json(&PoolSections {
        pending: TransactionsByNonce(pending, TransactionFormat::Full),
        queued: TransactionsByNonce(queued, TransactionFormat::Full),
    })
}

/// Answers `txpool_besuPendingTransactions` with the first transactions, ordered by sender and
/// nonce. As in Besu, queued transactions are included.
pub(crate) fn list(rpc: &RpcCall, limit: u64) -> Answer {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let txs = rpc.context.txpool.starting_at(Address::ZERO, 0, limit);
    rpc.json(&convert::PendingTransactionsJson(&txs))
}

/// Why a transaction left the pool without being included in a block.
#[derive(Serialize)]
struct DropNotice {
    reason: &'static str,
    message: String,
}

/// Answers `txpool_dropped` with the reason why this node's pool dropped a transaction, or with
/// `null` if the pool did not drop it or has forgotten it.
pub(crate) fn dropped(rpc: &RpcCall, hash: &B256) -> Answer {
    let reason = rpc.context.txpool.dropped(hash);
    rpc.json(&reason.map(|reason| DropNotice {
        reason: reason.code(),
        message: reason.to_string(),
    }))
}

/// Answers `txpool_status`.
pub(crate) fn status(rpc: &RpcCall) -> Answer {
    let stats = rpc.context.txpool.stats();
    rpc.json(&PoolSections {
        pending: U64::from(stats.executable_count),
        queued: U64::from(stats.transaction_count - stats.executable_count),
    })
}

/// A page of the pool.
#[derive(Serialize)]
struct PoolPage {
    total: U64,
    transactions: Vec<WaitingTransaction>,
}

#[derive(Serialize)]
struct WaitingTransaction {
    transaction: Transaction,
    #[serde(flatten)]
    wait_status: WaitStatus,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WaitStatus {
    status: &'static str,
    reason: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expected_nonce: Option<U64>,
}

impl From<WaitReason> for WaitStatus {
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

/// Answers `txpool_waiting` with the reason why a transaction waits, or with `null` if it is not in
/// this node's pool.
pub(crate) fn waiting(rpc: &RpcCall, hash: &B256) -> Answer {
    let base_fee = next_block_base_fee(rpc, &rpc.chain().head());
    let reason = rpc.context.txpool.wait_reason(hash, base_fee);
    rpc.json(&reason.map(WaitStatus::from))
}

/// Answers `axolotl_poolTransactions` with a page of the pool, and why each transaction waits.
pub(crate) fn page(rpc: &RpcCall, offset: u64, limit: usize) -> Answer {
    let offset = usize::try_from(offset).unwrap_or(usize::MAX);
    let base_fee = next_block_base_fee(rpc, &rpc.chain().head());
    let found = rpc.context.txpool.waiting(offset, limit, base_fee);
    let transactions = found
        .transactions
        .iter()
        .map(|(tx, reason)| WaitingTransaction {
            transaction: convert::pending(tx),
            wait_status: WaitStatus::from(*reason),
        });
    rpc.json(&PoolPage {
        total: U64::from(found.total_in_pool),
        transactions: transactions.collect(),
    })
}
