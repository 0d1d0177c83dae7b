//! Subscriptions of WebSocket clients: what they are notified of, and from where on.
//!
//! A subscription to blocks or logs is a place in the chain: the next block that it reports. Its connection reports from
//! there up to the head (see [`super::websocket`]), so there is no queue, and a slow client is a place that falls behind.
//! Every visible block is final. The hash of a block and the index of a log therefore name the same event on each node: a
//! client, or a gateway on its behalf, that lost its node subscribes at another one `after` the last event that it has, and
//! misses none and gets none twice.

use std::{collections::BTreeSet, sync::Arc};

use alloy_primitives::{U128, keccak256};
use axolotl_common::crypto::random_bytes;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::{
    answers::{AnswerBudget, Reserved},
    error::{ErrorKind, RpcError},
    log_query::LogQuery,
    params::{HashParam, Params, Price, Quantity},
    source::BlockSource,
};

/// Subscriptions of one connection. ethers opens one for each event that is listened to.
const MAX_SUBSCRIPTIONS: usize = 256;
/// Blocks that a subscription may lag by default: half a minute of a busy chain, which every node has in memory.
pub const MAX_LAG: u64 = 128;

/// What a subscription reports.
#[derive(Debug)]
pub(crate) enum Topic {
    /// Headers of new blocks.
    NewHeads,
    /// Logs that match.
    Logs(Arc<LogQuery>),
    /// Transactions that enter the pool, whole or as their hashes.
    Transactions {
        /// Whether whole ones are wanted.
        full: bool,
    },
    /// Whether the node is syncing.
    Syncing,
}

impl Topic {
    /// The same bytes for the same events.
    fn canonical(&self) -> Vec<u8> {
        match self {
            Self::NewHeads => b"newHeads".to_vec(),
            Self::Logs(query) => query.canonical(),
            Self::Transactions { full } => vec![b't', u8::from(*full)],
            Self::Syncing => b"syncing".to_vec(),
        }
    }

    /// Returns whether its events are parts of blocks.
    pub(crate) fn is_of_blocks(&self) -> bool {
        matches!(self, Self::NewHeads | Self::Logs(_))
    }
}

/// One subscription.
pub(crate) struct Subscription {
    /// Its number. Connections that subscribe to the same have the same one, so that an encoded notification serves all.
    pub(crate) id: u128,
    /// What it reports.
    pub(crate) topic: Topic,
    /// The next block that it reports.
    pub(crate) next: u64,
    /// Index of the last log of that block that the client has already.
    pub(crate) after_log: Option<u64>,
    _memory: Reserved,
}

/// The subscriptions of a connection, for the calls of one message.
#[derive(Clone, Default)]
pub struct Subscriber {
    ids: Arc<Mutex<BTreeSet<u128>>>,
    /// Those that the message opened. They begin when its answer has been sent.
    opened: Arc<Mutex<Vec<Subscription>>>,
}

impl Subscriber {
    /// The same connection, for the next message.
    pub(crate) fn next_message(&self) -> Self {
        Self {
            ids: Arc::clone(&self.ids),
            opened: Arc::default(),
        }
    }

    /// Returns whether a subscription has not been ended.
    pub(crate) fn has(&self, id: u128) -> bool {
        self.ids.lock().contains(&id)
    }

    /// Allocates an id. A connection's second subscription to a topic gets another one.
    fn add(&self, salt: &[u8], topic: &Topic) -> Result<u128, RpcError> {
        let mut ids = self.ids.lock();
        if ids.len() >= MAX_SUBSCRIPTIONS {
            return Err(RpcError::limit(format!(
                "limit exceeded: a connection can have {MAX_SUBSCRIPTIONS} subscriptions; end some, or open another connection"
            )));
        }
        let mut hash = keccak256([salt, &topic.canonical()].concat());
        loop {
            let id = U128::from_be_slice(&hash[..16]).to();
            if ids.insert(id) {
                return Ok(id);
            }
            hash = keccak256(hash);
        }
    }

    /// Takes the subscriptions that the message opened.
    pub(crate) fn take_opened(&self) -> Vec<Subscription> {
        std::mem::take(&mut self.opened.lock())
    }
}

/// The last event that a client has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct After {
    block_hash: HashParam,
    /// Of logs; without it, the client has all logs of the block.
    #[serde(default)]
    log_index: Option<Quantity>,
}

/// geth's error for connections that cannot be notified.
fn unsupported() -> RpcError {
    RpcError::new(ErrorKind::MethodNotFound, "notifications not supported")
}

