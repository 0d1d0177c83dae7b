//! Models keys that must sign only one decision per number, although anybody may ask them for two.
//!
//! The signers are the holders of offline keys, who appoint an authority to a generation or approve
//! a restart. A single signer also stands for the program that signs records for a registry. Each
//! signer is asked for both decisions in any order, and may crash at any moment.
//!
//! Not modelled: a holder who signs twice on purpose.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// No two decisions of one number both reach the threshold.
pub const ONE_DECISION: &str = "a number has one decision";
/// A decision reaches the threshold.
pub const DECIDES: &str = "a decision is made";

/// One of two decisions that exclude each other: 0 or 1.
pub type Decision = usize;

/// One signer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Signer {
    /// The decision that the signer's process is about to sign.
    pub pending_decision: Option<Decision>,
    /// The decision on the signer's disk.
    pub stored_decision: Option<Decision>,
    /// For each decision, whether a signature has left the signer.
    pub has_released_signature_by_decision: [bool; 2],
}

/// One event at one signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignersEvent {
    /// A new process is asked for a decision. The previous process has ended at an arbitrary point.
    Ask(Decision),
    /// The process writes its decision to the disk.
    Store,
    /// The signature leaves the process.
    Sign,
}

/// The model: one world, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct SignersModel {
    /// Number of keys.
    pub key_count: usize,
    /// Signatures that a decision needs.
    pub required_signatures: usize,
    /// The broken rule.
    pub mutant: Mutant,
}

impl SignersModel {
    fn count_decisions_made(&self, signers: &[Signer]) -> usize {
        let reaches_threshold = |decision: &Decision| {
            let signatures = signers
                .iter()
                .filter(|signer| signer.has_released_signature_by_decision[*decision]);
            signatures.count() >= self.required_signatures
        };
        (0..2).filter(reaches_threshold).count()
    }
}

impl Model for SignersModel {
    type State = Vec<Signer>;
    type Action = (usize, SignersEvent);

    fn init_states(&self) -> Vec<Self::State> {
        vec![vec![Signer::default(); self.key_count]]
    }

    fn actions(&self, _: &Self::State, actions: &mut Vec<Self::Action>) {
        let events = [
            SignersEvent::Ask(0),
            SignersEvent::Ask(1),
            SignersEvent::Store,
            SignersEvent::Sign,
        ];
        actions.extend((0..self.key_count).flat_map(|index| events.map(|event| (index, event))));
    }

    fn next_state(&self, last: &Self::State, (index, event): Self::Action) -> Option<Self::State> {
        let mut signers = last.clone();
        let signer = &mut signers[index];
        match event {
            SignersEvent::Ask(decision) => {
                let has_stored_another = signer
                    .stored_decision
                    .is_some_and(|stored| stored != decision);
                signer.pending_decision =
                    rules::signer_accepts(self.mutant, has_stored_another).then_some(decision);
            }
            SignersEvent::Store => signer.stored_decision = Some(signer.pending_decision?),
            SignersEvent::Sign => {
                let decision = signer.pending_decision?;
                let is_stored = signer.stored_decision == Some(decision);
                signer.has_released_signature_by_decision[decision] |=
                    rules::signature_may_leave(self.mutant, is_stored);
            }
        }

        (signers != *last).then_some(signers)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_DECISION, |model, state| {
                model.count_decisions_made(state) < 2
            }),
            Property::<Self>::sometimes(DECIDES, |model, state| {
                model.count_decisions_made(state) == 1
            }),
        ]
    }
}
