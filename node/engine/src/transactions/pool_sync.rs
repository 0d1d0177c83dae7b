//! Copies the pool of a peer, a page at a time.
//!
//! Gossip is judged by the state that a node has when it arrives, so a node that is syncing discards most of it. Here the receiver
//! chooses the time, and knows when it has everything.

use std::time::Duration;

use alloy_primitives::{Bytes, keccak256};
use alloy_rlp::{RlpDecodable, RlpEncodable};
use axolotl_common::{PublicKey, limits::MAX_MAX_TRANSACTION_BYTES};
use axolotl_network::{BlocksReply, Fault};
use axolotl_txpool::DropReason;
use tokio::time::{error::Elapsed, timeout};

use super::{Content, Transactions};
use crate::sync::{SourceError, of_peer, repeat_declined};

/// Most transactions in a page.
const PAGE_COUNT: usize = 1_024;
/// Most bytes of them.
const PAGE_BYTES: usize = 512 << 10;
const _: () = assert!(MAX_MAX_TRANSACTION_BYTES as usize <= PAGE_BYTES);
/// Time for a page to arrive, and for this node to reach the peer's head.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a whole pool. A full one takes a second or two; a peer must not keep this node unready with endless pages.
const POOL_TIMEOUT: Duration = Duration::from_secs(20);

/// A request: where the page begins, in the order of senders and nonces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, RlpEncodable, RlpDecodable)]
struct Cursor {
    sender: [u8; 20],
    nonce: u64,
}

/// An answer.
#[derive(Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
#[rlp(trailing)]
struct Page {
    /// The peer's head, whose state admits the transactions.
    height: u64,
    transactions: Vec<Bytes>,
    next: Option<Cursor>,
}

/// Why a pool was not copied to its end.
#[derive(Debug, thiserror::Error)]
pub enum PoolSyncError {
    /// A request failed.
    #[error(transparent)]
    Request(#[from] SourceError),
    /// The peer is slow, or far ahead.
    #[error("timed out")]
    Timeout(#[from] Elapsed),
    /// The peer sent something else.
    #[error("the answer is not a page of transactions")]
    Malformed,
    /// This node is shutting down.
    #[error("this node is stopping")]
    Stopping,
}

/// Answers a peer's request for a page.
pub fn serve(handle: &Transactions, request: &[u8], reply: BlocksReply) {
    let page = alloy_rlp::decode_exact(request)
        .ok()
        .map(|cursor| page_at(handle, cursor));
    reply.send_items(page.map(|page| Bytes::from(alloy_rlp::encode(page))));
}

fn page_at(handle: &Transactions, Cursor { sender, nonce }: Cursor) -> Page {
    let found = handle
        .txpool
        .starting_at(sender.into(), nonce, PAGE_COUNT + 1);
    let mut bytes = 0;
    let fitting = found.iter().take(PAGE_COUNT).take_while(|tx| {
        bytes += tx.raw().len();
        bytes <= PAGE_BYTES
    });
    let transactions: Vec<Bytes> = fitting.map(|tx| tx.raw().clone()).collect();
    Page {
        height: handle.chain.head().header.number,
        next: found.get(transactions.len()).map(|tx| Cursor {
            sender: tx.sender().into_array(),
            nonce: tx.nonce(),
        }),
        transactions,
    }
}

/// Adds a peer's transactions to the pool. If the peer `is_leaving`, this node reminds leaders of the new ones in its place.
///
/// # Errors
/// When the copy is incomplete. What has arrived stays.
pub async fn copy(
    handle: &Transactions,
    peer: PublicKey,
    is_leaving: bool,
) -> Result<(), PoolSyncError> {
    let all = async {
        let mut next = Some(Cursor::default());
        while let Some(cursor) = next {
            let Some(page) = timeout(PAGE_TIMEOUT, fetch(handle, peer, cursor)).await?? else {
                break;
            };
            next = page.next;
            let handle = handle.clone();
            let taken =
                tokio::task::spawn_blocking(move || take(&handle, page.transactions, is_leaving));
            taken.await.map_err(|_| PoolSyncError::Stopping)??;
        }
        Ok(())
    };
    let outcome = timeout(POOL_TIMEOUT, all).await?;
    if matches!(outcome, Err(PoolSyncError::Malformed)) {
        handle.network.report(peer, Fault::InvalidMessage);
    }
    outcome
}

/// Returns a page once this node has the state to judge it by; `None` when the peer's release serves none.
async fn fetch(
    handle: &Transactions,
    peer: PublicKey,
    cursor: Cursor,
) -> Result<Option<Page>, PoolSyncError> {
    let request = alloy_rlp::encode(cursor);
    let Some(answer) =
        repeat_declined(|| of_peer(handle.network.request_pool(peer, &request))).await?
    else {
        return Ok(None);
    };
    let page = Some(answer).filter(|answer| answer.len() <= PAGE_BYTES + 8 * PAGE_COUNT);
    let page = page.and_then(|answer| alloy_rlp::decode_exact::<Page>(answer).ok());
    let page = page
        .filter(|page| page.transactions.len() <= PAGE_COUNT)
        .ok_or(PoolSyncError::Malformed)?;
    if !page.transactions.is_empty() {
        let mut heads = handle.chain.subscribe();
        heads
            .wait_for(|head| head.header.number >= page.height)
            .await
            .map_err(|_| PoolSyncError::Stopping)?;
    }
    Ok(Some(page))
}

fn take(handle: &Transactions, mut batch: Vec<Bytes>, adopts: bool) -> Result<(), PoolSyncError> {
    // Otherwise nodes would keep handing each other what has expired.
    batch.retain(|raw| {
        !matches!(
            handle.txpool.dropped(&keccak256(raw)),
            Some(DropReason::Expired | DropReason::GivenUp)
        )
    });
    match handle.take(&batch) {
        Content::Malformed => return Err(PoolSyncError::Malformed),
        Content::New(new) if adopts => {
            for hash in &new {
                handle.txpool.adopt(hash);
            }
        }
        Content::New(_) | Content::Known => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests;
