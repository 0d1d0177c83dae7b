//! The life cycle of proposals in `/status`.

use axolotl_common::{
    ApprovableDecision, Hash,
    owners::deciding_owners,
    proposal::{ProposedChange, approvers},
    registry_api::{GovernanceProposalState, GovernanceProposalStatus, NO_LIVE_QUORUM, Notice},
};

use crate::{
    Now,
    features::health::warnings::Warning,
    kernel::{
        membership::{
            chain::TrackedChain,
            proposals::{GovernanceProposalOutcome, TrackedGovernanceProposal},
        },
        observe::{proposals, snapshot},
        state::KernelState,
    },
};

/// Proposals in a status: the open one, and the end of those just before it. The chain has the history.
const SHOWN: usize = 3;

/// Returns the last proposals, newest first.
pub(super) fn shown(state: &KernelState, now: Now) -> Vec<GovernanceProposalStatus> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let own = chain.proposals().filter(|proposal| {
        *proposal.change != ProposedChange::WITHDRAWAL
            && proposal.outcome != GovernanceProposalOutcome::Reissued
    });
    own.take(SHOWN)
        .map(|proposal| status(state, chain, &proposal, now))
        .collect()
}

/// Returns the warning that calls approvers to a proposal that was issued again.
pub(super) fn warning(
    state: &KernelState,
    proposals: &[GovernanceProposalStatus],
) -> Option<Warning> {
    state
        .membership
        .chain()
        .filter(|chain| chain.is_governed())?;
    let again = proposals
        .iter()
        .find(|proposal| proposal.state == GovernanceProposalState::IssuedAgain)?;
    Some(Warning::ApproveAgain {
        epoch: again.epoch,
        change: again.change_description.clone(),
    })
}

fn status(
    state: &KernelState,
    chain: &TrackedChain,
    proposal: &TrackedGovernanceProposal<'_>,
    now: Now,
) -> GovernanceProposalStatus {
    let reference = chain.genesis_document.chain();
    let record = proposal.signed_record.record.approval_hash(&reference);
    let (stage, waits_for) = match proposal.outcome {
        GovernanceProposalOutcome::Open => {
            let why = objection(state, chain, record, now);
            (progress(chain, proposal, record, why), why.cloned())
        }
        // The next command may ask any node.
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

            // A motion outlasts its record, and stays open while it waits for the next one.
            let stage = if chain.is_motion_open(&proposal.signed_record.record, state.head(now)) {
                progress(chain, proposal, record, None)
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
        record_hash: record,
        change_description: proposal.describe(),
        state: stage,
        approved_by: approvers(
            &reference,
            chain.authorities().offline_keys.as_ref(),
            proposal.preceding_validator_set,
            proposal.signed_record,
        ),
        waits_for,
    }
}

fn progress(
    chain: &TrackedChain,
    open: &TrackedGovernanceProposal<'_>,
    hash: Hash,
    objection: Option<&Notice>,
) -> GovernanceProposalState {
    let owners_decide = open.preceding_validator_set.ownership().is_some()
        && deciding_owners(open.preceding_validator_set, &open.signed_record.record).is_some();
    let offline = || {
        chain.authorities().offline_keys_approve(
            &chain.genesis_document.chain(),
            &ApprovableDecision::Record { hash },
            &open.signed_record.approvals,
        )
    };
    let is_approved = !open.lacks_owner_approvals() && (owners_decide || offline() != Some(false));

    let has_lost_approvals = |before: TrackedGovernanceProposal<'_>| {
        let hash_before = before
            .signed_record
            .record
            .approval_hash(&chain.genesis_document.chain());
        before.outcome == GovernanceProposalOutcome::Reissued && hash_before != hash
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

/// Returns the reason that most validators have lately given for not voting for a record, in its newest wording.
fn objection<'a>(
    state: &'a KernelState,
    chain: &TrackedChain,
    record: Hash,
    now: Now,
) -> Option<&'a Notice> {
    let reasons = chain.validators.members().iter().filter_map(|member| {
        let (at, beat) = state
            .nodes
            .by_key(&member.public_key)?
            .volatile
            .last_heartbeat
            .as_ref()?;
        let report = beat
            .pending_governance_proposal
            .as_ref()
            .filter(|report| report.record_hash == record && state.rules.is_recent(*at, now))?;
        Some((*at, report.waits_for.as_ref()?))
    });
    let support = |why: &Notice| {
        reasons
            .clone()
            .filter(|(_, other)| other.code == why.code)
            .count()
    };
    reasons
        .clone()
        .max_by_key(|(at, why)| (support(why), *at))
        .map(|(_, why)| why)
}
