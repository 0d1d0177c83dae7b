//! Builds the answers to `/discover`, `/health`, `/membership` and `/tokens`, and the lists of
//! admitted and barred peers that directives carry.

use std::{cmp::Reverse, time::Duration};

use axolotl_common::{
    Frontier, NodeId, PublicKey,
    registry_api::{
        DiscoverResponse, DiscoveredNode, HealthResponse, MAX_LISTED_PEERS, MembershipResponse,
        NodeState, PeerEntry, RecoveryStatus, TokenStatus, TokensResponse,
    },
};

use crate::{
    Now, Timings,
    kernel::{
        frontier,
        nodes::Node,
        observe::{access, candidates},
        planner::observed::CandidateStage,
        state::KernelState,
    },
    types::{
        node::{NodeRecord, parse_address},
        rights::ValidatorToken,
        text::rfc3339,
    },
};

/// Heartbeat interval of a node for which the registry waits. It is short, so that the registry
/// learns quickly when the node has caught up or votes.
const AWAITED_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Returns whether the registry waits for a node to catch up, or to vote.
fn is_awaited(state: &KernelState, node: &Node) -> bool {
    if state.membership.chain().is_none() {
        return false;
    }
    let record = &node.record;

    if state.membership.has_or_gets_seat(&record.public_key) {
        let is_voting = node
            .volatile
            .last_heartbeat
            .as_ref()
            .is_some_and(|(_, beat)| beat.is_voting);
        return !is_voting;
    }
    if state
        .planner_requests_from_features
        .spares
        .contains(&record.label)
    {
        return candidates::stage(node, Some(NodeState::Healthy)) != CandidateStage::Ready;
    }

    // Any other node may be needed for a seat, unless it is an observer or the registry already has
    // enough other candidates.
    !record.is_observer && !state.managed_nodes.surplus().contains_key(&record.label)
}

/// Returns the time within which the next heartbeat is expected, or 0 for the node's own interval.
///
/// A registry whose interval is shorter than the default must ask for that interval. Otherwise it
/// would declare nodes failed between their heartbeats.
fn next_heartbeat_ms(timings: &Timings, is_awaited: bool) -> u64 {
    let interval = if is_awaited {
        timings.heartbeat_interval.min(AWAITED_HEARTBEAT_INTERVAL)
    } else {
        timings.heartbeat_interval
    };

    if interval < Timings::PRODUCTION.heartbeat_interval {
        interval.as_millis() as u64
    } else {
        0
    }
}

/// Returns the answer to a heartbeat, or to a request for a node's health. `counted` says whether
/// the call counted as a heartbeat. Returns `None` if the node is unknown or has departed.
pub(crate) fn health(
    state: &KernelState,
    now: Now,
    label: &NodeId,
    counted: bool,
) -> Option<HealthResponse> {
    let node = state.nodes.all().get(label)?;
    let verdict = state.liveness_verdicts(now).remove(label)?;
    let key = &node.record.public_key;

    // Use the node's head only in the answer to its own heartbeat, not in a health query.
    let head = match &node.volatile.last_heartbeat {
        Some((_, beat)) if counted => Some(Frontier::new(beat.epoch, beat.height)),
        _ => None,
    };

    // A present or former validator receives the highest certificate if its chain is behind that
    // certificate, or contradicts a certified block.
    let certificate = state.highest_certificate().filter(|certificate| {
        let is_behind = head.is_some_and(|head| Frontier::from(*certificate).is_beyond(&head));
        state.membership.has_named(key)
            && (is_behind || state.epoch_certificates.contradiction(key).is_some())
    });

    // Only a trusted node (one that has a seat or may get one) is asked for certificates, and
    // learns which nodes are joining.
    let (wanted_ends, joining) = match head {
        Some(head) if state.is_trusted(&node.record) => (
            state
                .epoch_certificates
                .ends_to_request_from(key, head.epoch),
            joining_keys(state, now),
        ),
        _ => (Vec::new(), Vec::new()),
    };

    // A node that refuses clients reports often, so that `backup disown` takes effect at once.
    let branch_point = head
        .zip(state.membership.chain())
        .and_then(|(head, chain)| state.backup_archive_reports.branch_point(chain, head.epoch));
    let needs_prompt_heartbeat = branch_point.is_some() || is_awaited(state, node);

    Some(HealthResponse {
        branch_point,
        has_read_archive: state.backup_archive_reports.has_report(),
        is_private: !state.rules.is_declared_public,
        frontier_proofs: head
            .map(|head| frontier::proofs_for(state, key, head.epoch))
            .unwrap_or_default(),
        is_still_ordered_not_to_vote: head
            .is_some_and(|head| frontier::keeps_holding(state, head.epoch)),
        epochs_lacking_end_certificate: wanted_ends,
        old_block_offers: Vec::new(),
        state_sync_priority_nodes: joining,
        highest_certificate: certificate.cloned().map(Box::new),
        node_id: label.clone(),
        counted_as_heartbeat: counted,
        node_state: verdict.state,
        last_heartbeat_at: rfc3339(node.volatile.last_seen_wall_ms),
        registry_epoch: state
            .membership
            .chain()
            .map(|chain| chain.validators_in_force.epoch())
            .unwrap_or_default(),
        role: candidates::role(state, &node.record, now),
        heartbeat_interval_ms: next_heartbeat_ms(&state.rules.timings, needs_prompt_heartbeat),
    })
}

