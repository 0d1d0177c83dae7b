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
//! `Signalled` is a form of `Running`: somebody else is stopping the instance.
//!
//! | not running because | started again by |
//! |---|---|
//! | it is new, crashed, was refused by the runtime, or was stopped by the registry | [`Starter::Registry`] |
//! | somebody stopped, removed or drained it | [`Starter::Operator`] |
//! | its Compose container does not exist | [`Starter::Creator`] |
//! | it is `Blocked`, a form of `Running`: its image cannot be pulled, say | the runtime itself |
//! | it is being removed | [`Starter::Nobody`] |

use axolotl_common::{Zone, registry_api::Notice};

use super::backoff::Backoff;
use crate::{
    Now,
    kernel::nodes::liveness::RuntimeFact,
    types::{
        instance::{
            Crash, EndCause, Instance, InstanceEnd, InstanceOrigin, ListedInstance, ManagedRecord,
        },
        reason::Reason,
    },
};

/// What this process has seen of a node's instance.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Pending,
    Running {
        since: Now,
    },
    /// The instance exists, and its process cannot start.
    Blocked {
        since: Now,
        fault: Notice,
    },
    /// Somebody else is stopping the instance.
    Signalled {
        since: Now,
        at: Now,
    },
    Stopping {
        since: Now,
    },
    Exited(InstanceEnd),
    Absent(Option<InstanceEnd>),
}

/// What moves an instance to its next phase.
#[derive(Clone, Debug)]
pub(super) enum Transition {
    /// The registry started the instance at this time.
    Spawned(Now),
    /// The runtime reports that the instance runs, since this time at the latest.
    Seen(Now),
    /// The registry asked the runtime to stop the instance.
    StopRequested,
    /// The runtime reports at this time that the instance was sent a signal to exit.
    Signalled(Now),
    /// The instance exited, or failed to start.
    Exited(InstanceEnd),
    /// A listing includes the instance, or does not.
    Listed(bool),
    /// The runtime reports at this time why the instance cannot run, or that it can.
    Blocked(Now, Option<Notice>),
    /// What kept the node from starting was resolved at this time.
    Retry(Now),
}

/// Who starts a node that is not running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Starter {
    /// The registry, after the back-off.
    Registry,
    /// An operator, by starting the node or the whole system.
    Operator,
    /// The tool that creates the instance. One created by the registry would have an empty volume, and take the name.
    Creator,
    /// Nobody: a removal is irrevocable.
    Nobody,
}

/// A node that the registry starts and stops.
#[derive(Clone, Debug)]
pub struct Managed {
    /// Durable part.
    pub record: ManagedRecord,
    /// Crashes in a row.
    pub backoff: Backoff,
    /// Whether the runtime has the node's data, as far as this process knows.
    pub has_data: bool,
    /// Whether the stop on record is a predecessor's. It stays there until an exit needs the explanation, since a container keeps its
    /// token through restarts.
    pub(super) inherits_stop: bool,
    phase: Phase,
}

impl Managed {
    pub(super) fn new(record: ManagedRecord) -> Self {
        Self {
            inherits_stop: record.awaits_stop(),
            record,
            backoff: Backoff::default(),
            has_data: false,
            phase: Phase::Pending,
        }
    }

    pub(super) fn apply(&mut self, transition: Transition) {
        let is_given = self.record.origin == InstanceOrigin::Given;
        self.phase = match (self.phase.clone(), transition) {
            (phase @ (Phase::Blocked { .. } | Phase::Signalled { .. }), Transition::Seen(_)) => {
                phase
            }
            (
                Phase::Running { since } | Phase::Signalled { since, .. },
                Transition::Signalled(at),
            ) => Phase::Signalled { since, at },
            (Phase::Running { .. }, Transition::Blocked(since, Some(fault)))
            | (Phase::Blocked { since, .. }, Transition::Blocked(_, Some(fault))) => {
                Phase::Blocked { since, fault }
            }
            (Phase::Blocked { .. }, Transition::Blocked(since, None)) => Phase::Running { since },
            (Phase::Exited(ended), Transition::Retry(at)) => {
                Phase::Exited(InstanceEnd { at, ..ended })
            }
            (Phase::Running { since } | Phase::Stopping { since }, Transition::Seen(_))
            | (_, Transition::Spawned(since) | Transition::Seen(since)) => Phase::Running { since },
            (
                Phase::Running { since }
                | Phase::Blocked { since, .. }
                | Phase::Signalled { since, .. },
                Transition::StopRequested,
            ) => Phase::Stopping { since },
            (_, Transition::Exited(ended)) => Phase::Exited(ended),
            (Phase::Pending, Transition::Listed(false)) if is_given => Phase::Absent(None),
            (Phase::Exited(ended), Transition::Listed(false)) if is_given => {
                Phase::Absent(Some(ended))
            }
            (Phase::Absent(ended), Transition::Listed(true)) => {
                ended.map_or(Phase::Pending, Phase::Exited)
            }
            (
                phase,
                Transition::StopRequested
                | Transition::Signalled(_)
                | Transition::Listed(_)
                | Transition::Blocked(..)
                | Transition::Retry(_),
            ) => phase,
        };
    }

