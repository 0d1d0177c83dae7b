//! Zones of a registry that starts the nodes itself. Each fails as a whole: its nodes are frozen, and none starts there.

use std::collections::BTreeMap;

use axolotl_common::Zone;
use axolotl_registry_core::{
    features::health::readiness::Outage,
    instance::{Machine, SpawnSpec},
};

use super::World;
use crate::sim::{invariants::Violation, ledger::number_of, machine::zone};

impl World {
    /// Spreads the nodes of the genesis over so many zones.
    pub(super) fn spread_genesis(&mut self, zones: usize) {
        if zones > 0 {
            let placed = (0..self.setup.n).map(|node| (node, zone(node % zones)));
            self.machine.zones.extend(placed);
        }
    }

    /// Places a new node as the registry wishes, as far as there is power.
    pub(super) fn put_into_zone(&mut self, node: usize, spec: &SpawnSpec) {
        let dark = self.machine.dark.as_ref();
        let best = spec.preferred_zones.iter().find(|zone| Some(*zone) != dark);
        if let Some(zone) = best {
            self.machine.zones.insert(node, zone.clone());
        }
    }

    /// Returns the machine of a node.
    pub(super) fn machine_of(&self, node: usize) -> Option<Machine> {
        let zone = self.machine.zones.get(&node)?;
        Some(Machine {
            name: zone.to_string(),
            zone: Some(zone.clone()),
        })
    }

    pub(super) fn lose_zone(&mut self, number: usize) {
        let lost = zone(number);
        self.forecast(Outage::Zone(Some(&lost)));
        let zones = &self.machine.zones;
        let hosted = self.machine.hosted.keys().copied();
        let there: Vec<usize> = hosted
            .filter(|node| zones.get(node) == Some(&lost))
            .collect();
        self.machine.reasons += there.len();
        let frozen = there.into_iter().map(|node| (node, self.now));
        self.machine.frozen.extend(frozen);
        self.machine.dark = Some(lost);
        self.net_changed = self.now;
        self.cut_frozen();
    }

    /// A zone has power again. By then others must have the seats of its validators, as evenly spread as they can be.
    pub(super) fn return_zone(&mut self) -> Result<(), Violation> {
        let Some(dark) = self.machine.dark.take() else {
            return Ok(());
        };
        self.check_forecast()?;
        let set = self.latest_validators();
        let mut held = BTreeMap::<&Zone, usize>::new();
        for node in set.members().iter().map(number_of) {
            *held.entry(&self.machine.zones[&node]).or_default() += 1;
        }
        let others = self.setup.fleet.map_or(1, |fleet| fleet.zones - 1);
        let most = set.len().div_ceil(others);
        if held.contains_key(&dark) || held.values().any(|held| *held > most) {
            let what = format!("without {dark}, validators are placed so: {held:?}");
            return self.broken("zones", what);
        }
        self.thaw_all();
        Ok(())
    }

    pub(super) fn thaw_all(&mut self) {
        self.machine.frozen.clear();
        self.net.cut.clear();
        self.net.unheard.clear();
        self.net_changed = self.now;
    }
}
