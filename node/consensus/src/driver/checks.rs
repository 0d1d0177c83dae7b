//! Executing proposed blocks: which block is executed next, and for how long.
//!
//! A *check* is the execution of a proposed block, whose result decides this node's prevote. One
//! check runs at a time. A block *has a quorum* once a quorum has prevoted or precommitted for it.
//!
//! - A block without a quorum gets the time of its round, and its check is cancelled when the round
//!   ends. Once a proposer has signed two blocks for one round, its blocks of this height are no
//!   longer executed without a quorum.
//! - A block with a quorum is chosen before any other. It is executed to its end without a time
//!   limit, and its timestamp is not compared with this node's clock.
//!
//! A block that was not executed in time is neither valid nor invalid. No verdict is logged or
//! cached for it ([`ExecutionVerdict::NotYet`]), and the prevote for nil comes from the timeout.
//!
//! A slow execution extends the later rounds of its height, so that the block eventually fits:
//! their timeouts grow to twice the execution time. This happens only if a quorum took part in the
//! round, so a chain that is halted for lack of a quorum keeps its short timeouts.

use std::time::Duration;

use axolotl_common::{Hash, PublicKey, Round, sim_assert};
use bytes::Bytes;

use super::{CurrentHeight, Driver, HeightPhase};
use crate::{
    bodies::BlockCheckState,
    effect::{BlockProposalFault, Effect, FatalError},
    input::{ExecutionVerdict, Now, TimerKind},
    liveness::timeout,
    log_record::LogEntry,
    mutant,
};

/// Number of different blocks that are accepted and forwarded from the proposer of one round. The
/// second block proves that the proposer equivocates, and more would prove nothing new.
pub(super) const MAX_BLOCKS_PER_ROUND: usize = 2;

/// A proposal is ignored if its round is further ahead than this. If the other validators really
/// are in that round, their votes move this node there first.
pub(super) const MAX_ROUNDS_AHEAD: u32 = 64;

/// The execution of a proposed block that is under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunningBlockCheck {
    block_hash: Hash,
    /// Round in which the execution started.
    round: Round,
    started_at: Now,
    /// Whether the block has a quorum, and is therefore executed without a time limit.
    has_quorum_of_votes: bool,
    /// Whether the block carries an epoch record.
    carries_epoch_record: bool,
}

impl Driver {
    /// Adapts the running check (the execution of a proposed block) to the current round and votes.
    /// Cancels a check that is no longer useful, and starts the next one.
    pub(super) fn review_checks(&mut self) {
        // While the log is replayed no block is executed, because the log holds the results.
        if self.is_replaying() {
            return;
        }
        let Some(current) = &mut self.current_height else {
            return;
        };
        if !matches!(current.phase, HeightPhase::Running) {
            return;
        }
        let Some(round) = current.core.round() else {
            return;
        };

        // If the core has moved to another round since the last call, draw the lessons of the round
        // that ended: raise the timeouts if execution was slow, and report a withheld block.
        if current.round_at_last_check_review != Some(round) {
            let ended_round = current.round_at_last_check_review.unwrap_or_default();
            let propose_timeout = timeout(&self.config.timing, TimerKind::Propose, ended_round);
            current.extend_timeouts_after_round(
                self.now,
                &self.signer.public_key(),
                propose_timeout,
            );

            if current.round_at_last_check_review.is_some()
                && current.was_block_withheld(ended_round)
            {
                self.effects.push(Effect::ProposalFault {
                    proposer: *current.committee.proposer(ended_round),
                    fault: BlockProposalFault::Withheld,
                });
            }

            // Keep only the entries for the new round and later ones.
            current.rounds_with_wrong_body = current.rounds_with_wrong_body.split_off(&round);
            current.round_at_last_check_review = Some(round);
        }

        if let Some(check) = &mut current.running_block_check {
            // A block that has gained a quorum may be decided, so its execution must finish.
            let has_quorum = current.core.has_quorum_for(&check.block_hash);
            if has_quorum && !check.has_quorum_of_votes && !mutant!(BackedBlockLimited) {
                check.has_quorum_of_votes = true;
                self.effects.push(Effect::LiftCheckLimit {
                    height: current.height_start.height,
                    block: check.block_hash,
                });
            }

            let may_continue = check.has_quorum_of_votes || check.round == round;
            if may_continue || mutant!(CheckWithoutEnd) {
                return;
            }

            // The execution has outlasted its round. Report the proposer before cancelling it.
            if let Some(body) = current.proposed_bodies.get(&check.block_hash)
                && let Some(proposer) = body.first_proposer()
            {
                let fault = BlockProposalFault::NotInTime;
                self.effects.push(Effect::ProposalFault { proposer, fault });
            }
        }

        self.cancel_check();
        self.start_next_check(round);
    }

