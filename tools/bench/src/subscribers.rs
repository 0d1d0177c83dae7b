//! Runs WebSocket clients beside a load (`--subscribers`), and checks that each receives every
//! event once and in order.
//!
//! Each client subscribes to all logs and to new heads, starting after the same block. At the end,
//! what it has received is compared with the chain's blocks. A connection that a node closes is not
//! reopened, and the report shows the reason.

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
    json_rpc::{BlockSummary, JsonRpcClient, JsonRpcEndpoint, RpcError, refused, unexpected},
    options::CALL_TIMEOUT,
    output::UsageError,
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

use self::tally::{Notification, SubscriberTally};
use super::{
    book::FailureCounts,
    latency::{Latencies, LatencyPercentilesMs},
    load::error_of,
    sockets::{Socket, connect, raise_open_file_limit},
};

/// Most subscribers of one run. A machine has about 28,000 ports for connections to one address,
/// and the nodes need memory for each connection.
const MAX_SUBSCRIBERS: usize = 10_000;
/// Connections that are opened concurrently. They must fit in a listening socket's backlog.
const MAX_CONCURRENT_CONNECTS: usize = 64;
/// Blocks whose arrival time is kept. A node closes a connection that is 128 blocks behind.
const KEPT_BLOCKS: usize = 1_024;
/// How long subscribers may take, after the load, to receive the last block.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a node is asked for its head again.
const HEAD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Blocks whose logs are counted with one request: their logs fit into one answer.
const BLOCKS_PER_LOG_REQUEST: usize = 10;

/// When blocks were seen first, and how long after that frames about them arrived.
#[derive(Debug, Default)]
pub(super) struct BlockArrivals(Mutex<ArrivalTimes>);

#[derive(Debug, Default)]
struct ArrivalTimes {
    /// The height of the load's first block. Earlier blocks are not measured, because a subscriber
    /// receives them when it connects.
    first_measured_height: Option<u64>,
    first_seen_by_height: BTreeMap<u64, Instant>,
    frame_delays: Latencies,
}

impl ArrivalTimes {
    /// Records that a block was seen, and returns when it was first seen. For a block older than
    /// all that are kept, returns the time of the oldest kept block.
    fn record_block(&mut self, height: u64, now: Instant) -> Instant {
        if let Some((oldest, first_seen_at)) = self.first_seen_by_height.first_key_value()
            && height < *oldest
        {
            return *first_seen_at;
        }

        let first_seen_at = *self.first_seen_by_height.entry(height).or_insert(now);
        if self.first_seen_by_height.len() > KEPT_BLOCKS {
            self.first_seen_by_height.pop_first();
        }
        first_seen_at
    }
}

impl BlockArrivals {
    /// Measures delays from the block at this height on.
    pub(super) fn start_at(&self, first_height: u64) {
        let mut seen = self.0.lock();
        seen.first_measured_height = Some(first_height);
    }

    /// Records that a node shows the block at `height`.
    pub(super) fn record_block(&self, height: u64) {
        let mut seen = self.0.lock();
        seen.record_block(height, Instant::now());
    }

    /// Records that a subscriber received a frame about the block at `height`.
    fn record_frame(&self, height: u64) {
        let mut seen = self.0.lock();
        if seen
            .first_measured_height
            .is_some_and(|first_height| height >= first_height)
        {
            let now = Instant::now();
            let delay = now - seen.record_block(height, now);
            seen.frame_delays.record(delay);
        }
    }

    fn percentiles(&self) -> Option<LatencyPercentilesMs> {
        let seen = self.0.lock();
        seen.frame_delays.percentiles()
    }
}

