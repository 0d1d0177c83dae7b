//! The last part of each turn: turns changes in the state of nodes into events.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, NodeId,
    registry_api::{Coded, NodeState},
};

use super::misconduct;
use crate::{
    Now,
    kernel::{
        nodes::liveness::Verdicts,
        observe::{access, refusals},
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        node::{Leaving, NodeRecord},
        rights::Standing,
    },
};

/// What was announced last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Announced {
    states: BTreeMap<NodeId, NodeState>,
    cannot_heal: bool,
    /// Time of the next turn.
    wake_at: Option<Now>,
    /// Nodes in each state.
    counts: Option<BTreeMap<NodeState, usize>>,
}

/// Compares the state of each node with what was announced last.
pub(crate) struct Announcer<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) last: &'a mut Announced,
    pub(crate) out: &'a mut Output,
}

impl Announcer<'_> {
    /// Emits the events, and returns the verdicts on which they rest.
    pub(crate) fn announce(&mut self) -> Verdicts {
        let now = self.out.at.now;
        let verdicts = self.state.verdicts(now);
        self.last
            .states
            .retain(|label, _| verdicts.contains_key(label));
        let mut counts = BTreeMap::<NodeState, usize>::new();
        for (label, verdict) in &verdicts {
            *counts.entry(verdict.state).or_default() += 1;
            let is_healthy = verdict.state == NodeState::Healthy;
            if let Some(node) = self.state.nodes.all().get(label) {
                self.state.fleet.note_health(&node.record, is_healthy, now);
            }
            let before = self.last.states.insert(label.clone(), verdict.state);
            if before == Some(verdict.state) {
                continue;
            }
            let node = label.clone();
            match (verdict.state, verdict.reason.clone()) {
                (NodeState::Healthy, _) => self.out.event(&ClusterEvent::Healthy { node }),
                (NodeState::Failed, Some(why)) if before.is_some() => {
                    self.out.event(&ClusterEvent::Failed { node, why });
                }
                (NodeState::Unreachable, Some(why)) if before.is_some() => {
                    self.out.event(&ClusterEvent::Unreachable { node, why });
                }
                (state, Some(why)) => {
                    tracing::info!(%node, ?state, reason = why.code(), minor = true, "{node}: {why}");
                }
                (state, None) => {
                    tracing::info!(%node, ?state, minor = true, "{node} is sending heartbeats");
                }
            }
        }
        if self.last.counts.as_ref() != Some(&counts) {
            self.out.push(Effect::States(counts.clone()));
            self.last.counts = Some(counts);
        }
        self.silences(&verdicts);
        self.refusal();
        self.leader();
        self.epoch();
        verdicts
    }

    /// Asks to be woken when the first verdict changes by itself.
    pub(crate) fn schedule(&mut self, verdicts: &Verdicts) {
        let wake_at = verdicts.values().filter_map(|v| v.deadline).min();
        if self.last.wake_at != wake_at {
            self.last.wake_at = wake_at;
            self.out.push(Effect::WakeAt(wake_at));
        }
    }

    /// Reports members whose votes ceased to arrive, or arrive again.
    fn silences(&mut self, verdicts: &Verdicts) {
        let now = self.out.at.now;
        for change in misconduct::review_votes(self.state, now, verdicts) {
            let node = change.label;
            self.out.event(&match &change.silence {
                Some(silence) => ClusterEvent::NotVoting {
                    node,
                    symptom: silence.symptom(now),
                },
                None => ClusterEvent::VotesAgain { node },
            });
        }
    }

    /// Records the head at which an epoch came into force: it has finalised a block when the head is higher.
    fn epoch(&mut self) {
        let chain = self.state.membership.chain();
        let epoch = chain.map_or(Epoch(0), |chain| chain.validators.epoch());
        if self.state.membership.entered().0 != epoch {
            let head = self.state.head(self.out.at.now);
            self.state.membership.set_entered(epoch, head);
            self.remove_expelled();
        }
    }

    /// Revokes and removes the nodes that the owners have expelled: their endorsements, which tie them to an owner, are not kept.
    fn remove_expelled(&mut self) {
        let records = self.state.nodes.all().values().map(|node| &node.record);
        let expelled: Vec<NodeRecord> = records
            .filter(|record| access::is_expelled(self.state, &record.public_key))
            .cloned()
            .collect();
        for before in expelled {
            let record = NodeRecord {
                standing: Standing::Revoked,
                leaving: Some(Leaving::Delete),
                ..before.clone()
            };
            if record != before {
                self.state.nodes.put(record, self.out);
                self.out
                    .event(&ClusterEvent::Revoked { node: before.label });
                self.out.push(Effect::NotifyStreams);
            }
        }
    }

    fn refusal(&mut self) {
        let fault = refusals::shown(self.state);
        if std::mem::replace(&mut self.last.cannot_heal, fault.is_some()) != fault.is_some() {
            self.out
                .event(
                    &fault.map_or(ClusterEvent::CanHeal, |fault| ClusterEvent::CannotHeal {
                        fault: fault.clone(),
                    }),
                );
        }
    }

    fn leader(&mut self) {
        let leader = find_leader(self.state, self.out.at.now);
        if leader.as_ref() == self.state.conduct.leader() {
            return;
        }
        self.state.conduct.set_leader(leader.clone());
        if let Some(node) = leader {
            self.out.event(&ClusterEvent::Leads { node });
        }
    }
}

/// Returns the leader: the validator that built the highest block that a living node reports; before the
/// first block, the first validator of the genesis.
pub(crate) fn find_leader(state: &KernelState, now: Now) -> Option<NodeId> {
    let chain = state.membership.chain()?;
    let in_time = |at: &Now| now.saturating_sub(*at) < state.rules.timings.unhealthy_after;
    let newest = state
        .nodes
        .all()
        .values()
        .filter_map(|node| node.live.beat.as_ref())
        .filter(|(at, beat)| in_time(at) && beat.leader.is_some())
        .max_by_key(|(at, beat)| (beat.height, *at));
    match newest {
        Some((_, beat)) if beat.height > chain.document.origin().height() => {
            state.nodes.labels().get(beat.leader.as_ref()?).cloned()
        }
        _ => {
            let first = chain.validators.members().first()?;
            state
                .conduct
                .leader()
                .cloned()
                .or_else(|| state.nodes.labels().get(&first.public_key).cloned())
        }
    }
}
