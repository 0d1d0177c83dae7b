//! Received votes: the last height of each validator for which its vote arrived.
//!
//! A commit certificate contains only the first quorum of signatures, so a distant validator may be in none although
//! it votes at every height. What counts here is the *arrival* of a vote, for a block or for nil, received directly
//! or relayed, until [`LATE_HEIGHTS`] heights after the vote's height, or until [`LATE_VOTE_MAX`] after that height
//! ended, whichever is later: a chain of twenty blocks per second is several heights further by the time that an
//! honest vote has crossed an ocean.
//!
//! A validator is *missing* from the moment at which a vote of another one arrives for a height above its last one.
//! So no validator is missing on an idle chain, where nobody votes for seconds, or after this node was cut off and
//! catches up. Votes inside certificates do not count: they only show that another node received them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use axolotl_common::{Epoch, Height, PublicKey, ValidatorSet};

use crate::{input::Now, message::SignedVote};

/// A vote counts while the present height is at most this many above the vote's height.
const LATE_HEIGHTS: u64 = 2;
/// On a fast chain a vote counts for this time after its height ended. More than a round trip around the globe under
/// load; far less than the time after which a validator is silent.
const LATE_VOTE_MAX: Duration = Duration::from_secs(1);
/// Heights whose end is remembered. A chain decides fewer in [`LATE_VOTE_MAX`]; beyond this number the oldest are
/// dropped and only [`LATE_HEIGHTS`] applies to them.
const MAX_HEIGHTS_LEFT: usize = 128;

/// A validator without a connection is silent when no vote of it has arrived for this time: the end of a process closes
/// its connections at once.
const SILENT_UNCONNECTED: Duration = Duration::from_secs(1);
/// A validator with a connection is silent after this time, if as many heights as [`LATE_HEIGHTS`] were decided
/// meanwhile: on an idle chain nobody votes for seconds.
const SILENT_CONNECTED: Duration = Duration::from_secs(10);

/// Votes that arrived from one validator of the epoch in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastVote {
    /// The validator.
    pub validator: PublicKey,
    /// Highest height with a vote of the validator, at most the present height. Before the first vote: the height
    /// below the one at which this node started to watch it.
    pub height: Height,
    /// When the validator's last vote arrived, or this node started to watch it.
    pub at: Now,
    /// Since when votes of other validators arrive for greater heights, while none of this validator does. Votes of
    /// this node do not make others missing here.
    pub missing_since: Option<Now>,
    /// Since when this node has signed votes for greater heights, while none of this validator arrives.
    pub unanswered_since: Option<Now>,
}

/// The last vote that this node signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastSigned {
    /// Epoch of the vote.
    pub epoch: Epoch,
    /// Height of the vote.
    pub height: Height,
    /// When this node first signed at that height.
    pub at: Now,
}

/// Records votes as they arrive. Contains one entry per validator of the epoch in force.
#[derive(Debug)]
pub(crate) struct Attendance {
    me: PublicKey,
    present: Height,
    votes: BTreeMap<PublicKey, LastVote>,
    /// Heights up to the given one ended at this time; ascending.
    left: VecDeque<(Height, Now)>,
    signed: Option<LastSigned>,
    /// Peers that were connected when last looked; at most as many as the network admits.
    connected: BTreeSet<PublicKey>,
    /// Members that contradicted themselves.
    contradicted: BTreeSet<PublicKey>,
}

impl Attendance {
    pub(crate) fn new(me: PublicKey) -> Self {
        Self {
            me,
            present: Height(0),
            votes: BTreeMap::new(),
            left: VecDeque::new(),
            signed: None,
            connected: BTreeSet::new(),
            contradicted: BTreeSet::new(),
        }
    }

    /// Starts a height under this set. Entries of members that stay are kept.
    pub(crate) fn enter(&mut self, now: Now, height: Height, set: &ValidatorSet) {
        if height > self.present {
            let below = Height(height.0 - 1);
            self.left.push_back((below, now));
            while self.left.len() > MAX_HEIGHTS_LEFT {
                self.left.pop_front();
            }
        }
        self.present = height;
        self.votes.retain(|key, _| set.contains(key));
        self.contradicted.retain(|key| set.contains(key));
        for member in set.members() {
            let begun = LastVote {
                validator: member.public_key,
                height: Height(height.0.saturating_sub(1)),
                at: now,
                missing_since: None,
                unanswered_since: None,
            };
            self.votes.entry(member.public_key).or_insert(begun);
        }
    }

