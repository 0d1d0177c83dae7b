//! A store that learns of a record after it has given away labels that the record names.

use axolotl_common::{Epoch, EpochRecord, Height, membership::RecordKind};
use proptest::prelude::*;

use super::{
    cluster::disk,
    hand_started::{Site, label},
    owners::node,
    *,
};
use crate::kernel::membership::EpochRecordSource;

/// The key of the validator that another store has seated as node5.
const SEATED_ELSEWHERE: u8 = 50;

fn four(disk: &mut Disk) -> Site<'_> {
    Site::start(disk, ClusterRules::for_validators(4), &[1, 2, 3, 4])
}

/// Stores the record with which another store gave the seat of node4 to its own node5.
fn learn_record(site: &mut Site<'_>) {
    let chain = site.core().state().membership.chain().unwrap();
    let mut members = chain.validators_in_force.members().to_vec();
    members[3] = Member {
        node_id: label(5),
        ..node(SEATED_ELSEWHERE)
    };
    let record = EpochRecord {
        number: Epoch(1),
        kind: RecordKind::Planned,
        predecessor_hash: chain.validators_in_force.record_hash(),
        members,
        starts_after_height: Height(1),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    };
    let signed = record.sign(&chain.genesis_document.chain(), &key(99));

    site.input(|core, at| {
        core.turn(at, |core, out| {
            let membership = &mut core.cluster.kernel.membership;
            membership.add_record(signed, EpochRecordSource::Reported, out);
        })
    });
    site.epoch = 1;
}

fn approve(site: &mut Site<'_>, node: u8) {
    let label = site.label_of(node);
    site.input(|core, at| {
        core.admin()
            .set_standing(at, &label, SeatApproval::Approved)
    })
    .unwrap();
}

#[test]
fn a_spare_with_the_label_of_a_validator_is_relabelled_and_gets_a_seat() {
    for is_validator_running in [false, true] {
        let mut disk = disk();
        let mut site = four(&mut disk);
        assert_eq!(site.register(5, 5, 5, 1).unwrap().node_id, label(5));
        approve(&mut site, 5);

        learn_record(&mut site);
        assert_eq!(site.label_of(5), label(6));
        if is_validator_running {
            let response = site.register(SEATED_ELSEWHERE, 5, 9, 1).unwrap();
            assert_eq!(response.node_id, label(5));
        }
        site.running.remove(&4);
        site.pass(30);

        // The spare takes the seat of the lost node5, or else that of a drained node.
        if is_validator_running {
            site.leave(&label(2), DepartureKind::Drain);
        }
        site.reconcile();
        let chain = site.core().state().membership.chain().unwrap();
        let pending = &chain.pending_epoch_record.as_ref().unwrap().record;
        let spare = Member {
            node_id: label(6),
            ..node(5)
        };
        assert!(pending.members.contains(&spare), "{pending:?}");
    }
}

#[test]
fn a_relabelled_node_keeps_its_control_stream_and_learns_its_label_by_registering() {
    let mut disk = disk();
    let mut site = four(&mut disk);
    site.register(5, 5, 5, 1).unwrap();
    let signed = site.signed(5);
    let stream = site
        .input(|core, at| core.nodes().open_control_stream(at, signed, 0))
        .unwrap();

    learn_record(&mut site);
    let sent = SentDirectives::default();
    let directives = site.input(|core, at| core.nodes().poll_directives(at, &stream, sent));
    assert!(directives.is_some());

    let signed = site.signed(5);
    let refused = site.input(|core, at| core.nodes().poll_health(at, Some(signed), &label(5)));
    assert!(matches!(
        refused,
        Err(CallError::Refused(CallRefusal::NotYours { .. }))
    ));
    assert_eq!(site.register(5, 5, 5, 1).unwrap().node_id, label(6));
}

