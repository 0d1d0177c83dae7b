//! A thief of the authority's key tries to lock the rightful registry out with starts and ballots alone.
//!
//! The genesis names offline keys. The thief sends `Meet` and `Seal` with any counters to any of two nodes, which a recovery
//! both needs. At any moment the quorum may be lost, and an appointed successor may meet a node. Counters are a few small
//! numbers: a step of 2 stands for the product's 2^20.
//!
//! Not modelled: what a recovery does once its ballot is accepted (see [`Recovery`](crate::Recovery)), and the numbers of
//! directives.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// While the chain is alive, a thief who lacks the store's list of starts leaves the registry's next ballot acceptable.
pub const REGISTRY_IS_OBEYED: &str = "the nodes of a living chain obey their registry";
/// Whatever the thief did, both nodes accept a start and a ballot of the successor.
pub const SUCCESSOR_IS_OBEYED: &str = "all nodes obey the successor";
/// The thief gets a promise, so that the successor has something to overcome.
pub const THIEF_IS_OBEYED: &str = "a node promises a ballot of the thief";

/// Starts of one generation.
const STEP: u8 = 2;
/// The greatest counter that there is.
const LAST: u8 = 4 * STEP;
/// The start of the rightful registry.
const FIRST: Start = Start {
    counter: 1,
    by: Sender::Registry,
};
/// The first start of the successor: above all of generation 0.
const APPOINTED: Start = Start {
    counter: STEP + 1,
    by: Sender::Successor,
};

/// Whose start it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sender {
    /// The registry whose key was stolen.
    Registry,
    /// The thief.
    Thief,
    /// The registry that the offline keys have appointed.
    Successor,
}

/// A start of a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Start {
    /// Its counter.
    pub counter: u8,
    /// Whose it is.
    pub by: Sender,
}

/// What a node keeps on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The last start that it has met.
    pub met: Start,
    /// It has seen the appointment.
    pub knows_successor: bool,
    /// The highest start counter of which it has promised the highest ballot, or 0. Only a higher counter gets past it.
    pub promised: u8,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LockoutState {
    /// The nodes.
    pub nodes: [Fence; 2],
    /// The nodes hear a quorum, and veto a seal.
    pub is_alive: bool,
    /// The thief also has the store's list of starts, and needs no take-over.
    pub has_store: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockoutEvent {
    /// A start introduces itself to a node.
    Meet(usize, Start),
    /// The thief tells a node to seal, under the highest ballot of the start that the node has met.
    Seal(usize),
    /// The quorum is lost.
    LoseQuorum,
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct Lockout(pub Mutant);

impl Lockout {
    /// Returns the node after it has met a start, unless it refuses.
    fn meet(self, node: Fence, start: Start, has_store: bool) -> Option<Fence> {
        let is_successor = start.by == Sender::Successor;
        let is_known = start.by == node.met.by || (start.by == Sender::Thief && has_store);
        let is_promoted = is_successor && !node.knows_successor;
        // The rightful registry must need no operator.
        let takes_over =
            start.by != Sender::Registry && rules::take_over_is_accepted(self.0, is_promoted);
        let floor = STEP * u8::from(is_successor);
        let accepts = rules::obeys(self.0, node.knows_successor && !is_successor)
            && (is_known || takes_over)
            && rules::start_is_bounded(
                self.0,
                start.counter,
                floor + STEP,
                node.met.counter + STEP,
            );
        accepts.then_some(Fence {
            met: start,
            knows_successor: node.knows_successor || is_successor,
            ..node
        })
    }

    /// Returns whether a node would meet a rightful start and answer its ballots.
    fn obeys(self, node: Fence, start: Start) -> bool {
        self.meet(node, start, false).is_some() && node.promised < start.counter
    }
}

impl Model for Lockout {
    type State = LockoutState;
    type Action = LockoutEvent;

    fn init_states(&self) -> Vec<LockoutState> {
        let node = Fence {
            met: FIRST,
            knows_successor: false,
            promised: 0,
        };
        let state = |has_store| LockoutState {
            nodes: [node; 2],
            is_alive: true,
            has_store,
        };
        vec![state(false), state(true)]
    }

    fn actions(&self, state: &LockoutState, events: &mut Vec<LockoutEvent>) {
        events.push(LockoutEvent::LoseQuorum);
        for node in 0..state.nodes.len() {
            let by = Sender::Thief;
            let starts = (1..=LAST)
                .map(|counter| Start { counter, by })
                .chain([APPOINTED]);
            events.extend(starts.map(|start| LockoutEvent::Meet(node, start)));
            events.push(LockoutEvent::Seal(node));
        }
    }

    fn next_state(&self, last: &LockoutState, event: LockoutEvent) -> Option<LockoutState> {
        let mut state = *last;
        match event {
            LockoutEvent::Meet(node, start) => {
                state.nodes[node] = self.meet(last.nodes[node], start, last.has_store)?;
            }
            LockoutEvent::Seal(node) => {
                let node = &mut state.nodes[node];
                if rules::obeys(self.0, node.knows_successor)
                    && rules::promises(self.0, last.is_alive)
                {
                    node.promised = node.promised.max(node.met.counter);
                }
            }
            LockoutEvent::LoseQuorum => state.is_alive = false,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(REGISTRY_IS_OBEYED, |model, state| {
                let obeys = |node: &Fence| node.knows_successor || model.obeys(*node, FIRST);
                !state.is_alive || state.has_store || state.nodes.iter().all(obeys)
            }),
            Property::<Self>::always(SUCCESSOR_IS_OBEYED, |model, state| {
                let mut starts = (1..=LAST).map(|counter| Start {
                    counter,
                    ..APPOINTED
                });
                starts.any(|start| state.nodes.iter().all(|node| model.obeys(*node, start)))
            }),
            Property::<Self>::sometimes(THIEF_IS_OBEYED, |_, state| {
                state.nodes.iter().any(|node| node.promised > FIRST.counter)
            }),
        ]
    }
}
