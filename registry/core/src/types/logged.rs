//! Stored events, read back as types.
//!
//! The log holds the JSON of every release's [`ClusterEvent`](super::cluster_event::ClusterEvent)s. This enum names only the fields that are
//! read again, so that an event still parses when a release changes its other fields.

use std::collections::BTreeSet;

use axolotl_common::{
    Epoch, Height, NodeId,
    registry_api::{Event, Notice},
};
use serde::Deserialize;
use serde_json::json;

use super::{milestone::Opening, reason::Stop};

/// An event that incidents or the detection of halts depend on.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
pub(crate) enum LoggedEvent {
    #[serde(
        rename = "exited",
        alias = "not_voting",
        alias = "equivocated",
        alias = "data_lost"
    )]
    Faulty {
        node: NodeId,
    },
    Failed {
        node: NodeId,
        why: FailureCause,
    },
    Stopped {
        node: NodeId,
        how: Stop,
    },
    Replacement {
        node: NodeId,
    },
    #[serde(alias = "restarted", alias = "started_by_hand", alias = "registered")]
    Spawned {
        node: NodeId,
    },
    CaughtUp {
        node: NodeId,
    },
    StartedVoting {
        node: NodeId,
    },
    NodeAdded {
        node: NodeId,
        why: AddedFor,
    },
    GenesisFormed {
        validators: BTreeSet<NodeId>,
    },
    EpochInForce {
        epoch: Epoch,
        validators: BTreeSet<NodeId>,
    },
    BlocksStopped {
        epoch: Epoch,
        height: Height,
        seconds: u64,
    },
    BlocksResumed {
        height: Height,
    },
    BallotOpened {
        why: Opening,
    },
    RecordSigned {},
    Started {},
    QuorumReturned,
    GivenUp {},
    TakenOver {
        sealed: bool,
    },
    IncidentDetected {
        node: Option<NodeId>,
        cause: Notice,
    },
    IncidentMeasured {
        incident: u64,
        longest_wait_ms: Option<u32>,
    },
}

/// The reasons for which a failed node opens an incident.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub(crate) enum FailureCause {
    Exited,
    Silent,
}

/// The needs for which a new node succeeds a validator.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
pub(crate) enum AddedFor {
    Failed { node: NodeId },
    Leaving { node: NodeId },
}

impl LoggedEvent {
    /// Returns `None` for all other events.
    pub(crate) fn of(event: &Event) -> Option<Self> {
        Self::deserialize(json!({ "code": event.code, "data": event.data })).ok()
    }
}