    /// Starts executing the next block, if one is waiting.
    fn start_next_check(&mut self, round: Round) {
        let Some(current) = &mut self.current_height else {
            return;
        };
        sim_assert!(
            current.running_block_check.is_none(),
            "no other block is being executed"
        );

        let Some((block, has_quorum)) = current.next_block_to_check(round) else {
            return;
        };
        let Some(body) = current.proposed_bodies.get_mut(&block) else {
            return;
        };
        body.state = BlockCheckState::Checking;
        let block_bytes = body.bytes.clone();

        let Some(summary) = self.block_summaries.get_or_read(&block_bytes) else {
            return;
        };
        current.running_block_check = Some(RunningBlockCheck {
            block_hash: block,
            round,
            started_at: self.now,
            has_quorum_of_votes: has_quorum,
            carries_epoch_record: summary.carries_epoch_record,
        });

        let height = current.height_start.height;
        let time_limit = if has_quorum && mutant!(BackedBlockLimited) {
            Some(Duration::from_millis(500))
        } else if has_quorum || mutant!(CheckWithoutEnd) {
            None
        } else {
            Some(self.execution_time_limit(round))
        };

        self.effects.push(Effect::CheckBlock {
            height,
            round,
            block,
            block_bytes,
            builder: summary.builder,
            time_limit,
        });
    }

    /// Returns the bytes of `block`, if it is being executed and carries an epoch record that this
    /// node may still refuse to vote for.
    pub(crate) fn block_with_refusable_record(&self, block: &Hash) -> Option<&Bytes> {
        let current = self.current_height.as_ref()?;
        let check = current.running_block_check.as_ref()?;
        if check.block_hash != *block || !check.carries_epoch_record {
            return None;
        }

        // Once the block has a quorum, other validators may be locked on it. If this node still
        // refused the record, the height might never be decided.
        let has_quorum = check.has_quorum_of_votes || current.core.has_quorum_for(block);
        if has_quorum && !mutant!(BackedChangeJudged) {
            return None;
        }

        let body = current.proposed_bodies.get(block)?;
        Some(&body.bytes)
    }

    /// Cancels the running check, if there is one. Its block can be executed again later.
    pub(super) fn cancel_check(&mut self) {
        let Some(current) = &mut self.current_height else {
            return;
        };
        let Some(check) = current.running_block_check.take() else {
            return;
        };

        if let Some(body) = current.proposed_bodies.get_mut(&check.block_hash) {
            body.state = BlockCheckState::Unchecked;
        }
        self.effects.push(Effect::CancelCheck {
            height: current.height_start.height,
            block: check.block_hash,
        });
    }

