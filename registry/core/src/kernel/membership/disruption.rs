//! The disruption budget: how many validators must stay up while Kubernetes drains a machine.
//!
//! Without a budget, a drain could evict so many validators that the quorum is lost. The order of
//! the changes keeps the budget safe for both the old and the new validator set:
//!
//! - The budget is raised before a record is signed that needs more validators.
//! - It is lowered only after a record is in force that needs fewer.
//! - A node that loses its seat stops counting as a validator before that record is signed.

use std::collections::BTreeSet;

use axolotl_common::{Epoch, Member, NodeId};

/// What the runtime must know about the validators, to limit how many it evicts at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DisruptionBudget {
    /// The epoch in force.
    pub epoch: Epoch,
    /// Number of validators that must stay available. With 0, all of them may be stopped.
    pub min_available_validators: usize,
    /// Instances whose nodes vote.
    pub validators: BTreeSet<NodeId>,
    /// Instances whose nodes have no seat, or are about to lose it. An instance that is in neither
    /// set keeps its previous classification.
    pub non_validators: BTreeSet<NodeId>,
}

/// Tracks the budget that the runtime has applied, and the record that waits for a new budget.
#[derive(Clone, Debug, Default)]
pub struct DisruptionTracker {
    /// The budget that the runtime has applied; `None` if it has applied none.
    applied_budget: Option<DisruptionBudget>,
    /// Members of a record that will be signed once the runtime has applied a budget for them.
    members_awaiting_disruption_budget: Option<Vec<Member>>,
}

impl DisruptionTracker {
    pub(crate) fn applied_budget(&self) -> Option<&DisruptionBudget> {
        self.applied_budget.as_ref()
    }

    /// Returns the members of the record that waits for its budget.
    pub(crate) fn waiting_members(&self) -> Option<&[Member]> {
        self.members_awaiting_disruption_budget.as_deref()
    }

    /// Records that a record with these members waits for its budget.
    pub(crate) fn set_waiting_members(&mut self, members: &[Member]) {
        self.members_awaiting_disruption_budget = Some(members.to_vec());
    }

    /// Records that the runtime has applied `budget`. Returns whether a record is waiting.
    pub(crate) fn on_budget_applied(&mut self, budget: DisruptionBudget) -> bool {
        self.applied_budget = Some(budget);
        self.members_awaiting_disruption_budget.is_some()
    }

    /// Forgets the waiting record, because it can be signed now or is no longer planned.
    pub(crate) fn clear_waiting_members(&mut self) {
        self.members_awaiting_disruption_budget = None;
    }
}
