//! Assembles the input of [`crate::features::health::readiness`].

use std::collections::BTreeSet;

use axolotl_common::Zone;

use super::readiness::{HealingDependencies, ServicePlacement};
use crate::{
    Now,
    features::history::full_copies,
    kernel::{
        observe::{fences, snapshot},
        planner::permits::{Inhibitor, OperationPermits},
        recovery::Recovery,
        state::KernelState,
    },
    types::replicas::{ControlPlane, EtcdMemberHealth},
};

/// Returns the deployment, or `None` before the genesis. `faults` are the inhibitors (conditions
/// that forbid operations) which the registry's I/O shell applies by itself.
pub(crate) fn deployment<'a>(
    state: &'a KernelState,
    recovery: &'a Recovery,
    control: &ControlPlane,
    faults: impl Iterator<Item = Inhibitor>,
    now: Now,
) -> Option<HealingDependencies<'a>> {
    let mut observed = snapshot::observe(state, now, fences::fence(state, recovery, now));
    observed.inhibitors.splice(..0, faults);

    let complete_copies = full_copies::complete(state, &state.liveness_verdicts(now));
    let copies_with_zones = complete_copies.iter().map(|(node, _)| {
        (
            node.record.label.clone(),
            state.failure_domain(&node.record),
        )
    });

    Some(HealingDependencies {
        recovery_view: snapshot::recovery_view_from(state, &observed, now, None)?,
        permits: OperationPermits::of(&snapshot::desired(state), &observed, now),
        observed,
        recovery,
        registry_placement: registry_placement(state, control),
        store_placement: store_placement(state, control),
        full_history_nodes: copies_with_zones.collect(),
    })
}

/// Returns where the registry's replicas run. Without replicas, the only registry runs in an
/// unknown zone.
fn registry_placement(state: &KernelState, control: &ControlPlane) -> ServicePlacement {
    let mut zones: Vec<_> = control
        .replicas
        .iter()
        .map(|replica| zone_at(state, &replica.url))
        .collect();
    if zones.is_empty() {
        zones.push(None);
    }
    ServicePlacement {
        healthy_process_zones: zones,
        required_processes: 1,
    }
}

/// Returns where the voting members of etcd run, and how many of them make a quorum.
fn store_placement(state: &KernelState, control: &ControlPlane) -> ServicePlacement {
    if control.etcd_members.is_empty() {
        let needed = usize::from(!control.replicas.is_empty());
        return ServicePlacement {
            healthy_process_zones: vec![None],
            required_processes: needed,
        };
    }

    let voters = control.etcd_members.iter().filter(|member| member.is_voter);
    let zones = voters.clone().filter_map(|member| match member.health {
        EtcdMemberHealth::Up => Some(zone_at(state, &member.peer_url)),
        EtcdMemberHealth::Unknown => Some(None),
        EtcdMemberHealth::Down { .. } => None,
    });
    ServicePlacement {
        healthy_process_zones: zones.collect(),
        required_processes: voters.count() / 2 + 1,
    }
}

/// Returns the zone of a URL's host, if the trusted nodes on that host agree on one.
pub(crate) fn zone_at(state: &KernelState, url: &str) -> Option<Zone> {
    let authority = url.split('/').nth(2)?;
    let host = match authority.strip_prefix('[') {
        Some(literal) => literal.split(']').next()?,
        None => authority.split(':').next()?,
    };

    let records_on_host = state
        .nodes
        .all()
        .values()
        .map(|node| &node.record)
        .filter(|record| {
            record.requested_departure.is_none()
                && state.is_trusted(record)
                && record
                    .hosts()
                    .any(|node_host| node_host.eq_ignore_ascii_case(host))
        });
    let mut zones: BTreeSet<Zone> = records_on_host
        .filter_map(|record| state.failure_domain(record))
        .collect();

    // The nodes agree if no other zone remains once the first is taken out.
    zones.pop_first().filter(|_| zones.is_empty())
}
