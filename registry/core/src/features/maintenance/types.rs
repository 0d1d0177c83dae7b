//! Maintenance of a zone: the stored reservation, its events, and why it is refused or waits.

use std::{fmt, time::Duration};

use axolotl_common::{
    Epoch, NodeId, Zone,
    registry_api::{EventKind, MAX_MAINTENANCE_S, Notice},
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use crate::types::text::join_labels;

/// How far a maintenance is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReservationStage {
    /// The zone may be switched off once enough seats have left it.
    Held,
    /// The operator has requested the end, and the zone is awaited.
    Returning,
    /// The zone is back and released, and seats move to even out the zones.
    Rebalancing,
}

/// The reservation of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    pub zone: Zone,
    /// How far the maintenance is.
    pub stage: ReservationStage,
    /// Expiry by the wall clock, milliseconds since 1970.
    #[serde(rename = "until_ms")]
    pub expires_at_unix_ms: u64,
    /// Whether the reservation has expired. This is stored, so that a later registry with a slower
    /// clock does not revive the reservation.
    #[serde(rename = "expired")]
    pub is_expired: bool,
    /// The zone's nodes that were alive at the start: an earlier failure is not excused.
    #[serde(rename = "nodes")]
    pub nodes_alive_at_start: Vec<NodeId>,
    /// Replicas of the registry that were alive at the start.
    #[serde(rename = "replicas")]
    pub registry_replicas_at_start: usize,
}

impl Reservation {
    /// Returns the time until the expiry. A clock that was set back cannot stretch it without bound.
    pub(super) fn time_left(&self, wall_ms: u64) -> Duration {
        let by_clock = Duration::from_millis(self.expires_at_unix_ms.saturating_sub(wall_ms));
        by_clock.min(Duration::from_secs(MAX_MAINTENANCE_S))
    }
}

/// A step of a maintenance, or the answer to a call that changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum MaintenanceEvent {
    /// A dry run found no obstacle.
    MaintenancePossible {
        zone: Zone,
        /// Seats that would move.
        moves: usize,
    },
    /// A zone was reserved, or its reservation renewed.
    MaintenanceStarted {
        zone: Zone,
        /// Seats that must move.
        moves: usize,
    },
    /// The operator requested the end.
    MaintenanceEnding { zone: Zone },
    /// The zone is back, and the seats are rebalanced.
    MaintenanceEnded { zone: Zone },
    /// The reservation ran out.
    MaintenanceExpired { zone: Zone },
    /// There is nothing to end.
    NoMaintenance { zone: Zone },
}

impl MaintenanceEvent {
    pub(crate) fn kind(&self) -> EventKind {
        match self {
            Self::MaintenanceExpired { .. } => EventKind::Warning,
            _ => EventKind::Decision,
        }
    }
}

impl fmt::Display for MaintenanceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MaintenancePossible { zone, moves } => {
                write!(f, "zone {zone} can be reserved (seats to move: {moves})")
            }
            Self::MaintenanceStarted { zone, moves } => {
                write!(f, "zone {zone} is reserved (seats to move: {moves})")
            }
            Self::MaintenanceEnding { zone } => {
                write!(f, "zone {zone} is released once it has caught up")
            }
            Self::MaintenanceEnded { zone } => {
                write!(f, "the maintenance of zone {zone} has ended")
            }
            Self::MaintenanceExpired { zone } => {
                write!(f, "the maintenance of zone {zone} has expired")
            }
            Self::NoMaintenance { zone } => write!(f, "zone {zone} is not under maintenance"),
        }
    }
}

