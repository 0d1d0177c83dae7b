//! Read-only judgements of the state, from which the planner, recoveries and views work.

pub(crate) mod access;
pub(crate) mod archives;
pub(crate) mod budget;
pub(crate) mod candidates;
pub(crate) mod cordon;
mod exits;
pub(crate) mod fences;
pub(crate) mod forming;
pub(crate) mod inhibitors;
pub(crate) mod observed_instances;
pub(crate) mod owners;
pub(crate) mod proposals;
pub(crate) mod refusals;
pub(crate) mod roster;
pub(crate) mod rule_changes;
pub(crate) mod seats;
pub(crate) mod snapshot;
