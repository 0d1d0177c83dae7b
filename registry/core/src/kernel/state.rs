//! The parts of the kernel's state, and the read-only queries that span several of them.

use std::{collections::BTreeMap, net::IpAddr};

use axolotl_common::{
    CommitCertificate, Height, Member, NodeId, ParamsSchedule, PublicKey, Zone,
    genesis::GenesisError,
    registry_api::{NodeState, Role},
};

use crate::{
    Now,
    kernel::{
        feature_requests::FeatureRequests,
        fleet::{Fleet, lifecycle::Managed},
        frontier_sources::{archives::Archives, certificates::Certificates},
        membership::{Membership, chain::TrackedChain, conduct::Conduct, disruption::Disruption},
        nodes::{
            Node, Nodes,
            liveness::{self, LivenessEvidence, RuntimeFact, Verdicts},
            tokens::Tokens,
        },
        progress::ChainProgress,
        refused_validators::RefusedValidators,
    },
    mutant,
    types::{
        endorsements::Endorsements,
        instance::InstanceOrigin,
        node::{Leaving, NodeRecord},
        plan::Recovering,
        reason::{Fence, Reason, Stop},
        recovery_state::StoreProvenance,
        rights::Standing,
        rules::Rules,
        stored::Stored,
    },
};

/// The kernel's state. Each part keeps its fields private, and persists its own changes.
#[derive(Clone, Debug)]
pub struct KernelState {
    /// Registered nodes.
    pub nodes: Nodes,
    /// Tokens that admit nodes.
    pub tokens: Tokens,
    /// The chain and its validator set.
    pub membership: Membership,
    /// Managed nodes.
    pub fleet: Fleet,
    /// How validators behave in consensus.
    pub conduct: Conduct,
    /// Settings.
    pub rules: Rules,
    /// What the features ask for.
    pub(crate) feature_requests: FeatureRequests,
    pub(crate) disruption: Disruption,
    pub(crate) certificates: Certificates,
    pub(crate) archives: Archives,
    pub(crate) refused_validators: RefusedValidators,
    pub(crate) progress: ChainProgress,
    pub(crate) endorsements: Endorsements,
    /// The validators that the owners in the genesis template name, in their order.
    pub(crate) founders: Vec<PublicKey>,
    /// Generation of this registry's authority.
    pub(crate) generation: u64,
    /// The recovery under way.
    pub(crate) recovering: Option<Recovering>,
    pub(crate) provenance: StoreProvenance,
    /// Until when this start holds the lease, where one is needed.
    pub(crate) leased_until: Now,
}

impl KernelState {
    /// Returns the state of a process that starts on this store at this wall-clock time.
    pub(crate) fn restored(
        stored: Stored,
        rules: &Rules,
        wall_ms: u64,
    ) -> Result<Self, GenesisError> {
        Ok(Self {
            membership: Membership::restored(&stored, rules)?,
            conduct: Conduct::restored(&stored, wall_ms),
            fleet: Fleet::restored(&stored, rules),
            nodes: Nodes::restored(stored.nodes.into_values()),
            tokens: Tokens::restored(stored.join_token, stored.tokens),
            progress: ChainProgress::new(stored.genesis.is_some()),
            certificates: Certificates::restored(stored.certified, stored.epoch_ends),
            archives: Archives::new(rules.backups.is_continuous && stored.genesis.is_some()),
            refused_validators: RefusedValidators::default(),
            endorsements: stored.endorsements,
            founders: Vec::new(),
            generation: 0,
            rules: rules.clone(),
            feature_requests: FeatureRequests::default(),
            disruption: Disruption::default(),
            recovering: None,
            provenance: stored.ledger.provenance,
            leased_until: Now::ZERO,
        })
    }

    /// Returns the certificate of the highest block that is known to be final.
    pub fn certified(&self) -> Option<&CommitCertificate> {
        self.certificates.highest(self.membership.chain()?)
    }

    /// Returns the space that the settings allow for a node's data, if the registry runs the node.
    pub(crate) fn disk_limit(&self, record: &NodeRecord) -> Option<u64> {
        self.fleet.managed_of(record)?;
        self.rules.node_disk
    }

    /// Returns the highest height that more living validators report to have reached than may lie. Where
    /// fewer validators report anything, returns the lowest height that they report, and without any report the origin.
    pub fn head(&self, now: Now) -> Height {
        let Some(chain) = self.membership.chain() else {
            return Height::default();
        };
        let set = &chain.validators;
        let members = set.members().iter();
        let beats =
            members.filter_map(|member| self.nodes.by_key(&member.public_key)?.live.beat.as_ref());
        let in_time = |at: &Now| now.saturating_sub(*at) < self.rules.timings.unhealthy_after;
        let heights = beats.filter(|(at, _)| in_time(at));
        let mut heights: Vec<Height> = heights.map(|(_, beat)| beat.height).collect();
        heights.sort_unstable();
        let liars = set.rule().byzantine_faults(set.len());
        let believed = heights.iter().rev().nth(liars).or(heights.first());
        believed
            .copied()
            .unwrap_or(chain.document.origin().height())
    }

