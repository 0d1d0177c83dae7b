//! Performs what consensus decides, fetches blocks, and passes transactions on.
//!
//! | module | task or thread | owns |
//! |---|---|---|
//! | [`engine`] | threads `engine` and `worker` | consensus driver and its log; the chain's writer |
//! | [`sync`] | one task | requests for blocks |
//! | [`transactions`] | two tasks | gossip of transactions |
//!
//! All channels are bounded; their constants are defined beside them, and document what happens
//! when they are full.

pub mod engine;
mod inbox_budget;
pub mod sync;
/// A small chain for tests, shared with those of `axolotl-chain`.
#[cfg(test)]
#[path = "../../chain/src/tests/support/mod.rs"]
mod test_chain;
pub mod transactions;
