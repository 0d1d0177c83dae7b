//! Reasons why this registry must not act: its store may be stale, or another registry may be active.

use axolotl_common::{Member, NodeId};

use crate::{
    Now,
    kernel::{
        frontier, membership::chain::ChainReport, planner::permits::Inhibitor, recovery::Recovery,
        state::KernelState,
    },
    mutant,
    types::reason::Fence,
};

/// Returns the heads and epochs of nodes that report in time.
pub(crate) fn reports(state: &KernelState, now: Now) -> Vec<ChainReport> {
    let in_time = |at: &Now| now.saturating_sub(*at) < state.rules.timings.unhealthy_after;
    state
        .nodes
        .all()
        .values()
        .filter_map(|node| {
            let (at, beat) = node.live.beat.as_ref()?;
            in_time(at).then_some(ChainReport {
                key: node.record.public_key,
                height: beat.height,
                epoch: beat.epoch,
                record: beat.record,
            })
        })
        .collect()
}

/// Returns a reason when this store is older than the chain: then the members must not be changed.
pub(crate) fn outdated(state: &KernelState, now: Now) -> Option<Fence> {
    let chain = state.membership.chain()?;
    let reported = chain.is_outdated(&reports(state, now))?;
    Some(Fence::OldStore { reported })
}

/// Returns a reason to create no node when too few validators have called this process. On a copy of the store all
/// nodes on record seem to be gone: they run elsewhere, and call the registry that they know.
pub(crate) fn no_contact(state: &KernelState) -> Option<Inhibitor> {
    let set = &state.membership.chain()?.validators;
    let has_called = |member: &&Member| {
        let node = state.nodes.by_key(&member.public_key);
        node.is_some_and(|node| node.live.heard.is_some() || node.live.called_before)
    };
    let have = set.members().iter().filter(has_called).count();
    let needed = match state.recovering {
        // An operator may accept that a single survivor goes on.
        Some(_) => 1,
        None => set.rule().byzantine_faults(set.len()) + 1,
    };
    (have < needed).then_some(Inhibitor::Contact { have, needed })
}

/// Returns why the registry must not act on nodes or validators, if so: its archive contradicts the site, its store is older than the
/// chain, the validators refuse it, or another registry may hold the lease.
pub(crate) fn fence(state: &KernelState, recovery: &Recovery, now: Now) -> Option<Fence> {
    let refused = || recovery.refused(&state.membership.chain()?.validators);
    frontier::fence(state, now)
        .or_else(|| outdated(state, now))
        .or_else(refused)
        .or_else(|| state.lapsed(now))
}

/// Returns the sign of an existing chain, if this store has no genesis: then it must not form one.
pub(crate) fn other_chain(state: &KernelState) -> Option<Fence> {
    if state.membership.chain().is_some() {
        return None;
    }
    let orphans = state.fleet.orphans().filter(|nodes| !nodes.is_empty());
    let orphans = orphans.map(|nodes| Fence::OrphanedData {
        nodes: nodes.to_vec(),
        platform: state.rules.platform,
    });
    orphans.or(state
        .membership
        .foreign()
        .map(|genesis| Fence::ForeignGenesis {
            genesis,
            platform: state.rules.platform,
        }))
}

/// Whether a genesis may be formed: the runtime was listed, and nothing points to an existing chain.
pub(crate) fn may_form(state: &KernelState) -> bool {
    state.membership.chain().is_none()
        && state.fleet.orphans().is_some()
        && other_chain(state).is_none()
}

/// Whether the removal of a managed node may start or go on. It is irrevocable, so it never starts for a node that has a seat, or
/// gets one by a record or by the draft of a recovery: these may be newer than the plan.
pub(crate) fn may_remove(state: &KernelState, recovery: &Recovery, label: &NodeId) -> bool {
    let managed = state.fleet.managed().get(label);
    let node = state.nodes.node_run_by(label);
    let is_seated = state.is_member(label)
        || node.is_some_and(|node| recovery.is_drafted(&node.record.public_key));
    managed.is_some_and(|managed| managed.record.removing.is_some())
        || !is_seated
        || mutant!(SeatedNodeRemoved)
}

/// Whether every validator runs on this machine, so that its local lease excludes any other registry.
pub(crate) fn runs_all_validators(state: &KernelState) -> bool {
    let KernelState {
        membership,
        nodes,
        fleet,
        ..
    } = state;
    let chain = membership.chain();
    let is_local = |member: &Member| {
        let record = nodes.by_key(&member.public_key).map(|node| &node.record);
        // Another key has taken over the instance of a superseded one, and may have been removed with it since.
        record.is_some_and(|record| {
            record.instance.as_ref().is_some_and(|instance| {
                fleet.managed().contains_key(instance) || record.superseded_by.is_some()
            })
        })
    };
    chain.is_some_and(|chain| {
        chain
            .validators
            .members()
            .iter()
            .chain(chain.called())
            .all(is_local)
    })
}
