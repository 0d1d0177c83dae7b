//! Whether a zone may be reserved, whether it can be switched off now, and whether it is back.
//!
//! The last two checks rely only on heartbeats and probes that are newer than the operator's
//! request: a machine that has just been switched off looks healthy for some seconds.

use std::time::Duration;

use axolotl_common::{
    NodeId, Zone,
    registry_api::{Heartbeat, NodeState, Notice},
};

use super::{
    evacuation::{movable_seat_count, next_move},
    types::{MaintenanceRefusal, MaintenanceWait, Reservation},
};
use crate::{
    Now,
    cluster::Cluster,
    features::{
        health::{
            deployment::zone_at,
            readiness::{HealingDependencies, Outage},
        },
        scaling::{spare_reports, spares},
        upgrades::rollout,
    },
    kernel::{
        nodes::{Node, liveness::LivenessVerdicts},
        observe::{candidates, cordon::excused_nodes, snapshot},
        planner::{
            cordon::shortfall,
            observed::{CandidateStage, Seat},
            permits::{AutomaticOperation, Inhibitor},
        },
        state::KernelState,
    },
    mutant,
    types::replicas::{ControlPlane, EtcdMember, EtcdMemberHealth},
};

/// Votes that are missing for less time may merely come from a distant validator.
const VOTE_OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// Everything that the checks read, at one moment.
pub(crate) struct ZoneCheck<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) healing_dependencies: HealingDependencies<'a>,
    pub(crate) control_plane: &'a ControlPlane,
    pub(crate) liveness_verdicts: LivenessVerdicts,
    pub(crate) now: Now,
}

fn blocked(why: impl Into<Notice>) -> MaintenanceRefusal {
    let why = Box::new(why.into());
    MaintenanceRefusal::MaintenanceBlocked { why }
}

/// Returns the voting members of etcd that may be in a zone: the members on its hosts or, if there
/// are none, all members whose zone is unknown.
pub(crate) fn store_members<'a>(
    state: &KernelState,
    control: &'a ControlPlane,
    zone: &Zone,
) -> Vec<&'a EtcdMember> {
    let voters_in = |wanted_zone: Option<&Zone>| -> Vec<&'a EtcdMember> {
        let voters = control.etcd_members.iter().filter(|member| member.is_voter);
        voters
            .filter(|member| zone_at(state, &member.peer_url).as_ref() == wanted_zone)
            .collect()
    };
    let inside = voters_in(Some(zone));
    if inside.is_empty() {
        voters_in(None)
    } else {
        inside
    }
}

