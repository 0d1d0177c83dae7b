//! Incidents, derived from the event log alone.
//!
//! [`Incidents::follow`] takes each event as it is emitted. A registry that starts feeds it the
//! stored events, so incidents survive a restart or failover without a record of their own.
//!
//! Whether a [`IncidentTrigger`] is a validator's failure depends on more than the log holds, so only the
//! event `incident_detected` opens such an incident. Logs of earlier releases have none.
//!
//! An incident ends when its seat votes again or is given up. Failures of different validators are
//! separate incidents, unless they cost the quorum: a halt or a recovery merges all open ones.

mod fact;
pub(crate) mod monitor;
pub(crate) mod samples;
mod timeline;
pub(crate) mod waits;

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use axolotl_common::{
    NodeId,
    registry_api::{Event, IncidentStage, Notice},
};

use self::fact::{IncidentFact, TimedEvent};
use crate::types::{cluster_event::ClusterEvent, effect::MetricEvent};

pub(crate) use self::{
    fact::{IncidentTrigger, epoch_of},
    timeline::IncidentTimeline,
};

/// The maximum number of incidents that are kept. The oldest ended incident is dropped first.
const MAX_INCIDENTS: usize = 50;
/// A validator that fails again within this time continues its incident, so that a crash loop
/// counts as a single incident.
pub(crate) const RELAPSE_WINDOW_MS: u64 = 60_000;

/// The newest incidents.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    /// The validators as of the last event.
    validators: BTreeSet<NodeId>,
    /// Oldest first.
    timelines: VecDeque<IncidentTimeline>,
    /// When the recovery under way opened its first ballot.
    recovery_started_ms: Option<u64>,
    /// Whether that recovery has signed its record. If so, the next epoch completes the recovery.
    is_recovery_signed: bool,
}

impl Incidents {
    /// Starts with the validators before the first event.
    pub(crate) fn new(validators: BTreeSet<NodeId>) -> Self {
        Self {
            validators,
            ..Self::default()
        }
    }

    /// Returns the incidents, oldest first.
    pub(crate) fn timelines(&self) -> &VecDeque<IncidentTimeline> {
        &self.timelines
    }

    /// Returns the validators as of the last event.
    pub(crate) fn validators(&self) -> &BTreeSet<NodeId> {
        &self.validators
    }

    /// Returns the event that opens or continues an incident, unless the trigger repeats a known
    /// failure or concerns no validator.
    pub(crate) fn detect(&self, trigger: IncidentTrigger, cause: Notice) -> Option<ClusterEvent> {
        let awaiting = |node: &NodeId| self.timelines.iter().find(|timeline| timeline.awaits(node));
        let (is_new, node) = match trigger {
            // One crash has several events.
            IncidentTrigger::Failure(node) | IncidentTrigger::Silence(node) => (
                awaiting(&node).is_none_or(|timeline| !timeline.is_just_detected(&node)),
                Some(node),
            ),
            IncidentTrigger::GivenUp(node) => (awaiting(&node).is_none(), Some(node)),
            IncidentTrigger::QuorumLost => (true, None),
        };

        let concerns_validators = node
            .as_ref()
            .is_none_or(|node| self.validators.contains(node));
        (is_new && concerns_validators).then_some(ClusterEvent::IncidentDetected { node, cause })
    }

    fn open_timelines(&mut self) -> impl Iterator<Item = &mut IncidentTimeline> {
        self.timelines
            .iter_mut()
            .filter(|timeline| timeline.is_open())
    }

    /// Handles an event. Returns the replacements and recoveries that it completes, for metrics.
    pub(crate) fn follow(&mut self, event: &Event) -> Vec<MetricEvent> {
        let Some((fact, event)) = IncidentFact::of(event).zip(TimedEvent::new(event)) else {
            return Vec::new();
        };

        let mut completed = Vec::new();
        match fact {
            IncidentFact::Detected { node, cause } => match node {
                Some(node) => self.failed(node, cause, event),
                None => self.merge_open(cause, event, |merged| merged.quorum_lost(event)),
            },
            IncidentFact::Reached { node, stage } => {
                let is_validator = self.validators.contains(&node);
                // Any node without a seat may turn out to be the successor.
                let concerned = |timeline: &&mut IncidentTimeline| {
                    !is_validator || timeline.awaits(&node) || timeline.is_syncing(&node)
                };
                for timeline in self.open_timelines().filter(concerned) {
                    timeline.reached(&node, stage, event);
                }
            }
            IncidentFact::Added { node, replaces } => {
                if let Some(timeline) = self
                    .open_timelines()
                    .find(|timeline| timeline.awaits(&replaces))
                {
                    timeline.expect_successor(node);
                }
            }
            IncidentFact::Epoch { validators } => completed = self.seated(validators, event),
            IncidentFact::Halted { cause, ago_ms } => {
                let onset = TimedEvent {
                    occurred_at_unix_ms: event.occurred_at_unix_ms.saturating_sub(ago_ms),
                    ..event
                };
                self.merge_open(cause, onset, |merged| merged.halted(event));
            }
            IncidentFact::Resumed => self.open_timelines().for_each(IncidentTimeline::resumed),
            IncidentFact::Ballot => {
                self.recovery_started_ms =
                    self.recovery_started_ms.or(Some(event.occurred_at_unix_ms));
            }
            IncidentFact::RecoverySigned => {
                self.is_recovery_signed = true;
                self.open_timelines().for_each(IncidentTimeline::recovered);
            }
            IncidentFact::RecoveryEnded => {
                self.recovery_started_ms = None;
                self.is_recovery_signed = false;
                self.open_timelines()
                    .for_each(IncidentTimeline::recovery_ended);
            }
            IncidentFact::Measured { incident, wait } => {
                if let Some(timeline) = self
                    .timelines
                    .iter_mut()
                    .find(|timeline| timeline.id() == incident)
                {
                    timeline.measured(wait);
                }
            }
        }

        self.open_timelines()
            .for_each(|timeline| timeline.end_if_healed(event.occurred_at_unix_ms));
        completed
    }