/// Subscribers in the report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct SubscriberReport {
    /// Connections, each with subscriptions to all logs and to new heads.
    pub connections: usize,
    /// Notifications received, summed over all subscribers.
    #[serde(rename = "frames")]
    pub received_notification_count: u64,
    /// Heads and logs that were not received, not counting those after a connection was cut.
    #[serde(rename = "missing")]
    pub missed_notification_count: u64,
    /// Heads and logs that were received again, or after a later one.
    #[serde(rename = "duplicates")]
    pub repeated_or_reordered_count: u64,
    /// Connections that ended during the run, by reason.
    #[serde(rename = "cut")]
    pub disconnects_by_reason: BTreeMap<String, usize>,
    /// From the moment any client of the bench first saw a block until a frame about that block
    /// arrived, milliseconds.
    #[serde(rename = "delay_ms")]
    pub notification_delay_ms: Option<LatencyPercentilesMs>,
}

impl SubscriberReport {
    /// Returns whether each subscriber has received everything once.
    pub fn is_clean(&self) -> bool {
        self.missed_notification_count == 0
            && self.repeated_or_reordered_count == 0
            && self.disconnects_by_reason.is_empty()
    }

    /// Returns one line for people.
    pub(super) fn text(&self) -> String {
        let cut: usize = self.disconnects_by_reason.values().sum();
        format!(
            "{}: {} frames, {} missing, {} duplicates, {cut} connections cut",
            self.connections,
            self.received_notification_count,
            self.missed_notification_count,
            self.repeated_or_reordered_count
        )
    }
}

/// Connected subscribers.
pub(super) struct Subscribers {
    start_after_height: u64,
    tasks: JoinSet<(SubscriberTally, Option<RpcError>)>,
    /// The height at which the subscribers stop. Sending 0 stops them at once.
    end_height: watch::Sender<u64>,
}

impl Subscribers {
    /// Connects `count` subscribers, in turn to each node.
    ///
    /// # Errors
    /// When a subscriber cannot connect or subscribe.
    pub(super) async fn connect(
        nodes: &[JsonRpcEndpoint],
        count: usize,
        node: &JsonRpcClient,
        arrivals: &Arc<BlockArrivals>,
    ) -> anyhow::Result<Self> {
        ensure!(
            count <= MAX_SUBSCRIBERS,
            UsageError(format!("--subscribers {count}: at most {MAX_SUBSCRIBERS}"))
        );
        raise_open_file_limit();

        let BlockSummary {
            number,
            hash,
            parent_hash: parent,
            ..
        } = node.latest_block().await?;
        // Start after the parent, because other nodes may not have the newest block yet.
        let (after, hash) = match number {
            0 => (number, hash),
            _ => (number - 1, parent),
        };

        let (end, _) = watch::channel(u64::MAX);
        let mut tasks = JoinSet::new();
        let connections = (0..count).map(|index| open(nodes[index % nodes.len()].clone(), hash));
        let mut connections =
            futures::stream::iter(connections).buffer_unordered(MAX_CONCURRENT_CONNECTS);
        while let Some(connection) = connections.next().await {
            let (socket, url) = connection?;
            tasks.spawn(receive(
                socket,
                url,
                SubscriberTally::after(after),
                Arc::clone(arrivals),
                end.subscribe(),
            ));
        }
        Ok(Self {
            start_after_height: after,
            tasks,
            end_height: end,
        })
    }

