//! Keys that sign one decision for each number, while anybody may ask them for two.
//!
//! The signers are the holders of offline keys, who appoint an authority to a generation or approve a restart; a single signer is
//! also the program that signs records for a registry. Each is asked for both decisions in any order, and may crash at any moment.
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
    /// The decision that its process is about to sign.
    pub pending: Option<Decision>,
    /// The decision that its disk holds.
    pub stored: Option<Decision>,
    /// Whether its signature of each decision has left it.
    pub signed: [bool; 2],
}

/// One event at one signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A new process is asked for a decision; the one before has ended, at whatever point.
    Ask(Decision),
    /// The process writes its decision to the disk.
    Store,
    /// The signature leaves the process.
    Sign,
}

/// The model: one world, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct Signers {
    /// Number of keys.
    pub keys: usize,
    /// Signatures that a decision needs.
    pub threshold: usize,
    /// The broken rule.
    pub mutant: Mutant,
}

impl Signers {
    fn decisions(&self, signers: &[Signer]) -> usize {
        let is_made = |decision: &Decision| {
            let signatures = signers.iter().filter(|signer| signer.signed[*decision]);
            signatures.count() >= self.threshold
        };
        (0..2).filter(is_made).count()
    }
}

impl Model for Signers {
    type State = Vec<Signer>;
    type Action = (usize, Event);

    fn init_states(&self) -> Vec<Self::State> {
        vec![vec![Signer::default(); self.keys]]
    }

    fn actions(&self, _: &Self::State, actions: &mut Vec<Self::Action>) {
        let events = [Event::Ask(0), Event::Ask(1), Event::Store, Event::Sign];
        actions.extend((0..self.keys).flat_map(|place| events.map(|event| (place, event))));
    }

    fn next_state(&self, last: &Self::State, (place, event): Self::Action) -> Option<Self::State> {
        let mut signers = last.clone();
        let signer = &mut signers[place];
        match event {
            Event::Ask(decision) => {
                let is_other = signer.stored.is_some_and(|stored| stored != decision);
                signer.pending = rules::signer_accepts(self.mutant, is_other).then_some(decision);
            }
            Event::Store => signer.stored = Some(signer.pending?),
            Event::Sign => {
                let decision = signer.pending?;
                let is_stored = signer.stored == Some(decision);
                signer.signed[decision] |= rules::signature_may_leave(self.mutant, is_stored);
            }
        }
        (signers != *last).then_some(signers)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_DECISION, |model, state| model.decisions(state) < 2),
            Property::<Self>::sometimes(DECIDES, |model, state| model.decisions(state) == 1),
        ]
    }
}
