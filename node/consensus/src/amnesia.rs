//! The amnesia check: before its first signature a validator asks the others for the highest of its own votes that
//! they hold. A vote above its log means that the log was rolled back.
//!
//! Nodes answer from their logs, even before their own check has passed, so a restart of the whole cluster cannot
//! deadlock. An unfit node may have lost votes: what it holds is evidence, but its answer does not count. The required
//! number of answers, min(n-1, n-q+1), intersects every quorum that may have included the lost votes. The check is best
//! effort: a rollback that nobody can detect counts as one byzantine validator.
//!
//! A loss is kept on disk as [`Amnesia`]. Once the node holds a final block above it, the check runs again, and the node is fit if
//! nobody has a vote of its key for that block or a later one. A key that still signs elsewhere never passes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{
    CommitCertificate, Epoch, Frontier, Height, PublicKey, QuorumRule, Round, ValidatorSet,
    VoteKind,
};
use borsh::{BorshDeserialize, BorshSerialize};

use crate::{
    input::{HeightStart, Now},
    log_record::{LogEntry, LogRecord},
    message::SignedVote,
    mutant,
};

/// Time after which the check stops waiting with `quorum: majority`.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node knows that its log has lost. It outlasts a restart, after which the witnesses may be gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Amnesia {
    /// Votes that the log lacks, or may lack.
    pub votes: Option<LostVotes>,
    /// The highest epoch whose seal the log lacks.
    pub seal: Option<Epoch>,
}

/// Votes that a log lacks, or may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct LostVotes {
    /// The highest position that is known to be affected.
    pub up_to: (Epoch, Height),
    /// How the loss became known.
    pub sign: LossSign,
}

/// Evidence of a loss, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, BorshSerialize, BorshDeserialize)]
pub enum LossSign {
    /// The log ends before the node's precommit for its head. What is left replays correctly, so the node is also fit again if
    /// every other validator answers, and none holds a later vote.
    ShortLog,
    /// Records of an undecided height are unreadable.
    Hole,
    /// Somebody holds a vote that the log lacks.
    Vote,
}

impl LostVotes {
    /// Returns the loss that a vote proves.
    pub(crate) fn of(signed: &SignedVote) -> Self {
        Self {
            up_to: (signed.vote.epoch, signed.vote.height),
            sign: LossSign::Vote,
        }
    }

    /// Returns the loss that covers both.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            up_to: self.up_to.max(other.up_to),
            sign: self.sign.max(other.sign),
        }
    }
}

/// A peer's answer to the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Testimony {
    /// The peer, authenticated by its connection.
    pub from: PublicKey,
    /// The highest vote of this node that it holds.
    pub vote: Option<SignedVote>,
    /// Its head. After a restart it knows no votes below, so the answer counts only for later heights.
    pub head: Height,
    /// Whether it may have lost votes itself.
    pub is_unfit: bool,
}

/// How far a log reaches, for one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// The lowest height that is not decided, and its epoch. Votes below cannot matter.
    pub base: (Height, Epoch),
    /// The key's highest vote in the log.
    pub own: Option<SignedVote>,
}

impl LogEnd {
    /// Whether the log should contain this vote of its key, and lacks it.
    pub fn lacks(&self, vote: &SignedVote) -> bool {
        let vote = &vote.vote;
        let (height, epoch) = self.base;
        if vote.epoch < epoch || (vote.height, vote.epoch) < (height, epoch) {
            return false;
        }
        match self.own {
            Some(own) if own.vote.position() == vote.position() => own.vote != *vote,
            Some(own) => vote.position() > own.vote.position(),
            None => true,
        }
    }
}

/// State of the check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// It waits for the answers of fit validators.
    #[default]
    Asking,
    /// It waits for the answers of all: see [`LossSign::ShortLog`].
    AskingAll,
    /// It waits for a final block above the loss.
    Following,
    /// The validator may sign.
    Passed,
    /// A foreign vote appeared after the check had passed. Two processes with one key would recover together, so this lasts until
    /// a restart.
    Barred,
}

/// The check.
#[derive(Debug, Default)]
pub(crate) struct AmnesiaCheck {
    since: Now,
    end: LogEnd,
    /// The lowest head that each peer named, by peer and whether it was unfit then.
    answered: BTreeMap<(PublicKey, bool), Height>,
    stage: Stage,
    lost: Option<LostVotes>,
}

