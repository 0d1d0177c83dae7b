//! Which nodes are the spares, and which of them have stalled. None of this is durable.
//!
//! While a candidate is joining, no other is added for the same purpose, so a broken spare would
//! block the very replacement that it is kept for. Only a node that has worked before can stall:
//! the successor of one that never worked would fail in the same way.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Height, NodeId};

use crate::Now;

/// A candidate at one moment.
#[derive(Clone, Debug)]
pub(crate) struct SpareReport {
    pub(crate) label: NodeId,
    /// Whether the node could replace a validator now, or is restarted for an upgrade.
    pub(crate) is_ready_or_upgrading: bool,
    /// Whether a lack of progress proves nothing now: the node is in state sync, which reports no
    /// progress for contract storage, or the runtime has yet to start it, and would start a
    /// successor no sooner.
    pub(crate) is_stall_excused: bool,
    /// Whether the node was a validator once.
    pub(crate) was_validator: bool,
    /// `None` without a heartbeat, and in a crash loop.
    pub(crate) height: Option<Height>,
}

#[derive(Clone, Copy, Debug, Default)]
struct SpareProgress {
    height: Option<Height>,
    /// Since when the node is neither ready nor advancing.
    stuck_since: Option<Now>,
    /// Decided by a review, not by the clock: a pause between two reviews says nothing about the
    /// node.
    is_stalled: bool,
}

/// The spares as of the last plan.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spares {
    current_spares: Vec<NodeId>,
    /// Candidates that have worked before; `None` before the first review.
    progress_by_node: Option<BTreeMap<NodeId, SpareProgress>>,
}

impl Spares {
    /// Returns the spares.
    pub(crate) fn kept(&self) -> &[NodeId] {
        &self.current_spares
    }

    pub(crate) fn keep(&mut self, labels: Vec<NodeId>) {
        self.current_spares = labels;
    }

    /// Returns the candidates that have made no progress for the timeout.
    pub(crate) fn stalled(&self) -> impl Iterator<Item = &NodeId> {
        self.progress_by_node
            .iter()
            .flatten()
            .filter(|(_, progress)| progress.is_stalled)
            .map(|(label, _)| label)
    }

    /// Follows the progress of all candidates. A candidate that is stuck for `timeout` has stalled.
    pub(crate) fn review(&mut self, reports: Vec<SpareReport>, timeout: Duration, now: Now) {
        let before = self.progress_by_node.take();
        let progress_by_node = reports.into_iter().filter_map(|report| {
            let known = before.as_ref().and_then(|all| all.get(&report.label));

            // At the first review, assume that every node has worked: what an earlier registry
            // process saw is unknown.
            let has_worked =
                report.is_ready_or_upgrading || report.was_validator || before.is_none();
            let last = known.copied().or(has_worked.then(SpareProgress::default))?;

            let height = report.height.or(last.height);
            let is_stuck =
                !report.is_ready_or_upgrading && !report.is_stall_excused && height == last.height;
            let stuck_since = is_stuck.then(|| last.stuck_since.unwrap_or(now));
            let progress = SpareProgress {
                height,
                stuck_since,
                is_stalled: stuck_since.is_some_and(|since| now >= since + timeout),
            };
            Some((report.label, progress))
        });
        self.progress_by_node = Some(progress_by_node.collect());
    }
}

#[cfg(test)]
mod tests;
