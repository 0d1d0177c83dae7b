//! The lifecycle of a managed node: why it is not running, and what starts it again.
//!
//! ```text
//!  Pending ── started ──> Running ── stop requested ──> Stopping
//!     │                    ^   │ exited                    │ exited
//!     │            started │   v                           │
//!     │                    Exited <────────────────────────┘
//!     └── not listed ──> Absent <── not listed ──┘   (only nodes that another tool creates)
//! ```
//!
//! `Signalled` and `Blocked` are forms of `Running`. In the first, somebody other than the registry
//! is stopping the instance. In the second, the instance exists but its process cannot start.
//!
//! | not running because | started again by |
//! |---|---|
//! | it is new, crashed, was refused by the runtime, or was stopped by the registry | [`NodeStartResponsibility::Registry`] |
//! | somebody stopped, removed or drained it | [`NodeStartResponsibility::Operator`] |
//! | its Compose container does not exist | [`NodeStartResponsibility::CreatingTool`] |
//! | it is `Blocked`, for example because its image cannot be pulled | the runtime itself |
//! | it is being removed | [`NodeStartResponsibility::Nobody`] |

use axolotl_common::{Zone, registry_api::Notice};

use super::backoff::RestartBackoff;
use crate::{
    Now,
    kernel::nodes::liveness::ProcessStatus,
    types::{
        instance::{
            CrashCause, Instance, InstanceEnd, InstanceEndCause, InstanceOrigin, ListedInstance,
            StoredManagedNode,
        },
        reason::NodeStateReason,
    },
};

/// What this process has seen of a node's instance.
#[derive(Clone, Debug, PartialEq, Eq)]
enum InstancePhase {
    /// This process has not seen the instance run.
    Pending,
    Running {
        since: Now,
    },
    /// The instance exists, and its process cannot start.
    Blocked {
        since: Now,
        fault: Notice,
    },
    /// Somebody other than the registry is stopping the instance, which has run since that time.
    Signalled {
        running_since: Now,
        signalled_at: Now,
    },
    /// The registry is stopping the instance, which has run since that time.
    Stopping {
        running_since: Now,
    },
    Exited(InstanceEnd),
    /// Another tool creates the instance, and the runtime does not list it. Holds the last exit.
    Absent(Option<InstanceEnd>),
}

/// An event that may move an instance to another phase.
#[derive(Clone, Debug)]
pub(super) enum InstanceTransition {
    /// The registry started the instance at this time.
    Spawned(Now),
    /// The runtime reports that the instance runs, since this time at the latest.
    ReportedRunning(Now),
    /// The registry asked the runtime to stop the instance.
    StopRequested,
    /// The runtime reports at this time that the instance was sent a signal to exit.
    Signalled(Now),
    /// The instance exited, or failed to start.
    Exited(InstanceEnd),
    /// The runtime listed its instances. The flag says whether this one was among them.
    Listed(bool),
    /// The runtime reports at this time why the instance cannot run, or with `None` that it can.
    Blocked(Now, Option<Notice>),
    /// What kept the node from starting was resolved at this time.
    Retry(Now),
}

/// Who starts a node that is not running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeStartResponsibility {
    /// The registry, after the back-off.
    Registry,
    /// An operator, by starting the node or the whole system.
    Operator,
    /// The tool that creates the instance, such as Compose. If the registry created it instead, it
    /// would have an empty volume, and would take the name that the tool needs.
    CreatingTool,
    /// Nobody: a removal is irrevocable.
    Nobody,
}

/// A node that the registry starts and stops.
#[derive(Clone, Debug)]
pub struct ManagedNode {
    /// The part that is stored.
    pub record: StoredManagedNode,
    /// The recent crashes and refused starts.
    pub backoff: RestartBackoff,
    /// Whether the runtime has the node's data, as far as this process knows.
    pub has_data: bool,
    /// Whether an earlier registry process ordered the stop on record. That process may still call
    /// the runtime at any time, and a container keeps its token through restarts. So such an order
    /// stays on record until it has explained an exit.
    pub(super) was_stop_ordered_by_earlier_run: bool,
    phase: InstancePhase,
}

impl ManagedNode {
    pub(super) fn new(record: StoredManagedNode) -> Self {
        Self {
            was_stop_ordered_by_earlier_run: record.awaits_stop(),
            record,
            backoff: RestartBackoff::default(),
            has_data: false,
            phase: InstancePhase::Pending,
        }
    }

