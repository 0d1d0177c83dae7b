//! One input of the agent, from the event to the effects that follow.

use std::sync::Arc;

use axolotl_common::{
    Authority, ChainRef, Epoch, EpochRecord, PublicKey, SignedRecord,
    membership::RecordKind,
    recovery::{Acknowledgement, Ballot, Misplaced, Promises, RestartFault, Void},
    registry_api::{Directive, RecoveryAnswer},
};

use super::{
    Activation, AgentConfig, AgentEffect, AuthorityFault, DirectiveAnswer, DirectiveDone,
    DirectiveError, Judgement, Notice, Repeat, Situation, Ticket, block_at_hand,
    relay::{Relay, lacks},
    survivor::{SealVeto, Survivor},
    task::{Next, Source, Tasks, Work},
};
use crate::{driver::Driver, effect::Effect, input::Now, mutant, pending::PendingRecords};

mod planned;

/// One input, and the state that it may change.
pub(super) struct Turn<'a> {
    pub(super) now: Now,
    /// Promises as they are once the effects so far are performed.
    pub(super) promises: Promises,
    pub(super) situation: &'a Situation,
    pub(super) config: &'a AgentConfig,
    pub(super) chain: &'a ChainRef,
    pub(super) seal_veto: SealVeto,
    pub(super) tasks: &'a mut Tasks,
    pub(super) relay: &'a mut Relay,
    pub(super) driver: &'a mut Driver,
    pub(super) pending: &'a mut PendingRecords,
    pub(super) out: Vec<Effect>,
}

