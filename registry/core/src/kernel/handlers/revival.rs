//! What a start of the registry means for nodes that were stopped.
//!
//! A SIGTERM does not say whether one node was meant or the whole machine. While a quorum runs, a stopped validator stays
//! stopped and is replaced. Without one, a start of the registry is a start of the chain. That is always safe: a validator
//! with its own disk remembers its votes and seals.

use std::collections::BTreeSet;

use axolotl_common::NodeId;

use crate::{
    kernel::{fleet::lifecycle::Managed, state::KernelState},
    mutant,
    types::{
        effect::Output,
        instance::{Exit, InstanceOrigin, ListedInstance},
        reason::Stop,
    },
};

/// Interprets the first listing: the instances that have `ended`, and the nodes with `data`.
pub(super) fn look_back(
    state: &mut KernelState,
    ended: &[ListedInstance],
    data: &BTreeSet<NodeId>,
    out: &mut Output,
) {
    let managed = || state.fleet.managed().values();
    let is_stale = state.provenance.is_unconfirmed();
    let is_restart = state.fleet.was_shut_down()
        || is_stale
        || !managed().any(Managed::is_running)
        || !quorum_runs(state);
    if is_restart {
        let all_stopped = managed().all(|managed| managed.record.stopped.is_some());
        let is_needed = |managed: &Managed| {
            let record = &managed.record;
            let has_data = record.origin == InstanceOrigin::Given || data.contains(&record.label);
            // A stale store does not know who has a seat.
            let may_vote = is_stale || state.is_member(&record.label);
            // A stopped spare would be removed, and its successor copy the state.
            let may_be_spare = state.rules.spare_nodes > 0
                && record.origin == InstanceOrigin::Registry
                && !record.observer;
            has_data
                && (may_vote || may_be_spare)
                && record.stopped.is_some_and(|how| how != Stop::Drained)
                && !mutant!(StartKeepsStopped)
        };
        let revived = managed().filter(|managed| all_stopped || is_needed(managed));
        let revived: Vec<NodeId> = revived
            .map(|managed| managed.record.label.clone())
            .collect();
        for label in revived {
            state.fleet.revive(&label, out);
        }
    } else {
        note_stops(state, ended, out);
    }
    state.fleet.note_startup(is_restart, out);
}

/// Whether a quorum may be running. Of validators that others run, nothing is known yet.
fn quorum_runs(state: &KernelState) -> bool {
    state.membership.chain().is_none_or(|chain| {
        let running = chain.validators.members().iter().filter(|member| {
            let managed = match state.nodes.by_key(&member.public_key) {
                Some(node) => state.fleet.managed_of(&node.record),
                None => state.fleet.managed().get(&member.node_id),
            };
            managed.is_none_or(Managed::is_running)
        });
        running.count() >= chain.validators.quorum()
    })
}

/// Records the nodes that somebody stopped while no registry watched.
fn note_stops(state: &mut KernelState, ended: &[ListedInstance], out: &mut Output) {
    let clean = ended
        .iter()
        .filter(|found| found.ended == Some(Exit::Clean));
    for label in clean
        .map(|found| &found.instance.node)
        .filter(|label| Some(*label) != state.feature_requests.restarting.as_ref())
    {
        let record = state
            .fleet
            .managed()
            .get(label)
            .map(|managed| &managed.record);
        if record.is_some_and(|record| {
            record.stopped.is_none() && !record.awaits_stop() && record.generation > 0
        }) {
            state.fleet.stopped(label, Stop::WhileAway, out);
        }
    }
}
