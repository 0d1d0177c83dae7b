//! A validator, as one pure state machine: inputs come in, and effects come out in order.
//!
//! It combines four parts: the driver, which decides blocks; the agent, which follows the registry;
//! the pending records, which wait for a block to carry them; and the heartbeats that validators
//! exchange between blocks.
//!
//! It also applies the rules of [`seats`](crate::seats) to the driver: it chooses the record for
//! each block that this node proposes, and withholds the prevote from a block whose record is not
//! justified.

use std::{sync::Arc, time::Duration};

use axolotl_common::{Epoch, Hash, Height, Round, SignedRecord};
use bytes::Bytes;

use crate::{
    agent::{
        self, Agent, AgentConfig, AgentEvent, AgentInput, LocalView, SealVetoTiming,
        UnfitToVoteReason,
    },
    amnesia::KnownConsensusLogLosses,
    driver::{Driver, MessageAdmission},
    effect::Effect,
    heartbeats::{Heartbeats, SignedHeartbeat},
    input::{ConsensusConfig, ExecutionVerdict, HeightStart, Input, Now},
    log_record::LogRecord,
    message::Message,
    mutant,
    pending::{PendingRecord, PendingRecords},
    seats::{PeerLivenessView, SeatChangeContext, SeatChangeObjection},
};

/// The back-off after a record was proposed in vain is at most two to this power, in heights.
const MAX_BACKOFF_EXPONENT: u32 = 10;

/// The consensus state machine of one node. See the [module](self).
pub struct Validator {
    driver: Driver,
    agent: Agent,
    pending_records: PendingRecords,
    /// What the agent's last input said about the chain and the peers.
    peer_liveness: PeerLivenessView,
    record_proposal_backoff: RecordProposalBackoff,
    /// `None` while the chain's timing needs no heartbeats.
    heartbeats: Option<Heartbeats>,
    /// How long the veto against a seal lasts, unless heartbeats prove that the missing validators
    /// have exited.
    full_seal_veto_period: Duration,
}

/// Exponential back-off for putting pending records into this node's blocks. A record that the
/// other validators refuse costs a round each time that it is proposed.
#[derive(Debug, Default)]
struct RecordProposalBackoff {
    /// The height at which this node last proposed a record, and that record's epoch.
    last_proposed_height_and_epoch: Option<(Height, Epoch)>,
    /// How many times in a row a proposed record was not finalised, up to `MAX_BACKOFF_EXPONENT`.
    consecutive_failures: u32,
    /// This node proposes no record at all below this height.
    resume_at_height: Height,
}

impl Validator {
    /// Creates a validator that waits for its first height; see [`Self::replay`].
    pub fn new(config: ConsensusConfig, agent_config: AgentConfig) -> Self {
        Self {
            agent: Agent::new(agent_config, config.chain),
            heartbeats: Heartbeats::new(&config),
            full_seal_veto_period: Duration::from_millis(config.timing.seal_veto_period_ms),
            driver: Driver::new(config),
            pending_records: PendingRecords::default(),
            peer_liveness: PeerLivenessView::default(),
            record_proposal_backoff: RecordProposalBackoff::default(),
        }
    }

    /// Returns the agent's configuration.
    pub fn agent_config(&self) -> &AgentConfig {
        self.agent.config()
    }

    /// Restores what the consensus log is known to have lost. See [`Driver::restore_amnesia`].
    pub fn restore_amnesia(&mut self, amnesia: KnownConsensusLogLosses) {
        self.driver.restore_amnesia(amnesia);
    }

    /// Starts the first height from the consensus log. See [`Driver::replay`].
    pub fn replay(&mut self, now: Now, start: HeightStart, records: Vec<LogRecord>) -> Vec<Effect> {
        let effects = self.enter_height(|driver| driver.replay(now, start, records));
        self.attach_planned_record(now, effects)
    }

