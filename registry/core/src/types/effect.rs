//! The outcome of an input: effects in the order in which they are performed, then an answer.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::registry_api::{Coded, Event, NodeState};

use super::{cluster_event::ClusterEvent, stored::Write, text::rfc3339};
use crate::Now;

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Time since the start of this process, on the monotonic clock.
    pub now: Now,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

/// Events that are counted for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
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
    /// Make this write durable. No later effect is performed before; if the write fails, no later effect is
    /// performed at all, and the registry ends.
    Persist(Write),
    /// Store and publish an event. It is synced with the next write.
    Event(Event),
    /// Wake the control streams: there may be something to send.
    NotifyStreams,
    /// Wake the reconciler: it asks for a new plan.
    Replan,
    /// Take the next step of the recovery now.
    Recover,
    /// Take a turn at this time at the latest, since the state of a node changes then without any input.
    WakeAt(Option<Now>),
    /// Number of nodes in each state.
    States(BTreeMap<NodeState, usize>),
    /// Increment a counter.
    Count(Count),
}

/// The outcome of an input. The answer may leave the process once the effects are performed.
#[derive(Clone, Debug)]
#[must_use = "effects are to be performed, whatever the answer is"]
pub struct Outcome<T> {
    /// Effects, to be performed in this order.
    pub effects: Vec<Effect>,
    /// For the caller that gave the input.
    pub answer: T,
}

/// Collects the effects of one turn.
#[derive(Debug)]
pub(crate) struct Output {
    /// Time of the turn.
    pub(crate) at: Moment,
    next_number: u64,
    effects: Vec<Effect>,
}

impl Output {
    /// Starts a turn. `next_number` is the first number that no event has.
    pub(crate) fn new(at: Moment, next_number: u64) -> Self {
        Self {
            at,
            next_number,
            effects: Vec::new(),
        }
    }

    /// Returns the effects, and the first number that is still free.
    pub(crate) fn finish(self) -> (Vec<Effect>, u64) {
        (self.effects, self.next_number)
    }

    /// Returns the number of the next event.
    pub(crate) fn number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        number
    }

    /// Returns the events of this turn so far.
    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Event(event) => Some(event),
            _ => None,
        })
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn persist(&mut self, write: Write) {
        self.push(Effect::Persist(write));
    }

    /// Emits an event about something that happened or was decided.
    pub(crate) fn event(&mut self, what: &ClusterEvent) {
        let event = Event {
            id: self.number(),
            time: rfc3339(self.at.wall_ms),
            kind: what.kind(),
            node: what.node().cloned(),
            actor: what.actor().map(str::to_owned),
            code: what.code().to_owned(),
            data: what.data(),
            message: what.to_string(),
        };
        self.push(Effect::Event(event));
    }
}
