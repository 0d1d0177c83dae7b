//! Performs the validator's effects, and updates what this node reports to peers about votes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{
    EquivocationEvidence, PublicKey, crypto::random_bytes, membership::MAX_MEMBERS,
};
use axolotl_consensus::{Effect, LastReceivedVote, LogEntry, LogRecord, Message, message::Payload};
use axolotl_ledger::block::encode_record;

use super::EngineRunner;
use crate::engine::{
    EngineError, PeerStatusData, VoteArrival,
    disk::persist_amnesia,
    elapsed_since, previews,
    status_facts::encode_vote,
    worker::{BlockCheckTimeLimit, WorkerJob},
};

impl EngineRunner {
    /// Queues a job for the worker, and cancels any preview that would needlessly delay the job.
    pub(super) async fn submit_job(&mut self, job: WorkerJob) -> Result<(), EngineError> {
        let may_preview_continue = match &job {
            WorkerJob::Preview { .. } => true,
            WorkerJob::Check { height, bytes, .. } => {
                let transactions = previews::transactions_of(bytes).unwrap_or_default();
                self.preview_scheduler.yield_to_check(*height, transactions)
            }
            _ => {
                self.preview_scheduler.yield_to_other_job();
                false
            }
        };
        if !may_preview_continue {
            self.cancel_preview();
        }

        self.worker_jobs
            .send(job)
            .await
            .map_err(|_| EngineError::WorkerEnded)
    }

    /// Performs effects strictly in order, and then updates the status. Stops at the first error,
    /// so that no message is sent after a failed write.
    pub(super) async fn perform(&mut self, effects: Vec<Effect>) -> Result<(), EngineError> {
        let mut has_appended = false;

        for effect in effects {
            match effect {
                Effect::Append(record) => {
                    has_appended = true;
                    self.append_to_log(&record)?;
                }
                Effect::Flush => self.consensus_log.sync()?,
                Effect::Broadcast(message) => self.broadcast(&message),
                Effect::Heartbeat(signed) => {
                    if let Err(error) = self.network.publish_heartbeat(signed.encode()) {
                        tracing::debug!(%error, "a heartbeat was not sent");
                    }
                }
                Effect::SetTimer { id, after } => {
                    self.timers.set(id, elapsed_since(self.started_at) + after);
                }
                Effect::CancelTimer(id) => self.timers.cancel(id),
                Effect::BuildBlock {
                    height,
                    round,
                    execution_time_budget: budget,
                    allows_heavy_transaction: allows_heavy,
                    record,
                    next_leader: successor,
                } => {
                    let record = record.as_deref().map(encode_record).map(Into::into);
                    let control = Arc::default();
                    self.requested_block_build = Some(((height, round), Arc::clone(&control)));
                    self.submit_job(WorkerJob::Build {
                        height,
                        round,
                        execution_time_budget: budget,
                        allows_heavy_transaction: allows_heavy,
                        planned_record: record,
                        next_leader: successor,
                        control,
                    })
                    .await?;
                }
                Effect::CancelBuild { height, round } => {
                    let cancelled_build = self
                        .requested_block_build
                        .take_if(|(built_for, _)| *built_for == (height, round));
                    if let Some((_, control)) = cancelled_build {
                        control.cancel();
                    }
                }
                Effect::CheckBlock {
                    height,
                    round,
                    block,
                    block_bytes: bytes,
                    time_limit,
                    ..
                } => {
                    let control = Arc::default();
                    self.requested_block_check = Some((block, Arc::clone(&control)));
                    let limit = BlockCheckTimeLimit {
                        control,
                        deadline: time_limit.map(|duration| Instant::now() + duration),
                    };
                    self.submit_job(WorkerJob::Check {
                        height,
                        round,
                        block,
                        bytes,
                        limit,
                    })
                    .await?;
                }
                Effect::LiftCheckLimit { block, .. } => {
                    if let Some((checked_block, control)) = &self.requested_block_check
                        && *checked_block == block
                    {
                        control.lift_limit();
                    }
                }
                Effect::CancelCheck { block, .. } => {
                    let cancelled_check = self
                        .requested_block_check
                        .take_if(|(checked_block, _)| *checked_block == block);
                    if let Some((_, control)) = cancelled_check {
                        control.cancel();
                    }
                }
                Effect::ProposalFault { proposer, fault } => {
                    tracing::warn!(
                        %proposer,
                        fault = fault.code(),
                        "a validator proposed a block that this node could not vote for"
                    );
                    let head = self.chain.head();
                    self.status.send_modify(|status| {
                        status.count_proposal_fault(proposer, fault, &head.next_block_validators);
                    });
                }
                Effect::Commit {
                    certificate,
                    block_bytes: bytes,
                } => {
                    self.submit_job(WorkerJob::Commit { certificate, bytes })
                        .await?;
                }
                Effect::StartSync {
                    peers_height: height_seen,
                } => {
                    self.highest_peer_height_seen.send_modify(|highest_seen| {
                        *highest_seen = height_seen.max(*highest_seen);
                    });
                }
                Effect::Misbehaviour(evidence) => self.report_equivocation(evidence),
                Effect::AskHighestVotes => {
                    tracing::info!("asking the other validators for this node's last vote");
                    // Update the status before asking. `Engine::deliver_highest_vote` may discard
                    // the peers' answers unless the status shows that this node is waiting for
                    // them.
                    self.publish_round_status();
                    self.network.ask_statuses();
                }
                Effect::Unfit { vote } => {
                    tracing::error!(
                        ?vote,
                        "this node signed a vote that is missing from its log: the log was rolled back, or its key is used \
                         twice. It follows the chain without voting; see `axolotl status`"
                    );
                }
                Effect::PersistAmnesia(amnesia) => persist_amnesia(&self.data_dir, amnesia)?,
                Effect::Sealed { epoch } => {
                    self.data_dir.note_commitments()?;
                    self.status
                        .send_modify(|status| status.highest_sealed_epoch = Some(epoch));
                    self.update_status_facts(|facts| facts.highest_sealed_epoch = Some(epoch));
                }
                Effect::SealLost { epoch } => {
                    tracing::error!(
                        %epoch,
                        "this node sealed an epoch, but the seal is missing from its log: the log was rolled back. It no \
                         longer votes up to that epoch, and does not count as a survivor of it"
                    );
                }
                Effect::Agent(effect) => self.perform_agent_effect(*effect)?,
                Effect::Fatal(error) => return Err(error.into()),
            }
        }

        // This node may be building its own copy of the leader's "heavy" block (a block for one
        // very slow transaction). Cancel that build once consensus no longer waits for the block.
        if !self.validator.driver().is_heavy_round()
            && let Some(control) = self.heavy_build_control.take()
        {
            control.cancel();
        }

        if has_appended {
            self.publish_highest_votes();
        }
        self.publish_vote_arrivals();
        self.publish_round_status();
        Ok(())
    }