/// Returns the keys of the nodes that may get a seat, send heartbeats, and have not caught up.
/// Their peers serve their state sync first.
fn joining_keys(state: &KernelState, now: Now) -> Vec<PublicKey> {
    let is_joining = |node: &&Node| {
        let reports_in_time = node
            .volatile
            .last_seen_at
            .is_some_and(|at| now < at + state.rules.timings.unhealthy_after_silence);
        reports_in_time && node.volatile.caught_up_since.is_none() && state.is_trusted(&node.record)
    };
    state
        .nodes
        .all()
        .values()
        .filter(is_joining)
        .map(|node| node.record.public_key)
        .collect()
}

/// Returns host and port of a node's first libp2p address, or an empty host and 0 if it has none.
pub(crate) fn first_address(record: &NodeRecord) -> (String, u16) {
    record
        .p2p_addresses
        .first()
        .and_then(|address| parse_address(address))
        .unwrap_or_default()
}

/// Returns the nodes that have recently registered or sent a heartbeat, ordered by number.
fn reporting_nodes(state: &KernelState, now: Now) -> Vec<&Node> {
    let verdicts = state.liveness_verdicts(now);

    let mut nodes = Vec::new();
    for (label, node) in state.nodes.all() {
        let is_reporting = match verdicts.get(label).map(|verdict| verdict.state) {
            Some(NodeState::Healthy | NodeState::Syncing) => true,
            Some(NodeState::Starting) => node.volatile.last_seen_at.is_some(),
            _ => false,
        };
        if is_reporting {
            nodes.push(node);
        }
    }

    nodes.sort_by_key(|node| node.record.node_number);
    nodes
}

/// Returns the answer to `GET /discover`.
pub(crate) fn discover(state: &KernelState, now: Now) -> DiscoverResponse {
    let nodes: Vec<DiscoveredNode> = reporting_nodes(state, now)
        .into_iter()
        .map(|node| discovered_node(state, node, now))
        .collect();
    DiscoverResponse {
        count: nodes.len(),
        nodes,
        genesis_hash: state
            .membership
            .chain()
            .map(|chain| chain.genesis_document.hash()),
    }
}

fn discovered_node(state: &KernelState, node: &Node, now: Now) -> DiscoveredNode {
    let (address, port) = first_address(&node.record);
    let heartbeat = node.volatile.last_heartbeat.as_ref();
    DiscoveredNode {
        id: node.record.label.clone(),
        peer_id: node.record.public_key.peer_id(),
        p2p_host: address,
        p2p_port: port,
        multiaddrs: dialable_addresses(state, &node.record),
        role: candidates::role(state, &node.record, now),
        is_leader: state.validator_conduct.leader() == Some(&node.record.label),
        height: heartbeat.map_or_default(|(_, beat)| beat.height),
    }
}

/// Returns the answer to `GET /tokens`.
pub(crate) fn tokens_response(state: &KernelState) -> TokensResponse {
    let status_of = |token: &ValidatorToken| TokenStatus {
        id: token.id.clone(),
        bound_node_key: token.bound_node_key,
        expires_at: rfc3339(token.expires_if_unused_at_ms),
        used_by: token
            .used_by
            .and_then(|key| state.nodes.labels().get(&key).cloned()),
    };
    TokensResponse {
        join_token: state.admission_tokens.join_token().cloned(),
        validator_tokens: state
            .admission_tokens
            .issued()
            .values()
            .map(status_of)
            .collect(),
    }
}

