//! Instances of nodes that a runtime runs, and what the registry wants of them.

use std::fmt;

use axolotl_common::{
    NodeId, Zone,
    registry_api::{Notice, RuntimeInfo},
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::reason::{Removal, Stop};
use crate::Now;

/// Who made an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceOrigin {
    /// A registry: it may be removed with its data.
    #[default]
    Registry,
    /// Another tool, such as a compose file: the instance is watched and started again, never removed.
    Given,
}

/// A machine, where a runtime uses several.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Machine {
    /// Name or address, by which the runtime finds it.
    pub name: String,
    /// Zone, if it is known.
    pub zone: Option<Zone>,
}

/// A process or container that runs a node: enough to find and to stop it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Label of the node.
    pub node: NodeId,
    /// Number of this start of the node.
    pub generation: u64,
    /// Description for people.
    pub info: RuntimeInfo,
    /// Identifies the instance to its runtime; all others only compare the token.
    pub token: String,
    /// JSON-RPC URL of the node as the host reaches it, where the runtime knows it.
    #[serde(default)]
    pub public_rpc_url: Option<String>,
    /// The machine, where the runtime uses several.
    #[serde(default)]
    pub machine: Option<Machine>,
}

/// A node that the registry starts and stops: the durable part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedRecord {
    /// Label.
    pub label: NodeId,
    /// Number of the node.
    pub number: u64,
    /// Whether the node is to be first in the genesis.
    pub leader: bool,
    /// Whether the registry started the node as an observer.
    #[serde(default)]
    pub observer: bool,
    /// Whether the node is started as an archive, because it replaces one.
    #[serde(default)]
    pub archive: bool,
    /// Who made the node.
    #[serde(default)]
    pub origin: InstanceOrigin,
    /// Number of start attempts; stored before each one.
    pub generation: u64,
    /// How the node was stopped on purpose, if it was: then it is not started again.
    pub stopped: Option<Stop>,
    /// Why the node is being removed, if it is; stored before anything is removed.
    #[serde(default)]
    pub removing: Option<Removal>,
    /// The running instance, or the last one.
    pub instance: Option<Instance>,
    /// The release of the last start; `None`: the one of the settings. Stored before each start.
    #[serde(default)]
    pub release: Option<String>,
    /// Token of an instance whose stop was ordered; stored before the call. That of a paused predecessor may come at any time, and
    /// must not pass for a person's stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_ordered: Option<String>,
}

impl ManagedRecord {
    /// Returns the record of a node that was never started.
    pub fn new(number: u64, origin: InstanceOrigin) -> Self {
        Self {
            label: NodeId::numbered(number),
            number,
            leader: false,
            observer: false,
            archive: false,
            origin,
            generation: 0,
            stopped: None,
            removing: None,
            instance: None,
            release: None,
            stop_ordered: None,
        }
    }

    /// Whether a stop was ordered for the instance on record.
    pub(crate) fn awaits_stop(&self) -> bool {
        let instance = self.instance.as_ref();
        instance.is_some_and(|instance| self.stop_ordered.as_ref() == Some(&instance.token))
    }

    /// Returns the generation of the next start. After a restore, the instance may be ahead of the record.
    pub(crate) fn next_generation(&self) -> u64 {
        let running = self.instance.as_ref().map(|instance| instance.generation);
        self.generation.max(running.unwrap_or_default()) + 1
    }
}

/// How an instance ended that nobody stopped, or why it never ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Crash {
    /// The process ended by itself with an error code.
    ExitCode {
        /// The code, not 0.
        status: i32,
    },
    /// A signal ended it.
    Signal {
        /// Number of the signal.
        signal: i32,
    },
    /// The instance exceeded its memory limit.
    OutOfMemory,
    /// The process ended, and its exit was not observed.
    Unseen,
    /// The instance is gone.
    Gone,
    /// The engine ended the instance to run it elsewhere: its pod was deleted, or its machine is drained.
    Evicted,
    /// The instance was created, and never started.
    NeverStarted,
    /// The instance ended while no registry watched.
    WhileAway {
        /// The engine's status text, such as `Exited (137) 2 minutes ago`.
        status: String,
    },
    /// The runtime could not start the instance.
    StartFailed {
        /// The runtime's reason.
        fault: Notice,
    },
}

