//! Drives the recovery of a lost quorum.
//!
//! The state machine in [`crate::kernel::recovery`] decides each step. This handler performs the
//! steps, making each durable before the next, and passes on what nodes and operators report.

use std::fmt;

use axolotl_common::{
    NodeId, PublicKey, SignedRecord,
    recovery::{RegistryStart, StartId},
    registry_api::{
        AWAITING_HEARTBEATS, ConsensusFailure, Directive, Event, Notice, RecoverRequest,
        RecoveryAnswer, RecoveryPhase, RecoveryStatus,
    },
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::records::EpochRecordHandler;
use crate::{
    MAX_REPORTED_PEERS, MAX_TEXT_LEN,
    kernel::{
        membership::EpochRecordSource,
        observe::{fences, snapshot},
        recovery::{Recovery, RecoveryClusterView, RecoveryStep, RecoveryWrite},
        settings::CoreSettings,
        state::KernelState,
    },
    types::{
        call::{CallError, VerifiedCaller},
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        milestone::RecoveryMilestone,
        plan::{RecoveryProgress, SeatChange},
        refusal::{CallRefusal, RecoveryRefusal, RequestFieldFault},
        stored::{StoreWrite, StoredRegistryStart},
    },
};

/// Limit on the steps in one turn. No recovery makes this many writes in a row.
const MAX_STEPS_PER_TURN: usize = 300;

/// The parts of a recovery's status whose change is worth a line in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoggedRecoveryProgress {
    phase: RecoveryPhase,
    /// The code of the status summary.
    reason_code: String,
    ballot: Option<String>,
    survivor_count: usize,
}

/// Recovers from a lost quorum, and handles what nodes and operators report about it.
pub(crate) struct RecoveryHandler<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) recovery: &'a mut Recovery,
    /// The progress that was last logged.
    pub(crate) last_logged: &'a mut Option<LoggedRecoveryProgress>,
    /// Whether the runtime responds. If not, the exits that it last reported prove nothing.
    pub(crate) is_runtime_responding: bool,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut EffectCollector,
}

