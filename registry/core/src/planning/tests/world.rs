//! A small world around the planner: nodes, a runtime, a chain that finalises records while its quorum
//! votes; and the rules, judged on every plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
    time::Duration,
};

use axolotl_common::{Epoch, KeyPair, Member, NodeId, PublicKey, VolumeId, Zone};

use super::*;
use crate::{
    Now,
    features::scaling::{observers::ObserverFleet, spares::SpareLimits},
    kernel::planner::{
        desired::{DesiredCluster, DesiredNodeState},
        observed::{
            Candidate, CandidateStage, ObservedCluster, ObservedInstance, PendingEpochChange, Seat,
            ValidatorCondition,
        },
        permits::Inhibitor,
        placement, surplus_candidates,
    },
    planning::{PlanInput, decide},
    types::{
        instance::InstanceOrigin,
        plan::{Plan, PlanAction},
        reason::{DeliberateStop, RemovalReason},
        rules::ClusterRules,
    },
};

pub(crate) const STEP: Duration = Duration::from_millis(250);
/// From its start until a node has caught up.
pub(crate) const JOIN: Duration = Duration::from_millis(1_000);

pub(crate) fn rules(max: usize) -> ClusterRules {
    ClusterRules {
        max_validators: max,
        ..ClusterRules::for_validators(4)
    }
}

pub(crate) fn member(number: u64) -> Member {
    static MEMBERS: LazyLock<Vec<Member>> = LazyLock::new(|| (0..256).map(make_member).collect());
    let known = usize::try_from(number)
        .ok()
        .and_then(|place| MEMBERS.get(place));
    known.cloned().unwrap_or_else(|| make_member(number))
}

