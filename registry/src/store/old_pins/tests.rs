use std::time::Duration;

use axolotl_common::{Fork, Member, PublicKey, SupportedVersions, VolumeId};
use axolotl_registry_core::{
    instance::InstanceOrigin,
    stored::{StoreContents, StoreWrite},
};

use super::*;

/// The versions of parameter records that these releases announce.
const V0_6: u32 = 4;
const V0_7: u32 = 5;

/// Returns a store's contents before and after the migration. Each of `nodes` is the pin of a
/// managed node, and the version that the node announced.
fn migrate(nodes: &[(Option<&str>, u32)], writes: &[StoreWrite]) -> (StoreContents, StoreContents) {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let mut batch = StoreWriteBatch::default();
    for (number, &(pin, newest_params_version)) in (1_u8..).zip(nodes) {
        let managed = StoredManagedNode {
            last_started_release: pin.map(str::to_owned),
            ..StoredManagedNode::new(number.into(), InstanceOrigin::default())
        };
        let member = Member {
            node_id: managed.label.clone(),
            public_key: PublicKey([number; 32]),
            volume_id: VolumeId([number; 16]),
        };
        let node = NodeRecord {
            instance_label: Some(managed.label.clone()),
            supported_versions: SupportedVersions {
                newest_params_version,
                ..SupportedVersions::of_this_program(1)
            },
            ..NodeRecord::of_member(&member, number.into())
        };
        batch.put(StoreTable::Managed, managed.label.as_str(), &managed);
        batch.put(StoreTable::Nodes, node.label.as_str(), &node);
    }
    store.commit(batch).unwrap();
    for write in writes {
        store.write(write).unwrap();
    }

    let before = store.load().unwrap();
    store.drop_old_pins().unwrap();
    (before, store.load().unwrap())
}

fn upgrade(from: Option<&str>, to: &str, phase: UpgradePhase, turn: Option<u64>) -> StoreWrite {
    StoreWrite::Upgrade(Box::new(Upgrade {
        target_release: to.to_owned(),
        requested_release_name: to.to_owned(),
        previous_release: from.map(str::to_owned),
        phase,
        may_stop_chain: false,
        restarted_node_vote_timeout: Duration::from_mins(1),
        previous_release_data_format: 1,
        previous_release_newest_fork: Fork::PRAGUE,
        previous_release_params_version: V0_6,
        node_being_upgraded: turn.map(NodeId::numbered),
        failed_node_and_setback: None,
        nodes_upgraded_without_turn: Vec::new(),
    }))
}

fn seen(baseline: &str, settled: &str) -> SeenReleases {
    SeenReleases {
        first_seen_release: baseline.to_owned(),
        last_handled_release: settled.to_owned(),
    }
}

fn pins(stored: &StoreContents) -> Vec<Option<&str>> {
    let managed_nodes = stored.managed_nodes.values();
    managed_nodes
        .map(|managed| managed.last_started_release.as_deref())
        .collect()
}

#[test]
fn the_pin_of_an_old_program_is_dropped_with_its_upgrade() {
    let completed = upgrade(None, "/0.6", UpgradePhase::Completed, None);
    let (before, after) = migrate(&[(Some("/0.6"), V0_6); 2], &[completed]);
    assert_eq!(pins(&after), [None, None]);
    assert_eq!(after.upgrade, None);
    assert_eq!(after.nodes, before.nodes);
}

#[test]
fn the_pin_of_a_supported_program_survives() {
    let completed = upgrade(Some("/0.6"), "/0.7", UpgradePhase::Completed, None);
    // The second node started before the file was replaced.
    for second in [V0_7, V0_6] {
        let nodes = [(Some("/0.7"), V0_7), (Some("/0.7"), second)];
        let (before, after) = migrate(&nodes, std::slice::from_ref(&completed));
        assert_eq!(after, before);
    }
}

#[test]
fn an_open_upgrade_keeps_its_target_but_cannot_return_to_an_old_program() {
    let open = upgrade(Some("/0.6"), "/0.7", UpgradePhase::Upgrading, Some(1));
    // The first node has its turn, and has not registered again yet.
    let (_, after) = migrate(&[(Some("/0.7"), V0_6), (Some("/0.6"), V0_6)], &[open]);
    assert_eq!(pins(&after), [Some("/0.7"), None]);

    let upgrade = after.upgrade.unwrap();
    assert_eq!(upgrade.target(), Some("/0.7"));
    assert_eq!(upgrade.previous_release, None);
}

#[test]
fn nodes_do_not_fall_back_to_an_old_baseline() {
    let cases = [
        ([(None, V0_6); 2], seen("0.6", "0.6"), None),
        ([(Some("0.6"), V0_6); 2], seen("0.5", "0.5"), None),
        (
            [(Some("0.7"), V0_7), (None, V0_6)],
            seen("0.6", "0.7"),
            Some(seen("0.7", "0.7")),
        ),
        (
            [(None, V0_7); 2],
            seen("0.7", "0.8"),
            Some(seen("0.7", "0.8")),
        ),
    ];
    for (nodes, declared, expected) in cases {
        let (_, after) = migrate(&nodes, &[StoreWrite::SeenReleases(declared)]);
        assert_eq!(after.configured_node_releases, expected, "{nodes:?}");
    }
}
