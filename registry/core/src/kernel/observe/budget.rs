//! Derives the disruption budget, which limits how many validators an engine such as Kubernetes may
//! evict at once. The budget covers the set in force and every set that may take force next.

use axolotl_common::Member;

use crate::kernel::{membership::disruption::DisruptionBudget, state::KernelState};

/// Smallest validator set that a budget protects. A smaller set cannot spare any validator, so its
/// budget would block the drain of a machine forever.
const MIN_PROTECTED_VALIDATORS: usize = 4;

/// Returns the disruption budget that Kubernetes should enforce: how many validators must stay up
/// while it drains a machine, and which nodes count as validators.
pub(crate) fn disruption_budget(state: &KernelState) -> DisruptionBudget {
    let Some(chain) = state.membership.chain() else {
        return DisruptionBudget::default();
    };

    // The budget must protect every validator set that is or may come into force: the current set,
    // the sets of signed records, and the set of a record that is signed only once Kubernetes has
    // applied this budget.
    let signed_records = chain
        .pending_epoch_record
        .iter()
        .chain(chain.carriable_records());
    let possible_sets: Vec<&[Member]> = signed_records
        .map(|signed| signed.record.members.as_slice())
        .chain(state.disruption_budget_tracker.waiting_members())
        .chain([chain.validators_in_force.members()])
        .collect();

    let rule = chain.validators_in_force.rule();
    let min_available = if state.managed_nodes.is_shut_down() {
        0
    } else {
        possible_sets
            .iter()
            .filter(|members| members.len() >= MIN_PROTECTED_VALIDATORS)
            .map(|members| rule.quorum(members.len()))
            .max()
            .unwrap_or_default()
    };
    let mut budget = DisruptionBudget {
        epoch: chain.validators_in_force.epoch(),
        min_available_validators: min_available,
        ..DisruptionBudget::default()
    };

    for label in state.managed_nodes.managed().keys() {
        let Some(node) = state.nodes.node_run_by(label) else {
            continue;
        };
        let key = node.record.public_key;
        let is_in_every_set = possible_sets
            .iter()
            .all(|members| members.iter().any(|member| member.public_key == key));
        let is_voting = node
            .volatile
            .last_heartbeat
            .as_ref()
            .is_some_and(|(_, beat)| beat.is_voting);

        // A validator that keeps its seat but does not vote now is put in neither list, so that
        // Kubernetes keeps treating it as before.
        if !is_in_every_set {
            budget.non_validators.insert(label.clone());
        } else if is_voting {
            budget.validators.insert(label.clone());
        }
    }
    budget
}
