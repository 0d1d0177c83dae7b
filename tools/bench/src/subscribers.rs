//! WebSocket clients beside a load (`--subscribers`), and whether each gets everything once and in order.
//!
//! Each subscribes to all logs and to new heads, after the same block. What it has received at the end is compared with
//! the blocks of the chain. A connection that a node closes stays closed: the report shows the reason.

mod tally;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{B256, U64};
use anyhow::{Context, ensure};
use axolotl_client::{
    json_rpc::{BlockSummary, Endpoint, JsonRpc, RpcError, refused, unexpected},
    options::CALL_TIMEOUT,
    output::Usage,
};
use axolotl_service::url_secrets;
use futures::{SinkExt, StreamExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_tungstenite::tungstenite::Message;

use self::tally::{Notification, Tally};
use super::{
    book::Failures,
    latency::{Latencies, Percentiles},
    load::error_of,
    sockets::{Socket, connect, raise_open_files},
};

/// Most subscribers of one run: a machine has about 28,000 ports for connections to one address, and the nodes need
/// memory for each.
const MAX_SUBSCRIBERS: usize = 10_000;
/// Connections that are opened at one time: fewer than wait in the queue of a listening socket.
const OPENING: usize = 64;
/// Blocks whose time is kept. A node closes a connection that is 128 blocks behind.
const KEPT_BLOCKS: usize = 1_024;
/// How long subscribers may take, after the load, to receive the last block.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a node is asked for its head again.
const HEAD_POLL: Duration = Duration::from_millis(20);
/// Blocks whose logs are counted with one request: their logs fit into one answer.
const BATCH: usize = 10;

/// When blocks were seen first, and how long after that frames about them arrived.
#[derive(Debug, Default)]
pub(super) struct Arrivals(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// The first block of the load. Those before it reach a subscriber when it connects.
    first: Option<u64>,
    blocks: BTreeMap<u64, Instant>,
    delays: Latencies,
}

impl Seen {
    /// Records that a block is there; returns when that was seen first.
    fn block(&mut self, height: u64, now: Instant) -> Instant {
        if let Some((oldest, at)) = self.blocks.first_key_value()
            && height < *oldest
        {
            return *at;
        }
        let at = *self.blocks.entry(height).or_insert(now);
        if self.blocks.len() > KEPT_BLOCKS {
            self.blocks.pop_first();
        }
        at
    }
}

impl Arrivals {
    /// Measures delays from the block at this height on.
    pub(super) fn start_at(&self, first: u64) {
        let mut seen = self.0.lock();
        seen.first = Some(first);
    }

    /// Records that a node shows the block at `height`.
    pub(super) fn block(&self, height: u64) {
        let mut seen = self.0.lock();
        seen.block(height, Instant::now());
    }

    /// Records that a subscriber received a frame about the block at `height`.
    fn frame(&self, height: u64) {
        let mut seen = self.0.lock();
        if seen.first.is_some_and(|first| height >= first) {
            let now = Instant::now();
            let delay = now - seen.block(height, now);
            seen.delays.record(delay);
        }
    }

    fn percentiles(&self) -> Option<Percentiles> {
        let seen = self.0.lock();
        seen.delays.percentiles()
    }
}

/// Subscribers in the report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct SubscriberReport {
    /// Connections, each with subscriptions to all logs and to new heads.
    pub connections: usize,
    /// Notifications that all have received.
    pub frames: u64,
    /// Heads and logs that were not received, those excepted that came after a connection was cut.
    pub missing: u64,
    /// Heads and logs that were received again, or after a later one.
    pub duplicates: u64,
    /// Connections that ended during the run, by reason.
    pub cut: BTreeMap<String, usize>,
    /// From the moment a block was seen first, by any client of the bench, until a frame about it arrived, milliseconds.
    pub delay_ms: Option<Percentiles>,
}

impl SubscriberReport {
    /// Whether each subscriber has received everything once.
    pub fn is_clean(&self) -> bool {
        self.missing == 0 && self.duplicates == 0 && self.cut.is_empty()
    }

    /// Returns one line for people.
    pub(super) fn text(&self) -> String {
        let cut: usize = self.cut.values().sum();
        format!(
            "{}: {} frames, {} missing, {} duplicates, {cut} connections cut",
            self.connections, self.frames, self.missing, self.duplicates
        )
    }
}

/// Connected subscribers.
pub(super) struct Subscribers {
    after: u64,
    tasks: JoinSet<(Tally, Option<RpcError>)>,
    /// The block with which they end; 0 ends them at once.
    end: watch::Sender<u64>,
}

impl Subscribers {
    /// Connects `count` subscribers, in turn to each node.
    ///
    /// # Errors
    /// When one cannot connect or subscribe.
    pub(super) async fn connect(
        nodes: &[Endpoint],
        count: usize,
        node: &JsonRpc,
        arrivals: &Arc<Arrivals>,
    ) -> anyhow::Result<Self> {
        ensure!(
            count <= MAX_SUBSCRIBERS,
            Usage(format!("--subscribers {count}: at most {MAX_SUBSCRIBERS}"))
        );
        raise_open_files();
        let (end, _) = watch::channel(u64::MAX);
        let mut tasks = JoinSet::new();
        let BlockSummary {
            number,
            hash,
            parent,
            ..
        } = node.latest_block().await?;
        // Other nodes may not have the newest block yet.
        let (after, hash) = match number {
            0 => (number, hash),
            _ => (number - 1, parent),
        };
        let connections = (0..count).map(|place| open(nodes[place % nodes.len()].clone(), hash));
        let mut connections = futures::stream::iter(connections).buffer_unordered(OPENING);
        while let Some(connection) = connections.next().await {
            let (socket, url) = connection?;
            tasks.spawn(receive(
                socket,
                url,
                Tally::after(after),
                Arc::clone(arrivals),
                end.subscribe(),
            ));
        }
        Ok(Self { after, tasks, end })
    }

