//! How many more validators may fail before no block is decided.

use axolotl_common::{
    NodeId,
    registry_api::{NodeStatus, Role, StatusResponse},
};
use serde::Serialize;

/// How many validators of the current epoch vote, as far as the registry knows, and how many must.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct QuorumMargin {
    /// The number of validators in the epoch.
    #[serde(rename = "validators")]
    pub validator_count: usize,
    /// The number of validators that report in time and whose votes arrive.
    #[serde(rename = "voting")]
    pub voting_validator_count: usize,
    /// The number of votes that decide a block.
    #[serde(rename = "quorum")]
    pub quorum_size: usize,
}

impl QuorumMargin {
    /// Returns the margin; `None` before the genesis is formed.
    pub fn of(status: &StatusResponse) -> Option<Self> {
        status.chain_id?;

        let is_validator = |node: &&NodeStatus| node.role == Role::Validator;
        let validators = status.nodes.values().filter(is_validator);
        let voting = validators
            .clone()
            .filter(|node| node.is_healthy && node.voting_fault.is_none());
        Some(Self {
            validator_count: validators.clone().count(),
            voting_validator_count: voting.count(),
            quorum_size: status.quorum,
        })
    }

    /// Returns whether blocks can be decided.
    pub fn has_quorum(&self) -> bool {
        self.voting_validator_count >= self.quorum_size
    }

    /// Returns whether the next failure halts a chain that has enough validators to tolerate one.
    pub fn is_used_up(&self) -> bool {
        self.voting_validator_count == self.quorum_size && self.validator_count > self.quorum_size
    }
}

/// Returns the nodes that are out of service because their zone is under maintenance.
pub fn planned_absences(status: &StatusResponse) -> impl Iterator<Item = &NodeStatus> {
    status.nodes.values().filter(move |node| {
        status.is_under_maintenance(&node.id) && (!node.is_healthy || node.voting_fault.is_some())
    })
}

/// Returns whether at least the target number of nodes are healthy or `is_excused`. Spares and
/// observers do not count.
pub fn has_target_nodes(status: &StatusResponse, is_excused: impl Fn(&NodeId) -> bool) -> bool {
    let present_nodes = status
        .nodes
        .values()
        .filter(|node| node.is_healthy || is_excused(&node.id));
    let count_with_role = |roles: &[Role]| {
        present_nodes
            .clone()
            .filter(|node| roles.contains(&node.role))
            .count()
    };

    let validators = count_with_role(&[Role::Validator]);
    let candidates = count_with_role(&[Role::Learner, Role::Standby]);
    validators + candidates.saturating_sub(status.spares.desired_count) >= status.target_validators
}

#[cfg(test)]
mod tests {
    use super::QuorumMargin;

    #[test]
    fn the_fault_tolerance_margin_is_used_up_when_failures_leave_exactly_a_quorum() {
        let table = [
            ((4, 4, 3), true, false),
            ((4, 3, 3), true, true),
            ((4, 2, 3), false, false),
            // Three validators never tolerate a failure: nothing is used up.
            ((3, 3, 3), true, false),
            ((7, 5, 5), true, true),
        ];
        for ((validators, voting, quorum), has_quorum, is_used_up) in table {
            let margin = QuorumMargin {
                validator_count: validators,
                voting_validator_count: voting,
                quorum_size: quorum,
            };
            let found = (margin.has_quorum(), margin.is_used_up());
            assert_eq!(found, (has_quorum, is_used_up), "{margin:?}");
        }
    }
}
