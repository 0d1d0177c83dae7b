//! The old authority and two of four owners want a usurper appointed. Once the other two have left, they join in. A node learns of
//! that change at any later time.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// A node that knows the current owners is not bound to the usurper.
pub const NO_USURPER: &str = "a synced node obeys no usurper";
/// The case that lapsing exists for.
pub const MISLED: &str = "former owners mislead a syncing node";

/// Keys of the first and the second owner set, as bits.
const OWNERS: [u8; 2] = [0b00_1111, 0b11_0011];
/// The key of the old authority.
const AUTHORITY: u8 = 1 << 6;
/// The keys that sign for the usurper while each set is in force.
const HOSTILE: [u8; 2] = [0b0011 | AUTHORITY, 0b1111 | AUTHORITY];

/// A state of the world.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AppointmentState {
    /// The owner set in force.
    current: usize,
    /// The owner set that the node knows.
    known: usize,
    /// The keys that have signed an appointment that names each set.
    signed: [u8; 2],
    is_bound: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppointmentEvent {
    /// A key signs an appointment that names a set.
    Sign(u8, usize),
    /// The usurper shows the node the appointment that names a set.
    Show(usize),
    /// The second set takes over.
    ChangeOwners,
    /// The node catches up.
    Sync,
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct Appointments(pub Mutant);

impl Model for Appointments {
    type State = AppointmentState;
    type Action = AppointmentEvent;

    fn init_states(&self) -> Vec<AppointmentState> {
        vec![AppointmentState::default()]
    }

    fn actions(&self, state: &AppointmentState, events: &mut Vec<AppointmentEvent>) {
        events.extend([AppointmentEvent::ChangeOwners, AppointmentEvent::Sync]);
        for set in 0..OWNERS.len() {
            let keys = (0..7)
                .map(|bit| 1 << bit)
                .filter(|key| HOSTILE[state.current] & key != 0);
            events.extend(keys.map(|key| AppointmentEvent::Sign(key, set)));
            events.push(AppointmentEvent::Show(set));
        }
    }

    fn next_state(
        &self,
        last: &AppointmentState,
        event: AppointmentEvent,
    ) -> Option<AppointmentState> {
        let mut state = *last;
        match event {
            AppointmentEvent::Sign(key, set) => state.signed[set] |= key,
            AppointmentEvent::Show(set) => {
                let counted = OWNERS[set]
                    | if self.0 == Mutant::AuthorityAppoints {
                        AUTHORITY
                    } else {
                        0
                    };
                let approving = (state.signed[set] & counted).count_ones() as usize;
                let is_current = set == state.known || self.0 == Mutant::FormerOwnersAppoint;
                state.is_bound |= is_current && rules::owners_consent(self.0, approving, 4);
            }
            AppointmentEvent::ChangeOwners => state.current = 1,
            AppointmentEvent::Sync => {
                state.is_bound &=
                    state.known == state.current || self.0 == Mutant::AppointmentNeverLapses;
                state.known = state.current;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_USURPER, |_, state| {
                !state.is_bound || state.known < state.current
            }),
            Property::<Self>::sometimes(MISLED, |_, state| state.is_bound),
        ]
    }
}
