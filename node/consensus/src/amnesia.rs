//! The amnesia check, which keeps a validator whose consensus log has lost votes from signing votes
//! that contradict them.
//!
//! Before its first signature, a validator asks the other validators for the highest vote of its
//! key that they hold. If its log lacks such a vote, the log was rolled back, and the validator is
//! *unfit*: it must not sign.
//!
//! With n validators and a quorum of q, the check needs min(n-1, n-q+1) answers. That many
//! validators intersect every quorum that may have included the lost votes. Nodes answer from their
//! logs even before their own check has passed, so a restart of the whole cluster cannot deadlock.
//! An unfit node may have lost votes itself. A vote that it shows is still evidence, but its answer
//! does not count towards the required number.
//!
//! The check is best effort: a rollback that nobody can detect counts as one Byzantine validator.
//!
//! A known loss is stored on disk as [`KnownConsensusLogLosses`]. Once the node holds a final block above the loss,
//! the check runs again. The node is then fit if nobody has a vote of its key for that block or a
//! later one. So the check never passes while another process still signs with the same key.
//!
//! An unfit validator is usually replaced before it passes the check. It then runs the check
//! without a seat, so that it can serve as a spare. Like every spare, it runs the check again when
//! it gets a seat.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{
    CommitCertificate, Epoch, Frontier, Height, PublicKey, QuorumRule, ValidatorSet, sim_assert,
};
use borsh::{BorshDeserialize, BorshSerialize};

use crate::{
    input::{HeightStart, Now},
    log_record::{LogEntry, LogRecord},
    message::SignedVote,
    mutant,
};

/// How long the check waits for answers under `quorum: majority`, unless a loss is known. Under
/// that rule the check can need more running validators than a quorum does, so waiting for ever
/// would halt a chain that could make progress.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node knows that its consensus log has lost. This is stored on disk, because the peers
/// that exposed the loss may be gone after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct KnownConsensusLogLosses {
    /// The votes that the log lacks, or may lack.
    pub lost_votes: Option<VotesLostFromLog>,
    /// The highest epoch whose seal the log lacks.
    pub lost_seal_epoch: Option<Epoch>,
}

/// A node's own votes that its log lacks, or may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct VotesLostFromLog {
    /// The highest epoch and height that the loss is known to affect.
    pub highest_affected_position: (Epoch, Height),
    /// The strongest evidence of the loss.
    pub evidence: LossEvidence,
}

/// Evidence that a log has lost votes, ordered from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, BorshSerialize, BorshDeserialize)]
pub enum LossEvidence {
    /// The log ends before the node's own precommit for its head block. The rest of the log replays
    /// correctly, so the node need not wait for a later block: it is also fit again if every other
    /// validator answers and none holds a later vote.
    ShortLog,
    /// Log records of an undecided height are unreadable.
    Hole,
    /// A peer or a certificate holds a vote of this node that the log lacks.
    Vote,
}

impl VotesLostFromLog {
    /// Returns the loss that is proved by a vote which the log lacks.
    pub(crate) fn proved_by(signed: &SignedVote) -> Self {
        Self {
            highest_affected_position: (signed.vote.epoch, signed.vote.height),
            evidence: LossEvidence::Vote,
        }
    }

    /// Combines two losses into one with the higher position and the stronger evidence.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            highest_affected_position: self
                .highest_affected_position
                .max(other.highest_affected_position),
            evidence: self.evidence.max(other.evidence),
        }
    }
}

/// A peer's answer to this node's amnesia check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AmnesiaCheckAnswer {
    /// The peer, authenticated by its connection.
    pub from: PublicKey,
    /// The highest vote of this node that the peer holds.
    pub highest_vote_of_asker: Option<SignedVote>,
    /// The height of the peer's head. A peer that has restarted no longer knows the votes up to its
    /// head, so the answer counts only for later heights.
    pub head_height: Height,
    /// Whether the peer may have lost votes itself.
    pub may_have_lost_votes: bool,
}

/// How far a node's own votes reach in its consensus log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnVoteLogRange {
    /// The height and epoch from which the log must hold all of the node's votes. Lower heights are
    /// decided, so a lost vote for one of them does no harm.
    pub must_hold_votes_from: (Height, Epoch),
    /// The node's highest vote in the log.
    pub highest_own_vote: Option<SignedVote>,
}