    /// Returns for each key the newest time at which a living, trusted node reported that it reaches this key.
    pub(crate) fn reached(&self, now: Now) -> BTreeMap<PublicKey, Now> {
        let mut reached = BTreeMap::new();
        for node in self.nodes.all().values() {
            let Some((at, beat)) = &node.live.beat else {
                continue;
            };
            if now.saturating_sub(*at) >= self.rules.timings.unhealthy_after
                || !self.is_trusted(&node.record)
            {
                continue;
            }
            let others = beat
                .reachable
                .iter()
                .filter(|k| **k != node.record.public_key);
            for key in others {
                let newest = reached.entry(*key).or_insert(*at);
                *newest = (*newest).max(*at);
            }
        }
        reached
    }

    /// Whether this start holds the lease, or needs none.
    ///
    /// The lease only keeps two registries from competing. It is no fence, since a process may pause between this check and a
    /// signature: nodes also refuse directives of a start older than the one that they have met.
    pub fn holds_lease(&self, now: Now) -> bool {
        self.lapsed(now).is_none()
    }

    /// Returns a reason when the lease is needed and not held.
    pub(crate) fn lapsed(&self, now: Now) -> Option<Fence> {
        let is_held = !self.rules.takes_lease || now < self.leased_until || mutant!(LeaseIgnored);
        (!is_held).then_some(Fence::NoLease)
    }

    /// Returns the parameters of the chain: by its records, or, where the store lacks older ones, as more validators report them
    /// than may lie.
    pub(crate) fn params(&self, chain: &TrackedChain) -> ParamsSchedule {
        if chain.has_all_records {
            return chain.params;
        }
        let set = &chain.validators;
        let reported = set.members().iter().filter_map(|member| {
            let (_, beat) = self.nodes.by_key(&member.public_key)?.live.beat.as_ref()?;
            beat.params.as_deref().filter(|_| beat.epoch == set.epoch())
        });
        let liars = set.rule().byzantine_faults(set.len());
        let is_true =
            |one: &&ParamsSchedule| reported.clone().filter(|other| other == one).count() > liars;
        reported
            .clone()
            .find(is_true)
            .map_or(chain.params, |params| *params)
    }

    /// Returns the version of parameter records that a node must know to follow the chain, once every signed record is in force.
    pub(crate) fn params_version(&self, chain: &TrackedChain) -> u32 {
        let params = self.params(chain);
        let reported = (params != chain.params)
            .then(|| params.in_force.version().max(params.newest().version()));
        let waiting = chain.waiting_params().map(|(_, change)| change.version());
        chain.params_version.max(reported.max(waiting).unwrap_or(0))
    }

    /// Whether the release of a node has a version of the protocol in common with that of each validator, and knows the
    /// forks and parameter records of the chain.
    pub(crate) fn speaks_with_validators(&self, record: &NodeRecord) -> bool {
        let chain = self.membership.chain().into_iter();
        let members = chain.flat_map(|chain| chain.validators.members());
        let mut nodes = members.filter_map(|member| self.nodes.by_key(&member.public_key));
        let versions = &record.versions;
        let knows_rules = |chain: &TrackedChain| {
            chain.newest_fork() <= versions.fork
                && self.params_version(chain) <= versions.params
                && chain
                    .ownerships()
                    .all(|owned| versions.supports_ownership(owned))
        };
        self.membership.chain().is_none_or(knows_rules)
            && nodes.all(|node| node.record.versions.shares_protocol_with(versions))
    }

    /// Whether the node that an instance runs votes in the epoch in force, or will by a record that is signed.
    pub(crate) fn is_member(&self, label: &NodeId) -> bool {
        // A duplicate on another machine has a key of its own, and may have registered later.
        let mut records = self.nodes.all().values().map(|node| &node.record);
        records.any(|record| {
            record.instance.as_ref() == Some(label)
                && record.superseded_by.is_none()
                && self.membership.has_or_gets_seat(&record.public_key)
        }) || self.is_unregistered_validator(label)
    }

    /// Whether a record gives a seat to the node of this label, which has not registered with this store: the
    /// store is an older copy, or the chain was adopted.
    pub(crate) fn is_unregistered_validator(&self, label: &NodeId) -> bool {
        self.membership.chain().is_some_and(|chain| {
            let mut members = chain.validators.members().iter().chain(chain.called());
            members.any(|m| m.node_id == *label && !self.nodes.labels().contains_key(&m.public_key))
        })
    }

