//! Forwards the transactions of a batch with one request to each node.
//!
//! The transactions of a sender keep their order. One that its node does not settle is sent again alone, with the usual
//! failover.

use std::{collections::BTreeSet, sync::Arc};

use axolotl_common::head_mark::HeadMark;
use futures::future::join_all;

use crate::{
    admission,
    call::{Call, Kind},
    nodes::Node,
    outbox::{self, MAX_CALLS},
    relay::{Relay, Relayed, is_send_left_to_others, is_unconfirmed},
    reply::Reply,
    submit::{Submission, is_full},
};

/// Splits a batch, in order, into runs of transactions that can be forwarded together, and single other calls. Shed
/// transactions do not end a run.
pub(crate) fn runs(calls: Vec<Call>, is_allowed: impl Fn(&Call) -> bool) -> Vec<Vec<Call>> {
    let joins = |call: &Call| {
        matches!(call.kind, Kind::Send(_) | Kind::Shed)
            && &*call.method == "eth_sendRawTransaction"
            && outbox::fits(call.id.as_deref(), &call.text)
            && is_allowed(call)
    };
    let slot = |call: &Call| match &call.kind {
        Kind::Send(sent) => Some((sent.sender, sent.nonce)),
        _ => None,
    };
    // A run is sent again after a lost answer. Two copies of a transaction could then both take "already known" for their
    // own success, and a transaction would be refused because of its own replacement.
    let takes = |run: &[Call], call: &Call| {
        let is_new =
            || call.kind == Kind::Shed || run.iter().all(|other| slot(other) != slot(call));
        run.len() < MAX_CALLS && joins(&run[0]) && joins(call) && is_new()
    };
    let mut runs: Vec<Vec<Call>> = Vec::new();
    for call in calls {
        match runs.last_mut() {
            Some(run) if takes(run, &call) => run.push(call),
            _ => runs.push(vec![call]),
        }
    }
    runs
}

/// Sends a run of transactions, and returns their replies in order.
pub(crate) async fn send(relay: &Relay, run: &[Call], seen: &HeadMark) -> Vec<Reply> {
    relay.rescued().await;
    let mut sending = Vec::new();
    for share in shares(relay, run) {
        sending.push(async move {
            let (mut replies, full) = share.send(relay, seen).await;
            for (place, reply) in &replies {
                admission::settle(&run[*place], reply);
            }
            // Each is settled at once: after a refusal, the rest get no second call.
            for (place, submission, relayed) in full {
                let reply = submission.try_reserve(relayed, seen).await;
                admission::settle(&run[place], &reply);
                replies.push((place, reply));
            }
            replies
        });
    }
    let mut replies: Vec<_> = join_all(sending).await.into_iter().flatten().collect();
    for (place, call) in run.iter().enumerate() {
        if call.kind == Kind::Shed {
            replies.push((
                place,
                Reply::refused(call.id.as_deref(), &admission::full().into()),
            ));
        }
    }
    replies.sort_unstable_by_key(|(place, _)| *place);
    let addressed = |(place, reply): (usize, Reply)| reply.addressed_to(run[place].id.as_deref());
    replies.into_iter().map(addressed).collect()
}

/// The transactions of a run that go to one node.
struct Share<'a> {
    /// `None` while no node can be called.
    node: Option<Arc<Node>>,
    /// With their places in the run.
    submissions: Vec<(usize, Submission<'a>)>,
}

fn shares<'a>(relay: &'a Relay, run: &'a [Call]) -> Vec<Share<'a>> {
    let mut shares: Vec<Share<'a>> = Vec::new();
    for (place, call) in run.iter().enumerate() {
        let Kind::Send(sent) = &call.kind else {
            continue;
        };
        let node = relay.nodes.for_account(&sent.sender).into_iter().next();
        let submission = Submission::new(
            relay,
            call.id.as_deref(),
            &call.text,
            sent,
            call.ticket.as_deref(),
        );
        let address = node.as_ref().map(Arc::as_ptr);
        let is_same = |share: &&mut Share<'a>| share.node.as_ref().map(Arc::as_ptr) == address;
        match shares.iter_mut().find(is_same) {
            Some(share) => share.submissions.push((place, submission)),
            None => shares.push(Share {
                node,
                submissions: vec![(place, submission)],
            }),
        }
    }
    shares
}

/// A transaction that found the pool full, with its place in the run and the node's refusal.
type Unplaced<'a> = (usize, Submission<'a>, Relayed);

impl<'a> Share<'a> {
    async fn send(
        self,
        relay: &Relay,
        seen: &HeadMark,
    ) -> (Vec<(usize, Reply)>, Vec<Unplaced<'a>>) {
        let (mut senders, mut calls) = (BTreeSet::new(), Vec::new());
        for (_, submission) in &self.submissions {
            senders.insert(submission.sent.sender);
            calls.push(submission.text.clone());
        }
        let mut outcomes = match &self.node {
            Some(node) => relay.forward(node, senders, calls, seen).await,
            None => Vec::new(),
        }
        .into_iter();
        let (mut replies, mut open, mut full) = (Vec::new(), Vec::new(), Vec::new());
        // Accepted transactions are recorded before any retry waits, so that they are resubmitted if their node fails meanwhile.
        for (place, submission) in self.submissions {
            match outcomes.next() {
                Some(Ok(reply)) if is_send_left_to_others(&reply) => {
                    open.push((place, submission, is_unconfirmed(&reply)));
                }
                Some(Ok(reply)) => {
                    let relayed = Relayed {
                        reply,
                        node: self.node.clone(),
                        may_have_arrived: false,
                    };
                    match is_full(&relayed.reply) {
                        true => full.push((place, submission, relayed)),
                        false => replies.push((place, submission.settle(relayed).await)),
                    }
                }
                Some(Err(silence)) => open.push((place, submission, silence.may_have_arrived())),
                None => open.push((place, submission, false)),
            }
        }
        for (place, submission, may_have_arrived) in open {
            replies.push((place, submission.send(seen, may_have_arrived).await));
        }
        (replies, full)
    }
}
