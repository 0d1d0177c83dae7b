//! Hand-started nodes that are drained, removed or rebuilt.

use axolotl_common::registry_api::{Directive, NodeState};

use super::{
    cluster::disk,
    hand_started::{Site, label},
    *,
};

/// Four validators, and node5 as a spare.
fn five(disk: &mut Disk) -> Site<'_> {
    Site::start(disk, ClusterRules::for_validators(4), &[1, 2, 3, 4, 5])
}

fn state_of(site: &mut Site<'_>, node: u8) -> Option<NodeState> {
    site.status().nodes.get(&label(node)).map(|node| node.state)
}

fn fail(site: &mut Site<'_>, node: u8) {
    site.running.remove(&node);
    site.pass(20);
}

#[test]
fn a_removed_node_disappears_from_the_status_and_cannot_register_again_once_revoked() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    fail(&mut site, 5);
    assert_eq!(state_of(&mut site, 5), Some(NodeState::Failed));
    site.input(|core, at| core.admin().leave(at, &label(5), DepartureKind::Delete))
        .unwrap();
    assert_eq!(state_of(&mut site, 5), None);
    assert!(
        site.input(|core, at| core
            .admin()
            .set_standing(at, &label(5), SeatApproval::Approved))
            .is_err()
    );
    site.input(|core, at| {
        core.admin()
            .set_standing(at, &label(5), SeatApproval::Revoked)
    })
    .unwrap();

    let mut site = site.restart_registry();
    assert_eq!(state_of(&mut site, 5), None);
    site.pass(5);
    assert!(
        site.register(5, 5, 5, 1).is_err(),
        "a copy of its disk is refused"
    );
    let refusal = site.register(5, 5, 5, 2).unwrap_err();
    assert!(refusal.to_string().contains("is barred"), "{refusal}");
}

#[test]
fn a_removed_validator_is_shown_in_the_status_while_it_is_still_in_the_validator_set() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    site.input(|core, at| core.admin().leave(at, &label(4), DepartureKind::Delete))
        .unwrap();
    fail(&mut site, 4);
    assert_eq!(state_of(&mut site, 4), Some(NodeState::Failed));
    site.register(4, 4, 4, 2).unwrap();
    let is_leaving = |site: &mut Site<'_>| {
        site.status()
            .planned_work
            .iter()
            .any(|step| step.code == "departure")
    };
    assert!(is_leaving(&mut site), "a restart cancels nothing");
    site.input(|core, at| {
        core.admin()
            .set_standing(at, &label(4), SeatApproval::Approved)
    })
    .unwrap();
    assert!(!is_leaving(&mut site));
}

#[test]
fn a_drained_node_is_stopped_and_returns_with_its_next_start() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    site.input(|core, at| core.admin().leave(at, &label(5), DepartureKind::Drain))
        .unwrap();
    site.input(|core, at| {
        core.reconciler()
            .start_action(at, PlanAction::Dismiss(label(5)))
    });
    fail(&mut site, 5);
    assert_eq!(state_of(&mut site, 5), Some(NodeState::Stopped));
    site.register(5, 5, 5, 2).unwrap();
    assert!(
        !site
            .connect(5)
            .iter()
            .any(|order| matches!(order, Directive::Stop { .. }))
    );
    site.pass(10);
    assert_eq!(site.status().spares.ready_count, 1);
}

#[test]
fn a_rebuilt_node_needs_a_new_approval_which_removes_its_old_key_from_the_status() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    for (earlier, later) in [(5, 6), (6, 7)] {
        fail(&mut site, earlier);
        assert_eq!(site.register(later, 5, 5, 1).unwrap().node_id, label(later));
        assert_eq!(
            state_of(&mut site, earlier),
            Some(NodeState::Failed),
            "a stranger hides no failure"
        );
        let refused = site.input(|core, at| {
            core.admin()
                .set_standing(at, &label(5), SeatApproval::Approved)
        });
        assert_eq!(
            refused.unwrap_err().to_string(),
            CallRefusal::EarlierKey {
                node: label(5),
                new_label: label(later)
            }
            .to_string()
        );
        site.input(|core, at| {
            core.admin()
                .set_standing(at, &label(later), SeatApproval::Approved)
        })
        .unwrap();
        assert_eq!(state_of(&mut site, earlier), None);
    }
}

/// Stores `count` records like that of `model`, each with a key of its own.
pub(super) fn store_copies(site: &mut Site<'_>, model: u8, count: usize) {
    site.input(|core, at| {
        core.turn(at, |core, out| {
            let state = &mut core.cluster.kernel;
            let model = state.nodes.all()[&label(model)].record.clone();
            // Above the labels that the tests ask for.
            for number in (state.highest_node_number() + 100..).take(count) {
                let mut seed = [0; 32];
                seed[..8].copy_from_slice(&number.to_be_bytes());
                let mut record = model.clone();
                (record.label, record.node_number) = (NodeId::numbered(number), number);
                record.public_key = axolotl_common::KeyPair::from_seed(&seed).public();
                state.nodes.put(record, out);
            }
        })
    });
}

/// Returns whether a registration with the join token finds a place.
fn finds_place(site: &mut Site<'_>, node: u8, incarnation: u64) -> bool {
    match site.register(node, node, node, incarnation) {
        Ok(_) => true,
        Err(CallError::Refused(CallRefusal::Full)) => false,
        Err(other) => panic!("node{node}: {other}"),
    }
}

fn remove(site: &mut Site<'_>, node: u8) {
    site.input(|core, at| core.admin().leave(at, &label(node), DepartureKind::Delete))
        .unwrap();
}

fn is_listed(site: &mut Site<'_>, node: u8) -> bool {
    let peers = crate::kernel::discovery::peers(&site.core().cluster.kernel);
    peers
        .iter()
        .any(|peer| peer.public_key == key(node).public())
}

#[test]
fn a_removed_node_frees_its_registration_slot_and_needs_a_free_slot_to_return() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    assert!(finds_place(&mut site, 6, 1));
    store_copies(&mut site, 6, crate::MAX_INELIGIBLE_NODES - 1);
    assert!(!finds_place(&mut site, 7, 1));
    assert!(finds_place(&mut site, 6, 2), "a restart keeps the place");
    remove(&mut site, 6);
    assert!(finds_place(&mut site, 7, 1));
    assert!(!finds_place(&mut site, 6, 3));
    assert!(!is_listed(&mut site, 6));
    remove(&mut site, 7);
    assert!(finds_place(&mut site, 6, 3));
    assert!(is_listed(&mut site, 6));
}

#[test]
fn a_removed_node_does_not_return_by_draining_itself() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    assert!(finds_place(&mut site, 6, 1));
    remove(&mut site, 6);
    let signed = VerifiedCaller {
        key: key(6).public(),
        request_counter: u64::MAX,
    };
    site.input(|core, at| core.nodes().leave(at, signed, &label(6)))
        .unwrap();
    assert!(!is_listed(&mut site, 6));
}

#[test]
fn an_approved_key_can_register_when_records_of_removed_nodes_fill_the_registry() {
    let mut disk = disk();
    let mut site = five(&mut disk);
    assert!(finds_place(&mut site, 6, 1));
    remove(&mut site, 6);
    store_copies(
        &mut site,
        6,
        crate::MAX_NODES_KNOWN - crate::MAX_INELIGIBLE_NODES - 2,
    );
    assert!(finds_place(&mut site, 7, 1));
    assert!(!finds_place(&mut site, 8, 1));
    let approved = &mut site.core().cluster.kernel.rules.approved_validator_keys;
    approved.insert(key(8).public());
    assert!(finds_place(&mut site, 8, 1));
}
