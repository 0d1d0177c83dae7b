//! Resubmits what a failed node has acknowledged to other nodes.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    time::Duration,
};

use alloy_primitives::Address;
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::reasons::FULL;
use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use super::{Relay, is_refused_for, is_send_left_to_others};
use crate::nodes::Node;

/// How many senders have their transactions resubmitted concurrently.
const MAX_CONCURRENT_SENDERS: usize = 16;
/// The time limit of one attempt. Requests for nonces wait for the first attempt, and the next node
/// may hang as well.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between attempts. It is shorter than a block, so that an attempt finds the room that
/// each block frees in the pool.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long attempts continue. Afterwards, the transactions are left to the journal of the failed
/// node.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Calls by sender and nonce.
type Backlog = BTreeMap<Address, BTreeMap<u64, Bytes>>;

/// For each sender, the number of backlogs that it is in.
#[derive(Default)]
pub(super) struct Resubmissions(Mutex<HashMap<Address, usize>>);

impl Resubmissions {
    fn counts(&self) -> MutexGuard<'_, HashMap<Address, usize>> {
        self.0.lock()
    }

    /// Returns whether the sender has acknowledged transactions that may be in no pool.
    pub(super) fn has(&self, sender: &Address) -> bool {
        self.counts().contains_key(sender)
    }

    fn begin(&self, sender: Address) {
        *self.counts().entry(sender).or_default() += 1;
    }

    fn end(&self, sender: Address) {
        if let Entry::Occupied(mut count) = self.counts().entry(sender) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Makes one attempt, and continues in the background with the transactions that no node took.
pub(super) async fn start(relay: &Relay, failed: &Node, mut backlog: Backlog) {
    for sender in backlog.keys() {
        relay.resubmissions.begin(*sender);
    }
    attempt(relay, &mut backlog).await;

    let relay = relay.clone();
    let node = failed.endpoints.name.clone();
    tokio::spawn(async move {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while !backlog.is_empty() {
            if Instant::now() >= deadline {
                tracing::warn!(%node, "some of its transactions are waiting for it to return");
                for sender in backlog.keys() {
                    relay.resubmissions.end(*sender);
                }
                return;
            }
            sleep(RETRY_INTERVAL).await;
            attempt(&relay, &mut backlog).await;
        }
    });
}

/// Resubmits as much of the backlog as nodes take, and removes the senders that are done.
async fn attempt(relay: &Relay, backlog: &mut Backlog) {
    let mut sends = Vec::new();
    for (sender, calls) in backlog.iter_mut() {
        sends.push(send_in_order(relay, *sender, calls));
    }
    let all_sends = stream::iter(sends)
        .buffer_unordered(MAX_CONCURRENT_SENDERS)
        .count();

    // A timeout loses nothing: the calls that were not sent are still in the backlog.
    let _ = timeout(ATTEMPT_TIMEOUT, all_sends).await;

    for (sender, _) in backlog.extract_if(.., |_, calls| calls.is_empty()) {
        relay.resubmissions.end(sender);
    }
}

/// Sends a sender's calls in nonce order. Stops at the first call that no node takes, because a
/// busy node refuses the transactions after a nonce gap.
async fn send_in_order(relay: &Relay, sender: Address, calls: &mut BTreeMap<u64, Bytes>) {
    while let Some(first) = calls.first_entry()
        && send(relay, sender, first.get()).await
    {
        first.remove();
    }
}

/// Returns whether a node has the transaction now, or says that no block can hold it any more.
async fn send(relay: &Relay, sender: Address, call: &Bytes) -> bool {
    for node in relay.nodes.for_account(&sender) {
        if let Ok(reply) = relay.call(&node, call, &HeadMark::default()).await
            && !is_send_left_to_others(&reply)
        {
            return !is_refused_for(&reply, &[FULL]);
        }
    }
    false
}
