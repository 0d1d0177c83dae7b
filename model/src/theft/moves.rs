//! Everything that may happen next.

use axolotl_common::membership::SeatChangeCounts;

use super::{Conflict, Contact, Ending, HonestNode, Theft, TheftState};
use crate::rules::{self, ChangeFacts};

/// Seats that the thief adds at once: enough to leave the old validators without a quorum.
const ADDED: u8 = 3;

/// Who signs a change of the validators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signer {
    /// The thief, with the stolen key.
    Thief,
    /// The true registry; after the appointment, that of the successor.
    Registry,
}

/// A planned record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedChange {
    /// Honest validators that lose their seat, one bit each.
    pub loses: u8,
    /// Seats that the thief's nodes and dead keys lose.
    pub frees: u8,
    /// Spares that gain a seat, one bit each.
    pub gains: u8,
    /// Seats for nodes of the thief, which accept them.
    pub stolen: u8,
    /// Seats for keys that belong to no node.
    pub dead: u8,
    /// The validators that lose their seat approve.
    pub is_approved: bool,
    /// The record has the greatest number that there is.
    pub is_last: bool,
}

impl PlannedChange {
    fn gained(self) -> usize {
        self.gains.count_ones() as usize + usize::from(self.stolen + self.dead)
    }

    fn lost(self) -> usize {
        self.loses.count_ones() as usize + usize::from(self.frees)
    }
}

/// One move. Nodes are identified by their place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Move {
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
        by: Signer,
        /// The record.
        change: PlannedChange,
    },
    /// A recovery replaces the validators that are lost together with the quorum.
    Recover {
        /// Who signed the record, and chose the new validators.
        by: Signer,
    },
    /// The holders of the offline keys accept a loss, and the successor's registry continues with the survivors.
    AcceptLoss,
    /// The thief continues from a forced record, with nodes of his own.
    Force,
    /// The thief shows a validator a record that contradicts its chain.
    Contradict {
        /// The validator.
        node: usize,
    },
}

fn has(nodes: u8, node: usize) -> bool {
    nodes >> node & 1 == 1
}

impl Theft {
    fn quorum(&self, chain: &TheftState) -> usize {
        self.world.quorum.quorum(chain.size())
    }

    /// Returns every possible move with the state after it.
    pub fn moves(&self, chain: &TheftState) -> Vec<(Move, TheftState)> {
        let mut moves = Vec::new();
        if chain.end.is_some() {
            return moves;
        }
        for node in 0..chain.places.len() {
            self.moves_of(chain, node, &mut moves);
        }
        self.moves_of_people(chain, &mut moves);
        if !chain.is_exhausted {
            for (by, change) in self.changes(chain) {
                if self.is_carried(chain, by, change) {
                    moves.push((Move::Carry { by, change }, self.carry(chain, by, change)));
                }
            }
            self.recoveries(chain, &mut moves);
        }
        let mut members = chain.places.iter().filter(|place| place.is_member);
        let has_sealed_member = members.any(|place| place.contact == Contact::Cut);
        // Validators that hear a quorum refuse to seal. One that is cut off does not.
        if chain.voting() >= self.quorum(chain)
            && rules::takes_forced(self.mutant, has_sealed_member, !self.world.offline_keys)
        {
            let mut after = chain.clone();
            after.end = Some(Ending::Forked);
            moves.push((Move::Force, after));
        }
        moves
    }

    fn moves_of(&self, chain: &TheftState, node: usize, moves: &mut Vec<(Move, TheftState)>) {
        let place = chain.places[node];
        let mut push = |step, change: &dyn Fn(&mut TheftState)| {
            let mut after = chain.clone();
            change(&mut after);
            moves.push((step, after));
        };
        if place.is_member && place.contact != Contact::Down && chain.failures > 0 {
            push(Move::Fail { node }, &|after| {
                after.failures -= 1;
                after.places[node].contact = Contact::Down;
            });
        }
        if place.is_member && place.contact == Contact::Connected && chain.cuts > 0 {
            push(Move::CutOff { node }, &|after| {
                after.cuts -= 1;
                after.places[node].contact = Contact::Cut;
            });
        }
        if place.contact == Contact::Down && chain.restarts > 0 {
            push(Move::Restart { node }, &|after| {
                after.restarts -= 1;
                after.places[node].contact = Contact::Connected;
            });
        }
        if place.contact == Contact::Cut {
            push(Move::Return { node }, &|after| {
                after.places[node].contact = Contact::Connected;
            });
        }
        if place.contact != Contact::Connected {
            return;
        }
        if place.conflict == Conflict::Unseen {
            push(Move::Follow { node }, &|after| {
                self.meet_conflict(after, node);
            });
        }
        if place.is_behind && place.conflict == Conflict::None {
            let mut others = (0..chain.places.len()).filter(|other| *other != node);
            // The node finds those alive that lost their seats meanwhile.
            let would_vote = !others.any(|other| {
                let other = chain.places[other];
                other.is_dismissed && other.contact != Contact::Down
            });
            let follows = rules::follows(self.mutant, would_vote);
            push(Move::Follow { node }, &|after| match follows {
                true => {
                    after.places[node].is_behind = false;
                    after.places[node].obeys_successor |= after.is_proven;
                }
                false => after.end = Some(Ending::LeftBehind),
            });
        }
        if chain.is_appointed && place.is_member && !place.obeys_successor {
            push(Move::Meet { node }, &|after| {
                after.places[node].obeys_successor = true;
            });
        }
        // The thief's record names an old base, and nothing else in it is right.
        if place.is_member && rules::conflict_stops(self.mutant, false) {
            push(Move::Contradict { node }, &|after| {
                after.places[node].contact = Contact::Down;
                after.restarts = 0;
            });
        }
    }

