//! The moves that are possible in a state of the theft model, and their effects.

use axolotl_common::membership::SeatChangeCounts;

use super::{
    ForcedRecordReaction, HonestNode, NodeConnectivity, TheftEnding, TheftModel, TheftState,
};
use crate::rules::{self, PlannedRecordFacts};

/// Seats that the thief adds at once: enough to leave the old validators without a quorum.
const SEATS_ADDED_AT_ONCE: u8 = 3;

/// Who signs a change of the validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValidatorChangeSigner {
    /// The thief, with the stolen key.
    Thief,
    /// The true registry. After the appointment, this is the successor's registry.
    Registry,
}

/// A planned record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedChange {
    /// Honest validators that lose their seat, one bit each.
    pub leaving_validator_mask: u8,
    /// Seats that the thief's nodes and dead keys lose.
    pub freed_stolen_or_nodeless_seats: u8,
    /// Spares that gain a seat, one bit each.
    pub joining_spare_mask: u8,
    /// Seats for nodes of the thief, which accept them.
    pub new_stolen_seats: u8,
    /// Seats for keys that belong to no node.
    pub new_nodeless_seats: u8,
    /// The validators that lose their seat approve.
    pub is_approved_by_leavers: bool,
    /// The record has the highest possible number.
    pub has_max_epoch_number: bool,
}

impl PlannedChange {
    fn seats_gained(self) -> usize {
        self.joining_spare_mask.count_ones() as usize
            + usize::from(self.new_stolen_seats + self.new_nodeless_seats)
    }

    fn seats_lost(self) -> usize {
        self.leaving_validator_mask.count_ones() as usize
            + usize::from(self.freed_stolen_or_nodeless_seats)
    }
}

/// One move. Nodes are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TheftMove {
    /// A node fails.
    Fail {
        /// The node.
        node: usize,
    },
    /// A failed node comes back.
    Restart {
        /// The node.
        node: usize,
    },
    /// A validator is cut off from all others.
    CutOff {
        /// The validator.
        node: usize,
    },
    /// A node that was cut off hears the others again.
    Return {
        /// The node.
        node: usize,
    },
    /// A node appends the blocks that it missed.
    Follow {
        /// The node.
        node: usize,
    },
    /// The holders of the offline keys appoint a successor of the stolen key.
    Appoint,
    /// A validator meets the successor.
    Meet {
        /// The validator.
        node: usize,
    },
    /// The change delay ends.
    Wait,
    /// A quorum votes for a planned record.
    Carry {
        /// Who signed it.
        by: ValidatorChangeSigner,
        /// The record.
        change: PlannedChange,
    },
    /// A recovery replaces the validators that are lost together with the quorum.
    Recover {
        /// Who signed the record, and chose the new validators.
        by: ValidatorChangeSigner,
    },
    /// The holders of the offline keys accept a loss, and the successor's registry continues with
    /// the survivors.
    AcceptLoss,
    /// The thief continues from a forced record, with nodes of his own.
    Force,
    /// The thief shows a validator a record that contradicts its chain.
    Contradict {
        /// The validator.
        node: usize,
    },
}

fn contains_node(node_mask: u8, node: usize) -> bool {
    node_mask >> node & 1 == 1
}

impl TheftModel {
    fn quorum(&self, chain: &TheftState) -> usize {
        self.bounds.quorum_rule.quorum(chain.seat_count())
    }

    /// Returns every possible move with the state after it.
    pub fn moves(&self, chain: &TheftState) -> Vec<(TheftMove, TheftState)> {
        let mut moves = Vec::new();
        if chain.ending.is_some() {
            return moves;
        }

        for node in 0..chain.honest_nodes.len() {
            self.push_node_moves(chain, node, &mut moves);
        }
        self.push_appointment_moves(chain, &mut moves);
        if !chain.are_epoch_numbers_exhausted {
            for (by, change) in self.signed_changes(chain) {
                if self.is_carried(chain, by, change) {
                    moves.push((
                        TheftMove::Carry { by, change },
                        self.carry(chain, by, change),
                    ));
                }
            }
            self.push_recovery_moves(chain, &mut moves);
        }

        // A forced record needs a sealed member. Validators that hear a quorum refuse to seal, but
        // a validator that is cut off does not refuse.
        let has_sealed_member = chain
            .honest_nodes
            .iter()
            .any(|honest| honest.is_member && honest.connectivity == NodeConnectivity::Cut);
        if chain.voting_count() >= self.quorum(chain)
            && rules::takes_forced(
                self.mutant,
                has_sealed_member,
                !self.bounds.has_offline_keys,
            )
        {
            let mut after = chain.clone();
            after.ending = Some(TheftEnding::Forked);
            moves.push((TheftMove::Force, after));
        }
        moves
    }