    /// Whether a node has a seat, or may get one. Anybody with the join token can run the others, so their reports decide nothing.
    pub fn is_trusted(&self, record: &NodeRecord) -> bool {
        self.membership.has_or_gets_seat(&record.public_key) || self.may_validate(record)
    }

    /// Whether a node may be given a seat among the validators.
    pub fn may_validate(&self, record: &NodeRecord) -> bool {
        if mutant!(StrangerSeated) {
            return true;
        }
        let key = &record.public_key;
        if self.conduct.equivocations().contains_key(key) {
            return false;
        }
        let is_managed = |instance: &NodeId| self.fleet.managed().contains_key(instance);
        match record.standing {
            Standing::Revoked => false,
            Standing::Approved => true,
            Standing::Undecided => {
                record.instance.as_ref().is_some_and(is_managed)
                    || self.rules.approved_keys.contains(key)
                    || self.is_endorsed(&record.as_member())
                    // With owners, a former seat is no right: its owner may have left, or revoked the node.
                    || match self.membership.ownership() {
                        Some(_) => self.membership.has_or_gets_seat(key),
                        None => self.membership.has_named(key),
                    }
            }
        }
    }

    /// Whether an owner vouches for a node: by an endorsement, or before the genesis by naming it in the template.
    pub(crate) fn is_endorsed(&self, node: &Member) -> bool {
        match self.membership.chain() {
            None => self.founders.contains(&node.public_key),
            Some(chain) => chain
                .ownerships()
                .any(|owners| self.endorsements.endorser(owners, node).is_some()),
        }
    }

    /// Returns the number of validators in a genesis that is formed here.
    pub(crate) fn genesis_size(&self) -> usize {
        match self.founders.len() {
            0 => self.rules.genesis_nodes,
            named => named,
        }
    }

    /// Returns the highest number that was ever in use.
    pub fn max_number(&self) -> u64 {
        let nodes = self.nodes.all().values().map(|node| node.record.number);
        let managed = self
            .fleet
            .managed()
            .values()
            .map(|managed| managed.record.number);
        let present = nodes.chain(managed).max().unwrap_or(0);
        match mutant!(NumberReused) {
            true => present,
            false => present.max(self.fleet.highest_number()),
        }
    }

    /// Returns what is known of a node's process. Nobody reports the exit of a hand-started one, but after a drain it is intended.
    fn runtime_fact(&self, record: &NodeRecord) -> RuntimeFact {
        match self.fleet.managed_of(record) {
            Some(managed) => managed.fact(),
            None if record.leaving.is_some()
                && !self.membership.has_or_gets_seat(&record.public_key) =>
            {
                RuntimeFact::Stopped(Reason::Stopped { how: Stop::Drained })
            }
            None => RuntimeFact::Unmanaged,
        }
    }

    /// Whether a node without the right to a seat was removed, or has lost the endorsement that admitted it.
    pub(crate) fn has_lost_admission(&self, record: &NodeRecord) -> bool {
        let is_orphan = record.needs_endorsement
            && !self.is_endorsed(&record.as_member())
            && !self.membership.has_named(&record.public_key);
        (is_orphan || record.leaving == Some(Leaving::Delete)) && !self.is_trusted(record)
    }

    /// Whether nobody expects a silent node back: it has no seat, and was removed, revoked, or followed by an approved key.
    fn has_departed(&self, record: &NodeRecord) -> bool {
        let is_removed = record.leaving == Some(Leaving::Delete);
        !self.membership.has_or_gets_seat(&record.public_key)
            && match self.fleet.managed_of(record) {
                // The registry's own nodes are forgotten when their removal is complete.
                Some(managed) => is_removed && managed.record.origin == InstanceOrigin::Given,
                None => {
                    is_removed
                        || self.has_lost_admission(record)
                        || record.standing == Standing::Revoked
                        || self
                            .nodes
                            .namesakes(record)
                            .any(|later| self.is_trusted(later))
                }
            }
    }

    /// Whether a node has reported a full disk, or another one has for the same disk.
    pub(crate) fn has_full_disk(&self, node: &Node) -> bool {
        let disk = |node: &Node| Some((node.live.disk_id?, self.failure_domain(&node.record)));
        let mut full = self
            .nodes
            .all()
            .values()
            .filter(|other| other.full_disk().is_some() && self.is_trusted(&other.record));
        node.full_disk().is_some()
            || full.any(|other| {
                disk(other).is_some()
                    && disk(other) == disk(node)
                    && other.live.heard >= node.live.heard
            })
    }

