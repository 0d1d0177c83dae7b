//! Views: the answers to `/status`, `/discover` and `/membership`, and the peers of a directive.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Fork, Height, NodeId, PublicKey, Versions,
    registry_api::{
        Coded, DiscoverResponse, DiscoveredNode, Event, MembershipResponse, NodeState, NodeStatus,
        Notice, PeerEntry, ProposalFaultReport, ProposalFaults, RecoveryStatus, Role,
        StatusResponse, TokenStatus, TokensResponse,
    },
};

use super::{
    Now, forming,
    instance::Managed,
    liveness::Verdict,
    reason::Reason,
    registration::parse_address,
    rights::ValidatorToken,
    state::{Node, NodeRecord, State},
};

/// Formats a wall-clock time as RFC 3339 in UTC.
pub fn rfc3339(ms: u64) -> String {
    i64::try_from(ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or(jiff::Timestamp::UNIX_EPOCH)
        .to_string()
}

/// What `/status` shows besides the state of the nodes.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// Obstacles and warnings.
    pub warnings: Vec<Notice>,
    /// Work in progress.
    pub plan: Vec<Notice>,
    /// Newest decisions, newest first.
    pub decisions: Vec<Event>,
    /// A lost quorum, and the state of its recovery.
    pub recovery: Option<RecoveryStatus>,
}

fn first_address(record: &NodeRecord) -> (String, u16) {
    record
        .addresses
        .first()
        .and_then(|address| parse_address(address))
        .unwrap_or_default()
}

/// Formats a reason for people. For an unfit node, which its state already shows, that is the node's own
/// reason.
fn detail(reason: &Reason) -> String {
    match reason {
        Reason::Unfit { why } => why.message.clone(),
        reason => reason.to_string(),
    }
}

impl State {
    fn node_status(&self, node: &Node, mut verdict: Verdict, now: Now) -> NodeStatus {
        let record = &node.record;
        let silence = self.silences.get(&record.public_key);
        let proven = self.equivocations.get(&record.public_key);
        let symptom = match proven {
            Some((since, equivocation)) => Some(equivocation.symptom(*since, now)),
            None => silence.map(|silence| silence.symptom(now)),
        };
        let beat = node.live.beat.as_ref().map(|(_, beat)| beat);
        // The node reports in time, and is not expected to vote nevertheless.
        if let Some(why) = beat.and_then(|beat| beat.unfit.as_ref())
            && verdict.state == NodeState::Healthy
        {
            verdict.state = NodeState::Unfit;
            verdict.reason = Some(Reason::Unfit { why: why.clone() });
        }
        let managed = self.managed_of(record);
        let running = managed.filter(|managed| managed.running.is_some());
        let (address, port) = first_address(record);
        let role = self.role(record);
        // One that is cut off from the others does not know yet that its seat went to another node.
        let votes = beat.is_some_and(|beat| beat.voting) && role == Role::Validator;
        NodeStatus {
            id: record.label.clone(),
            address,
            port,
            is_leader: self.leader.as_ref() == Some(&record.label),
            is_healthy: verdict.state == NodeState::Healthy,
            last_seen: rfc3339(node.live.heard_ms),
            height: beat.map(|beat| beat.height).unwrap_or_default(),
            tx_pool_size: beat.map(|beat| beat.tx_pool_size).unwrap_or_default(),
            peer_id: record.public_key.peer_id(),
            addresses: record.addresses.clone(),
            http_url: record.http_url.clone(),
            rpc_url: record.rpc_url.clone(),
            public_rpc_url: managed.and_then(|managed| public_rpc_url(managed, &record.rpc_url)),
            role,
            approved: self.may_validate(record),
            state: verdict.state,
            reason: verdict.reason.as_ref().map(|r| r.code().to_owned()),
            reason_data: verdict.reason.as_ref().and_then(Coded::data),
            detail: verdict.reason.as_ref().map(detail),
            voting: votes && verdict.state == NodeState::Healthy && symptom.is_none(),
            catching_up: beat.and_then(|beat| beat.catching_up),
            resources: beat.and_then(|beat| beat.resources),
            disk_full_in_s: node.live.disk.full_in().map(|left| left.as_secs()),
            symptom,
            proposal_faults: self.proposal_faults(&record.public_key),
            peers: beat.map(|beat| beat.peers).unwrap_or_default(),
            unreached: Vec::new(),
            incarnation: record.incarnation,
            version: record.version.clone(),
            zone: self.zone_of(record).cloned(),
            versions: record.versions,
            managed: managed.is_some(),
            runtime: running.and_then(instance_info),
        }
    }

