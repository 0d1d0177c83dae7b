use std::{assert_matches, fs};

use alloy_consensus::TxType;
use axolotl_common::{CommitCertificate, Epoch, Hash, Round};

use super::*;

const SMALL: RecordLogOptions = RecordLogOptions {
    access: DiskAccess::ReadWrite,
    max_segment_bytes: 4 << 10,
    max_record_bytes: 2 << 10,
};

fn proof(height: u64) -> FinalityProof {
    FinalityProof::Certificate(CommitCertificate {
        epoch: Epoch(0),
        height: Height(height),
        round: Round(0),
        block_hash: Hash([height as u8; 32]),
        signatures: Vec::new(),
    })
}

fn receipt(height: u64) -> Receipt {
    Receipt {
        tx_type: TxType::Eip1559,
        success: true,
        gas_used: height,
        cumulative_gas_used: height,
        logs: Vec::new(),
        contract_address: None,
        effective_gas_price: 7,
        failure: None,
    }
}

/// Appends a block uncompressed, as old logs hold it.
fn append_plain(log: &BlockLog, height: u64) {
    with_block(height, true, |new| log.append_stored(new, &new.encode()));
}

fn append(log: &BlockLog, height: u64, receipts: bool) {
    with_block(height, receipts, |new| log.append(new));
}

fn with_block(
    height: u64,
    receipts: bool,
    write: impl FnOnce(&BlockToAppend<'_>) -> Result<(), RecordLogError>,
) {
    write(&BlockToAppend {
        height: Height(height),
        encoded_block: &vec![height as u8; 100 + height as usize],
        proof: &proof(height),
        receipts: receipts.then_some(&[receipt(height)]),
        senders: &[Address::repeat_byte(height as u8)],
    })
    .unwrap();
}

fn check(log: &BlockLog, height: u64) {
    let record = log.read(Height(height)).unwrap().unwrap();
    assert_eq!(record.block(), vec![height as u8; 100 + height as usize]);
    assert_eq!(record.proof().unwrap(), proof(height));
    assert_eq!(record.receipts().unwrap().unwrap(), [receipt(height)]);
    assert_eq!(record.senders(), [Address::repeat_byte(height as u8)]);
}

fn open(dir: &Path, checkpoint: u64, position: u64) -> (BlockLog, BlockLogOpenReport) {
    BlockLog::open(dir, SMALL, Origin::ZERO, Height(checkpoint), position).unwrap()
}

/// Forty uncompressed blocks, each synced. Gives the end of the log after each.
fn filled(dir: &Path) -> Vec<u64> {
    filled_compressing(dir, NEVER)
}

const NEVER: u64 = u64::MAX;

/// As [`filled`], with compressed records from a height on.
fn filled_compressing(dir: &Path, first: u64) -> Vec<u64> {
    let (log, report) = open(dir, 0, 0);
    assert_eq!(report, BlockLogOpenReport::default());
    let mut ends = vec![log.end()];
    for height in 1..=40 {
        if height < first {
            append_plain(&log, height);
        } else {
            append(&log, height, true);
        }
        log.sync().unwrap();
        ends.push(log.end());
    }
    log.sync_index().unwrap();
    ends
}

#[test]
fn a_checkpoint_never_covers_unsynced_records() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = open(dir.path(), 0, 0);
    append(&log, 2, true);
    log.sync().unwrap();
    // An older block, which nobody publishes.
    append(&log, 1, true);
    let before = log.log.lock().durable();
    assert!(before < log.end());
    log.sync_index().unwrap();
    let after = log.log.lock().durable();
    assert_eq!(after, log.end());
}

#[test]
fn blocks_survive_reopening_with_and_without_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let ends = filled(dir.path());
    for checkpoint in [0, 1, 17, 39, 40] {
        let (log, report) = open(dir.path(), checkpoint, ends[checkpoint as usize]);
        assert_eq!(
            report,
            BlockLogOpenReport::default(),
            "checkpoint {checkpoint}"
        );
        assert_eq!(log.top(), Height(40));
        (1..=40).for_each(|height| check(&log, height));
        assert!(log.read(Height(0)).unwrap().is_none());
        assert!(log.read(Height(41)).unwrap().is_none());
    }
}

