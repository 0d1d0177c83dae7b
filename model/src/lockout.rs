//! A thief of the authority's key tries to lock the rightful registry out with starts and ballots
//! alone.
//!
//! The genesis names offline keys. The thief sends `Meet` and `Seal` with any counters to either of
//! two nodes, both of which a recovery needs. A *start* is one run of a registry, and a node
//! *meets* a start when it accepts it. At any moment the quorum may be lost, and an appointed
//! successor may meet a node. Counters are a few small numbers: a step of 2 stands for the
//! product's 2^20.
//!
//! Not modelled: what a recovery does once its ballot is accepted (see
//! [`RecoveryModel`](crate::RecoveryModel)), and the numbers of directives.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// While the chain is alive, a thief who lacks the store's list of starts leaves the registry's
/// next ballot acceptable.
pub const REGISTRY_IS_OBEYED: &str = "the nodes of a living chain obey their registry";
/// Whatever the thief did, both nodes accept a start and a ballot of the successor.
pub const SUCCESSOR_IS_OBEYED: &str = "all nodes obey the successor";
/// The thief gets a promise, so that the successor has something to overcome.
pub const THIEF_IS_OBEYED: &str = "a node promises a ballot of the thief";

/// Number of start counters in one generation of the authority.
const COUNTERS_PER_GENERATION: u8 = 2;
/// The greatest possible start counter.
const MAX_COUNTER: u8 = 4 * COUNTERS_PER_GENERATION;
/// The start of the rightful registry.
const RIGHTFUL_START: LockoutRegistryStart = LockoutRegistryStart {
    start_order_number: 1,
    party: RegistryParty::Registry,
};
/// The first start of the successor: its counter is above all those of generation 0.
const SUCCESSOR_START: LockoutRegistryStart = LockoutRegistryStart {
    start_order_number: COUNTERS_PER_GENERATION + 1,
    party: RegistryParty::Successor,
};

/// The party that a start belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RegistryParty {
    /// The registry whose key was stolen.
    Registry,
    /// The thief.
    Thief,
    /// The registry that the offline keys have appointed.
    Successor,
}

/// A start of a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LockoutRegistryStart {
    /// The number that orders this start among the others.
    pub start_order_number: u8,
    /// The party that the start belongs to.
    pub party: RegistryParty,
}

