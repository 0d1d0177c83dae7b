//! The gateway: what it knows, and how it answers each kind of call.

use std::{
    ffi::OsString,
    ops::Deref,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use axolotl_common::{genesis::DEV_CHAIN_ID, head_mark::HeadMark};
use axolotl_service::{
    bearer::BearerToken,
    http_client::{self, Trust},
    http_server::{BodyBudget, share_of_open_files, websocket::SocketPlaces},
    origins::Origins,
    request_id::{REQUEST_ID_HEADER, RequestId},
    rpc_access::RpcAccess,
};
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use futures::StreamExt;
use serde_json::{Value, json};
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{
    DevAccounts, GatewayArgs,
    call::{Call, Calls, Kind, Sent},
    dev::Accounts,
    feed::Feed,
    filters::Filters,
    metrics::Metrics,
    nodes::Nodes,
    pending::PendingFeed,
    process::{MAX_CONNECTIONS, MIN_CONNECTIONS},
    relay::{JSON, Route},
    reply::{ErrorCode, Refused, Reply},
    sent::SentTable,
    subscriptions::Caller,
};

/// A receipt that is asked for soon after its transaction is waited for until the transaction has this age: clients that
/// are answered "not yet" ask again only after seconds (ethers: 4 s).
const RECEIPT_WAIT: Duration = Duration::from_secs(1);
/// Interval at which a node is asked for such a receipt.
const RECEIPT_POLL: Duration = Duration::from_millis(25);
/// Bytes of all bodies of requests at one time, as at a node.
const MAX_BODIES_BYTES: usize = 32 << 20;
/// Connections to one node that are kept open while nobody uses them.
const MAX_IDLE_CONNECTIONS: usize = 64;
/// Such a connection is closed before the node does it, which is after 30 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest time for one answer: a little more than a node gives a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(35);

/// Longest name of a method that is repeated in an error, bytes, as at a node.
const MAX_METHOD_BYTES: usize = 64;

/// Everything that requests share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) http: reqwest::Client,
    pub(crate) registry: Option<String>,
    pub(crate) read_token_file: Option<OsString>,
    pub(crate) named_nodes: Vec<String>,
    pub(crate) origins: Origins,
    pub(crate) access: RpcAccess,
    /// What nodes ask for.
    node_token: Option<BearerToken>,
    pub(crate) nodes: Nodes,
    pub(crate) bodies: BodyBudget,
    pub(crate) metrics: Metrics,
    pub(crate) filters: Mutex<Filters>,
    pub(crate) accounts: Accounts,
    /// Notifications of new blocks.
    pub(crate) feed: Feed,
    /// Notifications of new transactions.
    pub(crate) pending: PendingFeed,
    /// Places of WebSocket connections.
    pub(crate) websockets: Arc<SocketPlaces>,
    /// Cancelled when the gateway shuts down.
    pub(crate) closing: CancellationToken,
    sent: Mutex<SentTable>,
    /// Held while the transactions of a failed node are handed to others; a question for a nonce waits for that.
    pub(crate) rescue: tokio::sync::Mutex<()>,
    /// Id of the chain; 0 until a node has answered.
    chain_id: AtomicU64,
    receipt_delay: Duration,
    dev_accounts: DevAccounts,
}

/// The gateway, for one request or for its own work. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Gateway {
    shared: Arc<Shared>,
    /// The request, which nodes log too.
    request: Option<RequestId>,
}

impl Deref for Gateway {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl From<Arc<Shared>> for Gateway {
    fn from(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            request: None,
        }
    }
}

