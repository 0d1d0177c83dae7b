//! The answer to `/status`.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Fork, Height, NodeId, PublicKey, SupportedVersions,
    registry_api::{
        BlockProposalFaultReport, CodedNotice, Event, HealingReadiness, MaintenanceStatus,
        NodeState, NodeStatus, Notice, RecoveryStatus, ReplicaStatus, ReportedBlockProposalFaults,
        Role, SpareStatus, StatusResponse, UpgradeStatus, ZonesStatus,
    },
};

use super::{params::params, proposals};
use crate::{
    Now,
    cluster::Cluster,
    features::{
        backups,
        history::{expiry, floor},
        scaling::{load, spare_reports},
    },
    kernel::{
        discovery::first_address,
        fleet::lifecycle::ManagedNode,
        frontier,
        nodes::{Node, disk::DAY, liveness::LivenessVerdict},
        observe::{candidates, forming, hand_started, owners},
        state::KernelState,
    },
    types::{instance::StoredManagedNode, reason::NodeStateReason, text::rfc3339},
};

/// Returns the last upgrade as `/status` shows it.
pub(crate) fn upgrade_shown(cluster: &Cluster) -> Option<UpgradeStatus> {
    let upgrade = cluster.upgrades.last()?;
    let wanted = cluster
        .kernel
        .fleet
        .managed()
        .values()
        .filter(|managed| managed.should_run());
    let wanted: Vec<&StoredManagedNode> = wanted.map(|managed| &managed.record).collect();
    let runs = |record: &&&StoredManagedNode| {
        record.last_started_release.as_ref() == Some(&upgrade.release)
    };
    Some(UpgradeStatus {
        release: upgrade.name.clone(),
        phase: upgrade.phase,
        upgraded_count: wanted.iter().filter(runs).count(),
        managed_node_count: wanted.len(),
        node_being_upgraded: upgrade.turn.clone(),
        fault: upgrade.fault.as_ref().map(|(node, why)| Notice {
            message: format!("{node}: {why}"),
            ..Notice::from(why)
        }),
    })
}

/// What `/status` shows besides the state of the nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overview {
    pub(crate) authority: Option<axolotl_common::Authority>,
    /// The replicas of the registry.
    pub(crate) replicas: Vec<ReplicaStatus>,
    /// Obstacles and warnings.
    pub warnings: Vec<Notice>,
    /// Work in progress.
    pub plan: Vec<Notice>,
    /// Newest decisions, newest first.
    pub decisions: Vec<Event>,
    /// A lost quorum, and the state of its recovery.
    pub recovery: Option<RecoveryStatus>,
    /// Whether the chain heals.
    pub(crate) readiness: HealingReadiness,
    /// What the loss of each zone means.
    pub(crate) zones: Option<ZonesStatus>,
    /// The maintenance of a zone.
    pub(crate) maintenance: Option<MaintenanceStatus>,
}

/// Formats a reason for people. For an unfit node, which its state already shows, that is the node's own
/// reason.
fn detail(reason: &NodeStateReason) -> String {
    match reason {
        NodeStateReason::Unfit { why } => why.message.clone(),
        reason => reason.to_string(),
    }
}

