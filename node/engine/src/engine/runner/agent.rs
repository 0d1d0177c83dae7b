//! Connects the [agent](axolotl_consensus::agent) to the node: gathers the agent's inputs, and
//! performs its effects.
//!
//! The agent is pure, and cannot hold a reply channel. So the runner stores each waiting caller
//! under a *ticket*, which the agent names when it answers.

use std::sync::Arc;

use alloy_primitives::Bytes;
use axolotl_common::{
    Hash, PublicKey,
    crypto::random_bytes,
    membership::EpochRecord,
    registry_api::{Directive, StagedRecoveryDraft},
};
use axolotl_consensus::{
    Input, SealStatementHead,
    agent::{
        AgentEffect, AgentEvent, AgentInput, ConnectedPeer, DirectiveAnswer, DirectiveSuccess,
        GossipJudgement, LocalView, ReplyTicket, UnfitToVoteReason, highest_seals_in,
    },
};
use axolotl_network::GossipMessageToken;
use axolotl_storage::data_dir::CONFLICT_RECORD;
use tokio::sync::oneshot;

use super::EngineRunner;
use crate::engine::{
    ChainConflict, EngineError, PendingRecordStatus, RegistryIntroduction, elapsed_since,
    record_gossip::{decode_message, encode_message, is_of_newer_release},
    tasks,
    worker::unix_now_s,
};

/// The channel for the answer to a directive.
pub(super) type DirectiveReplySender = oneshot::Sender<DirectiveAnswer>;

/// A caller that waits for an answer from the agent.
pub(super) enum AgentCaller {
    /// The registry waits for the result of a directive.
    Directive(DirectiveReplySender),
    /// Gossip waits to learn whether a record is valid.
    Gossip(GossipMessageToken),
}

impl EngineRunner {
    /// Passes an event to the agent, and performs its effects. Then updates the pending records in
    /// the status and the pending work, because the event may have changed both.
    pub(super) async fn notify_agent(&mut self, event: AgentEvent) -> Result<(), EngineError> {
        let input = AgentInput {
            node_view: self.local_view(),
            event,
        };
        self.feed(Input::Agent(Box::new(input))).await?;

        self.publish_pending_records();
        self.update_pending_work().await
    }

    /// Copies the planned records that are not yet in a block to the status. Subscribers are woken
    /// only if the newest record's epoch has changed.
    fn publish_pending_records(&self) {
        let newest_pending_epoch = self
            .validator
            .newest_pending_record()
            .map(|signed| signed.record.number);
        let pending_records: Vec<PendingRecordStatus> = self
            .validator
            .pending_changes(elapsed_since(self.started_at))
            .into_iter()
            .map(|(signed, seat_fault)| PendingRecordStatus {
                signed_record: signed,
                objection_to_voting: seat_fault,
            })
            .collect();

        self.status.send_if_modified(|status| {
            let should_notify = status.newest_pending_record_epoch != newest_pending_epoch;
            status.newest_pending_record_epoch = newest_pending_epoch;
            status.pending_records = pending_records;
            should_notify
        });
    }

    /// Passes a directive of the registry to the agent, whose answer is sent to `reply`.
    pub(super) async fn on_directive(
        &mut self,
        directive: Directive,
        reply: DirectiveReplySender,
    ) -> Result<(), EngineError> {
        let ticket = self.register_caller(AgentCaller::Directive(reply));
        let directive = Box::new(directive);
        self.notify_agent(AgentEvent::Directive { directive, ticket })
            .await
    }

    /// Accepts or refuses a registry before consensus has started.
    ///
    /// The answer has no recovery state, because this node's seals are not replayed yet. The
    /// registry therefore does not count the introduction as complete, and repeats it.
    pub(super) fn on_introduction_before_replay(
        &mut self,
        introduction: RegistryIntroduction,
    ) -> Result<(), EngineError> {
        let RegistryIntroduction {
            registry_start_history: starts,
            should_take_over: take_over,
            reply,
        } = introduction;

        let stored_promises = self.promises_to_registry.get();
        let outcome = self.validator.agent_config().promises_after_meeting(
            &self.local_view(),
            &starts,
            take_over,
        );

        // Accepting a registry is a promise to refuse other registries. Write that promise to disk
        // before answering, or a crash could make this node forget it.
        if let Ok(promises) = outcome
            && promises != stored_promises
        {
            self.promises_to_registry
                .persist(&self.data_dir, promises)?;
        }

        let answer = DirectiveAnswer {
            outcome: outcome
                .map(|_| DirectiveSuccess::RegistryAccepted)
                .map_err(Into::into),
            recovery_answer: None,
        };
        if reply.send(answer).is_err() {
            tracing::debug!("nobody waits for the result of a directive");
        }
        Ok(())
    }