/// What a node keeps on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodePromises {
    /// The last start that the node has met.
    pub last_met_registry_start: LockoutRegistryStart,
    /// Whether the node has seen the successor's appointment.
    pub has_seen_successor_appointment: bool,
    /// The highest counter of a start whose highest ballot the node has promised, or 0. The node
    /// answers only ballots of starts with a higher counter.
    pub highest_promised_start_counter: u8,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LockoutState {
    /// The nodes.
    pub nodes: [NodePromises; 2],
    /// The nodes hear a quorum, and veto a seal.
    pub is_chain_alive: bool,
    /// The thief also has the store's list of starts, and needs no take-over.
    pub key_thief_has_registry_store: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockoutEvent {
    /// A start introduces itself to a node.
    Meet(usize, LockoutRegistryStart),
    /// The thief tells a node to seal, under the highest ballot of the start that the node has met.
    Seal(usize),
    /// The quorum is lost.
    LoseQuorum,
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct LockoutModel(pub Mutant);

impl LockoutModel {
    /// Returns the node after it has met a start, unless it refuses.
    fn meet(
        self,
        node: NodePromises,
        start: LockoutRegistryStart,
        thief_has_store: bool,
    ) -> Option<NodePromises> {
        let is_successor = start.party == RegistryParty::Successor;
        let is_known = start.party == node.last_met_registry_start.party
            || (start.party == RegistryParty::Thief && thief_has_store);
        let is_newly_appointed = is_successor && !node.has_seen_successor_appointment;

        // The rightful registry never takes over, because it must be obeyed without an operator's
        // help.
        let takes_over = start.party != RegistryParty::Registry
            && rules::take_over_is_accepted(self.0, is_newly_appointed);

        let generation_floor = COUNTERS_PER_GENERATION * u8::from(is_successor);
        let is_counter_in_bounds = rules::start_is_bounded(
            self.0,
            start.start_order_number,
            generation_floor + COUNTERS_PER_GENERATION,
            node.last_met_registry_start.start_order_number + COUNTERS_PER_GENERATION,
        );

        let is_replaced = node.has_seen_successor_appointment && !is_successor;
        let accepts =
            rules::obeys(self.0, is_replaced) && (is_known || takes_over) && is_counter_in_bounds;
        accepts.then_some(NodePromises {
            last_met_registry_start: start,
            has_seen_successor_appointment: node.has_seen_successor_appointment || is_successor,
            ..node
        })
    }

    /// Returns whether a node would meet a rightful start and answer its ballots.
    fn obeys(self, node: NodePromises, start: LockoutRegistryStart) -> bool {
        self.meet(node, start, false).is_some()
            && node.highest_promised_start_counter < start.start_order_number
    }
}

impl Model for LockoutModel {
    type State = LockoutState;
    type Action = LockoutEvent;

    fn init_states(&self) -> Vec<LockoutState> {
        let node = NodePromises {
            last_met_registry_start: RIGHTFUL_START,
            has_seen_successor_appointment: false,
            highest_promised_start_counter: 0,
        };
        let state = |thief_has_store| LockoutState {
            nodes: [node; 2],
            is_chain_alive: true,
            key_thief_has_registry_store: thief_has_store,
        };
        vec![state(false), state(true)]
    }

    fn actions(&self, state: &LockoutState, events: &mut Vec<LockoutEvent>) {
        events.push(LockoutEvent::LoseQuorum);
        for node in 0..state.nodes.len() {
            let sender = RegistryParty::Thief;
            let starts = (1..=MAX_COUNTER)
                .map(|counter| LockoutRegistryStart {
                    start_order_number: counter,
                    party: sender,
                })
                .chain([SUCCESSOR_START]);
            events.extend(starts.map(|start| LockoutEvent::Meet(node, start)));
            events.push(LockoutEvent::Seal(node));
        }
    }

    fn next_state(&self, last: &LockoutState, event: LockoutEvent) -> Option<LockoutState> {
        let mut state = *last;
        match event {
            LockoutEvent::Meet(node, start) => {
                state.nodes[node] =
                    self.meet(last.nodes[node], start, last.key_thief_has_registry_store)?;
            }
            LockoutEvent::Seal(node) => {
                let node = &mut state.nodes[node];
                if rules::obeys(self.0, node.has_seen_successor_appointment)
                    && rules::promises(self.0, last.is_chain_alive)
                {
                    node.highest_promised_start_counter = node
                        .highest_promised_start_counter
                        .max(node.last_met_registry_start.start_order_number);
                }
            }
            LockoutEvent::LoseQuorum => state.is_chain_alive = false,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(REGISTRY_IS_OBEYED, |model, state| {
                let obeys = |node: &NodePromises| {
                    node.has_seen_successor_appointment || model.obeys(*node, RIGHTFUL_START)
                };
                !state.is_chain_alive
                    || state.key_thief_has_registry_store
                    || state.nodes.iter().all(obeys)
            }),
            Property::<Self>::always(SUCCESSOR_IS_OBEYED, |model, state| {
                (1..=MAX_COUNTER)
                    .map(|counter| LockoutRegistryStart {
                        start_order_number: counter,
                        ..SUCCESSOR_START
                    })
                    .any(|start| state.nodes.iter().all(|node| model.obeys(*node, start)))
            }),
            Property::<Self>::sometimes(THIEF_IS_OBEYED, |_, state| {
                state.nodes.iter().any(|node| {
                    node.highest_promised_start_counter > RIGHTFUL_START.start_order_number
                })
            }),
        ]
    }
}
