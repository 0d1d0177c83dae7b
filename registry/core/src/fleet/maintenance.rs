//! The one zone that is under maintenance.

use crate::{
    Now,
    types::{
        effect::{Effect, Output},
        maintenance::{MaintenanceEvent, Reservation, ReservationStage},
        occurrence::Occurrence,
        stored::Write,
    },
};

/// The reservation, and when the operator last asked about it.
#[derive(Clone, Debug)]
pub struct Maintenance {
    reservation: Option<Reservation>,
    requested_at: Now,
}

impl Maintenance {
    pub(crate) fn restored(reservation: Option<Reservation>) -> Self {
        Self {
            reservation,
            // Whatever this process hears is newer than the request.
            requested_at: Now::ZERO,
        }
    }

    /// Returns the reservation, until its maintenance has ended.
    pub fn reservation(&self) -> Option<&Reservation> {
        self.reservation.as_ref()
    }

    /// Returns the reservation while it has an effect: neither expired nor released.
    pub(crate) fn in_force(&self) -> Option<&Reservation> {
        self.reservation()
            .filter(|one| !one.expired && one.stage != ReservationStage::Rebalancing)
    }

    /// Whether a report of this time is no older than the operator's last request.
    pub(crate) fn is_fresh(&self, at: Now) -> bool {
        at >= self.requested_at
    }

    /// Stores an operator's request. Earlier reports no longer count.
    pub(crate) fn request(&mut self, reservation: Reservation, out: &mut Output) {
        self.requested_at = out.at.now;
        self.put(Some(reservation), out);
    }

    pub(crate) fn put(&mut self, reservation: Option<Reservation>, out: &mut Output) {
        out.persist(Write::Maintenance(reservation.clone()));
        out.push(Effect::Replan);
        self.reservation = reservation;
    }

    /// Lets the reservation expire if its time has come.
    pub(crate) fn expire(&mut self, out: &mut Output) {
        let due = self
            .reservation()
            .filter(|one| !one.expired && out.at.wall_ms >= one.until_ms);
        if let Some(mut reservation) = due.cloned() {
            let zone = reservation.zone.clone();
            reservation.expired = true;
            self.put(Some(reservation), out);
            out.event(&Occurrence::Maintenance(
                MaintenanceEvent::MaintenanceExpired { zone },
            ));
        }
    }
}