fn node_status(
    state: &KernelState,
    node: &Node,
    mut verdict: LivenessVerdict,
    now: Now,
) -> NodeStatus {
    let record = &node.record;
    let silence = state.validator_conduct.silences().get(&record.public_key);
    let proven = state
        .validator_conduct
        .equivocations()
        .get(&record.public_key);
    let symptom = match proven {
        Some((since, equivocation)) => Some(equivocation.symptom(*since, now)),
        None => silence.map(|silence| silence.symptom(now)),
    };
    let beat = node.volatile.last_heartbeat.as_ref().map(|(_, beat)| beat);
    // The node reports in time, and is not expected to vote nevertheless.
    if let Some(why) = beat.and_then(|beat| beat.unfit_reason.as_ref())
        && verdict.state == NodeState::Healthy
    {
        verdict.state = NodeState::Unfit;
        verdict.reason = Some(NodeStateReason::Unfit { why: why.clone() });
    }
    let managed = state.fleet.managed_of(record);

    let (address, port) = first_address(record);
    let role = candidates::role(state, record, now);
    // A node that sends heartbeats looks sound, so say why it cannot keep or take a seat.
    if verdict.reason.is_none() {
        verdict.reason = match role {
            Role::Learner => hand_started::find_obstacle(state, node, now),
            _ => hand_started::is_crash_looping(state, node, now)
                .then_some(NodeStateReason::CrashLoop),
        };
    }
    // One that is cut off from the others does not know yet that its seat went to another node.
    let votes = beat.is_some_and(|beat| beat.voting) && role == Role::Validator;
    let is_gone = matches!(verdict.state, NodeState::Failed | NodeState::Stopped);
    let disk_full_in = node.volatile.disk_trend.full_in().filter(|_| !is_gone);
    NodeStatus {
        id: record.label.clone(),
        address,
        port,
        is_leader: state.validator_conduct.leader() == Some(&record.label),
        is_healthy: verdict.state == NodeState::Healthy,
        last_seen: rfc3339(node.volatile.last_seen_wall_ms),
        height: beat.map(|beat| beat.height).unwrap_or_default(),
        tx_pool_size: beat.map(|beat| beat.tx_pool_size).unwrap_or_default(),
        tx_pool_queued: beat.map(|beat| beat.tx_pool_queued).unwrap_or_default(),
        peer_id: record.public_key.peer_id(),
        p2p_addresses: record.p2p_addresses.clone(),
        http_url: record.http_url.clone(),
        rpc_url: record.rpc_url.clone(),
        public_rpc_url: managed.and_then(|managed| managed.public_rpc_url(&record.rpc_url)),
        role,
        is_approved_for_seat: state.may_validate(record),
        is_excluded_from_gateways: frontier::is_quarantined(state, node),
        state: verdict.state,
        state_reason_code: verdict.reason.as_ref().map(|r| r.code().to_owned()),
        state_reason_data: verdict.reason.as_ref().and_then(CodedNotice::data),
        state_explanation: verdict.reason.as_ref().map(detail).map(|detail| {
            match node.free_bytes_if_disk_full() {
                Some(free) if verdict.reason != Some(NodeStateReason::DiskFull) => format!(
                    "{detail}; its disk is full (last report: {} MB free)",
                    free / 1_000_000
                ),
                _ => detail,
            }
        }),
        voting: votes && verdict.state == NodeState::Healthy && symptom.is_none(),
        catch_up_progress: beat.and_then(|beat| beat.catch_up_progress),
        resources: beat.and_then(|beat| beat.resources),
        disk_full_in_s: disk_full_in.map(|time| time.as_secs()),
        disk_full_in_days: disk_full_in.map(|time| time.as_secs() / DAY.as_secs()),
        oldest_block: beat.map(|beat| beat.oldest_block).unwrap_or_default(),
        keeps_every_block: record.keeps_all_blocks,
        voting_fault: symptom,
        block_proposal_faults: proposal_faults(state, &record.public_key),
        peer_count: beat.map(|beat| beat.peer_count).unwrap_or_default(),
        unreachable_validators: Vec::new(),
        incarnation: record.incarnation,
        software_version: record.software_version.clone(),
        zone: state.zone_of(record).cloned(),
        supported_versions: record.supported_versions,
        owner: owners::owner_of(state, &record.as_member()).cloned(),
        is_managed_by_registry: managed.is_some(),
        runtime: managed.and_then(instance_info),
    }
}

/// Returns what the other validators of the epoch last reported of a node's proposals.
fn proposal_faults(state: &KernelState, key: &PublicKey) -> Option<ReportedBlockProposalFaults> {
    let members = state.membership.chain()?.validators.members().iter();
    let others = members.filter(|member| member.public_key != *key);
    let mut shown = ReportedBlockProposalFaults {
        invalid_blocks: 0,
        blocks_not_executed_in_time: 0,
        withheld_blocks: 0,
        reporters: Vec::new(),
    };
    for node in others.filter_map(|member| state.nodes.by_key(&member.public_key)) {
        let Some((_, beat)) = &node.volatile.last_heartbeat else {
            continue;
        };
        let mut reports = beat.block_proposal_faults.iter();
        let about = |report: &&BlockProposalFaultReport| {
            let counts = [
                report.invalid_blocks,
                report.blocks_not_executed_in_time,
                report.withheld_blocks,
            ];
            report.validator == *key && counts != [0; 3]
        };
        if let Some(report) = reports.find(about) {
            shown.invalid_blocks = shown.invalid_blocks.max(report.invalid_blocks);
            shown.blocks_not_executed_in_time = shown
                .blocks_not_executed_in_time
                .max(report.blocks_not_executed_in_time);
            shown.withheld_blocks = shown.withheld_blocks.max(report.withheld_blocks);
            shown.reporters.push(node.record.label.clone());
        }
    }
    (!shown.reporters.is_empty()).then_some(shown)
}