    /// Runs `enter`, which moves the driver to a new height, and returns its effects.
    fn enter_height(&mut self, enter: impl FnOnce(&mut Driver) -> Vec<Effect>) -> Vec<Effect> {
        let old_interval_ms = self.driver.config().timing.empty_block_interval_ms;
        let effects = enter(&mut self.driver);
        let new_interval_ms = self.driver.config().timing.empty_block_interval_ms;

        // A parameter change can set another interval between empty blocks at this height. That
        // interval decides whether the chain has heartbeats at all, so set them up again.
        if new_interval_ms != old_interval_ms {
            self.heartbeats = Heartbeats::new(self.driver.config());
        }

        effects
    }

    /// Processes one input. After [`Effect::Fatal`] there must be no further input.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Effect> {
        let effects = match input {
            Input::Agent(input) => self.on_agent_input(now, *input),
            Input::BlockChecked {
                height,
                round,
                block,
                verdict: ExecutionVerdict::Valid,
            } if let Some(why) = self.objection_to(now, &block)
                && !mutant!(ObjectionIgnored) =>
            {
                tracing::warn!(
                    %height,
                    %round,
                    code = why.code(),
                    "not voting for a validator set change: {why}"
                );

                // Withhold the prevote without calling the block invalid. The objection rests on
                // this node's own view, so the node must still follow a quorum that disagrees.
                let withheld = Input::BlockChecked {
                    height,
                    round,
                    block,
                    verdict: ExecutionVerdict::NotYet,
                };
                self.driver.step(now, withheld)
            }
            Input::BeginHeight(start) => {
                self.record_proposal_backoff
                    .on_new_height(start.height, &self.pending_records);
                self.enter_height(|driver| driver.step(now, Input::BeginHeight(start)))
            }
            input => self.driver.step(now, input),
        };

