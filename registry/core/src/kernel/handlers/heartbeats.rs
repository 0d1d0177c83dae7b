//! Heartbeats: nodes' reports about themselves and about one another.

use axolotl_common::{PublicKey, membership::MAX_MEMBERS, registry_api::Heartbeat};

use super::notices;
use crate::{
    MAX_REPORTED_PEERS, Now,
    kernel::{
        nodes::{
            Node,
            disk::{self, DiskContext},
        },
        observe::access,
        planner::observed::CAUGHT_UP_BLOCKS,
        state::KernelState,
    },
    types::{
        effect::Moment,
        refusal::{CallRefusal, RequestFieldFault},
    },
};

/// Handles a heartbeat whose signature is valid.
///
/// # Errors
/// When the heartbeat is of another node or another incarnation, or is not the newest.
pub(crate) fn heartbeat(
    state: &mut KernelState,
    now: Now,
    wall_ms: u64,
    key: &PublicKey,
    mut beat: Heartbeat,
) -> Result<(), CallRefusal> {
    let node = state.nodes.speaks_for(key, &beat.node_id)?;
    access::check_access(state, &node.record)?;
    let invalid = |field, fault| Err(CallRefusal::Invalid { field, fault });
    for (field, length, max) in [
        ("reachable", beat.reachable.len(), MAX_REPORTED_PEERS),
        ("votes", beat.votes.len(), MAX_MEMBERS),
        ("proposal_faults", beat.proposal_faults.len(), MAX_MEMBERS),
    ] {
        if length > max {
            return invalid(field, RequestFieldFault::TooMany { max });
        }
    }
    notices::check("unfit", beat.unfit.as_ref())?;
    notices::check(
        "proposal",
        beat.proposal
            .as_ref()
            .and_then(|report| report.waits_for.as_ref()),
    )?;
    let known = node.record.incarnation;
    if beat.incarnation != known {
        return Err(CallRefusal::Incarnation {
            got: beat.incarnation,
            known,
        });
    }
    let last = node.live.beat.as_ref().map(|(_, beat)| beat.seq);
    if let Some(last) = last.filter(|last| beat.seq <= *last) {
        return Err(CallRefusal::Replay {
            what: "seq",
            got: beat.seq,
            last,
        });
    }
    // A node without a chain reports 0. Lags and rates must not count the heights below the origin.
    beat.height = beat.height.max(state.membership.origin().height());
    let context = disk_context(state, node, &beat, now);
    let level = !beat.syncing && beat.height.0 + CAUGHT_UP_BLOCKS >= state.head(now).0;
    let joins = state
        .membership
        .chain()
        .is_some_and(|chain| !chain.validators.contains(key));
    // After a pause of the whole machine, or a partition, the others get their time to report too.
    if !joins && ends_silence(state, key, now) {
        state
            .fleet
            .hands_off(now, state.rules.timings.unhealthy_after);
    }
    if level && joins {
        state.fleet.note_join(true, now);
    }
    let at = Moment { now, wall_ms };
    state.nodes.report(at, beat, level, context);
    Ok(())
}

/// Returns what the forecast needs to know of the settings, and of the trusted nodes on the disk of a heartbeat's sender.
fn disk_context(state: &KernelState, sender: &Node, beat: &Heartbeat, now: Now) -> DiskContext {
    let is_on_disk = |node: &&Node| {
        node.live.beat.as_ref().is_some_and(|(at, other)| {
            let both = other.resources.zip(beat.resources);
            state.rules.is_news(*at, now)
                && both.is_some_and(|(one, other)| disk::is_same_disk(&one, &other))
                && state.is_trusted(&node.record)
        })
    };
    let on_disk: Vec<&Node> = state.nodes.all().values().filter(is_on_disk).collect();
    let others = on_disk
        .iter()
        .filter(|node| node.record.label != sender.record.label);
    let rates = others.filter_map(|node| node.live.disk.growth());
    let of_others = rates.map(|growth| growth.data).fold(0, u64::saturating_add);
    let is_shared = state.rules.shares_disk && state.fleet.managed_of(&sender.record).is_some();
    DiskContext {
        window: state.rules.disk_forecast_window,
        limit: state.disk_limit(&sender.record),
        is_fetching: on_disk.iter().any(|node| node.live.is_fetching),
        neighbour_growth: is_shared.then_some(of_others),
    }
}

/// Whether a validator that was given up as silent is the first to report again.
fn ends_silence(state: &KernelState, key: &PublicKey, now: Now) -> bool {
    let heard = |key| state.nodes.by_key(key)?.live.heard;
    let is_overdue = |at: Now| now.saturating_sub(at) >= state.rules.timings.unhealthy_after;
    let mut members = state
        .membership
        .chain()
        .into_iter()
        .flat_map(|chain| chain.validators.members());
    heard(key).is_some_and(is_overdue)
        && members.all(|member| heard(&member.public_key).is_none_or(is_overdue))
}