#[test]
fn the_index_is_rebuilt() {
    let dir = tempfile::tempdir().unwrap();
    let ends = filled(dir.path());
    let index = dir.path().join("heights.idx");
    for bytes in [&b""[..], b"short", b"AXHEIGH1", b"otherthing and more"] {
        fs::write(&index, bytes).unwrap();
        let (log, report) = open(dir.path(), 30, ends[30]);
        assert!(report.is_index_rebuilt);
        assert_eq!(
            (log.top(), report.missing_height_ranges.len()),
            (Height(40), 0)
        );
        (1..=40).for_each(|height| check(&log, height));
    }
}

#[test]
fn a_torn_tail_leaves_a_prefix() {
    [NEVER, 25].into_iter().for_each(tear_tail);
}

fn tear_tail(first_compressed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let ends = filled_compressing(dir.path(), first_compressed);
    let newest = fs::read_dir(dir.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .max()
        .unwrap();
    let base: u64 = newest
        .file_stem()
        .unwrap()
        .to_str()
        .unwrap()
        .parse()
        .unwrap();
    let whole = fs::read(&newest).unwrap();
    let first = ends.iter().position(|end| *end > base).unwrap();
    for len in 32..=whole.len() {
        fs::write(&newest, &whole[..len]).unwrap();
        let (log, report) = open(dir.path(), first as u64 - 1, ends[first - 1]);
        let kept = ends
            .iter()
            .rposition(|end| *end <= base + len as u64)
            .unwrap()
            .max(first - 1);
        assert_eq!(log.top(), Height(kept as u64), "cut at {len}");
        assert!(report.missing_height_ranges.is_empty() && report.damaged_ranges.is_empty());
        check(&log, kept as u64);
    }
}

#[test]
fn a_damaged_block_is_reported_and_repaired() {
    for first_compressed in [NEVER, 1, 12, 13] {
        damage_and_repair(first_compressed);
    }
}

fn damage_and_repair(first_compressed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let ends = filled_compressing(dir.path(), first_compressed);
    // In the middle of block 12, wherever its segment is.
    let target = ends[11] + 50;
    let segment = fs::read_dir(dir.path())
        .unwrap()
        .filter_map(|entry| {
            let path = entry.unwrap().path();
            let base: u64 = path.file_stem()?.to_str()?.parse().ok()?;
            (base <= target).then_some((base, path))
        })
        .max()
        .unwrap();
    let mut bytes = fs::read(&segment.1).unwrap();
    bytes[(target - segment.0) as usize] ^= 1;
    fs::write(&segment.1, bytes).unwrap();

    // Behind the checkpoint it is found when it is read; after it, at open.
    for checkpoint in [20, 5] {
        let (log, report) = open(dir.path(), checkpoint, ends[checkpoint as usize]);
        let error = log.read(Height(12)).unwrap_err();
        assert_matches!(
            error,
            BlockLogError::Damaged {
                height: Height(12),
                ..
            }
        );
        let expected = if checkpoint < 12 {
            vec![(Height(12), Height(12))]
        } else {
            vec![]
        };
        assert_eq!(report.missing_height_ranges, expected);
        (1..=40)
            .filter(|h| *h != 12)
            .for_each(|height| check(&log, height));
    }
    let (log, _) = open(dir.path(), 20, ends[20]);
    append(&log, 12, false);
    log.sync().unwrap();
    let record = log.read(Height(12)).unwrap().unwrap();
    assert_eq!(
        (record.block().len(), record.receipts().unwrap()),
        (112, None)
    );
    drop(log);
    for checkpoint in [0, 5, 20] {
        let (log, report) = open(dir.path(), checkpoint, ends[checkpoint as usize]);
        assert!(report.missing_height_ranges.is_empty());
        assert_eq!(log.read(Height(12)).unwrap().unwrap().block().len(), 112);
        assert_eq!(log.top(), Height(40));
    }
}

#[test]
fn pruning_backfilled_blocks_does_not_keep_rewriting_newer_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = open(dir.path(), 0, 0);
    let fetched_later = (1..=200).rev();
    for height in (201..=400).chain(fetched_later) {
        append_plain(&log, height);
    }
    let (end, stays) = (log.end(), |_: &BlockRecord| false);
    assert!(!log.drop_below(Height(20), &stays).unwrap());
    assert_eq!((log.end(), log.oldest()), (end, Height(1)));
    assert!(log.drop_below(Height(250), &stays).unwrap());
    let oldest = log.oldest();
    assert!((Height(201)..=Height(250)).contains(&oldest), "{oldest}");
    assert_eq!(log.end(), end, "nothing was moved");
    (oldest.0..=400).for_each(|height| check(&log, height));
}

