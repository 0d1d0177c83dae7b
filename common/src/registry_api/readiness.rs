//! Readiness in `GET /status`: what the registry may do now, and what a failure would cause.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Notice, ZoneLoss};
use crate::ids::NodeId;

/// Code of the reason given while a registry that has just started does not know which validators vote.
pub const AWAITING_HEARTBEATS: &str = "awaiting_heartbeats";
/// Code of the warning that the loss of one of several zones would need an operator.
pub const ZONE_AT_RISK: &str = "zone_at_risk";
/// Code of the warning that a member of etcd is down.
pub const STORE_DEGRADED: &str = "store_degraded";

/// Whether the chain heals, now and after the next failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Readiness {
    /// Why healing is off, or waits for a person; empty while it works.
    pub blocked: Vec<Notice>,
    /// The operations that the registry does not perform now, each with its reason. Most reasons pass by themselves.
    pub refused: BTreeMap<String, Notice>,
    /// The loss of each voting validator, and of the fewest that would cost the quorum.
    pub losses: Vec<NodeLoss>,
}

/// What would happen if some validators vanished now, and the registry did not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLoss {
    /// The validators.
    pub nodes: Vec<NodeId>,
    /// What their loss means.
    pub loss: ZoneLoss,
    /// Why a person would be needed, and what the registry cannot know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Notice>,
}