    /// Handles the result of a check at the current height, and passes the verdict to the core.
    pub(super) fn on_block_checked(
        &mut self,
        round: Round,
        block: Hash,
        verdict: &ExecutionVerdict,
    ) -> Result<(), FatalError> {
        let Some(current) = &mut self.current_height else {
            return Ok(());
        };
        let height = current.height_start.height;

        // A check that was cancelled may still deliver its result, which is ignored.
        let Some(check) = current
            .running_block_check
            .take_if(|check| check.block_hash == block && check.round == round)
        else {
            return Ok(());
        };
        let execution_time = self.now.saturating_sub(check.started_at);
        current.longest_execution_in_round = current.longest_execution_in_round.max(execution_time);

        // The block may have been evicted during its execution, to make room for other blocks.
        let Some(body) = current.proposed_bodies.get_mut(&block) else {
            self.review_checks();
            return Ok(());
        };

        match verdict {
            ExecutionVerdict::Valid => {
                body.state = BlockCheckState::Valid;

                // Log the block before the core can vote for it, so that a node which restarts with
                // a lock still has the locked block.
                let bytes = body.bytes.clone();
                self.append_to_log(LogEntry::Block { block, bytes });
                self.deliver_verdicts(block, true)?;
            }
            ExecutionVerdict::Invalid => {
                tracing::warn!(%height, %block, "a proposed block is invalid; voting nil");
                body.state = BlockCheckState::Invalid;

                if let Some(proposer) = body.first_proposer() {
                    let fault = BlockProposalFault::Invalid;
                    self.effects.push(Effect::ProposalFault { proposer, fault });
                }
                self.deliver_verdicts(block, false)?;
            }
            ExecutionVerdict::NotYet => {
                // The block is executed again in a later round, or as soon as it has a quorum.
                body.state = BlockCheckState::Unchecked;
                body.last_unfinished_check_round = Some(round);
            }
        }

        self.review_checks();
        Ok(())
    }
}

impl CurrentHeight {
    /// Returns the next block to execute, and whether it has a quorum.
    fn next_block_to_check(&self, round: Round) -> Option<(Hash, bool)> {
        let block_with_quorum = self
            .proposed_bodies
            .unchecked()
            .find(|(block, _)| self.core.has_quorum_for(block));
        if let Some((block, _)) = block_with_quorum {
            return Some((*block, true));
        }

        // Without a quorum, only the first block of the round is executed, only once in the round,
        // and not at all if its proposer has equivocated. Otherwise a Byzantine proposer could keep
        // this node busy with any number of slow blocks.
        let first_proposed = self.proposed_hashes.get(&round)?.first()?;
        let proposer = self.committee.proposer(round);
        if self.equivocating_proposers.contains(proposer) && !mutant!(EverySignedBlockExecuted) {
            return None;
        }

        let (block, _) = self
            .proposed_bodies
            .unchecked()
            .filter(|(block, _)| *block == first_proposed || mutant!(EverySignedBlockExecuted))
            .find(|(_, body)| body.last_unfinished_check_round != Some(round))?;
        Some((*block, false))
    }

    /// Returns whether the proposal of a round has arrived only with bytes that are not its block.
    fn was_block_withheld(&self, round: Round) -> bool {
        self.rounds_with_wrong_body.contains(&round) && !self.proposed_hashes.contains_key(&round)
    }

    /// Raises the timeouts of later rounds to twice the longest execution of the round that has
    /// just ended, if a quorum took part in it. `propose_timeout` is that round's configured one.
    fn extend_timeouts_after_round(&mut self, now: Now, me: &PublicKey, propose_timeout: Duration) {
        let unfinished_execution = self
            .running_block_check
            .as_ref()
            .map_or(Duration::ZERO, |check| now.saturating_sub(check.started_at));
        let longest_execution =
            unfinished_execution.max(std::mem::take(&mut self.longest_execution_in_round));

        let Some(ended_round) = self.round_at_last_check_review else {
            return;
        };

        // Raise nothing if less than a quorum took part: such a round would have failed however
        // long its timeouts were.
        let other_participants = self
            .highest_round_by_validator
            .iter()
            .filter(|(validator, round)| **round >= ended_round && *validator != me)
            .count();
        let participants = other_participants + usize::from(self.may_sign);
        if participants < self.committee.quorum() {
            return;
        }

        // Let the timeouts at most double. An unfinished execution has lasted for the whole round,
        // which is three timeouts, so without this cap they would grow sixfold in each round.
        let cap = 2 * self.min_step_timeout.max(propose_timeout);
        self.min_step_timeout = self.min_step_timeout.max((2 * longest_execution).min(cap));
    }
}
