//! Entering a height, replaying its log, and starting its first round.
//!
//! A height gets under way in three steps:
//!
//! 1. It is *entered*. The state of the previous height is dropped, and messages are only buffered.
//! 2. It is *opened*, as soon as it is known whether this node may sign. The first height of a
//!    validator waits for the amnesia check here. The log of the height, if any, is replayed.
//! 3. Its first round is *started*, by work, by a message from a peer, or because an empty block is
//!    due. Work first waits for the *pause*, the configured delay between two blocks.
//!
//! This module also tracks two reasons to stop signing: a frontier beyond the current height, and a
//! vote of this node's key that the log lacks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{CommitCertificate, Frontier, Gap, Round, sim_assert};

use super::{Current, Driver, Outrun, Phase, ProposalKey, sealing::lock_in};
use crate::{
    amnesia::{AmnesiaCheck, LogEnd, LossSign, Testimony},
    bodies::{Bodies, BodyState, ProposedIn},
    budget::FirstRound,
    context::core::{Core, CoreInput},
    effect::{Effect, FatalError},
    input::{HeightStart, Now, TimerId, TimerKind},
    liveness::{AMNESIA_INTERVAL, timeout},
    log_record::{LogEntry, LogRecord},
    message::SignedVote,
    mutant,
    signatures::Signer,
    validators::Committee,
};

impl Driver {
    /// Enters the first height of this process. `records` is the whole consensus log.
    pub(super) fn first_height(
        &mut self,
        now: Now,
        start: HeightStart,
        mut records: Vec<LogRecord>,
    ) -> Result<(), FatalError> {
        self.restore_votes_and_seals(&records);

        // The amnesia check compares the answers of the peers with this node's highest logged vote
        // at the undecided height.
        let me = self.signer.me();
        let height_and_epoch = (start.height, start.validators.epoch());
        let highest_own_vote = records
            .iter()
            .filter_map(|record| match &record.entry {
                LogEntry::Vote(signed) => Some(*signed),
                _ => None,
            })
            .filter(|signed| (signed.vote.height, signed.vote.epoch) == height_and_epoch)
            .filter(|signed| signed.vote.validator == me)
            .max_by_key(|signed| signed.vote.position());
        let log_end = LogEnd {
            base: height_and_epoch,
            own: highest_own_vote,
        };
        let lost_votes = self.remembered.votes;
        self.amnesia = AmnesiaCheck::new(now, log_end, lost_votes);

        // A log that was only cut short still replays correctly up to its end. After any other
        // loss, a replay might not reproduce what this node signed, so nothing is replayed.
        let is_replayable = lost_votes.is_none_or(|lost| lost.sign == LossSign::ShortLog);
        records.retain(|record| {
            let is_of_this_height = (record.height, record.epoch) == height_and_epoch;
            is_replayable && is_of_this_height && record.entry != LogEntry::Seal
        });

        self.enter_height(now, start, records)
    }

    /// Restores from the log what outlasts a height: how far this node has signed, the highest vote
    /// of each validator, and the highest sealed epoch.
    fn restore_votes_and_seals(&mut self, records: &[LogRecord]) {
        for record in records {
            self.signer.note_logged(&record.entry);

            match &record.entry {
                LogEntry::Vote(vote) => {
                    if !mutant!(AnswersNotReplayed) {
                        self.highest.note(vote);
                    }
                    self.note_own(vote);
                }
                LogEntry::Seal => self.sealed = self.sealed.max(Some(record.epoch)),
                _ => {}
            }
        }
    }

