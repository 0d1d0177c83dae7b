//! Endorsements and revocations that owners submit. The signature is the only credential.

use axolotl_common::{
    PublicKey,
    owners::{Endorsement, MAX_REVOKED, Owner, OwnerFault, Ownership, Revocation},
    registry_api::{EndorsementRequest, Notice},
};

use crate::{
    kernel::{membership::chain::TrackedChain, state::KernelState},
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        endorsements::{EXTRA_ENDORSEMENTS, Endorsements},
        owner_refusal::OwnerRefusal,
        refusal::CallRefusal,
        stored::Write,
    },
};

/// Stores an owner's decision. Repeating one changes nothing.
pub(crate) fn submit(
    state: &mut KernelState,
    request: EndorsementRequest,
    out: &mut Output,
) -> Result<Notice, CallRefusal> {
    let chain = state.membership.chain().ok_or(CallRefusal::StillForming)?;
    let mut next = state.endorsements.clone();
    let decided = match request {
        EndorsementRequest::Endorse(endorsement) => endorse(state, chain, &mut next, endorsement)?,
        EndorsementRequest::Revoke(revocation) => revoke(chain, &mut next, revocation)?,
    };
    if next != state.endorsements {
        forget_obsolete(chain, &mut next);
        state.nodes.count_unknown(out.at.now, false)?;
        out.persist(Write::Endorsements(next.clone()));
        state.endorsements = next;
        out.event(&decided);
        out.push(Effect::NotifyStreams);
        out.push(Effect::Replan);
    }
    Ok((&decided).into())
}

/// Returns the owner with this key, in force or proposed.
fn signer<'a>(
    chain: &'a TrackedChain,
    key: &PublicKey,
) -> Result<(&'a Ownership, &'a Owner), OwnerRefusal> {
    chain.ownerships().next().ok_or(OwnerRefusal::NoOwners)?;
    let mut ownerships = chain.ownerships();
    let found = ownerships.find_map(|ownership| Some((ownership, ownership.owner_with_key(key)?)));
    found.ok_or(OwnerRefusal::UnknownKey)
}

fn endorse(
    state: &KernelState,
    chain: &TrackedChain,
    next: &mut Endorsements,
    endorsement: Endorsement,
) -> Result<ClusterEvent, OwnerRefusal> {
    let (ownership, owner) = signer(chain, &endorsement.owner)?;
    if !endorsement.verify(&chain.document.chain()) {
        return Err(OwnerRefusal::Signature);
    }
    let key = endorsement.node;
    if next.is_revoked(owner, &key) || chain.bars(&key) {
        return Err(OwnerRefusal::Revoked);
    }
    let seated = chain.validators.seat(&key).map(|seat| &seat.owner);
    let earlier = next.endorsed.get(&key);
    let earlier = earlier.and_then(|earlier| signer(chain, &earlier.owner).ok());
    let holder = seated.or(earlier.map(|(_, earlier)| &earlier.name));
    if let Some(other) = holder.filter(|holder| **holder != owner.name) {
        return Err(OwnerRefusal::Taken {
            owner: other.clone(),
        });
    }
    let most = 2 * ownership.seats_of(&owner.name) + EXTRA_ENDORSEMENTS;
    let others = next.endorsed.values();
    let others = others.filter(|other| other.owner == owner.key && other.node != key);
    let others: Vec<PublicKey> = others.map(|other| other.node).collect();
    if others.len() >= most {
        // Only unused endorsements give way, or one owner could fill the table of nodes.
        let is_absent = |key: &&PublicKey| state.nodes.by_key(key).is_none();
        let owner = owner.name.clone();
        let absent = others.iter().find(is_absent);
        next.endorsed
            .remove(absent.ok_or(OwnerRefusal::TooMany { owner, most })?);
    }
    next.endorsed.insert(key, endorsement);
    let owner = owner.name.clone();
    Ok(ClusterEvent::Endorsed { owner, key })
}

fn revoke(
    chain: &TrackedChain,
    next: &mut Endorsements,
    revocation: Revocation,
) -> Result<ClusterEvent, OwnerRefusal> {
    let (_, owner) = signer(chain, &revocation.owner)?;
    if !revocation.verify(&chain.document.chain()) {
        return Err(OwnerRefusal::Signature);
    }
    let (key, name) = (revocation.node, owner.name.clone());
    if !next.is_revoked(owner, &key) {
        if owner.revoked.len() + next.unrecorded(owner).count() >= MAX_REVOKED {
            return Err(OwnerFault::TooManyRevoked { owner: name }.into());
        }
        next.revoked.push(revocation);
        next.endorsed
            .retain(|node, endorsement| (*node, endorsement.owner) != (key, owner.key));
    }
    Ok(ClusterEvent::EndorsementRevoked { owner: name, key })
}

/// Drops what former owner keys have signed, and the revocations that are in force.
fn forget_obsolete(chain: &TrackedChain, next: &mut Endorsements) {
    next.endorsed
        .retain(|_, endorsement| signer(chain, &endorsement.owner).is_ok());
    next.revoked.retain(|revoked| {
        signer(chain, &revoked.owner).is_ok_and(|(_, owner)| !owner.has_revoked(&revoked.node))
    });
}