    /// Appends a record to the consensus log, without syncing it to disk.
    fn append_to_log(&mut self, record: &LogRecord) -> Result<(), EngineError> {
        let bytes = record.encode();
        match record.entry {
            // The log prunes the records of old heights. A seal (this node's promise never to vote
            // in an epoch again) must outlive that pruning.
            LogEntry::Seal => {
                self.consensus_log
                    .append_pinned(record.epoch, record.height, &bytes)?;
            }
            _ => self
                .consensus_log
                .append(record.epoch, record.height, &bytes)?,
        }
        Ok(())
    }

    /// Logs the evidence against a validator, and adds it to the status.
    fn report_equivocation(&self, evidence: EquivocationEvidence) {
        let validator = *evidence.validator();
        self.record_equivocator(validator);
        tracing::error!(
            %validator,
            ?evidence,
            "a validator equivocates: {evidence}; the registry replaces it; without a registry, remove it from the \
             validator set"
        );

        // `equivocators` has a size limit. Store evidence only for validators in that set, so that
        // the evidence cannot grow without limit either.
        self.status.send_modify(|status| {
            if status.equivocators.contains(&validator) {
                status
                    .equivocation_evidence
                    .entry(validator)
                    .or_insert(evidence);
            }
        });
    }

    /// Sends a preview or a notice to the peers. A failure is only logged, because losing such a
    /// message merely costs time.
    pub(super) fn send_directly(&self, kind: &'static str, message: Vec<u8>) {
        if let Err(error) = self.network.publish_directly(message) {
            tracing::debug!(kind, %error, "a message was not sent");
        }
    }