    /// Moves on to a later height, or to a later epoch at the same height. Ignores any other start.
    pub(super) fn begin(&mut self, now: Now, start: HeightStart) -> Result<(), FatalError> {
        if let Some(current) = &mut self.current {
            let next = (start.height, start.validators.epoch());
            if next <= (current.start.height, current.committee.epoch()) {
                return Ok(());
            }

            let new_blocks = start.height.0 - current.start.height.0;
            self.credit.spend(now, new_blocks);

            // Report the core's evidence of equivocation now, or it would be dropped with the core.
            let evidence = current.core.take_evidence();
            self.out
                .extend(evidence.into_iter().map(Effect::Misbehaviour));

            // All buffered messages belong to the old epoch, and do not count in the new one.
            if start.validators.epoch() != current.committee.epoch() {
                self.future.clear();
            }

            if mutant!(SealDropped) && current.start.height.next() < start.height {
                self.sealed = None;
            }
        }
        self.abandon();

        if let Some(head_certificate) = &start.last_certificate {
            // Adapt the build budget once per block. A new epoch at the same height brings the same
            // certificate again.
            let is_new_block = head_certificate.height.next() == start.height
                && self.height() < Some(start.height);
            if is_new_block {
                let outcome = self.first_round_outcome(head_certificate);
                self.budget.decided(outcome);
            }

            // The certificate may contain a precommit of this node's key that the log lacks.
            if let Some(vote) = head_certificate.precommit_of(&self.signer.me()) {
                self.own_vote_seen(vote);
            }
        }

        self.enter_height(now, start, Vec::new())
    }

    /// Returns how round 0 of a decided height ended, as far as this node saw.
    fn first_round_outcome(&self, certificate: &CommitCertificate) -> FirstRound {
        if certificate.round == Round(0) {
            return FirstRound::Decided;
        }

        let current = match &self.current {
            Some(current) if current.start.height == certificate.height => current,
            // This node skipped the height by sync, and saw none of its rounds.
            _ => return FirstRound::NoProposal,
        };

        if current.overran {
            FirstRound::Overran
        } else if current.signed.contains_key(&Round(0)) || self.is_leader() {
            FirstRound::Failed
        } else {
            FirstRound::NoProposal
        }
    }

    /// Cancels the build and the execution that are under way, and ends a heavy round.
    pub(super) fn abandon(&mut self) {
        self.heavy.end(self.now);
        self.cancel_check();

        if let Some(current) = &mut self.current
            && let Some(round) = current.build.take()
        {
            let height = current.start.height;
            self.out.push(Effect::CancelBuild { height, round });
        }
    }

    /// Replaces the current height, and opens the new one if possible. `records` is the log of the
    /// new height, to be replayed when it opens.
    fn enter_height(
        &mut self,
        now: Now,
        start: HeightStart,
        records: Vec<LogRecord>,
    ) -> Result<(), FatalError> {
        let height = start.height;

        // An epoch record may have changed the chain's parameters.
        if let Some(limits) = start.limits {
            self.config.timing.min_block_interval_ms = limits.min_block_interval_ms;
            self.config.timing.empty_block_interval_ms = limits.empty_block_interval_ms;
            self.config.max_block_bytes = limits.max_block_bytes;
            self.highest_block_limit = self.highest_block_limit.max(limits.max_block_bytes);
        }

        // Bring the state that outlasts a height up to the new height and its validators.
        self.cancel_timers(|_| true);
        self.signer.next_height();
        if let Some(head_certificate) = &start.last_certificate {
            self.amnesia.note_head(now, head_certificate);
        }
        self.highest
            .retain(&start.validators, start.previous_validators.as_deref());
        self.attendance.enter(now, height, &start.validators);
        self.latencies.enter(&start.validators);
        self.suspects.retain(|key| start.validators.contains(key));

        // This core does not sign. It is replaced when the height opens.
        let committee = Committee::new(&start, self.config.terms);
        let core = Core::new(height, committee.clone(), &self.signer, false);

        // A block that was built in the previous epoch may be invalid in the new one, even at the
        // same height. Only the mutant carries such a block over.
        let unproposed_block = match self.current.take() {
            Some(previous) if mutant!(BuiltBlockKept) && previous.start.height == height => {
                previous.built
            }
            _ => None,
        };

        self.current = Some(Current {
            start,
            entered: now,
            committee,
            core,
            phase: Phase::Held(records),
            votes: false,
            outrun: None,
            bodies: Bodies::new(self.config.max_block_bytes),
            signed: BTreeMap::new(),
            unmatched: BTreeSet::new(),
            hashed: BTreeMap::new(),
            banned: BTreeSet::new(),
            check: None,
            round: None,
            slowest: Duration::ZERO,
            overran: false,
            stretch: Duration::ZERO,
            heard: BTreeMap::new(),
            fed: BTreeSet::new(),
            building: None,
            build: None,
            built: unproposed_block,
        });

        // Peers may have been seen beyond the new height too, and the timer for that was cancelled
        // with all the others.
        let retry_after = self.rebroadcast_interval();
        let action = self.ahead.begin(height, retry_after);
        self.act_ahead(action);

        self.release(now)
    }

