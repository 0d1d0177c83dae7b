//! The chain as subscriptions see it: its next head, and the header and logs of each block.
//!
//! While any client waits for blocks, one task asks the nodes for the next head. They answer once they have it (see
//! [`axolotl_common::head_mark`]), so that one request at a time takes the place of a subscription at a node, and moves to
//! another node when the first is silent or behind.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use alloy_primitives::{Bloom, U64};
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    answers::AnswerBudget,
    log_query::{Blocks, LogQuery},
    notification::Notifier,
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
    relay::{Relay, Route},
    reply::{Reply, items, log_index, logs_bloom},
};

/// Cached headers: connections that keep up need only the newest.
const KEPT_HEADERS: usize = 8;
/// Time for a node to answer when it has the next head; after 500 ms it says that it has none.
const HEAD_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a node that had no new head.
const HEAD_PAUSE: Duration = Duration::from_millis(20);
/// Time after which it is looked whether anybody still waits, while no node can be called.
const NODE_WAIT: Duration = Duration::from_secs(1);

/// The header of a block.
pub(crate) struct Header {
    pub(crate) json: Box<RawValue>,
    bloom: Bloom,
}

#[derive(Default)]
struct Headers {
    /// The head for which they hold.
    head: HeadMark,
    by_height: BTreeMap<u64, Arc<OnceCell<Arc<Header>>>>,
}

/// Reads new blocks from the nodes.
pub(crate) struct BlockReader {
    relay: Relay,
    memory: Arc<AnswerBudget>,
    headers: Mutex<Headers>,
    /// Whether a task follows the head.
    is_following: Mutex<bool>,
}

impl BlockReader {
    pub(crate) fn new(relay: Relay, memory: Arc<AnswerBudget>) -> Arc<Self> {
        Arc::new(Self {
            relay,
            memory,
            headers: Mutex::default(),
            is_following: Mutex::default(),
        })
    }

    /// Returns the head as it grows, and sees to it that it does.
    pub(crate) fn follow_head(self: &Arc<Self>) -> watch::Receiver<HeadMark> {
        let mut is_following = self.is_following.lock();
        let heads = self.relay.nodes.follow_shown();
        if !std::mem::replace(&mut *is_following, true) {
            let reader = Arc::clone(self);
            tokio::spawn(async move { reader.ask_for_heads().await });
        }
        heads
    }

    /// Asks for the next head as long as somebody waits for it.
    async fn ask_for_heads(&self) {
        // Nodes that had no new head since the last one, which are passed over.
        let mut in_vain = 0;
        while self.is_head_wanted() {
            let shown = self.relay.nodes.shown();
            let next = shown.of_next_block();
            let nodes = self.relay.nodes.for_reads(&shown);
            let Some(node) = nodes.get(in_vain % nodes.len().max(1)) else {
                self.relay.nodes.wait_for_one(NODE_WAIT).await;
                continue;
            };
            let ask = request("1", "eth_blockNumber", &json!([]));
            let reply = timeout(HEAD_TIMEOUT, self.relay.call(node, &ask, &next)).await;
            let head = reply.ok().and_then(|reply| reply.ok()?.head);
            if let Some(head) = head {
                self.relay.nodes.show(node, head);
            }
            // One that does not count is no reason to ask again at once.
            if head.is_some() && self.relay.nodes.shown().reaches(&next) {
                in_vain = 0;
            } else {
                in_vain += 1;
                sleep(HEAD_PAUSE).await;
            }
        }
    }

    /// Whether the task that asks for heads has to go on. If not, the next client that waits starts another one.
    fn is_head_wanted(&self) -> bool {
        let mut is_following = self.is_following.lock();
        *is_following = self.relay.nodes.has_followers();
        *is_following
    }

    /// Returns the header of a block, which is requested once for all subscriptions.
    pub(crate) async fn header(&self, height: u64) -> Result<Arc<Header>, EventError> {
        let cell = {
            let mut headers = self.headers.lock();
            let head = self.relay.nodes.shown();
            if !head.extends(&std::mem::replace(&mut headers.head, head)) {
                headers.by_height.clear();
            }
            let cell = Arc::clone(headers.by_height.entry(height).or_default());
            if headers.by_height.len() > KEPT_HEADERS {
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

    /// Appends the matching logs of a block whose index is above `after`.
    pub(crate) async fn logs(
        &self,
        query: &LogQuery,
        height: u64,
        after: Option<u64>,
        out: &mut Notifier,
    ) -> Result<(), EventError> {
        if !query.may_match(&self.header(height).await?.bloom) {
            return Ok(());
        }
        let block = BlockParam::Number(height);
        let reply = self
            .read("eth_getLogs", query.to_json(Blocks::Range(block, block)))
            .await?;
        let answer = reply.collect(&self.memory).await?;
        for log in items(&answer).ok_or(EventError::Unavailable)?? {
            if after.is_none() || log_index(log) > after {
                out.push(log)?;
            }
        }
        Ok(())
    }

    async fn read(&self, method: &str, param: Value) -> Result<Reply, EventError> {
        let (call, shown) = (
            request("1", method, &json!([param])),
            self.relay.nodes.shown(),
        );
        let reply = self.relay.relay(&call, &Route::Read, &shown).await;
        match reply.status.is_success() {
            true => Ok(reply.successful()?),
            false => Err(EventError::Unavailable),
        }
    }
}