    /// Sends a consensus message of this node. A failure is only logged, because consensus repeats
    /// its votes.
    fn broadcast(&mut self, message: &Message) {
        let bytes = message.encode();
        let outcome = if self.validator.driver().may_send_directly(message) {
            self.network.publish_directly(bytes)
        } else {
            self.network.publish_consensus(bytes)
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, height = %message.height(), "cannot send a consensus message");
        }

        self.relay_contradicted(message);
    }

    /// Relays the deferred messages that `message` disagrees with.
    pub(super) fn relay_contradicted(&mut self, message: &Message) {
        for deferred in self
            .deferred_relays
            .observe(self.validator.driver(), message)
        {
            self.relay(deferred);
        }
    }

    /// Relays a short message that arrived on the direct topic to every peer.
    pub(super) fn relay(&self, mut message: Message) {
        // Gossip drops bytes that it has seen before, so a proposer could suppress this relay by
        // publishing the same bytes on both gossip topics. A random `gossip_dedup_nonce` makes the bytes
        // unique. Votes are left unchanged: there are too many of them for every node to process a
        // separate copy from every relaying node.
        if matches!(message.payload, Payload::Proposal { .. }) {
            message.gossip_dedup_nonce = u64::from_le_bytes(random_bytes());
        }

        if let Err(error) = self.network.publish_consensus(message.encode()) {
            tracing::debug!(
                %error,
                height = %message.height(),
                "a consensus message was not relayed"
            );
        }
    }

    /// Adds a validator or the authority to the status as having equivocated.
    pub(super) fn record_equivocator(&self, key: PublicKey) {
        self.status.send_if_modified(|status| {
            let has_room = status.equivocators.len() < MAX_MEMBERS;
            has_room && status.equivocators.insert(key)
        });
    }

    /// Updates the highest vote of every validator, which the status exchange reports back to that
    /// validator for its amnesia check.
    fn publish_highest_votes(&self) {
        let head = self.chain.head();
        let driver = self.validator.driver();

        // Include the previous epoch's validators: a lagging one may still be voting on that
        // epoch's last block.
        let validator_sets =
            std::iter::once(&head.next_block_validators).chain(&head.ended_epoch_validators);
        let members = validator_sets.flat_map(|set| set.members());
        let highest_votes = members.filter_map(|member| {
            let vote = driver.highest_vote_of(&member.public_key)?;
            Some((member.public_key, encode_vote(vote)))
        });

        self.update_status_facts(|facts| facts.encoded_highest_votes = highest_votes.collect());
    }

    /// Updates the highest vote that the status exchange reports back to one validator. The vote
    /// may have come too late to be logged, but still shows the validator that its votes arrive.
    pub(super) fn publish_highest_vote_of(&self, validator: &PublicKey) {
        let Some(vote) = self.validator.driver().highest_vote_of(validator) else {
            return;
        };
        let bytes = encode_vote(vote);
        self.update_status_facts(|facts| facts.encoded_highest_votes.insert(*validator, bytes));
    }

    /// Publishes when each validator's last vote arrived, and when this node last signed one.
    fn publish_vote_arrivals(&self) {
        let driver = self.validator.driver();
        let to_instant = |consensus_time: Duration| self.started_at + consensus_time;
        let to_arrival = |vote: &LastReceivedVote| {
            let (round_trip, prevote_delay) = driver.latencies_of(&vote.validator);
            VoteArrival {
                validator: vote.validator,
                highest_voted_height: vote.highest_voted_height,
                last_seen_at: to_instant(vote.last_seen_at),
                behind_others_since: vote.behind_others_since.map(to_instant),
                behind_this_node_since: vote.behind_this_node_since.map(to_instant),
                round_trip_time: round_trip,
                prevote_delay,
            }
        };
        let last_signed = driver
            .last_signed()
            .map(|vote| ((vote.epoch, vote.height), to_instant(vote.signed_at)));

        self.update_status_facts(|facts| {
            facts.vote_arrivals.votes.clear();
            let arrivals = driver.last_votes().map(to_arrival);
            facts.vote_arrivals.votes.extend(arrivals);
            facts.vote_arrivals.last_own_vote_signed = last_signed;
        });
    }

    /// Changes the data for the status exchange under its lock, and discards the closure's result.
    pub(super) fn update_status_facts<T>(&self, update: impl FnOnce(&mut PeerStatusData) -> T) {
        drop(update(&mut self.peer_status_data.lock()));
    }
}
