//! Selection of the block that is executed for this node's vote, and the time limit.
//!
//! One block is executed at a time. A block that only its proposer supports has the time of its round: when the round
//! is over, the execution is cancelled. After a proposer signed two blocks of one round, its blocks are no longer
//! executed. A block that a quorum supports, by prevotes or precommits, comes first, is executed to its end without a
//! time limit, and is not judged by this node's clock.
//!
//! A block that was not executed in time is neither valid nor invalid ([`Verdict::NotYet`]): nothing about it is
//! logged or remembered, and the vote for nil comes from the timeout.
//!
//! An execution that did not fit into its round extends the following rounds, if a quorum took part in the round: no
//! timeout is shorter than twice that execution, until the height is decided. A chain that halts without a quorum
//! keeps its short timeouts.

use std::time::Duration;

use axolotl_common::{Hash, PublicKey, Round};
use bytes::Bytes;

use super::{Current, Driver, Phase};
use crate::{
    bodies::BodyState,
    effect::{Effect, FatalError, ProposalFault},
    input::{Now, TimerKind, Verdict},
    liveness::timeout,
    log_record::LogEntry,
    mutant,
};

/// Blocks of one proposer in one round that are forwarded: the second one proves that the proposer contradicts
/// itself, and more prove nothing new.
pub(super) const MAX_SIGNED_PER_ROUND: usize = 2;
/// Proposals of rounds further ahead are refused: other nodes have votes there, which come first.
pub(super) const MAX_ROUNDS_AHEAD: u32 = 64;

/// The block that is being executed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    block: Hash,
    /// Round in which the execution started.
    round: Round,
    since: Now,
    /// A quorum supports the block: it is executed to its end.
    backed: bool,
    /// The block carries a record.
    has_record: bool,
}

impl Driver {
    /// Adapts the execution to the round and to the votes: cancels an execution that is no longer useful, and starts
    /// the next one.
    pub(super) fn review_checks(&mut self) {
        if self.logged.is_some() {
            return; // a replay executes nothing
        }
        let now = self.now;
        let me = self.signer.me();
        let Some(current) = &mut self.current else {
            return;
        };
        if !matches!(current.phase, Phase::Running) {
            return;
        }
        let Some(round) = current.core.round() else {
            return;
        };
        if current.round != Some(round) {
            let before = current.round.unwrap_or_default();
            let least = timeout(&self.config.timing, TimerKind::Propose, before);
            current.leave_round(now, &me, least);
            let withheld = current.round.filter(|over| current.has_withheld(*over));
            if let Some(over) = withheld {
                self.out.push(Effect::ProposalFault {
                    proposer: *current.committee.proposer(over),
                    fault: ProposalFault::Withheld,
                });
            }
            current.unmatched = current.unmatched.split_off(&round);
            current.round = Some(round);
        }
        if let Some(check) = &mut current.check {
            let is_backed = current.core.is_backed(&check.block);
            if !check.backed && is_backed && !mutant!(BackedBlockLimited) {
                check.backed = true;
                self.out.push(Effect::LiftCheckLimit {
                    height: current.start.height,
                    block: check.block,
                });
            }
            if check.backed || check.round == round || mutant!(CheckWithoutEnd) {
                return;
            }
            let body = current.bodies.get(&check.block);
            if let Some(proposer) = body.and_then(|body| body.first_proposer()) {
                let fault = ProposalFault::NotInTime;
                self.out.push(Effect::ProposalFault { proposer, fault });
            }
        }
        self.cancel_check();
        self.begin_check(round);
    }

    fn begin_check(&mut self, round: Round) {
        let Some(current) = &mut self.current else {
            return;
        };
        let Some((block, backed)) = current.next_check(round) else {
            return;
        };
        let Some(body) = current.bodies.get_mut(&block) else {
            return;
        };
        body.state = BodyState::Checking;
        let bytes = body.bytes.clone();
        let Some(summary) = self.summaries.of(&bytes) else {
            return;
        };
        current.check = Some(Check {
            block,
            round,
            since: self.now,
            backed,
            has_record: summary.has_record,
        });
        // The round cannot end sooner than its timeouts; the execution is cancelled when it does.
        let limit = [TimerKind::Propose, TimerKind::Prevote, TimerKind::Precommit]
            .map(|kind| timeout(&self.config.timing, kind, round).max(current.stretch))
            .iter()
            .sum::<Duration>()
            + self.heavy.left(self.now);
        self.out.push(Effect::CheckBlock {
            height: current.start.height,
            round,
            block,
            bytes,
            builder: summary.builder,
            limit: match backed {
                true if mutant!(BackedBlockLimited) => Some(Duration::from_millis(500)),
                false if !mutant!(CheckWithoutEnd) => Some(limit),
                _ => None,
            },
        });
    }

