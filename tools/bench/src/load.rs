//! Sends the transactions of a plan: in an open loop, where each is due at its time however slow the answers are, or
//! in a closed one, where each sender waits until its last one is final.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_client::json_rpc::{Endpoint, RpcError, refused, unexpected};
use axolotl_service::url_secrets;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, watch};

use super::{book::Book, plan::Plan, reads::Reads, sockets::Sockets};

/// Pause of a sender of a closed loop after a refusal.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);
/// Most by which the runtime's timer is late on an idle machine.
const TIMER_SLACK: Duration = Duration::from_millis(3);
/// Transactions in one request that closes gaps.
const GAP_BATCH: usize = 50;

/// One node, for requests that were serialised beforehand: the bench should take little of the machine's time.
#[derive(Clone, Debug)]
pub(super) enum Target {
    /// Each request by a POST.
    Http {
        /// Keeps the connections.
        client: reqwest::Client,
        /// Address of the node.
        url: String,
    },
    /// Each request as a message.
    WebSocket(Arc<Sockets>),
}

impl Target {
    /// Returns a node; no request takes longer than `timeout`.
    ///
    /// # Errors
    /// When the HTTP client cannot be set up.
    pub(super) fn new(node: &Endpoint, timeout: Duration) -> Result<Self, reqwest::Error> {
        let client = node.http_client(timeout)?;
        let url = node.url.clone();
        Ok(Self::Http { client, url })
    }

    /// As [`Self::new`], over WebSocket.
    pub(super) fn websocket(node: &Endpoint, timeout: Duration) -> Self {
        Self::WebSocket(Arc::new(Sockets::new(node.clone(), timeout)))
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
        let request = client.post(url);
        let request = request.header("content-type", "application/json");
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
            why: axolotl_client::http::cause(&error),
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

/// Returns whether a node refused a transaction because it has it already: from a request whose answer was lost.
fn is_known(error: &RpcError) -> bool {
    matches!(error, RpcError::Refused { reason: Some(reason), .. } if reason == "already_known")
}

/// Ends a load early.
pub(super) type Stop = watch::Receiver<bool>;

/// Waits until the load is to end early.
pub(super) async fn stopped(stop: &mut Stop) {
    // Without a sender nobody can end it.
    if stop.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until a request is due. The runtime's timer is late by a millisecond on average, which would count as latency
/// of the chain: the end of a long pause is left to the system's timer.
async fn wait_until(due: Instant) {
    let left = move || due.saturating_duration_since(Instant::now());
    if left() < 2 * TIMER_SLACK {
        return tokio::time::sleep_until(due.into()).await;
    }
    tokio::time::sleep_until((due - TIMER_SLACK).into()).await;
    #[expect(clippy::disallowed_methods, reason = "on a thread for blocking work")]
    let rest = tokio::task::spawn_blocking(move || std::thread::sleep(left()));
    // It fails only when the runtime ends.
    drop(rest.await);
}

/// When the requests of an open loop are due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// When the first ones are due.
    pub(super) started: Instant,
    /// Requests a second.
    pub(super) rate: f64,
    /// Requests that are due at the same time.
    pub(super) batch: usize,
}

impl Schedule {
    /// Returns when request `index` is due.
    pub(super) fn due(&self, index: usize) -> Instant {
        let first = index - index % self.batch;
        self.started + Duration::from_secs_f64(first as f64 / self.rate)
    }
}

/// A running load.
pub(super) struct Load {
    targets: Vec<Target>,
    pub(super) plan: Plan,
    book: Mutex<Book>,
    /// Transactions in one request. So many senders in a row send together, and through the same node, so that the
    /// transactions of each arrive in the order of their nonces.
    batch: usize,
    /// Notified when a transaction of one of the senders that send together is final.
    included: Vec<Notify>,
    /// Notified after each block with transactions of the plan, and after each answer that leaves nothing open.
    pub(super) changed: Notify,
    /// Bounds the requests at each node. The wait for a permit shows in the latencies of what is due meanwhile.
    gates: Vec<Arc<Semaphore>>,
}

impl Load {
    /// Returns the load of a plan, not started.
    pub(super) fn new(targets: Vec<Target>, plan: Plan, batch: usize, connections: usize) -> Self {
        let senders = plan.senders.len();
        let permits = connections.min(Semaphore::MAX_PERMITS);
        let gate = |_: &Target| Arc::new(Semaphore::new(permits));
        Self {
            book: Mutex::new(Book::new(plan.transactions.len(), senders)),
            included: (0..senders.div_ceil(batch))
                .map(|_| Notify::new())
                .collect(),
            gates: targets.iter().map(gate).collect(),
            changed: Notify::new(),
            targets,
            plan,
            batch,
        }
    }

    pub(super) fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock()
    }

    /// Returns the node that a request goes to, of those that are counted round.
    pub(super) fn target(&self, number: usize) -> &Target {
        &self.targets[number % self.targets.len()]
    }

    /// Returns which senders send a transaction: those of a group send together, and to the same node.
    fn group_of(&self, index: usize) -> usize {
        index % self.plan.senders.len() / self.batch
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
            self.included[self.group_of(*index)].notify_one();
        }
        self.changed.notify_one();
    }

