//! The chain as subscriptions see it: its next head, and the header and logs of each block.
//!
//! While any client waits for blocks, one task long-polls the nodes for the next head: a node
//! answers once it has that head (see [`axolotl_common::head_mark`]). One request at a time thus
//! replaces a subscription at a node, and moves to another node when the first is silent or behind.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use alloy_primitives::{Bloom, U64};
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    answers::AnswerBudget,
    log_query::{LogQuery, LogQueryBlocks},
    notification::NotificationEncoder,
    params::BlockParam,
    source::EventError,
};
use parking_lot::Mutex;
use serde_json::{Value, json, value::RawValue};
use tokio::{
    sync::{OnceCell, watch},
    time::{sleep, timeout},
};

use crate::{
    call::request,
    relay::{NodeSelection, Relay},
    reply::{Reply, items, log_index, logs_bloom},
};

/// Size of the header cache. Connections that keep up need only the newest headers.
const MAX_CACHED_HEADERS: usize = 8;
/// Timeout of a poll for the next head. A node that has no new head says so after 500 ms.
const HEAD_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a poll that brought no new head.
const HEAD_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for a callable node, after which the task checks whether any client still waits.
const NODE_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The header of a block.
pub(crate) struct Header {
    pub(crate) json: Box<RawValue>,
    bloom: Bloom,
}

#[derive(Default)]
struct HeaderCache {
    /// The head for which the cached headers are valid.
    valid_for_head: HeadMark,
    by_height: BTreeMap<u64, Arc<OnceCell<Arc<Header>>>>,
}

/// Reads new blocks from the nodes.
pub(crate) struct BlockReader {
    relay: Relay,
    answer_budget: Arc<AnswerBudget>,
    headers: Mutex<HeaderCache>,
    /// Whether a task follows the head.
    is_following_head: Mutex<bool>,
}

impl BlockReader {
    pub(crate) fn new(relay: Relay, memory: Arc<AnswerBudget>) -> Arc<Self> {
        Arc::new(Self {
            relay,
            answer_budget: memory,
            headers: Mutex::default(),
            is_following_head: Mutex::default(),
        })
    }

    /// Returns a receiver of new heads, and starts the task that polls for them unless it runs.
    pub(crate) fn follow_head(self: &Arc<Self>) -> watch::Receiver<HeadMark> {
        let mut is_following = self.is_following_head.lock();
        let heads = self.relay.nodes.subscribe_to_head();
        if !std::mem::replace(&mut *is_following, true) {
            let reader = Arc::clone(self);
            tokio::spawn(async move { reader.poll_heads().await });
        }
        heads
    }

    /// Polls the nodes for the next head as long as a client waits for it.
    async fn poll_heads(&self) {
        // Polls since the last new head. Each of them moves the next poll on to another node.
        let mut failed_polls = 0;

        while self.is_head_wanted() {
            let shown = self.relay.nodes.shown();
            let next_head = shown.of_next_block();
            let nodes = self.relay.nodes.for_reads(&shown);
            let Some(node) = nodes.get(failed_polls % nodes.len().max(1)) else {
                self.relay.nodes.wait_for_one(NODE_WAIT_TIMEOUT).await;
                continue;
            };

            let poll = request("1", "eth_blockNumber", &json!([]));
            let reply = timeout(HEAD_TIMEOUT, self.relay.call(node, &poll, &next_head)).await;
            let head = reply.ok().and_then(|reply| reply.ok()?.head_when_answered);
            if let Some(head) = head {
                self.relay.nodes.record_answer_head(node, head);
            }

            // Poll again at once only if the gateway has accepted the new head as credible.
            if head.is_some() && self.relay.nodes.shown().reaches(&next_head) {
                failed_polls = 0;
            } else {
                failed_polls += 1;
                sleep(HEAD_RETRY_INTERVAL).await;
            }
        }
    }

    /// Returns whether the polling task has to continue. If not, the task is marked as stopped, so
    /// that the next waiting client starts a new task.
    fn is_head_wanted(&self) -> bool {
        let mut is_following = self.is_following_head.lock();
        *is_following = self.relay.nodes.has_head_subscribers();
        *is_following
    }

    /// Returns the header of a block, which is requested once for all subscriptions.
    pub(crate) async fn header(&self, height: u64) -> Result<Arc<Header>, EventError> {
        let cell = {
            let mut headers = self.headers.lock();
            let head = self.relay.nodes.shown();
            let previous_head = std::mem::replace(&mut headers.valid_for_head, head);
            if !head.extends(&previous_head) {
                headers.by_height.clear();
            }

            let cell = Arc::clone(headers.by_height.entry(height).or_default());
            if headers.by_height.len() > MAX_CACHED_HEADERS {
                headers.by_height.pop_first();
            }
            cell
        };

        let read = || async {
            let reply = self
                .read("eth_getHeaderByNumber", json!(U64::from(height)))
                .await?;
            let json = reply
                .result_text()
                .ok_or(EventError::Unavailable)?
                .to_owned();
            let bloom = logs_bloom(json.get()).ok_or(EventError::Unavailable)?;
            Ok(Arc::new(Header { json, bloom }))
        };
        cell.get_or_try_init(read).await.cloned()
    }

    /// Appends the matching logs of a block to `out`, skipping those up to the log index `after`.
    pub(crate) async fn logs(
        &self,
        query: &LogQuery,
        height: u64,
        after: Option<u64>,
        out: &mut NotificationEncoder,
    ) -> Result<(), EventError> {
        if !query.may_match(&self.header(height).await?.bloom) {
            return Ok(());
        }

        let block = BlockParam::Number(height);
        let reply = self
            .read(
                "eth_getLogs",
                query.to_json(LogQueryBlocks::Range(block, block)),
            )
            .await?;
        let answer = reply.collect(&self.answer_budget).await?;

        for log in items(&answer).ok_or(EventError::Unavailable)?? {
            if after.is_none() || log_index(log) > after {
                out.push(log)?;
            }
        }
        Ok(())
    }

    async fn read(&self, method: &str, param: Value) -> Result<Reply, EventError> {
        let call = request("1", method, &json!([param]));
        let shown = self.relay.nodes.shown();

        let reply = self.relay.relay(&call, &NodeSelection::Read, &shown).await;
        if reply.status.is_success() {
            Ok(reply.successful()?)
        } else {
            Err(EventError::Unavailable)
        }
    }
}