    /// Records an authenticated vote that arrived. A vote of this node, sent back by a peer, is ignored.
    pub(crate) fn note(&mut self, now: Now, signed: &SignedVote) {
        let validator = signed.vote.validator;
        if validator == self.me || self.is_late(now, signed.vote.height) {
            return;
        }
        // A vote for a height far ahead may be a lie: it must not make the others missing for ever.
        let height = signed.vote.height.min(self.present);
        let me = self.me;
        let others = self
            .votes
            .values()
            .filter(|other| other.validator != validator && other.validator != me);
        let top = others.map(|other| other.height).max();
        let own = self.signed.map(|signed| signed.height);
        let Some(entry) = self.votes.get_mut(&validator) else {
            return;
        };
        entry.at = now;
        entry.height = entry.height.max(height);
        entry.missing_since = (top > Some(entry.height)).then_some(now);
        entry.unanswered_since = (own > Some(entry.height)).then_some(now);
        for other in self.votes.values_mut() {
            if other.validator != validator && other.validator != me && other.height < height {
                other.missing_since.get_or_insert(now);
            }
        }
    }

    /// Records the last vote that this node signed; repeated calls with one vote are cheap.
    pub(crate) fn note_own(&mut self, now: Now, last: Option<&SignedVote>) {
        let Some(vote) = last.map(|signed| signed.vote) else {
            return;
        };
        let known = self.signed.map(|signed| (signed.height, signed.epoch));
        if known >= Some((vote.height, vote.epoch)) {
            return;
        }
        self.signed = Some(LastSigned {
            epoch: vote.epoch,
            height: vote.height,
            at: now,
        });
        for entry in self.votes.values_mut() {
            if entry.validator == self.me {
                (entry.height, entry.at) = (entry.height.max(vote.height), now);
            } else if entry.height < vote.height {
                entry.unanswered_since.get_or_insert(now);
            }
        }
    }

    fn is_late(&self, now: Now, height: Height) -> bool {
        if height.0.saturating_add(LATE_HEIGHTS) >= self.present.0 {
            return false;
        }
        let left = self.left.iter().find(|(up_to, _)| *up_to >= height);
        // The lower end of the first entry is unknown.
        let known = self.left.front().is_some_and(|(first, _)| *first <= height);
        !known || left.is_none_or(|(_, at)| now.saturating_sub(*at) > LATE_VOTE_MAX)
    }

    /// Records which peers are connected now.
    pub(crate) fn note_connected(&mut self, peers: impl Iterator<Item = PublicKey>) {
        self.connected = peers.collect();
    }

    /// Records that a validator signed two statements that contradict each other.
    pub(crate) fn note_contradiction(&mut self, validator: PublicKey) {
        if self.votes.contains_key(&validator) {
            self.contradicted.insert(validator);
        }
    }

    /// Returns whether another node may have the seat of this validator, as far as this node sees: nothing of it
    /// arrives, or it contradicted itself.
    pub(crate) fn is_silent(&self, now: Now, validator: &PublicKey) -> bool {
        if *validator == self.me {
            return false;
        }
        let Some(last) = self.votes.get(validator) else {
            return true;
        };
        let quiet = now.saturating_sub(last.at);
        let is_passed = last.height.0 + LATE_HEIGHTS <= self.present.0;
        self.contradicted.contains(validator)
            || (quiet >= SILENT_UNCONNECTED && !self.connected.contains(validator))
            || (quiet >= SILENT_CONNECTED && is_passed)
    }

    /// Returns whether a change may count on a validator's vote. Stricter than the opposite of [`Self::is_silent`]: a doubt only
    /// postpones the change.
    pub(crate) fn is_voting(&self, now: Now, validator: &PublicKey) -> bool {
        let is_overdue = |since: Now| now.saturating_sub(since) > LATE_VOTE_MAX;
        let missing = self
            .votes
            .get(validator)
            .and_then(|last| last.missing_since.or(last.unanswered_since));
        !self.is_silent(now, validator) && !missing.is_some_and(is_overdue)
    }

    /// Returns whether a validator votes at the heights at which others do. Its first vote of a height comes before the
    /// height is decided, so that one that has stopped is noticed at the next one.
    pub(crate) fn keeps_up(&self, validator: &PublicKey) -> bool {
        let last = self.votes.get(validator);
        last.is_some_and(|last| last.missing_since.is_none())
    }

    /// Returns whether a vote of every other validator has arrived for one of the [`LATE_HEIGHTS`] below this height.
    pub(crate) fn is_complete_below(&self, height: Height) -> bool {
        let mut others = self.votes.values().filter(|last| last.validator != self.me);
        others.all(|last| last.height.0.saturating_add(LATE_HEIGHTS) >= height.0)
    }

    pub(crate) fn last_votes(&self) -> impl Iterator<Item = &LastVote> {
        self.votes.values()
    }

    pub(crate) fn last_signed(&self) -> Option<LastSigned> {
        self.signed
    }
}

#[cfg(test)]
mod tests;
