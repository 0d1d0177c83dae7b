//! Inputs and effects of a node's agent: the product's decisions, on the trivial ledger.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axolotl_common::{
    EpochRecord, FinalityProof, Hash, PublicKey, SignedRecord,
    membership::RecordKind,
    recovery::{
        Ballot, RecordRejection, RecordValidationError, SignedSealNote, validate_draft,
        validate_record,
    },
    registry_api::{self, Directive, RecoveryAnswer, StagedRecoveryDraft},
};
use axolotl_consensus::{
    Input, SealStatementHead,
    agent::{
        ActivationOutcome, AgentEffect, AgentEvent, AgentInput, ConnectedPeer, DirectiveAnswer,
        DirectiveSuccess, LocalView, ReplyTicket, highest_seals_in,
    },
};
use bytes::Bytes;
use rand::RngExt;

use super::{Event, World};
use crate::sim::{
    disk::Staged,
    execution::Execution,
    faults::Fault,
    invariants::Violation,
    ledger::{authority, chain_ref, key, member},
    losses::LossFault,
    net::Micros,
    node::Reply,
};

/// Delay after a worker has stored a block, before its next action.
const WORKER_PAUSE: Micros = 1_000;
/// Number of a key that belongs to no node.
const STRANGER: usize = 60;

/// Result for a draft or a record; `None` when the power was lost meanwhile.
type Taken<T> = Option<Result<T, RecordRejection>>;

fn misplaced(error: RecordValidationError<Infallible>) -> RecordRejection {
    match error {
        RecordValidationError::Rejected(why) => why,
        RecordValidationError::Storage(never) => match never {},
    }
}

impl World {
    /// Gives the agent an event.
    pub(super) fn notice(&mut self, node: usize, notice: AgentEvent) -> Result<(), Violation> {
        self.redial(node);
        let Some(situation) = self.situation(node) else {
            return Ok(());
        };
        let offered = |world: &Self| {
            let running = world.nodes[node].running.as_ref();
            let now = world.clock(node);
            running
                .and_then(|running| Some(running.validator.record_to_propose(now)?.record.number))
        };
        let before = offered(self);
        let input = AgentInput {
            node_view: situation,
            event: notice,
        };
        self.step(node, Input::Agent(Box::new(input)))?;
        if offered(self) != before {
            self.tell_work(node)?;
        }
        Ok(())
    }

    pub(super) fn situation(&self, node: usize) -> Option<LocalView> {
        let running = self.nodes[node].running.as_ref()?;
        let disk = &self.nodes[node].disk;
        let (chain, staged) = (&disk.chain, disk.staged.as_ref());
        let last = chain.last();
        let since = |at: Micros| {
            Duration::from_micros(self.now.saturating_sub(at)).mul_f64(self.nodes[node].drift)
        };
        let closed = running.closed.iter();
        let closed = closed.map(|(peer, at)| (key(*peer).public(), since(*at)));
        Some(LocalView {
            stored_promises: disk.promises,
            last_obeyed_authority: disk.mandate,
            chain_authority_generation: chain
                .set
                .charter()
                .map_or(0, |charter| charter.generation()),
            recent_validator_sets: Arc::clone(&chain.sets),
            is_admin_replacement_forbidden: false,
            head: SealStatementHead {
                height: chain.height(),
                hash: chain.head(),
                certificate: last.and_then(|stored| stored.proof.certificate().cloned()),
                epoch_of_next_block: chain.set.epoch(),
            },
            next_block_validators: Arc::clone(&chain.set),
            newest_recovery_record: chain.newest.clone(),
            staged_draft: staged.map(|staged| StagedRecoveryDraft {
                ballot: staged.ballot,
                draft: Box::new(staged.draft.clone()),
            }),
            staged_adopted_block: staged.and_then(|staged| staged.block.clone()),
            volume_unfit_reason: None,
            has_data_dir_vanished: self.machine.vanished.contains_key(&node),
            forks: chain.forks,
            params: chain.params,
            connected_peers: self.peers(node),
            time_since_close_by_peer: closed.collect(),
            head_timestamp: chain.timestamp(),
            wall_clock_unix_seconds: self.nodes[node].wall_clock,
            uptime: since(running.since),
            time_since_last_decision: running.decided.map(since),
        })
    }

    pub(super) fn peers(&self, node: usize) -> Vec<ConnectedPeer> {
        let others = self.nodes.iter().filter(|other| other.number != node);
        let joined = others.filter(|other| self.net.joins(node, other.number));
        let seen = joined.filter_map(|other| {
            let driver = other.running.as_ref()?.validator.driver();
            Some(ConnectedPeer {
                key: other.key.public(),
                head_height: other.disk.chain.height(),
                epoch: other.disk.chain.set.epoch(),
                highest_sealed_epoch: driver.sealed_epoch(),
                is_unfit_to_vote: other.is_unfit(),
            })
        });
        seen.collect()
    }

