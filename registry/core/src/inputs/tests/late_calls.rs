//! What a start of the registry does about the runtime calls that its predecessor may still make.

use super::*;
use crate::{
    features::history::types::{KeptData, Release},
    kernel::observe::snapshot,
    types::{instance::StoredManagedNode, reason::RemovalReason},
};

/// Returns the store and the instances of a running chain.
fn formed() -> (Disk, Vec<ListedInstance>) {
    let mut disk = Disk {
        stored: StoreContents::default(),
        left: usize::MAX,
    };
    let mut machine = Vec::new();
    assert!(live(&mut disk, 1, &mut machine).0);
    (disk, machine)
}

/// Returns a second start that has listed these instances.
fn successor<'a>(disk: &'a mut Disk, machine: &[ListedInstance]) -> Life<'a> {
    let mut life = Life::start(disk, 2).unwrap();
    assert_eq!(list(&mut life, machine), []);
    life
}

/// Returns the instances that are to be stopped after a listing.
fn list(life: &mut Life<'_>, machine: &[ListedInstance]) -> Vec<Instance> {
    let listed =
        life.input(|core, at| core.runtime().observe_instances(at, machine.to_vec(), true));
    listed.unwrap().unwrap()
}

fn begin(life: &mut Life<'_>, action: PlanAction) -> Option<RuntimeCommand> {
    life.input(|core, at| core.reconciler().start_action(at, action))
        .unwrap()
}

fn node(number: u64) -> NodeId {
    NodeId::numbered(number)
}

fn instance(number: u64, generation: u64) -> ListedInstance {
    ListedInstance {
        instance: Instance {
            node: node(number),
            spawn_attempt: generation,
            runtime_info: RuntimeInfo::Process { pid: 1 },
            runtime_handle: format!("{number}/{generation}"),
            public_rpc_url: None,
            machine: None,
        },
        created_by: InstanceOrigin::Registry,
        exit: None,
    }
}

fn remove(number: u64) -> PlanAction {
    PlanAction::Remove {
        label: node(number),
        why: RemovalReason::Surplus,
    }
}

fn kept(ordered: Option<KeptStep>, release: Release) -> KeptData {
    KeptData {
        node: node(5),
        was_validator: true,
        contradicts_authority_record: false,
        head_height: axolotl_common::Height(9),
        oldest_held_height: axolotl_common::Height(1),
        removed_at_unix_ms: 0,
        is_key_destroyed: false,
        operator_release_state: release,
        was_archive_node: false,
        ordered_step: ordered,
        file_system_id: None,
    }
}

#[test]
fn a_node_that_registers_during_its_removal_is_not_a_candidate_for_the_validator_set() {
    for (removing, candidates) in [(None, 1), (Some(RemovalReason::Surplus), 0)] {
        let (mut disk, mut machine) = formed();
        let record = StoredManagedNode {
            removal_reason: removing,
            ..StoredManagedNode::new(5, InstanceOrigin::Registry)
        };
        disk.stored.managed_nodes.insert(node(5), record);
        machine.push(instance(5, 1));
        let mut life = successor(&mut disk, &machine);
        life.register(5).unwrap();
        let observed = snapshot::observe(life.core.state(), life.at.monotonic_now, None);
        assert_eq!(observed.candidates.len(), candidates, "{removing:?}");
    }
}

#[test]
fn an_outdated_plan_removes_no_validator_even_if_a_duplicate_has_registered() {
    let (mut disk, machine) = formed();
    let mut duplicate = disk.stored.nodes[&node(2)].clone();
    (duplicate.label, duplicate.node_number) = (node(5), 5);
    duplicate.public_key = key(5).public();
    disk.stored.nodes.insert(node(5), duplicate);
    let mut life = successor(&mut disk, &machine);
    for number in [1, 2] {
        assert_eq!(begin(&mut life, remove(number)), None, "node{number}");
        assert_eq!(
            life.disk.stored.managed_nodes[&node(number)].removal_reason,
            None
        );
    }
}

