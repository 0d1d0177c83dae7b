use axolotl_old_chain::{
    ChainCopyWriter,
    sample::{CHAIN_ID, SampleChain},
};

use super::{
    plan::OldHistoryState::{Keep, Missing, Restore, Step},
    *,
};

#[test]
fn a_surviving_source_is_kept_and_a_lost_one_is_restored_or_reported() {
    // (source survives, archived, gateway is here, given up)
    for (facts, expected) in [
        ((true, true, true, false), Some(Keep)),
        ((true, false, true, false), Some(Keep)),
        ((false, true, true, false), Some(Restore)),
        ((false, true, true, true), Some(Restore)),
        ((false, true, false, false), Some(Step)),
        ((false, false, true, false), Some(Missing)),
        ((false, false, false, false), Some(Missing)),
        ((false, false, true, true), None),
    ] {
        let (should_keep_source, is_archived, can_serve_copy, is_given_up) = facts;
        let situation = OldHistorySituation {
            last_block: Height(9),
            archive: is_archived.then(|| ("/mnt/archive".to_owned(), Height(0))),
            should_keep_source,
            can_serve_copy,
            is_given_up,
        };
        let state = situation.plan().map(|plan| plan.state);
        assert_eq!(state, expected, "{facts:?}");
    }
}

#[test]
fn a_copy_has_survived_only_with_the_last_old_block_and_all_files() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("copy");
    let mut chain = SampleChain::default();
    let blocks = [(); 3].map(|()| chain.next_block(1).proven());
    let last = LastOldBlock {
        height: Height(2),
        hash: blocks[2].hash,
    };
    let of_other_chain = LastOldBlock {
        hash: blocks[1].hash,
        ..last
    };

    let mut writer = ChainCopyWriter::open(&directory, CHAIN_ID).unwrap();
    for block in blocks {
        assert!(!source::is_copy(&directory, last));
        writer.append(block).unwrap();
        writer.commit().unwrap();
    }
    assert!(source::is_copy(&directory, last));
    assert!(!source::is_copy(&directory, of_other_chain));

    let mut names = names_in(&directory).unwrap().into_iter();
    let of_blocks = names.find(|name| name.contains(".zst")).unwrap();
    fs::remove_file(directory.join(of_blocks)).unwrap();
    assert!(!source::is_copy(&directory, last));
}
