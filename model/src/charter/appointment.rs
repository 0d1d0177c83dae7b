//! The old authority and two of four owners try to appoint a usurper as the registry. The other two
//! owners sign for the usurper too, but only after they have been replaced. A node learns of the
//! change of owners at any later time.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// A node that knows the current owners is not bound to the usurper.
pub const NO_USURPER: &str = "a synced node obeys no usurper";
/// A node that is behind can be bound to the usurper, which is why appointments lapse when the
/// owners change.
pub const MISLED: &str = "former owners mislead a syncing node";

/// Keys of the first and the second owner set, as bits.
const OWNER_KEYS: [u8; 2] = [0b00_1111, 0b11_0011];
/// The key of the old authority.
const AUTHORITY_KEY: u8 = 1 << 6;
/// The keys that sign for the usurper while each set is in force.
const HOSTILE_KEYS: [u8; 2] = [0b0011 | AUTHORITY_KEY, 0b1111 | AUTHORITY_KEY];

/// A state of the world.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AppointmentState {
    /// The owner set in force.
    current_owner_set: usize,
    /// The owner set that the node knows.
    owner_set_known_to_node: usize,
    /// For each owner set, the keys that have signed an appointment naming that set.
    signer_masks_by_owner_set: [u8; 2],
    is_bound_to_usurper: bool,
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
pub struct AppointmentModel(pub Mutant);

impl Model for AppointmentModel {
    type State = AppointmentState;
    type Action = AppointmentEvent;

    fn init_states(&self) -> Vec<AppointmentState> {
        vec![AppointmentState::default()]
    }

    fn actions(&self, state: &AppointmentState, events: &mut Vec<AppointmentEvent>) {
        events.extend([AppointmentEvent::ChangeOwners, AppointmentEvent::Sync]);
        for set in 0..OWNER_KEYS.len() {
            let keys = (0..7)
                .map(|bit| 1 << bit)
                .filter(|key| HOSTILE_KEYS[state.current_owner_set] & key != 0);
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
            AppointmentEvent::Sign(key, set) => state.signer_masks_by_owner_set[set] |= key,
            AppointmentEvent::Show(set) => {
                let counted_keys = if self.0 == Mutant::AuthorityAppoints {
                    OWNER_KEYS[set] | AUTHORITY_KEY
                } else {
                    OWNER_KEYS[set]
                };
                let approvals =
                    (state.signer_masks_by_owner_set[set] & counted_keys).count_ones() as usize;
                let is_current =
                    set == state.owner_set_known_to_node || self.0 == Mutant::FormerOwnersAppoint;
                state.is_bound_to_usurper |=
                    is_current && rules::owners_consent(self.0, approvals, 4);
            }
            AppointmentEvent::ChangeOwners => state.current_owner_set = 1,
            AppointmentEvent::Sync => {
                // The appointment lapses when the node learns that the owners have changed.
                state.is_bound_to_usurper &= state.owner_set_known_to_node
                    == state.current_owner_set
                    || self.0 == Mutant::AppointmentNeverLapses;
                state.owner_set_known_to_node = state.current_owner_set;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_USURPER, |_, state| {
                !state.is_bound_to_usurper
                    || state.owner_set_known_to_node < state.current_owner_set
            }),
            Property::<Self>::sometimes(MISLED, |_, state| state.is_bound_to_usurper),
        ]
    }
}
