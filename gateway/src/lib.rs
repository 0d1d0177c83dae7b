//! One address for the clients of a chain: a JSON-RPC proxy that knows which nodes there are.
//!
//! Purpose: a wallet or program keeps one URL while nodes fail and are replaced, and notices nothing.
//!
//! ```text
//! client ─▶ http, websocket ─▶ call (what is it?) ─▶ relay ─▶ a node
//!                  ▲             │ accounts of a development chain ─▶ dev
//!                  │             └ filters ─▶ filters, subscriptions
//!                  └ feed, pending: new blocks, logs and transactions
//!                                                 watch: registry and nodes, every half second ─▶ nodes
//! ```
//!
//! Guarantees:
//! - A read that a node does not answer is repeated at another one. A body that is a plain read is passed on as it is,
//!   and so is its answer, which is never held whole.
//! - What a node refuses because it lacks old blocks is asked of the others, and refused only if none can answer.
//! - No client sees the head go back: each read names the newest head that this gateway has shown, and a node answers
//!   when it has reached it ([`axolotl_common::head_mark`]).
//! - Transactions of one account, and questions for its next nonce, go to one node. One that was sent twice because an
//!   answer was lost is a success when a node knows its hash. What a failed node accepted within the last seconds is
//!   handed to another one before any further nonce is given.
//! - A subscription to blocks or logs reports each of them once and in order, whichever nodes fail meanwhile. One to pending
//!   transactions may miss some then.
//! - Filters outlive their node: the gateway keeps how far a client has read, and reads logs and blocks itself. Only a
//!   filter for pending transactions may miss some when its node fails.
//!
//! The gateway keeps no state that a second one would need: several may stand behind one address, where the head that a
//! client has seen travels with it, as a header or cookie.

mod call;
mod config;
mod dev;
mod feed;
mod filters;
#[doc(hidden)]
pub mod fuzzing;
mod gateway;
mod http;
mod metrics;
mod nodes;
mod pending;
mod process;
mod relay;
mod reply;
mod sent;
mod subscriptions;
#[cfg(test)]
mod tests;
mod typed_data;
mod wanted;
mod watch;
mod websocket;

pub use config::{DevAccounts, GatewayArgs};
pub use metrics::declared_metrics;
pub use process::run;
