//! Warnings about disks, clocks and certificates.

use axolotl_common::{NodeId, registry_api::Heartbeat};

use super::warnings::OperatorWarning;
use crate::{
    kernel::{
        frontier_sources::certificates::HeadContradiction, nodes::Node, recovery::Recovery,
        state::KernelState,
    },
    types::{effect::ClockReadings, text::rfc3339},
};

/// How far the last block's timestamp may be ahead of the registry's clock without a warning.
/// Validators allow each other 15 s.
const MAX_HEAD_AHEAD_OF_CLOCK_S: u64 = 20;

/// Returns the warnings that hold now.
pub(crate) fn warnings(
    state: &KernelState,
    recovery: &Recovery,
    at: ClockReadings,
) -> Vec<OperatorWarning> {
    // An untrusted node needs only the join token to register, and must not be able to page anyone.
    let trusted_nodes = state
        .nodes
        .all()
        .values()
        .filter(|node| state.is_trusted(&node.record));
    let unhealthy_after = state.rules.timings.unhealthy_after_silence;

    let was_seen_recently = |node: &&Node| {
        node.volatile
            .last_seen_at
            .is_some_and(|seen_at| at.monotonic_now < seen_at + unhealthy_after)
    };
    let is_forked = |node: &&Node| {
        state
            .epoch_certificates
            .contradiction(&node.record.public_key)
            == Some(HeadContradiction::Fork)
    };
    let forked: Vec<NodeId> = trusted_nodes
        .clone()
        .filter(was_seen_recently)
        .filter(is_forked)
        .map(|node| node.record.label.clone())
        .collect();

    let recent_heartbeats: Vec<&Heartbeat> = trusted_nodes
        .filter_map(|node| node.volatile.last_heartbeat.as_ref())
        .filter(|(received_at, _)| at.monotonic_now < *received_at + unhealthy_after)
        .map(|(_, heartbeat)| heartbeat)
        .collect();

    let nodes_with_damage = |is_repaired: bool| -> Vec<NodeId> {
        recent_heartbeats
            .iter()
            .filter(|heartbeat| {
                heartbeat
                    .block_damage
                    .is_some_and(|damage| damage.lowest_unrepaired_block.is_none() == is_repaired)
            })
            .map(|heartbeat| heartbeat.node_id.clone())
            .collect()
    };
    let lowest_unrepaired_block = recent_heartbeats
        .iter()
        .filter_map(|heartbeat| heartbeat.block_damage?.lowest_unrepaired_block)
        .min();
    let repaired = nodes_with_damage(true);

    let head_timestamp = recent_heartbeats
        .iter()
        .filter_map(|heartbeat| heartbeat.head_timestamp)
        .max()
        .unwrap_or(0);
    let seconds_ahead = head_timestamp.saturating_sub(at.wall_ms / 1_000);

    let expiring_certificates = recent_heartbeats
        .iter()
        .filter_map(|heartbeat| Some((heartbeat.tls_expires_unix_s?, &heartbeat.node_id)));
    let first_expiry = expiring_certificates.clone().min();

    let former_validators = state
        .refused_validators
        .running_former_validators(at.monotonic_now);
    let has_store_lost_writes = recovery.durable().ballot_state.store_rollback_detected;

    let warnings = [
        (!forked.is_empty()).then_some(OperatorWarning::ConflictingBlocks { nodes: forked }),
        (!former_validators.is_empty()).then_some(OperatorWarning::FormerValidatorBack {
            nodes: former_validators,
        }),
        lowest_unrepaired_block.map(|block| OperatorWarning::BlocksDamaged {
            nodes: nodes_with_damage(false),
            platform: state.rules.platform,
            block,
        }),
        (!repaired.is_empty()).then_some(OperatorWarning::BlocksRepaired { nodes: repaired }),
        (seconds_ahead > MAX_HEAD_AHEAD_OF_CLOCK_S).then_some(OperatorWarning::HeadInFuture {
            seconds: seconds_ahead,
        }),
        first_expiry.map(|(expires_unix_s, _)| OperatorWarning::CertificateExpiring {
            nodes: expiring_certificates
                .map(|(_, node)| node.clone())
                .collect(),
            time: rfc3339(expires_unix_s.saturating_mul(1_000)),
        }),
        has_store_lost_writes.then_some(OperatorWarning::StoreLostWrites),
    ];
    warnings.into_iter().flatten().collect()
}
