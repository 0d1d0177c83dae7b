//! Model checks of the recovery protocol.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod charter;
mod failover;
mod lockout;
mod motions;
mod owners;
mod params;
mod pruning;
mod rebuild;
mod recovery;
mod restart;
mod restore;
mod signers;
mod theft;
mod veto;
