//! The stored state, steps and events of an upgrade.

use std::{fmt, time::Duration};

use axolotl_common::{
    Fork, NodeId,
    registry_api::{EventKind, UpgradePhase},
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use crate::types::{instance::CrashCause, plan::QuorumShortfall};

/// The values that the declared release has had, as the store keeps them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenReleases {
    /// The first one.
    pub baseline: String,
    /// The last one that has had its upgrade, or needed none.
    pub settled: String,
}

/// Longest name of a release, bytes: the longest path of Linux.
pub const MAX_RELEASE_LEN: usize = 4_096;
/// Shortest and longest time, in seconds, in which an operator may want an upgraded node to vote. A process needs a few
/// seconds to start; a conversion that takes a day is no restart any more.
pub const NODE_TIMEOUT_S: (u64, u64) = (5, 86_400);
/// Shortest time in which a node must vote on its way back. Its release has proven itself, and a halted upgrade needs an
/// operator.
const WAY_BACK: Duration = Duration::from_secs(60);

/// An upgrade, as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The release, as the runtime starts it.
    pub release: String,
    /// The release, as the operator named it.
    pub name: String,
    /// The release before; `None`: the one of the settings.
    pub previous: Option<String>,
    /// Phase.
    pub phase: UpgradePhase,
    /// Whether the chain may stop while a validator is restarted.
    pub allow_stop: bool,
    /// Time in which a restarted node must vote.
    pub node_timeout: Duration,
    /// Newest format of a data directory that the release before knows, by the registrations of its nodes.
    pub data_format: u32,
    /// Newest fork of Ethereum that the release before can follow from a record on.
    #[serde(default)]
    pub fork: Fork,
    /// Version of the parameter records that the release before can follow.
    #[serde(default)]
    pub params: u32,
    /// The managed node whose turn it is.
    pub turn: Option<NodeId>,
    /// The node that did not vote, and why.
    pub fault: Option<(NodeId, Setback)>,
    /// Nodes that were down while the chain was halted, and get the target release without a turn.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revived: Vec<NodeId>,
}

impl Upgrade {
    /// Returns the release that every node is to run in the end.
    pub fn target(&self) -> Option<&str> {
        match self.phase {
            UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::Completed => {
                Some(&self.release)
            }
            UpgradePhase::RollingBack | UpgradePhase::RolledBack | UpgradePhase::Halted => {
                self.previous.as_deref()
            }
        }
    }

    /// Returns the time in which a restarted node must vote.
    pub(crate) fn turn_timeout(&self) -> Duration {
        match self.phase {
            UpgradePhase::RollingBack => self.node_timeout.max(WAY_BACK),
            _ => self.node_timeout,
        }
    }

    /// Returns the release that a new node runs: one with which others have proven themselves.
    pub(crate) fn proven(&self) -> Option<&str> {
        match self.phase {
            UpgradePhase::Completed => Some(&self.release),
            // The previous one has halted the chain.
            UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::Halted
                if !self.revived.is_empty() =>
            {
                Some(&self.release)
            }
            _ => self.previous.as_deref(),
        }
    }
}

/// Why the turn of a node ends badly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Setback {
    /// The process ended, or could not be started.
    ReleaseCrashed {
        /// The runtime's observation.
        how: CrashCause,
    },
    /// The process runs, and did not report in time.
    ReleaseHangs {
        /// Seconds since the turn began.
        seconds: u64,
    },
    /// The node reports, and did not vote in time.
    ReleaseNotVoting {
        /// Seconds since the turn began.
        seconds: u64,
    },
    /// The release does not speak with that of another validator, or lacks a fork of the chain.
    ReleaseIncompatible,
    /// Another validator failed before this one voted.
    AnotherFailed {
        /// The other validator.
        validator: NodeId,
    },
    /// The release has converted the node's data, which the earlier release cannot read.
    DataConverted {
        /// Format of the data.
        found: u32,
        /// Newest format that the earlier release knows.
        known: u32,
    },
    /// The chain has activated a fork that the earlier release cannot follow.
    ForkActivated {
        /// The fork.
        fork: Fork,
        /// Newest fork that the earlier release knows.
        known: Fork,
    },
    /// The chain has a parameter record that the earlier release cannot follow.
    ParamsChanged,
}

impl fmt::Display for Setback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReleaseCrashed { how } => write!(f, "its process exited: {how}"),
            Self::ReleaseHangs { seconds } => {
                write!(f, "its process is running, but sent no heartbeat for {seconds} s")
            }
            Self::ReleaseNotVoting { seconds } => {
                write!(f, "it sends heartbeats, but did not vote for {seconds} s")
            }
            Self::ReleaseIncompatible => {
                f.write_str(
                    "it shares no protocol version with another validator, or does not support a fork or parameter change of the chain",
                )
            }
            Self::AnotherFailed { validator } => {
                write!(f, "{validator} failed before it voted")
            }
            Self::DataConverted { found, known } => write!(
                f,
                "its data now has format {found}, and the previous release supports up to {known}: it cannot be rolled back"
            ),
            Self::ParamsChanged => f.write_str(
                "the chain has since changed its parameters, which the previous release does not support: rollback is not possible",
            ),
            Self::ForkActivated { fork, known } => write!(
                f,
                "the chain has since activated {fork}, and the previous release supports up to {known}: rollback is not possible"
            ),
        }
    }
}

