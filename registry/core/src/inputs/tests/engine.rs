//! The lease and the budget for disruptions.

use axolotl_common::NodeId;

use super::*;
use crate::{
    Now,
    types::{
        plan::{PlanAction, SeatChange},
        stored::StoreContents,
    },
};

fn disk() -> Disk {
    Disk {
        stored: StoreContents::default(),
        left: usize::MAX,
    }
}

#[test]
fn without_the_lease_nothing_is_started_or_signed() {
    let mut settings = settings();
    settings.rules.uses_leadership_lease = true;
    let (mut disk, mut machine) = (disk(), Vec::new());
    let mut life = Life::start_with(&mut disk, 1, settings).unwrap();
    life.reconcile(&mut machine).unwrap();
    assert!(machine.is_empty(), "{machine:?}");
    let hold = |life: &mut Life<'_>, until| {
        let held = life.input(|core, at| core.lease().hold(at, until, None));
        held.unwrap().unwrap();
    };
    let long = Now::from_secs(3_600);
    hold(&mut life, long);
    life.reconcile(&mut machine).unwrap();
    assert_eq!(machine.len(), usize::from(NODES));
    hold(&mut life, Now::ZERO);
    for i in 1..=NODES {
        assert_eq!(life.register(i).unwrap().genesis, None, "node {i}");
    }
    let codes = |life: &Life<'_>| {
        let obstacles = life
            .core
            .views()
            .obstacles(life.at.monotonic_now)
            .into_iter();
        obstacles.map(|notice| notice.code).collect::<Vec<_>>()
    };
    assert_eq!(codes(&life), ["no_lease"]);
    hold(&mut life, long);
    assert!(life.core.state().membership.chain().is_some());
    assert!(codes(&life).is_empty());
}

#[test]
fn a_record_that_raises_the_quorum_is_signed_only_after_the_disruption_budget_is_raised() {
    let mut disk = disk();
    let mut life = Life::start(&mut disk, 1).unwrap();
    life.reconcile(&mut Vec::new()).unwrap();
    for i in 1..=NODES {
        life.register(i).unwrap();
    }
    let chain = life.core.state().membership.chain().unwrap();
    let mut members = chain.validators_in_force.members().to_vec();
    let mut fifth = members[0].clone();
    fifth.public_key = key(5).public();
    fifth.node_id = NodeId::numbered(5);
    fifth.volume_id = VolumeId([5; 16]);
    members.push(fifth);
    let apply = |life: &mut Life<'_>| {
        let budget = life.core.views().disruption_budget();
        life.input(|core, at| core.runtime().disruption_budget_applied(at, budget.clone()))
            .unwrap();
        budget.min_available_validators
    };
    let propose = |life: &mut Life<'_>| {
        let node = NodeId::numbered(5);
        let (members, why) = (members.clone(), SeatChange::Added { node });
        let action = PlanAction::Propose { members, why };
        life.input(|core, at| core.reconciler().start_action(at, action))
            .unwrap();
        let chain = life.core.state().membership.chain().unwrap();
        chain.pending_epoch_record.is_some()
    };
    assert_eq!(apply(&mut life), 3);
    assert!(!propose(&mut life), "signed before the budget was raised");
    assert_eq!(apply(&mut life), 4);
    assert!(propose(&mut life));
    assert_eq!(apply(&mut life), 4, "lowered before it is in force");
    life.input(|core, at| core.admin().shut_down(at)).unwrap();
    assert_eq!(apply(&mut life), 0, "the registry itself stops all");
}

#[test]
fn a_change_planned_under_the_lease_is_not_signed_after_the_lease_expires() {
    let mut settings = settings();
    settings.rules.uses_leadership_lease = true;
    let mut disk = disk();
    let mut life = Life::start_with(&mut disk, 1, settings).unwrap();
    let hold = |life: &mut Life<'_>, until| {
        let held = life.input(|core, at| core.lease().hold(at, until, None));
        held.unwrap().unwrap();
    };
    let long = Now::from_secs(3_600);
    hold(&mut life, long);
    life.reconcile(&mut Vec::new()).unwrap();
    for i in 1..=NODES {
        life.register(i).unwrap();
    }
    let budget = life.core.views().disruption_budget();
    life.input(|core, at| core.runtime().disruption_budget_applied(at, budget))
        .unwrap();
    let chain = life.core.state().membership.chain().unwrap();
    let mut members = chain.validators_in_force.members().to_vec();
    members.rotate_left(1);
    let propose = |life: &mut Life<'_>| {
        let (members, why) = (members.clone(), SeatChange::Renumbered);
        let action = PlanAction::Propose { members, why };
        life.input(|core, at| core.reconciler().start_action(at, action))
            .unwrap();
        let chain = life.core.state().membership.chain().unwrap();
        chain.pending_epoch_record.is_some()
    };
    hold(&mut life, Now::ZERO);
    assert!(!propose(&mut life), "signed without the lease");
    hold(&mut life, long);
    assert!(propose(&mut life));
}
