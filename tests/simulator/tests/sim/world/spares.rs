//! Invariants of spares: when one is added, whose seat it may take, and how many are left in the end.

use axolotl_common::NodeId;
use axolotl_registry_core::{
    instance::InstanceOrigin,
    plan::{Plan, PlanAction, PlanWaitReason, SeatChange, SpawnReason},
};

use super::{World, fleet::number};
use crate::sim::{invariants::Violation, ledger::number_of, node::Reply};

impl World {
    /// Checks that a plan adds no spare while a seat is to be filled, and moves a seat only to even out the zones.
    pub(super) fn check_spares(&mut self, which: Reply, plan: &Plan) -> Result<(), Violation> {
        let is_urgent = |waiting: &PlanWaitReason| {
            matches!(
                waiting,
                PlanWaitReason::Replacement { .. } | PlanWaitReason::Recovery(_)
            )
        };
        for action in &plan.actions {
            match action {
                PlanAction::Spawn {
                    why: SpawnReason::Spares { .. },
                } => {
                    self.count("spare added");
                    if let Some(urgent) =
                        plan.wait_reasons.iter().find(|waiting| is_urgent(waiting))
                    {
                        self.broken("spares", format!("a spare is added although {urgent}"))?;
                    }
                }
                PlanAction::Propose {
                    why:
                        SeatChange::Moved {
                            node,
                            successor: by,
                        },
                    ..
                } => {
                    self.count("seat moved");
                    let (from, to) = (self.neighbours(which, node), self.neighbours(which, by));
                    if from <= to + 1 {
                        let what = format!("{node} is moved from {from} validators to {to}");
                        self.broken("moves", what)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns how many of a registry's validators run in the zone of a node.
    fn neighbours(&self, which: Reply, label: &NodeId) -> usize {
        let zone = |node: usize| self.machine.zones.get(&node);
        let process = self.registries[which.slot].as_ref();
        let chain = process.and_then(|process| process.core.state().membership.chain());
        let members = chain
            .iter()
            .flat_map(|chain| chain.validators_in_force.members());
        members
            .filter(|member| zone(number_of(member)) == zone(number(label)))
            .count()
    }

    /// Returns whether the registry runs as many nodes without a seat as it takes to have the spares. Standbys of a compose file
    /// count, too.
    pub(super) fn has_spares(&self, members: &[usize]) -> bool {
        let spares = self.setup.fleet.map_or(0, |fleet| fleet.spares);
        let hosted = self.machine.hosted.iter();
        let idle = hosted.filter(|(node, _)| {
            let runs = self.nodes[**node].running.is_some();
            runs && !members.contains(node) && !self.machine.observers.contains(node)
        });
        let origins: Vec<InstanceOrigin> = idle.map(|(_, hosted)| hosted.origin).collect();
        let made = origins
            .iter()
            .filter(|origin| **origin == InstanceOrigin::Registry);
        made.count() <= spares && origins.len() >= spares
    }
}
