//! One turn of the agent: the handling of a single event, and the effects that follow from it.
//!
//! This file handles directives and recovery records. [`planned`] handles planned records.

use std::sync::Arc;

use axolotl_common::{
    Authority, ChainRef, Epoch, EpochRecord, PublicKey, SignedRecord,
    membership::RecordKind,
    recovery::{
        Ballot, ChainRestartFault, DraftAcknowledgement, InvalidRecord, PromisesToRegistry,
        RecordRejection, RegistryStart,
    },
    registry_api::{Directive, RecoveryAnswer},
};

use super::{
    ActivationOutcome, AgentConfig, AgentEffect, AgentEvent, AuthorityFault, DirectiveAnswer,
    DirectiveError, DirectiveResendKind, DirectiveSuccess, GossipJudgement, LocalView, ReplyTicket,
    locked_or_staged_block,
    relay::{ResendSchedule, peer_needs_record},
    survivor::{SealHandler, SealVetoTiming},
    task::{AgentTaskKind, NextTaskStep, RecordSender, SingleTaskSlot},
};
use crate::{driver::Driver, effect::Effect, input::Now, mutant, pending::PendingRecords};

mod planned;

/// Everything that the agent may read or change while it handles one event.
pub(super) struct AgentTurn<'a> {
    pub(super) now: Now,
    /// The promises that bind this node, including those that this turn has made so far.
    pub(super) promises: PromisesToRegistry,
    pub(super) node_view: &'a LocalView,
    pub(super) config: &'a AgentConfig,
    pub(super) chain: &'a ChainRef,
    pub(super) veto_timing: SealVetoTiming,
    pub(super) task_slot: &'a mut SingleTaskSlot,
    pub(super) resend_schedule: &'a mut ResendSchedule,
    pub(super) driver: &'a mut Driver,
    pub(super) pending_records: &'a mut PendingRecords,
    /// The effects of this turn so far, in the order in which they must be performed.
    pub(super) effects: Vec<Effect>,
}

