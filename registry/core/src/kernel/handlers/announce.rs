//! Turns changes in the state of nodes into events.
//!
//! This runs at the end of each *turn*, which is the handling of one input. It compares the state
//! with what was last announced, so it also notices changes that come only from the passing of
//! time.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, NodeId, PublicKey,
    registry_api::{CodedNotice, NodeState},
};

use super::misconduct;
use crate::{
    Now,
    kernel::{
        nodes::liveness::{LivenessVerdict, LivenessVerdicts},
        observe::{access, refusals},
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        node::{DepartureKind, NodeRecord},
        rights::SeatApproval,
    },
};

/// What was last announced, so that only changes lead to events and effects.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastAnnouncedState {
    node_states: BTreeMap<NodeId, NodeState>,
    /// Whether the runtime refused to start nodes.
    runtime_refuses_spawns: bool,
    /// When the core asked to be woken for its next turn.
    wake_at: Option<Now>,
    /// The number of nodes in each state.
    nodes_per_state: Option<BTreeMap<NodeState, usize>>,
}

/// Compares the state with what was last announced, and emits events for the differences.
pub(crate) struct StateChangeAnnouncer<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) last_announced: &'a mut LastAnnouncedState,
    pub(crate) out: &'a mut EffectCollector,
}

impl StateChangeAnnouncer<'_> {
    /// Emits the events, and returns the liveness verdicts on which they are based.
    pub(crate) fn announce(&mut self) -> LivenessVerdicts {
        let verdicts = self
            .state
            .liveness_verdicts(self.out.input_time.monotonic_now);

        self.announce_node_states(&verdicts);
        self.announce_missing_votes(&verdicts);
        self.announce_runtime_refusal();
        self.announce_leader();
        self.note_new_epoch();
        verdicts
    }

    /// Asks to be woken at the earliest time at which a verdict can change without a new report.
    pub(crate) fn schedule_wake_up(&mut self, verdicts: &LivenessVerdicts) {
        let wake_at = verdicts
            .values()
            .filter_map(|verdict| verdict.reevaluate_at)
            .min();
        if self.last_announced.wake_at != wake_at {
            self.last_announced.wake_at = wake_at;
            self.out.push(Effect::WakeAt(wake_at));
        }
    }

    /// Reports each node whose state has changed, and the number of nodes in each state.
    fn announce_node_states(&mut self, verdicts: &LivenessVerdicts) {
        let now = self.out.input_time.monotonic_now;
        self.last_announced
            .node_states
            .retain(|label, _| verdicts.contains_key(label));

        let mut nodes_per_state = BTreeMap::<NodeState, usize>::new();
        for (label, verdict) in verdicts {
            *nodes_per_state.entry(verdict.state).or_default() += 1;

            // The fleet resets a node's crash back-off once the node has been healthy for a while.
            if let Some(node) = self.state.nodes.all().get(label) {
                let is_healthy = verdict.state == NodeState::Healthy;
                self.state
                    .managed_nodes
                    .note_health(&node.record, is_healthy, now);
            }

            let previous_state = self
                .last_announced
                .node_states
                .insert(label.clone(), verdict.state);
            if previous_state != Some(verdict.state) {
                self.announce_state_change(label.clone(), verdict, previous_state);
            }
        }

        if self.last_announced.nodes_per_state.as_ref() != Some(&nodes_per_state) {
            self.out
                .push(Effect::PublishNodeCounts(nodes_per_state.clone()));
            self.last_announced.nodes_per_state = Some(nodes_per_state);
        }
    }

    /// Emits an event if a node has become healthy, or has changed from another state to failed or
    /// unreachable. Only logs all other changes.
    fn announce_state_change(
        &mut self,
        node: NodeId,
        verdict: &LivenessVerdict,
        previous_state: Option<NodeState>,
    ) {
        match (verdict.state, verdict.reason.clone()) {
            (NodeState::Healthy, _) => self.out.event(&ClusterEvent::Healthy { node }),
            (NodeState::Failed, Some(why)) if previous_state.is_some() => {
                self.out.event(&ClusterEvent::Failed { node, why });
            }
            (NodeState::Unreachable, Some(why)) if previous_state.is_some() => {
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

    /// Reports the validators whose votes have stopped arriving, or are arriving again.
    fn announce_missing_votes(&mut self, verdicts: &LivenessVerdicts) {
        let now = self.out.input_time.monotonic_now;
        for change in misconduct::review_votes(self.state, now, verdicts) {
            let node = change.label;
            let event = match &change.silence {
                Some(silence) => ClusterEvent::NotVoting {
                    node,
                    symptom: silence.symptom(now),
                },
                None => ClusterEvent::VotesAgain { node },
            };
            self.out.event(&event);
        }
    }

    /// Handles an epoch that has just come into force.
    fn note_new_epoch(&mut self) {
        let chain = self.state.membership.chain();
        let epoch = chain.map_or(Epoch(0), |chain| chain.validators_in_force.epoch());
        let (previous_epoch, _) = self.state.membership.epoch_first_seen();
        if epoch == previous_epoch {
            return;
        }

        // Remember the current head: a higher head will show that the new epoch has finalised a
        // block.
        let head = self.state.head(self.out.input_time.monotonic_now);
        self.state.membership.set_epoch_first_seen(epoch, head);
        self.remove_expelled();
    }

    /// Marks the nodes that the owners have expelled as revoked and removed.
    ///
    /// The mark must be in the node's own record. Only its endorsement ties a node to an owner, and
    /// the endorsements of former owners are not kept.
    fn remove_expelled(&mut self) {
        let records = self.state.nodes.all().values().map(|node| &node.record);
        let expelled: Vec<NodeRecord> = records
            .filter(|record| access::is_expelled(self.state, &record.public_key))
            .cloned()
            .collect();

        for old_record in expelled {
            let record = NodeRecord {
                seat_approval: SeatApproval::Revoked,
                requested_departure: Some(DepartureKind::Delete),
                ..old_record.clone()
            };
            if record != old_record {
                self.state.nodes.put(record, self.out);
                self.out.event(&ClusterEvent::Revoked {
                    node: old_record.label,
                });
                self.out.push(Effect::NotifyStreams);
            }
        }
    }

    /// Reports that the runtime has become unable to start nodes, or is able to again.
    fn announce_runtime_refusal(&mut self) {
        let fault = refusals::refusal_to_show(self.state);
        if self.last_announced.runtime_refuses_spawns == fault.is_some() {
            return;
        }
        self.last_announced.runtime_refuses_spawns = fault.is_some();

        let event = match fault {
            Some(fault) => ClusterEvent::CannotHeal {
                fault: fault.clone(),
            },
            None => ClusterEvent::CanHeal,
        };
        self.out.event(&event);
    }

    /// Records and reports a change of the consensus leader.
    fn announce_leader(&mut self) {
        let leader = find_leader(self.state, self.out.input_time.monotonic_now);
        if leader.as_ref() == self.state.validator_conduct.leader() {
            return;
        }

        self.state.validator_conduct.set_leader(leader.clone());
        if let Some(node) = leader {
            self.out.event(&ClusterEvent::Leads { node });
        }
    }
}

/// Returns the leader: the validator that built the highest block in any recent heartbeat.
pub(crate) fn find_leader(state: &KernelState, now: Now) -> Option<NodeId> {
    let chain = state.membership.chain()?;
    let label_of = |key: &PublicKey| state.nodes.labels().get(key).cloned();

    let highest_report = state
        .nodes
        .all()
        .values()
        .filter_map(|node| node.volatile.last_heartbeat.as_ref())
        .filter(|(received_at, _)| state.is_recent_report(*received_at, now))
        .filter(|(_, heartbeat)| heartbeat.head_block_builder.is_some())
        .max_by_key(|(received_at, heartbeat)| (heartbeat.height, *received_at));
    if let Some((_, heartbeat)) = highest_report
        && heartbeat.height > chain.genesis_document.origin().height()
    {
        return label_of(heartbeat.head_block_builder.as_ref()?);
    }

    // No node reports a block. Keep the last known leader, or else take the first validator, which
    // proposes the first block after the genesis.
    let first_validator = chain.validators_in_force.members().first()?;
    let last_known_leader = state.validator_conduct.leader().cloned();
    last_known_leader.or_else(|| label_of(&first_validator.public_key))
}
