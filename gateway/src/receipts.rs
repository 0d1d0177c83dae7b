//! Answers `eth_getTransactionReceipt` for transactions that were just sent here.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use axolotl_common::head_mark::HeadMark;
use tokio::time::{sleep, timeout_at};

use crate::{
    blocks::BlockReader,
    call::{Call, Kind},
    nonce_cache::NonceReads,
    relay::{Relay, Route},
    reply::Reply,
};

/// A receipt that is asked for soon after its transaction is waited for until the transaction has this age: clients that
/// are answered "not yet" ask again only after seconds (ethers: 4 s).
const RECEIPT_WAIT: Duration = Duration::from_secs(1);

/// Waits for receipts, and holds them back from clients with a cached nonce.
pub(crate) struct Receipts {
    blocks: Arc<BlockReader>,
    /// `None` where receipts are neither waited for nor held back.
    nonce_reads: Option<Mutex<NonceReads>>,
}

impl Receipts {
    /// `delay` is how long clients cache a nonce.
    pub(crate) fn new(blocks: Arc<BlockReader>, delay: Duration) -> Self {
        let nonce_reads = (!delay.is_zero()).then(|| Mutex::new(NonceReads::new(delay)));
        Self {
            blocks,
            nonce_reads,
        }
    }

    fn nonce_reads(&self) -> Option<MutexGuard<'_, NonceReads>> {
        let reads = self.nonce_reads.as_ref()?.lock();
        Some(reads.unwrap_or_else(PoisonError::into_inner))
    }

    /// Records which nonces a client with a cache reads. Its send restarts the delay: ethers reads the block number beside
    /// it, and would count no confirmation with that in its cache.
    pub(crate) fn note_nonce_reads(&self, calls: &[Call]) {
        for call in calls {
            let (account, is_read) = match (&call.kind, call.nonce_account()) {
                (Kind::Send(sent), _) => (sent.sender, false),
                (_, Some(account)) => (account, true),
                (_, None) => continue,
            };
            let now = Instant::now();
            if let Some(mut reads) = self.nonce_reads()
                && (is_read || !reads.cached_for(now, &account).is_zero())
            {
                reads.insert(now, account);
            }
        }
    }

    /// Returns when a recent transaction was sent, and how much longer its sender's nonce may be cached.
    fn recent(&self, relay: &Relay, hash: &B256) -> Option<(Instant, Duration)> {
        let now = Instant::now();
        let (sender, sent_at) = {
            let sent = relay.sent();
            sent.sender(now, hash).zip(sent.sent_at(now, hash))?
        };
        Some((sent_at, self.nonce_reads()?.cached_for(now, &sender)))
    }

    /// Answers a call for the receipt of the transaction with this hash.
    pub(crate) async fn answer(
        &self,
        relay: &Relay,
        call: &Call,
        hash: &B256,
        may_cache_nonces: bool,
        seen: &HeadMark,
    ) -> Reply {
        let Some((sent_at, cached_for)) = self.recent(relay, hash) else {
            return relay.relay(&call.text, &Route::Read, seen).await;
        };
        if may_cache_nonces && !cached_for.is_zero() {
            sleep(cached_for).await;
        }
        let deadline = sent_at + RECEIPT_WAIT;
        // Followed before the first read, so that no block is missed.
        let mut heads = self.blocks.follow_head();
        loop {
            let shown = *heads.borrow_and_update();
            let head = if shown.reaches(seen) { shown } else { *seen };
            let reply = relay.relay(&call.text, &Route::Read, &head).await;
            if !reply.is_null() || Instant::now() >= deadline {
                return reply;
            }
            let _ = timeout_at(deadline.into(), heads.changed()).await;
        }
    }
}
