//! Samples of what a maintenance says.

use axolotl_common::Zone;
use axolotl_registry_core::features::maintenance::types::{
    MaintenanceEvent, MaintenanceRefusal, MaintenanceWait,
};

use super::*;

fn zone() -> Zone {
    "eu-1".parse().unwrap()
}

pub(super) fn steps() -> Table {
    table(
        "Steps of a maintenance",
        "`code` of the answers to `POST /maintenance/begin` and `/maintenance/end`, and in `GET /events`.",
        MaintenanceEvent::VARIANTS,
        notices([
            MaintenanceEvent::MaintenancePossible {
                zone: zone(),
                moves: 1,
            },
            MaintenanceEvent::MaintenanceStarted {
                zone: zone(),
                moves: 1,
            },
            MaintenanceEvent::MaintenanceEnding { zone: zone() },
            MaintenanceEvent::MaintenanceEnded { zone: zone() },
            MaintenanceEvent::MaintenanceExpired { zone: zone() },
            MaintenanceEvent::NoMaintenance { zone: zone() },
        ]),
    )
}

pub(super) fn refused() -> Table {
    table(
        "Why a maintenance is refused",
        "`code` of a problem document; `maintenance.waiting` in `GET /status` if the cause arises later.",
        MaintenanceRefusal::VARIANTS,
        notices([
            MaintenanceRefusal::AwaitingHeartbeats,
            MaintenanceRefusal::UnknownZone { zone: zone() },
            MaintenanceRefusal::ZoneReserved { zone: zone() },
            MaintenanceRefusal::SeatsCannotMove {
                moves: 1,
                possible: 0,
            },
            MaintenanceRefusal::StoreNeedsZone { left: 1, needed: 2 },
            MaintenanceRefusal::RegistryNeedsZone,
            MaintenanceRefusal::MaintenanceBlocked {
                why: Box::new(Notice::from(&MaintenanceWait::UpgradeUnderWay)),
            },
        ]),
    )
}

pub(super) fn waits() -> Table {
    table(
        "What a maintenance waits for",
        "`maintenance.waiting` in `GET /status`; `why` in the data of `maintenance_blocked`.",
        MaintenanceWait::VARIANTS,
        notices([
            MaintenanceWait::SeatsMoving,
            MaintenanceWait::EpochPending {
                epoch: Epoch(2),
                delay_s: 600,
            },
            MaintenanceWait::VotersMissing {
                voting: 2,
                quorum: 3,
            },
            MaintenanceWait::ChangeDelay { delay_s: 600 },
            MaintenanceWait::ProposalOpen,
            MaintenanceWait::UpgradeUnderWay,
            MaintenanceWait::NodesAway {
                nodes: vec![node(1), node(2)],
            },
            MaintenanceWait::StoreUnprobed,
            MaintenanceWait::StoreMemberAway {
                member: "m1".to_owned(),
            },
            MaintenanceWait::ReplicaAway,
        ]),
    )
}
