//! Where validators are placed: fewest validators first, and at most as many in a zone as may fail, where there are enough
//! zones. A replacement belongs in the zone that lost a validator, unless nothing is heard of that zone.
//!
//! Placement is a preference. It never delays a replacement, and only a spare displaces a validator that votes
//! (`features::scaling::spares`).

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{NodeId, QuorumRule, Zone};

use super::observed::{Candidate, CandidateStage, Observed, Seat, ValidatorCondition};
use crate::types::{instance::InstanceOrigin, reason::Reason};

/// Nodes of one zone.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    /// Validators that keep their seat.
    stays: usize,
    /// Validators that lose it.
    lost: usize,
    /// Those of them of which nothing is heard.
    silent: usize,
    /// Nodes that may become validators.
    coming: usize,
}

/// How good a place is: the least is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    is_silent: bool,
    is_full: bool,
    lacks_none: bool,
    nodes: usize,
}

/// The zones of the validators.
#[derive(Clone, Debug)]
pub struct Occupancy<'a> {
    zones: BTreeMap<Option<&'a Zone>, Tally>,
    /// Validators that may fail at the same time.
    most: usize,
}

impl<'a> Occupancy<'a> {
    /// Returns the zones of these validators, of which there are to be `wanted`.
    pub fn of(seats: &'a [Seat], rule: QuorumRule, wanted: usize) -> Self {
        let n = seats.len().max(wanted);
        let mut zones = BTreeMap::<Option<&Zone>, Tally>::new();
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
        Self {
            zones,
            most: n - rule.quorum(n),
        }
    }

    /// Returns the validators in a zone that keep their seat.
    pub fn staying(&self, zone: Option<&Zone>) -> usize {
        self.zones.get(&zone).map_or(0, |tally| tally.stays)
    }

    /// Whether one zone holds more validators than may fail, and would still hold no fewer than another zone after it gave a
    /// seat to that one.
    pub fn is_relieved(&self, from: &Zone, to: &Zone) -> bool {
        let held = self.staying(Some(from));
        held > self.most && held > self.staying(Some(to)) + 1
    }

    /// Returns how good a place a zone is for one more validator.
    pub fn rank(&self, zone: Option<&Zone>) -> Rank {
        let tally = self.zones.get(&zone).copied().unwrap_or_default();
        let nodes = tally.stays + tally.coming;
        Rank {
            is_silent: nodes == 0 && tally.lost > 0 && tally.silent == tally.lost,
            is_full: nodes >= self.most,
            lacks_none: tally.lost <= tally.coming,
            nodes,
        }
    }
}

/// Sorts candidates into the order in which they are used: those that have caught up first, then those in the best zone,
/// then those that are never removed, then by number. Each counts as seated for the ones behind it, so that any number of the
/// first is spread over the zones. There are to be `wanted` validators.
pub fn sort(candidates: &mut [Candidate], seats: &[Seat], rule: QuorumRule, wanted: usize) {
    let zones: BTreeSet<Zone> = candidates.iter().filter_map(|c| c.zone.clone()).collect();
    let mut occupancy = Occupancy::of(seats, rule, wanted);
    for next in 0..candidates.len() {
        candidates[next..].select_nth_unstable_by_key(0, |candidate| {
            let given = |(_, origin): &(NodeId, InstanceOrigin)| *origin == InstanceOrigin::Given;
            let kept = candidate.instance.as_ref().is_none_or(given);
            let rank = occupancy.rank(candidate.zone.as_ref());
            (
                candidate.stage != CandidateStage::Ready,
                rank,
                !kept,
                candidate.number,
            )
        });
        let zone = candidates[next].zone.as_ref();
        let zone = zone.and_then(|zone| zones.get(zone));
        occupancy.zones.entry(zone).or_default().coming += 1;
    }
}

/// Returns the zones for one more node, the best first. Nodes on their way count as if they had a seat.
pub fn order(
    observed: &Observed,
    wanted: usize,
    on_their_way: &[Option<Zone>],
    zones: &BTreeSet<Zone>,
) -> Vec<Zone> {
    let mut occupancy = Occupancy::of(&observed.seats, observed.quorum, wanted);
    for zone in on_their_way {
        let tally = occupancy.zones.entry(zone.as_ref()).or_default();
        tally.coming += 1;
    }
    let mut order: Vec<Zone> = zones.iter().cloned().collect();
    order.sort_by_key(|zone| occupancy.rank(Some(zone)));
    order
}

#[cfg(test)]
mod tests;
