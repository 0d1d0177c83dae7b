//! What the loss of a zone means: the arithmetic of `/status`.
//!
//! With `n` validators, a quorum of `q` and `s` of them outside of the lost zone:
//!
//! | outside of the zone | its loss means |
//! |---|---|
//! | `s >= q` | blocks are decided without a break; its validators are replaced |
//! | `s + q > n`, and what [`Trust`] asks in addition | the registry recovers the quorum by itself |
//! | fewer | a stop, until the zone is back or an operator accepts a loss |
//!
//! Of three zones the fullest holds `n / 3` validators at least, which is more than may fail: at least four zones are
//! needed if the loss of any is to go unnoticed.

use std::{cmp::Reverse, collections::BTreeMap};

use axolotl_common::{
    NodeId, QuorumRule, Zone,
    registry_api::{ZoneLoss, ZoneStatus, ZonesStatus},
};

use crate::{state::State, types::rules::Trust};

/// A validator, as this arithmetic sees it.
#[derive(Clone, Debug)]
pub(crate) struct SeatInZone {
    /// Label.
    pub node: NodeId,
    /// Zone, if it is known.
    pub zone: Option<Zone>,
    /// Whether the validator votes.
    pub votes: bool,
}

/// Returns what the loss of each zone means; `None` where no validator names a zone.
pub(crate) fn survey(
    validators: &[SeatInZone],
    rule: QuorumRule,
    trust: Trust,
) -> Option<ZonesStatus> {
    if validators.iter().all(|placed| placed.zone.is_none()) {
        return None;
    }
    let (n, quorum) = (validators.len(), rule.quorum(validators.len()));
    let mut zones = BTreeMap::<Option<&Zone>, Vec<&SeatInZone>>::new();
    for placed in validators {
        zones.entry(placed.zone.as_ref()).or_default().push(placed);
    }
    let voting = |placed: &[&SeatInZone]| placed.iter().filter(|placed| placed.votes).count();
    let all = validators.iter().filter(|placed| placed.votes).count();

    let mut largest: Vec<usize> = zones.values().map(|placed| voting(placed)).collect();
    largest.sort_unstable_by_key(|count| Reverse(*count));
    let mut left = all;
    let goes_on = |lost: &usize| {
        left -= lost;
        left >= quorum
    };
    let tolerated = largest.iter().copied().take_while(goes_on).count();

    let zones = zones.into_iter().map(|(zone, placed)| {
        let left = all - voting(&placed);
        ZoneStatus {
            zone: zone.cloned(),
            validators: placed.iter().map(|placed| placed.node.clone()).collect(),
            left,
            loss: loss(left, n, rule, trust),
        }
    });
    Some(ZonesStatus {
        tolerated,
        zones: zones.collect(),
    })
}

fn loss(left: usize, n: usize, rule: QuorumRule, trust: Trust) -> ZoneLoss {
    let quorum = rule.quorum(n);
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    let margin = count(left) - count(n - quorum + 1);
    if left >= quorum {
        ZoneLoss::Replacement
    } else if margin >= trust.least_margin(rule, n) {
        ZoneLoss::Recovery
    } else {
        ZoneLoss::Stop
    }
}

/// Returns the validators in force with their zones; `votes` says of a label whether it votes.
pub(crate) fn placed(state: &State, votes: impl Fn(&NodeId) -> bool) -> Vec<SeatInZone> {
    let members = state.membership.chain().into_iter();
    let members = members.flat_map(|chain| chain.validators.members());
    let placed = members.map(|member| {
        let record = state
            .nodes
            .by_key(&member.public_key)
            .map(|node| &node.record);
        let node = record.map_or(&member.node_id, |record| &record.label);
        SeatInZone {
            node: node.clone(),
            zone: record.and_then(|record| state.zone_of(record)).cloned(),
            votes: votes(node),
        }
    });
    placed.collect()
}

/// Returns what the loss of each zone means; `votes` says of a label whether it votes.
pub(crate) fn zones(state: &State, votes: impl Fn(&NodeId) -> bool) -> Option<ZonesStatus> {
    let rule = state.membership.chain()?.validators.rule();
    survey(&placed(state, votes), rule, state.rules.trust)
}

#[cfg(test)]
mod tests;
