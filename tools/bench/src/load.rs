//! Sends the transactions of a plan. In an open loop, each transaction is due at a fixed time,
//! however slow the answers are. In a closed loop, each sender waits until its previous transaction
//! is final.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_client::json_rpc::{JsonRpcEndpoint, RpcError, refused, unexpected};
use axolotl_service::url_secrets;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, watch};

use super::{
    book::TransactionBook, plan::TransactionPlan, reads::BenchReadLoad, sockets::SocketPool,
};

/// Pause of a sender of a closed loop after a refusal.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);
/// The most that Tokio's timer fires late on an idle machine.
const TIMER_SLACK: Duration = Duration::from_millis(3);
/// Transactions per request when refused transactions are resent to close nonce gaps.
const GAP_BATCH_SIZE: usize = 50;

/// A node that receives requests. The requests are serialised beforehand, so that the bench takes
/// little CPU time from the nodes.
#[derive(Clone, Debug)]
pub(super) enum BenchTargetNode {
    /// Sends each request as an HTTP POST.
    Http {
        /// Keeps the connections.
        client: reqwest::Client,
        /// Address of the node.
        url: String,
    },
    /// Sends each request as a WebSocket message.
    WebSocket(Arc<SocketPool>),
}

impl BenchTargetNode {
    /// Creates an HTTP target whose requests time out after `timeout`.
    ///
    /// # Errors
    /// When the HTTP client cannot be set up.
    pub(super) fn new(node: &JsonRpcEndpoint, timeout: Duration) -> Result<Self, reqwest::Error> {
        let client = node.http_client(timeout)?;
        let url = node.url.clone();
        Ok(Self::Http { client, url })
    }

    /// Creates a WebSocket target whose requests time out after `timeout`.
    pub(super) fn websocket(node: &JsonRpcEndpoint, timeout: Duration) -> Self {
        Self::WebSocket(Arc::new(SocketPool::new(node.clone(), timeout)))
    }

    /// Sends a request and returns the answer: an object, or a list for a batch.
    ///
    /// # Errors
    /// [`RpcError::Unreachable`].
    pub(super) async fn post(&self, body: Vec<u8>) -> Result<Value, RpcError> {
        let (client, url) = match self {
            Self::Http { client, url } => (client, url),
            Self::WebSocket(sockets) => {
                let body = String::from_utf8_lossy(&body);
                return sockets.post(&body).await;
            }
        };

        let request = client.post(url).header("content-type", "application/json");
        let answer = async {
            request
                .body(body)
                .send()
                .await?
                .error_for_status()?
                .json()
                .await
        };
        answer.await.map_err(|error| RpcError::Unreachable {
            url: url_secrets::shown(url),
            why: axolotl_client::http::describe_error(&error),
            is_silent: error.is_connect() || error.is_timeout(),
        })
    }
}

/// Returns the error in a JSON-RPC answer, if there is one.
pub(super) fn error_of(answer: &Value) -> Option<RpcError> {
    if let Some(error) = answer.get("error") {
        let data = serde_json::value::to_raw_value(&error["data"]).ok();
        let message = error["message"].as_str().unwrap_or_default();
        let code = error["code"].as_i64().unwrap_or_default();
        return Some(refused(code, message, data.as_deref()));
    }
    let has_result = answer.get("result").is_some();
    (!has_result).then(|| unexpected("the node", &answer.to_string()))
}

/// Returns whether a node refused a transaction as a duplicate, which happens when the answer to an
/// earlier request was lost.
fn is_already_known(error: &RpcError) -> bool {
    matches!(error, RpcError::Refused { reason: Some(reason), .. } if reason == "already_known")
}

/// Becomes `true` when the load must end early.
pub(super) type StopSignal = watch::Receiver<bool>;

/// Waits until the load is to end early.
pub(super) async fn stopped(stop: &mut StopSignal) {
    // Once the channel's sender is dropped, no stop can be requested, so wait forever.
    if stop.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until a request is due. Tokio's timer is late by a millisecond on average, which would
/// count as latency of the chain, so the end of a long wait uses the operating system's timer.
async fn wait_until(due: Instant) {
    let time_left = move || due.saturating_duration_since(Instant::now());
    if time_left() < 2 * TIMER_SLACK {
        return tokio::time::sleep_until(due.into()).await;
    }

    tokio::time::sleep_until((due - TIMER_SLACK).into()).await;
    #[expect(clippy::disallowed_methods, reason = "on a thread for blocking work")]
    let rest = tokio::task::spawn_blocking(move || std::thread::sleep(time_left()));
    // The blocking task fails only when the runtime shuts down.
    drop(rest.await);
}

/// When the requests of an open loop are due.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenLoopSchedule {
    /// When the first requests are due.
    pub(super) started_at: Instant,
    /// Requests a second.
    pub(super) requests_per_s: f64,
    /// Requests that are due at the same time.
    pub(super) requests_per_batch: usize,
}

