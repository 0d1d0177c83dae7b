//! Performs the effects of consensus, fetches missing blocks, and distributes transactions.
//!
//! | Module | Runs on | Owns |
//! |---|---|---|
//! | [`engine`] | threads `engine` and `worker` | consensus driver and its log; the chain's writer |
//! | [`sync`] | one task | requests for blocks and state |
//! | [`transactions`] | two tasks | gossip of transactions |
//!
//! All channels are bounded. The capacity of each is a constant in its module, whose documentation
//! says what happens when the channel is full.

pub mod engine;
mod inbox_budget;
pub mod sync;
pub mod transactions;
