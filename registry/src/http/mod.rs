//! The HTTP API: reads requests, authenticates callers, passes calls to [`crate::service::Registry`], and
//! writes answers.
//!
//! Every error is a problem document (RFC 9457). The order of checks is: foreign host; foreign origin and admin token of an
//! operator's call, before its body is read; size; foreign origin and content type of a node's call;
//! signature; body; and only then the rules of the cluster.
//!
//! A request takes a place only when it has arrived whole and its signature was verified. Known keys have
//! places, connections and bytes of their own (`admission`, [`ConnectionLimits`]), and a connection starts no
//! further request while its client leaves an answer unread ([`axolotl_service::http_server`]). So requests
//! that never end, idle connections and clients that do not read cannot block heartbeats.

mod actor;
mod admission;
mod around;
mod audit;
mod backups;
mod call;
mod control;
mod dashboard;
mod error;
mod events;
mod failures;
mod forks;
mod gateway;
mod genesis;
mod history;
mod host;
mod live;
mod maintenance;
mod monitoring;
mod nodes;
mod operator;
mod owners;
mod params;
mod probes;
mod reader;
mod rights;
mod router;
pub mod standby;
mod status;
mod targets;
mod unchanged;
mod upgrades;

pub use backups::BackupConfig;
pub use error::{ApiError, RequestFault};
pub use gateway::GatewayAddress;
pub use host::OwnHosts;
pub use router::{document, operators_router, router};

use std::{sync::Arc, time::Duration};

use axolotl_common::registry_api::AcceptedChangeResponse;
use axolotl_service::http_server::{
    ConnectionLimits, Connections, HttpServer, share_of_open_files,
};
use axum::{Json, http::StatusCode};
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use crate::{runtime::Runtime, service::Registry};
use admission::Admission;
use backups::BackupAccess;
use live::Live;

/// Most requests of any caller that are processed at once; more are answered with 503.
pub const MAX_CONCURRENT_REQUESTS: usize = 128;
/// Most streams of events at once; more are answered with 503.
pub const MAX_EVENT_STREAMS: usize = 64;
/// A request must be answered in this time, except for streams.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of keep-alives on a silent stream.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// A connection that sends no complete request head within this time is closed: six heartbeats of the default
/// interval, so that the connections of nodes stay open.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that reads too little of an answer or a stream for this long is disconnected: three keep-alives.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// Most connections: 128 nodes with a control stream, heartbeats and an answer under way need 384.
const MAX_CONNECTIONS: usize = 1_024;
/// Fewest connections, no matter how few files the process may open.
const MIN_CONNECTIONS: usize = 16;

/// Answer to an operator whose request is accepted, and not completed yet.
type Accepted = Result<(StatusCode, Json<AcceptedChangeResponse>), ApiError>;

/// Returns the server of the API. At most half the files that this process may open are connections, since
/// store and logs need the others. A quarter of the connections is reserved for known keys; an address, which
/// the nodes of one machine share, may have a quarter for unknown callers.
pub fn server() -> HttpServer {
    let total = share_of_open_files(2, MIN_CONNECTIONS..=MAX_CONNECTIONS);
    HttpServer {
        name: "registry",
        connections: Connections::new(ConnectionLimits {
            total,
            anonymous: total - total / 4,
            anonymous_per_address: total / 4,
        }),
        head_timeout: HEAD_TIMEOUT,
        write_timeout: WRITE_TIMEOUT,
    }
}

/// State that all handlers share.
#[derive(Clone)]
pub struct Api {
    pub(crate) registry: Registry,
    pub(crate) admission: Admission,
    pub(crate) event_streams: Arc<Semaphore>,
    pub(crate) live: Live,
    /// What ends a node on request.
    pub(crate) runtime: Arc<dyn Runtime>,
    /// Where the dashboard finds the gateway.
    pub(crate) gateway: GatewayAddress,
    /// Names at which browsers may open the registry.
    pub(crate) hosts: OwnHosts,
    backups: Arc<BackupAccess>,
    relay: Arc<history::Relay>,
}

impl Api {
    /// Returns the API of a registry.
    pub fn new(
        registry: Registry,
        runtime: Arc<dyn Runtime>,
        gateway: GatewayAddress,
        hosts: OwnHosts,
        backups: BackupConfig,
    ) -> Self {
        Self {
            registry,
            admission: Admission::new(),
            event_streams: Arc::new(Semaphore::new(MAX_EVENT_STREAMS)),
            live: Live::new(),
            runtime,
            gateway,
            hosts,
            backups: Arc::new(BackupAccess::new(backups)),
            relay: Arc::default(),
        }
    }

    /// Returns the task that feeds `/live`.
    pub fn publish_live(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.live.clone().publish(self.registry.clone()))
    }
}
