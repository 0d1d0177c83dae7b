mod compact;
pub(crate) mod crash;
mod history;
mod joining;
mod legacy;
mod lost_tails;
mod reader;
mod scrub;
#[allow(dead_code, unreachable_pub, reason = "also axolotl-test-chain")]
pub(crate) mod support;

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256};
use axolotl_common::{Epoch, EpochRecord, Height, NodeId, VolumeId, membership::RecordKind};
use axolotl_ledger::{Block, BlockAttributes, NoTimeLimit, Transaction, block::encode_record};
use axolotl_storage::{
    block_log::{BLOCK_LOG_OPTIONS, BlockRecord},
    record_log::{LogScanItem, RECORD_HEADER_BYTES, RecordLogReader},
};

use self::support::*;
use crate::*;

fn options(checkpoint_blocks: u64) -> StorageOptions {
    StorageOptions {
        blocks_per_checkpoint: checkpoint_blocks,
        checkpoint_interval: Duration::from_hours(1),
        ..StorageOptions::default()
    }
}

/// Returns a record that succeeds the head's, and keeps its validators.
pub(crate) fn next_record(chain: &Chain, number: u64, kind: RecordKind) -> EpochRecord {
    let head = chain.head();
    EpochRecord {
        number: Epoch(number),
        kind,
        predecessor_hash: head.next_block_validators.record_hash(),
        members: head.next_block_validators.members().to_vec(),
        starts_after_height: head.height(),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    }
}

const NEVER: u64 = u64::MAX;

fn segment(dir: &Path) -> PathBuf {
    dir.join("blocks").join(format!("{:020}.log", 0))
}

/// Returns the height and the index of a transaction in a block that the chain holds.
fn place_of(chain: &Chain, hash: &B256) -> Result<Option<(Height, usize)>, StorageError> {
    Ok(match chain.indexes().transaction(hash)? {
        TransactionLookup::Found(block, index) => Some((Height(block.header().number), index)),
        TransactionLookup::NotHeld(height) => panic!("block {height} is not held"),
        TransactionLookup::Unknown => None,
    })
}

/// Everything that a reader sees of a chain.
pub(crate) fn view(chain: &Chain) -> Vec<String> {
    let head = chain.head();
    let mut seen = vec![format!("{:?} {:?}", head.header, head.certificate)];
    for height in 0..=head.header.number {
        let stored = chain.block(Height(height)).unwrap().unwrap();
        assert_eq!(chain.height_of(&stored.hash).unwrap(), Some(Height(height)));
        for (index, tx) in stored.block.transactions.iter().enumerate() {
            let place = place_of(chain, &tx.hash()).unwrap();
            assert_eq!(place, Some((Height(height), index)));
            assert_eq!(stored.receipts.len(), stored.block.transactions.len());
        }
        seen.push(format!(
            "{} {:?} {:?} {:?}",
            stored.hash, stored.block, stored.receipts, stored.proof
        ));
    }
    seen.extend(dump(&*chain.state(head.height()).unwrap()));
    seen
}

#[test]
fn a_reopened_chain_has_the_same_blocks_and_state() {
    for checkpoint_blocks in [NEVER, 7, 1] {
        for closed in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let chain = open(dir.path(), options(checkpoint_blocks));
            grow(&chain, 30);
            let before = view(&chain);
            if closed {
                chain.close().unwrap();
                assert_eq!(chain.stats().checkpoint_height, 30);
                assert_eq!(view(&chain), before);
            }
            drop(chain);
            let (spec, diff) = spec(1_000);
            let mut seen = Vec::new();
            let chain = Chain::open(
                dir.path(),
                spec,
                diff,
                options(checkpoint_blocks),
                &mut |replay| seen.push(replay),
            )
            .unwrap();
            assert_eq!(view(&chain), before, "{checkpoint_blocks} {closed}");
            let last = seen.last().unwrap();
            assert_eq!(last.replayed_blocks, last.total_blocks);
            if closed {
                assert_eq!(last.total_blocks, 0);
            } else if checkpoint_blocks == NEVER {
                assert_eq!(last.total_blocks, 30);
            }
            grow(&chain, 35);
            assert_eq!(chain.head().header.number, 35);
        }
    }
}

