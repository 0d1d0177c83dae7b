//! Finds the owner of each seat and of each endorsed node.

use axolotl_common::{
    Member,
    owners::{Owner, OwnerName, OwnerSeatShare, deciding_owners},
    registry_api::OwnerStatus,
};

use super::candidates;
use crate::{
    Now,
    kernel::{
        nodes::liveness::LivenessVerdicts,
        planner::observed::{Candidate, CandidateStage, NodeOwners},
        state::KernelState,
    },
};

/// Returns the owner whose seat a node holds, or else the owner who has endorsed the node. The
/// endorser may be an owner whom only the pending record adds.
pub(crate) fn owner_of<'a>(state: &'a KernelState, node: &Member) -> Option<&'a OwnerName> {
    let chain = state.membership.chain()?;
    if let Some(seat) = chain.validators_in_force.seat(&node.public_key) {
        return Some(&seat.owner);
    }

    let endorser = chain
        .ownerships()
        .find_map(|ownership| state.endorsements.endorser(ownership, node))?;
    Some(&endorser.name)
}

/// Returns whether the owner of a validator's seat has revoked the validator.
pub(crate) fn is_revoked(state: &KernelState, validator: &Member) -> bool {
    let seat_owner = state.membership.chain().and_then(|chain| {
        let ownership = chain.validators_in_force.ownership()?;
        let seat = chain.validators_in_force.seat(&validator.public_key)?;
        ownership.owner(&seat.owner)
    });
    seat_owner.is_some_and(|owner| state.endorsements.is_revoked(owner, &validator.public_key))
}

/// Returns the owners as the planner sees them; `None` on a chain without owners.
pub(crate) fn node_owners(state: &KernelState, candidates: &[Candidate]) -> Option<NodeOwners> {
    let chain = state.membership.chain()?;
    let ownership = chain.validators_in_force.ownership()?;

    // Any new epoch record voids an open proposal that has no motion. An owner whose key that
    // proposal removes could force such a record, by letting its validator fail or by revoking a
    // node, and so block its own removal. So ignore the replacement nodes (spares) and the
    // revocations of such an owner.
    let open_proposal = chain
        .open_proposal()
        .map(|proposal| proposal.signed_record)
        .filter(|signed| signed.record.motion().is_none());
    let proposed_ownership = open_proposal
        .and_then(|signed| signed.record.ownership.as_deref())
        .unwrap_or(ownership);
    let is_key_staying = |owner: &Owner| proposed_ownership.owner_with_key(&owner.key).is_some();

    let owners_of_validators = chain
        .validators_in_force
        .members()
        .iter()
        .zip(&ownership.seats)
        .map(|(member, seat)| (member.public_key, seat.owner.clone()));
    let owners_of_spares = candidates.iter().filter_map(|candidate| {
        let member = candidate.member.as_ref()?;
        let owner = state.endorsements.endorser(ownership, member)?;
        is_key_staying(owner).then(|| (member.public_key, owner.name.clone()))
    });

    Some(NodeOwners {
        owner_by_node_key: owners_of_validators.chain(owners_of_spares).collect(),
        has_unrecorded_revocations: ownership
            .owners
            .iter()
            .filter(|owner| is_key_staying(owner))
            .any(|owner| {
                state
                    .endorsements
                    .unrecorded_revocations(owner)
                    .next()
                    .is_some()
            }),
        is_appointment_not_yet_on_chain: ownership
            .charter
            .as_ref()
            .is_some_and(|charter| charter.generation() < state.authority_generation),
        are_motions_enabled: ownership.governance.is_some(),
        change_awaits_owner_approval: open_proposal.is_some_and(|signed| {
            deciding_owners(&chain.validators_in_force, &signed.record).is_some()
        }),
    })
}

/// Returns the owners as `/status` shows them, each with the number of its ready spares.
pub(crate) fn owner_statuses(
    state: &KernelState,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Vec<OwnerStatus> {
    let Some(ownership) = state.membership.ownership() else {
        return Vec::new();
    };

    let candidates = candidates::candidates(state, verdicts, now);
    let endorsers_of_ready_spares: Vec<&Owner> = candidates
        .iter()
        .filter(|candidate| candidate.readiness_stage == CandidateStage::Ready)
        .filter_map(|candidate| candidate.member.as_ref())
        .filter_map(|spare| state.endorsements.endorser(ownership, spare))
        .collect();

    let status_of = |OwnerSeatShare {
                         name,
                         key,
                         seat_count: seats,
                     }| OwnerStatus {
        spare_count: endorsers_of_ready_spares
            .iter()
            .filter(|endorser| endorser.key == key)
            .count(),
        name,
        key,
        seat_count: seats,
    };
    ownership.shares().into_iter().map(status_of).collect()
}