    /// Returns the request that sends these transactions.
    fn body(&self, indices: &[usize]) -> Vec<u8> {
        let request = |index: &usize| &self.plan.transactions[*index].request[..];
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
    pub(super) async fn send(&self, target: &Target, indices: &[usize]) {
        let answer = match target.post(self.body(indices)).await {
            // A node may close an idle connection at the moment at which it is used again.
            Err(RpcError::Unreachable {
                is_silent: false, ..
            }) => target.post(self.body(indices)).await,
            answer => answer,
        };
        self.record(indices, answer);
    }

    fn record(&self, indices: &[usize], answer: Result<Value, RpcError>) {
        let now = Instant::now();
        let mut book = self.book();
        let mut note = |index: usize, error: Option<RpcError>| {
            let error = error.filter(|error| !is_known(error));
            book.answer(index, error.as_ref(), now);
        };
        match answer {
            // A batch: each answer names its transaction.
            Ok(Value::Array(answers)) => {
                let mut waiting: BTreeSet<usize> = indices.iter().copied().collect();
                for answer in answers {
                    let id = answer["id"]
                        .as_u64()
                        .and_then(|id| usize::try_from(id).ok());
                    if let Some(index) = id.filter(|index| waiting.remove(index)) {
                        note(index, error_of(&answer));
                    }
                }
                for index in waiting {
                    let missing = unexpected("eth_sendRawTransaction", "nothing, in a batch");
                    note(index, Some(missing));
                }
            }
            Ok(answer) => {
                let error = error_of(&answer);
                indices.iter().for_each(|index| note(*index, error.clone()));
            }
            Err(error) => indices
                .iter()
                .for_each(|index| note(*index, Some(error.clone()))),
        }
        if book.is_settled() {
            self.changed.notify_one();
        }
    }

    /// Sends `count` transactions, each when it is due, until the load is to end. Returns the longest delay of the
    /// loop itself; requests may still be under way then.
    pub(super) async fn open_loop(
        self: Arc<Self>,
        schedule: Schedule,
        count: usize,
        mut stop: Stop,
    ) -> Duration {
        let senders = self.plan.senders.len();
        let mut lateness = Duration::ZERO;
        let mut next = 0;
        while next < count {
            let due = schedule.due(next);
            tokio::select! {
                () = wait_until(due) => {}
                () = stopped(&mut stop) => break,
            }
            lateness = lateness.max(due.elapsed());
            // All that are due by now, by the senders that send together.
            let mut ready: Vec<(usize, Vec<usize>)> = Vec::new();
            {
                let (mut book, now) = (self.book(), Instant::now());
                while next < count && schedule.due(next) <= now {
                    let group = next % senders / self.batch;
                    let taken = book.take(next % senders, schedule.due(next));
                    match ready.last_mut() {
                        Some((last, indices)) if *last == group => indices.extend(taken),
                        _ => ready.push((group, taken.into_iter().collect())),
                    }
                    next += 1;
                }
            }
            for (group, indices) in ready.into_iter().filter(|(_, all)| !all.is_empty()) {
                let gate = Arc::clone(&self.gates[group % self.targets.len()]);
                let permit = gate.acquire_owned().await;
                let permit = permit.expect("the semaphore is never closed");
                let load = Arc::clone(&self);
                tokio::spawn(async move {
                    load.send(load.target(group), &indices).await;
                    drop(permit);
                });
            }
        }
        lateness
    }

    /// Waits until none of these transactions is open: each is final or refused.
    async fn settled(&self, indices: &[usize]) {
        while indices.iter().any(|index| self.book().is_open(*index)) {
            self.included[self.group_of(indices[0])].notified().await;
        }
    }

    /// Sends the transactions of the senders of one group until `end`: the next ones when the last ones are final.
    /// Between them the group reads, so many times for each transaction.
    pub(super) async fn closed_loop(
        self: Arc<Self>,
        group: usize,
        end: Instant,
        (reads, reads_each): (Arc<Reads>, f64),
        mut stop: Stop,
    ) {
        let first = group * self.batch;
        let senders = first..(first + self.batch).min(self.plan.senders.len());
        let mut due_reads = 0.0;
        while Instant::now() < end && !*stop.borrow() {
            let now = Instant::now();
            let take = |sender| self.book().take(sender, now);
            let indices: Vec<usize> = senders.clone().filter_map(take).collect();
            if indices.is_empty() {
                return;
            }
            let permit = self.gates[group % self.targets.len()].acquire().await;
            let permit = permit.expect("the semaphore is never closed");
            // Never given up half-way: its answer belongs into the book.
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
            due_reads += reads_each * indices.len() as f64;
            while due_reads >= 1.0 {
                reads.ask(&self, Instant::now()).await;
                due_reads -= 1.0;
            }
        }
    }

    /// Sends a transaction that its node no longer knows once more, only to learn why; returns the refusal.
    pub(super) async fn ask_again(&self, index: usize) -> Option<RpcError> {
        let target = self.target(self.group_of(index));
        match target.post(self.body(&[index])).await {
            Ok(answer) => error_of(&answer),
            Err(error) => Some(error),
        }
    }

    /// Sends refused transactions again that keep accepted ones from being included.
    pub(super) async fn close_gaps(&self) {
        let gaps = self.book().take_gaps();
        for (node, indices) in self.by_node(gaps) {
            for indices in indices.chunks(GAP_BATCH) {
                self.send(self.target(node), indices).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