impl OpenLoopSchedule {
    /// Returns when request `index` is due.
    pub(super) fn due(&self, index: usize) -> Instant {
        let first = index - index % self.requests_per_batch;
        self.started_at + Duration::from_secs_f64(first as f64 / self.requests_per_s)
    }
}

/// A running load.
pub(super) struct RunningLoad {
    targets: Vec<BenchTargetNode>,
    pub(super) plan: TransactionPlan,
    book: Mutex<TransactionBook>,
    /// Transactions per request. This many consecutive senders form a *group*, which sends together
    /// and always to the same node, so that each sender's transactions arrive in nonce order.
    transactions_per_request: usize,
    /// One for each group. Notified when a transaction of that group becomes final.
    finality_signal_by_group: Vec<Notify>,
    /// Notified after each block with transactions of the plan, and after each answer that leaves
    /// no transaction open.
    pub(super) book_changed: Notify,
    /// One for each node, to limit concurrent requests. Time spent waiting for a permit counts
    /// towards the latency of the transactions that are due meanwhile.
    request_permits_by_node: Vec<Arc<Semaphore>>,
}

impl RunningLoad {
    /// Returns the load of a plan, not started.
    pub(super) fn new(
        targets: Vec<BenchTargetNode>,
        plan: TransactionPlan,
        batch_size: usize,
        connections: usize,
    ) -> Self {
        let senders = plan.senders.len();
        let permits = connections.min(Semaphore::MAX_PERMITS);
        let semaphore = |_: &BenchTargetNode| Arc::new(Semaphore::new(permits));
        Self {
            book: Mutex::new(TransactionBook::new(plan.transactions.len(), senders)),
            finality_signal_by_group: (0..senders.div_ceil(batch_size))
                .map(|_| Notify::new())
                .collect(),
            request_permits_by_node: targets.iter().map(semaphore).collect(),
            book_changed: Notify::new(),
            targets,
            plan,
            transactions_per_request: batch_size,
        }
    }

