use prometheus_client::{encoding::text::encode, registry::Registry};

use super::*;
use crate::{
    StorageOptions,
    tests::support::{grow, open},
};

#[test]
fn writing_a_checkpoint_records_its_duration() {
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        blocks_per_checkpoint: 2,
        ..StorageOptions::default()
    };
    let chain = open(dir.path(), options);
    grow(&chain, 5);
    chain.shared.checkpointer.lock().join().unwrap();
    let mut registry = Registry::default();
    chain
        .metrics()
        .declare(&mut MetricCatalog::new(&mut registry));
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    let mut lines = text.lines();
    let count = lines.find_map(|line| line.strip_prefix("axolotl_chain_checkpoint_seconds_count "));
    assert!(count.unwrap().parse::<u64>().unwrap() > 0, "{text}");
}