    /// Shows a node the forced record that gave up its blocks. A quorum that ignores it continues the old chain for good.
    fn meet_conflict(&self, chain: &mut TheftState, node: usize) {
        chain.places[node].conflict = match rules::conflict_stops(self.mutant, true) {
            true => Conflict::Stopped,
            false => Conflict::Ignored,
        };
        let ignores = |place: &&HonestNode| place.conflict == Conflict::Ignored;
        if chain.places.iter().filter(ignores).count() >= self.quorum(chain) {
            chain.end = Some(Ending::Forked);
        }
    }

    fn moves_of_people(&self, chain: &TheftState, moves: &mut Vec<(Move, TheftState)>) {
        let mut after = chain.clone();
        if self.world.offline_keys && !chain.is_appointed {
            after.is_appointed = true;
            moves.push((Move::Appoint, after));
        } else if chain.is_appointed && !chain.has_waited {
            let mut living = chain
                .places
                .iter()
                .filter(|place| place.is_member && place.contact != Contact::Down);
            if living.all(|place| place.obeys_successor) {
                after.has_waited = true;
                moves.push((Move::Wait, after));
            }
        }
    }

    /// Returns the changes that somebody signs.
    fn changes(&self, chain: &TheftState) -> Vec<(Signer, PlannedChange)> {
        let nothing = PlannedChange::default();
        let mut changes = Vec::new();
        let members = (0..chain.places.len()).filter(|node| chain.places[*node].is_member);
        let all = members.clone().fold(0u8, |all, node| all | 1 << node);
        if self.world.offline_keys {
            let mut thefts = Vec::new();
            for node in members.clone() {
                for (stolen, dead) in [(1, 0), (0, 1), (0, 0)] {
                    thefts.push(PlannedChange {
                        loses: 1 << node,
                        stolen,
                        dead,
                        ..nothing
                    });
                }
            }
            let raids = [
                (all, 0, all.count_ones() as u8),
                (0, ADDED, 0),
                (0, 0, ADDED),
            ];
            thefts.extend(raids.map(|(loses, stolen, dead)| PlannedChange {
                loses,
                stolen,
                dead,
                ..nothing
            }));
            for change in thefts {
                changes.push((Signer::Thief, change));
                if rules::number_may_jump(self.mutant) {
                    let is_last = true;
                    changes.push((Signer::Thief, PlannedChange { is_last, ..change }));
                }
            }
        }
        // Spares are alike: the first one stands for all.
        let spare = chain.places.iter().position(|place| place.is_spare());
        let Some(spare) = spare else { return changes };
        let heal = PlannedChange {
            gains: 1 << spare,
            ..nothing
        };
        for node in members {
            // A validator that votes is replaced by its own consent: it is drained.
            let change = PlannedChange {
                loses: 1 << node,
                is_approved: chain.places[node].votes(),
                ..heal
            };
            changes.push((Signer::Registry, change));
        }
        if chain.stolen + chain.dead > 0 {
            changes.push((Signer::Registry, PlannedChange { frees: 1, ..heal }));
        }
        changes
    }

    /// Returns whether a quorum votes for a change.
    fn is_carried(&self, chain: &TheftState, by: Signer, change: PlannedChange) -> bool {
        let of_replaced = by == Signer::Thief || !chain.is_appointed;
        let loses = (0..chain.places.len()).filter(|node| has(change.loses, *node));
        let is_free = |node: &usize| change.is_approved || !chain.places[*node].votes();
        let seats = SeatChangeCounts {
            joining_validators: change.gained(),
            leaving_validators: change.lost(),
            leaving_with_own_approval: loses.clone().filter(|_| change.is_approved).count(),
            // The thief's nodes and dead keys are silent.
            leaving_without_change_delay: loses.filter(is_free).count() + usize::from(change.frees),
        };
        let votes = |place: &&HonestNode| {
            let facts = ChangeFacts {
                seats,
                is_accepted: change.dead == 0,
                is_replaced: of_replaced && place.obeys_successor,
                has_waited: chain.has_waited,
            };
            place.votes() && rules::votes_for_change(self.mutant, facts)
        };
        let own = match by {
            Signer::Thief => chain.stolen,
            Signer::Registry => 0,
        };
        chain.places.iter().filter(votes).count() + own >= self.quorum(chain)
    }

