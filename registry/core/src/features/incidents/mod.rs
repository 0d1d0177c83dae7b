//! Incidents, derived from the event log alone.
//!
//! [`Incidents::follow`] takes each event as it is emitted. A registry that starts feeds it the stored events, so incidents
//! survive a restart or failover without a record of their own.
//!
//! Whether a [`Trigger`] is a validator's failure depends on more than the log holds, so only the event `incident_detected` opens
//! such an incident. Logs of earlier releases have none.
//!
//! An incident ends when its seat votes again or is given up. Failures of different
//! validators are separate incidents, unless they cost the quorum: a halt or a recovery merges all open ones.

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

use self::fact::{Dated, Fact};
use crate::types::{cluster_event::ClusterEvent, effect::MetricEvent};

pub(crate) use self::{
    fact::{Trigger, epoch_of},
    timeline::Timeline,
};

/// Most incidents that are kept; the oldest ended one is dropped first.
const MAX_INCIDENTS: usize = 50;
/// A validator that fails again within this time continues its incident, so that a crash loop is one.
pub(crate) const RELAPSE_MS: u64 = 60_000;

/// The newest incidents.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    /// The validators as of the last event.
    validators: BTreeSet<NodeId>,
    /// Oldest first.
    timelines: VecDeque<Timeline>,
    /// When the recovery under way opened its first ballot.
    recovery_ms: Option<u64>,
    /// Whether it has signed its record: the next epoch completes it.
    is_signed: bool,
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
    pub(crate) fn timelines(&self) -> &VecDeque<Timeline> {
        &self.timelines
    }

    /// Returns the validators as of the last event.
    pub(crate) fn validators(&self) -> &BTreeSet<NodeId> {
        &self.validators
    }

    /// Returns the event that opens or continues an incident, unless the trigger is old news or concerns no validator.
    pub(crate) fn detect(&self, trigger: Trigger, cause: Notice) -> Option<ClusterEvent> {
        let awaiting = |node: &NodeId| self.timelines.iter().find(|one| one.awaits(node));
        let (is_news, node) = match trigger {
            // One crash has several events.
            Trigger::Failure(node) | Trigger::Silence(node) => (
                awaiting(&node).is_none_or(|one| !one.is_just_detected(&node)),
                Some(node),
            ),
            Trigger::GivenUp(node) => (awaiting(&node).is_none(), Some(node)),
            Trigger::QuorumLost => (true, None),
        };
        let counts = node
            .as_ref()
            .is_none_or(|node| self.validators.contains(node));
        (is_news && counts).then_some(ClusterEvent::IncidentDetected { node, cause })
    }

    fn open_ones(&mut self) -> impl Iterator<Item = &mut Timeline> {
        self.timelines.iter_mut().filter(|one| one.is_open())
    }

    /// Handles an event. Returns the replacements and recoveries that it completes, for metrics.
    pub(crate) fn follow(&mut self, event: &Event) -> Vec<MetricEvent> {
        let Some((fact, event)) = Fact::of(event).zip(Dated::new(event)) else {
            return Vec::new();
        };
        let mut completed = Vec::new();
        match fact {
            Fact::Detected { node, cause } => match node {
                Some(node) => self.failed(node, cause, event),
                None => self.merge_open(cause, event, |merged| merged.quorum_lost(event)),
            },
            Fact::Reached { node, stage } => {
                let is_validator = self.validators.contains(&node);
                // Any node without a seat may turn out to be the successor.
                let concerned = |one: &&mut Timeline| {
                    !is_validator || one.awaits(&node) || one.is_syncing(&node)
                };
                for one in self.open_ones().filter(concerned) {
                    one.reached(&node, stage, event);
                }
            }
            Fact::Added { node, replaces } => {
                if let Some(one) = self.open_ones().find(|one| one.awaits(&replaces)) {
                    one.expect(node);
                }
            }
            Fact::Epoch { validators } => completed = self.seated(validators, event),
            Fact::Halted { cause, ago_ms } => {
                let onset = Dated {
                    ms: event.ms.saturating_sub(ago_ms),
                    ..event
                };
                self.merge_open(cause, onset, |merged| merged.halted(event));
            }
            Fact::Resumed => self.open_ones().for_each(Timeline::resumed),
            Fact::Ballot => self.recovery_ms = self.recovery_ms.or(Some(event.ms)),
            Fact::RecoverySigned => {
                self.is_signed = true;
                self.open_ones().for_each(Timeline::recovered);
            }
            Fact::RecoveryEnded => {
                (self.recovery_ms, self.is_signed) = (None, false);
                self.open_ones().for_each(Timeline::release);
            }
            Fact::Measured { incident, wait } => {
                if let Some(one) = self.timelines.iter_mut().find(|one| one.id() == incident) {
                    one.measured(wait);
                }
            }
        }
        self.open_ones().for_each(|one| one.end_if_healed(event.ms));
        completed
    }

    fn failed(&mut self, node: NodeId, cause: Notice, event: Dated<'_>) {
        let newest = |is_it: &dyn Fn(&Timeline) -> bool| self.timelines.iter().rposition(is_it);
        let known = newest(&|one| one.awaits(&node))
            .or_else(|| newest(&Timeline::is_outage))
            .or_else(|| newest(&|one| one.relapses(&node, event.ms)));
        match known {
            Some(place) => self.timelines[place].failed(node, event),
            None => {
                let mut timeline = Timeline::new(cause, event);
                timeline.failed(node, event);
                self.add(timeline);
            }
        }
    }

    fn add(&mut self, timeline: Timeline) {
        if self.timelines.len() == MAX_INCIDENTS {
            let ended = self.timelines.iter().position(|one| !one.is_open());
            self.timelines.remove(ended.unwrap_or(0));
        }
        self.timelines.push_back(timeline);
    }

    /// Merges the open incidents into the oldest of them.
    fn merge_open(&mut self, cause: Notice, event: Dated<'_>, mark: impl FnOnce(&mut Timeline)) {
        let timelines = std::mem::take(&mut self.timelines).into_iter();
        let (open, ended): (VecDeque<_>, _) = timelines.partition(Timeline::is_open);
        self.timelines = ended;
        let merged = open.into_iter().reduce(Timeline::merge);
        let mut merged = merged.unwrap_or_else(|| Timeline::new(cause, event));
        mark(&mut merged);
        self.add(merged);
        self.timelines.make_contiguous().sort_by_key(Timeline::id);
    }

    fn seated(&mut self, validators: BTreeSet<NodeId>, event: Dated<'_>) -> Vec<MetricEvent> {
        let before = std::mem::replace(&mut self.validators, validators);
        let gone: Vec<NodeId> = before.difference(&self.validators).cloned().collect();
        let new: Vec<NodeId> = self.validators.difference(&before).cloned().collect();
        let began = self.recovery_ms.take();
        let began = began.filter(|_| self.is_signed);
        self.is_signed = false;
        let recovery = began.map(|began| Duration::from_millis(event.ms.saturating_sub(began)));
        let replaced = self
            .open_ones()
            .flat_map(|one| one.seated(&gone, &new, event));
        let replaced = replaced.map(MetricEvent::Replacement);
        replaced
            .chain(recovery.map(MetricEvent::Recovery))
            .collect()
    }

    /// Returns the nodes whose next step the registry has to look out for, each with that step. Other steps have events anyway.
    pub(crate) fn awaited(&self) -> Vec<(NodeId, IncidentStage)> {
        let open = self.timelines.iter().filter(|one| one.is_open());
        let mut awaited = Vec::new();
        for step in open.flat_map(Timeline::next_steps) {
            if !awaited.contains(&step) {
                awaited.push(step);
            }
        }
        awaited
    }
}

#[cfg(test)]
mod tests;