    /// Lets each receive everything up to the head, disconnects them, and reports.
    ///
    /// # Errors
    /// When the node cannot be asked for its blocks.
    pub(super) async fn finish(
        mut self,
        node: &JsonRpc,
        arrivals: &Arrivals,
    ) -> anyhow::Result<SubscriberReport> {
        let end = node.block_number().await?;
        self.end.send_replace(end);
        let mut subscribers = Vec::with_capacity(self.tasks.len());
        let late = sleep(CATCH_UP_TIMEOUT);
        tokio::pin!(late);
        let mut is_late = false;
        loop {
            tokio::select! {
                ended = self.tasks.join_next() => match ended {
                    Some(ended) => subscribers.push(ended.context("a subscriber exited early")?),
                    None => break,
                },
                () = &mut late, if !is_late => {
                    is_late = true;
                    self.end.send_replace(0);
                }
            }
        }
        // A subscriber of another node may have received a block more.
        let heads = subscribers.iter().map(|(tally, _)| tally.head);
        let newest = heads.max().unwrap_or(end).max(end);
        let logs = count_logs(node, self.after, newest).await?;
        let (mut cut, mut missing) = (Failures::default(), 0);
        for (tally, reason) in &subscribers {
            let end = match reason {
                Some(reason) => {
                    cut.add(reason);
                    tally.head
                }
                None => end,
            };
            missing += tally.missing(end, &logs);
        }
        Ok(SubscriberReport {
            connections: subscribers.len(),
            frames: subscribers.iter().map(|(tally, _)| tally.frames).sum(),
            missing,
            duplicates: subscribers.iter().map(|(tally, _)| tally.repeated).sum(),
            cut: cut.by_reason(),
            delay_ms: arrivals.percentiles(),
        })
    }
}

/// Returns the number of logs in the first blocks after `after`, for each number of blocks up to `end`.
async fn count_logs(node: &JsonRpc, after: u64, end: u64) -> anyhow::Result<Vec<u64>> {
    let reached = async {
        while node.block_number().await? < end {
            sleep(HEAD_POLL).await;
        }
        Ok::<_, RpcError>(())
    };
    let reached = timeout(CATCH_UP_TIMEOUT, reached).await;
    reached.with_context(|| format!("{} does not reach block {end}", node.name()))??;
    let range =
        |height: u64| json!([{ "fromBlock": U64::from(height), "toBlock": U64::from(height) }]);
    let ranges: Vec<Value> = (after + 1..=end).map(range).collect();
    let (mut counts, mut sum) = (vec![0], 0);
    for ranges in ranges.chunks(BATCH) {
        for logs in node.batch("eth_getLogs", ranges).await? {
            sum += logs?.as_array().map_or(0, Vec::len) as u64;
            counts.push(sum);
        }
    }
    Ok(counts)
}

/// Connects to a node, and subscribes to everything after a block.
async fn open(node: Endpoint, after: B256) -> anyhow::Result<(Socket, String)> {
    let opened = async {
        let mut socket = connect(&node).await?;
        let after = json!({ "blockHash": after });
        // In one message, so that the logs of each block come before its head.
        let calls = json!([
            { "jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["logs", {}, after] },
            { "jsonrpc": "2.0", "id": 2, "method": "eth_subscribe", "params": ["newHeads", after] },
        ]);
        socket.send(Message::text(calls.to_string())).await?;
        let answer = socket.next().await.context("the connection closed")??;
        let answer: Value = serde_json::from_str(answer.to_text()?)?;
        let answers = answer
            .as_array()
            .map_or(std::slice::from_ref(&answer), Vec::as_slice);
        match answers.iter().find_map(error_of) {
            Some(error) => Err(error.into()),
            None => anyhow::Ok(socket),
        }
    };
    let opened = timeout(CALL_TIMEOUT, opened).await;
    let opened = opened.context("request timed out").flatten();
    let socket =
        opened.with_context(|| format!("subscribing at {}", url_secrets::shown(&node.url)))?;
    Ok((socket, url_secrets::shown(&node.url)))
}

/// Receives notifications until the head at which it ends. Returns why the connection ended if it did before that.
async fn receive(
    mut socket: Socket,
    url: String,
    mut tally: Tally,
    arrivals: Arc<Arrivals>,
    mut end: watch::Receiver<u64>,
) -> (Tally, Option<RpcError>) {
    let broken = |why: String| RpcError::Unreachable {
        url: url.clone(),
        why,
        is_silent: false,
    };
    loop {
        let head = tally.head;
        let next = tokio::select! {
            biased;
            _ = end.wait_for(|end| *end <= head) => return (tally, None),
            next = socket.next() => next,
        };
        let reason = match next {
            Some(Ok(Message::Text(text))) => match serde_json::from_str::<Notification>(&text) {
                Ok(notification) => {
                    let event = notification.params.result;
                    arrivals.frame(event.height());
                    tally.add(event);
                    continue;
                }
                Err(_) => unexpected("eth_subscribe", &text),
            },
            Some(Ok(Message::Close(Some(close)))) => {
                refused(u16::from(close.code).into(), &close.reason, None)
            }
            // The library answers pings itself.
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
            Some(Ok(_)) | None => broken("the connection closed without a reason".to_owned()),
            Some(Err(error)) => broken(error.to_string()),
        };
        return (tally, Some(reason));
    }
}
