//! The desired state, set by operators and by manual starts and stops. All of it is durable.

use std::collections::BTreeMap;

use axolotl_common::NodeId;

use crate::types::reason::{DeliberateStop, RemovalReason};

/// The desired state of one managed node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DesiredNodeState {
    /// The node runs.
    Run,
    /// The node stays stopped.
    Stopped(DeliberateStop),
    /// The node stays stopped and keeps its data, because the operator drained it.
    Drained,
    /// The node is removed.
    Removed(RemovalReason),
}

/// The desired state of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredCluster {
    /// Number of validators.
    pub validator_count: usize,
    /// Whether every node is to be stopped.
    pub is_shut_down: bool,
    /// The desired state of each managed node, by label.
    pub nodes: BTreeMap<NodeId, DesiredNodeState>,
}

impl DesiredCluster {
    /// Returns the desired state of a node. A node without an entry is to run.
    pub fn state_of(&self, label: &NodeId) -> DesiredNodeState {
        self.nodes
            .get(label)
            .copied()
            .unwrap_or(DesiredNodeState::Run)
    }
}
