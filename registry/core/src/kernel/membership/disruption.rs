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
pub struct Budget {
    /// The epoch in force.
    pub epoch: Epoch,
    /// Number of validators that must stay available. With 0, all of them may be stopped.
    pub min_available: usize,
    /// Instances whose nodes vote.
    pub validators: BTreeSet<NodeId>,
    /// Instances whose nodes have no seat, or are about to lose it. An instance that is in neither
    /// set keeps its previous classification.
    pub others: BTreeSet<NodeId>,
}

/// Tracks the budget that the runtime has applied, and the record that waits for a new budget.
#[derive(Clone, Debug, Default)]
pub struct Disruption {
    /// The budget that the runtime has applied; `None` if it has applied none.
    applied: Option<Budget>,
    /// Members of a record that will be signed once the runtime has applied a budget for them.
    next: Option<Vec<Member>>,
}

impl Disruption {
    pub(crate) fn applied(&self) -> Option<&Budget> {
        self.applied.as_ref()
    }

    /// Returns the members of the record that waits for its budget.
    pub(crate) fn held(&self) -> Option<&[Member]> {
        self.next.as_deref()
    }

    /// Records that a record with these members waits for its budget.
    pub(crate) fn hold(&mut self, members: &[Member]) {
        self.next = Some(members.to_vec());
    }

    /// Records that the runtime has applied `budget`. Returns whether a record is waiting.
    pub(crate) fn apply(&mut self, budget: Budget) -> bool {
        self.applied = Some(budget);
        self.next.is_some()
    }

    /// Forgets the waiting record, because it can be signed now or is no longer planned.
    pub(crate) fn give_up(&mut self) {
        self.next = None;
    }
}