    pub(super) fn perform_agent(
        &mut self,
        node: usize,
        effect: AgentEffect,
    ) -> Result<(), Violation> {
        let boot = self.nodes[node].boot;
        match effect {
            AgentEffect::PersistPromises(promises) => self.nodes[node].disk.promises = promises,
            AgentEffect::AnswerDirective {
                ticket: reply,
                answer,
            } => self.answer(node, reply, *answer)?,
            AgentEffect::ReportJudgement { .. } => {}
            effect @ (AgentEffect::StageDraft { .. } | AgentEffect::ActivateRecord { .. }) => {
                let effect = Box::new(effect);
                self.after(0, Event::Work { node, boot, effect });
            }
            AgentEffect::FetchBlock {
                task_id: task,
                block_hash: block,
                time_left: within,
                ..
            } => {
                if let Some(running) = self.nodes[node].running.as_mut() {
                    running.fetching = Some((task, block));
                }
                for other in (0..self.nodes.len()).filter(|other| *other != node) {
                    self.send_own(node, other, |from, to| Event::BlockWanted {
                        from,
                        to,
                        block,
                    });
                }
                let within = Micros::try_from(within.as_micros()).unwrap();
                self.after(within, Event::TaskLate { node, boot, task });
            }
            AgentEffect::GossipRecord(record) => {
                for other in (0..self.nodes.len()).filter(|other| *other != node) {
                    let record = Box::new((*record).clone());
                    self.send_own(node, other, |from, to| Event::Record { from, to, record });
                }
                if self.setup.confused && record.record.kind == RecordKind::Recovery {
                    self.confuse(&record);
                }
            }
            AgentEffect::ReportAuthorityFault {
                record_epoch: epoch,
                fault,
                ..
            } => {
                self.log(format_args!("{node}: epoch {epoch}: {}", fault.code()));
                self.count(format!("authority: {}", fault.code()));
            }
        }
        Ok(())
    }

    fn answer(
        &mut self,
        node: usize,
        reply: ReplyTicket,
        mut answer: DirectiveAnswer,
    ) -> Result<(), Violation> {
        if let Err(why) = &answer.outcome {
            self.log(format_args!("{node} refuses: {why}"));
            self.count(format!("refused: {}", why.code()));
        }
        if answer.outcome == Ok(DirectiveSuccess::ShuttingDown) {
            self.after(0, Event::Fault(Fault::Loss(LossFault::Lose(vec![node]))));
        }
        if let (None, Some(said)) = (Reply::of(reply), &answer.recovery_answer) {
            self.splitter.hear(said);
        }
        let (Some(to), Some(said)) = (Reply::of(reply), answer.recovery_answer.as_mut()) else {
            return Ok(());
        };
        if let (Ok(DirectiveSuccess::RegistryAccepted), Some(start)) =
            (&answer.outcome, said.newest_registry_start)
        {
            self.met.entry(start).or_default().insert(node);
        }
        self.lie(node, said);
        self.check_promises(node, said)?;
        let is_lost = self.net.loss > 0.0 && self.rng.random_bool(self.net.loss);
        if !is_lost && !self.net.unheard.contains(&(to.slot, node)) {
            let event = Event::Answer {
                to,
                node,
                answer: answer.recovery_answer.unwrap_or_default(),
                refusal: answer
                    .outcome
                    .err()
                    .map(|why| registry_api::Notice::new(why.code(), why)),
            };
            let delay = self.rng.random_range(500..20_000);
            self.after(delay, event);
        }
        Ok(())
    }

    /// Applies the lie of a survivor to its statement.
    fn lie(&mut self, node: usize, said: &mut RecoveryAnswer) {
        let lie = self.setup.loss.as_ref().and_then(|loss| loss.lie);
        let Some((_, lie)) = lie.filter(|(liar, _)| *liar == node) else {
            return;
        };
        if let Some(survey) = said.seal_preview.as_deref_mut() {
            lie.tell(&mut survey.statement);
            let sets = &self.nodes[node].disk.chain.sets;
            let refused = survey.statement.check(&chain_ref(), sets).err();
            self.count(match refused {
                Some(_) => format!("lie that is seen: {lie:?}"),
                None => format!("lie that is not seen: {lie:?}"),
            });
        }
        if let Some(signed) = said.seal_statement.as_deref_mut() {
            let mut statement = signed.statement.clone();
            lie.tell(&mut statement);
            *signed = statement.sign(&chain_ref(), &self.nodes[node].key);
        }
    }

