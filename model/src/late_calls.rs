//! The life cycle of one managed node, while a paused registry has one pending call to the runtime,
//! which it makes at any later time.
//!
//! The registry stores an intent, and is paused before the call. Its successor continues from the
//! store, and makes its own calls at once. A stop addresses the node's instance by a name that
//! survives restarts, like a container's id, so a late stop can hit a newer instance.
//!
//! Bounds: one failover, and [`GENERATIONS`] starts of the node. Not modelled: keys, whose
//! destruction is ordered as an erasure is.

use stateright::{Model, Property};

use crate::rules::Mutant;

/// No call removes a validator's instance or data.
pub const VALIDATOR_IS_KEPT: &str = "a node with a seat is never removed";
/// What the registry lists as kept, and has not ordered to be erased, exists.
pub const KEPT_DATA_EXISTS: &str = "kept data exists";
/// The registry never mistakes a late stop for a person's decision. No person stops the node in
/// this world.
pub const NODE_IS_RESTARTED: &str = "no stop of a registry passes for a person's";
/// The instance on record is the newest one that the registry has seen.
pub const GENERATIONS_GROW: &str = "the generation on record never falls";
/// A node that the store has forgotten and that does not run has left no data.
pub const NOTHING_IS_LEFT: &str = "a forgotten node leaves no data";
/// The late call comes after everything else.
pub const CALL_COMES_LAST: &str = "a call comes after the node was erased";

/// Maximum number of starts of the node. Each start has the next generation.
pub const GENERATIONS: u8 = 3;

/// A call to the runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LateRuntimeCall {
    /// Start the node with this generation, unless it runs.
    Spawn(u8),
    /// Stop the node, as for an upgrade or a shutdown.
    Stop,
    /// Stop and remove the instance; the data stays.
    Remove,
    /// Remove the data.
    Erase,
}

