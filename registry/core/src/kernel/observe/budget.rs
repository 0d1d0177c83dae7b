//! Derives the disruption budget from the validator sets that may take force.

use axolotl_common::Member;

use crate::kernel::{membership::disruption::Budget, state::KernelState};

/// Fewest validators that a budget protects: of fewer, none can be missed, and a drain would never end.
const LEAST_PROTECTED: usize = 4;

/// Returns the budget that the engine should have.
pub(crate) fn budget(state: &KernelState) -> Budget {
    let Some(chain) = state.membership.chain() else {
        return Budget::default();
    };
    let in_force = chain.validators.members();
    let signed = chain.pending.iter().chain(chain.waiting());
    let signed = signed.map(|signed| signed.record.members.as_slice());
    let next: Vec<&[Member]> = signed.chain(state.disruption.held()).collect();
    let rule = chain.validators.rule();
    let needed = |members: &[Member]| match members.len() {
        n if n < LEAST_PROTECTED => 0,
        n => rule.quorum(n),
    };
    let all = next.iter().copied().chain([in_force]);
    let mut budget = Budget {
        epoch: chain.validators.epoch(),
        min_available: match state.fleet.is_shut_down() {
            true => 0,
            false => all.map(needed).max().unwrap_or_default(),
        },
        ..Budget::default()
    };
    for label in state.fleet.managed().keys() {
        let Some(node) = state.nodes.node_run_by(label) else {
            continue;
        };
        let key = node.record.public_key;
        let names = |members: &[Member]| members.iter().any(|m| m.public_key == key);
        let beat = node.live.beat.as_ref();
        if !names(in_force) || !next.iter().all(|members| names(members)) {
            budget.others.insert(label.clone());
        } else if beat.is_some_and(|(_, beat)| beat.voting) {
            budget.validators.insert(label.clone());
        }
    }
    budget
}
