//! The amnesia check: before its first signature a validator asks the others for the highest of its own votes that
//! they hold. A vote above its log means that the log was rolled back.
//!
//! Nodes answer from their logs, even before their own check has passed, so a restart of the whole cluster cannot
//! deadlock. An unfit node may have lost votes: what it holds is evidence, but its answer does not count. The required
//! number of answers, min(n-1, n-q+1), intersects every quorum that may have included the lost votes. The check is best
//! effort: a rollback that nobody can detect counts as one byzantine validator.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Epoch, Height, PublicKey, QuorumRule, Round, ValidatorSet, VoteKind};

use crate::{
    input::Now,
    log_record::{LogEntry, LogRecord},
    message::SignedVote,
};

/// Time after which the check stops waiting with `quorum: majority`.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);

/// State of the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fitness {
    /// Answers are missing.
    Unknown,
    /// The validator may sign.
    Fit,
    /// The validator signed this vote, which its log lacks.
    Unfit,
}

/// The check.
#[derive(Debug)]
pub(crate) struct AmnesiaCheck {
    since: Now,
    base: (Height, Epoch),
    own: Option<SignedVote>,
    answered: BTreeSet<PublicKey>,
    fitness: Fitness,
}

impl AmnesiaCheck {
    /// Creates the check. `base` is the epoch and height being decided when the process started, `own` the highest
    /// vote of this node in its log at that height.
    pub(crate) fn new(now: Now, base: (Height, Epoch), own: Option<SignedVote>) -> Self {
        Self {
            since: now,
            base,
            own,
            answered: BTreeSet::new(),
            fitness: Fitness::Unknown,
        }
    }

    pub(crate) fn fitness(&self) -> &Fitness {
        &self.fitness
    }

    pub(crate) fn set_unfit(&mut self) {
        self.fitness = Fitness::Unfit;
    }

    /// Processes an answer, whose vote, if any, was signed by this node. It counts only with a `witness`. Returns `true` when
    /// the log should contain that vote and lacks it.
    pub(crate) fn answer(&mut self, witness: Option<PublicKey>, vote: Option<&SignedVote>) -> bool {
        if self.fitness != Fitness::Unknown {
            return false;
        }
        if vote.is_some_and(|vote| self.is_above_log(vote)) {
            self.fitness = Fitness::Unfit;
            return true;
        }
        self.answered.extend(witness);
        false
    }

    /// Returns whether the log should contain a vote of this node and lacks it.
    pub(crate) fn is_above_log(&self, vote: &SignedVote) -> bool {
        self.is_above(self.own.as_ref(), vote)
    }

    /// Returns whether a vote of this node's key follows or contradicts `last`, the highest that it knows of. Votes
    /// below the height or epoch at which the process started do not count.
    pub(crate) fn is_above(&self, last: Option<&SignedVote>, vote: &SignedVote) -> bool {
        let vote = &vote.vote;
        let (height, epoch) = self.base;
        if vote.epoch < epoch || (vote.height, vote.epoch) < (height, epoch) {
            return false;
        }
        match last {
            Some(own) if own.vote.position() == vote.position() => own.vote != *vote,
            Some(own) => vote.position() > own.vote.position(),
            None => true,
        }
    }

    /// Returns whether this validator of `set` may sign now.
    pub(crate) fn may_sign(&mut self, now: Now, me: &PublicKey, set: &ValidatorSet) -> bool {
        if self.fitness == Fitness::Unknown {
            let (n, q) = (set.len(), set.quorum());
            let wanted = (n - 1).min(n - q + 1);
            let answers = self
                .answered
                .iter()
                .filter(|key| *key != me && set.contains(key))
                .count();
            let patience_over = set.rule() == QuorumRule::Majority
                && now.saturating_sub(self.since) >= MAJORITY_TIMEOUT;
            if answers < wanted && patience_over {
                tracing::warn!(
                    answers,
                    wanted,
                    "amnesia check abandoned after 5 s, as the majority rule allows; voting based on the local log"
                );
            }
            if answers >= wanted || patience_over {
                self.fitness = Fitness::Fit;
            }
        }
        self.fitness == Fitness::Fit
    }
}

/// The highest vote of each validator that this node has received, to answer the checks of others.
#[derive(Debug, Default)]
pub(crate) struct HighestVotes {
    votes: BTreeMap<PublicKey, SignedVote>,
    /// Validators of the epoch before the one in force: a validator that was replaced may come back with an older
    /// copy of its volume, and still consider that epoch in force.
    former: BTreeSet<PublicKey>,
}

impl HighestVotes {
    /// Notes an authenticated vote of a validator.
    pub(crate) fn note(&mut self, vote: &SignedVote) {
        let place =
            |vote: &SignedVote| -> (Height, Epoch, Round, VoteKind) { vote.vote.position() };
        let known = self.votes.entry(vote.vote.validator).or_insert(*vote);
        if place(vote) > place(known) {
            *known = *vote;
        }
    }

