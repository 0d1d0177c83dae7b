//! Damage at random places of a stopped node's files: whatever is read afterwards is what was written, or an error or a
//! report says that it is not.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_primitives::B256;
use axolotl_common::{
    BlockRanges, CommitCertificate, Epoch, FinalityProof, Hash, Height, KeyPair, Member, NodeId,
    Round, VolumeId,
    genesis::{AxolotlGenesis, dev_genesis},
};
use axolotl_ledger::{
    FlatState, MemoryState, StateDiff,
    state::{FIRST_KEY, LAST_KEY, stored_root},
};

use crate::{
    ConsensusLog, DataDir,
    block_log::{BLOCK_LOG_OPTIONS, BlockLog, BlockToAppend},
    state_store::{
        HistoricalState, PendingChanges, ReverseDiff, ScrubCursor, StateHistoryRetention,
        StateStore, StateStoreError, tests as state,
    },
};

/// Directories that are damaged, each in one place.
const SEEDS: u64 = 2_000;
const HEIGHTS: u64 = 12;
/// The node joined by state sync, and has backfilled down to this block. Below it, it has only one
/// that begins an epoch.
const OLDEST: u64 = 4;
const EPOCH_BLOCK: u64 = 2;
/// The files that say what the block log holds.
const CLAIMS: [&str; 4] = ["oldest", "oldest.copy", "marks.json", "marks.copy"];
const RECORDS: [&str; 2] = ["promises", "peers"];

const UNVERIFIED_BELOW: Height = Height(9);

fn without_receipts() -> BlockRanges {
    BlockRanges::of(Height(5), Height(7))
}

/// Makes the files of a node that ran for some blocks and was stopped. Returns the end of the
/// block log.
fn fill(dir: &Path) -> u64 {
    let mut data = DataDir::open(dir).unwrap();
    data.set_label(NodeId::numbered(7)).unwrap();
    let member = Member {
        node_id: NodeId::numbered(7),
        public_key: KeyPair::from_seed(&[1; 32]).public(),
        volume_id: VolumeId([1; 16]),
    };
    let axolotl: AxolotlGenesis =
        serde_json::from_value(serde_json::json!({ "validators": [member] })).unwrap();
    let genesis = serde_json::to_vec_pretty(&dev_genesis(&axolotl, 1)).unwrap();
    data.set_genesis(&genesis).unwrap();
    for name in RECORDS {
        data.write_record(name, name.repeat(9).as_bytes()).unwrap();
    }
    let (mut votes, _) = ConsensusLog::open(&data.consensus_dir()).unwrap();
    let (blocks, _) = BlockLog::open(
        &dir.join("blocks"),
        BLOCK_LOG_OPTIONS,
        axolotl_common::Origin::ZERO,
        Height(0),
        0,
    )
    .unwrap();
    for height in 1..=HEIGHTS {
        let vote = [height as u8; 90];
        votes.append(Epoch(0), Height(height), &vote).unwrap();
        votes.sync().unwrap();
        let certificate = CommitCertificate {
            epoch: Epoch(0),
            height: Height(height),
            round: Round(0),
            block_hash: Hash([height as u8; 32]),
            signatures: Vec::new(),
        };
        let block = BlockToAppend {
            height: Height(height),
            encoded_block: &[height as u8; 300],
            proof: &FinalityProof::Certificate(certificate),
            receipts: None,
            senders: &[],
        };
        if height >= OLDEST || height == EPOCH_BLOCK {
            blocks.append(&block).unwrap();
            blocks.sync().unwrap();
        }
    }
    blocks.set_oldest(Height(OLDEST)).unwrap();
    let marks = blocks.marks();
    marks.note_unverified(UNVERIFIED_BELOW).unwrap();
    marks.note_without_receipts(&without_receipts()).unwrap();
    votes
        .append_pinned(Epoch(0), Height(HEIGHTS), b"seal")
        .unwrap();
    votes.sync().unwrap();
    blocks.sync_index().unwrap();
    data.mark_stopped().unwrap();
    blocks.end()
}