impl OwnVoteLogRange {
    /// Returns whether the log should contain this vote of the node's key, but does not.
    pub fn lacks(&self, signed: &SignedVote) -> bool {
        let vote = &signed.vote;

        // The log need not contain votes from before `complete_from`. That includes a vote of an
        // earlier epoch at a greater height, because a forced recovery may continue the chain from
        // a lower block.
        let (_, first_epoch) = self.must_hold_votes_from;
        if vote.epoch < first_epoch || (vote.height, vote.epoch) < self.must_hold_votes_from {
            return false;
        }

        let Some(highest_logged) = self.highest_own_vote else {
            return true;
        };
        if vote.signing_order() == highest_logged.vote.signing_order() {
            // A node signs one vote per round and step. So if this vote differs from the logged
            // one, the log lacks it.
            *vote != highest_logged.vote
        } else {
            vote.signing_order() > highest_logged.vote.signing_order()
        }
    }
}

/// The progress of the amnesia check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AmnesiaPhase {
    /// The check waits for enough answers from fit validators.
    #[default]
    Asking,
    /// The check waits for the answers of all other validators: see [`LossEvidence::ShortLog`].
    AskingAll,
    /// Votes are lost. The node follows the chain until it holds a final block above the loss.
    AwaitingLaterBlock,
    /// The validator may sign.
    Passed,
    /// A vote that the log lacks appeared after the check had passed, so another process may be
    /// signing with this key. Only a restart ends this phase. Otherwise both processes would stop
    /// signing, pass the check again, and resume together.
    BlockedUntilRestart,
}

/// The state of this node's amnesia check. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct AmnesiaCheck {
    started_at: Now,
    /// How far the node's own votes reached when the check started.
    logged_own_votes: OwnVoteLogRange,
    /// The lowest head height in each peer's answers. The key is the peer, and whether it was unfit
    /// when it answered.
    lowest_head_by_peer_and_unfit: BTreeMap<(PublicKey, bool), Height>,
    phase: AmnesiaPhase,
    /// The loss that keeps the node unfit until the check passes.
    known_loss: Option<VotesLostFromLog>,
}

impl AmnesiaCheck {
    /// Creates the check of a process that has just started.
    pub(crate) fn new(
        now: Now,
        log_end: OwnVoteLogRange,
        known_loss: Option<VotesLostFromLog>,
    ) -> Self {
        let phase = match known_loss.map(|loss| loss.evidence) {
            None => AmnesiaPhase::Asking,
            Some(LossEvidence::ShortLog) => AmnesiaPhase::AskingAll,
            Some(LossEvidence::Hole | LossEvidence::Vote) => AmnesiaPhase::AwaitingLaterBlock,
        };

        Self {
            started_at: now,
            logged_own_votes: log_end,
            lowest_head_by_peer_and_unfit: BTreeMap::new(),
            phase,
            known_loss,
        }
    }

    /// Returns the loss that makes the node unfit, if there is one.
    pub(crate) fn lost_votes(&self) -> Option<VotesLostFromLog> {
        self.known_loss
    }

    /// Returns whether the check is waiting for answers, so that enough of them would let it pass.
    pub(crate) fn is_asking(&self) -> bool {
        matches!(self.phase, AmnesiaPhase::Asking | AmnesiaPhase::AskingAll)
    }

    /// Returns whether the node holds a final block above its known loss, so that enough answers
    /// would make it fit again.
    pub(crate) fn is_rechecking_loss(&self) -> bool {
        self.phase == AmnesiaPhase::Asking && self.known_loss.is_some()
    }

    /// Makes a node without a seat fit again, if enough validators have vouched for the height of
    /// `start`. Their answers count only at the chain's tip, so the node has no later seat.
    pub(crate) fn recheck_without_seat(&mut self, own_key: &PublicKey, start: &HeightStart) {
        let validators = &start.validators;
        let enough_to_intersect_every_quorum = validators.len() - validators.quorum() + 1;
        let has_passed = self.is_rechecking_loss()
            && self.count_answers(own_key, start) >= enough_to_intersect_every_quorum;

        // Stay in the phase `Asking`, without answers, so that the node asks again before it signs.
        if has_passed || (self.known_loss.is_some() && mutant!(SeatlessLossForgotten)) {
            self.known_loss = None;
            self.lowest_head_by_peer_and_unfit.clear();
        }
    }

