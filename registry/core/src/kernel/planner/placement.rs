//! Chooses the zones of validators, so that the loss of one zone does not cost the quorum.
//!
//! A new validator goes to the zone with the fewest. If there are enough zones, none holds more
//! validators than may fail at once. A replacement goes to the zone that lost a validator, unless
//! that whole zone is silent.
//!
//! Placement is only a preference. It never delays a replacement, and only a spare displaces a
//! validator that votes (`features::scaling::spares`).

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{NodeId, QuorumRule, Zone};

use super::observed::{Candidate, CandidateStage, Observed, Seat, ValidatorCondition};
use crate::types::{instance::InstanceOrigin, reason::Reason};

/// Counts the nodes of one zone.
#[derive(Clone, Copy, Debug, Default)]
struct ZoneTally {
    /// Validators that keep their seat.
    stays: usize,
    /// Validators that lose their seat.
    lost: usize,
    /// Validators that lose their seat because they have stopped sending heartbeats.
    silent: usize,
    /// Nodes that are expected to take a seat.
    coming: usize,
}

/// How suitable a zone is for one more validator. The lowest rank is the best, and the fields are
/// compared in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Whether every node of the zone has gone silent, so that the whole zone may be down.
    is_silent: bool,
    /// Whether the zone already holds as many validators as may fail at once.
    is_full: bool,
    /// Whether the zone has a successor for every validator that it loses.
    lacks_none: bool,
    /// Validators that stay in the zone, plus the nodes that are expected to take a seat there.
    nodes: usize,
}

/// How the validators are distributed over the zones.
#[derive(Clone, Debug)]
pub struct Occupancy<'a> {
    /// The key `None` collects the nodes whose zone is unknown.
    zones: BTreeMap<Option<&'a Zone>, ZoneTally>,
    /// Validators that may fail at the same time.
    most: usize,
}

impl<'a> Occupancy<'a> {
    /// Counts the validators in each zone. The tolerated failures are those of the current set, or
    /// of a set of `desired_validators` if that is larger.
    pub fn of(seats: &'a [Seat], rule: QuorumRule, desired_validators: usize) -> Self {
        let mut zones = BTreeMap::<Option<&Zone>, ZoneTally>::new();
        for seat in seats {
            let tally = zones.entry(seat.zone.as_ref()).or_default();
            match &seat.condition {
                ValidatorCondition::Failed { why, .. } => {
                    tally.lost += 1;
                    tally.silent += usize::from(*why == Reason::Unheard);
                }
                ValidatorCondition::Leaving { .. } => tally.lost += 1,
                ValidatorCondition::Live | ValidatorCondition::Waiting { .. } => tally.stays += 1,
            }
        }

        let set_size = seats.len().max(desired_validators);
        Self {
            zones,
            most: set_size - rule.quorum(set_size),
        }
    }

    /// Returns how many validators in a zone keep their seat.
    pub fn staying(&self, zone: Option<&Zone>) -> usize {
        self.zones.get(&zone).map_or(0, |tally| tally.stays)
    }

    /// Returns whether it helps to move a seat between two zones: `from` holds more validators than
    /// may fail, and would still hold at least as many as `to` after the move.
    pub fn is_relieved(&self, from: &Zone, to: &Zone) -> bool {
        let in_source = self.staying(Some(from));
        let in_destination = self.staying(Some(to));
        in_source > self.most && in_source > in_destination + 1
    }

    /// Returns how suitable a zone is for one more validator.
    pub fn rank(&self, zone: Option<&Zone>) -> Rank {
        let tally = self.zones.get(&zone).copied().unwrap_or_default();
        let expected_validators = tally.stays + tally.coming;
        Rank {
            is_silent: expected_validators == 0 && tally.lost > 0 && tally.silent == tally.lost,
            is_full: expected_validators >= self.most,
            lacks_none: tally.lost <= tally.coming,
            nodes: expected_validators,
        }
    }
}

/// Sorts candidates into the order in which they are used: first those that have caught up, then
/// those in the best zone, then those that the registry cannot remove, and finally by number.
///
/// Each candidate counts as seated when the ones behind it are ranked, so that every prefix of the
/// list is spread over the zones.
pub fn sort(
    candidates: &mut [Candidate],
    seats: &[Seat],
    rule: QuorumRule,
    desired_validators: usize,
) {
    // The occupancy borrows its zones, and cannot borrow them from the slice that is being sorted.
    let candidate_zones: BTreeSet<Zone> = candidates
        .iter()
        .filter_map(|candidate| candidate.zone.clone())
        .collect();
    let mut occupancy = Occupancy::of(seats, rule, desired_validators);
    let is_created_by_registry =
        |(_, origin): &(NodeId, InstanceOrigin)| *origin == InstanceOrigin::Registry;

    // This is a selection sort, because each choice changes the ranks of the zones.
    for index in 0..candidates.len() {
        candidates[index..].select_nth_unstable_by_key(0, |candidate| {
            let is_not_ready = candidate.stage != CandidateStage::Ready;
            let zone_rank = occupancy.rank(candidate.zone.as_ref());
            let is_removable = candidate
                .instance
                .as_ref()
                .is_some_and(is_created_by_registry);
            (is_not_ready, zone_rank, is_removable, candidate.number)
        });

        let chosen_zone = candidates[index]
            .zone
            .as_ref()
            .and_then(|zone| candidate_zones.get(zone));
        occupancy.zones.entry(chosen_zone).or_default().coming += 1;
    }
}

/// Returns `zones` in the order of preference for one more node. `incoming_zones` has the zone of
/// each node that is expected to take a seat, and such a node counts as if it had one.
pub fn order(
    observed: &Observed,
    desired_validators: usize,
    incoming_zones: &[Option<Zone>],
    zones: &BTreeSet<Zone>,
) -> Vec<Zone> {
    let mut occupancy = Occupancy::of(&observed.seats, observed.quorum, desired_validators);
    for zone in incoming_zones {
        occupancy.zones.entry(zone.as_ref()).or_default().coming += 1;
    }

    let mut ranked_zones: Vec<Zone> = zones.iter().cloned().collect();
    ranked_zones.sort_by_key(|zone| occupancy.rank(Some(zone)));
    ranked_zones
}

#[cfg(test)]
mod tests;