impl RecoveryHandler<'_> {
    fn records(&mut self) -> EpochRecordHandler<'_> {
        EpochRecordHandler {
            state: self.state,
            settings: self.settings,
            out: self.out,
        }
    }

    /// Calls `action` with the recovery and the current view of the cluster. Returns `None` before
    /// the genesis.
    fn with_cluster_view<R>(
        &mut self,
        action: impl FnOnce(&mut Recovery, &RecoveryClusterView<'_>) -> R,
    ) -> Option<R> {
        let now = self.out.input_time.monotonic_now;
        let fence = fences::outdated_store(self.state, now).or_else(|| self.state.lease_fence(now));
        let mut view = snapshot::recovery_view(self.state, now, fence)?;
        view.exits_prove_quorum_loss &= self.is_runtime_responding;
        Some(action(self.recovery, &view))
    }

    /// Advances the recovery until it has nothing more to write, and publishes its status.
    pub(crate) fn recover(&mut self) {
        let now = self.out.input_time.monotonic_now;
        for _ in 0..MAX_STEPS_PER_TURN {
            match self.with_cluster_view(|recovery, view| recovery.step(view, now)) {
                Some(RecoveryStep::Write { change, milestone }) => {
                    self.perform_write(change, milestone);
                }
                Some(RecoveryStep::Send(directives)) => {
                    self.queue_directives(directives);
                    break;
                }
                Some(RecoveryStep::Wait) | None => break,
            }
        }

        self.publish_to_planner();
        self.log_progress();
    }

    /// Copies what the planner must know about the recovery into the kernel's state, and asks for a
    /// new plan if that is affected.
    fn publish_to_planner(&mut self) {
        let is_open = self.recovery.is_open();
        let locked_members = if is_open {
            self.with_cluster_view(|recovery, view| recovery.members_of_locked_record(view))
        } else {
            None
        };

        // For the planner, a recovery stays in progress after its record is signed (the phase
        // `Recorded`), although it is no longer open then.
        let recovering = match self.recovery.status() {
            Some(status) if is_open || status.phase == RecoveryPhase::Recorded => {
                Some(RecoveryProgress {
                    phase: status.phase,
                    summary: status.summary.clone(),
                    members_of_record_in_locked_block: locked_members.unwrap_or_default(),
                })
            }
            // Not every step of an open recovery sets a status, so keep the previous one.
            None if is_open => self.state.recovery_in_progress.clone(),
            _ => None,
        };

        let new_locked = recovering
            .as_ref()
            .map(|new| &new.members_of_record_in_locked_block);
        let old_locked = self
            .state
            .recovery_in_progress
            .as_ref()
            .map(|old| &old.members_of_record_in_locked_block);
        if new_locked != old_locked {
            self.out.push(Effect::Replan);
        }
        self.state.recovery_in_progress = recovering;

        let provenance = self.recovery.durable().ballot_state.store_provenance;
        if self.state.store_provenance != provenance {
            self.state.store_provenance = provenance;
            self.out.push(Effect::Replan);
        }
    }

    /// Logs the recovery's status, if it has changed since it was last logged.
    fn log_progress(&mut self) {
        let Some(status) = self.recovery.status() else {
            *self.last_logged = None;
            return;
        };
        let progress = LoggedRecoveryProgress {
            phase: status.phase,
            reason_code: status.summary.code.clone(),
            ballot: status.ballot.clone(),
            survivor_count: status.survivor_count,
        };
        if self.last_logged.as_ref() == Some(&progress) {
            return;
        }

        let phase = status.phase.as_str();
        let reason = &status.summary.code;
        let summary = &status.summary;

        // Every phase except `Probing` and `Waiting` is already reported by an event of its own (a
        // milestone), so its log line is marked as minor.
        let has_no_milestone = matches!(
            status.phase,
            RecoveryPhase::Probing | RecoveryPhase::Waiting
        );
        let has_new_phase_or_reason = self
            .last_logged
            .as_ref()
            .is_none_or(|logged| logged.phase != status.phase || logged.reason_code != *reason);
        if has_no_milestone && has_new_phase_or_reason && reason != AWAITING_HEARTBEATS {
            tracing::info!(phase, reason, "recovery: {summary}");
        } else {
            tracing::info!(phase, reason, minor = true, "recovery: {summary}");
        }

        *self.last_logged = Some(progress);
    }

    /// Persists a change, applies it to the recovery, and reports it as an event.
    fn perform_write(&mut self, change: RecoveryWrite, milestone: RecoveryMilestone) {
        let membership = &mut self.state.membership;
        let Some(chain) = membership.chain() else {
            return;
        };

        match &change {
            RecoveryWrite::Ballots(ledger) => {
                self.out.persist(StoreWrite::BallotState(ledger.clone()));
            }
            RecoveryWrite::Statement(signed) => {
                self.out.persist(StoreWrite::Statement(signed.clone()));
            }
            RecoveryWrite::ReportedRecord(signed) => {
                membership.add_record((**signed).clone(), EpochRecordSource::Reported, self.out);
            }
            RecoveryWrite::RecordInAdoptedBlock(signed) => {
                membership.add_record(
                    (**signed).clone(),
                    EpochRecordSource::AdoptedBlock,
                    self.out,
                );
            }
            RecoveryWrite::SignRecord {
                ballot,
                draft,
                acknowledgements,
            } => {
                let signed_draft = self
                    .settings
                    .sign(&chain.bytes_to_sign(draft), (**draft).clone());
                let signed = SignedRecord {
                    draft_acknowledgements: acknowledgements.clone(),
                    approvals: self
                        .recovery
                        .durable()
                        .ballot_state
                        .data_loss_approvals
                        .clone(),
                    ..signed_draft
                };
                membership.add_record(signed, EpochRecordSource::Recovery(*ballot), self.out);
            }
            RecoveryWrite::RenumberEpoch { members } => {
                self.records()
                    .propose(members.clone(), SeatChange::Renumbered);
            }
        }

        self.recovery.apply(&change);
        self.out.push(Effect::NotifyStreams);
        self.out.event(&ClusterEvent::Recovery(milestone));
    }

    /// Queues each directive for the node with its key, if that node is registered.
    fn queue_directives(&mut self, directives: Vec<(PublicKey, Directive)>) {
        for (key, directive) in directives {
            if let Some(node) = self.state.nodes.by_key(&key) {
                let label = node.record.label.clone();
                self.state.nodes.queue_directive(&label, directive);
            }
        }
        self.out.push(Effect::NotifyStreams);
    }

    /// Handles a node's answer to a directive about a recovery.
    pub(crate) fn on_node_answer(
        &mut self,
        label: &NodeId,
        key: PublicKey,
        mut answer: RecoveryAnswer,
        refusal: Option<Notice>,
    ) {
        if let Some(successor) = answer.successor_record.take() {
            self.records().on_successor_record(key, *successor);
        }
        let Some(chain) = self.state.membership.chain() else {
            return;
        };

        let epochs = chain.epochs();
        let now = self.out.input_time.monotonic_now;
        for fault in self.recovery.on_answer(&epochs, key, answer, refusal, now) {
            tracing::warn!(node = %label, code = fault.code(), "{label} sent an invalid response: {fault}");
        }
        self.out.push(Effect::Recover);
    }

    /// Handles `POST /recover`: an operator's decision to accept data loss, or to take over from a
    /// lost registry. `new_start_id` is used if the decision needs a new registry start.
    pub(crate) fn on_operator_decision(
        &mut self,
        request: &RecoverRequest,
        new_start_id: StartId,
    ) -> Result<Notice, CallError> {
        let generation = self.state.authority_generation;
        let decision = self
            .with_cluster_view(|recovery, view| {
                let decision = recovery.grant(view, request, new_start_id)?;
                if request.take_over_from_other_registry {
                    recovery.check_appointed(view, generation)?;
                }
                Ok(decision)
            })
            .unwrap_or(Err(RecoveryRefusal::NoChain))
            .map_err(CallRefusal::Recovery)?;

        // A start identifies one run of a registry. If the decision adds starts, this process
        // continues as the last of them. The others are runs of the registries that it replaces,
        // whose start times are unknown and stored as 0.
        if let Some(own_start) = decision.new_registry_starts.last() {
            let wall_ms = self.out.input_time.wall_ms;
            let start_record = |start: &RegistryStart| StoredRegistryStart {
                start_number: start.start_number,
                random_id: start.id,
                started_at_ms: if start == own_start { wall_ms } else { 0 },
            };
            self.out.persist(StoreWrite::TakeOver {
                new_registry_starts: decision
                    .new_registry_starts
                    .iter()
                    .map(start_record)
                    .collect(),
                ballot_state: decision.ballot_state.clone(),
            });

            let mut all_starts = self.recovery.durable().registry_starts.clone();
            all_starts.extend(&decision.new_registry_starts);
            all_starts.sort_unstable();
            self.recovery.take_over_as(all_starts);
        } else {
            self.out
                .persist(StoreWrite::BallotState(decision.ballot_state.clone()));
        }
        self.recovery
            .apply(&RecoveryWrite::Ballots(decision.ballot_state));

        self.out.push(Effect::NotifyStreams);
        let event = ClusterEvent::Recovery(decision.milestone);
        self.out.event(&event);
        self.out.push(Effect::Recover);
        Ok((&event).into())
    }

    /// Handles `POST /consensus-failure`, a report that a height is not being decided. Returns what
    /// the registry does about it. `signed` is `None` if an operator sent the report.
    pub(crate) fn on_failure_report(
        &mut self,
        signed: Option<VerifiedCaller>,
        report: &ConsensusFailure,
    ) -> Result<Notice, CallError> {
        let now = self.out.input_time.monotonic_now;
        let invalid = |field, fault| CallRefusal::Invalid { field, fault };

        if let Some(signed) = signed {
            self.state
                .nodes
                .check_replay_and_rate(now, &signed.key, signed.request_counter)?;
            let Some(label) = &report.node_id else {
                return Err(invalid("node_id", RequestFieldFault::Missing).into());
            };
            let node = self.state.nodes.check_label(&signed.key, label)?;
            if !self.state.is_trusted(&node.record) {
                return Ok((&StallReportAnswer::Ignored).into());
            }
        }

        if report.reason.len() > MAX_TEXT_LEN {
            let fault = RequestFieldFault::TooLong {
                max_bytes: MAX_TEXT_LEN,
            };
            return Err(invalid("reason", fault).into());
        }
        if report.reachable_peers.len() > MAX_REPORTED_PEERS {
            let fault = RequestFieldFault::TooMany {
                max: MAX_REPORTED_PEERS,
            };
            return Err(invalid("peers", fault).into());
        }

        self.out.event(&ClusterEvent::NoBlocks {
            node: report.node_id.clone(),
            undecided_height: report.undecided_height,
            epoch: report.epoch,
            round: report.round,
            last_commit_age_ms: report.last_commit_age_ms,
            reachable_peers: report.reachable_peers.len(),
            reason: report.reason.clone(),
        });
        self.out.push(Effect::Replan);

        let Some(chain) = self.state.membership.chain() else {
            return Ok((&StallReportAnswer::NoChain).into());
        };
        let observed = snapshot::observe(self.state, now, None);
        let silent_seats = observed
            .seats
            .iter()
            .filter(|seat| !seat.condition.is_voting());
        let answer = StallReportAnswer::Probing {
            voting_validators: observed.voting_count(),
            validators: chain.validators_in_force.len(),
            quorum: chain.validators_in_force.quorum(),
            non_voting_validators: silent_seats
                .map(|seat| seat.member.node_id.clone())
                .collect(),
        };

        // Ask every node for a heartbeat now, because the last ones may be several seconds old.
        self.recovery.on_stall_report(report.undecided_height, now);
        if self.recovery.try_reserve_probe(now) {
            self.state.nodes.probe(self.out);
        }
        Ok((&answer).into())
    }
}

