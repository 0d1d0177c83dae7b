//! One address for the clients of a chain: a JSON-RPC proxy that knows which nodes there are.
//!
//! Purpose: a wallet or program keeps one URL while nodes fail and are replaced, and notices
//! nothing.
//!
//! ```text
//! process, http, websocket, watch           entry points; `watch` follows registry and nodes
//! embedded                                  the entry point inside a follower
//! gateway                                   dispatches each call
//! admission, shedder, ticket                sheds transactions under overload
//! submit, batch, receipts, nonce_cache      sends and their receipts
//! finality                                  holds a send back until it is final, on request
//! dev, source, blocks, pending              signer, and the sources of `axolotl_jsonrpc`
//! history                                   blocks below the origin, from a node of the old chain
//! lookups, floor                            errors in place of `null` while history is missing
//! freshness                                 tells operators and clients when no node is current
//! certifier, certified                      verifies the certificate of the newest block
//! relay                                     routing and failover
//! client, outbox, merging                   requests to one node; concurrent sends, or cheap reads, share one
//! local                                     calls to the follower in the same process
//! feed                                      a response that stays open, in place of polls
//! nodes, sent, pin                          what is known of nodes, transactions and chain
//! ```
//!
//! Guarantees:
//! - A read that a node does not answer is repeated at another one. A body that is a plain read is
//!   passed on as it is, and so is its answer, which is never held whole.
//! - A call that a node refuses because it lacks old blocks or state is tried at the other nodes,
//!   and fails only if none can answer.
//! - A hash that may be in blocks which the chain keeps, and no answering node has, gets an error
//!   and never `null`.
//! - No client sees the head go back: each read names the newest head that this gateway has shown,
//!   and a node answers when it has reached it ([`axolotl_common::head_mark`]).
//! - No client is answered from below the newest block whose certificate the gateway has verified,
//!   unless the chain has provably continued without that block.
//! - Transactions of one account, and reads that depend on them, go to one node. A refusal is
//!   passed on, unless the gateway's own retry caused it. When an account moves to another node,
//!   its recent transactions are sent there first.
//! - Only nodes of one chain are called: the first that the gateway saw.
//! - A subscription to blocks or logs reports each of them once and in order, whichever nodes fail
//!   meanwhile. A subscription to pending transactions may miss some then.
//! - Filters outlive their node: the gateway keeps how far a client has read, and reads logs and
//!   blocks itself. Only a filter for pending transactions may miss some when its node fails.
//!
//! Gateways share no state, so several may run behind one address. The head that a client has seen
//! travels with its requests, as a header or cookie.

mod admission;
mod batch;
mod blocks;
mod call;
mod certified;
mod certifier;
mod client;
mod config;
mod dev;
mod embedded;
mod feed;
mod finality;
mod floor;
mod freshness;
#[doc(hidden)]
pub mod fuzzing;
mod gateway;
mod history;
mod http;
mod local;
mod lookups;
mod merging;
mod metrics;
mod nodes;
mod nonce_cache;
mod outbox;
mod pending;
mod pin;
mod process;
mod receipts;
mod relay;
mod reply;
mod roster;
mod sent;
mod shedder;
mod signable;
mod source;
mod submit;
#[cfg(test)]
mod tests;
mod ticket;
mod typed_data;
mod warning_log;
mod warnings;
mod watch;
mod websocket;

pub use axolotl_service::old_node::OldEndpoint;
pub use config::{DevAccountsMode, GatewayArgs, GatewayConfig, HistoryUrl, MAX_RECEIPT_DELAY};
pub use embedded::{EmbeddedConfig, EmbeddedGateway, EmbeddedRequest};
pub use history::OldEndpoints;
pub use local::LocalNode;
pub use metrics::{EmbeddedMetrics, declared_metrics};
pub use process::run;
