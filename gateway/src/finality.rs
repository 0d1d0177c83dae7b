//! Holds back the answer to a send until its transaction is final (`WAIT_FOR_FINALITY`).
//!
//! Test suites that were written for an instant miner read right after a send. The reads of this
//! wait raise the head that the gateway has shown, so no later read is answered from an older one.

use std::{sync::Arc, time::Duration};

use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::{
    blocks::BlockReader,
    call::TransactionIdentity,
    relay::{NodeSelection, Relay},
    reply::{Reply, quantity},
};

/// Longest wait, which outlasts the recovery of a quorum. After it, the client still gets the hash:
/// the transaction is accepted, and an error would make the client pay twice.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// The reasons of `txpool_waiting` that resolve by themselves.
const TRANSIENT_REASONS: [&str; 2] = ["next_in_line", "slow_execution"];

/// Waits for accepted transactions.
pub(crate) struct FinalityWait {
    block_reader: Arc<BlockReader>,
}

impl FinalityWait {
    pub(crate) fn new(blocks: Arc<BlockReader>) -> Self {
        Self {
            block_reader: blocks,
        }
    }

    /// Waits for each accepted transaction, and then stamps its reply with the newest head.
    pub(crate) async fn hold_back(
        &self,
        relay: &Relay,
        sends: Vec<(&TransactionIdentity, &mut Reply)>,
    ) {
        let deadline = Instant::now() + MAX_WAIT;

        for (sent, reply) in sends {
            if reply.status.is_success() && reply.refusal().is_none() {
                let _ = timeout_at(deadline, self.wait_for(relay, sent)).await;
                reply.head_when_answered = Some(relay.nodes.shown());
            }
        }
    }

    /// Returns once a block has used the transaction's nonce, or none will soon.
    async fn wait_for(&self, relay: &Relay, sent: &TransactionIdentity) {
        // Subscribe before the first read, so that no block is missed.
        let mut heads = self.block_reader.follow_head();

        loop {
            heads.mark_unchanged();

            // Read the nonce last. A transaction that was just mined can look stuck, and reading
            // the nonce then advances the gateway's head to the block with that transaction.
            let is_stuck = is_stuck(relay, sent).await;
            let is_final = is_nonce_used(relay, sent).await;
            if is_stuck || is_final || heads.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Returns whether a block has the transaction, or one that replaced it.
async fn is_nonce_used(relay: &Relay, sent: &TransactionIdentity) -> bool {
    let params = json!([sent.sender, "latest"]);
    let read = relay.ask("eth_getTransactionCount", &params);

    let next_nonce = read.await.ok().as_ref().and_then(quantity);
    next_nonce.is_some_and(|next| next > sent.nonce)
}

/// Returns whether the sender's node has dropped the transaction, or cannot mine it yet. A node
/// that merely lacks the transaction has just taken over the sender, and the gateway is about to
/// resubmit the transaction there.
async fn is_stuck(relay: &Relay, sent: &TransactionIdentity) -> bool {
    let params = json!([sent.hash]);
    let route = NodeSelection::Account(sent.sender);
    let ask = async |method: &str| {
        let head = relay.nodes.shown();
        let answer = relay.ask_at(method, &params, &route, &head).await;
        answer.unwrap_or_default()
    };

    match ask("txpool_waiting").await["reason"].as_str() {
        Some(reason) => !TRANSIENT_REASONS.contains(&reason),
        None => !ask("txpool_dropped").await.is_null(),
    }
}