fn unregistered_status(
    state: &KernelState,
    managed: &ManagedNode,
    verdict: LivenessVerdict,
) -> NodeStatus {
    NodeStatus {
        id: managed.record.label.clone(),
        address: String::new(),
        port: 0,
        is_leader: false,
        is_healthy: false,
        last_seen: rfc3339(0),
        height: Height(0),
        tx_pool_size: 0,
        tx_pool_queued: 0,
        peer_id: String::new(),
        p2p_addresses: Vec::new(),
        http_url: String::new(),
        rpc_url: String::new(),
        public_rpc_url: None,
        role: match state.membership.chain() {
            _ if managed.record.is_observer => Role::Observer,
            Some(_) => Role::Learner,
            None => Role::Validator,
        },
        is_approved_for_seat: true,
        is_excluded_from_gateways: false,
        state: verdict.state,
        state_reason_code: verdict.reason.as_ref().map(|r| r.code().to_owned()),
        state_reason_data: verdict.reason.as_ref().and_then(CodedNotice::data),
        state_explanation: verdict.reason.as_ref().map(detail),
        voting: false,
        catch_up_progress: None,
        resources: None,
        disk_full_in_s: None,
        disk_full_in_days: None,
        oldest_block: Height(0),
        keeps_every_block: false,
        voting_fault: None,
        block_proposal_faults: None,
        peer_count: 0,
        unreachable_validators: Vec::new(),
        incarnation: 0,
        software_version: String::new(),
        zone: None,
        supported_versions: SupportedVersions::default(),
        owner: None,
        is_managed_by_registry: true,
        runtime: instance_info(managed),
    }
}

/// Whether a validator's data was wiped and its seat has passed on, so that nothing is left to show.
fn is_history(state: &KernelState, node: &Node) -> bool {
    let (membership, key) = (&state.membership, &node.record.public_key);
    node.record.superseded_by.is_some()
        && membership.has_named(key)
        && !membership.has_or_gets_seat(key)
}

