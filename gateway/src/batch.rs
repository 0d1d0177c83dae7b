//! Forwards the transactions of a batch with one request to each node.
//!
//! The transactions of a sender keep their order. One that its node does not settle is sent again alone, with the usual
//! failover.

use std::sync::Arc;

use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::error::ErrorKind;
use bytes::Bytes;
use futures::future::join_all;

use crate::{
    call::{Call, Kind},
    nodes::Node,
    relay::{Relay, Relayed, Route, is_left_to_others, is_unconfirmed},
    reply::Reply,
    submit::Submission,
};

/// Most transactions that are forwarded together. Their answers, even as errors, fit a reply that is read whole.
const MAX_RUN: usize = 128;
/// Longest id of such a call, bytes: the answer repeats it.
const MAX_ID_BYTES: usize = 64;
/// Longest such call, bytes: the copy in the forwarded request is charged to no budget.
const MAX_CALL_BYTES: usize = 4 << 10;

/// Splits a batch, in order, into runs of transactions that can be forwarded together, and single other calls.
pub(crate) fn runs(calls: Vec<Call>, is_allowed: impl Fn(&Call) -> bool) -> Vec<Vec<Call>> {
    let joins = |call: &Call| {
        matches!(call.kind, Kind::Send(_))
            && call.text.len() <= MAX_CALL_BYTES
            && call.id.as_ref().is_some_and(|id| id.len() <= MAX_ID_BYTES)
            && is_allowed(call)
    };
    // After a lost answer, both copies of a transaction could take "already known" for their own success.
    let takes = |run: &[Call], call: &Call| {
        let is_new = || run.iter().all(|other| other.kind != call.kind);
        run.len() < MAX_RUN && joins(&run[0]) && joins(call) && is_new()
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
        sending.push(share.send(relay, seen));
    }
    let mut replies: Vec<_> = join_all(sending).await.into_iter().flatten().collect();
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
            unreachable!("a run of several calls holds only transactions");
        };
        let node = relay.nodes.for_account(&sent.sender).into_iter().next();
        let submission = Submission::new(relay, call.id.as_deref(), &call.text, sent);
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

impl Share<'_> {
    async fn send(self, relay: &Relay, seen: &HeadMark) -> Vec<(usize, Reply)> {
        let (answers, may_have_arrived) = match self.forward(relay, seen).await {
            Ok(answers) => (answers, false),
            Err(Unanswered { may_have_arrived }) => (Vec::new(), may_have_arrived),
        };
        let mut answers = answers.into_iter();
        let (mut replies, mut open) = (Vec::new(), Vec::new());
        // Accepted transactions are recorded before any retry waits, so that they are resubmitted if their node fails meanwhile.
        for (place, submission) in self.submissions {
            match answers.next() {
                Some(reply) if is_left_to_others(&reply, &Route::Send(submission.sent.sender)) => {
                    open.push((place, submission, is_unconfirmed(&reply)));
                }
                Some(reply) => {
                    let relayed = Relayed {
                        reply,
                        node: self.node.clone(),
                        may_have_arrived,
                    };
                    replies.push((place, submission.settle(relayed).await));
                }
                None => open.push((place, submission, may_have_arrived)),
            }
        }
        for (place, submission, may_have_arrived) in open {
            replies.push((place, submission.send(seen, may_have_arrived).await));
        }
        replies
    }

    /// Sends all transactions in one request, and returns the node's answer to each.
    async fn forward(&self, relay: &Relay, seen: &HeadMark) -> Result<Vec<Reply>, Unanswered> {
        let mut may_have_arrived = false;
        let node = self.node.as_ref().ok_or(Unanswered { may_have_arrived })?;
        let mut body = Vec::new();
        for (_, submission) in &self.submissions {
            let caught_up = relay.catch_up(node, &submission.sent.sender, seen).await;
            if !matches!(caught_up, Ok(None)) {
                return Err(Unanswered { may_have_arrived });
            }
            body.push(if body.is_empty() { b'[' } else { b',' });
            body.extend_from_slice(submission.text);
        }
        body.push(b']');
        let body = Bytes::from(body);
        let attempt = relay.attempt(node, &body, &Route::Batch, seen, &mut may_have_arrived);
        let reply = match attempt.await {
            Ok(reply) if reply.status.is_success() => reply.prefetch().await,
            _ => return Err(Unanswered { may_have_arrived }),
        };
        if let Some(head) = reply.head {
            relay.nodes.show(node, head);
        }
        match reply.split() {
            Some(answers) if answers.len() == self.submissions.len() => Ok(answers),
            _ => {
                // A node with a lower limit on batches has executed nothing.
                let code = reply.refusal().map(|refusal| refusal.code);
                let may_have_arrived = code != Some(ErrorKind::InvalidRequest as i64);
                Err(Unanswered { may_have_arrived })
            }
        }
    }
}

/// A request whose calls got no answers of their own.
struct Unanswered {
    may_have_arrived: bool,
}