    /// Decodes an epoch record that a peer gossiped, and passes it to the agent for validation.
    pub(super) async fn on_record_gossip(
        &mut self,
        from: PublicKey,
        bytes: &[u8],
        token: GossipMessageToken,
    ) -> Result<(), EngineError> {
        let Some(record) = decode_message(bytes) else {
            if is_of_newer_release(bytes) {
                tracing::debug!(%from, "a gossiped record is of a newer release");
                self.network.ignore(token);
            } else {
                tracing::debug!(%from, "a gossiped record does not decode");
                self.network.reject(token);
            }
            return Ok(());
        };

        let event = AgentEvent::RecordGossiped {
            from,
            record: Box::new(record),
            ticket: self.register_caller(AgentCaller::Gossip(token)),
        };
        self.notify_agent(event).await
    }

    /// Passes the result of a long task to the agent.
    pub(super) async fn on_agent_task_finished(
        &mut self,
        event: AgentEvent,
    ) -> Result<(), EngineError> {
        // The task may have stored a draft or final recovery record. Both list the validators'
        // seals (promises to stop voting in the old epoch), which this node reports to its peers.
        self.publish_seals();
        self.notify_agent(event).await
    }

    /// Stores a caller, and returns the ticket under which the agent will answer it. Few callers
    /// wait at a time, because the agent answers each at once or when its one running task ends.
    fn register_caller(&mut self, caller: AgentCaller) -> ReplyTicket {
        self.reply_tickets_issued += 1;
        let ticket = ReplyTicket(self.reply_tickets_issued);
        self.agent_callers.insert(ticket, caller);
        ticket
    }

    /// Returns a snapshot of everything about this node that the agent's decisions depend on.
    fn local_view(&self) -> LocalView {
        let head = self.chain.head();
        let staged = self.chain.recovery().staged();
        let mandate = *self.last_obeyed_authority.borrow();
        let last_decided_at = self.status.borrow().last_decided_at;

        let peers = self.network.peers();
        let connected_peers = peers
            .iter()
            .filter(|peer| peer.is_connected)
            .filter_map(|peer| {
                let status = peer.status.as_ref()?;
                Some(ConnectedPeer {
                    key: peer.key,
                    head_height: status.height,
                    epoch: status.epoch,
                    highest_sealed_epoch: status.sealed_epoch,
                    is_unfit_to_vote: status.is_unfit_to_vote,
                })
            });
        let closed_connections = peers
            .iter()
            .filter_map(|peer| Some((peer.key, peer.closed_by_peer_at?.elapsed())));

        LocalView {
            stored_promises: self.promises_to_registry.get(),
            last_obeyed_authority: mandate,
            chain_authority_generation: head.highest_authority_generation,
            head: SealStatementHead {
                height: head.height(),
                hash: Hash(head.hash.0),
                certificate: head.certificate.clone(),
                epoch_of_next_block: head.next_block_validators.epoch(),
            },
            next_block_validators: Arc::clone(&head.next_block_validators),
            recent_validator_sets: self.chain.validator_sets(),
            newest_recovery_record: self.chain.recovery().newest_record(),
            staged_draft: staged.as_ref().map(|staged| StagedRecoveryDraft {
                ballot: staged.ballot,
                draft: Box::new(EpochRecord::clone(&staged.draft)),
            }),
            staged_adopted_block: staged
                .and_then(|staged| Some(staged.adopted_block.clone()?.into())),
            volume_unfit_reason: self.volume_unfit_reason.clone(),
            has_data_dir_vanished: self.data_dir.has_vanished(),
            // On a read error, use the defaults. If the store is failing, other code ends the
            // process.
            forks: self.chain.forks().unwrap_or_default(),
            params: self.chain.params().unwrap_or_default(),
            is_admin_replacement_forbidden: self.chain.has_fixed_administrators(),
            connected_peers: connected_peers.collect(),
            time_since_close_by_peer: closed_connections.collect(),
            head_timestamp: head.header.timestamp,
            wall_clock_unix_seconds: unix_now_s(),
            uptime: elapsed_since(self.started_at),
            time_since_last_decision: last_decided_at.map(|at| at.elapsed()),
        }
    }

