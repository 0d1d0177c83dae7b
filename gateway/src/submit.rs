//! Submits transactions.

use std::time::Instant;

use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    error::RpcError,
    reasons::{ALREADY_KNOWN, FULL},
};
use bytes::Bytes;
use serde_json::json;

use crate::{
    call::TransactionIdentity,
    outbox,
    relay::{NodeSelection, Relay, RelayOutcome, is_send_left_to_others, is_unconfirmed},
    reply::{Reply, quantity},
    ticket::InFlightTicket,
};

/// One call that submits a transaction. Of several calls with the same transaction only the first
/// succeeds: a client counts each success as one payment.
pub(crate) struct Submission<'a> {
    relay: &'a Relay,
    call_id: Option<&'a str>,
    pub(crate) raw_json: &'a Bytes,
    pub(crate) transaction: &'a TransactionIdentity,
    in_flight_ticket: Option<&'a InFlightTicket>,
    /// The highest block before the first attempt.
    height_before_send: Option<u64>,
    /// Whether an earlier call had sent the transaction.
    was_sent_before: bool,
}

impl<'a> Submission<'a> {
    /// Begins a submission, before any node is called.
    pub(crate) fn new(
        relay: &'a Relay,
        id: Option<&'a str>,
        text: &'a Bytes,
        sent: &'a TransactionIdentity,
        ticket: Option<&'a InFlightTicket>,
    ) -> Self {
        let nodes = relay.nodes.all();
        let height_before_send = nodes.iter().map(|node| node.head().height()).max();
        let was_sent_before = relay.sent().sent_at(Instant::now(), &sent.hash).is_some();
        Self {
            relay,
            call_id: id,
            raw_json: text,
            transaction: sent,
            in_flight_ticket: ticket,
            height_before_send,
            was_sent_before,
        }
    }

    /// Sends the transaction to the node of its sender, or to the next one that takes it. The node
    /// must have reached `seen`, or it would check balance and nonce against an older state than
    /// the client has read. `may_have_arrived` says that an earlier attempt may have taken effect
    /// without a confirmation.
    pub(crate) async fn send(&self, seen: &HeadMark, may_have_arrived: bool) -> Reply {
        let relayed = self.relay_send(seen, may_have_arrived).await;
        if is_full(&relayed.reply) {
            return Box::pin(self.retry_for_pool_reserve(relayed, seen)).await;
        }
        self.settle(relayed).await
    }

    async fn relay_send(&self, seen: &HeadMark, may_have_arrived: bool) -> RelayOutcome {
        let route = NodeSelection::Send {
            sender: self.transaction.sender,
            may_share: outbox::fits(self.call_id, self.raw_json),
        };
        let mut relayed = self.relay.relay_to(self.raw_json, &route, seen).await;
        relayed.earlier_attempt_may_have_arrived |= may_have_arrived;
        relayed
    }

    /// Settles a transaction that found a pool full, after asking that node once more with the
    /// client's address. Requests are shared, so the node attributed the first attempt to the
    /// gateway. Under its own address, the client may get a place in the pool's reserve.
    pub(crate) async fn retry_for_pool_reserve(
        &self,
        full: RelayOutcome,
        seen: &HeadMark,
    ) -> Reply {
        // A local node knew the client at the first attempt.
        if self.relay.local_node.is_some() {
            return self.settle(full).await;
        }

        let client = self.in_flight_ticket.and_then(InFlightTicket::reserve_for);
        let Some((client, node)) = client.zip(full.answering_node.clone()) else {
            return self.settle(full).await;
        };

        let relay = self.relay;
        let may_have_arrived = full.earlier_attempt_may_have_arrived;
        let id = relay.request_id.as_ref();
        let relayed = match relay
            .client
            .call_for(client, &node, self.raw_json, seen, id)
            .await
        {
            Ok(reply) if is_send_left_to_others(&reply) => {
                self.relay_send(seen, may_have_arrived || is_unconfirmed(&reply))
                    .await
            }
            Ok(reply) => RelayOutcome { reply, ..full },
            Err(silence) => {
                self.relay_send(seen, may_have_arrived || silence.may_have_arrived())
                    .await
            }
        };
        self.settle(relayed).await
    }

    /// Turns a node's answer into the client's, and remembers an accepted transaction.
    pub(crate) async fn settle(&self, relayed: RelayOutcome) -> Reply {
        let RelayOutcome {
            reply,
            answering_node: node,
            earlier_attempt_may_have_arrived: may_have_arrived,
        } = relayed;
        let relay = self.relay;
        let id = self.call_id;
        let sent = self.transaction;
        let Some(node) = node.filter(|_| reply.status.is_success()) else {
            return reply;
        };

        // Pass a refusal on, unless the gateway's own retry caused it: an unconfirmed attempt has
        // put the transaction into a pool, or into a block that was made since this call started.
        let refusal = reply.refusal();
        if let Some(refusal) = &refusal {
            let is_own_duplicate = may_have_arrived
                && !self.was_sent_before
                && (refusal.reason() == ALREADY_KNOWN
                    || height_of(relay, sent).await > self.height_before_send);
            if !is_own_duplicate {
                return reply;
            }
        }

        let mut table = relay.sent();
        let now = Instant::now();
        match (table.node(now, &sent.hash), refusal) {
            // A concurrent call has succeeded.
            (Some(_), Some(_)) => reply,
            // A second node accepted the duplicate because gossip had not reached it. The first
            // node is exempt: it accepts a transaction again only after dropping it.
            (Some(first_node), None) if first_node != &*node.endpoints.name => {
                let known = RpcError::server("already known".into()).because(ALREADY_KNOWN);
                Reply::refused(id, &known.into())
            }
            (_, refusal) => {
                // Copy the call: a slice would keep the whole request charged to the memory budget.
                let text = Bytes::copy_from_slice(self.raw_json);
                table.insert(now, sent, &node.endpoints.name, text);
                refusal.map_or(reply, |_| Reply::result(id, &json!(sent.hash)))
            }
        }
    }
}

/// Returns whether a node had no room for a transaction.
pub(crate) fn is_full(reply: &Reply) -> bool {
    reply
        .refusal()
        .is_some_and(|refusal| refusal.reason() == FULL)
}

/// Returns the height of the block that holds a transaction.
async fn height_of(relay: &Relay, sent: &TransactionIdentity) -> Option<u64> {
    // Try both methods, because either answer may be too large to inspect: a receipt by its logs,
    // and a transaction by its input.
    for method in ["eth_getTransactionReceipt", "eth_getTransactionByHash"] {
        let found = relay
            .ask(method, &json!([sent.hash]))
            .await
            .unwrap_or_default();
        if let Some(height) = quantity(&found["blockNumber"]) {
            return Some(height);
        }
    }
    None
}