#[test]
fn a_record_that_validators_would_discard_is_not_signed() {
    let with_label_twice = Member {
        node_id: label(1),
        ..node(5)
    };
    let with_volume_twice = Member {
        volume_id: node(1).volume_id,
        ..node(5)
    };
    for (newcomer, is_signed) in [
        (with_label_twice, false),
        (with_volume_twice, false),
        (node(5), true),
    ] {
        let mut disk = disk();
        let mut site = four(&mut disk);
        let members = vec![node(1), node(2), node(3), newcomer.clone()];
        site.input(|core, at| {
            core.reconciler()
                .propose_members(at, members, SeatChange::Renumbered)
        });

        let chain = site.core().state().membership.chain().unwrap();
        let is_pending = chain.pending_epoch_record.is_some();
        assert_eq!(is_pending, is_signed, "{newcomer:?}");
    }
}

#[test]
fn a_node_with_the_volume_of_an_unregistered_validator_is_no_spare() {
    let mut disk = disk();
    let mut site = four(&mut disk);
    learn_record(&mut site);
    site.running.remove(&4);
    site.register(6, 6, 6, 1).unwrap();
    approve(&mut site, 6);
    site.pass(30);
    assert_eq!(site.status().spares.ready_count, 1);

    let nodes = site.core().cluster.kernel.nodes.all_mut();
    nodes.get_mut(&label(6)).unwrap().record.volume_id = node(SEATED_ELSEWHERE).volume_id;
    assert_eq!(site.status().spares.ready_count, 0);
}

#[derive(Clone, Copy, Debug)]
enum LabelEvent {
    /// A key registers with the join token, and requests a label.
    Join {
        node: u8,
        requested: u8,
    },
    /// A key registers with the token of an instance.
    JoinAsInstance {
        node: u8,
        instance: u8,
    },
    LearnRecord,
    /// Every node but the first four falls silent, which frees its label for a request.
    Silence,
    RestartRegistry,
}

fn label_events() -> impl Strategy<Value = Vec<LabelEvent>> {
    let keys = || prop_oneof![5..9u8, Just(SEATED_ELSEWHERE)];
    let event = prop_oneof![
        4 => (keys(), 4..8u8).prop_map(|(node, requested)| LabelEvent::Join { node, requested }),
        2 => (keys(), 5..8u8)
            .prop_map(|(node, instance)| LabelEvent::JoinAsInstance { node, instance }),
        2 => Just(LabelEvent::LearnRecord),
        1 => Just(LabelEvent::Silence),
        1 => Just(LabelEvent::RestartRegistry),
    ];
    prop::collection::vec(event, 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn in_any_order_of_events_a_recorded_label_belongs_to_its_member(events in label_events()) {
        let mut disk = disk();
        let mut site = four(&mut disk);
        for (incarnation, event) in (1..).zip(events) {
            let answer = match event {
                LabelEvent::Join { node, requested } => {
                    Some((node, site.register(node, requested, node, incarnation)))
                }
                LabelEvent::JoinAsInstance { node, instance } => {
                    let token = Some(TokenId::Instance(label(instance)));
                    Some((node, site.register_with(token, node, instance, node, incarnation)))
                }
                LabelEvent::LearnRecord => {
                    if site.epoch == 0 {
                        learn_record(&mut site);
                    }
                    None
                }
                LabelEvent::Silence => {
                    site.running.retain(|node, _| *node <= NODES);
                    site.pass(20);
                    None
                }
                LabelEvent::RestartRegistry => {
                    site = site.restart_registry();
                    None
                }
            };
            if let Some((node, Ok(response))) = answer {
                prop_assert_eq!(response.node_id, site.label_of(node));
            }

            let stored = site.stored().nodes.clone();
            let state = site.core().state();
            let records = state.nodes.all().values().map(|node| &node.record);
            let in_memory: Vec<Member> = records.map(NodeRecord::as_member).collect();
            let in_store: Vec<Member> = stored.values().map(NodeRecord::as_member).collect();
            prop_assert_eq!(&in_memory, &in_store);

            for member in state.current_and_later_members() {
                for node in &in_store {
                    let has_label = node.node_id == member.node_id;
                    prop_assert_eq!(has_label, node.public_key == member.public_key, "{:?}", node);
                }
            }
        }
    }
}
