//! Read-only judgements of the state, from which the planner, recoveries and views work.

pub(crate) mod access;
pub(crate) mod archives;
mod brakes;
pub(crate) mod budget;
pub(crate) mod candidates;
pub(crate) mod deployment;
mod exits;
pub(crate) mod expiry;
pub(crate) mod fences;
pub(crate) mod forming;
pub(crate) mod full_copies;
pub(crate) mod handover;
pub(crate) mod history;
pub(crate) mod load;
pub(crate) mod maintenance;
pub(crate) mod owners;
pub(crate) mod places;
pub(crate) mod proposals;
pub(crate) mod refusals;
pub(crate) mod reservation;
pub(crate) mod rollout;
pub(crate) mod roster;
pub(crate) mod rule_changes;
pub(crate) mod seats;
pub(crate) mod snapshot;
pub(crate) mod spares;
pub(crate) mod volumes;

#[cfg(test)]
mod tests;
