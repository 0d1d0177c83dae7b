//! The runner's side of the agent: provides its inputs, and performs its effects.

use std::sync::Arc;

use alloy_primitives::Bytes;
use axolotl_common::{
    Hash, PublicKey,
    crypto::random_bytes,
    membership::EpochRecord,
    registry_api::{Directive, StagedDraft},
};
use axolotl_consensus::{
    Input, StatedHead,
    agent::{
        AgentEffect, AgentEvent, AgentInput, ConnectedPeer, DirectiveAnswer, DirectiveSuccess,
        GossipJudgement, LocalView, ReplyTicket, Unfitness, highest_seals_in,
    },
};
use axolotl_network::MessageToken;
use axolotl_storage::data_dir::CONFLICT_RECORD;
use tokio::sync::oneshot;

use super::Runner;
use crate::engine::{
    ChainConflict, EngineError, Introduction, WaitingChange,
    record_gossip::{decode_message, encode_message, is_of_newer_release},
    since, tasks,
};

/// The channel for an answer.
pub(super) type Reply = oneshot::Sender<DirectiveAnswer>;

/// A caller that waits for the agent.
pub(super) enum Waiting {
    /// The registry, for the result of a directive.
    Directive(Reply),
    /// Gossip, for the validation result of a record.
    Gossip(MessageToken),
}

impl Runner {
    /// Passes a notice to the agent, and performs its effects.
    pub(super) async fn notice(&mut self, notice: AgentEvent) -> Result<(), EngineError> {
        let situation = self.situation();
        let input = AgentInput {
            node_view: situation,
            event: notice,
        };
        self.input(Input::Agent(Box::new(input))).await?;
        let pending = self
            .validator
            .newest_pending_record()
            .map(|signed| signed.record.number);
        let changes = self.validator.pending_changes(since(self.start));
        let changes = changes.into_iter();
        let changes = changes.map(|(signed, fault)| WaitingChange { signed, fault });
        let changes: Vec<WaitingChange> = changes.collect();
        self.status.send_if_modified(|status| {
            let changed = status.pending != pending;
            (status.pending, status.changes) = (pending, changes);
            changed
        });
        self.check_work().await
    }

    /// Handles a directive of the registry.
    pub(super) async fn on_directive(
        &mut self,
        order: Directive,
        reply: Reply,
    ) -> Result<(), EngineError> {
        let reply = self.wait(Waiting::Directive(reply));
        let directive = Box::new(order);
        self.notice(AgentEvent::Directive {
            directive,
            ticket: reply,
        })
        .await
    }

    /// Accepts or refuses a registry before consensus has started. The answer reports nothing about a recovery, because this node's seals
    /// are not replayed yet: the registry does not count it as met, and asks again.
    pub(super) fn meet_before_replay(
        &mut self,
        introduction: Introduction,
    ) -> Result<(), EngineError> {
        let Introduction {
            starts,
            take_over,
            reply,
        } = introduction;
        let before = self.promises.get();
        let met = self.validator.agent_config().promises_after_meeting(
            &self.situation(),
            &starts,
            take_over,
        );
        if let Ok(promises) = met
            && promises != before
        {
            self.promises.keep(&self.data, promises)?;
        }
        let answer = DirectiveAnswer {
            outcome: met
                .map(|_| DirectiveSuccess::RegistryAccepted)
                .map_err(Into::into),
            recovery: None,
        };
        if reply.send(answer).is_err() {
            tracing::debug!("nobody waits for the result of a directive");
        }
        Ok(())
    }

    /// Handles a record that a peer gossiped.
    pub(super) async fn on_record_gossip(
        &mut self,
        from: PublicKey,
        bytes: &[u8],
        token: MessageToken,
    ) -> Result<(), EngineError> {
        let Some(record) = decode_message(bytes) else {
            if is_of_newer_release(bytes) {
                tracing::debug!(%from, "a gossiped record is of a newer release");
                self.network.ignore(token);
                return Ok(());
            }
            tracing::debug!(%from, "a gossiped record does not decode");
            self.network.reject(token);
            return Ok(());
        };
        let (record, token) = (Box::new(record), self.wait(Waiting::Gossip(token)));
        let notice = AgentEvent::RecordGossiped {
            from,
            record,
            ticket: token,
        };
        self.notice(notice).await
    }

    /// Handles the end of a task of the agent.
    pub(super) async fn on_task(&mut self, notice: AgentEvent) -> Result<(), EngineError> {
        self.note_seals();
        self.notice(notice).await
    }

    /// Registers a caller. Each is answered by an effect, at once or after the one running task, so
    /// few callers wait.
    fn wait(&mut self, who: Waiting) -> ReplyTicket {
        self.tickets += 1;
        let ticket = ReplyTicket(self.tickets);
        self.waiting.insert(ticket, who);
        ticket
    }