#[test]
fn an_appended_block_is_invisible_to_readers_until_it_is_published() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(1));
    let mut heads = chain.subscribe();
    grow(&chain, 3);
    assert_eq!(heads.borrow_and_update().header.number, 3);
    let at_head = dump(&*chain.state(Height(3)).unwrap());
    append(&chain, block_txs(4), Vec::new());
    append(&chain, block_txs(5), Vec::new());
    assert_eq!(chain.tip().header.number, 5);
    assert_eq!(chain.head().header.number, 3);
    assert!(!heads.has_changed().unwrap());
    assert!(chain.block(Height(4)).unwrap().is_none());
    assert_eq!(place_of(&chain, &block_txs(4)[0].hash()).unwrap(), None);
    assert_eq!(chain.height_of(&chain.tip().hash).unwrap(), None);
    assert!(chain.raw_blocks(Height(4), 10, 1 << 20).unwrap().is_empty());
    assert!(matches!(
        chain.state(Height(4)),
        Err(StateUnavailable::Future { .. })
    ));
    assert_eq!(dump(&*chain.state(Height(3)).unwrap()), at_head);
    chain.publish().unwrap();
    assert!(heads.has_changed().unwrap());
    assert_eq!(heads.borrow_and_update().header.number, 5);
    assert!(chain.block(Height(4)).unwrap().is_some());
}

#[test]
fn a_process_killed_between_append_and_publish_keeps_what_was_published() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(4));
    grow(&chain, 10);
    let published = fs::metadata(segment(dir.path())).unwrap().len();
    let ten = view(&chain);
    append(&chain, block_txs(11), Vec::new());
    drop(chain);
    let whole = fs::read(segment(dir.path())).unwrap();
    // The system may have written any part of block 11.
    for len in (published as usize..=whole.len())
        .step_by(97)
        .chain([whole.len()])
    {
        fs::write(segment(dir.path()), &whole[..len]).unwrap();
        let chain = open(dir.path(), options(NEVER));
        if len == whole.len() {
            assert_eq!(chain.head().header.number, 11);
        } else {
            assert_eq!(view(&chain), ten, "cut at {len}");
        }
        assert_eq!(chain.logged_height(), chain.head().height());
        grow(&chain, 12);
    }
}

/// A block's record in the first segment of the block log.
struct LoggedBlock {
    version: u8,
    height: Height,
    bytes: Range<usize>,
}

/// Returns the undamaged records of blocks, in the order of the log.
fn block_records(dir: &Path) -> Vec<LoggedBlock> {
    let log = RecordLogReader::open(&dir.join("blocks"), BLOCK_LOG_OPTIONS).unwrap();
    let logged_block = |item: Result<LogScanItem, _>| {
        let LogScanItem::Record(record) = item.unwrap() else {
            return None;
        };
        let start = record.position as usize;
        Some(LoggedBlock {
            version: record.payload[0],
            bytes: start..start + RECORD_HEADER_BYTES as usize + record.payload.len(),
            height: BlockRecord::parse(record.payload).ok()?.height(),
        })
    };
    log.records(0).filter_map(logged_block).collect()
}

fn flip(dir: &Path, at: usize, bit: u8) {
    let mut bytes = fs::read(segment(dir)).unwrap();
    bytes[at] ^= 1 << bit;
    fs::write(segment(dir), bytes).unwrap();
}

/// Flips a bit in the middle of a block's record.
fn damage(dir: &Path, height: u64) {
    let mut records = block_records(dir).into_iter();
    let record = records.find(|record| record.height.0 == height).unwrap();
    flip(dir, record.bytes.start.midpoint(record.bytes.end), 0);
}

