//! One incident.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{
    NodeId,
    membership::MAX_MEMBERS,
    registry_api::{ClientImpact, Incident, IncidentStage, IncidentStep, Notice, Resolution},
};

use super::{RELAPSE_WINDOW_MS, fact::TimedEvent, waits::Wait};

/// The maximum number of steps in an incident. The detection is always kept. Steps of uninvolved
/// nodes are dropped first, then the oldest steps.
pub(super) const MAX_STEPS: usize = 64;

/// The course of one incident.
#[derive(Debug)]
pub(crate) struct IncidentTimeline {
    id: u64,
    cause: Notice,
    detected_at_ms: u64,
    /// The validators that failed; at most [`MAX_MEMBERS`].
    failed_nodes: Vec<NodeId>,
    /// The nodes that took the failed validators' seats; at most [`MAX_MEMBERS`].
    successors: Vec<NodeId>,
    /// The node that was last added to take a seat, until a seat is taken.
    expected_successor: Option<NodeId>,
    /// Holders of the affected seats that do not vote, and since when.
    seat_holder_down_since_ms: BTreeMap<NodeId, u64>,
    /// Includes bystanders: nodes without a seat that started meanwhile, and may become successors.
    steps: Vec<IncidentStep>,
    /// Whether a recovery is under way, which keeps the incident open.
    is_recovering: bool,
    /// Whether blocks have stopped, which also keeps the incident open.
    is_halted: bool,
    /// Whether a recovery signed its record during the incident.
    is_recovery_signed: bool,
    ended_at_ms: Option<u64>,
    impact: Option<ClientImpact>,
}

/// Adds a label to a bounded list, unless it is there.
fn push_unique(list: &mut Vec<NodeId>, node: &NodeId) {
    if !list.contains(node) && list.len() < MAX_MEMBERS {
        list.push(node.clone());
    }
}

