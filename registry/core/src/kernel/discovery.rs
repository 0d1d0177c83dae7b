//! The answers to `/discover`, `/health`, `/membership` and `/tokens`, and the peers of a directive.

use axolotl_common::{
    Frontier, NodeId, PublicKey,
    registry_api::{
        DiscoverResponse, DiscoveredNode, HealthResponse, MembershipResponse, NodeState, PeerEntry,
        RecoveryStatus, TokenStatus, TokensResponse,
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

/// Heartbeat interval of a node for which the registry waits.
const AWAITED_INTERVAL: std::time::Duration = std::time::Duration::from_millis(250);

/// Whether the registry waits for this node to catch up, or to vote.
fn is_awaited(state: &KernelState, node: &Node) -> bool {
    if state.membership.chain().is_none() {
        return false;
    }
    if state.membership.has_or_gets_seat(&node.record.public_key) {
        return !node.live.beat.as_ref().is_some_and(|(_, beat)| beat.voting);
    }
    if state.feature_requests.spares.contains(&node.record.label) {
        return candidates::stage(node, Some(NodeState::Healthy)) != CandidateStage::Ready;
    }
    !node.record.observer && !state.fleet.surplus().contains_key(&node.record.label)
}

/// Returns the time within which the next heartbeat is expected, or 0 for the node's own interval. A registry with a shorter
/// interval than the default must ask for it: it would report nodes as failed between their heartbeats.
fn next_heartbeat_ms(timings: &Timings, is_awaited: bool) -> u64 {
    let interval = match is_awaited {
        true => timings.heartbeat_interval.min(AWAITED_INTERVAL),
        false => timings.heartbeat_interval,
    };
    match interval < Timings::PRODUCTION.heartbeat_interval {
        true => interval.as_millis() as u64,
        false => 0,
    }
}

/// Returns the answer to a heartbeat, or to a request for a node's health.
pub(crate) fn health(
    state: &KernelState,
    now: Now,
    label: &NodeId,
    counted: bool,
) -> Option<HealthResponse> {
    let node = state.nodes.all().get(label)?;
    let verdict = state.verdicts(now).remove(label)?;
    let key = &node.record.public_key;
    let beat = node.live.beat.as_ref().filter(|_| counted);
    let head = beat.map(|(_, beat)| Frontier::new(beat.epoch, beat.height));
    let certificate = state.certified().filter(|one| {
        let is_behind = head.is_some_and(|head| Frontier::from(*one).is_beyond(&head));
        state.membership.has_named(key)
            && (is_behind || state.certificates.contradiction(key).is_some())
    });
    let trusted = head.filter(|_| state.is_trusted(&node.record));
    Some(HealthResponse {
        proofs: head
            .map(|head| frontier::proofs_for(state, key, head.epoch))
            .unwrap_or_default(),
        held: head.is_some_and(|head| frontier::keeps_holding(state, head.epoch)),
        wanted_ends: trusted
            .map(|head| state.certificates.wanted_from(key, head.epoch))
            .unwrap_or_default(),
        readers: Vec::new(),
        joining: match trusted {
            Some(_) => joining(state, now),
            None => Vec::new(),
        },
        certificate: certificate.cloned().map(Box::new),
        node_id: label.clone(),
        counted,
        state: verdict.state,
        last_seen: crate::types::text::rfc3339(node.live.heard_ms),
        epoch: state
            .membership
            .chain()
            .map(|chain| chain.validators.epoch())
            .unwrap_or_default(),
        role: state.role(&node.record),
        heartbeat_interval_ms: next_heartbeat_ms(&state.rules.timings, is_awaited(state, node)),
    })
}

/// Returns the keys of the nodes that may get a seat, report, and have not caught up.
fn joining(state: &KernelState, now: Now) -> Vec<PublicKey> {
    let is_joining = |node: &&Node| {
        let is_heard = node
            .live
            .heard
            .is_some_and(|at| now < at + state.rules.timings.unhealthy_after);
        is_heard && node.live.caught_up_since.is_none() && state.is_trusted(&node.record)
    };
    let nodes = state.nodes.all().values().filter(is_joining);
    nodes.map(|node| node.record.public_key).collect()
}

pub(crate) fn first_address(record: &NodeRecord) -> (String, u16) {
    record
        .addresses
        .first()
        .and_then(|address| parse_address(address))
        .unwrap_or_default()
}

/// Returns the nodes that report, by number.
fn heard_nodes(state: &KernelState, now: Now) -> Vec<&Node> {
    let verdicts = state.verdicts(now);
    let mut heard: Vec<&Node> = state
        .nodes
        .all()
        .iter()
        .filter(|(label, node)| {
            let health = verdicts.get(*label).map(|verdict| verdict.state);
            match health {
                Some(NodeState::Healthy | NodeState::Syncing) => true,
                Some(NodeState::Starting) => node.live.heard.is_some(),
                _ => false,
            }
        })
        .map(|(_, node)| node)
        .collect();
    heard.sort_by_key(|node| node.record.number);
    heard
}

/// `GET /discover`.
pub(crate) fn discover(state: &KernelState, now: Now) -> DiscoverResponse {
    let nodes: Vec<DiscoveredNode> = heard_nodes(state, now)
        .into_iter()
        .map(|node| {
            let (address, port) = first_address(&node.record);
            let beat = node.live.beat.as_ref();
            DiscoveredNode {
                id: node.record.label.clone(),
                peer_id: node.record.public_key.peer_id(),
                address,
                port,
                multiaddrs: dialled_at(state, &node.record),
                role: state.role(&node.record),
                is_leader: state.conduct.leader() == Some(&node.record.label),
                height: beat.map(|(_, beat)| beat.height).unwrap_or_default(),
            }
        })
        .collect();
    DiscoverResponse {
        count: nodes.len(),
        nodes,
        genesis_hash: state.membership.chain().map(|chain| chain.document.hash()),
    }
}

/// `GET /tokens`.
pub(crate) fn tokens_shown(state: &KernelState) -> TokensResponse {
    let shown = |token: &ValidatorToken| TokenStatus {
        id: token.id.clone(),
        key: token.key,
        expires: rfc3339(token.expires_ms),
        used_by: token
            .used_by
            .and_then(|key| state.nodes.labels().get(&key).cloned()),
    };
    TokensResponse {
        join_token: state.tokens.join_token().cloned(),
        validators: state.tokens.issued().values().map(shown).collect(),
    }
}

/// `GET /membership`.
pub(crate) fn membership(
    state: &KernelState,
    authority_key: PublicKey,
    recovery: Option<RecoveryStatus>,
) -> MembershipResponse {
    let chain = state.membership.chain();
    MembershipResponse {
        chain_id: chain.map(|chain| chain.document.chain().id.0),
        genesis_hash: chain.map(|chain| chain.document.hash()),
        authority_key,
        epoch: chain.map(|chain| chain.validators.epoch()),
        quorum: chain
            .map(|chain| chain.validators.quorum())
            .unwrap_or_default(),
        pending: chain.and_then(|chain| Some(chain.pending.as_ref()?.record.number)),
        recovery,
        records: chain
            .map(|chain| chain.records.values().rev().cloned().collect())
            .unwrap_or_default(),
    }
}

/// Returns every registered node that no other key superseded, by number: those that may be admitted.
pub(crate) fn peers(state: &KernelState) -> Vec<PeerEntry> {
    let mut records: Vec<&NodeRecord> = state
        .nodes
        .all()
        .values()
        .map(|node| &node.record)
        .filter(|record| {
            record.superseded_by.is_none() && access::check_access(state, record).is_ok()
        })
        .collect();
    records.sort_by_key(|record| record.number);
    let entry = |record: &NodeRecord| PeerEntry {
        public_key: record.public_key,
        multiaddrs: dialled_at(state, record),
    };
    records.into_iter().map(entry).collect()
}

/// Returns the registered keys that every peer is to refuse.
pub(crate) fn barred(state: &KernelState) -> Vec<PublicKey> {
    state
        .nodes
        .labels()
        .keys()
        .filter(|key| access::is_barred(state, key))
        .copied()
        .collect()
}

/// Returns the addresses at which others are to dial a node. A node without the right to vote dials them: its
/// registration may name any host and port, and every node would connect to that.
fn dialled_at(state: &KernelState, record: &NodeRecord) -> Vec<String> {
    match record.instance.is_some() || state.may_validate(record) {
        true => record.multiaddrs(),
        false => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_with_short_timers_asks_for_its_heartbeats() {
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
