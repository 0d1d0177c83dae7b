//! Building and proposing blocks of this node.

use axolotl_common::{Hash, Height, Round};
use bytes::Bytes;

use super::Driver;
use crate::{
    bodies::BodyState,
    context::core::CoreInput,
    effect::{Effect, FatalError},
    input::TimerKind,
    log_record::LogEntry,
};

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
        let left = self.pace.left(self.now);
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
            record: None,
            successor,
        });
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