    /// Adds the moves that concern a single honest node.
    fn push_node_moves(
        &self,
        chain: &TheftState,
        node: usize,
        moves: &mut Vec<(TheftMove, TheftState)>,
    ) {
        let honest = chain.honest_nodes[node];
        let mut push = |step, change: &dyn Fn(&mut TheftState)| {
            let mut after = chain.clone();
            change(&mut after);
            moves.push((step, after));
        };

        if honest.is_member
            && honest.connectivity != NodeConnectivity::Down
            && chain.remaining_node_failures > 0
        {
            push(TheftMove::Fail { node }, &|after| {
                after.remaining_node_failures -= 1;
                after.honest_nodes[node].connectivity = NodeConnectivity::Down;
            });
        }
        if honest.is_member
            && honest.connectivity == NodeConnectivity::Connected
            && chain.remaining_validator_isolations > 0
        {
            push(TheftMove::CutOff { node }, &|after| {
                after.remaining_validator_isolations -= 1;
                after.honest_nodes[node].connectivity = NodeConnectivity::Cut;
            });
        }
        if honest.connectivity == NodeConnectivity::Down && chain.remaining_restarts > 0 {
            push(TheftMove::Restart { node }, &|after| {
                after.remaining_restarts -= 1;
                after.honest_nodes[node].connectivity = NodeConnectivity::Connected;
            });
        }
        if honest.connectivity == NodeConnectivity::Cut {
            push(TheftMove::Return { node }, &|after| {
                after.honest_nodes[node].connectivity = NodeConnectivity::Connected;
            });
        }

        if honest.connectivity != NodeConnectivity::Connected {
            return;
        }
        if honest.forced_record_reaction == ForcedRecordReaction::Unseen {
            push(TheftMove::Follow { node }, &|after| {
                self.meet_conflict(after, node);
            });
        }

        if honest.lacks_newest_validator_change
            && honest.forced_record_reaction == ForcedRecordReaction::None
        {
            // The node would vote against the missed change if it finds a node running that
            // has lost its seat meanwhile.
            let is_dismissed_node_alive = (0..chain.honest_nodes.len())
                .filter(|other| *other != node)
                .any(|other| {
                    let other = chain.honest_nodes[other];
                    other.has_lost_seat && other.connectivity != NodeConnectivity::Down
                });
            let would_vote = !is_dismissed_node_alive;
            let follows = rules::follows(self.mutant, would_vote);
            push(TheftMove::Follow { node }, &|after| {
                if follows {
                    after.honest_nodes[node].lacks_newest_validator_change = false;
                    after.honest_nodes[node].obeys_successor_authority |=
                        after.is_successor_record_in_force;
                } else {
                    after.ending = Some(TheftEnding::LeftBehind);
                }
            });
        }

        if chain.is_successor_authority_appointed
            && honest.is_member
            && !honest.obeys_successor_authority
        {
            push(TheftMove::Meet { node }, &|after| {
                after.honest_nodes[node].obeys_successor_authority = true;
            });
        }

        // The thief shows a record that names an old base, and is invalid in every other way.
        if honest.is_member && rules::conflict_stops(self.mutant, false) {
            push(TheftMove::Contradict { node }, &|after| {
                after.honest_nodes[node].connectivity = NodeConnectivity::Down;
                after.remaining_restarts = 0;
            });
        }
    }

