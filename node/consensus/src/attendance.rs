//! Tracks which validators take part in consensus, by the votes that arrive from each of them.
//!
//! Commit certificates cannot tell this. A certificate contains only the first quorum of
//! signatures, so a distant validator may be in none although it votes at every height. And a vote
//! inside a certificate only shows that another node received it, so such votes do not count.
//!
//! What counts is the *arrival* of a vote, for a block or for nil, directly or relayed. A vote may
//! arrive up to [`MAX_LATE_HEIGHTS`] heights after its own height, or up to [`LATE_VOTE_TIMEOUT`]
//! after that height ended, whichever is later. Heights alone would be too strict: a chain of
//! twenty blocks per second advances several heights while an honest vote crosses an ocean.
//!
//! A validator is *missing* from the moment at which another validator's vote arrives for a height
//! above its own last vote. So no validator is missing on an idle chain, where nobody votes for
//! seconds, or while this node catches up after it was cut off.
//!
//! A validator is *silent* if no vote has arrived from it for so long that it may be replaced.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use axolotl_common::{Epoch, Height, PublicKey, ValidatorSet, sim_assert};

use crate::{input::Now, message::SignedVote};

/// A vote counts while the current height is at most this far above the vote's height.
const MAX_LATE_HEIGHTS: u64 = 2;
/// A vote also counts for this long after its height ended. This is more than a round trip around
/// the globe under load, and far less than [`CONNECTED_SILENCE_TIMEOUT`].
const LATE_VOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of heights whose end time is remembered: more than a chain decides within
/// [`LATE_VOTE_TIMEOUT`]. Votes for older heights are judged by [`MAX_LATE_HEIGHTS`] alone.
const MAX_ENDED_HEIGHTS: usize = 128;

/// Time without a vote after which a disconnected validator is silent. It can be short, because a
/// process that exits closes its connections at once.
const DISCONNECTED_SILENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a vote after which a connected validator is silent, provided that the chain is
/// [`MAX_LATE_HEIGHTS`] past its last vote. Time alone proves nothing: on an idle chain nobody
/// votes for seconds.
const CONNECTED_SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The latest vote that has arrived from one validator of the current epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastReceivedVote {
    pub validator: PublicKey,
    /// Highest height at which the validator has voted, capped at the current height. Until its
    /// first vote arrives, this is one below the height at which this node started to track it.
    pub highest_voted_height: Height,
    /// When the validator's last vote arrived, or else when this node started to track it.
    pub last_seen_at: Now,
    /// Since when other validators' votes have been arriving for higher heights than this
    /// validator's. This node's own votes do not count here.
    pub behind_others_since: Option<Now>,
    /// Since when this node has been voting at higher heights than this validator.
    pub behind_this_node_since: Option<Now>,
}

/// The last vote that this node signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastSignedVote {
    pub epoch: Epoch,
    pub height: Height,
    /// When this node first signed at that height.
    pub signed_at: Now,
}

/// Records votes as they arrive. Has one entry for each validator of the current epoch.
#[derive(Debug)]
pub(crate) struct VoteAttendance {
    own_key: PublicKey,
    current_height: Height,
    last_votes: BTreeMap<PublicKey, LastReceivedVote>,
    /// When recent heights ended, in ascending order. Sync skips heights, so an entry also covers
    /// those between the previous entry and its own.
    height_end_times: VecDeque<(Height, Now)>,
    last_signed: Option<LastSignedVote>,
    /// The peers that were last reported as connected. The network limits their number.
    connected_peers: BTreeSet<PublicKey>,
    /// Validators that signed two conflicting votes or proposals.
    equivocators: BTreeSet<PublicKey>,
}

impl VoteAttendance {
    pub(crate) fn new(own_key: PublicKey) -> Self {
        Self {
            own_key,
            current_height: Height(0),
            last_votes: BTreeMap::new(),
            height_end_times: VecDeque::new(),
            last_signed: None,
            connected_peers: BTreeSet::new(),
            equivocators: BTreeSet::new(),
        }
    }

