//! `axolotl registry serve`: declares the settings, and assembles and runs a registry or a replica.
//!
//! Only this package depends on the container runtimes, whose unoptimised generic code it reuses
//! (docs/decisions/0030-build-profiles.md). Work for each request or heartbeat belongs in [`axolotl_registry`].

pub mod adopt;
pub mod app;
pub mod archiver;
mod cluster_backup;
mod cluster_duties;
pub mod config;
pub mod docker_filter;
pub mod process;
mod replica;
pub mod restored_from;

pub use axolotl_registry_kubernetes::destroy_key;