const STATE: &str = "state";
const ACCOUNTS: u64 = 500;
const LATER_COMMITS: usize = 2;
/// A transaction in the short index.
const SHORTENED: B256 = B256::repeat_byte(7);
const CACHE_BYTES: usize = 64 << 10;

/// Makes a state store with a block of history. While it is open, its file is what a crash would leave.
fn fill_state(path: &Path) -> StateStore {
    let store = StateStore::open(path, CACHE_BYTES, StateHistoryRetention::All).unwrap();
    let mut pending = state::pending(ACCOUNTS);
    pending.add_reverse_diff(Arc::new(ReverseDiff {
        height: 1,
        timestamp_secs: 1,
        overwritten_values: pending.diff.inverse(&MemoryState::default()).unwrap(),
    }));
    // This position does not fit into the short index.
    pending
        .transaction_positions
        .insert(B256::ZERO, (1, 1 << 16));
    store.commit(&pending, &state::checkpoint(1)).unwrap();
    let mut later = PendingChanges::default();
    later.transaction_positions.insert(SHORTENED, (1, 1));
    store.add_index(&later).unwrap();
    // Later commits reuse pages near the start, so that a file without its end still has all that opening it reads.
    for _ in 0..LATER_COMMITS {
        store
            .commit(&PendingChanges::default(), &state::checkpoint(1))
            .unwrap();
    }
    store
}

/// Everything in the state store.
fn read_state(path: &Path) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    read_store(&StateStore::open(
        path,
        CACHE_BYTES,
        StateHistoryRetention::All,
    )?)
}

fn read_store(store: &StateStore) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let (checkpoint, base) = store.checkpoint_view()?;
    let base = Arc::new(base);
    // An empty file is a new store, which is built from the blocks.
    let checkpoint = checkpoint.ok_or("the store is new")?;
    let mut seen = vec![format!("{checkpoint:?} {}", stored_root(&*base)?)];
    let past = HistoricalState::new(Arc::clone(&base), 0);
    for state in [&*base as &dyn FlatState, &past] {
        let mut diff = StateDiff::default();
        state.accounts_from(FIRST_KEY, LAST_KEY, &mut |key, account| {
            diff.accounts.insert(key, Some(*account));
        })?;
        for account in diff.accounts.keys() {
            let slots = diff.storage.entry(*account).or_default();
            state.storage_from(account, FIRST_KEY, LAST_KEY, &mut |slot, value| {
                slots.insert(slot, value);
            })?;
        }
        // An absent key is one more thing that damage could make of a stored one.
        for key in state::pending(ACCOUNTS).diff.accounts.keys() {
            assert_eq!(
                state.account(key)?,
                diff.accounts.get(key).copied().flatten()
            );
        }
        seen.push(format!("{diff:?}"));
    }
    for key in state::pending(ACCOUNTS).diff.branches.keys() {
        seen.push(format!("{:?}", base.branch(key)?));
    }
    for hash in state::pending(ACCOUNTS).diff.code.keys() {
        seen.push(format!("{:?}", base.code(hash)?));
    }
    for hash in [B256::ZERO, SHORTENED] {
        seen.push(format!("{:?}", base.possible_positions(&hash)?));
    }
    Ok(seen)
}