    /// Starts a height with these validators. Those that were validators before keep their entries.
    pub(crate) fn enter_height(&mut self, now: Now, height: Height, validators: &ValidatorSet) {
        sim_assert!(
            height >= self.current_height,
            "the height does not decrease"
        );

        if height > self.current_height {
            let ended_height = Height(height.0 - 1);
            self.height_end_times.push_back((ended_height, now));
            while self.height_end_times.len() > MAX_ENDED_HEIGHTS {
                self.height_end_times.pop_front();
            }
        }
        self.current_height = height;

        self.last_votes.retain(|key, _| validators.contains(key));
        self.equivocators.retain(|key| validators.contains(key));

        // A new validator starts as if it had just voted at the previous height. Otherwise it would
        // be reported as silent before it had a chance to vote.
        for member in validators.members() {
            let initial = LastReceivedVote {
                validator: member.public_key,
                highest_voted_height: Height(height.0.saturating_sub(1)),
                last_seen_at: now,
                behind_others_since: None,
                behind_this_node_since: None,
            };
            self.last_votes.entry(member.public_key).or_insert(initial);
        }
    }

    /// Records the arrival of an authenticated vote. Ignores this node's own votes, which a peer
    /// may send back.
    pub(crate) fn note_vote(&mut self, now: Now, signed: &SignedVote) {
        let voter = signed.vote.validator;
        if voter == self.own_key || self.is_too_late(now, signed.vote.height) {
            return;
        }

        // Cap the height. Otherwise a Byzantine validator could vote for a height far ahead, and
        // all others would count as missing for ever.
        let vote_height = signed.vote.height.min(self.current_height);

        let own_key = self.own_key;
        let is_other_peer =
            |last: &LastReceivedVote| last.validator != voter && last.validator != own_key;
        let highest_of_other_peers = self
            .last_votes
            .values()
            .filter(|last| is_other_peer(last))
            .map(|last| last.highest_voted_height)
            .max();
        let own_height = self.last_signed.map(|own_vote| own_vote.height);

        let Some(last_of_voter) = self.last_votes.get_mut(&voter) else {
            return;
        };
        last_of_voter.last_seen_at = now;
        last_of_voter.highest_voted_height = last_of_voter.highest_voted_height.max(vote_height);

        // A voter that is still behind has shown that it is alive, so it counts as missing only
        // from now on, and no longer from the time at which it first fell behind.
        let is_behind_peers = highest_of_other_peers > Some(last_of_voter.highest_voted_height);
        let is_behind_this_node = own_height > Some(last_of_voter.highest_voted_height);
        last_of_voter.behind_others_since = is_behind_peers.then_some(now);
        last_of_voter.behind_this_node_since = is_behind_this_node.then_some(now);

        // Every peer that has not yet voted at this vote's height is now missing.
        for last in self.last_votes.values_mut() {
            if is_other_peer(last) && last.highest_voted_height < vote_height {
                last.behind_others_since.get_or_insert(now);
            }
        }
    }

    /// Records the last vote that this node signed. Repeated calls with the same vote are cheap.
    pub(crate) fn note_own_vote(&mut self, now: Now, own_vote: Option<&SignedVote>) {
        let Some(vote) = own_vote.map(|signed| signed.vote) else {
            return;
        };
        let recorded_position = self.last_signed.map(|signed| (signed.height, signed.epoch));
        if recorded_position >= Some((vote.height, vote.epoch)) {
            return;
        }

        self.last_signed = Some(LastSignedVote {
            epoch: vote.epoch,
            height: vote.height,
            signed_at: now,
        });

        for last in self.last_votes.values_mut() {
            if last.validator == self.own_key {
                last.highest_voted_height = last.highest_voted_height.max(vote.height);
                last.last_seen_at = now;
            } else if last.highest_voted_height < vote.height {
                last.behind_this_node_since.get_or_insert(now);
            }
        }
    }

