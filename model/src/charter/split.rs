//! Under `byzantine`, a registry's operator shows two drafts to any validators in any order. As many validators as the chain
//! tolerates are his, and sign anything. Every owner has a spare, so each complete draft would continue the chain.

use axolotl_common::{FaultModel, QuorumRule};
use stateright::{Model, Property};

use crate::rules::Mutant;

/// At most one draft gets enough acknowledgements.
pub const NO_FORK: &str = "the operator completes at most one draft";
/// The survivors of a complete draft include an honest member of the quorum that decided the last block.
pub const NO_LOSS: &str = "an honest survivor reports the final block";
/// The rule leaves a way to recover.
pub const COMPLETES: &str = "a draft is completed";

const RULE: QuorumRule = QuorumRule::Byzantine;

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct Split {
    /// Validators. The first ones lie, and the first quorum has decided a block.
    pub n: usize,
    /// The broken rule.
    pub mutant: Mutant,
}

impl Split {
    fn liars(self) -> u16 {
        (1 << RULE.byzantine_faults(self.n)) - 1
    }

    fn is_complete(self, signers: u16) -> bool {
        let needed = match self.mutant {
            Mutant::FaultModelIgnored => FaultModel::Crash.enforced_survivors(RULE, self.n),
            Mutant::MarginSuffices => FaultModel::Byzantine.required_survivors(RULE, self.n),
            _ => FaultModel::Byzantine.enforced_survivors(RULE, self.n),
        };
        signers.count_ones() as usize >= needed
    }
}

impl Model for Split {
    /// The signers of each draft, as bits.
    type State = [u16; 2];
    /// A draft is shown to a validator.
    type Action = (usize, usize);

    fn init_states(&self) -> Vec<Self::State> {
        vec![[self.liars(); 2]]
    }

    fn actions(&self, _: &Self::State, events: &mut Vec<Self::Action>) {
        events.extend((0..self.n).flat_map(|node| [(0, node), (1, node)]));
    }

    fn next_state(&self, last: &Self::State, (draft, node): Self::Action) -> Option<Self::State> {
        let mut signers = *last;
        signers[draft] |= 1 << node;
        (signers[1 - draft] & (1 << node) == 0 || self.mutant == Mutant::SecondDraftStaged)
            .then_some(signers)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_FORK, |model, drafts| {
                !drafts.iter().all(|signers| model.is_complete(*signers))
            }),
            Property::<Self>::always(NO_LOSS, |model, [signers, _]| {
                let locked = ((1 << RULE.quorum(model.n)) - 1) & !model.liars();
                !model.is_complete(*signers) || signers & locked != 0
            }),
            Property::<Self>::sometimes(COMPLETES, |model, [signers, _]| {
                model.is_complete(*signers)
            }),
        ]
    }
}
