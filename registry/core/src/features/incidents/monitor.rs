//! Keeps incidents and samples up to date. Nothing here affects a decision of the registry.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Member, NodeId, PublicKey, SignedRecord,
    registry_api::{
        ClientImpact, Event, IncidentStage, IncidentsResponse, NodeState, SampleTimeRange,
        TimeSeriesResponse,
    },
};

use super::{
    IncidentTimeline, IncidentTrigger, Incidents, RELAPSE_WINDOW_MS,
    samples::{NodeReading, SampleHistory, WorstSinceLastSample},
    waits::{self, LongestWaitMeter, RecentBlockWaits, median},
};
use crate::{
    Now,
    features::incidents,
    kernel::{
        nodes::{Node, liveness::LivenessVerdicts},
        observe::seats,
        planner::observed::ValidatorCondition,
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, Effect, EffectCollector},
    },
};

/// A measurement extends this far beyond the end of its incident, to include the first block after
/// the incident.
const AFTERMATH_MS: u64 = 1_000;

/// Incidents and samples.
#[derive(Debug)]
pub(crate) struct IncidentMonitor {
    incidents: Incidents,
    samples: SampleHistory,
    block_waits: RecentBlockWaits,
    /// A meter for each incident that is open or may relapse, by incident ID.
    wait_meter_by_incident: BTreeMap<u64, LongestWaitMeter>,
    /// Whether the stored events are yet to be compared with the state.
    needs_epoch_check: bool,
    last_sampled_at_ms: u64,
    /// The fewest voting validators at any detection of an incident since the last sample.
    fewest_voters_since_sample: Option<usize>,
}

impl IncidentMonitor {
    /// Restores the incidents from the stored events, oldest first.
    pub(crate) fn restored(state: &KernelState, events: &[Event]) -> Self {
        let mut incidents = Incidents::new(validators_before(state, events));
        for event in events {
            // Discard the metrics: the registry that emitted the event has already counted them.
            incidents.follow(event);
        }
        Self {
            incidents,
            samples: SampleHistory::default(),
            block_waits: RecentBlockWaits::default(),
            wait_meter_by_incident: BTreeMap::new(),
            needs_epoch_check: !events.is_empty(),
            last_sampled_at_ms: 0,
            fewest_voters_since_sample: None,
        }
    }

    /// Takes in the heartbeat that was just accepted from this key.
    pub(crate) fn record_heartbeat(
        &mut self,
        state: &KernelState,
        key: &PublicKey,
        at: ClockReadings,
    ) {
        let validator = state
            .nodes
            .by_key(key)
            .filter(|node| member_of(state, node).is_some());
        if let Some((_, beat)) = validator.and_then(|node| node.volatile.last_heartbeat.as_ref()) {
            self.block_waits.record(at.wall_ms, beat);
            for meter in self.wait_meter_by_incident.values_mut() {
                meter.update(&self.block_waits, &beat.node_id);
            }
        }
    }

    /// Follows the events of a turn, emits the events that only incidents need, and takes a sample
    /// if one is due.
    pub(crate) fn review(
        &mut self,
        state: &KernelState,
        verdicts: &LivenessVerdicts,
        out: &mut EffectCollector,
    ) {
        let at = out.input_time;
        let triggers: Vec<_> = out.events().filter_map(IncidentTrigger::of).collect();
        let mut followed = self.follow(out, 0);
        if std::mem::take(&mut self.needs_epoch_check) {
            self.repeat_lost_epoch(state, out);
            followed = self.follow(out, followed);
        }

        // Open or continue incidents. A zone under maintenance is expected to be down.
        for (trigger, cause) in triggers {
            if matches!(&trigger, IncidentTrigger::Silence(node) if is_excused(state, node, at.monotonic_now))
            {
                continue;
            }
            if let IncidentTrigger::Silence(node) | IncidentTrigger::Failure(node) = &trigger
                && state.is_cordoned(node)
            {
                continue;
            }
            if let Some(detected) = self.incidents.detect(trigger, cause) {
                out.event(&detected);
                followed = self.follow(out, followed);

                // Remember the dip in voters, which may be over by the next sample.
                let readings = readings(state, verdicts, at.monotonic_now);
                let voting = readings.iter().filter(|reading| reading.is_voting).count();
                self.fewest_voters_since_sample = Some(
                    self.fewest_voters_since_sample
                        .map_or(voting, |n| n.min(voting)),
                );
            }
        }

        // Announce the progress that open incidents are waiting for.
        for (node, stage) in self.incidents.awaited() {
            match stage {
                IncidentStage::Synced if is_synced(state, verdicts, &node) => {
                    out.event(&ClusterEvent::CaughtUp { node });
                }
                IncidentStage::Voting if is_healed(state, verdicts, &node, at.monotonic_now) => {
                    out.event(&ClusterEvent::StartedVoting { node });
                }
                _ => {}
            }
        }
        followed = self.follow(out, followed);

        self.measure(state, out);
        self.follow(out, followed);

        if self.samples.is_due(at.monotonic_now) {
            self.sample(state, verdicts, at);
        }
    }