/// Why a zone must not be switched off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum MaintenanceRefusal {
    /// This process does not know yet what is alive.
    #[error("the registry has just started, and is waiting for heartbeats; retry in a few seconds")]
    AwaitingHeartbeats,
    /// No node and no engine has this zone.
    #[error("zone {zone}: no node runs there; `axolotl status` lists the zones")]
    UnknownZone { zone: Zone },
    /// Another zone is reserved.
    #[error(
        "zone {zone} is under maintenance, and only one can be; run `axolotl maintenance end {zone}` first"
    )]
    ZoneReserved {
        /// The zone that is already reserved.
        zone: Zone,
    },
    /// Too few nodes elsewhere can take the zone's seats.
    #[error(
        "the chain would halt: {moves} of the zone's seats must move, and {possible} can; add spares in other zones. An owned \
         seat needs a spare of its owner, and a managed archive another archive"
    )]
    SeatsCannotMove {
        /// Seats that must move.
        moves: usize,
        /// Seats that can move.
        possible: usize,
    },
    /// etcd could lose its quorum.
    #[error(
        "etcd could lose its quorum: it needs {needed} of its members, and {left} would be known to be up; start or add \
         members in other zones, and name them all in STORE_URL"
    )]
    StoreNeedsZone {
        /// Healthy members that would be left.
        left: usize,
        /// Quorum of etcd.
        needed: usize,
    },
    /// Every replica of the registry is in the zone.
    #[error("no registry replica would be left; start one in another zone")]
    RegistryNeedsZone,
    /// Something else has to end first.
    #[error("the zone cannot be switched off now: {why}")]
    MaintenanceBlocked {
        /// What has to end first.
        why: Box<Notice>,
    },
}

/// What a maintenance waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum MaintenanceWait {
    /// Seats are about to move, out of the zone or back.
    SeatsMoving,
    /// A change of the validators is not in force yet.
    EpochPending {
        epoch: Epoch,
        /// The chain's change delay, seconds.
        delay_s: u64,
    },
    /// Too few validators are known to vote.
    VotersMissing {
        /// The number of validators that are known to vote.
        voting: usize,
        quorum: usize,
    },
    /// The reservation would expire before the seats have moved.
    ChangeDelay {
        /// Time that the moves take, seconds.
        delay_s: u64,
    },
    /// A move would void the approvals of a proposal.
    ProposalOpen,
    /// Nodes are being restarted with another release.
    UpgradeUnderWay,
    /// Nodes of the zone have not caught up.
    NodesAway { nodes: Vec<NodeId> },
    /// etcd has not been probed since the request.
    StoreUnprobed,
    /// A member of etcd is down.
    StoreMemberAway {
        /// Its name in etcd.
        member: String,
    },
    /// A replica of the registry is not back.
    ReplicaAway,
}

impl fmt::Display for MaintenanceWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeatsMoving => f.write_str("seats are moving to spares"),
            Self::EpochPending { epoch, delay_s: 0 } => {
                write!(f, "epoch {epoch} is not in force yet")
            }
            Self::EpochPending { epoch, delay_s } => write!(
                f,
                "epoch {epoch} waits for the change delay of {delay_s} s, unless the offline keys approve it"
            ),
            Self::VotersMissing { voting, quorum } => write!(
                f,
                "only {voting} of the {quorum} validators needed are known to vote"
            ),
            Self::ChangeDelay { delay_s } => write!(
                f,
                "with the change delay, moving the seats takes {delay_s} s; reserve the zone for longer"
            ),
            Self::ProposalOpen => {
                f.write_str("moving a seat would void the open proposal; approve or withdraw it")
            }
            Self::UpgradeUnderWay => {
                f.write_str("an upgrade is in progress; wait for it, or pause it")
            }
            Self::NodesAway { nodes } => write!(
                f,
                "waiting for {} to catch up; remove a node that will not return, or approve its successor",
                join_labels(nodes, ", ")
            ),
            Self::StoreUnprobed => f.write_str("waiting for a health check of etcd"),
            Self::StoreMemberAway { member } => write!(
                f,
                "waiting for etcd member {member}; remove it from etcd if it will not return"
            ),
            Self::ReplicaAway => f.write_str("waiting for a registry replica to return"),
        }
    }
}