pub(crate) fn make_member(number: u64) -> Member {
    let mut seed = [0; 32];
    seed[..8].copy_from_slice(&number.to_le_bytes());
    Member {
        node_id: NodeId::numbered(number),
        public_key: KeyPair::from_seed(&seed).public(),
        volume_id: VolumeId([number as u8; 16]),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Life {
    Running {
        since: Now,
    },
    Crashed {
        at: Now,
    },
    Stopped {
        at: Now,
    },
    /// Runs, and says nothing.
    Silent {
        at: Now,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) life: Life,
    pub(crate) origin: InstanceOrigin,
    pub(crate) crashes: usize,
    pub(crate) surplus: Option<Now>,
    pub(crate) zone: Option<Zone>,
    /// What keeps the node from a seat although it runs.
    pub(crate) obstacle: Option<NodeStateReason>,
}

pub(crate) struct World {
    pub(crate) now: Now,
    pub(crate) rules: ClusterRules,
    pub(crate) target: usize,
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) set: Vec<u64>,
    pub(crate) pending: Option<Vec<u64>>,
    pub(crate) highest: u64,
    pub(crate) last_stop: Option<Now>,
    /// The runtime starts nothing.
    pub(crate) broken: bool,
    /// Nothing reaches the registry.
    pub(crate) deaf: bool,
    pub(crate) spawned: usize,
    pub(crate) failures: usize,
    pub(crate) raised: usize,
    /// A zone that has no power.
    pub(crate) dark: Option<Zone>,
    /// The obstacle that every new node has.
    pub(crate) obstacle_of_new_nodes: Option<NodeStateReason>,
    /// The nodes that have had a seat.
    pub(crate) seated: BTreeSet<u64>,
}

impl World {
    pub(crate) fn new(n: u64, max: usize, given: bool) -> Self {
        let origin = if given {
            InstanceOrigin::External
        } else {
            InstanceOrigin::Registry
        };
        let node = |number| {
            let life = Life::Running { since: Now::ZERO };
            let node = Node {
                life,
                origin,
                crashes: 0,
                surplus: None,
                zone: None,
                obstacle: None,
            };
            (number, node)
        };
        Self {
            now: Now::from_secs(60),
            rules: rules(max),
            target: n as usize,
            nodes: (1..=n).map(node).collect(),
            set: (1..=n).collect(),
            pending: None,
            highest: n,
            last_stop: None,
            broken: false,
            deaf: false,
            spawned: 0,
            failures: 0,
            raised: 0,
            dark: None,
            obstacle_of_new_nodes: None,
            seated: (1..=n).collect(),
        }
    }

    /// The same, its nodes spread over zones by their numbers.
    pub(crate) fn in_zones(n: u64, max: usize, zones: &[Zone]) -> Self {
        let mut world = Self::new(n, max, false);
        world.rules.available_zones = zones.iter().cloned().collect();
        for (node, zone) in world.nodes.values_mut().zip(zones.iter().cycle()) {
            node.zone = Some(zone.clone());
        }
        world
    }

    /// All nodes of a zone fall silent, and none can be started there.
    pub(crate) fn lose(&mut self, zone: &Zone) {
        let at = self.now;
        let there = |node: &&mut Node| node.zone.as_ref() == Some(zone);
        for node in self.nodes.values_mut().filter(there) {
            node.life = Life::Silent { at };
        }
        self.dark = Some(zone.clone());
    }

    /// Returns the zone in which the runtime starts the next node.
    fn place(&self) -> Option<Zone> {
        let observed = self.observe();
        let coming = observed.observed_cluster.candidates.iter();
        let coming: Vec<Option<Zone>> = coming.map(|one| one.zone.clone()).collect();
        let order = placement::zones_by_preference(
            &observed.observed_cluster,
            self.target,
            &coming,
            &self.rules.available_zones,
        );
        order
            .into_iter()
            .find(|zone| self.dark.as_ref() != Some(zone))
    }

    pub(crate) fn quorum(&self) -> usize {
        QuorumRule::Byzantine.quorum(self.set.len())
    }

    pub(crate) fn speaks(&self, number: u64) -> bool {
        let node = self.nodes.get(&number);
        node.is_some_and(|node| matches!(node.life, Life::Running { .. }))
    }

    pub(crate) fn votes(&self, number: u64) -> bool {
        self.nodes.get(&number).is_some_and(|node| {
            matches!(node.life, Life::Running { since } if self.now.saturating_sub(since) >= JOIN
                || since == Now::ZERO)
        })
    }

    pub(crate) fn condition(&self, number: u64) -> ValidatorCondition {
        let failed = |why, since| ValidatorCondition::Failed {
            why,
            since,
            is_voting: false,
        };
        let Some(node) = self.nodes.get(&number) else {
            return failed(
                NodeStateReason::Stopped {
                    how: DeliberateStop::Removed,
                },
                Now::ZERO,
            );
        };
        match node.life {
            _ if node.crashes >= 3 => ValidatorCondition::Failed {
                why: NodeStateReason::CrashLoop,
                since: Now::ZERO,
                is_voting: self.votes(number),
            },
            Life::Running { .. } if self.votes(number) => ValidatorCondition::Live,
            Life::Running { .. } | Life::Crashed { .. } => ValidatorCondition::Waiting {
                why: NodeStateReason::NotVotingYet,
                reevaluate_at: None,
            },
            Life::Stopped { at } => failed(
                NodeStateReason::Stopped {
                    how: DeliberateStop::ByHand,
                },
                at,
            ),
            Life::Silent { at }
                if self.now.saturating_sub(at) >= self.rules.timings.unhealthy_after_silence =>
            {
                failed(NodeStateReason::HeartbeatOverdue, Now::ZERO)
            }
            Life::Silent { .. } => ValidatorCondition::Live,
        }
    }

    pub(crate) fn in_a_set(&self, number: u64) -> bool {
        let pending = self.pending.iter().flatten();
        self.set.iter().chain(pending).any(|seat| *seat == number)
    }

    pub(crate) fn desired(&self) -> DesiredCluster {
        let wish = |node: &Node| match node.life {
            Life::Stopped { .. } => DesiredNodeState::Stopped(DeliberateStop::ByHand),
            _ => DesiredNodeState::Run,
        };
        let nodes = self.nodes.iter();
        DesiredCluster {
            validator_count: self.target,
            is_shut_down: false,
            nodes: nodes
                .map(|(number, node)| (NodeId::numbered(*number), wish(node)))
                .collect(),
        }
    }

    /// What is planned about the world as it is.
    pub(crate) fn plan(&self) -> Plan {
        decide(&self.desired(), &self.observe(), self.now)
    }

    pub(crate) fn observe(&self) -> PlanInput {
        let runs = |node: &Node| matches!(node.life, Life::Running { .. } | Life::Silent { .. });
        let zone = |number: &u64| self.nodes.get(number).and_then(|node| node.zone.clone());
        let seats = self.set.iter().map(|number| Seat {
            zone: zone(number),
            member: member(*number),
            node_number: *number,
            condition: self.condition(*number),
            is_leader: self.set.first() == Some(number),
            last_seen_at: (!self.deaf && self.speaks(*number)).then_some(self.now),
            was_recently_heard_from: !self.deaf && self.speaks(*number),
            is_catching_up: false,
            vote_silence: None,
            is_instance_running: Some(self.nodes.get(number).is_some_and(runs)),
            instance_label: Some(NodeId::numbered(*number)),
        });
        let seats: Vec<Seat> = seats.collect();
        let mut candidates: Vec<Candidate> = self
            .nodes
            .iter()
            .filter(|(number, node)| {
                !self.set.contains(number)
                    && !matches!(node.life, Life::Stopped { .. } | Life::Silent { .. })
            })
            .map(|(number, node)| Candidate {
                zone: node.zone.clone(),
                label: NodeId::numbered(*number),
                node_number: *number,
                member: Some(member(*number)),
                readiness_stage: match &node.obstacle {
                    Some(obstacle) => CandidateStage::NotReady(obstacle.clone()),
                    None if self.votes(*number) => CandidateStage::Ready,
                    None => CandidateStage::NotReady(NodeStateReason::Syncing),
                },
                was_validator: self.seated.contains(number),
                instance_label_and_origin: Some((NodeId::numbered(*number), node.origin)),
                not_needed_since: node.surplus,
            })
            .collect();
        let rule = QuorumRule::Byzantine;
        placement::sort_candidates(&mut candidates, &seats, rule, self.target);
        let places = self.nodes.iter().map(|(number, node)| ObservedInstance {
            hung_since: None,
            label: NodeId::numbered(*number),
            node_number: *number,
            created_by: node.origin,
            is_running: runs(node),
            is_leader: false,
            has_or_gets_seat: self.in_a_set(*number),
            is_missing_from_runtime: false,
            has_node_data: true,
            removal_reason: (!self.in_a_set(*number) && matches!(node.life, Life::Silent { .. }))
                .then_some(RemovalReason::Silent)
                .filter(|_| node.origin == InstanceOrigin::Registry),
            is_crash_looping: node.crashes >= 3,
            start_backoff_until: None,
        });
        let kernel = ObservedCluster {
            owners: None,
            unapproved_nodes: Vec::new(),
            rules: self.rules.clone(),
            runtime_starts_nodes: true,
            inhibitors: Vec::from_iter(self.last_stop.map(|at| Inhibitor::GracePeriod {
                until: at + STOP_GRACE,
            })),
            genesis_formation: None,
            quorum_rule: rule,
            seats,
            pending_epoch_change: self.pending.as_ref().map(|_| PendingEpochChange {
                epoch: Epoch(1),
                members: Vec::new(),
                may_be_superseded_at: Now::MAX,
            }),
            governance_proposal_follow_up: None,
            zone_cordon: None,
            restarting_instance: None,
            archive_nodes: BTreeSet::new(),
            recovery: None,
            candidates,
            instances: places.collect(),
            operator_removed_nodes: Vec::new(),
            removed_nodes_serving_history: Vec::new(),
            living_non_observer_count: self
                .nodes
                .values()
                .filter(|node| !matches!(node.life, Life::Stopped { .. }))
                .count(),
            undelivered_votes_swap_deferral: None,
        };
        PlanInput {
            observed_cluster: kernel,
            removed_nodes_with_data: Vec::new(),
            observers: ObserverFleet::default(),
            spare_limits: SpareLimits::default(),
            upgrade_rollout: None,
        }
    }

    /// One pass of the registry, and what the rules say about it.
    pub(crate) fn pass(&mut self) -> Result<(), TestCaseError> {
        let unneeded = surplus_candidates(&self.desired(), &self.observe().observed_cluster);
        let now = self.now;
        for (number, node) in &mut self.nodes {
            if unneeded.contains(&NodeId::numbered(*number)) {
                node.surplus.get_or_insert(now);
            } else {
                node.surplus = None;
            }
        }
        let observed = self.observe();
        let planned = self.plan();
        self.judge(&observed, &planned)?;
        for action in planned.actions {
            self.act(action)?;
        }
        Ok(())
    }

    pub(crate) fn judge(&self, observed: &PlanInput, planned: &Plan) -> Result<(), TestCaseError> {
        let spawns = planned
            .actions
            .iter()
            .filter(|a| matches!(a, PlanAction::Spawn { .. }))
            .count();
        let failed = observed
            .observed_cluster
            .seats
            .iter()
            .filter(|seat| matches!(seat.condition, ValidatorCondition::Failed { .. }))
            .count();
        let deaf = self.deaf && observed.observed_cluster.is_registry_isolated(self.now);
        prop_assert!(
            !deaf || planned.actions.is_empty(),
            "cut off, and does {planned:?}"
        );
        let candidates = &observed.observed_cluster.candidates;
        let has_obstacle =
            |candidate: &&Candidate| self.nodes[&candidate.node_number].obstacle.is_some();
        let obstructed = candidates.iter().filter(has_obstacle).count();
        self.judge_waiting(&observed.observed_cluster, planned, obstructed)?;

        if spawns > 0 {
            let spares = if failed == 0 {
                self.rules.spare_node_count
            } else {
                0
            };
            let needed = failed.max(self.target.saturating_sub(self.set.len())) + spares;
            prop_assert!(
                candidates.len() - obstructed + spawns <= needed,
                "{spawns} more beside {:?} for {failed} failures",
                observed.observed_cluster.candidates
            );
            prop_assert!(
                observed.observed_cluster.living_non_observer_count + spawns
                    <= self.rules.max_validators + self.rules.spare_node_count + 1,
                "above MAX_NODES"
            );
        }
        let proposals = planned.actions.iter().filter_map(|action| match action {
            PlanAction::Propose { members, .. } => Some(members),
            _ => None,
        });
        for members in proposals {
            prop_assert!(self.pending.is_none(), "a second change in flight");
            prop_assert!(
                observed.observed_cluster.recently_voting_count() >= self.quorum(),
                "nobody can finalise it"
            );
            let lives = |key: &PublicKey| {
                let seats = &mut observed.observed_cluster.seats.iter();
                let seat = seats.find(|seat| seat.member.public_key == *key);
                seat.is_none_or(|seat| seat.condition.is_voting())
            };
            let living = members
                .iter()
                .filter(|member| lives(&member.public_key))
                .count();
            let quorum = QuorumRule::Byzantine.quorum(members.len());
            prop_assert!(
                living >= quorum,
                "{living} living of {} members",
                members.len()
            );
            prop_assert!(members.len() <= self.rules.max_validators);
            prop_assert!(
                failed == 0 || members.len() <= self.set.len(),
                "raised while {failed} are failed"
            );
            let leader = member(*self.set.first().expect("a set is never empty")).public_key;
            let followers = self.set.len() > 1;
            let leader_stays = members.iter().any(|member| member.public_key == leader);
            prop_assert!(
                leader_stays || members.len() == self.set.len() || !followers || failed > 0,
                "the leader went before a follower"
            );
        }
        Ok(())
    }

    /// Checks that no seat waits for a candidate with an obstacle, while a node could be added.
    fn judge_waiting(
        &self,
        observed: &ObservedCluster,
        planned: &Plan,
        obstructed: usize,
    ) -> Result<(), TestCaseError> {
        let waits_for_obstructed = obstructed == observed.candidates.len()
            && planned
                .wait_reasons
                .iter()
                .any(|reason| matches!(reason, PlanWaitReason::Candidate { .. }));
        let spawns = planned
            .actions
            .iter()
            .any(|action| matches!(action, PlanAction::Spawn { .. }));

        let is_held_back = planned.wait_reasons.iter().any(|reason| {
            matches!(
                reason,
                PlanWaitReason::NodeLimit { .. } | PlanWaitReason::Confirmation { .. }
            )
        });
        let never_seated = observed.candidates.iter().filter(|one| !one.was_validator);
        let has_tried_again = never_seated.count() > 1;

        prop_assert!(
            !waits_for_obstructed || spawns || is_held_back || has_tried_again,
            "waits for {:?}",
            observed.candidates
        );
        Ok(())
    }

    pub(crate) fn act(&mut self, action: PlanAction) -> Result<(), TestCaseError> {
        let now = self.now;
        match action {
            PlanAction::Start(label) => {
                let broken = self.broken;
                if let Some(node) = label.number().and_then(|n| self.nodes.get_mut(&n))
                    && !broken
                {
                    node.life = Life::Running { since: now };
                }
            }
            PlanAction::Spawn { .. } => {
                let zone = self.place();
                self.highest += 1;
                self.spawned += 1;
                self.nodes.insert(
                    self.highest,
                    Node {
                        life: Life::Crashed { at: now },
                        origin: InstanceOrigin::Registry,
                        crashes: 0,
                        surplus: None,
                        zone,
                        obstacle: self.obstacle_of_new_nodes.clone(),
                    },
                );
            }
            PlanAction::Stop(label) | PlanAction::Remove { label, .. } => {
                let number = label.number().unwrap_or_default();
                prop_assert!(!self.in_a_set(number), "{label} votes and is removed");
                let origin = self.nodes.get(&number).map(|node| node.origin);
                prop_assert_eq!(
                    origin,
                    Some(InstanceOrigin::Registry),
                    "{} is somebody else's",
                    label
                );
                self.nodes.remove(&number);
            }
            PlanAction::Propose { members, .. } => {
                let numbers = members.iter().filter_map(|member| member.node_id.number());
                self.pending = Some(numbers.collect());
            }
            PlanAction::Dismiss(_)
            | PlanAction::Probe
            | PlanAction::DestroyKey(_)
            | PlanAction::Erase(_)
            | PlanAction::Upgrade(_) => {}
        }
        Ok(())
    }

    /// Time goes by: the chain finalises what is pending if its quorum votes.
    pub(crate) fn elapse(&mut self) {
        self.now += STEP;
        let voting = self
            .set
            .iter()
            .filter(|number| self.votes(**number))
            .count();
        if voting >= self.quorum()
            && let Some(next) = self.pending.take()
        {
            self.raised += usize::from(next.len() > self.set.len());
            self.seated.extend(&next);
            self.set = next;
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.set.len() == self.target
            && self.pending.is_none()
            && self
                .set
                .iter()
                .all(|number| matches!(self.condition(*number), ValidatorCondition::Live))
    }
}