    /// Opens the current height, if it is now known whether this node may sign there. Does nothing
    /// if the height is already open. A height of a sealed epoch is closed instead.
    pub(super) fn release(&mut self, now: Now) -> Result<(), FatalError> {
        if self.is_sealed() {
            self.close();
            return Ok(());
        }

        let me = self.signer.me();
        let is_excluded_from_epoch = self.other_volume().is_some() || self.lost_this_seal();
        let is_behind_frontier = self.is_outrun();
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let Phase::Held(records) = &mut current.phase else {
            return Ok(());
        };

        // If the log has lost records of this height, this node may already have proposed in round
        // 0. The amnesia check cannot reveal that, because peers answer only with votes, and that
        // proposal precedes the first vote. So the node must not propose in round 0 again.
        let position = (current.start.validators.epoch(), current.start.height);
        let lost_votes = self.amnesia.lost();
        let may_have_proposed = lost_votes.is_some_and(|lost| lost.up_to == position);
        if may_have_proposed && !mutant!(LostProposalRepeated) {
            self.signer.forgo_first_proposal(position);
        }

        // Only a node that could sign has to wait. Evaluating the amnesia check also ends it, if
        // enough peers have answered.
        let is_eligible = current.committee.contains(&me) && !is_excluded_from_epoch;
        let is_fit_validator = is_eligible && self.amnesia.may_sign(now, &me, &current.start);
        if is_eligible && (self.amnesia.is_asking() || self.is_old_copy) {
            self.ask_for_highest_votes();
            return Ok(());
        }

        // Behind the frontier, the core follows the rounds without signing. Keep the lock that this
        // node really took, because the core's lock may move on.
        let records = std::mem::take(records);
        current.outrun = if is_fit_validator && is_behind_frontier {
            let lock = lock_in(&records, &me, current);
            Some(Outrun { lock })
        } else {
            None
        };

        let may_sign = is_fit_validator && !is_behind_frontier;
        current.phase = Phase::Idle;
        current.votes = may_sign;
        current.core = Core::new(
            current.start.height,
            current.committee.clone(),
            &self.signer,
            may_sign,
        );
        self.cancel_timer(TimerKind::Amnesia, Round(0));

        if !records.is_empty() {
            self.replay_records(records)?;
        }
        self.schedule_first_round()?;
        self.process_buffered_messages()
    }

    /// Sends the question of the amnesia check, at most once per interval. Without that limit, each
    /// answer that leaves the check incomplete would trigger the question again.
    fn ask_for_highest_votes(&mut self) {
        if !self.is_timer_set(TimerKind::Amnesia, Round(0)) {
            self.out.push(Effect::AskHighestVotes);
            self.set_timer(TimerKind::Amnesia, Round(0), AMNESIA_INTERVAL);
        }
    }

    /// Starts the pause of a height that has just opened, or skips it. Does nothing if the replay
    /// has already started the first round.
    fn schedule_first_round(&mut self) -> Result<(), FatalError> {
        let is_idle = self
            .current
            .as_ref()
            .is_some_and(|current| matches!(current.phase, Phase::Idle));
        if !is_idle {
            return Ok(());
        }

        let pause = self.pause_before_first_round();
        if pause.is_zero() {
            self.start_or_wait_for_work()
        } else if self.work && self.may_skip_pause() {
            self.start_if_idle()
        } else {
            self.set_timer(TimerKind::NextBlock, Round(0), pause);
            Ok(())
        }
    }

