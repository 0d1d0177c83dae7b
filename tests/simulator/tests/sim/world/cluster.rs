//! What the API server of a cluster does for registries: it grants one of them the lease, brings the budget for disruptions
//! into place, and may be wrong about nodes.

use std::time::Duration;

use axolotl_common::Epoch;
use axolotl_registry_core::instance::RuntimeCommand;

use super::{World, fleet::number};
use crate::sim::{invariants::Violation, net::Micros, node::Reply};

/// Duration of the lease, and for how long its holder acts on a renewal: as in `registry/kubernetes/src/lease.rs`.
const DURATION: Micros = 15_000_000;
const TRUSTED: Duration = Duration::from_millis(7_500);

impl World {
    /// Whether the runtime does not answer a registry.
    pub(super) fn is_away(&self, slot: usize) -> bool {
        self.machine.is_away || (self.machine.is_unplugged && slot == 0)
    }

    /// Whether the runtime says that a node runs.
    pub(super) fn seems_up(&self, node: usize) -> bool {
        self.nodes[node].running.is_some() && !self.machine.mistaken.contains(&node)
    }

    /// Whether the runtime carries out a command of a registry.
    pub(super) fn takes(&self, slot: usize, command: &RuntimeCommand) -> bool {
        let is_blocked = match command {
            RuntimeCommand::Spawn(spec) => {
                self.machine.is_refusing || self.machine.mistaken.contains(&number(&spec.node))
            }
            _ => false,
        };
        !self.is_away(slot) && !is_blocked
    }

    pub(super) fn mistake(&mut self, node: usize) {
        self.machine.reasons += 1;
        self.machine.mistaken.insert(node);
        self.count("running node taken for ended");
    }

    pub(super) fn unplug(&mut self, late: Micros) {
        self.machine.is_unplugged = true;
        // What this registry writes from now on, nobody else reads.
        self.stores[1] = self.stores[0].clone();
        let at = self.now + late;
        if let Some(process) = self.registries[0].as_mut() {
            process.store = 1;
            for link in process.links.values_mut() {
                link.last = at;
            }
        }
        self.count("registry unplugged");
    }

    /// Renews the lease of a registry, or takes that of a silent one. A registry that counts on its lease brings its budget into
    /// place.
    pub(super) fn keep_lease(&mut self, which: Reply) -> Result<(), Violation> {
        if !self.setup.plan.leased || self.is_away(which.slot) {
            return Ok(());
        }
        let now = self.now;
        let held = self.machine.lease.filter(|(_, at)| now - at < DURATION);
        let is_granted = held.is_none_or(|(holder, _)| holder == which.life);
        let names = self.process(which).and_then(|process| process.names.take());
        if is_granted {
            // Another registry may have acted before a lease that was not held.
            self.machine.named = names.filter(|_| held.is_some()).or(self.machine.named);
            self.machine.lease = Some((which.life, now));
        }
        let trusted = if is_granted { TRUSTED } else { Duration::ZERO };
        let named = self.machine.named;
        let names = self.input(which, false, |core, at| {
            core.lease().hold(at, at.monotonic_now + trusted, named)
        })?;
        if let (Some(Ok(names)), Some(process)) = (names, self.process(which)) {
            process.names = names;
        }
        let budget = self.process(which).and_then(|process| {
            let age = Duration::from_micros(now - process.started);
            let counts_on_it = process.core.state().holds_lease(age);
            counts_on_it.then(|| process.core.views().disruption_budget())
        });
        if let Some(budget) = budget {
            self.input(which, false, |core, at| {
                core.runtime().disruption_budget_applied(at, budget)
            })?;
        }
        Ok(())
    }

    /// Checks that a registry signs nothing once another one has the lease.
    pub(super) fn check_lease(&self, which: Reply, epoch: Epoch) -> Result<(), Violation> {
        let holder = self.machine.lease.map(|(holder, _)| holder);
        match holder.is_some_and(|holder| holder != which.life) {
            true => {
                let what = format!(
                    "registry {} signs epoch {epoch}, and has not the lease",
                    which.slot
                );
                self.broken("lease", what)
            }
            false => Ok(()),
        }
    }
}