impl ZoneCheck<'_> {
    /// Returns how many seats must leave a zone that is reserved for `duration_s`, or why the zone
    /// cannot be reserved.
    pub(crate) fn admit(&self, zone: &Zone, duration_s: u64) -> Result<usize, MaintenanceRefusal> {
        let cluster = self.cluster;
        if let Some(other) = cluster
            .maintenance
            .in_force()
            .filter(|reservation| reservation.zone != *zone)
        {
            let zone = other.zone.clone();
            return Err(MaintenanceRefusal::ZoneReserved { zone });
        }

        let is_known = cluster.maintenance.in_force().is_some()
            || cluster.kernel.rules.available_zones.contains(zone)
            || cluster
                .kernel
                .nodes
                .all()
                .values()
                .any(|node| self.is_in(node, zone));
        if !is_known {
            return Err(MaintenanceRefusal::UnknownZone { zone: zone.clone() });
        }

        // Each move waits for the change delay, and all must finish before the reservation expires.
        let moves = self.check(zone)?;
        let delay_s = self.change_delay_s() * moves as u64;
        if delay_s >= duration_s {
            return Err(blocked(&MaintenanceWait::ChangeDelay { delay_s }));
        }
        Ok(moves)
    }

    /// Returns the nodes of a zone that are alive.
    pub(crate) fn living(&self, zone: &Zone) -> Vec<NodeId> {
        let living = self.cluster.kernel.nodes.all().values().filter(|node| {
            self.is_in(node, zone)
                && !matches!(
                    self.health(node),
                    Some(NodeState::Failed | NodeState::Stopped)
                )
        });
        living.map(|node| node.record.label.clone()).collect()
    }

    /// Returns why the reserved zone must not be switched off yet.
    pub(crate) fn departure_blocker(&self, reservation: &Reservation) -> Option<Notice> {
        let zone = &reservation.zone;
        let moves = match self.check(zone) {
            Ok(_) if mutant!(ZoneLeavesEarly) => return None,
            Ok(moves) => moves,
            Err(refusal) => return Some(Notice::from(&refusal)),
        };

        let are_seats_moving =
            moves > 0 || next_move(&self.healing_dependencies.observed).is_some();
        let wait = self
            .pending_epoch()
            .or(are_seats_moving.then_some(MaintenanceWait::SeatsMoving))
            .or_else(|| self.missing_voters(|seat| !seat.is_in(zone)))
            .or_else(|| self.missing_etcd_probe(reservation));
        wait.as_ref().map(Notice::from)
    }

    /// Returns which part of the reserved zone has not returned yet.
    pub(crate) fn release_blocker(&self, reservation: &Reservation) -> Option<MaintenanceWait> {
        let cluster = self.cluster;
        let zone = &reservation.zone;

        let living = self.living(zone);
        let awaited: Vec<&Node> = cluster
            .kernel
            .nodes
            .all()
            .values()
            .filter(|node| {
                let label = &node.record.label;
                (reservation.nodes_alive_at_start.contains(label) || living.contains(label))
                    && cluster.kernel.is_trusted(&node.record)
                    && cluster.kernel.is_expected_back(node)
            })
            .collect();
        let away = awaited.iter().filter(|node| !self.is_back(node));
        let nodes: Vec<NodeId> = away.map(|node| node.record.label.clone()).collect();
        if !nodes.is_empty() {
            return Some(MaintenanceWait::NodesAway { nodes });
        }

        let members = store_members(&cluster.kernel, self.control_plane, zone);
        if let Some(down) = members.iter().find(|member| member.is_down()) {
            let member = down.name.clone();
            return Some(MaintenanceWait::StoreMemberAway { member });
        }

        // No API call removes a registry replica. Stop waiting for a missing replica once none of
        // the zone's nodes is expected back, or once the reservation expires.
        let is_replica_missing =
            self.control_plane.replicas.len() < reservation.registry_replicas_at_start;
        if is_replica_missing && !awaited.is_empty() && !reservation.is_expired {
            return Some(MaintenanceWait::ReplicaAway);
        }

        self.missing_voters(|_| true)
            .or_else(|| self.missing_etcd_probe(reservation))
    }

    /// Returns what keeps the maintenance from ending.
    pub(crate) fn end_blocker(&self, reservation: &Reservation) -> Option<MaintenanceWait> {
        let desired = snapshot::desired(&self.cluster.kernel);
        let limits = spare_reports::limits(
            self.cluster,
            &self.healing_dependencies.observed.seats,
            &self.liveness_verdicts,
            self.now,
        );
        let is_unsettled =
            spares::is_unsettled(&desired, &self.healing_dependencies.observed, limits);
        self.release_blocker(reservation)
            .or_else(|| self.pending_epoch())
            .or(is_unsettled.then_some(MaintenanceWait::SeatsMoving))
    }

    /// Returns how many seats must leave a zone, or why the zone cannot be switched off even after
    /// they have moved.
    fn check(&self, zone: &Zone) -> Result<usize, MaintenanceRefusal> {
        if self.is_starting() {
            return Err(MaintenanceRefusal::AwaitingHeartbeats);
        }
        let observed = &self.healing_dependencies.observed;
        if let Some(inhibitor) = self.inhibitor() {
            return Err(blocked(&inhibitor));
        }

        // An upgrade that was requested during the maintenance waits for the maintenance to end, so
        // it is no obstacle.
        let is_upgrading = rollout::rollout(self.cluster, self.now).is_some_and(|rollout| {
            rollout.current_turn.is_some()
                || (rollout.phase.is_active() && observed.zone_cordon.as_ref().is_none())
        });
        if is_upgrading {
            return Err(blocked(&MaintenanceWait::UpgradeUnderWay));
        }

        self.check_control_plane(zone)?;

        let moves = shortfall(observed, zone);
        let additions = self
            .healing_dependencies
            .addable_node_count(Outage::Zone(Some(zone)));
        let possible = movable_seat_count(observed, zone, additions);
        if possible < moves {
            return Err(MaintenanceRefusal::SeatsCannotMove { moves, possible });
        }

        let seats_outside = observed
            .seats
            .iter()
            .filter(|seat| !seat.is_in(zone) && !seat.condition.is_lost())
            .count();
        let quorum = observed.current_quorum();

        // A lost seat can wait for its owner for days, so the zone's seats must make up for it.
        let moves = match observed.owners {
            Some(_) => moves.max(quorum.saturating_sub(seats_outside).min(possible)),
            None => moves,
        };
        if moves > 0 && observed.awaits_approval() {
            return Err(blocked(&MaintenanceWait::ProposalOpen));
        }

        let voting = seats_outside + moves;
        if voting < quorum {
            return Err(blocked(&MaintenanceWait::VotersMissing { voting, quorum }));
        }
        Ok(moves)
    }

    /// Checks that a quorum of etcd and a registry replica remain without the zone.
    fn check_control_plane(&self, zone: &Zone) -> Result<(), MaintenanceRefusal> {
        let cluster = self.cluster;
        let control = self.control_plane;
        if control.replicas.is_empty() {
            return Ok(());
        }

        let is_inside = |url: &str| zone_at(&cluster.kernel, url).as_ref() == Some(zone);
        let is_up = |member: &EtcdMember| member.is_voter && member.health == EtcdMemberHealth::Up;
        let members_at_risk = store_members(&cluster.kernel, control, zone);
        let mut lost = members_at_risk
            .iter()
            .filter(|member| is_up(member))
            .count();
        if !members_at_risk
            .iter()
            .any(|member| is_inside(&member.peer_url))
        {
            // No member is known to be in the zone. Assume that one of the members whose zone is
            // unknown goes down with it, unless the zone is already switched off.
            let is_off = excused_nodes(&cluster.kernel).next().is_some()
                && excused_nodes(&cluster.kernel).all(|node| !self.is_heard(node));
            lost = lost.min(usize::from(!is_off));
        }

        let left = control
            .etcd_members
            .iter()
            .filter(|member| is_up(member))
            .count()
            - lost;
        let needed = self.healing_dependencies.store_placement.required_processes;
        if left < needed {
            return Err(MaintenanceRefusal::StoreNeedsZone { left, needed });
        }

        if control
            .replicas
            .iter()
            .all(|replica| is_inside(&replica.url))
        {
            return Err(MaintenanceRefusal::RegistryNeedsZone);
        }
        Ok(())
    }

    /// Returns why the registry could not replace a validator.
    fn inhibitor(&self) -> Option<Inhibitor> {
        let lasting = self
            .healing_dependencies
            .permits
            .lasting_refusal(AutomaticOperation::ChangeValidators);
        let is_recovering = self.healing_dependencies.observed.recovery.is_some();
        lasting
            .cloned()
            .or(is_recovering.then_some(Inhibitor::Recovering))
    }

    /// Returns whether this process is too young to tell a failure from a report that has yet to
    /// come.
    fn is_starting(&self) -> bool {
        let cluster = self.cluster;
        let control = self.control_plane;
        let is_unheard = |node: &Node| {
            self.health(node) == Some(NodeState::Starting)
                && cluster.kernel.is_trusted(&node.record)
                && !cluster.kernel.is_cordoned(&node.record.label)
        };

        let is_young = self.now < cluster.kernel.rules.timings.unhealthy_after_silence;
        let awaits_etcd_probe = !control.replicas.is_empty() && control.etcd_members.is_empty();
        is_young
            && (self.inhibitor().is_some()
                || awaits_etcd_probe
                || cluster.kernel.nodes.all().values().any(is_unheard))
    }

    /// Returns a wait if a pending record may change the validators at any moment.
    fn pending_epoch(&self) -> Option<MaintenanceWait> {
        let observed = &self.healing_dependencies.observed;
        let pending = observed.pending_epoch_change.as_ref()?;
        let has_same_members = observed
            .seats
            .iter()
            .map(|seat| &seat.member)
            .eq(&pending.members);
        (!has_same_members && !observed.awaits_approval()).then(|| MaintenanceWait::EpochPending {
            epoch: pending.epoch,
            delay_s: self.change_delay_s(),
        })
    }

    /// Returns a wait unless a quorum of the seats that `counts` selects is known to vote.
    fn missing_voters(&self, counts: impl Fn(&Seat) -> bool) -> Option<MaintenanceWait> {
        let observed = &self.healing_dependencies.observed;
        let voters = observed.seats.iter().filter(|seat| {
            let node = self.cluster.kernel.nodes.by_key(&seat.member.public_key);
            counts(seat)
                && seat.condition.is_voting()
                && node.is_some_and(|node| self.is_current(node))
        });
        let voting = voters.count();
        let quorum = observed.current_quorum();
        (voting < quorum).then_some(MaintenanceWait::VotersMissing { voting, quorum })
    }

    /// Returns a wait if the store is in etcd, and etcd has not been probed since the request.
    fn missing_etcd_probe(&self, reservation: &Reservation) -> Option<MaintenanceWait> {
        let control = self.control_plane;
        // A registry that has just become active has not listed the replicas yet. Later, an empty
        // list means that the store has moved out of etcd.
        let is_young = self.now < self.cluster.kernel.rules.timings.unhealthy_after_silence;
        let uses_etcd = !control.replicas.is_empty()
            || (reservation.registry_replicas_at_start > 0 && is_young);
        let is_probed = !control.etcd_members.is_empty()
            && self.cluster.maintenance.is_fresh(control.probed_at);
        (uses_etcd && !is_probed).then_some(MaintenanceWait::StoreUnprobed)
    }

    fn change_delay_s(&self) -> u64 {
        let chain = self.cluster.kernel.membership.chain();
        chain.map_or(0, |chain| {
            chain.genesis_document.axolotl().change_delay().as_secs()
        })
    }

    fn health(&self, node: &Node) -> Option<NodeState> {
        self.liveness_verdicts
            .get(&node.record.label)
            .map(|verdict| verdict.state)
    }

    fn is_in(&self, node: &Node, zone: &Zone) -> bool {
        self.health(node).is_some()
            && self.cluster.kernel.failure_domain(&node.record).as_ref() == Some(zone)
    }

    fn is_heard(&self, node: &Node) -> bool {
        node.volatile
            .last_seen_at
            .is_some_and(|at| self.cluster.kernel.rules.is_recent(at, self.now))
    }

    /// Returns whether a node has reported since the request that it is at the head, in the epoch
    /// in force.
    fn is_current(&self, node: &Node) -> bool {
        let epoch = self
            .cluster
            .kernel
            .membership
            .chain()
            .map(|chain| chain.validators_in_force.epoch());
        self.is_heard(node)
            && node.volatile.caught_up_since.is_some()
            && node
                .volatile
                .last_heartbeat
                .as_ref()
                .is_some_and(|(at, beat)| {
                    self.cluster.maintenance.is_fresh(*at) && Some(beat.epoch) == epoch
                })
    }

    /// Returns whether a node votes, or could take a seat at once.
    fn is_back(&self, node: &Node) -> bool {
        if !self.is_current(node) {
            return false;
        }

        let seats = &self.healing_dependencies.observed.seats;
        match seats
            .iter()
            .find(|seat| seat.member.public_key == node.record.public_key)
        {
            Some(seat) => seat.condition.is_voting() && !self.are_votes_overdue(seat),
            None => candidates::stage(node, self.health(node)) == CandidateStage::Ready,
        }
    }

    /// Returns whether the other validators still await a vote of one that has missed blocks.
    ///
    /// After a short absence a validator does not count as silent yet, but soon would on an idle
    /// chain. Its maintenance would end, and a moment later it would be shown as not voting.
    fn are_votes_overdue(&self, seat: &Seat) -> bool {
        let kernel = &self.cluster.kernel;
        let misses_votes = |beat: &Heartbeat| {
            beat.received_votes.iter().any(|report| {
                report.validator == seat.member.public_key
                    && report.is_silent_for(VOTE_OVERDUE_AFTER, beat.height)
            })
        };

        let observed = &self.healing_dependencies.observed;
        let reporters = observed
            .seats
            .iter()
            .filter_map(|other| kernel.nodes.by_key(&other.member.public_key))
            .filter(|other| self.is_heard(other))
            .filter_map(|other| other.volatile.last_heartbeat.as_ref())
            .filter(|(_, beat)| misses_votes(beat));

        // A few faulty validators must not be able to keep a zone reserved.
        let tolerated_faults = observed
            .seats
            .len()
            .saturating_sub(observed.current_quorum());
        reporters.count() > tolerated_faults
    }
}