    /// Moves the instance to its next phase. Ignores a transition that does not apply to the
    /// current phase.
    pub(super) fn apply(&mut self, transition: InstanceTransition) {
        use InstancePhase::{Absent, Blocked, Exited, Pending, Running, Signalled, Stopping};
        let is_created_by_other_tool = self.record.created_by == InstanceOrigin::External;

        self.phase = match (self.phase.clone(), transition) {
            // The runtime reports an instance as running even while it is blocked (unable to start)
            // or has been signalled to stop, so that report does not end these phases. Nor does it
            // change a start time that is already known.
            (
                phase @ (Blocked { .. } | Signalled { .. }),
                InstanceTransition::ReportedRunning(_),
            ) => phase,
            (
                Running { since }
                | Stopping {
                    running_since: since,
                },
                InstanceTransition::ReportedRunning(_),
            ) => Running { since },
            (
                _,
                InstanceTransition::Spawned(since) | InstanceTransition::ReportedRunning(since),
            ) => Running { since },

            // A blocked instance keeps the time at which it was first blocked.
            (Running { .. }, InstanceTransition::Blocked(since, Some(fault)))
            | (Blocked { since, .. }, InstanceTransition::Blocked(_, Some(fault))) => {
                Blocked { since, fault }
            }
            (Blocked { .. }, InstanceTransition::Blocked(since, None)) => Running { since },

            (
                Running { since }
                | Signalled {
                    running_since: since,
                    ..
                },
                InstanceTransition::Signalled(at),
            ) => Signalled {
                running_since: since,
                signalled_at: at,
            },
            (
                Running { since }
                | Blocked { since, .. }
                | Signalled {
                    running_since: since,
                    ..
                },
                InstanceTransition::StopRequested,
            ) => Stopping {
                running_since: since,
            },
            (_, InstanceTransition::Exited(end)) => Exited(end),

            // A retry moves the time of the exit forward, so that a validator again has the full
            // timeout to start before it is declared failed.
            (Exited(end), InstanceTransition::Retry(observed_at)) => {
                Exited(InstanceEnd { observed_at, ..end })
            }

            // Only an instance that another tool created becomes `Absent` when the runtime no
            // longer lists it. The registry recreates the instances that it created itself.
            (Pending, InstanceTransition::Listed(false)) if is_created_by_other_tool => {
                Absent(None)
            }
            (Exited(end), InstanceTransition::Listed(false)) if is_created_by_other_tool => {
                Absent(Some(end))
            }
            (Absent(None), InstanceTransition::Listed(true)) => Pending,
            (Absent(Some(end)), InstanceTransition::Listed(true)) => Exited(end),

            (
                phase,
                InstanceTransition::StopRequested
                | InstanceTransition::Signalled(_)
                | InstanceTransition::Listed(_)
                | InstanceTransition::Blocked(..)
                | InstanceTransition::Retry(_),
            ) => phase,
        };
    }

    /// Returns who starts the node when it is not running.
    pub fn start_responsibility(&self) -> NodeStartResponsibility {
        if self.record.removal_reason.is_some() {
            NodeStartResponsibility::Nobody
        } else if matches!(self.phase, InstancePhase::Absent(_)) {
            NodeStartResponsibility::CreatingTool
        } else if self.record.deliberate_stop.is_some() {
            NodeStartResponsibility::Operator
        } else {
            NodeStartResponsibility::Registry
        }
    }

    /// Returns since when the node runs, or why it does not.
    pub(crate) fn runtime_fact(&self) -> ProcessStatus {
        use InstancePhase::{Absent, Blocked, Exited, Pending, Running, Signalled, Stopping};

        match (&self.phase, self.record.deliberate_stop) {
            (
                Running { since }
                | Signalled {
                    running_since: since,
                    ..
                }
                | Stopping {
                    running_since: since,
                },
                _,
            ) => ProcessStatus::Running(*since),
            (Blocked { fault, .. }, _) => ProcessStatus::Down(NodeStateReason::Exited {
                how: CrashCause::StartFailed {
                    fault: fault.clone(),
                },
                consecutive_crashes: 0,
            }),

            // In the remaining phases no instance runs. If a deliberate stop is on record, report
            // it in preference to any other reason.
            (_, Some(how)) => ProcessStatus::Stopped(NodeStateReason::Stopped { how }),
            (Pending, None) => ProcessStatus::Down(NodeStateReason::NotStartedYet),
            (Absent(None), None) => ProcessStatus::Down(NodeStateReason::NoContainer),
            (Exited(end) | Absent(Some(end)), None) => match &end.cause {
                InstanceEndCause::ByRegistry => {
                    ProcessStatus::Stopped(NodeStateReason::StoppedByRegistry)
                }
                how => ProcessStatus::Down(NodeStateReason::of_end(
                    how,
                    self.backoff.consecutive_crashes(),
                )),
            },
        }
    }

