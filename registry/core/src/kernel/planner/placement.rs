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

use super::observed::{Candidate, CandidateStage, ObservedCluster, Seat, ValidatorCondition};
use crate::types::{instance::InstanceOrigin, reason::NodeStateReason};

/// Counts the nodes of one zone.
#[derive(Clone, Copy, Debug, Default)]
struct ZoneNodeCounts {
    /// Validators that keep their seat.
    staying_validators: usize,
    /// Validators that lose their seat.
    outgoing_validators: usize,
    /// Validators that lose their seat because they have stopped sending heartbeats.
    silent_validators: usize,
    /// Nodes that are expected to take a seat.
    incoming_nodes: usize,
}

/// How suitable a zone is for one more validator. The lowest rank is the best, and the fields are
/// compared in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ZoneRank {
    /// Whether every node of the zone has gone silent, so that the whole zone may be down.
    all_nodes_silent: bool,
    /// Whether the zone already holds as many validators as may fail at once.
    is_at_validator_limit: bool,
    /// Whether the zone has a successor for every validator that it loses.
    has_successor_for_each_leaver: bool,
    /// Validators that stay in the zone, plus the nodes that are expected to take a seat there.
    expected_validators: usize,
}

/// How the validators are distributed over the zones.
#[derive(Clone, Debug)]
pub struct ZoneOccupancy<'a> {
    /// The key `None` collects the nodes whose zone is unknown.
    node_counts_by_zone: BTreeMap<Option<&'a Zone>, ZoneNodeCounts>,
    /// Validators that may fail at the same time.
    tolerated_validator_failures: usize,
}

impl<'a> ZoneOccupancy<'a> {
    /// Counts the validators in each zone. The tolerated failures are those of the current set, or
    /// of a set of `desired_validators` if that is larger.
    pub fn of(seats: &'a [Seat], rule: QuorumRule, desired_validators: usize) -> Self {
        let mut zones = BTreeMap::<Option<&Zone>, ZoneNodeCounts>::new();
        for seat in seats {
            let tally = zones.entry(seat.zone.as_ref()).or_default();
            match &seat.condition {
                ValidatorCondition::Failed { why, .. } => {
                    tally.outgoing_validators += 1;
                    tally.silent_validators +=
                        usize::from(*why == NodeStateReason::HeartbeatOverdue);
                }
                ValidatorCondition::Leaving { .. } => tally.outgoing_validators += 1,
                ValidatorCondition::Live | ValidatorCondition::Waiting { .. } => {
                    tally.staying_validators += 1;
                }
            }
        }

        let set_size = seats.len().max(desired_validators);
        Self {
            node_counts_by_zone: zones,
            tolerated_validator_failures: set_size - rule.quorum(set_size),
        }
    }

    /// Returns how many validators in a zone keep their seat.
    pub fn staying_in(&self, zone: Option<&Zone>) -> usize {
        self.node_counts_by_zone
            .get(&zone)
            .map_or(0, |tally| tally.staying_validators)
    }

    /// Returns whether it helps to move a seat between two zones: `from` holds more validators than
    /// may fail, and would still hold at least as many as `to` after the move.
    pub fn is_improved_by_move(&self, from: &Zone, to: &Zone) -> bool {
        let in_source = self.staying_in(Some(from));
        let in_destination = self.staying_in(Some(to));
        in_source > self.tolerated_validator_failures && in_source > in_destination + 1
    }

    /// Returns how suitable a zone is for one more validator.
    pub fn rank(&self, zone: Option<&Zone>) -> ZoneRank {
        let tally = self
            .node_counts_by_zone
            .get(&zone)
            .copied()
            .unwrap_or_default();
        let expected_validators = tally.staying_validators + tally.incoming_nodes;
        ZoneRank {
            all_nodes_silent: expected_validators == 0
                && tally.outgoing_validators > 0
                && tally.silent_validators == tally.outgoing_validators,
            is_at_validator_limit: expected_validators >= self.tolerated_validator_failures,
            has_successor_for_each_leaver: tally.outgoing_validators <= tally.incoming_nodes,
            expected_validators,
        }
    }
}

/// Sorts candidates into the order in which they are used: first those that have caught up, and
/// last the obstructed ones. Among equals, those in the best zone come first, then those that the
/// registry cannot remove, and finally the lowest numbers.
///
/// Each candidate counts as seated when the ones behind it are ranked, so that every prefix of the
/// list is spread over the zones.
pub fn sort_candidates(
    candidates: &mut [Candidate],
    seats: &[Seat],
    rule: QuorumRule,
    desired_validators: usize,
) {
    // Copy the zones: `occupancy` keeps references to them, which must not point into the slice
    // that is being sorted.
    let candidate_zones: BTreeSet<Zone> = candidates
        .iter()
        .filter_map(|candidate| candidate.zone.clone())
        .collect();
    let mut occupancy = ZoneOccupancy::of(seats, rule, desired_validators);
    let is_created_by_registry =
        |(_, origin): &(NodeId, InstanceOrigin)| *origin == InstanceOrigin::Registry;

    // This is a selection sort, because each choice changes the ranks of the zones.
    for index in 0..candidates.len() {
        candidates[index..].select_nth_unstable_by_key(0, |candidate| {
            let is_not_ready = candidate.readiness_stage != CandidateStage::Ready;
            let zone_rank = occupancy.rank(candidate.zone.as_ref());
            let is_removable = candidate
                .instance_label_and_origin
                .as_ref()
                .is_some_and(is_created_by_registry);
            (
                is_not_ready,
                candidate.is_obstructed(),
                zone_rank,
                is_removable,
                candidate.node_number,
            )
        });

        let chosen_zone = candidates[index]
            .zone
            .as_ref()
            .and_then(|zone| candidate_zones.get(zone));
        occupancy
            .node_counts_by_zone
            .entry(chosen_zone)
            .or_default()
            .incoming_nodes += 1;
    }
}

/// Returns `zones` in the order of preference for one more node. `incoming_zones` has the zone of
/// each node that is expected to take a seat, and such a node counts as if it had one.
pub fn zones_by_preference(
    observed: &ObservedCluster,
    desired_validators: usize,
    incoming_zones: &[Option<Zone>],
    zones: &BTreeSet<Zone>,
) -> Vec<Zone> {
    let mut occupancy =
        ZoneOccupancy::of(&observed.seats, observed.quorum_rule, desired_validators);
    for zone in incoming_zones {
        occupancy
            .node_counts_by_zone
            .entry(zone.as_ref())
            .or_default()
            .incoming_nodes += 1;
    }

    let mut ranked_zones: Vec<Zone> = zones.iter().cloned().collect();
    ranked_zones.sort_by_key(|zone| occupancy.rank(Some(zone)));
    ranked_zones
}

#[cfg(test)]
mod tests;
