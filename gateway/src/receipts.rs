//! Waits for the receipts of transactions that were just sent here.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    error::RpcError,
    params::{Data, FeeHistoryBlockCount},
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tokio::time::{sleep, timeout_at};

use crate::{
    admission,
    blocks::BlockReader,
    call::{CallKind, ClientCall, TransactionIdentity, request},
    lookups,
    nonce_cache::NonceReads,
    relay::{NodeSelection, Relay},
    reply::{Refused, Reply},
    submit::Submission,
};

/// A call for a receipt waits until the transaction is this old, rather than return `null`. Clients
/// that get `null` ask again only after seconds (ethers: 4 s).
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long `eth_sendRawTransactionSync` waits by default, as at a node with default settings.
const SYNC_TIMEOUT: Duration = Duration::from_millis(4_500);
/// The longest wait that a client can ask for: a node's time for a whole request.
const MAX_SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for receipts, and holds them back from clients with a cached nonce.
pub(crate) struct ReceiptWaiter {
    block_reader: Arc<BlockReader>,
    /// `None` where receipts are neither waited for nor held back.
    nonce_reads: Option<Mutex<NonceReads>>,
}

impl ReceiptWaiter {
    /// Creates the handler of receipts. `delay` is how long clients cache a nonce.
    pub(crate) fn new(blocks: Arc<BlockReader>, delay: Duration) -> Self {
        let nonce_reads = (!delay.is_zero()).then(|| Mutex::new(NonceReads::new(delay)));
        Self {
            block_reader: blocks,
            nonce_reads,
        }
    }

    fn nonce_reads(&self) -> Option<MutexGuard<'_, NonceReads>> {
        Some(self.nonce_reads.as_ref()?.lock())
    }

    /// Records which nonces a client with a cache reads. A send during the delay restarts the
    /// delay: ethers reads the block number along with the send, and would count no confirmation
    /// while that number is in its cache.
    pub(crate) fn note_nonce_reads(&self, calls: &[ClientCall]) {
        for call in calls {
            let (account, is_read) = match (&call.kind, call.nonce_account()) {
                (CallKind::Send(sent), _) => (sent.sender, false),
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

    /// Returns when a recent transaction was sent, and how much longer its sender's nonce may be
    /// cached.
    fn recent(&self, relay: &Relay, hash: &B256) -> Option<(Instant, Duration)> {
        let now = Instant::now();
        let (sender, sent_at) = relay.sent().origin(now, hash)?;
        Some((sent_at, self.nonce_reads()?.cached_for(now, &sender)))
    }

    /// Returns whether a call for this receipt may be held back, or wait for a block.
    pub(crate) fn is_awaited(&self, relay: &Relay, hash: &B256) -> bool {
        self.recent(relay, hash).is_some()
    }

    /// Answers a call for the receipt of the transaction with this hash.
    pub(crate) async fn answer(
        &self,
        relay: &Relay,
        call: &ClientCall,
        hash: &B256,
        may_cache_nonces: bool,
        seen: &HeadMark,
    ) -> Reply {
        let Some((sent_at, cached_for)) = self.recent(relay, hash) else {
            return lookups::answer(relay, call, &NodeSelection::Read, seen).await;
        };

        // Hold the receipt back until the client's cached nonce has expired.
        if may_cache_nonces && !cached_for.is_zero() {
            sleep(cached_for).await;
        }

        let deadline = sent_at + RECEIPT_TIMEOUT;
        let is_answer = |reply: &Reply| !reply.is_null();
        self.read_until(relay, &call.raw_json, seen, deadline, is_answer)
            .await
    }

    /// Answers `eth_sendRawTransactionSync` with a plain send and reads, so that each step can fail
    /// over.
    pub(crate) async fn send_and_wait(
        &self,
        relay: &Relay,
        call: &ClientCall,
        sent: &TransactionIdentity,
        seen: &HeadMark,
    ) -> Result<Reply, Refused> {
        let params = call.positional()?;
        params.at_most(2)?;
        let Data(raw) = params.required(0)?;
        let max_wait = match params.optional(1)? {
            None | Some(FeeHistoryBlockCount(0)) => SYNC_TIMEOUT,
            Some(FeeHistoryBlockCount(ms)) => Duration::from_millis(ms).min(MAX_SYNC_TIMEOUT),
        };
        let id = call.id.as_deref().unwrap_or("null");
        let deadline = Instant::now() + max_wait;

        let text = request(id, "eth_sendRawTransaction", &json!([raw]));
        let submission = Submission::new(
            relay,
            Some(id),
            &text,
            sent,
            call.in_flight_ticket.as_deref(),
        );
        let reply = submission.send(seen, false).await;
        admission::settle(call, &reply);
        reply.successful()?;

        let read = request(id, "eth_getTransactionReceipt", &json!([sent.hash]));
        // The transaction is accepted: a failed read must not look like a refusal.
        let is_receipt = |reply: &Reply| {
            reply.status.is_success() && !reply.is_null() && reply.refusal().is_none()
        };
        let reply = self
            .read_until(relay, &read, seen, deadline, is_receipt)
            .await;

        if is_receipt(&reply) {
            Ok(reply)
        } else {
            Err(RpcError::not_mined(sent.hash, max_wait).into())
        }
    }

    /// Repeats a read at each new head until `is_done` or the deadline. Returns the last reply.
    async fn read_until(
        &self,
        relay: &Relay,
        read: &Bytes,
        seen: &HeadMark,
        deadline: Instant,
        is_done: impl Fn(&Reply) -> bool,
    ) -> Reply {
        // Subscribe to heads before the first read, so that no block is missed.
        let mut heads = self.block_reader.follow_head();
        loop {
            let shown = *heads.borrow_and_update();
            let head = if shown.reaches(seen) { shown } else { *seen };
            let reply = relay.relay(read, &NodeSelection::Read, &head).await;
            if is_done(&reply) || Instant::now() >= deadline {
                return reply;
            }
            let _ = timeout_at(deadline.into(), heads.changed()).await;
        }
    }
}
