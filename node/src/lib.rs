//! The Axolotl node: communicates with the registry, and assembles the packages below `node/`.
//!
//! | module | task or thread | owns |
//! |---|---|---|
//! | [`app`] | main | assembles the others |
//! | `axolotl_network` | one task | the swarm |
//! | `axolotl_engine` | threads `engine` and `worker`, and three tasks | consensus, sync, gossip of transactions |
//! | `axolotl_txpool`, `axolotl_chain` | none: handles with locks | pool; logs and state |
//! | `axolotl_rpc`, [`admin`] | threads `json-rpc` and `http`, one task per connection | filters of clients |
//! | [`registry_link`] | tasks of `app` | calls to the registry, its directives |
//! | `follow` | on a follower, one task for each upstream | which upstream brings the blocks |
//! | `health` | none: runs for each reader | the node's conditions, and its view of the chain |
//! | `prune`, `scrub` | one task each | pruning of old blocks, detection of damaged ones |
//! | `vote_paths` | one task | whether votes arrive between the validators |
//! | `traces` | one task, if enabled | spans on their way to a collector |
//!
//! All channels are bounded; their constants are defined beside them, and document what happens
//! when they are full.

pub mod admin;
pub mod app;
mod backfill;
mod branch;
mod catch_up;
pub mod config;
mod follow;
#[doc(hidden)]
pub mod fuzzing;
mod hang;
mod health;
mod history;
pub mod metrics;
pub(crate) mod node;
mod pool_sync;
pub mod process;
mod progress;
mod prune;
pub mod registry_link;
mod release;
mod repair;
mod resources;
mod scrub;
mod tasks;
mod ticks;
mod traces;
mod vote_paths;