    /// Shows a node the forced record that abandoned its blocks. A quorum that ignores the record
    /// continues the old chain for good.
    fn meet_conflict(&self, chain: &mut TheftState, node: usize) {
        chain.honest_nodes[node].forced_record_reaction =
            if rules::conflict_stops(self.mutant, true) {
                ForcedRecordReaction::Stopped
            } else {
                ForcedRecordReaction::Ignored
            };

        let ignores =
            |honest: &&HonestNode| honest.forced_record_reaction == ForcedRecordReaction::Ignored;
        if chain.honest_nodes.iter().filter(ignores).count() >= self.quorum(chain) {
            chain.ending = Some(TheftEnding::Forked);
        }
    }

    /// Adds the appointment of a successor or, once all living validators obey the successor, the
    /// end of the change delay.
    fn push_appointment_moves(&self, chain: &TheftState, moves: &mut Vec<(TheftMove, TheftState)>) {
        let mut after = chain.clone();
        if self.bounds.has_offline_keys && !chain.is_successor_authority_appointed {
            after.is_successor_authority_appointed = true;
            moves.push((TheftMove::Appoint, after));
        } else if chain.is_successor_authority_appointed && !chain.is_change_delay_over {
            let all_obey_successor = chain
                .honest_nodes
                .iter()
                .filter(|honest| honest.is_member && honest.connectivity != NodeConnectivity::Down)
                .all(|honest| honest.obeys_successor_authority);
            if all_obey_successor {
                after.is_change_delay_over = true;
                moves.push((TheftMove::Wait, after));
            }
        }
    }

    /// Returns the changes that the thief or the registry may sign.
    fn signed_changes(&self, chain: &TheftState) -> Vec<(ValidatorChangeSigner, PlannedChange)> {
        let no_change = PlannedChange::default();
        let mut changes = Vec::new();
        let members =
            (0..chain.honest_nodes.len()).filter(|node| chain.honest_nodes[*node].is_member);
        let member_mask = members.clone().fold(0u8, |mask, node| mask | 1 << node);

        if self.bounds.has_offline_keys {
            // Remove one validator. Its seat goes to the thief, to a dead key, or to nobody.
            let mut thefts = Vec::new();
            for node in members.clone() {
                for (stolen_seats, dead_seats) in [(1, 0), (0, 1), (0, 0)] {
                    thefts.push(PlannedChange {
                        leaving_validator_mask: 1 << node,
                        new_stolen_seats: stolen_seats,
                        new_nodeless_seats: dead_seats,
                        ..no_change
                    });
                }
            }

            // Replace all validators with dead keys, or add seats for the thief or for dead keys.
            let raids = [
                (member_mask, 0, member_mask.count_ones() as u8),
                (0, SEATS_ADDED_AT_ONCE, 0),
                (0, 0, SEATS_ADDED_AT_ONCE),
            ];
            thefts.extend(
                raids.map(|(loses, stolen_seats, dead_seats)| PlannedChange {
                    leaving_validator_mask: loses,
                    new_stolen_seats: stolen_seats,
                    new_nodeless_seats: dead_seats,
                    ..no_change
                }),
            );

            for change in thefts {
                changes.push((ValidatorChangeSigner::Thief, change));
                if rules::number_may_jump(self.mutant) {
                    let has_highest_number = true;
                    changes.push((
                        ValidatorChangeSigner::Thief,
                        PlannedChange {
                            has_max_epoch_number: has_highest_number,
                            ..change
                        },
                    ));
                }
            }
        }

        // The registry heals with a spare. Spares are interchangeable, so try only the first.
        let spare = chain
            .honest_nodes
            .iter()
            .position(|honest| honest.is_spare());
        let Some(spare) = spare else {
            return changes;
        };
        let heal = PlannedChange {
            joining_spare_mask: 1 << spare,
            ..no_change
        };
        for node in members {
            // A validator that votes is replaced by its own consent: it is drained.
            let change = PlannedChange {
                leaving_validator_mask: 1 << node,
                is_approved_by_leavers: chain.honest_nodes[node].votes(),
                ..heal
            };
            changes.push((ValidatorChangeSigner::Registry, change));
        }
        if chain.stolen_seats + chain.nodeless_seats > 0 {
            changes.push((
                ValidatorChangeSigner::Registry,
                PlannedChange {
                    freed_stolen_or_nodeless_seats: 1,
                    ..heal
                },
            ));
        }
        changes
    }

