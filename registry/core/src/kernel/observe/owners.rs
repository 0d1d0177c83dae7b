//! The owners of the seats and of the other nodes.

use axolotl_common::{
    Member,
    owners::{OwnerName, Share, deciding_owners},
    registry_api::OwnerStatus,
};

use super::candidates;
use crate::{
    Now,
    kernel::{
        nodes::liveness::Verdicts,
        planner::observed::{Candidate, CandidateStage, NodeOwners},
        state::KernelState,
    },
};

/// Returns the owner whose seat a node holds, or who has endorsed it. That may be one whom the pending record adds.
pub(crate) fn owner_of<'a>(state: &'a KernelState, node: &Member) -> Option<&'a OwnerName> {
    let chain = state.membership.chain()?;
    if let Some(seat) = chain.validators.seat(&node.public_key) {
        return Some(&seat.owner);
    }
    let mut ownerships = chain.ownerships();
    let owner = ownerships.find_map(|ownership| state.endorsements.endorser(ownership, node));
    owner.map(|owner| &owner.name)
}

/// Whether the owner of a validator's seat has revoked it.
pub(crate) fn is_revoked(state: &KernelState, validator: &Member) -> bool {
    let owner = state.membership.chain().and_then(|chain| {
        let set = &chain.validators;
        set.ownership()?
            .owner(&set.seat(&validator.public_key)?.owner)
    });
    owner.is_some_and(|owner| state.endorsements.is_revoked(owner, &validator.public_key))
}

/// Returns the owners as the planner sees them; `None` on a chain without owners.
pub(crate) fn observed(state: &KernelState, candidates: &[Candidate]) -> Option<NodeOwners> {
    let chain = state.membership.chain()?;
    let ownership = chain.validators.ownership()?;
    let seats = chain.validators.members().iter().zip(&ownership.seats);
    let seated = seats.map(|(member, seat)| (member.public_key, seat.owner.clone()));
    // Any record voids a proposal. An owner key that the proposal removes must not be able to cause one, by failing its validator
    // or by revoking a node.
    let pending = chain.open_proposal().map(|proposal| proposal.signed);
    let newest = pending
        .and_then(|signed| signed.record.ownership.as_deref())
        .unwrap_or(ownership);
    let spares = candidates.iter().filter_map(|candidate| {
        let member = candidate.member.as_ref()?;
        let owner = state.endorsements.endorser(ownership, member)?;
        newest.owner_with_key(&owner.key)?;
        Some((member.public_key, owner.name.clone()))
    });
    let mut staying = ownership
        .owners
        .iter()
        .filter(|owner| newest.owner_with_key(&owner.key).is_some());

    Some(NodeOwners {
        by_key: seated.chain(spares).collect(),
        has_revocations: staying.any(|owner| state.endorsements.unrecorded(owner).next().is_some()),
        is_unanchored: ownership
            .charter
            .as_ref()
            .is_some_and(|charter| charter.generation() < state.generation),
        awaits_approval: pending
            .is_some_and(|signed| deciding_owners(&chain.validators, &signed.record).is_some()),
    })
}

/// Returns the owners as `/status` shows them.
pub(crate) fn shown(state: &KernelState, verdicts: &Verdicts, now: Now) -> Vec<OwnerStatus> {
    let Some(ownership) = state.membership.ownership() else {
        return Vec::new();
    };
    let candidates = candidates::candidates(state, verdicts, now);
    let ready = candidates
        .iter()
        .filter(|spare| spare.stage == CandidateStage::Ready);
    let endorsers = ready.filter_map(|spare| {
        state
            .endorsements
            .endorser(ownership, spare.member.as_ref()?)
    });
    let status = |Share { name, key, seats }| OwnerStatus {
        spares: endorsers.clone().filter(|owner| owner.key == key).count(),
        name,
        key,
        seats,
    };
    ownership.shares().into_iter().map(status).collect()
}