#[test]
fn replay_stops_at_a_damaged_block_above_the_checkpoint() {
    let (dir, peer_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (chain, peer) = (
        open(dir.path(), options(NEVER)),
        open(peer_dir.path(), options(NEVER)),
    );
    grow(&chain, 12);
    grow(&peer, 20);
    damage(dir.path(), 7);
    drop(chain);
    for to in [9, 20] {
        let chain = open(dir.path(), options(2));
        assert_eq!(
            chain.head().header.number,
            6.max(if to == 20 { 12 } else { 0 })
        );
        assert_eq!(chain.logged_height(), Height(12));
        let from = chain.head().height().next();
        for raw in peer
            .raw_blocks(from, to - from.0 as usize + 1, 1 << 20)
            .unwrap()
        {
            let certificate = raw.proof.certificate().unwrap().clone();
            let block = Block::decode(&raw.encoded_block, CHAIN_ID.into(), &|_| None).unwrap();
            chain
                .append(chain.execute(block, &NoTimeLimit).unwrap(), certificate)
                .unwrap();
            chain.publish().unwrap();
        }
        assert_eq!(chain.head().header.number, to as u64);
        if to == 20 {
            assert_eq!(view(&chain), view(&peer));
        }
    }
    let chain = open(dir.path(), options(NEVER));
    assert_eq!(view(&chain), view(&peer));
}

#[test]
fn two_nodes_with_different_damaged_blocks_repair_each_other() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [low, high] = [(&dirs[0], 4), (&dirs[1], 9)].map(|(dir, height)| {
        let chain = open(dir.path(), options(NEVER));
        grow(&chain, 12);
        damage(dir.path(), height);
        drop(chain);
        open(dir.path(), options(NEVER))
    });
    // The first copy serves a block above its own head.
    for (chain, peer) in [(&high, &low), (&low, &high)] {
        assert!(!chain.resume_replay().unwrap());
        let served = peer
            .raw_blocks(chain.head().height().next(), 1, 1 << 20)
            .unwrap()
            .remove(0);
        let block =
            axolotl_ledger::Block::decode(&served.encoded_block, chain.spec().chain.id, &|_| None)
                .unwrap();
        let executed = chain.execute(block, &axolotl_ledger::NoTimeLimit).unwrap();
        chain
            .append(executed, served.proof.certificate().unwrap().clone())
            .unwrap();
        chain.publish().unwrap();
        assert!(chain.resume_replay().unwrap());
        assert_eq!(chain.head().height(), Height(12));
    }
    assert_eq!(view(&low), view(&high));
}

#[test]
fn a_missing_or_corrupt_state_store_is_rebuilt_from_the_block_log() {
    let garbage: [&dyn Fn(&Path); 4] = [
        &|path| fs::remove_file(path).unwrap(),
        &|path| fs::write(path, b"").unwrap(),
        &|path| fs::write(path, [0x5a; 8_192]).unwrap(),
        &|path| {
            let bytes = fs::read(path).unwrap();
            fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
        },
    ];
    for (i, spoil) in garbage.iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let chain = open(dir.path(), options(5));
        grow(&chain, 12);
        let before = view(&chain);
        chain.close().unwrap();
        drop(chain);
        spoil(&dir.path().join("state.redb"));
        assert_eq!(view(&open(dir.path(), options(5))), before, "case {i}");
    }
}

#[test]
fn a_data_directory_with_another_genesis_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    grow(&open(dir.path(), options(NEVER)), 2);
    let (spec, diff) = spec(1_001);
    let error = Chain::open(dir.path(), spec, diff, options(NEVER), &mut |_| {}).unwrap_err();
    assert!(matches!(error, StorageError::OtherChain { .. }) && error.is_fatal());
    assert_eq!(open(dir.path(), options(NEVER)).head().header.number, 2);
}