#[test]
fn pruning_removes_old_segments_and_keeps_chosen_blocks() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let (log, _) = open(dir.path(), 40, 0);
    // What stays changes its size when it moves.
    let stays = |block: &BlockRecord| block.height().0.is_multiple_of(5);
    assert!(!log.drop_below(Height(1), &stays).unwrap());
    let before = log.total_bytes();
    // Twice: what stayed the first time stays again.
    for bound in [20, 38] {
        assert!(log.drop_below(Height(bound), &stays).unwrap());
        let oldest = log.oldest().0;
        assert!((2..=bound).contains(&oldest), "{oldest}");
        let seen = |log: &BlockLog| {
            for height in 1..=40 {
                match height >= oldest || height.is_multiple_of(5) {
                    true => check(log, height),
                    false => assert!(log.read(Height(height)).unwrap().is_none(), "{height}"),
                }
            }
        };
        seen(&log);
        // Opened from a checkpoint, and with everything read again.
        for index in [true, false] {
            let copy = tempfile::tempdir().unwrap();
            for entry in fs::read_dir(dir.path()).unwrap() {
                let entry = entry.unwrap();
                fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
            }
            if !index {
                fs::remove_file(copy.path().join("heights.idx")).unwrap();
            }
            let (log, report) = open(copy.path(), 40, log.end());
            assert!(
                report.missing_height_ranges.is_empty() && report.damaged_ranges.is_empty(),
                "{report:?}"
            );
            assert_eq!(log.oldest().0, oldest);
            seen(&log);
        }
    }
    assert!(log.total_bytes() < before);
    append(&log, 41, true);
    check(&log, 41);
}

#[test]
fn revert_reasons_stay_with_their_block_across_segments_restarts_and_pruning() {
    use axolotl_ledger::failures::{Failure, encode};

    let failed = |height: u64| {
        [Receipt {
            success: false,
            failure: Some(Failure::Reverted(vec![1; 40 * height as usize])),
            ..receipt(height)
        }]
    };
    let dir = tempfile::tempdir().unwrap();
    let (log, _) = open(dir.path(), 0, 0);
    for height in (1..40).step_by(2) {
        let new = BlockToAppend {
            height: Height(height),
            encoded_block: &[1],
            proof: &proof(height),
            receipts: Some(&failed(height)),
            senders: &[],
        };
        log.append(&new).unwrap();
        append(&log, height + 1, true);
    }
    log.sync().unwrap();
    drop(log);
    let (log, report) = open(dir.path(), 0, 0);
    assert_eq!(report, BlockLogOpenReport::default());
    assert!(
        log.drop_below(Height(30), &|block| block.height() == Height(3))
            .unwrap()
    );
    for height in 1..=40 {
        let is_kept = height % 2 == 1 && (height == 3 || height >= log.oldest().0);
        assert_eq!(
            log.failures(Height(height)).unwrap(),
            encode(&failed(height)).filter(|_| is_kept),
            "{height}"
        );
    }
}

#[test]
fn the_index_is_rescanned_only_if_the_two_records_of_the_oldest_height_disagree() {
    let dir = tempfile::tempdir().unwrap();
    let end = filled(dir.path())[40];
    let (log, report) = open(dir.path(), 40, end);
    assert!(!report.is_oldest_height_inferred);
    assert!(log.drop_below(Height(30), &|_| false).unwrap());
    let oldest = log.oldest();
    assert!(oldest > Height(1));
    drop(log);
    assert!(!open(dir.path(), 40, end).1.is_oldest_height_inferred);

    // The index still has the positions of the dropped blocks.
    fs::write(dir.path().join("oldest"), "1").unwrap();
    let (log, report) = open(dir.path(), 40, end);
    assert!(report.is_oldest_height_inferred);
    assert_eq!(log.oldest(), oldest);

    log.set_oldest(oldest).unwrap();
    drop(log);
    assert!(!open(dir.path(), 40, end).1.is_oldest_height_inferred);
}
