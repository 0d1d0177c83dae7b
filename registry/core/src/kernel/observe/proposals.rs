//! The progress of a proposal: which nodes lack it, and the record that it needs next.

use axolotl_common::{
    ForkChange, Height, NodeId, ParamsChange, membership::RecordKind, proposal::ProposedChange,
    registry_api::Heartbeat,
};

use super::{roster::Roster, rule_changes};
use crate::{
    Now,
    kernel::{
        membership::proposals::{ProposalOutcome, TrackedProposal},
        nodes::Node,
        planner::observed::Observed,
        state::KernelState,
    },
    types::{plan::SeatChange, refusal::CallRefusal},
};

/// Returns the trusted nodes at the head of the chain, which get every change within moments.
pub(crate) fn followers(
    state: &KernelState,
    now: Now,
) -> impl Iterator<Item = (&Node, &Heartbeat)> {
    state.nodes.all().values().filter_map(move |node| {
        let (at, beat) = node.live.beat.as_ref()?;
        let follows = state.rules.is_news(*at, now)
            && node.live.caught_up_since.is_some()
            && beat.unfit.is_none()
            && beat.peers > 0;
        (follows && state.is_trusted(&node.record) && node.record.leaving.is_none())
            .then_some((node, beat))
    })
}

/// Returns those of them that lack the epoch in force or the open proposal, or hold a withdrawn one.
pub(crate) fn lagging(state: &KernelState, now: Now) -> Vec<NodeId> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let open = chain
        .open_proposal()
        .map(|open| open.signed.record.hash(&chain.document.chain()));
    let behind = followers(state, now).filter(|(_, beat)| {
        beat.epoch < chain.validators.epoch()
            || (open.is_some() && beat.proposal.as_ref().map(|held| held.record) != open)
    });
    behind.map(|(node, _)| node.record.label.clone()).collect()
}

/// Whether a proposal was superseded, and a block could still carry it.
pub(crate) fn is_withdrawing(proposal: &TrackedProposal<'_>, head: Height) -> bool {
    proposal.fate == ProposalOutcome::Superseded
        && *proposal.motion != ProposedChange::WITHDRAWAL
        && proposal.signed.record.expiry_height > Some(head)
}

/// Returns the change that is to be signed because the newest proposal came to nothing, or why that is not possible now.
pub(crate) fn follow_up(
    state: &KernelState,
    observed: &Observed,
    now: Now,
) -> Option<Result<SeatChange, CallRefusal>> {
    let chain = state
        .membership
        .chain()
        .filter(|chain| chain.pending.is_none())?;
    let newest = chain.proposals().next()?;
    let params = |change| SeatChange::Params { change };
    let change = match (newest.fate, newest.motion) {
        // Those that it superseded must not return.
        (ProposalOutcome::Expired, _)
            if chain
                .proposals()
                .any(|earlier| is_withdrawing(&earlier, state.head(now))) =>
        {
            params(ParamsChange::Withdraw)
        }
        (ProposalOutcome::Displaced(_), _)
            if newest.signed.record.expiry_height <= Some(state.head(now)) =>
        {
            return None;
        }
        // The withdrawal came too late.
        (ProposalOutcome::Displaced(carried), ProposedChange::Params(ParamsChange::Withdraw)) => {
            match carried.kind {
                RecordKind::Params(ParamsChange::Set(_)) => {
                    params(state.params(chain).cancellation())
                }
                RecordKind::Fork(ForkChange::Activate(_)) => SeatChange::Fork {
                    change: ForkChange::Cancel,
                },
                _ => return None,
            }
        }
        (ProposalOutcome::Displaced(_), ProposedChange::Params(change)) => params(change.clone()),
        (ProposalOutcome::Displaced(_), &ProposedChange::Fork(change)) => {
            SeatChange::Fork { change }
        }
        (ProposalOutcome::Displaced(_), ProposedChange::Owners { .. }) => {
            let again = Roster {
                state,
                chain,
                observed,
            }
            .again(&newest);
            return Some(again.map(|_| SeatChange::Reissued {
                voided: newest.epoch(),
            }));
        }
        _ => return None,
    };
    Some(rule_changes::check(state, &change, now).map(|()| change))
}
