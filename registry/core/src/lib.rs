//! The decision logic of the registry, which is the chain's control plane. It decides which nodes
//! may register, which are alive, when they are restarted, which validators form the genesis, which
//! node replaces a failed validator, and how a lost quorum is recovered.
//!
//! This crate has no clock, no randomness and no I/O. Each input is a method of a handle that
//! borrows the [`RegistryCore`], as in `core.nodes().register(..)`. The method receives the
//! [`ClockReadings`] and random values as arguments, and returns an [`InputOutcome`]: effects, and
//! an answer for the caller.
//!
//! ```text
//!  call, change, time ──> Core ──> [ Persist, Event, NotifyStreams, … ] ──> answer
//! ```
//!
//! # Terms
//! - The *shell* is the code around this crate, which feeds it inputs and performs its effects.
//!   A *turn* is the handling of one input.
//! - The *store* is the registry's database. A *start* is one run of a registry on that store.
//! - A node is identified by its key. Its *label*, such as `node7`, is the registry's name for it.
//! - A *seat* is membership in the validator set. An *epoch record*, or *record* for short, is the
//!   signed definition of a validator set. The registry signs records with the *authority* key.
//! - A *spare* is a synced node that is kept ready for a seat. An *observer* never votes.
//! - A *runtime* starts nodes as processes, containers or pods, each of which is an *instance*.
//!   A node that the registry starts and stops through its runtime is *managed*.
//! - A *plan* lists the actions that lead from the observed to the desired state.
//! - An *inhibitor* is a condition that forbids certain operations, and the *permits* say which
//!   operations remain allowed. A *fence* is a reason why the registry must leave the validator set
//!   alone altogether, usually because its store may be stale or another registry may be active.
//! - A *recovery* replaces lost validators when too few remain for a quorum. Its terms are defined
//!   in [`types::recovery_state`].
//!
//! docs/glossary.md has the terms of the whole project.
//!
//! # Inputs
//! | handle | for |
//! |---|---|
//! | [`RegistryCore::nodes`] | the calls of nodes |
//! | [`RegistryCore::runtime`] | the reports of the runtime |
//! | [`RegistryCore::reconciler`] | the steps of the reconciliation loop |
//! | [`RegistryCore::lease`] | the renewals of the lease |
//! | [`RegistryCore::admin`] | the calls of operators |
//! | [`RegistryCore::governance`] | the changes of forks, parameters and owners |
//! | [`RegistryCore::history`] | the inputs that restore missing blocks |
//! | [`RegistryCore::backups`] | the calls about backups and archives |
//! | [`RegistryCore::signing`] | the exchange with an external signer |
//! | [`RegistryCore::monitoring`] | the status, and the observations of the shell that it shows |
//! | [`RegistryCore::views`] | the read-only views of the state |
//!
//! # Layers
//! A module imports only from those listed below it, except that any module may import a feature's
//! `types`. The `tidy` test checks that.
//!
//! | module | job |
//! |---|---|
//! | `inputs`, `operator` | [`RegistryCore`] and its handles: dispatch each input |
//! | `views` | assemble `GET /status` |
//! | `planning` | calls the rules of kernel and features in a fixed order |
//! | [`cluster`], [`features`] | maintenance, upgrades, scaling, history, backups, incidents, health |
//! | [`kernel`] | membership, liveness, replacement, recovery and the permits |
//! | [`types`] | plain data; its writes, events and actions list each feature's `types` |
//!
//! # What the shell must guarantee
//! - Effects are performed in order, and a write is durable before any later effect. So nothing
//!   becomes visible outside the process before the store has it.
//! - The answer leaves the process after the effects, even when the call is refused.
//! - Nothing reads the core between an input and its last effect, because the core is then ahead of
//!   the store.
//! - When a write fails, the process exits. The next process starts from what was written.
//!
//! These rules are enough to survive a kill at any instruction: each handler emits a write before
//! the effects that depend on it, and a new process can continue from any prefix of the writes.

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
        health::warnings::OperatorWarning,
        history::{disks::DiskWarning, warnings::HistoryWarning},
    },
    inputs::{
        AdminInputs, BackupInputs, CoreViews, GovernanceInputs, HistoryInputs, LeaseInputs,
        MonitoringInputs, NodeInputs, ReconcilerInputs, RegistryCore, RuntimeInputs, SigningInputs,
    },
    kernel::{
        handlers::{
            healing::StallReportAnswer,
            streams::{ControlStream, SentDirectives},
        },
        observe::{access::check_access, forming::GenesisWaitReason},
        settings::{AuthoritySigner, CoreSettings},
    },
    types::{
        call::{CallError, VerifiedCaller},
        cluster_event,
        effect::{ClockReadings, Effect, InputOutcome, MetricEvent},
        instance, plan, reason,
        rules::ClusterRules,
        stored,
        timings::Timings,
    },
};

/// Limit on the registered nodes that have a seat or are running. Stopped ones do not count.
pub const MAX_NODES_KNOWN: usize = 1_024;
/// Limit on the admitted nodes that are not eligible as validators, so that they cannot crowd out
/// those that are. A node that was removed no longer counts.
pub const MAX_INELIGIBLE_NODES: usize = MAX_NODES_KNOWN / 4;
/// Limit on how far the number in a requested label may exceed that of any trusted node. Numbers
/// are never reused, so one request could otherwise use them all up.
pub const MAX_NODE_NUMBER_JUMP: u64 = 100;
/// Largest number in a label `node<number>`.
pub const MAX_NODE_NUMBER: u64 = 1_000_000;
/// Limit on the libp2p addresses of one node.
pub const MAX_ADDRESSES: usize = 8;
/// Limit on the length of an address or URL, in bytes.
pub const MAX_ADDRESS_LEN: usize = 256;
/// Bytes that `/p2p/` and a peer id add to an address.
const PEER_ID_BYTES: usize = 57;

// Every address of every running node must fit into the list of peers that nodes receive.
const _: () = assert!(MAX_NODES_KNOWN <= MAX_LISTED_PEERS);
const _: () = assert!(MAX_ADDRESSES <= MAX_PEER_ADDRESSES);
const _: () = assert!(MAX_ADDRESS_LEN + PEER_ID_BYTES <= MAX_PEER_ADDRESS_BYTES);

/// Limit on the length of a node's version string, in bytes.
pub const MAX_VERSION_LEN: usize = 64;
/// Limit on the peers that one heartbeat or report lists. A longer list is refused.
pub const MAX_REPORTED_PEERS: usize = 256;
/// Limit on the length of free text in a request, in bytes.
pub const MAX_TEXT_LEN: usize = 1_024;

/// Time since the start of this process, on the monotonic clock.
pub type Now = Duration;