    /// Checks that a node never promises or acknowledges anything under a ballot below one that it has answered, and
    /// acknowledges only what is on its disk.
    fn check_promises(&mut self, node: usize, said: &RecoveryAnswer) -> Result<(), Violation> {
        if self.nodes[node].has_forgotten() {
            return Ok(());
        }
        let stated = said
            .seal_statement
            .as_ref()
            .map(|signed| signed.statement.ballot);
        let staged = said.draft_acknowledgement.as_ref().map(|done| done.ballot);
        for ballot in stated.into_iter().chain(staged) {
            let highest = *self.answered.entry(node).or_insert(ballot);
            if ballot < highest {
                let what = format!("node {node} answers ballot {ballot} after {highest}");
                self.broken("ballots", what)?;
            }
            self.answered.insert(node, ballot.max(highest));
        }
        let on_disk = self.nodes[node]
            .disk
            .staged
            .as_ref()
            .map(|staged| staged.ballot);
        if staged.is_some() && staged != on_disk {
            let what = format!("node {node} acknowledges {staged:?}, on its disk is {on_disk:?}");
            self.broken("staging", what)?;
        }
        Ok(())
    }

    /// Performs an effect of the agent on the node's worker.
    pub(super) fn work(&mut self, node: usize, effect: AgentEffect) -> Result<(), Violation> {
        let boot = self.nodes[node].boot;
        let running = self.nodes[node].running.as_ref();
        if running.is_some_and(|running| running.storing) {
            let effect = Box::new(effect);
            self.after(WORKER_PAUSE, Event::Work { node, boot, effect });
            return Ok(());
        }
        let notice = match effect {
            AgentEffect::StageDraft {
                task_id: task,
                ballot,
                draft,
                adopted_block: block,
                ..
            } => {
                let staged = self.stage(node, ballot, &draft, block.as_ref());
                staged.map(|outcome| AgentEvent::StagingFinished {
                    task_id: task,
                    outcome,
                })
            }
            AgentEffect::ActivateRecord {
                task_id: task,
                record,
                adopted_block: block,
                ..
            } => {
                let activated = self.activate(node, &record, block.as_ref())?;
                if let Some(Ok(ActivationOutcome::NewlyInForce)) = activated {
                    self.begin(node)?;
                }
                activated.map(|outcome| AgentEvent::ActivationFinished {
                    task_id: task,
                    outcome,
                })
            }
            _ => None,
        };
        notice.map_or(Ok(()), |notice| self.notice(node, notice))
    }

    pub(super) fn give_block(&mut self, from: usize, to: usize, block: Hash) {
        let Some(situation) = self.situation(to) else {
            return;
        };
        let running = self.nodes[to].running.as_ref();
        let held = running.and_then(|r| r.validator.locked_or_staged_block(&situation, block));
        if let Some(bytes) = held {
            self.send_own(to, from, |_, to| Event::BlockGiven { to, block, bytes });
        }
    }

    pub(super) fn block_given(
        &mut self,
        node: usize,
        hash: Hash,
        block: Bytes,
    ) -> Result<(), Violation> {
        let running = self.nodes[node].running.as_mut();
        let fetching = running.and_then(|running| running.fetching.take_if(|f| f.1 == hash));
        match fetching {
            Some((task, _)) => self.notice(
                node,
                AgentEvent::BlockFetched {
                    task_id: task,
                    block,
                },
            ),
            None => Ok(()),
        }
    }

    /// Stores a draft and the block that it adopts, durably.
    fn stage(
        &mut self,
        node: usize,
        ballot: Ballot,
        draft: &EpochRecord,
        block: Option<&Bytes>,
    ) -> Taken<()> {
        let disk = &self.nodes[node].disk;
        let ballots = (ballot, disk.staged.as_ref().map(|staged| staged.ballot));
        let execution = Execution {
            chain: &disk.chain,
            judged: &self.judged,
        };
        let placed = disk.chain.with_view(|view| {
            validate_draft(view, ballots, draft, block.map(|b| &b[..]), &execution)
        });
        let placed = match placed.map_err(misplaced) {
            Ok(placed) => placed,
            Err(why) => return Some(Err(why)),
        };
        if !self.survives(node) {
            return None;
        }
        self.nodes[node].disk.staged = Some(Staged {
            ballot,
            draft: draft.clone(),
            block: placed.executed_adopted_block,
        });
        self.log(format_args!("{node} has staged epoch {}", draft.number));
        self.survives(node).then_some(Ok(()))
    }