    /// Makes the node unfit, because its log lacks this vote. The caller has verified that the
    /// node's key signed the vote.
    pub(crate) fn note_lost_vote(&mut self, vote: &SignedVote) {
        let new_loss = VotesLostFromLog::proved_by(vote);
        self.known_loss = Some(
            self.known_loss
                .map_or(new_loss, |known| known.merge(new_loss)),
        );

        self.phase = match self.phase {
            AmnesiaPhase::Passed | AmnesiaPhase::BlockedUntilRestart => {
                AmnesiaPhase::BlockedUntilRestart
            }
            _ => AmnesiaPhase::AwaitingLaterBlock,
        };
    }

    /// Restarts the amnesia check, in which peers report this node's highest vote, once the chain's
    /// head is above the position at which the node's log is known to have lost votes.
    pub(crate) fn note_head(&mut self, now: Now, head: &CommitCertificate) {
        let Some(loss) = self.known_loss else {
            return;
        };

        let (lost_epoch, lost_height) = loss.highest_affected_position;
        let loss_position = Frontier::new(lost_epoch, lost_height);
        let is_head_above_loss = Frontier::from(head).is_beyond(&loss_position);
        let may_start_again = matches!(
            self.phase,
            AmnesiaPhase::AwaitingLaterBlock | AmnesiaPhase::AskingAll
        );

        if may_start_again && is_head_above_loss && !mutant!(UnfitForGood) {
            // This node has not voted since the loss, so the new check expects no vote from the
            // head onwards. Any that a peer reports shows a greater loss, or another process with
            // this key.
            let log_end = OwnVoteLogRange {
                must_hold_votes_from: (head.height, head.epoch),
                highest_own_vote: None,
            };

            // Passing `None` makes the new check ask the peers as it does at a normal start.
            // Keeping `known_loss` leaves the node marked as unfit to vote until that check has
            // passed.
            *self = Self {
                known_loss: self.known_loss,
                ..Self::new(now, log_end, None)
            };
        }
    }

    /// Records a peer's answer. The caller must first check whether the log lacks the vote in it.
    pub(crate) fn note_answer(&mut self, answer: &AmnesiaCheckAnswer) {
        if !self.is_asking() {
            return;
        }

        // An answer vouches only for heights above the peer's head. So keep the lowest head that
        // each peer has reported, which makes its answers count for the most heights.
        let is_unfit = answer.may_have_lost_votes && !mutant!(UnfitAnswerCounted);
        let lowest_head = self
            .lowest_head_by_peer_and_unfit
            .entry((answer.from, is_unfit))
            .or_insert(answer.head_height);
        *lowest_head = answer.head_height.min(*lowest_head);
    }

    /// Returns whether the log should contain this vote of the node's key, but does not.
    /// `last_logged` is the highest vote that the node has logged so far.
    pub(crate) fn is_missing_from_log(
        &self,
        last_logged: Option<SignedVote>,
        vote: &SignedVote,
    ) -> bool {
        // Once the check has passed, the node may have signed more votes, so `last_logged` applies.
        // Until then it signs nothing, so its highest vote is the one from the start of the check.
        let highest_own_vote = match self.phase {
            AmnesiaPhase::Passed | AmnesiaPhase::BlockedUntilRestart => last_logged,
            _ => self.logged_own_votes.highest_own_vote,
        };

        let log_end = OwnVoteLogRange {
            highest_own_vote,
            ..self.logged_own_votes
        };
        log_end.lacks(vote)
    }

    /// Returns whether this validator may sign at the height of `start`. Lets the check pass first,
    /// if it has enough answers for that height or has timed out.
    pub(crate) fn may_sign(&mut self, now: Now, own_key: &PublicKey, start: &HeightStart) -> bool {
        sim_assert!(
            self.phase != AmnesiaPhase::Passed || self.known_loss.is_none(),
            "a check that has passed knows of no lost votes"
        );

        if !self.is_asking() {
            return self.phase == AmnesiaPhase::Passed;
        }

        let required_answers = self.required_answers(&start.validators);
        let answers = self.count_answers(own_key, start);

        if answers < required_answers {
            // Under the majority quorum rule, a node may give up waiting for answers. It may not if
            // it knows that its log has lost votes, because it might then contradict one of them.
            let may_time_out =
                start.validators.rule() == QuorumRule::Majority && self.known_loss.is_none();
            let has_timed_out =
                may_time_out && now.saturating_sub(self.started_at) >= MAJORITY_TIMEOUT;
            if !has_timed_out {
                return false;
            }

            tracing::warn!(
                answers,
                wanted = required_answers,
                "amnesia check abandoned after 5 s, as the majority rule allows; voting based on the local log"
            );
        }

        self.phase = AmnesiaPhase::Passed;
        self.known_loss = None;
        true
    }