impl Crash {
    /// Whether the node exited for lack of space. The exit code 28 says so, and most runtimes turn it into a fault.
    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            Self::StartFailed { fault } => fault.code == "disk_full",
            other => *other == Self::ExitCode { status: 28 },
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ExitCode { status } => write!(f, "exit code {status}"),
            Self::Signal { signal } => write!(f, "killed by signal {signal}"),
            Self::OutOfMemory => f.write_str("out of memory: limit exceeded"),
            Self::Unseen => f.write_str("exit status unknown"),
            Self::Gone => f.write_str("disappeared, exit status unknown"),
            Self::Evicted => f.write_str("its pod was deleted, or its machine was drained"),
            Self::NeverStarted => f.write_str("its container was never started"),
            Self::WhileAway { status } => write!(f, "exited while unmonitored: {status}"),
            Self::StartFailed { fault } => fault.fmt(f),
        }
    }
}

/// Why an instance no longer runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndCause {
    /// Somebody stopped it.
    Stopped(Stop),
    /// The registry stopped it.
    ByRegistry,
    /// The instance crashed, or could not be started.
    Crash(Crash),
}

/// The end of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceEnd {
    /// How the instance ended.
    pub how: EndCause,
    /// When the end was observed.
    pub at: Now,
}

/// Capabilities of a runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Whether the runtime starts and stops nodes; if not, others do.
    pub starts_nodes: bool,
    /// Whether the runtime also creates the nodes of the genesis; if not, another tool does, such as a
    /// compose file.
    pub makes_genesis_nodes: bool,
}

/// An instance to be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpawnSpec {
    /// Label.
    pub node: NodeId,
    /// Number of the node; determines its addresses.
    pub number: u64,
    /// Number of this start of the node.
    pub generation: u64,
    /// Whether the node is to be first in the genesis.
    pub leader: bool,
    /// Whether the node is an observer.
    pub observer: bool,
    /// Whether the node must keep the state of every block since the genesis.
    pub archive: bool,
    /// The machine with the node's data, where the runtime uses several and the node has run.
    pub home: Option<Machine>,
    /// Zones for a node that has no such machine, the best first; none where the runtime knows no zones.
    pub zones: Vec<Zone>,
    /// The zone under maintenance, for a runtime that chooses zones itself.
    pub reserved: Option<Zone>,
    /// Path of the node's program, or its image; `None`: the one of the settings.
    pub release: Option<String>,
}

impl SpawnSpec {
    /// Returns the node's setting `ROLE`.
    pub fn role(&self) -> &'static str {
        match self.observer {
            true => "observer",
            false => "validator",
        }
    }
}

/// A command for the runtime. The intent behind it is durable, and the call may come after a successor has acted on that intent:
/// see docs/decisions/0046-late-runtime-calls.md.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeCommand {
    /// Start this instance, then report it.
    Spawn(SpawnSpec),
    /// Stop this instance, and wait until it is gone.
    Stop(Instance),
    /// Remove a node, then report it and whether data of it is left.
    Remove {
        /// Label.
        node: NodeId,
        /// Instance that must be stopped first.
        running: Option<Instance>,
    },
    /// Destroy the key in the data of a removed node, then report it.
    DestroyKey(NodeId),
    /// Remove the data of a removed node, then report it.
    Erase(NodeId),
}

/// How an instance ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// In order, because somebody stopped the instance.
    Clean,
    /// By a signal, an error, or in a way that was not observed.
    Crash(Crash),
}

/// An instance that the runtime has, running or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedInstance {
    /// The instance.
    pub instance: Instance,
    /// Who made it.
    pub origin: InstanceOrigin,
    /// How the instance ended; `None` while it runs.
    pub ended: Option<Exit>,
}

/// A change that the runtime reports, whether or not the registry caused it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeChange {
    /// An instance started.
    Started(ListedInstance),
    /// An instance was sent a signal to exit. Only Docker reports this.
    Signalled {
        /// Label.
        node: NodeId,
        /// [`Instance::token`] of the instance.
        token: String,
    },
    /// An instance ended.
    Ended {
        /// Label.
        node: NodeId,
        /// [`Instance::token`] of the ended instance.
        token: String,
        /// How the instance ended.
        exit: Exit,
    },
    /// An instance was removed, by the registry or by others.
    Removed {
        /// Label.
        node: NodeId,
        /// [`Instance::token`] of the removed instance.
        token: String,
    },
    /// An instance exists and cannot run, as when its image cannot be pulled.
    Blocked {
        /// Label.
        node: NodeId,
        /// [`Instance::token`] of the instance.
        token: String,
        /// The runtime's reason; `None` once it is resolved.
        fault: Option<Notice>,
    },
    /// Changes may have been missed: the registry must list all instances again.
    Look,
}
