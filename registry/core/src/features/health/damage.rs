//! Warnings about disks, clocks and certificates.

use axolotl_common::{NodeId, registry_api::Heartbeat};

use super::warnings::Warning;
use crate::{
    kernel::{
        frontier_sources::certificates::HeadContradiction, nodes::Node, recovery::Recovery,
        state::KernelState,
    },
    types::{effect::ClockReadings, text::rfc3339},
};

/// Lead of the last block over the registry's clock that counts as a fault. Validators allow each other 15 s.
const MAX_AHEAD_S: u64 = 20;

/// Returns the warnings that hold now.
pub(crate) fn warnings(
    state: &KernelState,
    recovery: &Recovery,
    at: ClockReadings,
) -> Vec<Warning> {
    // Others need only the join token, and must not be able to page anybody.
    let nodes = state
        .nodes
        .all()
        .values()
        .filter(|node| state.is_trusted(&node.record));
    let is_recent = |node: &&Node| {
        node.volatile
            .last_seen_at
            .is_some_and(|heard| at.now < heard + state.rules.timings.unhealthy_after)
    };
    let forked = nodes.clone().filter(is_recent).filter(|node| {
        state
            .epoch_certificates
            .contradiction(&node.record.public_key)
            == Some(HeadContradiction::Fork)
    });
    let forked: Vec<NodeId> = forked.map(|node| node.record.label.clone()).collect();
    let beats = nodes.filter_map(|node| node.volatile.last_heartbeat.as_ref());
    let beats: Vec<&Heartbeat> = beats
        .filter(|(heard, _)| at.now < *heard + state.rules.timings.unhealthy_after)
        .map(|(_, beat)| beat)
        .collect();
    let with_damage = |is_repaired: bool| -> Vec<NodeId> {
        let found = beats.iter().filter(|beat| {
            beat.block_damage
                .is_some_and(|damage| damage.lowest_unrepaired_block.is_none() == is_repaired)
        });
        found.map(|beat| beat.node_id.clone()).collect()
    };
    let lowest = beats
        .iter()
        .filter_map(|beat| beat.block_damage?.lowest_unrepaired_block)
        .min();
    let repaired = with_damage(true);
    let timestamp = beats
        .iter()
        .filter_map(|beat| beat.head_timestamp)
        .max()
        .unwrap_or(0);
    let seconds = timestamp.saturating_sub(at.wall_ms / 1_000);
    let expiring = beats
        .iter()
        .filter_map(|beat| Some((beat.tls_expires_unix_s?, &beat.node_id)));
    let returned = state.refused_validators.running_former_validators(at.now);
    let ledger = &recovery.durable().ballot_state;
    let warnings = [
        (!forked.is_empty()).then_some(Warning::ConflictingBlocks { nodes: forked }),
        (!returned.is_empty()).then_some(Warning::FormerValidatorBack { nodes: returned }),
        lowest.map(|block| Warning::BlocksDamaged {
            nodes: with_damage(false),
            platform: state.rules.platform,
            block,
        }),
        (!repaired.is_empty()).then_some(Warning::BlocksRepaired { nodes: repaired }),
        (seconds > MAX_AHEAD_S).then_some(Warning::HeadInFuture { seconds }),
        expiring
            .clone()
            .min()
            .map(|(end, _)| Warning::CertificateExpiring {
                nodes: expiring.map(|(_, node)| node.clone()).collect(),
                time: rfc3339(end.saturating_mul(1_000)),
            }),
        ledger
            .store_rollback_detected
            .then_some(Warning::StoreLostWrites),
    ];
    warnings.into_iter().flatten().collect()
}
