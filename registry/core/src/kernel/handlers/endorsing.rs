//! Handles the endorsements and revocations that owners submit. These requests need no token: the
//! owner's signature is the only credential.

use axolotl_common::{
    PublicKey,
    owners::{Endorsement, MAX_REVOKED, Owner, OwnerFault, Ownership, Revocation},
    registry_api::{EndorsementRequest, Notice},
};

use crate::{
    Now,
    kernel::{membership::chain::TrackedChain, state::KernelState},
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        endorsements::{EXTRA_ENDORSEMENTS, Endorsements},
        owner_refusal::OwnershipCallRefusal,
        refusal::CallRefusal,
        stored::StoreWrite,
    },
};

/// Stores an owner's endorsement or revocation. Submitting the same one again changes nothing.
pub(crate) fn submit(
    state: &mut KernelState,
    request: EndorsementRequest,
    out: &mut EffectCollector,
) -> Result<Notice, CallRefusal> {
    let chain = state.membership.chain().ok_or(CallRefusal::StillForming)?;

    // Work on a copy, so that a refusal leaves the state unchanged.
    let mut updated = state.endorsements.clone();
    let event = match request {
        EndorsementRequest::Endorse(endorsement) => endorse(
            state,
            chain,
            &mut updated,
            endorsement,
            out.input_time.monotonic_now,
        )?,
        EndorsementRequest::Revoke(revocation) => revoke(chain, &mut updated, revocation)?,
    };

    if updated != state.endorsements {
        forget_obsolete(chain, &mut updated);

        // Every change costs a write to the store, so limit the rate of changes. Owners have no
        // limit of their own, and share the limit for calls from unknown keys.
        state
            .nodes
            .check_rate_of_unknown_key(out.input_time.monotonic_now, false)?;

        out.persist(StoreWrite::Endorsements(updated.clone()));
        state.endorsements = updated;
        out.event(&event);
        out.push(Effect::NotifyStreams);
        out.push(Effect::Replan);
    }
    Ok((&event).into())
}

/// Returns the owner with this key, and the ownership, in force or proposed, that lists the owner.
fn find_owner<'a>(
    chain: &'a TrackedChain,
    key: &PublicKey,
) -> Result<(&'a Ownership, &'a Owner), OwnershipCallRefusal> {
    if chain.ownerships().next().is_none() {
        return Err(OwnershipCallRefusal::NoOwners);
    }

    chain
        .ownerships()
        .find_map(|ownership| Some((ownership, ownership.owner_with_key(key)?)))
        .ok_or(OwnershipCallRefusal::UnknownKey)
}

/// Checks an endorsement, and adds it to `endorsements`.
fn endorse(
    state: &KernelState,
    chain: &TrackedChain,
    endorsements: &mut Endorsements,
    endorsement: Endorsement,
    now: Now,
) -> Result<ClusterEvent, OwnershipCallRefusal> {
    let (ownership, owner) = find_owner(chain, &endorsement.owner_key)?;
    if !endorsement.verify(&chain.genesis_document.chain()) {
        return Err(OwnershipCallRefusal::Signature);
    }
    let node_key = endorsement.node_key;
    if endorsements.is_revoked(owner, &node_key) || chain.bars(&node_key) {
        return Err(OwnershipCallRefusal::Revoked);
    }

    // A node belongs to one owner only: the owner of its seat, or else the owner that has already
    // endorsed it.
    let seat_owner = chain
        .validators_in_force
        .seat(&node_key)
        .map(|seat| &seat.owner);
    let earlier_endorser = endorsements
        .endorsement_by_node_key
        .get(&node_key)
        .and_then(|earlier| find_owner(chain, &earlier.owner_key).ok())
        .map(|(_, endorser)| &endorser.name);
    if let Some(current_owner) = seat_owner.or(earlier_endorser)
        && *current_owner != owner.name
    {
        return Err(OwnershipCallRefusal::Taken {
            owner: current_owner.clone(),
        });
    }

    let max_endorsements = 2 * ownership.seats_of(&owner.name) + EXTRA_ENDORSEMENTS;
    let other_endorsed_keys: Vec<PublicKey> = endorsements
        .endorsement_by_node_key
        .values()
        .filter(|other| other.owner_key == owner.key && other.node_key != node_key)
        .map(|other| other.node_key)
        .collect();
    if other_endorsed_keys.len() >= max_endorsements {
        // The owner is at its limit. Make room only by dropping the endorsement of a former
        // validator that has stopped, or else of a node that has not registered. Otherwise one owner
        // could keep admitting new nodes until the table of nodes is full.
        let is_stopped_former_validator = |key: &&PublicKey| {
            let is_stopped = match state.nodes.by_key(key) {
                Some(node) => state.stopped_since(node, now).is_some(),
                None => !state.membership.has_or_gets_seat(key),
            };
            is_stopped && chain.has_named(key)
        };
        let is_unregistered = |key: &&PublicKey| state.nodes.by_key(key).is_none();

        let unused_key = other_endorsed_keys
            .iter()
            .find(is_stopped_former_validator)
            .or_else(|| other_endorsed_keys.iter().find(is_unregistered));
        let Some(unused_key) = unused_key else {
            return Err(OwnershipCallRefusal::TooMany {
                owner: owner.name.clone(),
                max_endorsed_nodes: max_endorsements,
            });
        };
        endorsements.endorsement_by_node_key.remove(unused_key);
    }

    endorsements
        .endorsement_by_node_key
        .insert(node_key, endorsement);
    Ok(ClusterEvent::Endorsed {
        owner: owner.name.clone(),
        key: node_key,
    })
}

/// Checks a revocation, adds it to `endorsements`, and drops the endorsement that it revokes.
fn revoke(
    chain: &TrackedChain,
    endorsements: &mut Endorsements,
    revocation: Revocation,
) -> Result<ClusterEvent, OwnershipCallRefusal> {
    let (_, owner) = find_owner(chain, &revocation.owner_key)?;
    if !revocation.verify(&chain.genesis_document.chain()) {
        return Err(OwnershipCallRefusal::Signature);
    }

    let node_key = revocation.node_key;
    if !endorsements.is_revoked(owner, &node_key) {
        let revocation_count =
            owner.node_revocations.len() + endorsements.unrecorded_revocations(owner).count();
        if revocation_count >= MAX_REVOKED {
            let owner = owner.name.clone();
            return Err(OwnerFault::TooManyRevoked { owner }.into());
        }

        endorsements.revocations.push(revocation);
        endorsements
            .endorsement_by_node_key
            .retain(|node, endorsement| *node != node_key || endorsement.owner_key != owner.key);
    }

    Ok(ClusterEvent::EndorsementRevoked {
        owner: owner.name.clone(),
        key: node_key,
    })
}

/// Drops everything that former owner keys have signed, and the revocations that an epoch record
/// already contains.
fn forget_obsolete(chain: &TrackedChain, endorsements: &mut Endorsements) {
    endorsements
        .endorsement_by_node_key
        .retain(|_, endorsement| find_owner(chain, &endorsement.owner_key).is_ok());
    endorsements.revocations.retain(|revocation| {
        find_owner(chain, &revocation.owner_key)
            .is_ok_and(|(_, owner)| !owner.has_revoked(&revocation.node_key))
    });
}
