//! Forwards the transactions of a batch with one request to each node.
//!
//! The transactions of a sender keep their order. A transaction that its node does not settle is
//! sent again alone, with the usual failover.

use std::{collections::BTreeSet, sync::Arc};

use axolotl_common::head_mark::HeadMark;
use futures::future::join_all;

use crate::{
    admission,
    call::{CallKind, ClientCall},
    nodes::Node,
    outbox::{self, MAX_CALLS},
    relay::{Relay, RelayOutcome, is_send_left_to_others, is_unconfirmed},
    reply::Reply,
    submit::{Submission, is_full},
};

/// Splits a batch, in order, into *runs*: transactions that can be forwarded together, or a single
/// other call. Shed transactions do not end a run.
pub(crate) fn runs(
    calls: Vec<ClientCall>,
    is_allowed: impl Fn(&ClientCall) -> bool,
) -> Vec<Vec<ClientCall>> {
    let is_batchable = |call: &ClientCall| {
        matches!(call.kind, CallKind::Send(_) | CallKind::Shed)
            && &*call.method == "eth_sendRawTransaction"
            && outbox::fits(call.id.as_deref(), &call.raw_json)
            && is_allowed(call)
    };
    let nonce_slot = |call: &ClientCall| match &call.kind {
        CallKind::Send(sent) => Some((sent.sender, sent.nonce)),
        _ => None,
    };

    // A run has each sender's nonce only once, because it is sent again after a lost answer. Two
    // copies of a transaction could then both take "already known" for their own success, and a
    // transaction would be refused because of its own replacement.
    let may_join = |run: &[ClientCall], call: &ClientCall| {
        let has_new_slot = || {
            call.kind == CallKind::Shed
                || run
                    .iter()
                    .all(|other| nonce_slot(other) != nonce_slot(call))
        };
        run.len() < MAX_CALLS && is_batchable(&run[0]) && is_batchable(call) && has_new_slot()
    };

    let mut runs: Vec<Vec<ClientCall>> = Vec::new();
    for call in calls {
        match runs.last_mut() {
            Some(run) if may_join(run, &call) => run.push(call),
            _ => runs.push(vec![call]),
        }
    }
    runs
}

/// Sends a run of transactions, and returns their replies in order.
pub(crate) async fn send(relay: &Relay, run: &[ClientCall], seen: &HeadMark) -> Vec<Reply> {
    // Wait until other nodes have the transactions that a failed node had accepted.
    relay.wait_for_failover().await;

    let mut sends = Vec::new();
    for share in split_by_node(relay, run) {
        sends.push(async move {
            let (mut replies, refused_as_full) = share.send(relay, seen).await;
            for (index, reply) in &replies {
                admission::settle(&run[*index], reply);
            }

            // Settle each retry at once, so that after one refusal the rest get no second call.
            for (index, submission, relayed) in refused_as_full {
                let reply = submission.retry_for_pool_reserve(relayed, seen).await;
                admission::settle(&run[index], &reply);
                replies.push((index, reply));
            }
            replies
        });
    }
    let mut replies: Vec<_> = join_all(sends).await.into_iter().flatten().collect();

    for (index, call) in run.iter().enumerate() {
        if call.kind == CallKind::Shed {
            let refusal = Reply::refused(call.id.as_deref(), &admission::full().into());
            replies.push((index, refusal));
        }
    }

    replies.sort_unstable_by_key(|(index, _)| *index);
    replies
        .into_iter()
        .map(|(index, reply)| reply.addressed_to(run[index].id.as_deref()))
        .collect()
}

/// The transactions of a run that go to one node.
struct NodeSubmissions<'a> {
    /// `None` while no node can be called.
    node: Option<Arc<Node>>,
    /// Each transaction with its index in the run.
    indexed_submissions: Vec<(usize, Submission<'a>)>,
}

/// Groups the transactions of a run by the node that serves their sender.
fn split_by_node<'a>(relay: &'a Relay, run: &'a [ClientCall]) -> Vec<NodeSubmissions<'a>> {
    let mut shares: Vec<NodeSubmissions<'a>> = Vec::new();
    for (index, call) in run.iter().enumerate() {
        let CallKind::Send(sent) = &call.kind else {
            continue;
        };
        let node = relay.nodes.for_account(&sent.sender).into_iter().next();
        let submission = Submission::new(
            relay,
            call.id.as_deref(),
            &call.raw_json,
            sent,
            call.in_flight_ticket.as_deref(),
        );

        let node_ptr = node.as_ref().map(Arc::as_ptr);
        let has_same_node =
            |share: &&mut NodeSubmissions<'a>| share.node.as_ref().map(Arc::as_ptr) == node_ptr;
        match shares.iter_mut().find(has_same_node) {
            Some(share) => share.indexed_submissions.push((index, submission)),
            None => shares.push(NodeSubmissions {
                node,
                indexed_submissions: vec![(index, submission)],
            }),
        }
    }
    shares
}

/// A transaction that found the pool full, with its index in the run and the node's refusal.
type RefusedAsFull<'a> = (usize, Submission<'a>, RelayOutcome);

impl<'a> NodeSubmissions<'a> {
    /// Sends the transactions. Returns the final replies with their indexes in the run, and the
    /// transactions that found the pool full.
    async fn send(
        self,
        relay: &Relay,
        seen: &HeadMark,
    ) -> (Vec<(usize, Reply)>, Vec<RefusedAsFull<'a>>) {
        let mut senders = BTreeSet::new();
        let mut calls = Vec::new();
        for (_, submission) in &self.indexed_submissions {
            senders.insert(submission.transaction.sender);
            calls.push(submission.raw_json.clone());
        }

        let outcomes = match &self.node {
            Some(node) => relay.forward(node, senders, calls, seen).await,
            None => Vec::new(),
        };
        let mut outcomes = outcomes.into_iter();

        // Record the accepted transactions before any retry waits, so that they are resubmitted if
        // their node fails meanwhile.
        let mut replies = Vec::new();
        let mut to_retry = Vec::new();
        let mut refused_as_full = Vec::new();
        for (index, submission) in self.indexed_submissions {
            match outcomes.next() {
                Some(Ok(reply)) if is_send_left_to_others(&reply) => {
                    to_retry.push((index, submission, is_unconfirmed(&reply)));
                }
                Some(Ok(reply)) => {
                    let relayed = RelayOutcome {
                        reply,
                        answering_node: self.node.clone(),
                        earlier_attempt_may_have_arrived: false,
                    };
                    if is_full(&relayed.reply) {
                        refused_as_full.push((index, submission, relayed));
                    } else {
                        replies.push((index, submission.settle(relayed).await));
                    }
                }
                Some(Err(silence)) => {
                    to_retry.push((index, submission, silence.may_have_arrived()));
                }
                None => to_retry.push((index, submission, false)),
            }
        }

        for (index, submission, may_have_arrived) in to_retry {
            replies.push((index, submission.send(seen, may_have_arrived).await));
        }
        (replies, refused_as_full)
    }
}