    fn situation(&self) -> LocalView {
        let (head, staged) = (self.chain.head(), self.chain.recovery().staged());
        let mandate = *self.mandate.borrow();
        let decided = self.status.borrow().last_decided;
        let known = self.network.peers();
        let peers = known.iter().filter_map(|peer| {
            let status = peer.status.as_ref().filter(|_| peer.connected)?;
            Some(ConnectedPeer {
                key: peer.key,
                height: status.height,
                epoch: status.epoch,
                sealed_epoch: status.sealed,
                is_unfit: status.unfit,
            })
        });
        let closed = known.iter();
        let closed = closed.filter_map(|peer| Some((peer.key, peer.closed_at?.elapsed())));
        LocalView {
            stored_promises: self.promises.get(),
            mandate,
            highest_generation_in_chain: head.generation,
            head: StatedHead {
                height: head.height(),
                hash: Hash(head.hash.0),
                certificate: head.certificate.clone(),
                governing_epoch: head.validators.epoch(),
            },
            validators: Arc::clone(&head.validators),
            validator_sets: self.chain.sets(),
            newest_recovery_record: self.chain.recovery().newest_record(),
            staged_draft: staged.as_ref().map(|staged| StagedDraft {
                ballot: staged.ballot,
                draft: Box::new(EpochRecord::clone(&staged.draft)),
            }),
            staged_block: staged.and_then(|staged| Some(staged.block.clone()?.into())),
            volume_unfitness: self.unfit.clone(),
            is_data_lost: self.data.has_vanished(),
            // A store that fails ends the process elsewhere.
            forks: self.chain.forks().unwrap_or_default(),
            params: self.chain.params().unwrap_or_default(),
            has_fixed_administrators: self.chain.has_fixed_administrators(),
            connected_peers: peers.collect(),
            closed_connections: closed.collect(),
            uptime: since(self.start),
            time_since_last_decision: decided.map(|at| at.elapsed()),
        }
    }

    pub(super) fn perform_agent(&mut self, effect: AgentEffect) -> Result<(), EngineError> {
        match effect {
            AgentEffect::PersistPromises(promises) => {
                self.promises.keep(&self.data, promises)?;
            }
            AgentEffect::AnswerDirective {
                ticket: reply,
                answer,
            } => {
                if let Some(Waiting::Directive(reply)) = self.waiting.remove(&reply)
                    && reply.send(*answer).is_err()
                {
                    tracing::debug!("nobody waits for the result of a directive");
                }
            }
            AgentEffect::ReportJudgement {
                ticket: token,
                judgement,
            } => {
                if let Some(Waiting::Gossip(token)) = self.waiting.remove(&token) {
                    match judgement {
                        GossipJudgement::Accept => self.network.accept(token),
                        GossipJudgement::Ignore => self.network.ignore(token),
                        GossipJudgement::Reject => self.network.reject(token),
                    }
                }
            }
            AgentEffect::StageDraft {
                task_id: task,
                ballot,
                draft,
                adopted_block: block,
                time_left: within,
            } => {
                let block = block.map(Bytes::from);
                let work = tasks::stage(self.jobs.clone(), task, (ballot, draft), block);
                self.tasks.spawn(tasks::within(within, task, work));
            }
            AgentEffect::ActivateRecord {
                task_id: task,
                record,
                adopted_block: block,
                time_left: within,
            } => {
                let work = tasks::activate(self.jobs.clone(), task, record, block.map(Bytes::from));
                self.tasks.spawn(tasks::within(within, task, work));
            }
            AgentEffect::FetchBlock {
                task_id: task,
                block_hash: block,
                holders,
                time_left: within,
            } => {
                let work = tasks::fetch(self.network.clone(), task, block, holders);
                self.tasks.spawn(tasks::within(within, task, work));
            }
            AgentEffect::GossipRecord(record) => {
                let copy = u64::from_le_bytes(random_bytes());
                let sent = self.network.publish_record(encode_message(copy, &record));
                if let Err(error) = sent {
                    tracing::warn!(%error, "cannot send a record; will retry");
                }
            }
            AgentEffect::ReportAuthorityFault { authority, .. } => {
                self.note_misbehaviour(authority)
            }
        }
        Ok(())
    }

    /// Handles a contradiction between this node's chain and a record of the authority: the volume is
    /// kept unchanged for investigation, and votes no more.
    pub(super) fn conflict(&mut self, why: ChainConflict) -> EngineError {
        let conflict = EngineError::Conflict(why);
        let why = conflict.to_string();
        tracing::error!("{why}");
        self.unfit = Some(Unfitness::Conflict {
            detail: why.clone(),
        });
        self.note_round();
        if let Err(error) = self.data.write_record(CONFLICT_RECORD, why.as_bytes()) {
            tracing::error!(%error, "cannot record the conflict in the data directory");
        }
        conflict
    }

    /// Returns the block with this hash if this node is locked on it or has staged it.
    pub(super) fn locked_block(&self, hash: Hash) -> Option<Bytes> {
        let block = self
            .validator
            .locked_or_staged_block(&self.situation(), hash);
        block.map(Bytes::from)
    }

    /// Updates the seals that the status exchange reports to each validator.
    pub(super) fn note_seals(&self) {
        let (staged, newest) = (
            self.chain.recovery().staged(),
            self.chain.recovery().newest_record(),
        );
        let drafts = staged.iter().filter_map(|s| s.draft.handover.as_deref());
        let records = newest.iter().filter_map(|r| r.record.handover.as_deref());
        let seals = highest_seals_in(drafts.chain(records)).into_iter();
        let encode = |note| borsh::to_vec(&note).expect("writing to a Vec does not fail");
        let seals = seals.map(|(author, note)| (author, Bytes::from(encode(note))));
        self.facts(|facts| facts.seals = seals.collect());
    }
}
