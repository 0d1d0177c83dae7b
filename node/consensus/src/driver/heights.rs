//! Start, replay and end of a height.

use std::time::Duration;

use axolotl_common::{CommitCertificate, Frontier, Gap, Round};

use super::{Current, Driver, Outrun, Phase, sealing::lock_in};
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
    validators::Committee,
};

impl Driver {
    pub(super) fn first_height(
        &mut self,
        now: Now,
        start: HeightStart,
        mut records: Vec<LogRecord>,
    ) -> Result<(), FatalError> {
        let place = (start.height, start.validators.epoch());
        for record in &records {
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
        let me = self.signer.me();
        let own = records
            .iter()
            .filter_map(|record| match &record.entry {
                LogEntry::Vote(vote) if (vote.vote.height, vote.vote.epoch) == place => Some(*vote),
                _ => None,
            })
            .filter(|vote| vote.vote.validator == me)
            .max_by_key(|vote| vote.vote.position());
        let lost = self.remembered.votes;
        self.amnesia = AmnesiaCheck::new(now, LogEnd { base: place, own }, lost);
        let is_whole = lost.is_none_or(|lost| lost.sign == LossSign::ShortLog);
        records.retain(|record| {
            is_whole && (record.height, record.epoch) == place && record.entry != LogEntry::Seal
        });
        self.enter(now, start, records)
    }

    pub(super) fn begin(&mut self, now: Now, start: HeightStart) -> Result<(), FatalError> {
        if let Some(current) = &mut self.current {
            let theirs = (start.height, start.validators.epoch());
            if theirs <= (current.start.height, current.committee.epoch()) {
                return Ok(());
            }
            self.credit
                .spend(now, start.height.0 - current.start.height.0);
            // The evidence of an abandoned height is dropped with it.
            let evidence = current.core.take_evidence();
            self.out
                .extend(evidence.into_iter().map(Effect::Misbehaviour));
            if start.validators.epoch() != current.committee.epoch() {
                self.future.clear();
            }
            if mutant!(SealDropped) && current.start.height.next() < start.height {
                self.sealed = None;
            }
        }
        self.abandon();
        if let Some(decided) = &start.last_certificate
            && decided.height.next() == start.height
            && self.height() < Some(start.height)
        {
            self.budget.decided(self.first_round(decided));
        }
        let head = start.last_certificate.as_ref();
        if let Some(vote) = head.and_then(|head| head.precommit_of(&self.signer.me())) {
            self.own_vote_seen(vote);
        }
        self.enter(now, start, Vec::new())
    }

    /// Returns how round 0 of a decided height ended.
    fn first_round(&self, decided: &CommitCertificate) -> FirstRound {
        let had_proposal = |current: &Current| {
            current.signed.contains_key(&Round(0))
                || *current.committee.proposer(Round(0)) == self.signer.me()
        };
        let current = self.current.as_ref();
        match current.filter(|current| current.start.height == decided.height) {
            _ if decided.round == Round(0) => FirstRound::Decided,
            Some(current) if current.overran => FirstRound::Overran,
            Some(current) if had_proposal(current) => FirstRound::Failed,
            _ => FirstRound::NoProposal,
        }
    }

    /// Cancels the building and execution of blocks for the height.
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

    fn enter(
        &mut self,
        now: Now,
        start: HeightStart,
        records: Vec<LogRecord>,
    ) -> Result<(), FatalError> {
        if let Some(limits) = start.limits {
            self.config.timing.min_block_interval_ms = limits.min_block_interval_ms;
            self.config.timing.empty_block_interval_ms = limits.empty_block_interval_ms;
            self.config.max_block_bytes = limits.max_block_bytes;
            self.highest_block_limit = self.highest_block_limit.max(limits.max_block_bytes);
        }
        self.cancel_timers(|_| true);
        self.signer.next_height();
        if let Some(head) = &start.last_certificate {
            self.amnesia.note_head(now, head);
        }
        self.highest
            .retain(&start.validators, start.previous_validators.as_deref());
        self.attendance.enter(now, start.height, &start.validators);
        self.latencies.enter(&start.validators);
        self.suspects.retain(|key| start.validators.contains(key));
        let committee = Committee::new(&start, self.config.terms);
        let core = Core::new(start.height, committee.clone(), &self.signer, false);
        let height = start.height;
        let before = self.current.take();
        let before =
            before.filter(|before| mutant!(BuiltBlockKept) && before.start.height == height);
        self.current = Some(Current {
            bodies: Bodies::new(self.config.max_block_bytes),
            signed: std::collections::BTreeMap::new(),
            hashed: std::collections::BTreeMap::new(),
            unmatched: std::collections::BTreeSet::new(),
            banned: std::collections::BTreeSet::new(),
            check: None,
            round: None,
            slowest: Duration::ZERO,
            overran: false,
            stretch: Duration::ZERO,
            heard: std::collections::BTreeMap::new(),
            fed: std::collections::BTreeSet::new(),
            building: None,
            build: None,
            built: before.and_then(|before| before.built),
            phase: Phase::Held(records),
            votes: false,
            outrun: None,
            start,
            entered: now,
            committee,
            core,
        });
        let pause = timeout(&self.config.timing, TimerKind::Rebroadcast, Round(0));
        let action = self.ahead.begin(height, pause);
        self.act_ahead(action);
        self.release(now)
    }

    /// Resumes a held height, when this node may sign or has nothing to sign.
    pub(super) fn release(&mut self, now: Now) -> Result<(), FatalError> {
        if self.is_sealed() {
            self.close();
            return Ok(());
        }
        let me = self.signer.me();
        let is_excluded = self.other_volume().is_some() || self.lost_this_seal();
        let is_outrun = self.is_outrun();
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let Phase::Held(records) = &mut current.phase else {
            return Ok(());
        };
        let member = current.committee.contains(&me) && !is_excluded;
        let position = (current.start.validators.epoch(), current.start.height);
        if self
            .amnesia
            .lost()
            .is_some_and(|lost| lost.up_to == position)
            && !mutant!(LostProposalRepeated)
        {
            // Peers answer with votes, and a proposal precedes the first one.
            self.signer.forgo_first_proposal(position);
        }

        let may_sign = member && self.amnesia.may_sign(now, &me, &current.start);
        if member && (self.amnesia.is_asking() || self.is_old_copy) {
            // Asks once per interval, not again with every answer.
            let id = self.timer_id(TimerKind::Amnesia, Round(0));
            if !self.timers.contains(&id) {
                self.out.push(Effect::AskHighestVotes);
                self.set_timer(TimerKind::Amnesia, Round(0), AMNESIA_INTERVAL);
            }
            return Ok(());
        }
        let records = std::mem::take(records);
        current.outrun = (may_sign && is_outrun).then(|| Outrun {
            lock: lock_in(&records, &me, current),
        });
        let may_sign = may_sign && !is_outrun;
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
        self.rest_or_start()
    }

    fn rest_or_start(&mut self) -> Result<(), FatalError> {
        let Some(current) = &self.current else {
            return Ok(());
        };
        let height = current.start.height;
        if matches!(current.phase, Phase::Idle) {
            match self.pause() {
                Duration::ZERO => self.start_or_rest()?,
                _ if self.work && self.may_skip_pause() => self.start_if_idle()?,
                pause => self.set_timer(TimerKind::NextBlock, Round(0), pause),
            }
        }
        for message in self.future.take(height) {
            self.receive_current(message)?;
        }
        Ok(())
    }

    /// Returns whether this node may shorten the pause. Only the proposer shortens a batch timeout: the others start at its
    /// proposal, so their timeouts never run while it still pauses.
    fn sets_pace(&self) -> bool {
        self.config.timing.min_block_interval_ms == 0
            && self.proposer_of(Round(0)) == Some(self.signer.me())
    }

    /// Returns whether work ends the pause at once. Without work the pause runs on, so empty blocks keep their interval.
    pub(super) fn may_skip_pause(&self) -> bool {
        self.sets_pace()
            && (self.pace.is_light() || self.credit.are_receipts_awaited())
            && self.credit.covers_block(self.now)
    }

    /// Judges a pause that ran to its end. A follower learns only that the chain is idle: the leader may have paused for longer.
    fn end_pause(&mut self) -> Result<(), FatalError> {
        if let Some(current) = &self.current
            && (self.sets_pace() || !self.work)
        {
            // Work that the last block left behind is no client's answer to it, and would be retried without a pause for ever.
            let is_new = self.work
                && !self.only_heavy
                && self.pace.is_since_last(self.now.saturating_sub(self.quiet));
            let length = self.now.saturating_sub(current.entered);
            self.credit.note_pause(length, is_new.then_some(self.quiet));
        }
        self.start_or_rest()
    }

    /// Returns the pause before the first round.
    fn pause(&self) -> Duration {
        let longest = timeout(&self.config.timing, TimerKind::NextBlock, Round(0));
        if self.sets_pace() {
            let limits = self.current.as_ref().and_then(|c| c.start.limits);
            let gas_limit = limits.and_then(|limits| limits.fixed_fee_gas_limit);
            let gas = self.pace.batch_gas(self.backlog, gas_limit);
            self.pace.pause(self.now, gas, longest)
        } else {
            longest
        }
    }

    /// Starts the first round if there is something to decide, otherwise when the next empty block is due.
    fn start_or_rest(&mut self) -> Result<(), FatalError> {
        if self.work || self.passes_lead_on() {
            return self.start_if_idle();
        }
        let after = timeout(&self.config.timing, TimerKind::EmptyBlock, Round(0));
        self.set_timer(TimerKind::EmptyBlock, Round(0), after);
        Ok(())
    }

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

    /// Feeds the log of this height to the new core.
    fn replay_records(&mut self, records: Vec<LogRecord>) -> Result<(), FatalError> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let me = self.signer.me();
        self.logged = Some(records.iter().map(LogRecord::encode).collect());
        let entries: Vec<LogEntry> = records.into_iter().map(|record| record.entry).collect();
        for entry in &entries {
            let consistent = match entry {
                LogEntry::Vote(vote) if vote.vote.validator == me => {
                    self.signer.restore_vote(&vote.vote)
                }
                LogEntry::Proposal(proposal) if proposal.proposal.proposer == me => {
                    self.signer.restore_proposal(&proposal.proposal)
                }
                LogEntry::Block { block, bytes } => {
                    let held = current.core.held_blocks();
                    let bytes = bytes.clone();
                    current
                        .bodies
                        .insert(*block, bytes, BodyState::Valid, &held);
                    true
                }
                _ => true,
            };
            if !consistent {
                return Err(FatalError::LogContradiction);
            }
        }
        for entry in &entries {
            match entry {
                LogEntry::Proposal(proposal) => {
                    let p = proposal.proposal;
                    current.fed.insert((p.round, p.block, p.valid_round));
                    let signed = current.signed.entry(p.round).or_default();
                    if !signed.contains(&p.block) {
                        signed.push(p.block);
                    }
                }
                LogEntry::Verdict(verdict) => {
                    if let Some(body) = current.bodies.get_mut(&verdict.block) {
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
        current.phase = Phase::Running;
        current.core.begin_replay(&entries);
        self.feed(CoreInput::Start)?;
        for entry in entries {
            let decided = self
                .current
                .as_ref()
                .is_some_and(|current| matches!(current.phase, Phase::Decided));
            if decided {
                break;
            }
            self.feed(CoreInput::Entry(entry))?;
        }
        self.logged = None;
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        current.core.end_replay();
        // A block that the core requested meanwhile is built now, if the core still waits for one.
        if let Some(round) = current.building.take()
            && current.core.round() == Some(round)
            && current.core.awaits_proposal()
        {
            self.build(round);
        }
        Ok(())
    }

    pub(super) fn elapsed(&mut self, now: Now, id: TimerId) -> Result<(), FatalError> {
        if self.height() != Some(id.height) || !self.timers.remove(&id) {
            return Ok(());
        }
        if (id.kind, id.round) == (TimerKind::Propose, Round(0))
            && let Some(current) = &mut self.current
        {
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
                let pause = timeout(&self.config.timing, TimerKind::Rebroadcast, Round(0));
                let action = self.ahead.elapsed(id.height, pause);
                self.act_ahead(action);
                Ok(())
            }
            kind @ (TimerKind::Propose
            | TimerKind::Prevote
            | TimerKind::Precommit
            | TimerKind::Rebroadcast) => self.feed(CoreInput::Timer {
                kind,
                round: id.round,
            }),
        }
    }

    /// Handles a peer's status. It matters after the check too: two processes that start together both pass it, and are one peer
    /// to gossip, so neither need ever receive a vote of the other.
    pub(super) fn highest_vote_seen(
        &mut self,
        now: Now,
        testimony: &Testimony,
    ) -> Result<(), FatalError> {
        let me = self.signer.me();
        if testimony.from == me {
            return Ok(());
        }
        if let Some(vote) = testimony.vote {
            if self.amnesia.is_asking()
                && (vote.vote.validator != me || !self.signer.verify_vote(&vote))
            {
                tracing::warn!(from = %testimony.from, "the response to the amnesia check has a vote that is not ours");
                return Ok(());
            }
            self.own_vote_seen(vote);
        }
        self.amnesia.answer(testimony);
        self.release(now)
    }

    /// Whether the frontier forbids signing at this height. A certificate of this very height does not: its only holder may withhold
    /// the block, and its signers are locked or unfit, so no other block can be decided.
    fn is_outrun(&self) -> bool {
        match self.gap() {
            Gap::None | Gap::LastBlock => false,
            Gap::Blocks => !mutant!(SignedBelowFrontier),
            Gap::Epoch | Gap::Timeline | Gap::Fork => true,
        }
    }

    /// Notes a proven position, and stops signing if the chain has passed this height.
    pub(super) fn raise_frontier(&mut self, proven: Frontier) {
        if self.frontier.is_none_or(|known| proven.is_beyond(&known)) {
            self.frontier = Some(proven);
        }
        let (is_outrun, lock) = (self.is_outrun(), self.precommitted());
        if let Some(current) = self
            .current
            .as_mut()
            .filter(|current| current.votes && is_outrun)
        {
            current.core.silence();
            (current.votes, current.building) = (false, None);
            current.outrun = Some(Outrun { lock });
        }
    }

    /// Stops signing if this is a genuine vote of this key that the log lacks.
    pub(super) fn own_vote_seen(&mut self, vote: SignedVote) {
        if vote.vote.validator == self.signer.me()
            && self.amnesia.is_above_log(self.last_vote, &vote)
            && self.signer.verify_vote(&vote)
        {
            self.found_unfit(vote);
        }
    }
}
