//! Merges the transactions, or the reads, that clients send to one node at the same time into one request.
//!
//! A request costs gateway and node more than a call in it. A send to an idle node leaves at once, and sends that
//! arrive meanwhile share the next request. The calls of one send stay together and in order.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::merged::{MAX_CALL_BYTES, MAX_READS};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use crate::reply::{Reply, Silence};

/// Most calls in one request. Their answers, even as errors, fit a reply that is read whole.
pub(crate) const MAX_CALLS: usize = 128;
/// Longest id of such a call, bytes: the answer repeats it.
const MAX_ID_BYTES: usize = 64;
/// Longest wait for the request before, and the time for which sends gather after a shared request. A client that waits
/// for each answer never causes one.
const GATHER_INTERVAL: Duration = Duration::from_millis(10);
/// Longest wait of reads for the request before: the time that a node gives one.
const READ_TURN_TIMEOUT: Duration = Duration::from_millis(5);

/// Returns whether a call may share a request with others. A notification may not: answers are matched by position.
pub(crate) fn fits(id: Option<&str>, text: &[u8]) -> bool {
    text.len() <= MAX_CALL_BYTES && id.is_some_and(|id| id.len() <= MAX_ID_BYTES)
}

/// The outcome of each call, in order.
type Outcomes = Vec<Result<Reply, Silence>>;

/// A request that has not left yet.
#[derive(Debug, Default)]
struct Gathered {
    calls: Vec<Bytes>,
    /// The newest head that one of the clients has seen.
    seen: HeadMark,
    /// For each send, the number of its calls and where their outcomes go.
    sends: Vec<(usize, oneshot::Sender<Outcomes>)>,
}

/// What an outbox carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OutboxKind {
    /// These wait for a block anyway, so they gather for [`GATHER_INTERVAL`] under load.
    #[default]
    Transactions,
    /// These leave as soon as the request before is answered.
    Reads,
}

impl OutboxKind {
    fn max_calls(self) -> usize {
        match self {
            Self::Transactions => MAX_CALLS,
            Self::Reads => MAX_READS,
        }
    }

    fn turn_timeout(self) -> Duration {
        match self {
            Self::Transactions => GATHER_INTERVAL,
            Self::Reads => READ_TURN_TIMEOUT,
        }
    }
}

/// The sends that wait for one node. The budget for bodies bounds them.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    kind: OutboxKind,
    /// Held by the request under way.
    turn: tokio::sync::Mutex<()>,
    /// Oldest first, with one task for each.
    waiting: Mutex<VecDeque<Gathered>>,
}

impl Outbox {
    pub(crate) fn for_reads() -> Arc<Self> {
        Arc::new(Self {
            kind: OutboxKind::Reads,
            ..Self::default()
        })
    }

    /// Sends at most [`MAX_CALLS`] calls, with `request` or within the request of an earlier send.
    pub(crate) async fn send<F>(
        self: &Arc<Self>,
        calls: Vec<Bytes>,
        seen: HeadMark,
        request: impl FnOnce(Vec<Bytes>, HeadMark) -> F + Send + 'static,
    ) -> Outcomes
    where
        F: Future<Output = Outcomes> + Send + 'static,
    {
        // Reads come here only under load, when others are about to follow.
        let is_first = self.kind == OutboxKind::Transactions && self.waiting.lock().is_empty();
        if is_first && let Ok(_turn) = self.turn.try_lock() {
            return request(calls, seen).await;
        }
        let (count, (answer, outcomes)) = (calls.len(), oneshot::channel());
        {
            let mut waiting = self.waiting.lock();
            let has_room = |last: &Gathered| last.calls.len() + count <= self.kind.max_calls();
            if !waiting.back().is_some_and(has_room) {
                waiting.push_back(Gathered::default());
                // A task of its own: this client may hang up.
                tokio::spawn(Arc::clone(self).send_oldest(request));
            }
            let last = waiting.back_mut().expect("one was there, or was added");
            last.calls.extend(calls);
            last.seen.raise_to(seen);
            last.sends.push((count, answer));
        }
        // The task is dropped only when the runtime shuts down.
        let lost = |_| (0..count).map(|_| Err(Silence::Lost)).collect();
        outcomes.await.unwrap_or_else(lost)
    }

    async fn send_oldest<F>(self: Arc<Self>, request: impl FnOnce(Vec<Bytes>, HeadMark) -> F)
    where
        F: Future<Output = Outcomes>,
    {
        if self.kind == OutboxKind::Reads {
            // Lets the reads join that have arrived on other connections.
            tokio::task::yield_now().await;
        }
        // A slow request, or a connection that hangs, must not hold up the others.
        let turn = timeout(self.kind.turn_timeout(), self.turn.lock()).await;
        let oldest = self.waiting.lock().pop_front();
        let Gathered { calls, seen, sends } = oldest.expect("each task has a request");
        let (next, is_shared) = (Instant::now() + GATHER_INTERVAL, sends.len() > 1);
        let mut outcomes = request(calls, seen).await.into_iter();
        for (count, answer) in sends {
            // Its client may be gone.
            let _ = answer.send(outcomes.by_ref().take(count).collect());
        }
        if self.kind == OutboxKind::Transactions && is_shared && turn.is_ok() {
            sleep_until(next).await;
        }
    }
}
