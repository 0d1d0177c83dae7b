//! Recovery of lost quorums: performs the steps of the recovery's state machine, each durable before the
//! next.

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

use super::records::Records;
use crate::{
    MAX_REPORTED_PEERS, MAX_TEXT_LEN,
    kernel::{
        membership::Source,
        observe::{fences, snapshot},
        planner::observed::Seat,
        recovery::{ClusterView, Recovery, RecoveryStep, RecoveryWrite},
        settings::CoreSettings,
        state::KernelState,
    },
    types::{
        call::{CallError, Signed},
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        milestone::Milestone,
        plan::{Recovering, SeatChange},
        refusal::{CallRefusal, RecoveryRefusal, RequestFieldFault},
        stored::{StartRecord, Write},
    },
};

/// Most writes of one turn; more than any recovery makes in a row.
const STEPS_PER_TURN: usize = 300;

/// Progress of a recovery, without the parts that change at every observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    phase: RecoveryPhase,
    reason: String,
    ballot: Option<String>,
    survivors: usize,
}

/// Recovers from a lost quorum, and handles what nodes and operators report about it.
pub(crate) struct Healing<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) recovery: &'a mut Recovery,
    /// Progress that was logged last.
    pub(crate) logged: &'a mut Option<Progress>,
    /// Whether the runtime answers; if not, what it last reported proves nothing.
    pub(crate) runtime_answers: bool,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut Output,
}

