//! Subscriptions of WebSocket clients: which events they report, and from which block on.
//!
//! A subscription to blocks or logs is a cursor: the next block to report. Its connection reports
//! from there up to the head (see [`super::websocket`]). There is no queue, so a slow client only
//! makes its cursor fall behind.
//!
//! Every visible block is final, so a block hash and a log index name the same event on each node.
//! A client that lost its node, or a gateway on its behalf, subscribes at another node `after` the
//! last event that it received. It misses no event, and gets none twice.

use std::{collections::BTreeSet, sync::Arc};

use alloy_primitives::{U128, keccak256};
use axolotl_common::crypto::random_bytes;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::{
    answers::{AnswerBudget, AnswerBudgetReservation},
    error::{ErrorKind, RpcError},
    log_query::LogQuery,
    params::{HashParam, Params, Price, Quantity},
    source::BlockSource,
};

/// Limit on a connection's subscriptions. The ethers library opens one for each event it watches.
const MAX_SUBSCRIPTIONS: usize = 256;
/// Default number of blocks by which a subscription may lag: half a minute of a busy chain, which
/// every node has in memory.
pub const MAX_LAG: u64 = 128;

/// What a subscription reports.
#[derive(Debug)]
pub(crate) enum SubscriptionTopic {
    /// Headers of new blocks.
    NewHeads,
    /// Logs that match.
    Logs(Arc<LogQuery>),
    /// Transactions that enter the pool, whole or as their hashes.
    Transactions {
        /// Whether to report whole transactions instead of hashes.
        full: bool,
    },
    /// Whether the node is syncing.
    Syncing,
}

impl SubscriptionTopic {
    /// Returns equal bytes for topics that report the same events.
    fn canonical(&self) -> Vec<u8> {
        match self {
            Self::NewHeads => b"newHeads".to_vec(),
            Self::Logs(query) => query.canonical(),
            Self::Transactions { full } => vec![b't', u8::from(*full)],
            Self::Syncing => b"syncing".to_vec(),
        }
    }

    /// Returns whether the topic's events are read from blocks.
    pub(crate) fn reads_blocks(&self) -> bool {
        matches!(self, Self::NewHeads | Self::Logs(_))
    }
}

/// One subscription.
pub(crate) struct Subscription {
    /// Connections that subscribe to the same topic get the same id, so that one encoded
    /// notification serves them all.
    pub(crate) id: u128,
    pub(crate) topic: SubscriptionTopic,
    /// The next block to report.
    pub(crate) next_height: u64,
    /// Index of the last log in the block `next_height` that the client already has.
    pub(crate) last_delivered_log_index: Option<u64>,
    /// Charges the subscription to the memory budget for as long as it exists.
    _memory_reservation: AnswerBudgetReservation,
}

/// A handle on a connection's subscriptions, through which the calls of one message open and end
/// them.
#[derive(Clone, Default)]
pub struct Subscriber {
    /// The ids of the connection's subscriptions, shared by the handles of all its messages.
    active_subscription_ids: Arc<Mutex<BTreeSet<u128>>>,
    /// The subscriptions that this message opened. They begin when its answer has been sent.
    newly_opened_subscriptions: Arc<Mutex<Vec<Subscription>>>,
}

impl Subscriber {
    /// Returns a handle for the next message of the same connection.
    pub(crate) fn next_message(&self) -> Self {
        Self {
            active_subscription_ids: Arc::clone(&self.active_subscription_ids),
            newly_opened_subscriptions: Arc::default(),
        }
    }

    /// Returns whether the connection still has the subscription with this id.
    pub(crate) fn has(&self, id: u128) -> bool {
        self.active_subscription_ids.lock().contains(&id)
    }

    /// Allocates an id, which is derived from the topic. If the connection already has that id, it
    /// is hashed again until it is unique.
    fn add(&self, salt: &[u8], topic: &SubscriptionTopic) -> Result<u128, RpcError> {
        let mut ids = self.active_subscription_ids.lock();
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
        std::mem::take(&mut self.newly_opened_subscriptions.lock())
    }
}

/// The last event that a client has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct After {
    block_hash: HashParam,
    /// Only for subscriptions to logs. If it is absent, the client has all logs of the block.
    #[serde(default)]
    log_index: Option<Quantity>,
}