    /// Processes the messages that arrived for the current height before it opened.
    fn process_buffered_messages(&mut self) -> Result<(), FatalError> {
        let Some(height) = self.height() else {
            return Ok(());
        };

        for message in self.future.take(height) {
            self.receive_current(message)?;
        }
        Ok(())
    }

    /// Records whether there is work. Work starts the first round, unless it must await the pause.
    pub(super) fn on_work(&mut self, has_work: bool) -> Result<(), FatalError> {
        self.work = has_work;

        let is_pausing = self.is_timer_set(TimerKind::NextBlock, Round(0));
        if has_work && (!is_pausing || self.may_skip_pause()) {
            self.start_if_idle()?;
        }
        Ok(())
    }

    /// Returns whether this node may shorten the pause.
    ///
    /// A minimum block interval is never shortened, and a batch timeout only by the leader. The
    /// other validators keep the full pause and start at the leader's proposal, so their timeouts
    /// do not run while the leader still pauses.
    fn may_shorten_pause(&self) -> bool {
        self.config.timing.min_block_interval_ms == 0 && self.is_leader()
    }

    /// Returns whether work ends the pause at once. Without work the pause continues, so that empty
    /// blocks keep their interval.
    fn may_skip_pause(&self) -> bool {
        // A pause collects few transactions at light load, and none from clients that each wait for
        // a receipt before they send again.
        let is_pause_useless = self.pace.is_light() || self.credit.are_receipts_awaited();

        self.may_shorten_pause() && is_pause_useless && self.credit.covers_block(self.now)
    }

    /// Handles a pause that has run to its end, and records whether it collected any transactions.
    fn end_pause(&mut self) -> Result<(), FatalError> {
        // Only the leader knows how long the pause really was. Another node records a pause only
        // if there is no work, which shows that the chain is idle.
        let can_assess_pause = self.may_shorten_pause() || !self.work;

        if can_assess_pause && let Some(current) = &self.current {
            // Only a transaction that arrived after the last block was started can be a client's
            // reaction to a receipt. If transactions that the block left behind counted too, the
            // leader would skip the pause and retry them in a tight loop for ever.
            let last_arrival = self.now.saturating_sub(self.quiet);
            let has_new_work =
                self.work && !self.only_heavy && self.pace.is_since_last(last_arrival);

            let pause_length = self.now.saturating_sub(current.entered);
            self.credit
                .note_pause(pause_length, has_new_work.then_some(self.quiet));
        }

        self.start_or_wait_for_work()
    }

    /// Returns the length of the pause: the configured one, or less if this node is the leader and
    /// expects a full batch of transactions sooner.
    fn pause_before_first_round(&self) -> Duration {
        let full_pause = timeout(&self.config.timing, TimerKind::NextBlock, Round(0));
        if !self.may_shorten_pause() {
            return full_pause;
        }

        let gas_limit = self
            .current
            .as_ref()
            .and_then(|current| current.start.limits?.fixed_fee_gas_limit);
        let batch_gas = self.pace.batch_gas(self.backlog, gas_limit);
        self.pace.pause(self.now, batch_gas, full_pause)
    }

    /// Starts the first round if a block is needed now, or else sets the timer for an empty block.
    fn start_or_wait_for_work(&mut self) -> Result<(), FatalError> {
        if self.work || self.passes_lead_on() {
            return self.start_if_idle();
        }

        let after = timeout(&self.config.timing, TimerKind::EmptyBlock, Round(0));
        self.set_timer(TimerKind::EmptyBlock, Round(0), after);
        Ok(())
    }

    /// Starts the first round, if the current height is open and has not started yet.
    pub(super) fn start_if_idle(&mut self) -> Result<(), FatalError> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        if !matches!(current.phase, Phase::Idle) {
            return Ok(());
        }