    /// Returns what the other validators of the epoch last reported of a node's proposals.
    fn proposal_faults(&self, key: &PublicKey) -> Option<ProposalFaults> {
        let members = self.chain.as_ref()?.validators.members().iter();
        let others = members.filter(|member| member.public_key != *key);
        let mut shown = ProposalFaults {
            invalid: 0,
            not_in_time: 0,
            withheld: 0,
            reporters: Vec::new(),
        };
        for node in others.filter_map(|member| self.by_key(&member.public_key)) {
            let Some((_, beat)) = &node.live.beat else {
                continue;
            };
            let mut reports = beat.proposal_faults.iter();
            let about = |report: &&ProposalFaultReport| {
                let counts = [report.invalid, report.not_in_time, report.withheld];
                report.validator == *key && counts != [0; 3]
            };
            if let Some(report) = reports.find(about) {
                shown.invalid = shown.invalid.max(report.invalid);
                shown.not_in_time = shown.not_in_time.max(report.not_in_time);
                shown.withheld = shown.withheld.max(report.withheld);
                shown.reporters.push(node.record.label.clone());
            }
        }
        (!shown.reporters.is_empty()).then_some(shown)
    }

    fn unregistered_status(&self, managed: &Managed, verdict: Verdict) -> NodeStatus {
        NodeStatus {
            id: managed.record.label.clone(),
            address: String::new(),
            port: 0,
            is_leader: false,
            is_healthy: false,
            last_seen: rfc3339(0),
            height: Height(0),
            tx_pool_size: 0,
            peer_id: String::new(),
            addresses: Vec::new(),
            http_url: String::new(),
            rpc_url: String::new(),
            public_rpc_url: None,
            role: match &self.chain {
                _ if managed.record.observer => Role::Observer,
                Some(_) => Role::Learner,
                None => Role::Validator,
            },
            approved: true,
            state: verdict.state,
            reason: verdict.reason.as_ref().map(|r| r.code().to_owned()),
            reason_data: verdict.reason.as_ref().and_then(Coded::data),
            detail: verdict.reason.as_ref().map(detail),
            voting: false,
            catching_up: None,
            resources: None,
            disk_full_in_s: None,
            symptom: None,
            proposal_faults: None,
            peers: 0,
            unreached: Vec::new(),
            incarnation: 0,
            version: String::new(),
            zone: None,
            versions: Versions::default(),
            managed: true,
            runtime: managed.running.and_then(|_| instance_info(managed)),
        }
    }

    /// `GET /status`.
    pub fn status(&self, now: Now, overview: Overview) -> StatusResponse {
        let mut nodes = BTreeMap::new();
        let verdicts = self.verdicts(now);
        let observers = self.observers_shown(&verdicts, now);
        for (label, verdict) in verdicts {
            let status = match (self.nodes.get(&label), self.managed.get(&label)) {
                (Some(node), _) => self.node_status(node, verdict, now),
                (None, Some(managed)) => self.unregistered_status(managed, verdict),
                (None, None) => continue,
            };
            nodes.insert(label, status);
        }
        self.note_unreached(&mut nodes);
        let present =
            |node: &&NodeStatus| !matches!(node.state, NodeState::Stopped | NodeState::Failed);
        let healthy_voters = self.healthy_voters(&nodes);
        let votes = |node: &NodeStatus| node.is_healthy && node.symptom.is_none();
        let validators = self.chain.as_ref().map(|chain| &chain.validators);
        let quorum = validators.map_or_else(
            || axolotl_common::QuorumRule::default().quorum(self.rules.genesis_nodes),
            |set| set.quorum(),
        );
        StatusResponse {
            total_nodes: nodes.values().filter(present).count(),
            healthy_nodes: nodes.values().filter(|node| node.is_healthy).count(),
            min_nodes: self.rules.min_nodes,
            max_nodes: self.rules.max_nodes,
            target_nodes: self.target,
            consensus_possible: validators.is_some() && healthy_voters >= quorum,
            scale_threshold: self.rules.min_nodes / 2 + 1,
            quorum,
            epoch: validators.map(|set| set.epoch()).unwrap_or_default(),
            forks: self.chain.as_ref().map(|chain| {
                let next = self.head(now).next();
                chain
                    .forks
                    .seen_from(next, Fork::of_genesis(&chain.document))
            }),
            height: nodes
                .values()
                .map(|node| node.height)
                .max()
                .unwrap_or_default(),
            leader: self.leader.clone(),
            recovery: overview.recovery,
            registration: if self.rules.open_registration {
                "open".to_owned()
            } else {
                "token".to_owned()
            },
            genesis_hash: self.chain.as_ref().map(|chain| chain.document.hash()),
            chain_id: self.chain.as_ref().map(|chain| chain.document.chain().id.0),
            forming: forming::awaited(self).as_ref().map(Notice::from),
            warnings: overview.warnings,
            plan: overview.plan,
            decisions: overview.decisions,
            kept_data: self.kept_shown(now),
            observers,
            zones: self.zones(|label| nodes.get(label).is_some_and(votes)),
            upgrade: self.upgrade_shown(),
            nodes,
        }
    }

