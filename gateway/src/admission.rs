//! Admission control: refuses transactions that would wait too long, before their senders are recovered.

mod shedder;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use alloy_consensus::Transaction as _;
use axolotl_jsonrpc::error::RpcError;

use self::shedder::{ClientAddress, Outcome, Pass, Shedder};
use crate::{
    call::{Call, Kind},
    relay::Relay,
    reply::Reply,
};

/// The reason with which a node's pool refuses for lack of room.
const FULL: &str = "full";
/// Senders recovered before other tasks get the thread: about 2 ms, so that probes and subscriptions stay on time.
const RECOVERED_AT_ONCE: usize = 16;

/// Returns the refusal of a shed transaction, which is that of a node.
pub(crate) fn full() -> RpcError {
    RpcError::server("txpool is full".into()).because(FULL)
}

/// A handle of the gateway's [`Shedder`].
#[derive(Clone, Debug)]
pub(crate) struct Admission(Arc<Mutex<Shedder>>);

impl Admission {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Shedder::new(Instant::now()))))
    }

    fn lock(&self) -> MutexGuard<'_, Shedder> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Turns each [`Kind::Signed`] of a request into a send with a ticket, or into [`Kind::Shed`].
    pub(crate) async fn admit(&self, relay: &Relay, client: ClientAddress, calls: Vec<&mut Call>) {
        let passed = self.issue_tickets(relay, client, calls);
        for (index, (call, is_resend)) in passed.into_iter().enumerate() {
            if index > 0 && index % RECOVERED_AT_ONCE == 0 {
                tokio::task::yield_now().await;
            }
            call.kind.recover_sender();
            if let Kind::Send(sent) | Kind::SendAndWait(sent) = &call.kind
                && !is_resend
                && !self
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
        &self,
        relay: &Relay,
        client: ClientAddress,
        calls: Vec<&'a mut Call>,
    ) -> Vec<(&'a mut Call, bool)> {
        let (now, mut passed) = (Instant::now(), Vec::new());
        let pass = self.lock().decide(now, client, calls.len());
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
                self.lock().enter(client, tip);
                call.ticket = Some(Arc::new(Ticket {
                    admission: self.clone(),
                    client,
                    is_returned: AtomicBool::new(false),
                }));
                passed.push((call, is_resend));
            } else {
                call.kind = Kind::Shed;
            }
        }
        passed
    }
}

/// Counts a transaction as in flight until it is [settled](settle) or dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    admission: Admission,
    client: ClientAddress,
    is_returned: AtomicBool,
}

impl Ticket {
    fn release(&self, outcome: Outcome) {
        if !self.is_returned.swap(true, Relaxed) {
            self.admission
                .lock()
                .leave(Instant::now(), self.client, outcome);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.release(Outcome::Failed);
    }
}

/// Releases the ticket of a send that has got this reply.
pub(crate) fn settle(call: &Call, reply: &Reply) {
    if let (Some(ticket), Kind::Send(sent) | Kind::SendAndWait(sent)) = (&call.ticket, &call.kind) {
        ticket.release(match reply.refusal() {
            None if reply.status.is_success() => Outcome::Accepted,
            Some(refusal) if refusal.reason() == FULL => Outcome::Full(sent.sender),
            _ => Outcome::Failed,
        });
    }
}