#[test]
fn a_genesis_file_gives_the_same_chain_as_a_genesis_state_in_memory() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let in_memory = open(dir.path(), options(NEVER));
    let (spec, _) = spec(1_000);
    let mut document = spec.genesis.value().clone();
    let path = other.path().join("genesis.json");
    let open_file = || {
        let genesis = GenesisState::File(path.clone());
        let spec = Arc::clone(&spec);
        Chain::open(other.path(), spec, genesis, options(NEVER), &mut |_| {})
    };
    fs::write(&path, document.to_string()).unwrap();
    let streamed = open_file().unwrap();
    for chain in [&in_memory, &streamed] {
        grow(chain, 3);
    }
    let expected = view(&in_memory);
    assert_eq!(view(&streamed), expected);
    streamed.close().unwrap();
    drop(streamed);

    // Needed again when the state store is lost, and only then.
    document["alloc"] = serde_json::json!({});
    fs::write(&path, document.to_string()).unwrap();
    assert_eq!(view(&open_file().unwrap()), expected);
    fs::remove_file(other.path().join("state.redb")).unwrap();
    let error = open_file().unwrap_err();
    let StorageError::Fatal(fault) = &error else {
        panic!("{error}");
    };
    assert!(
        matches!(**fault, FatalFault::GenesisAccountsMismatch { .. }),
        "{error}"
    );
    fs::write(&path, spec.genesis.value().to_string()).unwrap();
    assert_eq!(view(&open_file().unwrap()), expected);
}

#[test]
fn appending_a_block_that_does_not_extend_the_tip_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(NEVER));
    let attributes = || BlockAttributes {
        timestamp_secs: 2_000,
        builder_key: validator(),
        requests: Vec::new(),
    };
    let one = chain
        .build(attributes(), &mut List(block_txs(1).into()), &NoTimeLimit)
        .unwrap();
    let other = chain
        .build(attributes(), &mut List(Default::default()), &NoTimeLimit)
        .unwrap();
    let (first, second) = (certificate(&one.block), certificate(&other.block));
    chain.append(one.clone(), first.clone()).unwrap();
    for (block, certificate) in [(other, second), (one, first)] {
        let error = chain.append(block, certificate).unwrap_err();
        assert!(matches!(error, StorageError::NotOnTip { .. }) && !error.is_fatal());
    }
    chain.publish().unwrap();
    assert_eq!(chain.head().header.number, 1);
}

#[test]
fn a_validator_change_in_a_block_takes_effect_and_survives_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(NEVER));
    grow(&chain, 2);
    let members = [(1, 1), (2, 7)].map(|(number, seed)| axolotl_common::Member {
        node_id: NodeId::numbered(number),
        public_key: axolotl_common::KeyPair::from_seed(&[seed; 32]).public(),
        volume_id: VolumeId([seed; 16]),
    });
    let record = EpochRecord {
        number: Epoch(4),
        kind: RecordKind::Planned,
        predecessor_hash: chain.head().next_block_validators.record_hash(),
        members: members.to_vec(),
        starts_after_height: Height(2),
        expiry_height: Some(Height(50)),
        lost_epoch_handover: None,
        ownership: None,
    };
    let signed = record.sign(&chain.spec().chain, &authority());
    append(&chain, block_txs(3), vec![encode_record(&signed)]);
    chain.publish().unwrap();
    assert_eq!(chain.head().next_block_validators.epoch(), Epoch(4));
    let as_told = |chain: &Chain| {
        let head = chain.head();
        assert_eq!(head.next_block_validators.members(), members);
        let before = head.ended_epoch_validators.as_ref();
        assert_eq!(before.map(|set| set.epoch()), Some(Epoch(0)));
        assert!(before.is_some_and(|set| set.contains(&validator())));
        assert_eq!(head.block_builder, Some(validator()));
    };
    as_told(&chain);
    // Once by replay, once from the checkpoint.
    drop(chain);
    let chain = open(dir.path(), options(NEVER));
    as_told(&chain);
    chain.close().unwrap();
    drop(chain);
    let chain = open(dir.path(), options(NEVER));
    as_told(&chain);
}

