//! Chooses the validators of the genesis, and reports what it waits for until it can be formed.

use std::fmt;

use axolotl_common::{Hash, Member, NodeId};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::fences;
use crate::{
    kernel::{nodes::Node, state::KernelState},
    types::{node::NodeRecord, rights::SeatApproval, text::join_labels},
};

/// Returns the nodes that may become validators of the genesis. A node that registered as the
/// leader comes first, and the others follow by number.
pub(crate) fn genesis_candidates(state: &KernelState) -> Vec<&NodeRecord> {
    let is_eligible = |record: &&NodeRecord| {
        // If the genesis template names the owners' validators, no other node qualifies.
        let fits_template = state.genesis_validator_keys.is_empty()
            || state.genesis_validator_keys.contains(&record.public_key);
        !record.is_observer
            && record.superseded_by.is_none()
            && state.may_validate(record)
            && fits_template
    };

    let mut records: Vec<&NodeRecord> = state
        .nodes
        .all()
        .values()
        .map(|node| &node.record)
        .filter(is_eligible)
        .collect();
    records.sort_by_key(|record| (!record.requested_first_genesis_seat, record.node_number));
    records
}

/// Returns the validators of the genesis once enough nodes have registered. Returns `None` if the
/// genesis is already formed, or must not be formed.
pub(crate) fn genesis_validators(state: &KernelState) -> Option<Vec<Member>> {
    if !fences::may_form(state) {
        return None;
    }

    let records = genesis_candidates(state);
    let genesis_size = state.genesis_size();
    if records.len() < genesis_size {
        return None;
    }

    let members = records.iter().take(genesis_size).map(|record| Member {
        node_id: record.label.clone(),
        public_key: record.public_key,
        volume_id: record.volume_id,
    });
    Some(members.collect())
}

/// Returns how many more nodes must register before the genesis can be formed.
pub(crate) fn missing_node_count(state: &KernelState) -> usize {
    if state.membership.chain().is_some() {
        return 0;
    }
    let registered = genesis_candidates(state).len();
    state.genesis_size().saturating_sub(registered)
}

/// Why there is no genesis yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum GenesisWaitReason {
    /// Nodes have not registered yet.
    NodesAwaited {
        /// Nodes that have registered.
        registered: usize,
        /// Nodes that must register.
        #[serde(rename = "wanted")]
        required_nodes: usize,
        /// Nodes that are missing.
        missing: usize,
        /// Nodes that were started and have not registered.
        #[serde(rename = "started")]
        started_unregistered_nodes: Vec<NodeId>,
        /// Nodes that have registered and wait for an operator's approval.
        unapproved: Vec<NodeId>,
    },
    /// No genesis will be formed: the store was lost.
    ChainExists {
        /// Hash of the genesis document that exists.
        genesis: Hash,
    },
}

impl fmt::Display for GenesisWaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodesAwaited {
                registered,
                required_nodes: wanted,
                missing,
                started_unregistered_nodes: started,
                unapproved,
            } => {
                write!(
                    f,
                    "{registered} of {wanted} nodes have registered, waiting for {missing} more"
                )?;

                if !started.is_empty() {
                    write!(f, ": {}", join_labels(started, ", "))?;
                }

                if unapproved.is_empty() {
                    return Ok(());
                }
                write!(
                    f,
                    "; {} may join, and may become a validator once approved: axolotl nodes approve {}",
                    join_labels(unapproved, ", "),
                    join_labels(unapproved, " ")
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
pub(crate) fn genesis_wait(state: &KernelState) -> Option<GenesisWaitReason> {
    if state.membership.chain().is_some() {
        return None;
    }
    if let Some(genesis) = state.membership.foreign_genesis() {
        return Some(GenesisWaitReason::ChainExists { genesis });
    }

    let unregistered_instances = state
        .managed_nodes
        .managed()
        .keys()
        .filter(|label| state.nodes.node_run_by(label).is_none())
        .cloned()
        .collect();
    Some(GenesisWaitReason::NodesAwaited {
        registered: genesis_candidates(state).len(),
        required_nodes: state.genesis_size(),
        missing: missing_node_count(state),
        started_unregistered_nodes: unregistered_instances,
        unapproved: unapproved_nodes(state, |_| true),
    })
}

/// Returns the nodes that satisfy `is_ready`, and lack only an operator's approval to become
/// validators.
pub(crate) fn unapproved_nodes(
    state: &KernelState,
    is_ready: impl Fn(&Node) -> bool,
) -> Vec<NodeId> {
    // Where seats have owners, an operator's approval cannot give a node a seat.
    let has_owners =
        state.membership.ownership().is_some() || !state.genesis_validator_keys.is_empty();
    if has_owners {
        return Vec::new();
    }

    let awaits_approval = |record: &NodeRecord| {
        let has_equivocated = state
            .validator_conduct
            .equivocations()
            .contains_key(&record.public_key);
        let is_otherwise_eligible = !record.is_observer
            && record.superseded_by.is_none()
            && record.requested_departure.is_none()
            && !has_equivocated;
        is_otherwise_eligible
            && record.seat_approval == SeatApproval::Undecided
            && !state.may_validate(record)
    };
    state
        .nodes
        .all()
        .values()
        .filter(|node| awaits_approval(&node.record) && is_ready(node))
        .map(|node| node.record.label.clone())
        .collect()
}
