//! The types that the core and a runtime exchange: instances, commands and reported changes.
//!
//! An *instance* is a process, container or pod that runs a node. Each start of a managed node has
//! the next *generation* number. The runtime identifies an instance by an opaque *token*.

use std::fmt;

use axolotl_common::{
    NodeId, Zone,
    registry_api::{Notice, RuntimeInfo},
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::reason::{DeliberateStop, RemovalReason};
use crate::Now;

/// What created an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceOrigin {
    /// A registry created the instance, and so may remove it with its data.
    #[default]
    Registry,
    /// Another tool, such as Docker Compose, created the instance. The registry watches and
    /// restarts it, but never removes it.
    #[serde(rename = "Given")]
    External,
}

/// One of several machines on which a runtime runs nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Machine {
    /// The name or address by which the runtime finds the machine.
    pub name: String,
    /// Zone, if it is known.
    pub zone: Option<Zone>,
}

/// A process or container that runs a node, with all that is needed to find and stop it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub node: NodeId,
    /// Number of this start of the node.
    #[serde(rename = "generation")]
    pub spawn_attempt: u64,
    /// Description for people.
    #[serde(rename = "info")]
    pub runtime_info: RuntimeInfo,
    /// Identifies the instance to its runtime. All other code only compares tokens for equality.
    #[serde(rename = "token")]
    pub runtime_handle: String,
    /// JSON-RPC URL of the node as the host reaches it, where the runtime knows it.
    #[serde(default)]
    pub public_rpc_url: Option<String>,
    /// The machine, where the runtime uses several.
    #[serde(default)]
    pub machine: Option<Machine>,
}

/// The stored part of a managed node, which the registry starts and stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredManagedNode {
    /// The label under which the runtime runs the node.
    pub label: NodeId,
    /// The number in that label.
    #[serde(rename = "number")]
    pub node_number: u64,
    /// Whether the node is to be the first validator in the genesis.
    #[serde(rename = "leader")]
    pub is_first_genesis_validator: bool,
    /// Whether the registry started the node as an observer.
    #[serde(rename = "observer", default)]
    pub is_observer: bool,
    /// Whether the node is started as an archive node, because it replaces one.
    #[serde(rename = "archive", default)]
    pub is_archive_node: bool,
    /// What created the node.
    #[serde(rename = "origin", default)]
    pub created_by: InstanceOrigin,
    /// The number of attempts to start the node. It is stored before each attempt.
    #[serde(rename = "generation")]
    pub spawn_attempts: u64,
    /// Set if the node was stopped on purpose. The registry then does not restart it.
    #[serde(rename = "stopped")]
    pub deliberate_stop: Option<DeliberateStop>,
    /// Set, with the reason, if the node is being removed. It is stored before the removal starts.
    #[serde(rename = "removing", default)]
    pub removal_reason: Option<RemovalReason>,
    /// The running instance, or the last one.
    pub instance: Option<Instance>,
    /// The release with which the node was last started, stored before each start. `None` means the
    /// release in the registry's settings.
    #[serde(rename = "release", default)]
    pub last_started_release: Option<String>,
    /// The token of an instance that a registry has decided to stop, stored before the runtime is
    /// called. A replica that was paused may make that call long after another has replaced it, and
    /// the resulting exit must not be mistaken for a manual stop.
    #[serde(
        rename = "stop_ordered",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub stop_ordered_instance_handle: Option<String>,
}

impl StoredManagedNode {
    /// Returns the record of a node that was never started.
    pub fn new(number: u64, origin: InstanceOrigin) -> Self {
        Self {
            label: NodeId::numbered(number),
            node_number: number,
            is_first_genesis_validator: false,
            is_observer: false,
            is_archive_node: false,
            created_by: origin,
            spawn_attempts: 0,
            deliberate_stop: None,
            removal_reason: None,
            instance: None,
            last_started_release: None,
            stop_ordered_instance_handle: None,
        }
    }

    /// Returns whether a stop was ordered for the instance on record.
    pub(crate) fn awaits_stop(&self) -> bool {
        self.instance.as_ref().is_some_and(|instance| {
            self.stop_ordered_instance_handle.as_ref() == Some(&instance.runtime_handle)
        })
    }

    /// Returns the generation for the next start of the node: a count of the attempts to start it.
    pub(crate) fn next_generation(&self) -> u64 {
        // If the store was restored, the instance may have a later generation than this record.
        let instance_generation = self
            .instance
            .as_ref()
            .map_or(0, |instance| instance.spawn_attempt);
        self.spawn_attempts.max(instance_generation) + 1
    }
}

/// Why an instance ended although nobody stopped it, or why it never ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum CrashCause {
    /// The process ended by itself with an error code.
    ExitCode {
        /// The code, not 0.
        status: i32,
    },
    /// A signal killed the process.
    Signal {
        /// Number of the signal.
        signal: i32,
    },
    /// The instance exceeded its memory limit.
    OutOfMemory,
    /// The process ended, and its exit status is unknown.
    #[serde(rename = "unseen")]
    #[strum(serialize = "unseen")]
    ExitStatusUnknown,
    /// The instance no longer exists in the runtime.
    Gone,
    /// The orchestrator ended the instance in order to run it elsewhere: its pod was deleted, or
    /// its machine was drained.
    Evicted,
    /// The instance was created, and never started.
    NeverStarted,
    /// The instance ended while no registry was watching it.
    #[serde(rename = "while_away")]
    #[strum(serialize = "while_away")]
    ExitedUnmonitored {
        /// The container engine's status text, such as `Exited (137) 2 minutes ago`.
        status: String,
    },
    /// The runtime could not start the instance.
    StartFailed {
        /// The runtime's reason.
        fault: Notice,
    },
}

