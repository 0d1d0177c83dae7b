//! Recovery of lost quorums: performs the steps of the recovery's state machine, each durable before the
//! next.

use std::fmt;

use axolotl_common::{
    ChainRef, NodeId, PublicKey, SignedRecord,
    recovery::{RegistryStart, StartId},
    registry_api::{
        ConsensusFailure, Directive, Event, Notice, RecoverRequest, RecoveryAnswer, RecoveryPhase,
        RecoveryStatus,
    },
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use crate::{
    CallError, MAX_REPORTED_PEERS, MAX_TEXT_LEN, Settings, Signed,
    effect::{Effect, Output},
    membership::Membership,
    observed::Seat,
    occurrence::Occurrence,
    plan::{Recovering, SeatChange},
    recovery::{Change, Milestone, Recovery, Refused, Seen, Step},
    registration::{FieldFault, Refusal},
    state::State,
    stored::{StartRecord, StoredEpoch, Write},
};

/// Most writes of one turn; more than any recovery makes in a row.
const STEPS_PER_TURN: usize = 300;

/// Progress of a recovery, without the parts that change at every observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    phase: RecoveryPhase,
    ballot: Option<String>,
    survivors: usize,
}

/// Recovers from a lost quorum, and handles what nodes and operators report about it.
pub(crate) struct Healing<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) recovery: &'a mut Recovery,
    /// Progress that was logged last.
    pub(crate) logged: &'a mut Option<Progress>,
    pub(crate) settings: &'a Settings,
    pub(crate) out: &'a mut Output,
}

