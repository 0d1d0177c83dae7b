//! The conditions that restrict the planner.

use std::time::Duration;

use super::{fences, refusals};
use crate::{
    Now,
    kernel::{planner::permits::Inhibitor, state::KernelState},
    types::reason::Fence,
};

/// Time in which a node that was stopped can return as a spare, with its data. Its successor would have to copy the state.
const RETURN_GRACE: Duration = Duration::from_secs(5);

/// Returns the inhibitors, including those whose timer has expired.
pub(crate) fn inhibitors(state: &KernelState, fence: Option<Fence>, now: Now) -> Vec<Inhibitor> {
    let fleet = &state.fleet;
    let fence = fence.or_else(|| fences::other_chain(state));
    // Validators reject a restored store until its take-over, for which they must run.
    // Nodes must also run to be compared with the archive.
    let may_restart =
        state.provenance.is_unconfirmed() || fence.as_ref().is_some_and(Fence::needs_restore);
    let fenced = if may_restart && state.holds_lease(now) {
        Some(Inhibitor::Unconfirmed(
            fence.unwrap_or(Fence::TakeOverNeeded),
        ))
    } else {
        fence.map(Inhibitor::Fenced)
    };
    // The grace period also follows a partition or a suspend, after which a spare has not had the time to report.
    let returns_until = fleet
        .last_stop()
        .map(|at| at + RETURN_GRACE)
        .max(fleet.hands_off_until());
    let returns_until = returns_until.filter(|_| state.rules.spare_nodes > 0);
    let awaits_block = state.membership.chain().is_some_and(|chain| {
        let head = state.head(now);
        head == chain.document.origin().height() || chain.awaits_first_block(head)
    });
    let inhibitors = [
        fenced,
        refusals::of_new_nodes(state)
            .cloned()
            .map(|fault| Inhibitor::CannotHeal { fault }),
        fleet
            .spawn_not_before()
            .map(|until| Inhibitor::SpawnPause { until }),
        fleet
            .hands_off_until()
            .map(|until| Inhibitor::GracePeriod { until }),
        returns_until.map(|until| Inhibitor::SpareMayReturn { until }),
        fences::no_contact(state).filter(|_| fleet.runs_nodes()),
        awaits_block.then_some(Inhibitor::FirstBlock),
    ];
    inhibitors.into_iter().flatten().collect()
}