    /// Performs one effect of the agent. A long effect is spawned as a task, whose result reaches
    /// the agent through [`Self::on_agent_task_finished`].
    pub(super) fn perform_agent_effect(&mut self, effect: AgentEffect) -> Result<(), EngineError> {
        match effect {
            AgentEffect::PersistPromises(promises) => {
                self.promises_to_registry
                    .persist(&self.data_dir, promises)?;
            }

            AgentEffect::AnswerDirective { ticket, answer } => {
                if let Some(AgentCaller::Directive(reply)) = self.agent_callers.remove(&ticket)
                    && reply.send(*answer).is_err()
                {
                    tracing::debug!("nobody waits for the result of a directive");
                }
            }
            AgentEffect::ReportJudgement { ticket, judgement } => {
                if let Some(AgentCaller::Gossip(token)) = self.agent_callers.remove(&ticket) {
                    match judgement {
                        GossipJudgement::Accept => self.network.accept(token),
                        GossipJudgement::Ignore => self.network.ignore(token),
                        GossipJudgement::Reject => self.network.reject(token),
                    }
                }
            }

            AgentEffect::StageDraft {
                task_id,
                ballot,
                draft,
                adopted_block,
                time_left,
            } => {
                let block = adopted_block.map(Bytes::from);
                let task = tasks::stage(self.worker_jobs.clone(), task_id, ballot, draft, block);
                self.agent_tasks
                    .spawn(tasks::run_with_timeout(time_left, task_id, task));
            }
            AgentEffect::ActivateRecord {
                task_id,
                record,
                adopted_block,
                time_left,
            } => {
                let block = adopted_block.map(Bytes::from);
                let task = tasks::activate(self.worker_jobs.clone(), task_id, record, block);
                self.agent_tasks
                    .spawn(tasks::run_with_timeout(time_left, task_id, task));
            }
            AgentEffect::FetchBlock {
                task_id,
                block_hash,
                peers_with_block: holders,
                time_left,
            } => {
                let task = tasks::fetch(self.network.clone(), task_id, block_hash, holders);
                self.agent_tasks
                    .spawn(tasks::run_with_timeout(time_left, task_id, task));
            }

            AgentEffect::GossipRecord(record) => {
                // Add a random number to the message, or gossip would drop a resent record as a
                // duplicate.
                let copy = u64::from_le_bytes(random_bytes());
                let outcome = self.network.publish_record(encode_message(copy, &record));
                if let Err(error) = outcome {
                    tracing::warn!(%error, "cannot send a record; will retry");
                }
            }
            AgentEffect::ReportAuthorityFault { authority, .. } => {
                self.record_equivocator(authority);
            }
        }
        Ok(())
    }

    /// Records that this node's chain contradicts the authority, and returns the error that ends
    /// the engine. The volume keeps its data for investigation, and never votes again.
    pub(super) fn record_conflict(&mut self, conflict: ChainConflict) -> EngineError {
        let fatal_error = EngineError::Conflict(conflict);
        let detail = fatal_error.to_string();
        tracing::error!("{detail}");

        self.volume_unfit_reason = Some(UnfitToVoteReason::Conflict {
            detail: detail.clone(),
        });
        self.publish_round_status();

        // Write the conflict to disk, so that the node still refuses to vote after a restart.
        if let Err(error) = self
            .data_dir
            .write_record(CONFLICT_RECORD, detail.as_bytes())
        {
            tracing::error!(%error, "cannot record the conflict in the data directory");
        }
        fatal_error
    }

    /// Returns the block with this hash if this node is locked on it or has staged it.
    pub(super) fn locked_block(&self, hash: Hash) -> Option<Bytes> {
        let block = self
            .validator
            .locked_or_staged_block(&self.local_view(), hash);
        block.map(Bytes::from)
    }

    /// Updates the highest seal of each validator, from the staged draft and the newest recovery
    /// record. The status exchange reports each seal back to its author, whose log may lack it.
    pub(super) fn publish_seals(&self) {
        let staged = self.chain.recovery().staged();
        let newest_record = self.chain.recovery().newest_record();

        let draft_handover = staged
            .iter()
            .filter_map(|staged| staged.draft.lost_epoch_handover.as_deref());
        let record_handover = newest_record
            .iter()
            .filter_map(|signed| signed.record.lost_epoch_handover.as_deref());
        let highest_seals = highest_seals_in(draft_handover.chain(record_handover));

        let encoded_seals = highest_seals.into_iter().map(|(author, note)| {
            let bytes = borsh::to_vec(&note).expect("writing to a Vec does not fail");
            (author, Bytes::from(bytes))
        });
        self.update_status_facts(|facts| facts.encoded_seal_notes = encoded_seals.collect());
    }
}