        self.attach_planned_record(now, effects)
    }

    /// Processes another validator's heartbeat, and returns whether to relay it. A heartbeat may
    /// bring [`Self::wakes_at`] forward.
    pub fn receive_heartbeat(&mut self, now: Now, signed: SignedHeartbeat) -> MessageAdmission {
        match &mut self.heartbeats {
            Some(heartbeats) => heartbeats.receive(now, &self.driver, signed),
            None => MessageAdmission::Ignore("this chain has no heartbeats"),
        }
    }

    fn on_agent_input(&mut self, now: Now, input: AgentInput) -> Vec<Effect> {
        // Only inputs for the agent carry `node_view`, which has the state of the peers. Save what
        // is needed to judge a change of the validators later, when a block is built or checked.
        let node_view = &input.node_view;
        self.peer_liveness = PeerLivenessView::new(node_view, now);
        let connected_peers = node_view.connected_peers.iter().map(|peer| peer.key);
        self.driver.note_connected(connected_peers);

        // Heartbeats have no timer of their own. They are sent on the agent's `Wake` event.
        let mut effects = match input.event {
            AgentEvent::Wake => self.wake_heartbeats(now, node_view),
            _ => Vec::new(),
        };

        let veto_timing = self.veto_timing(now, node_view);
        let agent_effects = self.agent.step(
            &mut self.driver,
            &mut self.pending_records,
            now,
            input,
            veto_timing,
        );
        effects.extend(agent_effects);
        effects
    }

    /// Sends this node's heartbeat if one is due. Also starts an idle height early if the
    /// heartbeats call for a block, for example because one is overdue.
    fn wake_heartbeats(&mut self, now: Now, node_view: &LocalView) -> Vec<Effect> {
        let Some(heartbeats) = &mut self.heartbeats else {
            return Vec::new();
        };
        let mut effects = Vec::new();

        let has_pending_record = self.pending_records.newest().is_some();
        if let Some(signed) =
            heartbeats.sign_if_due(now, &self.driver, node_view, has_pending_record)
        {
            effects.push(Effect::Heartbeat(Box::new(signed)));
        }

        let block_due_at = heartbeats.early_block_due_at(&self.driver);
        if block_due_at.is_some_and(|due_at| due_at <= now) {
            effects.extend(self.driver.start_empty_block_now(now));
        }

        effects
    }

    /// Returns the veto period, for which this node refuses to stop voting for a recovery after the
    /// chain's last sign of life, and the age of the last heartbeats from a quorum.
    fn veto_timing(&self, now: Now, node_view: &LocalView) -> SealVetoTiming {
        let Some(heartbeats) = &self.heartbeats else {
            return SealVetoTiming {
                veto_period: self.full_seal_veto_period,
                time_since_quorum_heartbeats: None,
            };
        };

        // The veto is shorter once enough validators have seen enough others exit, because no
        // quorum can be intact then.
        let duration = match heartbeats.exit_veto(now, &self.driver, node_view) {
            Some(exit_veto) => exit_veto.min(self.full_seal_veto_period),
            None => self.full_seal_veto_period,
        };

        SealVetoTiming {
            veto_period: duration,
            time_since_quorum_heartbeats: heartbeats.time_since_quorum_contact(now),
        }
    }

    /// Returns why this node does not vote for a valid block. It can object only to a block that
    /// carries a planned record, and only while no quorum supports that block.
    fn objection_to(&self, now: Now, block: &Hash) -> Option<SeatChangeObjection> {
        let block_bytes = self.driver.block_with_refusable_record(block)?;
        let signed = (self.agent.config().read_planned_record_from_block)(block_bytes)?;

        // The delay before a change counts from when this node first saw the record. For a record
        // that it first sees in this block, the delay starts now.
        let received_at = self.pending_records.received_at(&signed).unwrap_or(now);
        self.judge_change(now, &signed, received_at).err()
    }

    /// Checks whether this node would now vote for a planned record that it first received at
    /// `received_at`.
    fn judge_change(
        &self,
        now: Now,
        signed: &SignedRecord,
        received_at: Now,
    ) -> Result<(), SeatChangeObjection> {
        let Some(validators) = self.driver.validators() else {
            return Ok(());
        };
        if self.pending_records.is_superseded(validators, signed) {
            return Err(SeatChangeObjection::Withdrawn);
        }

        let seat_view = SeatChangeContext {
            chain: self.agent.chain(),
            rules: &self.agent.config().seat_change_rules,
            obeyed_authority_generation: self.peer_liveness.obeyed_authority_generation,
            validators,
            is_silent_or_equivocating: &|key| self.driver.is_silent(now, key),
            is_live: &|key| {
                self.peer_liveness
                    .is_live(&self.driver, now, validators, key)
            },
            is_admin_replacement_forbidden: self.peer_liveness.is_admin_replacement_forbidden,
            authority_signs_short_form: self.peer_liveness.authority_signs_short_form,
            allows_motions: self.peer_liveness.allows_motions,
            wall_clock_unix_seconds: self.peer_liveness.wall_clock_s(now),
        };
        seat_view.judge(signed, now.saturating_sub(received_at))
    }

    /// Puts the record that this node wants to propose into each effect that builds a block.
    ///
    /// Only a block of round 0 gets a record. If the other validators refuse the record, the next
    /// round then decides a block without it, and the chain continues.
    pub(crate) fn attach_planned_record(
        &mut self,
        now: Now,
        mut effects: Vec<Effect>,
    ) -> Vec<Effect> {
        for effect in &mut effects {
            if let Effect::BuildBlock {
                height,
                round,
                record,
                ..
            } = effect
                && (*round == Round(0) || mutant!(OfferedInEveryRound))
            {
                *record = self.record_to_propose(now).cloned();
                self.record_proposal_backoff.last_proposed_height_and_epoch = record
                    .as_ref()
                    .map(|signed| (*height, signed.record.number));
            }
        }

        effects
    }

    /// Returns the planned record that this node would put into a block now: the newest pending one
    /// for which it would vote itself.
    pub fn record_to_propose(&self, now: Now) -> Option<&Arc<SignedRecord>> {
        let is_backing_off =
            self.driver.height() < Some(self.record_proposal_backoff.resume_at_height);
        if is_backing_off && !mutant!(OfferedWithoutRest) {
            return None;
        }

        let would_vote_for = |pending: &PendingRecord| {
            let judgement = self.judge_change(now, &pending.signed_record, pending.received_at);
            judgement.is_ok() || mutant!(OfferedUnjudged)
        };
        self.pending_records
            .all()
            .iter()
            .rfind(|pending| would_vote_for(pending))
            .map(|pending| &pending.signed_record)
    }

    /// Returns whether to admit a message, without processing it. See [`Driver::judge`].
    pub fn judge(&mut self, message: &Message) -> MessageAdmission {
        self.driver.judge(message)
    }

    /// Returns the driver, for reading its state.
    pub fn driver(&self) -> &Driver {
        &self.driver
    }

    /// Returns the pending record with the highest number.
    pub fn newest_pending_record(&self) -> Option<&SignedRecord> {
        self.pending_records.newest()
    }

    /// Returns all pending records, each with the reason why this node would not vote for it now,
    /// if there is one. A motion that waits for a new record comes first.
    pub fn pending_changes(
        &self,
        now: Now,
    ) -> Vec<(Arc<SignedRecord>, Option<SeatChangeObjection>)> {
        let with_objection = |pending: &PendingRecord| {
            let objection = self
                .judge_change(now, &pending.signed_record, pending.received_at)
                .err();
            (Arc::clone(&pending.signed_record), objection)
        };
        let displaced = self.pending_records.displaced_motion().map(|signed| {
            let objection = SeatChangeObjection::AwaitsNewRecord;
            (Arc::clone(signed), Some(objection))
        });

        let pending = self.pending_records.all().iter().map(with_objection);
        displaced.into_iter().chain(pending).collect()
    }

    /// Returns the time at which the validator next needs a [`AgentEvent::Wake`].
    pub fn wakes_at(&self) -> Now {
        let agent_wakes_at = self.agent.wakes_at(&self.pending_records);
        match &self.heartbeats {
            Some(heartbeats) => agent_wakes_at.min(heartbeats.wakes_at(&self.driver)),
            None => agent_wakes_at,
        }
    }

    /// Returns the block with this hash if this node is locked on it or has staged it. A peer needs
    /// such a block when a recovery adopts it, and cannot get it by sync.
    pub fn locked_or_staged_block(&self, node_view: &LocalView, hash: Hash) -> Option<Bytes> {
        agent::locked_or_staged_block(&self.driver, node_view, hash)
    }

    /// Returns why this node's consensus log or volume keeps it from voting.
    pub fn unfitness(&self) -> Option<UnfitToVoteReason> {
        agent::unfitness(&self.driver)
    }
}

impl RecordProposalBackoff {
    /// Updates the back-off once the height at which this node proposed a record is decided.
    fn on_new_height(&mut self, height: Height, pending: &PendingRecords) {
        let decided_attempt = self
            .last_proposed_height_and_epoch
            .take_if(|(proposed_at, _)| *proposed_at < height);
        let Some((_, proposed_epoch)) = decided_attempt else {
            return;
        };

        let is_still_pending = pending
            .all()
            .iter()
            .any(|record| record.signed_record.record.number == proposed_epoch);

        if is_still_pending {
            // No quorum voted for the record. Wait twice as many heights as after the last failure.
            self.consecutive_failures = (self.consecutive_failures + 1).min(MAX_BACKOFF_EXPONENT);
            self.resume_at_height = Height(height.0.saturating_add(1 << self.consecutive_failures));
        } else {
            self.consecutive_failures = 0;
        }
    }
}
