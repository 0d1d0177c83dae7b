//! The life of one managed node, while a paused registry holds one call to the runtime that it makes at any later time.
//!
//! The registry stores an intent, and is paused before the call. Its successor goes on from the store, and makes its own calls at
//! once. An instance is stopped by a name that its restarts share, as a container's id is.
//!
//! Bounds: one failover, and [`GENERATIONS`] starts of the node. Not modelled: keys, whose destruction is ordered as an erasure is.

use stateright::{Model, Property};

use crate::rules::Mutant;

/// No call takes a validator's instance or data.
pub const VALIDATOR_IS_KEPT: &str = "a node with a seat is never removed";
/// What the registry lists as kept, and has not ordered to be erased, exists.
pub const KEPT_DATA_EXISTS: &str = "kept data exists";
/// No person stops the node in this world.
pub const NODE_IS_RESTARTED: &str = "no stop of a registry passes for a person's";
/// The instance on record is the newest one that the registry has seen.
pub const GENERATIONS_GROW: &str = "the generation on record never falls";
/// A node that is off the record and does not run has left nothing.
pub const NOTHING_IS_LEFT: &str = "a forgotten node leaves no data";
/// The late call comes after everything else.
pub const CALL_COMES_LAST: &str = "a call comes after the node was erased";

/// Most starts of the node.
pub const GENERATIONS: u8 = 3;

/// A call to the runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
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
enum Entry {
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
    entry: Entry,
    /// Generations of the last start that was ordered, of the instance on record, and the highest one that ever was.
    ordered: u8,
    recorded: u8,
    highest: u8,
    is_stop_ordered: bool,
    /// Generation of the instance that runs.
    running: Option<u8>,
    has_data: bool,
    has_failed_over: bool,
    /// The call of the paused registry.
    held: Option<Call>,
    is_validator_removed: bool,
    is_taken_for_stopped: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateCallsEvent {
    /// The active registry stores an intent, makes the call, and stores the result.
    Complete(Call),
    /// It stores an intent and is paused; a successor starts.
    Pause(Call),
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
pub struct LateCalls(pub Mutant);

impl LateCalls {
    /// Stores the intent behind a call, if the registry may make it.
    fn order(self, state: &mut LateCallsState, call: Call) -> Option<()> {
        match (call, state.entry) {
            (Call::Spawn(generation), Entry::Spare | Entry::Seated)
                if state.running.is_none() && generation <= GENERATIONS =>
            {
                state.ordered = generation;
            }
            (Call::Stop, Entry::Spare | Entry::Seated) if state.running.is_some() => {
                state.is_stop_ordered = true;
            }
            (Call::Remove, Entry::Spare | Entry::Removing) => state.entry = Entry::Removing,
            (Call::Remove, Entry::Seated) if self.0 == Mutant::SeatedNodeRemoved => {}
            (Call::Erase, Entry::Kept) if self.0 == Mutant::ErasureNotStored => {}
            (Call::Erase, Entry::Kept | Entry::Erasing) => state.entry = Entry::Erasing,
            _ => return None,
        }
        Some(())
    }

    /// Makes a call. The runtime erases no data of a node that runs.
    fn perform(self, state: &mut LateCallsState, call: Call) {
        match call {
            Call::Spawn(generation) => {
                state.running.get_or_insert(generation);
                state.has_data = true;
            }
            Call::Stop => state.running = None,
            Call::Remove => {
                state.is_validator_removed |= state.entry == Entry::Seated;
                state.running = None;
            }
            Call::Erase => state.has_data &= state.running.is_some(),
        }
    }

    fn complete(self, state: &mut LateCallsState, call: Call) -> Option<()> {
        let inherits_stop = state.is_stop_ordered;
        self.order(state, call)?;
        self.perform(state, call);
        match call {
            Call::Spawn(generation) => (state.recorded, state.highest) = (generation, generation),
            Call::Stop => state.is_stop_ordered = inherits_stop,
            Call::Remove if state.has_data => state.entry = Entry::Kept,
            Call::Erase if state.has_data => return None,
            Call::Remove | Call::Erase => state.entry = Entry::Forgotten,
        }
        Some(())
    }

    fn list(self, state: &mut LateCallsState) -> Option<()> {
        let generation = state.running?;
        match state.entry {
            Entry::Spare | Entry::Seated
                if generation >= state.recorded || self.0 == Mutant::StaleInstanceAdopted =>
            {
                (state.recorded, state.highest) = (generation, generation.max(state.highest));
            }
            Entry::Forgotten if self.0 != Mutant::StrayDataLeft => state.entry = Entry::Removing,
            _ => state.running = None,
        }
        Some(())
    }
}

impl Model for LateCalls {
    type State = LateCallsState;
    type Action = LateCallsEvent;

    fn init_states(&self) -> Vec<LateCallsState> {
        vec![LateCallsState::default()]
    }

    fn actions(&self, state: &LateCallsState, events: &mut Vec<LateCallsEvent>) {
        use LateCallsEvent as Event;
        events.extend([Event::Wake, Event::Seat, Event::Crash, Event::List]);
        let spawn = Call::Spawn(state.ordered + 1);
        for call in [spawn, Call::Stop, Call::Remove, Call::Erase] {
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
                (state.held, state.has_failed_over) = (Some(call), true);
                if state.entry == Entry::Removing && self.0 == Mutant::RemovalRevoked {
                    state.entry = Entry::Spare;
                }
            }
            LateCallsEvent::Wake => {
                let call = state.held.take()?;
                self.perform(&mut state, call);
                let is_explained = state.is_stop_ordered && self.0 != Mutant::LateStopObeyed;
                state.is_taken_for_stopped |=
                    call == Call::Stop && last.running.is_some() && !is_explained;
            }
            LateCallsEvent::Seat => {
                (state.entry == Entry::Spare && state.running.is_some()).then_some(())?;
                state.entry = Entry::Seated;
            }
            // One that crashes before any listing is never seen.
            LateCallsEvent::Crash if state.entry == Entry::Forgotten => return None,
            LateCallsEvent::Crash => {
                state.running.take()?;
            }
            LateCallsEvent::List => self.list(&mut state)?,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(VALIDATOR_IS_KEPT, |_, state| !state.is_validator_removed),
            Property::<Self>::always(KEPT_DATA_EXISTS, |_, state| {
                state.entry != Entry::Kept || state.has_data
            }),
            Property::<Self>::always(NODE_IS_RESTARTED, |_, state| !state.is_taken_for_stopped),
            Property::<Self>::always(GENERATIONS_GROW, |_, state| state.recorded == state.highest),
            Property::<Self>::always(NOTHING_IS_LEFT, |_, state| {
                state.entry != Entry::Forgotten || state.running.is_some() || !state.has_data
            }),
            Property::<Self>::sometimes(CALL_COMES_LAST, |_, state| {
                state.entry == Entry::Forgotten && state.held.is_some() && state.recorded > 0
            }),
        ]
    }
}
