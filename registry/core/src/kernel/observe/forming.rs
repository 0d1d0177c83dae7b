//! Forming of the genesis: its validators, and the nodes that are still missing.

use std::fmt;

use axolotl_common::{Hash, Member, NodeId};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::fences;
use crate::{
    kernel::{nodes::Node, state::KernelState},
    types::{node::NodeRecord, rights::Standing, text::names},
};

/// Returns the nodes that may become validators of the genesis: registered, approved, no observers, and not
/// superseded by another key. The node that claims to lead comes first, then the others by number.
pub(crate) fn candidates(state: &KernelState) -> Vec<&NodeRecord> {
    let mut candidates: Vec<&NodeRecord> = state
        .nodes
        .all()
        .values()
        .map(|node| &node.record)
        .filter(|record| !record.observer && record.superseded_by.is_none())
        .filter(|record| state.may_validate(record))
        .filter(|record| state.founders.is_empty() || state.founders.contains(&record.public_key))
        .collect();
    candidates.sort_by_key(|record| (!record.is_leader, record.number));
    candidates
}

/// Returns the validators of the genesis once enough nodes have registered; `None` when the genesis is formed
/// already or may not be formed.
pub(crate) fn validators(state: &KernelState) -> Option<Vec<Member>> {
    if !fences::may_form(state) {
        return None;
    }
    let candidates = candidates(state);
    let wanted = state.genesis_size();
    if candidates.len() < wanted {
        return None;
    }
    let member = |record: &&NodeRecord| Member {
        node_id: record.label.clone(),
        public_key: record.public_key,
        volume_id: record.volume_id,
    };
    Some(candidates.iter().take(wanted).map(member).collect())
}

/// Returns how many nodes are missing for the genesis.
pub(crate) fn waiting_for(state: &KernelState) -> usize {
    if state.membership.chain().is_some() {
        return 0;
    }
    let registered = candidates(state).len();
    state.genesis_size().saturating_sub(registered)
}

/// Why there is no genesis yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum GenesisWait {
    /// Nodes have not registered yet.
    NodesAwaited {
        /// Nodes that have registered.
        registered: usize,
        /// Nodes that must register.
        wanted: usize,
        /// Nodes that are missing.
        missing: usize,
        /// Nodes that were started and have not registered.
        started: Vec<NodeId>,
        /// Nodes that have registered and wait for an operator's approval.
        unapproved: Vec<NodeId>,
    },
    /// No genesis will be formed: the store was lost.
    ChainExists {
        /// Hash of the genesis document that exists.
        genesis: Hash,
    },
}

impl fmt::Display for GenesisWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodesAwaited {
                registered,
                wanted,
                missing,
                started,
                unapproved,
            } => {
                write!(
                    f,
                    "{registered} of {wanted} nodes have registered, waiting for {missing} more"
                )?;
                if !started.is_empty() {
                    write!(f, ": {}", names(started, ", "))?;
                }
                if unapproved.is_empty() {
                    return Ok(());
                }
                write!(
                    f,
                    "; {} may join, and may become a validator once approved: axolotl nodes approve {}",
                    names(unapproved, ", "),
                    names(unapproved, " ")
                )
            }
            Self::ChainExists { genesis } => write!(
                f,
                "no genesis will be formed: a chain with genesis {genesis} exists"
            ),
        }
    }
}

/// Returns what the genesis waits for; `None` once it is formed.
pub(crate) fn awaited(state: &KernelState) -> Option<GenesisWait> {
    if state.membership.chain().is_some() {
        return None;
    }
    if let Some(genesis) = state.membership.foreign() {
        return Some(GenesisWait::ChainExists { genesis });
    }
    let labels = state.fleet.managed().keys();
    let started = labels.filter(|label| state.nodes.node_run_by(label).is_none());
    Some(GenesisWait::NodesAwaited {
        registered: candidates(state).len(),
        wanted: state.genesis_size(),
        missing: waiting_for(state),
        started: started.cloned().collect(),
        unapproved: unapproved(state, |_| true),
    })
}

/// Returns the nodes that could become validators once an operator approved them.
pub(crate) fn unapproved(state: &KernelState, is_ready: impl Fn(&Node) -> bool) -> Vec<NodeId> {
    // An operator's approval gives no owned seat.
    if state.membership.ownership().is_some() || !state.founders.is_empty() {
        return Vec::new();
    }
    let waits = |node: &&Node| {
        let record = &node.record;
        !record.observer
            && record.superseded_by.is_none()
            && record.leaving.is_none()
            && record.standing == Standing::Undecided
            && !state
                .conduct
                .equivocations()
                .contains_key(&record.public_key)
            && !state.may_validate(record)
            && is_ready(node)
    };
    let nodes = state.nodes.all().values().filter(waits);
    nodes.map(|node| node.record.label.clone()).collect()
}
