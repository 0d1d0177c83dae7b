//! The store that release 6eadb4c wrote.

use std::{collections::BTreeSet, fs, process::Command};

use axolotl_common::{Epoch, NodeId};
use axolotl_registry_core::types::node::DepartureKind;
use tempfile::TempDir;

use super::*;
use crate::store::MAX_EVENTS;

fn released() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let releases = std::path::absolute("../tests/releases").unwrap();
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(releases.join("chain-6eadb4c.tar.gz"))
        .args(["--strip-components=3", "./registry/store"])
        .current_dir(dir.path())
        .status();
    assert!(unpacked.unwrap().success());
    dir
}

fn set(store: &mut Store, table: StoreTable, label: &str, field: &str, value: &str) {
    let record = store.backend.get(table, label.as_bytes()).unwrap();
    let mut record: Value = decode("test", &record.unwrap()).unwrap();
    record[field] = value.into();
    let mut batch = StoreWriteBatch::default();
    batch.put(table, label, &record);
    store.commit(batch).unwrap();
}

#[test]
fn a_migration_that_is_interrupted_at_any_point_loses_no_data() {
    let dir = released();
    let log = dir.path().join("db");
    let before = fs::read(&log).unwrap().len();
    let store = Store::open(dir.path()).unwrap();
    let content = |store: &Store| {
        let events = store.events_after(0, MAX_EVENTS).unwrap();
        (store.load().unwrap(), events, store.store_id().unwrap())
    };
    let expected = content(&store);
    let (stored, events, id) = &expected;
    assert_eq!(id, "40664e45216ce996");
    assert_eq!(
        (
            stored.epoch_state.epoch_in_force,
            stored.epoch_records.len()
        ),
        (Epoch(1), 1)
    );
    assert_eq!(events.last().unwrap().id, 4_294_967_356);
    let instances = stored
        .nodes
        .values()
        .map(|node| node.instance_label.clone());
    assert!(instances.eq([1, 2, 3, 5].map(|n| Some(NodeId::numbered(n)))));

    // sled appends, so a crash leaves a prefix of its log. Every record is longer than the step.
    let written = fs::read(&log).unwrap();
    let after = written.iter().rposition(|byte| *byte > 1).unwrap();
    let mut formats = BTreeSet::new();
    for cut in (before..after).step_by(64).chain([after, written.len()]) {
        let crashed = released();
        fs::write(crashed.path().join("db"), &written[..cut]).unwrap();
        let store = Store::open_any(crashed.path()).unwrap();
        formats.extend(store.get_meta::<u32>("format").unwrap());
        assert_eq!(content(&store.prepare().unwrap()), expected, "cut at {cut}");
    }
    assert_eq!(formats, [FIRST_FORMAT, FORMAT].into());
}

#[test]
fn a_migration_preserves_node_drains_and_removals_that_are_in_progress() {
    let dir = released();
    let mut store = Store::open_any(dir.path()).unwrap();
    let removing = "it does not vote, and it was stopped: it was removed by hand";
    set(&mut store, StoreTable::Nodes, "node1", "leaving", "Drain");
    set(
        &mut store,
        StoreTable::Managed,
        "node1",
        "stopped",
        "drained by the operator",
    );
    set(
        &mut store,
        StoreTable::Managed,
        "node2",
        "removing",
        removing,
    );
    set(&mut store, StoreTable::Nodes, "node5", "runs_as", "node2");
    let mut batch = StoreWriteBatch::default();
    batch.remove(StoreTable::Managed, "node3");
    store.commit(batch).unwrap();

    let stored = store.prepare().unwrap().load().unwrap();
    let node = |number| &stored.nodes[&NodeId::numbered(number)];
    let managed = |number| &stored.managed_nodes[&NodeId::numbered(number)];
    assert_eq!(node(1).requested_departure, Some(DepartureKind::Drain));
    assert_eq!(managed(1).deliberate_stop, Some(DeliberateStop::Drained));
    assert_eq!(
        managed(2).removal_reason,
        Some(RemovalReason::Stopped(DeliberateStop::Removed))
    );
    assert_eq!(node(5).instance_label, Some(NodeId::numbered(2)));
    assert_eq!(node(3).instance_label, None);
}

#[test]
fn an_unreadable_record_fails_the_migration_and_leaves_the_store_in_the_old_format() {
    let dir = released();
    let mut store = Store::open_any(dir.path()).unwrap();
    let node = store.backend.get(StoreTable::Nodes, b"node1").unwrap();
    set(&mut store, StoreTable::Managed, "node5", "number", "five");
    assert!(matches!(migrate(&mut store), Err(StoreError::Value { .. })));
    assert_eq!(store.get_meta("format").unwrap(), Some(FIRST_FORMAT));
    assert_eq!(
        store.backend.get(StoreTable::Nodes, b"node1").unwrap(),
        node
    );
}