    /// Returns whether the registry keeps the node running.
    pub fn should_run(&self) -> bool {
        self.start_responsibility() == NodeStartResponsibility::Registry
    }

    /// Returns whether the instance runs, or the runtime is trying to run it.
    pub fn is_running(&self) -> bool {
        matches!(
            self.phase,
            InstancePhase::Running { .. }
                | InstancePhase::Blocked { .. }
                | InstancePhase::Signalled { .. }
                | InstancePhase::Stopping { .. }
        )
    }

    /// Returns whether the registry is stopping the instance, whose exit is not reported yet.
    pub fn is_stopping(&self) -> bool {
        matches!(self.phase, InstancePhase::Stopping { .. })
    }

    /// Returns when somebody other than the registry last signalled the instance to exit, if the
    /// instance still runs.
    pub(super) fn signalled_at(&self) -> Option<Now> {
        match self.phase {
            InstancePhase::Signalled {
                signalled_at: at, ..
            } => Some(at),
            _ => None,
        }
    }

    /// Returns since when the instance exists and cannot run.
    pub fn blocked_since(&self) -> Option<Now> {
        match self.phase {
            InstancePhase::Blocked { since, .. } => Some(since),
            _ => None,
        }
    }

    /// Returns why the runtime does not run the node, although the registry wants it to.
    pub fn start_refusal(&self) -> Option<&Notice> {
        if !self.should_run() {
            return None;
        }
        match &self.phase {
            InstancePhase::Blocked { fault, .. } => Some(fault),
            _ => self.backoff.refusal(),
        }
    }

    /// Returns how and when the instance exited, unless it runs again.
    pub fn last_end(&self) -> Option<&InstanceEnd> {
        match &self.phase {
            InstancePhase::Exited(end) | InstancePhase::Absent(Some(end)) => Some(end),
            _ => None,
        }
    }

    /// Returns when the exit was observed, or the start of this process if none was observed.
    pub fn ended_at(&self) -> Now {
        self.last_end().map_or(Now::ZERO, |end| end.observed_at)
    }

    /// Returns the instance, if it runs.
    pub fn running_instance(&self) -> Option<&Instance> {
        self.record.instance.as_ref().filter(|_| self.is_running())
    }

    /// Returns the zone of the machine that runs the node, or ran it last, if it is known.
    pub fn zone(&self) -> Option<&Zone> {
        let instance = self.record.instance.as_ref()?;
        instance.machine.as_ref()?.zone.as_ref()
    }

    /// Returns the instance on record as a running one, for a runtime to assume while the node's
    /// machine does not answer. Returns `None` unless the node should run on a known machine.
    pub fn presumed_instance(&self) -> Option<ListedInstance> {
        let instance = self.record.instance.clone()?;
        let should_run_on_machine = instance.machine.is_some() && self.should_run();
        should_run_on_machine.then_some(ListedInstance {
            instance,
            created_by: self.record.created_by,
            exit: None,
        })
    }

    /// Returns the URL at which the host reaches the node's JSON-RPC server.
    ///
    /// The runtime knows host and port, but not whether the node has a TLS certificate. So the
    /// scheme becomes `https` if the URL that the node registered has it.
    pub(crate) fn public_rpc_url(&self, registered_url: &str) -> Option<String> {
        let instance = self.record.instance.as_ref()?;
        let url = instance.public_rpc_url.as_deref()?;

        if registered_url.starts_with("https://")
            && let Some(address) = url.strip_prefix("http://")
        {
            return Some(format!("https://{address}"));
        }
        Some(url.to_owned())
    }
}
