//! Measures the latencies between validators, to extend timeouts and to choose the next leader.
//!
//! **Timeouts.** The timeouts of the genesis are meant for validators in one data centre. They are
//! extended by the round trips that the network layer measures to every peer, whether or not that
//! peer ever leads.
//!
//! **The next leader.** A leader's *quorum latency* is the time from sending a proposal until a
//! quorum has executed and prevoted for it. This node cannot measure that directly for another
//! leader, but it sees each *prevote delay*: the time between the arrival of the proposal and the
//! arrival of a validator's prevote. So:
//!
//! ```text
//! leader -> voter, and execution = prevote delay + (leader -> here) - (voter -> here)
//! ```
//!
//! The two one-way latencies are taken as half of the round trips. A quorum latency can only be
//! measured while its validator leads. All validators lead in turn, so each is measured regularly.
//!
//! Safety does not depend on these measurements. A Byzantine validator that distorts them can gain
//! the lead for the rest of a term, or delay rounds by [`MAX_ROUND_TRIP`].

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use axolotl_common::{Height, PublicKey, Round, ValidatorSet, VoteKind};

use crate::{input::Now, message::Vote};

/// Longest round trip by which a timeout is extended. It is about twice the time that light in a
/// fibre takes around the globe.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(500);
/// Number of recent proposals whose prevotes are still timed. A distant validator's votes arrive
/// several heights late. At fifty blocks per second, this number covers 300 ms.
const MAX_TIMED_PROPOSALS: usize = 16;
/// Each prevote moves an estimate up or down by at most the estimate divided by this.
const STEP_DIVISOR: u32 = 16;
/// Lower bound of that step size, without which an estimate near zero could not grow.
const MIN_STEP: Duration = Duration::from_micros(50);
/// A successor's quorum latency must be lower than this node's by at least this much. That is more
/// than nodes of one data centre differ under load, and less than neighbouring data centres do.
const MIN_GAIN: Duration = Duration::from_millis(10);
/// The gain must also be at least this node's own quorum latency divided by this.
const MIN_GAIN_DIVISOR: u32 = 4;

/// A recent proposal whose prevotes are being timed.
#[derive(Debug)]
struct TimedProposal {
    height_and_round: (Height, Round),
    leader: PublicKey,
    /// When the proposal arrived, or when this node sent it.
    first_seen_at: Now,
    /// The validators whose prevote has been timed already.
    measured_voters: BTreeSet<PublicKey>,
}

/// The [measured latencies](self), with at most one entry for each pair of validators.
#[derive(Debug)]
pub(crate) struct ValidatorLatencies {
    own_key: PublicKey,
    round_trip_times: BTreeMap<PublicKey, Duration>,
    recent_proposals: VecDeque<TimedProposal>,
    /// The estimated prevote delays, by leader and then by voter.
    prevote_delays_by_leader: BTreeMap<PublicKey, BTreeMap<PublicKey, Duration>>,
    /// The proposer of the latest proposal.
    last_leader: Option<PublicKey>,
}

impl ValidatorLatencies {
    pub(crate) fn new(own_key: PublicKey) -> Self {
        Self {
            own_key,
            round_trip_times: BTreeMap::new(),
            recent_proposals: VecDeque::new(),
            prevote_delays_by_leader: BTreeMap::new(),
            last_leader: None,
        }
    }

    /// Forgets the measurements of all nodes that are not among these validators.
    pub(crate) fn retain_validators(&mut self, validators: &ValidatorSet) {
        self.prevote_delays_by_leader.retain(|leader, delays| {
            delays.retain(|voter, _| validators.contains(voter));
            validators.contains(leader)
        });
        self.round_trip_times
            .retain(|peer, _| validators.contains(peer));
    }

    /// Replaces all round trips. Ignores peers that are not validators.
    pub(crate) fn note_round_trips(
        &mut self,
        round_trips: &[(PublicKey, Duration)],
        validators: &ValidatorSet,
    ) {
        self.round_trip_times = round_trips
            .iter()
            .filter(|(peer, _)| validators.contains(peer))
            .copied()
            .collect();
    }

    /// Starts to time the prevotes for a proposal that has arrived, or that this node is sending.
    /// Ignores further proposals of the same height and round.
    pub(crate) fn note_proposal(
        &mut self,
        now: Now,
        height_and_round: (Height, Round),
        leader: PublicKey,
    ) {
        let is_already_timed = self
            .recent_proposals
            .iter()
            .any(|proposal| proposal.height_and_round == height_and_round);
        if is_already_timed {
            return;
        }

        if self.recent_proposals.len() == MAX_TIMED_PROPOSALS {
            self.recent_proposals.pop_front();
        }
        self.last_leader = Some(leader);
        self.recent_proposals.push_back(TimedProposal {
            height_and_round,
            leader,
            first_seen_at: now,
            measured_voters: BTreeSet::new(),
        });
    }

