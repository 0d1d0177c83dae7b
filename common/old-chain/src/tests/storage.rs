use std::os::unix::fs::PermissionsExt;

use alloy_primitives::keccak256;

use super::*;
use crate::manifest::MANIFEST;

/// Returns the next blocks of a chain, of which one in `period` has two transfers.
fn grow(chain: &mut SampleChain, blocks: u64, period: u64) -> Vec<SampleBlock> {
    let mut next = |_| chain.next_block(2 * u64::from(chain.next_height.is_multiple_of(period)));
    (0..blocks).map(&mut next).collect()
}

fn files(directory: &Path) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn a_copy_is_private_but_stays_readable_by_a_group_that_was_given_it() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("history");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let all_have = |wanted: u32| files(&directory).iter().all(|path| mode(path) == wanted);

    let mut chain = SampleChain::default();
    write(&directory, &grow(&mut chain, 5, 2));
    assert_eq!(mode(&directory), 0o700);
    assert!(all_have(0o600));

    for path in files(&directory) {
        fs::set_permissions(path, fs::Permissions::from_mode(0o640)).unwrap();
    }
    write(&directory, &grow(&mut chain, 5, 2));
    assert!(all_have(0o640));
}

#[test]
fn a_chain_copy_written_in_many_batches_has_few_index_files_and_finds_its_blocks() {
    let directory = tempfile::tempdir().unwrap();
    let mut chain = SampleChain::default();
    chain.next_height = 1 << 33;
    let mut blocks = Vec::new();
    for count in [600, 1, 1].into_iter().chain([20; 16]) {
        let run = grow(&mut chain, count, 7);
        write(directory.path(), &run);
        blocks.extend(run);
    }

    let copy = ChainCopy::open(directory.path()).unwrap();
    copy.verify(|_| {}).unwrap();
    for block in blocks.iter().step_by(3) {
        look_up(&copy, block).unwrap();
    }
    assert!(copy.find_block(&B256::ZERO).unwrap().is_none());
    assert!(matches!(copy.block(5), Err(ChainCopyError::Lacks(5))));

    let is_index = |path: &&std::path::PathBuf| path.extension().unwrap() == "index";
    assert!(files(directory.path()).iter().filter(is_index).count() <= 4);
}

#[test]
fn a_search_for_a_rare_log_reads_only_its_chunk() {
    let directory = tempfile::tempdir().unwrap();
    write(
        directory.path(),
        &grow(&mut SampleChain::default(), 1_024, 32),
    );
    let copy = ChainCopy::open(directory.path()).unwrap();

    let topic = recipient(640, 1);
    let mut seen = Vec::new();
    let visit = |log: &_| {
        seen.push(json!(log)["topics"][2].clone());
        Ok::<_, ChainCopyError>(())
    };
    copy.search_logs(
        0..=1_023,
        |filter| filter.may_contain(&keccak256(topic)),
        visit,
    )
    .unwrap();
    assert!(seen.contains(&json!(topic)));
    assert_eq!(seen.len(), 2 * 256 / 32);

    let beyond = copy.search_logs(0..=1_024, |_| true, |_| Ok(()));
    assert!(matches!(beyond, Err(ChainCopyError::Lacks(1_024))));
}

#[test]
fn damage_to_any_byte_is_an_error_and_never_a_wrong_answer() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = grow(&mut SampleChain::default(), 3, 2);
    write(directory.path(), &blocks);

    let is_refused = || {
        let Ok(copy) = ChainCopy::open(directory.path()) else {
            return true;
        };
        let _ = look_up(&copy, &blocks[2]);
        copy.verify(|_| {}).is_err()
    };
    for path in files(directory.path()) {
        let intact = fs::read(&path).unwrap();
        for offset in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[offset] ^= 1;
            fs::write(&path, flipped).unwrap();
            assert!(is_refused(), "{path:?} at {offset}");
        }
        for damaged in [&intact[..intact.len() - 1], &vec![0; intact.len()], &[]] {
            fs::write(&path, damaged).unwrap();
            assert!(is_refused(), "{path:?}");
        }
        fs::remove_file(&path).unwrap();
        assert!(is_refused(), "{path:?}");

        fs::write(&path, intact).unwrap();
        assert!(!is_refused());
    }
}

