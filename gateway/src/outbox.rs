//! Merges the transactions, or the reads, that clients send to one node at the same time into one
//! request.
//!
//! A request costs gateway and node more than a call in it. A send to an idle node leaves at once,
//! and sends that arrive meanwhile share the next request. The calls of one send stay together and
//! in order.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::merged::{MAX_CALL_BYTES, MAX_READS};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use crate::reply::{NoAnswerReason, Reply};

/// The maximum number of calls in one request. Their answers, even as errors, fit a reply that is
/// read whole.
pub(crate) const MAX_CALLS: usize = 128;
/// The longest id of a call in a shared request. It is bounded because the answer repeats the id.
const MAX_ID_BYTES: usize = 64;
/// How long transactions wait for the previous request at most, and how long they gather after a
/// shared request. A single client that waits for each answer never causes a shared request.
const GATHER_INTERVAL: Duration = Duration::from_millis(10);
/// How long reads wait for the previous request at most: the time that a node gives such a request.
const READ_TURN_TIMEOUT: Duration = Duration::from_millis(5);

/// Returns whether a call may share a request with others. A notification may not: answers are
/// matched by position.
pub(crate) fn fits(id: Option<&str>, text: &[u8]) -> bool {
    text.len() <= MAX_CALL_BYTES && id.is_some_and(|id| id.len() <= MAX_ID_BYTES)
}

/// The outcome of each call, in order.
type Outcomes = Vec<Result<Reply, NoAnswerReason>>;

/// A request that has not left yet.
#[derive(Debug, Default)]
struct QueuedRequest {
    calls: Vec<Bytes>,
    /// The newest head that one of the clients has seen.
    min_head: HeadMark,
    /// For each send, the number of its calls and where their outcomes go.
    outcome_senders: Vec<(usize, oneshot::Sender<Outcomes>)>,
}

/// What an outbox carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OutboxKind {
    /// Transactions wait for a block anyway, so they gather for [`GATHER_INTERVAL`] under load.
    #[default]
    Transactions,
    /// Reads are sent as soon as the previous request is answered.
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

/// The sends that wait for one node. The memory budget for request bodies bounds them.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    kind: OutboxKind,
    /// Held by the request under way.
    request_lock: tokio::sync::Mutex<()>,
    /// The requests that have not been sent, oldest first. Each has a task that sends it.
    queued_requests: Mutex<VecDeque<QueuedRequest>>,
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
        let is_first =
            self.kind == OutboxKind::Transactions && self.queued_requests.lock().is_empty();
        if is_first && let Ok(_turn) = self.request_lock.try_lock() {
            return request(calls, seen).await;
        }

        // Join the newest queued request, or queue another one.
        let count = calls.len();
        let (outcome_sender, outcome_receiver) = oneshot::channel();
        {
            let mut queued_requests = self.queued_requests.lock();
            let has_room = |last: &QueuedRequest| last.calls.len() + count <= self.kind.max_calls();
            if !queued_requests.back().is_some_and(has_room) {
                queued_requests.push_back(QueuedRequest::default());
                // Use a separate task, because this client may hang up while others still wait.
                tokio::spawn(Arc::clone(self).send_oldest(request));
            }

            let last = queued_requests
                .back_mut()
                .expect("one was there, or was added");
            last.calls.extend(calls);
            last.min_head.raise_to(seen);
            last.outcome_senders.push((count, outcome_sender));
        }

        // The sending task is dropped only when the runtime shuts down.
        let all_lost = |_| (0..count).map(|_| Err(NoAnswerReason::Lost)).collect();
        outcome_receiver.await.unwrap_or_else(all_lost)
    }

    /// Sends the oldest queued request when its turn comes, and distributes the outcomes.
    async fn send_oldest<F>(self: Arc<Self>, request: impl FnOnce(Vec<Bytes>, HeadMark) -> F)
    where
        F: Future<Output = Outcomes>,
    {
        if self.kind == OutboxKind::Reads {
            // Lets the reads join that have arrived on other connections.
            tokio::task::yield_now().await;
        }

        // Limit the wait: a slow request, or a connection that hangs, must not hold up the others.
        let turn = timeout(self.kind.turn_timeout(), self.request_lock.lock()).await;
        let oldest = self.queued_requests.lock().pop_front();
        let QueuedRequest {
            calls,
            min_head: seen,
            outcome_senders: sends,
        } = oldest.expect("each task has a request");
        let gather_until = Instant::now() + GATHER_INTERVAL;
        let is_shared = sends.len() > 1;

        let mut outcomes = request(calls, seen).await.into_iter();
        for (count, outcome_sender) in sends {
            // The client of this send may have hung up.
            let _ = outcome_sender.send(outcomes.by_ref().take(count).collect());
        }

        // Under load, keep the turn for a while, so that more transactions share the next request.
        if self.kind == OutboxKind::Transactions && is_shared && turn.is_ok() {
            sleep_until(gather_until).await;
        }
    }
}
