//! Performs the steps of `sim/histories.rs`, on the validators of the moment.

use axolotl_common::NodeId;
use axolotl_registry_core::{
    plan::SeatChange,
    types::{node::DepartureKind, rights::SeatApproval},
};
use rand::seq::SliceRandom;

use super::{Event, World};
use crate::sim::{
    faults::Fault,
    histories::HistoryStep,
    invariants::Violation,
    ledger::{self, Stored, number_of},
    losses::LossFault,
    net::{Micros, Script},
    node::Reply,
};

/// Long enough for a block to be decided by one node alone.
const STARVATION: Micros = 2_000_000;
/// Long enough for released validators to vote.
const ARCHIVER_START: Micros = 4_000_000;

impl World {
    pub(super) fn history(&mut self, step: HistoryStep) -> Result<(), Violation> {
        let newest = self.newest_chain().clone();
        match step {
            HistoryStep::Archive => self.witnessed.archive = Some(newest),
            HistoryStep::DetachArchiver => self.witnessed.is_archiver_detached = true,
            HistoryStep::RestartRegistry => {
                self.witnessed.archiver_starts_at = self.now + ARCHIVER_START;
                self.start_registry(0, 0)?;
            }
            HistoryStep::Settle => {
                (self.witnessed.settled, self.witnessed.settled_at) = (Some(newest), self.now);
            }
            HistoryStep::ContinueElsewhere(evidence) => self.continue_elsewhere(evidence),
            HistoryStep::Disown => self.disown_later_timeline()?,
            HistoryStep::Restart(step) => self.restart_step(step)?,
            HistoryStep::Bar(node) => self.bar(node)?,
            HistoryStep::LoseTail(node, most) => {
                let is_logged = |stored: &&Stored| {
                    let mut deciders = self
                        .witnessed
                        .deciders
                        .get(&stored.hash)
                        .into_iter()
                        .flatten();
                    stored.proof.certificate().is_none()
                        || deciders.any(|node| !self.lost.contains(node))
                };
                let count = self.nodes[node]
                    .disk
                    .chain
                    .held()
                    .rev()
                    .take(most)
                    .take_while(is_logged)
                    .count();
                self.fault(Fault::LoseBlocks(node, count as u64))?;
            }
            HistoryStep::Replace(seat) => {
                // With owners, this is the spare of the seat's owner.
                let (mut members, spare) =
                    (newest.set.members().to_vec(), 2 * self.setup.n - 1 - seat);
                let is_free =
                    !members.contains(&ledger::member(spare)) && !self.lost.contains(&spare);
                if let (true, Some(member), Some(process)) =
                    (is_free, members.get_mut(seat), &self.registries[0])
                    && !process.core.recovery().is_open()
                    && process
                        .core
                        .state()
                        .membership
                        .chain()
                        .is_some_and(|chain| chain.pending_epoch_record.is_none())
                {
                    *member = ledger::member(spare);
                    let which = Reply {
                        slot: 0,
                        life: process.life,
                    };
                    self.input(which, false, |core, at| {
                        core.reconciler()
                            .propose_members(at, members, SeatChange::Renumbered)
                    })?;
                }
            }
            HistoryStep::LoseQuorum {
                survivors,
                is_locked,
            } => {
                let mut members: Vec<_> = newest.set.members().iter().map(number_of).collect();
                members.shuffle(&mut self.rng);
                // The first validators go first: their owners still have a spare.
                members.sort_by_key(|node| *node < self.setup.n);
                let lost = members.split_off(survivors.min(members.len() - 1));
                if is_locked {
                    let unlocked = lost[1..]
                        .iter()
                        .take(newest.set.len() - newest.set.quorum())
                        .copied()
                        .collect();
                    self.loss_fault(LossFault::Script(Script {
                        early: None,
                        decides: lost[0],
                        unlocked,
                    }))?;
                }
                self.after(STARVATION, Event::Fault(Fault::Loss(LossFault::Lose(lost))));
                self.after(STARVATION, Event::Fault(Fault::HealNetwork));
            }
            HistoryStep::PowerOn(node)
                if self.lost.contains(&node) && !self.nodes[node].has_forgotten() => {}
            HistoryStep::PowerOn(node) => self.loss_fault(LossFault::Return(node))?,
        }
        Ok(())
    }

    /// Runs `nodes revoke` and `nodes remove`. The registry refuses the first for a validator.
    fn bar(&mut self, node: usize) -> Result<(), Violation> {
        let Some(process) = &self.registries[0] else {
            return Ok(());
        };
        let which = Reply {
            slot: 0,
            life: process.life,
        };
        let label = NodeId::numbered(node as u64 + 1);

        let revoked = self.input(which, false, |core, at| {
            core.admin().set_standing(at, &label, SeatApproval::Revoked)
        })?;
        if let Some(Ok(_)) = revoked {
            self.input(which, false, |core, at| {
                core.admin().leave(at, &label, DepartureKind::Delete)
            })?;
        }
        Ok(())
    }
}