/// Everything that a node reads, one line each.
///
/// # Errors
/// What an operator would read.
fn read(dir: &Path, log_end: u64) -> Result<Vec<String>, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let data = DataDir::open(dir).map_err(|e| text(&e))?;
    let mut seen = vec![format!(
        "{} {} {} {:?} {}",
        data.key().public(),
        data.volume_id(),
        data.incarnation(),
        data.label(),
        data.was_stopped()
    )];
    if !data.log_matches_volume() {
        return Err("the log is of another volume".to_owned());
    }
    let genesis = data.genesis().map_err(|e| text(&e))?;
    seen.push(format!("{:?}", genesis.map(|document| document.hash())));
    for name in RECORDS {
        seen.push(format!("{:?}", data.record(name).map_err(|e| text(&e))?));
    }
    let (votes, report) = ConsensusLog::open(&data.consensus_dir()).map_err(|e| text(&e))?;
    if !report.damaged_ranges.is_empty() || report.truncated_tail.is_some() {
        return Err(format!("{report:?}"));
    }
    for record in votes.all() {
        seen.push(format!("{:?}", record.map_err(|e| text(&e))?));
    }
    seen.push(format!("{:?}", votes.kept()));
    let blocks = BlockLog::open(
        &dir.join("blocks"),
        BLOCK_LOG_OPTIONS,
        axolotl_common::Origin::ZERO,
        Height(HEIGHTS),
        log_end,
    );
    let (blocks, report) = blocks.map_err(|e| text(&e))?;
    if report.is_index_rebuilt {
        seen.push("the index was built again".to_owned());
    }
    // Marks may grow, which only costs checks.
    let marks = blocks.marks();
    seen.push(format!(
        "oldest {}, verified {}, unmarked {}",
        blocks.oldest(),
        marks.unverified_below().min(UNVERIFIED_BELOW),
        without_receipts().without(&marks.without_receipts()),
    ));
    for height in OLDEST..=HEIGHTS {
        let record = blocks.read(Height(height)).map_err(|e| text(&e))?;
        let record = record.ok_or_else(|| format!("block {height} is missing"))?;
        let proof = record.proof().map_err(|e| text(&e))?;
        seen.push(format!("{:?} {proof:?}", record.block()));
    }
    Ok(seen)
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => found.push(path),
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    for path in files(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&path, target).unwrap();
    }
}

/// Damages one file in one place, and says how.
fn damage(dir: &Path, seed: u64) -> String {
    // SplitMix64.
    let mut state = seed;
    let mut below = |bound: usize| {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound.max(1) as u64) as usize
    };
    let files = files(dir);
    let path = &files[below(files.len())];
    let length = fs::metadata(path).unwrap().len() as usize;
    // Small files are replaced as a whole, so a crash or a careless copy can also lose one, or
    // leave an old one.
    let is_claim = CLAIMS.iter().any(|name| path.ends_with(name));
    let kind = below(if is_claim { 5 } else { 3 });
    if kind == 3 {
        fs::remove_file(path).unwrap();
        return format!("seed {seed}: removed {}", path.display());
    }
    if kind == 4 {
        let height = below(2 * HEIGHTS as usize);
        let stale = if path.file_stem().is_some_and(|stem| stem == "oldest") {
            height.to_string()
        } else {
            format!(r#"{{"unverified_below":{height},"without_receipts":[]}}"#)
        };
        fs::write(path, &stale).unwrap();
        return format!("seed {seed}: {stale} in {}", path.display());
    }

    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.unwrap();
    // Most of a state store is room for more.
    let (place, mut bytes) = loop {
        let place = below(length);
        let mut bytes = vec![0; 16.min(length - place)];
        file.read_exact_at(&mut bytes, place as u64).unwrap();
        if length < 64 << 10 || bytes.iter().any(|byte| *byte != 0) {
            break (place, bytes);
        }
    };
    match kind {
        0 => bytes[0] ^= 1 << below(8),
        1 => bytes.fill(0),
        _ => file.set_len(place as u64).unwrap(),
    }
    if kind < 2 {
        file.write_all_at(&bytes, place as u64).unwrap();
    }
    let kind = ["a flipped bit", "zeros", "cut"][kind];
    format!(
        "seed {seed}: {kind} at {place} of {length} bytes of {}",
        path.display()
    )
}

