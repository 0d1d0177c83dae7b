//! Fetches the transaction pool of a peer, one page at a time, and serves this node's pool.
//!
//! A gossiped transaction is checked against the state that the receiver has at that moment, so a
//! node that is syncing discards most gossip. With pool sync, the receiver chooses when to fetch
//! the transactions, and knows when it has all of them.

use std::time::Duration;

use alloy_primitives::{Bytes, keccak256};
use alloy_rlp::{RlpDecodable, RlpEncodable};
use axolotl_common::{PublicKey, limits::MAX_MAX_TRANSACTION_BYTES};
use axolotl_network::{PeerFault, SyncReplyChannel};
use axolotl_txpool::DropReason;
use tokio::time::{error::Elapsed, timeout};

use super::{PeerBatchOutcome, TransactionGossip};
use crate::sync::{SourceError, into_source_future, retry_while_declined};

/// Limit on the transactions in a page.
const MAX_PAGE_TRANSACTIONS: usize = 1_024;
/// Limit on the total size of the transactions in a page.
const MAX_PAGE_BYTES: usize = 512 << 10;
const _: () = assert!(MAX_MAX_TRANSACTION_BYTES as usize <= MAX_PAGE_BYTES);
/// Limit on the size of an encoded page, which allows for the overhead of RLP.
const MAX_ENCODED_PAGE_BYTES: usize = MAX_PAGE_BYTES + 8 * MAX_PAGE_TRANSACTIONS;
/// Time allowed for a page to arrive, and for this node to reach the peer's head.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for a whole pool. A full pool takes a second or two. Without this limit, a peer
/// could keep this node unready by sending endless pages.
const POOL_TIMEOUT: Duration = Duration::from_secs(20);

/// A request for the page that starts at this sender and nonce. Pages are sorted by both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, RlpEncodable, RlpDecodable)]
struct PoolPageCursor {
    sender: [u8; 20],
    nonce: u64,
}

/// A part of a peer's pool, sent in answer to a [`PoolPageCursor`].
#[derive(Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
#[rlp(trailing)]
struct PoolPage {
    /// Height of the peer's head, whose state allows the transactions.
    head_height: u64,
    transactions: Vec<Bytes>,
    /// Where the next page starts. `None` on the last page.
    next_cursor: Option<PoolPageCursor>,
}

/// The reason why a peer's pool was not fetched completely.
#[derive(Debug, thiserror::Error)]
pub enum PoolSyncError {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] SourceError),
    /// The peer is slow, or its head is too far ahead for this node to reach in time.
    #[error("timed out")]
    Timeout(#[from] Elapsed),
    /// The answer is not a valid page, or has a malformed transaction.
    #[error("the answer is not a page of transactions")]
    Malformed,
    /// This node is shutting down.
    #[error("this node is stopping")]
    Stopping,
}

/// Answers a peer's request for a page. A malformed request gets an empty answer.
pub fn serve(handle: &TransactionGossip, request: &[u8], reply: SyncReplyChannel) {
    let page = alloy_rlp::decode_exact(request)
        .ok()
        .map(|cursor| page_at(handle, cursor));
    reply.send_items(page.map(|page| Bytes::from(alloy_rlp::encode(page))));
}

/// Returns the page of this node's pool that starts at a cursor.
fn page_at(
    handle: &TransactionGossip,
    PoolPageCursor { sender, nonce }: PoolPageCursor,
) -> PoolPage {
    // Read one more transaction than fits, to learn where the next page starts.
    let candidates = handle
        .txpool
        .starting_at(sender.into(), nonce, MAX_PAGE_TRANSACTIONS + 1);

    let mut transactions = Vec::new();
    let mut page_bytes = 0;
    for tx in candidates.iter().take(MAX_PAGE_TRANSACTIONS) {
        page_bytes += tx.raw().len();
        if page_bytes > MAX_PAGE_BYTES {
            break;
        }
        transactions.push(tx.raw().clone());
    }

    let first_left_out = candidates.get(transactions.len());
    PoolPage {
        head_height: handle.chain.head().header.number,
        transactions,
        next_cursor: first_left_out.map(|tx| PoolPageCursor {
            sender: tx.sender().into_array(),
            nonce: tx.nonce(),
        }),
    }
}

