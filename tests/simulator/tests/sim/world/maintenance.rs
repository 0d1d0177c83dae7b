//! An operator who switches a zone off as soon as the registry allows it. The chain must then neither halt nor change its
//! validators, unless another one fails.

use axolotl_common::{
    ValidatorSet,
    registry_api::{BeginMaintenance, EndMaintenance, MaintenancePhase},
};

use super::World;
use crate::sim::{invariants::Violation, ledger::number_of, machine::zone, node::Reply};

impl World {
    pub(super) fn begin_maintenance(&mut self, number: usize) -> Result<(), Violation> {
        let which = self.first_registry().expect("the registry runs");
        let request = BeginMaintenance {
            zone: zone(number),
            duration_s: 3_600,
            dry_run: false,
        };
        let answer = self.input(which, false, |core, at| {
            core.admin().begin_maintenance(at, &request)
        })?;
        if let Some(Err(refusal)) = answer {
            return self.broken("progress", format!("no maintenance: {refusal}"));
        }
        let set = self.latest_validators();
        let moves = set.quorum().saturating_sub(self.seats_outside(number));
        self.machine.reasons += moves;
        self.machine.reserved = Some(number);
        Ok(())
    }

    /// Switches the reserved zone off if the registry reports it ready.
    pub(super) fn follow_maintenance(&mut self, which: Reply) -> Result<(), Violation> {
        let Some(number) = self.machine.reserved else {
            return Ok(());
        };
        let status = self.input(which, false, |core, at| {
            core.monitoring().status(at, Vec::new(), Vec::new())
        })?;
        let shown = status.and_then(|status| status.zone_maintenance);
        if shown.is_none_or(|shown| shown.phase != MaintenancePhase::Ready) {
            return Ok(());
        }
        let outside = self.seats_outside(number);
        if outside < self.latest_validators().quorum() {
            let what = format!("the zone may go with {outside} seats outside it");
            return self.broken("maintenance", what);
        }
        self.machine.reserved = None;
        self.machine.switched_off_in = Some(self.latest_validators().epoch());
        self.lose_zone(number);
        Ok(())
    }

    pub(super) fn end_maintenance(&mut self, after_recovery: bool) -> Result<(), Violation> {
        let Some(zone) = self.machine.dark.take() else {
            return self.broken("progress", "the zone was never ready".into());
        };
        let epoch = self.latest_validators().epoch();
        if after_recovery {
            // The forecast was for the loss of the zone alone.
            self.forecast = None;
            let mut members = self.latest_validators().members().iter().map(number_of);
            if members.any(|node| self.machine.zones[&node] == zone) {
                return self.broken(
                    "maintenance",
                    format!("no recovery took the seat in {zone}"),
                );
            }
        } else if self.machine.switched_off_in != Some(epoch) {
            let what = format!("the absence of {zone} led to epoch {epoch}");
            return self.broken("maintenance", what);
        }
        self.check_forecast()?;
        self.thaw_all();
        let which = self.first_registry().expect("the registry runs");
        let request = EndMaintenance {
            zone,
            dry_run: false,
        };
        self.input(which, false, |core, at| {
            core.admin().end_maintenance(at, &request)
        })?;
        Ok(())
    }

    pub(super) fn latest_validators(&self) -> &ValidatorSet {
        let sets = self.nodes.iter().map(|node| &node.disk.chain.set);
        sets.max_by_key(|set| set.epoch()).expect("there are nodes")
    }

    fn seats_outside(&self, number: usize) -> usize {
        let members = self.latest_validators().members().iter().map(number_of);
        members
            .filter(|node| self.machine.zones[node] != zone(number))
            .count()
    }
}
