//! What an event means for incidents. Events are read by their stable codes, since stored ones may be of an earlier release.

use std::collections::BTreeSet;

use axolotl_common::{
    Epoch, NodeId,
    registry_api::{Event, IncidentStage},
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

/// The meaning of an event.
#[derive(Debug)]
pub(super) enum Fact {
    /// A node failed. Stops by the registry, as in an upgrade, and drains are no failures.
    Failed { node: NodeId },
    /// A validator is to be replaced. For some causes, such as an unfit volume, this is the only event.
    GivenUp { node: NodeId },
    /// A node started, caught up or votes.
    Reached { node: NodeId, stage: IncidentStage },
    /// A node is added to replace a validator.
    Added { node: NodeId, replaces: NodeId },
    /// An epoch is in force.
    Epoch { validators: BTreeSet<NodeId> },
    /// A recovery opened a ballot, because the quorum is lost or for another reason.
    Ballot { is_loss: bool },
    /// A recovery signed its record.
    RecoverySigned,
    /// A recovery completed, or was not needed any more.
    RecoveryEnded { is_complete: bool },
    /// The effect of an incident on clients is known.
    Measured { incident: u64, wait: Wait },
}

/// Returns the part of an event's data at a JSON pointer.
fn field<T: DeserializeOwned>(event: &Event, pointer: &str) -> Option<T> {
    T::deserialize(event.data.as_ref()?.pointer(pointer)?).ok()
}

/// Returns the epoch that came into force with an event.
pub(crate) fn epoch_of(event: &Event) -> Option<Epoch> {
    (event.code == "epoch_in_force").then(|| field(event, "/epoch"))?
}

impl Fact {
    pub(super) fn of(event: &Event) -> Option<Self> {
        let node = || field::<NodeId>(event, "/node");
        let is = |pointer: &str, code: &str| {
            field::<String>(event, pointer).is_some_and(|found| found == code)
        };
        let failed = || node().map(|node| Self::Failed { node });
        let reached = |stage| node().map(|node| Self::Reached { node, stage });
        match event.code.as_str() {
            "exited" | "not_voting" | "equivocated" | "data_lost" => failed(),
            "failed" if is("/why/code", "silent") || is("/why/code", "exited") => failed(),
            "stopped" if !is("/how", "drained") => failed(),
            "replacement" => node().map(|node| Self::GivenUp { node }),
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
            "ballot_opened" => Some(Self::Ballot {
                is_loss: is("/why", "quorum_lost"),
            }),
            "record_signed" => Some(Self::RecoverySigned),
            "over" => Some(Self::RecoveryEnded { is_complete: true }),
            "quorum_returned" | "given_up" => Some(Self::RecoveryEnded { is_complete: false }),
            "taken_over" if field(event, "/sealed") == Some(false) => {
                Some(Self::RecoveryEnded { is_complete: false })
            }
            "incident_measured" => Some(Self::Measured {
                incident: field(event, "/incident")?,
                wait: field(event, "/longest_wait_ms"),
            }),
            _ => None,
        }
    }
}