impl Turn<'_> {
    pub(super) fn take(&mut self, notice: Notice) {
        match notice {
            Notice::Directive { directive, reply } => self.directive(*directive, reply),
            // Not the peer's fault for certain: it may hold such a copy from sync.
            Notice::Gossip { record, token, .. } if record.is_padded() => {
                let judgement = Judgement::Ignore;
                self.ask(AgentEffect::Judge { token, judgement });
            }
            Notice::Gossip {
                from,
                record,
                token,
            } => match record.record.kind.stands_alone() {
                true => self.gossiped_recovery(from, *record, token),
                false => self.gossiped_planned(from, &record, token),
            },
            Notice::Approved { record, approvals } => self.approved(record, &approvals),
            Notice::Staged { task, outcome } => {
                self.tried(task, outcome.map(|()| Activation::Now));
            }
            Notice::Activated { task, outcome } => self.tried(task, outcome),
            Notice::Fetched { task, block } => {
                if let Some(attempt) = self.tasks.fetched(self.now, task, block) {
                    self.ask(attempt);
                }
            }
            Notice::Failed { task, why } => {
                if let Some(work) = self.tasks.give_up(task) {
                    self.ended(work, Err(why));
                }
            }
            Notice::Head => self.review_pending(),
            Notice::Connected => self.relay.connected(self.now),
            Notice::Wake => self.wake(),
        }
    }

    fn ask(&mut self, effect: AgentEffect) {
        self.out.push(Effect::Agent(Box::new(effect)));
    }

    fn survivor(&mut self) -> (Survivor<'_>, &mut Vec<Effect>) {
        let survivor = Survivor {
            driver: self.driver,
            situation: self.situation,
            chain: self.chain,
            identity: &self.config.identity,
            carries: self.config.carries,
            seal_veto: self.seal_veto,
        };
        (survivor, &mut self.out)
    }

    // Directives.

    fn directive(&mut self, directive: Directive, reply: Ticket) {
        let mut said = RecoveryAnswer::default();
        if mutant!(FenceIgnored)
            && let Directive::SealPreview { ballot, .. }
            | Directive::Seal { ballot, .. }
            | Directive::Stage { ballot, .. } = &directive
        {
            self.promises = unfenced(ballot);
        }
        let (epoch, outcome) = match directive {
            Directive::Meet { starts, take_over } => {
                let met = self.config.meet(self.situation, &starts, take_over);
                let met = met.map(|promises| self.keep(promises));
                (
                    None,
                    met.map(|()| DirectiveDone::Met)
                        .map_err(DirectiveError::from),
                )
            }
            Directive::SealPreview { ballot, epoch } => {
                let promises = self.promises;
                let (survivor, _) = self.survivor();
                let survey = survivor
                    .may_obey(&promises, &ballot, epoch)
                    .and_then(|()| survivor.survey(ballot, epoch));
                let outcome = survey.map(|survey| {
                    said.survey = Some(Box::new(survey));
                    DirectiveDone::Surveyed
                });
                (Some(epoch), outcome)
            }
            Directive::Seal {
                ballot,
                epoch,
                forced,
            } => {
                let outcome = self.seal(ballot, epoch, forced, &mut said);
                (Some(epoch), outcome)
            }
            Directive::Stage {
                ballot,
                draft,
                holders,
            } => {
                let epoch = before(draft.number);
                match self.stage(ballot, *draft, holders, reply) {
                    Ok(()) => return,
                    Err(why) => (Some(epoch), Err(why)),
                }
            }
            Directive::EpochRecord { record } if record.record.kind.stands_alone() => {
                let number = record.record.number;
                match self.ordered_recovery(record, reply) {
                    None => return,
                    Some(outcome) => (Some(number), outcome),
                }
            }
            Directive::EpochRecord { record } => {
                let outcome = self.offer(&record);
                if let Err(why) = &outcome {
                    tracing::warn!(number = %record.record.number, %why, "discarding a record from the registry");
                }
                return self.answer_with(reply, outcome, None);
            }
            Directive::Stop { .. } => return self.answer_with(reply, self.dismiss(), None),
            Directive::Peers { .. }
            | Directive::Successor { .. }
            | Directive::Probe
            | Directive::Bar { .. }
            | Directive::KeepHistory
            | Directive::Prune { .. } => {
                return self.answer_with(reply, Err(DirectiveError::Foreign), None);
            }
        };
        self.answer(reply, said, epoch, outcome);
    }

    /// Answers with the facts that a registry may lack. `epoch` is the epoch that the directive was about: a newer
    /// record is included.
    fn answer(
        &mut self,
        reply: Ticket,
        mut said: RecoveryAnswer,
        epoch: Option<Epoch>,
        outcome: Result<DirectiveDone, DirectiveError>,
    ) {
        said.met = self.promises.met;
        said.generation = self.promises.generation;
        said.promised = self.promises.promised;
        said.sealed = self.driver.sealed();
        said.staged.clone_from(&self.situation.staged);
        if said.survey.is_some() || said.statement.is_some() {
            let block = self.driver.lock().and_then(|lock| lock.bytes);
            said.locked = block.and_then(|block| (self.config.carries)(&block).map(Box::new));
        }
        let newer = |signed: &&Arc<SignedRecord>| epoch.is_none_or(|e| signed.record.number > e);
        let newer = self.situation.newest.as_ref().filter(newer);
        said.record = newer.map(|signed| Box::new(SignedRecord::clone(signed)));
        if let Err(why) = &outcome {
            tracing::warn!(%why, code = why.code(), "recovery directive not executed");
        }
        self.answer_with(reply, outcome, Some(Box::new(said)));
    }

    fn answer_with(
        &mut self,
        reply: Ticket,
        outcome: Result<DirectiveDone, DirectiveError>,
        recovery: Option<Box<RecoveryAnswer>>,
    ) {
        let answer = Box::new(DirectiveAnswer { outcome, recovery });
        self.ask(AgentEffect::Answer { reply, answer });
    }

    /// Judges a directive to stop. A registry stops only nodes that have left the validators.
    fn dismiss(&self) -> Result<DirectiveDone, DirectiveError> {
        let (me, validators) = (self.config.identity.public(), &self.situation.validators);
        match self.config.seats.authorities.may_stop(&me, validators) || mutant!(ValidatorStopped) {
            true => Ok(DirectiveDone::Dismissed),
            false => Err(DirectiveError::HasSeat(validators.epoch())),
        }
    }

    /// Makes promises durable before any later effect.
    fn keep(&mut self, promises: Promises) {
        if promises != self.promises || promises != self.situation.promises {
            self.promises = promises;
            self.ask(AgentEffect::Persist(promises));
        }
    }

    fn seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        forced: bool,
        said: &mut RecoveryAnswer,
    ) -> Result<DirectiveDone, DirectiveError> {
        let promises = self.promises;
        let (survivor, _) = self.survivor();
        survivor.may_obey(&promises, &ballot, epoch)?;
        let promised = promises.promise(&ballot)?;
        if mutant!(PromisedBeforeVeto) {
            self.keep(promised);
        }
        // The veto comes before the promise: while the chain is alive nobody can make this node deaf to lower ballots.
        let (survivor, _) = self.survivor();
        survivor.may_seal(ballot, epoch)?;
        self.keep(promised);
        let (mut survivor, out) = self.survivor();
        let statement = survivor.seal(ballot, epoch, forced, out)?;
        said.statement = Some(Box::new(statement));
        Ok(DirectiveDone::Sealed(epoch))
    }

    fn stage(
        &mut self,
        ballot: Ballot,
        draft: EpochRecord,
        holders: Vec<PublicKey>,
        reply: Ticket,
    ) -> Result<(), DirectiveError> {
        let (in_force, number) = (self.situation.validators.epoch(), draft.number);
        if in_force >= number {
            return Err(DirectiveError::DraftSuperseded {
                in_force,
                draft: number,
            });
        }
        if self.situation.data_lost {
            return Err(DirectiveError::DataLost);
        }
        if self.tasks.is_busy() {
            return Err(DirectiveError::Busy(Repeat::Directive));
        }
        if let Some(staged) = self.situation.binding_draft(&draft)
            && !mutant!(SecondDraftStaged)
        {
            return Err(DirectiveError::OtherDraft(staged.number));
        }
        // The promise is made with the acknowledgement, when the statements in the draft have been checked.
        self.promises.check(&ballot)?;
        if mutant!(StagedTooLate) {
            self.staged(ballot, &draft, reply, Ok(()));
        }
        self.begin(Work::Stage {
            ballot,
            draft: Arc::new(draft),
            holders,
            reply,
        });
        Ok(())
    }

    // Drafts and records in progress.

    fn begin(&mut self, work: Work) {
        let base = work.base();
        let block = base.and_then(|base| block_at_hand(self.driver, self.situation, base));
        let attempt = self.tasks.begin(self.now, work, block);
        self.ask(attempt);
    }

    fn tried(&mut self, task: u64, outcome: Result<Activation, Misplaced>) {
        match self.tasks.tried(self.now, task, outcome) {
            None => {}
            Some(Next::Fetch(effect)) => self.ask(effect),
            Some(Next::Ended(work, outcome)) => self.ended(work, outcome.map_err(Into::into)),
        }
    }

    fn ended(&mut self, work: Work, outcome: Result<Activation, DirectiveError>) {
        if let Err(DirectiveError::Misplaced(Misplaced::Behind { base, .. })) = &outcome {
            // A block of this height is final somewhere: sync must fetch it.
            self.out.push(Effect::Behind {
                height_seen: base.next(),
            });
        }
        match work {
            Work::Stage {
                ballot,
                draft,
                reply,
                ..
            } => self.staged(ballot, &draft, reply, outcome.map(|_| ())),
            Work::Activate { record, source } => self.activated(&record, source, outcome),
        }
    }

    fn staged(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        reply: Ticket,
        outcome: Result<(), DirectiveError>,
    ) {
        if let Err(DirectiveError::Misplaced(
            why @ (Misplaced::Block(_) | Misplaced::Conflict(_)),
        )) = &outcome
        {
            tracing::error!(%why, draft = %draft.number, "a draft contradicts this node's data; an operator must investigate before the recovery can continue");
        }
        let mut said = RecoveryAnswer::default();
        if mutant!(FenceIgnored) {
            self.promises = unfenced(&ballot);
        }
        // A directive of a higher ballot may have arrived meanwhile.
        let outcome = outcome.and_then(|()| Ok(self.promises.promise(&ballot)?));
        let outcome = outcome.map(|promised| {
            self.keep(promised);
            let (hash, key) = (draft.hash(self.chain), &self.config.identity);
            said.acknowledgement = Some(Acknowledgement::new(self.chain, ballot, &hash, key));
            DirectiveDone::Staged(draft.number)
        });
        self.answer(reply, said, Some(before(draft.number)), outcome);
    }

    fn activated(
        &mut self,
        record: &SignedRecord,
        source: Source,
        outcome: Result<Activation, DirectiveError>,
    ) {
        let number = record.record.number;
        if let Err(DirectiveError::Misplaced(Misplaced::Void(why))) = &outcome
            && why.accuses_authority()
            && !(matches!(source, Source::Gossip(..)) && why.is_in_unsigned_part())
        {
            tracing::error!(epoch = %number, %why, "the authority signed a record that no registry would sign: its key is compromised");
            self.accuse_authority(record, AuthorityFault::UnfoundedRecord);
        }
        if outcome == Ok(Activation::Now) {
            tracing::warn!(epoch = %number, kind = ?record.record.kind, base = %record.record.base_height, "a recovery record is in force");
            self.send_in_force();
        }
        match source {
            Source::Directive(reply) => {
                let outcome = outcome.map(|_| DirectiveDone::InForce(number));
                self.answer(reply, RecoveryAnswer::default(), Some(number), outcome);
            }
            Source::Gossip(from, token) => {
                let judgement = match &outcome {
                    Ok(Activation::Now) => Judgement::Accept,
                    Ok(Activation::Before) => Judgement::Ignore,
                    Err(why) => {
                        tracing::warn!(%from, %why, epoch = %number, "a gossiped record is not in force here");
                        match why {
                            DirectiveError::Misplaced(Misplaced::Malformed(_)) => Judgement::Reject,
                            DirectiveError::Misplaced(Misplaced::Void(why))
                                if why.is_in_unsigned_part() =>
                            {
                                Judgement::Reject
                            }
                            _ => Judgement::Ignore,
                        }
                    }
                };
                self.ask(AgentEffect::Judge { token, judgement });
            }
        }
    }

    // Records that follow a seal.

    /// Starts to put a record of the registry into force; `None` when the answer comes later.
    fn ordered_recovery(
        &mut self,
        record: SignedRecord,
        reply: Ticket,
    ) -> Option<Result<DirectiveDone, DirectiveError>> {
        let number = record.record.number;
        if self.is_in_force(&record) {
            self.send_in_force();
            return Some(Ok(DirectiveDone::InForce(number)));
        }
        let why = if !self.is_authentic(&record) {
            DirectiveError::Signature
        } else if self.is_second(&record) {
            self.note_second(&record)
        } else if self.is_restart_alone(&record) {
            Misplaced::from(Void::from(RestartFault::Alone)).into()
        } else if self.tasks.is_busy() {
            DirectiveError::Busy(Repeat::Record)
        } else {
            let (record, source) = (Arc::new(record), Source::Directive(reply));
            self.begin(Work::Activate { record, source });
            return None;
        };
        Some(Err(why))
    }

    fn gossiped_recovery(&mut self, from: PublicKey, record: SignedRecord, token: Ticket) {
        let known = record.record.number <= self.situation.validators.epoch();
        if self.is_second(&record) && self.is_authentic(&record) {
            let why = self.note_second(&record);
            tracing::error!(%from, "{why}");
        }
        let judgement = if known || self.tasks.is_busy() || self.is_restart_alone(&record) {
            Judgement::Ignore
        } else if self.is_authentic(&record) {
            let (record, source) = (Arc::new(record), Source::Gossip(from, token));
            return self.begin(Work::Activate { record, source });
        } else if record.may_have_other_owners(&self.situation.validators) {
            Judgement::Ignore
        } else {
            tracing::warn!(%from, "a gossiped record is not signed by the authority of this chain");
            Judgement::Reject
        };
        self.ask(AgentEffect::Judge { token, judgement });
    }

    fn signer(&self, record: &SignedRecord) -> Option<Authority> {
        self.config
            .seats
            .authorities
            .signer_among(self.chain, &self.situation.sets, record)
    }

    fn is_authentic(&self, record: &SignedRecord) -> bool {
        self.signer(record).is_some()
    }

    /// Returns whether the authority alone answers for a restart that would replace the validators here. Its key may be
    /// stolen: such a record takes force by an operator's command, or with the blocks of its epoch.
    fn is_restart_alone(&self, record: &SignedRecord) -> bool {
        record.record.kind == RecordKind::Restart
            && self.config.seats.authorities.offline.is_none()
            && record.record.base_height >= self.situation.head.height
            && !mutant!(RestartAlone)
    }

    fn is_in_force(&self, record: &SignedRecord) -> bool {
        self.situation.validators.record_hash() == record.record.hash(self.chain)
    }

    /// Returns whether a record has the number of the record in force and is another one.
    fn is_second(&self, record: &SignedRecord) -> bool {
        record.record.number == self.situation.validators.epoch() && !self.is_in_force(record)
    }

    /// Handles two records that the authority signed under one number, which one store never does. This node keeps
    /// the record that it has.
    fn note_second(&mut self, record: &SignedRecord) -> DirectiveError {
        self.accuse_authority(record, AuthorityFault::SecondRecord);
        DirectiveError::SecondRecord(record.record.number)
    }

    fn accuse_authority(&mut self, record: &SignedRecord, fault: AuthorityFault) {
        if let Some(authority) = self.signer(record) {
            self.ask(AgentEffect::AuthorityAtFault {
                authority: authority.key,
                epoch: record.record.number,
                fault,
            });
        }
    }

    // Records that are forwarded.

    fn wake(&mut self) {
        if self.relay.planned <= self.now {
            self.send_planned();
        }
        self.relay.reviewed(self.now);
        if self.relay.in_force <= self.now {
            self.relay.in_force_reviewed(self.now);
            let in_force = self.situation.recovery_in_force();
            let peers = &self.situation.peers;
            if in_force.is_some_and(|signed| peers.iter().any(|p| lacks(p, &signed.record))) {
                self.send_in_force();
            }
        }
    }

    fn send_planned(&mut self) {
        self.relay.planned_sent(self.now);
        let waiting = self.pending.all().iter();
        let records: Vec<_> = waiting.map(|waiting| Arc::clone(&waiting.signed)).collect();
        for record in records {
            self.ask(AgentEffect::PassOn(record));
        }
    }

    fn send_in_force(&mut self) {
        self.relay.in_force_reviewed(self.now);
        if let Some(record) = self.situation.recovery_in_force().cloned() {
            self.ask(AgentEffect::PassOn(record));
        }
    }
}

/// Returns the epoch that a draft or record is about: the highest that it may end.
fn before(number: Epoch) -> Epoch {
    Epoch(number.0.saturating_sub(1))
}

/// What a node without the fence has promised: whatever the ballot needs.
fn unfenced(ballot: &Ballot) -> Promises {
    Promises {
        met: Some(ballot.start),
        ..Promises::default()
    }
}