    /// Returns who starts the node when it is not running.
    pub fn starter(&self) -> Starter {
        match (self.record.removing, &self.phase, self.record.stopped) {
            (Some(_), ..) => Starter::Nobody,
            (None, Phase::Absent(_), _) => Starter::Creator,
            (None, _, Some(_)) => Starter::Operator,
            (None, _, None) => Starter::Registry,
        }
    }

    /// Returns whether the node runs, or why not.
    pub(crate) fn fact(&self) -> RuntimeFact {
        match (&self.phase, self.record.stopped) {
            (
                Phase::Running { since }
                | Phase::Signalled { since, .. }
                | Phase::Stopping { since },
                _,
            ) => RuntimeFact::Running(*since),
            (Phase::Blocked { fault, .. }, _) => RuntimeFact::Down(Reason::Exited {
                how: Crash::StartFailed {
                    fault: fault.clone(),
                },
                crashes: 0,
            }),
            (_, Some(how)) => RuntimeFact::Stopped(Reason::Stopped { how }),
            (Phase::Pending, None) => RuntimeFact::Down(Reason::NotStartedYet),
            (Phase::Absent(None), None) => RuntimeFact::Down(Reason::NoContainer),
            (Phase::Exited(ended) | Phase::Absent(Some(ended)), None) => match &ended.how {
                EndCause::ByRegistry => RuntimeFact::Stopped(Reason::StoppedByRegistry),
                how => RuntimeFact::Down(Reason::of_end(how, self.backoff.crashes())),
            },
        }
    }

    /// Whether the registry keeps the node running.
    pub fn is_wanted(&self) -> bool {
        self.starter() == Starter::Registry
    }

    /// Whether the instance runs, or the runtime is trying to run it.
    pub fn is_running(&self) -> bool {
        matches!(
            self.phase,
            Phase::Running { .. }
                | Phase::Blocked { .. }
                | Phase::Signalled { .. }
                | Phase::Stopping { .. }
        )
    }

    /// Whether the registry is stopping the instance, whose exit is not reported yet.
    pub fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Stopping { .. })
    }

    /// Returns when somebody else last signalled the instance to exit, if it still runs.
    pub(super) fn signalled_at(&self) -> Option<Now> {
        match self.phase {
            Phase::Signalled { at, .. } => Some(at),
            _ => None,
        }
    }

    /// Returns since when the instance exists and cannot run.
    pub fn blocked_since(&self) -> Option<Now> {
        match self.phase {
            Phase::Blocked { since, .. } => Some(since),
            _ => None,
        }
    }

    /// Returns why the runtime does not run the node, although the registry wants it to.
    pub fn refusal(&self) -> Option<&Notice> {
        match &self.phase {
            _ if !self.is_wanted() => None,
            Phase::Blocked { fault, .. } => Some(fault),
            _ => self.backoff.refusal(),
        }
    }

    /// Returns how the instance exited, unless it runs.
    pub fn ended(&self) -> Option<&InstanceEnd> {
        match &self.phase {
            Phase::Exited(ended) | Phase::Absent(Some(ended)) => Some(ended),
            _ => None,
        }
    }

    /// Returns when the exit was observed; for an earlier one, the start of the registry.
    pub fn ended_at(&self) -> Now {
        self.ended().map_or(Now::ZERO, |ended| ended.at)
    }

    /// Returns the instance, if it runs.
    pub fn running_instance(&self) -> Option<&Instance> {
        self.record.instance.as_ref().filter(|_| self.is_running())
    }

    /// Returns the zone of the machine that runs the node, or ran it last, if it is known.
    pub fn zone(&self) -> Option<&Zone> {
        self.record
            .instance
            .as_ref()?
            .machine
            .as_ref()?
            .zone
            .as_ref()
    }

    /// Returns the instance on record as running, if the node should run on a machine that may not answer now.
    pub fn on_record(&self) -> Option<ListedInstance> {
        let instance = self.record.instance.clone()?;
        let is_on_machine = instance.machine.is_some() && self.is_wanted();
        is_on_machine.then_some(ListedInstance {
            instance,
            origin: self.record.origin,
            ended: None,
        })
    }

    /// Returns the address at which the host reaches a node's JSON-RPC. The runtime knows the place; whether the node has a
    /// certificate shows in the address that it registered.
    pub(crate) fn public_rpc_url(&self, registered: &str) -> Option<String> {
        let instance = self.record.instance.as_ref()?;
        let url = instance.public_rpc_url.as_deref()?;
        let place = url.strip_prefix("http://");
        Some(match place {
            Some(place) if registered.starts_with("https://") => format!("https://{place}"),
            _ => url.to_owned(),
        })
    }
}
