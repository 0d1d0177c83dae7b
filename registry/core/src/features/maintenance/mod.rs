//! Maintenance: one zone at a time is reserved, gives up its seats, may be switched off, and gets
//! them back.
//!
//! | Module | Job |
//! |---|---|
//! | [`types`] | the stored reservation and its stages, events and refusals |
//! | `requests` | `begin` and `end`, and the move from stage to stage |
//! | `checks` | whether a zone may be reserved, can go, and is back |
//! | `evacuation` | which seat moves to which spare |
//! | `view` | the status, and the warnings that a maintenance explains |
//!
//! `OperatorHandler::apply_maintenance` takes the requests, and `ReconcilerInputs::plan` advances
//! the stage. `scaling::spares` starts the spares.
//!
//! The kernel sees only a cordon (`Maintenance::cordon_request`). `kernel::observe::cordon` excuses
//! the zone's nodes unless the quorum needs their seats, and `kernel::planner::cordon` keeps a
//! quorum outside the zone.

pub(crate) mod checks;
pub(crate) mod evacuation;
pub(crate) mod requests;
pub mod types;
pub(crate) mod view;

use axolotl_common::NodeId;

use self::types::{MaintenanceEvent, Reservation, ReservationStage};
use crate::{
    Now,
    kernel::feature_requests::CordonRequest,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        stored::StoreWrite,
    },
};

/// The reservation, and when the operator last asked about it.
#[derive(Clone, Debug)]
pub struct Maintenance {
    reservation: Option<Reservation>,
    last_requested_at: Now,
    /// When the reservation expires. By the wall clock, a correction would end it at once, or keep
    /// the zone from healing for too long.
    expires_at: Now,
}

impl Maintenance {
    pub(crate) fn restored(reservation: Option<Reservation>, wall_ms: u64) -> Self {
        let time_left = reservation.as_ref().map(|stored| stored.time_left(wall_ms));
        Self {
            expires_at: time_left.unwrap_or_default(),
            reservation,
            // Every report that this process receives is newer than the request.
            last_requested_at: Now::ZERO,
        }
    }

    /// Returns the reservation, until its maintenance has ended.
    pub fn reservation(&self) -> Option<&Reservation> {
        self.reservation.as_ref()
    }

    /// Returns the reservation while it has an effect: neither expired nor released.
    pub(crate) fn in_force(&self) -> Option<&Reservation> {
        self.reservation().filter(|reservation| {
            !reservation.is_expired && reservation.stage != ReservationStage::Rebalancing
        })
    }

    /// Returns the cordon that the kernel is to honour.
    pub(crate) fn cordon_request(&self) -> Option<CordonRequest> {
        self.in_force().map(|reservation| CordonRequest {
            zone: reservation.zone.clone(),
            nodes: reservation.nodes_alive_at_start.clone(),
            evacuates_validators: reservation.stage == ReservationStage::Held,
        })
    }

    /// Returns whether nodes that gave up their seats stand by to take them back.
    pub(crate) fn has_displaced_nodes(&self) -> bool {
        self.reservation().is_some_and(|reservation| {
            !reservation.is_expired || reservation.stage == ReservationStage::Rebalancing
        })
    }

    /// Returns whether a node must not be removed as surplus: it may get its seat back, which takes
    /// long on a chain with a change delay.
    pub(crate) fn expects_back(&self, label: &NodeId) -> bool {
        self.reservation().is_some_and(|reservation| {
            !reservation.is_expired && reservation.nodes_alive_at_start.contains(label)
        })
    }

    /// Returns whether a report of this time is no older than the operator's last request.
    pub(crate) fn is_fresh(&self, at: Now) -> bool {
        at >= self.last_requested_at
    }

    /// Stores an operator's request. Earlier reports no longer count.
    pub(crate) fn request(&mut self, reservation: Reservation, out: &mut EffectCollector) {
        let at = out.input_time;
        self.last_requested_at = at.monotonic_now;

        // Only a new or renewed reservation has another expiry.
        let known_expiry = self.reservation().map(|known| known.expires_at_unix_ms);
        if known_expiry != Some(reservation.expires_at_unix_ms) {
            self.expires_at = at.monotonic_now + reservation.time_left(at.wall_ms);
        }

        self.put(Some(reservation), out);
    }

    pub(crate) fn put(&mut self, reservation: Option<Reservation>, out: &mut EffectCollector) {
        out.persist(StoreWrite::Maintenance(reservation.clone()));
        out.push(Effect::Replan);
        self.reservation = reservation;
    }

    /// Lets the reservation expire if its time has come.
    pub(crate) fn expire(&mut self, out: &mut EffectCollector) {
        let due = self.reservation().filter(|reservation| {
            !reservation.is_expired && out.input_time.monotonic_now >= self.expires_at
        });
        if let Some(mut reservation) = due.cloned() {
            let zone = reservation.zone.clone();
            reservation.is_expired = true;
            self.put(Some(reservation), out);
            out.event(&ClusterEvent::Maintenance(
                MaintenanceEvent::MaintenanceExpired { zone },
            ));
        }
    }
}

#[cfg(test)]
mod tests;