    /// Returns whether a vote for this height arrives too late to count.
    fn is_too_late(&self, now: Now, height: Height) -> bool {
        if height.0.saturating_add(MAX_LATE_HEIGHTS) >= self.current_height.0 {
            return false;
        }

        // Only the end times of recent heights are kept. An older height is assumed to have ended
        // long ago, so the vote is too late.
        let is_end_known = self
            .height_end_times
            .front()
            .is_some_and(|(oldest, _)| *oldest <= height);
        if !is_end_known {
            return true;
        }

        let end = self
            .height_end_times
            .iter()
            .find(|(up_to, _)| *up_to >= height);
        end.is_none_or(|(_, ended_at)| now.saturating_sub(*ended_at) > LATE_VOTE_TIMEOUT)
    }

    /// Records which peers are connected now.
    pub(crate) fn note_connected(&mut self, peers: impl Iterator<Item = PublicKey>) {
        self.connected_peers = peers.collect();
    }

    /// Records that a validator signed two conflicting votes or proposals.
    pub(crate) fn note_equivocation(&mut self, validator: PublicKey) {
        if self.last_votes.contains_key(&validator) {
            self.equivocators.insert(validator);
        }
    }

    /// Returns whether this node agrees to the validator's replacement, because its votes have
    /// stopped arriving or because it has equivocated.
    pub(crate) fn is_silent(&self, now: Now, validator: &PublicKey) -> bool {
        if *validator == self.own_key {
            return false;
        }
        let Some(last) = self.last_votes.get(validator) else {
            return true;
        };

        let since_last_vote = now.saturating_sub(last.last_seen_at);
        let has_chain_moved_on =
            last.highest_voted_height.0 + MAX_LATE_HEIGHTS <= self.current_height.0;

        let has_equivocated = self.equivocators.contains(validator);
        let is_gone = since_last_vote >= DISCONNECTED_SILENCE_TIMEOUT
            && !self.connected_peers.contains(validator);
        let is_stalled = since_last_vote >= CONNECTED_SILENCE_TIMEOUT && has_chain_moved_on;
        has_equivocated || is_gone || is_stalled
    }

    /// Returns whether a change of the validator set may rely on this validator's vote.
    ///
    /// This is stricter than the negation of [`Self::is_silent`], because a wrong `false` only
    /// postpones the change.
    pub(crate) fn is_voting(&self, now: Now, validator: &PublicKey) -> bool {
        let behind_since = self
            .last_votes
            .get(validator)
            .and_then(|last| last.behind_others_since.or(last.behind_this_node_since));
        let is_vote_overdue =
            behind_since.is_some_and(|since| now.saturating_sub(since) > LATE_VOTE_TIMEOUT);

        !self.is_silent(now, validator) && !is_vote_overdue
    }

    /// Returns whether a validator has voted at the highest height at which other peers have.
    ///
    /// A validator's first vote of a height precedes the decision, so a validator that has stopped
    /// is noticed at the very next height.
    pub(crate) fn keeps_up(&self, validator: &PublicKey) -> bool {
        self.last_votes
            .get(validator)
            .is_some_and(|last| last.behind_others_since.is_none())
    }

    /// Returns whether every other validator has voted at most [`MAX_LATE_HEIGHTS`] below `height`.
    pub(crate) fn have_all_voted_recently(&self, height: Height) -> bool {
        self.last_votes
            .values()
            .filter(|last| last.validator != self.own_key)
            .all(|last| last.highest_voted_height.0.saturating_add(MAX_LATE_HEIGHTS) >= height.0)
    }

    pub(crate) fn last_votes(&self) -> impl Iterator<Item = &LastReceivedVote> {
        self.last_votes.values()
    }

    pub(crate) fn last_signed(&self) -> Option<LastSignedVote> {
        self.last_signed
    }
}

#[cfg(test)]
mod tests;