/// Returns geth's error for connections that cannot be notified.
fn unsupported() -> RpcError {
    RpcError::new(ErrorKind::MethodNotFound, "notifications not supported")
}

/// Reads the parameters of `eth_subscribe`.
fn read(params: &Params<'_>) -> Result<(SubscriptionTopic, Option<After>), RpcError> {
    let name: String = params.required(0)?;
    Ok(match name.as_str() {
        "newHeads" => {
            params.at_most(2)?;
            (SubscriptionTopic::NewHeads, params.optional_object(1)?)
        }
        "logs" => {
            params.at_most(3)?;
            (
                SubscriptionTopic::Logs(Arc::new(LogQuery::read_at(params, 1)?)),
                params.optional_object(2)?,
            )
        }
        "newPendingTransactions" => {
            params.at_most(2)?;
            let full = params.optional(1)?.unwrap_or(false);
            (SubscriptionTopic::Transactions { full }, None)
        }
        "syncing" => {
            params.at_most(1)?;
            (SubscriptionTopic::Syncing, None)
        }
        _ => {
            let name: String = name.chars().take(64).collect();
            let message = format!("no {name:?} subscription in eth namespace");
            return Err(RpcError::new(ErrorKind::MethodNotFound, message));
        }
    })
}

/// Returns whether these are valid parameters of `eth_subscribe`; for fuzzers.
#[doc(hidden)]
pub fn is_valid(params: &Params<'_>) -> bool {
    read(params).is_ok()
}

/// Opens the subscriptions of a server.
pub struct SubscriptionFactory {
    /// Makes ids unpredictable.
    id_salt: [u8; 32],
    memory_budget: Arc<AnswerBudget>,
    max_lag_blocks: u64,
}

impl SubscriptionFactory {
    /// Creates a service whose subscriptions are charged to `memory`, and can resume up to
    /// `max_lag` blocks back.
    pub fn new(memory: Arc<AnswerBudget>, max_lag: u64) -> Self {
        Self {
            id_salt: random_bytes(),
            memory_budget: memory,
            max_lag_blocks: max_lag,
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

        let query_bytes = match &topic {
            SubscriptionTopic::Logs(query) => query.memory_bytes(),
            _ => 0,
        };
        let memory = self
            .memory_budget
            .reserve_without_exemption(size_of::<Subscription>() + query_bytes)?;

        let (next_height, after_log_index) = self.start_position(source, &topic, after).await?;
        let id = subscriber.add(&self.id_salt, &topic)?;
        subscriber
            .newly_opened_subscriptions
            .lock()
            .push(Subscription {
                id,
                topic,
                next_height,
                last_delivered_log_index: after_log_index,
                _memory_reservation: memory,
            });
        source.encode(&U128::from(id))
    }

    /// Returns the first block to report, and the index of the last log in that block that the
    /// client already has.
    async fn start_position<S: BlockSource>(
        &self,
        source: &S,
        topic: &SubscriptionTopic,
        after: Option<After>,
    ) -> Result<(u64, Option<u64>), S::Error> {
        let head = source.latest().await?;
        let Some(after) = after else {
            return Ok(match topic {
                SubscriptionTopic::Logs(query) => (query.first_to_report(head), None),
                _ => (head + 1, None),
            });
        };

        let height = source
            .find_block(after.block_hash.0)
            .await?
            .ok_or_else(|| RpcError::server("unknown block".into()))?;

        // The subtraction saturates because the block may have become visible since the head was
        // read.
        let age = head.saturating_sub(height);
        let max_lag = self.max_lag_blocks;
        if age >= max_lag {
            let text = format!(
                "limit exceeded: block {height} is {age} blocks old, and a subscription can begin {max_lag} blocks back; \
                 ask for the events before that with eth_getLogs"
            );
            return Err(RpcError::limit(text).into());
        }

        Ok(match (topic, after.log_index) {
            (SubscriptionTopic::Logs(_), Some(Quantity(index))) => (height, Some(index)),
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

    // `Price` parses any 128-bit quantity, which is also the form of an id.
    let Price(id) = params.required(0)?;
    if !subscriber.active_subscription_ids.lock().remove(&id) {
        return Err(RpcError::server("subscription not found".into()).into());
    }
    source.encode(&true)
}

#[cfg(test)]
mod tests;
