//! Parses stored events back into typed values.
//!
//! The event log holds each [`ClusterEvent`](super::cluster_event::ClusterEvent) as JSON, in the
//! form of the release that wrote it. The types here name only the fields that are read again, so
//! that an event still parses after a release has changed its other fields. The variants mean the
//! same as the events with the same code.

use std::collections::BTreeSet;

use axolotl_common::{
    Epoch, Height, NodeId,
    registry_api::{Event, Notice},
};
use serde::Deserialize;
use serde_json::json;

use super::{milestone::RecoveryBallotReason, reason::DeliberateStop};

/// An event that incidents or the detection of halts depend on.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
pub(crate) enum IncidentRelevantEvent {
    /// A node crashed, does not vote, equivocated or lost its data.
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
        why: NodeFailureCause,
    },
    Stopped {
        node: NodeId,
        how: DeliberateStop,
    },
    Replacement {
        node: NodeId,
    },
    /// A process of the node has started, for the first time or again.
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
        why: LoggedSpawnReason,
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
        #[serde(rename = "height")]
        last_block_height: Height,
        #[serde(rename = "seconds")]
        last_block_age_s: u64,
    },
    BlocksResumed {
        height: Height,
    },
    BallotOpened {
        why: RecoveryBallotReason,
    },
    RecordSigned {},
    Started {},
    QuorumReturned,
    GivenUp {},
    TakenOver {
        #[serde(rename = "sealed")]
        validators_had_sealed: bool,
    },
    IncidentDetected {
        node: Option<NodeId>,
        cause: Notice,
    },
    IncidentMeasured {
        #[serde(rename = "incident")]
        opening_event_id: u64,
        longest_wait_ms: Option<u32>,
    },
}

/// The causes of a node's failure that open an incident. Events with other causes do not parse.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub(crate) enum NodeFailureCause {
    Exited,
    Silent,
}

/// The reasons for adding a node that make it the successor of the validator `node`. Events with
/// other reasons do not parse.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
pub(crate) enum LoggedSpawnReason {
    Failed { node: NodeId },
    Leaving { node: NodeId },
}

impl IncidentRelevantEvent {
    /// Parses a stored event. Returns `None` if it is none of the events of this enum.
    pub(crate) fn parse(event: &Event) -> Option<Self> {
        Self::deserialize(json!({ "code": event.code, "data": event.data })).ok()
    }
}
