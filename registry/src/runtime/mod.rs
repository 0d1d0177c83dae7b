//! Runtimes, which start and stop nodes. The Docker and Kubernetes runtimes are separate packages.

mod fake;
mod marker;
mod none;
mod ports;
mod process;
mod program;

pub use axolotl_registry_core::instance::{
    CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance, Machine,
    RuntimeCapabilities, RuntimeChange, SpawnSpec,
};
pub use axolotl_registry_runtime::{
    BlockReaderSpec, CHANGE_QUEUE, KEY_FILE, NodeFile, Runtime, RuntimeError, RuntimeFault,
    RuntimeOperation, change_queue,
};
use axolotl_registry_runtime::{crash_of, disk, node_settings, settings_digest};
pub use fake::FakeRuntime;
pub use none::NoRuntime;
pub use ports::PortBases;
pub use process::{ProcessHandle, ProcessLimits, ProcessOptions, ProcessRuntime};
