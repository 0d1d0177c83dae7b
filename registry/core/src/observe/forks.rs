//! Checks changes of the fork schedule against the validators and the head.

use axolotl_common::{Fork, ForkActivation, ForkChange, Height, NodeId};

use crate::{Now, state::State, types::refusal::Refusal};

/// Fewest blocks from the head to the first one that follows a fork. A record is in one of the next blocks; a busy chain has
/// made some more by then.
const FORK_NOTICE_BLOCKS: u64 = 10;

/// Returns the change of forks that is to be signed again, because another record was carried in its place.
pub(crate) fn displaced_fork(state: &State, now: Now) -> Option<ForkChange> {
    let change = state.membership.chain()?.displaced_fork()?;
    check_forks(state, change, now).is_ok().then_some(change)
}

/// Checks that the forks of the chain may be changed like this.
pub(crate) fn check_forks(state: &State, change: ForkChange, now: Now) -> Result<(), Refusal> {
    let head = state.head(now);
    let Some(chain) = state.membership.chain() else {
        return Err(Refusal::StillForming);
    };
    if let ForkChange::Activate(ForkActivation { fork, height }) = change {
        let members = chain.validators.members().iter();
        let lack = members.filter(|member| {
            let node = state.nodes.by_key(&member.public_key);
            node.is_none_or(|node| node.record.versions.fork < fork)
        });
        let nodes: Vec<NodeId> = lack.map(|member| member.node_id.clone()).collect();
        if !nodes.is_empty() {
            return Err(Refusal::ForkUnknown { fork, nodes });
        }
        let earliest = Height(head.0 + FORK_NOTICE_BLOCKS);
        if height < earliest {
            return Err(Refusal::ForkTooSoon { height, earliest });
        }
    }
    let of_genesis = Fork::of_genesis(&chain.document);
    let changed = chain.forks.with(change, head.next(), of_genesis);
    changed.map_err(|fault| Refusal::ForkRefused { fault })?;
    Ok(())
}
