//! Effects of the validator, performed strictly in order.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{Height, PublicKey, Round, crypto::random_bytes, membership::MAX_MEMBERS};
use axolotl_consensus::{Effect, LastVote, LogEntry, Message, message::Payload};
use axolotl_ledger::block::encode_record;

use super::Runner;
use crate::engine::{
    Arrival, EngineError, StatusFacts,
    disk::remember,
    since,
    status_book::encode_vote,
    worker::{CheckLimit, Job},
};

impl Runner {
    pub(super) async fn job(&mut self, job: Job) -> Result<(), EngineError> {
        self.previews.yield_to(&job);
        self.jobs
            .send(job)
            .await
            .map_err(|_| EngineError::WorkerEnded)
    }

    /// Performs effects strictly in order.
    pub(super) async fn perform(&mut self, effects: Vec<Effect>) -> Result<(), EngineError> {
        let mut logged = false;
        for effect in effects {
            match effect {
                Effect::Append(record) => {
                    logged = true;
                    let (epoch, height) = (record.epoch, record.height);
                    let appended = match record.entry {
                        LogEntry::Seal => self.log.append_kept(epoch, height, &record.encode()),
                        _ => self.log.append(epoch, height, &record.encode()),
                    };
                    appended?;
                }
                Effect::Flush => self.log.sync()?,
                Effect::Broadcast(message) => self.broadcast(&message),
                Effect::Heartbeat(signed) => {
                    if let Err(error) = self.network.publish_heartbeat(signed.encode()) {
                        tracing::debug!(%error, "a heartbeat was not sent");
                    }
                }
                Effect::SetTimer { id, after } => self.timers.set(id, since(self.start) + after),
                Effect::CancelTimer(id) => self.timers.cancel(id),
                Effect::BuildBlock {
                    height,
                    round,
                    budget,
                    allows_heavy,
                    record,
                    successor,
                } => {
                    let record = record.as_deref().map(encode_record).map(Into::into);
                    let control = Arc::default();
                    self.build = Some(((height, round), Arc::clone(&control)));
                    self.job(Job::Build {
                        height,
                        round,
                        budget,
                        allows_heavy,
                        record,
                        successor,
                        control,
                    })
                    .await?;
                }
                Effect::CancelBuild { height, round } => {
                    let this = |build: &mut ((Height, Round), _)| build.0 == (height, round);
                    if let Some((_, control)) = self.build.take_if(this) {
                        control.cancel();
                    }
                }
                Effect::CheckBlock {
                    height,
                    round,
                    block,
                    block_bytes: bytes,
                    time_limit: limit,
                    ..
                } => {
                    let control = Arc::default();
                    self.check = Some((block, Arc::clone(&control)));
                    let limit = CheckLimit {
                        control,
                        deadline: limit.map(|limit| Instant::now() + limit),
                    };
                    self.job(Job::Check {
                        height,
                        round,
                        block,
                        bytes,
                        limit,
                    })
                    .await?;
                }
                Effect::LiftCheckLimit { block, .. } => {
                    if let Some((_, control)) = self.check.as_ref().filter(|c| c.0 == block) {
                        control.lift();
                    }
                }
                Effect::CancelCheck { block, .. } => {
                    if let Some((_, control)) = self.check.take_if(|check| check.0 == block) {
                        control.cancel();
                    }
                }
                Effect::ProposalFault { proposer, fault } => {
                    tracing::warn!(
                        %proposer, fault = fault.code(),
                        "a validator proposed a block that this node could not vote for"
                    );
                    self.status.send_modify(|status| {
                        status.note_fault(proposer, fault);
                    });
                }
                Effect::Commit {
                    certificate,
                    block_bytes: bytes,
                } => {
                    self.job(Job::Commit { certificate, bytes }).await?;
                }
                Effect::StartSync { height_seen } => self.behind.send_modify(|behind| {
                    *behind = height_seen.max(*behind);
                }),
                Effect::Misbehaviour(evidence) => {
                    let validator = *evidence.validator();
                    self.note_misbehaviour(validator);
                    tracing::error!(%validator, ?evidence, "a validator equivocates: {evidence}; the registry replaces it; without a registry, remove it from the \
                         validator set");
                    self.status.send_modify(|status| {
                        if status.misbehaving.contains(&validator) {
                            status.evidence.entry(validator).or_insert(evidence);
                        }
                    });
                }
                Effect::AskHighestVotes => {
                    tracing::info!("asking the other validators for this node's last vote");
                    // The answers count only while the status shows that this node waits for them.
                    self.note_round();
                    self.network.ask_statuses();
                }
                Effect::Unfit { vote } => {
                    tracing::error!(
                        ?vote,
                        "this node signed a vote that is missing from its log: the log was rolled back, or its key is used \
                         twice. It follows the chain without voting; see `axolotl status`"
                    );
                }
                Effect::PersistAmnesia(amnesia) => remember(&self.data, amnesia)?,
                Effect::Sealed { epoch } => {
                    self.data.note_commitments()?;
                    self.status
                        .send_modify(|status| status.sealed = Some(epoch));
                    self.facts(|facts| facts.sealed = Some(epoch));
                }
                Effect::SealLost { epoch } => {
                    tracing::error!(
                        %epoch,
                        "this node sealed an epoch, but the seal is missing from its log: the log was rolled back. It no \
                         longer votes up to that epoch, and does not count as a survivor of it"
                    );
                }
                Effect::Agent(effect) => self.perform_agent(*effect)?,
                Effect::Fatal(error) => return Err(error.into()),
            }
        }
        let is_heavy_round = self.validator.driver().is_heavy_round();
        if let Some(control) = self.heavy.take_if(|_| !is_heavy_round) {
            control.cancel();
        }
        if logged {
            self.note_votes();
        }
        self.note_arrivals();
        self.note_round();
        Ok(())
    }

