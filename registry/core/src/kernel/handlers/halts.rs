//! Feeds the heartbeats to [`crate::kernel::progress`].

use std::time::Duration;

use crate::{
    kernel::{progress::HeadReports, state::KernelState},
    types::effect::Output,
};

/// Notes whether blocks have stopped or resumed.
pub(crate) fn review(state: &mut KernelState, out: &mut Output) {
    let Some(chain) = state.membership.chain() else {
        return;
    };
    let (now, timings, set) = (out.at.now, state.rules.timings, &chain.validators);
    let reported = state.head(now);
    let head = state
        .certified()
        .map_or(reported, |certificate| reported.max(certificate.height));
    let validators = set
        .members()
        .iter()
        .filter_map(|member| state.nodes.by_key(&member.public_key));
    let started = validators.filter(|node| node.live.beat.is_some() || node.live.called_before);
    let beats = state
        .nodes
        .all()
        .values()
        .filter_map(|node| node.live.beat.as_ref());
    let ages = beats
        .filter(|(_, beat)| beat.height >= head)
        .filter_map(|(at, beat)| {
            Some(now.saturating_sub(*at) + Duration::from_millis(beat.last_commit_age_ms?))
        });
    let idle_ms = state
        .params(chain)
        .as_of(head.next())
        .in_force
        .empty_block_interval_ms;
    let limit = chain.document.axolotl().timing.halt_threshold(idle_ms);
    let origin = chain.document.origin();
    let seen = HeadReports {
        origin,
        epoch: set.epoch(),
        head,
        is_heard: reported > origin.height(),
        has_quorum_started: started.count() >= set.quorum(),
        decided: ages.min(),
        interval: timings.heartbeat_interval,
        // Blocks are known from heartbeats only.
        limit: limit.max(Duration::from_millis(idle_ms) + timings.unhealthy_after),
    };
    state.progress.review(&seen, out);
}
