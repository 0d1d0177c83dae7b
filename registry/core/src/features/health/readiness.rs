//! Readiness: if these nodes or this zone vanished now, would the chain continue, recover by
//! itself, or need an operator, and why?
//!
//! [`HealingDependencies::forecast_outage`] has no rules of its own. It asks the planner which operations are
//! permitted and how many nodes may be added, and asks the recovery what would block it on the
//! remaining nodes. Whatever cannot be known is reported as a [`HealingRisk`] alongside the answer.

use std::{collections::BTreeSet, fmt};

use axolotl_common::{
    Height, Member, NodeId, PublicKey, VolumeId, Zone,
    registry_api::{Notice, ZoneLossEffect},
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use crate::kernel::{
    planner::{
        is_outgoing,
        observed::{Candidate, CandidateStage, ObservedCluster, Seat},
        permits::{AutomaticOperation, Inhibitor, OperationPermits},
    },
    recovery::{Recovery, RecoveryClusterView, RecoveryNodeView, RecoverySummary},
};

/// The part of the deployment that a forecast assumes to be lost.
#[derive(Clone, Copy, Debug)]
pub enum Outage<'a> {
    /// These nodes, but not their machines.
    Nodes(&'a [NodeId]),
    /// Everything in a zone; `None` stands for the nodes that have none.
    Zone(Option<&'a Zone>),
}

impl Outage<'_> {
    fn hits(self, node: &NodeId, zone: Option<&Zone>) -> bool {
        match self {
            Self::Nodes(nodes) => nodes.contains(node),
            Self::Zone(lost) => lost == zone,
        }
    }

    fn hits_seat(self, seat: &Seat) -> bool {
        self.hits(&seat.member.node_id, seat.zone.as_ref())
    }
}

/// What an outage would cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutageForecast {
    /// Whether the chain continues, recovers, or needs a person.
    pub effect: ZoneLossEffect,
    /// Validators that would still vote.
    pub remaining_voters: usize,
    /// Why a person would be needed, and what is unknown.
    pub risks: Vec<HealingRisk>,
}

/// What stands, or may stand, in the way of healing after an outage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum HealingRisk {
    /// Blocks continue, but seats stay empty.
    SeatsUnfilled {
        /// Seats for which no node is left, and none can be started.
        seats: usize,
    },
    /// Every replica of the registry is in the zone.
    RegistryLost,
    /// Too few members of etcd are outside the zone.
    StoreQuorumLost,
    /// No registry is known to run outside the zone.
    RegistryZoneUnknown,
    /// No majority of etcd is known to run outside the zone.
    StoreZoneUnknown,
    /// Every node that keeps all blocks is lost.
    FullCopiesLost,
    /// The registry would not act. The inhibitor provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Refused(Inhibitor),
    /// The recovery would wait. Its summary provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Recovery(RecoverySummary),
}

impl fmt::Display for HealingRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeatsUnfilled { seats } => write!(
                f,
                "no replacement would be available for {seats} of the seats"
            ),
            Self::RegistryLost => f.write_str("no registry replica would be left"),
            Self::StoreQuorumLost => f.write_str("etcd would lose its quorum"),
            Self::RegistryZoneUnknown => {
                f.write_str("this needs a registry outside the zone, and where it runs is unknown")
            }
            Self::StoreZoneUnknown => f.write_str(
                "this needs a majority of etcd outside the zone, and where it runs is unknown",
            ),
            Self::FullCopiesLost => f.write_str("no full copy of the older blocks would be left"),
            Self::Refused(inhibitor) => inhibitor.fmt(f),
            Self::Recovery(summary) => summary.fmt(f),
        }
    }
}

impl OutageForecast {
    /// Returns the risks as the status shows them.
    pub fn reasons(&self) -> Vec<Notice> {
        self.risks.iter().map(Notice::from).collect()
    }
}

/// The processes of a service that healing depends on.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServicePlacement {
    /// The zone of each healthy process; `None` where the zone is unknown.
    pub(crate) healthy_process_zones: Vec<Option<Zone>>,
    /// How many processes the service needs in order to work.
    pub(crate) required_processes: usize,
}