    /// Sends a message whose loss costs only time.
    pub(super) fn send_directly(&self, kind: &'static str, message: Vec<u8>) {
        if let Err(error) = self.network.publish_directly(message) {
            tracing::debug!(kind, %error, "a message was not sent");
        }
    }

    /// Gossip is best effort: consensus sends its votes again.
    fn broadcast(&mut self, message: &Message) {
        let bytes = message.encode();
        let sent = match self.validator.driver().may_send_directly(message) {
            true => self.network.publish_directly(bytes),
            false => self.network.publish_consensus(bytes),
        };
        if let Err(error) = sent {
            tracing::warn!(%error, height = %message.height(), "cannot send a consensus message");
        }
        self.relay_contradicted(message);
    }

    /// Relays the deferred messages with which this one disagrees.
    pub(super) fn relay_contradicted(&mut self, message: &Message) {
        for due in self.deferred.observe(self.validator.driver(), message) {
            self.relay(due);
        }
    }

    /// Sends a short message of the direct topic to every peer.
    pub(super) fn relay(&self, mut message: Message) {
        // Gossip refuses bytes that it has seen, so a proposer could block their relay by sending them on both topics. Votes
        // keep their number: there are too many for every node's copy to reach every engine.
        if matches!(message.payload, Payload::Proposal { .. }) {
            message.copy = u64::from_le_bytes(random_bytes());
        }
        if let Err(error) = self.network.publish_consensus(message.encode()) {
            tracing::debug!(%error, height = %message.height(), "a consensus message was not relayed");
        }
    }

    /// Records a validator that has equivocated, for the status.
    pub(super) fn note_misbehaviour(&self, key: PublicKey) {
        self.status.send_if_modified(|status| {
            let room = status.misbehaving.len() < MAX_MEMBERS;
            room && status.misbehaving.insert(key)
        });
    }

    /// Updates the votes that the status exchange reports to each validator.
    fn note_votes(&self) {
        let head = self.chain.head();
        // A validator of the epoch before may still be at the block that ended it.
        let before = head.previous_validators.iter();
        let sets = std::iter::once(&head.validators).chain(before);
        let members = sets.flat_map(|set| set.members());
        let known = members.filter_map(|member| {
            let vote = self
                .validator
                .driver()
                .highest_vote_of(&member.public_key)?;
            Some((member.public_key, encode_vote(vote)))
        });
        self.facts(|facts| facts.votes = known.collect());
    }

    /// Updates the vote that the status exchange reports to one validator. The vote may have come too late to
    /// be logged, but shows that its votes arrive.
    pub(super) fn note_vote_of(&self, validator: &PublicKey) {
        let Some(vote) = self.validator.driver().highest_vote_of(validator) else {
            return;
        };
        let bytes = encode_vote(vote);
        self.facts(|facts| facts.votes.insert(*validator, bytes));
    }

    /// Records whose votes arrive.
    fn note_arrivals(&self) {
        let on_clock = |at: Duration| self.start + at;
        let driver = self.validator.driver();
        let arrival = |last: &LastVote| {
            let (round_trip, latency) = driver.latencies_of(&last.validator);
            Arrival {
                validator: last.validator,
                height: last.height,
                at: on_clock(last.last_seen_at),
                missing_since: last.missing_since.map(on_clock),
                unanswered_since: last.unanswered_since.map(on_clock),
                round_trip,
                latency,
            }
        };
        let signed = driver.last_signed();
        let signed = signed.map(|last| ((last.epoch, last.height), on_clock(last.signed_at)));
        self.facts(|facts| {
            facts.arrivals.votes.clear();
            let votes = driver.last_votes().map(arrival);
            facts.arrivals.votes.extend(votes);
            facts.arrivals.signed = signed;
        });
    }

    /// Updates the data for the status exchange.
    pub(super) fn facts<T>(&self, change: impl FnOnce(&mut StatusFacts) -> T) {
        drop(change(&mut self.book.lock()));
    }
}
