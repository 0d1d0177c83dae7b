//! The build budget: how long a proposer may spend on executing the transactions of one block.
//!
//! A block must execute within its round even on the slowest validator whose vote is needed. The
//! proposer does not know how slow that validator is, so the budget adapts. It is halved when slow
//! execution makes round 0 fail, and grows by an eighth with each height that round 0 decides.
//!
//! The budget carries over from height to height. A leader stays for many heights, and would
//! otherwise propose an oversized block at each of them. Within a height, each round has half the
//! budget of the previous one, and late rounds propose empty blocks.
//!
//! A block period lengthens the propose timeout of round 0, and that round's budget with it. Later
//! rounds have the ordinary timeouts, and so the ordinary budgets.
//!
//! A node can only time its own executions. From outside, a slow peer looks like a lost message or
//! a stalled disk. The only difference is that a slow peer makes proposals fail repeatedly.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_common::{Round, genesis::ConsensusTiming};

use crate::mutant;

/// The maximum budget is the propose timeout divided by this. The rest of the timeout is left for
/// sending the block, and for its execution by the other validators, which may be slower.
const MAX_BUDGET_DIVISOR: u32 = 4;
/// The minimum budget is the maximum divided by this, which still fits a few dozen transfers.
const MIN_BUDGET_DIVISOR: u32 = 64;
/// A height that is decided in round 0 raises the budget by itself divided by this.
const GROWTH_DIVISOR: u32 = 8;
/// The first round of a height in which only empty blocks are proposed.
const FIRST_EMPTY_ROUND: u32 = 6;
/// Two failed proposals within this many heights are attributed to a slow peer. It exceeds the six
/// heights in which a halved budget grows back to the size that failed.
const REPEAT_WINDOW_HEIGHTS: u32 = 8;

/// Returns the maximum time that a proposer may spend on executing the transactions of one block.
pub fn max_build_budget(timing: &ConsensusTiming, block_period: Option<Duration>) -> Duration {
    let propose_timeout = Duration::from_millis(timing.propose_timeout_ms);
    propose_timeout.max(timing.period_timeout(block_period)) / MAX_BUDGET_DIVISOR
}

/// How round 0 of a height ended, as far as this node saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstRoundOutcome {
    /// The round decided the height.
    Decided,
    /// The round failed without a proposal, so a smaller block would not have helped.
    NoProposal,
    /// The round failed despite a proposal, for an unknown reason.
    ProposalFailed,
    /// The round failed, and this node was still executing a block at the propose timeout.
    ExecutionOverran,
}

/// The build budget of the blocks that this node proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockBuildTimeBudget {
    /// The maximum budget without a block period.
    max_budget: Duration,
    /// The maximum budget of round 0 with the block period in force.
    max_first_round_budget: Duration,
    /// The budget of round 0 of the next height, before a block period scales it.
    current_budget: Duration,
    /// For how many more heights a failed proposal counts as a repeat of the last one.
    heights_left_in_failure_window: u32,
}

impl BlockBuildTimeBudget {
    pub(crate) fn new(timing: &ConsensusTiming) -> Self {
        let max_budget = max_build_budget(timing, None);
        Self {
            max_budget,
            max_first_round_budget: max_budget,
            current_budget: max_budget,
            heights_left_in_failure_window: 0,
        }
    }

    /// Scales the budget of round 0 to the block period in force.
    pub(crate) fn follow_period(&mut self, timing: &ConsensusTiming, period: Option<Duration>) {
        if !mutant!(PeriodBudgetIgnored) {
            self.max_first_round_budget = max_build_budget(timing, period);
        }
    }

    /// Adapts the time budget for building a block to how round 0 of a decided height ended.
    pub(crate) fn note_decided_height(&mut self, outcome: FirstRoundOutcome) {
        let has_failed_recently = self.heights_left_in_failure_window > 0;
        self.heights_left_in_failure_window = self.heights_left_in_failure_window.saturating_sub(1);

        match outcome {
            FirstRoundOutcome::Decided => {
                let raised = self.current_budget + self.current_budget / GROWTH_DIVISOR;
                self.current_budget = raised.min(self.max_budget);
            }
            FirstRoundOutcome::NoProposal => {}
            FirstRoundOutcome::ProposalFailed | FirstRoundOutcome::ExecutionOverran => {
                self.heights_left_in_failure_window = REPEAT_WINDOW_HEIGHTS;

                // Shrink the budget only after a repeated failure, or if execution is known to have
                // been too slow. A single failure may be a lost message, which a smaller block
                // would not prevent.
                let is_execution_too_slow =
                    has_failed_recently || outcome == FirstRoundOutcome::ExecutionOverran;
                if is_execution_too_slow {
                    let min_budget = self.max_budget / MIN_BUDGET_DIVISOR;
                    self.current_budget = (self.current_budget / 2).max(min_budget);
                }
            }
        }
    }

    /// Returns the budget of a block for this round. With zero, the block gets no transactions.
    pub(crate) fn in_round(&self, round: Round) -> Duration {
        if round.0 >= FIRST_EMPTY_ROUND {
            return Duration::ZERO;
        }

        let budget = self.current_budget / (1 << round.0);
        let is_scaled = self.max_first_round_budget > self.max_budget
            && (round == Round(0) || mutant!(PeriodBudgetInLaterRounds));
        if is_scaled {
            // Grant the same fraction of the larger maximum that the block period allows.
            let share = budget.div_duration_f64(self.max_budget);
            self.max_first_round_budget.mul_f64(share)
        } else {
            budget
        }
    }
}