    /// Announces the epoch in force if the log lacks it: events become durable later than epochs,
    /// and a crash can lose them.
    fn repeat_lost_epoch(&self, state: &KernelState, out: &mut EffectCollector) {
        let Some(set) = state
            .membership
            .chain()
            .map(|chain| &chain.validators_in_force)
        else {
            return;
        };
        let labels = set.members().iter().map(|member| member.node_id.clone());
        if labels.clone().collect::<BTreeSet<_>>() != *self.incidents.validators() {
            out.event(&ClusterEvent::EpochInForce {
                epoch: set.epoch(),
                validators: labels.collect(),
                quorum: set.quorum(),
            });
        }
    }

    /// Feeds the events of this turn to the incidents, except for the first `skipped`. Returns the
    /// total number of events, which the next call is to skip.
    fn follow(&mut self, out: &mut EffectCollector, skipped: usize) -> usize {
        let events = out.events().skip(skipped);
        let completed: Vec<_> = events
            .flat_map(|event| self.incidents.follow(event))
            .collect();
        for metric in completed {
            out.push(Effect::RecordMetric(metric));
        }
        out.events().count()
    }

    /// Starts a meter for each new incident, and reports the result once the witnesses (validators
    /// without a gap in their heartbeats) have reported past the incident's end.
    fn measure(&mut self, state: &KernelState, out: &mut EffectCollector) {
        let at = out.input_time;
        let timeout_ms = state.rules.timings.unhealthy_after_silence.as_millis() as u64;
        let mut previous_meters = std::mem::take(&mut self.wait_meter_by_incident);

        for timeline in self.incidents.timelines() {
            let incident = timeline.id();
            let ended_ms = timeline.ended_ms();
            let meter = match (previous_meters.remove(&incident), ended_ms) {
                // The incident cannot relapse any more, so its meter is dropped.
                (_, Some(ended_ms)) if at.wall_ms >= ended_ms + RELAPSE_WINDOW_MS => continue,
                (Some(meter), _) => meter,
                (None, None) => {
                    LongestWaitMeter::new(onset_ms(state, timeline, at), &self.block_waits)
                }
                (None, Some(_)) => continue,
            };

            if let Some(ended_ms) = ended_ms.filter(|_| !timeline.is_measured()) {
                let witnesses = || meter.witnesses(&self.block_waits, timeline.nodes());
                let covers_end = |(_, until): &(_, u64)| *until >= ended_ms + AFTERMATH_MS;
                let is_due =
                    at.wall_ms >= ended_ms + timeout_ms || witnesses().all(|w| covers_end(&w));
                let waits = witnesses().filter(covers_end).map(|(wait, _)| wait);
                if let Some(longest_wait_ms) = median(waits).filter(|_| is_due) {
                    out.event(&ClusterEvent::IncidentMeasured {
                        opening_event_id: incident,
                        longest_wait_ms,
                    });
                }
            }
            self.wait_meter_by_incident.insert(incident, meter);
        }
    }

    fn sample(&mut self, state: &KernelState, verdicts: &LivenessVerdicts, at: ClockReadings) {
        // Validators report one stall at different times. Periods overlap, so that one of them has
        // all these reports.
        let overlap_ms = state.rules.timings.heartbeat_interval.as_millis() as u64;
        let since =
            std::mem::replace(&mut self.last_sampled_at_ms, at.wall_ms).saturating_sub(overlap_ms);
        let runs = self.block_waits.runs().values();
        let wait = median(runs.filter_map(|run| run.longest_after(since)));

        let worst = WorstSinceLastSample {
            longest_block_wait_ms: wait.map(|wait| wait.map_or(0, u64::from)),
            fewest_voters: self.fewest_voters_since_sample.take(),
        };
        let readings = readings(state, verdicts, at.monotonic_now);
        self.samples.take(at.monotonic_now, &readings, worst);
    }

    /// Returns the response to `GET /incidents`.
    pub(crate) fn incidents(&self) -> IncidentsResponse {
        let shown = |timeline: &IncidentTimeline| {
            let so_far = self
                .wait_meter_by_incident
                .get(&timeline.id())
                .and_then(|meter| {
                    let witnesses = meter.witnesses(&self.block_waits, timeline.nodes());
                    median(witnesses.map(|(wait, _)| wait))
                });
            timeline.shown(so_far.map(|longest_wait_ms| ClientImpact {
                longest_wait_for_block_ms: longest_wait_ms,
                covers_whole_incident: false,
            }))
        };
        let newest_first = self.incidents.timelines().iter().rev();
        IncidentsResponse {
            incidents: newest_first.map(shown).collect(),
        }
    }

    /// Returns the response to `GET /samples`.
    pub(crate) fn samples(
        &self,
        at: ClockReadings,
        range: SampleTimeRange,
        nodes: Option<&[NodeId]>,
    ) -> TimeSeriesResponse {
        self.samples.shown(at, range, nodes)
    }
}

