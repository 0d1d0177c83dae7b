//! The owners appoint a registry while the old one recovers four sealed validators. Both go on working. The block that they adopt
//! changes the owners, and a validator may learn at any time that it is final.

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
const ACKNOWLEDGEMENTS: u32 = VALIDATORS - QUORUM + 1;

/// A state of the world. Sets of validators are bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HandoverState {
    obey_appointee: u8,
    know_later_owners: u8,
    /// Those that have answered the appointee, and whether one of them had the old draft.
    answered: (u8, bool),
    /// Whether the appointee's draft is the old one; `None` before it has chosen.
    keeps_draft: Option<bool>,
    acknowledged_old: u8,
    acknowledged_new: u8,
}

impl HandoverState {
    fn appointee_completes(&self, keeps_draft: bool) -> bool {
        self.keeps_draft == Some(keeps_draft)
            && self.acknowledged_new.count_ones() >= ACKNOWLEDGEMENTS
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
pub struct Handover(pub Mutant);

impl Model for Handover {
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
        let (mut state, (answered, saw_draft)) = (*last, last.answered);
        let needed = if self.0 == Mutant::AppointeeWithoutQuorum {
            ACKNOWLEDGEMENTS
        } else {
            QUORUM
        };
        match event {
            HandoverEvent::Meet(node) if state.know_later_owners & node == 0 => {
                state.obey_appointee |= node;
                state.answered = (
                    answered | node,
                    saw_draft || state.acknowledged_old & node != 0,
                );
            }
            HandoverEvent::Choose
                if state.keeps_draft.is_none() && answered.count_ones() >= needed =>
            {
                state.keeps_draft = Some(saw_draft && self.0 != Mutant::AppointeeIgnoresDraft);
            }
            HandoverEvent::Stage(node) if state.obey_appointee & node == 0 => {
                state.acknowledged_old |= node;
            }
            HandoverEvent::Stage(node)
                if state.keeps_draft.is_some() && state.know_later_owners & node == 0 =>
            {
                state.acknowledged_new |= node;
            }
            HandoverEvent::Learn(node) => {
                state.know_later_owners |= node;
                if self.0 == Mutant::AppointmentLapsesEarly {
                    state.obey_appointee &= !node;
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
                    || state.acknowledged_old.count_ones() < ACKNOWLEDGEMENTS
            }),
            Property::<Self>::sometimes(CONTINUES, |_, state| state.appointee_completes(true)),
            Property::<Self>::sometimes(RECOVERS, |_, state| state.appointee_completes(false)),
        ]
    }
}