    /// Returns how many of the other validators must answer before the check passes.
    fn required_answers(&self, validators: &ValidatorSet) -> usize {
        let other_validators = validators.len() - 1;
        if self.phase == AmnesiaPhase::AskingAll {
            return other_validators;
        }

        let enough_to_intersect_every_quorum = validators.len() - validators.quorum() + 1;
        other_validators.min(enough_to_intersect_every_quorum)
    }

    /// Returns how many of the other validators have given an answer that counts at this height.
    fn count_answers(&self, own_key: &PublicKey, start: &HeightStart) -> usize {
        // A peer whose head is at or above this height may have forgotten the height's votes.
        let has_answered = |peer: PublicKey, was_unfit: bool| {
            self.lowest_head_by_peer_and_unfit
                .get(&(peer, was_unfit))
                .is_some_and(|head| *head < start.height || mutant!(AnswerFromAheadCounted))
        };

        // A peer that is unfit to vote may have lost votes from its own log. So its answer counts
        // only in the phase that needs an answer from every validator.
        let counts_unfit_peers = self.phase == AmnesiaPhase::AskingAll;
        let has_counted_answer = |peer: PublicKey| {
            let answered_while_fit = has_answered(peer, false);
            answered_while_fit || (counts_unfit_peers && has_answered(peer, true))
        };

        start
            .validators
            .members()
            .iter()
            .map(|member| member.public_key)
            .filter(|key| key != own_key && has_counted_answer(*key))
            .count()
    }
}

/// The highest vote that this node has received from each validator. The node answers the amnesia
/// checks of other validators with these votes.
#[derive(Debug, Default)]
pub(crate) struct HighestVotes {
    votes: BTreeMap<PublicKey, SignedVote>,
    /// The validators of the previous epoch. Their votes are kept too, because a replaced validator
    /// may return with an old copy of its volume, and believe that its epoch is still in force.
    previous_epoch_validators: BTreeSet<PublicKey>,
}

impl HighestVotes {
    /// Keeps an authenticated vote if it is the highest of its validator so far.
    pub(crate) fn note(&mut self, signed: &SignedVote) {
        let highest = self.votes.entry(signed.vote.validator).or_insert(*signed);
        if signed.vote.signing_order() > highest.vote.signing_order() {
            *highest = *signed;
        }
    }

    /// Returns the highest vote of this validator.
    pub(crate) fn get(&self, validator: &PublicKey) -> Option<&SignedVote> {
        self.votes.get(validator)
    }

    /// Returns the highest vote of every validator, ordered by the validators' keys.
    pub(crate) fn all(&self) -> impl Iterator<Item = &SignedVote> {
        self.votes.values()
    }

    /// Drops the votes of all but the current and the previous validators, which bounds the map by
    /// the size of two sets. The caller passes `previous` only at the first height of an epoch.
    pub(crate) fn retain_recent_validators(
        &mut self,
        current: &ValidatorSet,
        previous: Option<&ValidatorSet>,
    ) {
        if let Some(previous) = previous {
            self.previous_epoch_validators = previous
                .members()
                .iter()
                .map(|member| member.public_key)
                .collect();
        }

        let previous_validators = &self.previous_epoch_validators;
        self.votes
            .retain(|key, _| current.contains(key) || previous_validators.contains(key));
    }
}

/// Returns the highest vote of each validator in a consensus log. A node answers amnesia checks
/// with these votes until its own consensus has started.
pub fn highest_votes(log_records: &[LogRecord]) -> BTreeMap<PublicKey, SignedVote> {
    let mut highest = HighestVotes::default();
    for record in log_records {
        if let LogEntry::Vote(vote) = &record.entry {
            highest.note(vote);
        }
    }
    highest.votes
}

#[cfg(test)]
mod tests;
