//! The stored state, steps and events of an upgrade.
//!
//! Nodes are upgraded one at a time. A node's *turn* lasts from its restart until it has proven
//! that it works with the target release.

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
    /// The first value. Nodes that no upgrade has touched run this release.
    #[serde(rename = "baseline")]
    pub first_seen_release: String,
    /// The last value that was handled: its upgrade was started, or it needed none.
    #[serde(rename = "settled")]
    pub last_handled_release: String,
}

/// Limit on the length of a release's name, in bytes. It equals the longest path on Linux.
pub const MAX_RELEASE_LEN: usize = 4_096;
/// The shortest and longest time, in seconds, that an operator may give an upgraded node to vote. A
/// process needs a few seconds to start, and a data conversion that takes a day is no longer a mere
/// restart.
pub const NODE_TIMEOUT_S: (u64, u64) = (5, 86_400);
/// The least time that a node gets to vote after it is rolled back. It is generous, because the
/// previous release has proven itself, and a timeout halts the upgrade until an operator steps in.
const MIN_ROLLBACK_TIMEOUT: Duration = Duration::from_secs(60);

/// An upgrade, as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The release, as the runtime starts it.
    #[serde(rename = "release")]
    pub target_release: String,
    /// The release, as the operator named it.
    #[serde(rename = "name")]
    pub requested_release_name: String,
    /// The previous release, to which a rollback returns; `None` for the release of the settings.
    #[serde(rename = "previous")]
    pub previous_release: Option<String>,
    /// The phase of the upgrade.
    pub phase: UpgradePhase,
    /// Whether the chain may stop while a validator is restarted.
    #[serde(rename = "allow_stop")]
    pub may_stop_chain: bool,
    /// Time in which a restarted node must vote.
    #[serde(rename = "node_timeout")]
    pub restarted_node_vote_timeout: Duration,
    /// Newest format of a data directory that the previous release supports, according to the
    /// registrations of its nodes.
    #[serde(rename = "data_format")]
    pub previous_release_data_format: u32,
    /// Newest fork of Ethereum that the previous release can follow when a record activates it.
    #[serde(rename = "fork", default)]
    pub previous_release_newest_fork: Fork,
    /// Version of the parameter records that the previous release can follow.
    #[serde(rename = "params", default)]
    pub previous_release_params_version: u32,
    /// The managed node whose turn it is.
    #[serde(rename = "turn")]
    pub node_being_upgraded: Option<NodeId>,
    /// The node that did not vote, and why.
    #[serde(rename = "fault")]
    pub failed_node_and_setback: Option<(NodeId, Setback)>,
    /// Nodes that were down while the chain was halted, and so get the target release at once,
    /// without a turn.
    #[serde(rename = "revived", default, skip_serializing_if = "Vec::is_empty")]
    pub nodes_upgraded_without_turn: Vec<NodeId>,
}

impl Upgrade {
    /// Returns the release that every node is to run in the end.
    pub fn target(&self) -> Option<&str> {
        match self.phase {
            UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::Completed => {
                Some(&self.target_release)
            }
            UpgradePhase::RollingBack | UpgradePhase::RolledBack | UpgradePhase::Halted => {
                self.previous_release.as_deref()
            }
        }
    }

    /// Returns the time in which a restarted node must vote.
    pub(crate) fn turn_timeout(&self) -> Duration {
        match self.phase {
            UpgradePhase::RollingBack => self.restarted_node_vote_timeout.max(MIN_ROLLBACK_TIMEOUT),
            _ => self.restarted_node_vote_timeout,
        }
    }

    /// Returns the release for a new node, which is one that has worked on other nodes.
    pub(crate) fn proven(&self) -> Option<&str> {
        match self.phase {
            UpgradePhase::Completed => Some(&self.target_release),
            // Nodes had to be revived, so the previous release has halted the chain.
            UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::Halted
                if !self.nodes_upgraded_without_turn.is_empty() =>
            {
                Some(&self.target_release)
            }
            _ => self.previous_release.as_deref(),
        }
    }
}

/// Why the upgrade of a node failed, or cannot be rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Setback {
    /// The process exited, or could not be started.
    ReleaseCrashed {
        /// The runtime's observation.
        how: CrashCause,
    },
    /// The process is running, but sent no heartbeat in time.
    ReleaseHangs {
        /// Seconds since the turn began.
        seconds: u64,
    },
    /// The node sends heartbeats, but did not vote in time.
    ReleaseNotVoting {
        /// Seconds since the turn began.
        seconds: u64,
    },
    /// The release shares no protocol version with another validator, or lacks a fork of the chain.
    ReleaseIncompatible,
    /// Another validator failed before the restarted node voted.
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
    /// Stop this node, so that it is started again with the target release.
    Restart(NodeId),
    /// Like `Restart`, but without a turn, for a node that is down while the chain is halted.
    Revive(NodeId),
    /// End the turn, because the node has voted for long enough.
    Passed(NodeId),
    /// End the turn, because the node is no longer meant to run.
    Skip(NodeId),
    /// Roll back or halt the upgrade, because the node did not return to service.
    Failed {
        node: NodeId,
        /// What happened.
        why: Setback,
    },
    /// End the upgrade, because every node runs the target release.
    Finish,
}

/// What an upgrade waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum UpgradeWaitReason {
    /// The failed nodes of a halted chain were restarted together, and must produce blocks first.
    UpgradeNeedsBlocks,
    /// The restarted node must vote for a while with the target release.
    UpgradeTurn { node: NodeId },
    /// Another validator does not vote, or the node itself has sent no recent heartbeat.
    UpgradeNeedsValidator {
        /// The node whose turn is next.
        node: NodeId,
        validator: NodeId,
    },
    /// The validator set is being changed, or nodes are being started or removed.
    UpgradeNeedsCalm {
        /// The node whose turn is next.
        node: NodeId,
    },
    /// The other validators would not form a quorum, and the operator has not allowed the chain to
    /// stop.
    UpgradeStopsChain {
        /// The node whose turn is next.
        node: NodeId,
        /// How many validators would vote, and how many the quorum needs.
        lack: QuorumShortfall,
    },
}

impl UpgradeWaitReason {
    /// Returns whether the wait is likely to end without an operator.
    pub fn is_transient(&self) -> bool {
        !matches!(self, Self::UpgradeStopsChain { .. })
    }
}

impl fmt::Display for UpgradeWaitReason {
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
    /// An upgrade to another release was requested.
    UpgradeStarted {
        release: String,
        /// Number of managed nodes that the upgrade covers.
        nodes: usize,
    },
    /// A node is restarted with another release.
    UpgradeRestarts { node: NodeId },
    /// A node has voted for a while with its release.
    NodeUpgraded { node: NodeId },
    /// A node did not vote with the new release, so every node is rolled back.
    UpgradeFailed {
        node: NodeId,
        /// What happened.
        why: Setback,
    },
    /// A node cannot be rolled back, or does not vote with the earlier release either.
    UpgradeHalted {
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
    UpgradeCompleted { release: String },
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

/// An operator's decision about the upgrade in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeDecision {
    /// No further node is restarted.
    Pause,
    /// The paused upgrade continues.
    Resume,
    /// Every node is rolled back to the previous release.
    Abort,
}