impl AgentTurn<'_> {
    /// Handles the event, and collects its effects.
    pub(super) fn handle_event(&mut self, event: AgentEvent) {
        match event {
            AgentEvent::Directive { directive, ticket } => self.on_directive(*directive, ticket),
            AgentEvent::RecordGossiped {
                from,
                record,
                ticket,
            } => self.on_gossiped_record(from, *record, ticket),
            AgentEvent::ApprovalsReceived {
                record_hash,
                approvals,
            } => self.on_approvals_received(record_hash, &approvals),
            AgentEvent::StagingFinished { task_id, outcome } => {
                // Staging shares its handler with activation, which needs an `ActivationOutcome`.
                // The value is a dummy: for staging, only `Ok` or `Err` counts.
                self.on_attempt_finished(
                    task_id,
                    outcome.map(|()| ActivationOutcome::NewlyInForce),
                );
            }
            AgentEvent::ActivationFinished { task_id, outcome } => {
                self.on_attempt_finished(task_id, outcome);
            }
            AgentEvent::BlockFetched { task_id, block } => {
                if let Some(next_attempt) =
                    self.task_slot.on_block_fetched(self.now, task_id, block)
                {
                    self.emit(next_attempt);
                }
            }
            AgentEvent::TaskFailed { task_id, error } => {
                if let Some(work) = self.task_slot.abandon(task_id) {
                    self.finish_task(work, Err(error));
                }
            }
            AgentEvent::HeadChanged => self.drop_obsolete_records(),
            AgentEvent::PeerConnected => self.resend_schedule.on_peer_connected(self.now),
            AgentEvent::Wake => self.on_wake(),
        }
    }

    fn emit(&mut self, effect: AgentEffect) {
        self.effects.push(Effect::Agent(Box::new(effect)));
    }

    /// Borrows the state that sealing needs, and separately the list that its effects go into.
    fn seal_handler(&mut self) -> (SealHandler<'_>, &mut Vec<Effect>) {
        let handler = SealHandler {
            driver: self.driver,
            node_view: self.node_view,
            chain: self.chain,
            identity: &self.config.identity,
            read_planned_record_from_block: self.config.read_planned_record_from_block,
            veto_timing: self.veto_timing,
        };
        (handler, &mut self.effects)
    }

    // Directives.

    /// Carries out or refuses a directive. A directive that starts a task is answered when the task
    /// finishes, and any other at once.
    fn on_directive(&mut self, directive: Directive, ticket: ReplyTicket) {
        if mutant!(FenceIgnored)
            && let Directive::SealPreview { ballot, .. }
            | Directive::Seal { ballot, .. }
            | Directive::Stage { ballot, .. } = &directive
        {
            self.promises = promises_that_admit(ballot);
        }

        let mut recovery = RecoveryAnswer::default();
        match directive {
            Directive::Meet {
                registry_start_history: starts,
                take_over,
            } => {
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
                is_data_loss_accepted: forced,
            } => {
                let outcome = self.seal(ballot, epoch, forced, &mut recovery);
                self.answer_with_recovery_state(ticket, recovery, Some(epoch), outcome);
            }
            Directive::Stage {
                ballot,
                draft,
                adopted_block_holders: holders,
            } => {
                let epoch = last_epoch_ended_by(&draft);
                if let Err(error) = self.start_staging(ballot, *draft, holders, ticket) {
                    self.answer_with_recovery_state(ticket, recovery, Some(epoch), Err(error));
                }
            }
            Directive::EpochRecord { record }
                if record.record.kind.takes_effect_between_blocks() =>
            {
                self.on_recovery_record_directive(record, ticket);
            }
            Directive::EpochRecord { record } => {
                let outcome = self.on_planned_record_directive(&record);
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
            | Directive::Prune { .. } => {
                self.answer(ticket, Err(DirectiveError::NotForAgent), None);
            }
        }
    }

    /// Answers a directive about a recovery. Whatever the outcome, the answer includes the state of
    /// this node, from which a restarted or stale registry learns what it has missed.
    fn answer_with_recovery_state(
        &mut self,
        ticket: ReplyTicket,
        mut recovery: RecoveryAnswer,
        directive_epoch: Option<Epoch>,
        outcome: Result<DirectiveSuccess, DirectiveError>,
    ) {
        recovery.newest_registry_start = self.promises.accepted_registry_run;
        recovery.authority_generation = self.promises.authority_generation;
        recovery.promised_ballot = self.promises.promised_ballot;
        recovery.sealed_epoch = self.driver.sealed_epoch();
        recovery
            .staged_draft
            .clone_from(&self.node_view.staged_draft);

        // The node's statement names the block that it is locked on, and only the epoch number of a
        // validator change in that block. Attach the whole record of that change, which the
        // registry needs if the recovery makes the block final.
        let has_statement = recovery.seal_preview.is_some() || recovery.seal_statement.is_some();
        if has_statement {
            let locked_block = self.driver.lock().and_then(|lock| lock.block_bytes);
            let locked_record =
                locked_block.and_then(|block| (self.config.read_planned_record_from_block)(&block));
            recovery.record_in_locked_block = locked_record.map(Box::new);
        }

        // The registry may not know of a recovery record that is newer than the epoch of its
        // directive. If the directive names no epoch, any recovery record may be new to it.
        if let Some(newest) = &self.node_view.newest_recovery_record
            && directive_epoch.is_none_or(|epoch| newest.record.number > epoch)
        {
            recovery.newer_epoch_record = Some(Box::new(SignedRecord::clone(newest)));
        }

        if let Err(why) = &outcome {
            tracing::warn!(%why, code = why.code(), "recovery directive not executed");
        }
        self.answer(ticket, outcome, Some(Box::new(recovery)));
    }

    fn answer(
        &mut self,
        ticket: ReplyTicket,
        outcome: Result<DirectiveSuccess, DirectiveError>,
        recovery: Option<Box<RecoveryAnswer>>,
    ) {
        self.emit(AgentEffect::AnswerDirective {
            ticket,
            answer: Box::new(DirectiveAnswer {
                outcome,
                recovery_answer: recovery,
            }),
        });
    }

    /// Checks that the registry may stop this node. On a chain with offline keys or owners, it may
    /// not stop a validator: a thief of the authority's key could otherwise silence a validator and
    /// take its seat without the change delay.
    fn check_may_stop(&self) -> Result<DirectiveSuccess, DirectiveError> {
        let own_key = self.config.identity.public();
        let validators = &self.node_view.next_block_validators;
        let authorities = &self.config.seat_change_rules.authorities;

        if authorities.may_stop(&own_key, validators) || mutant!(ValidatorStopped) {
            Ok(DirectiveSuccess::ShuttingDown)
        } else {
            Err(DirectiveError::StillValidator(validators.epoch()))
        }
    }

    /// Replaces the node's promises, which say which registry and recovery attempt it obeys, and
    /// has them stored before any later effect is performed.
    fn persist_promises(&mut self, promises: PromisesToRegistry) {
        // The promises in memory may differ from those on disk, which can still name a registry
        // whose appointment has lapsed. So skip the write only if the new ones equal both.
        let is_unchanged = promises == self.promises && promises == self.node_view.stored_promises;
        if is_unchanged {
            return;
        }

        self.promises = promises;
        self.emit(AgentEffect::PersistPromises(promises));
    }

    /// Promises to obey the registry that introduces itself with these starts, unless it is stale.
    fn meet_registry(
        &mut self,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<DirectiveSuccess, DirectiveError> {
        let promises = self
            .config
            .promises_after_meeting(self.node_view, starts, take_over)?;
        self.persist_promises(promises);
        Ok(DirectiveSuccess::RegistryAccepted)
    }

    /// Puts the result of a dry run of the seal into `recovery`. Promises nothing.
    fn preview_seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        recovery: &mut RecoveryAnswer,
    ) -> Result<DirectiveSuccess, DirectiveError> {
        let promises = self.promises;
        let (handler, _) = self.seal_handler();
        handler.check_may_obey(&promises, &ballot, epoch)?;

        recovery.seal_preview = Some(Box::new(handler.preview(ballot, epoch)?));
        Ok(DirectiveSuccess::SealPreviewed)
    }

    /// Stops voting in `epoch` for good ("seals" it) for the recovery attempt `ballot`, and puts
    /// this node's signed statement of its head and lock into `recovery`.
    fn seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        is_forced: bool,
        recovery: &mut RecoveryAnswer,
    ) -> Result<DirectiveSuccess, DirectiveError> {
        let old_promises = self.promises;
        let (handler, _) = self.seal_handler();
        handler.check_may_obey(&old_promises, &ballot, epoch)?;

        let new_promises = old_promises.promise(&ballot)?;
        if mutant!(PromisedBeforeVeto) {
            self.persist_promises(new_promises);
        }

        // The promise makes this node refuse all lower ballots. Store it only after
        // `check_may_seal` has found that the chain seems halted. Otherwise a directive with a high
        // ballot could block later recoveries even while the chain is alive.
        let (handler, _) = self.seal_handler();
        handler.check_may_seal(ballot, epoch)?;
        self.persist_promises(new_promises);

        let (mut handler, effects) = self.seal_handler();
        let statement = handler.seal(ballot, epoch, is_forced, effects)?;
        recovery.seal_statement = Some(Box::new(statement));
        Ok(DirectiveSuccess::Sealed(epoch))
    }

    /// Starts the task that verifies and stores ("stages") the draft of a recovery record, or
    /// returns why the draft is refused.
    fn start_staging(
        &mut self,
        ballot: Ballot,
        draft: EpochRecord,
        holders: Vec<PublicKey>,
        ticket: ReplyTicket,
    ) -> Result<(), DirectiveError> {
        let in_force = self.node_view.next_block_validators.epoch();
        if in_force >= draft.number {
            return Err(DirectiveError::DraftSuperseded {
                current_epoch: in_force,
                draft_epoch: draft.number,
            });
        }
        if self.node_view.has_data_dir_vanished {
            return Err(DirectiveError::DataLost);
        }
        if self.task_slot.is_busy() {
            return Err(DirectiveError::Busy(DirectiveResendKind::Directive));
        }
        if let Some(staged) = self.node_view.conflicting_staged_draft(&draft)
            && !mutant!(SecondDraftStaged)
        {
            return Err(DirectiveError::OtherDraftStaged(staged.number));
        }

        // Check the ballot, the number of this recovery attempt, but do not yet promise to refuse
        // lower ones. That follows once the draft is verified, so that a bad draft blocks nothing.
        self.promises.check(&ballot)?;

        if mutant!(StagedTooLate) {
            self.finish_staging(ballot, &draft, ticket, Ok(()));
        }
        self.start_task(AgentTaskKind::Stage {
            ballot,
            draft: Arc::new(draft),
            peers_with_block: holders,
            ticket,
        });
        Ok(())
    }

    // Tasks: staging a draft, and activating a recovery record.

    /// Starts a task, and hands it the record's base block if this node has locked or staged it.
    fn start_task(&mut self, work: AgentTaskKind) {
        let base_block = work
            .base_block_hash()
            .and_then(|hash| locked_or_staged_block(self.driver, self.node_view, hash));

        let first_attempt = self.task_slot.start(self.now, work, base_block);
        self.emit(first_attempt);
    }

    fn on_attempt_finished(
        &mut self,
        task_id: u64,
        outcome: Result<ActivationOutcome, RecordRejection>,
    ) {
        match self
            .task_slot
            .on_attempt_finished(self.now, task_id, outcome)
        {
            // The result belongs to a task that has already ended.
            None => {}
            Some(NextTaskStep::FetchBlock(fetch)) => self.emit(fetch),
            Some(NextTaskStep::TaskEnded(work, outcome)) => {
                self.finish_task(work, outcome.map_err(DirectiveError::from));
            }
        }
    }

    /// Reports the outcome of a task to the registry or the peer that caused the task.
    fn finish_task(
        &mut self,
        work: AgentTaskKind,
        outcome: Result<ActivationOutcome, DirectiveError>,
    ) {
        // The record builds on a block above this node's head. Sync up to that block, so that a
        // later attempt can succeed.
        if let Err(DirectiveError::Misplaced(RecordRejection::ChainBehind {
            record_base_height: base,
            ..
        })) = &outcome
        {
            self.effects.push(Effect::StartSync {
                peers_height: base.next(),
            });
        }

        match work {
            AgentTaskKind::Stage {
                ballot,
                draft,
                ticket,
                ..
            } => self.finish_staging(ballot, &draft, ticket, outcome.map(|_| ())),
            AgentTaskKind::Activate { record, source } => {
                self.finish_activation(&record, source, outcome);
            }
        }
    }

    /// Answers the directive to stage a draft, with an acknowledgement if the draft is staged.
    fn finish_staging(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        ticket: ReplyTicket,
        staging: Result<(), DirectiveError>,
    ) {
        if let Err(DirectiveError::Misplaced(why)) = &staging
            && matches!(
                why,
                RecordRejection::AdoptedBlock(_) | RecordRejection::Conflict(_)
            )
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

    /// Promises to refuse recovery attempts below `ballot`, and puts into `recovery` this node's
    /// signed confirmation that it has stored the draft.
    fn acknowledge(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        recovery: &mut RecoveryAnswer,
    ) -> Result<DirectiveSuccess, DirectiveError> {
        // This can fail although the ballot was checked before the draft was stored: the node may
        // have promised a higher ballot in the meantime.
        let promises = self.promises.promise(&ballot)?;
        self.persist_promises(promises);

        let draft_hash = draft.hash(self.chain);
        let acknowledgement =
            DraftAcknowledgement::new(self.chain, ballot, &draft_hash, &self.config.identity);
        recovery.draft_acknowledgement = Some(acknowledgement);
        Ok(DirectiveSuccess::Staged(draft.number))
    }

    /// Acts on the outcome of activating a recovery record, and replies to the record's sender.
    fn finish_activation(
        &mut self,
        signed: &SignedRecord,
        source: RecordSender,
        outcome: Result<ActivationOutcome, DirectiveError>,
    ) {
        let epoch = signed.record.number;

        if let Err(DirectiveError::Misplaced(RecordRejection::Invalid(why))) = &outcome {
            // The authority's signature does not cover acknowledgements and approvals. A peer could
            // strip them from a genuine record in order to have the authority blamed.
            let peer_may_have_tampered =
                matches!(source, RecordSender::Gossip(..)) && why.is_in_unsigned_part();

            if why.accuses_authority() && !peer_may_have_tampered {
                tracing::error!(
                    %epoch,
                    %why,
                    "the authority signed a record that no registry would sign: its key is compromised"
                );
                self.report_authority(signed, AuthorityFault::UnfoundedRecord);
            }
        }

        if outcome == Ok(ActivationOutcome::NewlyInForce) {
            tracing::warn!(
                %epoch,
                kind = ?signed.record.kind,
                base = %signed.record.starts_after_height,
                "a recovery record is in force"
            );
            self.gossip_recovery_in_force();
        }

        match source {
            RecordSender::Directive(ticket) => {
                let recovery = RecoveryAnswer::default();
                let outcome = outcome.map(|_| DirectiveSuccess::InForce(epoch));
                self.answer_with_recovery_state(ticket, recovery, Some(epoch), outcome);
            }
            RecordSender::Gossip(from, ticket) => {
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
    fn on_recovery_record_directive(&mut self, signed: SignedRecord, ticket: ReplyTicket) {
        let epoch = signed.record.number;

        let outcome = if self.is_in_force(&signed) {
            self.gossip_recovery_in_force();
            Ok(DirectiveSuccess::InForce(epoch))
        } else if !self.is_authentic(&signed) {
            Err(DirectiveError::BadSignature)
        } else if self.conflicts_with_record_in_force(&signed) {
            Err(self.report_second_record(&signed))
        } else if self.is_restart_by_authority_alone(&signed) {
            Err(RecordRejection::from(InvalidRecord::from(
                ChainRestartFault::SignedByAuthorityOnly,
            ))
            .into())
        } else if self.task_slot.is_busy() {
            Err(DirectiveError::Busy(DirectiveResendKind::Record))
        } else {
            self.start_task(AgentTaskKind::Activate {
                record: Arc::new(signed),
                source: RecordSender::Directive(ticket),
            });
            return;
        };

        self.answer_with_recovery_state(ticket, RecoveryAnswer::default(), Some(epoch), outcome);
    }

    /// Handles a record of any kind from a peer.
    fn on_gossiped_record(&mut self, from: PublicKey, signed: SignedRecord, ticket: ReplyTicket) {
        if signed.is_padded() {
            // The record has more signatures than there can be signers, so do not spend time on
            // verifying them. Do not blame the peer either: it may have received the record in this
            // form while syncing.
            self.report_judgement(ticket, GossipJudgement::Ignore);
        } else if signed.record.kind.takes_effect_between_blocks() {
            self.on_gossiped_recovery_record(from, signed, ticket);
        } else {
            self.on_gossiped_planned_record(from, &signed, ticket);
        }
    }

    /// Handles a recovery record from a peer. If its activation starts, the record is judged when
    /// that task finishes.
    fn on_gossiped_recovery_record(
        &mut self,
        from: PublicKey,
        signed: SignedRecord,
        ticket: ReplyTicket,
    ) {
        if self.conflicts_with_record_in_force(&signed) && self.is_authentic(&signed) {
            let why = self.report_second_record(&signed);
            tracing::error!(%from, "{why}");
        }

        let is_epoch_reached = signed.record.number <= self.node_view.next_block_validators.epoch();
        if is_epoch_reached
            || self.task_slot.is_busy()
            || self.is_restart_by_authority_alone(&signed)
        {
            self.report_judgement(ticket, GossipJudgement::Ignore);
            return;
        }

        if self.is_authentic(&signed) {
            self.start_task(AgentTaskKind::Activate {
                record: Arc::new(signed),
                source: RecordSender::Gossip(from, ticket),
            });
        } else if signed.may_have_other_owners(&self.node_view.next_block_validators) {
            // Owners that this node does not know yet may have appointed the signer, so the failed
            // signature check proves nothing against the peer.
            self.report_judgement(ticket, GossipJudgement::Ignore);
        } else {
            tracing::warn!(%from, "a gossiped record is not signed by the authority of this chain");
            self.report_judgement(ticket, GossipJudgement::Reject);
        }
    }

    fn report_judgement(&mut self, ticket: ReplyTicket, judgement: GossipJudgement) {
        self.emit(AgentEffect::ReportJudgement { ticket, judgement });
    }

    /// Returns the authority that signed the record, if it is an authority of this chain.
    fn signing_authority(&self, signed: &SignedRecord) -> Option<Authority> {
        let authorities = &self.config.seat_change_rules.authorities;
        authorities.signer_among(self.chain, &self.node_view.recent_validator_sets, signed)
    }

    fn is_authentic(&self, signed: &SignedRecord) -> bool {
        self.signing_authority(signed).is_some()
    }

    /// Returns whether the record is a restart that would replace this node's validators, on a
    /// chain with neither owners nor offline keys, whose approval the activation would check. The
    /// authority's key may be stolen, so such a record takes force only by an operator's command,
    /// or with the blocks of its epoch.
    fn is_restart_by_authority_alone(&self, signed: &SignedRecord) -> bool {
        let authorities = &self.config.seat_change_rules.authorities;
        let has_approvers = authorities.offline_keys.is_some()
            || self.node_view.next_block_validators.ownership().is_some();

        signed.record.kind == RecordKind::Restart
            && !has_approvers
            && signed.record.starts_after_height >= self.node_view.head.height
            && !mutant!(RestartAlone)
    }

    fn is_in_force(&self, signed: &SignedRecord) -> bool {
        self.node_view.next_block_validators.record_hash() == signed.record.hash(self.chain)
    }

    /// Returns whether the record has the same number as the record in force, but other contents.
    fn conflicts_with_record_in_force(&self, signed: &SignedRecord) -> bool {
        signed.record.number == self.node_view.next_block_validators.epoch()
            && !self.is_in_force(signed)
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
            self.emit(AgentEffect::ReportAuthorityFault {
                authority: authority.key,
                record_epoch: signed.record.number,
                fault,
            });
        }
    }

    // Records that this node gossips.

    /// Sends the records that are due to be sent again, and schedules the next wake-up.
    fn on_wake(&mut self) {
        if self.resend_schedule.resend_pending_records_at <= self.now {
            self.gossip_pending_records();
        }
        self.resend_schedule.schedule_pending_review(self.now);

        if self.resend_schedule.check_peers_for_record_at <= self.now {
            self.resend_schedule.schedule_peer_check(self.now);
            if self.any_peer_lacks_recovery_in_force() {
                self.gossip_recovery_in_force();
            }
        }
    }

    fn any_peer_lacks_recovery_in_force(&self) -> bool {
        let Some(signed) = self.node_view.recovery_record_in_force() else {
            return false;
        };

        let peers = &self.node_view.connected_peers;
        peers
            .iter()
            .any(|peer| peer_needs_record(peer, &signed.record))
    }

    /// Gossips all pending records and any displaced motion, with the approvals that they have
    /// collected.
    fn gossip_pending_records(&mut self) {
        self.resend_schedule.schedule_pending_resend(self.now);

        let records: Vec<_> = self
            .pending_records
            .all()
            .iter()
            .map(|pending| &pending.signed_record)
            .chain(self.pending_records.displaced_motion())
            .cloned()
            .collect();
        for record in records {
            self.emit(AgentEffect::GossipRecord(record));
        }
    }

    /// Gossips the record of the epoch in force, if it is a recovery record.
    fn gossip_recovery_in_force(&mut self) {
        self.resend_schedule.schedule_peer_check(self.now);

        if let Some(record) = self.node_view.recovery_record_in_force().cloned() {
            self.emit(AgentEffect::GossipRecord(record));
        }
    }
}

/// Judges a gossiped recovery record by the outcome of its activation.
fn judge_activation(outcome: &Result<ActivationOutcome, DirectiveError>) -> GossipJudgement {
    match outcome {
        Ok(ActivationOutcome::NewlyInForce) => GossipJudgement::Accept,

        // The peer is at fault only if the record is malformed, or is invalid in a part that the
        // authority's signature does not cover.
        Err(DirectiveError::Misplaced(RecordRejection::Malformed(_))) => GossipJudgement::Reject,
        Err(DirectiveError::Misplaced(RecordRejection::Invalid(why)))
            if why.is_in_unsigned_part() =>
        {
            GossipJudgement::Reject
        }

        Ok(ActivationOutcome::AlreadyInForce) | Err(_) => GossipJudgement::Ignore,
    }
}

/// Returns the highest epoch that a draft can end: the one below the draft's own number.
fn last_epoch_ended_by(draft: &EpochRecord) -> Epoch {
    Epoch(draft.number.0.saturating_sub(1))
}

/// Returns promises that let this ballot pass, whatever the node has really promised. Only the
/// mutant that disables fencing uses them.
fn promises_that_admit(ballot: &Ballot) -> PromisesToRegistry {
    PromisesToRegistry {
        accepted_registry_run: Some(ballot.opening_registry_run),
        ..PromisesToRegistry::default()
    }
}