/// Returns the answer to `GET /membership`.
pub(crate) fn membership(
    state: &KernelState,
    authority_key: PublicKey,
    recovery: Option<RecoveryStatus>,
) -> MembershipResponse {
    let chain = state.membership.chain();
    MembershipResponse {
        chain_id: chain.map(|chain| chain.genesis_document.chain().id.0),
        genesis_hash: chain.map(|chain| chain.genesis_document.hash()),
        authority_key,
        epoch: chain.map(|chain| chain.validators_in_force.epoch()),
        quorum: chain
            .map(|chain| chain.validators_in_force.quorum())
            .unwrap_or_default(),
        pending_record_epoch: chain
            .and_then(|chain| Some(chain.pending_epoch_record.as_ref()?.record.number)),
        recovery,
        records: chain
            .map(|chain| chain.epoch_records.values().rev().cloned().collect())
            .unwrap_or_default(),
    }
}

/// Returns every registered node that still has access, and that no other key has superseded.
fn admitted_nodes(state: &KernelState) -> impl Iterator<Item = &Node> {
    state.nodes.all().values().filter(|Node { record, .. }| {
        record.superseded_by.is_none() && access::check_access(state, record).is_ok()
    })
}

/// Returns the nodes that every peer is to refuse.
fn barred_nodes(state: &KernelState) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes.all().values();
    nodes.filter(|node| access::is_barred(state, &node.record.public_key))
}

/// Returns how many nodes [`peers`] and [`barred_keys`] leave out, in that order.
pub(crate) fn unlisted_counts(state: &KernelState) -> (usize, usize) {
    (
        admitted_nodes(state).skip(MAX_LISTED_PEERS).count(),
        barred_nodes(state).skip(MAX_LISTED_PEERS).count(),
    )
}

/// Returns the nodes that peers are to admit, ordered by number. If they are too many, leaves out
/// those without a seat that have been silent longest.
pub(crate) fn peers(state: &KernelState) -> Vec<PeerEntry> {
    let mut nodes: Vec<&Node> = admitted_nodes(state).collect();
    if nodes.len() > MAX_LISTED_PEERS {
        nodes.sort_by_cached_key(|node| {
            let has_seat = state.membership.has_or_gets_seat(&node.record.public_key);
            Reverse((
                has_seat,
                node.volatile.last_seen_at,
                node.record.node_number,
            ))
        });
        nodes.truncate(MAX_LISTED_PEERS);
    }

    let mut records: Vec<&NodeRecord> = nodes.into_iter().map(|node| &node.record).collect();
    records.sort_by_key(|record| record.node_number);
    records
        .into_iter()
        .map(|record| PeerEntry {
            public_key: record.public_key,
            multiaddrs: dialable_addresses(state, record),
        })
        .collect()
}

/// Returns the registered keys that every peer is to refuse, newest first. If they are too many,
/// leaves out the oldest.
pub(crate) fn barred_keys(state: &KernelState) -> Vec<PublicKey> {
    let mut nodes: Vec<&Node> = barred_nodes(state).collect();
    nodes.sort_by_key(|node| Reverse(node.record.node_number));
    nodes.truncate(MAX_LISTED_PEERS);
    nodes.iter().map(|node| node.record.public_key).collect()
}

/// Returns the addresses at which others are to dial a node.
///
/// A node that is neither managed nor allowed to validate gets none, and must dial the others
/// itself. Its registration may name any host and port, and every node would connect to that.
fn dialable_addresses(state: &KernelState, record: &NodeRecord) -> Vec<String> {
    if record.instance_label.is_some() || state.may_validate(record) {
        record.multiaddrs()
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_interval_is_requested_only_if_it_is_shorter_than_the_default() {
        for (divisor, is_awaited, expected) in [
            (1, false, 0),
            (1, true, 250),
            (5, false, 1_000),
            (5, true, 250),
            (50, true, 100),
        ] {
            let timings = Timings::PRODUCTION.divided_by(divisor);
            assert_eq!(
                next_heartbeat_ms(&timings, is_awaited),
                expected,
                "{timings:?}"
            );
        }
    }
}
