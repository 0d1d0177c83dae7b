//! The governance proposals in `/status`: changes of owners, parameters or forks, and how far each
//! has come.

use axolotl_common::{
    ApprovableDecision, Hash,
    owners::deciding_owners,
    proposal::{ProposedChange, approvers},
    registry_api::{GovernanceProposalState, GovernanceProposalStatus, NO_LIVE_QUORUM, Notice},
};

use crate::{
    Now,
    features::health::warnings::OperatorWarning,
    kernel::{
        membership::{
            chain::TrackedChain,
            proposals::{GovernanceProposalOutcome, TrackedGovernanceProposal},
        },
        observe::{proposals, snapshot},
        state::KernelState,
    },
};

/// Limit on the proposals in a status: enough for the open one, and for the outcome of those just
/// before it. The full history is on the chain.
const MAX_SHOWN_PROPOSALS: usize = 3;

/// Returns the last proposals, newest first.
pub(super) fn shown(state: &KernelState, now: Now) -> Vec<GovernanceProposalStatus> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };

    // Withdrawals and records that were issued again get no entry of their own.
    chain
        .proposals()
        .filter(|proposal| {
            *proposal.change != ProposedChange::WITHDRAWAL
                && proposal.outcome != GovernanceProposalOutcome::Reissued
        })
        .take(MAX_SHOWN_PROPOSALS)
        .map(|proposal| proposal_status(state, chain, &proposal, now))
        .collect()
}

/// Returns the warning that a proposal was issued again, and needs new approvals.
pub(super) fn warning(
    state: &KernelState,
    proposals: &[GovernanceProposalStatus],
) -> Option<OperatorWarning> {
    if !state.membership.chain()?.is_governed() {
        return None;
    }

    let reissued = proposals
        .iter()
        .find(|proposal| proposal.state == GovernanceProposalState::IssuedAgain)?;
    Some(OperatorWarning::ApproveAgain {
        epoch: reissued.epoch,
        change: reissued.change_description.clone(),
    })
}

/// Returns the state of one proposal, its approvers, and what it waits for.
fn proposal_status(
    state: &KernelState,
    chain: &TrackedChain,
    proposal: &TrackedGovernanceProposal<'_>,
    now: Now,
) -> GovernanceProposalStatus {
    let chain_ref = chain.genesis_document.chain();
    let record_hash = proposal.signed_record.record.approval_hash(&chain_ref);

    let (stage, waits_for) = match proposal.outcome {
        GovernanceProposalOutcome::Open => {
            let objection = most_common_objection(state, chain, record_hash, now);
            let stage = open_proposal_state(chain, proposal, record_hash, objection);
            (stage, objection.cloned())
        }
        // Do not show the change as in force until every up-to-date node has its epoch, because the
        // operator's next command may ask any node.
        GovernanceProposalOutcome::InForce
            if proposals::nodes_at_head(state, now)
                .any(|(_, beat)| beat.epoch < proposal.epoch()) =>
        {
            (GovernanceProposalState::Approved, None)
        }
        GovernanceProposalOutcome::InForce => (GovernanceProposalState::InForce, None),
        GovernanceProposalOutcome::Superseded
            if chain.is_withdrawing(proposal, state.head(now)) =>
        {
            (GovernanceProposalState::Withdrawing, None)
        }
        GovernanceProposalOutcome::Superseded | GovernanceProposalOutcome::Withdrawn => {
            (GovernanceProposalState::Withdrawn, None)
        }
        GovernanceProposalOutcome::Displaced(_) => {
            let follow_up = proposals::follow_up(state, &snapshot::observe(state, now, None), now);
            let obstacle = follow_up.and_then(Result::err).as_ref().map(Notice::from);

            // A motion (the change that owners approve) outlasts the record that carried it, and
            // stays open while it waits for a new record.
            let stage = if chain.is_motion_open(&proposal.signed_record.record, state.head(now)) {
                open_proposal_state(chain, proposal, record_hash, None)
            } else {
                GovernanceProposalState::Void
            };
            (stage, obstacle)
        }
        GovernanceProposalOutcome::Reissued | GovernanceProposalOutcome::Expired => {
            (GovernanceProposalState::Void, None)
        }
    };

    GovernanceProposalStatus {
        epoch: proposal.epoch(),
        predecessor_epoch: proposal.preceding_validator_set.epoch(),
        record_hash,
        change_description: proposal.describe(),
        state: stage,
        approved_by: approvers(
            &chain_ref,
            chain.authorities().offline_keys.as_ref(),
            proposal.preceding_validator_set,
            proposal.signed_record,
        ),
        waiting_reason: waits_for,
    }
}

/// Returns how far an open proposal has come. `hash` is the approval hash of its record.
fn open_proposal_state(
    chain: &TrackedChain,
    open: &TrackedGovernanceProposal<'_>,
    hash: Hash,
    objection: Option<&Notice>,
) -> GovernanceProposalState {
    let owners_decide = open.preceding_validator_set.ownership().is_some()
        && deciding_owners(open.preceding_validator_set, &open.signed_record.record).is_some();
    let offline_keys_approve = || {
        chain.authorities().offline_keys_approve(
            &chain.genesis_document.chain(),
            &ApprovableDecision::Record { hash },
            &open.signed_record.approvals,
        )
    };
    let is_approved =
        !open.lacks_owner_approvals() && (owners_decide || offline_keys_approve() != Some(false));

    // Approvals sign the hash, so they are lost if a record is issued again with another hash.
    let has_lost_approvals = |previous: TrackedGovernanceProposal<'_>| {
        let previous_hash = previous
            .signed_record
            .record
            .approval_hash(&chain.genesis_document.chain());
        previous.outcome == GovernanceProposalOutcome::Reissued && previous_hash != hash
    };

    match objection {
        Some(why) if is_approved && why.code == NO_LIVE_QUORUM => {
            GovernanceProposalState::WaitingForQuorum
        }
        _ if is_approved => GovernanceProposalState::Approved,
        _ if chain.proposals().nth(1).is_some_and(has_lost_approvals) => {
            GovernanceProposalState::IssuedAgain
        }
        _ => GovernanceProposalState::Proposed,
    }
}

/// Returns the reason that the most validators have recently given for not voting for a record.
/// Reasons are grouped by their code, and the newest wording is returned.
fn most_common_objection<'a>(
    state: &'a KernelState,
    chain: &TrackedChain,
    record_hash: Hash,
    now: Now,
) -> Option<&'a Notice> {
    let objections = chain
        .validators_in_force
        .members()
        .iter()
        .filter_map(|member| {
            let node = state.nodes.by_key(&member.public_key)?;
            let (received_at, heartbeat) = node.volatile.last_heartbeat.as_ref()?;
            let report = heartbeat.pending_governance_proposal.as_ref()?;
            if report.record_hash != record_hash || !state.rules.is_recent(*received_at, now) {
                return None;
            }
            Some((*received_at, report.reason_not_voting_yet.as_ref()?))
        });

    let count_with_same_code = |objection: &Notice| {
        objections
            .clone()
            .filter(|(_, other)| other.code == objection.code)
            .count()
    };
    objections
        .clone()
        .max_by_key(|(received_at, objection)| (count_with_same_code(objection), *received_at))
        .map(|(_, objection)| objection)
}
