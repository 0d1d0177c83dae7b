//! Decides which nodes may still follow the chain. No rule here excludes a node that has a seat, or
//! gets one by a signed record.

use axolotl_common::{PublicKey, owners::OwnerName};

use crate::{
    kernel::state::KernelState,
    types::{
        node::{DepartureKind, NodeRecord},
        refusal::CallRefusal,
        rights::SeatApproval,
    },
};

/// Returns the owner, present or former, to whom a node belongs: the owner of its seat, or else the
/// owner who endorsed it, or else the owner of the seat that it last held.
pub(crate) fn last_owner<'a>(state: &'a KernelState, node: &PublicKey) -> Option<&'a OwnerName> {
    let chain = state.membership.chain()?;

    let seat_owner = chain.validators_in_force.seat(node).map(|seat| &seat.owner);
    let endorser = state
        .endorsements
        .endorsement_by_node_key
        .get(node)
        .and_then(|endorsement| {
            chain
                .ownership_history
                .name_by_owner_key
                .get(&endorsement.owner_key)
        });
    let former_seat_owner = chain.ownership_history.last_owner_by_node.get(node);

    seat_owner.or(endorser).or(former_seat_owner)
}

/// Returns whether a final record has revoked or barred a node, or removed the node's owner.
pub(crate) fn is_expelled(state: &KernelState, node: &PublicKey) -> bool {
    let Some(ownership) = state.membership.ownership() else {
        return false;
    };

    let is_barred_by_record = state
        .membership
        .chain()
        .is_some_and(|chain| chain.bars(node));
    let has_owner_left =
        last_owner(state, node).is_some_and(|name| ownership.owner(name).is_none());
    (is_barred_by_record || has_owner_left) && !state.membership.has_or_gets_seat(node)
}

/// Returns whether a node is expelled, or this registry's operator has both revoked and removed it.
/// No token admits such a node.
pub(crate) fn is_barred(state: &KernelState, key: &PublicKey) -> bool {
    let is_revoked_and_removed = state.nodes.by_key(key).is_some_and(|node| {
        node.record.seat_approval == SeatApproval::Revoked
            && node.record.requested_departure == Some(DepartureKind::Delete)
    });
    let is_barred_by_operator = is_revoked_and_removed && !state.membership.has_or_gets_seat(key);

    is_barred_by_operator || is_expelled(state, key)
}

/// Returns whether a key would regain a right if its record were dropped. Such a record must stay:
/// a former validator without one is admitted, and may get a seat.
pub(crate) fn is_kept_out_by_record(state: &KernelState, record: &NodeRecord) -> bool {
    let is_removed_former_validator = state.membership.has_named_since_restart(&record.public_key)
        && state.has_lost_admission(record);
    record.seat_approval == SeatApproval::Revoked || is_removed_former_validator
}

/// Checks that a registered node needs no new token or endorsement.
///
/// # Errors
/// If the node is barred, was removed, or has lost the endorsement that admitted it.
pub fn check_access(state: &KernelState, record: &NodeRecord) -> Result<(), CallRefusal> {
    if is_barred(state, &record.public_key) {
        Err(CallRefusal::Barred)
    } else if state.has_lost_admission(record) {
        Err(CallRefusal::JoinToken)
    } else {
        Ok(())
    }
}
