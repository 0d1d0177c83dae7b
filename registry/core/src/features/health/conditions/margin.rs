//! How many more validators may fail before no block is decided.

use axolotl_common::{
    NodeId,
    registry_api::{NodeStatus, Role, StatusResponse},
};
use serde::Serialize;

/// Validators of the epoch in force, as the registry hears them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct QuorumMargin {
    /// Validators of the epoch.
    pub validators: usize,
    /// Those that report in time and whose votes arrive.
    pub voting: usize,
    /// Votes that decide a block.
    pub quorum: usize,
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
            validators: validators.clone().count(),
            voting: voting.count(),
            quorum: status.quorum,
        })
    }

    /// Whether blocks can be decided.
    pub fn has_quorum(&self) -> bool {
        self.voting >= self.quorum
    }

    /// Whether the next failure stops the chain, although the chain is made to bear one.
    pub fn is_used_up(&self) -> bool {
        self.voting == self.quorum && self.validators > self.quorum
    }
}

/// Returns the nodes that are out of service because their zone is under maintenance.
pub fn planned_absences(status: &StatusResponse) -> impl Iterator<Item = &NodeStatus> {
    status.nodes.values().filter(move |node| {
        status.is_under_maintenance(&node.id) && (!node.is_healthy || node.voting_fault.is_some())
    })
}

/// Whether as many nodes as the target are healthy or `is_excused`, not counting spares and observers.
pub fn has_target_nodes(status: &StatusResponse, is_excused: impl Fn(&NodeId) -> bool) -> bool {
    let present = status
        .nodes
        .values()
        .filter(|node| node.is_healthy || is_excused(&node.id));
    let with = |roles: &[Role]| {
        present
            .clone()
            .filter(|node| roles.contains(&node.role))
            .count()
    };
    with(&[Role::Validator])
        + with(&[Role::Learner, Role::Standby]).saturating_sub(status.spares.desired_count)
        >= status.target_nodes
}

#[cfg(test)]
mod tests {
    use super::QuorumMargin;

    #[test]
    fn a_margin_is_used_up_before_the_quorum_is_lost() {
        let table = [
            ((4, 4, 3), true, false),
            ((4, 3, 3), true, true),
            ((4, 2, 3), false, false),
            // Three validators never bear a failure: nothing is used up.
            ((3, 3, 3), true, false),
            ((7, 5, 5), true, true),
        ];
        for ((validators, voting, quorum), has_quorum, is_used_up) in table {
            let margin = QuorumMargin {
                validators,
                voting,
                quorum,
            };
            let found = (margin.has_quorum(), margin.is_used_up());
            assert_eq!(found, (has_quorum, is_used_up), "{margin:?}");
        }
    }
}
