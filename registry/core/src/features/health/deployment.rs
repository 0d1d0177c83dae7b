//! The input of [`crate::features::health::readiness`].

use std::collections::BTreeSet;

use axolotl_common::Zone;

use super::readiness::{Deployment, Replicated};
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

/// Returns the deployment; `None` before the genesis. `faults` are the inhibitors that the shell applies by itself.
pub(crate) fn deployment<'a>(
    state: &'a KernelState,
    recovery: &'a Recovery,
    control: &ControlPlane,
    faults: impl Iterator<Item = Inhibitor>,
    now: Now,
) -> Option<Deployment<'a>> {
    let mut observed = snapshot::observe(state, now, fences::fence(state, recovery, now));
    observed.inhibitors.splice(..0, faults);
    let copies = full_copies::complete(state, &state.liveness_verdicts(now));
    let copies = copies.iter().map(|(node, _)| {
        (
            node.record.label.clone(),
            state.failure_domain(&node.record),
        )
    });
    Some(Deployment {
        seen: snapshot::recovery_view_from(state, &observed, now, None)?,
        permits: OperationPermits::of(&snapshot::desired(state), &observed, now),
        observed,
        recovery,
        registry: registry(state, control),
        store: store(state, control),
        full_copies: copies.collect(),
    })
}

fn registry(state: &KernelState, control: &ControlPlane) -> Replicated {
    let mut zones: Vec<_> = control
        .replicas
        .iter()
        .map(|replica| zone_at(state, &replica.url))
        .collect();
    if zones.is_empty() {
        zones.push(None);
    }
    Replicated { zones, needed: 1 }
}

fn store(state: &KernelState, control: &ControlPlane) -> Replicated {
    if control.etcd_members.is_empty() {
        let needed = usize::from(!control.replicas.is_empty());
        return Replicated {
            zones: vec![None],
            needed,
        };
    }
    let voters = control.etcd_members.iter().filter(|member| member.is_voter);
    let zones = voters.clone().filter_map(|member| match member.health {
        EtcdMemberHealth::Up => Some(zone_at(state, &member.peer_url)),
        EtcdMemberHealth::Unknown => Some(None),
        EtcdMemberHealth::Down { .. } => None,
    });
    Replicated {
        zones: zones.collect(),
        needed: voters.count() / 2 + 1,
    }
}

/// Returns the zone of a URL's host, if the trusted nodes on that host agree on one.
pub(crate) fn zone_at(state: &KernelState, url: &str) -> Option<Zone> {
    let authority = url.split('/').nth(2)?;
    let host = match authority.strip_prefix('[') {
        Some(literal) => literal.split(']').next()?,
        None => authority.split(':').next()?,
    };
    let records = state.nodes.all().values().map(|node| &node.record);
    let there = records.filter(|record| {
        record.requested_departure.is_none()
            && state.is_trusted(record)
            && record.hosts().any(|own| own.eq_ignore_ascii_case(host))
    });
    let mut zones: BTreeSet<Zone> = there
        .filter_map(|record| state.failure_domain(record))
        .collect();
    zones.pop_first().filter(|_| zones.is_empty())
}