/// A step of an upgrade that the planner asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpgradeStep {
    /// Stop this node, so that it is started again with the release that it is to run.
    Restart(NodeId),
    /// The same without a turn, for a node that is down while the chain is halted.
    Revive(NodeId),
    /// The node has voted for a while.
    Passed(NodeId),
    /// Nobody wants the node to run any more.
    Skip(NodeId),
    /// The node did not come back as it should.
    Failed {
        /// The node.
        node: NodeId,
        /// What happened.
        why: Setback,
    },
    /// Every node runs the release that it is to run.
    Finish,
}

/// What an upgrade waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Hold {
    /// The nodes of a halted chain were restarted together.
    UpgradeNeedsBlocks,
    /// A node must vote for a while with its release.
    UpgradeTurn {
        /// The node.
        node: NodeId,
    },
    /// Another validator does not vote, or the registry does not hear the node itself.
    UpgradeNeedsValidator {
        /// The node whose turn is next.
        node: NodeId,
        /// The validator.
        validator: NodeId,
    },
    /// The validators are being changed, or nodes started or removed.
    UpgradeNeedsCalm {
        /// The node whose turn is next.
        node: NodeId,
    },
    /// The rest would be no quorum, and the operator has not allowed that.
    UpgradeStopsChain {
        /// The node whose turn is next.
        node: NodeId,
        /// The arithmetic.
        lack: QuorumShortfall,
    },
}

impl Hold {
    /// Whether this most likely resolves by itself.
    pub fn is_passing(&self) -> bool {
        !matches!(self, Self::UpgradeStopsChain { .. })
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UpgradeNeedsBlocks => {
                f.write_str("restarted the failed nodes with another release; waiting for blocks")
            }
            Self::UpgradeTurn { node } => write!(
                f,
                "restarting {node} with another release; it must vote for a while before the next node is restarted"
            ),
            Self::UpgradeNeedsValidator { node, validator } => write!(
                f,
                "{node} will restart with another release once {validator} votes or is replaced"
            ),
            Self::UpgradeNeedsCalm { node } => write!(
                f,
                "{node} will restart with another release after the changes in progress"
            ),
            Self::UpgradeStopsChain { node, lack } => write!(
                f,
                "cannot restart {node} with another release: {lack}; add a validator, or start the upgrade again with --allow-stop"
            ),
        }
    }
}

/// An event of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum UpgradeEvent {
    /// The operator wants another release.
    UpgradeStarted {
        /// The release.
        release: String,
        /// Number of nodes.
        nodes: usize,
    },
    /// A node is restarted with another release.
    UpgradeRestarts {
        /// The node.
        node: NodeId,
    },
    /// A node has voted for a while with its release.
    NodeUpgraded {
        /// The node.
        node: NodeId,
    },
    /// A node did not vote with the release: every node goes back.
    UpgradeFailed {
        /// The node.
        node: NodeId,
        /// What happened.
        why: Setback,
    },
    /// A node cannot go back, or does not vote with the earlier release either.
    UpgradeHalted {
        /// The node.
        node: NodeId,
        /// What happened.
        why: Setback,
    },
    /// The operator paused the upgrade.
    UpgradePaused,
    /// The operator resumed the upgrade.
    UpgradeResumed,
    /// The operator aborted the upgrade.
    UpgradeAborted,
    /// Every node runs the release.
    UpgradeCompleted {
        /// The release.
        release: String,
    },
    /// Every node runs the earlier release again.
    UpgradeRolledBack,
}

impl UpgradeEvent {
    /// Returns the kind of the event.
    pub fn kind(&self) -> EventKind {
        match self {
            Self::UpgradeFailed { .. } | Self::UpgradeHalted { .. } => EventKind::Warning,
            _ => EventKind::Decision,
        }
    }

    /// Returns the node that the event concerns, if there is one.
    pub fn node(&self) -> Option<&NodeId> {
        match self {
            Self::UpgradeRestarts { node }
            | Self::NodeUpgraded { node }
            | Self::UpgradeFailed { node, .. }
            | Self::UpgradeHalted { node, .. } => Some(node),
            _ => None,
        }
    }
}

impl fmt::Display for UpgradeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UpgradeStarted { release, nodes } => write!(
                f,
                "rolling upgrade of {nodes} nodes to {release}, the leader last"
            ),
            Self::UpgradeRestarts { node } => {
                write!(f, "restarting {node} with another release")
            }
            Self::NodeUpgraded { node } => write!(f, "{node} is voting after the release change"),
            Self::UpgradeFailed { node, why } => write!(
                f,
                "upgrade failed at {node}, rolling back: {why}"
            ),
            Self::UpgradeHalted { node, why } => write!(
                f,
                "upgrade halted at {node}: {why}; check the log of {node}, then start another upgrade or abort this one"
            ),
            Self::UpgradePaused => {
                f.write_str("upgrade paused: no further node is restarted")
            }
            Self::UpgradeResumed => f.write_str("upgrade resumed"),
            Self::UpgradeAborted => f.write_str(
                "upgrade aborted: rolling upgraded nodes back to the previous release, one at a time",
            ),
            Self::UpgradeCompleted { release } => write!(f, "every node runs {release}"),
            Self::UpgradeRolledBack => f.write_str("rollback complete: every node runs the previous release"),
        }
    }
}

/// An operator's decision about the upgrade under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeChange {
    /// No further node is restarted.
    Pause,
    /// The upgrade goes on.
    Resume,
    /// Every node goes back to the earlier release.
    Abort,
}
