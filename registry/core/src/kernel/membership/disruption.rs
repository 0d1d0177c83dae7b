//! What an engine that moves nodes between machines may stop at once.
//!
//! A drain takes the quorum unless the engine knows how many validators must stay. The engine's budget is raised before
//! a record is signed that needs more of them, and lowered after one is in force that needs fewer; a node that loses its
//! seat no longer counts as a validator before the record that replaces it is signed.

use std::collections::BTreeSet;

use axolotl_common::{Epoch, Member, NodeId};

/// What the engine must know about the validators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// The epoch in force.
    pub epoch: Epoch,
    /// Validators that must stay available; 0: any may be stopped.
    pub min_available: usize,
    /// Instances whose nodes vote.
    pub validators: BTreeSet<NodeId>,
    /// Instances whose nodes have no seat, or lose it. What is in neither set stays as it is.
    pub others: BTreeSet<NodeId>,
}

/// The budget between the rules and the engine.
#[derive(Clone, Debug, Default)]
pub struct Disruption {
    /// The budget that the engine has; `None` when it takes none.
    applied: Option<Budget>,
    /// Members of a record that is signed as soon as the engine has its budget.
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

    pub(crate) fn hold(&mut self, members: &[Member]) {
        self.next = Some(members.to_vec());
    }

    /// Records that the engine has this budget; returns whether a record waited for it.
    pub(crate) fn apply(&mut self, budget: Budget) -> bool {
        self.applied = Some(budget);
        self.next.is_some()
    }

    /// Forgets the record that waited, since the plan does not ask for it any more.
    pub(crate) fn give_up(&mut self) {
        self.next = None;
    }
}