    /// Whether a node would be of use after a restart of its machine: nobody has removed or succeeded it, and it is fit to vote.
    pub(crate) fn is_expected_back(&self, node: &Node) -> bool {
        let record = &node.record;
        let beat = node.live.beat.as_ref();
        let managed = self.fleet.managed_of(record);
        record.leaving.is_none()
            && record.superseded_by.is_none()
            && record.standing != Standing::Revoked
            && managed.is_none_or(|managed| managed.record.removing.is_none())
            && beat.is_none_or(|(_, beat)| beat.unfit.is_none() && !beat.data_lost)
            && !self
                .conduct
                .equivocations()
                .contains_key(&record.public_key)
            && !self
                .nodes
                .namesakes(record)
                .any(|later| self.is_trusted(later))
    }

    /// Whether the cordon of its zone excuses a node's absence.
    pub(crate) fn is_cordoned(&self, label: &NodeId) -> bool {
        self.feature_requests
            .cordon
            .as_ref()
            .is_some_and(|one| one.nodes.contains(label))
            && self
                .nodes
                .all()
                .get(label)
                .is_some_and(|node| self.is_expected_back(node))
    }

    /// Whether a planned restart excuses a node's absence.
    pub(crate) fn is_excused(&self, record: &NodeRecord, now: Now) -> bool {
        let until = self
            .fleet
            .managed_of(record)
            .and_then(|managed| self.feature_requests.excused_until(&managed.record.label));
        until.is_some_and(|until| now < until)
    }

    /// Returns the verdict on every node and every managed instance that has not registered, by label. Departed nodes have none, and
    /// so appear in no status, metric or alert.
    pub fn verdicts(&self, now: Now) -> Verdicts {
        let reached = self.reached(now);
        let judge = |facts: &LivenessEvidence| {
            liveness::judge(
                facts,
                now,
                self.rules.timings.unhealthy_after,
                self.rules.timings.peer_word,
            )
        };
        let mut verdicts = BTreeMap::new();
        for (label, node) in self.nodes.all() {
            let facts = LivenessEvidence {
                superseded: node.record.superseded_by.clone(),
                runtime: self.runtime_fact(&node.record),
                heard: node.live.heard,
                beat: node.live.beat.is_some(),
                hung: node.is_hung(),
                syncing: node
                    .live
                    .beat
                    .as_ref()
                    .is_some_and(|(_, beat)| beat.syncing),
                reached: reached.get(&node.record.public_key).copied(),
            };
            let verdict = judge(&facts);
            let is_silent = matches!(verdict.state, NodeState::Failed | NodeState::Stopped)
                || verdict.reason == Some(Reason::NotHeardYet);
            if !is_silent || !self.has_departed(&node.record) {
                verdicts.insert(label.clone(), verdict);
            }
        }
        for (label, managed) in self.fleet.managed() {
            if self.nodes.node_run_by(label).is_none() && !self.nodes.all().contains_key(label) {
                let facts = LivenessEvidence {
                    superseded: None,
                    runtime: managed.fact(),
                    heard: None,
                    beat: false,
                    syncing: false,
                    hung: false,
                    reached: None,
                };
                verdicts.insert(label.clone(), judge(&facts));
            }
        }
        verdicts
    }

    /// Returns the role of a node.
    pub fn role(&self, record: &NodeRecord) -> Role {
        match self.membership.chain() {
            _ if record.observer => Role::Observer,
            Some(chain) if !chain.validators.contains(&record.public_key) => {
                let level = |node: &Node| node.live.caught_up_since.is_some();
                let is_idle = self.fleet.surplus().contains_key(&record.label)
                    || self.feature_requests.spares.contains(&record.label)
                    || (self.is_cordoned(&record.label) && self.may_validate(record))
                    || self.is_endorsed(&record.as_member());
                if is_idle && self.nodes.all().get(&record.label).is_some_and(level) {
                    Role::Standby
                } else {
                    Role::Learner
                }
            }
            _ => Role::Validator,
        }
    }

    /// Returns what a node fails together with: its zone, or else, where all nodes are started by hand, its host.
    pub(crate) fn failure_domain(&self, record: &NodeRecord) -> Option<Zone> {
        let zone = self.zone_of(record).cloned();
        if zone.is_some() || self.fleet.runs_nodes() || record.instance.is_some() {
            return zone;
        }
        let is_loopback = |host: &str| {
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        let host = record.hosts().find(|host| !is_loopback(host))?;
        host.replace(':', "-").parse().ok()
    }

    /// Returns the zone of a node: what its runtime says, or else what it says itself.
    pub fn zone_of<'a>(&'a self, record: &'a NodeRecord) -> Option<&'a Zone> {
        let managed = self.fleet.managed_of(record);
        managed.and_then(Managed::zone).or(record.zone.as_ref())
    }
}