/// What the registry does about a report that a height is not being decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StallReportAnswer {
    /// Nothing, because there is no chain yet.
    NoChain,
    /// Nothing, because the reporting node has no seat and may not get one.
    Ignored,
    /// Every node is asked for a heartbeat.
    Probing {
        /// The number of validators that vote, according to the last heartbeats.
        #[serde(rename = "voting")]
        voting_validators: usize,
        /// The number of all validators.
        validators: usize,
        /// The size of a quorum.
        quorum: usize,
        /// The validators that do not vote.
        #[serde(rename = "missing")]
        non_voting_validators: Vec<NodeId>,
    },
}

impl fmt::Display for StallReportAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoChain => f.write_str("noted; there is no chain yet"),
            Self::Ignored => f.write_str("ignored: only reports from approved nodes count"),
            Self::Probing {
                voting_validators: voting,
                validators,
                quorum,
                non_voting_validators: missing,
            } => {
                write!(
                    f,
                    "requesting a heartbeat from every node; at the last report, {voting} of {validators} validators were \
                     voting (quorum {quorum})"
                )?;
                if missing.is_empty() {
                    return Ok(());
                }

                let names: Vec<&str> = missing.iter().map(NodeId::as_str).collect();
                write!(
                    f,
                    "; missing: {}. Nodes that exited are restarted, and failed nodes are replaced",
                    names.join(", ")
                )
            }
        }
    }
}

/// Returns what `/status` and `/membership` show about a lost quorum. `steps` are the recovery's
/// latest events, newest first.
pub(crate) fn recovery_status(recovery: &Recovery, steps: Vec<Event>) -> Option<RecoveryStatus> {
    let status = recovery.status()?.clone();
    Some(RecoveryStatus { steps, ..status })
}
