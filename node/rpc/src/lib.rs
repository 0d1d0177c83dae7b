//! Ethereum JSON-RPC over HTTP and WebSocket.
//!
//! Purpose: unmodified Ethereum clients (web3.py, ethers, alloy, cast, MetaMask) read the chain and
//! send transactions. Methods and encodings follow the execution-apis specification, error codes
//! and wording follow geth, because clients match on them.
//!
//! Data flow: [`axolotl_service::http_server`] accepts connections and bounds them; `http` reads a body within a
//! budget; `envelope` cuts it into calls without building a tree; `dispatch` finds the method; the modules under
//! `eth` answer from [`Chain`] and [`TxPool`]. Expensive work runs on blocking threads, a bounded number at a time,
//! within a time and a gas limit. `answers` holds the results, within a budget of bytes, until they have been
//! written; a connection starts no further request before that. Filters, subscriptions and WebSocket are those of
//! [`axolotl_jsonrpc`], fed by `source` and `websocket`. `docs/json-rpc.md` lists the methods. `snapshot` and
//! `block_stream` serve backups on the same port, and `status_feed` keeps gateways up to date. [`followers`] serves
//! followers, and on one of them `forward` stands in for the pool, and `front` lets the gateway's code see each body first.
//!
//! Guarantees: only durable (hence final) blocks are visible, so a receipt that was given once stays;
//! nothing a client sends makes the node hold more than [`RpcLimits`] allow.
//!
//! Deviations from geth: `safe` and `finalized` are `latest`, since every visible block is final;
//! `pending` is `latest` but for nonces; state is kept as far back as the node's settings say.

mod block_stream;
mod by_address;
mod call;
mod convert;
mod debug;
mod dispatch;
mod eth;
mod export;
mod fair_semaphore;
pub mod followers;
mod forward;
mod front;
#[doc(hidden)]
pub mod fuzzing;
mod groups;
mod heads;
mod http;
mod merged;
mod metrics;
mod otterscan;
mod own;
mod params_budget;
mod receipt_proof;
mod records;
mod response;
mod snapshot;
mod source;
mod state;
mod status_feed;
#[cfg(test)]
mod tests;
mod trace_memory;
mod websocket;
mod yielding;