impl Healing<'_> {
    fn records(&mut self) -> Records<'_> {
        Records {
            state: self.state,
            settings: self.settings,
            out: self.out,
        }
    }

    /// Passes the recovery its view of the cluster. Returns `None` before the genesis.
    fn with_seen<R>(
        &mut self,
        look: impl FnOnce(&mut Recovery, &ClusterView<'_>) -> R,
    ) -> Option<R> {
        let now = self.out.at.now;
        let fence = fences::outdated(self.state, now);
        let fence = fence.or_else(|| self.state.lapsed(now));
        let mut seen = snapshot::seen(self.state, now, fence)?;
        seen.exits_proven &= self.runtime_answers;
        Some(look(self.recovery, &seen))
    }

    /// Takes steps until nothing is left to be written now.
    pub(crate) fn recover(&mut self) {
        let now = self.out.at.now;
        for _ in 0..STEPS_PER_TURN {
            match self.with_seen(|recovery, seen| recovery.step(seen, now)) {
                Some(RecoveryStep::Write { change, milestone }) => self.perform(change, milestone),
                Some(RecoveryStep::Send(orders)) => {
                    self.give(orders);
                    break;
                }
                Some(RecoveryStep::Rest) | None => break,
            }
        }
        let locked = match self.recovery.is_open() {
            true => self.with_seen(|recovery, seen| recovery.locked_members(seen)),
            false => None,
        };
        let shown = self.recovery.shown();
        let is_recorded = shown.is_some_and(|shown| shown.phase == RecoveryPhase::Recorded);
        let is_open = self.recovery.is_open() || is_recorded;
        let recovering = match shown.filter(|_| is_open) {
            Some(shown) => Some(Recovering {
                phase: shown.phase,
                summary: shown.summary.clone(),
                locked: locked.unwrap_or_default(),
            }),
            // Not every step of an open recovery shows something.
            None if self.recovery.is_open() => self.state.recovering.clone(),
            None => None,
        };
        let before = self.state.recovering.as_ref();
        if recovering.as_ref().map(|new| &new.locked) != before.map(|old| &old.locked) {
            self.out.push(Effect::Replan);
        }
        self.state.recovering = recovering;
        let provenance = self.recovery.memory().ledger.provenance;
        if std::mem::replace(&mut self.state.provenance, provenance) != provenance {
            self.out.push(Effect::Replan);
        }
        let progress = shown.map(|shown| Progress {
            phase: shown.phase,
            reason: shown.summary.code.clone(),
            ballot: shown.ballot.clone(),
            survivors: shown.survivors,
        });
        if let Some(shown) = shown.filter(|_| progress != *self.logged) {
            let (phase, reason, summary) =
                (shown.phase.as_str(), &shown.summary.code, &shown.summary);
            // The other phases have milestones, which are events.
            let is_step = matches!(shown.phase, RecoveryPhase::Probing | RecoveryPhase::Waiting)
                && reason != AWAITING_HEARTBEATS
                && self
                    .logged
                    .as_ref()
                    .is_none_or(|last| last.phase != shown.phase || last.reason != *reason);
            if is_step {
                tracing::info!(phase, reason, "recovery: {summary}");
            } else {
                tracing::info!(phase, reason, minor = true, "recovery: {summary}");
            }
        }
        *self.logged = progress;
    }

    /// Makes a change durable, applies it, and reports it.
    fn perform(&mut self, change: RecoveryWrite, milestone: Milestone) {
        let membership = &mut self.state.membership;
        let Some(chain) = membership.chain() else {
            return;
        };
        match &change {
            RecoveryWrite::Ledger(ledger) => self.out.persist(Write::Ledger(ledger.clone())),
            RecoveryWrite::Statement(signed) => self.out.persist(Write::Statement(signed.clone())),
            RecoveryWrite::Adopt(signed) => {
                membership.add((**signed).clone(), Source::Reported, self.out)
            }
            RecoveryWrite::Carried(signed) => {
                membership.add((**signed).clone(), Source::AdoptedBlock, self.out);
            }
            RecoveryWrite::Record {
                ballot,
                draft,
                acknowledgements,
            } => {
                let signed = SignedRecord {
                    acknowledgements: acknowledgements.clone(),
                    approvals: self.recovery.memory().ledger.approvals.clone(),
                    ..self
                        .settings
                        .sign(&chain.message_of(draft), (**draft).clone())
                };
                membership.add(signed, Source::Recovery(*ballot), self.out);
            }
            RecoveryWrite::Propose { members } => {
                let why = SeatChange::Renumbered;
                self.records().propose(members.clone(), why);
            }
        }
        self.recovery.apply(&change);
        self.out.push(Effect::NotifyStreams);
        self.out.event(&ClusterEvent::Recovery(milestone));
    }

    fn give(&mut self, orders: Vec<(PublicKey, Directive)>) {
        for (key, order) in orders {
            let label = self.state.nodes.by_key(&key);
            if let Some(label) = label.map(|node| node.record.label.clone()) {
                self.state.nodes.order(&label, order);
            }
        }
        self.out.push(Effect::NotifyStreams);
    }

    /// Handles a node's answer about a recovery.
    pub(crate) fn hear(
        &mut self,
        label: &NodeId,
        key: PublicKey,
        answer: RecoveryAnswer,
        refusal: Option<Notice>,
    ) {
        let mut answer = answer;
        if let Some(successor) = answer.successor.take() {
            self.records().succeeded(key, *successor);
        }
        let Some(chain) = self.state.membership.chain() else {
            return;
        };
        let epochs = chain.epochs();
        let now = self.out.at.now;
        for fault in self.recovery.take(&epochs, key, answer, refusal, now) {
            tracing::warn!(node = %label, code = fault.code(), "{label} sent an invalid response: {fault}");
        }
        self.out.push(Effect::Recover);
    }

    /// Handles an operator's decision. `fresh` names a new start, should one be needed.
    pub(crate) fn grant(
        &mut self,
        request: &RecoverRequest,
        fresh: StartId,
    ) -> Result<Notice, CallError> {
        let generation = self.state.generation;
        let granted = self
            .with_seen(|recovery, seen| {
                let granted = recovery.grant(seen, request, fresh)?;
                if request.take_over {
                    recovery.check_appointed(seen, generation)?;
                }
                Ok(granted)
            })
            .unwrap_or(Err(RecoveryRefusal::NoChain))
            .map_err(CallRefusal::Recovery)?;
        if granted.starts.is_empty() {
            self.out.persist(Write::Ledger(granted.ledger.clone()));
        } else {
            let own = granted.starts.last().copied();
            let at_ms = self.out.at.wall_ms;
            let record = |start: &RegistryStart| StartRecord {
                counter: start.counter,
                id: start.id,
                at_ms: if Some(*start) == own { at_ms } else { 0 },
            };
            self.out.persist(Write::TakeOver {
                starts: granted.starts.iter().map(record).collect(),
                ledger: granted.ledger.clone(),
            });
            let mut starts = self.recovery.memory().starts.clone();
            starts.extend(&granted.starts);
            starts.sort_unstable();
            self.recovery.take_over_as(starts);
        }
        self.recovery.apply(&RecoveryWrite::Ledger(granted.ledger));
        self.out.push(Effect::NotifyStreams);
        let granted = ClusterEvent::Recovery(granted.milestone);
        self.out.event(&granted);
        self.out.push(Effect::Recover);
        Ok((&granted).into())
    }

    /// Handles a report that a height is not decided. Returns the reaction to it.
    pub(crate) fn failure(
        &mut self,
        signed: Option<Signed>,
        report: &ConsensusFailure,
    ) -> Result<Notice, CallError> {
        let now = self.out.at.now;
        let invalid = |field, fault| CallRefusal::Invalid { field, fault };
        if let Some(signed) = signed {
            self.state.nodes.count(now, &signed.key, signed.counter)?;
            let label = report.node_id.as_ref();
            let label = label.ok_or_else(|| invalid("node_id", RequestFieldFault::Missing))?;
            let node = self.state.nodes.speaks_for(&signed.key, label)?;
            if !self.state.is_trusted(&node.record) {
                return Ok((&ReportAnswer::Ignored).into());
            }
        }
        if report.reason.len() > MAX_TEXT_LEN {
            return Err(invalid("reason", RequestFieldFault::TooLong { max: MAX_TEXT_LEN }).into());
        }
        if report.peers.len() > MAX_REPORTED_PEERS {
            return Err(invalid(
                "peers",
                RequestFieldFault::TooMany {
                    max: MAX_REPORTED_PEERS,
                },
            )
            .into());
        }
        self.out.event(&ClusterEvent::NoBlocks {
            node: report.node_id.clone(),
            height: report.height,
            epoch: report.epoch,
            round: report.round,
            last_commit_age_ms: report.last_commit_age_ms,
            peers: report.peers.len(),
            reason: report.reason.clone(),
        });
        self.out.push(Effect::Replan);
        let Some(chain) = self.state.membership.chain() else {
            return Ok((&ReportAnswer::NoChain).into());
        };
        let (n, quorum) = (chain.validators.len(), chain.validators.quorum());
        let observed = snapshot::observe(self.state, now, None);
        // Every node is asked at once: the last reports may be seconds old.
        self.recovery.report(report.height, now);
        if self.recovery.take_probe(now) {
            self.state.nodes.probe(self.out);
        }
        let down = |seat: &&Seat| !seat.condition.votes();
        let missing = observed.seats.iter().filter(down);
        let answer = ReportAnswer::Probing {
            voting: observed.voting(),
            validators: n,
            quorum,
            missing: missing.map(|seat| seat.member.node_id.clone()).collect(),
        };
        Ok((&answer).into())
    }
}

/// Reaction to a report that no block comes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ReportAnswer {
    /// None: there is no chain yet.
    NoChain,
    /// None: the node has no seat, and may not get one.
    Ignored,
    /// Every node is asked for a heartbeat.
    Probing {
        /// Validators that vote, as last heard.
        voting: usize,
        /// Validators.
        validators: usize,
        /// Size of a quorum.
        quorum: usize,
        /// Validators that do not vote.
        missing: Vec<NodeId>,
    },
}

impl fmt::Display for ReportAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoChain => f.write_str("noted; there is no chain yet"),
            Self::Ignored => f.write_str("ignored: only reports from approved nodes count"),
            Self::Probing {
                voting,
                validators,
                quorum,
                missing,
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

/// Returns what `/status` and `/membership` show of a lost quorum; `steps` are the newest ones, newest first.
pub(crate) fn shown(recovery: &Recovery, steps: Vec<Event>) -> Option<RecoveryStatus> {
    let shown = recovery.shown()?.clone();
    Some(RecoveryStatus { steps, ..shown })
}