    /// Returns whether a quorum votes for a change.
    fn is_carried(
        &self,
        chain: &TheftState,
        by: ValidatorChangeSigner,
        change: PlannedChange,
    ) -> bool {
        let is_signed_by_stolen_key =
            by == ValidatorChangeSigner::Thief || !chain.is_successor_authority_appointed;
        let loses = (0..chain.honest_nodes.len())
            .filter(|node| contains_node(change.leaving_validator_mask, *node));
        let leaves_without_delay =
            |node: &usize| change.is_approved_by_leavers || !chain.honest_nodes[*node].votes();
        let seats = SeatChangeCounts {
            joining_validators: change.seats_gained(),
            leaving_validators: change.seats_lost(),
            leaving_with_own_approval: loses
                .clone()
                .filter(|_| change.is_approved_by_leavers)
                .count(),
            // The thief's nodes and dead keys are silent.
            leaving_without_change_delay: loses.filter(leaves_without_delay).count()
                + usize::from(change.freed_stolen_or_nodeless_seats),
        };

        let votes = |honest: &&HonestNode| {
            let facts = PlannedRecordFacts {
                seat_changes: seats,
                are_new_seats_accepted: change.new_nodeless_seats == 0,
                is_signing_authority_replaced: is_signed_by_stolen_key
                    && honest.obeys_successor_authority,
                is_change_delay_over: chain.is_change_delay_over,
            };
            honest.votes() && rules::votes_for_change(self.mutant, facts)
        };

        let thief_votes = match by {
            ValidatorChangeSigner::Thief => chain.stolen_seats,
            ValidatorChangeSigner::Registry => 0,
        };
        chain.honest_nodes.iter().filter(votes).count() + thief_votes >= self.quorum(chain)
    }

    /// Returns the state after a change has taken force.
    fn carry(
        &self,
        chain: &TheftState,
        by: ValidatorChangeSigner,
        change: PlannedChange,
    ) -> TheftState {
        let mut after = chain.clone();
        after.ending = match by {
            ValidatorChangeSigner::Thief => self.violation_by(chain, change),
            ValidatorChangeSigner::Registry => None,
        };

        for (node, honest) in after.honest_nodes.iter_mut().enumerate() {
            honest.lacks_newest_validator_change |=
                honest.connectivity != NodeConnectivity::Connected;
            if contains_node(change.leaving_validator_mask, node) {
                unseat(honest);
            }
            if contains_node(change.joining_spare_mask, node) {
                seat(honest);
            }
        }
        if chain.is_successor_authority_appointed && by == ValidatorChangeSigner::Registry {
            apply_successor_record(&mut after);
        }

        let freed = usize::from(change.freed_stolen_or_nodeless_seats);
        let from_thief = freed.min(chain.stolen_seats);
        after.stolen_seats = chain.stolen_seats - from_thief + usize::from(change.new_stolen_seats);
        after.nodeless_seats =
            chain.nodeless_seats - (freed - from_thief) + usize::from(change.new_nodeless_seats);
        after.are_epoch_numbers_exhausted = change.has_max_epoch_number;
        after
    }

    /// Returns the violation, if any, that a change signed by the thief causes.
    fn violation_by(&self, chain: &TheftState, change: PlannedChange) -> Option<TheftEnding> {
        let takes_seat = (0..).zip(&chain.honest_nodes).any(|(node, honest)| {
            contains_node(change.leaving_validator_mask, node) && honest.votes()
        });
        let violation = if takes_seat {
            TheftEnding::SeatTaken
        } else if change.seats_gained() != change.seats_lost() {
            TheftEnding::Resized
        } else if change.new_nodeless_seats > 0 {
            TheftEnding::DeadSeat
        } else if all_voters_obey_successor(chain) {
            TheftEnding::ReplacedActed
        } else {
            return None;
        };

        let tolerated_faults = self.bounds.quorum_rule.byzantine_faults(chain.seat_count());
        if chain.stolen_seats > tolerated_faults {
            Some(TheftEnding::Overrun)
        } else {
            Some(violation)
        }
    }