impl AmnesiaCheck {
    /// Creates the check of a process that has just started.
    pub(crate) fn new(now: Now, end: LogEnd, lost: Option<LostVotes>) -> Self {
        let stage = match lost.map(|lost| lost.sign) {
            None => Stage::Asking,
            Some(LossSign::ShortLog) => Stage::AskingAll,
            Some(LossSign::Hole | LossSign::Vote) => Stage::Following,
        };
        Self {
            since: now,
            end,
            answered: BTreeMap::new(),
            stage,
            lost,
        }
    }

    /// Returns the loss for which the node is unfit.
    pub(crate) fn lost(&self) -> Option<LostVotes> {
        self.lost
    }

    /// Whether answers can make the node fit now.
    pub(crate) fn is_asking(&self) -> bool {
        matches!(self.stage, Stage::Asking | Stage::AskingAll)
    }

    /// Notes a verified vote of this node that its log lacks.
    pub(crate) fn note_lost(&mut self, vote: &SignedVote) {
        let more = LostVotes::of(vote);
        self.lost = Some(self.lost.map_or(more, |lost| lost.and(more)));
        self.stage = match self.stage {
            Stage::Passed | Stage::Barred => Stage::Barred,
            _ => Stage::Following,
        };
    }

    /// Starts the check again if the head lies above the loss.
    pub(crate) fn note_head(&mut self, now: Now, head: &CommitCertificate) {
        let is_above =
            |LostVotes {
                 up_to: (epoch, height),
                 ..
             }| Frontier::from(head).is_beyond(&Frontier::new(epoch, height));
        if matches!(self.stage, Stage::Following | Stage::AskingAll)
            && self.lost.is_some_and(is_above)
            && !mutant!(UnfitForGood)
        {
            let end = LogEnd {
                base: (head.height, head.epoch),
                own: None,
            };
            *self = Self {
                lost: self.lost,
                ..Self::new(now, end, None)
            };
        }
    }

    /// Counts an answer that exposes nothing.
    pub(crate) fn answer(&mut self, testimony: &Testimony) {
        if self.is_asking() {
            let is_unfit = testimony.is_unfit && !mutant!(UnfitAnswerCounted);
            let head = self.answered.entry((testimony.from, is_unfit));
            let head = head.or_insert(testimony.head);
            *head = testimony.head.min(*head);
        }
    }

    /// Returns whether the log should contain a vote of this node and lacks it. `last` is the highest that it has logged by now.
    pub(crate) fn is_above_log(&self, last: Option<SignedVote>, vote: &SignedVote) -> bool {
        let own = match self.stage {
            Stage::Passed | Stage::Barred => last,
            _ => self.end.own,
        };
        LogEnd { own, ..self.end }.lacks(vote)
    }

    /// Returns whether this validator may sign at a height now.
    pub(crate) fn may_sign(&mut self, now: Now, me: &PublicKey, start: &HeightStart) -> bool {
        if self.is_asking() {
            let set = &start.validators;
            let (n, asks_all) = (set.len(), self.stage == Stage::AskingAll);
            let wanted = if asks_all {
                n - 1
            } else {
                (n - 1).min(n - set.quorum() + 1)
            };
            let covers = |key: PublicKey, is_unfit| {
                let head = self.answered.get(&(key, is_unfit));
                head.is_some_and(|head| *head < start.height || mutant!(AnswerFromAheadCounted))
            };
            let keys = set.members().iter().map(|member| member.public_key);
            let answers = keys
                .filter(|key| {
                    key != me && (covers(*key, false) || (asks_all && covers(*key, true)))
                })
                .count();
            let has_timed_out = set.rule() == QuorumRule::Majority
                && self.lost.is_none()
                && now.saturating_sub(self.since) >= MAJORITY_TIMEOUT;
            if answers < wanted && has_timed_out {
                tracing::warn!(
                    answers,
                    wanted,
                    "amnesia check abandoned after 5 s, as the majority rule allows; voting based on the local log"
                );
            }
            if answers >= wanted || has_timed_out {
                (self.stage, self.lost) = (Stage::Passed, None);
            }
        }
        self.stage == Stage::Passed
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
mod tests;
