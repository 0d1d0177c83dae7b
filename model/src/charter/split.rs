//! Under the fault model `byzantine`, a registry's operator shows two recovery drafts to any
//! validators in any order. The operator controls as many validators as the chain tolerates, and
//! these sign anything. Every owner has a spare node, so each complete draft would continue the
//! chain.

use axolotl_common::{FaultModel, QuorumRule};
use stateright::{Model, Property};

use crate::rules::Mutant;

/// At most one draft gets enough acknowledgements.
pub const NO_FORK: &str = "the operator completes at most one draft";
/// The survivors of a complete draft include an honest member of the quorum that decided the last
/// block.
pub const NO_LOSS: &str = "an honest survivor reports the final block";
/// The rule leaves a way to recover.
pub const COMPLETES: &str = "a draft is completed";

const QUORUM_RULE: QuorumRule = QuorumRule::Byzantine;

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct CharterSplitModel {
    /// Number of validators. Those with the lowest indices lie, and the quorum with the lowest
    /// indices has decided a block.
    pub validator_count: usize,
    /// The broken rule.
    pub mutant: Mutant,
}

impl CharterSplitModel {
    /// Returns the validators that the operator controls, as a bit mask.
    fn liars(self) -> u16 {
        (1 << QUORUM_RULE.byzantine_faults(self.validator_count)) - 1
    }

    /// Returns whether a draft with these signers has enough acknowledgements.
    fn is_complete(self, signers: u16) -> bool {
        let required_signers = match self.mutant {
            Mutant::FaultModelIgnored => {
                FaultModel::Crash.enforced_survivors(QUORUM_RULE, self.validator_count)
            }
            Mutant::MarginSuffices => {
                FaultModel::Byzantine.required_survivors(QUORUM_RULE, self.validator_count)
            }
            _ => FaultModel::Byzantine.enforced_survivors(QUORUM_RULE, self.validator_count),
        };
        signers.count_ones() as usize >= required_signers
    }
}

impl Model for CharterSplitModel {
    /// The signers of each draft, as bits.
    type State = [u16; 2];
    /// The index of a draft, and the index of the validator to which it is shown.
    type Action = (usize, usize);

    fn init_states(&self) -> Vec<Self::State> {
        vec![[self.liars(); 2]]
    }

    fn actions(&self, _: &Self::State, events: &mut Vec<Self::Action>) {
        events.extend((0..self.validator_count).flat_map(|node| [(0, node), (1, node)]));
    }

    fn next_state(&self, last: &Self::State, (draft, node): Self::Action) -> Option<Self::State> {
        let mut signers = *last;
        signers[draft] |= 1 << node;

        let has_signed_other_draft = signers[1 - draft] & (1 << node) != 0;
        let may_sign = !has_signed_other_draft || self.mutant == Mutant::SecondDraftStaged;
        may_sign.then_some(signers)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_FORK, |model, drafts| {
                !drafts.iter().all(|signers| model.is_complete(*signers))
            }),
            Property::<Self>::always(NO_LOSS, |model, [signers, _]| {
                let honest_deciders =
                    ((1 << QUORUM_RULE.quorum(model.validator_count)) - 1) & !model.liars();
                !model.is_complete(*signers) || signers & honest_deciders != 0
            }),
            Property::<Self>::sometimes(COMPLETES, |model, [signers, _]| {
                model.is_complete(*signers)
            }),
        ]
    }
}
