//! Follows the progress of a proposal: which nodes lack it, and which record must be signed next.
//!
//! A proposal is *displaced* if another record takes force instead of it, and *superseded* if a
//! later proposal replaces it. A *follow-up* is the record that restores the operator's intent
//! after the newest proposal was displaced or has expired.

use axolotl_common::{
    ForkChange, NodeId, ParamsChange, membership::RecordKind, proposal::ProposedChange,
    registry_api::Heartbeat,
};

use super::{roster::ProposedValidatorsBuilder, rule_changes};
use crate::{
    Now,
    kernel::{
        membership::proposals::GovernanceProposalOutcome, nodes::Node,
        planner::observed::ObservedCluster, state::KernelState,
    },
    types::{plan::SeatChange, refusal::CallRefusal},
};

const WITHDRAWAL: SeatChange = SeatChange::Params {
    change: ParamsChange::Withdraw,
};

/// Returns the trusted nodes at the head of the chain, each with its last heartbeat. These nodes
/// should receive every change within moments.
pub(crate) fn nodes_at_head(
    state: &KernelState,
    now: Now,
) -> impl Iterator<Item = (&Node, &Heartbeat)> {
    state.nodes.all().values().filter_map(move |node| {
        let (received_at, beat) = node.volatile.last_heartbeat.as_ref()?;
        let is_at_head = state.rules.is_recent(*received_at, now)
            && node.volatile.caught_up_since.is_some()
            && beat.unfit_to_vote_reason.is_none()
            && beat.peer_count > 0;

        let is_relevant = is_at_head
            && state.is_trusted(&node.record)
            && node.record.requested_departure.is_none();
        is_relevant.then_some((node, beat))
    })
}

/// Returns the nodes at the head that lack the epoch in force or the open proposal. That includes a
/// node which still holds a withdrawn proposal instead of its withdrawal.
pub(crate) fn lagging_nodes(state: &KernelState, now: Now) -> Vec<NodeId> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let open_proposal_hash = chain.open_proposal().map(|proposal| {
        proposal
            .signed_record
            .record
            .approval_hash(&chain.genesis_document.chain())
    });

    let is_lagging = |beat: &Heartbeat| {
        let reported_hash = beat
            .pending_governance_proposal
            .as_ref()
            .map(|proposal| proposal.record_hash);
        let lacks_proposal = open_proposal_hash.is_some() && reported_hash != open_proposal_hash;
        beat.epoch < chain.validators_in_force.epoch() || lacks_proposal
    };
    nodes_at_head(state, now)
        .filter(|(_, beat)| is_lagging(beat))
        .map(|(node, _)| node.record.label.clone())
        .collect()
}

/// Returns the change that must be signed because the newest proposal was displaced or has expired,
/// or why that change is not possible now. Returns `None` if nothing has to be signed.
pub(crate) fn follow_up(
    state: &KernelState,
    observed: &ObservedCluster,
    now: Now,
) -> Option<Result<SeatChange, CallRefusal>> {
    let chain = state.membership.chain()?;
    if chain.pending_epoch_record.is_some() {
        return None;
    }
    let newest = chain.proposals().next()?;

    let head = state.head(now);
    let is_withdrawal = *newest.change == ProposedChange::WITHDRAWAL;
    let change = match (newest.outcome, newest.change) {
        // The expired proposal may have superseded an earlier proposal that has not expired. That
        // earlier proposal could now get into a block, so sign a withdrawal to prevent it.
        (GovernanceProposalOutcome::Expired, _) => {
            if !chain.has_proposal_to_withdraw(head) {
                return None;
            }
            WITHDRAWAL
        }

        // A swap of validators leaves motions valid, so repeat a withdrawal that a swap displaced.
        (GovernanceProposalOutcome::Displaced(_), _)
            if is_withdrawal && chain.has_proposal_to_withdraw(head) =>
        {
            WITHDRAWAL
        }

        // A proposal is displaced if another record took force first. It is not repeated once it
        // has expired.
        (GovernanceProposalOutcome::Displaced(_), _)
            if chain.has_expired(&newest.signed_record.record, head) =>
        {
            return None;
        }

        // The withdrawal came too late, and a block carried another record. If that record has
        // scheduled parameters or a fork, cancel them.
        (
            GovernanceProposalOutcome::Displaced(carried),
            ProposedChange::Params(ParamsChange::Withdraw),
        ) => match carried.kind {
            RecordKind::Params(ParamsChange::Set(_)) => SeatChange::Params {
                change: chain.params.cancellation(),
            },
            RecordKind::Fork(ForkChange::Activate(_)) => SeatChange::Fork {
                change: ForkChange::Cancel,
            },
            _ => return None,
        },

        // Any other displaced proposal is repeated.
        (GovernanceProposalOutcome::Displaced(_), ProposedChange::Params(change)) => {
            SeatChange::Params {
                change: change.clone(),
            }
        }
        (GovernanceProposalOutcome::Displaced(_), &ProposedChange::Fork(change)) => {
            SeatChange::Fork { change }
        }
        (GovernanceProposalOutcome::Displaced(_), ProposedChange::Owners { .. }) => {
            // The new validator set is built here only to check that the proposal is still
            // possible.
            let builder = ProposedValidatorsBuilder {
                state,
                chain,
                observed,
            };
            return Some(builder.reissue(&newest).map(|_| SeatChange::Reissued {
                voided_epoch: newest.epoch(),
            }));
        }

        _ => return None,
    };

    Some(rule_changes::check(state, &change, now).map(|()| change))
}