/// `GET /status`.
pub(crate) fn status(cluster: &Cluster, now: Now, overview: Overview) -> StatusResponse {
    let mut nodes = BTreeMap::new();
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let observers = load::observers_shown(cluster, &verdicts, now);
    let proposals = proposals::shown(&cluster.kernel, now);
    let mut warnings = overview.warnings;
    warnings.extend(
        proposals::warning(&cluster.kernel, &proposals)
            .as_ref()
            .map(Notice::from),
    );
    let owners = owners::owner_statuses(&cluster.kernel, &verdicts, now);
    let spares = SpareStatus {
        desired_count: cluster.kernel.rules.spare_nodes,
        ready_count: spare_reports::count(&cluster.kernel, &verdicts, now).0,
    };
    for (label, verdict) in verdicts {
        let status = match (
            cluster.kernel.nodes.all().get(&label),
            cluster.kernel.fleet.managed().get(&label),
        ) {
            (Some(node), _) if is_history(&cluster.kernel, node) => continue,
            (Some(node), _) => node_status(&cluster.kernel, node, verdict, now),
            (None, Some(managed)) => unregistered_status(&cluster.kernel, managed, verdict),
            (None, None) => continue,
        };
        nodes.insert(label, status);
    }
    note_unreached(&cluster.kernel, &mut nodes);
    let present =
        |node: &&NodeStatus| !matches!(node.state, NodeState::Stopped | NodeState::Failed);
    let healthy_voters = healthy_voters(&cluster.kernel, &nodes);
    let validators = cluster
        .kernel
        .membership
        .chain()
        .map(|chain| &chain.validators);
    let quorum = validators.map_or_else(
        || axolotl_common::QuorumRule::default().quorum(cluster.kernel.genesis_size()),
        |set| set.quorum(),
    );
    StatusResponse {
        total_nodes: nodes.values().filter(present).count(),
        healthy_nodes: nodes.values().filter(|node| node.is_healthy).count(),
        min_nodes: cluster.kernel.rules.min_validators,
        max_nodes: cluster.kernel.rules.max_validators,
        target_nodes: cluster.kernel.membership.target_validators(),
        consensus_possible: validators.is_some()
            && healthy_voters >= quorum
            && !cluster.kernel.chain_progress.is_halted(),
        majority_of_min_nodes: cluster.kernel.rules.min_validators / 2 + 1,
        quorum,
        epoch: validators.map(|set| set.epoch()).unwrap_or_default(),
        forks: cluster.kernel.membership.chain().map(|chain| {
            let next = cluster.kernel.head(now).next();
            chain
                .forks
                .as_of(next, Fork::of_genesis(&chain.genesis_document))
        }),
        params: (cluster.kernel.membership.chain())
            .map(|chain| Box::new(params(&cluster.kernel, chain, cluster.kernel.head(now)))),
        genesis_height: cluster.kernel.membership.origin(),
        block_retention_floor: floor::shown(cluster),
        height: nodes
            .values()
            .map(|node| node.height)
            .fold(cluster.kernel.membership.origin().height(), Ord::max),
        leader: cluster.kernel.validator_conduct.leader().cloned(),
        recovery: overview.recovery,
        registration_mode: if cluster.kernel.rules.open_registration {
            "open".to_owned()
        } else {
            "token".to_owned()
        },
        genesis_hash: cluster
            .kernel
            .membership
            .chain()
            .map(|chain| chain.genesis_document.hash()),
        chain_id: cluster
            .kernel
            .membership
            .chain()
            .map(|chain| chain.genesis_document.chain().id.0),
        is_marked_for_development: cluster
            .kernel
            .membership
            .chain()
            .is_some_and(|chain| chain.genesis_document.axolotl().is_marked_for_development),
        authority: overview.authority,
        genesis_waits_for: forming::genesis_wait(&cluster.kernel)
            .as_ref()
            .map(Notice::from),
        health_conditions: None,
        warnings,
        planned_work: overview.plan,
        recent_decisions: overview.decisions,
        removed_nodes_kept_data: expiry::kept_shown(cluster, now),
        observers,
        spares,
        healing_readiness: overview.readiness,
        zones: overview.zones,
        owners,
        governance_proposals: proposals,
        fault_model: cluster
            .kernel
            .membership
            .ownership()
            .and_then(|owned| owned.fault_model()),
        upgrade: upgrade_shown(cluster),
        maintenance: overview.maintenance,
        registry_replicas: overview.replicas,
        backup: cluster.backups.shown(),
        backup_archive: backups::archive_status(cluster, now),
        nodes,
    }
}

/// Notes for each healthy validator which others it does not reach: on a sound network none, so that this costs
/// nothing in an answer, whereas all links would be the square of the nodes.
fn note_unreached(state: &KernelState, nodes: &mut BTreeMap<NodeId, NodeStatus>) {
    let Some(chain) = state.membership.chain() else {
        return;
    };
    let members = chain.validators.members().iter();
    let healthy: Vec<&Node> = members
        .filter_map(|member| state.nodes.by_key(&member.public_key))
        .filter(|node| {
            let shown = nodes.get(&node.record.label);
            shown.is_some_and(|shown| shown.is_healthy)
        })
        .collect();
    for node in &healthy {
        let (Some((_, beat)), Some(shown)) = (
            &node.volatile.last_heartbeat,
            nodes.get_mut(&node.record.label),
        ) else {
            continue;
        };
        let mut reached: BTreeSet<PublicKey> = beat.reachable_peers.iter().copied().collect();
        reached.insert(node.record.public_key);
        let others = healthy.iter().map(|other| &other.record);
        let missing = others.filter(|other| !reached.contains(&other.public_key));
        shown.unreachable_validators = missing.map(|other| other.label.clone()).collect();
    }
}

/// Returns the number of validators of the newest epoch that are healthy, and whose votes arrive.
fn healthy_voters(state: &KernelState, nodes: &BTreeMap<NodeId, NodeStatus>) -> usize {
    let Some(chain) = state.membership.chain() else {
        return 0;
    };
    let healthy = |key: &PublicKey| {
        let label = state.nodes.labels().get(key);
        label
            .and_then(|label| nodes.get(label))
            .is_some_and(|node| node.is_healthy && node.voting_fault.is_none())
    };
    let members = chain.validators.members().iter();
    members.filter(|m| healthy(&m.public_key)).count()
}

fn instance_info(managed: &ManagedNode) -> Option<axolotl_common::registry_api::RuntimeInfo> {
    managed
        .running_instance()
        .map(|instance| instance.runtime_info.clone())
}