use std::{
    num::NonZero,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axolotl_chain::Chain;
use axolotl_common::SignedRecord;
use axolotl_common::{
    Appointment, Approval, Hash, Height, PublicKey, registry_api::NodeSelfStatus,
};
use axolotl_ledger::Tx;
use axolotl_service::{
    http_server::{
        BodyBudget, ConnectionLimits, Connections, share_of_open_files, websocket::SocketPlaces,
    },
    rpc_access::RpcAccess,
};
use axolotl_txpool::TxPool;
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use axolotl_jsonrpc::{
    answers, envelope, error,
    filters::Filters,
    params,
    subscriptions::{MAX_LAG, Subscriptions},
    websocket::{PING_INTERVAL, SocketConfig, SocketServer},
};
pub use axolotl_service::origins::{Origins, ParseOriginsError};
pub use error::{ErrorKind, RpcError};
pub use forward::{Forwarded, MAX_FORWARDED_BYTES, Relayed, Upstream};
pub use front::{Backend, Front, FrontRequest, StartFront};
pub use http::{serve, serve_behind};
pub use metrics::{ReadTimes, RpcMetrics};

use answers::{AnswerBudget, AnswerBuffer};
use eth::fees::TipCache;
use fair_semaphore::FairSemaphore;
use params_budget::ParamsBudget;

/// Limits on the resources that clients use. A busy honest client does not reach the defaults.
#[derive(Clone, Debug)]
pub struct RpcLimits {
    /// Open connections; beyond it the one that has been idle longest is cut. By default at most a
    /// quarter of the files that the process may open.
    pub max_connections: usize,
    /// Time for the head of a request, and longest idle time between requests.
    pub header_timeout: Duration,
    /// Time for the body of a request.
    pub body_timeout: Duration,
    /// Longest time in which a client reads nothing of its answer.
    pub write_timeout: Duration,
    /// Time for all calls of one request.
    pub request_timeout: Duration,
    /// Time for one call, waiting for its place included.
    pub call_timeout: Duration,
    /// Time for a batch of merged reads; the remaining calls are deferred.
    pub merged_timeout: Duration,
    /// Time for one call of such a batch; a slower one is deferred.
    pub merged_call_timeout: Duration,
    /// Largest body, bytes.
    pub max_body_bytes: usize,
    /// Bodies held at one time, bytes in all; further ones are refused with status 503.
    pub max_bodies_bytes: usize,
    /// Calls in one batch.
    pub max_batch: usize,
    /// Answer to one request, bytes: to one call, or to all calls of a batch.
    pub max_response_bytes: usize,
    /// Answers held at one time, bytes in all, from the moment they are made until clients have taken
    /// them; the first kilobytes of each are not counted. Further ones are refused.
    pub max_answers_bytes: usize,
    /// Calls of the EVM and log searches at one time, and half as many traces, and threads that admit transactions, beside
    /// them; further ones wait.
    pub max_heavy_calls: usize,
    /// Reads of blocks, and long transactions being checked, at one time; further ones wait.
    pub max_reads: usize,
    /// Output of one `eth_call`, bytes.
    pub max_call_output_bytes: usize,
    /// Gas of one `eth_call` or `eth_estimateGas`.
    pub call_gas_cap: u64,
    /// Blocks in one log search that names neither address nor topic, and of a filter between two polls.
    pub max_log_blocks: u64,
    /// Logs in one answer that spans several blocks.
    pub max_logs: usize,
    /// WebSocket connections; further ones are refused.
    pub max_websockets: usize,
    /// Blocks that a subscription may be behind the head before its connection is closed, and how far back a new one may
    /// begin.
    pub max_subscription_lag: u64,
    /// Time between two pings; a client that sent nothing in between is disconnected.
    pub ping_interval: Duration,
}

impl Default for RpcLimits {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(2, NonZero::get);
        let max_connections = share_of_open_files(4, 4..=2_000);
        Self {
            max_connections,
            header_timeout: Duration::from_secs(30),
            body_timeout: Duration::from_secs(15),
            write_timeout: Duration::from_secs(15),
            request_timeout: Duration::from_secs(30),
            call_timeout: Duration::from_secs(5),
            merged_timeout: Duration::from_millis(5),
            merged_call_timeout: Duration::from_micros(2_500),
            max_body_bytes: 5 << 20,
            max_bodies_bytes: 32 << 20,
            max_batch: 1_000,
            // The receipt of a transaction that spends 16.7 M gas (EIP-7825) on empty logs has 23 MB.
            max_response_bytes: 32 << 20,
            // One of the largest and three of 4 MiB beside it; with bodies, pool, state and what the
            // allocator keeps, a node stays far below the 512 MB of a small container.
            max_answers_bytes: 48 << 20,
            max_heavy_calls: cores.clamp(2, 8),
            max_reads: (4 * cores).clamp(8, 32),
            // 4 MiB of JSON; code that gathers the results of other calls returns some hundred kilobytes.
            max_call_output_bytes: 2 << 20,
            call_gas_cap: 50_000_000,
            // Time and the size of the response bound a search.
            max_log_blocks: u64::MAX,
            max_logs: usize::MAX,
            // The rest is left to HTTP.
            max_websockets: max_connections / 4 * 3,
            max_subscription_lag: MAX_LAG,
            ping_interval: PING_INTERVAL,
        }
    }
}

/// The interface to the rest of the node.
pub trait NodeHandle: Send + Sync {
    /// Gossips a transaction that a client sent and the pool accepted. Must not block.
    fn announce(&self, tx: Tx);
    /// The node's own view of itself.
    fn status(&self) -> NodeSelfStatus;
    /// The same with the node's conditions and its view of the chain, which cost more.
    fn full_status(&self) -> NodeSelfStatus {
        self.status()
    }

    /// Returns whether the node has the newest blocks, and would learn of further ones.
    fn is_current(&self) -> bool {
        !self.status().syncing
    }

    /// Highest head that a peer reported; for `eth_syncing`.
    fn highest_known(&self) -> Height;
    /// Whether blocks that the node is to hold are still missing below its oldest one: it joined by the state of a peer.
    fn lacks_history(&self) -> bool;
    /// Returns the planned records that wait for a block.
    fn waiting_records(&self) -> Vec<Arc<SignedRecord>> {
        Vec::new()
    }

    /// Adds approvals to a change of the validators that waits; invalid ones are ignored. Returns `false` when the
    /// node is busy.
    fn approve(&self, record: Hash, approvals: Vec<Approval>) -> bool;
    /// The key that an appointment names, or that of the genesis without one; `None` when the node does not obey it.
    fn authority(&self, appointment: Option<&Appointment>) -> Option<PublicKey>;

    /// Returns whether followers may sync from this node.
    fn serves_followers(&self) -> bool {
        false
    }

    /// Returns where the genesis document is, if the node has it.
    fn genesis_path(&self) -> Option<PathBuf> {
        None
    }