/// Reads the parameters of `eth_subscribe`.
fn read(params: &Params<'_>) -> Result<(Topic, Option<After>), RpcError> {
    let name: String = params.required(0)?;
    Ok(match name.as_str() {
        "newHeads" => {
            params.at_most(2)?;
            (Topic::NewHeads, params.optional_object(1)?)
        }
        "logs" => {
            params.at_most(3)?;
            (
                Topic::Logs(Arc::new(LogQuery::read_at(params, 1)?)),
                params.optional_object(2)?,
            )
        }
        "newPendingTransactions" => {
            params.at_most(2)?;
            let full = params.optional(1)?.unwrap_or(false);
            (Topic::Transactions { full }, None)
        }
        "syncing" => {
            params.at_most(1)?;
            (Topic::Syncing, None)
        }
        _ => {
            let name: String = name.chars().take(64).collect();
            let message = format!("no {name:?} subscription in eth namespace");
            return Err(RpcError::new(ErrorKind::MethodNotFound, message));
        }
    })
}

/// Whether these are valid parameters of `eth_subscribe`; for fuzzers.
#[doc(hidden)]
pub fn is_valid(params: &Params<'_>) -> bool {
    read(params).is_ok()
}

/// Opens the subscriptions of a server.
pub struct Subscriptions {
    /// Makes ids unpredictable.
    salt: [u8; 32],
    memory: Arc<AnswerBudget>,
    max_lag: u64,
}

impl Subscriptions {
    /// Subscriptions are charged to `memory`, and can resume up to `max_lag` blocks back.
    pub fn new(memory: Arc<AnswerBudget>, max_lag: u64) -> Self {
        Self {
            salt: random_bytes(),
            memory,
            max_lag,
        }
    }

    /// Answers `eth_subscribe`.
    ///
    /// # Errors
    /// Over HTTP, for invalid parameters, beyond a limit, or when the source fails.
    pub async fn subscribe<S: BlockSource>(
        &self,
        source: &S,
        subscriber: Option<&Subscriber>,
        params: &Params<'_>,
    ) -> Result<S::Output, S::Error> {
        let subscriber = subscriber.ok_or_else(unsupported)?;
        let (topic, after) = read(params)?;
        let bytes = match &topic {
            Topic::Logs(query) => query.bytes(),
            _ => 0,
        };
        let memory = self.memory.hold(size_of::<Subscription>() + bytes)?;
        let (next, after_log) = self.start(source, &topic, after).await?;
        let id = subscriber.add(&self.salt, &topic)?;
        subscriber.opened.lock().push(Subscription {
            id,
            topic,
            next,
            after_log,
            _memory: memory,
        });
        source.encode(&U128::from(id))
    }

    /// Returns the first block to report, and the last of its logs that the client has.
    async fn start<S: BlockSource>(
        &self,
        source: &S,
        topic: &Topic,
        after: Option<After>,
    ) -> Result<(u64, Option<u64>), S::Error> {
        let head = source.latest().await?;
        let Some(after) = after else {
            return Ok(match topic {
                Topic::Logs(query) => (query.first_to_report(head), None),
                _ => (head + 1, None),
            });
        };
        let known = source.find_block(after.block_hash.0).await?;
        let height = known.ok_or_else(|| RpcError::server("unknown block".into()))?;
        // The block may have become visible since the head was read.
        let (age, most) = (head.saturating_sub(height), self.max_lag);
        if age >= most {
            let text = format!(
                "limit exceeded: block {height} is {age} blocks old, and a subscription can begin {most} blocks back; \
                 ask for the events before that with eth_getLogs"
            );
            return Err(RpcError::limit(text).into());
        }
        Ok(match (topic, after.log_index) {
            (Topic::Logs(_), Some(Quantity(index))) => (height, Some(index)),
            _ => (height + 1, None),
        })
    }
}

/// Answers `eth_unsubscribe`.
///
/// # Errors
/// Over HTTP, or when the connection has no such subscription.
pub fn unsubscribe<S: BlockSource>(
    source: &S,
    subscriber: Option<&Subscriber>,
    params: &Params<'_>,
) -> Result<S::Output, S::Error> {
    let subscriber = subscriber.ok_or_else(unsupported)?;
    params.at_most(1)?;
    let Price(id) = params.required(0)?;
    if !subscriber.ids.lock().remove(&id) {
        return Err(RpcError::server("subscription not found".into()).into());
    }
    source.encode(&true)
}

#[cfg(test)]
mod tests;
