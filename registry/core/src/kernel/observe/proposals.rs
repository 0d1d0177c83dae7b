//! The record that a proposal needs next, without anybody asking for it.

use axolotl_common::{ForkChange, Height, ParamsChange, membership::RecordKind, proposal::Motion};

use super::{roster::Roster, rule_changes};
use crate::{
    Now,
    kernel::{
        membership::proposals::{Fate, Proposal},
        planner::observed::Observed,
        state::State,
    },
    types::{plan::SeatChange, refusal::Refusal},
};

/// Whether a proposal was superseded, and a block could still carry it.
pub(crate) fn is_withdrawing(proposal: &Proposal<'_>, head: Height) -> bool {
    proposal.fate == Fate::Superseded
        && *proposal.motion != Motion::WITHDRAWAL
        && proposal.signed.record.expiry_height > Some(head)
}

/// Returns the change that is to be signed because the newest proposal came to nothing, or why that is not possible now.
pub(crate) fn follow_up(
    state: &State,
    observed: &Observed,
    now: Now,
) -> Option<Result<SeatChange, Refusal>> {
    let chain = state
        .membership
        .chain()
        .filter(|chain| chain.pending.is_none())?;
    let newest = chain.proposals().next()?;
    let params = |change| SeatChange::Params { change };
    let change = match (newest.fate, newest.motion) {
        // Those that it superseded must not return.
        (Fate::Expired, _)
            if chain
                .proposals()
                .any(|earlier| is_withdrawing(&earlier, state.head(now))) =>
        {
            params(ParamsChange::Withdraw)
        }
        (Fate::Displaced(_), _) if newest.signed.record.expiry_height <= Some(state.head(now)) => {
            return None;
        }
        // The withdrawal came too late.
        (Fate::Displaced(carried), Motion::Params(ParamsChange::Withdraw)) => match carried.kind {
            RecordKind::Params(ParamsChange::Set(_)) => params(state.params(chain).cancellation()),
            RecordKind::Fork(ForkChange::Activate(_)) => SeatChange::Fork {
                change: ForkChange::Cancel,
            },
            _ => return None,
        },
        (Fate::Displaced(_), Motion::Params(change)) => params(change.clone()),
        (Fate::Displaced(_), &Motion::Fork(change)) => SeatChange::Fork { change },
        (Fate::Displaced(_), Motion::Owners { .. }) => {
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