impl Gateway {
    pub(crate) fn new(args: &GatewayArgs, trust: Trust) -> reqwest::Result<Self> {
        let http = http_client::trusting(trust)
            .no_proxy()
            .tcp_nodelay(true)
            .timeout(ANSWER_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
            .build()?;
        // Three quarters of all connections; the rest is left to HTTP.
        let websockets = share_of_open_files(4, MIN_CONNECTIONS / 4 * 3..=MAX_CONNECTIONS / 4 * 3);
        Ok(Self::from(Arc::new(Shared {
            http,
            registry: args.registry().map(str::to_owned),
            read_token_file: args.read_token_file.clone().filter(|file| !file.is_empty()),
            named_nodes: args.named_nodes().map(str::to_owned).collect(),
            origins: args.rpc_cors.clone(),
            access: args.access(),
            node_token: args.node_token.clone(),
            nodes: Nodes::default(),
            bodies: BodyBudget::new(MAX_BODIES_BYTES, 0),
            metrics: Metrics::default(),
            filters: Mutex::default(),
            accounts: Accounts::default(),
            feed: Feed::default(),
            pending: PendingFeed::default(),
            websockets: SocketPlaces::new(websockets),
            closing: CancellationToken::new(),
            sent: Mutex::default(),
            rescue: tokio::sync::Mutex::default(),
            chain_id: AtomicU64::new(0),
            receipt_delay: args.receipt_delay,
            dev_accounts: args.dev_accounts,
        })))
    }

    /// Returns the gateway for this request.
    pub(crate) fn for_request(self, request: Option<&RequestId>) -> Self {
        Self {
            request: request.cloned(),
            ..self
        }
    }

    pub(crate) fn sent(&self) -> MutexGuard<'_, SentTable> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a call of the node at this address, without its body.
    pub(crate) fn post(&self, address: &str) -> reqwest::RequestBuilder {
        let mut request = self.http.post(address).header(CONTENT_TYPE, JSON);
        if let Some(id) = &self.request {
            request = request.header(REQUEST_ID_HEADER, id.as_str());
        }
        match &self.node_token {
            Some(token) => request.bearer_auth(token.reveal()),
            None => request,
        }
    }

    /// Records the id of the chain.
    pub(crate) fn set_chain_id(&self, id: u64) {
        self.chain_id.store(id, Ordering::Relaxed);
    }

    /// Returns the id of the chain; 0 until a node has answered.
    pub(crate) fn chain_id(&self) -> u64 {
        self.chain_id.load(Ordering::Relaxed)
    }

    /// Whether the gateway signs for the development accounts.
    pub(crate) fn has_accounts(&self) -> bool {
        match self.dev_accounts {
            DevAccounts::Auto => self.chain_id() == DEV_CHAIN_ID,
            DevAccounts::Always => true,
            DevAccounts::Never => false,
        }
    }

    /// Returns when a transaction was sent here, while its receipt is held back or waited for.
    fn recently_sent(&self, hash: &B256) -> Option<Instant> {
        if self.receipt_delay.is_zero() {
            return None;
        }
        let now = Instant::now();
        let at = self.sent().sent_at(now, hash)?;
        let wait = self.receipt_delay.max(RECEIPT_WAIT);
        (now.saturating_duration_since(at) < wait).then_some(at)
    }

    /// Returns the newest head that this gateway has shown, or that a client has seen elsewhere.
    pub(crate) fn newest(&self, by_client: Option<HeadMark>) -> HeadMark {
        let shown = self.nodes.shown();
        // A mark of another chain says nothing about this one.
        by_client
            .filter(|mark| !shown.reaches(mark))
            .unwrap_or(shown)
    }

    /// Answers a body.
    pub(crate) async fn answer(&self, body: Bytes, caller: Caller, seen: HeadMark) -> Reply {
        self.metrics.requests.inc();
        let began = Instant::now();
        let reply = self.answer_body(body, caller, seen).await;
        self.metrics.answered(began.elapsed());
        reply
    }

    async fn answer_body(&self, body: Bytes, caller: Caller, seen: HeadMark) -> Reply {
        match Calls::read(&body) {
            // A node may find a method in it.
            Calls::Unreadable if !self.access.methods.is_all() => {
                Reply::error(None, ErrorCode::InvalidRequest, "invalid request")
            }
            Calls::Unreadable => self.relay(&body, &Route::Read, &seen).await,
            Calls::One(call) => self.answer_one(*call, &caller, seen).await,
            Calls::Batch(calls) => {
                let is_recent = |hash: &B256| self.recently_sent(hash).is_some();
                let (has_accounts, is_notified) =
                    (self.has_accounts(), caller.subscriber.is_some());
                let is_plain = |call: &Call| {
                    self.access.methods.allow(&call.method)
                        && call.kind.is_plain(is_recent, has_accounts, is_notified)
                };
                if calls.iter().all(is_plain) {
                    return self.relay(&body, &Route::Batch, &seen).await;
                }
                if calls.iter().all(|call| call.id.is_none()) {
                    for call in calls {
                        self.answer_one(call, &caller, seen).await;
                    }
                    return Reply::nothing();
                }
                let gateway = self.clone();
                let replies = futures::stream::iter(calls).then(move |call| {
                    let (gateway, caller) = (gateway.clone(), caller.clone());
                    async move { gateway.answer_one(call, &caller, seen).await }
                });
                Reply::batch(replies.boxed())
            }
        }
    }

    async fn answer_one(&self, call: Call, caller: &Caller, seen: HeadMark) -> Reply {
        if !self.access.methods.allow(&call.method) {
            return not_allowed(&call);
        }
        match &call.kind {
            Kind::Read => self.relay(&call.text, &Route::Read, &seen).await,
            Kind::ByAddress => self.relay(&call.text, &Route::ByAddress, &seen).await,
            Kind::Once => self.relay(&call.text, &Route::Once, &seen).await,
            Kind::PendingNonce(account) => {
                self.relay(&call.text, &Route::Account(*account), &seen)
                    .await
            }
            Kind::Send(sent) => self.send(&call, sent).await,
            Kind::Receipt(hash) => match self.recently_sent(hash) {
                Some(at) => self.receipt(&call, at, &seen).await,
                None => self.relay(&call.text, &Route::Read, &seen).await,
            },
            // Large futures of rare calls are not part of every other one.
            Kind::Filter(kind) => Box::pin(self.filter(*kind, &call, caller.client, &seen)).await,
            Kind::Subscribe | Kind::Unsubscribe => match &caller.subscriber {
                Some(subscriber) => Box::pin(self.subscription(&call, subscriber, &seen)).await,
                // A node says that HTTP has no notifications.
                None => self.relay(&call.text, &Route::Read, &seen).await,
            },
            Kind::Accounts if self.has_accounts() => Box::pin(self.use_account(&call)).await,
            Kind::Accounts => self.relay(&call.text, &Route::Read, &seen).await,
        }
    }

    /// Sends a transaction to the node of its sender, or to the next one that takes it.
    pub(crate) async fn send(&self, call: &Call, sent: &Sent) -> Reply {
        let route = Route::Send(sent.sender);
        let (reply, node) = self
            .relay_to(&call.text, &route, &HeadMark::default())
            .await;
        if reply.refusal().is_some() {
            // The same transaction may be known from a call whose answer was lost, and its sender would sign another one.
            return match self.knows(&sent.hash).await {
                true => Reply::result(call.id.as_deref(), &json!(sent.hash)),
                false => reply,
            };
        }
        if let Some(node) = node {
            let mut table = self.sent();
            table.insert(Instant::now(), sent, &node.place.name, call.text.clone());
        }
        reply
    }

    /// Whether a transaction waits for a block or is in one.
    async fn knows(&self, hash: &B256) -> bool {
        let found = self.ask("eth_getTransactionByHash", &json!([hash])).await;
        found.is_ok_and(|found| !found.is_null())
    }

    /// Answers with the receipt of a transaction that was sent here a moment ago.
    async fn receipt(&self, call: &Call, sent_at: Instant, seen: &HeadMark) -> Reply {
        sleep_until((sent_at + self.receipt_delay).into()).await;
        loop {
            let reply = self.relay(&call.text, &Route::Read, seen).await;
            if !reply.is_null() || sent_at.elapsed() >= RECEIPT_WAIT {
                return reply;
            }
            sleep(RECEIPT_POLL).await;
        }
    }

    /// Calls a method for the gateway's own use.
    ///
    /// # Errors
    /// The node's message, or that none answers.
    pub(crate) async fn ask(&self, method: &str, params: &Value) -> Result<Value, Refused> {
        self.ask_at(method, params, &Route::Read, &self.nodes.shown())
            .await
    }

    /// As [`Self::ask`], by this route and at this head or a later one.
    pub(crate) async fn ask_at(
        &self,
        method: &str,
        params: &Value,
        route: &Route,
        seen: &HeadMark,
    ) -> Result<Value, Refused> {
        let reply = self.relay(&request("1", method, params), route, seen).await;
        match reply.refusal() {
            Some(refusal) => Err(Refused::new(
                reply.code_or(ErrorCode::Server),
                refusal.message,
            )),
            None => Ok(reply.value().unwrap_or_default()),
        }
    }
}

/// Returns the text of a call.
pub(crate) fn request(id: &str, method: &str, params: &Value) -> Bytes {
    format!("{{\"jsonrpc\":\"2.0\",\"id\":{id},\"method\":\"{method}\",\"params\":{params}}}")
        .into()
}

/// The answer to a call of a method that this gateway does not pass on, as a node has it.
fn not_allowed(call: &Call) -> Reply {
    if call.id.is_none() {
        return Reply::nothing();
    }
    let end = call.method.floor_char_boundary(MAX_METHOD_BYTES);
    let method = &call.method[..end];
    let text = format!("the method {method} does not exist/is not available");
    Reply::error(call.id.as_deref(), ErrorCode::MethodNotFound, &text)
}

/// The answer where no node can be called.
pub(crate) fn no_node(id: Option<&str>) -> Reply {
    let text =
        "no node of the chain answers; ask again, and look at `axolotl status` if this stays";
    let mut reply = Reply::error(id, ErrorCode::Internal, text);
    reply.status = axum::http::StatusCode::SERVICE_UNAVAILABLE;
    reply
}