/// Fetches a peer's transactions, and adds them to the pool.
///
/// If the peer is leaving, this node takes over the peer's duty to remind leaders of the
/// transactions that are new to this node.
///
/// # Errors
/// If the pool was not fetched completely. The transactions that have arrived stay in the pool.
pub async fn fetch_pool(
    handle: &TransactionGossip,
    peer: PublicKey,
    is_peer_leaving: bool,
) -> Result<(), PoolSyncError> {
    let all_pages = fetch_all_pages(handle, peer, is_peer_leaving);
    let result = timeout(POOL_TIMEOUT, all_pages).await?;

    if matches!(result, Err(PoolSyncError::Malformed)) {
        handle.network.report(peer, PeerFault::InvalidMessage);
    }
    result
}

/// Fetches one page after another, and adds each to the pool.
async fn fetch_all_pages(
    handle: &TransactionGossip,
    peer: PublicKey,
    is_peer_leaving: bool,
) -> Result<(), PoolSyncError> {
    let mut next_cursor = Some(PoolPageCursor::default());
    while let Some(cursor) = next_cursor {
        let page = timeout(PAGE_TIMEOUT, fetch_page(handle, peer, cursor)).await??;
        next_cursor = page.next_cursor;

        let handle = handle.clone();
        let add_task = tokio::task::spawn_blocking(move || {
            add_page_to_pool(&handle, page.transactions, is_peer_leaving)
        });
        add_task.await.map_err(|_| PoolSyncError::Stopping)??;
    }
    Ok(())
}

/// Fetches a page, and waits until this node has the state against which to check the page.
async fn fetch_page(
    handle: &TransactionGossip,
    peer: PublicKey,
    cursor: PoolPageCursor,
) -> Result<PoolPage, PoolSyncError> {
    let request = alloy_rlp::encode(cursor);
    let answer =
        retry_while_declined(|| into_source_future(handle.network.request_pool(peer, &request)))
            .await?;
    let page = decode_page(&answer).ok_or(PoolSyncError::Malformed)?;

    // Wait until this node's chain has reached the peer's height. Checked against an older state,
    // valid transactions could be refused.
    if !page.transactions.is_empty() {
        let mut heads = handle.chain.subscribe();
        heads
            .wait_for(|head| head.header.number >= page.head_height)
            .await
            .map_err(|_| PoolSyncError::Stopping)?;
    }
    Ok(page)
}

/// Decodes a page. Returns `None` if it is malformed or exceeds a limit.
fn decode_page(encoded: &[u8]) -> Option<PoolPage> {
    if encoded.len() > MAX_ENCODED_PAGE_BYTES {
        return None;
    }
    let page: PoolPage = alloy_rlp::decode_exact(encoded).ok()?;
    (page.transactions.len() <= MAX_PAGE_TRANSACTIONS).then_some(page)
}

/// Adds the transactions of a page to the pool. If the peer is leaving, the new ones are treated as
/// if this node's own clients had submitted them.
fn add_page_to_pool(
    handle: &TransactionGossip,
    mut transactions: Vec<Bytes>,
    is_peer_leaving: bool,
) -> Result<(), PoolSyncError> {
    // Skip the transactions that this pool has dropped for waiting too long. Otherwise nodes would
    // keep passing them back to each other.
    transactions.retain(|raw| {
        !matches!(
            handle.txpool.dropped(&keccak256(raw)),
            Some(DropReason::Expired | DropReason::GivenUp)
        )
    });

    match handle.add_batch_to_pool(&transactions) {
        PeerBatchOutcome::Malformed => return Err(PoolSyncError::Malformed),
        PeerBatchOutcome::Added(new_hashes) if is_peer_leaving => {
            for hash in &new_hashes {
                handle.txpool.adopt(hash);
            }
        }
        PeerBatchOutcome::Added(_) | PeerBatchOutcome::NothingNew => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests;