impl ServicePlacement {
    /// Returns whether the service survives; `None` if that depends on an unknown zone.
    fn survives(&self, outage: Outage<'_>) -> Option<bool> {
        let Outage::Zone(lost) = outage else {
            return Some(true);
        };

        let outside = self
            .healthy_process_zones
            .iter()
            .flatten()
            .filter(|zone| Some(*zone) != lost)
            .count();
        let unknown = self
            .healthy_process_zones
            .iter()
            .filter(|zone| zone.is_none())
            .count();

        if outside >= self.required_processes {
            Some(true)
        } else if outside + unknown < self.required_processes {
            Some(false)
        } else {
            None
        }
    }
}

/// Everything that healing depends on, at one moment.
pub struct HealingDependencies<'a> {
    pub(crate) observed: ObservedCluster,
    pub(crate) permits: OperationPermits,
    pub(crate) recovery_view: RecoveryClusterView<'a>,
    pub(crate) recovery: &'a Recovery,
    pub(crate) registry_placement: ServicePlacement,
    pub(crate) store_placement: ServicePlacement,
    /// The complete full copies, with their zones.
    pub(crate) full_history_nodes: Vec<(NodeId, Option<Zone>)>,
}

impl HealingDependencies<'_> {
    /// Returns what an outage would cause.
    pub fn forecast_outage(&self, outage: Outage<'_>) -> OutageForecast {
        let voting = self
            .observed
            .seats
            .iter()
            .filter(|seat| !outage.hits_seat(seat) && seat.condition.is_voting())
            .count();

        let (loss, mut risks) = if self.recovery_view.awaits_heartbeats {
            (
                ZoneLossEffect::Stop,
                vec![HealingRisk::Recovery(RecoverySummary::AwaitingHeartbeats)],
            )
        } else if voting >= self.observed.current_quorum() {
            let risk = self
                .obstacle(AutomaticOperation::ChangeValidators, outage)
                .or_else(|| self.unfilled_seats(outage));
            (ZoneLossEffect::Replacement, Vec::from_iter(risk))
        } else {
            let blocker = self
                .obstacle(AutomaticOperation::Recover, outage)
                .or_else(|| self.recovery_blocker(outage));
            match blocker {
                Some(risk) => (ZoneLossEffect::Stop, vec![risk]),
                None => (ZoneLossEffect::Recovery, self.unknown_zone_risks(outage)),
            }
        };

        let is_lost = |(node, zone): &(NodeId, Option<Zone>)| outage.hits(node, zone.as_ref());
        if !self.full_history_nodes.is_empty() && self.full_history_nodes.iter().all(is_lost) {
            risks.push(HealingRisk::FullCopiesLost);
        }

        OutageForecast {
            effect: loss,
            remaining_voters: voting,
            risks,
        }
    }

    /// Returns why no registry would perform an operation.
    fn obstacle(&self, operation: AutomaticOperation, outage: Outage<'_>) -> Option<HealingRisk> {
        if self.registry_placement.survives(outage) == Some(false) {
            return Some(HealingRisk::RegistryLost);
        }
        if self.store_placement.survives(outage) == Some(false) {
            return Some(HealingRisk::StoreQuorumLost);
        }
        self.permits
            .lasting_refusal(operation)
            .cloned()
            .map(HealingRisk::Refused)
    }

    /// Returns a risk for each service whose survival depends on a zone that is unknown.
    fn unknown_zone_risks(&self, outage: Outage<'_>) -> Vec<HealingRisk> {
        let services = [
            (&self.registry_placement, HealingRisk::RegistryZoneUnknown),
            (&self.store_placement, HealingRisk::StoreZoneUnknown),
        ];
        services
            .into_iter()
            .filter(|(service, _)| service.survives(outage).is_none())
            .map(|(_, risk)| risk)
            .collect()
    }

    /// Returns the spares that survive an outage. A spare that is not ready counts only if the
    /// runtime can replace it, in case it never becomes ready.
    fn surviving_spares(&self, outage: Outage<'_>) -> Vec<&Candidate> {
        let starts_nodes = self.starts_nodes(outage);
        let is_usable = |spare: &&Candidate| {
            let is_replaceable = starts_nodes && spare.instance_label_and_origin.is_some();
            !outage.hits(&spare.label, spare.zone.as_ref())
                && (spare.readiness_stage == CandidateStage::Ready || is_replaceable)
        };
        self.observed.candidates.iter().filter(is_usable).collect()
    }

    /// Returns whether the runtime would still start nodes for seats.
    fn starts_nodes(&self, outage: Outage<'_>) -> bool {
        let observed = &self.observed;
        let has_machine = match outage {
            Outage::Nodes(_) => true,
            Outage::Zone(lost) => {
                let has_other_zone = observed
                    .rules
                    .available_zones
                    .iter()
                    .any(|zone| Some(zone) != lost);
                let is_surviving_managed_seat =
                    |seat: &Seat| seat.instance_label.is_some() && !outage.hits_seat(seat);
                has_other_zone || observed.seats.iter().any(is_surviving_managed_seat)
            }
        };

        has_machine
            && observed.owners.is_none()
            && self
                .permits
                .lasting_refusal(AutomaticOperation::AddValidator)
                .is_none()
    }

    /// Returns how many nodes the runtime would add. Lost nodes still count towards `MAX_NODES`, as
    /// they do while they are silent.
    pub(crate) fn addable_node_count(&self, outage: Outage<'_>) -> usize {
        if self.starts_nodes(outage) {
            self.observed.room_for_nodes(true)
        } else {
            0
        }
    }

    /// Returns the seats that would stay empty while the quorum holds.
    fn unfilled_seats(&self, outage: Outage<'_>) -> Option<HealingRisk> {
        // Room for one new node is enough: seats are handed over one at a time, and each replaced
        // node makes room for the next.
        if self.addable_node_count(outage) > 0 {
            return None;
        }

        let observed = &self.observed;
        let mut spares = self.surviving_spares(outage);
        let seats_to_fill = observed
            .seats
            .iter()
            .filter(|seat| outage.hits_seat(seat) || is_outgoing(seat));

        let mut unfilled = 0;
        for seat in seats_to_fill {
            if let Some(index) = spares
                .iter()
                .position(|spare| observed.may_take(spare, seat))
            {
                spares.remove(index);
            } else {
                unfilled += 1;
            }
        }
        (unfilled > 0).then_some(HealingRisk::SeatsUnfilled { seats: unfilled })
    }

    /// Returns what a recovery would wait for.
    fn recovery_blocker(&self, outage: Outage<'_>) -> Option<HealingRisk> {
        let (ready, joining): (Vec<_>, Vec<_>) = self
            .surviving_spares(outage)
            .into_iter()
            .partition(|spare| spare.readiness_stage == CandidateStage::Ready);

        // Remove the lost nodes from the recovery's view of the cluster.
        let seats = &self.observed.seats;
        let surviving_keys: BTreeSet<PublicKey> = seats
            .iter()
            .filter(|seat| !outage.hits_seat(seat))
            .map(|seat| &seat.member)
            .chain(ready.iter().filter_map(|spare| spare.member.as_ref()))
            .map(|member| member.public_key)
            .collect();
        let mut view = self.recovery_view.clone();
        view.nodes.retain(|key, _| surviving_keys.contains(key));

        // Add placeholders for the spares that are still joining, and for the nodes that the
        // runtime would start.
        let future_node_count = (joining.len() + self.addable_node_count(outage)).min(seats.len());
        let future_nodes = (0..future_node_count as u64).map(future_node);
        view.nodes
            .extend(future_nodes.map(|node| (node.member.public_key, node)));

        self.recovery
            .predict_blocker(&view)
            .map(HealingRisk::Recovery)
    }
}

/// Returns a node that the runtime has yet to start, as it will be once it has caught up.
fn future_node(index: u64) -> RecoveryNodeView {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&index.to_le_bytes());
    RecoveryNodeView {
        member: Member {
            node_id: NodeId::numbered(0),
            public_key: PublicKey(key),
            volume_id: VolumeId([0; 16]),
        },
        control_stream_id: 1,
        has_recent_heartbeat: true,
        is_expected_to_vote: true,
        is_validator_candidate: true,
        is_seat_approval_revoked: false,
        is_caught_up: true,
        height: Height(0),
    }
}

#[cfg(test)]
mod tests;
