//! Building and proposing this node's blocks, and the heavy rounds of any leader.
//!
//! When the core asks for a block, the driver may first let transactions *gather* for a short time.
//! It then requests the block with [`Effect::BuildBlock`], and proposes the result if the core
//! still waits for it. One block is built at a time.
//!
//! A *heavy round* is a round 0 with longer timeouts, in which the leader proposes a block with one
//! slow transaction. [`crate::heavy`] limits how often that happens.

use axolotl_common::{Hash, Height, PublicKey, Round};
use bytes::Bytes;

use super::{Driver, HeightPhase};
use crate::{
    bodies::BlockCheckState,
    context::core::CoreInput,
    effect::{Effect, FatalError},
    input::TimerKind,
    liveness::timeout,
    log_record::LogEntry,
    mutant,
};

/// While only heavy transactions wait, the leader delays each empty block by up to the propose
/// timeout divided by this number. The leader cannot simply stay idle: the other validators take
/// those transactions for ordinary work, and would replace a leader that proposes nothing.
const EMPTY_BLOCK_DELAY_DIVISOR: u32 = 3;

impl Driver {
    /// Handles the core's request for a block to propose. The build starts at once, or after a
    /// delay in which transactions gather.
    pub(super) fn schedule_build(&mut self, round: Round) {
        let Some(current) = &mut self.current_height else {
            return;
        };
        current.round_awaiting_own_proposal = Some(round);

        // Build nothing while the log is replayed, because it may contain this round's proposal. If
        // it does not, the block is requested again at the end of the replay.
        if self.is_replaying() {
            return;
        }

        let mut delay = self.block_pacer.gather_time_left(self.now);
        if self.has_only_heavy_transactions {
            // Only heavy (very slow) transactions wait, and they need a special, longer round.
            // Until the next such round is allowed, every block will be empty, so delay this one.
            let propose_timeout = timeout(&self.config.timing, TimerKind::Propose, round);
            let max_delay = propose_timeout / EMPTY_BLOCK_DELAY_DIVISOR;
            let until_heavy_round = self.heavy_round_limiter.pause_left(self.now);
            delay = delay.max(until_heavy_round.min(max_delay));
        }

        if round == Round(0) && !delay.is_zero() {
            self.set_timer(TimerKind::GatherTransactions, round, delay);
        } else {
            self.start_build(round);
        }
    }

    /// Ends the delay in which transactions gather, and builds the block if it is still needed.
    pub(super) fn end_gathering(&mut self, round: Round) {
        let awaited_round = self
            .current_height
            .as_ref()
            .and_then(|current| current.round_awaiting_own_proposal);
        if awaited_round == Some(round) {
            self.start_build(round);
        }
    }

    /// Requests a block, unless one from an earlier round is being built or waits to be proposed.
    fn start_build(&mut self, round: Round) {
        let successor = self.choose_successor();
        let Some(current) = &mut self.current_height else {
            return;
        };
        if current.round_of_running_build.is_some() || current.unproposed_block.is_some() {
            return;
        }

        current.round_of_running_build = Some(round);
        current.latest_block_build_started_at = Some(self.now);
        self.block_pacer.note_build_started(self.now);

        let height = current.height_start.height;
        self.effects.push(Effect::BuildBlock {
            height,
            round,
            execution_time_budget: self.build_budget.in_round(round),
            allows_heavy_transaction: round == Round(0)
                && self.heavy_round_limiter.may_lead(self.now, height),
            // The `Validator` that owns this driver fills in the pending epoch record, if any.
            record: None,
            next_leader: successor,
        });
    }

    /// Records whether all waiting transactions are heavy. As soon as ordinary work arrives, this
    /// builds the block that was delayed because it would have been empty.
    pub(super) fn on_only_heavy_work(&mut self, has_only_heavy_work: bool) {
        self.has_only_heavy_transactions = has_only_heavy_work;

        if !has_only_heavy_work && self.is_timer_set(TimerKind::GatherTransactions, Round(0)) {
            self.cancel_timer(TimerKind::GatherTransactions, Round(0));
            self.end_gathering(Round(0));
        }
    }