#[test]
fn the_index_of_another_chain_is_refused_under_any_name() {
    let [ours, theirs] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut chain = SampleChain::default();
    let blocks = grow(&mut chain.clone(), 3, 2);
    write(ours.path(), &blocks);
    chain.state_root = B256::repeat_byte(1);
    write(theirs.path(), &grow(&mut chain, 3, 2));

    fs::copy(&files(theirs.path())[0], &files(ours.path())[0]).unwrap();
    let found = look_up(&ChainCopy::open(ours.path()).unwrap(), &blocks[0]);
    assert!(
        matches!(found, Err(ChainCopyError::Damaged(_))),
        "{found:?}"
    );
}

#[test]
fn a_manifest_with_a_byte_order_mark_and_crlf_opens_but_a_newer_format_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), &grow(&mut SampleChain::default(), 2, 2));
    let path = directory.path().join(MANIFEST);
    let text = fs::read_to_string(&path).unwrap();

    fs::write(&path, format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"))).unwrap();
    assert_eq!(
        ChainCopy::open(directory.path()).unwrap().heights(),
        Some(0..=1)
    );

    fs::write(&path, text.replace("\"format\": 1", "\"format\": 2")).unwrap();
    let newer = ChainCopy::open(directory.path());
    assert!(matches!(
        newer,
        Err(ChainCopyError::NewerFormat { format: 2, .. })
    ));
}

#[test]
fn replaced_blocks_are_gone_after_a_rewind() {
    let directory = tempfile::tempdir().unwrap();
    let mut chain = SampleChain::default();
    let common = grow(&mut chain, 10, 3);
    let replaced = grow(&mut chain.clone(), 10, 2);
    let winners = grow(&mut chain, 4, 5);
    write(directory.path(), &common);
    write(directory.path(), &replaced);

    let mut writer = ChainCopyWriter::open(directory.path(), CHAIN_ID).unwrap();
    let stray = writer.append(winners[0].proven());
    assert!(matches!(stray, Err(ChainCopyError::Unlinked(10))));
    writer.rewind(12).unwrap();
    assert_eq!(writer.next_height(), Some(10));
    drop(writer);
    write(directory.path(), &winners);

    let copy = ChainCopy::open(directory.path()).unwrap();
    copy.verify(|_| {}).unwrap();
    for block in common.iter().chain(&winners) {
        look_up(&copy, block).unwrap();
    }
    for block in &replaced[2..] {
        let block = block.proven();
        assert!(copy.find_block(&block.hash).unwrap().is_none());
        for hash in &block.transaction_hashes {
            assert!(copy.find_transaction(hash).unwrap().is_none());
        }
    }
}

#[test]
fn an_interrupted_writer_loses_only_what_it_had_not_committed() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = grow(&mut SampleChain::default(), 310, 50);
    write(directory.path(), &blocks[..10]);

    let mut writer = ChainCopyWriter::open(directory.path(), CHAIN_ID).unwrap();
    let second = ChainCopyWriter::open(directory.path(), CHAIN_ID);
    assert!(matches!(second, Err(ChainCopyError::Locked(_))));
    for block in &blocks[10..] {
        writer.append(block.proven()).unwrap();
    }
    drop(writer);
    assert_eq!(
        ChainCopy::open(directory.path()).unwrap().heights(),
        Some(0..=9)
    );

    write(directory.path(), &blocks[10..]);
    ChainCopy::open(directory.path())
        .unwrap()
        .verify(|_| {})
        .unwrap();
}

#[test]
fn a_writer_leaves_unrelated_files_alone() {
    let directory = tempfile::tempdir().unwrap();
    let blocks = grow(&mut SampleChain::default(), 4, 2);
    write(directory.path(), &blocks[..2]);
    let foreign = directory.path().join("2027-01-05.zst");
    fs::write(&foreign, "a backup").unwrap();
    write(directory.path(), &blocks[2..]);
    assert!(foreign.exists());

    // Without its manifest, a copy is not taken for leftovers.
    fs::remove_file(directory.path().join(MANIFEST)).unwrap();
    let before = files(directory.path());
    let reopened = ChainCopyWriter::open(directory.path(), CHAIN_ID);
    assert!(matches!(reopened, Err(ChainCopyError::NotEmpty(_))));
    assert_eq!(files(directory.path()), before);
}