    /// Adds a validator's failure to the incident that it belongs to, or opens a new incident.
    fn failed(&mut self, node: NodeId, cause: Notice, event: TimedEvent<'_>) {
        let newest = |predicate: &dyn Fn(&IncidentTimeline) -> bool| {
            self.timelines.iter().rposition(predicate)
        };
        let existing_index = newest(&|timeline| timeline.awaits(&node))
            .or_else(|| newest(&IncidentTimeline::is_outage))
            .or_else(|| newest(&|timeline| timeline.relapses(&node, event.occurred_at_unix_ms)));

        match existing_index {
            Some(index) => self.timelines[index].failed(node, event),
            None => {
                let mut timeline = IncidentTimeline::new(cause, event);
                timeline.failed(node, event);
                self.add(timeline);
            }
        }
    }

    fn add(&mut self, timeline: IncidentTimeline) {
        if self.timelines.len() == MAX_INCIDENTS {
            let ended = self
                .timelines
                .iter()
                .position(|timeline| !timeline.is_open());
            self.timelines.remove(ended.unwrap_or(0));
        }
        self.timelines.push_back(timeline);
    }

    /// Merges the open incidents into the oldest of them, or opens an incident if there is none,
    /// and applies `mark` to the result.
    fn merge_open(
        &mut self,
        cause: Notice,
        event: TimedEvent<'_>,
        mark: impl FnOnce(&mut IncidentTimeline),
    ) {
        let timelines = std::mem::take(&mut self.timelines).into_iter();
        let (open, ended): (VecDeque<_>, _) = timelines.partition(IncidentTimeline::is_open);
        self.timelines = ended;

        let mut merged = open
            .into_iter()
            .reduce(IncidentTimeline::merge)
            .unwrap_or_else(|| IncidentTimeline::new(cause, event));
        mark(&mut merged);

        self.add(merged);
        self.timelines
            .make_contiguous()
            .sort_by_key(IncidentTimeline::id);
    }

    /// Handles a new validator set. Returns metrics for the replacements and the recovery that it
    /// completes.
    fn seated(&mut self, validators: BTreeSet<NodeId>, event: TimedEvent<'_>) -> Vec<MetricEvent> {
        let before = std::mem::replace(&mut self.validators, validators);
        let gone: Vec<NodeId> = before.difference(&self.validators).cloned().collect();
        let new: Vec<NodeId> = self.validators.difference(&before).cloned().collect();

        // The epoch completes a recovery only if that recovery signed a record.
        let started_ms = self
            .recovery_started_ms
            .take()
            .filter(|_| self.is_recovery_signed);
        self.is_recovery_signed = false;
        let recovery_duration = started_ms.map(|started_ms| {
            Duration::from_millis(event.occurred_at_unix_ms.saturating_sub(started_ms))
        });

        self.open_timelines()
            .flat_map(|timeline| timeline.seated(&gone, &new, event))
            .map(MetricEvent::Replacement)
            .chain(recovery_duration.map(MetricEvent::Recovery))
            .collect()
    }

    /// Returns each node whose next stage the monitor must watch for, with that stage. The other
    /// stages emit events without the monitor.
    pub(crate) fn awaited(&self) -> Vec<(NodeId, IncidentStage)> {
        let open = self.timelines.iter().filter(|timeline| timeline.is_open());
        let mut awaited = Vec::new();
        for step in open.flat_map(IncidentTimeline::next_steps) {
            if !awaited.contains(&step) {
                awaited.push(step);
            }
        }
        awaited
    }
}

#[cfg(test)]
mod tests;