        current.phase = Phase::Running;
        self.cancel_timer(TimerKind::NextBlock, Round(0));
        self.cancel_timer(TimerKind::EmptyBlock, Round(0));
        self.feed(CoreInput::Start)
    }

    /// Replays the log records of the current height into a new core. The core regains its round
    /// and its lock, and sends its votes again.
    fn replay_records(&mut self, records: Vec<LogRecord>) -> Result<(), FatalError> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        sim_assert!(
            current.core.round().is_none(),
            "the log is replayed into a core that has not started"
        );

        // The core logs its inputs during a replay too. These records must not be appended twice.
        self.logged = Some(records.iter().map(LogRecord::encode).collect());
        let entries: Vec<LogEntry> = records.into_iter().map(|record| record.entry).collect();

        // Before the core runs, the signer must know what it has signed, so that it refuses to sign
        // anything different. The core's proposals and its decision need the blocks.
        restore_own_signatures(&mut self.signer, &entries)?;
        current.restore_blocks(&entries);
        current.restore_proposals(&entries);

        current.phase = Phase::Running;
        current.core.begin_replay(&entries);
        self.feed(CoreInput::Start)?;
        for entry in entries {
            if self.is_decided() {
                break;
            }
            self.feed(CoreInput::Entry(entry))?;
        }

        self.logged = None;
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        current.core.end_replay();

        // No block is built during a replay, because the log may contain the proposal. If the core
        // asked for a block and still waits for it, build the block now.
        if let Some(round) = current.building.take()
            && current.core.round() == Some(round)
            && current.core.awaits_proposal()
        {
            self.build(round);
        }
        Ok(())
    }

    /// Handles a timer that has fired.
    pub(super) fn elapsed(&mut self, now: Now, id: TimerId) -> Result<(), FatalError> {
        // A timer can fire just before its cancellation takes effect.
        if self.height() != Some(id.height) || !self.timers.remove(&id) {
            return Ok(());
        }

        // If the first proposal times out while this node is still executing, the block was too
        // large for the round. The build budget is reduced for that when the height ends.
        let is_first_propose_timeout = id.kind == TimerKind::Propose && id.round == Round(0);
        if is_first_propose_timeout && let Some(current) = &mut self.current {
            current.overran = current.build.is_some() || current.check.is_some();
        }

        match id.kind {
            TimerKind::NextBlock => self.end_pause(),
            TimerKind::EmptyBlock => self.start_if_idle(),
            TimerKind::Gather => {
                self.gathered(id.round);
                Ok(())
            }
            TimerKind::Suspect => self.end_grace_period(),
            TimerKind::Amnesia => self.release(now),
            TimerKind::Behind => {
                let retry_after = self.rebroadcast_interval();
                let action = self.ahead.elapsed(id.height, retry_after);
                self.act_ahead(action);
                Ok(())
            }
            TimerKind::Propose
            | TimerKind::Prevote
            | TimerKind::Precommit
            | TimerKind::Rebroadcast => self.feed(CoreInput::Timer {
                kind: id.kind,
                round: id.round,
            }),
        }
    }

    /// Handles a peer's report of the highest vote that it holds from this node.
    ///
    /// Such reports matter even after the amnesia check has passed. Two processes that start
    /// together with the same key both pass the check. Gossip treats them as one peer, so this
    /// report may be the only way in which one process learns of the other's votes.
    pub(super) fn highest_vote_seen(
        &mut self,
        now: Now,
        answer: &Testimony,
    ) -> Result<(), FatalError> {
        let me = self.signer.me();
        if answer.from == me {
            return Ok(());
        }

        if let Some(signed) = answer.vote {
            // An answer with a forged vote must not count towards passing the check.
            let is_genuine = || signed.vote.validator == me && self.signer.verify_vote(&signed);
            if self.amnesia.is_asking() && !is_genuine() {
                tracing::warn!(
                    from = %answer.from,
                    "the response to the amnesia check has a vote that is not ours"
                );
                return Ok(());
            }

            self.own_vote_seen(signed);
        }

        self.amnesia.answer(answer);
        self.release(now)
    }

    /// Returns whether the frontier forbids signing at the current height.
    pub(super) fn is_outrun(&self) -> bool {
        match self.gap() {
            // A certificate for the current height itself does not forbid signing. The only node
            // that has the block may withhold it, and the others must then decide it again. They
            // cannot decide another block, since the certificate's signers are locked or unfit.
            Gap::None | Gap::LastBlock => false,
            Gap::Blocks => !mutant!(SignedBelowFrontier),
            Gap::Epoch | Gap::Timeline | Gap::Fork => true,
        }
    }

    /// Records a position that the chain has provably reached, and stops signing if the chain has
    /// passed the current height.
    pub(super) fn raise_frontier(&mut self, proven: Frontier) {
        if self.frontier.is_none_or(|known| proven.is_beyond(&known)) {
            self.frontier = Some(proven);
        }

        if !self.is_outrun() {
            return;
        }

        // Read the lock first: once this node has stopped signing, the core's lock no longer counts
        // as precommitted.
        let lock = self.precommitted();
        if let Some(current) = &mut self.current
            && current.votes
        {
            current.core.silence();
            current.votes = false;
            current.building = None;
            current.outrun = Some(Outrun { lock });
        }
    }

    /// Stops signing if a vote has a valid signature of this node's key, but is not in the log.
    pub(super) fn own_vote_seen(&mut self, signed: SignedVote) {
        let is_missing_from_log = signed.vote.validator == self.signer.me()
            && self.amnesia.is_above_log(self.last_vote, &signed);

        if is_missing_from_log && self.signer.verify_vote(&signed) {
            self.found_unfit(signed);
        }
    }
}

