//! The kernel: everything that safety rests on. It imports no feature, and only it can have a record signed; `tidy` checks both.
//!
//! | Question | Module |
//! |---|---|
//! | When has a silent node failed? | `nodes::liveness`, after the timeouts in [`crate::types::timings`] |
//! | When does a validator lose its seat? | `observe::seats`, then [`planner`] |
//! | What may be done right now? | [`planner::permits`], `observe::fences` |
//! | How is a lost quorum recovered? | [`recovery`] |
//! | Who is an old copy? | [`frontier`] |
//! | What signs records? | `handlers::{records, healing, proposals, registrar}`, through [`settings`] |
//! | What do features ask of the planner? | `feature_requests` |
//!
//! A module imports only those that follow it here: `handlers` change the state for an input; `discovery` answers nodes; `observe`
//! derives the inputs of [`planner`] and [`recovery`]; [`state`] holds the parts, each with private fields.

pub(crate) mod discovery;
pub mod failover;
pub(crate) mod feature_requests;
pub mod fleet;
pub mod frontier;
pub(crate) mod frontier_sources;
pub(crate) mod handlers;
pub mod membership;
pub mod nodes;
pub(crate) mod observe;
pub mod planner;
pub(crate) mod progress;
pub mod recovery;
pub(crate) mod refused_validators;
pub mod settings;
pub(crate) mod signatures;
pub mod state;