/// What the store says about the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum StoredNodeStatus {
    #[default]
    Spare,
    Seated,
    Removing,
    Kept,
    Erasing,
    Forgotten,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LateCallsState {
    stored_status: StoredNodeStatus,
    /// Generation of the last start that was ordered.
    last_ordered_start_generation: u8,
    /// Generation of the instance that the store records.
    stored_instance_generation: u8,
    /// The highest generation that the store has ever recorded.
    highest_ever_stored_generation: u8,
    is_stop_ordered: bool,
    /// Generation of the instance that runs.
    running_generation: Option<u8>,
    node_has_data: bool,
    has_failed_over: bool,
    /// The call of the paused registry.
    paused_registry_call: Option<LateRuntimeCall>,
    is_validator_removed: bool,
    is_stop_mistaken_for_manual: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateCallsEvent {
    /// The active registry stores an intent, makes the call, and stores the result.
    Complete(LateRuntimeCall),
    /// The active registry stores an intent and is paused; a successor starts.
    Pause(LateRuntimeCall),
    /// The paused registry makes its call.
    Wake,
    /// A record gives the node a seat.
    Seat,
    /// The node crashes.
    Crash,
    /// The active registry lists the instances.
    List,
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct LateCallsModel(pub Mutant);

impl LateCallsModel {
    /// Stores the intent behind a call, if the registry may make it.
    fn order(self, state: &mut LateCallsState, call: LateRuntimeCall) -> Option<()> {
        match (call, state.stored_status) {
            (
                LateRuntimeCall::Spawn(generation),
                StoredNodeStatus::Spare | StoredNodeStatus::Seated,
            ) if state.running_generation.is_none() && generation <= GENERATIONS => {
                state.last_ordered_start_generation = generation;
            }
            (LateRuntimeCall::Stop, StoredNodeStatus::Spare | StoredNodeStatus::Seated)
                if state.running_generation.is_some() =>
            {
                state.is_stop_ordered = true;
            }
            (LateRuntimeCall::Remove, StoredNodeStatus::Spare | StoredNodeStatus::Removing) => {
                state.stored_status = StoredNodeStatus::Removing;
            }
            (LateRuntimeCall::Remove, StoredNodeStatus::Seated)
                if self.0 == Mutant::SeatedNodeRemoved => {}
            (LateRuntimeCall::Erase, StoredNodeStatus::Kept)
                if self.0 == Mutant::ErasureNotStored => {}
            (LateRuntimeCall::Erase, StoredNodeStatus::Kept | StoredNodeStatus::Erasing) => {
                state.stored_status = StoredNodeStatus::Erasing;
            }
            _ => return None,
        }
        Some(())
    }

    /// Makes a call. The runtime erases no data of a node that runs.
    fn perform(self, state: &mut LateCallsState, call: LateRuntimeCall) {
        match call {
            LateRuntimeCall::Spawn(generation) => {
                state.running_generation.get_or_insert(generation);
                state.node_has_data = true;
            }
            LateRuntimeCall::Stop => state.running_generation = None,
            LateRuntimeCall::Remove => {
                state.is_validator_removed |= state.stored_status == StoredNodeStatus::Seated;
                state.running_generation = None;
            }
            LateRuntimeCall::Erase => state.node_has_data &= state.running_generation.is_some(),
        }
    }

    /// Stores the intent behind a call, makes the call, and stores its result.
    fn complete(self, state: &mut LateCallsState, call: LateRuntimeCall) -> Option<()> {
        let was_stop_ordered = state.is_stop_ordered;
        self.order(state, call)?;
        self.perform(state, call);

        match call {
            LateRuntimeCall::Spawn(generation) => {
                state.stored_instance_generation = generation;
                state.highest_ever_stored_generation = generation;
            }
            LateRuntimeCall::Stop => state.is_stop_ordered = was_stop_ordered,
            LateRuntimeCall::Remove if state.node_has_data => {
                state.stored_status = StoredNodeStatus::Kept;
            }
            LateRuntimeCall::Erase if state.node_has_data => return None,
            LateRuntimeCall::Remove | LateRuntimeCall::Erase => {
                state.stored_status = StoredNodeStatus::Forgotten;
            }
        }
        Some(())
    }

    /// Reconciles the store with the running instance: records the instance, orders its removal, or
    /// stops it.
    fn list(self, state: &mut LateCallsState) -> Option<()> {
        let generation = state.running_generation?;
        match state.stored_status {
            StoredNodeStatus::Spare | StoredNodeStatus::Seated
                if generation >= state.stored_instance_generation
                    || self.0 == Mutant::StaleInstanceAdopted =>
            {
                state.stored_instance_generation = generation;
                state.highest_ever_stored_generation =
                    generation.max(state.highest_ever_stored_generation);
            }
            StoredNodeStatus::Forgotten if self.0 != Mutant::StrayDataLeft => {
                state.stored_status = StoredNodeStatus::Removing;
            }
            _ => state.running_generation = None,
        }
        Some(())
    }
}

impl Model for LateCallsModel {
    type State = LateCallsState;
    type Action = LateCallsEvent;

    fn init_states(&self) -> Vec<LateCallsState> {
        vec![LateCallsState::default()]
    }

    fn actions(&self, state: &LateCallsState, events: &mut Vec<LateCallsEvent>) {
        use LateCallsEvent as Event;
        events.extend([Event::Wake, Event::Seat, Event::Crash, Event::List]);
        let spawn = LateRuntimeCall::Spawn(state.last_ordered_start_generation + 1);
        for call in [
            spawn,
            LateRuntimeCall::Stop,
            LateRuntimeCall::Remove,
            LateRuntimeCall::Erase,
        ] {
            events.push(Event::Complete(call));
            events.extend((!state.has_failed_over).then_some(Event::Pause(call)));
        }
    }

    fn next_state(&self, last: &LateCallsState, event: LateCallsEvent) -> Option<LateCallsState> {
        let mut state = *last;
        match event {
            LateCallsEvent::Complete(call) => self.complete(&mut state, call)?,
            LateCallsEvent::Pause(call) => {
                self.order(&mut state, call)?;
                state.paused_registry_call = Some(call);
                state.has_failed_over = true;

                if state.stored_status == StoredNodeStatus::Removing
                    && self.0 == Mutant::RemovalRevoked
                {
                    state.stored_status = StoredNodeStatus::Spare;
                }
            }
            LateCallsEvent::Wake => {
                let call = state.paused_registry_call.take()?;
                self.perform(&mut state, call);

                // The successor can attribute a late stop to its predecessor only by the stored
                // intent.
                let is_explained = state.is_stop_ordered && self.0 != Mutant::LateStopObeyed;
                state.is_stop_mistaken_for_manual |= call == LateRuntimeCall::Stop
                    && last.running_generation.is_some()
                    && !is_explained;
            }
            LateCallsEvent::Seat => {
                if state.stored_status != StoredNodeStatus::Spare
                    || state.running_generation.is_none()
                {
                    return None;
                }
                state.stored_status = StoredNodeStatus::Seated;
            }
            // Excluded: the registry never sees a forgotten node that crashes before it is listed.
            LateCallsEvent::Crash if state.stored_status == StoredNodeStatus::Forgotten => {
                return None;
            }
            LateCallsEvent::Crash => {
                state.running_generation.take()?;
            }
            LateCallsEvent::List => self.list(&mut state)?,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(VALIDATOR_IS_KEPT, |_, state| !state.is_validator_removed),
            Property::<Self>::always(KEPT_DATA_EXISTS, |_, state| {
                state.stored_status != StoredNodeStatus::Kept || state.node_has_data
            }),
            Property::<Self>::always(NODE_IS_RESTARTED, |_, state| {
                !state.is_stop_mistaken_for_manual
            }),
            Property::<Self>::always(GENERATIONS_GROW, |_, state| {
                state.stored_instance_generation == state.highest_ever_stored_generation
            }),
            Property::<Self>::always(NOTHING_IS_LEFT, |_, state| {
                state.stored_status != StoredNodeStatus::Forgotten
                    || state.running_generation.is_some()
                    || !state.node_has_data
            }),
            Property::<Self>::sometimes(CALL_COMES_LAST, |_, state| {
                state.stored_status == StoredNodeStatus::Forgotten
                    && state.paused_registry_call.is_some()
                    && state.stored_instance_generation > 0
            }),
        ]
    }
}