    /// Adds the moves that are possible while the quorum is lost.
    fn push_recovery_moves(&self, chain: &TheftState, moves: &mut Vec<(TheftMove, TheftState)>) {
        let voting_count = chain.voting_count();
        let quorum = self.quorum(chain);
        let seat_count = chain.seat_count();
        if voting_count == 0 || voting_count >= quorum {
            return;
        }

        // The thief signs a recovery, and gives every lost seat to a node of his own.
        let has_enough_survivors = voting_count + quorum > seat_count;
        if has_enough_survivors {
            let survivors_obey_thief = chain
                .honest_nodes
                .iter()
                .filter(|honest| honest.votes())
                .all(|honest| rules::obeys(self.mutant, honest.obeys_successor_authority));
            if survivors_obey_thief {
                let mut after = after_recovery(chain, 0);
                after.stolen_seats = seat_count - voting_count;
                after.ending =
                    all_voters_obey_successor(chain).then_some(TheftEnding::ReplacedActed);
                let by = ValidatorChangeSigner::Thief;
                moves.push((TheftMove::Recover { by }, after));
            }
        }

        // The true registry fills the lost seats with spares.
        let spares = chain
            .honest_nodes
            .iter()
            .filter(|honest| honest.is_spare())
            .count();
        let spares_needed = if chain.is_successor_authority_appointed {
            self.bounds
                .initial_member_count
                .saturating_sub(voting_count)
        } else {
            seat_count - voting_count
        };
        if spares < spares_needed {
            return;
        }

        if chain.is_successor_authority_appointed {
            let mut after = after_recovery(chain, spares_needed);
            apply_successor_record(&mut after);
            // A quorum that is away may have decided blocks that no survivor knows of.
            let is_away = |honest: &HonestNode| {
                honest.is_member && honest.connectivity != NodeConnectivity::Connected
            };
            let away_count = chain
                .honest_nodes
                .iter()
                .filter(|honest| is_away(honest))
                .count();
            if away_count >= quorum {
                for (old_node, new_node) in chain.honest_nodes.iter().zip(&mut after.honest_nodes) {
                    if is_away(old_node) {
                        new_node.forced_record_reaction = ForcedRecordReaction::Unseen;
                    }
                }
            }
            moves.push((TheftMove::AcceptLoss, after));
        } else if has_enough_survivors {
            let by = ValidatorChangeSigner::Registry;
            moves.push((
                TheftMove::Recover { by },
                after_recovery(chain, spares_needed),
            ));
        }
    }
}

/// Gives a node a seat.
fn seat(honest: &mut HonestNode) {
    honest.is_member = true;
    honest.has_lost_seat = false;
}

/// Takes a node's seat away.
fn unseat(honest: &mut HonestNode) {
    honest.is_member = false;
    honest.has_lost_seat = true;
}

/// Puts a record of the successor into force: all nodes that have it obey the successor only.
fn apply_successor_record(chain: &mut TheftState) {
    chain.is_successor_record_in_force = true;
    for honest in &mut chain.honest_nodes {
        honest.obeys_successor_authority |= !honest.lacks_newest_validator_change;
    }
}

/// Returns whether every validator that votes obeys the successor of the stolen key only.
fn all_voters_obey_successor(chain: &TheftState) -> bool {
    chain.voting_count() > 0
        && chain
            .honest_nodes
            .iter()
            .filter(|honest| honest.votes())
            .all(|honest| honest.obeys_successor_authority)
}

/// Returns the state after a recovery or forced record. The survivors keep their seats, and the
/// first `spares` spares each get a seat.
fn after_recovery(chain: &TheftState, spares: usize) -> TheftState {
    let mut after = chain.clone();
    let mut remaining_spares = spares;
    for honest in &mut after.honest_nodes {
        if honest.is_spare() && remaining_spares > 0 {
            remaining_spares -= 1;
            seat(honest);
        } else if honest.is_member && !honest.votes() {
            unseat(honest);
        }
        honest.lacks_newest_validator_change |= honest.connectivity != NodeConnectivity::Connected;
    }

    after.stolen_seats = 0;
    after.nodeless_seats = 0;
    after
}
