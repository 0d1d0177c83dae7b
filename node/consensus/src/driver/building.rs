//! Building and proposing blocks of this node, and waiting for a heavy one.

use axolotl_common::{Hash, Height, PublicKey, Round};
use bytes::Bytes;

use super::{Driver, Phase};
use crate::{
    bodies::BodyState,
    context::core::CoreInput,
    effect::{Effect, FatalError},
    input::TimerKind,
    liveness::timeout,
    log_record::LogEntry,
    mutant,
};

/// While only heavy transactions wait, the leader delays each empty block by one part in this many of the propose timeout. It
/// cannot rest: the others take those transactions for ordinary work, and would replace it.
const IDLE_PARTS: u32 = 3;

impl Driver {
    /// Builds a block for a round of which this node is the proposer: at once, or after a gathering time.
    pub(super) fn build(&mut self, round: Round) {
        let Some(current) = &mut self.current else {
            return;
        };
        current.building = Some(round);
        if self.logged.is_some() {
            return;
        }
        let mut left = self.pace.left(self.now);
        if self.only_heavy {
            let longest = timeout(&self.config.timing, TimerKind::Propose, round) / IDLE_PARTS;
            left = left.max(self.heavy.pause_left(self.now).min(longest));
        }
        if round == Round(0) && !left.is_zero() {
            self.set_timer(TimerKind::Gather, round, left);
        } else {
            self.start_build(round);
        }
    }

    /// Builds the block for which transactions have gathered, if its round still waits for one.
    pub(super) fn gathered(&mut self, round: Round) {
        let building = self.current.as_ref().and_then(|current| current.building);
        if building == Some(round) {
            self.start_build(round);
        }
    }

    fn start_build(&mut self, round: Round) {
        let successor = self.successor();
        let Some(current) = &mut self.current else {
            return;
        };
        if current.build.is_some() || current.built.is_some() {
            return;
        }
        current.build = Some(round);
        self.pace.started(self.now);
        self.out.push(Effect::BuildBlock {
            height: current.start.height,
            round,
            budget: self.budget.in_round(round),
            allows_heavy: round == Round(0) && self.heavy.may_lead(self.now, current.start.height),
            record: None,
            successor,
        });
    }

    /// Ends the delay of an empty block when ordinary work arrives.
    pub(super) fn note_only_heavy(&mut self, only_heavy: bool) {
        self.only_heavy = only_heavy;
        if !only_heavy
            && self
                .timers
                .contains(&self.timer_id(TimerKind::Gather, Round(0)))
        {
            self.cancel_timer(TimerKind::Gather, Round(0));
            self.gathered(Round(0));
        }
    }

    /// Extends round 0 for its proposer's heavy block.
    pub(super) fn start_heavy_round(
        &mut self,
        height: Height,
        builder: PublicKey,
    ) -> Result<(), FatalError> {
        let Some(current) = &self.current else {
            return Ok(());
        };
        if current.start.height != height
            || *current.committee.proposer(Round(0)) != builder
            || !matches!(current.phase, Phase::Idle | Phase::Running)
            || !self.heavy.may_follow(self.now, height)
        {
            return Ok(());
        }
        self.heavy.start(self.now, height);
        if self
            .timers
            .contains(&self.timer_id(TimerKind::Propose, Round(0)))
        {
            let after = self.step_timeout(TimerKind::Propose, Round(0));
            self.set_timer(TimerKind::Propose, Round(0), after);
        }
        self.start_if_idle()
    }

    /// Gives up a heavy block whose round is over, so that later rounds decide the height without it.
    pub(super) fn review_heavy_round(&mut self) {
        let has_failed = self.heavy.is_running() && self.round() > Some(Round(0));
        let Some(current) = self.current.as_mut().filter(|_| has_failed) else {
            return;
        };
        self.heavy.fail(self.now);
        if mutant!(HeavyBlockKept) {
            return;
        }
        current.built = None;
        if let Some(round) = current.build.take_if(|round| *round == Round(0)) {
            let height = current.start.height;
            self.out.push(Effect::CancelBuild { height, round });
        }
        if let Some(round) = current.building.filter(|round| *round > Round(0)) {
            self.start_build(round);
        }
    }

    pub(super) fn built(
        &mut self,
        (height, round): (Height, Round),
        block: Hash,
        bytes: Bytes,
        (transactions, gas): (usize, u64),
    ) -> Result<(), FatalError> {
        let me = self.signer.me();
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        if current.start.height != height || current.build != Some(round) {
            return Ok(());
        }
        current.build = None;
        self.pace.built(transactions, gas);
        let summary = self.summaries.of(&bytes);
        let fits = bytes.len() <= self.config.max_block_bytes
            && summary.is_some_and(|s| (s.hash, s.height, s.builder) == (block, height, me));
        if fits {
            current.built = Some((block, bytes));
        } else {
            tracing::error!(%height, %round, %block, "the locally built block cannot be proposed");
        }
        Ok(())
    }

    /// Proposes the block that was built, if this node is the proposer of this round and the round waits for the
    /// block. A block that was built too late for its round is kept for the next one: otherwise a node that builds
    /// slowly would never propose.
    pub(super) fn propose_built(&mut self) -> Result<(), FatalError> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let Some(round) = current.building else {
            return Ok(());
        };
        // The core would cancel the round's timeout, and wait for its own proposal for ever.
        let is_late = self.signer.is_late_to_propose(
            current.start.validators.epoch(),
            current.start.height,
            round,
        );
        if is_late || current.core.round() != Some(round) || !current.core.awaits_proposal() {
            current.building = None;
            return Ok(());
        }
        let Some((block, bytes)) = current.built.take() else {
            return Ok(());
        };
        current.building = None;
        let held = current.core.held_blocks();
        current
            .bodies
            .insert(block, bytes.clone(), BodyState::Valid, &held);
        self.append(LogEntry::Block { block, bytes });
        self.feed(CoreInput::Propose { round, block })
    }
}