#[test]
fn damage_is_found_or_does_no_harm() {
    let template = tempfile::tempdir().unwrap();
    let log_end = fill(template.path());
    let size: u64 = files(template.path())
        .iter()
        .map(|path| fs::metadata(path).unwrap().len())
        .sum();
    assert!(size <= 1 << 20, "{size} bytes");
    let read_copy = |seed: Option<u64>| {
        let dir = tempfile::tempdir().unwrap();
        copy(template.path(), dir.path());
        let how = seed.map(|seed| damage(dir.path(), seed));
        (how, read(dir.path(), log_end))
    };
    // Damage of these files is always mended.
    let is_of_claim =
        |how: Option<&str>| how.is_some_and(|how| CLAIMS.iter().any(|name| how.ends_with(name)));
    let expected = read_copy(None).1.unwrap();
    let (mut found, mut harmless) = (0, 0);
    for seed in 0..SEEDS {
        match read_copy(Some(seed)) {
            (how, Err(why)) => {
                assert!(!why.is_empty());
                assert!(!is_of_claim(how.as_deref()), "{how:?}: {why}");
                found += 1;
            }
            (how, Ok(mut seen)) => {
                // An index can be built again from the log.
                seen.retain(|line| line != "the index was built again");
                assert_eq!(seen, expected, "{how:?}");
                harmless += usize::from(!is_of_claim(how.as_deref()));
            }
        }
    }
    println!("{found} found, {harmless} without consequence");
    assert!(
        found > harmless,
        "{found} found, {harmless} without consequence"
    );
}

#[test]
fn damage_of_the_state_store_is_found_or_does_no_harm() {
    let template = tempfile::tempdir().unwrap();
    drop(fill_state(&template.path().join(STATE)));
    damage_copies_of_the_store(template.path());
}

#[test]
fn damage_of_a_state_store_that_was_not_closed_is_found_or_does_no_harm() {
    let template = tempfile::tempdir().unwrap();
    let _open = fill_state(&template.path().join(STATE));
    damage_copies_of_the_store(template.path());
}

#[test]
fn a_state_store_that_was_not_closed_and_lost_its_end_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let (path, cut) = (dir.path().join(STATE), dir.path().join("cut"));
    let _open = fill_state(&path);
    let whole = fs::read(&path).unwrap();
    for length in (1..whole.len()).step_by(4_000) {
        fs::write(&cut, &whole[..length]).unwrap();
        let opened = StateStore::open(&cut, CACHE_BYTES, StateHistoryRetention::All);
        let is_found = opened.as_ref().is_err_and(StateStoreError::is_damage);
        assert!(is_found, "cut at {length}: {opened:?}");
    }
}

#[test]
fn a_scrub_finds_all_damage_that_a_reader_would_meet() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(STATE);
    drop(fill_state(&path));
    let whole = fs::read(&path).unwrap();
    let mut found = 0;
    for place in (0..whole.len()).step_by(4_096) {
        let mut damaged = whole.clone();
        damaged[place] ^= 1;
        fs::write(&path, damaged).unwrap();
        let Ok(store) = StateStore::open(&path, CACHE_BYTES, StateHistoryRetention::All) else {
            continue;
        };
        match store.scrub(ScrubCursor::default(), usize::MAX) {
            Ok(_) => {
                drop(read_store(&store).unwrap_or_else(|error| panic!("byte {place}: {error}")));
            }
            Err(error) => {
                assert!(store.check_damage().is_err(), "byte {place}: {error}");
                found += 1;
            }
        }
    }
    assert!(found > 0);
}

fn damage_copies_of_the_store(template: &Path) {
    let read_copy = |seed: Option<u64>| {
        let dir = tempfile::tempdir().unwrap();
        copy(template, dir.path());
        let how = seed.map(|seed| damage(dir.path(), seed));
        (how, read_state(&dir.path().join(STATE)))
    };
    let expected = read_copy(None).1.unwrap();
    let (mut found, mut harmless) = (0, 0);
    for seed in 0..SEEDS {
        let (how, seen) = read_copy(Some(seed));
        match seen {
            Err(error) => {
                // Any other error would keep the node from starting, and the store from being built again.
                let of_store = error.downcast_ref::<StateStoreError>();
                assert!(
                    of_store.is_none_or(StateStoreError::is_damage),
                    "{how:?}: {error}"
                );
                found += 1;
            }
            Ok(seen) => {
                assert_eq!(seen, expected, "{how:?}");
                harmless += 1;
            }
        }
    }
    println!("{found} found, {harmless} without consequence");
    // Places that are free hold what was there before.
    assert!(
        found > harmless / 10,
        "{found} found, {harmless} without consequence"
    );
}
