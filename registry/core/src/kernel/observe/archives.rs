//! Archive nodes, which keep the state of every block. State sync cannot restore that, so the replacement of an archive
//! replays the chain from the genesis.

use axolotl_common::NodeId;

use crate::kernel::{
    planner::observed::{Candidate, Observed, ValidatorCondition},
    state::KernelState,
};

fn is_archive(state: &KernelState, label: &NodeId) -> bool {
    state
        .nodes
        .all()
        .get(label)
        .is_some_and(|node| node.record.archive)
        || state
            .fleet
            .managed()
            .get(label)
            .is_some_and(|managed| managed.record.archive)
}

/// Whether the replacement of this validator is to be an archive. A halted chain does not wait for a replay.
pub(crate) fn is_inherited(state: &KernelState, observed: &Observed, replaced: &NodeId) -> bool {
    let voters = observed.seats.iter().filter(|seat| seat.condition.votes());
    let mut beats = voters.filter_map(|seat| {
        state
            .nodes
            .by_key(&seat.member.public_key)?
            .live
            .beat
            .as_ref()
    });
    is_archive(state, replaced)
        && observed.recovering.is_none()
        && observed.voting() >= observed.quorum_now()
        && beats.any(|(_, beat)| state.membership.origin().is_history_complete(beat.oldest))
}

/// Keeps ordinary standbys from the only vacant seat if that is an archive's, and an archive can be had.
pub(crate) fn reserve_seat(state: &KernelState, observed: &mut Observed) {
    let mut vacant = observed.seats.iter().filter(|seat| {
        matches!(
            seat.condition,
            ValidatorCondition::Failed { .. } | ValidatorCondition::Leaving { .. }
        )
    });
    let (Some(seat), None) = (vacant.next(), vacant.next()) else {
        return;
    };
    let qualifies = |candidate: &Candidate| is_archive(state, &candidate.label);
    let can_add = observed.runs_nodes && observed.living <= observed.rules.max_living();
    if is_inherited(state, observed, &seat.member.node_id)
        && !observed.is_refused()
        && observed.owners.is_none()
        && (can_add || observed.candidates.iter().any(qualifies))
    {
        observed.candidates.retain(qualifies);
    }
}
