//! Runtimes: what starts and stops nodes. The one for Kubernetes is a package of its own.

mod disk;
mod docker;
mod fake;
mod marker;
mod none;
mod ports;
mod process;
mod program;

pub use axolotl_registry_core::instance::{
    Capabilities, Change, Crash, Exit, Found, Instance, Machine, Origin, SpawnSpec,
};
pub use axolotl_registry_runtime::{
    Attempt, CHANGE_QUEUE, KEY_FILE, NodeFile, Runtime, RuntimeError, RuntimeFault, change_queue,
};
use axolotl_registry_runtime::{crash_of, node_settings, settings_digest};
pub(crate) use docker::NETWORK_LABEL;
pub use docker::{DockerEngines, DockerOptions, DockerRuntime};
pub use fake::FakeRuntime;
pub use none::NoRuntime;
pub use ports::PortBases;
pub use process::{ProcessLimits, ProcessOptions, ProcessRuntime};