/// Returns the heartbeats of the nodes that report now. Untrusted nodes are left out, because they
/// could crowd the others out of the samples.
fn readings<'a>(
    state: &'a KernelState,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Vec<NodeReading<'a>> {
    let max_age = 2 * state.rules.timings.heartbeat_interval;
    let reading = |node: &'a Node| {
        let (at, beat) = node.volatile.last_heartbeat.as_ref()?;
        let is_fresh = now.saturating_sub(*at) < max_age || state.rules.is_recent(*at, now);
        (is_fresh && state.is_trusted(&node.record)).then(|| NodeReading {
            heartbeat: beat,
            received_at: *at,
            is_validator: member_of(state, node).is_some(),
            is_voting: condition(state, verdicts, node, now)
                .is_some_and(|condition| condition.is_voting()),
        })
    };
    state.nodes.all().values().filter_map(reading).collect()
}

/// Returns whether a node's silence is no sign of its failure: it is being upgraded, or the
/// registry hears no other validator either. If it has failed after all, the decision to replace it
/// opens the incident.
fn is_excused(state: &KernelState, label: &NodeId, now: Now) -> bool {
    let nodes = state.nodes.all();
    let instance = nodes
        .get(label)
        .and_then(|node| node.record.instance_label.as_ref());
    let grace_until = instance.and_then(|instance| {
        state
            .planner_requests_from_features
            .restart_grace_until(instance)
    });

    let mut others = nodes
        .values()
        .filter(|node| node.record.label != *label)
        .filter(|node| member_of(state, node).is_some())
        .peekable();
    let is_heard = |node: &Node| {
        node.volatile
            .last_seen_at
            .is_some_and(|at| state.rules.is_recent(at, now))
    };
    let is_isolated = others.peek().is_some() && !others.any(is_heard);

    is_isolated || grace_until.is_some_and(|until| now < until)
}

/// Returns the validators before the first of these events.
fn validators_before(state: &KernelState, events: &[Event]) -> BTreeSet<NodeId> {
    let Some(chain) = state.membership.chain() else {
        return BTreeSet::new();
    };

    // Find the predecessor of the first epoch in the events. Without one, use the current set.
    let first_change = events.iter().find_map(incidents::epoch_of);
    let previous = first_change.and_then(|epoch| {
        let predecessor_hash = chain.epoch_records.get(&epoch)?.record.predecessor_hash;
        let reference = chain.genesis_document.chain();
        let mut earlier = chain.epoch_records.range(..epoch).map(|(_, signed)| signed);
        earlier.rfind(|signed: &&SignedRecord| signed.record.hash(&reference) == predecessor_hash)
    });

    let members = previous.map_or(chain.validators_in_force.members(), |signed| {
        &signed.record.members
    });
    members
        .iter()
        .map(|member| member.node_id.clone())
        .collect()
}

/// Returns the earliest time at which the failure may have occurred: the last sign that its
/// validators worked.
fn onset_ms(state: &KernelState, timeline: &IncidentTimeline, at: ClockReadings) -> u64 {
    let last_sign = |node: &Node| {
        let silence = state
            .validator_conduct
            .silences()
            .get(&node.record.public_key);
        let without_votes =
            silence.map(|silence| at.monotonic_now.saturating_sub(silence.last_vote_at));
        let without_votes = without_votes.unwrap_or_default().as_millis() as u64;
        let last_vote = at.wall_ms.saturating_sub(without_votes);
        node.volatile
            .last_seen_wall_ms
            .max(node.record.registered_at_ms)
            .min(last_vote)
    };

    let detected_ms = timeline.detected_ms();
    let earliest_ms = timeline
        .nodes()
        .iter()
        .filter_map(|label| state.nodes.all().get(label))
        .map(last_sign)
        .fold(detected_ms, u64::min);

    // Older reports of waits are not kept.
    earliest_ms.max(detected_ms.saturating_sub(waits::REPORT_TTL_MS))
}

fn member_of<'a>(state: &'a KernelState, node: &Node) -> Option<&'a Member> {
    let validators = &state.membership.chain()?.validators_in_force;
    validators.member(&node.record.public_key)
}

/// Returns the condition of a validator, as the planner sees it.
fn condition(
    state: &KernelState,
    verdicts: &LivenessVerdicts,
    node: &Node,
    now: Now,
) -> Option<ValidatorCondition> {
    let member = member_of(state, node)?;
    Some(seats::observe_seat(state, member, verdicts, None, now).condition)
}

fn is_synced(state: &KernelState, verdicts: &LivenessVerdicts, label: &NodeId) -> bool {
    let node = state.nodes.all().get(label);
    let verdict = verdicts.get(label);
    node.is_some_and(|node| node.volatile.caught_up_since.is_some())
        && verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy)
}

/// Returns whether a validator has caught up and votes, and is not about to be replaced.
fn is_healed(state: &KernelState, verdicts: &LivenessVerdicts, label: &NodeId, now: Now) -> bool {
    let node = state.nodes.all().get(label);
    let node = node.filter(|_| is_synced(state, verdicts, label));
    node.and_then(|node| condition(state, verdicts, node, now)) == Some(ValidatorCondition::Live)
}

#[cfg(test)]
mod tests;