impl IncidentTimeline {
    pub(super) fn new(
        cause: Notice,
        TimedEvent {
            event,
            occurred_at_unix_ms: wall_ms,
        }: TimedEvent<'_>,
    ) -> Self {
        Self {
            id: event.id,
            cause,
            detected_at_ms: wall_ms,
            failed_nodes: Vec::new(),
            successors: Vec::new(),
            expected_successor: None,
            seat_holder_down_since_ms: BTreeMap::new(),
            steps: Vec::new(),
            is_recovering: false,
            is_halted: false,
            is_recovery_signed: false,
            ended_at_ms: None,
            impact: None,
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn detected_ms(&self) -> u64 {
        self.detected_at_ms
    }

    pub(crate) fn ended_ms(&self) -> Option<u64> {
        self.ended_at_ms
    }

    /// Returns the validators that failed.
    pub(crate) fn nodes(&self) -> &[NodeId] {
        &self.failed_nodes
    }

    pub(crate) fn is_open(&self) -> bool {
        self.ended_at_ms.is_none()
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.impact.is_some()
    }

    pub(super) fn is_outage(&self) -> bool {
        self.is_recovering || self.is_halted
    }

    /// Returns whether the incident waits for this validator to vote.
    pub(super) fn awaits(&self, node: &NodeId) -> bool {
        self.seat_holder_down_since_ms.contains_key(node)
    }

    /// Returns whether another failure of this validator belongs to this incident.
    pub(super) fn relapses(&self, node: &NodeId, wall_ms: u64) -> bool {
        let is_recent = |ended: u64| wall_ms.saturating_sub(ended) < RELAPSE_WINDOW_MS;
        !self.is_recovery_signed
            && self.failed_nodes.contains(node)
            && self.ended_at_ms.is_none_or(is_recent)
    }

    fn last_stage(&self, node: &NodeId) -> Option<IncidentStage> {
        self.steps
            .iter()
            .rfind(|step| step.node.as_ref() == Some(node))
            .map(|step| step.stage)
    }

    /// Returns whether nothing has happened to a validator since its failure.
    pub(super) fn is_just_detected(&self, node: &NodeId) -> bool {
        self.last_stage(node) == Some(IncidentStage::Detected)
    }

    /// Returns whether a node has started during the incident, and has not caught up yet.
    pub(super) fn is_syncing(&self, node: &NodeId) -> bool {
        self.last_stage(node) == Some(IncidentStage::Started)
    }

    fn has_started(&self, node: &NodeId) -> bool {
        self.steps
            .iter()
            .any(|step| step.stage == IncidentStage::Started && step.node.as_ref() == Some(node))
    }

    /// Returns whether a step is about the whole chain, a failed validator or a successor.
    fn concerns(&self, step: &IncidentStep) -> bool {
        step.node.as_ref().is_none_or(|node| {
            self.failed_nodes.contains(node)
                || self.successors.contains(node)
                || self.expected_successor.as_ref() == Some(node)
        })
    }

    fn push(
        &mut self,
        stage: IncidentStage,
        node: Option<&NodeId>,
        TimedEvent { event, .. }: TimedEvent<'_>,
    ) {
        self.steps.push(IncidentStep {
            stage,
            time: event.time.clone(),
            node: node.cloned(),
            event_id: event.id,
        });

        // Without a bystander, drop the step at index 1: the oldest after the detection.
        while self.steps.len() > MAX_STEPS {
            let bystander = self.steps.iter().position(|step| !self.concerns(step));
            self.steps.remove(bystander.unwrap_or(1));
        }
    }

    pub(super) fn failed(&mut self, node: NodeId, event: TimedEvent<'_>) {
        // A relapse reopens the incident.
        self.ended_at_ms = None;
        self.impact = None;

        push_unique(&mut self.failed_nodes, &node);
        self.push(IncidentStage::Detected, Some(&node), event);
        self.seat_holder_down_since_ms
            .entry(node)
            .or_insert(event.occurred_at_unix_ms);
    }

    pub(super) fn reached(&mut self, node: &NodeId, stage: IncidentStage, event: TimedEvent<'_>) {
        // One start has several events.
        if self.last_stage(node) != Some(stage) {
            self.push(stage, Some(node), event);
        }
        if stage == IncidentStage::Voting {
            self.seat_holder_down_since_ms.remove(node);
        }
    }

    pub(super) fn expect_successor(&mut self, node: NodeId) {
        self.expected_successor = Some(node);
    }

    /// Handles a change of the validators. Returns for how long each replaced validator had been
    /// down.
    pub(super) fn seated(
        &mut self,
        gone: &[NodeId],
        new: &[NodeId],
        event: TimedEvent<'_>,
    ) -> Vec<Duration> {
        let downtimes: Vec<Duration> = gone
            .iter()
            .filter_map(|node| self.seat_holder_down_since_ms.remove(node))
            .map(|since_ms| {
                Duration::from_millis(event.occurred_at_unix_ms.saturating_sub(since_ms))
            })
            .collect();

        // A recovery may replace validators before their silence is noticed.
        if std::mem::take(&mut self.is_recovering) || !downtimes.is_empty() {
            self.expected_successor = None;
            gone.iter()
                .for_each(|node| push_unique(&mut self.failed_nodes, node));
            for node in new {
                push_unique(&mut self.successors, node);
                self.seat_holder_down_since_ms
                    .insert(node.clone(), event.occurred_at_unix_ms);
            }
            self.push(IncidentStage::Seated, None, event);
        }
        downtimes
    }

    /// Merges a later incident into this one.
    pub(super) fn merge(mut self, other: Self) -> Self {
        for node in &other.failed_nodes {
            push_unique(&mut self.failed_nodes, node);
        }
        for node in &other.successors {
            push_unique(&mut self.successors, node);
        }
        self.seat_holder_down_since_ms
            .extend(other.seat_holder_down_since_ms);
        self.is_recovering |= other.is_recovering;
        self.is_halted |= other.is_halted;

        self.steps.extend(other.steps);
        self.steps.sort_by_key(|step| step.event_id);
        self.steps.dedup();
        self
    }

    pub(super) fn quorum_lost(&mut self, event: TimedEvent<'_>) {
        self.is_recovering = true;
        self.push(IncidentStage::QuorumLost, None, event);
    }

    pub(super) fn halted(&mut self, event: TimedEvent<'_>) {
        self.is_halted = true;
        self.push(IncidentStage::Halted, None, event);
    }

    pub(super) fn resumed(&mut self) {
        self.is_halted = false;
    }

    pub(super) fn recovered(&mut self) {
        self.is_recovery_signed = true;
    }

    /// Records that no recovery is under way any more.
    pub(super) fn recovery_ended(&mut self) {
        self.is_recovering = false;
    }

    pub(super) fn end_if_healed(&mut self, wall_ms: u64) {
        if self.seat_holder_down_since_ms.is_empty() && !self.is_outage() {
            self.ended_at_ms = Some(wall_ms);
            self.expected_successor = None;
        }
    }

    pub(super) fn measured(&mut self, longest_wait_ms: Wait) {
        self.impact = Some(ClientImpact {
            longest_wait_for_block_ms: longest_wait_ms,
            covers_whole_incident: true,
        });
    }

    /// Returns the nodes that are to catch up, then those that are to vote.
    pub(super) fn next_steps(&self) -> impl Iterator<Item = (NodeId, IncidentStage)> {
        let to_sync = self
            .steps
            .iter()
            .filter_map(|step| step.node.as_ref())
            .filter(|node| self.is_syncing(node))
            .map(|node| (node.clone(), IncidentStage::Synced));
        let to_vote = self
            .seat_holder_down_since_ms
            .keys()
            .map(|node| (node.clone(), IncidentStage::Voting));
        to_sync.chain(to_vote)
    }

    fn resolution(&self) -> Resolution {
        let any_started = |nodes: &[NodeId]| nodes.iter().any(|node| self.has_started(node));
        let has_set_changed = || {
            self.steps
                .iter()
                .any(|step| step.stage == IncidentStage::Seated)
        };

        if self.is_recovery_signed {
            Resolution::Recovery
        } else if any_started(&self.successors) {
            Resolution::Replacement
        } else if !self.successors.is_empty() {
            Resolution::Spare
        } else if has_set_changed() {
            Resolution::Removal
        } else if any_started(&self.failed_nodes) {
            Resolution::Restart
        } else {
            Resolution::Return
        }
    }

    /// Returns the incident as the API shows it. `so_far` is shown until the impact is measured.
    pub(crate) fn shown(&self, so_far: Option<ClientImpact>) -> Incident {
        let steps = self.steps.iter().filter(|step| self.concerns(step));
        Incident {
            id: self.id,
            cause: self.cause.clone(),
            failed_nodes: self.failed_nodes.clone(),
            replacement_nodes: self
                .successors
                .iter()
                .chain(&self.expected_successor)
                .cloned()
                .collect(),
            steps: steps.cloned().collect(),
            resolution: self.ended_at_ms.map(|_| self.resolution()),
            duration_ms: self
                .ended_at_ms
                .map(|wall_ms| wall_ms.saturating_sub(self.detected_at_ms)),
            impact: self.impact.or(so_far),
        }
    }
}
