//! `axolotl registry`: reads the settings, assembles and runs a registry, and has the operator's commands.
//!
//! Only this package depends on the container runtimes, whose unoptimised generic code it reuses
//! (docs/decisions/0030-build-profiles.md). Work for each request or heartbeat belongs in [`axolotl_registry`].

pub mod adopt;
pub mod app;
pub mod backup;
mod cluster_backup;
mod cluster_duties;
pub mod config;
pub mod docker_filter;
mod operator;
pub mod process;
mod replica;
mod store_commands;
