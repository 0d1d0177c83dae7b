//! What an event means for incidents. Events are read by their stable codes, as they are stored.

use std::collections::BTreeSet;

use axolotl_common::{
    Epoch, NodeId,
    registry_api::{Event, IncidentStage, Notice},
};
use serde::de::DeserializeOwned;

use crate::waits::Wait;

/// An event with its time in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dated<'a> {
    pub(super) event: &'a Event,
    pub(super) ms: u64,
}

impl<'a> Dated<'a> {
    pub(super) fn new(event: &'a Event) -> Option<Self> {
        let time: jiff::Timestamp = event.time.parse().ok()?;
        let ms = time.as_millisecond().try_into().ok()?;
        Some(Self { event, ms })
    }
}

/// An event that may open an incident. Stops by the registry, as in an upgrade, and drains are none.
#[derive(Debug)]
pub(crate) enum Trigger {
    /// A node exited, was stopped, or is known to be faulty.
    Failure(NodeId),
    /// The registry does not hear a node, which need not be the node's fault.
    Silence(NodeId),
    /// A validator is to be replaced. For some causes, such as an unfit volume, this is the only event.
    GivenUp(NodeId),
    /// A recovery starts.
    QuorumLost,
}

impl Trigger {
    /// Returns the trigger in an event, with the event as its cause.
    pub(crate) fn of(event: &Event) -> Option<(Self, Notice)> {
        let node = || field::<NodeId>(event, "/node");
        let is = |pointer, code: &str| field::<String>(event, pointer).as_deref() == Some(code);
        let trigger = match event.code.as_str() {
            "exited" | "not_voting" | "equivocated" | "data_lost" => Self::Failure(node()?),
            "failed" if is("/why/code", "exited") => Self::Failure(node()?),
            "failed" if is("/why/code", "silent") => Self::Silence(node()?),
            "stopped" if !is("/how", "drained") => Self::Failure(node()?),
            "replacement" => Self::GivenUp(node()?),
            "ballot_opened" if is("/why", "quorum_lost") => Self::QuorumLost,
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
pub(super) enum Fact {
    /// A validator failed; without one, the quorum is lost.
    Detected { node: Option<NodeId>, cause: Notice },
    /// A node started, caught up or votes.
    Reached { node: NodeId, stage: IncidentStage },
    /// A node is added to replace a validator.
    Added { node: NodeId, replaces: NodeId },
    /// An epoch is in force.
    Epoch { validators: BTreeSet<NodeId> },
    /// Blocks stopped so long before the event.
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

/// Returns the part of an event's data at a JSON pointer.
pub(crate) fn field<T: DeserializeOwned>(event: &Event, pointer: &str) -> Option<T> {
    T::deserialize(event.data.as_ref()?.pointer(pointer)?).ok()
}

/// Returns the epoch that came into force with an event.
pub(crate) fn epoch_of(event: &Event) -> Option<Epoch> {
    (event.code == "epoch_in_force").then(|| field(event, "/epoch"))?
}

impl Fact {
    pub(super) fn of(event: &Event) -> Option<Self> {
        let node = || field::<NodeId>(event, "/node");
        let reached = |stage| node().map(|node| Self::Reached { node, stage });
        match event.code.as_str() {
            "incident_detected" => Some(Self::Detected {
                node: node(),
                cause: field(event, "/cause")?,
            }),
            "spawned" | "restarted" | "started_by_hand" | "registered" => {
                reached(IncidentStage::Started)
            }
            "caught_up" => reached(IncidentStage::Synced),
            "started_voting" => reached(IncidentStage::Voting),
            "node_added" => Some(Self::Added {
                node: node()?,
                replaces: field(event, "/why/data/node")?,
            }),
            "genesis_formed" | "epoch_in_force" => Some(Self::Epoch {
                validators: field(event, "/validators")?,
            }),
            "blocks_stopped" => Some(Self::Halted {
                cause: as_cause(event),
                ago_ms: field::<u64>(event, "/seconds")?.saturating_mul(1_000),
            }),
            "blocks_resumed" => Some(Self::Resumed),
            "ballot_opened" => Some(Self::Ballot),
            "record_signed" => Some(Self::RecoverySigned),
            "started" | "quorum_returned" | "given_up" => Some(Self::RecoveryEnded),
            "taken_over" if field(event, "/sealed") == Some(false) => Some(Self::RecoveryEnded),
            "incident_measured" => Some(Self::Measured {
                incident: field(event, "/incident")?,
                wait: field(event, "/longest_wait_ms"),
            }),
            _ => None,
        }
    }
}
