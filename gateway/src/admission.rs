//! Admission control: refuses transactions that would wait too long, before their senders are recovered.

use std::{sync::Arc, time::Instant};

use alloy_consensus::Transaction as _;
use axolotl_jsonrpc::{error::RpcError, reasons::FULL};
use axolotl_shares::ClientPath;

use crate::{
    call::{Call, Kind},
    relay::Relay,
    reply::Reply,
    shedder::{Outcome, Pass},
    ticket::SharedShedder,
};

/// Senders recovered before other tasks get the thread: about 2 ms, so that probes and subscriptions stay on time.
const RECOVERED_AT_ONCE: usize = 16;

/// Returns the refusal of a shed transaction, which is that of a node.
pub(crate) fn full() -> RpcError {
    RpcError::server("txpool is full".into()).because(FULL)
}

/// Turns each [`Kind::Signed`] of a request into a send with a ticket, or into [`Kind::Shed`].
pub(crate) async fn admit(
    shedder: &SharedShedder,
    relay: &Relay,
    client: ClientPath,
    calls: Vec<&mut Call>,
) {
    let passed = issue_tickets(shedder, relay, client, calls);
    for (index, (call, is_resend)) in passed.into_iter().enumerate() {
        if index > 0 && index % RECOVERED_AT_ONCE == 0 {
            tokio::task::yield_now().await;
        }
        call.kind.recover_sender();
        if let Kind::Send(sent) | Kind::SendAndWait(sent) = &call.kind
            && !is_resend
            && !shedder
                .lock()
                .follow_nonce(Instant::now(), sent.sender, sent.nonce)
        {
            call.kind = Kind::Shed;
        }
    }
}

/// Returns the calls that pass, and whether a node has accepted each before. Those always pass: "full" would make
/// the client believe that its payment failed.
fn issue_tickets<'a>(
    shedder: &SharedShedder,
    relay: &Relay,
    client: ClientPath,
    calls: Vec<&'a mut Call>,
) -> Vec<(&'a mut Call, bool)> {
    let (now, mut passed) = (Instant::now(), Vec::new());
    let pass = shedder.lock().decide(now, client, calls.len());
    for call in calls {
        let Kind::Signed { tx, .. } = &call.kind else {
            continue;
        };
        let (hash, tip) = (*tx.tx_hash(), tx.priority_fee_or_price());
        let is_resend = relay.sent().sent_at(now, &hash).is_some();
        let has_room = match pass {
            Pass::All => true,
            Pass::Above(lowest) => tip > lowest,
            Pass::Nothing => false,
        };
        if has_room || is_resend {
            call.ticket = Some(Arc::new(shedder.enter(client, tip)));
            passed.push((call, is_resend));
        } else {
            call.kind = Kind::Shed;
        }
    }
    passed
}

/// Releases the ticket of a send that has got this reply.
pub(crate) fn settle(call: &Call, reply: &Reply) {
    if let (Some(ticket), Kind::Send(sent) | Kind::SendAndWait(sent)) = (&call.ticket, &call.kind) {
        ticket.release(match reply.refusal() {
            None if reply.status.is_success() => Outcome::Accepted,
            Some(refusal) if refusal.reason() == FULL => Outcome::Full {
                sender: sent.sender,
                nonce: sent.nonce,
            },
            _ => Outcome::Failed,
        });
    }
}

/// Returns whether a call ends a group of its batch. A group is admitted when its turn comes: until then its sends are no load
/// on the nodes, and a client could hold their tickets by not reading its answer.
pub(crate) fn ends_group(call: &Call) -> bool {
    &*call.method != "eth_sendRawTransaction"
}

/// Splits a batch by [`ends_group`].
pub(crate) fn groups(calls: Vec<Call>) -> Vec<Vec<Call>> {
    let mut groups: Vec<Vec<Call>> = Vec::new();
    for call in calls {
        match groups.last_mut() {
            Some(group) if !group.last().is_some_and(ends_group) => group.push(call),
            _ => groups.push(vec![call]),
        }
    }
    groups
}