    fn carry(&self, chain: &TheftState, by: Signer, change: PlannedChange) -> TheftState {
        let mut after = chain.clone();
        after.end = match by {
            Signer::Thief => self.judge(chain, change),
            Signer::Registry => None,
        };
        for (node, place) in after.places.iter_mut().enumerate() {
            place.is_behind |= place.contact != Contact::Connected;
            if has(change.loses, node) {
                (place.is_member, place.is_dismissed) = (false, true);
            }
            if has(change.gains, node) {
                seat(place);
            }
        }
        if chain.is_appointed && by == Signer::Registry {
            prove_successor(&mut after);
        }
        let freed = usize::from(change.frees);
        let from_thief = freed.min(chain.stolen);
        after.stolen = chain.stolen - from_thief + usize::from(change.stolen);
        after.dead = chain.dead - (freed - from_thief) + usize::from(change.dead);
        after.is_exhausted = change.is_last;
        after
    }

    /// Returns what a change that the thief signed violates.
    fn judge(&self, chain: &TheftState, change: PlannedChange) -> Option<Ending> {
        let mut places = (0..).zip(&chain.places);
        let takes_seat = places.any(|(node, place)| has(change.loses, node) && place.votes());
        let violated = if takes_seat {
            Ending::SeatTaken
        } else if change.gained() != change.lost() {
            Ending::Resized
        } else if change.dead > 0 {
            Ending::DeadSeat
        } else if all_have_met(chain) {
            Ending::ReplacedActed
        } else {
            return None;
        };
        let liars = self.world.quorum.byzantine_faults(chain.size());
        Some(match chain.stolen > liars {
            true => Ending::Overrun,
            false => violated,
        })
    }

    /// Adds what may happen while the quorum is lost.
    fn recoveries(&self, chain: &TheftState, moves: &mut Vec<(Move, TheftState)>) {
        let (voting, quorum, size) = (chain.voting(), self.quorum(chain), chain.size());
        if voting == 0 || voting >= quorum {
            return;
        }
        if voting + quorum > size {
            let mut survivors = chain.places.iter().filter(|place| place.votes());
            if survivors.all(|place| rules::obeys(self.mutant, place.obeys_successor)) {
                let mut after = continued(chain, 0);
                after.stolen = size - voting;
                after.end = all_have_met(chain).then_some(Ending::ReplacedActed);
                let by = Signer::Thief;
                moves.push((Move::Recover { by }, after));
            }
        }
        let spares = chain.places.iter().filter(|place| place.is_spare()).count();
        let wanted = match chain.is_appointed {
            true => self.world.members.saturating_sub(voting),
            false => size - voting,
        };
        if spares < wanted {
            return;
        }
        if chain.is_appointed {
            let mut after = continued(chain, wanted);
            prove_successor(&mut after);
            // A quorum that is away may have decided blocks that no survivor knows of.
            let is_away =
                |place: &HonestNode| place.is_member && place.contact != Contact::Connected;
            if chain.places.iter().filter(|place| is_away(place)).count() >= quorum {
                for (was, is) in chain.places.iter().zip(&mut after.places) {
                    if is_away(was) {
                        is.conflict = Conflict::Unseen;
                    }
                }
            }
            moves.push((Move::AcceptLoss, after));
        } else if voting + quorum > size {
            let by = Signer::Registry;
            moves.push((Move::Recover { by }, continued(chain, wanted)));
        }
    }
}

/// Gives a node a seat.
fn seat(place: &mut HonestNode) {
    place.is_member = true;
    place.is_dismissed = false;
}

/// Puts a record of the successor into force: all nodes that have it obey the successor only.
fn prove_successor(chain: &mut TheftState) {
    chain.is_proven = true;
    for place in &mut chain.places {
        place.obeys_successor |= !place.is_behind;
    }
}

/// Returns whether every validator that votes obeys the successor of the stolen key only.
fn all_have_met(chain: &TheftState) -> bool {
    let mut voting = chain.places.iter().filter(|place| place.votes());
    chain.voting() > 0 && voting.all(|place| place.obeys_successor)
}

/// Returns the chain after a record that stands alone: the survivors keep their seats, and the first spares get others.
fn continued(chain: &TheftState, spares: usize) -> TheftState {
    let mut after = chain.clone();
    let mut left = spares;
    for place in &mut after.places {
        if place.is_spare() && left > 0 {
            left -= 1;
            seat(place);
        } else if place.is_member && !place.votes() {
            (place.is_member, place.is_dismissed) = (false, true);
        }
        place.is_behind |= place.contact != Contact::Connected;
    }
    (after.stolen, after.dead) = (0, 0);
    after
}
