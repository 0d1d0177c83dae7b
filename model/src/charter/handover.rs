//! The owners appoint a registry while the old registry recovers four sealed validators. Both
//! registries keep working. The block that the recovery adopts changes the owners, and a validator
//! may learn at any time that this block is final.

use stateright::{Model, Property};

use crate::rules::Mutant;

/// The registries never complete two different records.
pub const ONE_RECORD: &str = "at most one recovery record";
/// The appointee completes the draft of the old authority.
pub const CONTINUES: &str = "the appointee finishes the old draft";
/// The appointee completes a draft of its own.
pub const RECOVERS: &str = "the appointee recovers";

const VALIDATORS: u32 = 4;
const QUORUM: u32 = 3;
/// The acknowledgements that complete a draft: enough to share a validator with every quorum.
const REQUIRED_ACKNOWLEDGEMENTS: u32 = VALIDATORS - QUORUM + 1;

/// A state of the world. Sets of validators are bit masks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HandoverState {
    nodes_obeying_appointee_mask: u8,
    knowing_later_owners_mask: u8,
    nodes_that_answered_appointee_mask: u8,
    /// Whether a validator had staged the old registry's draft when it answered the appointee.
    is_old_draft_reported: bool,
    /// Whether the appointee continues with the old registry's draft; `None` until the appointee
    /// has chosen.
    appointee_keeps_old_draft: Option<bool>,
    acknowledged_old_registry_mask: u8,
    acknowledged_appointee_mask: u8,
}

impl HandoverState {
    fn appointee_completes(&self, keeps_old_draft: bool) -> bool {
        self.appointee_keeps_old_draft == Some(keeps_old_draft)
            && self.acknowledged_appointee_mask.count_ones() >= REQUIRED_ACKNOWLEDGEMENTS
    }
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverEvent {
    /// The appointee introduces itself to a validator.
    Meet(u8),
    /// The appointee chooses its draft.
    Choose,
    /// A validator stages the draft of the registry that it obeys.
    Stage(u8),
    /// A validator gets the certificate of the adopted block.
    Learn(u8),
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct RegistryHandoverModel(pub Mutant);

impl Model for RegistryHandoverModel {
    type State = HandoverState;
    type Action = HandoverEvent;

    fn init_states(&self) -> Vec<HandoverState> {
        vec![HandoverState::default()]
    }

    fn actions(&self, _: &HandoverState, events: &mut Vec<HandoverEvent>) {
        events.push(HandoverEvent::Choose);
        for node in (0..VALIDATORS).map(|bit| 1 << bit) {
            events.extend([
                HandoverEvent::Meet(node),
                HandoverEvent::Stage(node),
                HandoverEvent::Learn(node),
            ]);
        }
    }

    fn next_state(&self, last: &HandoverState, event: HandoverEvent) -> Option<HandoverState> {
        let mut state = *last;
        let required_answers = if self.0 == Mutant::AppointeeWithoutQuorum {
            REQUIRED_ACKNOWLEDGEMENTS
        } else {
            QUORUM
        };
        let has_enough_answers =
            last.nodes_that_answered_appointee_mask.count_ones() >= required_answers;

        match event {
            HandoverEvent::Meet(node) if state.knowing_later_owners_mask & node == 0 => {
                state.nodes_obeying_appointee_mask |= node;
                state.nodes_that_answered_appointee_mask |= node;
                state.is_old_draft_reported |= state.acknowledged_old_registry_mask & node != 0;
            }
            HandoverEvent::Choose
                if state.appointee_keeps_old_draft.is_none() && has_enough_answers =>
            {
                state.appointee_keeps_old_draft =
                    Some(state.is_old_draft_reported && self.0 != Mutant::AppointeeIgnoresDraft);
            }
            HandoverEvent::Stage(node) if state.nodes_obeying_appointee_mask & node == 0 => {
                state.acknowledged_old_registry_mask |= node;
            }
            HandoverEvent::Stage(node)
                if state.appointee_keeps_old_draft.is_some()
                    && state.knowing_later_owners_mask & node == 0 =>
            {
                state.acknowledged_appointee_mask |= node;
            }
            HandoverEvent::Learn(node) => {
                state.knowing_later_owners_mask |= node;
                if self.0 == Mutant::AppointmentLapsesEarly {
                    state.nodes_obeying_appointee_mask &= !node;
                }
            }
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_RECORD, |_, state| {
                !state.appointee_completes(false)
                    || state.acknowledged_old_registry_mask.count_ones() < REQUIRED_ACKNOWLEDGEMENTS
            }),
            Property::<Self>::sometimes(CONTINUES, |_, state| state.appointee_completes(true)),
            Property::<Self>::sometimes(RECOVERS, |_, state| state.appointee_completes(false)),
        ]
    }
}
