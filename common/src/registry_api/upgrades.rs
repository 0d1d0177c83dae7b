//! Upgrades: another release on every node, one after the other.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::ids::NodeId;

/// Time in which an upgraded node must vote, unless the operator names another one.
pub const NODE_TIMEOUT_S: u64 = 60;

fn one() -> usize {
    1
}

fn node_timeout_s() -> u64 {
    NODE_TIMEOUT_S
}

/// `POST /upgrade`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradeRequest {
    /// The release: the path of a program (`RUNTIME=process`), or an image.
    #[schema(min_length = 1, max_length = 4096)]
    pub release: String,
    /// Nodes that may be away at a time: 1.
    #[serde(default = "one")]
    #[schema(minimum = 1, maximum = 1)]
    pub max_unavailable: usize,
    /// Whether the chain may stop while a validator is restarted. Three validators or fewer cannot be upgraded without.
    #[serde(default)]
    pub allow_stop: bool,
    /// Time in which an upgraded node must vote, seconds. Longer where the release converts much data.
    #[serde(default = "node_timeout_s")]
    #[schema(minimum = 5, maximum = 86400)]
    pub node_timeout_s: u64,
}

/// State of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UpgradePhase {
    /// One node after the other is given the release.
    Upgrading,
    /// No further node is given the release until the operator resumes the upgrade.
    Paused,
    /// One node after the other is given the earlier release again.
    RollingBack,
    /// Every node runs the release.
    Completed,
    /// Every node runs the earlier release again.
    RolledBack,
    /// A node cannot go back to the earlier release, or does not vote with it either. An operator has to act.
    Halted,
}

impl UpgradePhase {
    /// Every phase.
    pub const ALL: [Self; 6] = [
        Self::Upgrading,
        Self::Paused,
        Self::RollingBack,
        Self::Completed,
        Self::RolledBack,
        Self::Halted,
    ];

    /// Returns the stable code, as in JSON.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Upgrading => "upgrading",
            Self::Paused => "paused",
            Self::RollingBack => "rolling_back",
            Self::Completed => "completed",
            Self::RolledBack => "rolled_back",
            Self::Halted => "halted",
        }
    }

    /// Whether an operator who asks for the state of the network wants to know.
    pub const fn is_shown(self) -> bool {
        !matches!(self, Self::Completed)
    }

    /// Whether the registry goes on with the upgrade, or its return, by itself.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Upgrading | Self::RollingBack)
    }
}

impl fmt::Display for UpgradePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Upgrading => "upgrading",
            Self::Paused => "paused",
            Self::RollingBack => "rolling back",
            Self::Completed => "completed",
            Self::RolledBack => "rolled back",
            Self::Halted => "halted",
        })
    }
}

/// The last upgrade, in `GET /status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradeStatus {
    /// The release.
    #[serde(deserialize_with = "crate::text::read")]
    pub release: String,
    /// Phase.
    pub phase: UpgradePhase,
    /// Nodes that run the release.
    pub upgraded: usize,
    /// Nodes that the registry runs.
    pub nodes: usize,
    /// The node that is being restarted, or must vote for a while before the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// Why the upgrade was rolled back, or halted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Notice>,
}

impl fmt::Display for UpgradeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            release,
            phase,
            upgraded,
            nodes,
            ..
        } = self;
        write!(f, "{phase}: {upgraded} of {nodes} nodes run {release}")?;
        if let Some(node) = &self.node {
            write!(f, "; current node: {node}")?;
        }
        match &self.fault {
            Some(fault) => write!(f, "; {fault}"),
            None => Ok(()),
        }
    }
}
