//! The registry's knowledge and decisions: who may register, who is alive, what to start again and when,
//! which validators form the genesis, who replaces whom, and how a lost quorum is recovered.
//!
//! This crate has no clock, no randomness, no input and no output. [`Core`] has one method for each input.
//! The method receives the [`Moment`] and random values as arguments, and returns an [`Outcome`]: effects,
//! and an answer.
//!
//! ```text
//!  call, change, time ──> Core ──> [ Persist, Event, NotifyStreams, … ] ──> answer
//!                          │ one handler for each concern, which borrows what it may touch
//!                          └ rules: planner, registration, liveness, votes, recovery
//! ```
//!
//! # What callers keep
//! - Effects are performed in order, and a write is durable before any later effect. So nothing is visible
//!   outside that the store does not know.
//! - The answer leaves the process after the effects, also when a call is refused.
//! - Between an input and its last effect nobody reads the core: it is ahead of the store then.
//! - When a write fails, the process ends and its core with it. The next process starts from what was
//!   written.
//!
//! This is enough to survive a kill at any instruction: each handler emits a write before the effects that
//! depend on it, and a process that starts continues from any prefix of the writes.

mod announce;
pub mod chain;
pub mod desired;
pub mod disks;
pub mod disruption;
mod effect;
pub mod equivocation;
pub mod forming;
mod healing;
mod heartbeats;
mod history;
pub mod instance;
mod inventory;
pub mod kept;
mod lease;
mod lifecycle;
pub mod liveness;
mod membership;
#[cfg(mutants)]
pub mod mutants;
mod notices;
pub mod observed;
pub mod observers;
pub mod occurrence;
mod operator;
mod owner;
pub mod placement;
pub mod plan;
pub mod planner;
pub mod rate;
pub mod reason;
pub mod recovery;
mod registrar;
pub mod registration;
pub mod restart;
pub mod rights;
mod signer;
pub mod state;
pub mod stored;
pub mod streams;
mod succession;
pub mod upgrade;
pub mod view;
pub mod votes;
mod warnings;
pub mod zones;

pub use effect::{Count, Effect, Moment, Outcome};
pub use healing::ReportAnswer;
pub use owner::{CallError, Core, Settings, Signed};
pub use signer::AuthoritySigner;
pub use warnings::Warning;

use std::{collections::BTreeSet, time::Duration};

use axolotl_common::{
    PublicKey, Zone, mutant,
    registry_api::{MAX_LISTED_PEERS, MAX_PEER_ADDRESS_BYTES, MAX_PEER_ADDRESSES},
};

/// Time since the start of this process, on the monotonic clock.
pub type Now = Duration;

/// Most nodes that the registry keeps on record, superseded ones included.
pub const MAX_NODES_KNOWN: usize = 1_024;
/// Most nodes on record that may not become validators: others always find room.
pub const MAX_STRANGERS: usize = MAX_NODES_KNOWN / 4;
/// A label that a node requests has a number at most this far above all others: numbers are never reused.
pub const MAX_NUMBER_STEP: u64 = 100;
/// Largest number in a label `node<number>`.
pub const MAX_NODE_NUMBER: u64 = 1_000_000;
/// Most libp2p addresses of one node.
pub const MAX_ADDRESSES: usize = 8;
/// Longest address or URL, bytes.
pub const MAX_ADDRESS_LEN: usize = 256;
/// Bytes that `/p2p/` and a peer id add to an address.
const PEER_ID_BYTES: usize = 57;
// The list of peers that nodes receive is complete: no address is left out.
const _: () = assert!(MAX_NODES_KNOWN <= MAX_LISTED_PEERS);
const _: () = assert!(MAX_ADDRESSES <= MAX_PEER_ADDRESSES);
const _: () = assert!(MAX_ADDRESS_LEN + PEER_ID_BYTES <= MAX_PEER_ADDRESS_BYTES);
/// Longest version text, bytes.
pub const MAX_VERSION_LEN: usize = 64;
/// Most peers listed in one heartbeat or report; more are refused.
pub const MAX_REPORTED_PEERS: usize = 256;
/// Longest free text in a request, bytes.
pub const MAX_TEXT_LEN: usize = 1_024;

/// A report is recent when it is no older than the heartbeat interval and this slack.
const SILENCE_SLACK: Duration = Duration::from_secs(2);

/// Settings that the rules depend on.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Lower bound for scaling.
    pub min_nodes: usize,
    /// Upper bound for scaling.
    pub max_nodes: usize,
    /// Desired number of voting members.
    pub target_nodes: usize,
    /// Nodes that must register before the genesis is built.
    pub genesis_nodes: usize,
    /// Interval at which nodes send heartbeats.
    pub heartbeat_interval: Duration,
    /// A node that is silent for this long is no longer healthy.
    pub unhealthy_after: Duration,
    /// Nothing is started for the genesis before this time when others start its nodes; zero when the
    /// registry does.
    pub genesis_timeout: Duration,
    /// How long a peer's report that it reaches a node counts.
    pub peer_word: Duration,
    /// How far the survivors of a lost quorum are trusted.
    pub trust: recovery::Trust,
    /// Whether unknown keys may register without the join token.
    pub open_registration: bool,
    /// Whether other machines can call by plain HTTP although no operator has said that they are meant to.
    pub plain_http: bool,
    /// Keys that may become validators although the registry does not run their nodes.
    pub approved_keys: BTreeSet<PublicKey>,
    /// For how long the data of a replaced validator is kept.
    pub keep_replaced: Duration,
    /// How many observers there are, and what they bear.
    pub observers: observers::ObserverRules,
    /// Space that the data of one node may take, bytes: the registry warns before it is used up.
    pub node_disk: Option<u64>,
    /// Zones in which the runtime can start nodes; none where it has no choice.
    pub zones: BTreeSet<Zone>,
    /// Whether a lease decides which of several running registries may act: see [`Core::hold_lease`].
    pub takes_lease: bool,
}

impl Rules {
    /// Returns the rules of a network with `n` validators, which has neither observers nor zones: what tests and simulations
    /// begin with.
    pub fn for_validators(n: usize) -> Self {
        Self {
            min_nodes: 1,
            max_nodes: 10,
            target_nodes: n,
            genesis_nodes: n,
            heartbeat_interval: Duration::from_secs(5),
            unhealthy_after: Duration::from_secs(15),
            genesis_timeout: Duration::ZERO,
            peer_word: Duration::from_secs(10),
            trust: recovery::Trust::Crash,
            open_registration: false,
            plain_http: false,
            approved_keys: BTreeSet::new(),
            keep_replaced: Duration::from_secs(3_600),
            observers: observers::ObserverRules::default(),
            node_disk: None,
            zones: BTreeSet::new(),
            takes_lease: false,
        }
    }

    /// Whether a report of this time is no older than a heartbeat, with some slack.
    pub fn is_news(&self, at: Now, now: Now) -> bool {
        now.saturating_sub(at) < self.heartbeat_interval + SILENCE_SLACK
    }
}
