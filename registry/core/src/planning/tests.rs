//! The planner against a small world: nodes that crash, are stopped, fall silent and come back, a runtime
//! that fails, a chain that finalises records while its quorum votes. Whatever happens, the rules on
//! the page of `planner` hold, and when nothing fails any more the wanted state comes about.

pub(crate) mod world;
pub(crate) mod zones;

use axolotl_common::{
    NodeId, QuorumRule,
    registry_api::{Notice, RecoveryPhase, UpgradePhase},
};
use proptest::prelude::*;

use self::world::{Life, World};
use super::{PlanInput, decide};
use crate::{
    Now,
    features::upgrades::{turns::Rollout, types::UpgradeStep},
    kernel::{
        fleet::STOP_GRACE,
        planner::{
            observed::{CandidateStage, REPORT_RECHECK_INTERVAL, ValidatorCondition},
            permits::Inhibitor,
            *,
        },
    },
    types::{
        instance::InstanceOrigin,
        plan::{Plan, PlanAction, PlanWaitReason, QuorumShortfall, RecoveryProgress},
        reason::{NodeStateReason, RemovalReason},
    },
};

/// Something that happens.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Crash(usize),
    Stop(usize),
    Silence(usize),
    Back(usize),
    /// The node cannot take a seat, once it has none.
    Obstruct(usize, NodeStateReason),
    Scale(usize),
    Break,
    Mend,
    Deafen,
    Hear,
    Wait(u8),
}

const OBSTACLES: [NodeStateReason; 5] = [
    NodeStateReason::CrashLoop,
    NodeStateReason::OtherProtocol,
    NodeStateReason::DiskFull,
    NodeStateReason::CutOff,
    NodeStateReason::VotesMissing,
];

fn events(max: usize) -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        4 => (0..12usize).prop_map(Event::Crash),
        3 => (0..12usize).prop_map(Event::Stop),
        2 => (0..12usize).prop_map(Event::Silence),
        3 => (0..12usize).prop_map(Event::Back),
        3 => (0..12usize, prop::sample::select(OBSTACLES.to_vec()))
            .prop_map(|(place, obstacle)| Event::Obstruct(place, obstacle)),
        2 => (1..=max).prop_map(Event::Scale),
        1 => Just(Event::Break),
        2 => Just(Event::Mend),
        1 => Just(Event::Deafen),
        2 => Just(Event::Hear),
        8 => (1..120u8).prop_map(Event::Wait),
    ];
    prop::collection::vec(event, 1..40)
}

pub(crate) fn happen(world: &mut World, event: &Event) -> Result<(), TestCaseError> {
    let now = world.now;
    let numbers: Vec<u64> = world.nodes.keys().copied().collect();
    let pick = |place: &usize| numbers.get(place % numbers.len().max(1)).copied();
    let node = match event {
        Event::Crash(place)
        | Event::Stop(place)
        | Event::Silence(place)
        | Event::Back(place)
        | Event::Obstruct(place, _) => pick(place).and_then(|number| world.nodes.get_mut(&number)),
        _ => None,
    };
    match (event, node) {
        (Event::Crash(_), Some(node)) if matches!(node.life, Life::Running { .. }) => {
            node.life = Life::Crashed { at: now };
            node.crashes += 1;
            world.failures += 1;
        }
        (Event::Stop(_), Some(node)) if matches!(node.life, Life::Running { .. }) => {
            node.life = Life::Stopped { at: now };
            world.last_stop = Some(now);
            world.failures += 1;
        }
        (Event::Silence(_), Some(node)) if matches!(node.life, Life::Running { .. }) => {
            node.life = Life::Silent { at: now };
            world.failures += 1;
        }
        (Event::Back(_), Some(node)) if !matches!(node.life, Life::Running { .. }) => {
            node.life = Life::Running { since: now };
        }
        (Event::Obstruct(_, obstacle), Some(node)) => node.obstacle = Some(obstacle.clone()),
        (Event::Scale(target), _) => world.target = *target,
        (Event::Break, _) => world.broken = true,
        (Event::Mend, _) => world.broken = false,
        (Event::Deafen, _) => world.deaf = true,
        (Event::Hear, _) => world.deaf = false,
        (Event::Wait(steps), _) => {
            for _ in 0..*steps {
                world.pass()?;
                world.elapse();
            }
        }
        _ => {}
    }
    world.pass()
}