    /// Notes for each healthy validator which others it does not reach: on a sound network none, so that this costs
    /// nothing in an answer, whereas all links would be the square of the nodes.
    fn note_unreached(&self, nodes: &mut BTreeMap<NodeId, NodeStatus>) {
        let Some(chain) = &self.chain else { return };
        let members = chain.validators.members().iter();
        let healthy: Vec<&Node> = members
            .filter_map(|member| self.by_key(&member.public_key))
            .filter(|node| {
                let shown = nodes.get(&node.record.label);
                shown.is_some_and(|shown| shown.is_healthy)
            })
            .collect();
        for node in &healthy {
            let (Some((_, beat)), Some(shown)) =
                (&node.live.beat, nodes.get_mut(&node.record.label))
            else {
                continue;
            };
            let mut reached: BTreeSet<PublicKey> = beat.reachable.iter().copied().collect();
            reached.insert(node.record.public_key);
            let others = healthy.iter().map(|other| &other.record);
            let missing = others.filter(|other| !reached.contains(&other.public_key));
            shown.unreached = missing.map(|other| other.label.clone()).collect();
        }
    }

    /// Returns the number of validators of the newest epoch that are healthy, and whose votes arrive.
    fn healthy_voters(&self, nodes: &BTreeMap<NodeId, NodeStatus>) -> usize {
        let Some(chain) = &self.chain else { return 0 };
        let healthy = |key: &PublicKey| {
            let label = self.keys.get(key);
            label
                .and_then(|label| nodes.get(label))
                .is_some_and(|node| node.is_healthy && node.symptom.is_none())
        };
        let members = chain.validators.members().iter();
        members.filter(|m| healthy(&m.public_key)).count()
    }

    /// Returns the nodes that report, by number.
    fn heard_nodes(&self, now: Now) -> Vec<&Node> {
        let verdicts = self.verdicts(now);
        let mut heard: Vec<&Node> = self
            .nodes
            .iter()
            .filter(|(label, node)| {
                let state = verdicts.get(*label).map(|verdict| verdict.state);
                match state {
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
    pub fn discover(&self, now: Now) -> DiscoverResponse {
        let nodes: Vec<DiscoveredNode> = self
            .heard_nodes(now)
            .into_iter()
            .map(|node| {
                let (address, port) = first_address(&node.record);
                let beat = node.live.beat.as_ref();
                DiscoveredNode {
                    id: node.record.label.clone(),
                    peer_id: node.record.public_key.peer_id(),
                    address,
                    port,
                    multiaddrs: self.dialled_at(&node.record),
                    role: self.role(&node.record),
                    is_leader: self.leader.as_ref() == Some(&node.record.label),
                    height: beat.map(|(_, beat)| beat.height).unwrap_or_default(),
                }
            })
            .collect();
        DiscoverResponse {
            count: nodes.len(),
            nodes,
            genesis_hash: self.chain.as_ref().map(|chain| chain.document.hash()),
        }
    }

    /// `GET /tokens`.
    pub fn tokens_shown(&self) -> TokensResponse {
        let shown = |token: &ValidatorToken| TokenStatus {
            id: token.id.clone(),
            key: token.key,
            expires: rfc3339(token.expires_ms),
            used_by: token.used_by.and_then(|key| self.keys.get(&key).cloned()),
        };
        TokensResponse {
            join_token: self.join_token.clone(),
            validators: self.tokens.values().map(shown).collect(),
        }
    }

    /// `GET /membership`.
    pub fn membership(
        &self,
        authority_key: PublicKey,
        recovery: Option<RecoveryStatus>,
    ) -> MembershipResponse {
        let chain = self.chain.as_ref();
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
    pub fn peers(&self) -> Vec<PeerEntry> {
        let mut records: Vec<&NodeRecord> = self
            .nodes
            .values()
            .map(|node| &node.record)
            .filter(|record| record.superseded_by.is_none())
            .collect();
        records.sort_by_key(|record| record.number);
        let entry = |record: &NodeRecord| PeerEntry {
            public_key: record.public_key,
            multiaddrs: self.dialled_at(record),
        };
        records.into_iter().map(entry).collect()
    }

    /// Returns the addresses at which others are to dial a node. A node without the right to vote dials them: its
    /// registration may name any host and port, and every node would connect to that.
    fn dialled_at(&self, record: &NodeRecord) -> Vec<String> {
        match record.instance.is_some() || self.may_validate(record) {
            true => record.multiaddrs(),
            false => Vec::new(),
        }
    }
}

fn instance_info(managed: &Managed) -> Option<axolotl_common::registry_api::RuntimeInfo> {
    managed
        .record
        .instance
        .as_ref()
        .map(|instance| instance.info.clone())
}

/// Returns the address at which the host reaches a node's JSON-RPC. The runtime knows the place; whether the node has a
/// certificate shows in the address that it registered.
fn public_rpc_url(managed: &Managed, registered: &str) -> Option<String> {
    let instance = managed.record.instance.as_ref()?;
    let url = instance.public_rpc_url.as_deref()?;
    let place = url.strip_prefix("http://");
    Some(match place {
        Some(place) if registered.starts_with("https://") => format!("https://{place}"),
        _ => url.to_owned(),
    })
}
