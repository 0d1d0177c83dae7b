//! Time limit for the transactions that the proposer executes for one block.
//!
//! The execution of a block must fit into a round, on the slowest validator whose vote is needed. Nobody knows how
//! slow that validator is, so the budget adapts: a height that execution delayed beyond round 0 halves it, each height
//! decided in round 0 raises it by an eighth. The budget outlives the height: a leader stays for many heights, and
//! would otherwise propose the block that failed again and again. Within a height each round has half the budget of
//! the one before, and late rounds propose empty blocks.
//!
//! A node sees only its own executions. A slow peer looks like a lost message or a stalled disk, except that it makes
//! proposals fail repeatedly.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_common::{Round, genesis::Timing};

/// Share of the propose timeout that building may take: the rest is for transmission and for the execution by the
/// others, which may be slower.
const SHARE_OF_TIMEOUT: u32 = 4;
/// The budget never falls below this share of its maximum: a few dozen transfers.
const LEAST_SHARE: u32 = 64;
/// Heights decided in round 0 raise the budget by one part in this many.
const RAISE_PARTS: u32 = 8;
/// From this round on blocks are empty.
const EMPTY_FROM_ROUND: u32 = 6;
/// Two failed proposals within so many heights are blamed on a slow peer. A halved budget takes six heights to grow back
/// to the size that failed.
const REPEAT_HEIGHTS: u32 = 8;

/// Returns the maximum time that a proposer may spend on executing the transactions of one block.
pub fn build_budget(timing: &Timing) -> Duration {
    Duration::from_millis(timing.propose_ms) / SHARE_OF_TIMEOUT
}

/// How round 0 of a height ended, as far as this node saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstRound {
    /// It decided the height.
    Decided,
    /// It failed without a proposal, so a smaller block would not have helped.
    NoProposal,
    /// It failed despite a proposal, for an unknown reason.
    Failed,
    /// It failed, and this node was still executing at the propose timeout.
    Overran,
}

/// The budget of the blocks that this node proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BuildBudget {
    most: Duration,
    now: Duration,
    /// Heights for which another failed proposal counts as a repeat.
    repeat_window: u32,
}

impl BuildBudget {
    pub(crate) fn new(timing: &Timing) -> Self {
        let most = build_budget(timing);
        Self {
            most,
            now: most,
            repeat_window: 0,
        }
    }

    /// Adapts the budget to a height that was decided by votes.
    pub(crate) fn decided(&mut self, first_round: FirstRound) {
        let is_repeat = self.repeat_window > 0;
        self.repeat_window = self.repeat_window.saturating_sub(1);
        match first_round {
            FirstRound::Decided => self.now = (self.now + self.now / RAISE_PARTS).min(self.most),
            FirstRound::NoProposal => {}
            FirstRound::Failed | FirstRound::Overran => {
                self.repeat_window = REPEAT_HEIGHTS;
                if is_repeat || first_round == FirstRound::Overran {
                    self.now = (self.now / 2).max(self.most / LEAST_SHARE);
                }
            }
        }
    }

    /// Returns the budget of a block for this round; zero: only what must be in the block.
    pub(crate) fn in_round(&self, round: Round) -> Duration {
        if round.0 >= EMPTY_FROM_ROUND {
            Duration::ZERO
        } else {
            self.now / (1 << round.0)
        }
    }
}
