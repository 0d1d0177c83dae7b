//! Subscriptions of WebSocket clients: what they are notified of, and from where on.
//!
//! A subscription to blocks or logs is a place in the chain: the next block that it reports. Its connection reports from
//! there up to the head (see [`super::websocket`]), so there is no queue, and a slow client is a place that falls behind.
//! Every visible block is final. The hash of a block and the index of a log therefore name the same event on each node: a
//! client, or a gateway on its behalf, that lost its node subscribes at another one `after` the last event that it has, and
//! misses none and gets none twice.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use alloy_primitives::keccak256;
use axolotl_service::request_id::RequestId;
use serde::Deserialize;

use super::{
    Answer,
    answers::Reserved,
    call::RpcCall,
    error::{ErrorKind, RpcError},
    eth::logs::Query,
    params::{BlockParam, HashParam, Params, Price, Quantity},
    places::Client,
};

/// What a subscription reports.
#[derive(Debug)]
pub(super) enum Topic {
    /// Headers of new blocks.
    NewHeads,
    /// Logs that match.
    Logs(Box<Query>),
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
    pub(super) fn is_of_blocks(&self) -> bool {
        matches!(self, Self::NewHeads | Self::Logs(_))
    }
}

/// One subscription.
pub(super) struct Subscription {
    /// Its number. Connections that subscribe to the same have the same one, so that an encoded notification serves all.
    pub(super) id: u128,
    /// What it reports.
    pub(super) topic: Arc<Topic>,
    /// The next block that it reports.
    pub(super) next: u64,
    /// Index of the last log of that block that the client has already.
    pub(super) after_log: Option<u64>,
    _memory: Reserved,
}

/// Who made a call.
#[derive(Clone, Default)]
pub(super) struct Caller {
    /// Address of the client.
    pub(super) client: Client,
    /// The connection's subscriptions, where there can be any.
    pub(super) subscriber: Option<Subscriber>,
    /// The request, or the one with which a WebSocket began.
    pub(super) request: Option<RequestId>,
}

impl From<Client> for Caller {
    fn from(client: Client) -> Self {
        Self {
            client,
            ..Self::default()
        }
    }
}

/// The subscriptions of a connection, for the calls of one message.
#[derive(Clone, Default)]
pub(super) struct Subscriber {
    ids: Arc<Mutex<BTreeSet<u128>>>,
    /// Those that the message opened. They begin when its answer has been sent.
    opened: Arc<Mutex<Vec<Subscription>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Subscriber {
    /// The same connection, for the next message.
    pub(super) fn next_message(&self) -> Self {
        Self {
            ids: Arc::clone(&self.ids),
            opened: Arc::default(),
        }
    }

    /// Returns whether a subscription has not been ended.
    pub(super) fn has(&self, id: u128) -> bool {
        lock(&self.ids).contains(&id)
    }

    /// Takes the subscriptions that the message opened.
    pub(super) fn take_opened(&self) -> Vec<Subscription> {
        std::mem::take(&mut lock(&self.opened))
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

/// `eth_subscribe`.
pub(super) fn subscribe(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    let subscriber = rpc.caller.subscriber.as_ref().ok_or_else(unsupported)?;
    let name: String = params.required(0)?;
    let (topic, after): (_, Option<After>) = match name.as_str() {
        "newHeads" => {
            params.at_most(2)?;
            (Topic::NewHeads, params.optional_object(1)?)
        }
        "logs" => {
            params.at_most(3)?;
            (
                Topic::Logs(Box::new(Query::read_at(params, 1)?)),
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
    };
    let (next, after_log) = place_after(rpc, after, &topic)?;
    let bytes = match &topic {
        Topic::Logs(query) => query.bytes(),
        _ => 0,
    };
    let memory = rpc.answers.hold(size_of::<Subscription>() + bytes)?;
    let id = add_id(rpc, subscriber, &topic)?;
    lock(&subscriber.opened).push(Subscription {
        id,
        topic: Arc::new(topic),
        next,
        after_log,
        _memory: memory,
    });
    rpc.json(&format!("{id:#x}"))
}

/// Where a subscription begins.
fn place_after(
    rpc: &RpcCall,
    after: Option<After>,
    topic: &Topic,
) -> Result<(u64, Option<u64>), RpcError> {
    let head = rpc.head_height();
    let Some(After {
        block_hash: HashParam(hash),
        log_index,
    }) = after
    else {
        let first = match topic {
            Topic::Logs(query) => query.first_to_report(head),
            _ => head + 1,
        };
        return Ok((first, None));
    };
    let known = rpc.height(BlockParam::Hash(hash))?;
    let height = known.ok_or_else(|| RpcError::server("unknown block".into()))?;
    let most = rpc.limits().max_subscription_lag;
    // The block may have become visible since the head was read.
    if head.saturating_sub(height) >= most {
        return Err(RpcError::limit(format!(
            "limit exceeded: block {height} is {} blocks old, and a subscription can begin {most} blocks back; ask for \
             the events before that with eth_getLogs",
            head - height
        )));
    }
    match (topic, log_index) {
        (Topic::Logs(_), Some(Quantity(index))) => Ok((height, Some(index))),
        _ => Ok((height + 1, None)),
    }
}

/// Adds the number of a subscription to this topic. The second one of a connection to the same gets another number.
fn add_id(rpc: &RpcCall, subscriber: &Subscriber, topic: &Topic) -> Result<u128, RpcError> {
    let mut ids = lock(&subscriber.ids);
    let most = rpc.limits().max_subscriptions;
    if ids.len() >= most {
        return Err(RpcError::limit(format!(
            "limit exceeded: a connection can have {most} subscriptions; end some, or open another connection"
        )));
    }
    let canonical = topic.canonical();
    let number = |ordinal: usize| {
        let ordinal = ordinal.to_be_bytes();
        let hash = keccak256([&rpc.feed.salt[..], &ordinal, &canonical].concat());
        u128::from_be_bytes(hash.0[..16].try_into().unwrap_or_default())
    };
    let free = (0..=ids.len()).map(number).find(|id| !ids.contains(id));
    let id = free.ok_or_else(|| RpcError::internal("no number for a subscription is free"))?;
    ids.insert(id);
    Ok(id)
}

/// `eth_unsubscribe`.
pub(super) fn unsubscribe(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    let subscriber = rpc.caller.subscriber.as_ref().ok_or_else(unsupported)?;
    params.at_most(1)?;
    let Price(id) = params.required(0)?;
    if !lock(&subscriber.ids).remove(&id) {
        return Err(RpcError::server("subscription not found".into()));
    }
    rpc.json(&true)
}