/// What fell silent speaks, and an operator starts what the quorum lacks.
fn operate(world: &mut World) {
    let set = world.set.clone();
    for (number, node) in &mut world.nodes {
        let lacking = set.contains(number) && matches!(node.life, Life::Stopped { .. });
        if matches!(node.life, Life::Silent { .. }) || lacking {
            node.life = Life::Running { since: world.now };
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn under_random_faults_the_planners_rules_hold_and_the_cluster_heals(
        n in 1..=7u64,
        given in any::<bool>(),
        spares in prop_oneof![Just(0), 1..=2usize],
        history in events(10),
    ) {
        let mut world = World::new(n, 10, given);
        world.rules.spare_node_count = spares;
        for event in &history {
            happen(&mut world, event)?;
        }
        // All faults end.
        (world.broken, world.deaf) = (false, false);
        for node in world.nodes.values_mut() {
            node.crashes = 0;
            node.obstacle = None;
        }
        operate(&mut world);
        // Members that are gone for good are replaced while a quorum lives; beyond that it takes recovery.
        let set = world.set.clone();
        let present = set.iter().filter(|number| world.nodes.contains_key(number)).count();
        prop_assume!(present >= QuorumRule::Byzantine.quorum(set.len()));
        let mut quiet = 0;
        for _ in 0..2_000 {
            world.pass()?;
            world.elapse();
            // A record in flight may have named one that was stopped meanwhile.
            operate(&mut world);
            quiet = if world.is_whole() { quiet + 1 } else { 0 };
            if quiet > 100 {
                break;
            }
        }
        prop_assert!(world.is_whole(), "after {history:?}: set {:?}, target {}, {:?}, {:?}",
            world.set, world.target, world.nodes, world.plan());
        let own = world.nodes.iter().filter(|(number, node)| {
            node.origin == InstanceOrigin::Registry && !world.set.contains(number)
        });
        // Standbys that others run are spares, too.
        let (own, all) = (own.count(), world.observe().observed_cluster.candidates.len());
        let missing = spares.saturating_sub(all - own);
        prop_assert_eq!(own, missing, "without a seat: {:?}, set {:?}", world.nodes, world.set);
    }

    #[test]
    fn one_failed_validator_gets_exactly_one_replacement(n in 4..=9u64, victim in 0..9usize, how in 0..3u8) {
        let mut world = World::new(n, 10, true);
        let event = match how {
            0 => Event::Stop(victim % n as usize),
            1 => Event::Silence(victim % n as usize),
            // Three crashes: the first two are only started again.
            _ => Event::Crash(victim % n as usize),
        };
        for _ in 0..if how == 2 { 3 } else { 1 } {
            happen(&mut world, &event)?;
            happen(&mut world, &Event::Wait(8))?;
        }
        happen(&mut world, &Event::Wait(200))?;
        prop_assert_eq!(world.spawned, 1, "{:?}", world.nodes);
        prop_assert!(world.is_whole(), "{:?}", world.nodes);
        prop_assert!(world.set.contains(&(n + 1)));
    }
}

#[test]
fn no_replacement_is_spawned_when_all_validators_are_stopped() {
    let mut world = World::new(4, 10, true);
    for place in 0..4 {
        happen(&mut world, &Event::Stop(place)).unwrap();
        happen(&mut world, &Event::Wait(4)).unwrap();
    }
    happen(&mut world, &Event::Wait(200)).unwrap();
    assert_eq!(world.spawned, 0, "{:?}", world.nodes);
}

#[test]
fn an_existing_standby_is_used_instead_of_spawning_a_new_node() {
    let mut world = World::new(4, 10, true);
    happen(&mut world, &Event::Stop(1)).unwrap();
    happen(&mut world, &Event::Wait(40)).unwrap();
    assert_eq!((world.spawned, world.set.contains(&5)), (1, true));
    // node2 comes back and waits.
    happen(&mut world, &Event::Back(1)).unwrap();
    happen(&mut world, &Event::Wait(200)).unwrap();
    assert!(world.nodes.contains_key(&2), "it is the compose file's");
    happen(&mut world, &Event::Stop(2)).unwrap();
    happen(&mut world, &Event::Wait(40)).unwrap();
    assert_eq!(
        (world.spawned, world.set.contains(&2)),
        (1, true),
        "{:?}",
        world.set
    );
}

/// The validator may crash again, and then another node would be added in place of the one that was removed.
#[test]
fn a_new_node_takes_the_seat_beside_a_candidate_with_a_lasting_obstacle() {
    for obstacle in OBSTACLES {
        let mut world = World::new(5, 10, true);
        world.set.pop();
        world.target = 4;
        happen(&mut world, &Event::Obstruct(4, obstacle.clone())).unwrap();

        happen(&mut world, &Event::Stop(0)).unwrap();
        happen(&mut world, &Event::Wait(20)).unwrap();
        assert_eq!(world.set, [6, 2, 3, 4], "{obstacle}");
        assert_eq!(world.spawned, 1, "{obstacle}");
    }
}

#[test]
fn a_spare_with_a_lasting_obstacle_is_replaced() {
    let mut world = World::new(4, 10, false);
    world.rules.spare_node_count = 1;
    happen(&mut world, &Event::Wait(20)).unwrap();

    happen(&mut world, &Event::Obstruct(4, NodeStateReason::CrashLoop)).unwrap();
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert_eq!(Vec::from_iter(world.nodes.into_keys()), [1, 2, 3, 4, 6]);
}

#[test]
fn an_obstacle_that_every_new_node_has_causes_only_one_more_attempt() {
    for (spares, stopped) in [(0, Some(0)), (1, None)] {
        let mut world = World::new(4, 10, false);
        world.rules.spare_node_count = spares;
        world.obstacle_of_new_nodes = Some(NodeStateReason::OtherProtocol);
        if let Some(place) = stopped {
            happen(&mut world, &Event::Stop(place)).unwrap();
        }

        happen(&mut world, &Event::Wait(250)).unwrap();
        assert_eq!(world.spawned, 2, "{:?}", world.nodes);
    }
}

#[test]
fn a_surplus_node_is_kept_while_a_crashed_validator_is_being_restarted() {
    let mut world = World::new(5, 10, false);
    world.set.pop();
    world.target = 4;
    world.broken = true;
    happen(&mut world, &Event::Crash(1)).unwrap();
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert!(world.nodes.contains_key(&5), "{:?}", world.nodes);
    world.broken = false;
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert!(world.is_whole(), "{:?}", world.nodes);
    assert!(!world.nodes.contains_key(&5), "nobody needs it any more");
}

#[test]
fn without_a_quorum_replacements_are_spawned_but_no_change_is_signed() {
    let mut world = World::new(4, 10, true);
    happen(&mut world, &Event::Stop(1)).unwrap();
    happen(&mut world, &Event::Stop(2)).unwrap();
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert_eq!((world.spawned, world.pending.is_none()), (2, true));
    let planned = world.plan();
    let lacks_quorum = |waiting: &PlanWaitReason| match waiting {
        PlanWaitReason::Quorum {
            shortfall: lack, ..
        } => matches!(
            lack,
            QuorumShortfall::NewSet { .. }
                | QuorumShortfall::RecentlyVoting {
                    voting: 2,
                    validator_count: 4,
                    quorum: 3
                }
        ),
        _ => false,
    };
    assert!(planned.wait_reasons.iter().any(lacks_quorum), "{planned:?}");
    // One of them comes back: the quorum of the old epoch gives its seat away.
    happen(&mut world, &Event::Back(1)).unwrap();
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert!(world.is_whole(), "{:?}", world.set);
}

#[test]
fn no_change_is_proposed_unless_a_quorum_of_validators_was_seen_recently() {
    let mut world = World::new(4, 10, true);
    happen(&mut world, &Event::Stop(3)).unwrap();
    while !matches!(world.observe().observed_cluster.candidates.first(), Some(one) if one.readiness_stage == CandidateStage::Ready)
    {
        world.pass().unwrap();
        world.elapse();
    }
    let proposes = |plan: &Plan| {
        let of_change = |action: &PlanAction| matches!(action, PlanAction::Propose { .. });
        plan.actions.iter().any(of_change)
    };
    // node3 may be silent as well: it is not known yet.
    let (desired, mut observed) = (world.desired(), world.observe());
    let planned = decide(&desired, &observed, world.now);
    assert!(proposes(&planned), "{planned:?}");
    observed.observed_cluster.seats[2].was_recently_heard_from = false;
    let planned = decide(&desired, &observed, world.now);
    assert!(!proposes(&planned), "{planned:?}");
    let present = QuorumShortfall::RecentlyVoting {
        voting: 2,
        validator_count: 4,
        quorum: 3,
    };
    let waits = |w: &PlanWaitReason| matches!(w, PlanWaitReason::Quorum { shortfall: lack, .. } if *lack == present);
    assert!(planned.wait_reasons.iter().any(waits), "{planned:?}");
    assert_eq!(planned.replan_at, Some(world.now + REPORT_RECHECK_INTERVAL));
}

/// It may vote with the next block.
#[test]
fn an_upgrade_does_not_restart_a_briefly_lagging_validator_that_the_quorum_needs() {
    for (n, catches_up, restarts) in [(2, false, true), (2, true, false), (4, true, true)] {
        let world = World::new(n, 10, true);
        let mut observed = world.observe();
        let seat = observed.observed_cluster.seats.last_mut().unwrap();
        seat.is_catching_up = catches_up;
        seat.condition = ValidatorCondition::Waiting {
            why: NodeStateReason::Syncing,
            reevaluate_at: None,
        };
        observed.upgrade_rollout = Some(Rollout {
            nodes_to_revive: Vec::new(),
            awaits_block_after_revival: false,
            failed_revived_node: None,
            phase: UpgradePhase::Upgrading,
            may_stop_chain: false,
            current_turn: None,
            outdated_nodes: vec![NodeId::numbered(n)],
        });
        let plan = decide(&world.desired(), &observed, world.now);
        let step = PlanAction::Upgrade(UpgradeStep::Restart(NodeId::numbered(n)));
        assert_eq!(plan.actions.contains(&step), restarts, "{n}: {plan:?}");
    }
}

#[test]
fn nothing_is_removed_before_a_recovered_epoch_has_a_block() {
    let world = World::new(4, 10, true);
    let mut observed = world.observe();
    let place = observed.observed_cluster.instances.first_mut().unwrap();
    (place.created_by, place.has_or_gets_seat) = (InstanceOrigin::Registry, false);
    place.removal_reason = Some(RemovalReason::Silent);
    for keeps_volumes in [true, false] {
        observed.observed_cluster.inhibitors =
            Vec::from_iter(keeps_volumes.then_some(Inhibitor::FirstBlock));
        let plan = decide(&world.desired(), &observed, world.now);
        let removes = |action: &PlanAction| matches!(action, PlanAction::Remove { .. });
        assert_eq!(plan.actions.iter().any(removes), !keeps_volumes, "{plan:?}");
        assert!(
            !keeps_volumes || plan.replan_at.is_some(),
            "it is looked again"
        );
    }
}

/// The new validators are as many as the old ones, and the draft may name any node that has caught up.
#[test]
fn a_recovery_spawns_and_keeps_replacements_even_while_scaling_down() {
    let mut world = World::new(3, 10, true);
    world.target = 2;
    happen(&mut world, &Event::Stop(1)).unwrap();
    world.now += 2 * STOP_GRACE;
    let recovering = Some(RecoveryProgress {
        phase: RecoveryPhase::Surveying,
        summary: Notice::default(),
        members_of_record_in_locked_block: Vec::new(),
    });
    let spawns = |observed: &PlanInput| {
        let plan = decide(&world.desired(), observed, world.now);
        let spawns = plan.actions.iter();
        spawns
            .filter(|action| matches!(action, PlanAction::Spawn { .. }))
            .count()
    };
    let mut observed = world.observe();
    assert_eq!(spawns(&observed), 0);
    observed.observed_cluster.recovery = recovering.clone();
    assert_eq!(spawns(&observed), 1);

    let mut world = World::new(4, 10, false);
    world.set.pop();
    world.target = 3;
    if let Some(node) = world.nodes.get_mut(&4) {
        node.surplus = Some(Now::ZERO);
    }
    for (recovering, removed) in [(None, true), (recovering, false)] {
        let mut observed = world.observe();
        observed.observed_cluster.recovery = recovering;
        let plan = decide(&world.desired(), &observed, world.now);
        let removes = |action: &PlanAction| matches!(action, PlanAction::Remove { .. });
        assert_eq!(plan.actions.iter().any(removes), removed, "{plan:?}");
    }
}

#[test]
fn scaling_changes_one_validator_at_a_time_and_keeps_the_leader() {
    let mut world = World::new(4, 10, true);
    for target in [5, 7, 4] {
        happen(&mut world, &Event::Scale(target)).unwrap();
        happen(&mut world, &Event::Wait(240)).unwrap();
        happen(&mut world, &Event::Wait(240)).unwrap();
        assert!(world.is_whole(), "{target}: {:?}", world.set);
        assert!(world.set.contains(&1), "{:?}", world.set);
    }
    assert_eq!((world.raised, world.spawned), (3, 3));
    assert_eq!(
        world.nodes.keys().copied().collect::<Vec<_>>(),
        [1, 2, 3, 4]
    );
}

#[test]
fn scaling_up_waits_until_no_validator_is_failed() {
    let mut world = World::new(4, 10, true);
    world.broken = true;
    happen(&mut world, &Event::Stop(1)).unwrap();
    happen(&mut world, &Event::Scale(6)).unwrap();
    happen(&mut world, &Event::Wait(40)).unwrap();
    let planned = world.plan();
    let raise = PlanWaitReason::ScaleUpDeferred {
        current_validators: 4,
        target_validators: 6,
    };
    assert!(planned.wait_reasons.contains(&raise), "{planned:?}");
    assert_eq!((world.set.len(), world.spawned), (4, 1));
    world.broken = false;
    happen(&mut world, &Event::Wait(120)).unwrap();
    assert!(world.is_whole(), "{:?}", world.set);
}

#[test]
fn a_departure_is_refused_below_the_minimum_size_or_without_a_voting_quorum() {
    let world = World::new(4, 10, true);
    let mut observed = world.observe();

    // The seat is found by its key, whatever the record calls it.
    let seat = &mut observed.observed_cluster.seats[1].member;
    seat.node_id = NodeId::numbered(9);
    let second = seat.public_key;
    assert_eq!(check_departure(&observed.observed_cluster, &second), Ok(()));
    observed.observed_cluster.runtime_starts_nodes = false;
    observed.observed_cluster.rules.min_validators = 4;
    let lack = QuorumShortfall::BelowMinNodes {
        remaining_validators: 3,
        min: 4,
    };
    assert_eq!(
        check_departure(&observed.observed_cluster, &second),
        Err(lack)
    );
    observed.observed_cluster.rules.min_validators = 2;
    assert_eq!(check_departure(&observed.observed_cluster, &second), Ok(()));
    for seat in &mut observed.observed_cluster.seats[2..] {
        seat.condition = ValidatorCondition::Waiting {
            why: NodeStateReason::HeartbeatOverdue,
            reevaluate_at: None,
        };
    }
    let lack = QuorumShortfall::Voting {
        voting: 2,
        validator_count: 4,
        quorum: 3,
    };
    assert_eq!(
        check_departure(&observed.observed_cluster, &second),
        Err(lack)
    );
}

#[test]
fn a_recovery_spawns_a_node_for_each_missing_member_of_the_validator_set_in_a_locked_block() {
    let mut world = World::new(4, 10, true);
    for lost in [3, 4] {
        happen(&mut world, &Event::Stop(lost)).unwrap();
    }
    world.now += 2 * STOP_GRACE;
    let mut observed = world.observe();
    let [a, b, c, d] =
        [0, 1, 2, 3].map(|seat| observed.observed_cluster.seats[seat].member.public_key);
    let new = axolotl_common::PublicKey([77; 32]);
    for (what, locked, expected) in [
        ("no record", vec![], 2),
        ("it replaces a lost validator", vec![a, b, c, new], 2),
        ("it replaces a survivor", vec![a, new, c, d], 3),
        ("it adds a seat", vec![a, b, c, d, new], 3),
    ] {
        observed.observed_cluster.recovery = Some(RecoveryProgress {
            phase: RecoveryPhase::Surveying,
            summary: Notice::default(),
            members_of_record_in_locked_block: locked,
        });
        let plan = decide(&world.desired(), &observed, world.now);
        let spawns = plan
            .actions
            .iter()
            .filter(|action| matches!(action, PlanAction::Spawn { .. }));
        assert_eq!(spawns.count(), expected, "{what}: {plan:?}");
    }
}

#[test]
fn no_candidate_is_surplus_until_every_validator_has_reported_to_a_restarted_registry() {
    let mut world = World::new(4, 10, false);
    world.nodes.insert(5, world.nodes[&1].clone());
    let mut observed = world.observe().observed_cluster;
    assert_eq!(
        surplus_candidates(&world.desired(), &observed),
        [NodeId::numbered(5)]
    );

    observed.seats[0].condition = ValidatorCondition::Waiting {
        why: NodeStateReason::NotSeenSinceStart,
        reevaluate_at: None,
    };
    assert_eq!(surplus_candidates(&world.desired(), &observed), []);
}
