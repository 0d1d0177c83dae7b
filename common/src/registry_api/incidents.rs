//! Incidents: failures of validators, and how they were healed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::ids::NodeId;

/// Answer to `GET /incidents`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IncidentsResponse {
    /// The newest incidents, newest first.
    pub incidents: Vec<Incident>,
}

/// The failure of a validator, or the loss of a quorum. An incident is open until every affected
/// seat has a voting validator again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Incident {
    /// Number of the event that opened the incident.
    pub id: u64,
    /// Code, data and message of that event.
    pub cause: Notice,
    /// The validators that failed.
    #[serde(rename = "nodes")]
    pub failed_nodes: Vec<NodeId>,
    /// The nodes that took their seats, or were started to take them.
    #[serde(rename = "successors")]
    pub replacement_nodes: Vec<NodeId>,
    /// The steps so far, oldest first.
    #[serde(rename = "timeline")]
    pub steps: Vec<IncidentStep>,
    /// How the incident ended; absent while it is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<Resolution>,
    /// Time from the detection to the end of the incident; absent while the incident is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// The effect on clients. Absent if no other validator sent heartbeats throughout the incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<ClientImpact>,
}

/// One step of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IncidentStep {
    /// What happened.
    pub stage: IncidentStage,
    /// When the registry learned of the step, RFC 3339.
    pub time: String,
    /// The node that the step concerns, if it concerns a single node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// Number of the event in `GET /events`.
    #[serde(rename = "event")]
    pub event_id: u64,
}

/// The kind of a step of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentStage {
    /// A validator failed.
    Detected,
    /// The recovery of a lost quorum started.
    QuorumLost,
    /// Blocks have stopped.
    Halted,
    /// The validator was restarted, or its successor was started.
    Started,
    /// The restarted validator or its successor caught up with the chain.
    Synced,
    /// An epoch without the failed validator came into force.
    Seated,
    /// The validator or its successor votes.
    Voting,
}

/// How an incident ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    /// The validator was restarted with its data.
    Restart,
    /// The validator came back without a restart.
    Return,
    /// A new node took the seat.
    Replacement,
    /// A node that was already running took the seat.
    Spare,
    /// The validator left the set without a successor.
    Removal,
    /// A lost quorum was recovered.
    Recovery,
}

/// The effect of an incident on clients, as the other validators measured it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientImpact {
    /// Longest time without a new block while transactions were pending; absent if none were
    /// pending.
    #[serde(
        rename = "longest_wait_ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub longest_wait_for_block_ms: Option<u32>,
    /// Whether the measurement covers the whole incident. Until then `longest_wait_ms` may grow.
    #[serde(rename = "complete")]
    pub covers_whole_incident: bool,
}
