//! Asks the registry what an outage would cause, just before it happens.

use std::time::Duration;

use axolotl_common::registry_api::ZoneLossEffect;
use axolotl_registry_core::features::health::readiness::Outage;

use super::{World, fleet::label};
use crate::sim::{invariants::Violation, losses::Expect};

impl World {
    pub(super) fn forecast(&mut self, outage: Outage<'_>) {
        let process = self.registries[0].as_ref().expect("the registry runs");
        let deployment = process
            .core
            .views()
            .deployment(Duration::from_micros(self.now - process.started));
        let forecast = deployment
            .expect("there is a chain")
            .forecast_outage(outage);
        self.log(format_args!("{outage:?}: {forecast:?}"));
        self.count(format!("forecast: {}", forecast.effect.code()));
        self.forecast = Some(forecast.effect);
    }

    /// Makes the forecast for these nodes what the run expects.
    pub(super) fn expect_forecast(&mut self, nodes: &[usize]) {
        self.forecast(Outage::Nodes(&Vec::from_iter(
            nodes.iter().copied().map(label),
        )));
        let stops = self.forecast == Some(ZoneLossEffect::Stop);
        self.setup
            .loss
            .as_mut()
            .expect("there is a registry")
            .expect = if stops {
            Expect::Nothing
        } else {
            Expect::Blocks
        };
    }

    /// Checks that a chain which goes on got there in the way that was forecast.
    pub(super) fn check_forecast(&mut self) -> Result<(), Violation> {
        let has_recovered = self.tally.contains_key("recovery record");
        let seen = if has_recovered {
            ZoneLossEffect::Recovery
        } else {
            ZoneLossEffect::Replacement
        };
        match self.forecast.take() {
            Some(said) if said != seen => self.broken(
                "readiness",
                format!("{said:?} was forecast, and {seen:?} happened"),
            ),
            _ => Ok(()),
        }
    }
}