#[test]
fn after_a_failed_write_all_later_writes_return_the_same_fatal_error() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(NEVER));
    grow(&chain, 2);
    chain.shared.block_log.break_writes().unwrap();
    let attributes = BlockAttributes {
        timestamp_secs: 2_000,
        builder_key: validator(),
        requests: Vec::new(),
    };
    let built = chain
        .build(attributes, &mut List(block_txs(3).into()), &NoTimeLimit)
        .unwrap();
    let certificate = certificate(&built.block);
    let error = chain
        .append(built.clone(), certificate.clone())
        .unwrap_err();
    assert!(
        error.is_fatal() && error.to_string().contains("block log"),
        "{error}"
    );
    for again in [
        chain.append(built, certificate),
        chain.publish(),
        chain.close(),
    ] {
        assert_eq!(again.unwrap_err().to_string(), error.to_string());
    }
    assert_eq!(chain.head().header.number, 2);
    drop(chain);
    assert_eq!(open(dir.path(), options(NEVER)).head().header.number, 2);
}

#[test]
fn concurrent_readers_never_see_a_partly_applied_block() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(2));
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut reads = 0u64;
                while !stop.load(Ordering::Relaxed) || reads == 0 {
                    let head = chain.head();
                    let state = chain.state(head.height()).unwrap();
                    let height = head.header.number;
                    assert_eq!(nonce_of(&*state, 0), height);
                    assert_eq!(nonce_of(&*state, 1), height);
                    if height > 0 {
                        let block = chain.block(head.height()).unwrap().unwrap();
                        let hash = block.block.transactions[0].hash();
                        assert_eq!(place_of(&chain, &hash).unwrap(), Some((head.height(), 0)));
                    }
                    reads += 1;
                }
            });
        }
        grow(&chain, 120);
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn stored_senders_equal_those_recovered_from_the_signatures() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(NEVER));
    grow(&chain, 3);
    drop(chain);
    let chain = open(dir.path(), options(NEVER));
    for tx in &chain.block(Height(2)).unwrap().unwrap().block.transactions {
        let again = Transaction::decode(tx.raw(), CHAIN_ID.into()).unwrap();
        assert_eq!((again.sender(), again.hash()), (tx.sender(), tx.hash()));
    }
}

mod timed {
    use super::*;

    /// The figure for small blocks is printed; the bound is a tenth of what is wanted, because a busy
    /// machine is no fault of this code.
    #[test]
    fn catching_up_imports_more_than_ten_blocks_per_second() {
        const BLOCKS: u64 = 600;
        let (dir, peer_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let peer = open(peer_dir.path(), StorageOptions::default());
        for height in 1..=BLOCKS {
            let to = Address::repeat_byte(height as u8);
            append(
                &peer,
                vec![Call::transfer(2, height - 1, to, 1).sign()],
                Vec::new(),
            );
        }
        peer.publish().unwrap();
        let chain = open(dir.path(), StorageOptions::default());
        let begun = Instant::now();
        while chain.head().header.number < BLOCKS {
            let from = chain.head().height().next();
            for raw in peer.raw_blocks(from, 100, 1 << 20).unwrap() {
                let certificate = raw.proof.certificate().unwrap().clone();
                let block = Block::decode(&raw.encoded_block, CHAIN_ID.into(), &|_| None).unwrap();
                chain
                    .append(chain.execute(block, &NoTimeLimit).unwrap(), certificate)
                    .unwrap();
            }
            chain.publish().unwrap();
        }
        let rate = BLOCKS as f64 / begun.elapsed().as_secs_f64();
        eprintln!("caught up at {rate:.0} blocks/s");
        assert_eq!(chain.head().hash, peer.head().hash);
        // Far below what it does: a sync to disk for each block and more.
        assert!(rate > 10.0, "{rate:.0} blocks/s");

        drop(chain);
        let begun = Instant::now();
        let chain = open(dir.path(), StorageOptions::default());
        eprintln!(
            "replayed at {:.0} blocks/s",
            BLOCKS as f64 / begun.elapsed().as_secs_f64()
        );
        assert_eq!(chain.head().hash, peer.head().hash);
    }
}
