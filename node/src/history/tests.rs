use std::{fs, path::Path};

use super::*;

const HEAD: Height = Height(50_000);

fn open(dir: &Path, retention: BlockRetention) -> HistoryRetention {
    HistoryRetention::open(retention, Arc::new(DataDir::open(dir).unwrap())).0
}

#[test]
fn a_promise_to_keep_all_blocks_survives_restarts_retention_settings_and_damage() {
    let dir = tempfile::tempdir().unwrap();
    let limited = open(dir.path(), BlockRetention::Blocks(2_000));
    assert_eq!(limited.floor(Origin::ZERO, HEAD), Height(48_000));
    assert_eq!(limited.report(false), None, "it cannot be a full copy");
    drop(limited);

    open(dir.path(), BlockRetention::Bytes(1))
        .promise()
        .unwrap();
    for retention in [BlockRetention::Bytes(1), BlockRetention::Blocks(2_000)] {
        let history = open(dir.path(), retention);
        assert_eq!(history.retention(), BlockRetention::All);
        assert_eq!(history.floor(Origin::ZERO, HEAD), Height(1));
        assert!(history.report(false).unwrap().keeps_every_block);
    }

    let record = dir.path().join("records").join(FULL_COPY_RECORD);
    assert!(record.exists());
    fs::write(record, "damaged").unwrap();
    assert!(open(dir.path(), BlockRetention::Bytes(1)).is_full_copy());
}

#[test]
fn a_node_backfills_while_its_budget_has_room() {
    let dir = tempfile::tempdir().unwrap();
    let history = open(dir.path(), BlockRetention::Bytes(1 << 20));
    assert_eq!(history.floor(Origin::ZERO, HEAD), Height(1));
    fs::write(dir.path().join("filler"), vec![0; 800 << 10]).unwrap();
    history.measure();
    assert_eq!(history.floor(Origin::ZERO, HEAD), Height(49_000));
    assert_eq!(history.budget().unwrap().excess_bytes(), 0);
}
