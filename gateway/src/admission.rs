//! Admission control: sheds (refuses) transactions that would wait too long, before their senders
//! are recovered.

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

/// Senders that are recovered before the task yields its thread. They take about 2 ms, so probes
/// and subscriptions stay on time.
const RECOVERIES_PER_YIELD: usize = 16;

/// Returns the error for a shed transaction, which is the same as that of a node with a full pool.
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
    let admitted = issue_tickets(shedder, relay, client, calls);

    for (index, (call, is_resend)) in admitted.into_iter().enumerate() {
        if index > 0 && index % RECOVERIES_PER_YIELD == 0 {
            tokio::task::yield_now().await;
        }
        call.kind.recover_sender();

        // Shed a transaction whose predecessor was probably shed: no block could include it.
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

/// Returns the admitted calls, each with whether a node has accepted its transaction before. Such a
/// resend is always admitted: "txpool is full" would make the client believe that its payment
/// failed.
fn issue_tickets<'a>(
    shedder: &SharedShedder,
    relay: &Relay,
    client: ClientPath,
    calls: Vec<&'a mut Call>,
) -> Vec<(&'a mut Call, bool)> {
    let now = Instant::now();
    let pass = shedder.lock().decide(now, client, calls.len());

    let mut admitted = Vec::new();
    for call in calls {
        let Kind::Signed { tx, .. } = &call.kind else {
            continue;
        };
        let hash = *tx.tx_hash();
        let tip = tx.priority_fee_or_price();

        let is_resend = relay.sent().sent_at(now, &hash).is_some();
        let has_room = match pass {
            Pass::All => true,
            Pass::Above(tip_threshold) => tip > tip_threshold,
            Pass::Nothing => false,
        };
        if has_room || is_resend {
            call.ticket = Some(Arc::new(shedder.enter(client, tip)));
            admitted.push((call, is_resend));
        } else {
            call.kind = Kind::Shed;
        }
    }
    admitted
}

/// Releases the ticket of a send, with the outcome that `reply` shows.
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

/// Returns whether a call ends a group, the part of a batch that is admitted together.
///
/// A group is admitted only when its turn comes. Until then its sends put no load on the nodes, and
/// a client could hold their tickets by not reading the answer.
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