impl Healing<'_> {
    fn membership(&mut self) -> Membership<'_> {
        Membership {
            state: self.state,
            settings: self.settings,
            out: self.out,
        }
    }

    /// Passes the recovery its view of the cluster. Returns `None` before the genesis.
    fn with_seen<R>(&mut self, look: impl FnOnce(&mut Recovery, &Seen<'_>) -> R) -> Option<R> {
        let now = self.out.at.now;
        let fence = self.state.outdated(now);
        let fence = fence.or_else(|| self.state.lapsed(now));
        let seen = self.state.seen(now, fence)?;
        Some(look(self.recovery, &seen))
    }

    /// Takes steps until nothing is left to be written now.
    pub(crate) fn recover(&mut self) {
        let now = self.out.at.now;
        for _ in 0..STEPS_PER_TURN {
            match self.with_seen(|recovery, seen| recovery.step(seen, now)) {
                Some(Step::Write { change, milestone }) => self.perform(change, milestone),
                Some(Step::Send(orders)) => {
                    self.give(orders);
                    break;
                }
                Some(Step::Rest) | None => break,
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
        let progress = shown.map(|shown| Progress {
            phase: shown.phase,
            ballot: shown.ballot.clone(),
            survivors: shown.survivors,
        });
        if let Some(shown) = shown.filter(|_| progress != *self.logged) {
            tracing::info!(
                phase = shown.phase.as_str(),
                reason = shown.summary.code,
                "recovery: {}",
                shown.summary
            );
        }
        *self.logged = progress;
    }

    /// Makes a change durable, applies it, and reports it.
    fn perform(&mut self, change: Change, milestone: Milestone) {
        let Some(chain) = self.state.chain.as_mut() else {
            return;
        };
        let in_force = chain.validators.epoch();
        match &change {
            Change::Ledger(ledger) => self.out.persist(Write::Ledger(ledger.clone())),
            Change::Statement(signed) => self.out.persist(Write::Statement(signed.clone())),
            Change::Adopt(signed) => {
                let number = signed.record.number;
                let known = chain.pending.as_ref().map(|p| p.record.number);
                let is_newest = known.max(Some(in_force)) < Some(number);
                let pending = if is_newest { Some(number) } else { known };
                self.out.persist(Write::Record {
                    signed: signed.clone(),
                    epoch: StoredEpoch { in_force, pending },
                });
                if is_newest {
                    chain.pending = Some((**signed).clone());
                }
                chain.add((**signed).clone());
            }
            Change::Carried(signed) => {
                // Planned records of this store are void: the adopted block carries another one.
                chain.pending = None;
                self.out.persist(Write::Learned {
                    signed: signed.clone(),
                    epoch: StoredEpoch {
                        in_force,
                        pending: None,
                    },
                });
                chain.add((**signed).clone());
            }
            Change::Record {
                ballot,
                draft,
                acknowledgements,
            } => {
                let reference: ChainRef = chain.document.chain();
                let signed = SignedRecord {
                    acknowledgements: acknowledgements.clone(),
                    approvals: self.recovery.memory().ledger.approvals.clone(),
                    ..self.settings.sign(&reference, (**draft).clone())
                };
                self.out.persist(Write::RecoveryRecord {
                    ballot: *ballot,
                    signed: Box::new(signed.clone()),
                    epoch: StoredEpoch {
                        in_force,
                        pending: Some(signed.record.number),
                    },
                });
                chain.add(signed.clone());
                chain.pending = Some(signed);
            }
            Change::Propose { members } => {
                let why = SeatChange::Renumbered;
                self.membership().propose(members.clone(), why);
            }
        }
        self.recovery.apply(&change);
        self.out.push(Effect::NotifyStreams);
        self.out.event(&Occurrence::Recovery(milestone));
    }

    fn give(&mut self, orders: Vec<(PublicKey, Directive)>) {
        for (key, order) in orders {
            let label = self.state.by_key(&key);
            if let Some(label) = label.map(|node| node.record.label.clone()) {
                self.state.order(&label, order);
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
            self.membership().succeeded(key, *successor);
        }
        let Some(chain) = &self.state.chain else {
            return;
        };
        let epochs = chain.epochs();
        let now = self.out.at.now;
        for fault in self.recovery.take(&epochs, key, answer, refusal, now) {
            tracing::warn!(node = %label, code = fault.code(), "{label} answered what does not hold: {fault}");
        }
        self.out.push(Effect::Recover);
    }

    /// Handles an operator's decision. `fresh` names a new start, should one be needed.
    pub(crate) fn grant(
        &mut self,
        request: &RecoverRequest,
        fresh: StartId,
    ) -> Result<Notice, CallError> {
        let granted = self
            .with_seen(|recovery, seen| recovery.grant(seen, request, fresh))
            .unwrap_or(Err(Refused::NoChain))
            .map_err(Refusal::Recovery)?;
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
        self.recovery.apply(&Change::Ledger(granted.ledger));
        self.out.push(Effect::NotifyStreams);
        let granted = Occurrence::Recovery(granted.milestone);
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
        let invalid = |field, fault| Refusal::Invalid { field, fault };
        if let Some(signed) = signed {
            self.state.count(now, &signed.key, signed.counter)?;
            let label = report.node_id.as_ref();
            let label = label.ok_or_else(|| invalid("node_id", FieldFault::Missing))?;
            let node = self.state.speaks_for(&signed.key, label)?;
            if !self.state.is_trusted(&node.record) {
                return Ok((&ReportAnswer::Ignored).into());
            }
        }
        if report.reason.len() > MAX_TEXT_LEN {
            return Err(invalid("reason", FieldFault::TooLong { max: MAX_TEXT_LEN }).into());
        }
        if report.peers.len() > MAX_REPORTED_PEERS {
            return Err(invalid(
                "peers",
                FieldFault::TooMany {
                    max: MAX_REPORTED_PEERS,
                },
            )
            .into());
        }
        self.out.event(&Occurrence::NoBlocks {
            node: report.node_id.clone(),
            height: report.height,
            epoch: report.epoch,
            round: report.round,
            last_commit_age_ms: report.last_commit_age_ms,
            peers: report.peers.len(),
            reason: report.reason.clone(),
        });
        self.out.push(Effect::Replan);
        let Some(chain) = &self.state.chain else {
            return Ok((&ReportAnswer::NoChain).into());
        };
        let (n, quorum) = (chain.validators.len(), chain.validators.quorum());
        let observed = self.state.observe(now, None);
        // Every node is asked at once: the last reports may be seconds old.
        self.recovery.report(report.height, now);
        if self.recovery.take_probe(now) {
            self.membership().probe();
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
            Self::Ignored => f.write_str("ignored: only reports of approved nodes count"),
            Self::Probing {
                voting,
                validators,
                quorum,
                missing,
            } => {
                write!(
                    f,
                    "every node is asked for a heartbeat; as last heard, {voting} of {validators} validators \
                     vote and {quorum} make a quorum"
                )?;
                if missing.is_empty() {
                    return Ok(());
                }
                let names: Vec<&str> = missing.iter().map(NodeId::as_str).collect();
                write!(
                    f,
                    "; missing: {}. Those that exited are started again, and failed ones are replaced",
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
