//! The registry introduces nodes to one another, watches them, and starts processes.
//!
//! The registry is needed to join and to heal, never to order transactions: without it, running nodes
//! continue.
//!
//! # How data passes through
//! ```text
//! HTTP ──> http ──┐                       ┌──> core (pure: decides, returns effects and an answer)
//!                 ├──> service (one lock) ┼──> store (sled or etcd; synced before anything is visible)
//! runtime ──> reconciler                  └──> events, control streams
//!   ^             │
//!   └─────────────┘
//! ```
//! [`axolotl_registry_core`] decides everything, without clock, input or output. [`service::Registry`] owns
//! the core and the store: it passes inputs to the core and performs the effects in order. [`http`] turns
//! requests into inputs. [`reconciler`] observes the [`runtime`], asks for a plan, and has the runtime carry
//! it out. An action is durable before it is performed, so that a registry killed at any instruction leaves
//! neither orphans nor duplicates.
//!
//! # Guarantees
//! - There is one genesis: it is written once, and synced before anyone sees it.
//! - A registration that was answered with 200 survives a kill.
//! - The number of a label is never used twice, and the numbers of directives and events only grow.

pub mod alerts;
pub mod authority;
pub mod backup;
pub mod ca;
pub mod duties;
pub mod etcd;
pub mod http;
pub mod join_token;
mod local_lease;
pub mod metrics;
pub mod openapi;
pub mod reconciler;
pub mod replica;
pub mod runtime;
pub mod service;
pub mod signing;
pub mod store;
mod traces;