    /// Puts a record into force.
    pub(super) fn activate(
        &mut self,
        node: usize,
        signed: &SignedRecord,
        given: Option<&Bytes>,
    ) -> Result<Taken<ActivationOutcome>, Violation> {
        let record = &signed.record;
        let disk = &self.nodes[node].disk;
        let staged = disk.staged.as_ref().and_then(|staged| {
            let same = staged.draft.lost_epoch_handover.as_ref()?.base_block_hash
                == record.lost_epoch_handover.as_ref()?.base_block_hash;
            staged.block.as_ref().filter(|_| same)
        });
        let block = given.or(staged).map(|block| &block[..]);
        let execution = Execution {
            chain: &disk.chain,
            judged: &self.judged,
        };
        let placed = disk
            .chain
            .with_view(|view| validate_record(view, signed, block, &execution));
        let placed = match placed.map_err(misplaced) {
            Ok(Some(placed)) => placed,
            Ok(None) => return Ok(Some(Ok(ActivationOutcome::AlreadyInForce))),
            Err(why) => return self.note_conflict(node, why),
        };
        if !self.survives(node) {
            return Ok(None);
        }
        match placed.executed_adopted_block {
            Some(block) => {
                self.count("adopted block in force");
                self.store(node, block, FinalityProof::Record(Box::new(signed.clone())))?;
            }
            None => self.nodes[node].disk.chain.enter(signed),
        }
        self.log(format_args!("{node}: epoch {} is in force", record.number));
        if !self.survives(node) {
            return Ok(None);
        }
        self.nodes[node].disk.staged = None;
        Ok(Some(Ok(ActivationOutcome::NewlyInForce)))
    }

    /// Stops a node permanently whose state contradicts a record of the authority. That may happen only after an
    /// operator accepted a loss, or where a volume lost something.
    fn note_conflict(
        &mut self,
        node: usize,
        why: RecordRejection,
    ) -> Result<Taken<ActivationOutcome>, Violation> {
        let RecordRejection::Conflict(what) = &why else {
            return Ok(Some(Err(why)));
        };
        let forced = self.setup.loss.as_ref().is_some_and(|loss| loss.forced);
        if !forced && !self.nodes[node].has_forgotten() {
            return Err(Violation {
                invariant: "agreement",
                what: format!("node {node} against a record: {what}"),
            });
        }
        self.count("conflict after force");
        self.nodes[node].disk.conflict = true;
        self.crash(node);
        Ok(None)
    }

    /// Wakes the agent to send records again.
    pub(super) fn wake(&mut self, node: usize) -> Result<(), Violation> {
        self.notice(node, AgentEvent::Wake)?;
        let now = self.clock(node);
        let Some(running) = self.nodes[node].running.as_ref() else {
            return Ok(());
        };
        let pause = match running.unreplayed {
            Some(_) => Duration::from_millis(100),
            None => running.validator.wakes_at().saturating_sub(now),
        };
        let pause = pause.div_f64(self.nodes[node].drift);
        let pause = Micros::try_from(pause.as_micros()).unwrap() + 1;
        let boot = self.nodes[node].boot;
        self.after(pause, Event::Wake { node, boot });
        Ok(())
    }

    /// Returns a validator's own signed statement that it is sealed, as this node holds it in a draft or a record.
    pub(super) fn seal_held(&self, holder: usize, author: &PublicKey) -> Option<SignedSealNote> {
        let disk = &self.nodes[holder].disk;
        let staged = disk.staged.iter().map(|staged| &staged.draft);
        let newest = disk.chain.newest.iter().map(|signed| &signed.record);
        let records = staged.chain(newest);
        let seals =
            highest_seals_in(records.filter_map(|record| record.lost_epoch_handover.as_deref()));
        seals.get(author).copied()
    }

    /// Signs records with the authority's key that no registry would sign, next to a valid record: every node
    /// receives them as directives.
    fn confuse(&mut self, good: &SignedRecord) {
        let wrong: [fn(&mut EpochRecord); 4] = [
            |record| record.kind = RecordKind::Planned,
            |record| record.expiry_height = Some(record.starts_after_height.next()),
            |record| {
                let stranger = key(STRANGER).public();
                if let Some(last) = record.members.last_mut() {
                    (last.public_key, last.volume_id) = (stranger, member(STRANGER).volume_id);
                }
            },
            |record| record.members.rotate_left(1),
        ];
        let wrong = wrong.map(|change| {
            let mut record = good.record.clone();
            change(&mut record);
            let mut record = record.sign(&chain_ref(), &authority());
            record
                .draft_acknowledgements
                .clone_from(&good.draft_acknowledgements);
            record
        });
        for node in 0..self.nodes.len() {
            for record in wrong.clone() {
                let delay = self.rng.random_range(500..20_000);
                self.direct(node, delay, Directive::EpochRecord { record });
            }
        }
    }

    /// Gives a node a directive that the authority's key signed and no registry sent.
    pub(super) fn direct(&mut self, node: usize, delay: Micros, order: Directive) {
        let (from, boot) = (Reply::NOBODY, self.nodes[node].boot);
        self.after(
            delay,
            Event::Directive {
                from,
                node,
                boot,
                order,
            },
        );
    }
}