    /// Updates the voter's prevote delay with an authenticated vote.
    pub(crate) fn note_vote(&mut self, now: Now, vote: &Vote) {
        // Only a prevote for a block shows when the voter had received and executed the proposal.
        if vote.kind != VoteKind::Prevote || vote.block_hash.is_none() {
            return;
        }
        let Some(proposal) = self
            .recent_proposals
            .iter_mut()
            .find(|proposal| proposal.height_and_round == (vote.height, vote.round))
        else {
            return;
        };
        let is_first_copy = proposal.measured_voters.insert(vote.validator);
        if !is_first_copy {
            return;
        }

        let delay = now.saturating_sub(proposal.first_seen_at);
        let delays = self
            .prevote_delays_by_leader
            .entry(proposal.leader)
            .or_default();
        let estimate = delays.entry(vote.validator).or_insert(delay);

        // Move the estimate towards the sample by a limited step. It then follows the median, and a
        // packet that was lost and retransmitted weighs no more than any other.
        let max_step = (*estimate / STEP_DIVISOR).max(MIN_STEP);
        *estimate = if delay > *estimate {
            delay.min(*estimate + max_step)
        } else {
            delay.max(estimate.saturating_sub(max_step))
        };
    }

    /// Returns the round trip to a validator, capped at [`MAX_ROUND_TRIP`]; zero if it is unknown.
    pub(crate) fn round_trip(&self, validator: &PublicKey) -> Duration {
        let measured = self.round_trip_times.get(validator).copied();
        measured.unwrap_or_default().min(MAX_ROUND_TRIP)
    }

    /// Returns the round trip to the farthest validator of the nearest quorum. Byzantine validators
    /// cannot raise it beyond an honest one's, because the honest ones form a quorum by themselves.
    pub(crate) fn quorum_round_trip(&self, validators: &ValidatorSet) -> Duration {
        let mut round_trips: Vec<Duration> = validators
            .members()
            .iter()
            .map(|member| self.round_trip(&member.public_key))
            .collect();
        round_trips.sort_unstable();

        let Some(last_of_quorum) = validators.quorum().checked_sub(1) else {
            return Duration::ZERO;
        };
        round_trips.get(last_of_quorum).copied().unwrap_or_default()
    }

    /// Returns the latency between a validator and this node in one direction, if it is known.
    fn one_way_latency(&self, validator: &PublicKey) -> Option<Duration> {
        if *validator == self.own_key {
            return Some(Duration::ZERO);
        }
        let round_trip = self.round_trip_times.get(validator)?;
        Some(*round_trip / 2)
    }

    /// Returns the time from a leader's proposal until a quorum, including the leader, has executed
    /// the block. Returns `None` if too little has been measured.
    fn quorum_latency(&self, leader: &PublicKey, validators: &ValidatorSet) -> Option<Duration> {
        let prevote_delays = self.prevote_delays_by_leader.get(leader)?;
        let leader_to_here = self.one_way_latency(leader)?;

        // Each delay runs from the proposal's arrival here to the prevote's arrival here. Add the
        // proposal's travel time and subtract the prevote's, to get the time between their sending.
        let mut times_to_prevote = Vec::new();
        for (voter, delay) in prevote_delays {
            if voter == leader {
                continue;
            }
            let until_prevote_arrived = *delay + leader_to_here;
            if let Some(voter_to_here) = self.one_way_latency(voter) {
                times_to_prevote.push(until_prevote_arrived.saturating_sub(voter_to_here));
            }
        }
        times_to_prevote.sort_unstable();

        // The leader is part of the quorum, so `quorum - 1` other voters complete it. The slowest
        // of them has the index `quorum - 2`.
        let last_needed_voter = validators.quorum().checked_sub(2)?;
        times_to_prevote.get(last_needed_voter).copied()
    }

    /// Returns the eligible validator with the lowest quorum latency, other than this node.
    /// Validators that have not led yet, and so have no measurement, rank last.
    pub(crate) fn best_other_leader(
        &self,
        validators: &ValidatorSet,
        is_eligible: impl Fn(&PublicKey) -> bool,
    ) -> Option<PublicKey> {
        validators
            .members()
            .iter()
            .map(|member| member.public_key)
            .filter(|key| *key != self.own_key && is_eligible(key))
            .min_by_key(|key| {
                let quorum_latency = self
                    .quorum_latency(key, validators)
                    .unwrap_or(Duration::MAX);
                (quorum_latency, *key)
            })
    }

    /// Returns the eligible validator with the lowest quorum latency, if that is so much lower than
    /// this node's that the lead should pass to that validator.
    pub(crate) fn faster_successor(
        &self,
        validators: &ValidatorSet,
        is_eligible: impl Fn(&PublicKey) -> bool,
    ) -> Option<PublicKey> {
        let own_latency = self.quorum_latency(&self.own_key, validators)?;
        let candidate = self.best_other_leader(validators, is_eligible)?;
        let candidate_latency = self.quorum_latency(&candidate, validators)?;

        let gain = own_latency.checked_sub(candidate_latency)?;
        let required_gain = MIN_GAIN.max(own_latency / MIN_GAIN_DIVISOR);
        (gain >= required_gain).then_some(candidate)
    }

    /// Returns the uncapped round trip to a validator, and its prevote delay under the last leader.
    pub(crate) fn round_trip_and_prevote_delay(
        &self,
        validator: &PublicKey,
    ) -> (Option<Duration>, Option<Duration>) {
        let round_trip = self.round_trip_times.get(validator).copied();
        let prevote_delay = self.last_leader.and_then(|leader| {
            self.prevote_delays_by_leader
                .get(&leader)?
                .get(validator)
                .copied()
        });
        (round_trip, prevote_delay)
    }
}

#[cfg(test)]
mod tests;
