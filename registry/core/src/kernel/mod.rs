//! The kernel: all of the registry's logic that safety rests on. It imports no feature, and it is
//! the only code that can have an epoch record signed. `tidy` checks both rules.
//!
//! | Question | Module |
//! |---|---|
//! | When has a silent node failed? | `nodes::liveness`, after the timeouts in [`crate::types::timings`] |
//! | When does a validator lose its seat? | `observe::seats`, then [`planner`] |
//! | Which label does a node have? | `handlers::{registration, labels}` |
//! | What may be done right now? | [`planner::permits`], `observe::fences` |
//! | How is a lost quorum recovered? | [`recovery`] |
//! | Is a node or a site an outdated copy of the chain? | [`frontier`] |
//! | What signs records? | `handlers::{records, healing, proposals, registrar}`, through [`settings`] |
//! | What do features ask of the planner? | `feature_requests` |
//!
//! The modules form layers, and each imports only from those listed after it:
//!
//! 1. `handlers` change the state in response to an input.
//! 2. `discovery` builds the answers to nodes.
//! 3. `observe` derives the inputs of [`planner`] and [`recovery`].
//! 4. [`state`] holds the parts of the state, each of which has private fields.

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
