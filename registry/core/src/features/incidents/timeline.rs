//! One incident.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{
    NodeId,
    membership::MAX_MEMBERS,
    registry_api::{ClientImpact, Incident, IncidentStage, IncidentStep, Notice, Resolution},
};

use super::{RELAPSE_MS, fact::Dated, waits::Wait};

/// Most steps of an incident. The detection stays; steps of bystanders are dropped first, then the oldest.
pub(super) const MAX_STEPS: usize = 64;

/// The course of one incident.
#[derive(Debug)]
pub(crate) struct Timeline {
    id: u64,
    cause: Notice,
    detected_ms: u64,
    /// The validators that failed; at most [`MAX_MEMBERS`].
    nodes: Vec<NodeId>,
    /// The nodes that took their seats; as many at most.
    successors: Vec<NodeId>,
    /// The node that was last added to take a seat, until one is taken.
    expected: Option<NodeId>,
    /// Holders of the affected seats that do not vote, and since when.
    down: BTreeMap<NodeId, u64>,
    /// Includes bystanders: nodes without a seat that started meanwhile, and may become successors.
    steps: Vec<IncidentStep>,
    /// Whether a recovery is under way, which keeps the incident open.
    is_recovering: bool,
    /// Whether blocks have stopped, likewise.
    is_halted: bool,
    is_recovered: bool,
    ended_ms: Option<u64>,
    impact: Option<ClientImpact>,
}

/// Adds a label to a bounded list, unless it is there.
fn include(list: &mut Vec<NodeId>, node: &NodeId) {
    if !list.contains(node) && list.len() < MAX_MEMBERS {
        list.push(node.clone());
    }
}

impl Timeline {
    pub(super) fn new(cause: Notice, Dated { event, ms }: Dated<'_>) -> Self {
        Self {
            id: event.id,
            cause,
            detected_ms: ms,
            nodes: Vec::new(),
            successors: Vec::new(),
            expected: None,
            down: BTreeMap::new(),
            steps: Vec::new(),
            is_recovering: false,
            is_halted: false,
            is_recovered: false,
            ended_ms: None,
            impact: None,
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn detected_ms(&self) -> u64 {
        self.detected_ms
    }

    pub(crate) fn ended_ms(&self) -> Option<u64> {
        self.ended_ms
    }

    /// Returns the validators that failed.
    pub(crate) fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    pub(crate) fn is_open(&self) -> bool {
        self.ended_ms.is_none()
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.impact.is_some()
    }

    pub(super) fn is_outage(&self) -> bool {
        self.is_recovering || self.is_halted
    }

    /// Whether the incident waits for this validator to vote.
    pub(super) fn awaits(&self, node: &NodeId) -> bool {
        self.down.contains_key(node)
    }

    /// Whether another failure of this validator belongs to this incident.
    pub(super) fn relapses(&self, node: &NodeId, ms: u64) -> bool {
        let is_recent = |ended: u64| ms.saturating_sub(ended) < RELAPSE_MS;
        !self.is_recovered && self.nodes.contains(node) && self.ended_ms.is_none_or(is_recent)
    }

    fn last_stage(&self, node: &NodeId) -> Option<IncidentStage> {
        let mut steps = self.steps.iter();
        let last = steps.rfind(|step| step.node.as_ref() == Some(node));
        last.map(|step| step.stage)
    }

    /// Whether nothing has happened to a validator since its failure.
    pub(super) fn is_just_detected(&self, node: &NodeId) -> bool {
        self.last_stage(node) == Some(IncidentStage::Detected)
    }

    /// Whether a node has started during the incident, and has not caught up yet.
    pub(super) fn is_syncing(&self, node: &NodeId) -> bool {
        self.last_stage(node) == Some(IncidentStage::Started)
    }

    fn has_started(&self, node: &NodeId) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| step.stage == IncidentStage::Started && step.node.as_ref() == Some(node))
    }

    fn concerns(&self, step: &IncidentStep) -> bool {
        step.node.as_ref().is_none_or(|node| {
            self.nodes.contains(node)
                || self.successors.contains(node)
                || self.expected.as_ref() == Some(node)
        })
    }

    fn push(
        &mut self,
        stage: IncidentStage,
        node: Option<&NodeId>,
        Dated { event, .. }: Dated<'_>,
    ) {
        self.steps.push(IncidentStep {
            stage,
            time: event.time.clone(),
            node: node.cloned(),
            event_id: event.id,
        });
        while self.steps.len() > MAX_STEPS {
            let bystander = self.steps.iter().position(|step| !self.concerns(step));
            self.steps.remove(bystander.unwrap_or(1));
        }
    }