    /// Extends round 0 if `builder` is the leader. It has announced a heavy block, one whose
    /// transaction is too slow for the ordinary timeouts.
    pub(super) fn start_heavy_round(
        &mut self,
        height: Height,
        builder: PublicKey,
    ) -> Result<(), FatalError> {
        let Some(current) = &self.current_height else {
            return Ok(());
        };

        let is_from_current_leader = current.height_start.height == height
            && *current.committee.proposer(Round(0)) == builder;
        let is_open = matches!(current.phase, HeightPhase::Idle | HeightPhase::Running);
        if !is_from_current_leader || !is_open {
            return Ok(());
        }

        // Heavy rounds are rate-limited. Otherwise a Byzantine leader could stall the chain by
        // announcing a heavy block at every height.
        if !self.heavy_round_limiter.may_follow(self.now, height) {
            return Ok(());
        }
        self.heavy_round_limiter.start(self.now, height);

        // A propose timer that is already running has the ordinary timeout. Replace it.
        if self.is_timer_set(TimerKind::Propose, Round(0)) {
            let after = self.step_timeout(TimerKind::Propose, Round(0));
            self.set_timer(TimerKind::Propose, Round(0), after);
        }
        self.start_if_idle()
    }

    /// Gives up a heavy block, which needs the extended timeouts of round 0, if that round has
    /// ended without a decision.
    pub(super) fn review_heavy_round(&mut self) {
        let has_failed = self.heavy_round_limiter.is_running() && self.round() > Some(Round(0));
        if !has_failed {
            return;
        }
        let Some(current) = &mut self.current_height else {
            return;
        };

        self.heavy_round_limiter.fail(self.now);
        if mutant!(HeavyBlockKept) {
            return;
        }

        // Later rounds have ordinary timeouts, so the heavy block would make them fail too.
        current.unproposed_block = None;
        if let Some(round) = current
            .round_of_running_build
            .take_if(|round| *round == Round(0))
        {
            let height = current.height_start.height;
            self.effects.push(Effect::CancelBuild { height, round });
        }

        // If this node proposes in the new round, `start_build` did nothing while the heavy block
        // was being built or waiting to be proposed. So call it again.
        if let Some(round) = current.round_awaiting_own_proposal
            && round > Round(0)
        {
            self.start_build(round);
        }
    }

    /// Takes a block that this node has built, for [`Self::propose_built_block`] to propose.
    pub(super) fn on_block_built(
        &mut self,
        height: Height,
        round: Round,
        block: Hash,
        bytes: Bytes,
        transactions: usize,
        gas: u64,
    ) {
        let me = self.signer.public_key();
        let Some(current) = &mut self.current_height else {
            return;
        };

        // A build that was cancelled may still deliver its block.
        if current.height_start.height != height || current.round_of_running_build != Some(round) {
            return;
        }
        current.round_of_running_build = None;
        self.block_pacer.note_block_built(transactions, gas);

        // Peers would reject a proposal that fails these checks, and penalise this node for it.
        let has_expected_header = self
            .block_summaries
            .get_or_read(&bytes)
            .is_some_and(|summary| {
                summary.hash == block && summary.height == height && summary.builder == me
            });
        if has_expected_header && bytes.len() <= self.config.max_block_bytes {
            current.unproposed_block = Some((block, bytes));
        } else {
            tracing::error!(%height, %round, %block, "the locally built block cannot be proposed");
        }
    }

    /// Proposes the block that this node has built, if the core waits for one in the current round.
    ///
    /// A block that was finished too late for its round is kept for this node's next round as the
    /// proposer. Otherwise a node that builds slowly would never propose.
    pub(super) fn propose_built_block(&mut self) -> Result<(), FatalError> {
        let Some(current) = &mut self.current_height else {
            return Ok(());
        };
        let Some(round) = current.round_awaiting_own_proposal else {
            return Ok(());
        };

        // The core must not get a block whose proposal the signer would refuse to sign. The core
        // would cancel the propose timeout, and then wait for its own proposal for ever.
        let signer_would_refuse = self.signer.is_too_late_to_propose(
            current.height_start.validators.epoch(),
            current.height_start.height,
            round,
        );
        let core_awaits_block =
            current.core.round() == Some(round) && current.core.awaits_proposal();
        if signer_would_refuse || !core_awaits_block {
            current.round_awaiting_own_proposal = None;
            return Ok(());
        }

        let Some((block, bytes)) = current.unproposed_block.take() else {
            return Ok(());
        };
        current.round_awaiting_own_proposal = None;

        // Building has executed the block, so it is known to be valid. Log it before the proposal,
        // so that a replay which finds the proposal also finds the block.
        let must_keep = current.core.locked_and_valid_blocks();
        current
            .proposed_bodies
            .insert(block, bytes.clone(), BlockCheckState::Valid, &must_keep);
        self.append_to_log(LogEntry::Block { block, bytes });
        self.feed_core(CoreInput::Propose { round, block })
    }
}