    /// Returns the block that is being executed, if it carries a record and only its proposer supports it: then this
    /// node is free to vote against it.
    pub(crate) fn first_hand(&self, block: &Hash) -> Option<&Bytes> {
        let current = self.current.as_ref()?;
        let check = current
            .check
            .as_ref()
            .filter(|check| check.block == *block)?;
        let is_backed = || check.backed || current.core.is_backed(block);
        let is_free = check.has_record && (!is_backed() || mutant!(BackedChangeJudged));
        let body = current.bodies.get(block).filter(|_| is_free)?;
        Some(&body.bytes)
    }

    /// Cancels the current execution, if there is one.
    pub(super) fn cancel_check(&mut self) {
        let Some(current) = &mut self.current else {
            return;
        };
        let Some(check) = current.check.take() else {
            return;
        };
        let height = current.start.height;
        if let Some(body) = current.bodies.get_mut(&check.block) {
            body.state = BodyState::Unchecked;
        }
        self.out.push(Effect::CancelCheck {
            height,
            block: check.block,
        });
    }

    pub(super) fn checked(
        &mut self,
        round: Round,
        block: Hash,
        verdict: &Verdict,
    ) -> Result<(), FatalError> {
        let now = self.now;
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let height = current.start.height;
        let this = |check: &Check| (check.block, check.round) == (block, round);
        if !current.check.as_ref().is_some_and(this) {
            return Ok(()); // cancelled, or of another height
        }
        let Some(check) = current.check.take() else {
            return Ok(());
        };
        let took = now.saturating_sub(check.since);
        current.slowest = current.slowest.max(took);
        let Some(body) = current.bodies.get_mut(&block) else {
            self.review_checks();
            return Ok(());
        };
        let valid = match verdict {
            Verdict::Valid => {
                body.state = BodyState::Valid;
                let bytes = body.bytes.clone();
                self.append(LogEntry::Block { block, bytes });
                true
            }
            Verdict::Invalid => {
                tracing::warn!(%height, %block, "a proposed block is invalid; voting nil");
                body.state = BodyState::Invalid;
                if let Some(proposer) = body.first_proposer() {
                    let fault = ProposalFault::Invalid;
                    self.out.push(Effect::ProposalFault { proposer, fault });
                }
                false
            }
            Verdict::NotYet => {
                body.state = BodyState::Unchecked;
                body.tried = Some(round);
                self.review_checks();
                return Ok(());
            }
        };
        self.tell_verdicts(block, valid)?;
        self.review_checks();
        Ok(())
    }
}

impl Current {
    /// Returns the next block to execute, and whether a quorum supports it.
    fn next_check(&self, round: Round) -> Option<(Hash, bool)> {
        let waiting = || self.bodies.unchecked();
        if let Some((block, _)) = waiting().find(|(block, _)| self.core.is_backed(block)) {
            return Some((*block, true));
        }
        let first = self.signed.get(&round)?.first()?;
        let proposer = self.committee.proposer(round);
        waiting()
            .filter(|(block, _)| *block == first || mutant!(EverySignedBlockExecuted))
            .find(|(_, body)| body.tried != Some(round))
            .filter(|_| !self.banned.contains(proposer) || mutant!(EverySignedBlockExecuted))
            .map(|(block, _)| (*block, false))
    }

    /// Returns whether the proposer of a round signed a block, and only other bytes arrived.
    fn has_withheld(&self, round: Round) -> bool {
        self.unmatched.contains(&round) && !self.signed.contains_key(&round)
    }

    /// Handles the end of a round. If a quorum took part in it and a block was executed in it, the next rounds get
    /// twice the time of that execution, and at most twice the timeout so far: an execution that was cancelled has
    /// lasted for the whole round, which is three timeouts.
    fn leave_round(&mut self, now: Now, me: &PublicKey, timeout: Duration) {
        let running = self
            .check
            .as_ref()
            .map_or(Duration::ZERO, |check| now.saturating_sub(check.since));
        let executed = running.max(std::mem::take(&mut self.slowest));
        let Some(over) = self.round else {
            return;
        };
        let heard = self
            .heard
            .iter()
            .filter(|(key, round)| **round >= over && *key != me)
            .count();
        if heard + usize::from(self.votes) >= self.committee.quorum() {
            let longest = 2 * self.stretch.max(timeout);
            self.stretch = self.stretch.max((2 * executed).min(longest));
        }
    }
}
