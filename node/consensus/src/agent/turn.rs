//! One turn of the agent: the handling of a single event, and the effects that follow from it.
//!
//! This file handles directives and recovery records. [`planned`] handles planned records.

use std::sync::Arc;

use axolotl_common::{
    Authority, ChainRef, Epoch, EpochRecord, PublicKey, SignedRecord,
    membership::RecordKind,
    recovery::{Acknowledgement, Ballot, Misplaced, Promises, RegistryStart, RestartFault, Void},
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

/// Everything that the agent may read or change while it handles one event.
pub(super) struct Turn<'a> {
    pub(super) now: Now,
    /// The promises that bind this node, including those that this turn has made so far.
    pub(super) promises: Promises,
    pub(super) situation: &'a Situation,
    pub(super) config: &'a AgentConfig,
    pub(super) chain: &'a ChainRef,
    pub(super) seal_veto: SealVeto,
    pub(super) tasks: &'a mut Tasks,
    pub(super) relay: &'a mut Relay,
    pub(super) driver: &'a mut Driver,
    pub(super) pending: &'a mut PendingRecords,
    /// The effects of this turn so far, in the order in which they must be performed.
    pub(super) out: Vec<Effect>,
}

impl Turn<'_> {
    /// Handles the event, and collects its effects.
    pub(super) fn take(&mut self, event: Notice) {
        match event {
            Notice::Directive {
                directive,
                reply: ticket,
            } => self.on_directive(*directive, ticket),
            Notice::Gossip {
                from,
                record,
                token: ticket,
            } => self.on_gossiped_record(from, *record, ticket),
            Notice::Approved {
                record: record_hash,
                approvals,
            } => self.approved(record_hash, &approvals),
            Notice::Staged {
                task: task_id,
                outcome,
            } => {
                // Both kinds of task share one result type. For a draft, only `Ok` or `Err` counts.
                self.on_attempt_finished(task_id, outcome.map(|()| Activation::Now));
            }
            Notice::Activated {
                task: task_id,
                outcome,
            } => self.on_attempt_finished(task_id, outcome),
            Notice::Fetched {
                task: task_id,
                block,
            } => {
                if let Some(next_attempt) = self.tasks.fetched(self.now, task_id, block) {
                    self.ask(next_attempt);
                }
            }
            Notice::Failed {
                task: task_id,
                why: error,
            } => {
                if let Some(work) = self.tasks.give_up(task_id) {
                    self.finish_task(work, Err(error));
                }
            }
            Notice::Head => self.review_pending(),
            Notice::Connected => self.relay.connected(self.now),
            Notice::Wake => self.on_wake(),
        }
    }

    fn ask(&mut self, effect: AgentEffect) {
        self.out.push(Effect::Agent(Box::new(effect)));
    }

    /// Borrows the state that sealing needs, and separately the list that its effects go into.
    fn seal_handler(&mut self) -> (Survivor<'_>, &mut Vec<Effect>) {
        let handler = Survivor {
            driver: self.driver,
            situation: self.situation,
            chain: self.chain,
            identity: &self.config.identity,
            carries: self.config.carries,
            seal_veto: self.seal_veto,
        };
        (handler, &mut self.out)
    }

    // Directives.

    /// Carries out or refuses a directive. A directive that starts a task is answered when the task
    /// finishes, and any other at once.
    fn on_directive(&mut self, directive: Directive, ticket: Ticket) {
        if mutant!(FenceIgnored)
            && let Directive::SealPreview { ballot, .. }
            | Directive::Seal { ballot, .. }
            | Directive::Stage { ballot, .. } = &directive
        {
            self.promises = promises_that_admit(ballot);
        }

        let mut recovery = RecoveryAnswer::default();
        match directive {
            Directive::Meet { starts, take_over } => {
                let outcome = self.meet_registry(&starts, take_over);
                self.answer_with_recovery_state(ticket, recovery, None, outcome);
            }
            Directive::SealPreview { ballot, epoch } => {
                let outcome = self.preview_seal(ballot, epoch, &mut recovery);
                self.answer_with_recovery_state(ticket, recovery, Some(epoch), outcome);
            }
            Directive::Seal {
                ballot,
                epoch,
                forced,
            } => {
                let outcome = self.seal(ballot, epoch, forced, &mut recovery);
                self.answer_with_recovery_state(ticket, recovery, Some(epoch), outcome);
            }
            Directive::Stage {
                ballot,
                draft,
                holders,
            } => {
                let epoch = last_epoch_ended_by(&draft);
                if let Err(error) = self.start_staging(ballot, *draft, holders, ticket) {
                    self.answer_with_recovery_state(ticket, recovery, Some(epoch), Err(error));
                }
            }
            Directive::EpochRecord { record } if record.record.kind.stands_alone() => {
                self.on_recovery_record_directive(record, ticket);
            }
            Directive::EpochRecord { record } => {
                let outcome = self.offer(&record);
                if let Err(why) = &outcome {
                    tracing::warn!(
                        number = %record.record.number,
                        %why,
                        "discarding a record from the registry"
                    );
                }
                self.answer(ticket, outcome, None);
            }
            Directive::Stop { .. } => self.answer(ticket, self.check_may_stop(), None),
            Directive::Peers { .. }
            | Directive::Successor { .. }
            | Directive::Probe
            | Directive::Bar { .. }
            | Directive::KeepHistory
            | Directive::Prune { .. } => self.answer(ticket, Err(DirectiveError::Foreign), None),
        }
    }

    /// Answers a directive about a recovery. Whatever the outcome, the answer includes the state of
    /// this node, from which a restarted or stale registry learns what it has missed.
    fn answer_with_recovery_state(
        &mut self,
        ticket: Ticket,
        mut recovery: RecoveryAnswer,
        directive_epoch: Option<Epoch>,
        outcome: Result<DirectiveDone, DirectiveError>,
    ) {
        recovery.met = self.promises.met;
        recovery.generation = self.promises.generation;
        recovery.promised = self.promises.promised;
        recovery.sealed = self.driver.sealed();
        recovery.staged.clone_from(&self.situation.staged);

        // If the locked block carries a planned record, the statement gives only its number. The
        // registry needs the record itself, because adopting that block changes the validator set.
        let has_statement = recovery.survey.is_some() || recovery.statement.is_some();
        if has_statement {
            let locked_block = self.driver.lock().and_then(|lock| lock.bytes);
            let locked_record = locked_block.and_then(|block| (self.config.carries)(&block));
            recovery.locked = locked_record.map(Box::new);
        }

        // The registry may not know of a recovery record that is newer than the epoch of its
        // directive. If the directive names no epoch, any recovery record may be new to it.
        if let Some(newest) = &self.situation.newest
            && directive_epoch.is_none_or(|epoch| newest.record.number > epoch)
        {
            recovery.record = Some(Box::new(SignedRecord::clone(newest)));
        }

        if let Err(why) = &outcome {
            tracing::warn!(%why, code = why.code(), "recovery directive not executed");
        }
        self.answer(ticket, outcome, Some(Box::new(recovery)));
    }

    fn answer(
        &mut self,
        ticket: Ticket,
        outcome: Result<DirectiveDone, DirectiveError>,
        recovery: Option<Box<RecoveryAnswer>>,
    ) {
        self.ask(AgentEffect::Answer {
            reply: ticket,
            answer: Box::new(DirectiveAnswer { outcome, recovery }),
        });
    }

    /// Checks that the registry may stop this node. On a chain with offline keys or owners, it may
    /// not stop a validator: a thief of the authority's key could otherwise silence a validator and
    /// take its seat without the change delay.
    fn check_may_stop(&self) -> Result<DirectiveDone, DirectiveError> {
        let own_key = self.config.identity.public();
        let validators = &self.situation.validators;
        let authorities = &self.config.seats.authorities;

        if authorities.may_stop(&own_key, validators) || mutant!(ValidatorStopped) {
            Ok(DirectiveDone::Dismissed)
        } else {
            Err(DirectiveError::HasSeat(validators.epoch()))
        }
    }

    /// Adopts these promises, and has them stored before any later effect is performed.
    fn persist_promises(&mut self, promises: Promises) {
        // Compare with the disk too: it may still hold promises that have lapsed.
        let is_unchanged = promises == self.promises && promises == self.situation.promises;
        if is_unchanged {
            return;
        }

        self.promises = promises;
        self.ask(AgentEffect::Persist(promises));
    }

    /// Promises to obey the registry that introduces itself with these starts, unless it is stale.
    fn meet_registry(
        &mut self,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<DirectiveDone, DirectiveError> {
        let promises = self.config.meet(self.situation, starts, take_over)?;
        self.persist_promises(promises);
        Ok(DirectiveDone::Met)
    }

    /// Puts the result of a dry run of the seal into `recovery`. Promises nothing.
    fn preview_seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        recovery: &mut RecoveryAnswer,
    ) -> Result<DirectiveDone, DirectiveError> {
        let promises = self.promises;
        let (handler, _) = self.seal_handler();
        handler.may_obey(&promises, &ballot, epoch)?;

        recovery.survey = Some(Box::new(handler.survey(ballot, epoch)?));
        Ok(DirectiveDone::Surveyed)
    }

    /// Seals `epoch` under this ballot, and puts the signed statement into `recovery`.
    fn seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        is_forced: bool,
        recovery: &mut RecoveryAnswer,
    ) -> Result<DirectiveDone, DirectiveError> {
        let old_promises = self.promises;
        let (handler, _) = self.seal_handler();
        handler.may_obey(&old_promises, &ballot, epoch)?;

        let new_promises = old_promises.promise(&ballot)?;
        if mutant!(PromisedBeforeVeto) {
            self.persist_promises(new_promises);
        }

        // Check the veto before storing the promise. Otherwise a directive with a high ballot could
        // make this node refuse all lower ballots, even though the chain is alive.
        let (handler, _) = self.seal_handler();
        handler.may_seal(ballot, epoch)?;
        self.persist_promises(new_promises);

        let (mut handler, effects) = self.seal_handler();
        let statement = handler.seal(ballot, epoch, is_forced, effects)?;
        recovery.statement = Some(Box::new(statement));
        Ok(DirectiveDone::Sealed(epoch))
    }

    /// Starts the task that stages a draft, or returns why the draft is refused.
    fn start_staging(
        &mut self,
        ballot: Ballot,
        draft: EpochRecord,
        holders: Vec<PublicKey>,
        ticket: Ticket,
    ) -> Result<(), DirectiveError> {
        let in_force = self.situation.validators.epoch();
        if in_force >= draft.number {
            return Err(DirectiveError::DraftSuperseded {
                in_force,
                draft: draft.number,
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

        // Only check the ballot here. It is promised together with the acknowledgement, after the
        // task has verified the statements in the draft, so that a bad draft leaves no promise.
        self.promises.check(&ballot)?;

        if mutant!(StagedTooLate) {
            self.finish_staging(ballot, &draft, ticket, Ok(()));
        }
        self.start_task(Work::Stage {
            ballot,
            draft: Arc::new(draft),
            holders,
            reply: ticket,
        });
        Ok(())
    }

    // Tasks: staging a draft, and activating a recovery record.

    /// Starts a task, and hands it the record's base block if this node has locked or staged it.
    fn start_task(&mut self, work: Work) {
        let base_block = work
            .base()
            .and_then(|hash| block_at_hand(self.driver, self.situation, hash));

        let first_attempt = self.tasks.begin(self.now, work, base_block);
        self.ask(first_attempt);
    }

    fn on_attempt_finished(&mut self, task_id: u64, outcome: Result<Activation, Misplaced>) {
        match self.tasks.tried(self.now, task_id, outcome) {
            // The result belongs to a task that has already ended.
            None => {}
            Some(Next::Fetch(fetch)) => self.ask(fetch),
            Some(Next::Ended(work, outcome)) => {
                self.finish_task(work, outcome.map_err(DirectiveError::from));
            }
        }
    }

    /// Reports the outcome of a task to the registry or the peer that caused the task.
    fn finish_task(&mut self, work: Work, outcome: Result<Activation, DirectiveError>) {
        // The record builds on a block above this node's head. Start sync, so that a later attempt
        // finds the chain at the record's base.
        if let Err(DirectiveError::Misplaced(Misplaced::Behind { base, .. })) = &outcome {
            self.out.push(Effect::Behind {
                height_seen: base.next(),
            });
        }

        match work {
            Work::Stage {
                ballot,
                draft,
                reply: ticket,
                ..
            } => self.finish_staging(ballot, &draft, ticket, outcome.map(|_| ())),
            Work::Activate { record, source } => self.finish_activation(&record, source, outcome),
        }
    }

    /// Answers the directive to stage a draft, with an acknowledgement if the draft is staged.
    fn finish_staging(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        ticket: Ticket,
        staging: Result<(), DirectiveError>,
    ) {
        if let Err(DirectiveError::Misplaced(why)) = &staging
            && matches!(why, Misplaced::Block(_) | Misplaced::Conflict(_))
        {
            tracing::error!(
                %why,
                draft = %draft.number,
                "a draft contradicts this node's data; an operator must investigate before the recovery can continue"
            );
        }

        if mutant!(FenceIgnored) {
            self.promises = promises_that_admit(&ballot);
        }

        let mut recovery = RecoveryAnswer::default();
        let outcome = staging.and_then(|()| self.acknowledge(ballot, draft, &mut recovery));
        let epoch = last_epoch_ended_by(draft);
        self.answer_with_recovery_state(ticket, recovery, Some(epoch), outcome);
    }

    /// Promises the ballot, and puts this node's acknowledgement of a staged draft into `recovery`.
    fn acknowledge(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        recovery: &mut RecoveryAnswer,
    ) -> Result<DirectiveDone, DirectiveError> {
        // The ballot was checked before staging, but a higher one may have been promised since.
        let promises = self.promises.promise(&ballot)?;
        self.persist_promises(promises);

        let draft_hash = draft.hash(self.chain);
        let acknowledgement =
            Acknowledgement::new(self.chain, ballot, &draft_hash, &self.config.identity);
        recovery.acknowledgement = Some(acknowledgement);
        Ok(DirectiveDone::Staged(draft.number))
    }

    /// Acts on the outcome of activating a recovery record, and replies to the record's sender.
    fn finish_activation(
        &mut self,
        signed: &SignedRecord,
        source: Source,
        outcome: Result<Activation, DirectiveError>,
    ) {
        let epoch = signed.record.number;

        if let Err(DirectiveError::Misplaced(Misplaced::Void(why))) = &outcome {
            // The authority's signature does not cover acknowledgements and approvals. A peer could
            // strip them from a genuine record in order to have the authority blamed.
            let peer_may_have_tampered =
                matches!(source, Source::Gossip(..)) && why.is_in_unsigned_part();

            if why.accuses_authority() && !peer_may_have_tampered {
                tracing::error!(
                    %epoch,
                    %why,
                    "the authority signed a record that no registry would sign: its key is compromised"
                );
                self.report_authority(signed, AuthorityFault::UnfoundedRecord);
            }
        }

        if outcome == Ok(Activation::Now) {
            tracing::warn!(
                %epoch,
                kind = ?signed.record.kind,
                base = %signed.record.base_height,
                "a recovery record is in force"
            );
            self.gossip_recovery_in_force();
        }

        match source {
            Source::Directive(ticket) => {
                let recovery = RecoveryAnswer::default();
                let outcome = outcome.map(|_| DirectiveDone::InForce(epoch));
                self.answer_with_recovery_state(ticket, recovery, Some(epoch), outcome);
            }
            Source::Gossip(from, ticket) => {
                if let Err(why) = &outcome {
                    tracing::warn!(%from, %why, %epoch, "a gossiped record is not in force here");
                }
                self.report_judgement(ticket, judge_activation(&outcome));
            }
        }
    }

    // Records that arrive.

    /// Handles a recovery record from the registry. If its activation starts, the directive is
    /// answered when that task finishes.
    fn on_recovery_record_directive(&mut self, signed: SignedRecord, ticket: Ticket) {
        let epoch = signed.record.number;

        let outcome = if self.is_in_force(&signed) {
            self.gossip_recovery_in_force();
            Ok(DirectiveDone::InForce(epoch))
        } else if !self.is_authentic(&signed) {
            Err(DirectiveError::Signature)
        } else if self.conflicts_with_record_in_force(&signed) {
            Err(self.report_second_record(&signed))
        } else if self.is_restart_by_authority_alone(&signed) {
            Err(Misplaced::from(Void::from(RestartFault::Alone)).into())
        } else if self.tasks.is_busy() {
            Err(DirectiveError::Busy(Repeat::Record))
        } else {
            self.start_task(Work::Activate {
                record: Arc::new(signed),
                source: Source::Directive(ticket),
            });
            return;
        };

        self.answer_with_recovery_state(ticket, RecoveryAnswer::default(), Some(epoch), outcome);
    }

    /// Handles a record of any kind from a peer.
    fn on_gossiped_record(&mut self, from: PublicKey, signed: SignedRecord, ticket: Ticket) {
        if signed.is_padded() {
            // The record has more signatures than there can be signers, so do not spend time on
            // verifying them. Do not blame the peer either: sync may have given it this copy.
            self.report_judgement(ticket, Judgement::Ignore);
        } else if signed.record.kind.stands_alone() {
            self.on_gossiped_recovery_record(from, signed, ticket);
        } else {
            self.gossiped_planned(from, &signed, ticket);
        }
    }

    /// Handles a recovery record from a peer. If its activation starts, the record is judged when
    /// that task finishes.
    fn on_gossiped_recovery_record(
        &mut self,
        from: PublicKey,
        signed: SignedRecord,
        ticket: Ticket,
    ) {
        if self.conflicts_with_record_in_force(&signed) && self.is_authentic(&signed) {
            let why = self.report_second_record(&signed);
            tracing::error!(%from, "{why}");
        }

        let is_epoch_reached = signed.record.number <= self.situation.validators.epoch();
        if is_epoch_reached || self.tasks.is_busy() || self.is_restart_by_authority_alone(&signed) {
            self.report_judgement(ticket, Judgement::Ignore);
            return;
        }

        if self.is_authentic(&signed) {
            self.start_task(Work::Activate {
                record: Arc::new(signed),
                source: Source::Gossip(from, ticket),
            });
        } else if signed.may_have_other_owners(&self.situation.validators) {
            // Owners that this node does not know yet may have appointed the signer, so the failed
            // signature check proves nothing against the peer.
            self.report_judgement(ticket, Judgement::Ignore);
        } else {
            tracing::warn!(%from, "a gossiped record is not signed by the authority of this chain");
            self.report_judgement(ticket, Judgement::Reject);
        }
    }

    fn report_judgement(&mut self, ticket: Ticket, judgement: Judgement) {
        self.ask(AgentEffect::Judge {
            token: ticket,
            judgement,
        });
    }

    /// Returns the authority that signed the record, if it is an authority of this chain.
    fn signing_authority(&self, signed: &SignedRecord) -> Option<Authority> {
        let authorities = &self.config.seats.authorities;
        authorities.signer_among(self.chain, &self.situation.sets, signed)
    }

    fn is_authentic(&self, signed: &SignedRecord) -> bool {
        self.signing_authority(signed).is_some()
    }

    /// Returns whether the record is a restart that would replace this node's validators, on a
    /// chain without offline keys to approve it. The authority's key may be stolen, so such a
    /// record takes force only by an operator's command, or with the blocks of its epoch.
    fn is_restart_by_authority_alone(&self, signed: &SignedRecord) -> bool {
        signed.record.kind == RecordKind::Restart
            && self.config.seats.authorities.offline.is_none()
            && signed.record.base_height >= self.situation.head.height
            && !mutant!(RestartAlone)
    }

    fn is_in_force(&self, signed: &SignedRecord) -> bool {
        self.situation.validators.record_hash() == signed.record.hash(self.chain)
    }

    /// Returns whether the record has the same number as the record in force, but other contents.
    fn conflicts_with_record_in_force(&self, signed: &SignedRecord) -> bool {
        signed.record.number == self.situation.validators.epoch() && !self.is_in_force(signed)
    }

    /// Reports that the authority has signed a second record with the number of the one in force,
    /// which a single registry store never does. Returns the error that refuses the second record.
    fn report_second_record(&mut self, signed: &SignedRecord) -> DirectiveError {
        self.report_authority(signed, AuthorityFault::SecondRecord);
        DirectiveError::SecondRecord(signed.record.number)
    }

    /// Reports the authority that signed the record as misbehaving.
    fn report_authority(&mut self, signed: &SignedRecord, fault: AuthorityFault) {
        if let Some(authority) = self.signing_authority(signed) {
            self.ask(AgentEffect::AuthorityAtFault {
                authority: authority.key,
                epoch: signed.record.number,
                fault,
            });
        }
    }

    // Records that this node gossips.

    /// Sends the records that are due to be sent again, and schedules the next wake-up.
    fn on_wake(&mut self) {
        if self.relay.planned <= self.now {
            self.send_planned();
        }
        self.relay.reviewed(self.now);

        if self.relay.in_force <= self.now {
            self.relay.in_force_reviewed(self.now);
            if self.any_peer_lacks_recovery_in_force() {
                self.gossip_recovery_in_force();
            }
        }
    }

    fn any_peer_lacks_recovery_in_force(&self) -> bool {
        let Some(signed) = self.situation.recovery_in_force() else {
            return false;
        };

        let peers = &self.situation.peers;
        peers.iter().any(|peer| lacks(peer, &signed.record))
    }

    /// Gossips all pending records, with the approvals that they have collected.
    fn send_planned(&mut self) {
        self.relay.planned_sent(self.now);

        let records: Vec<_> = self
            .pending
            .all()
            .iter()
            .map(|pending| Arc::clone(&pending.signed))
            .collect();
        for record in records {
            self.ask(AgentEffect::PassOn(record));
        }
    }

    /// Gossips the record of the epoch in force, if it is a recovery record.
    fn gossip_recovery_in_force(&mut self) {
        self.relay.in_force_reviewed(self.now);

        if let Some(record) = self.situation.recovery_in_force().cloned() {
            self.ask(AgentEffect::PassOn(record));
        }
    }
}

/// Judges a gossiped recovery record by the outcome of its activation.
fn judge_activation(outcome: &Result<Activation, DirectiveError>) -> Judgement {
    match outcome {
        Ok(Activation::Now) => Judgement::Accept,

        // The peer is at fault only if the record is malformed, or is invalid in a part that the
        // authority's signature does not cover.
        Err(DirectiveError::Misplaced(Misplaced::Malformed(_))) => Judgement::Reject,
        Err(DirectiveError::Misplaced(Misplaced::Void(why))) if why.is_in_unsigned_part() => {
            Judgement::Reject
        }

        Ok(Activation::Before) | Err(_) => Judgement::Ignore,
    }
}

/// Returns the highest epoch that a draft can end: the one below the draft's own number.
fn last_epoch_ended_by(draft: &EpochRecord) -> Epoch {
    Epoch(draft.number.0.saturating_sub(1))
}

/// Returns promises that let this ballot pass, whatever the node has really promised. Only the
/// mutant that disables fencing uses them.
fn promises_that_admit(ballot: &Ballot) -> Promises {
    Promises {
        met: Some(ballot.start),
        ..Promises::default()
    }
}