    /// Lets each subscriber catch up with the head, disconnects them all, and returns the report.
    ///
    /// # Errors
    /// When the node cannot be asked for its blocks.
    pub(super) async fn finish(
        mut self,
        node: &JsonRpcClient,
        arrivals: &BlockArrivals,
    ) -> anyhow::Result<SubscriberReport> {
        let end = node.block_number().await?;
        self.end_height.send_replace(end);

        // Wait for the subscribers to reach `end`, and stop any that have not by the timeout.
        let mut subscribers = Vec::with_capacity(self.tasks.len());
        let catch_up_timer = sleep(CATCH_UP_TIMEOUT);
        tokio::pin!(catch_up_timer);
        let mut has_timed_out = false;
        loop {
            tokio::select! {
                ended = self.tasks.join_next() => match ended {
                    Some(ended) => subscribers.push(ended.context("a subscriber exited early")?),
                    None => break,
                },
                () = &mut catch_up_timer, if !has_timed_out => {
                    has_timed_out = true;
                    self.end_height.send_replace(0);
                }
            }
        }

        // A subscriber of another node may already have received a block above `end`.
        let highest_head = subscribers
            .iter()
            .map(|(tally, _)| tally.last_head_height)
            .max()
            .unwrap_or(end)
            .max(end);
        let logs = count_logs(node, self.start_after_height, highest_head).await?;

        let mut cut = FailureCounts::default();
        let mut missing = 0;
        for (tally, reason) in &subscribers {
            // A subscriber that was cut off is checked only up to the last head that it received.
            let end = match reason {
                Some(reason) => {
                    cut.add(reason);
                    tally.last_head_height
                }
                None => end,
            };
            missing += tally.missing(end, &logs);
        }

        Ok(SubscriberReport {
            connections: subscribers.len(),
            received_notification_count: subscribers
                .iter()
                .map(|(tally, _)| tally.notification_count)
                .sum(),
            missed_notification_count: missing,
            repeated_or_reordered_count: subscribers
                .iter()
                .map(|(tally, _)| tally.repeated_or_reordered_count)
                .sum(),
            disconnects_by_reason: cut.by_reason(),
            notification_delay_ms: arrivals.percentiles(),
        })
    }
}

/// Returns cumulative log counts for the blocks up to `end`: element `n` is the number of logs in
/// the first `n` blocks above the height `after`.
async fn count_logs(node: &JsonRpcClient, after: u64, end: u64) -> anyhow::Result<Vec<u64>> {
    let reached = async {
        while node.block_number().await? < end {
            sleep(HEAD_POLL_INTERVAL).await;
        }
        Ok::<_, RpcError>(())
    };
    let reached = timeout(CATCH_UP_TIMEOUT, reached).await;
    reached.with_context(|| format!("{} does not reach block {end}", node.redacted_url()))??;

    let range =
        |height: u64| json!([{ "fromBlock": U64::from(height), "toBlock": U64::from(height) }]);
    let ranges: Vec<Value> = (after + 1..=end).map(range).collect();
    let mut counts = vec![0];
    let mut sum = 0;
    for ranges in ranges.chunks(BLOCKS_PER_LOG_REQUEST) {
        for logs in node.batch("eth_getLogs", ranges).await? {
            sum += logs?.as_array().map_or(0, Vec::len) as u64;
            counts.push(sum);
        }
    }
    Ok(counts)
}

/// Connects to a node, and subscribes to everything after a block.
async fn open(node: JsonRpcEndpoint, after: B256) -> anyhow::Result<(Socket, String)> {
    let opened = async {
        let mut socket = connect(&node).await?;
        let after = json!({ "blockHash": after });
        // Subscribe to both in one message, so that the logs of each block come before its head.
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

/// Receives notifications until the head at height `end` has arrived. Returns the tally and, if the
/// connection ended earlier, the reason.
async fn receive(
    mut socket: Socket,
    url: String,
    mut tally: SubscriberTally,
    arrivals: Arc<BlockArrivals>,
    mut end: watch::Receiver<u64>,
) -> (SubscriberTally, Option<RpcError>) {
    let connection_error = |why: String| RpcError::Unreachable {
        url: url.clone(),
        why,
        is_silent: false,
    };
    loop {
        let head = tally.last_head_height;
        let next = tokio::select! {
            biased;
            _ = end.wait_for(|end| *end <= head) => return (tally, None),
            next = socket.next() => next,
        };
        let reason = match next {
            Some(Ok(Message::Text(text))) => match serde_json::from_str::<Notification>(&text) {
                Ok(notification) => {
                    let event = notification.params.result;
                    arrivals.record_frame(event.height());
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
            Some(Ok(_)) | None => {
                connection_error("the connection closed without a reason".to_owned())
            }
            Some(Err(error)) => connection_error(error.to_string()),
        };
        return (tally, Some(reason));
    }
}
