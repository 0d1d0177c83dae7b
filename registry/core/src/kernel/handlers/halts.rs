//! Summarises the heartbeats for the halt detection in [`crate::kernel::progress`].

use std::time::Duration;

use crate::{
    kernel::{progress::HeadReports, state::KernelState},
    types::effect::EffectCollector,
};

/// Checks whether the chain has halted or resumed, and logs an event if so.
pub(crate) fn review(state: &mut KernelState, out: &mut EffectCollector) {
    let Some(chain) = state.membership.chain() else {
        return;
    };
    let now = out.input_time.monotonic_now;
    let timings = state.rules.timings;
    let validators = &chain.validators_in_force;

    let reported_head = state.head(now);
    let head = match state.highest_certificate() {
        Some(certificate) => reported_head.max(certificate.height),
        None => reported_head,
    };

    let started_validators = validators
        .members()
        .iter()
        .filter_map(|member| state.nodes.by_key(&member.public_key))
        .filter(|node| {
            node.volatile.last_heartbeat.is_some() || node.volatile.has_exited_since_contact
        })
        .count();

    // A heartbeat gives the age of the last commit when it was sent, so add the heartbeat's age.
    let last_commit_age = state
        .nodes
        .all()
        .values()
        .filter_map(|node| node.volatile.last_heartbeat.as_ref())
        .filter(|(_, heartbeat)| heartbeat.height >= head)
        .filter_map(|(received_at, heartbeat)| {
            let age_when_sent = Duration::from_millis(heartbeat.last_commit_age_ms?);
            Some(now.saturating_sub(*received_at) + age_when_sent)
        })
        .min();

    // The registry learns of blocks only from heartbeats. Its threshold must therefore allow for a
    // late heartbeat on top of the interval between empty blocks.
    let params = chain.params.at(head.next());
    let timing = chain.genesis_document.timing(&params);
    let chain_threshold = timing.halt_threshold();
    let min_threshold =
        Duration::from_millis(timing.empty_block_interval_ms) + timings.unhealthy_after_silence;

    let origin = chain.genesis_document.origin();
    let reports = HeadReports {
        genesis_height: origin,
        epoch: validators.epoch(),
        head,
        is_head_reported_by_validators: reported_head > origin.height(),
        has_quorum_contacted_registry: started_validators >= validators.quorum(),
        last_commit_age,
        heartbeat_interval: timings.heartbeat_interval,
        halt_head_age_threshold: chain_threshold.max(min_threshold),
    };
    state.chain_progress.review(&reports, out);
}
