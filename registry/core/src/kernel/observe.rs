//! Derives from the kernel's state what the planner, recoveries and views need to know, such as the
//! condition of each validator. Nothing here changes the state. [`snapshot`] assembles the parts.

pub(crate) mod access;
pub(crate) mod archives;
pub(crate) mod budget;
pub(crate) mod candidates;
pub(crate) mod cordon;
mod exits;
pub(crate) mod fences;
pub(crate) mod forming;
pub(crate) mod hand_started;
pub(crate) mod inhibitors;
pub(crate) mod observed_instances;
pub(crate) mod owners;
pub(crate) mod proposals;
pub(crate) mod refusals;
pub(crate) mod roster;
pub(crate) mod rule_changes;
pub(crate) mod seats;
pub(crate) mod snapshot;
