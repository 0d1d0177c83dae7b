//! One member of a consortium, whose nodes were started by hand. It has no token of the registry,
//! and nobody restarts a node that runs.
//!
//! | module | tests |
//! |---|---|
//! | `spares` | what counts as a spare can take a seat, and a full disk is named |
//! | `status` | `status`, `doctor` and the manual's line for cron, for a member and a follower |
//! | `motions` | votes of the owners while validators change |
//! | `silence` | members that vanish, and a registry that moves |
//! | `alerts` | real Prometheus with the supplied rules: one failure, one alert |
//!
//! If `OTHER_RELEASE` names a program, the registry, the other members and the first spare run that.

mod alerts;
mod consortium;
mod motions;
mod owners;
mod prometheus;
mod silence;
mod spares;
mod status;
