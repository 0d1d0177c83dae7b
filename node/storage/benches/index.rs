//! What the index of transactions costs as it grows: `cargo bench -p axolotl-storage --bench index [-- ENTRIES]`.
//!
//! Checkpoints of 15,000 transactions, as under full load, with nothing else in them. Each row is the mean of the 16 last ones.
#![allow(clippy::unwrap_used, reason = "as in tests")]

use std::{hint::black_box, ops::Range, time::Instant};

use alloy_consensus::Header;
use alloy_primitives::{B256, keccak256};
use axolotl_storage::{
    schema::Checkpoint,
    state_store::{PendingChanges, StateHistoryRetention, StateStore},
};

const CHECKPOINT: u64 = 15_000;
const MEASURED: u64 = 16 * CHECKPOINT;
const CACHE_BYTES: usize = 16 << 20;
const LOOKUPS: u64 = 10_000;

fn hash(n: u64) -> B256 {
    keccak256(n.to_be_bytes())
}

/// The first number of a file of `/proc/self`, after a label.
fn counter(file: &str, label: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap();
    let mut words = text.split_once(label).unwrap().1.split_whitespace();
    words.next().unwrap().parse().unwrap()
}

/// Bytes that this process has written, and nanoseconds that it has run.
fn spent() -> [u64; 2] {
    [counter("io", "wchar:"), counter("schedstat", "")]
}

fn add(store: &StateStore, entries: Range<u64>) {
    let checkpoint = Checkpoint {
        genesis_hash: B256::ZERO,
        block_hash: Header::default().hash_slow(),
        header: Header::default(),
        block_log_end: 0,
        validator_sets: Default::default(),
        newest_epoch_starts_at_next_block: false,
        record_due_in_next_block: None,
        highest_authority_generation: 0,
    };
    for first in entries.step_by(CHECKPOINT as usize) {
        let numbers = first..first + CHECKPOINT;
        let pending = PendingChanges {
            transaction_positions: numbers.map(|n| (hash(n), (n, 0))).collect(),
            ..PendingChanges::default()
        };
        store.commit(&pending, &checkpoint).unwrap();
    }
}

/// Microseconds of a lookup, of the hashes from number `first` on.
fn lookup_us(store: &StateStore, first: u64, is_there: bool) -> f64 {
    let (_, base) = store.checkpoint_view().unwrap();
    let started = Instant::now();
    for n in first..first + LOOKUPS {
        let found = black_box(base.possible_positions(&hash(n)).unwrap());
        assert_eq!(found.first().copied(), is_there.then_some((n, 0)));
    }
    started.elapsed().as_secs_f64() * 1e6 / LOOKUPS as f64
}

fn main() {
    let most = std::env::args().find_map(|argument| argument.parse().ok());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let store = StateStore::open(&path, CACHE_BYTES, StateHistoryRetention::All).unwrap();
    println!(
        "| Entries | bytes written for each | CPU for each | lookup | of a missing hash | file |"
    );
    println!("|---|---|---|---|---|---|");
    let (mut entries, mut next) = (0, MEASURED);
    while next <= most.unwrap_or(16_000_000) {
        add(&store, entries..next - MEASURED);
        let before = spent();
        add(&store, next - MEASURED..next);
        let after = spent();
        println!(
            "| {next} | {} | {:.1} µs | {:.1} µs | {:.1} µs | {} MB |",
            (after[0] - before[0]) / MEASURED,
            (after[1] - before[1]) as f64 / 1e3 / MEASURED as f64,
            lookup_us(&store, 0, true),
            lookup_us(&store, next, false),
            path.metadata().unwrap().len() / 1_000_000
        );
        (entries, next) = (next, 4 * next);
    }
}
