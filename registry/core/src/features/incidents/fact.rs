//! What an event means for incidents.

use std::collections::BTreeSet;

use axolotl_common::{
    Epoch, NodeId,
    registry_api::{Event, IncidentStage, Notice},
};

use super::waits::Wait;
use crate::types::{
    logged::{IncidentRelevantEvent, LoggedSpawnReason, NodeFailureCause},
    milestone::RecoveryBallotReason,
    reason::DeliberateStop,
};

/// An event with its time in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimedEvent<'a> {
    pub(super) event: &'a Event,
    pub(super) occurred_at_unix_ms: u64,
}

impl<'a> TimedEvent<'a> {
    pub(super) fn new(event: &'a Event) -> Option<Self> {
        let time: jiff::Timestamp = event.time.parse().ok()?;
        let wall_ms = time.as_millisecond().try_into().ok()?;
        Some(Self {
            event,
            occurred_at_unix_ms: wall_ms,
        })
    }
}

/// An event that may open an incident. Stops by the registry, as in an upgrade, and drains are not
/// triggers.
#[derive(Debug)]
pub(crate) enum IncidentTrigger {
    /// A node exited, was stopped, or is known to be faulty.
    Failure(NodeId),
    /// The registry does not hear a node, which need not be the node's fault.
    Silence(NodeId),
    /// A validator is to be replaced. For some causes, such as an unfit volume, this is the only
    /// event.
    GivenUp(NodeId),
    /// A recovery starts.
    QuorumLost,
}

impl IncidentTrigger {
    /// Returns the trigger in an event, with the event as its cause.
    pub(crate) fn of(event: &Event) -> Option<(Self, Notice)> {
        let trigger = match IncidentRelevantEvent::parse(event)? {
            IncidentRelevantEvent::Faulty { node }
            | IncidentRelevantEvent::Failed {
                node,
                why: NodeFailureCause::Exited,
            } => Self::Failure(node),
            IncidentRelevantEvent::Failed {
                node,
                why: NodeFailureCause::Silent,
            } => Self::Silence(node),
            IncidentRelevantEvent::Stopped { node, how } if how != DeliberateStop::Drained => {
                Self::Failure(node)
            }
            IncidentRelevantEvent::Replacement { node } => Self::GivenUp(node),
            IncidentRelevantEvent::BallotOpened {
                why: RecoveryBallotReason::QuorumLost,
            } => Self::QuorumLost,
            _ => return None,
        };
        Some((trigger, as_cause(event)))
    }
}

fn as_cause(event: &Event) -> Notice {
    Notice {
        code: event.code.clone(),
        message: event.message.clone(),
        data: event.data.clone(),
    }
}

/// The meaning of an event.
#[derive(Debug)]
pub(super) enum IncidentFact {
    /// A validator failed. If `node` is `None`, the quorum is lost.
    Detected { node: Option<NodeId>, cause: Notice },
    /// A node started, caught up or votes.
    Reached { node: NodeId, stage: IncidentStage },
    /// A node is added to replace a validator.
    Added { node: NodeId, replaces: NodeId },
    /// An epoch is in force.
    Epoch { validators: BTreeSet<NodeId> },
    /// Blocks stopped `ago_ms` before the event.
    Halted { cause: Notice, ago_ms: u64 },
    /// Blocks have resumed.
    Resumed,
    /// A recovery opened a ballot.
    Ballot,
    /// A recovery signed its record.
    RecoverySigned,
    /// A recovery ended without a record, or the registry restarted.
    RecoveryEnded,
    /// The effect of an incident on clients is known.
    Measured { incident: u64, wait: Wait },
}

/// Returns the epoch that came into force with an event.
pub(crate) fn epoch_of(event: &Event) -> Option<Epoch> {
    match IncidentRelevantEvent::parse(event)? {
        IncidentRelevantEvent::EpochInForce { epoch, .. } => Some(epoch),
        _ => None,
    }
}

impl IncidentFact {
    pub(super) fn of(event: &Event) -> Option<Self> {
        let reached = |node, stage| Self::Reached { node, stage };
        Some(match IncidentRelevantEvent::parse(event)? {
            IncidentRelevantEvent::IncidentDetected { node, cause } => {
                Self::Detected { node, cause }
            }
            IncidentRelevantEvent::Spawned { node } => reached(node, IncidentStage::Started),
            IncidentRelevantEvent::CaughtUp { node } => reached(node, IncidentStage::Synced),
            IncidentRelevantEvent::StartedVoting { node } => reached(node, IncidentStage::Voting),
            IncidentRelevantEvent::NodeAdded {
                node,
                why:
                    LoggedSpawnReason::Failed { node: replaces }
                    | LoggedSpawnReason::Leaving { node: replaces },
            } => Self::Added { node, replaces },
            IncidentRelevantEvent::GenesisFormed { validators }
            | IncidentRelevantEvent::EpochInForce { validators, .. } => Self::Epoch { validators },
            IncidentRelevantEvent::BlocksStopped {
                last_block_age_s: seconds,
                ..
            } => Self::Halted {
                cause: as_cause(event),
                ago_ms: seconds.saturating_mul(1_000),
            },
            IncidentRelevantEvent::BlocksResumed { .. } => Self::Resumed,
            IncidentRelevantEvent::BallotOpened { .. } => Self::Ballot,
            IncidentRelevantEvent::RecordSigned {} => Self::RecoverySigned,
            IncidentRelevantEvent::Started {}
            | IncidentRelevantEvent::QuorumReturned
            | IncidentRelevantEvent::GivenUp {}
            | IncidentRelevantEvent::TakenOver {
                validators_had_sealed: false,
            } => Self::RecoveryEnded,
            IncidentRelevantEvent::IncidentMeasured {
                opening_event_id: incident,
                longest_wait_ms,
            } => Self::Measured {
                incident,
                wait: longest_wait_ms,
            },
            _ => return None,
        })
    }
}
