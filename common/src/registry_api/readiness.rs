//! Readiness in `GET /status`: what the registry may do now, and what a failure would cause.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Notice, ZoneLoss};
use crate::{Height, ids::NodeId};

/// Code of the reason given while a registry that has just started does not know which validators vote.
pub const AWAITING_HEARTBEATS: &str = "awaiting_heartbeats";
/// Code of the warning that the loss of one of several zones would need an operator.
pub const ZONE_AT_RISK: &str = "zone_at_risk";
/// Code of the warning that a member of etcd is down.
pub const STORE_DEGRADED: &str = "store_degraded";

/// Code of the alert that blocks have stopped.
pub const HALTED: &str = "halted";

/// Code with which a node reports that its consensus thread or its disk does not respond.
pub const HUNG: &str = "hung";
/// Code with which a node reports that its blocks contradict a proof.
pub const UNFIT_CONFLICT: &str = "unfit_conflict";
/// Code with which a validator reports that the registry holds it.
pub const UNFIT_OLD_COPY: &str = "unfit_old_copy";

/// No block has become final for longer than the chain's timing explains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Halt {
    /// The last block.
    pub height: Height,
    /// Time without a further one.
    pub seconds: u64,
    /// The cause, and what to do about it. A node gives none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<Notice>,
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the chain is halted at block {}, with no new block for {} s",
            self.height, self.seconds
        )?;
        self.advice
            .iter()
            .try_for_each(|advice| write!(f, ": {advice}"))
    }
}

/// Whether the chain heals, now and after the next failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Readiness {
    /// Present while no blocks are finalised, whatever the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub halted: Option<Box<Halt>>,
    /// Nodes at the head of the chain that have yet to report the latest epoch or proposal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lagging: Vec<NodeId>,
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