impl CrashCause {
    /// Returns whether the node exited because its disk is full. A node then exits with code 28
    /// (`ENOSPC`), which most runtimes report as the fault `disk_full`.
    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            Self::StartFailed { fault } => fault.code == "disk_full",
            other => *other == Self::ExitCode { status: 28 },
        }
    }
}

impl fmt::Display for CrashCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ExitCode { status } => write!(f, "exit code {status}"),
            Self::Signal { signal } => write!(f, "killed by signal {signal}"),
            Self::OutOfMemory => f.write_str("out of memory: limit exceeded"),
            Self::ExitStatusUnknown => f.write_str("exit status unknown"),
            Self::Gone => f.write_str("disappeared, exit status unknown"),
            Self::Evicted => f.write_str("its pod was deleted, or its machine was drained"),
            Self::NeverStarted => f.write_str("its container was never started"),
            Self::ExitedUnmonitored { status } => write!(f, "exited while unmonitored: {status}"),
            Self::StartFailed { fault } => fault.fmt(f),
        }
    }
}

/// Why an instance no longer runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstanceEndCause {
    /// A person stopped the instance.
    Stopped(DeliberateStop),
    /// The registry stopped the instance.
    ByRegistry,
    /// The instance crashed, or could not be started.
    Crash(CrashCause),
}

/// The end of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceEnd {
    /// How the instance ended.
    pub cause: InstanceEndCause,
    /// When the end was observed.
    pub observed_at: Now,
}

/// What a runtime can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuntimeCapabilities {
    /// Whether the runtime starts and stops nodes. If not, operators or other tools do.
    pub starts_nodes: bool,
    /// Whether the runtime also creates the nodes of the genesis. If not, another tool does, such
    /// as Docker Compose.
    pub creates_genesis_nodes: bool,
}

/// The specification of an instance that the runtime is to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpawnSpec {
    pub node: NodeId,
    /// Number of the node, which determines its addresses.
    pub node_number: u64,
    /// Number of this start of the node.
    pub spawn_attempt: u64,
    /// Whether the node is to be the first validator in the genesis.
    pub is_first_genesis_validator: bool,
    /// Whether the node is an observer.
    pub is_observer: bool,
    /// Whether the node must keep the state of every block since the genesis.
    pub is_archive_node: bool,
    /// The machine with the node's data, if the runtime uses several and the node has run before.
    pub machine_with_node_data: Option<Machine>,
    /// The zones for a node that has no machine yet, best first. Empty if the runtime knows none.
    pub preferred_zones: Vec<Zone>,
    /// The zone under maintenance, which a runtime that chooses zones itself must avoid.
    pub zone_under_maintenance: Option<Zone>,
    /// Path of the node's program, or its image. `None` means the one in the registry's settings.
    pub program_path_or_image: Option<String>,
}

impl SpawnSpec {
    /// Returns the value for the node's `ROLE` setting.
    pub fn role(&self) -> &'static str {
        if self.is_observer {
            "observer"
        } else {
            "validator"
        }
    }
}

/// A command for the runtime.
///
/// The intent behind a command is stored before the runtime is called. A replica that is paused may
/// make the call late, after its successor has already acted on the same intent. See
/// docs/decisions/0046-late-runtime-calls.md for why each late call is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeCommand {
    /// Start this instance, and report the result to the core.
    Spawn(SpawnSpec),
    /// Stop this instance, and wait until it has exited.
    Stop(Instance),
    /// Remove a node, and report to the core whether any of its data is left.
    Remove {
        node: NodeId,
        /// Instance that must be stopped first.
        instance_to_stop: Option<Instance>,
    },
    /// Destroy the key in the data of a removed node, and report the result to the core.
    DestroyKey(NodeId),
    /// Erase the data of a removed node, and report the result to the core.
    Erase(NodeId),
}

/// How an instance ended, as the runtime observes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstanceExit {
    /// The instance shut down cleanly, because it was asked to stop.
    Clean,
    /// The instance ended by a signal, with an error, or in a way that was not observed.
    Crash(CrashCause),
}

/// An instance that the runtime has, running or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedInstance {
    pub instance: Instance,
    /// What created the instance.
    pub created_by: InstanceOrigin,
    /// How the instance ended; `None` while it runs.
    pub exit: Option<InstanceExit>,
}

/// A change that the runtime reports, whether or not the registry caused it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeChange {
    /// An instance started.
    Started(ListedInstance),
    /// An instance was sent a signal to exit. Only Docker reports this.
    Signalled {
        node: NodeId,
        /// [`Instance::runtime_handle`] of the instance.
        runtime_handle: String,
    },
    /// An instance ended.
    Ended {
        node: NodeId,
        /// [`Instance::runtime_handle`] of the ended instance.
        runtime_handle: String,
        /// How the instance ended.
        exit: InstanceExit,
    },
    /// An instance was removed, by the registry or by others.
    Removed {
        node: NodeId,
        /// [`Instance::runtime_handle`] of the removed instance.
        runtime_handle: String,
    },
    /// An instance exists but cannot run, for example because its image cannot be pulled.
    Blocked {
        node: NodeId,
        /// [`Instance::runtime_handle`] of the instance.
        runtime_handle: String,
        /// The runtime's reason, or `None` once the problem is resolved.
        fault: Option<Notice>,
    },
    /// Changes may have been missed, so the registry must list all instances again.
    Relist,
}
