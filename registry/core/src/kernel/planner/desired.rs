//! The desired state, set by operators and by manual starts and stops. All of it is durable.

use std::collections::BTreeMap;

use axolotl_common::NodeId;

use crate::types::reason::{Removal, Stop};

/// Desired state of a node that the runtime runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DesiredState {
    /// The node runs.
    Run,
    /// The node stays stopped.
    Stopped(Stop),
    /// The node stays stopped and keeps its data, since the operator drained it.
    Drained,
    /// The node is removed.
    Removed(Removal),
}

/// The desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    /// Number of validators.
    pub validators: usize,
    /// Whether everything is to be stopped.
    pub shutdown: bool,
    /// Nodes of the runtime, by label.
    pub nodes: BTreeMap<NodeId, DesiredState>,
}

impl Desired {
    /// Returns the desired state of a node; without a decision about the node, it runs.
    pub fn of(&self, label: &NodeId) -> DesiredState {
        self.nodes.get(label).copied().unwrap_or(DesiredState::Run)
    }
}