#[test]
fn a_stop_ordered_before_a_registry_restart_is_not_mistaken_for_a_manual_stop() {
    let (mut disk, machine) = formed();
    let stop = begin(
        &mut successor(&mut disk, &machine),
        PlanAction::Stop(node(1)),
    );
    assert_eq!(
        stop,
        Some(RuntimeCommand::Stop(machine[0].instance.clone()))
    );
    let mut life = Life::start(&mut disk, 3).unwrap();
    list(&mut life, &machine);
    // Its container crashes, and is restarted under the same token.
    list(&mut life, &machine[1..]);
    list(&mut life, &machine);
    for (found, is_wanted) in machine.iter().zip([true, false]) {
        let Instance {
            node,
            runtime_handle: token,
            ..
        } = found.instance.clone();
        let (label, exit) = (node.clone(), InstanceExit::Clean);
        let ended = RuntimeChange::Ended {
            node,
            runtime_handle: token,
            exit,
        };
        life.input(|core, at| core.runtime().instance_changed(at, ended))
            .unwrap();
        let managed = &life.core.state().managed_nodes.managed()[&label];
        assert_eq!(managed.should_run(), is_wanted, "{label}");
        assert_eq!(
            managed.record.stop_ordered_instance_handle, None,
            "it explains one exit"
        );
    }
}

#[test]
fn a_node_process_from_an_earlier_spawn_attempt_is_stopped_and_never_recorded() {
    let (mut disk, mut machine) = formed();
    let stale = std::mem::replace(&mut machine[0], instance(1, 7));
    let mut life = successor(&mut disk, &machine);
    let started = RuntimeChange::Started(stale.clone());
    life.input(|core, at| core.runtime().instance_changed(at, started))
        .unwrap();
    // Also while the instance on record is down.
    machine[0] = stale.clone();
    assert_eq!(list(&mut life, &machine), [stale.instance]);
    let Some(RuntimeCommand::Spawn(spec)) = begin(&mut life, PlanAction::Start(node(1))) else {
        panic!("node1 is not restarted");
    };
    assert_eq!(spec.spawn_attempt, 8);
}

#[test]
fn a_removed_node_that_reappears_is_removed_again_without_changing_its_data_retention() {
    let (mut disk, mut machine) = formed();
    let data = kept(Some(KeptStep::DestroyKey), Release::Time);
    disk.stored
        .removed_nodes_kept_data
        .insert(node(5), data.clone());
    disk.stored.highest_node_number = 5;
    machine.push(instance(5, 1));
    let mut life = successor(&mut disk, &machine);
    assert!(
        life.disk.stored.managed_nodes[&node(5)]
            .removal_reason
            .is_some()
    );
    let expected = RuntimeCommand::Remove {
        node: node(5),
        instance_to_stop: Some(instance(5, 1).instance),
    };
    assert_eq!(begin(&mut life, remove(5)), Some(expected));
    life.input(|core, at| core.runtime().removed(at, &node(5), true))
        .unwrap();
    assert!(!disk.stored.managed_nodes.contains_key(&node(5)));
    assert_eq!(disk.stored.removed_nodes_kept_data[&node(5)], data);
}

#[test]
fn an_erase_order_survives_a_restart_and_only_the_process_that_gave_it_withdraws_it() {
    let erase = || PlanAction::Erase(node(5));
    // No node has reported, so nothing is due by itself.
    let table = [
        (kept(None, Release::None), false, None),
        (kept(None, Release::Forced), true, None),
        (
            kept(Some(KeptStep::Erase), Release::None),
            true,
            Some(KeptStep::Erase),
        ),
    ];
    for (data, is_due, after_failure) in table {
        let (mut disk, machine) = formed();
        disk.stored
            .removed_nodes_kept_data
            .insert(node(5), data.clone());
        let mut life = successor(&mut disk, &machine);
        let ordered =
            |life: &Life<'_>| life.disk.stored.removed_nodes_kept_data[&node(5)].ordered_step;
        assert_eq!(begin(&mut life, erase()).is_some(), is_due, "{data:?}");
        assert_eq!(ordered(&life), is_due.then_some(KeptStep::Erase));
        life.input(|core, at| core.runtime().disposal_failed(at, &node(5)))
            .unwrap();
        assert_eq!(ordered(&life), after_failure, "{data:?}");
    }
}