    /// Returns the summary of the genesis as JSON. It reads the disk.
    fn genesis_summary(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns the upstream of a follower.
    fn upstream(&self) -> Option<Arc<dyn Upstream>> {
        None
    }

    /// Returns the record by which the chain has left this follower's blocks, so that its own followers learn of it.
    fn abandoning_record(&self) -> Option<Arc<SignedRecord>> {
        None
    }
}

/// The parts of the node that the interface uses.
#[derive(Clone)]
pub struct RpcContext {
    /// Blocks and state.
    pub chain: Chain,
    /// Transactions that wait.
    pub txpool: TxPool,
    /// The rest of the node.
    pub node: Arc<dyn NodeHandle>,
    /// Bounds.
    pub limits: RpcLimits,
    /// Web pages that may call.
    pub origins: Origins,
    /// Who may call, and which methods.
    pub access: RpcAccess,
    /// Metrics, which the caller registers.
    pub metrics: RpcMetrics,
}

impl std::fmt::Debug for RpcContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RpcContext")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// JSON text of a result.
type Answer = Result<AnswerBuffer, RpcError>;

/// Everything the handlers share.
struct Rpc {
    context: RpcContext,
    filters: Filters<broadcast::Receiver<Tx>>,
    tips: Mutex<TipCache>,
    connections: Arc<Connections>,
    heavy: Arc<FairSemaphore>,
    traces: Arc<FairSemaphore>,
    merged: Arc<FairSemaphore>,
    reads: Arc<FairSemaphore>,
    admissions: Arc<eth::send::Admissions>,
    burst_permits: Arc<tokio::sync::Semaphore>,
    unpaid_rule_gas: Mutex<eth::account_rules::UnpaidGas>,
    bodies: BodyBudget,
    params: ParamsBudget,
    /// Budget for answers.
    answers: Arc<AnswerBudget>,
    subscriptions: Subscriptions,
    sockets: SocketServer,
    /// Places of WebSocket connections.
    websockets: Arc<SocketPlaces>,
    exports: export::Exports,
    followers: followers::Followers,
    /// Set on a follower.
    forwarder: Option<forward::Forwarder>,
    /// Set on a follower, before the first request.
    front: OnceLock<Box<dyn Front>>,
    /// Cancelled when the node shuts down.
    closing: CancellationToken,
}

impl Rpc {
    fn new(context: RpcContext, closing: CancellationToken) -> Arc<Self> {
        let limits = &context.limits;
        let (heavy, reads) = (limits.max_heavy_calls, limits.max_reads);
        let bodies = BodyBudget::new(limits.max_bodies_bytes, 0);
        let connections = Connections::new(ConnectionLimits::total(limits.max_connections));
        let answers = AnswerBudget::new(limits.max_answers_bytes, Arc::clone(&connections));
        let merged = FairSemaphore::new(merged::places(limits));
        let websockets = SocketPlaces::new(limits.max_websockets);
        let subscriptions = Subscriptions::new(Arc::clone(&answers), limits.max_subscription_lag);
        let sockets = SocketServer::new(SocketConfig {
            name: "node",
            bodies: bodies.clone(),
            max_body_bytes: limits.max_body_bytes,
            body_timeout: limits.body_timeout,
            notifications: Arc::clone(&answers),
            max_lag: limits.max_subscription_lag,
            ping_interval: limits.ping_interval,
            closing: closing.clone(),
        });
        let forwarder = |upstream| forward::Forwarder::new(upstream, context.txpool.clone());
        Arc::new(Self {
            followers: followers::Followers::new(limits),
            forwarder: context.node.upstream().map(forwarder),
            front: OnceLock::new(),
            context,
            filters: Filters::default(),
            tips: Mutex::default(),
            connections,
            heavy: FairSemaphore::new(heavy),
            traces: FairSemaphore::new(heavy.div_ceil(2)),
            merged,
            reads: FairSemaphore::new(reads),
            admissions: groups::Groups::new(heavy / 2, eth::send::admit),
            burst_permits: eth::send::burst_permits(),
            unpaid_rule_gas: Mutex::default(),
            bodies,
            params: ParamsBudget::new(),
            answers,
            subscriptions,
            sockets,
            websockets,
            exports: export::Exports::new(),
            closing,
        })
    }

    /// Returns whether a caller may call a method now.
    fn allows(&self, caller: &call::Caller, method: &str) -> bool {
        caller.is_front || self.context.access.allows(&caller.grant, method)
    }

    fn chain(&self) -> &Chain {
        &self.context.chain
    }

    fn limits(&self) -> &RpcLimits {
        &self.context.limits
    }
}
