//! The registry's knowledge and decisions: who may register, who is alive, what to start again and when,
//! which validators form the genesis, who replaces whom, and how a lost quorum is recovered.
//!
//! This crate has no clock, no randomness, no input and no output. Each input is a method of a
//! handle that borrows the [`Core`], as in `core.nodes().register(..)`. The method receives the
//! [`Moment`] and random values as arguments, and returns an [`Outcome`]: effects, and an answer.
//!
//! ```text
//!  call, change, time ──> Core ──> [ Persist, Event, NotifyStreams, … ] ──> answer
//! ```
//!
//! # Inputs
//! | handle | for |
//! |---|---|
//! | [`Core::nodes`] | the calls of nodes |
//! | [`Core::runtime`] | the reports of the runtime |
//! | [`Core::reconciler`] | the steps of the reconciliation loop |
//! | [`Core::lease`] | the renewals of the lease |
//! | [`Core::admin`] | the calls of operators |
//! | [`Core::governance`] | the changes of forks, parameters and owners |
//! | [`Core::history`] | the inputs that restore missing blocks |
//! | [`Core::backups`] | the calls about backups and archives |
//! | [`Core::signing`] | the exchange with an external signer |
//! | [`Core::monitoring`] | the status, and the observations of the shell that it shows |
//! | [`Core::views`] | the read-only views of the state |
//!
//! # Layers
//! A module imports only from those listed below it, except for the features' `types`; `tidy` checks that.
//!
//! | module | job |
//! |---|---|
//! | `inputs`, `operator` | [`Core`] and its handles: dispatch each input |
//! | `views` | assemble `GET /status` |
//! | `planning` | calls the rules of kernel and features in a fixed order |
//! | [`cluster`], [`features`] | maintenance, upgrades, scaling, history, backups, incidents, health |
//! | [`kernel`] | membership, liveness, replacement, recovery and the permits |
//! | [`types`] | plain data; its writes, events and actions list each feature's `types` |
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

pub mod cluster;
pub mod features;
mod inputs;
pub mod kernel;
#[cfg(mutants)]
pub mod mutants;
pub(crate) mod operator;
pub(crate) mod planning;
pub mod types;
mod views;

use std::time::Duration;

use axolotl_common::{
    mutant,
    registry_api::{MAX_LISTED_PEERS, MAX_PEER_ADDRESS_BYTES, MAX_PEER_ADDRESSES},
};

pub use self::{
    features::{
        backups::BackupWarning,
        health::warnings::Warning,
        history::{disks::DiskWarning, warnings::HistoryWarning},
    },
    inputs::{
        AdminInputs, BackupInputs, Core, CoreViews, GovernanceInputs, HistoryInputs, LeaseInputs,
        MonitoringInputs, NodeInputs, ReconcilerInputs, RuntimeInputs, SigningInputs,
    },
    kernel::{
        handlers::{
            healing::ReportAnswer,
            streams::{ControlStream, Sent},
        },
        observe::{access::check_access, forming::GenesisWait},
        settings::{AuthoritySigner, CoreSettings},
    },
    types::{
        call::{CallError, Signed},
        cluster_event,
        effect::{Count, Effect, Moment, Outcome},
        instance, plan, reason,
        rules::Rules,
        stored,
        timings::Timings,
    },
};

/// Most nodes that the registry keeps on record, superseded ones included.
pub const MAX_NODES_KNOWN: usize = 1_024;
/// Most admitted nodes that may not become validators: others always find room. A removed node frees its place.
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

/// Time since the start of this process, on the monotonic clock.
pub type Now = Duration;