/// Registers this node's logged votes and proposals with the signer's guard against double signing.
///
/// # Errors
/// If the log has two different signatures of this node for the same step of a round.
fn restore_own_signatures(signer: &mut Signer, entries: &[LogEntry]) -> Result<(), FatalError> {
    let me = signer.me();

    for entry in entries {
        let is_consistent = match entry {
            LogEntry::Vote(signed) if signed.vote.validator == me => {
                signer.restore_vote(&signed.vote)
            }
            LogEntry::Proposal(signed) if signed.proposal.proposer == me => {
                signer.restore_proposal(&signed.proposal)
            }
            _ => true,
        };
        if !is_consistent {
            return Err(FatalError::LogContradiction);
        }
    }
    Ok(())
}

impl Current {
    /// Restores the logged blocks. Only valid blocks are logged, so none is executed again.
    fn restore_blocks(&mut self, entries: &[LogEntry]) {
        for entry in entries {
            if let LogEntry::Block { block, bytes } = entry {
                let must_keep = self.core.held_blocks();
                self.bodies
                    .insert(*block, bytes.clone(), BodyState::Valid, &must_keep);
            }
        }
    }

    /// Marks the logged proposals and verdicts as known to the core, which gets them in the replay.
    /// The blocks must have been restored first.
    fn restore_proposals(&mut self, entries: &[LogEntry]) {
        for entry in entries {
            match entry {
                LogEntry::Proposal(signed) => {
                    let proposal = &signed.proposal;
                    self.fed.insert(ProposalKey::of(proposal));

                    let proposed_hashes = self.signed.entry(proposal.round).or_default();
                    if !proposed_hashes.contains(&proposal.block) {
                        proposed_hashes.push(proposal.block);
                    }
                }
                LogEntry::Verdict(verdict) => {
                    if let Some(body) = self.bodies.get_mut(&verdict.block) {
                        body.propose(ProposedIn {
                            round: verdict.round,
                            valid_round: verdict.valid_round,
                            proposer: verdict.proposer,
                            delivered: true,
                        });
                    }
                }
                _ => {}
            }
        }
    }
}
