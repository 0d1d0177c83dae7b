//! Whom a service answers if it has no credential to ask for.
//!
//! On a real chain that is only its own machine. It is everybody on a development chain, on a chain
//! that is declared public, and in a launcher's private network, which only one machine can reach.
//!
//! A request that a reverse proxy passes on comes from the proxy's client, and so from elsewhere.
//! Only its headers show that: a proxy that adds none looks like a local program.

mod reader;

use std::{
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::http::{Extensions, HeaderMap, StatusCode};

pub use self::reader::ReadAccess;
use crate::{
    refusals::{RefusalRecorder, Requester},
    rpc_access::Unauthorized,
};

/// Headers that only proxies add.
const PROXY_HEADERS: [&str; 5] = [
    "forwarded",
    "via",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];
/// The header in which both proxies and gateways name their clients.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// The request extension with which the HTTP server marks a connection from another machine.
#[derive(Clone, Copy, Debug)]
pub struct RemotePeer;

impl RemotePeer {
    /// Returns the mark for a connection from `peer` to `local`, unless both are on this machine. A
    /// program that calls an address of its own machine does so from that address.
    pub fn of(peer: IpAddr, local: Option<IpAddr>) -> Option<Self> {
        let peer = peer.to_canonical();
        let is_own = peer.is_loopback() || local.is_some_and(|local| local.to_canonical() == peer);
        (!is_own).then_some(Self)
    }
}

/// Why a caller gets no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excluded {
    /// The service does not know yet whether its chain is a real one.
    ChainUnknown,
    /// The chain is private, and the caller is on another machine.
    OtherMachine,
}

impl Excluded {
    /// Returns the status of the refusal. Clients of a development chain must try again, and not
    /// look for a token.
    pub fn status(self) -> StatusCode {
        match self {
            Self::ChainUnknown => StatusCode::SERVICE_UNAVAILABLE,
            Self::OtherMachine => StatusCode::UNAUTHORIZED,
        }
    }

    /// Returns the code of the refusal of a JSON-RPC client, unless the client need only try again.
    pub fn rpc_reason(self) -> Option<&'static str> {
        match self {
            Self::ChainUnknown => None,
            Self::OtherMachine => Some(Unauthorized::Missing.code()),
        }
    }

    /// Counts and logs the refusal of a JSON-RPC client, if it lacks a token.
    pub fn record(self, recorder: &RefusalRecorder, address: Option<IpAddr>) {
        if let Some(reason) = self.rpc_reason() {
            recorder.record(reason, Requester::from_address(address));
        }
    }

    /// Returns the text of the refusal. `setting` would give the service a credential.
    pub fn explain(self, setting: &str) -> String {
        match self {
            Self::ChainUnknown => "this service has not reached its chain yet; try again".into(),
            Self::OtherMachine => format!("unauthorized: this service {}", remedy(setting)),
        }
    }
}

/// Returns what a service without the credential `setting` does, and how to change that. The text
/// follows the name of the service.
pub fn remedy(setting: &str) -> String {
    format!(
        "has no token to ask for, so on a real chain it answers only its own machine; set {setting} there and give its \
         callers the token, or declare the chain public with WITHOUT=tokens"
    )
}

#[derive(Debug)]
struct AudienceFacts {
    is_declared_public: bool,
    is_in_private_network: bool,
    is_development: OnceLock<bool>,
    is_opened_by_registry: AtomicBool,
    has_owners: AtomicBool,
}

/// The callers that need no credential while the service has none. Clones share what they learn.
#[derive(Clone, Debug)]
pub struct Audience(Arc<AudienceFacts>);

impl Default for Audience {
    /// Includes everybody.
    fn default() -> Self {
        Self::new(true, false)
    }
}

impl Audience {
    /// Returns the audience of a service that does not know its chain yet.
    pub fn new(is_declared_public: bool, is_in_private_network: bool) -> Self {
        Self(Arc::new(AudienceFacts {
            is_declared_public,
            is_in_private_network,
            is_development: OnceLock::new(),
            is_opened_by_registry: AtomicBool::new(false),
            has_owners: AtomicBool::new(false),
        }))
    }

    /// Records the kind of the chain. Only the first call counts.
    pub fn learn_chain(&self, is_development: bool) {
        self.0.is_development.get_or_init(|| is_development);
    }

    /// Records whether a node's registry keeps the chain private. One of release 0.7 does not, and
    /// its gateways would lose each node that is upgraded before them.
    pub fn learn_from_registry(&self, is_private: bool) {
        let is_opened = &self.0.is_opened_by_registry;
        is_opened.store(!is_private, Ordering::Relaxed);
    }

    /// Records whether a node's own blocks show owners. The registry may then be another member's,
    /// and cannot open the node. A chain never loses its owners.
    pub fn learn_owners(&self, has_owners: bool) {
        self.0.has_owners.fetch_or(has_owners, Ordering::Relaxed);
    }

    fn is_everybody(&self) -> bool {
        let is_opened = self.0.is_opened_by_registry.load(Ordering::Relaxed)
            && !self.0.has_owners.load(Ordering::Relaxed);
        self.0.is_declared_public || self.0.is_development.get() == Some(&true) || is_opened
    }

    /// Returns whether callers that can reach `listen_address` are refused, or will be unless the
    /// chain turns out to be a development chain.
    pub fn may_exclude_callers_of(&self, listen_address: IpAddr) -> bool {
        !self.is_everybody()
            && !self.0.is_in_private_network
            && !listen_address.to_canonical().is_loopback()
    }

    /// Checks that a request may be answered without a credential.
    ///
    /// # Errors
    /// When it must be refused.
    pub fn check(&self, extensions: &Extensions, headers: &HeaderMap) -> Result<(), Excluded> {
        let is_relayed = has_proxy_header(headers) || is_forwarded_for_other_machine(headers);
        self.check_caller(extensions, is_relayed)
    }

    /// Works like [`Self::check`], for a server that gateways call. They name their clients in
    /// `X-Forwarded-For`, and have admitted them already.
    ///
    /// # Errors
    /// When the request must be refused.
    pub fn check_behind_gateway(
        &self,
        extensions: &Extensions,
        headers: &HeaderMap,
    ) -> Result<(), Excluded> {
        self.check_caller(extensions, has_proxy_header(headers))
    }

    fn check_caller(&self, extensions: &Extensions, is_relayed: bool) -> Result<(), Excluded> {
        let is_near = self.0.is_in_private_network || extensions.get::<RemotePeer>().is_none();
        if self.is_everybody() || (is_near && !is_relayed) {
            return Ok(());
        }

        Err(match self.0.is_development.get() {
            Some(_) => Excluded::OtherMachine,
            None => Excluded::ChainUnknown,
        })
    }
}

fn has_proxy_header(headers: &HeaderMap) -> bool {
    PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Checks every entry, because a client can write any but the last one itself.
fn is_forwarded_for_other_machine(headers: &HeaderMap) -> bool {
    let is_loopback = |entry: &str| {
        let address = entry.trim().parse::<IpAddr>();
        address.is_ok_and(|address| address.to_canonical().is_loopback())
    };
    headers.get_all(FORWARDED_FOR).iter().any(|value| {
        let entries = value.to_str().unwrap_or_default();
        !entries.split(',').all(is_loopback)
    })
}

#[cfg(test)]
mod tests;
