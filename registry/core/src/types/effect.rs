//! The outcome of an input: the effects that the shell must perform in order, and then an answer.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::registry_api::{CodedNotice, Event, NodeState};

use super::{cluster_event::ClusterEvent, stored::StoreWrite, text::rfc3339};
use crate::Now;

/// The readings of the monotonic clock and the wall clock at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReadings {
    /// Time since the start of this process, on the monotonic clock.
    pub monotonic_now: Now,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

/// An event that is recorded in the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricEvent {
    /// A heartbeat was accepted.
    Heartbeat,
    /// A node was started again with its data.
    Restart,
    /// A validator was replaced this long after it failed.
    Replacement(Duration),
    /// A recovery completed this long after its first ballot.
    Recovery(Duration),
}

/// One effect for the shell to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Make this write durable before performing any later effect. If the write fails, no later
    /// effect is performed, and the registry exits.
    Persist(StoreWrite),
    /// Store and publish an event. It is synced to disk with the next write.
    Event(Event),
    /// Wake the control streams to the nodes, because there may be something to send.
    NotifyStreams,
    /// Wake the reconciler, so that it asks for a new plan.
    Replan,
    /// Take the next step of the recovery now.
    Recover,
    /// Call the core again by this time, at which the state of a node changes without any input.
    /// `None` means that there is no such deadline.
    WakeAt(Option<Now>),
    /// Publish the number of nodes in each state.
    PublishNodeCounts(BTreeMap<NodeState, usize>),
    /// Record an event in the metrics.
    RecordMetric(MetricEvent),
}

/// The outcome of an input. The answer may leave the process only after the effects are performed.
#[derive(Clone, Debug)]
#[must_use = "effects are to be performed, whatever the answer is"]
pub struct InputOutcome<T> {
    /// Effects, to be performed in this order.
    pub effects: Vec<Effect>,
    /// The answer for the caller that gave the input.
    pub answer: T,
}

/// Collects the effects of one turn, which is the handling of one input.
#[derive(Debug)]
pub(crate) struct EffectCollector {
    /// Time of the turn.
    pub(crate) input_time: ClockReadings,
    next_event_id: u64,
    effects: Vec<Effect>,
}

impl EffectCollector {
    /// Starts a turn whose first event gets the ID `next_event_id`.
    pub(crate) fn new(at: ClockReadings, next_event_id: u64) -> Self {
        Self {
            input_time: at,
            next_event_id,
            effects: Vec::new(),
        }
    }

    /// Ends the turn. Returns its effects, and the ID for the first event of the next turn.
    pub(crate) fn finish(self) -> (Vec<Effect>, u64) {
        (self.effects, self.next_event_id)
    }

    /// Allocates the ID for an event.
    pub(crate) fn allocate_event_id(&mut self) -> u64 {
        let id = self.next_event_id;
        self.next_event_id += 1;
        id
    }

    /// Returns the events that this turn has emitted so far.
    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Event(event) => Some(event),
            _ => None,
        })
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn persist(&mut self, write: StoreWrite) {
        self.push(Effect::Persist(write));
    }

    /// Emits an event about something that happened or was decided.
    pub(crate) fn event(&mut self, event: &ClusterEvent) {
        let log_entry = Event {
            id: self.allocate_event_id(),
            time: rfc3339(self.input_time.wall_ms),
            kind: event.kind(),
            node: event.node().cloned(),
            actor: event.actor().map(str::to_owned),
            code: event.code().to_owned(),
            data: event.data(),
            message: event.to_string(),
        };
        self.push(Effect::Event(log_entry));
    }
}
