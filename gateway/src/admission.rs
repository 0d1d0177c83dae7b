//! Admission control: sheds (refuses) transactions that would wait too long, before their senders
//! are recovered.

use std::{sync::Arc, time::Instant};

use alloy_consensus::Transaction as _;
use axolotl_jsonrpc::{error::RpcError, reasons::FULL};
use axolotl_shares::ClientPath;

use crate::{
    call::{CallKind, ClientCall},
    relay::Relay,
    reply::Reply,
    shedder::{InFlightOutcome, SheddingDecision},
    ticket::SharedShedder,
};

/// Senders that are recovered before the task yields its thread. They take about 2 ms, so probes
/// and subscriptions stay on time.
const RECOVERIES_PER_YIELD: usize = 16;

/// Returns the error for a shed transaction, which is the same as that of a node with a full pool.
pub(crate) fn full() -> RpcError {
    RpcError::server("txpool is full".into()).because(FULL)
}

/// Turns each [`CallKind::Signed`] of a request into a send with a ticket, or into [`CallKind::Shed`].
pub(crate) async fn admit(
    shedder: &SharedShedder,
    relay: &Relay,
    client: ClientPath,
    calls: Vec<&mut ClientCall>,
) {
    let admitted = issue_tickets(shedder, relay, client, calls);

    for (index, (call, is_resend)) in admitted.into_iter().enumerate() {
        if index > 0 && index % RECOVERIES_PER_YIELD == 0 {
            tokio::task::yield_now().await;
        }
        call.kind.recover_sender();

        // Shed a transaction whose predecessor was probably shed: no block could include it.
        if let CallKind::Send(sent) | CallKind::SendAndWait(sent) = &call.kind
            && !is_resend
            && !shedder
                .lock()
                .admit_nonce(Instant::now(), sent.sender, sent.nonce)
        {
            call.kind = CallKind::Shed;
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
    calls: Vec<&'a mut ClientCall>,
) -> Vec<(&'a mut ClientCall, bool)> {
    let now = Instant::now();
    let pass = shedder.lock().decide(now, client, calls.len());

    let mut admitted = Vec::new();
    for call in calls {
        let CallKind::Signed { tx, .. } = &call.kind else {
            continue;
        };
        let hash = *tx.tx_hash();
        let tip = tx.priority_fee_or_price();

        let is_resend = relay.sent().sent_at(now, &hash).is_some();
        let has_room = match pass {
            SheddingDecision::All => true,
            SheddingDecision::Above(tip_threshold) => tip > tip_threshold,
            SheddingDecision::Nothing => false,
        };
        if has_room || is_resend {
            call.in_flight_ticket = Some(Arc::new(shedder.enter(client, tip)));
            admitted.push((call, is_resend));
        } else {
            call.kind = CallKind::Shed;
        }
    }
    admitted
}

/// Releases the ticket of a send, with the outcome that `reply` shows.
pub(crate) fn settle(call: &ClientCall, reply: &Reply) {
    if let (Some(ticket), CallKind::Send(sent) | CallKind::SendAndWait(sent)) =
        (&call.in_flight_ticket, &call.kind)
    {
        ticket.release(match reply.refusal() {
            None if reply.status.is_success() => InFlightOutcome::Accepted,
            Some(refusal) if refusal.reason() == FULL => InFlightOutcome::Full {
                sender: sent.sender,
                nonce: sent.nonce,
            },
            _ => InFlightOutcome::Failed,
        });
    }
}

/// Returns whether a call ends a group, the part of a batch that is admitted together.
///
/// A group is admitted only when its turn comes. Until then its sends put no load on the nodes, and
/// a client could hold their tickets by not reading the answer.
pub(crate) fn ends_group(call: &ClientCall) -> bool {
    &*call.method != "eth_sendRawTransaction"
}

/// Splits a batch by [`ends_group`].
pub(crate) fn groups(calls: Vec<ClientCall>) -> Vec<Vec<ClientCall>> {
    let mut groups: Vec<Vec<ClientCall>> = Vec::new();
    for call in calls {
        match groups.last_mut() {
            Some(group) if !group.last().is_some_and(ends_group) => group.push(call),
            _ => groups.push(vec![call]),
        }
    }
    groups
}