    pub(super) fn book(&self) -> MutexGuard<'_, TransactionBook> {
        self.book.lock()
    }

    /// Returns the node for `number`, chosen round-robin.
    pub(super) fn target(&self, number: usize) -> &BenchTargetNode {
        &self.targets[number % self.targets.len()]
    }

    /// Returns the group of a transaction's sender. A group sends together, and to the same node.
    fn group_of(&self, index: usize) -> usize {
        index % self.plan.senders.len() / self.transactions_per_request
    }

    /// Returns transactions by the number of the node that they were sent to.
    pub(super) fn by_node(&self, indices: Vec<usize>) -> BTreeMap<usize, Vec<usize>> {
        let mut nodes: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for index in indices {
            let node = self.group_of(index) % self.targets.len();
            nodes.entry(node).or_default().push(index);
        }
        nodes
    }

    /// Records the transactions of the plan that a block holds.
    pub(super) fn include(&self, indices: &[usize]) {
        if indices.is_empty() {
            return;
        }
        let now = Instant::now();
        {
            let mut book = self.book();
            indices.iter().for_each(|index| book.include(*index, now));
        }
        for index in indices {
            self.finality_signal_by_group[self.group_of(*index)].notify_one();
        }
        self.book_changed.notify_one();
    }

    /// Returns the request that sends these transactions.
    fn body(&self, indices: &[usize]) -> Vec<u8> {
        let request = |index: &usize| &self.plan.transactions[*index].serialised_request[..];
        if let [one] = indices {
            return request(one).to_vec();
        }
        let requests: Vec<&[u8]> = indices.iter().map(request).collect();
        let mut body = vec![b'['];
        body.extend(requests.join(&b','));
        body.push(b']');
        body
    }

    /// Sends transactions to one node and records the answers.
    pub(super) async fn send(&self, target: &BenchTargetNode, indices: &[usize]) {
        let answer = match target.post(self.body(indices)).await {
            // Retry once, because a node may close an idle connection just as it is reused.
            Err(RpcError::Unreachable {
                is_silent: false, ..
            }) => target.post(self.body(indices)).await,
            answer => answer,
        };
        self.record(indices, answer);
    }

    /// Records a node's answer to the request that carried the transactions `indices`.
    fn record(&self, indices: &[usize], answer: Result<Value, RpcError>) {
        let now = Instant::now();
        let mut book = self.book();
        let mut record_answer = |index: usize, error: Option<RpcError>| {
            let error = error.filter(|error| !is_already_known(error));
            book.answer(index, error.as_ref(), now);
        };

        match answer {
            // In a batch, the ID of each answer is the index of its transaction.
            Ok(Value::Array(answers)) => {
                let mut unanswered: BTreeSet<usize> = indices.iter().copied().collect();
                for answer in answers {
                    let id = answer["id"]
                        .as_u64()
                        .and_then(|id| usize::try_from(id).ok());
                    if let Some(index) = id.filter(|index| unanswered.remove(index)) {
                        record_answer(index, error_of(&answer));
                    }
                }
                for index in unanswered {
                    let missing = unexpected("eth_sendRawTransaction", "nothing, in a batch");
                    record_answer(index, Some(missing));
                }
            }
            Ok(answer) => {
                let error = error_of(&answer);
                indices
                    .iter()
                    .for_each(|index| record_answer(*index, error.clone()));
            }
            Err(error) => indices
                .iter()
                .for_each(|index| record_answer(*index, Some(error.clone()))),
        }

        if book.is_settled() {
            self.book_changed.notify_one();
        }
    }

    /// Sends `count` transactions, each when it is due, unless it is stopped first. Returns the
    /// most that the loop itself fell behind the schedule. Requests may still be in flight.
    pub(super) async fn open_loop(
        self: Arc<Self>,
        schedule: OpenLoopSchedule,
        count: usize,
        mut stop: StopSignal,
    ) -> Duration {
        let senders = self.plan.senders.len();
        let mut max_lateness = Duration::ZERO;
        let mut next = 0;
        while next < count {
            let due = schedule.due(next);
            tokio::select! {
                () = wait_until(due) => {}
                () = stopped(&mut stop) => break,
            }
            max_lateness = max_lateness.max(due.elapsed());

            // Collect all transactions that are due by now, by sender group.
            let mut due_by_group: Vec<(usize, Vec<usize>)> = Vec::new();
            {
                let mut book = self.book();
                let now = Instant::now();
                while next < count && schedule.due(next) <= now {
                    let group = next % senders / self.transactions_per_request;
                    let taken = book.take(next % senders, schedule.due(next));
                    match due_by_group.last_mut() {
                        Some((last, indices)) if *last == group => indices.extend(taken),
                        _ => due_by_group.push((group, taken.into_iter().collect())),
                    }
                    next += 1;
                }
            }

            for (group, indices) in due_by_group
                .into_iter()
                .filter(|(_, indices)| !indices.is_empty())
            {
                let semaphore =
                    Arc::clone(&self.request_permits_by_node[group % self.targets.len()]);
                let permit = semaphore.acquire_owned().await;
                let permit = permit.expect("the semaphore is never closed");
                let load = Arc::clone(&self);
                tokio::spawn(async move {
                    load.send(load.target(group), &indices).await;
                    drop(permit);
                });
            }
        }
        max_lateness
    }

    /// Waits until none of these transactions is open: each is final or refused.
    async fn settled(&self, indices: &[usize]) {
        while indices.iter().any(|index| self.book().is_open(*index)) {
            self.finality_signal_by_group[self.group_of(indices[0])]
                .notified()
                .await;
        }
    }

    /// Sends the transactions of one sender group until `end`, each batch once the previous batch
    /// is final. Between batches, the group makes `reads_per_transaction` reads per transaction.
    pub(super) async fn closed_loop(
        self: Arc<Self>,
        group: usize,
        end: Instant,
        (reads, reads_per_transaction): (Arc<BenchReadLoad>, f64),
        mut stop: StopSignal,
    ) {
        let first = group * self.transactions_per_request;
        let senders = first..(first + self.transactions_per_request).min(self.plan.senders.len());
        let mut due_reads = 0.0;
        while Instant::now() < end && !*stop.borrow() {
            let now = Instant::now();
            let take = |sender| self.book().take(sender, now);
            let indices: Vec<usize> = senders.clone().filter_map(take).collect();
            if indices.is_empty() {
                return;
            }

            let permit = self.request_permits_by_node[group % self.targets.len()]
                .acquire()
                .await;
            let permit = permit.expect("the semaphore is never closed");
            // Keep the request out of the `select!` below: if it were cancelled, its answer would
            // never be recorded.
            self.send(self.target(group), &indices).await;
            drop(permit);

            tokio::select! {
                () = self.settled(&indices) => {}
                () = tokio::time::sleep_until(end.into()) => return,
                () = stopped(&mut stop) => return,
            }
            if indices.iter().any(|index| self.book().is_refused(*index)) {
                tokio::time::sleep(REFUSED_PAUSE).await;
            }

            due_reads += reads_per_transaction * indices.len() as f64;
            while due_reads >= 1.0 {
                reads.ask(&self, Instant::now()).await;
                due_reads -= 1.0;
            }
        }
    }

    /// Resends a transaction that its node has dropped, only to learn why. Returns the refusal, or
    /// `None` if the node accepts the transaction again.
    pub(super) async fn resend_dropped(&self, index: usize) -> Option<RpcError> {
        let target = self.target(self.group_of(index));
        match target.post(self.body(&[index])).await {
            Ok(answer) => error_of(&answer),
            Err(error) => Some(error),
        }
    }

    /// Resends the refused transactions whose nonces block accepted transactions.
    pub(super) async fn close_gaps(&self) {
        let gaps = self.book().take_gaps();
        for (node, indices) in self.by_node(gaps) {
            for indices in indices.chunks(GAP_BATCH_SIZE) {
                self.send(self.target(node), indices).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
