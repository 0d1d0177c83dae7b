//! Which nodes may still follow the chain. No rule here applies to a node that has a seat, or gets one by a signed record.

use axolotl_common::{PublicKey, owners::OwnerName};

use crate::{
    kernel::state::KernelState,
    types::{
        node::{Leaving, NodeRecord},
        refusal::CallRefusal,
        rights::Standing,
    },
};

/// Returns the owner, present or former, who endorsed a node or whose seat it last held.
pub(crate) fn last_owner<'a>(state: &'a KernelState, node: &PublicKey) -> Option<&'a OwnerName> {
    let chain = state.membership.chain()?;
    let endorser = state
        .endorsements
        .endorsed
        .get(node)
        .and_then(|endorsement| chain.tenures.owners.get(&endorsement.owner));
    let seat = chain.validators.seat(node).map(|seat| &seat.owner);
    seat.or(endorser).or(chain.tenures.seats.get(node))
}

/// Whether a final record has revoked or barred a node, or removed its owner.
pub(crate) fn is_expelled(state: &KernelState, node: &PublicKey) -> bool {
    let is_out = state.membership.ownership().is_some_and(|owned| {
        state
            .membership
            .chain()
            .is_some_and(|chain| chain.bars(node))
            || last_owner(state, node).is_some_and(|name| owned.owner(name).is_none())
    });
    is_out && !state.membership.has_or_gets_seat(node)
}

/// Whether a node is expelled, or was both revoked and removed here. No token admits it.
pub(crate) fn is_barred(state: &KernelState, node: &PublicKey) -> bool {
    let is_marked = state.nodes.by_key(node).is_some_and(|node| {
        (node.record.standing, node.record.leaving) == (Standing::Revoked, Some(Leaving::Delete))
    });
    (is_marked && !state.membership.has_or_gets_seat(node)) || is_expelled(state, node)
}

/// Checks that a registered node needs no new token or endorsement.
///
/// # Errors
/// When it is barred, or what admitted it is gone.
pub fn check_access(state: &KernelState, record: &NodeRecord) -> Result<(), CallRefusal> {
    if is_barred(state, &record.public_key) {
        Err(CallRefusal::Barred)
    } else if state.has_lost_admission(record) {
        Err(CallRefusal::JoinToken)
    } else {
        Ok(())
    }
}
