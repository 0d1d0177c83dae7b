//! The archive with real chains in a directory, and a simulation of its catalog.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod damage;
mod fixture;
mod old_history;
mod packs;
mod scrubbing;
mod simulation;
mod writing;