    pub(super) fn failed(&mut self, node: NodeId, event: Dated<'_>) {
        (self.ended_ms, self.impact) = (None, None);
        include(&mut self.nodes, &node);
        self.push(IncidentStage::Detected, Some(&node), event);
        self.down.entry(node).or_insert(event.ms);
    }

    pub(super) fn reached(&mut self, node: &NodeId, stage: IncidentStage, event: Dated<'_>) {
        // One start has several events.
        if self.last_stage(node) != Some(stage) {
            self.push(stage, Some(node), event);
        }
        if stage == IncidentStage::Voting {
            self.down.remove(node);
        }
    }

    pub(super) fn expect(&mut self, node: NodeId) {
        self.expected = Some(node);
    }

    /// Handles a change of the validators. Returns for how long each replaced one had been down.
    pub(super) fn seated(
        &mut self,
        gone: &[NodeId],
        new: &[NodeId],
        event: Dated<'_>,
    ) -> Vec<Duration> {
        let since = gone.iter().filter_map(|node| self.down.remove(node));
        let took = since.map(|since| Duration::from_millis(event.ms.saturating_sub(since)));
        let took: Vec<Duration> = took.collect();
        // A recovery may replace validators before their silence is noticed.
        if std::mem::take(&mut self.is_recovering) || !took.is_empty() {
            self.expected = None;
            gone.iter().for_each(|node| include(&mut self.nodes, node));
            for node in new {
                include(&mut self.successors, node);
                self.down.insert(node.clone(), event.ms);
            }
            self.push(IncidentStage::Seated, None, event);
        }
        took
    }

    /// Takes in a later incident.
    pub(super) fn merge(mut self, other: Self) -> Self {
        for node in &other.nodes {
            include(&mut self.nodes, node);
        }
        for node in &other.successors {
            include(&mut self.successors, node);
        }
        self.down.extend(other.down);
        self.is_recovering |= other.is_recovering;
        self.is_halted |= other.is_halted;
        self.steps.extend(other.steps);
        self.steps.sort_by_key(|step| step.event_id);
        self.steps.dedup();
        self
    }

    pub(super) fn quorum_lost(&mut self, event: Dated<'_>) {
        self.is_recovering = true;
        self.push(IncidentStage::QuorumLost, None, event);
    }

    pub(super) fn halted(&mut self, event: Dated<'_>) {
        self.is_halted = true;
        self.push(IncidentStage::Halted, None, event);
    }

    pub(super) fn resumed(&mut self) {
        self.is_halted = false;
    }

    pub(super) fn recovered(&mut self) {
        self.is_recovered = true;
    }

    /// Records that no recovery is under way any more.
    pub(super) fn release(&mut self) {
        self.is_recovering = false;
    }

    pub(super) fn end_if_healed(&mut self, ms: u64) {
        if self.down.is_empty() && !self.is_outage() {
            self.ended_ms = Some(ms);
            self.expected = None;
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
        let nodes = self.steps.iter().filter_map(|step| step.node.as_ref());
        let syncing = nodes.filter(|node| self.is_syncing(node));
        let syncing = syncing.map(|node| (node.clone(), IncidentStage::Synced));
        let down = self.down.keys();
        syncing.chain(down.map(|node| (node.clone(), IncidentStage::Voting)))
    }

    fn resolution(&self) -> Resolution {
        let any_started = |nodes: &[NodeId]| nodes.iter().any(|node| self.has_started(node));
        let mut stages = self.steps.iter().map(|step| step.stage);
        if self.is_recovered {
            Resolution::Recovery
        } else if any_started(&self.successors) {
            Resolution::Replacement
        } else if !self.successors.is_empty() {
            Resolution::Spare
        } else if stages.any(|stage| stage == IncidentStage::Seated) {
            Resolution::Removal
        } else if any_started(&self.nodes) {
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
            failed_nodes: self.nodes.clone(),
            replacement_nodes: self
                .successors
                .iter()
                .chain(&self.expected)
                .cloned()
                .collect(),
            steps: steps.cloned().collect(),
            resolution: self.ended_ms.map(|_| self.resolution()),
            duration_ms: self.ended_ms.map(|ms| ms.saturating_sub(self.detected_ms)),
            impact: self.impact.or(so_far),
        }
    }
}