    pub(crate) fn of(&self, key: &PublicKey) -> Option<&SignedVote> {
        self.votes.get(key)
    }

    /// Returns all of these votes, by voter.
    pub(crate) fn all(&self) -> impl Iterator<Item = &SignedVote> {
        self.votes.values()
    }

    /// Drops votes of validators that are neither in the epoch in force nor in the one before it: bounds the map by
    /// the size of two sets. `previous` is given where an epoch starts.
    pub(crate) fn retain(&mut self, start: &ValidatorSet, previous: Option<&ValidatorSet>) {
        if let Some(previous) = previous {
            let members = previous.members().iter();
            self.former = members.map(|member| member.public_key).collect();
        }
        let former = &self.former;
        self.votes
            .retain(|key, _| start.contains(key) || former.contains(key));
    }
}

/// Returns the highest vote of each validator in a log: the answers of a node whose consensus has not started.
pub fn highest_votes(records: &[LogRecord]) -> BTreeMap<PublicKey, SignedVote> {
    let mut highest = HighestVotes::default();
    for record in records {
        if let LogEntry::Vote(vote) = &record.entry {
            highest.note(vote);
        }
    }
    highest.votes
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Hash, Signature};

    use super::*;
    use crate::{
        message::Vote,
        test_support::{key, set},
    };

    fn vote(epoch: u64, height: u64, round: u32, kind: VoteKind, block: u8) -> SignedVote {
        SignedVote {
            vote: Vote {
                epoch: Epoch(epoch),
                height: Height(height),
                round: Round(round),
                kind,
                block: Some(Hash([block; 32])),
                validator: key(1).public(),
            },
            signature: Signature([0; 64]),
        }
    }

    #[test]
    fn a_vote_above_the_log_is_noticed() {
        use VoteKind::{Precommit, Prevote};
        let own = vote(1, 10, 2, Prevote, 1);
        let table = [
            (Some(own), vote(1, 10, 2, Prevote, 1), false),
            (Some(own), vote(1, 10, 2, Prevote, 2), true),
            (Some(own), vote(1, 10, 2, Precommit, 1), true),
            (Some(own), vote(1, 10, 1, Precommit, 1), false),
            (Some(own), vote(1, 11, 0, Prevote, 1), true),
            (Some(own), vote(2, 10, 0, Prevote, 1), true),
            (Some(own), vote(0, 12, 0, Prevote, 1), false),
            (Some(own), vote(1, 9, 7, Precommit, 1), false),
            (None, vote(1, 10, 0, Prevote, 1), true),
            (None, vote(1, 9, 0, Precommit, 1), false),
        ];
        for (own, seen, expected) in table {
            let base = (Height(10), Epoch(1));
            let mut check = AmnesiaCheck::new(Duration::ZERO, base, own);
            assert_eq!(
                check.answer(Some(key(2).public()), Some(&seen)),
                expected,
                "{own:?} against {seen:?}"
            );
        }
    }

    #[test]
    fn votes_of_replaced_validators_are_kept_for_one_epoch() {
        let mut highest = HighestVotes::default();
        let seen = vote(0, 2, 0, VoteKind::Prevote, 1);
        highest.note(&seen);
        highest.retain(&set(1, &[2, 3, 4, 5]), Some(&set(0, &[1, 2, 3, 4])));
        highest.retain(&set(1, &[2, 3, 4, 5]), None);
        assert_eq!(highest.of(&key(1).public()), Some(&seen));
        highest.retain(&set(2, &[3, 4, 5, 6]), Some(&set(1, &[2, 3, 4, 5])));
        assert_eq!(highest.of(&key(1).public()), None);
    }

    #[test]
    fn as_many_answers_as_needed() {
        // (members, answers that suffice)
        for (n, wanted) in [(1u8, 0u8), (2, 1), (3, 1), (4, 2), (5, 2), (7, 3), (10, 4)] {
            let members: Vec<u8> = (1..=n).collect();
            let set = set(0, &members);
            let me = key(1).public();
            let base = (Height(1), Epoch(0));
            let mut check = AmnesiaCheck::new(Duration::ZERO, base, None);
            check.answer(Some(me), None);
            check.answer(Some(key(200).public()), None);
            for other in 0..wanted {
                assert!(
                    !check.may_sign(Duration::from_secs(60), &me, &set),
                    "n = {n}"
                );
                check.answer(Some(key(other + 2).public()), None);
                check.answer(Some(key(other + 2).public()), None);
            }
            assert!(check.may_sign(Duration::ZERO, &me, &set), "n = {n}");
        }
    }
}
